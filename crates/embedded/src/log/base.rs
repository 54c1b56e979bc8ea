//! A base: all that the store has at one position of its log, as records.

use std::collections::VecDeque;
use std::sync::Arc;

use fjall::{Keyspace, Readable, Snapshot};

use super::Position;
use super::record::NewRecord;
use crate::core::Core;
use crate::keyspaces::Keyspaces;
use crate::meta;
use ilmenite_base::background;
use ilmenite_store::{Result, Timestamp};

/// What the store's own rows begin with that are of its data, and not of its directory.
const COPIED: [&[u8]; 6] = [
    meta::FORMAT,
    meta::GC_SAFE_POINT,
    meta::GC_GOAL,
    meta::SERVER,
    meta::STAGED,
    meta::STAGED_COMMIT,
];

pub struct Base {
    pub position: Position,
    /// No commit in it is later.
    pub ts: Timestamp,
    keyspaces: Arc<Keyspaces>,
    snapshot: Snapshot,
    /// Those that are not read to their ends, and how far the first of them is.
    left: VecDeque<Keyspace>,
    entries: Option<fjall::Iter>,
}

impl Base {
    /// Nothing that is logged happens meanwhile.
    pub(super) fn of(core: &Core, position: Position) -> Base {
        let keyspaces = core.keyspaces.clone();
        let own = keyspaces.two_phase.iter();
        let own = own.flat_map(|own| [own.locks.clone(), own.status.clone()]);
        let of_rows = keyspaces.all().into_iter().map(|of| of.inner.clone());
        Base {
            position,
            left: of_rows.chain(own).chain([keyspaces.meta.clone()]).collect(),
            snapshot: keyspaces.db.snapshot(),
            ts: core.oracle.last(),
            entries: None,
            keyspaces,
        }
    }

    /// The next records, of about so many bytes; none at the end. Blocks.
    pub fn read(&mut self, wanted_bytes: usize) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while bytes.len() < wanted_bytes
            && let Some(keyspace) = self.left.front()
        {
            let is_meta = keyspace.name() == self.keyspaces.meta.name();
            let mut record = NewRecord::entries(self.left.len() as u64, keyspace);
            let entries = self.entries.get_or_insert_with(|| self.snapshot.iter(keyspace));
            let mut ended = true;
            for (at, entry) in entries.enumerate() {
                background::at(at);
                let (key, value) = entry.into_inner().map_err(|e| self.keyspaces.map_error(e))?;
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
