//! Deletes whole key ranges, including all versions.
//!
//! A deletion takes many steps. Its replication log record is appended after the last step, so the record
//! follows any base backup that is taken in the meantime. Until then, a metadata row records the range. After
//! a crash, the store uses that row to finish and log the deletion when it is opened.

use std::ops::Bound;

use fjall::UserKey;
use xxhash_rust::xxh3::xxh3_128;

use crate::core::Core;
use crate::disk_space::WritePurpose;
use crate::format;
use crate::keyspaces::{DataSize, Keyspaces};
use crate::log::{LogRecordBuilder, Record};
use crate::meta;
use crate::segment::{Segment, segments};
use ilmenite_store::{Error, KeyRange, Result, prefix_end};

/// The maximum number of entries, and of key bytes, that one batch removes.
const DELETE_BATCH_ENTRIES: usize = 4096;
const DELETE_BATCH_BYTES: usize = 1 << 20;

/// Implements `Store::delete_range`. Drops each partition that the range covers completely,
/// and removes all other entries in batches. Each step is either durable or repeated when the call is
/// retried.
pub(crate) fn delete_range(core: &Core, range: &KeyRange) -> Result<()> {
    core.check_space(WritePurpose::Upkeep)?;
    if core.log.is_none() {
        return remove(core, range);
    }
    let record = LogRecordBuilder::delete_range(range).finish();
    // The row's key is a hash of the range, so retrying a deletion does not leave a second row.
    let key = [meta::DELETING, &xxh3_128(&record).to_be_bytes()[..]].concat();
    let noted = core.keyspaces.meta.insert(&key[..], record);
    noted.map_err(|e| core.keyspaces.map_error(e))?;
    complete(core, &key, range)
}

/// Completes the range deletions that a crash interrupted. This must run before any write, because the ranges
/// may be reused afterwards.
pub(crate) fn resume(core: &Core) -> Result<()> {
    let keyspaces = &core.keyspaces;
    for row in keyspaces.meta.prefix(meta::DELETING) {
        let (key, row) = row.into_inner().map_err(|e| keyspaces.map_error(e))?;
        let Some(Record::DeleteRange(range)) = Record::take(&mut &row[..]) else {
            return Err(Error::Damaged {
                path: keyspaces.meta.path().display().to_string(),
                detail: "cannot decode the record of an interrupted range deletion".into(),
            });
        };
        tracing::info!("completing an interrupted range deletion");
        complete(core, &key, &range)?;
    }
    Ok(())
}

/// Deletes the range, appends the deletion to the replication log, and removes the metadata row at `key` that
/// marked the deletion as in progress.
///
/// The deletion is logged even if it fails partway, which is safe because no caller depends on the remaining
/// data. Otherwise a replica would keep the data that was already deleted here, and a retry that looks for
/// leftovers in this store would not find that data.
fn complete(core: &Core, key: &[u8], range: &KeyRange) -> Result<()> {
    let removed = remove(core, range);
    if let Some(log) = &core.log {
        log.append(LogRecordBuilder::delete_range(range));
    }
    let forgotten = core.keyspaces.meta.remove(key);
    removed?;
    forgotten.map_err(|e| core.keyspaces.map_error(e))?;
    sync(core)
}

fn sync(core: &Core) -> Result<()> {
    if !core.options.sync {
        return Ok(());
    }
    let synced = core.keyspaces.db.persist(fjall::PersistMode::SyncData);
    synced.map_err(|e| core.keyspaces.map_error(e))
}

fn remove(core: &Core, range: &KeyRange) -> Result<()> {
    let keyspaces = &core.keyspaces;
    // Keep only the prefixes, because the files of a dropped keyspace remain while it has a handle.
    let partitions = keyspaces.overlapping(range).into_iter();
    for prefix in partitions.map(|of| of.prefix.clone()).collect::<Vec<_>>() {
        let end = prefix_end(&prefix);
        let reaches_end = range.end.is_empty() || (!end.is_empty() && end <= range.end);
        if range.start <= prefix && reaches_end {
            fail::fail_point!("embedded::delete_range::before", |kind| Err(Error::injected(
                kind,
                Error::Io("injected before a keyspace was dropped".into())
            )));
            keyspaces.drop_keyspace(&prefix)?;
            fail::fail_point!("embedded::delete_range::after", |kind| Err(Error::injected(
                kind,
                Error::Io("injected after a keyspace was dropped".into())
            )));
        }
    }
    let mut removed = false;
    let segments = segments(keyspaces, &keyspaces.db.snapshot(), range);
    for segment in segments {
        removed |= delete_segment(keyspaces, &segment)?;
    }
    if removed {
        sync(core)?;
    }
    Ok(())
}

fn delete_segment(keyspaces: &Keyspaces, segment: &Segment) -> Result<bool> {
    let mut removed = DataSize::default();
    // Each batch resumes after the entries already removed, to avoid scanning their tombstones again.
    let mut start = Bound::Included(UserKey::from(&segment.start[..]));
    loop {
        // The pin keeps a promotion from copying entries that this batch removes.
        let pin = keyspaces.pin();
        let Some(keyspace) = keyspaces.current(&segment.keyspace, &pin) else {
            return Ok(removed.entries > 0);
        };
        keyspaces.check_writable(&keyspace.inner, &keyspace.prefix)?;
        let mut batch = keyspaces.db.batch();
        let mut bytes = 0;
        let mut ended = true;
        let snapshot = keyspaces.db.snapshot();
        let entries = keyspace.range(&snapshot, (start.as_ref().map(|key| &key[..]), Bound::Unbounded));
        for entry in entries {
            let (entry, raw) = entry.map_err(|e| keyspace.read_error(e))?;
            let Some((key, _)) = format::split(&entry) else {
                return Err(keyspace.damaged("an entry is not a valid MVCC version"));
            };
            // Compare the range bounds with the key alone, because an entry's timestamp suffix can make it
            // sort on the wrong side of a bound. See `scan::cursor::Cursor`.
            if key < &segment.start[..] {
                continue;
            }
            if segment.end.as_ref().is_some_and(|end| key >= &end[..]) {
                break;
            }
            bytes += entry.len();
            removed.add(entry.len() + raw.len());
            keyspace.remove(&mut batch, entry.clone());
            if batch.len() >= DELETE_BATCH_ENTRIES || bytes >= DELETE_BATCH_BYTES {
                (start, ended) = (Bound::Excluded(entry), false);
                break;
            }
        }
        drop(snapshot);
        let committed = batch.commit().map_err(|e| keyspaces.map_error(e));
        keyspace.clear_caches();
        committed?;
        if ended {
            keyspaces.note_removed(&keyspace, removed);
            return Ok(removed.entries > 0);
        }
        drop(pin);
        std::thread::yield_now();
    }
}
