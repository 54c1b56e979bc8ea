//! An in-memory Percolator implementation with just enough of TiKV's MVCC and locking rules to test a client.

mod prewrite;

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use ilmenite_proto::kvrpcpb::{self as pb, Action, KeyError, Op};
use ilmenite_store::Timestamp;
use ilmenite_store::lock_records::{LockRecords, NewestChange};

#[derive(Clone, Debug)]
pub struct Lock {
    pub op: Op,
    pub start_ts: u64,
    pub primary: Bytes,
    pub value: Bytes,
    pub ttl_ms: u64,
    pub for_update_ts: u64,
    pub min_commit_ts: u64,
    pub txn_size: u64,
}

#[derive(Clone, Debug)]
pub struct Write {
    pub op: Op,
    pub start_ts: u64,
    pub commit_ts: u64,
    pub value: Bytes,
}

#[derive(Default, Debug)]
pub struct Key {
    pub lock: Option<Lock>,
    /// The write records, newest first.
    pub writes: Vec<Write>,
}

#[derive(Default)]
pub struct Mvcc {
    pub keys: BTreeMap<Bytes, Key>,
    pub max_ts: u64,
    pub lock_records: LockRecords,
    /// The wait-for graph, as a map from the waiter's start timestamp to the lock holder's.
    pub waits: HashMap<u64, u64>,
}

pub(crate) fn info(key: &Bytes, lock: &Lock) -> pb::LockInfo {
    pb::LockInfo {
        primary_lock: lock.primary.clone(),
        lock_version: lock.start_ts,
        key: key.clone(),
        lock_ttl: lock.ttl_ms,
        txn_size: lock.txn_size,
        lock_type: lock.op as i32,
        lock_for_update_ts: lock.for_update_ts,
        min_commit_ts: lock.min_commit_ts,
        ..Default::default()
    }
}

fn locked(key: &Bytes, lock: &Lock) -> KeyError {
    KeyError {
        locked: Some(info(key, lock)),
        ..Default::default()
    }
}

fn conflict(key: &Bytes, start_ts: u64, write: &Write, reason: pb::write_conflict::Reason) -> KeyError {
    KeyError {
        conflict: Some(pb::WriteConflict {
            start_ts,
            conflict_ts: write.start_ts,
            conflict_commit_ts: write.commit_ts,
            key: key.clone(),
            reason: reason as i32,
            ..Default::default()
        }),
        ..Default::default()
    }
}

pub(crate) fn abort(text: &str) -> KeyError {
    KeyError {
        abort: format!("Error(Txn({text}))"),
        ..Default::default()
    }
}

impl Key {
    /// Returns the newest put or delete.
    fn newest(&self) -> Option<&Write> {
        self.writes.iter().find(|w| matches!(w.op, Op::Put | Op::Del))
    }

    pub fn value(&self) -> Option<Bytes> {
        self.newest().filter(|w| w.op == Op::Put).map(|w| w.value.clone())
    }

    /// Returns the timestamp at which the transaction `start_ts` has committed this key.
    fn commit_ts_of(&self, start_ts: u64) -> Option<u64> {
        let own = self.writes.iter().find(|w| w.start_ts == start_ts)?;
        (own.op != Op::Rollback).then_some(own.commit_ts)
    }

    /// Adds a record. It replaces a version with the same timestamp, but can overlap with a rollback.
    pub(crate) fn add(&mut self, write: Write) {
        self.writes
            .retain(|old| old.commit_ts != write.commit_ts || [old.op, write.op].contains(&Op::Rollback));
        self.writes.push(write);
        self.writes.sort_by_key(|w| std::cmp::Reverse(w.commit_ts));
    }
}

impl Mvcc {
    fn key(&mut self, key: &Bytes) -> &mut Key {
        self.keys.entry(key.clone()).or_default()
    }

