//! Identifies the locks of an ingest that writes through the Raft log (see `ingest::raft_log`).
//!
//! **Such a lock must never be rolled back.** All attempts of an ingest share one start timestamp, so a
//! repeated attempt locks keys that the same transaction has already committed. TiKV panics when it is asked
//! to roll back a lock on such a key.
//!
//! No rollback is needed either, because an ingest is not atomic and every attempt writes the same pairs. A
//! writer that encounters the lock commits it, whether or not its owner is alive. A reader ignores it, because
//! the pair is either committed already or has not been reported as ingested.

use ilmenite_proto::kvrpcpb::LockInfo;
use ilmenite_store::Timestamp;

/// The primary key to which all ingest locks point. It is only a marker, and is never locked or written.
pub(crate) const PRIMARY: &[u8] = b"i/txn/ingest";
/// A TTL of a century, so that clients that do not know `PRIMARY` never find the lock expired.
pub(crate) const TTL_MS: u64 = 100 * 365 * 24 * 3600 * 1000;

/// Returns the timestamp at which `lock` must be committed, if it belongs to an ingest.
pub(crate) fn commit_ts(lock: &LockInfo) -> Option<Timestamp> {
    (lock.primary_lock == PRIMARY).then(|| Timestamp(lock.lock_version).next())
}
