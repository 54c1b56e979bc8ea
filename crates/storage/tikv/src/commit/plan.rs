//! Translates a commit request into TiKV's terms: mutation operations, pessimistic actions and the primary
//! key.

use std::collections::HashSet;

use ahash::RandomState;
use bytes::Bytes;
use ilmenite_proto::kvrpcpb::Op;
use ilmenite_proto::kvrpcpb::prewrite_request::PessimisticAction;
use ilmenite_store::{
    Check, CommitRequest, Error, LeaseEnd, LockKind, Mutation, Precondition, RangeRead, Result, Timestamp,
};

use crate::key::{check_key, check_mutation};
use crate::lock::anchor_key;
use crate::metrics::METRICS;
use crate::registry::Locks;

#[derive(Clone)]
pub(super) struct PlannedWrite {
    pub key: Bytes,
    pub op: Op,
    pub value: Bytes,
    pub action: PessimisticAction,
}

/// Returns a checked primary key without a value. The key is unique to the transaction, so its check cannot
/// conflict with another transaction.
pub(super) fn dedicated_primary(start_ts: Timestamp) -> PlannedWrite {
    PlannedWrite {
        key: anchor_key(start_ts),
        op: Op::Lock,
        value: Bytes::new(),
        action: PessimisticAction::DoConstraintCheck,
    }
}

impl PlannedWrite {
    /// Plans a mutation. If the transaction has locked the key, `locked` is whether the key has a value.
    pub(super) fn of_mutation(m: Mutation, locked: Option<bool>) -> Result<Self> {
        let op = match (&m.value, m.check, locked) {
            (_, Check::MustNotExist, Some(true)) => {
                METRICS.conflicts.with_label_values(&["key_exists"]).inc();
                return Err(Error::KeyExists { key: m.key.to_vec() });
            }
            (Some(_), Check::MustNotExist, None) => Op::Insert,
            (Some(_), ..) => Op::Put,
            (None, ..) => Op::Del,
        };
        let action = match (locked, m.check) {
            (Some(_), _) => PessimisticAction::DoPessimisticCheck,
            (None, Check::None) => PessimisticAction::SkipPessimisticCheck,
            (None, _) => PessimisticAction::DoConstraintCheck,
        };
        Ok(PlannedWrite {
            key: m.key,
            op,
            value: m.value.unwrap_or_default(),
            action,
        })
    }

    /// Plans a key that the transaction has locked but not written.
    pub(super) fn of_lock(key: Bytes) -> Self {
        PlannedWrite {
            key,
            op: Op::Lock,
            value: Bytes::new(),
            action: PessimisticAction::DoPessimisticCheck,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.key.len() + self.value.len() + 32
    }

    /// Returns whether TiKV rejects a prewrite of this key after the transaction was rolled back on it.
    pub(super) fn is_checked(&self) -> bool {
        self.action != PessimisticAction::SkipPessimisticCheck
    }
}

/// The value that a key must have at the commit timestamp.
#[derive(Clone)]
pub(super) struct RequiredValue {
    pub key: Bytes,
    pub value: Option<Bytes>,
    /// Set if the transaction inserted the key and then deleted it. An existing value is then reported as a
    /// duplicate key instead of a failed precondition.
    pub not_inserted: bool,
}

impl RequiredValue {
    /// Returns the requirement for a key that the transaction inserted and then deleted.
    pub(super) fn absent(key: Bytes) -> Self {
        RequiredValue {
            key,
            value: None,
            not_inserted: true,
        }
    }
}

#[derive(Clone)]
pub(super) struct CommitPlan {
    /// The writes in key order.
    pub writes: Vec<PlannedWrite>,
    /// Whether `writes` holds only the current part of a large transaction.
    pub is_in_parts: bool,
    /// The primary key, which is empty if there are no writes.
    pub primary: Bytes,
    /// Whether the other requests of the prewrite are sent only after the primary key is locked.
    pub primary_first: bool,
    pub required: Vec<RequiredValue>,
    pub reads: Vec<RangeRead>,
    /// The `for_update_ts` sent with the prewrite, or zero for an optimistic transaction.
    pub for_update_ts: Timestamp,
    pub min_commit_ts: Timestamp,
    max_commit_ts: Option<Timestamp>,
    lease: Option<LeaseEnd>,
}

/// Validates a commit request before any work is done: checks the size limits and rejects duplicate keys.
pub(super) fn check(request: &CommitRequest, max_transaction_bytes: usize) -> Result<()> {
    let mut bytes = 0;
    let mut unique: HashSet<&[u8], RandomState> = HashSet::default();
    for m in &request.mutations {
        bytes += check_mutation(m)?;
        if !unique.insert(&m.key) {
            return Err(Error::Bug("a commit request contains the same key twice".into()));
        }
    }
    if bytes > max_transaction_bytes {
        return Err(Error::TooLarge {
            what: "transaction",
            size: bytes,
            limit: max_transaction_bytes,
        });
    }
    for p in &request.preconditions {
        check_key(&p.key)?;
    }
    Ok(())
}

fn required_by(preconditions: Vec<Precondition>) -> Vec<RequiredValue> {
    let required = preconditions.into_iter().map(|p| RequiredValue {
        key: p.key,
        value: p.value,
        not_inserted: false,
    });
    required.collect()
}

fn position(writes: &[PlannedWrite], key: &Bytes) -> Option<usize> {
    writes.binary_search_by(|w| w.key.cmp(key)).ok()
}

/// Returns the `preferred` key if its write is checked, and otherwise the first checked key. Returns the
/// first key if no write is checked.
fn checked_primary(writes: &[PlannedWrite], preferred: Option<&Bytes>) -> Bytes {
    let preferred = preferred.and_then(|key| Some(&writes[position(writes, key)?]));
    let checked = preferred.into_iter().chain(writes).find(|w| w.is_checked());
    checked
        .or(writes.first())
        .map_or_else(Bytes::new, |w| w.key.clone())
}

impl CommitPlan {
    /// Builds the plan for a large transaction. `CommitPhases::prewrite_part` supplies its writes and
    /// timestamps.
    pub(super) fn in_parts(primary: Bytes, request: CommitRequest) -> Self {
        CommitPlan {
            writes: Vec::new(),
            is_in_parts: true,
            primary,
            primary_first: false,
            required: required_by(request.preconditions),
            reads: request.reads,
            for_update_ts: Timestamp::ZERO,
            min_commit_ts: Timestamp::ZERO,
            max_commit_ts: request.max_commit_ts,
            lease: request.lease,
        }
    }

