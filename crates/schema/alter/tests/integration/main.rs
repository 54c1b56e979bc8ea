//! Tests the table definitions that schema changes produce, without a store or a job.

mod coexistence;
mod fixture;
mod refusals;
mod states;
