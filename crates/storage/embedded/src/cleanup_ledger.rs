//! Persists how much garbage awaits a sweep, and how much removed data awaits a merge. Without these numbers,
//! a table that gets no more writes would keep its disk space after a restart.

use std::collections::BTreeMap;

use crate::core::Core;
use crate::disk_space::WritePurpose;
use crate::keyspaces::{DataSize, Keyspaces, prefix_of};
use crate::meta;
use ilmenite_fjall_internals::hidden_api;
use ilmenite_store::{Error, Result, Timestamp};

/// Smaller amounts are omitted, so that the row stays small in a store with many tables.
const MIN_ENTRIES: u64 = 1000;
const MIN_BYTES: u64 = 256 << 10;

/// The obsolete versions by partition name, and the removed entries and bytes by fjall keyspace name.
type Ledger = (BTreeMap<String, u64>, BTreeMap<String, (u64, u64)>);

/// Stores the current numbers if they have changed. A failure is only logged, because it loses no data.
pub(crate) fn save(core: &Core) {
    if let Err(error) = core
        .check_space(WritePurpose::Upkeep)
        .and_then(|()| write(&core.keyspaces))
    {
        tracing::debug!(%error, "cannot store the amount of reclaimable disk space");
    }
}

fn write(keyspaces: &Keyspaces) -> Result<()> {
    let is_notable = |size: DataSize| size.entries >= MIN_ENTRIES || size.bytes >= MIN_BYTES;
    let mut ledger = Ledger::default();
    for keyspace in keyspaces.all() {
        let garbage = keyspace.garbage.size(keyspace.known_size());
        if is_notable(garbage) {
            ledger.0.insert(keyspace.name.to_string(), garbage.entries);
        }
    }
    for keyspace in keyspaces.with_versions() {
        let removed = keyspaces.compactions.reclaimable(&keyspace);
        if is_notable(removed) {
            ledger
                .1
                .insert(keyspace.name().to_string(), (removed.entries, removed.bytes));
        }
    }
    if ledger == read(keyspaces)? {
        return Ok(());
    }
    keyspaces.check_writable(&keyspaces.meta, &[])?;
    let row = serde_json::to_vec(&ledger).map_err(|e| Error::Bug(e.to_string()))?;
    keyspaces
        .meta
        .insert(meta::CLEANUP, row)
        .map_err(|e| keyspaces.map_error(e))
}

fn read(keyspaces: &Keyspaces) -> Result<Ledger> {
    let row = keyspaces
        .meta
        .get(meta::CLEANUP)
        .map_err(|e| keyspaces.map_error(e))?;
    // The numbers are only estimates, so a row in an unknown format counts as empty.
    Ok(row
        .and_then(|row| serde_json::from_slice(&row).ok())
        .unwrap_or_default())
}

/// Restores the numbers when the store is opened.
pub(crate) fn load(keyspaces: &Keyspaces) -> Result<()> {
    let (mut garbage, removed) = read(keyspaces)?;
    // The ledger lacks the last commits before a crash, so any entry from the journal may hide a version.
    for keyspace in keyspaces.dedicated() {
        let counted = garbage.entry(keyspace.name.to_string()).or_default();
        *counted = hidden_api::memtable_entries(&keyspace.inner).max(*counted);
    }
    for (name, entries) in garbage {
        if let Some(keyspace) = prefix_of(name.as_bytes()).and_then(|prefix| keyspaces.lookup(&prefix)) {
            // Each counter starts at one, which stands for an unknown amount.
            keyspace.garbage.add(entries.saturating_sub(1), Timestamp::ZERO);
        }
    }
    for keyspace in keyspaces.with_versions() {
        if let Some(&(entries, bytes)) = removed.get(&**keyspace.name()) {
            keyspaces
                .compactions
                .add_reclaimable(&keyspace, DataSize { entries, bytes });
        }
    }
    Ok(())
}
