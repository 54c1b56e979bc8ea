//! Tests migration files with failures, crashes, concurrent writers and a replica.

mod failpoints;
mod fixture;
mod generator;
mod model;
mod replicas;
mod under_load;
mod writers;
