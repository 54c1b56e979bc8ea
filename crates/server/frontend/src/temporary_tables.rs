//! Statements on session-private tables, which `ilmenite_session::temporary_tables` manages.
//!
//! - `change` runs DDL on temporary tables.
//! - `select` implements CREATE TABLE … SELECT.
//! - `preview` implements EXPLAIN for both.

pub(crate) mod change;
pub(crate) mod preview;
pub(crate) mod select;
