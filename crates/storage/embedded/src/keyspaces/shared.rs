//! Stores small partitions together in one fjall keyspace, once the store has many keyspaces.
//!
//! Creating a fjall keyspace rewrites fjall's list of all keyspaces, and each keyspace adds files, flushes
//! and startup time. So only the first few partitions get a dedicated
//! keyspace at once. A later partition gets a *slot*: a number that is never reused and that precedes its
//! entry keys in the shared keyspace. One metadata row maps the partition to its slot.
//!
//! - **Creating** a slot writes that row. It precedes the slot's entries in the journal.
//! - **Dropping** the partition removes the row. Once the removal is synced, the slot is *retired*, and
//!   compactions discard its entries (`compaction::filter`).
//! - **Promoting** a partition that has grown is one atomic, synced batch. The batch copies the entries to a
//!   new dedicated keyspace, registers that keyspace and removes the slot's row. After a crash, the partition
//!   is therefore either complete in its slot, and the unregistered keyspace is dropped, or complete in its
//!   keyspace. Writers hold `Keyspaces::pin`, so none runs during a promotion.
//!
//! **Readers are not blocked.** A reader takes its snapshot first and looks the partition up afterwards
//! (`VersionedKeyspace::as_of`). If the reader gets the slot, the snapshot is older than the slot's
//! retirement, and no later compaction changes it. Otherwise the snapshot contains the promotion's batch.
//!
//! The replication log names partitions and not slots, so a replica places its partitions independently.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use fjall::{Keyspace, PersistMode};

use super::versioned::{ALL_ENTRIES, DataSize, Slot, VersionedKeyspace};
use super::{Keyspaces, SHARED_NAME, keyspace_name, registered_key, registered_value};
use crate::garbage_counter::GarbageCounter;
use crate::meta;
use ilmenite_fjall_internals::hidden_api;
use ilmenite_store::{Error, Result};

/// The bytes that each entry counts towards `EmbeddedOptions::shared_partition_bytes` in addition to its key
/// and value, because the duration of a promotion also depends on the number of entries.
const ENTRY_OVERHEAD_BYTES: u64 = 64;
/// The size at which a partition is promoted while there are fewer than `EmbeddedOptions::dedicated_keyspaces`.
const EARLY_PROMOTION_BYTES: u64 = 32 << 10;

fn slot_key(prefix: &[u8]) -> Vec<u8> {
    [meta::SLOT, prefix].concat()
}

impl Keyspaces {
    /// Loads the slots when the store is opened, and lets compactions discard the entries of all other slots.
    pub(super) fn load_slots(&self) -> Result<()> {
        let mut live = Vec::new();
        for row in self.meta.prefix(meta::SLOT) {
            let (key, row) = row.into_inner().map_err(|e| self.map_error(e))?;
            let (Ok(id), Some(shared)) = (row[..].try_into().map(u64::from_be_bytes), self.shared.get())
            else {
                return Err(Error::Damaged {
                    path: self.meta.path().display().to_string(),
                    detail: "a metadata row refers to an invalid slot of the shared keyspace".into(),
                });
            };
            let slot = Some(Slot::new(id, false));
            let prefix = Bytes::copy_from_slice(&key[meta::SLOT.len()..]);
            let keyspace = self.handle(prefix, shared.clone(), slot, GarbageCounter::unknown());
            self.map.write().insert(Arc::new(keyspace));
            live.push(id);
        }
        self.compactions.live_slots.load(live);
        Ok(())
    }

    /// Returns whether a new partition can get a slot. It cannot if the shared keyspace rejects writes.
    pub(super) fn can_share(&self) -> bool {
        let is_stalled = |shared: &Keyspace| self.compactions.stall(shared).is_some();
        !self.shared.get().is_some_and(is_stalled)
    }

    /// Creates a slot for a new partition. The caller must exclude other creations.
    pub(super) fn create_slot(&self, prefix: &[u8]) -> Result<VersionedKeyspace> {
        let shared = match self.shared.get() {
            Some(shared) => shared,
            None => {
                let created = self.create_registered(SHARED_NAME)?;
                self.shared.get_or_init(|| created)
            }
        };
        let id = self.meta_u64(meta::NEXT_SLOT)?.unwrap_or(0);
        let mut batch = self.db.batch();
        batch.insert(&self.meta, meta::NEXT_SLOT, (id + 1).to_be_bytes());
        batch.insert(&self.meta, slot_key(prefix), id.to_be_bytes());
        batch.commit().map_err(|e| self.map_error(e))?;
        self.compactions.live_slots.add(id);
        let (prefix, slot) = (Bytes::copy_from_slice(prefix), Some(Slot::new(id, true)));
        Ok(self.handle(prefix, shared.clone(), slot, GarbageCounter::none()))
    }

