//! Serves the stored log to clients, on any node.
//!
//! - `dump` produces the event stream that answers `COM_BINLOG_DUMP` and `COM_BINLOG_DUMP_GTID`.
//! - `listing` implements SHOW BINARY LOGS, SHOW BINARY LOG STATUS and SHOW REPLICAS.
//! - `events` implements SHOW BINLOG EVENTS.

mod dump;
mod events;
mod listing;

pub use dump::{Dump, register_replica};
pub use events::show_events;
pub use listing::listing;
