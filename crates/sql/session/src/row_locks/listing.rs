//! Builds the list of row locks from the transactions' records, and matches each waiting request with the
//! locks that block it.

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::time::Duration;

use ahash::{AHashMap, AHashSet};
use bytes::Bytes;
use ilmenite_store::LockKind;

use super::record::{LockRecord, PendingRequest, kinds_conflict};

/// The keys that a listed lock covers, starting at its `key`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Extent {
    Key,
    /// A range lock on a single key, which prevents its insertion.
    MissingKey,
    /// Many locked keys, up to and including `last`.
    KeySummary {
        last: Bytes,
    },
    /// A range that excludes `end`. A summary stands for many ranges within these bounds.
    Range {
        end: Bytes,
        is_summary: bool,
    },
}

/// A lock that a connection's transaction holds or waits for.
#[derive(Debug, Clone)]
pub struct RowLock {
    pub connection_id: u64,
    pub key: Bytes,
    pub(super) extent: Extent,
    pub(super) kind: LockKind,
    /// The time for which the transaction has been waiting, or `None` if it holds the lock.
    pub waited: Option<Duration>,
}

impl RowLock {
    pub(super) fn on_key(connection_id: u64, key: &[u8], kind: LockKind) -> Self {
        RowLock {
            connection_id,
            key: Bytes::copy_from_slice(key),
            extent: Extent::Key,
            kind,
            waited: None,
        }
    }

    /// Returns a number that identifies the lock in every listing. The hash is keyed with a secret, so that
    /// the number does not reveal the row's key.
    pub fn fingerprint(&self) -> u64 {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        HASHER.hash_one((self.connection_id, &self.key, self.mode(), self.is_summary()))
    }

    /// Returns the `LOCK_MODE`. A range has the mode of InnoDB's next-key locks, which cover rows and gaps.
    pub fn mode(&self) -> &'static str {
        let (shared, exclusive) = match self.extent {
            Extent::Key | Extent::KeySummary { .. } => ("S,REC_NOT_GAP", "X,REC_NOT_GAP"),
            Extent::MissingKey => ("S,GAP", "X,GAP"),
            Extent::Range { .. } => ("S", "X"),
        };
        if self.kind.is_shared() { shared } else { exclusive }
    }

    pub(super) fn is_summary(&self) -> bool {
        matches!(
            self.extent,
            Extent::KeySummary { .. } | Extent::Range { is_summary: true, .. }
        )
    }

    pub(super) fn covers(&self, key: &Bytes) -> bool {
        match &self.extent {
            Extent::Key | Extent::MissingKey => self.key == key,
            Extent::KeySummary { last } => (&self.key..=last).contains(&key),
            Extent::Range { end, .. } => (&self.key..end).contains(&key),
        }
    }
}

#[derive(Default)]
pub struct RowLockListing {
    pub locks: Vec<RowLock>,
    /// The positions in `locks` of a waiting request and of a lock that blocks it.
    pub waits: Vec<(usize, usize)>,
}

impl RowLockListing {
    pub(super) fn of(mut records: Vec<LockRecord>) -> Self {
        records.sort_by_key(|record| record.connection_id);
        let (mut builder, mut waiting) = (ListingBuilder::default(), Vec::new());
        for record in &mut records {
            let mut granted = record.granted();
            granted.sort_by_key(|lock| (lock.key.clone(), lock.kind == LockKind::BlindWrite));
            granted.into_iter().for_each(|lock| builder.add_granted(lock));
            for request in &record.requests {
                waiting.extend(
                    request
                        .waiting_since
                        .map(|since| (since, record.connection_id, request)),
                );
            }
        }
        waiting.sort_by_key(|(since, ..)| *since);
        for (since, connection_id, request) in waiting {
            builder.add_request(connection_id, request, since.elapsed());
        }
        builder.finish()
    }
}

#[derive(Default)]
struct ListingBuilder {
    locks: Vec<RowLock>,
    waits: Vec<(usize, usize)>,
    /// The positions of the locks on each single key, and of all other locks.
    by_key: AHashMap<Bytes, Vec<usize>>,
    ranges: Vec<usize>,
}

