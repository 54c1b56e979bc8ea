//! Tests what statements cost on a cluster, and how they behave under contention and stalls. The nodes run on the fake
//! TiKV with a paused clock, so the results do not depend on the machine.

mod cluster;
#[path = "../slt/connection.rs"]
mod connection;
mod contention;
mod maintenance;
mod round_trips;
