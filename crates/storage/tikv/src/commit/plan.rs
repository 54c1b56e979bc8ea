//! Translates a commit request into TiKV's terms: mutation operations, pessimistic actions and the primary
//! key.

use std::collections::HashSet;

use ahash::RandomState;
use bytes::Bytes;
use ilmenite_proto::kvrpcpb::Op;
use ilmenite_proto::kvrpcpb::prewrite_request::PessimisticAction;
use ilmenite_store::{Check, CommitRequest, Error, LeaseEnd, Precondition, RangeRead, Result, Timestamp};

use crate::key::{check_key, check_mutation};
use crate::metrics::METRICS;
use crate::registry::Locks;

#[derive(Clone)]
pub(super) struct PlannedWrite {
    pub key: Bytes,
    pub op: Op,
    pub value: Bytes,
    pub action: PessimisticAction,
}

impl PlannedWrite {
    pub(super) fn bytes(&self) -> usize {
        self.key.len() + self.value.len() + 32
    }

    /// Returns whether TiKV rejects a prewrite of this key after the transaction was rolled back on it.
    fn is_checked(&self) -> bool {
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

#[derive(Clone)]
pub(super) struct CommitPlan {
    /// The writes in key order.
    pub writes: Vec<PlannedWrite>,
    /// The index of the primary key in `writes`.
    pub primary: usize,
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

/// Returns `preferred` if that write is checked, and otherwise the index of the first checked write. Returns
/// `preferred` if no write is checked.
fn checked_primary(writes: &[PlannedWrite], preferred: usize) -> usize {
    if writes.get(preferred).is_some_and(PlannedWrite::is_checked) {
        return preferred;
    }
    writes
        .iter()
        .position(PlannedWrite::is_checked)
        .unwrap_or(preferred)
}

impl CommitPlan {
    /// Builds the plan for a pipelined transaction that has flushed all of its writes, so that only its
    /// primary key remains to be committed.
    pub(super) fn of_flushed(primary: Bytes, request: CommitRequest) -> Self {
        CommitPlan {
            writes: vec![PlannedWrite {
                key: primary,
                op: Op::Lock,
                value: Bytes::new(),
                action: PessimisticAction::SkipPessimisticCheck,
            }],
            primary: 0,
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
        let mut pessimistic = !locks.keys.is_empty();
        let mut written: HashSet<Bytes, RandomState> = HashSet::default();
        for m in mutations {
            let held = locks.keys.get(&m.key);
            if held.is_some() {
                written.insert(m.key.clone());
            }
            let op = match (&m.value, m.check, held) {
                (_, Check::MustNotExist, Some(held)) if held.exists => {
                    METRICS.conflicts.with_label_values(&["key_exists"]).inc();
                    return Err(Error::KeyExists { key: m.key.to_vec() });
                }
                (None, Check::MustNotExist, None) => {
                    required.push(RequiredValue {
                        key: m.key,
                        value: None,
                        not_inserted: true,
                    });
                    continue;
                }
                (Some(_), Check::MustNotExist, None) => Op::Insert,
                (Some(_), ..) => Op::Put,
                (None, ..) => Op::Del,
            };
            let action = match (held, m.check) {
                (Some(_), _) => PessimisticAction::DoPessimisticCheck,
                (None, Check::None) => {
                    pessimistic = true;
                    PessimisticAction::SkipPessimisticCheck
                }
                (None, _) => PessimisticAction::DoConstraintCheck,
            };
            writes.push(PlannedWrite {
                key: m.key,
                op,
                value: m.value.unwrap_or_default(),
                action,
            });
        }
        if !writes.is_empty() {
            let only_locked = locks.keys.keys().filter(|key| !written.contains(*key));
            writes.extend(only_locked.map(|key| PlannedWrite {
                key: key.clone(),
                op: Op::Lock,
                value: Bytes::new(),
                action: PessimisticAction::DoPessimisticCheck,
            }));
        }
        writes.sort_by(|a, b| a.key.cmp(&b.key));
        let primary = match &locks.primary {
            // Keep the existing primary key, because the transaction's pessimistic locks point to it.
            Some(primary) => writes.iter().position(|w| w.key == primary),
            None => None,
        };
        Ok(CommitPlan {
            primary: checked_primary(&writes, primary.unwrap_or(0)),
            primary_first: false,
            writes,
            required,
            reads,
            for_update_ts: match pessimistic {
                true => now.max(locks.greatest_for_update_ts()),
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
            let at = writes.binary_search_by(|w| w.key.cmp(&required.key)).ok()?;
            if writes[at].action == PessimisticAction::SkipPessimisticCheck {
                writes[at].action = PessimisticAction::DoConstraintCheck;
            }
        }
        Some(CommitPlan {
            primary: checked_primary(&writes, self.primary),
            primary_first: false,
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
        self.writes[self.primary].is_checked()
    }

    /// Returns a plan that adds the write conflict check to the primary key, or `None` if that key is already
    /// checked. The primary key is prewritten first, so that a conflict on it leaves no lock behind.
    pub(super) fn with_primary_checked(&self) -> Option<CommitPlan> {
        if self.has_checked_primary() {
            return None;
        }
        let mut plan = self.clone();
        plan.writes[plan.primary].action = PessimisticAction::DoConstraintCheck;
        plan.primary_first = true;
        Some(plan)
    }

    /// Adds `key` as a checked primary key without a value. The key must be unique to the transaction, so
    /// that its check cannot conflict with another transaction.
    pub(super) fn with_dedicated_primary(mut self, key: Bytes) -> CommitPlan {
        self.primary = self.writes.partition_point(|w| w.key < key);
        let primary = PlannedWrite {
            key,
            op: Op::Lock,
            value: Bytes::new(),
            action: PessimisticAction::DoConstraintCheck,
        };
        self.writes.insert(self.primary, primary);
        self
    }

    /// Returns the latest permitted commit timestamp, taking lease renewals into account, because a commit
    /// can wait for locks for longer than one lease period.
    pub(super) fn max_commit_ts(&self) -> Option<Timestamp> {
        LeaseEnd::extend(self.lease.as_ref(), self.max_commit_ts)
    }

    pub(super) fn primary_key(&self) -> &Bytes {
        &self.writes[self.primary].key
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use ilmenite_store::Mutation;

    use super::*;
    use crate::key::{MAX_ENTRY_BYTES, MAX_KEY_BYTES};
    use crate::registry::HeldLock;

    fn locks(keys: &[(&'static str, bool)]) -> Locks {
        let mut locks = Locks::default();
        for (key, exists) in keys {
            let held = HeldLock {
                for_update_ts: Timestamp(50),
                exists: *exists,
                ghost: false,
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
        assert_eq!(plan.primary_key(), "l");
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
        assert_eq!(quick.primary_key(), "b");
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
