//! Summaries of SSTs, with which a point read skips those that lack its key or have only older versions.
//!
//! fjall's own filters cannot do that, because an entry's key ends with its timestamp. A summary is only in memory.
//! The reads that have searched an SST in vain build it in small steps, so it costs about as much as it has been missed.

use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use ilmenite_store::{KeyFilter, KeyHash, Timestamp};
use lsm_tree::{AnyTree, Result, SeqNo, Table, TableId};
use parking_lot::Mutex;

use super::ReadBounds;
use super::sorted_run::Blocks;
use super::source::Source;
use crate::entry_key;

/// The number of vain searches for each step, and the size of the entries that a step reads.
const SEARCHES_PER_STEP: u32 = 8;
const STEP_BYTES: usize = if cfg!(debug_assertions) { 1 << 10 } else { 64 << 10 };
/// The filters of the process together take at most this fraction of a block cache's size.
const CACHE_DIVISOR: u64 = 8;

static FILTER_BYTES: AtomicUsize = AtomicUsize::new(0);

struct Summary {
    /// The highest timestamp of any entry, including the tombstones.
    newest: Timestamp,
    /// The keys without their timestamps, and the size of the filter.
    keys: Option<(KeyFilter, usize)>,
}

impl Summary {
    fn empty(table: &Table) -> Summary {
        let (entries, limit) = (
            table.metadata.item_count as usize,
            table.cache.capacity() / CACHE_DIVISOR,
        );
        let bytes = KeyFilter::bytes_for(entries);
        let add = |used| Some(used + bytes).filter(|total| *total as u64 <= limit);
        let has_room = FILTER_BYTES.try_update(Relaxed, Relaxed, add).is_ok();
        Summary {
            newest: Timestamp::ZERO,
            keys: has_room.then(|| (KeyFilter::for_keys(entries), bytes)),
        }
    }

    /// Adds some entries from `from` on, and advances that key. Returns whether the SST has ended.
    fn extend(&mut self, tree: &AnyTree, table: &Table, from: &mut Vec<u8>) -> Result<bool> {
        let reach = ReadBounds {
            is_long: true,
            is_last_pass: true,
            ..ReadBounds::onward(from)
        };
        let blocks = Blocks::new(Arc::new(vec![table.clone()]), tree, reach, || None);
        let Some(mut source) = blocks.map_or(Ok(None), |blocks| Source::of_tables(blocks, SeqNo::MAX))?
        else {
            return Ok(true);
        };
        let mut bytes = 0;
        while bytes < STEP_BYTES {
            let (key, ts) = entry_key::split(source.key()).ok_or(lsm_tree::Error::Unrecoverable)?;
            self.newest = self.newest.max(ts);
            if let Some((keys, _)) = &mut self.keys {
                keys.add(KeyHash::of(key));
            }
            bytes += source.key().len() + source.value().len();
            if !source.advance()? {
                return Ok(true);
            }
        }
        source.key().clone_into(from);
        Ok(false)
    }
}

impl Drop for Summary {
    fn drop(&mut self) {
        FILTER_BYTES.fetch_sub(self.keys.as_ref().map_or(0, |(_, bytes)| *bytes), Relaxed);
    }
}

/// What is known about one SST. It does not keep the SST's file alive.
pub(super) struct SstSummary {
    pub(super) table: TableId,
    /// The finished summary, or `None` if the SST is unreadable.
    finished: OnceLock<Option<Summary>>,
    vain_searches: AtomicU32,
    /// The summary of the entries before a key.
    partial: Mutex<Option<(Summary, Vec<u8>)>>,
}

impl SstSummary {
    pub(super) fn new(table: TableId) -> SstSummary {
        SstSummary {
            table,
            finished: OnceLock::new(),
            vain_searches: AtomicU32::new(0),
            partial: Mutex::new(None),
        }
    }

    /// Returns a timestamp that no version of the key exceeds, or `None` if the SST has none.
    #[inline]
    pub(super) fn newest_of(&self, key: KeyHash) -> Option<Timestamp> {
        match self.finished.get().and_then(Option::as_ref) {
            None => Some(Timestamp::MAX),
            Some(Summary {
                keys: Some((keys, _)),
                ..
            }) if !keys.may_contain(key) => None,
            Some(summary) => Some(summary.newest),
        }
    }

    /// Notes that a search of `table` has found nothing that its reader needed.
    pub(super) fn note_vain_search(&self, tree: &AnyTree, table: &Table) {
        let is_due = || (self.vain_searches.fetch_add(1, Relaxed) + 1).is_multiple_of(SEARCHES_PER_STEP);
        if self.finished.get().is_none()
            && is_due()
            && let Some(mut partial) = self.partial.try_lock()
            && self.finished.get().is_none()
        {
            let (mut summary, mut from) = partial
                .take()
                .unwrap_or_else(|| (Summary::empty(table), Vec::new()));
            match summary.extend(tree, table, &mut from) {
                Ok(false) => *partial = Some((summary, from)),
                // Damage elsewhere in the SST must not fail this read.
                ended => drop(self.finished.set(ended.ok().map(|_| summary))),
            }
        }
    }
}
