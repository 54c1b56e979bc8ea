//! Lets tests control fjall's flushes, compactions and snapshots.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use fjall::{AbstractTree, Database, Keyspace, SeqNo};

use ilmenite_fjall_internals::{keyspace_list, layout};

/// Opens a database with the given number of workers. With no workers, nothing is flushed or compacted in the
/// background.
pub fn open_with_workers(store: &Path, workers: usize) -> Database {
    let builder = Database::builder(store).worker_threads_unchecked(workers);
    builder.open().unwrap()
}

pub fn journal_path(store: &Path, number: u64) -> PathBuf {
    store.join(format!("{number}.{}", layout::JOURNAL_EXTENSION))
}

/// Seals the active memtable, and waits until a worker has flushed it.
pub fn flush_and_wait(keyspace: &Keyspace) {
    keyspace.rotate_memtable_and_wait().unwrap();
}

/// Seals and flushes the active memtable on the calling thread.
pub fn flush_active(keyspace: &Keyspace) {
    keyspace.tree.flush_active_memtable(0).unwrap();
}

/// Compacts all SSTs into one sorted run.
pub fn compact(keyspace: &Keyspace) {
    keyspace.major_compact().unwrap();
}

/// Compacts all SSTs as if the oldest open snapshot had the sequence number `oldest_snapshot`.
pub fn compact_below(keyspace: &Keyspace, oldest_snapshot: SeqNo) {
    keyspace.tree.major_compact(1 << 20, oldest_snapshot).unwrap();
}

/// Drops the old versions of the LSM tree under the keyspace's lock, as fjall does after a compaction.
/// Returns the number of old versions that remain.
pub fn drop_old_versions(keyspace: &Keyspace) -> usize {
    let mut versions = keyspace.tree.get_version_history_lock();
    versions.maintenance(keyspace.path(), SeqNo::MAX).unwrap();
    versions.free_list_len()
}

/// Returns a function that reports whether the currently active memtable has been freed.
pub fn watch_memtable(keyspace: &Keyspace) -> impl Fn() -> bool + use<> {
    let memtable = Arc::downgrade(&keyspace.tree.active_memtable());
    move || memtable.strong_count() == 0
}

/// Makes the next batch visible to snapshots before it is written.
pub fn publish_next_batch(db: &Database) {
    db.supervisor.snapshot_tracker.set(db.seqno() + 1);
}

/// Gives all keyspaces of a closed store fjall's default threshold for compactions, as in formats 1 and 2.
pub fn enable_worker_merges(store: &Path) {
    keyspace_list::set_merge_threshold(store, 4).unwrap();
}