    /// Builds the plan for a commit request. `now` is a timestamp obtained after the request arrived.
    pub(super) fn new(request: CommitRequest, locks: &Locks, now: Timestamp) -> Result<Self> {
        let CommitRequest {
            mutations,
            preconditions,
            reads,
            max_commit_ts,
            lease,
            ..
        } = request;
        let mut required = required_by(preconditions);
        let mut writes = Vec::with_capacity(mutations.len());
        let mut written: HashSet<Bytes, RandomState> = HashSet::default();
        for m in mutations {
            let locked = locks.keys.get(&m.key).map(|held| held.exists);
            if locked.is_some() {
                written.insert(m.key.clone());
            } else if m.value.is_none() && m.check == Check::MustNotExist {
                required.push(RequiredValue::absent(m.key));
                continue;
            }
            writes.push(PlannedWrite::of_mutation(m, locked)?);
        }
        if !writes.is_empty() {
            let exclusive = locks
                .keys
                .iter()
                .filter(|(_, held)| held.kind == LockKind::Exclusive);
            let only_locked = exclusive
                .map(|(key, _)| key)
                .filter(|key| !written.contains(*key));
            writes.extend(only_locked.cloned().map(PlannedWrite::of_lock));
        }
        writes.sort_by(|a, b| a.key.cmp(&b.key));
        let pessimistic = !locks.keys.is_empty() || !writes.iter().all(PlannedWrite::is_checked);
        // Prefer the existing primary key, because the transaction's pessimistic locks point to it.
        let primary = checked_primary(&writes, locks.primary.as_ref());
        Ok(CommitPlan {
            is_in_parts: false,
            // TiKV treats a primary key as abandoned while its pessimistic lock points to another key.
            primary_first: locks.primary.as_ref().is_some_and(|locked| *locked != primary),
            primary,
            writes,
            required,
            reads,
            for_update_ts: match pessimistic {
                true => now.max(locks.for_update_ts),
                false => Timestamp::ZERO,
            },
            min_commit_ts: now.next(),
            max_commit_ts,
            lease,
        })
    }

    /// Returns an equivalent commit plan that replaces the preconditions (keys that must have given values)
    /// with prewrite conflict checks, and can therefore commit in one phase. Returns `None` unless the
    /// transaction writes every precondition key. The caller must verify that the preconditions held at some
    /// timestamp after the transaction's start.
    pub(super) fn with_required_as_checks(&self) -> Option<CommitPlan> {
        if self.required.is_empty() {
            return None;
        }
        let mut writes = self.writes.clone();
        for required in &self.required {
            let at = position(&writes, &required.key)?;
            if writes[at].action == PessimisticAction::SkipPessimisticCheck {
                writes[at].action = PessimisticAction::DoConstraintCheck;
            }
        }
        Some(CommitPlan {
            is_in_parts: false,
            primary: checked_primary(&writes, Some(&self.primary)),
            primary_first: self.primary_first,
            writes,
            required: Vec::new(),
            reads: self.reads.clone(),
            for_update_ts: self.for_update_ts,
            min_commit_ts: self.min_commit_ts,
            max_commit_ts: self.max_commit_ts,
            lease: self.lease.clone(),
        })
    }

