//! Simulates how TiKV hides ingested versions behind Lock records, which it commits for keys that a
//! transaction locked but did not write (see [`ilmenite_store::lock_records`]).
//!
//! The simulation loses data on purpose and keeps its state in memory, so it is active only with `--testing`.
//! It lets tests on this server detect a client that would lose data on TiKV.

use bytes::Bytes;
use ilmenite_embedded::twophase::{LockedKey, TwoPhase, TxnResult, VersionKind};
use ilmenite_proto::kvrpcpb::{Op, PrewriteRequest};
use ilmenite_store::Timestamp;
use ilmenite_store::lock_records::{LockRecords, NewestChange};
use parking_lot::Mutex;

pub(crate) struct LockRecordModel(Option<Mutex<LockRecords>>);

impl LockRecordModel {
    pub(crate) fn new(testing: bool) -> Self {
        LockRecordModel(testing.then(Mutex::default))
    }

    fn update(&self, change: impl FnOnce(&mut LockRecords)) {
        if let Some(records) = &self.0 {
            change(&mut records.lock());
        }
    }

    pub(crate) fn locked(&self, start_ts: Timestamp, keys: &[Bytes], locked: &[LockedKey]) {
        self.update(|records| {
            for (key, locked) in keys.iter().zip(locked) {
                let newest = NewestChange {
                    commit_ts: locked.changed_ts,
                    has_value: locked.value.is_some(),
                };
                records.lock(key, start_ts, newest);
            }
        });
    }

    pub(crate) fn released(&self, start_ts: u64, keys: &[Bytes]) {
        self.update(|records| {
            keys.iter()
                .for_each(|key| records.release(key, Timestamp(start_ts)))
        });
    }

    /// Records a prewrite in the simulation of TiKV's Lock records. Only keys that are locked but not written
    /// leave such a record.
    pub(crate) fn prewritten(&self, request: &PrewriteRequest) {
        self.update(|records| {
            for m in &request.mutations {
                match m.op() {
                    Op::Lock => records.prewrite(&m.key, Timestamp(request.start_version)),
                    _ => records.release(&m.key, Timestamp(request.start_version)),
                }
            }
        });
    }

    pub(crate) fn committed(&self, start_ts: u64, commit_ts: Timestamp) {
        self.update(|records| records.commit_prewritten(Timestamp(start_ts), commit_ts));
    }

    /// Returns the stale value that TiKV would read at `ts` because a Lock record hides an ingested version,
    /// or `None` if TiKV would read the key's true value.
    pub(crate) fn misread(
        &self,
        txns: &TwoPhase,
        key: &[u8],
        ts: Timestamp,
    ) -> TxnResult<Option<Option<Bytes>>> {
        let Some(records) = &self.0 else {
            return Ok(None);
        };
        // Call `read_ts` twice, so that the mutex is not held while the key's versions are read. The first
        // call only determines whether those versions are needed.
        let mut has_pointer = false;
        records.lock().read_ts(key, ts, || {
            has_pointer = true;
            ts
        });
        if !has_pointer {
            return Ok(None);
        }
        let (_, mut versions) = txns.versions(&Bytes::copy_from_slice(key))?;
        versions.retain(|(at, kind, _)| *at <= ts && *kind != VersionKind::Lock);
        let changed_at = versions.first().map_or(Timestamp::ZERO, |(at, ..)| *at);
        let read_ts = records.lock().read_ts(key, ts, || changed_at);
        let put =
            |(at, kind, value): (_, _, Bytes)| (at == read_ts && kind == VersionKind::Put).then_some(value);
        Ok((read_ts != ts).then(|| versions.into_iter().find_map(put)))
    }
}
