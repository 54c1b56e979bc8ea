//! Sessions: from a statement's text to its results.
//!
//! A packet's text comes in at [`Session`] (`session`); `dispatch` runs one statement after another and knows what every one
//! has around it. Queries and DML go to `statement`, in the transaction of `txn`; schema changes through `ddl_translate` to
//! the DDL worker; SET to `variables`; GRANT and its kin to `privilege` and `account`
//! (`login` lets them in, `guesses` slowly who guesses, `decoy` stands in for accounts that are not there); ADMIN and SHOW to the modules of that
//! name, and what `information_schema` shows is `infoschema`; BACKUP and RESTORE are `backup`, EXPORT is `export`, IMPORT INTO is `import`; which files
//! and object stores statements may name, `server_files` and `storage` say. KILL reaches connections of all nodes by `steering`.
//! What the log says of statements is `logged`, their sums by digest are `summary`, where they write is `written_keys`. What all sessions of a node share is [`Engine`];
//! when memory runs out, `memory` ends who holds the most of it.
//!
//! Knows nothing of sockets: the server hands text in and takes rows out through `ResultSink`.

// The future of a statement is nested deeper than the compiler looks by itself.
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
pub use engine::{Engine, EngineConfig, NodeSetting};
pub use login::Caller;
pub use open::open;
pub use prepared::PreparedInfo;
pub use quote::{identifier, quoted};
pub use session::{ConnectionInfo, Session};
pub use tls::{ClientCertificate, TlsClient};
pub use verbs::SCHEMA_CHANGE_VERBS;
pub use webhook_target::WebhookTarget;
