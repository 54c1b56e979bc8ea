//! Takes the row locks of locking reads, and keeps a transaction from changing rows that its earlier reads
//! should have kept out of their ranges.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_codec::table_range;
use ilmenite_error::{Error, Result};
use ilmenite_plan::traversal::visit;
use ilmenite_plan::{
    LockMode, LockWait, Node, NodeKind, PlannedStatement, PlannedStatementKind, TargetTable,
};
use ilmenite_store::{KeyRange, Timestamp, Transaction, TxnMode};
use ilmenite_table::index_entries;
use ilmenite_types::Datum;
use parking_lot::Mutex;

use crate::env::StatementEnv;
use crate::result::Row;

/// The parameters for locking the rows of one locking read.
#[derive(Clone, Copy)]
pub(crate) struct RowLocker {
    pub shared: bool,
    pub wait: Duration,
    pub for_update_ts: Timestamp,
}

impl RowLocker {
    pub(crate) fn new(mode: LockMode, env: &StatementEnv<'_>, for_update_ts: Timestamp) -> Self {
        RowLocker {
            shared: !mode.is_for_update && env.store.has_shared_locks(),
            wait: match mode.wait {
                LockWait::Wait => env.settings.lock_wait_timeout,
                LockWait::Nowait | LockWait::SkipLocked => Duration::ZERO,
            },
            for_update_ts,
        }
    }

    pub(crate) async fn lock(self, keys: Vec<Bytes>, txn: &mut Transaction) -> ilmenite_store::Result<()> {
        if keys.is_empty() {
            return Ok(());
        }
        match self.shared {
            true => txn.lock_shared(keys, self.for_update_ts, self.wait).await?,
            false => txn.lock(keys, self.for_update_ts, self.wait).await?,
        };
        Ok(())
    }
}

/// Iterates over all locking clauses of a statement.
pub(crate) fn lock_modes(planned: &PlannedStatement) -> impl Iterator<Item = LockMode> + '_ {
    let own = match &planned.kind {
        PlannedStatementKind::Query { plan, .. } => plan.lock,
        _ => None,
    };
    let nested = planned
        .subqueries()
        .iter()
        .filter_map(|subquery| subquery.plan.lock);
    nested.chain(own).chain(planned.correlated_lock)
}

/// The rows that a statement's correlated or implicitly locking subqueries have read. They are locked when the
/// statement has run. If one of them has changed by then, the statement is retried.
pub(crate) struct CorrelatedLocks {
    locker: RowLocker,
    is_implicit: bool,
    keys: Mutex<(BTreeSet<Bytes>, ilmenite_base::memory::MemoryReservation)>,
}

impl CorrelatedLocks {
    /// The memory overhead of one key in bytes, excluding the key itself.
    const KEY_BYTES: usize = 64;

    pub(crate) fn of(
        planned: &PlannedStatement,
        env: &StatementEnv<'_>,
        for_update_ts: Timestamp,
    ) -> Result<Option<Self>> {
        let Some(mode) = planned.correlated_lock else {
            return Ok(None);
        };
        if lock_modes(planned).any(|mode| mode.wait == LockWait::SkipLocked) {
            // Implicit locks would wait for the rows that the statement has skipped.
            if mode.is_implicit {
                return Ok(None);
            }
            return Err(Error::not_supported_yet(
                "SKIP LOCKED in a statement with a locking clause in a correlated subquery or recursive CTE",
            ));
        }
        Ok(Some(CorrelatedLocks {
            locker: RowLocker::new(mode, env, for_update_ts),
            is_implicit: mode.is_implicit,
            keys: Mutex::new((BTreeSet::new(), env.statement.memory.holder())),
        }))
    }

    pub(crate) fn add(&self, key: &[u8]) -> Result<()> {
        let (keys, memory) = &mut *self.keys.lock();
        if !keys.contains(key) {
            memory.grow((key.len() + Self::KEY_BYTES) as u64)?;
            keys.insert(Bytes::copy_from_slice(key));
        }
        Ok(())
    }

