//! Builds the list of row locks from the transactions' records, and matches each waiting request with the
//! locks that block it.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::time::Duration;

use ahash::AHashMap;
use bytes::Bytes;

use super::locked_keys::{LockRecord, PendingRequest};

/// A lock that a connection's transaction holds or waits for.
#[derive(Debug)]
pub struct RowLock {
    pub connection_id: u64,
    pub key: Bytes,
    /// If set, the entry summarizes many locks between `key` and this key.
    pub last_key: Option<Bytes>,
    pub shared: bool,
    /// The time for which the transaction has been waiting, or `None` if it holds the lock.
    pub waited: Option<Duration>,
}

impl RowLock {
    /// Returns a number that identifies the lock in every listing. The hash is keyed with a secret, so that
    /// the number does not reveal the row's key.
    pub fn fingerprint(&self) -> u64 {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        HASHER.hash_one((
            self.connection_id,
            &self.key,
            self.last_key.is_some(),
            self.shared,
        ))
    }
}

#[derive(Default)]
pub struct RowLockListing {
    pub locks: Vec<RowLock>,
    /// The positions in `locks` of a waiting request and of a lock that blocks it.
    pub waits: Vec<(usize, usize)>,
    /// The positions of the locks on each key, and of the entries that summarize a range.
    by_key: AHashMap<Bytes, Vec<usize>>,
    ranges: Vec<usize>,
}

impl RowLockListing {
    pub(super) fn of(mut records: Vec<LockRecord>) -> Self {
        records.sort_by_key(|record| record.connection_id);
        let mut listing = RowLockListing::default();
        for record in &records {
            let keys: BTreeSet<_> = record.keys().collect();
            let keys = keys.into_iter().map(|(key, shared)| (key, None, shared));
            let ranges = record
                .ranges()
                .map(|(first, last, shared)| (first, Some(last), shared));
            for (key, last_key, shared) in keys.chain(ranges) {
                listing.push(RowLock {
                    connection_id: record.connection_id,
                    key: Bytes::copy_from_slice(key),
                    last_key: last_key.map(Bytes::copy_from_slice),
                    shared,
                    waited: None,
                });
            }
        }
        let pending = records.iter();
        let pending = pending.filter_map(|record| Some((record.connection_id, record.pending.as_ref()?)));
        let mut waiting: Vec<_> = pending.filter(|(_, request)| request.is_waiting).collect();
        waiting.sort_by_key(|(_, request)| request.since);
        for (connection_id, request) in waiting {
            listing.add_request(connection_id, request);
        }
        listing
    }

    fn push(&mut self, lock: RowLock) -> usize {
        let position = self.locks.len();
        match lock.last_key {
            None => self.by_key.entry(lock.key.clone()).or_default().push(position),
            Some(_) => self.ranges.push(position),
        }
        self.locks.push(lock);
        position
    }

    /// Lists a waiting request. Keys are locked in order, so the request waits for its first key that has a
    /// blocker, and holds the keys before it. If no blocker is known, the first key stands for the request.
    fn add_request(&mut self, connection_id: u64, request: &PendingRequest) {
        let blockers_of = |key| self.blockers(connection_id, key, request.shared);
        let mut blocked = request.keys.iter().map(blockers_of).enumerate();
        let (awaited, blockers) = blocked.find(|(_, found)| !found.is_empty()).unwrap_or_default();
        let Some(awaited_key) = request.keys.get(awaited) else {
            return;
        };
        let lock = |key: &Bytes, waited| RowLock {
            connection_id,
            key: key.clone(),
            last_key: None,
            shared: request.shared,
            waited,
        };
        for key in &request.keys[..awaited] {
            let mut on_key = self.by_key.get(key).into_iter().flatten();
            if !on_key.any(|position| self.locks[*position].connection_id == connection_id) {
                self.push(lock(key, None));
            }
        }
        let waiter = self.push(lock(awaited_key, Some(request.since.elapsed())));
        self.waits
            .extend(blockers.into_iter().map(|blocker| (waiter, blocker)));
    }

