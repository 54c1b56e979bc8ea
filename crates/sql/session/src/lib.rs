//! SQL sessions: this crate takes a statement from its text to its results.
//!
//! - The server passes SQL text to a [`Session`] (`session`). `dispatch` runs the statements one at a time
//!   and does the setup and accounting that they share.
//! - `statement` runs queries and DML in the transaction managed by `txn`.
//! - `ddl_translate` turns schema changes into jobs for the DDL worker.
//! - `variables` implements system variables and SET.
//! - `privilege` and `account` implement accounts, GRANT and related statements. `login` authenticates users,
//!   `guesses` throttles password guessing, and `decoy` hides which accounts exist.
//! - `admin` and `show` implement ADMIN and SHOW, and `infoschema` provides `information_schema`.
//! - `backup` implements BACKUP and RESTORE, `export` implements EXPORT, and `import` implements IMPORT INTO.
//!   `server_files` and `storage` restrict the files and object stores that statements may access.
//! - `steering` sends KILL and other requests to all nodes.
//! - `logged` writes the slow query and audit logs, `summary` aggregates statements by digest, and
//!   `written_keys` samples the keys that they write.
//! - [`NodeServices`] holds the services that all sessions of a node share.
//! - `memory` stops the largest consumer when the process is close to its memory limit.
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
mod ddl_translate;
mod decoy;
mod dispatch;
mod engine;
mod export;
mod guesses;
mod import;
mod infoschema;
mod known_tables;
mod logged;
mod login;
mod memory;
mod open;
mod own_tables;
mod prepared;
mod privilege;
mod quote;
mod registry;
mod requirement;
mod rowset;
mod scratch;
mod sequences;
mod server_files;
mod session;
mod show;
mod statement;
mod steering;
mod storage;
mod summary;
mod table_locks;
mod templates;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod tls;
mod txn;
mod user_locks;
mod variables;
mod verbs;
mod webhook_target;
mod wildcard;
mod written_keys;
mod written_rows;

pub use account::{Login, same};
pub use engine::{NodeServices, NodeServicesConfig, NodeSetting};
pub use login::Caller;
pub use open::open;
pub use prepared::PreparedInfo;
pub use quote::{identifier, quoted};
pub use session::{ConnectionInfo, Session};
pub use tls::{ClientCertificate, TlsClient};
pub use verbs::SCHEMA_CHANGE_VERBS;
pub use webhook_target::WebhookTarget;
