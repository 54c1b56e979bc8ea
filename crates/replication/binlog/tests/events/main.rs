//! Tests the codec against logs that real servers wrote, against its own writer, and against damaged input.
//!
//! `tests/logs/record.sh` records the logs again.

mod damage;
mod fuzz;
mod gtids;
mod recorded;
mod round_trip;
mod support;
