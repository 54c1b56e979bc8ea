//! Wraps the `#[doc(hidden)]` items of fjall that the rest of the crate needs.

use std::io;

use fjall::{AbstractTree, Database, Keyspace, LsmError, SeqNo, Snapshot, UserKey};

/// Returns the number that identifies the keyspace while it exists, and names its directory.
pub fn keyspace_id(keyspace: &Keyspace) -> u64 {
    keyspace.id()
}

/// Returns the sequence number below which the snapshot sees all writes.
#[inline]
pub fn snapshot_seqno(snapshot: &Snapshot) -> SeqNo {
    snapshot.seqno()
}

/// Returns the sequence number that a new snapshot would get.
pub fn next_snapshot_seqno(db: &Database) -> SeqNo {
    db.visible_seqno()
}

/// Opens a database without worker threads, so that nothing is flushed or compacted in the background.
pub fn open_without_workers(builder: fjall::DatabaseBuilder<Database>) -> fjall::Result<Database> {
    builder.worker_threads_unchecked(0).open()
}

/// Flushes the sealed memtables on the calling thread.
pub fn flush_sealed(keyspace: &Keyspace) -> fjall::Result<()> {
    keyspace.tree.flush(&keyspace.tree.get_flush_lock(), 0)?;
    Ok(())
}

/// Seals the active memtable and queues its flush, unless the memtable is empty. It blocks while fjall's task
/// queue is full.
pub fn seal_memtable(keyspace: &Keyspace) -> fjall::Result<()> {
    keyspace.rotate_memtable().map(drop)
}

#[inline]
pub fn memtable_bytes(keyspace: &Keyspace) -> u64 {
    keyspace.tree.active_memtable().size()
}

pub fn memtable_entries(keyspace: &Keyspace) -> u64 {
    keyspace.tree.active_memtable().len() as u64
}

#[inline]
pub fn memtable_is_empty(keyspace: &Keyspace) -> bool {
    keyspace.tree.active_memtable().is_empty()
}

/// Returns the number of memtables that are sealed but not yet flushed.
#[inline]
pub fn sealed_memtables(keyspace: &Keyspace) -> usize {
    keyspace.tree.sealed_memtable_count()
}

/// Returns an upper bound on the number of tombstones, in which every entry of a memtable counts.
pub fn max_tombstones(keyspace: &Keyspace) -> u64 {
    // Entries move in the order of these three checks, so a concurrent flush cannot hide any.
    let unflushed = memtable_entries(keyspace);
    match sealed_memtables(keyspace) {
        0 => unflushed + keyspace.tree.tombstone_count(),
        _ => u64::MAX,
    }
}

/// Returns the number of sorted runs in level 0.
#[inline]
pub fn level0_runs(keyspace: &Keyspace) -> usize {
    keyspace.tree.l0_run_count()
}

/// Returns the id that the keyspace's next SST will get. Ids ascend.
#[inline]
pub fn next_sst_id(keyspace: &Keyspace) -> u64 {
    keyspace.tree.next_table_id()
}

/// The key range and size of one SST.
pub struct SstSummary<'t> {
    pub first_key: &'t [u8],
    pub last_key: &'t [u8],
    /// The number of entries, including tombstones.
    pub entries: u64,
    pub file_bytes: u64,
}

/// Calls `visit` for each current SST of the keyspace. It reads no file.
pub fn for_each_sst(keyspace: &Keyspace, mut visit: impl FnMut(SstSummary<'_>)) {
    for table in keyspace.tree.current_version().iter_tables() {
        let metadata = &table.metadata;
        visit(SstSummary {
            first_key: metadata.key_range.min(),
            last_key: metadata.key_range.max(),
            entries: metadata.item_count,
            file_bytes: metadata.file_size,
        });
    }
}

/// Returns the first key of one of the keyspace's SSTs, or `None` if it has no SST.
pub fn any_sst_key(keyspace: &Keyspace) -> Option<UserKey> {
    let version = keyspace.tree.current_version();
    let table = version.iter_tables().next();
    table.map(|table| table.metadata.key_range.min().clone())
}

/// Returns the number of queued memtable flushes of all keyspaces.
#[inline]
pub fn pending_flushes(db: &Database) -> usize {
    db.outstanding_flushes()
}

/// Returns the total size of all memtables. fjall never subtracts the memtables of dropped keyspaces.
pub fn total_memtable_bytes(db: &Database) -> u64 {
    db.write_buffer_size()
}

pub fn total_journal_bytes(db: &Database) -> fjall::Result<u64> {
    db.journal_disk_space()
}

pub fn block_cache_bytes(db: &Database) -> u64 {
    db.cache_size()
}

pub fn block_cache_limit_bytes(db: &Database) -> u64 {
    db.cache_capacity()
}

/// Returns the I/O error inside a `fjall::Error::Storage`, or `None` if the error has another cause.
pub fn io_cause(error: &LsmError) -> Option<&io::Error> {
    match error {
        LsmError::Io(error) => Some(error),
        _ => None,
    }
}
