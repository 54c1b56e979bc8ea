//! Removes whole ranges.
//!
//! That takes many steps, and its record is logged behind the last: so a base that is taken meanwhile is followed by it. Until then a
//! row says what is being deleted, and after a crash the store does the rest, and logs it, when it is opened.

use std::ops::Bound;

use fjall::{Readable, UserKey};
use xxhash_rust::xxh3::xxh3_128;

use crate::core::Core;
use crate::format;
use crate::keyspaces::Keyspaces;
use crate::log::{NewRecord, Record};
use crate::meta;
use crate::segment::{Segment, segments};
use crate::space::Purpose;
use ilmenite_store::{Error, KeyRange, Result, prefix_end};

/// Entries removed in one batch, and bytes of their keys.
const DELETE_BATCH_ENTRIES: usize = 4096;
const DELETE_BATCH_BYTES: usize = 1 << 20;

/// `Store::delete_range`. A partition that lies wholly in the range loses its keyspace; of everything else the entries
/// are removed batch by batch. Each step is durable by itself or repeated by the next call.
pub(crate) fn delete_range(core: &Core, range: &KeyRange) -> Result<()> {
    core.check_space(Purpose::Upkeep)?;
    if core.log.is_none() {
        return remove(core, range);
    }
    let record = NewRecord::delete_range(range).finish();
    // By the range: who deletes it again leaves no second one.
    let key = [meta::DELETING, &xxh3_128(&record).to_be_bytes()[..]].concat();
    let noted = core.keyspaces.meta.insert(&key[..], record);
    noted.map_err(|e| core.keyspaces.map_error(e))?;
    complete(core, &key, range)
}

/// Completes those that a crash has interrupted. Before anything is written: later the range may be in use again.
pub(crate) fn resume(core: &Core) -> Result<()> {
    let keyspaces = &core.keyspaces;
    for row in keyspaces.meta.prefix(meta::DELETING) {
        let (key, row) = row.into_inner().map_err(|e| keyspaces.map_error(e))?;
        let Some(Record::DeleteRange(range)) = Record::take(&mut &row[..]) else {
            return Err(Error::Damaged {
                path: keyspaces.meta.path().display().to_string(),
                detail: "a range that was being deleted does not decode".into(),
            });
        };
        tracing::info!("finishing the deletion of a range");
        complete(core, &key, &range)?;
    }
    Ok(())
}

/// `key`: of its row. It is logged even if it fails half-way: nobody counts on what is left, and who looks for that would not find
/// what a replica has beyond it.
fn complete(core: &Core, key: &[u8], range: &KeyRange) -> Result<()> {
    let removed = remove(core, range);
    if let Some(log) = &core.log {
        log.append(NewRecord::delete_range(range));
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
    for keyspace in keyspaces.overlapping(range) {
        let end = prefix_end(&keyspace.prefix);
        let reaches_end = range.end.is_empty() || (!end.is_empty() && end <= range.end);
        if range.start <= keyspace.prefix && reaches_end {
            fail::fail_point!("embedded::delete_range::before", |kind| Err(Error::injected(
                kind,
                Error::Io("injected before a keyspace was dropped".into())
            )));
            keyspaces.drop_keyspace(&keyspace.prefix)?;
            fail::fail_point!("embedded::delete_range::after", |kind| Err(Error::injected(
                kind,
                Error::Io("injected after a keyspace was dropped".into())
            )));
        }
    }
    let mut removed = false;
    for segment in segments(keyspaces, range) {
        removed |= delete_segment(keyspaces, &segment)?;
    }
    if removed {
        sync(core)?;
    }
    Ok(())
}

fn delete_segment(keyspaces: &Keyspaces, segment: &Segment) -> Result<bool> {
    let mut removed = false;
    // Behind what is removed, whose tombstones each batch would else have to pass.
    let mut start = Bound::Included(UserKey::from(&segment.start[..]));
    loop {
        let mut batch = keyspaces.db.batch();
        let mut bytes = 0;
        let mut ended = true;
        let snapshot = keyspaces.db.snapshot();
        for entry in snapshot.range(&segment.keyspace.inner, (start.clone(), Bound::Unbounded)) {
            let entry = entry.key().map_err(|e| keyspaces.map_error(e))?;
            let Some((key, _)) = format::split(&entry) else {
                return Err(segment.keyspace.damaged("an entry that is no version"));
            };
            // Both bounds are of keys, not of entries: see `scan::cursor::Cursor`.
            if key < &segment.start[..] {
                continue;
            }
            if segment.end.as_ref().is_some_and(|end| key >= &end[..]) {
                break;
            }
            bytes += entry.len();
            batch.remove(&segment.keyspace.inner, entry.clone());
            if batch.len() >= DELETE_BATCH_ENTRIES || bytes >= DELETE_BATCH_BYTES {
                (start, ended) = (Bound::Excluded(entry), false);
                break;
            }
        }
        drop(snapshot);
        removed |= !batch.is_empty();
        let committed = batch.commit().map_err(|e| keyspaces.map_error(e));
        segment.keyspace.cache.clear();
        committed?;
        if ended {
            return Ok(removed);
        }
        std::thread::yield_now();
    }
}
