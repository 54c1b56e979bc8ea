//! Executes planned queries and DML statements.
//!
//! The caller supplies a plan, a transaction and a [`StatementEnv`] with the resources that the statement may
//! use. This crate does not depend on sessions.
//!
//! - Framework: `runtime` defines the operator interface, in which operators pull batches of rows from their
//!   inputs, and runs subqueries. `build` creates the operator for each plan node. `decorrelation`
//!   decorrelates subqueries at run time.
//! - Row-based operators: `scan`, `index_intersection` (index intersection), `join`, `agg`, `sort`, `window`,
//!   `set_operations`, `deduplication` (DISTINCT), `cte`, `recursive_cte` and `basic_operators`.
//! - Full-text search: `fulltext` computes the matches and the relevance that scans use.
//! - Vectorized execution: `vectorized` runs plan fragments that read many rows, in parallel on all cores.
//! - Push-down: `pushdown` runs the scans that the store's coprocessor filters and aggregates.
//! - Spilling: `spill` writes rows to temporary files, `spill_partitions` hash-partitions them for joins and
//!   set operations, and `window_partition` gives window functions random access to them.
//! - Statements: `query` sends rows to the client, `attempt` runs one attempt of a statement that writes or
//!   locks, and `retry` decides whether to try again. `statement_locks` decides which scans lock, `locking`
//!   takes those locks, and `read_tracking` records the reads of an optimistic transaction.
//! - Writes: `dml` computes and writes rows, with their triggers and cascades. `load` reads the rows of LOAD
//!   DATA, and `backfill` runs a statement in batches.
//! - Stored programs: `shared_transaction` lets them use the statement's transaction.
//! - Support: `statement` (cancellation, time slices and memory), `progress` (SHOW PROCESSLIST), `profile`
//!   (EXPLAIN ANALYZE), `result` (result delivery) and `spool` (cursor buffers).

#![warn(unreachable_pub)]

mod agg;
mod attempt;
mod backfill;
mod basic_operators;
mod build;
mod cte;
mod decorrelation;
mod deduplication;
mod dml;
mod env;
mod fulltext;
mod index_intersection;
mod join;
mod load;
mod locking;
mod parallel_task;
mod profile;
mod progress;
mod pushdown;
mod query;
mod read_tracking;
mod recursive_cte;
mod result;
mod retry;
mod row_queue;
mod runtime;
mod scan;
mod select_into;
mod set_operations;
mod shared_transaction;
mod sort;
mod spill;
mod spill_partitions;
mod spool;
mod statement;
mod statement_locks;
mod value_set;
mod vectorized;
mod virtual_scan;
mod window;
mod window_partition;

pub use attempt::{AttemptResult, CurrentReadOptions, attempt};
pub use backfill::{BackfillBatch, BatchInput, BatchRange, ScannedRows, SelectedItem, SharedResults};
pub use dml::auto_increment::RowNumbering;
pub use dml::summary::InsertSummary;
pub use dml::visibility::{insert_fires_triggers, scans_of, shares_transaction};
pub use env::{PinnedTables, Settings, StatementEnv, VirtualCursor, VirtualFilter, VirtualRows};
pub use load::{
    EncodedRowReader, FieldRules, LoadDataSummary, LoadInput, StoredRows, encode_row, load, syntax_of,
};
pub use parallel_task::spawn_parallel;
pub use profile::{OperatorStatistics, Profile};
pub use progress::Progress;
pub use query::{SentRowCounts, send};
pub use result::{OkInfo, ProcedureResult, ResultSink, Row, SessionChange, SessionStatus, StatementOutcome};
pub use retry::Retries;
pub use runtime::{ReadView, SubqueryRows};
pub use shared_transaction::{ProgramHost, SharedTransaction, TriggerCall, TxnHandle};
pub use spill::SpillDir;
pub use spool::{Spool, SpoolFiles};
pub use statement::{
    LONG_BYTES, RunningPlan, StatementContext, StopReason, WorkReport, compute_blocking, compute_detached,
};