impl ListingBuilder {
    fn push(&mut self, lock: RowLock) -> usize {
        let position = self.locks.len();
        match lock.extent {
            Extent::Key | Extent::MissingKey => {
                self.by_key.entry(lock.key.clone()).or_default().push(position)
            }
            Extent::KeySummary { .. } | Extent::Range { .. } => self.ranges.push(position),
        }
        self.locks.push(lock);
        position
    }

    fn add_granted(&mut self, lock: RowLock) {
        if lock.extent != Extent::Key || !self.holds(lock.connection_id, &lock.key, lock.kind) {
            self.push(lock);
        }
    }

    /// Returns whether the connection has a lock on `key` itself that is at least as strong as `kind`.
    fn holds(&self, connection_id: u64, key: &Bytes, kind: LockKind) -> bool {
        self.by_key.get(key).into_iter().flatten().any(|position| {
            let lock = &self.locks[*position];
            lock.connection_id == connection_id
                && lock.extent == Extent::Key
                && (kind.is_shared() || !lock.kind.is_shared())
        })
    }

    /// Lists a waiting request. Keys are locked in order, so the request waits for its first key that has a
    /// blocker, and holds the keys before it. If no blocker is known, the first key stands for the request.
    fn add_request(&mut self, connection_id: u64, request: &PendingRequest, waited: Duration) {
        let mut keys: Vec<&Bytes> = request.keys.iter().collect();
        keys.retain(|key| !self.holds(connection_id, key, request.kind));
        let mut blocked = keys
            .iter()
            .map(|key| self.blockers(connection_id, key, request.kind))
            .enumerate();
        let (awaited, blockers) = blocked.find(|(_, found)| !found.is_empty()).unwrap_or_default();
        let Some(awaited_key) = keys.get(awaited) else {
            return;
        };
        for key in &keys[..awaited] {
            self.add_granted(RowLock::on_key(connection_id, key, request.kind));
        }
        let waiter = self.push(RowLock {
            waited: Some(waited),
            ..RowLock::on_key(connection_id, awaited_key, request.kind)
        });
        self.waits
            .extend(blockers.into_iter().map(|blocker| (waiter, blocker)));
    }

    /// Returns one lock of each transaction that most likely blocks a request for `key`: the conflicting
    /// locks that cover the key, or else the summaries that span it, or else the requests queued for it.
    fn blockers(&self, connection_id: u64, key: &Bytes, kind: LockKind) -> Vec<usize> {
        let on_key = self.by_key.get(key).into_iter().flatten();
        let blocks = |position: &usize| {
            let other = &self.locks[*position];
            other.connection_id != connection_id && kinds_conflict(kind, other.kind) && other.covers(key)
        };
        let mut found: Vec<usize> = on_key.chain(&self.ranges).copied().filter(blocks).collect();
        let rank = |position: &usize| {
            let lock = &self.locks[*position];
            (lock.waited.is_some(), lock.is_summary())
        };
        let (best, mut seen) = (found.iter().map(rank).min(), AHashSet::new());
        found.retain(|position| {
            Some(rank(position)) == best && seen.insert(self.locks[*position].connection_id)
        });
        found
    }

    /// Omits the blind writes that are not part of a wait, as InnoDB omits its implicit locks.
    fn finish(self) -> RowLockListing {
        let in_waits: AHashSet<usize> = self.waits.iter().copied().flat_map(<[usize; 2]>::from).collect();
        let (mut listing, mut moved_to) = (RowLockListing::default(), Vec::new());
        for (position, lock) in self.locks.into_iter().enumerate() {
            moved_to.push(listing.locks.len());
            if lock.kind != LockKind::BlindWrite || lock.waited.is_some() || in_waits.contains(&position) {
                listing.locks.push(lock);
            }
        }
        for (waiter, blocker) in self.waits {
            listing.waits.push((moved_to[waiter], moved_to[blocker]));
        }
        listing
    }
}
