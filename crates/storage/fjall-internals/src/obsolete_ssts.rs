//! Deletes the SSTs that compactions have replaced, so that fjall does not delete them while holding a lock.
//!
//! fjall deletes an SST when the last tree version that refers to it is dropped, under a lock that every read
//! and write of the keyspace needs. A file system can take half a second per gigabyte to delete files, which
//! would stall all statements on a large table after a compaction.

use std::collections::{BTreeMap, BTreeSet};

use fjall::{AbstractTree, Database, Keyspace, SeqNo};
use lsm_tree::Table;

/// The approximate maximum number of SST bytes deleted in one call, because the monitor thread has other
/// duties.
const AT_ONCE_BYTES: u64 = 512 << 20;
/// The number of closed snapshots after which fjall recomputes its oldest open snapshot. fjall has no API to
/// trigger this directly.
const SNAPSHOTS_PER_CHECK: usize = 10_000;

/// References to all SSTs, which ensure that fjall never drops the last reference and deletes a file itself.
#[derive(Default)]
pub struct ObsoleteSsts {
    /// The SST references of each keyspace, by keyspace id.
    kept: BTreeMap<u64, KeyspaceSstRefs>,
}

#[derive(Default)]
struct KeyspaceSstRefs {
    version: Option<u64>,
    current: Vec<Table>,
    /// The SSTs that compactions have replaced, each with a sequence number from which snapshots no longer
    /// use it.
    retired: Vec<(SeqNo, Table)>,
}

impl ObsoleteSsts {
    pub fn look(&mut self, db: &Database, all: &[Keyspace]) {
        let mut before = std::mem::take(&mut self.kept);
        for keyspace in all {
            let mut kept = before.remove(&keyspace.id()).unwrap_or_default();
            let version = keyspace.tree.current_version();
            if kept.version.replace(version.id()) != Some(version.id()) {
                let now = db.seqno();
                let ids: BTreeSet<u64> = version.iter_tables().map(Table::id).collect();
                let former = std::mem::replace(&mut kept.current, version.iter_tables().cloned().collect());
                let gone = former.into_iter().filter(|table| !ids.contains(&table.id()));
                kept.retired.extend(gone.map(|table| (now, table)));
            }
            self.kept.insert(keyspace.id(), kept);
        }
    }

    /// Deletes the replaced SSTs that fjall no longer references. fjall must already have released the tree
    /// versions that no snapshot at or after `unseen_before` needs.
    pub fn delete(&mut self, all: &[Keyspace], unseen_before: SeqNo) {
        let mut bytes = 0;
        for keyspace in all {
            if let Some(KeyspaceSstRefs { retired, .. }) = self.kept.get_mut(&keyspace.id())
                && !retired.is_empty()
            {
                let has_old = keyspace.tree.version_free_list_len() > 0;
                retired.retain(|(since, table)| {
                    let stays = bytes >= AT_ONCE_BYTES || (has_old && *since > unseen_before);
                    bytes += if stays { 0 } else { table.metadata.file_size };
                    stays
                });
            }
        }
    }
}

/// Frees the flushed memtables and compacted SSTs that no open snapshot needs. fjall does this only when it
/// seals the next memtable, which never happens in an idle store. Returns the lowest sequence number that an
/// open snapshot may have.
pub fn free_written(db: &Database, all: &[Keyspace]) -> fjall::Result<SeqNo> {
    let has_old = |keyspace: &&Keyspace| keyspace.tree.version_free_list_len() > 0;
    let with_old: Vec<&Keyspace> = all.iter().filter(has_old).collect();
    if with_old.is_empty() {
        return Ok(0);
    }
    for _ in 0..SNAPSHOTS_PER_CHECK {
        drop(db.snapshot());
    }
    let unseen_before = db.supervisor.snapshot_tracker.get_seqno_safe_to_gc();
    for keyspace in with_old {
        let mut versions = keyspace.tree.get_version_history_lock();
        // Keep a reference to the oldest version of the LSM tree until the lock is released, because dropping
        // that version can free a memtable, which is slow, and readers need the lock.
        let oldest = versions.get_version_for_snapshot(0);
        versions.maintenance(keyspace.path(), unseen_before)?;
        drop(versions);
        drop(oldest);
    }
    Ok(unseen_before)
}
