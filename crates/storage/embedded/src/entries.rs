//! The forward iterator that reads use to visit a keyspace's entries in a snapshot.
//!
//! The iterator normally reads SSTs and the memtable directly (see `SstIter`). It falls back to fjall's
//! iterator while a memtable is being flushed, or if the set of SSTs has changed since the snapshot. It
//! also uses fjall's iterator for a partition in the shared keyspace, which is small.

use std::ops::Bound;

use fjall::{Snapshot, UserKey, UserValue};

use crate::format::{self, SUFFIX_LEN};
use crate::keyspaces::{Entries, EntryLocation, Keyspaces, VersionedKeyspace};
use ilmenite_fjall_internals::sst::{PointReader, ReadBounds, RowCopyOptions, SstIter};
use ilmenite_store::{KvBatch, Timestamp};

pub(crate) enum EntryIter {
    Tables(SstIter),
    Points(PointReader),
    Engine(Box<FjallEntryIter>),
}

pub(crate) struct FjallEntryIter {
    snapshot: Snapshot,
    location: EntryLocation,
    last: Bound<Vec<u8>>,
    iter: Entries,
    /// The current entry, and whether `advance` has already returned it.
    at: Option<(UserKey, UserValue)>,
    given: bool,
}

/// Returns the user's value, if the entry stores it in full.
#[inline]
fn user_value(raw: &[u8]) -> Option<&[u8]> {
    format::decode_value(raw).flatten()
}

impl FjallEntryIter {
    fn step(&mut self) -> fjall::Result<()> {
        self.at = self.iter.next().transpose()?;
        Ok(())
    }
}

impl EntryIter {
    /// Opens an iterator over the key range given by `reach`. The iterator may return entries after the end
    /// of the range, so the caller must check the end bound.
    pub(crate) fn open(
        keyspaces: &Keyspaces,
        snapshot: &Snapshot,
        keyspace: &VersionedKeyspace,
        reach: ReadBounds<'_>,
    ) -> fjall::Result<EntryIter> {
        // Pass the end bound to fjall only in the default keyspace. In the keyspace of a table or index, a
        // key below the bound can sort after it once its timestamp suffix is appended. See `Cursor`.
        match keyspace.is_default() {
            true => EntryIter::open_exact(keyspaces, snapshot, keyspace, reach),
            false => EntryIter::up_to(keyspaces, snapshot, keyspace, reach, || Bound::Unbounded),
        }
    }

    /// Works like `open` for an exact end bound (see `dead_spans`), and reads no tombstones beyond it.
    pub(crate) fn open_exact(
        keyspaces: &Keyspaces,
        snapshot: &Snapshot,
        keyspace: &VersionedKeyspace,
        reach: ReadBounds<'_>,
    ) -> fjall::Result<EntryIter> {
        let last = || match reach.end {
            Some(end) if reach.from < end => Bound::Excluded(end.to_vec()),
            Some(_) => Bound::Included(reach.from.to_vec()),
            None => Bound::Unbounded,
        };
        EntryIter::up_to(keyspaces, snapshot, keyspace, reach, last)
    }

    /// Opens an iterator over the versions of one key, starting at the entry `newest`. Entries of other keys
    /// may follow.
    pub(crate) fn of_key(
        keyspaces: &Keyspaces,
        snapshot: &Snapshot,
        keyspace: &VersionedKeyspace,
        newest: &[u8],
    ) -> fjall::Result<EntryIter> {
        let key = &newest[..newest.len() - SUFFIX_LEN];
        let reach = ReadBounds {
            end: Some(&[key, &[0]].concat()),
            ..ReadBounds::onward(newest)
        };
        let oldest = || Bound::Included([key, &[0xff; SUFFIX_LEN]].concat());
        match EntryIter::of_points(keyspaces, snapshot, keyspace, reach) {
            Some(points) => Ok(points),
            None => EntryIter::up_to(keyspaces, snapshot, keyspace, reach, oldest),
        }
    }

    /// Opens an iterator that needs to return only the versions of the key of `reach.from`, and then of each `seek`.
    /// Returns `None` if the caller must open a general one.
    pub(crate) fn of_points(
        keyspaces: &Keyspaces,
        snapshot: &Snapshot,
        keyspace: &VersionedKeyspace,
        reach: ReadBounds<'_>,
    ) -> Option<EntryIter> {
        let open = || PointReader::open(&keyspaces.db, &keyspace.inner, &keyspace.seen, snapshot, reach);
        (!keyspace.is_shared())
            .then(open)
            .flatten()
            .map(EntryIter::Points)
    }

