//! Statements that are built on the planning and execution in `ilmenite_session::statement`.
//!
//! - `explain`, `recommend` and `binding` implement EXPLAIN, RECOMMEND INDEX and the plan binding statements.
//! - `script` implements EXPLAIN FOR SCRIPT.
//! - `preparable` decides which statements can be prepared.
//! - `bulk_copy` runs INSERT … SELECT and CREATE TABLE … SELECT as bulk imports.

pub(crate) mod binding;
pub(crate) mod bulk_copy;
pub(crate) mod explain;
pub(crate) mod preparable;
pub(crate) mod recommend;
pub(crate) mod script;