    /// Returns the most likely blockers of a request for `key`: the conflicting locks on that key, or else
    /// the ranges that contain it, or else the requests that are queued for it.
    fn blockers(&self, connection_id: u64, key: &Bytes, shared: bool) -> Vec<usize> {
        let on_key = self.by_key.get(key).into_iter().flatten();
        let around = self.ranges.iter().filter(|position| {
            let range = &self.locks[**position];
            range.key <= *key && range.last_key.as_ref().is_some_and(|last| key <= last)
        });
        let mut found: Vec<usize> = on_key.chain(around).copied().collect();
        found.retain(|position| {
            let other = &self.locks[*position];
            other.connection_id != connection_id && !(shared && other.shared)
        });
        let rank = |position: &usize| {
            let lock = &self.locks[*position];
            (lock.waited.is_some(), lock.last_key.is_some())
        };
        let best = found.iter().map(rank).min();
        found.retain(|position| Some(rank(position)) == best);
        found
    }
}

#[cfg(test)]
mod tests {
    use ilmenite_codec::HandleRef;
    use ilmenite_codec::key::record_key;
    use tokio::time::Instant;

    use super::*;

    fn row(id: i64) -> Bytes {
        record_key(7, HandleRef::Int(id)).into()
    }

    fn holding(connection_id: u64, rows: impl IntoIterator<Item = i64>, shared: bool) -> LockRecord {
        let mut record = LockRecord::new(connection_id);
        rows.into_iter().for_each(|id| record.add(&row(id), shared));
        record
    }

    /// Returns a waiting transaction. Those with lower connection IDs began to wait earlier.
    fn waiting(connection_id: u64, rows: &[i64], shared: bool) -> LockRecord {
        let mut record = LockRecord::new(connection_id);
        record.pending = Some(PendingRequest {
            keys: rows.iter().copied().map(row).collect(),
            shared,
            since: Instant::now() + Duration::from_secs(connection_id),
            is_waiting: true,
        });
        record
    }

    /// Returns the waiting connection, its key and the blocking connection of each wait.
    fn waits(listing: &RowLockListing) -> Vec<(u64, Bytes, u64)> {
        let describe = |(waiter, blocker): &(usize, usize)| {
            let (waiter, blocker) = (&listing.locks[*waiter], &listing.locks[*blocker]);
            (waiter.connection_id, waiter.key.clone(), blocker.connection_id)
        };
        listing.waits.iter().map(describe).collect()
    }

    #[test]
    fn a_waiting_request_holds_the_keys_before_the_blocked_one() {
        let listing = RowLockListing::of(vec![
            holding(1, [5, 5], false),
            waiting(2, &[4, 5, 6], false),
            waiting(3, &[4], false),
            waiting(4, &[5], false),
        ]);
        assert_eq!(waits(&listing), [(2, row(5), 1), (3, row(4), 2), (4, row(5), 1)]);
        assert_eq!(listing.locks.len(), 5);
    }

    #[test]
    fn a_shared_request_waits_only_for_a_queued_exclusive_request() {
        let listing = RowLockListing::of(vec![
            holding(1, [5], true),
            holding(2, [5], true),
            waiting(3, &[5], false),
            waiting(4, &[5], true),
        ]);
        assert_eq!(waits(&listing), [(3, row(5), 1), (3, row(5), 2), (4, row(5), 3)]);
    }

    #[test]
    fn a_large_transaction_is_summarized_and_still_found_as_the_blocker() {
        let listing = RowLockListing::of(vec![
            holding(1, 0..20_000, false),
            waiting(2, &[15_000], false),
            waiting(3, &[20_000], false),
        ]);
        assert_eq!(waits(&listing), [(2, row(15_000), 1)]);
        assert!(listing.locks.len() < 4000, "{}", listing.locks.len());
    }
}
