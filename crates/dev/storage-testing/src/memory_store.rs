//! An in-memory reference model of `Store` semantics, without waiting or faults.
//!
//! Model checkers clone and restore its state. Simulations wrap it with waits, faults and simulated time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;

use ilmenite_store::lock_records::{LockRecords, NewestChange};
use ilmenite_store::{
    Check, CommitRequest, Error, KeyChange, KeyRange, LockKind, LockRequest, LockedKeys, Mutation,
    Precondition, RangeRead, Result, ScanOptions, Timestamp,
};

/// The versions of a key, newest first. A `None` value is a delete marker.
pub type Versions = Vec<(Timestamp, Option<Bytes>)>;

/// The state of the in-memory store: MVCC versions and pessimistic locks.
#[derive(Debug, Clone, Default)]
pub struct MemoryStoreModel {
    pub data: BTreeMap<Bytes, Versions>,
    /// The start timestamp of the transaction that holds each locked key.
    pub locks: BTreeMap<Bytes, Timestamp>,
    /// The state for imitating TiKV, if enabled. In TiKV, committing a locked but unwritten key can hide
    /// versions that are later ingested at an earlier timestamp.
    pub lock_records: Option<LockRecords>,
    /// The commit timestamps after the GC safe point. Versions at other timestamps were ingested.
    pub commits: BTreeSet<Timestamp>,
}

/// The reason why a lock request failed.
#[derive(Debug, Clone)]
pub enum LockRefusal {
    /// Another transaction holds the lock on the key.
    Held { key: Bytes, holder: Timestamp },
    /// The key has a version newer than the request's `for_update_ts`.
    Conflict(Error),
}

impl MemoryStoreModel {
    /// Returns the commit timestamp of the key's newest version, or zero if it has none.
    pub fn newest_ts(&self, key: &[u8]) -> Timestamp {
        self.data
            .get(key)
            .and_then(|versions| versions.first())
            .map_or(Timestamp::ZERO, |(ts, _)| *ts)
    }

    pub fn newest(&self, key: &[u8]) -> Option<Bytes> {
        visible(self.data.get(key)?, Timestamp::MAX).cloned()
    }

    pub fn read(&self, key: &[u8], ts: Timestamp) -> Option<Bytes> {
        let versions = self.data.get(key)?;
        visible(versions, self.read_ts(key, versions, ts)).cloned()
    }

    fn read_ts(&self, key: &[u8], versions: &Versions, ts: Timestamp) -> Timestamp {
        let changed_at = || {
            versions
                .iter()
                .map(|(at, _)| *at)
                .find(|at| *at <= ts)
                .unwrap_or_default()
        };
        let records = self.lock_records.as_ref();
        records.map_or(ts, |records| records.read_ts(key, ts, changed_at))
    }

    /// Implements `Store::keys_leaving_lock_records`.
    pub fn keys_leaving_lock_records(&self, start_ts: Timestamp) -> Vec<Bytes> {
        let own = self.locks.iter().filter(|(_, holder)| **holder == start_ts);
        match self.lock_records {
            Some(_) => own.map(|(key, _)| key.clone()).collect(),
            None => Vec::new(),
        }
    }

    /// Returns the first pairs of a range that are visible at `ts`, up to `options.limit` pairs and about
    /// `options.batch_bytes` bytes.
    pub fn scan(&self, range: &KeyRange, ts: Timestamp, options: ScanOptions) -> Vec<(Bytes, Bytes)> {
        if range.is_empty() {
            return Vec::new();
        }
        let end = if range.end.is_empty() {
            Bound::Unbounded
        } else {
            Bound::Excluded(&range.end[..])
        };
        let within = self
            .data
            .range::<[u8], _>((Bound::Included(&range.start[..]), end))
            .filter_map(|(key, versions)| Some((key, visible(versions, self.read_ts(key, versions, ts))?)));
        let (mut pairs, mut bytes) = (Vec::new(), 0);
        let mut take = |(key, value): (&Bytes, &Bytes)| {
            let value = if options.key_only {
                Bytes::new()
            } else {
                value.clone()
            };
            bytes += key.len() + value.len();
            pairs.push((key.clone(), value));
            pairs.len() < options.limit && bytes < options.batch_bytes
        };
        if options.limit > 0 {
            if options.reverse {
                within.rev().all(&mut take);
            } else {
                let mut within = within;
                within.all(&mut take);
            }
        }
        pairs
    }