    /// Durably drops a partition of the shared keyspace. The caller must hold `structure` exclusively.
    pub(super) fn drop_slot(&self, keyspace: &VersionedKeyspace) -> Result<()> {
        // The size only decides when the space is reclaimed, so an unreadable partition can be dropped too.
        let size = keyspace.size(|| self.db.snapshot()).unwrap_or_default();
        let mut batch = self.db.batch().durability(Some(PersistMode::SyncData));
        batch.remove(&self.meta, slot_key(&keyspace.prefix));
        batch.commit().map_err(|e| self.map_error(e))?;
        self.map.write().remove(&keyspace.prefix);
        self.retire(keyspace, size);
        Ok(())
    }

    /// Lets compactions discard the slot's entries. Lookups must no longer return the slot.
    fn retire(&self, keyspace: &VersionedKeyspace, size: DataSize) {
        if let Some(slot) = &keyspace.slot {
            slot.is_retired.store(true, Ordering::SeqCst);
            self.compactions.live_slots.remove(slot.id);
            self.compactions
                .add_reclaimable(&keyspace.inner, DataSize { entries: 0, ..size });
        }
    }

    /// Returns whether data of this size is too large for a slot.
    pub(crate) fn exceeds_slot(&self, size: DataSize) -> bool {
        let bytes = size.bytes + size.entries * ENTRY_OVERHEAD_BYTES;
        bytes >= self.shared_partition_bytes
            || (bytes >= EARLY_PROMOTION_BYTES && !self.has_dedicated(self.dedicated_keyspaces))
    }

    /// Prepares a write of the given size to a partition. The partition is promoted to a dedicated keyspace
    /// if it would become too large for a slot, or if a failed compaction makes the shared keyspace reject
    /// writes. The caller must not hold the guard from `pin`.
    pub(crate) fn prepare_write(&self, prefix: &[u8], write: DataSize) -> Result<()> {
        let keyspace = match self.lookup(prefix) {
            Some(keyspace) => keyspace,
            None if self.exceeds_slot(write) => self.obtain(prefix, &self.pin())?,
            None => return Ok(()),
        };
        if !keyspace.is_shared() {
            return Ok(());
        }
        let stored = keyspace.size(|| self.db.snapshot())?;
        let total = DataSize {
            entries: stored.entries + write.entries,
            bytes: stored.bytes + write.bytes,
        };
        match self.exceeds_slot(total) || !self.can_share() {
            true => self.promote(&keyspace),
            false => Ok(()),
        }
    }

    /// Moves a partition from its slot to a dedicated keyspace, unless the slot is already retired. The
    /// caller must not hold the guard from `pin`.
    pub(crate) fn promote(&self, slot: &Arc<VersionedKeyspace>) -> Result<()> {
        let _structure = self.structure.write();
        if slot.is_retired_slot() {
            return Ok(());
        }
        let entries: fjall::Result<Vec<_>> = slot.range(&self.db.snapshot(), ALL_ENTRIES).collect();
        let entries = entries.map_err(|e| slot.read_error(e))?;
        let name = keyspace_name(&slot.prefix);
        let inner = self.create(&name)?;
        fail::fail_point!("embedded::promote::before", |kind| Err(Error::injected(
            kind,
            Error::Io("injected before a partition was promoted".into())
        )));
        let mut batch = self.db.batch().durability(Some(PersistMode::SyncData));
        let mut size = DataSize::default();
        for (entry, raw) in entries {
            size.add(entry.len() + raw.len());
            batch.insert(&inner, entry, raw);
        }
        batch.insert(&self.meta, registered_key(&name), registered_value(&inner));
        batch.remove(&self.meta, slot_key(&slot.prefix));
        batch.commit().map_err(|e| self.map_error(e))?;
        let keyspace = VersionedKeyspace {
            promoted_from: Some((slot.clone(), hidden_api::next_snapshot_seqno(&self.db))),
            dead_spans: slot.dead_spans.clone(),
            ..self.handle(slot.prefix.clone(), inner, None, slot.garbage.inherited())
        };
        self.map.write().insert(Arc::new(keyspace));
        self.retire(slot, size);
        Ok(())
    }
}