    /// Returns whether the primary key is prewritten with a check. If it is not, no write is checked, and the
    /// plan must be run through `with_primary_checked` or `with_dedicated_primary`.
    pub(super) fn has_checked_primary(&self) -> bool {
        position(&self.writes, &self.primary).is_some_and(|at| self.writes[at].is_checked())
    }

    /// Returns a plan that adds the write conflict check to the primary key, or `None` if that key is already
    /// checked. The primary key is prewritten first, so that a conflict on it leaves no lock behind.
    pub(super) fn with_primary_checked(&self) -> Option<CommitPlan> {
        if self.has_checked_primary() {
            return None;
        }
        let mut plan = self.clone();
        plan.writes[position(&self.writes, &self.primary)?].action = PessimisticAction::DoConstraintCheck;
        plan.primary_first = true;
        Some(plan)
    }

    /// Adds the result of `dedicated_primary` as the primary key.
    pub(super) fn with_dedicated_primary(mut self, primary: PlannedWrite) -> CommitPlan {
        self.primary = primary.key.clone();
        let at = self.writes.partition_point(|w| w.key < primary.key);
        self.writes.insert(at, primary);
        self
    }

    /// Returns the latest permitted commit timestamp, taking lease renewals into account, because a commit
    /// can wait for locks for longer than one lease period.
    pub(super) fn max_commit_ts(&self) -> Option<Timestamp> {
        LeaseEnd::extend(self.lease.as_ref(), self.max_commit_ts)
    }

    /// Returns whether one of the writes at `positions` is the primary key.
    pub(super) fn has_primary(&self, positions: &[usize]) -> bool {
        positions.iter().any(|at| self.writes[*at].key == self.primary)
    }

    /// Returns the locked keys that the commit does not prewrite, and which must be released after it.
    pub(super) fn unwritten_locks(&self, locks: &Locks) -> Vec<Bytes> {
        let unwritten = locks
            .keys
            .keys()
            .filter(|key| position(&self.writes, key).is_none());
        unwritten.cloned().collect()
    }