    pub fn get(&mut self, ctx: &pb::Context, key: &Bytes, ts: u64) -> Result<Option<Bytes>, KeyError> {
        let newest = ts == u64::MAX;
        if !newest {
            self.max_ts = self.max_ts.max(ts);
        }
        let Some(state) = self.keys.get(key) else {
            return Ok(None);
        };
        if let Some(lock) = &state.lock
            && !(newest && lock.primary == *key)
            && lock.start_ts <= ts
            && matches!(lock.op, Op::Put | Op::Del)
            && lock.min_commit_ts <= ts
            && !ctx.resolved_locks.contains(&lock.start_ts)
        {
            if !ctx.committed_locks.contains(&lock.start_ts) {
                return Err(locked(key, lock));
            }
            return Ok((lock.op == Op::Put).then(|| lock.value.clone()));
        }
        let change_at = |ts: u64| {
            let mut writes = state.writes.iter();
            writes.find(|w| w.commit_ts <= ts && matches!(w.op, Op::Put | Op::Del))
        };
        let changed_at = || Timestamp(change_at(ts).map_or(0, |w| w.commit_ts));
        let visible = change_at(self.lock_records.read_ts(key, Timestamp(ts), changed_at).0);
        Ok(visible.filter(|w| w.op == Op::Put).map(|w| w.value.clone()))
    }

    pub fn commit(&mut self, start_ts: u64, keys: &[Bytes], commit_ts: u64) -> Result<(), KeyError> {
        for key in keys {
            let state = self.key(key);
            match &state.lock {
                Some(lock) if lock.start_ts == start_ts => {
                    if lock.min_commit_ts > commit_ts {
                        return Err(KeyError {
                            commit_ts_expired: Some(pb::CommitTsExpired {
                                start_ts,
                                attempted_commit_ts: commit_ts,
                                key: key.clone(),
                                min_commit_ts: lock.min_commit_ts,
                            }),
                            ..Default::default()
                        });
                    }
                }
                _ if state.commit_ts_of(start_ts).is_some() => {}
                _ => return Err(abort("TxnLockNotFound")),
            }
        }
        for key in keys {
            let state = self.key(key);
            let own = state.lock.take_if(|l| l.start_ts == start_ts);
            if let Some(Lock { op, value, .. }) = own.filter(|l| l.op != Op::PessimisticLock) {
                state.add(Write {
                    op,
                    start_ts,
                    commit_ts,
                    value,
                });
            }
        }
        self.lock_records
            .commit_prewritten(Timestamp(start_ts), Timestamp(commit_ts));
        Ok(())
    }

    pub fn rollback(&mut self, start_ts: u64, keys: &[Bytes]) -> Result<(), KeyError> {
        for key in keys {
            let state = self.key(key);
            if state.commit_ts_of(start_ts).is_some() {
                assert!(
                    state.lock.as_ref().is_none_or(|l| l.start_ts != start_ts),
                    "a rollback of the lock on {key:?}, which the same transaction has committed"
                );
                return Err(abort("Committed"));
            }
        }
        for key in keys {
            self.lock_records.release(key, Timestamp(start_ts));
            let state = self.key(key);
            if state.lock.as_ref().is_some_and(|l| l.start_ts == start_ts) {
                state.lock = None;
            }
            if !state.writes.iter().any(|w| w.start_ts == start_ts) {
                state.add(Write {
                    op: Op::Rollback,
                    start_ts,
                    commit_ts: start_ts,
                    value: Bytes::new(),
                });
            }
        }
        Ok(())
    }

    pub fn pessimistic_rollback(&mut self, start_ts: u64, for_update_ts: u64, keys: &[Bytes]) {
        for key in keys {
            let state = self.key(key);
            let own = |l: &Lock| {
                l.start_ts == start_ts && l.op == Op::PessimisticLock && l.for_update_ts <= for_update_ts
            };
            if state.lock.as_ref().is_some_and(own) {
                state.lock = None;
                self.lock_records.release(key, Timestamp(start_ts));
            }
        }
    }

