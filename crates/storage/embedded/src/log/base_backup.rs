//! Base backups: the complete contents of the store at one log position, encoded as log records.

use std::collections::VecDeque;
use std::sync::Arc;

use fjall::{Keyspace, Snapshot};

use super::LogPosition;
use super::record::LogRecordBuilder;
use crate::core::Core;
use crate::keyspaces::{ALL_ENTRIES, Entries, Keyspaces, VersionedKeyspace};
use crate::meta;
use ilmenite_base::background;
use ilmenite_store::{Result, Timestamp};

/// The key prefixes of the metadata rows that a base backup includes. These rows describe the data, whereas
/// the other rows are specific to one directory.
pub(crate) const COPIED: [&[u8]; 7] = [
    meta::FORMAT,
    meta::GC_SAFE_POINT,
    meta::GC_GOAL,
    meta::INGESTED,
    meta::SERVER,
    meta::STAGED,
    meta::STAGED_COMMIT,
];

enum Source {
    Versioned(Arc<VersionedKeyspace>),
    Plain(Keyspace),
}

pub struct BaseBackupReader {
    pub position: LogPosition,
    /// An upper bound on the commit timestamps in the base backup.
    pub ts: Timestamp,
    keyspaces: Arc<Keyspaces>,
    snapshot: Snapshot,
    /// The keyspaces that are not yet completely read, and the iterator over the first of them.
    left: VecDeque<Source>,
    entries: Option<Entries>,
}

impl BaseBackupReader {
    /// Takes a snapshot for a base backup. The caller must prevent logged changes during the call.
    pub(super) fn of(core: &Core, position: LogPosition) -> BaseBackupReader {
        let keyspaces = core.keyspaces.clone();
        let own = keyspaces.two_phase.iter();
        let own = own.flat_map(|own| [own.locks.clone(), own.status.clone()]);
        let plain = own.chain([keyspaces.meta.clone()]).map(Source::Plain);
        let snapshot = keyspaces.db.snapshot();
        let versioned = keyspaces.all().into_iter();
        let versioned = versioned.map(|of| Source::Versioned(of.as_of(&snapshot)));
        BaseBackupReader {
            position,
            left: versioned.chain(plain).collect(),
            snapshot,
            ts: core.oracle.last(),
            entries: None,
            keyspaces,
        }
    }

    /// Reads about `wanted_bytes` bytes of records, or returns an empty vector at the end. This call blocks.
    pub fn read(&mut self, wanted_bytes: usize) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while bytes.len() < wanted_bytes
            && let Some(source) = self.left.front()
        {
            let name: &str = match source {
                Source::Versioned(keyspace) => &keyspace.name,
                Source::Plain(keyspace) => keyspace.name(),
            };
            let is_meta = name == &**self.keyspaces.meta.name();
            let mut record = LogRecordBuilder::entries(self.left.len() as u64, name);
            let entries = self.entries.get_or_insert_with(|| match source {
                Source::Versioned(keyspace) => keyspace.range(&self.snapshot, ALL_ENTRIES),
                Source::Plain(keyspace) => Entries::of_plain(&self.snapshot, keyspace),
            });
            let mut ended = true;
            for (at, entry) in entries.enumerate() {
                background::yield_periodically(at);
                let (key, value) = entry.map_err(|e| match source {
                    Source::Versioned(keyspace) => keyspace.read_error(e),
                    Source::Plain(_) => self.keyspaces.map_error(e),
                })?;
                if !is_meta || COPIED.iter().any(|prefix| key.starts_with(prefix)) {
                    record.entry(&key, &value);
                }
                if bytes.len() + record.bytes() >= wanted_bytes {
                    ended = false;
                    break;
                }
            }
            bytes.extend(record.finish());
            if ended {
                self.left.pop_front();
                self.entries = None;
            }
        }
        Ok(bytes)
    }
}