    fn up_to(
        keyspaces: &Keyspaces,
        snapshot: &Snapshot,
        keyspace: &VersionedKeyspace,
        reach: ReadBounds<'_>,
        last: impl FnOnce() -> Bound<Vec<u8>>,
    ) -> fjall::Result<EntryIter> {
        if !keyspace.is_shared()
            && let Some(iter) =
                SstIter::open(&keyspaces.db, &keyspace.inner, &keyspace.seen, snapshot, reach)?
        {
            return Ok(EntryIter::Tables(iter));
        }
        let (last, location) = (last(), keyspace.location());
        let range = (Bound::Included(reach.from), last.as_ref().map(Vec::as_slice));
        let mut engine = FjallEntryIter {
            iter: location.range(snapshot, range),
            snapshot: snapshot.clone(),
            location,
            last,
            at: None,
            given: false,
        };
        engine.step()?;
        Ok(EntryIter::Engine(Box::new(engine)))
    }

    /// Moves to the next entry. Returns `false` at the end.
    #[inline]
    pub(crate) fn advance(&mut self) -> fjall::Result<bool> {
        match self {
            EntryIter::Tables(iter) => iter.advance(),
            EntryIter::Points(points) => points.advance(),
            EntryIter::Engine(engine) => {
                if std::mem::replace(&mut engine.given, true) && engine.at.is_some() {
                    engine.step()?;
                }
                Ok(engine.at.is_some())
            }
        }
    }

    /// Positions the iterator so that `advance` finds the first entry at or after `to`. All entries that the
    /// iterator has moved past must be less than `to`.
    pub(crate) fn seek(&mut self, to: &[u8]) -> fjall::Result<()> {
        match self {
            EntryIter::Tables(iter) => iter.seek(to),
            EntryIter::Points(points) => {
                points.seek(to);
                Ok(())
            }
            EntryIter::Engine(engine) => {
                engine.given = false;
                // If the current entry is already at or after the target, keep it, to avoid scanning the
                // tombstones before it again.
                if engine.at.as_ref().is_none_or(|(entry, _)| **entry >= *to) {
                    return Ok(());
                }
                if matches!(&engine.last, Bound::Excluded(end) if **end <= *to) {
                    engine.at = None;
                    return Ok(());
                }
                let range = (Bound::Included(to), engine.last.as_ref().map(Vec::as_slice));
                engine.iter = engine.location.range(&engine.snapshot, range);
                engine.step()
            }
        }
    }

    /// Copies consecutive rows in bulk, see [`SstIter::copy_rows`]. Copies nothing when fjall's iterator is
    /// in use, because it returns entries only one at a time.
    pub(crate) fn copy_rows(
        &mut self,
        wanted: &RowCopyOptions<'_>,
        sees: impl Fn(Timestamp) -> bool,
        batch: &mut KvBatch,
    ) -> usize {
        match self {
            EntryIter::Tables(iter) => iter.copy_rows(wanted, sees, user_value, batch),
            EntryIter::Points(_) | EntryIter::Engine(_) => 0,
        }
    }

    /// Works like `copy_rows` for [`SstIter::merge_rows`].
    pub(crate) fn merge_rows(
        &mut self,
        wanted: &RowCopyOptions<'_>,
        sees: impl Fn(Timestamp) -> bool,
        batch: &mut KvBatch,
    ) -> fjall::Result<usize> {
        match self {
            EntryIter::Tables(iter) => iter.merge_rows(wanted, sees, user_value, batch),
            EntryIter::Points(_) | EntryIter::Engine(_) => Ok(0),
        }
    }

    /// Returns the key and value of the current entry.
    #[inline]
    pub(crate) fn entry(&self) -> Option<(&[u8], &[u8])> {
        match self {
            EntryIter::Tables(iter) => iter.entry(),
            EntryIter::Points(points) => points.entry(),
            EntryIter::Engine(engine) => engine.at.as_ref().map(|(entry, raw)| (&entry[..], &raw[..])),
        }
    }

    /// Moves to the next entry and returns its key and value.
    #[inline]
    pub(crate) fn next(&mut self) -> fjall::Result<Option<(&[u8], &[u8])>> {
        self.advance()?;
        Ok(self.entry())
    }
}
