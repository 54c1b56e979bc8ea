//! Tests that run SQL on a node inside the test's process. The crate has no library code; see `tests/`.
//!
//! - `slt` runs the SQL scripts. Prefer a script unless a test needs several sessions or the node's internals.
//! - `sql` has the tests that are written in Rust.
//! - `cluster_cost` counts the round trips to a fake TiKV.
