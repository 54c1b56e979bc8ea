//! Holds the state of a connection and of its node, and runs queries and DML in the connection's transaction.
//!
//! `ilmenite_frontend` parses SQL text and implements all other statements on top of this crate.
//!
//! The state of one connection:
//!
//! - `context`: [`SessionContext`], which every statement receives. `computed_variables` reads the system
//!   variables that are derived from it, and `statement_variables` presents variables to expressions.
//! - [`program_state`] holds the variables of the running stored programs, and `security_context` switches to
//!   their definers.
//! - `gtid_variables` reads the variables that come from the store, and `dump` tracks binary log dumps.
//! - [`txn`]: the transaction. [`statement`] plans and runs queries and DML in it.
//! - [`table_locks`], [`temporary_tables`] and `sequences`: the session's table locks, private tables and
//!   sequence values.
//! - [`jobs`]: the settings of the jobs that the session submits, and the wait for them.
//! - [`simulation`] plans statements against a schema that exists only in a preview.
//! - [`rowset`], [`scratch`] and [`backup_error`]: small result sets, temporary directories and error
//!   conversion for the statements in higher crates.
//!
//! The state that all sessions of a node share:
//!
//! - `node_services`: [`NodeServices`], with its startup, background tasks and shutdown. `version` holds
//!   the version strings, `fixed_variables` describes the process, and `node_status` the node.
//! - `login` and `roles`: the login steps and the initial roles.
//! - `registry` and `connection_ids` track sessions, and `node_requests` sends KILL and other requests to all
//!   nodes.
//! - [`bindings`] holds plan bindings, and `user_locks` holds the named locks of GET_LOCK.
//! - [`auto_analyze`], `analyze_task`, `modified_row_counts` and `table_stats_cache` maintain table
//!   statistics.
//! - [`summary`] aggregates statements by digest, and [`write_key_sampler`] samples the keys that they write.
//! - [`slow_log`] selects slow statements, and `slow_log_writer` writes their file.
//! - `file_policy` restricts the paths that statements may name.
//! - `status` holds the counters of SHOW STATUS, and `row_locks` records row locks and their waits.
//! - [`programs`] connects running statements to the interpreter of triggers and stored functions.
//! - `followed` tracks the tables that follow a replication source and are therefore read-only.
//! - `gc_retention` tells garbage collection which old versions the node needs.
//! - `semi_sync` holds the acknowledgements of semisynchronous replicas.
//! - [`secrets`] encrypts the stored passwords of replication sources.
//! - `import_services` shares sequences and named locks with the expressions of import jobs.
//! - `memory_watchdog` stops the largest consumer when the process is close to its memory limit.

// A statement's future type is nested more deeply than the compiler's default recursion limit allows.
#![recursion_limit = "256"]

mod analyze_task;
pub mod auto_analyze;
pub mod backup_error;
pub mod bindings;
mod computed_variables;
mod connection_ids;
mod context;
mod dump;
mod file_policy;
mod fixed_variables;
mod followed;
mod gc_retention;
mod gtid_variables;
mod import_services;
pub mod jobs;
pub mod journal;
mod lock_visibility;
mod login;
mod memory_watchdog;
mod modified_row_counts;
mod node_requests;
mod node_services;
mod node_status;
pub mod program_state;
pub mod programs;
mod registry;
mod roles;
mod row_estimate;
mod row_locks;
pub mod rowset;
pub mod scratch;
pub mod secrets;
mod security_context;
mod semi_sync;
mod sequences;
pub mod simulation;
pub mod slow_log;
mod slow_log_writer;
pub mod statement;
mod statement_variables;
mod status;
pub mod summary;
pub mod table_locks;
mod table_stats_cache;
pub mod temporary_tables;
mod tracking;
pub mod txn;
mod user_locks;
mod version;
pub mod write_key_sampler;

pub use context::{SessionContext, VirtualTables};
pub use dump::{ActiveDump, DumpClient, DumpSlot, RegisteredReplica};
pub use followed::{FollowedState, FollowedTablesLoader, ReplicaDuplicate};
pub use gtid_variables::is_gtid_variable;
pub use ilmenite_error::Warnings;
pub use login::{Caller, PasswordCheck};
pub use node_requests::NodeRequest;
pub use node_services::{NodeServices, NodeServicesConfig, NodeSetting};
pub use registry::{AwaitedTable, Process, SessionEntry};
pub use roles::first_roles;
pub use row_locks::{LockedIndex, RowLock, RowLockListing};
pub use security_context::SecurityContext;
pub use semi_sync::{SEMI_SYNC_ENABLED, SemiSyncState};
pub use status::{Counter, ERROR_COUNTERS, StatusCounters};
pub use version::SERVER_VERSION;
