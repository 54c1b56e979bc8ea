//! Keys of the store's own rows, without versions, in the meta keyspace.

/// The `Format` of the directory: of keys, versions and the store's own rows.
pub(crate) const FORMAT: &[u8] = b"format";
/// 8 bytes big-endian: no timestamp at or above it was ever handed out.
pub(crate) const TIMESTAMP_BOUND: &[u8] = b"timestamp_bound";
/// 8 bytes big-endian: versions needed only below it may be gone.
pub(crate) const GC_SAFE_POINT: &[u8] = b"gc_safe_point";
/// 8 bytes big-endian: where a client wants the safe point to go.
pub(crate) const GC_GOAL: &[u8] = b"gc_goal";
/// Rows of whoever serves the store over the network.
pub(crate) const SERVER: &[u8] = b"server/";
/// A `BatchMark`, that of the newest batch of commits.
pub(crate) const BATCH: &[u8] = b"batch";
/// Rows that name the partitions' keyspaces, see `Keyspaces::open`.
pub(crate) const REGISTERED: &[u8] = b"keyspace/";
/// Rows of the pieces of large transactions, by their timestamps, see `staged`.
pub(crate) const STAGED: &[u8] = b"staged/piece/";
/// 8 bytes big-endian, by start timestamps: when such a transaction was committed.
pub(crate) const STAGED_COMMIT: &[u8] = b"staged/commit/";
/// A `Position`: where the last batch ends in the log. Not there in a store that has none.
pub(crate) const LOG_POSITION: &[u8] = b"log/position";
/// Empty: the directory follows the log of another store.
pub(crate) const REPLICA: &[u8] = b"log/replica";
/// Rows of the ranges that are being deleted in a store with a log, each as its record, see `delete_range`.
pub(crate) const DELETING: &[u8] = b"log/deleting/";