    /// Returns whether the locks are those of a program's expression, and its subqueries found no rows.
    pub(crate) fn implicit_read_found_none(&self) -> bool {
        self.is_implicit && self.keys.lock().0.is_empty()
    }

    pub(crate) async fn lock(&self, txn: &mut Transaction) -> Result<()> {
        let keys = std::mem::take(&mut self.keys.lock().0);
        if txn.mode() == TxnMode::Pessimistic {
            self.locker.lock(keys.into_iter().collect(), txn).await?;
        }
        Ok(())
    }
}

/// Removes phantoms from the rows that an UPDATE or DELETE has found.
///
/// A phantom is a row that another transaction inserted after an earlier statement had copied or locked the
/// rows of its range. InnoDB's gap locks would have delayed that insert until the commit, so the statement
/// would not have found the row. Without this, `INSERT INTO archive SELECT * FROM t; DELETE FROM t` could not
/// commit while rows are being added to `t`.
pub(crate) struct PhantomFilter<'p> {
    target: &'p TargetTable,
    /// The timestamp of the transaction's last look at the table.
    ts: Timestamp,
}

impl<'p> PhantomFilter<'p> {
    /// Returns the filter for a statement that finds its rows with `rows`, if it needs one.
    pub(crate) fn of(targets: &'p [TargetTable], rows: &Node, txn: &Transaction) -> Option<Self> {
        let [target] = targets else {
            return None;
        };
        let ranges = || {
            let table = &target.table.info;
            let ids = table.physical_ids().chain([table.id]);
            let bounds = ids.map(table_range);
            bounds.map(|(start, end)| KeyRange::new(start, end)).collect()
        };
        let ts = txn.guard_ts(ranges)?;
        // A statement that names its rows by key knows of them, so they must not be skipped silently. The
        // commit fails instead.
        let mut names_rows = false;
        visit(rows, &mut |node| {
            if let NodeKind::Table(scan) = &node.kind {
                names_rows |= scan.raw_slot.is_some() && scan.path.is_point();
            }
        });
        (!names_rows).then_some(PhantomFilter { target, ts })
    }

    pub(crate) async fn apply(&self, rows: &mut Vec<Row>, txn: &Transaction) -> Result<()> {
        const BATCH_ROWS: usize = 1024;
        let mut is_phantom = Vec::with_capacity(rows.len());
        for rows in rows.chunks(BATCH_ROWS) {
            let stored: Vec<Option<(&Bytes, &Bytes)>> = rows.iter().map(|row| self.stored(row)).collect();
            let keys: Vec<Bytes> = stored.iter().flatten().map(|(key, _)| (*key).clone()).collect();
            let mut earlier = txn.batch_get_at(&keys, self.ts).await?.into_iter();
            for row in stored {
                is_phantom.push(match row {
                    Some((key, value)) => earlier.next() == Some(None) && self.is_guarded(key, value, txn)?,
                    None => false,
                });
            }
        }
        let mut is_phantom = is_phantom.into_iter();
        rows.retain(|_| is_phantom.next() == Some(false));
        Ok(())
    }

    /// Returns the key and value of the target table's row, unless an outer join found no match.
    fn stored<'r>(&self, row: &'r Row) -> Option<(&'r Bytes, &'r Bytes)> {
        match (&row[self.target.key_slot], &row[self.target.raw_slot]) {
            (Datum::Bytes(key), Datum::Bytes(value)) => Some((key, value)),
            _ => None,
        }
    }

    fn is_guarded(&self, key: &Bytes, value: &Bytes, txn: &Transaction) -> Result<bool> {
        if txn.is_guarded(key, value) {
            return Ok(true);
        }
        let entries = index_entries(&self.target.table.info, key, value, self.ts)?;
        Ok(entries.iter().any(|(key, value)| txn.is_guarded(key, value)))
    }
}
