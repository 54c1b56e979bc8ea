//! Reads past the engine's iterator, which makes values of their own of each entry and hands them through seven layers
//! even where a range lies in one run of tables.
//!
//! What is read is the same: the tables of a keyspace and its memtable, entries up to a snapshot's sequence number, of each key
//! the newest. Tables that have changed since the snapshot (`Seen`) would not do: the engine drops entries that an
//! open snapshot needs from a table it writes anew, and counts on the old one for it.
//!
//! The engine's interfaces for this are those it has for its own crates: hence the exact version of it in Cargo.toml.

mod block;
mod rows;
mod source;

use std::ops::Deref;
use std::sync::Arc;

use fjall::{AbstractTree, Database, Keyspace, SeqNo, Snapshot, UserKey};
use lsm_tree::Table;
use parking_lot::Mutex;

use crate::format;
pub(crate) use rows::RowsWanted;
use source::Source;

/// Tables in order, which do not overlap.
type Run = Arc<dyn Deref<Target = [Table]> + Send + Sync>;

/// What a reader wants.
#[derive(Clone, Copy)]
pub(crate) struct Reach<'k> {
    /// The first entry.
    pub from: &'k [u8],
    /// Entries of this stored key, and of those behind it, may be left out.
    pub end: Option<&'k [u8]>,
    /// Its blocks must not drive out of the cache what is read again and again.
    pub is_long: bool,
}

impl<'k> Reach<'k> {
    pub(crate) fn onward(from: &'k [u8]) -> Self {
        Reach {
            from,
            end: None,
            is_long: false,
        }
    }
}

fn is_beyond(entry: &[u8], end: Option<&[u8]>) -> bool {
    end.is_some_and(|end| format::split(entry).is_some_and(|(key, _)| key >= end))
}

/// The engine's number for the tables of a keyspace when they were last looked at, and a sequence number at which they were that.
#[derive(Default)]
pub(crate) struct Seen(Mutex<Option<(u64, SeqNo)>>);

impl Seen {
    /// From which sequence number on snapshots have these tables, at the latest. Each change of tables takes one.
    fn since(&self, version: u64, db: &Database) -> SeqNo {
        let mut seen = self.0.lock();
        match *seen {
            Some((known, since)) if known == version => since,
            _ => seen.insert((version, db.visible_seqno())).1,
        }
    }
}

/// Has long memtables written to tables, in the background, for the next long scan: tables are read many times as fast.
pub(crate) fn seal_long_memtables<'k>(
    keyspaces: impl Iterator<Item = &'k Keyspace>,
    max_memtable_entries: usize,
) {
    let is_long = |keyspace: &&Keyspace| keyspace.tree.active_memtable().len() > max_memtable_entries;
    for keyspace in keyspaces.filter(is_long) {
        if let Err(error) = keyspace.rotate_memtable() {
            tracing::warn!(%error, "a memtable could not be sealed");
        }
    }
}

/// The entries of several sources as one: of each key the newest, unless it is a tombstone. What is given lies where it
/// was read.
pub(crate) struct TableIter {
    sources: Vec<Source>,
    /// The source with the least key, and the least key of the others.
    lead: usize,
    bound: Option<Vec<u8>>,
    /// Others have the key of the lead, older.
    tie: bool,
    /// The lead's entry has been given.
    given: bool,
    /// See `Reach`.
    end: Option<UserKey>,
}

impl TableIter {
    /// `None`: a memtable is being written to a table, or the tables may be newer than the snapshot.
    pub(crate) fn open(
        db: &Database,
        keyspace: &Keyspace,
        seen: &Seen,
        snapshot: &Snapshot,
        reach: Reach<'_>,
    ) -> fjall::Result<Option<TableIter>> {
        let (tree, seqno) = (&keyspace.tree, snapshot.seqno());
        // In the order in which entries move, so that none slips between two looks.
        let memtable = tree.active_memtable();
        if tree.sealed_memtable_count() > 0 {
            return Ok(None);
        }
        let version = tree.current_version();
        if seen.since(version.id(), db) > seqno {
            return Ok(None);
        }
        let mut sources = Vec::new();
        sources.extend(Source::of_memtable(memtable, reach, seqno)?);
        for run in version.iter_levels().flat_map(|level| level.iter()) {
            sources.extend(Source::of_tables(run.clone(), tree, reach, seqno)?);
        }
        let mut iter = TableIter {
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

    /// Leaves the key of the lead.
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
            // The bound is the lead's key.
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

    /// Goes on to the next entry. `false`: there is none.
    pub(crate) fn advance(&mut self) -> fjall::Result<bool> {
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
            // Garbage collection may have left millions.
            if is_beyond(lead.key(), self.end.as_deref()) {
                self.sources.clear();
                self.given = false;
            }
        }
    }

    /// Goes on so that `advance` finds the first entry at or behind `to`; or the one that it gave last, if that is no less.
    pub(crate) fn seek(&mut self, to: &[u8]) -> fjall::Result<()> {
        for source in &mut self.sources {
            source.seek(to)?;
        }
        self.choose();
        self.given = false;
        Ok(())
    }

    /// The entry that `advance` went to.
    #[inline]
    pub(crate) fn entry(&self) -> Option<(&[u8], &[u8])> {
        self.sources.get(self.lead).map(|lead| (lead.key(), lead.value()))
    }
}

#[cfg(test)]
mod tests;
