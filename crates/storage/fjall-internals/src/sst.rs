//! A fast iterator that reads fjall's SSTs and memtable directly. fjall's own iterator copies every entry and
//! passes it through seven layers, even if the range is within one sorted run.
//!
//! Both iterators return the same data: the newest entry of each key up to the snapshot's sequence number.
//! Direct reading is not possible if the set of SSTs has changed since the snapshot (see
//! `SstVersionTracker`). A compaction drops entries that an open snapshot still needs, because fjall serves
//! that snapshot from the old SSTs.

pub(crate) mod block;
mod memtable;
mod points;
mod reverse;
mod rows;
mod sorted_run;
mod source;
mod summary;
mod superseded;
mod table_file;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use fjall::{AbstractTree, Database, Keyspace, SeqNo, Snapshot, UserKey};
use lsm_tree::{Memtable, Table};
use parking_lot::Mutex;

use crate::entry_key;
pub use points::PointReader;
pub use reverse::{ReverseSstIter, SharedValue};
pub use rows::RowCopyOptions;
use sorted_run::Blocks;
use source::Source;
use summary::SstSummary;
pub use superseded::VersionReader;
use superseded::{SupersededBlocks, SupersededCursor};

/// A sorted run: a sequence of SSTs in key order that do not overlap.
type Run = Arc<dyn Deref<Target = [Table]> + Send + Sync>;

/// The summaries of the SSTs of each sorted run.
type RunSummaries = Arc<[Vec<Arc<SstSummary>>]>;

/// The key range and caching hint of a forward read.
#[derive(Clone, Copy)]
pub struct ReadBounds<'k> {
    /// The inclusive lower bound on entry keys.
    pub from: &'k [u8],
    /// An optional key, without a timestamp suffix, at which the read ends. It is only a hint: the iterator
    /// may omit the entries of this key and of all later keys, but need not.
    pub end: Option<&'k [u8]>,
    /// Whether this is a long scan, whose blocks must not evict frequently read blocks from the block cache.
    pub is_long: bool,
    /// Whether a long scan must not use even the free space of the block cache.
    pub is_last_pass: bool,
    /// A hint that the entries with lower sequence numbers are not needed. The iterator may omit them, and
    /// may return those of them that were deleted.
    pub min_seqno: SeqNo,
    /// The reader, if it does not need old versions.
    pub reader: Option<VersionReader>,
}

impl<'k> ReadBounds<'k> {
    pub fn onward(from: &'k [u8]) -> Self {
        ReadBounds {
            from,
            end: None,
            is_long: false,
            is_last_pass: false,
            min_seqno: 0,
            reader: None,
        }
    }
}

fn is_beyond(entry: &[u8], end: Option<&[u8]>) -> bool {
    end.is_some_and(|end| entry_key::split(entry).is_some_and(|(key, _)| key >= end))
}

/// The state that the direct iterators of a keyspace keep about its set of SSTs.
#[derive(Default)]
pub struct SstVersionTracker {
    /// The last observed version id of the set, a sequence number at which that version was current, and its summaries.
    seen: Mutex<Option<(u64, SeqNo, RunSummaries)>>,
    superseded: Arc<SupersededBlocks>,
}

impl SstVersionTracker {
    /// Returns the memtable and the sorted runs that a snapshot consists of. Returns `None` if a memtable is being
    /// flushed or the SSTs may be newer than the snapshot.
    fn contents(
        &self,
        db: &Database,
        keyspace: &Keyspace,
        seqno: SeqNo,
    ) -> Option<(Arc<Memtable>, Vec<Run>, RunSummaries)> {
        // Check the active memtable, the sealed memtables and the SSTs in that order. Entries move in the
        // same order, so a concurrent flush cannot hide any of them.
        let tree = &keyspace.tree;
        let memtable = tree.active_memtable();
        if tree.sealed_memtable_count() > 0 {
            return None;
        }
        let version = tree.current_version();
        // All snapshots from `since` on use this version, because every change consumes a sequence number.
        let runs = || version.iter_levels().flat_map(|level| level.iter());
        let (_, since, summaries) = match &mut *self.seen.lock() {
            Some(known) if known.0 == version.id() => known.clone(),
            seen => {
                self.superseded.retain(version.iter_tables().map(Table::id));
                let former = seen.iter().flat_map(|(_, _, runs)| runs.iter().flatten());
                let former = BTreeMap::from_iter(former.map(|summary| (summary.table, summary.clone())));
                let summary = |table: &Table| {
                    let known = former.get(&table.id()).cloned();
                    known.unwrap_or_else(|| Arc::new(SstSummary::new(table.id())))
                };
                let summaries = runs().map(|run| run.iter().map(summary).collect()).collect();
                seen.insert((version.id(), db.visible_seqno(), summaries)).clone()
            }
        };
        (since <= seqno).then(|| {
            (
                memtable,
                runs().map(|run| run.clone() as Run).collect(),
                summaries,
            )
        })
    }
}

/// Schedules a background flush of memtables with many entries. This speeds up the next long scan, because
/// SSTs are many times faster to read than memtables.
pub fn seal_long_memtables<'k>(keyspaces: impl Iterator<Item = &'k Keyspace>, max_memtable_entries: usize) {
    let is_long = |keyspace: &&Keyspace| keyspace.tree.active_memtable().len() > max_memtable_entries;
    for keyspace in keyspaces.filter(is_long) {
        if let Err(error) = keyspace.rotate_memtable() {
            tracing::warn!(%error, "cannot seal a memtable for flushing");
        }
    }
}

