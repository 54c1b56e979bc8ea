//! Decides by InnoDB's rules which of a statement's scans take locks, and holds the state that they share.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use ilmenite_plan::traversal::visit;
use ilmenite_plan::{InsertSource, Node, NodeKind, PlannedStatement, PlannedStatementKind, TableScan};
use ilmenite_store::{KeyRange, LockKind, Locker, ReadLog, Timestamp, Transaction, TxnMode};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

/// The locking rules that follow from the kind of statement and the isolation level.
#[derive(Clone, Copy)]
pub(crate) struct LockRules {
    /// Whether the isolation level is above READ COMMITTED.
    pub is_repeatable: bool,
    /// Whether scans lock whole ranges, if the store can.
    pub locks_gaps: bool,
    /// Whether the scans that neither find rows to change nor have a locking clause take shared locks.
    locks_all_reads: bool,
    /// Whether the statement may have a scan that takes no locks.
    pub may_read_snapshot: bool,
    /// Whether the statement is an UPDATE that does not wait for a row whose committed version does not match.
    pub is_semi_consistent: bool,
    /// Whether the statement is an UPDATE or DELETE of one table.
    pub is_single_table_write: bool,
}

impl LockRules {
    pub(crate) const SERIALIZABLE: LockRules = LockRules {
        is_repeatable: true,
        locks_gaps: true,
        locks_all_reads: true,
        may_read_snapshot: false,
        is_semi_consistent: false,
        is_single_table_write: false,
    };

    pub(crate) fn of(planned: &PlannedStatement, txn: &Transaction, is_repeatable: bool) -> Self {
        if txn.is_serializable() {
            return LockRules::SERIALIZABLE;
        }
        let (mut is_single_table_write, mut is_semi_consistent) = (false, false);
        let locks_all_reads = is_repeatable && planned.writes()
            || match &planned.kind {
                PlannedStatementKind::Query { .. } => false,
                PlannedStatementKind::Insert(plan) => matches!(plan.source, InsertSource::Values(..)),
                PlannedStatementKind::Update(plan) => {
                    is_single_table_write = !plan.is_multi_table;
                    is_semi_consistent = is_single_table_write
                        && !plan.is_semi_join
                        && !has_node(&plan.rows, |kind| matches!(kind, NodeKind::Sort { .. }));
                    plan.is_multi_table
                }
                PlannedStatementKind::Delete(plan) => {
                    is_single_table_write = !has_node(&plan.rows, |kind| matches!(kind, NodeKind::Join(_)));
                    true
                }
            };
        LockRules {
            is_repeatable,
            locks_gaps: is_repeatable,
            locks_all_reads,
            may_read_snapshot: !locks_all_reads && !planned.reads_what_it_locks(),
            is_semi_consistent,
            is_single_table_write,
        }
    }

    /// Returns the rules for a batch that locks only the rows that it changes.
    pub(crate) fn for_backfill(self) -> Self {
        LockRules {
            locks_all_reads: false,
            may_read_snapshot: true,
            ..self
        }
    }

    pub(crate) fn kind_of(self, scan: &TableScan) -> Option<LockKind> {
        if scan.table.ends_with_transaction {
            None
        } else if scan.raw_slot.is_some() || scan.lock.is_some_and(|lock| lock.is_for_update) {
            Some(LockKind::Exclusive)
        } else {
            (self.locks_all_reads || scan.lock.is_some()).then_some(LockKind::Shared)
        }
    }
}

pub(crate) fn has_node(root: &Node, is_wanted: impl Fn(&NodeKind) -> bool) -> bool {
    let mut found = false;
    visit(root, &mut |node| found |= is_wanted(&node.kind));
    found
}

/// The state that the locking scans of one statement share.
pub(crate) struct StatementLocks {
    pub locker: Arc<Locker>,
    pub rules: LockRules,
    pub is_serializable: bool,
    /// A timestamp from the start of the statement.
    began: Timestamp,
    /// The snapshot of the scans that take no locks, once it is chosen.
    pub snapshot: OnceLock<Timestamp>,
    /// The timestamp at which the full-text searches of locking scans read, once it is chosen.
    pub searched_at: OnceLock<Timestamp>,
    pub holds_ranges: bool,
    /// The log for ranges that must be validated, because the store cannot lock them.
    pub unlocked_ranges: Option<ReadLog>,
    pub escalation: Mutex<Escalation>,
    /// Whether the statement has requested a range. Only its first request may wait for a gap, which bounds the delay.
    pub has_requested_range: AtomicBool,
    /// Set once a statement that writes has begun to read ahead.
    pub read_ahead: OnceLock<ReadAhead>,
}

/// Delays the lock waits of a statement's scans until it has written the rows that it has read ahead. The statement then
/// holds the same locks as in InnoDB while it waits, and it does not wait at all if one of those rows fails.
#[derive(Default)]
pub(crate) struct ReadAhead {
    has_unwritten_rows: watch::Sender<bool>,
    is_blocked: Notify,
}

impl ReadAhead {
    pub(crate) fn set_has_unwritten_rows(&self, has_any: bool) {
        self.has_unwritten_rows.send_replace(has_any);
    }

    /// Returns when a scan has asked for the rows to be written.
    pub(crate) async fn blocked(state: Option<&ReadAhead>) {
        match state {
            Some(state) => state.is_blocked.notified().await,
            None => std::future::pending().await,
        }
    }

    /// Asks for the rows to be written, and waits for that.
    pub(crate) async fn write_rows(&self) {
        let mut has_unwritten_rows = self.has_unwritten_rows.subscribe();
        while *has_unwritten_rows.borrow_and_update() {
            self.is_blocked.notify_one();
            // The sender is in `self`, so this cannot fail.
            drop(has_unwritten_rows.changed().await);
        }
    }
}

#[derive(Default)]
pub(crate) struct Escalation {
    pub locked_keys: usize,
    /// The tables and indexes that the statement has locked as a whole.
    pub ranges: Vec<(KeyRange, LockKind)>,
}

impl StatementLocks {
    pub(crate) fn recent_ts(&self) -> Timestamp {
        self.began.max(self.locker.read_ts())
    }

    /// Returns `None` if the transaction is optimistic.
    pub(crate) fn new(txn: &Transaction, rules: LockRules, began: Timestamp) -> Option<Self> {
        let holds_ranges = rules.locks_gaps && txn.store().has_range_locks();
        (txn.mode() == TxnMode::Pessimistic).then(|| StatementLocks {
            locker: txn.locker().clone(),
            rules,
            is_serializable: txn.is_serializable(),
            began,
            snapshot: OnceLock::new(),
            searched_at: OnceLock::new(),
            holds_ranges,
            unlocked_ranges: (rules.is_repeatable && !holds_ranges).then(|| txn.read_log().clone()),
            escalation: Mutex::default(),
            has_requested_range: AtomicBool::new(false),
            read_ahead: OnceLock::new(),
        })
    }
}
