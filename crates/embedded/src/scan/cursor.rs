//! Walks the entries of a segment.

use std::ops::Bound;
use std::sync::Arc;

use fjall::{Readable, Snapshot, UserKey, UserValue};

use crate::entries::Entries;
use crate::format::{self, SUFFIX_LEN};
use crate::keyspaces::{Keyspaces, VersionedKeyspace};
use crate::range_cache::Rows;
use crate::segment::Segment;
use crate::tables::Reach;
use ilmenite_store::{Result, ScanOptions, Timestamp};

/// Walks the rows of a segment: its entries in the engine, or copies of rows in the range cache.
///
/// A partition's keys are free of prefixes of each other, but the bounds of a segment need not be keys: `key ‖ 00`,
/// the usual way to go on behind `key`, sorts before `key`'s own entries, which carry eight bytes more. So at the
/// start entries of a key below it are skipped, and at the end those of a key below it are still taken.
pub(super) struct Cursor {
    pub(super) segment: Segment,
    is_long: bool,
    /// Forward. `None`: `cached` is read.
    pub(super) iter: Option<Entries>,
    /// `None`: there are no entries.
    backward: Option<fjall::Iter>,
    pub(super) started: bool,
    /// Forward: the rows being read, and the next of them.
    pub(super) cached: Option<(Arc<Rows>, usize)>,
}

impl Cursor {
    pub(super) fn open(
        keyspaces: &Keyspaces,
        snapshot: &Snapshot,
        segment: Segment,
        options: &ScanOptions,
        ts: Timestamp,
    ) -> Result<Self> {
        let mut cursor = Cursor {
            segment,
            is_long: options.bypass_cache,
            iter: None,
            backward: None,
            started: false,
            cached: None,
        };
        let segment = &cursor.segment;
        if options.reverse {
            cursor.backward = backward(keyspaces, snapshot, segment)?;
            return Ok(cursor);
        }
        if !options.bypass_cache {
            cursor.cached = Self::cached(segment, &segment.start, ts);
        }
        if cursor.cached.is_none() {
            cursor.iter = Some(cursor.entries(keyspaces, snapshot, &segment.start)?);
        }
        Ok(cursor)
    }

    /// Those of the segment from `from` on.
    pub(super) fn entries(&self, keyspaces: &Keyspaces, snapshot: &Snapshot, from: &[u8]) -> Result<Entries> {
        let reach = Reach {
            from,
            end: self.segment.end.as_deref(),
            is_long: self.is_long,
        };
        Entries::open(keyspaces, snapshot, &self.segment.keyspace, reach).map_err(|e| keyspaces.map_error(e))
    }

    /// The rows that a reader at `ts` finds in the cache where `stored` lies, and the first of them behind it.
    pub(super) fn cached(segment: &Segment, stored: &[u8], ts: Timestamp) -> Option<(Arc<Rows>, usize)> {
        let rows = segment.keyspace.cache.lookup(stored, ts)?;
        let next = rows.position(stored);
        Some((rows, next))
    }

    /// The rows of the cache have been read up to `end`: goes on there, in the next ones or in the engine.
    pub(super) fn go_on(
        &mut self,
        keyspaces: &Keyspaces,
        snapshot: &Snapshot,
        end: &[u8],
        ts: Timestamp,
    ) -> Result<()> {
        self.cached = Self::cached(&self.segment, end, ts);
        if self.cached.is_none() {
            self.segment.start = end.to_vec();
            self.started = false;
            self.iter = Some(self.entries(keyspaces, snapshot, end)?);
        }
        Ok(())
    }

    /// The entry before, of a cursor that goes backward.
    pub(super) fn previous(&mut self) -> fjall::Result<Option<(UserKey, UserValue)>> {
        let previous = self.backward.as_mut().and_then(fjall::Iter::next_back);
        previous.map(fjall::Guard::into_inner).transpose()
    }
}

fn backward(keyspaces: &Keyspaces, snapshot: &Snapshot, segment: &Segment) -> Result<Option<fjall::Iter>> {
    let end = match &segment.end {
        None => Bound::Unbounded,
        Some(end) if segment.keyspace.is_default() => Bound::Excluded(end.clone()),
        Some(end) => match key_below(keyspaces, snapshot, &segment.keyspace, end)? {
            Some(last) => Bound::Included(last),
            None => Bound::Excluded(end.clone()),
        },
    };
    let is_empty = match &end {
        Bound::Included(end) => segment.start > *end,
        Bound::Excluded(end) => segment.start >= *end,
        Bound::Unbounded => false,
    };
    let range = (Bound::Included(segment.start.clone()), end);
    Ok((!is_empty).then(|| snapshot.range(&segment.keyspace.inner, range)))
}

/// The last possible entry of the key, if there is one, whose entries lie around `end` although it is below it: the
/// one that `end` begins with. Prefix-free keys make it the first entry at or behind `end`.
fn key_below(
    keyspaces: &Keyspaces,
    snapshot: &Snapshot,
    keyspace: &VersionedKeyspace,
    end: &[u8],
) -> Result<Option<Vec<u8>>> {
    let Some(first) = snapshot.range(&keyspace.inner, end..).next() else {
        return Ok(None);
    };
    let entry = first.key().map_err(|e| keyspaces.map_error(e))?;
    let Some((key, _)) = format::split(&entry) else {
        return Err(keyspace.damaged("an entry that is no version"));
    };
    if key.len() < end.len() && end.starts_with(key) {
        return Ok(Some([key, &[0xff; SUFFIX_LEN]].concat()));
    }
    Ok(None)
}
