//! The cursor that a scan uses to iterate over one segment, which is the part of its key range in one
//! keyspace.

use std::ops::Bound;
use std::sync::Arc;

use fjall::{Snapshot, UserKey, UserValue};

use crate::entries::EntryIter;
use crate::fjall_internals::sst::ReadBounds;
use crate::format::{self, SUFFIX_LEN};
use crate::keyspaces::{Entries, Keyspaces, VersionedKeyspace};
use crate::range_cache::CachedRows;
use crate::segment::Segment;
use ilmenite_store::{Result, ScanOptions, Timestamp};

/// A cursor over the rows of a segment. It reads either entries from fjall or rows from the range cache.
///
/// A partition's keys are prefix-free, but a segment's bounds need not be real keys. For example, `key ‖ 00`
/// is the usual bound for resuming after `key`, yet it sorts before the entries of `key`, which end with an
/// 8-byte timestamp. Bounds are therefore compared with keys and not with whole entries. Entries of a key
/// below the start bound are skipped, and entries of a key below the end bound are included.
pub(super) struct Cursor {
    pub(super) segment: Segment,
    is_long: bool,
    /// The iterator of a forward scan. It is `None` while rows are read from `cached`.
    pub(super) iter: Option<EntryIter>,
    /// The iterator of a reverse scan. It is `None` if the segment is empty.
    backward: Option<Entries>,
    pub(super) started: bool,
    /// In a forward scan, the cached rows being read and the index of the next row.
    pub(super) cached: Option<(Arc<CachedRows>, usize)>,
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
            cursor.backward = backward(snapshot, segment)?;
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

    /// Opens a forward iterator over the entries of `segment` (the part of a key range in one keyspace),
    /// starting at `from`.
    pub(super) fn entries(
        &self,
        keyspaces: &Keyspaces,
        snapshot: &Snapshot,
        from: &[u8],
    ) -> Result<EntryIter> {
        let reach = ReadBounds {
            end: self.segment.end.as_deref(),
            is_long: self.is_long,
            ..ReadBounds::onward(from)
        };
        EntryIter::open(keyspaces, snapshot, &self.segment.keyspace, reach)
            .map_err(|e| self.segment.keyspace.read_error(e))
    }

    /// Returns the cached rows that are visible at `ts` in the range containing `stored`, and the index of
    /// the first row at or after `stored`.
    pub(super) fn cached(
        segment: &Segment,
        stored: &[u8],
        ts: Timestamp,
    ) -> Option<(Arc<CachedRows>, usize)> {
        let rows = segment.keyspace.cache.lookup(stored, ts)?;
        let next = rows.position(stored);
        Some((rows, next))
    }

    /// Continues the scan at `end` after a cached range is exhausted, either in the next cached range or in
    /// fjall.
    pub(super) fn resume(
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

    /// Returns the next entry of a reverse scan.
    pub(super) fn previous(&mut self) -> Result<Option<(UserKey, UserValue)>> {
        let previous = self.backward.as_mut().and_then(Entries::next_back);
        previous
            .transpose()
            .map_err(|e| self.segment.keyspace.read_error(e))
    }
}

fn backward(snapshot: &Snapshot, segment: &Segment) -> Result<Option<Entries>> {
    let end = match &segment.end {
        None => Bound::Unbounded,
        Some(end) if segment.keyspace.is_default() => Bound::Excluded(end.clone()),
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
        return Ok(Some([key, &[0xff; SUFFIX_LEN]].concat()));
    }
    Ok(None)
}
