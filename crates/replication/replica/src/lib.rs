//! Follows the binary log of a MySQL, MariaDB or Ilmenite server, and applies each transaction exactly once.
//!
//! 1. Statements and migrations change the stored channel (`state`) through [`Channel`] (`channel`), on any
//!    node. `options`, `password` and `filter` define its settings, and `position` the points in a log.
//! 2. On the DDL owner, `service` starts the two tasks that the channel asks for.
//! 3. `receiver` logs in to the source (`connection`, `source_info`, `system_zone`) and reads its log.
//!    `framing` groups the events into whole transactions, and writes them to the owner's `spool` on disk.
//! 4. `replay` reads the spool, and commits batches of transactions together with their position. It passes
//!    rows to `apply`, and schema changes to `ddl`. `statement` classifies statements, and `xa` stores
//!    prepared XA transactions. The events of `detached` tables wait for a migration to copy those again.
//! 5. `status`, `show` and `metrics` report the progress, and the `errors` that stop it.
//!
//! `sql_connection` asks the same questions over a migration's ordinary connections. `recovery` uses the applier
//! to roll restored tables forward through an archived binary log.

// A statement's future type is nested more deeply than the compiler's default recursion limit allows.
#![recursion_limit = "256"]

mod apply;
mod channel;
mod connection;
mod ddl;
mod detached;
mod errors;
mod filter;
mod framing;
mod metrics;
mod options;
mod password;
mod position;
mod receiver;
mod recovery;
mod replay;
mod service;
mod show;
mod source_info;
mod spool;
mod sql_connection;
mod state;
mod statement;
mod status;
mod system_zone;
mod xa;

pub use channel::Channel;
pub use ddl::{
    SKIPPED_TABLE, SkippedObject, StatementTranslator, changes_mariadb_literals, follow_statement,
    has_program, mariadb_literal_collation, record_skipped, skipped_objects, source_options,
};
pub use detached::{TableKey, add_connected};
pub use filter::Filter;
pub use ilmenite_parser::ReplicaThreads as Threads;
pub use options::{SourceOptions, TlsMode, TlsOptions};
pub use password::Password;
pub use position::Position;
pub use recovery::{RecoveryOptions, roll_forward};
pub use service::start;
pub use show::status_rows;
pub use source_info::{Flavor, SourceInfo};
pub use sql_connection::{SourceConnector, source_error, source_info, source_position};
use state::ApplyMode;
pub use state::{CatchUp, ChannelConfig, ChannelError, TableStart, stop_after_restore};
pub use statement::Statement as SourceStatement;
pub use status::{ReceiverState, Status, UNKNOWN_LAG};

/// Returns the prefix length that a migration gives to each whole TEXT or BLOB column of MariaDB's unique keys. A key
/// can have 768 characters in any character set.
pub fn shortened_key_prefix(key_columns: usize) -> usize {
    768 / key_columns.max(1)
}