/// A merging iterator over a memtable and sorted runs. It returns the newest entry of each key, unless that
/// entry is a tombstone. Entries are borrowed from their sources.
pub struct SstIter {
    sources: Vec<Source>,
    /// The index of the merge input with the smallest current key (`lead`), and the smallest current key of
    /// all other inputs (`bound`).
    lead: usize,
    bound: Option<Vec<u8>>,
    /// Whether other merge inputs have older entries for the smallest current key.
    tie: bool,
    /// Whether `advance` has already returned the entry with the smallest current key.
    given: bool,
    /// The key from which the iterator may omit entries. See `ReadBounds::end`.
    end: Option<UserKey>,
}

impl SstIter {
    /// Opens the iterator. Returns `None` if a memtable is being flushed or the SSTs may be newer than the
    /// snapshot, in which case the caller must use fjall's iterator.
    pub fn open(
        db: &Database,
        keyspace: &Keyspace,
        seen: &SstVersionTracker,
        snapshot: &Snapshot,
        reach: ReadBounds<'_>,
    ) -> fjall::Result<Option<SstIter>> {
        let (tree, seqno) = (&keyspace.tree, snapshot.seqno());
        let Some((memtable, runs, _)) = seen.contents(db, keyspace, seqno) else {
            return Ok(None);
        };
        let mut sources = Vec::new();
        sources.extend(Source::of_memtable(memtable, reach, seqno)?);
        let cursor = |reader| SupersededCursor::new(seen.superseded.clone(), reader, seqno);
        for mut run in runs {
            if reach.min_seqno > 0 {
                let recent = run
                    .iter()
                    .filter(|table| table.get_highest_seqno() >= reach.min_seqno);
                run = Arc::new(recent.cloned().collect::<Vec<Table>>());
            }
            if let Some(blocks) = Blocks::new(run, tree, reach, || reach.reader.map(cursor)) {
                sources.extend(Source::of_tables(blocks, seqno)?);
            }
        }
        let mut iter = SstIter {
            sources,
            lead: 0,
            bound: None,
            tie: false,
            given: false,
            end: reach.end.map(UserKey::from),
        };
        iter.choose();
        Ok(Some(iter))
    }

    fn choose(&mut self) {
        self.sources.retain(|source| !source.has_ended());
        let heads = self.sources.iter().enumerate();
        let order = |a: &Source, b: &Source| a.key().cmp(b.key()).then(b.seqno().cmp(&a.seqno()));
        let Some((lead, head)) = heads.clone().min_by(|(_, a), (_, b)| order(a, b)) else {
            return;
        };
        let others = heads.filter(|(at, _)| *at != lead).map(|(_, other)| other.key());
        let bound = others.min();
        self.tie = bound == Some(head.key());
        match bound {
            Some(bound) => bound.clone_into(self.bound.get_or_insert_default()),
            None => self.bound = None,
        }
        self.lead = lead;
    }

    /// Advances all merge inputs past the smallest current key.
    fn leave(&mut self) -> lsm_tree::Result<()> {
        let left = cfg!(debug_assertions).then(|| self.sources[self.lead].key().to_vec());
        self.leave_lead()?;
        debug_assert!(
            self.sources
                .iter()
                .all(|source| Some(source.key()) > left.as_deref()),
            "an older version of the key, or one passed by, would be given"
        );
        Ok(())
    }

    fn leave_lead(&mut self) -> lsm_tree::Result<()> {
        if self.tie {
            // Several inputs are at the smallest key, so `bound` equals that key. Advance all of them.
            for source in &mut self.sources {
                if Some(source.key()) == self.bound.as_deref() {
                    source.advance()?;
                }
            }
            self.choose();
            return Ok(());
        }
        let lead = &mut self.sources[self.lead];
        let beyond = |key: &[u8]| self.bound.as_ref().is_some_and(|bound| *key >= **bound);
        if !lead.advance()? || beyond(lead.key()) {
            self.choose();
        }
        Ok(())
    }

    /// Moves to the next entry. Returns `false` at the end.
    pub fn advance(&mut self) -> fjall::Result<bool> {
        loop {
            if self.given {
                self.leave()?;
                self.given = false;
            }
            let Some(lead) = self.sources.get(self.lead) else {
                return Ok(false);
            };
            self.given = true;
            if !lead.is_tombstone() {
                return Ok(true);
            }
            // Stop at the first tombstone after the end bound, because garbage collection may have left
            // millions of tombstones there.
            if is_beyond(lead.key(), self.end.as_deref()) {
                self.sources.clear();
                self.given = false;
            }
        }
    }

    /// Positions the iterator so that `advance` finds the first entry at or after `to`. The iterator never
    /// moves backwards: if the current entry is already at or after `to`, `advance` returns it again.
    pub fn seek(&mut self, to: &[u8]) -> fjall::Result<()> {
        for source in &mut self.sources {
            source.seek(to)?;
        }
        self.choose();
        self.given = false;
        Ok(())
    }

    /// Returns the key and value of the current entry.
    #[inline]
    pub fn entry(&self) -> Option<(&[u8], &[u8])> {
        self.sources.get(self.lead).map(|lead| (lead.key(), lead.value()))
    }
}

#[cfg(test)]
mod tests;
