//! Reads the SSTs of a sorted run in ascending key order.

use std::ops::Range;

use lsm_tree::table::BlockHandle;
use lsm_tree::table::block::BlockType;
use lsm_tree::{AnyTree, Result, Table};

use super::block::{BlockEntryIter, IndexBlockIter, Item};
use super::superseded::SupersededCursor;
use super::table_file::{CacheAdmission, TableFile, TreeFiles};
use super::{ReadBounds, Run, is_beyond};

/// The most spans of superseded blocks that one step skips. A short scan without an end bound would otherwise
/// pass all SSTs of a rewritten table.
const MAX_SKIPPED_SPANS: usize = 8;

/// An iterator over the data blocks of the SSTs in a sorted run.
pub(super) struct Blocks {
    files: TreeFiles,
    /// The state that lets a long scan cache its blocks only while the block cache has free space. It is
    /// `None` for other reads.
    long: Option<CacheAdmission>,
    run: Run,
    /// The indexes of the run's SSTs that remain to be read.
    left: Range<usize>,
    /// The seek target. Entries before it are skipped.
    from: Vec<u8>,
    table: Option<OpenTable>,
    /// The iterator over the current data block.
    pub(super) entries: Option<BlockEntryIter>,
    /// The number of consecutive blocks opened since the last seek to another block.
    in_a_row: u8,
    superseded: Option<SupersededCursor>,
    /// The number of entries in the current block that `count_superseded` has reported.
    superseded_entries: u32,
}

struct OpenTable {
    file: TableFile,
    index: IndexBlockIter,
    /// The current second-level index block, if the SST has a two-level index.
    second: Option<IndexBlockIter>,
    /// The position in the file of the current data block.
    block: Range<u64>,
}

impl Blocks {
    /// Returns `None` if no SST of the run is within the bounds.
    pub(super) fn new(
        run: Run,
        tree: &AnyTree,
        reach: ReadBounds<'_>,
        superseded: impl FnOnce() -> Option<SupersededCursor>,
    ) -> Option<Blocks> {
        debug_assert!(
            run.is_sorted_by(|a, b| a.metadata.key_range.max() < b.metadata.key_range.min()),
            "tables of one run follow each other"
        );
        let first = run.partition_point(|table| **table.metadata.key_range.max() < *reach.from);
        let wanted =
            run[first..].partition_point(|table| !is_beyond(table.metadata.key_range.min(), reach.end));
        (wanted > 0).then(|| Blocks {
            files: TreeFiles::of(tree),
            long: reach.is_long.then(|| CacheAdmission::new(reach.is_last_pass)),
            run,
            left: first..first + wanted,
            from: reach.from.to_vec(),
            table: None,
            entries: None,
            in_a_row: 0,
            superseded: superseded(),
            superseded_entries: 0,
        })
    }

    /// Notes that the reader sees a newer version than the last returned entry.
    #[inline(always)]
    pub(super) fn count_superseded(&mut self) {
        self.superseded_entries += 1;
    }

    /// Returns whether the current data block ends before `to`.
    #[inline]
    pub(super) fn block_ends_before(&self, to: &[u8]) -> bool {
        let ends_before = |open: &OpenTable| open.leaf_index().ends_before(to);
        self.table.as_ref().is_none_or(ends_before)
    }

    pub(super) fn seek(&mut self, to: &[u8]) {
        if self.entries.is_some()
            && !self.block_ends_before(to)
            && let Some(entries) = &mut self.entries
        {
            return entries.seek(to);
        }
        (self.entries, self.in_a_row) = (None, 0);
        to.clone_into(&mut self.from);
        let ends_before = |table: &Table| **table.metadata.key_range.max() < *to;
        if self
            .table
            .as_ref()
            .is_none_or(|open| ends_before(&open.file.table))
        {
            self.table = None;
            self.left.start += self.run[self.left.clone()].partition_point(ends_before);
        }
    }

    #[inline]
    pub(super) fn next(&mut self) -> Result<Option<Item>> {
        loop {
            if let Some(item) = self.entries.as_mut().and_then(BlockEntryIter::next) {
                return Ok(Some(item));
            }
            self.entries = self.next_block()?;
            if self.entries.is_none() {
                return Ok(None);
            }
        }
    }

    /// Remembers the current block if all its entries were superseded.
    fn leave_block(&mut self) {
        let count = std::mem::take(&mut self.superseded_entries);
        if let (Some(cursor), Some(open), Some(entries)) = (&mut self.superseded, &self.table, &self.entries)
            && count == entries.entry_count()
        {
            cursor.add(
                open.file.table.id(),
                open.block.clone(),
                open.leaf_index().last_key(),
            );
        }
    }

    fn next_block(&mut self) -> Result<Option<BlockEntryIter>> {
        self.leave_block();
        let mut skipped = 0;
        loop {
            let Some(open) = &mut self.table else {
                let Some(table) = self.left.next().map(|at| &self.run[at]) else {
                    return Ok(None);
                };
                let file = self.files.file(table);
                self.table = Some(OpenTable {
                    index: file.index_block(table.regions.tli)?,
                    second: None,
                    block: 0..0,
                    file,
                });
                continue;
            };
            if let Some(handle) = open.next_handle(&self.from)? {
                let start = *handle.offset();
                if let Some(cursor) = self.superseded.as_mut().filter(|_| skipped < MAX_SKIPPED_SPANS)
                    && cursor.skip(open.file.table.id(), start, &mut self.from)
                {
                    (skipped, self.in_a_row) = (skipped + 1, 0);
                    continue;
                }
                open.block = start..start + u64::from(handle.size());
                let block = open.file.block(handle, BlockType::Data, self.long.as_mut())?;
                let mut entries = BlockEntryIter::new(block, open.file.table.global_seqno());
                match self.in_a_row {
                    0 => entries.seek(&self.from),
                    // Prefetch blocks into the CPU cache only from the third consecutive block on,
                    // because a short range may extend only slightly into the second.
                    1 => {}
                    _ => entries.read_sequentially(),
                }
                self.in_a_row = self.in_a_row.saturating_add(1);
                return Ok(Some(entries));
            }
            self.table = None;
        }
    }
}

impl OpenTable {
    /// Returns the index block that lists the current data block.
    fn leaf_index(&self) -> &IndexBlockIter {
        self.second.as_ref().unwrap_or(&self.index)
    }

    /// Returns the handle of the next data block whose last key is at or after `from`.
    fn next_handle(&mut self, from: &[u8]) -> Result<Option<BlockHandle>> {
        if self.file.table.regions.index.is_none() {
            return Ok(self.index.next(from));
        }
        loop {
            if let Some(second) = self.second.as_mut().filter(|_| !self.index.ends_before(from))
                && let Some(handle) = second.next(from)
            {
                return Ok(Some(handle));
            }
            let Some(at) = self.index.next(from) else {
                return Ok(None);
            };
            self.second = Some(self.file.index_block(at)?);
        }
    }
}
