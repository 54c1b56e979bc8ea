//! Runs each kind of request on stores that evaluate all, some or none of it, and compares the results with
//! those computed directly from the rows.

mod checksum;
mod evaluator;
mod projection;
mod store;
mod table;
