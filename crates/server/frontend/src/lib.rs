//! Takes a client's SQL from text to results: parses it, dispatches each statement, and implements the
//! statements other than queries, DML and SHOW.
//!
//! 1. The server starts a node with [`open`] (`startup`), and passes each connection's SQL text to a
//!    [`Session`] (`session`). `prepared` and `template_plan_cache` hold the session's reusable statements.
//! 2. `dispatch` runs the statements one at a time, and does the setup and accounting that they share.
//!    `statement_log` writes the audit log, and `statement_counters` counts statements for
//!    SHOW STATUS.
//! 3. Queries and DML run in `ilmenite_session`, SHOW in `ilmenite_infoschema`, and the statements that copy tables to
//!    and from files in `ilmenite_transfer`. The rest is here:
//!
//! - `schema_change` submits schema changes as jobs for the DDL worker, and `ddl_keywords` lists their
//!   leading keywords. `temporary_tables` changes tables that need no job.
//! - `statement` implements EXPLAIN, RECOMMEND INDEX and plan bindings.
//! - `set`, `accounts` and `lock_tables` implement SET, the account statements and LOCK TABLES.
//! - `programs` runs stored procedures, functions, triggers and events.
//! - `script_job` runs backfills and migration files as jobs.
//! - `regions` splits new tables into regions.
//! - `server_control` implements FLUSH and SHUTDOWN.
//! - `admin` and `analyze` implement ADMIN, table maintenance and the statistics statements.
//! - `replication` implements the statements of the binary log, the replica and migrations.
//! - `event_scheduler` runs the events that are due, and `row_expiry` submits the jobs that delete expired rows.
//! - `system_dump` skips the system tables in a dump of a whole server.
//!
//! The crate does no network I/O for clients: the server passes text in and receives rows through
//! `ResultSink`. Its tests are in `crates/dev/sql-tests`.

// A statement's future type is nested more deeply than the compiler's default recursion limit allows.
#![recursion_limit = "256"]
#![warn(unreachable_pub)]

mod accounts;
mod admin;
mod analyze;
mod ddl_keywords;
mod dispatch;
mod event_scheduler;
mod lock_tables;
mod prepared;
mod programs;
mod regions;
mod replication;
mod row_expiry;
mod schema_change;
mod script_job;
mod server_control;
mod session;
mod set;
mod startup;
mod statement;
mod statement_counters;
mod statement_log;
mod statement_type;
mod system_dump;
mod template_plan_cache;
mod temporary_tables;
mod vector_retraining;

pub use ddl_keywords::SCHEMA_CHANGE_VERBS;
pub use event_scheduler::EventScheduler;
pub use ilmenite_source::semi_sync::SEMI_SYNC_MARKER;
pub use ilmenite_source::serve::Dump;
pub use prepared::PreparedInfo;
pub use row_expiry::start_row_expiry;
pub use schema_change::SourceTranslator;
pub use session::{ConnectionInfo, Session};
pub use startup::open;
pub use vector_retraining::start_vector_retraining;
