//! Executes planned queries and DML statements.
//!
//! The caller supplies a plan, a transaction and a [`StatementEnv`] with the resources that the statement may
//! use. This crate does not depend on sessions.
//!
//! - Framework: `runtime` defines the operator interface, in which operators pull batches of rows from their
//!   inputs, and runs subqueries. `keyed` decorrelates subqueries at run time.
//! - Row-based operators: `scan`, `intersect` (index intersection), `join`, `agg`, `sort`, `window`, `sets`,
//!   `once` (DISTINCT), `cte`, `recursive` and `simple`.
//! - Vectorized execution: `columns` runs plan fragments that read many rows, in parallel on all cores.
//! - Spilling: `spill` writes rows to temporary files, `aside` hash-partitions them for joins and set
//!   operations, and `partition` gives window functions random access to them.
//! - Statements: `query` sends rows to the client, `attempt` runs one attempt of a statement that writes or
//!   locks, and `retry` decides whether to try again.
//! - Writes: `insert`, `update` and `write` build and write rows, `cascade` applies foreign key actions,
//!   `load` implements LOAD DATA, and `tables` caches the writers of each table version.
//! - Support: `statement` (cancellation, time slices and memory), `progress` (SHOW PROCESSLIST), `profile`
//!   (EXPLAIN ANALYZE), `result` (result delivery) and `spool` (cursor buffers).

#![warn(unreachable_pub)]

mod agg;
mod aside;
mod attempt;
mod cascade;
mod columns;
mod cte;
mod env;
mod insert;
mod intersect;
mod join;
mod keyed;
mod load;
mod members;
mod once;
mod partition;
mod profile;
mod progress;
mod query;
mod recursive;
mod result;
mod retry;
mod runtime;
mod scan;
mod sets;
mod simple;
mod sort;
mod spill;
mod spool;
mod statement;
mod tables;
mod update;
mod window;
mod write;

pub use attempt::{AttemptResult, CurrentReadOptions, attempt};
pub use env::{PinnedTables, Settings, StatementEnv, VirtualFilter, VirtualRows};
pub use insert::InsertSummary;
pub use load::{Format, LoadDataSummary, StoredRows, load};
pub use profile::{OperatorStatistics, Profile};
pub use progress::Progress;
pub use query::{SentRowCounts, send};
pub use result::{OkInfo, ResultSink, Row, SessionStatus, StatementOutcome};
pub use retry::Retries;
pub use runtime::{ReadView, SubqueryRows};
pub use spill::SpillDir;
pub use spool::{Spool, SpoolFiles};
pub use statement::{LONG_BYTES, RunningPlan, StatementContext, StopReason, compute_aside, compute_detached};
pub use tables::TableCache;
