//! The cursor that a scan uses to iterate over one segment, which is the part of its key range in one
//! keyspace.

use std::sync::Arc;

use fjall::Snapshot;

use super::reverse::ReverseIter;
use crate::entries::EntryIter;
use crate::keyspaces::Keyspaces;
use crate::range_cache::CachedRows;
use crate::segment::Segment;
use crate::staged::View;
use ilmenite_fjall_internals::sst::{ReadBounds, VersionReader};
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
    is_last_pass: bool,
    reader: Option<VersionReader>,
    /// The iterator of a forward scan. It is `None` while rows are read from `cached`.
    pub(super) iter: Option<EntryIter>,
    /// The iterator of a reverse scan.
    pub(super) backward: Option<Box<ReverseIter>>,
    pub(super) started: bool,
    /// In a forward scan, the cached rows being read and the index of the next row.
    pub(super) cached: Option<(Arc<CachedRows>, usize)>,
}

impl Cursor {
    pub(super) fn open(
        keyspaces: &Keyspaces,
        snapshot: &View,
        segment: Segment,
        options: &ScanOptions,
        ts: Timestamp,
    ) -> Result<Self> {
        let mut cursor = Cursor {
            segment,
            is_long: options.bypass_cache,
            is_last_pass: options.is_last_pass,
            reader: (!snapshot.times.has_own()).then_some(VersionReader {
                ts,
                may_skip: !options.reads_old_versions,
            }),
            iter: None,
            backward: None,
            started: false,
            cached: None,
        };
        let segment = &cursor.segment;
        if options.reverse {
            cursor.backward = Some(Box::new(ReverseIter::open(keyspaces, snapshot, segment)?));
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
            is_last_pass: self.is_last_pass,
            reader: self.reader,
            ..ReadBounds::onward(from)
        };
        let open = match self.segment.is_end_exact {
            true => EntryIter::open_exact,
            false => EntryIter::open,
        };
        open(keyspaces, snapshot, &self.segment.keyspace, reach)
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
}
