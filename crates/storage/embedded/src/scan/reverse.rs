//! Iterates over the visible versions of a segment in descending key order.
//!
//! In this direction, a key's versions arrive oldest first. If a key has many, the iterator finds the visible
//! one with a forward seek, and continues before the key.

use std::ops::Bound;

use fjall::{Snapshot, UserKey};

use crate::entries::EntryIter;
use crate::format;
use crate::keyspaces::{Entries, Keyspaces, VersionedKeyspace};
use crate::segment::Segment;
use crate::staged::View;
use ilmenite_fjall_internals::sst::{ReadBounds, ReverseSstIter, SharedValue};
use ilmenite_store::{Result, Timestamp};

/// The entries of a segment. As in `EntryIter`, fjall's iterator is the fallback.
enum ReverseEntries {
    Tables(ReverseSstIter),
    Engine(Entries),
}

pub(super) struct ReverseIter {
    /// The remaining entries. `None` means that there are none.
    entries: Option<ReverseEntries>,
    /// The oldest entry of the next key, if it was already read.
    peeked: Option<(UserKey, SharedValue)>,
}

impl ReverseIter {
    pub(super) fn open(keyspaces: &Keyspaces, snapshot: &Snapshot, segment: &Segment) -> Result<Self> {
        Ok(ReverseIter {
            entries: backward(keyspaces, snapshot, segment)?,
            peeked: None,
        })
    }

    fn step(&mut self, keyspace: &VersionedKeyspace) -> Result<Option<(UserKey, SharedValue)>> {
        #[cfg(test)]
        super::count_step();
        let next = self
            .peeked
            .take()
            .map(Ok)
            .or_else(|| match self.entries.as_mut()? {
                ReverseEntries::Tables(iter) => iter.previous().transpose(),
                ReverseEntries::Engine(iter) => {
                    Some(iter.next_back()?.map(|(entry, raw)| (entry, raw.into())))
                }
            });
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
    ) -> Result<Option<SharedValue>> {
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
                    .map_or(Ok(None), |rest| backward(keyspaces, view, &rest))?;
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
) -> fjall::Result<Option<SharedValue>> {
    let newest = [key, &format::suffix(view.times.newest_place(ts))].concat();
    let mut entries = EntryIter::of_key(keyspaces, view, keyspace, &newest)?;
    while let Some((entry, raw)) = entries.next()?
        && let Some((_, place)) = format::split(entry).filter(|(found, _)| *found == key)
    {
        if view.times.sees(place, ts) && !format::is_lock_record(raw) {
            return Ok(Some(fjall::UserValue::from(raw).into()));
        }
    }
    Ok(None)
}

fn backward(keyspaces: &Keyspaces, snapshot: &Snapshot, segment: &Segment) -> Result<Option<ReverseEntries>> {
    let (keyspace, start) = (&*segment.keyspace, &segment.start[..]);
    let after_key = match &segment.end {
        Some(end) if !segment.is_end_exact => key_below(keyspaces, snapshot, keyspace, end)?,
        _ => None,
    };
    let end = after_key.as_deref().or(segment.end.as_deref());
    if end.is_some_and(|end| start >= end) {
        return Ok(None);
    }
    if !keyspace.is_shared() {
        let iter = ReverseSstIter::open(
            &keyspaces.db,
            &keyspace.inner,
            &keyspace.seen,
            snapshot,
            (start, end),
        );
        if let Some(iter) = iter.map_err(|e| keyspace.read_error(e))? {
            return Ok(Some(ReverseEntries::Tables(iter)));
        }
    }
    let range = (
        Bound::Included(start),
        end.map_or(Bound::Unbounded, Bound::Excluded),
    );
    Ok(Some(ReverseEntries::Engine(keyspace.range(snapshot, range))))
}

/// Finds an existing key that is a proper prefix of the bound `end`, and returns that key with the greatest
/// possible timestamp suffix. Such a key is below `end`, but its versions can sort after `end`. No key is a
/// prefix of another key, so only the first entry at or after `end` needs checking.
fn key_below(
    keyspaces: &Keyspaces,
    snapshot: &Snapshot,
    keyspace: &VersionedKeyspace,
    end: &[u8],
) -> Result<Option<Vec<u8>>> {
    let bounds = ReadBounds {
        end: Some(end),
        ..ReadBounds::onward(end)
    };
    let mut entries =
        EntryIter::open(keyspaces, snapshot, keyspace, bounds).map_err(|e| keyspace.read_error(e))?;
    let Some((entry, _)) = entries.next().map_err(|e| keyspace.read_error(e))? else {
        return Ok(None);
    };
    let Some((key, _)) = format::split(entry) else {
        return Err(keyspace.damaged("an entry is not a valid MVCC version"));
    };
    if key.len() < end.len() && end.starts_with(key) {
        return Ok(Some(format::after(key)));
    }
    Ok(None)
}
