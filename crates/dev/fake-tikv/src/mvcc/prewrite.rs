//! The checks and writes of a prewrite, including a one-phase commit.

use bytes::Bytes;
use ilmenite_proto::kvrpcpb::prewrite_request::PessimisticAction;
use ilmenite_proto::kvrpcpb::{self as pb, KeyError, Op};
use ilmenite_store::Timestamp;

use super::{Key, Lock, Mvcc, Write, abort, conflict, locked};

impl Key {
    /// Checks a prewrite with `SkipPessimisticCheck`. TiKV checks only a retried request, and reads the
    /// records only down to the first one that is not newer than `for_update_ts`.
    fn check_unlocked_write(&self, key: &Bytes, r: &pb::PrewriteRequest) -> Result<(), KeyError> {
        // TiKV caches recent commits, and treats a prewrite that arrives after its commit as a retry.
        let is_late = self.commit_ts_of(r.start_version).is_some();
        if !is_late && !r.context.as_ref().is_some_and(|c| c.is_retry_request) {
            return Ok(());
        }
        let is_skipped = |w: &Write| w.op == Op::Rollback && w.commit_ts > r.for_update_ts;
        match self.writes.iter().find(|w| !is_skipped(w)) {
            Some(w) if w.op == Op::Rollback && w.start_ts == r.start_version => {
                let reason = pb::write_conflict::Reason::SelfRolledBack;
                Err(conflict(key, r.start_version, w, reason))
            }
            Some(w) if w.commit_ts > r.for_update_ts => Err(abort("PessimisticLockNotFound")),
            _ => Ok(()),
        }
    }
}

impl Mvcc {
    fn check_prewrite(&self, r: &pb::PrewriteRequest, i: usize) -> Result<(), KeyError> {
        let m = &r.mutations[i];
        let Some(state) = self.keys.get(&m.key) else {
            let must_be_locked =
                r.pessimistic_actions.get(i) == Some(&(PessimisticAction::DoPessimisticCheck as i32));
            return if must_be_locked {
                Err(abort("PessimisticLockNotFound"))
            } else {
                Ok(())
            };
        };
        let action = r
            .pessimistic_actions
            .get(i)
            .map(|a| PessimisticAction::try_from(*a).unwrap());
        match &state.lock {
            Some(lock) if lock.start_ts != r.start_version => {
                if action == Some(PessimisticAction::DoPessimisticCheck) {
                    return Err(abort("PessimisticLockNotFound"));
                }
                let mut e = locked(&m.key, lock);
                if r.for_update_ts > 0
                    && let Some(lock) = &mut e.locked
                {
                    // Like TiKV, hide the TTL from pessimistic transactions, so that the client must look it
                    // up.
                    lock.lock_ttl = 0;
                }
                return Err(e);
            }
            Some(lock) if lock.op != Op::PessimisticLock => return Ok(()),
            Some(_) if action == Some(PessimisticAction::DoPessimisticCheck) => return Ok(()),
            None if action == Some(PessimisticAction::DoPessimisticCheck) => {
                // An in-memory pessimistic lock may be lost. That is harmless if the key has not been written
                // since the transaction started.
                return match state.writes.first() {
                    Some(w) if w.commit_ts >= r.start_version => Err(abort("PessimisticLockNotFound")),
                    _ => Ok(()),
                };
            }
            _ => {}
        }
        if r.skip_constraint_check {
            return Ok(());
        }
        if action == Some(PessimisticAction::SkipPessimisticCheck) {
            return state.check_unlocked_write(&m.key, r);
        }
        let own = state.writes.iter().find(|w| w.start_ts == r.start_version);
        if let Some(own) = own.filter(|w| w.op == Op::Rollback) {
            return Err(conflict(
                &m.key,
                r.start_version,
                own,
                pb::write_conflict::Reason::SelfRolledBack,
            ));
        }
        // An optimistic prewrite also conflicts with another transaction's Rollback record.
        let conflicts = |w: &&Write| w.op != Op::Rollback || r.for_update_ts == 0;
        if let Some(w) = state
            .writes
            .iter()
            .filter(conflicts)
            .find(|w| w.commit_ts > r.start_version)
        {
            return Err(conflict(
                &m.key,
                r.start_version,
                w,
                pb::write_conflict::Reason::Optimistic,
            ));
        }
        if m.op() == Op::Insert && state.value().is_some() {
            return Err(KeyError {
                already_exist: Some(pb::AlreadyExist { key: m.key.clone() }),
                ..Default::default()
            });
        }
        Ok(())
    }

    pub fn prewrite(&mut self, r: pb::PrewriteRequest) -> pb::PrewriteResponse {
        let mut answer = pb::PrewriteResponse::default();
        for (i, m) in r.mutations.iter().enumerate() {
            assert!(
                matches!(m.op(), Op::Put | Op::Del | Op::Lock | Op::Insert),
                "a prewrite of {:?}",
                m.op()
            );
            let Err(e) = self.check_prewrite(&r, i) else {
                continue;
            };
            // TiKV takes the whole request for a duplicate if the transaction has committed a refused key.
            if let Some(commit_ts) = self.key(&m.key).commit_ts_of(r.start_version) {
                return pb::PrewriteResponse {
                    one_pc_commit_ts: if r.try_one_pc { commit_ts } else { 0 },
                    ..Default::default()
                };
            }
            answer.errors.push(e);
        }
        if !answer.errors.is_empty() {
            return answer;
        }
        let commit_ts = self.max_ts.max(r.start_version).max(r.for_update_ts) + 1;
        let commit_ts = commit_ts.max(r.min_commit_ts);
        let is_prewritten = |m: &pb::Mutation| {
            self.key(&m.key)
                .lock
                .as_ref()
                .is_some_and(|l| l.op != Op::PessimisticLock)
        };
        let one_phase = r.try_one_pc
            && !r.mutations.iter().any(is_prewritten)
            && (r.max_commit_ts == 0 || commit_ts <= r.max_commit_ts);
        for m in &r.mutations {
            let op = if m.op() == Op::Insert { Op::Put } else { m.op() };
            match op {
                Op::Lock => self.lock_records.prewrite(&m.key, Timestamp(r.start_version)),
                _ => self.lock_records.release(&m.key, Timestamp(r.start_version)),
            }
            let state = self.key(&m.key);
            if one_phase {
                state.lock = None;
                state.add(Write {
                    op,
                    start_ts: r.start_version,
                    commit_ts,
                    value: m.value.clone(),
                });
            } else if state.lock.as_ref().is_none_or(|l| l.op == Op::PessimisticLock) {
                state.lock = Some(Lock {
                    op,
                    start_ts: r.start_version,
                    primary: r.primary_lock.clone(),
                    value: m.value.clone(),
                    ttl_ms: r.lock_ttl,
                    for_update_ts: r.for_update_ts,
                    min_commit_ts: r.min_commit_ts,
                    txn_size: r.txn_size,
                });
            }
        }
        if one_phase {
            self.lock_records
                .commit_prewritten(Timestamp(r.start_version), Timestamp(commit_ts));
            answer.one_pc_commit_ts = commit_ts;
        }
        answer
    }
}
