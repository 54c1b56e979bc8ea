//! Tables that were merged into others are deleted here, not by the engine.
//!
//! It deletes one when the last version that has it goes, under the lock that every read and write of the keyspace needs. A file system
//! may take half a second for each gigabyte, and so long all statements on a large table would stand still after its compaction.

use std::collections::{BTreeMap, BTreeSet};

use fjall::{AbstractTree, Database, Keyspace, SeqNo};
use lsm_tree::Table;

/// Tables are deleted until so much is, each time: who does it has more to look after.
const AT_ONCE_BYTES: u64 = 512 << 20;

/// Holds all tables, so that the engine is never the last who does.
#[derive(Default)]
pub(super) struct Retired {
    /// By the keyspace's id.
    kept: BTreeMap<u64, Kept>,
}

#[derive(Default)]
struct Kept {
    version: Option<u64>,
    current: Vec<Table>,
    /// With a sequence number at which they were not current any more.
    retired: Vec<(SeqNo, Table)>,
}

impl Retired {
    pub(super) fn look(&mut self, db: &Database, all: &[Keyspace]) {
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

    /// Those that the engine has no more, having let go of what no snapshot from `unseen_before` on sees.
    pub(super) fn delete(&mut self, all: &[Keyspace], unseen_before: SeqNo) {
        let mut bytes = 0;
        for keyspace in all {
            if let Some(Kept { retired, .. }) = self.kept.get_mut(&keyspace.id())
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
