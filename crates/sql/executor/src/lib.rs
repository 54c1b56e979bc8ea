//! Statements at work: queries and DML from plan to result.
//!
//! A statement comes planned, with what it may use ([`StatementEnv`]) and a transaction; nothing here knows a session.
//!
//! - `runtime`: operators pull batches of rows from each other; `scan` (and `intersect`), `join`, `agg`, `keyed` correlated subqueries at once, `sort`, `window`, `sets`, `cte`, `recursive`, `simple` are the operators,
//!   `columns` runs parts of plans that read much in columns and on all cores; `spill` is where those put what does not fit, `partition` finds rows in it, `aside` has it in parts that are dealt with one after another (for joins, and in `once` for DISTINCT);
//! - `query`: a query's rows to the client; `attempt`: one attempt at a statement that writes or locks; `retry`: whether
//!   there is to be another;
//! - `insert`, `update`, `write`: from values to rows that a table takes; `cascade`: what foreign keys make of others then; `load`: from a text file; `tables`: what is worked
//!   out once for a version of a table;
//! - `statement`: how a statement is told to stop, and what memory it may take; `progress`: how far it has come; `profile`: what each operator did; `result`: where rows go; `spool`: where a cursor has them.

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

pub use attempt::{Done, Newest, attempt};
pub use env::{PinnedTables, Settings, StatementEnv, VirtualFilter, VirtualRows};
pub use insert::Inserted;
pub use load::{Format, Loaded, StoredRows, load};
pub use profile::{Measured, Profile};
pub use progress::Progress;
pub use query::{Sent, send};
pub use result::{OkInfo, ResultSink, Row, SessionStatus, StatementOutcome};
pub use retry::Retries;
pub use runtime::{ReadView, SubqueryRows};
pub use spill::SpillDir;
pub use spool::{Spool, SpoolFiles};
pub use statement::{LONG_BYTES, RunningPlan, StatementContext, StopReason, compute_aside, compute_detached};
pub use tables::TableCache;
