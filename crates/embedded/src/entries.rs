//! The entries of a keyspace in a snapshot, forward: the one way in which reads walk them. They come from its `tables`; from the
//! engine's iterator while a memtable is being written, and where tables have changed since the snapshot.

use std::ops::Bound;

use fjall::{Keyspace, Readable, Snapshot, UserKey, UserValue};

use crate::format::SUFFIX_LEN;
use crate::keyspaces::{Keyspaces, VersionedKeyspace};
use crate::tables::{Reach, RowsWanted, TableIter};
use ilmenite_store::{KvBatch, Timestamp};

pub(crate) enum Entries {
    Tables(TableIter),
    Engine(Box<InEngine>),
}

pub(crate) struct InEngine {
    snapshot: Snapshot,
    keyspace: Keyspace,
    last: Bound<Vec<u8>>,
    iter: fjall::Iter,
    /// The first entry that has not been left, and whether it has been given.
    at: Option<(UserKey, UserValue)>,
    given: bool,
}

impl InEngine {
    fn step(&mut self) -> fjall::Result<()> {
        self.at = self.iter.next().map(fjall::Guard::into_inner).transpose()?;
        Ok(())
    }
}

impl Entries {
    /// The reader has to see the end by itself.
    pub(crate) fn open(
        keyspaces: &Keyspaces,
        snapshot: &Snapshot,
        keyspace: &VersionedKeyspace,
        reach: Reach<'_>,
    ) -> fjall::Result<Entries> {
        // In a partition entries of a key below the end may lie behind it: see `Cursor`.
        let last = || match reach.end {
            Some(end) if keyspace.is_default() && reach.from < end => Bound::Excluded(end.to_vec()),
            _ => Bound::Unbounded,
        };
        Entries::up_to(keyspaces, snapshot, keyspace, reach, last)
    }

    /// The versions of one key, from the entry `newest` on. Entries of others may follow.
    pub(crate) fn of_key(
        keyspaces: &Keyspaces,
        snapshot: &Snapshot,
        keyspace: &VersionedKeyspace,
        newest: &[u8],
    ) -> fjall::Result<Entries> {
        let key = &newest[..newest.len() - SUFFIX_LEN];
        let reach = Reach {
            end: Some(&[key, &[0]].concat()),
            ..Reach::onward(newest)
        };
        let oldest = || Bound::Included([key, &[0xff; SUFFIX_LEN]].concat());
        Entries::up_to(keyspaces, snapshot, keyspace, reach, oldest)
    }

    fn up_to(
        keyspaces: &Keyspaces,
        snapshot: &Snapshot,
        keyspace: &VersionedKeyspace,
        reach: Reach<'_>,
        last: impl FnOnce() -> Bound<Vec<u8>>,
    ) -> fjall::Result<Entries> {
        if let Some(iter) = TableIter::open(&keyspaces.db, &keyspace.inner, &keyspace.seen, snapshot, reach)?
        {
            return Ok(Entries::Tables(iter));
        }
        let last = last();
        let range = (Bound::Included(reach.from.to_vec()), last.clone());
        let mut engine = InEngine {
            iter: snapshot.range(&keyspace.inner, range),
            snapshot: snapshot.clone(),
            keyspace: keyspace.inner.clone(),
            last,
            at: None,
            given: false,
        };
        engine.step()?;
        Ok(Entries::Engine(Box::new(engine)))
    }

    /// Goes on to the next entry. `false`: there is none.
    #[inline]
    pub(crate) fn advance(&mut self) -> fjall::Result<bool> {
        match self {
            Entries::Tables(iter) => iter.advance(),
            Entries::Engine(engine) => {
                if std::mem::replace(&mut engine.given, true) && engine.at.is_some() {
                    engine.step()?;
                }
                Ok(engine.at.is_some())
            }
        }
    }

    /// Goes on so that `advance` finds the first entry at or behind `to`, which none that was left is.
    pub(crate) fn seek(&mut self, to: &[u8]) -> fjall::Result<()> {
        match self {
            Entries::Tables(iter) => iter.seek(to),
            Entries::Engine(engine) => {
                engine.given = false;
                // What was removed before that entry is not walked again.
                if engine.at.as_ref().is_none_or(|(entry, _)| **entry >= *to) {
                    return Ok(());
                }
                let range = (Bound::Included(to.to_vec()), engine.last.clone());
                engine.iter = engine.snapshot.range(&engine.keyspace, range);
                engine.step()
            }
        }
    }

    /// See [`TableIter::copy_rows`]. The engine's iterator gives them one by one.
    pub(crate) fn copy_rows(
        &mut self,
        wanted: &RowsWanted<'_>,
        sees: impl Fn(Timestamp) -> bool,
        batch: &mut KvBatch,
    ) -> usize {
        match self {
            Entries::Tables(iter) => iter.copy_rows(wanted, sees, batch),
            Entries::Engine(_) => 0,
        }
    }

    /// Key and value of the entry that `advance` went to.
    #[inline]
    pub(crate) fn entry(&self) -> Option<(&[u8], &[u8])> {
        match self {
            Entries::Tables(iter) => iter.entry(),
            Entries::Engine(engine) => engine.at.as_ref().map(|(entry, raw)| (&entry[..], &raw[..])),
        }
    }

    /// `advance`, and the entry.
    #[inline]
    pub(crate) fn next(&mut self) -> fjall::Result<Option<(&[u8], &[u8])>> {
        self.advance()?;
        Ok(self.entry())
    }
}
