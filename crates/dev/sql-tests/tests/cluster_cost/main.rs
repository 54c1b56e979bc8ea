//! Tests the cost of statements on a cluster, and their behaviour under contention and stalls. The nodes use the fake
//! TiKV with a paused clock, so the results do not depend on the machine.

mod cluster;
#[path = "../slt/connection.rs"]
mod connection;
mod contention;
mod deferred_checks;
mod maintenance;
mod regions;
mod round_trips;
mod schema_changes;
