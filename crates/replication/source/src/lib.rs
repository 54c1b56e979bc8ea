//! Produces, stores and reads the cluster's MySQL binary log.
//!
//! The DDL owner derives the log from the store's change feed, and writes it back to the store:
//!
//! 1. `service` runs the producer and the retention while this node is the owner and the log is on.
//! 2. `producer` reads each commit, and tracks the schema as of that commit.
//! 3. `tables` decodes the changed rows, and `transaction` orders them and encodes their events.
//! 4. For a new schema version, `ddl` returns the statements and row sets that `schema_change` logs.
//! 5. `writer` numbers the transactions, and commits their bytes together with the checkpoint.
//!
//! Any node reads the log through [`BinaryLog`] and [`LogReader`], and `serve` sends it to clients. `layout`
//! defines the stored rows, `lifecycle` turns the log on and off, and `retention` deletes files. `archive`
//! copies the log to a backup destination for point-in-time recovery. `reverse_stream` records the old server
//! of a migration, and `semi_sync` makes commits wait for a replica.

mod archive;
mod ddl;
mod error;
mod layout;
mod lifecycle;
mod log;
mod metrics;
mod producer;
mod reader;
mod retention;
mod reverse_stream;
mod schema_change;
pub mod semi_sync;
pub mod serve;
mod service;
mod tables;
#[cfg(test)]
mod tests;
mod time_zones;
mod transaction;
mod writer;

pub use ddl::{is_updatable_in_mysql, logged_view_query};
pub use layout::{BINARY_LOG_TABLE_ID, file_number};
pub use lifecycle::end_after_restore;
pub use log::{BinaryLog, LogFile, LogPoint};
pub use reader::{LogEvent, LogReader};
pub use reverse_stream::update_reverse_stream;
pub use service::{LogOptions, start};
pub use time_zones::{logged_zone, utc_offset};
