//! SQL sessions: this crate takes a statement from its text to its results.
//!
//! - The server passes SQL text to a [`Session`] (`session`). `dispatch` runs the statements one at a time
//!   and does the setup and accounting that they share.
//! - `statement` runs queries and DML in the transaction managed by `txn`.
//! - `ddl_translate` turns schema changes into jobs for the DDL worker.
//! - `variables` implements system variables and SET.
//! - `privilege` and `account` implement accounts, GRANT and related statements. `login` authenticates users,
//!   `login_throttle` throttles password guessing, and `decoy_account` hides which accounts exist.
//! - `admin` and `show` implement ADMIN and SHOW, and `infoschema` provides `information_schema`.
//! - `backup` implements BACKUP and RESTORE, `export` implements EXPORT, and `import` implements IMPORT INTO.
//!   `server_files` and `storage` restrict the files and object stores that statements may access.
//! - `node_requests` sends KILL and other requests to all nodes.
//! - `statement_log` writes the slow query and audit logs, `summary` aggregates statements by digest, and
//!   `write_key_sampler` samples the keys that they write.
//! - [`NodeServices`] holds the services that all sessions of a node share.
//! - `memory_watchdog` stops the largest consumer when the process is close to its memory limit.
//!
//! The crate does no network I/O for clients: the server passes text in and receives rows through
//! `ResultSink`.

// A statement's future type is nested more deeply than the compiler's default recursion limit allows.
#![recursion_limit = "256"]
#![warn(unreachable_pub)]

mod account;
mod admin;
mod analyze;
mod analyze_task;
mod auto_analyze;
mod backup;
mod bindings;
mod connection_ids;
mod context;
mod ddl_keywords;
mod ddl_translate;
mod decoy_account;
mod dispatch;
mod export;
mod import;
mod infoschema;
mod login;
mod login_throttle;
mod memory_watchdog;
mod modified_row_counts;
mod node_requests;
mod node_services;
mod prepared;
mod privilege;
mod quote;
mod registry;
mod rowset;
mod scratch;
mod sequences;
mod server_files;
mod session;
mod show;
mod startup;
mod statement;
mod statement_log;
mod storage;
mod summary;
mod table_locks;
mod table_stats_cache;
mod template_plan_cache;
mod temporary_tables;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod tls;
mod tls_requirement;
mod txn;
mod user_locks;
mod variables;
mod webhook_target;
mod wildcard;
mod write_key_sampler;

pub use account::{Login, same};
pub use ddl_keywords::SCHEMA_CHANGE_VERBS;
pub use login::Caller;
pub use node_services::{NodeServices, NodeServicesConfig, NodeSetting};
pub use prepared::PreparedInfo;
pub use quote::{identifier, quoted};
pub use session::{ConnectionInfo, Session};
pub use startup::open;
pub use tls::{ClientCertificate, TlsClient};
pub use webhook_target::WebhookTarget;
