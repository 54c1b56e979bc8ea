//! Iterates over the visible versions of a segment in descending key order.
//!
//! In this direction, a key's versions arrive oldest first. If a key has many, the iterator finds the visible
//! one with a forward seek, and continues before the key.

use std::ops::Bound;

use fjall::{Snapshot, UserKey, UserValue};

use crate::entries::EntryIter;
use crate::format;
use crate::keyspaces::{Entries, Keyspaces, VersionedKeyspace};
use crate::segment::Segment;
use crate::staged::View;
use ilmenite_store::{Result, Timestamp};

pub(super) struct ReverseIter {
    /// The remaining entries. `None` means that there are none.
    entries: Option<Entries>,
    /// The oldest entry of the next key, if it was already read.
    peeked: Option<(UserKey, UserValue)>,
}

impl ReverseIter {
    pub(super) fn open(snapshot: &Snapshot, segment: &Segment) -> Result<Self> {
        Ok(ReverseIter {
            entries: backward(snapshot, segment)?,
            peeked: None,
        })
    }

    fn step(&mut self, keyspace: &VersionedKeyspace) -> Result<Option<(UserKey, UserValue)>> {
        #[cfg(test)]
        super::count_step();
        let next = self
            .peeked
            .take()
            .map(Ok)
            .or_else(|| self.entries.as_mut()?.next_back());
        if next.is_none() {
            self.entries = None;
        }
        next.transpose().map_err(|e| keyspace.read_error(e))
    }

    /// Moves to the previous key that has a version at `ts`, and writes that stored key to `key`. Returns the
    /// version, which may be a delete marker.
    pub(super) fn previous(
        &mut self,
        keyspaces: &Keyspaces,
        view: &View,
        segment: &Segment,
        ts: Timestamp,
        key: &mut Vec<u8>,
    ) -> Result<Option<UserValue>> {
        let keyspace = &*segment.keyspace;
        let (mut visible, mut versions) = (None, 0);
        while let Some((entry, raw)) = self.step(keyspace)? {
            let Some((found, place)) = format::split(&entry) else {
                return Err(keyspace.damaged("an entry is not a valid MVCC version"));
            };
            if versions == 0 || found != *key {
                if visible.is_some() || *found < *segment.start {
                    self.peeked = Some((entry, raw));
                    break;
                }
                found.clone_into(key);
                versions = 0;
            }
            if view.times.sees(place, ts) && !format::is_lock_record(&raw) {
                visible = Some(raw);
            }
            versions += 1;
            if versions >= keyspaces.thresholds.seek_after_entries {
                visible =
                    seek_visible(keyspaces, view, keyspace, key, ts).map_err(|e| keyspace.read_error(e))?;
                self.entries = segment
                    .before(key)
                    .map_or(Ok(None), |rest| backward(view, &rest))?;
            }
        }
        Ok(visible)
    }
}

fn seek_visible(
    keyspaces: &Keyspaces,
    view: &View,
    keyspace: &VersionedKeyspace,
    key: &[u8],
    ts: Timestamp,
) -> fjall::Result<Option<UserValue>> {
    let newest = [key, &format::suffix(view.times.newest_place(ts))].concat();
    let mut entries = EntryIter::of_key(keyspaces, view, keyspace, &newest)?;
    while let Some((entry, raw)) = entries.next()?
        && let Some((_, place)) = format::split(entry).filter(|(found, _)| *found == key)
    {
        if view.times.sees(place, ts) && !format::is_lock_record(raw) {
            return Ok(Some(raw.into()));
        }
    }
    Ok(None)
}

fn backward(snapshot: &Snapshot, segment: &Segment) -> Result<Option<Entries>> {
    let end = match &segment.end {
        None => Bound::Unbounded,
        Some(end) if segment.is_end_exact => Bound::Excluded(end.clone()),
        Some(end) => match key_below(snapshot, &segment.keyspace, end)? {
            Some(last) => Bound::Included(last),
            None => Bound::Excluded(end.clone()),
        },
    };
    let is_empty = match &end {
        Bound::Included(end) => segment.start > *end,
        Bound::Excluded(end) => segment.start >= *end,
        Bound::Unbounded => false,
    };
    let range = (
        Bound::Included(&segment.start[..]),
        end.as_ref().map(Vec::as_slice),
    );
    Ok((!is_empty).then(|| segment.keyspace.range(snapshot, range)))
}

/// Finds an existing key that is a proper prefix of the bound `end`, and returns that key with the greatest
/// possible timestamp suffix. Such a key is below `end`, but its versions can sort after `end`. No key is a
/// prefix of another key, so only the first entry at or after `end` needs checking.
fn key_below(snapshot: &Snapshot, keyspace: &VersionedKeyspace, end: &[u8]) -> Result<Option<Vec<u8>>> {
    let Some(first) = keyspace
        .range(snapshot, (Bound::Included(end), Bound::Unbounded))
        .next()
    else {
        return Ok(None);
    };
    let (entry, _) = first.map_err(|e| keyspace.read_error(e))?;
    let Some((key, _)) = format::split(&entry) else {
        return Err(keyspace.damaged("an entry is not a valid MVCC version"));
    };
    if key.len() < end.len() && end.starts_with(key) {
        return Ok(Some(format::after(key)));
    }
    Ok(None)
}