    /// Returns the versions of `key` committed at or after `since`, newest first.
    pub fn versions(&self, key: &[u8], since: Timestamp) -> Versions {
        let versions = self.data.get(key).into_iter().flatten();
        versions.filter(|(ts, _)| *ts >= since).cloned().collect()
    }

    /// Returns the writes of the commits after `after`, as commit timestamps and keys.
    pub fn writes_after(&self, after: Timestamp) -> impl Iterator<Item = (Timestamp, &Bytes)> {
        self.data.iter().flat_map(move |(key, versions)| {
            let newer = versions
                .iter()
                .map(|(ts, _)| *ts)
                .take_while(move |ts| *ts > after);
            newer
                .filter(move |ts| self.commits.contains(ts))
                .map(move |ts| (ts, key))
        })
    }

    /// Returns the values of `key` just before and at `commit_ts`.
    pub fn change(&self, key: &Bytes, commit_ts: Timestamp) -> KeyChange {
        KeyChange {
            key: key.clone(),
            old: self.read(key, commit_ts.prev()),
            new: self.read(key, commit_ts),
        }
    }

    /// Adds a version, replacing any existing version with the same timestamp.
    pub fn put(&mut self, key: Bytes, ts: Timestamp, value: Option<Bytes>) {
        let versions = self.data.entry(key).or_default();
        match versions.binary_search_by(|(at, _)| ts.cmp(at)) {
            Ok(same) => versions[same].1 = value,
            Err(place) => versions.insert(place, (ts, value)),
        }
    }

    /// Locks all requested keys or none, and returns their latest values.
    pub fn lock(&mut self, request: &LockRequest) -> Result<LockedKeys, LockRefusal> {
        let me = request.start_ts;
        for key in &request.keys {
            if let Some(holder) = self.locks.get(key).filter(|holder| **holder != me) {
                let (key, holder) = (key.clone(), *holder);
                return Err(LockRefusal::Held { key, holder });
            }
        }
        let newer = request.keys.iter().find_map(|key| {
            let newest = self.newest_ts(key);
            (newest > request.for_update_ts).then(|| conflict(key, request.for_update_ts, newest))
        });
        let mut acquired = Vec::new();
        if newer.is_none() || request.keep_on_conflict {
            for key in &request.keys {
                if self.locks.insert(key.clone(), me).is_none() {
                    acquired.push(key.clone());
                }
                if request.kind == LockKind::BlindWrite {
                    continue;
                }
                let newest = NewestChange {
                    commit_ts: self.newest_ts(key),
                    has_value: self.newest(key).is_some(),
                };
                if let Some(records) = &mut self.lock_records {
                    records.lock(key, me, newest);
                }
            }
        }
        if let Some(newer) = newer {
            return Err(LockRefusal::Conflict(newer));
        }
        let values = request.keys.iter().map(|key| self.newest(key)).collect();
        Ok(LockedKeys { values, acquired })
    }

    pub fn unlock(&mut self, start_ts: Timestamp, keys: Option<&[Bytes]>) {
        let is_released = |key: &Bytes, holder: &mut Timestamp| {
            *holder == start_ts && keys.is_none_or(|keys| keys.contains(key))
        };
        for (key, _) in self.locks.extract_if(.., is_released) {
            if let Some(records) = &mut self.lock_records {
                records.release(&key, start_ts);
            }
        }
    }

    pub fn check_preconditions(&self, preconditions: &[Precondition]) -> Result<()> {
        match preconditions.iter().find(|p| self.newest(&p.key) != p.value) {
            Some(broken) => Err(Error::PreconditionFailed {
                key: broken.key.to_vec(),
            }),
            None => Ok(()),
        }
    }