    /// Locks all keys or none. After a `locked` error, the caller may wait and retry.
    pub fn pessimistic_lock(
        &mut self,
        r: &pb::PessimisticLockRequest,
    ) -> Result<Vec<Option<Bytes>>, KeyError> {
        for m in &r.mutations {
            assert_eq!(m.op(), Op::PessimisticLock);
            let Some(state) = self.keys.get(&m.key) else {
                continue;
            };
            match &state.lock {
                Some(lock) if lock.start_ts != r.start_version => return Err(locked(&m.key, lock)),
                Some(_) => continue,
                None => {}
            }
            if state
                .writes
                .iter()
                .any(|w| w.start_ts == r.start_version && w.op == Op::Rollback)
            {
                return Err(abort("PessimisticLockRolledBack"));
            }
            if let Some(w) = state
                .writes
                .iter()
                .find(|w| w.commit_ts > r.for_update_ts && w.op != Op::Rollback)
            {
                return Err(conflict(
                    &m.key,
                    r.start_version,
                    w,
                    pb::write_conflict::Reason::PessimisticRetry,
                ));
            }
        }
        let mut values = Vec::new();
        for m in &r.mutations {
            let state = self.keys.entry(m.key.clone()).or_default();
            values.push(state.value());
            let newest = NewestChange {
                commit_ts: Timestamp(state.newest().map_or(0, |w| w.commit_ts)),
                has_value: state.value().is_some(),
            };
            self.lock_records.lock(&m.key, Timestamp(r.start_version), newest);
            let is_older = |l: &Lock| l.op == Op::PessimisticLock && l.for_update_ts < r.for_update_ts;
            if state.lock.as_ref().is_none_or(is_older) {
                state.lock = Some(Lock {
                    op: Op::PessimisticLock,
                    start_ts: r.start_version,
                    primary: r.primary_lock.clone(),
                    value: Bytes::new(),
                    ttl_ms: r.lock_ttl,
                    for_update_ts: r.for_update_ts,
                    min_commit_ts: r.min_commit_ts,
                    txn_size: 0,
                });
            }
        }
        Ok(values)
    }

    /// Returns the error that a waiter receives once the lock that it waited for is gone. TiKV never hands
    /// the lock to the waiter. The conflict has no commit timestamp if the holder rolled back.
    pub fn wake_up(&self, r: &pb::PessimisticLockRequest, lock: &pb::LockInfo) -> Option<KeyError> {
        let state = self.keys.get(&lock.key)?;
        if state
            .lock
            .as_ref()
            .is_some_and(|l| l.start_ts == lock.lock_version)
        {
            return None;
        }
        let committed = |w: &&Write| w.start_ts == lock.lock_version && w.op != Op::Rollback;
        let end = Write {
            op: Op::Rollback,
            start_ts: lock.lock_version,
            commit_ts: state.writes.iter().find(committed).map_or(0, |w| w.commit_ts),
            value: Bytes::new(),
        };
        Some(conflict(
            &lock.key,
            r.start_version,
            &end,
            pb::write_conflict::Reason::PessimisticRetry,
        ))
    }

    /// Records a lock wait, or returns a deadlock error if the wait would close a cycle.
    pub fn wait_for(&mut self, waiter: u64, lock: &pb::LockInfo) -> Result<(), KeyError> {
        let mut at = lock.lock_version;
        while let Some(next) = self.waits.get(&at) {
            if *next == waiter {
                return Err(KeyError {
                    deadlock: Some(pb::Deadlock {
                        lock_ts: lock.lock_version,
                        lock_key: lock.key.clone(),
                        ..Default::default()
                    }),
                    ..Default::default()
                });
            }
            at = *next;
        }
        self.waits.insert(waiter, lock.lock_version);
        Ok(())
    }

