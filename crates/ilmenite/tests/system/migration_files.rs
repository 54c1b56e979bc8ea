//! Tests migration files with failures, crashes, concurrent writers and a replica.

mod fixture;
mod generator;
mod replicas;
mod under_load;