    fn check_reads(&self, reads: &[RangeRead]) -> Result<()> {
        for read in reads {
            for key in self.data.keys().filter(|key| read.range.contains(key)) {
                let (old, new) = (self.read(key, read.ts), self.newest(key));
                if read.is_changed_by(key, old.as_deref(), new.as_deref()) {
                    return Err(Error::SerializationFailure { key: key.to_vec() });
                }
            }
        }
        Ok(())
    }

    pub fn check_mutations(&self, start_ts: Timestamp, mutations: &[Mutation]) -> Result<()> {
        for mutation in mutations {
            let key = &mutation.key;
            let held = self.locks.get(key);
            if let Some(holder) = held.filter(|holder| **holder != start_ts) {
                return Err(conflict(key, start_ts, *holder));
            }
            if mutation.check == Check::None {
                continue;
            }
            let newest = self.newest_ts(key);
            // A key that the transaction has locked cannot conflict, even if its version is newer than the
            // start timestamp.
            if newest > start_ts && held.is_none() {
                return Err(conflict(key, start_ts, newest));
            }
            if mutation.check == Check::MustNotExist && self.newest(key).is_some() {
                return Err(Error::KeyExists { key: key.to_vec() });
            }
        }
        Ok(())
    }

    /// Runs a commit's checks, applies its writes at `commit_ts` and releases its locks.
    pub fn commit(&mut self, request: CommitRequest, commit_ts: Timestamp) -> Result<()> {
        if let Some(max_commit_ts) = request.max_commit_ts.filter(|max| commit_ts > *max) {
            return Err(Error::CommitTooLate {
                commit_ts,
                max_commit_ts,
            });
        }
        self.check_mutations(request.start_ts, &request.mutations)?;
        self.check_preconditions(&request.preconditions)?;
        self.check_reads(&request.reads)?;
        if let Some(records) = self
            .lock_records
            .as_mut()
            .filter(|_| !request.mutations.is_empty())
        {
            for mutation in &request.mutations {
                records.release(&mutation.key, request.start_ts);
            }
            records.commit(request.start_ts, commit_ts);
        }
        for mutation in request.mutations {
            self.put(mutation.key, commit_ts, mutation.value);
        }
        self.commits.insert(commit_ts);
        self.unlock(request.start_ts, None);
        Ok(())
    }

    pub fn delete_range(&mut self, range: &KeyRange) {
        let within: Vec<Bytes> = match range.is_empty() {
            true => Vec::new(),
            false => {
                let from = self
                    .data
                    .range::<[u8], _>((Bound::Included(&range.start[..]), Bound::Unbounded));
                let keys = from.map(|(key, _)| key).take_while(|key| range.contains(key));
                keys.cloned().collect()
            }
        };
        for key in within {
            self.data.remove(&key);
        }
        if let Some(records) = &mut self.lock_records {
            records.delete_range(range);
        }
    }

    /// Removes the versions that are not visible to any read at or after `safe_point`.
    pub fn collect_garbage(&mut self, safe_point: Timestamp) {
        self.commits.retain(|ts| *ts > safe_point);
        self.data.retain(|_, versions| {
            if let Some(kept) = versions.iter().position(|(ts, _)| *ts <= safe_point) {
                let marker = versions[kept].1.is_none();
                versions.truncate(kept + usize::from(!marker));
            }
            !versions.is_empty()
        });
    }
}

fn visible(versions: &Versions, ts: Timestamp) -> Option<&Bytes> {
    versions
        .iter()
        .find(|(at, _)| *at <= ts)
        .and_then(|(_, value)| value.as_ref())
}

fn conflict(key: &Bytes, start_ts: Timestamp, conflict_ts: Timestamp) -> Error {
    Error::WriteConflict {
        key: key.to_vec(),
        start_ts,
        conflict_ts,
    }
}