    pub fn check_txn_status(&mut self, r: &pb::CheckTxnStatusRequest) -> pb::CheckTxnStatusResponse {
        let mut answer = pb::CheckTxnStatusResponse::default();
        let state = self.keys.entry(r.primary_key.clone()).or_default();
        if r.verify_is_primary && !r.resolving_pessimistic_lock {
            // A pessimistic lock that points to a former primary key is stale.
            state.lock.take_if(|l| {
                l.start_ts == r.lock_ts && l.op == Op::PessimisticLock && l.primary != r.primary_key
            });
        }
        if let Some(lock) = state.lock.as_mut().filter(|l| l.start_ts == r.lock_ts) {
            if r.verify_is_primary && lock.primary != r.primary_key {
                answer.error = Some(Box::new(KeyError {
                    primary_mismatch: Some(pb::PrimaryMismatch {
                        lock_info: Some(info(&r.primary_key, lock)),
                    }),
                    ..Default::default()
                }));
                return answer;
            }
            let expired = (r.lock_ts >> 18) + lock.ttl_ms < (r.current_ts >> 18);
            if expired {
                if lock.op == Op::PessimisticLock && r.resolving_pessimistic_lock {
                    state.lock = None;
                    answer.action = Action::TtlExpirePessimisticRollback as i32;
                } else {
                    self.rollback(r.lock_ts, std::slice::from_ref(&r.primary_key))
                        .unwrap();
                    answer.action = Action::TtlExpireRollback as i32;
                }
                return answer;
            }
            if r.caller_start_ts > 0 && lock.min_commit_ts > 0 && lock.op != Op::PessimisticLock {
                // A read at the maximum timestamp does not push the lock's `min_commit_ts`.
                if r.caller_start_ts < u64::MAX {
                    lock.min_commit_ts = lock.min_commit_ts.max(r.caller_start_ts + 1);
                }
                answer.action = Action::MinCommitTsPushed as i32;
            }
            answer.lock_ttl = lock.ttl_ms;
            answer.lock_info = Some(info(&r.primary_key, lock));
            return answer;
        }
        match state.writes.iter().find(|w| w.start_ts == r.lock_ts) {
            Some(w) if w.op != Op::Rollback => answer.commit_version = w.commit_ts,
            Some(_) => {}
            None if r.rollback_if_not_exist => {
                if r.resolving_pessimistic_lock {
                    answer.action = Action::LockNotExistDoNothing as i32;
                } else {
                    self.rollback(r.lock_ts, std::slice::from_ref(&r.primary_key))
                        .unwrap();
                    answer.action = Action::LockNotExistRollback as i32;
                }
            }
            None => {
                answer.error = Some(Box::new(KeyError {
                    txn_not_found: Some(pb::TxnNotFound {
                        start_ts: r.lock_ts,
                        primary_key: r.primary_key.clone(),
                    }),
                    ..Default::default()
                }));
            }
        }
        answer
    }

    pub fn resolve(
        &mut self,
        start_ts: u64,
        commit_ts: u64,
        within: impl Fn(&[u8]) -> bool,
        keys: &[Bytes],
    ) -> Result<(), KeyError> {
        assert_ne!(start_ts, 0);
        let mut keys = keys.to_vec();
        if keys.is_empty() {
            let own = self
                .keys
                .iter()
                .filter(|(k, s)| within(k) && s.lock.as_ref().is_some_and(|l| l.start_ts == start_ts));
            keys.extend(own.map(|(k, _)| k.clone()));
        }
        match commit_ts {
            0 => self.rollback(start_ts, &keys),
            _ => self.commit(start_ts, &keys, commit_ts),
        }
    }

    pub fn mvcc_info(&self, key: &Bytes) -> pb::MvccInfo {
        let Some(state) = self.keys.get(key) else {
            return pb::MvccInfo::default();
        };
        pb::MvccInfo {
            lock: state.lock.as_ref().map(|l| pb::MvccLock {
                r#type: l.op as i32,
                start_ts: l.start_ts,
                primary: l.primary.clone(),
                ttl: l.ttl_ms,
                for_update_ts: l.for_update_ts,
                txn_size: l.txn_size,
                ..Default::default()
            }),
            writes: state
                .writes
                .iter()
                .map(|w| pb::MvccWrite {
                    r#type: w.op as i32,
                    start_ts: w.start_ts,
                    commit_ts: w.commit_ts,
                    short_value: if w.value.len() > 255 {
                        Bytes::new()
                    } else {
                        w.value.clone()
                    },
                    ..Default::default()
                })
                .collect(),
            values: state
                .writes
                .iter()
                .filter(|w| w.value.len() > 255)
                .map(|w| pb::MvccValue {
                    start_ts: w.start_ts,
                    value: w.value.clone(),
                })
                .collect(),
        }
    }

    pub fn locks(&self) -> usize {
        self.keys.values().filter(|k| k.lock.is_some()).count()
    }
}