    pub(super) fn allows_one_phase(&self) -> bool {
        !self.is_in_parts && self.required.is_empty() && self.reads.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::key::{MAX_ENTRY_BYTES, MAX_KEY_BYTES};
    use ilmenite_store::HeldLock;

    fn locks(keys: &[(&'static str, bool)]) -> Locks {
        let mut locks = Locks::default();
        for (key, exists) in keys {
            let held = HeldLock {
                exists: *exists,
                kind: LockKind::Exclusive,
            };
            locks.keys.insert(Bytes::from(*key), held);
        }
        locks.primary = keys.first().map(|(key, _)| Bytes::from(*key));
        locks
    }

    fn request(mutations: &[(&'static str, Option<&'static str>, Check)]) -> CommitRequest {
        CommitRequest {
            start_ts: Timestamp(10),
            mutations: mutations
                .iter()
                .map(|(key, value, check)| Mutation {
                    key: Bytes::from(*key),
                    value: value.map(Bytes::from),
                    check: *check,
                })
                .collect(),
            ..CommitRequest::default()
        }
    }

    fn planned(plan: &CommitPlan) -> BTreeMap<String, (Op, PessimisticAction)> {
        let of = |w: &PlannedWrite| (String::from_utf8_lossy(&w.key).into_owned(), (w.op, w.action));
        plan.writes.iter().map(of).collect()
    }

    #[test]
    fn checks_become_operations_and_actions() {
        use PessimisticAction::*;
        let mutations = [
            ("a", Some("1"), Check::Unchanged),
            ("b", None, Check::Unchanged),
            ("c", Some("1"), Check::MustNotExist),
        ];
        let plan = CommitPlan::new(request(&mutations), &locks(&[]), Timestamp(100)).unwrap();
        assert_eq!(plan.for_update_ts, Timestamp::ZERO, "an optimistic transaction");
        assert_eq!(plan.min_commit_ts, Timestamp(101));
        let ops = planned(&plan);
        assert_eq!(ops["a"].0, Op::Put);
        assert_eq!(ops["b"].0, Op::Del);
        assert_eq!(ops["c"].0, Op::Insert);

        // One key that skips the write conflict check makes the whole transaction pessimistic, because TiKV
        // can skip that check only for pessimistic transactions.
        let mutations = [("a", Some("1"), Check::Unchanged), ("n", Some("1"), Check::None)];
        let plan = CommitPlan::new(request(&mutations), &locks(&[]), Timestamp(100)).unwrap();
        assert_eq!(plan.for_update_ts, Timestamp(100));
        let ops = planned(&plan);
        assert_eq!(ops["a"], (Op::Put, DoConstraintCheck));
        assert_eq!(ops["n"], (Op::Put, SkipPessimisticCheck));

        let held = locks(&[("l", false), ("a", true), ("c", false)]);
        let mutations = [
            ("a", Some("1"), Check::None),
            ("b", None, Check::None),
            ("c", Some("1"), Check::MustNotExist),
            ("d", Some("1"), Check::MustNotExist),
        ];
        let plan = CommitPlan::new(request(&mutations), &held, Timestamp(100)).unwrap();
        let ops = planned(&plan);
        assert_eq!(ops["a"], (Op::Put, DoPessimisticCheck));
        assert_eq!(ops["b"], (Op::Del, SkipPessimisticCheck));
        assert_eq!(
            ops["c"],
            (Op::Put, DoPessimisticCheck),
            "its absence was seen under the lock"
        );
        assert_eq!(ops["d"], (Op::Insert, DoConstraintCheck));
        assert_eq!(ops["l"], (Op::Lock, DoPessimisticCheck), "locked and not written");
        assert_eq!(plan.primary, "l");
        let exists = CommitPlan::new(
            request(&[("a", Some("1"), Check::MustNotExist)]),
            &held,
            Timestamp(100),
        );
        assert!(matches!(exists, Err(Error::KeyExists { .. })));
    }

    #[test]
    fn preconditions_and_locks_alone_produce_no_writes() {
        let mut request = request(&[("gone", None, Check::MustNotExist)]);
        request.preconditions.push(Precondition {
            key: "owner".into(),
            value: Some("me".into()),
        });
        let plan = CommitPlan::new(request, &locks(&[]), Timestamp(100)).unwrap();
        assert!(plan.writes.is_empty());
        assert_eq!(plan.required.len(), 2);
        assert!(plan.required[1].not_inserted && plan.required[1].value.is_none());
        // A transaction that only holds locks has no writes.
        let plan = CommitPlan::new(CommitRequest::default(), &locks(&[("l", true)]), Timestamp(100)).unwrap();
        assert!(plan.writes.is_empty());
    }

    #[test]
    fn preconditions_on_written_keys_become_prewrite_checks() {
        let guard = |key: &'static str| Precondition {
            key: key.into(),
            value: None,
        };
        let mut own = request(&[("a", Some("1"), Check::None), ("b", Some("1"), Check::None)]);
        own.preconditions.push(guard("b"));
        let plan = CommitPlan::new(own.clone(), &locks(&[]), Timestamp(100)).unwrap();
        let quick = plan.with_required_as_checks().unwrap();
        assert!(quick.required.is_empty());
        assert_eq!(planned(&quick)["a"].1, PessimisticAction::SkipPessimisticCheck);
        assert_eq!(planned(&quick)["b"].1, PessimisticAction::DoConstraintCheck);
        assert_eq!(quick.primary, "b");
        own.preconditions.push(guard("owner"));
        let plan = CommitPlan::new(own, &locks(&[]), Timestamp(100)).unwrap();
        assert!(plan.with_required_as_checks().is_none());
    }

    #[test]
    fn oversized_requests_and_duplicate_keys_are_rejected() {
        let twice = request(&[("a", None, Check::None), ("a", None, Check::None)]);
        assert!(matches!(check(&twice, 1 << 20), Err(Error::Bug(_))));
        let large = request(&[("a", Some("0123456789"), Check::None)]);
        assert!(matches!(
            check(&large, 70),
            Err(Error::TooLarge {
                what: "transaction",
                ..
            })
        ));
        check(&large, 80).unwrap();
        let mut huge = large.clone();
        huge.mutations[0].value = Some(vec![0; MAX_ENTRY_BYTES].into());
        assert!(matches!(
            check(&huge, 1 << 30),
            Err(Error::TooLarge { what: "value", .. })
        ));
        huge.mutations[0].key = vec![1; MAX_KEY_BYTES + 1].into();
        assert!(matches!(
            check(&huge, 1 << 30),
            Err(Error::TooLarge { what: "key", .. })
        ));
    }
}
