//! Stores schema metadata, caches it on each node, and coordinates schema versions across the cluster.
//!
//! - `model`, `meta`: the stored definitions of databases, tables, indexes and programs, and their keys.
//! - `bootstrap`, `format`: initializing a new store, and upgrading the format of its metadata.
//! - `view`: an in-memory snapshot of one schema version.
//! - `pins`, `mdl`: metadata locks, which record the table versions that open transactions use.
//! - `locks`, `user_locks`: cluster-wide table locks and `GET_LOCK` locks.
//! - `binary_log`: whether the cluster keeps a binary log, and its identity.
//! - `node_state`: the node's in-memory state that transactions read.
//! - `pending_deletion`: key ranges pending deletion, which wait for backups, exports and the binary log.
//! - `wake`: notifying other nodes of changes.
//! - `catalog`: one node's `Catalog` and its background tasks.
//!
//! The methods of `Catalog` are split by topic. Each module below defines its own state, and `Catalog` holds
//! all of that state, so these modules refer to each other.
//!
//! - `node`, `owner`: node registration and leases, and the election of the DDL owner.
//! - `owner_service`: the loop that runs a background service on the DDL owner.
//! - `role`: the difference between SQL nodes and workers.
//! - `schema_sync`: the owner's wait until every SQL node uses a new schema version.
//! - `auto_id`, `sequences`: AUTO_INCREMENT values, row ids and sequence values.
//! - `settings`: global variables, accounts and SQL bindings.
//! - `event_runs`: the last execution of each event.
//! - `node_requests`: requests between nodes.
//! - `temporary_tables`: session temporary tables.
//!
//! This crate does not know what DDL jobs do. It only uses a job id to label a wait and its blockers, and
//! provides a notification topic for jobs.

// Hash iteration order is random, and a simulation must be reproducible from its seed.
#![deny(clippy::iter_over_hash_type)]

mod auto_id;
mod binary_log;
mod bootstrap;
mod catalog;
mod clock;
mod error;
mod event_runs;
pub mod file_history;
mod format;
mod keys;
mod locks;
mod mdl;
mod meta;
mod metrics;
mod model;
mod node;
mod node_requests;
mod node_state;
mod owner;
mod owner_service;
mod participation;
pub mod pending_deletion;
mod pins;
mod reverse_stream;
mod role;
mod row_numbers;
mod schema_sync;
mod sequences;
mod settings;
mod store_defaults;
pub mod stored_counters;
mod temporary_tables;
mod upgrade;
mod user_locks;
pub mod vector_models;
mod view;
mod wake;

pub use auto_id::{CONCURRENT_ID_REQUESTS, IdReply, IdRequest, IdTransport};
pub use binary_log::{BINARY_LOG_HOLD, BinaryLogInfo, LOG_ARCHIVE_HOLD};
pub use bootstrap::bootstrap_with;
pub use catalog::{Catalog, CatalogConfig};
pub use clock::{Clock, SystemClock};
pub use error::{Error, Result};
pub use event_runs::{LastExecutions, last_executions_at, pause_events_after_restore, take_last_execution};
pub use locks::{ALL_TABLES, LockHolder, LockMode, ReadOnly, SessionId, TableLock, TemporaryTableRecord};
pub use mdl::{PinOutcome, TransactionPins};
pub use meta::{AffectedTable, Meta, MetaReader, SchemaDiff, schema_version_key};
pub use model::*;
pub use node::{NODE_NUMBERS, NodeHealth, NodeInfo, NodeThrottling, directory_of};
pub use node_requests::{CallHandler, CallResponse};
pub use owner::{OwnerInfo, OwnerTerm};
pub use owner_service::{OwnerService, PeriodicService, ServiceResult};
pub use pins::{Blocker, OpenTransaction, UsedTable};
pub use reverse_stream::{ReplicaDialect, ReplicaFeatures, ReplicaStorage, ReverseStream};
pub use role::NodeRole;
pub use settings::{Settings, SettingsMark};
pub use store_defaults::StoreDefaults;
pub use upgrade::UpgradeStatus;
pub use user_locks::UserLock;
pub use view::SchemaView;
pub use wake::{Topic, WakeTransport};

#[cfg(test)]
mod tests;
