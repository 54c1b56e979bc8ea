//! Tests migration files with failures, crashes, concurrent writers and a replica.

mod failpoints;
mod fixture;
mod full_disk;
mod generator;
mod model;
mod replicas;
#[cfg(target_os = "linux")]
mod scaling;
mod under_load;
mod writers;
