//! Takes the locks of a scan.
//!
//! A locking scan reads the latest committed rows instead of a snapshot. It locks every row and index entry
//! that it reads, and waits for the uncommitted ones in its range. Under READ COMMITTED it then releases the
//! rows that its filter rejects. At higher levels it keeps them, and also protects the gaps between them: by
//! range locks if the store has them, and otherwise by validation at the commit.
//!
//! `point` locks single keys, and `range` locks ranges. `scan::locked` turns the results into rows.

mod point;
mod range;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use ilmenite_codec::key::partition_prefix_len;
use ilmenite_error::Result;
use ilmenite_plan::{LockWait, Node, NodeKind, TableScan};
use ilmenite_store::{
    self as store, GapWait, KeyRange, LockKind, LockRequest, LockedKeys, Locker, RangeLockRequest, ReadRole,
    RowPredicate, Timestamp,
};

use crate::runtime::{ReadView, Runtime};
use crate::statement_locks::{StatementLocks, has_node};

pub(crate) use range::{Entry, EntryRules, LockingCursor, append_entries, record_size};

/// The number of keys that a statement locks one by one for reading, before it tries to lock their whole
/// table or index instead. This bounds the memory of a large join or index scan.
const ESCALATION_KEYS: usize = 200_000;

impl<'a> Runtime<'a> {
    /// Returns the view for a scan that takes no locks. As in InnoDB, the first such scan chooses the snapshot,
    /// so that it includes the transactions for which the statement has waited.
    pub(crate) fn snapshot(&self) -> ReadView<'a> {
        if let Some(ts) = self.env.batch_snapshot() {
            let (store, txn, shared) = (self.view.store, None, None);
            return ReadView {
                store,
                txn,
                shared,
                ts,
            };
        }
        let ts = self.locks.map_or(self.view.ts, |locks| {
            *locks.snapshot.get_or_init(|| locks.recent_ts())
        });
        ReadView { ts, ..self.view }
    }

    /// Returns the view for the full-text searches of `scan`. If the scan locks its rows, the matches must
    /// agree with the latest data and not with the transaction's snapshot.
    pub(crate) fn search_view(&self, scan: &TableScan) -> ReadView<'a> {
        match self.locks.filter(|locks| locks.rules.kind_of(scan).is_some()) {
            Some(locks) => ReadView {
                ts: *locks.searched_at.get_or_init(|| locks.recent_ts()),
                ..self.view
            },
            None => self.snapshot(),
        }
    }

    /// Returns how `scan` takes its locks, or `None` if it reads a snapshot.
    pub(crate) fn scan_lock<'r>(&'r self, scan: &'r TableScan) -> Option<ScanLock<'r>> {
        let statement = self.locks?;
        Some(ScanLock {
            kind: statement.rules.kind_of(scan)?,
            rt: self,
            statement,
            scan,
        })
    }

    /// Returns whether any scan of the plan below `node` takes locks.
    pub(crate) fn locks_within(&self, node: &Node) -> bool {
        let locks = |kind: &NodeKind| matches!(kind, NodeKind::Table(scan) if self.scan_lock(scan).is_some());
        self.locks.is_some() && has_node(node, locks)
    }
}

/// The lock operations of one scan.
#[derive(Clone, Copy)]
pub(crate) struct ScanLock<'r> {
    pub rt: &'r Runtime<'r>,
    pub statement: &'r StatementLocks,
    pub kind: LockKind,
    scan: &'r TableScan,
}

impl<'r> ScanLock<'r> {
    fn locker(&self) -> &'r Locker {
        &self.statement.locker
    }

    fn on_conflict(&self) -> LockWait {
        self.scan.lock.map_or(LockWait::Wait, |lock| lock.wait)
    }

    pub(crate) fn skips_locked(&self) -> bool {
        self.on_conflict() == LockWait::SkipLocked
    }

    /// Returns whether the rows that the scan's filter rejects stay locked. Under READ COMMITTED, that holds
    /// only for the row of a constant unique key, which MySQL reads while it plans a query or a join.
    pub(crate) fn keeps_rejected(&self) -> bool {
        let (rules, scan) = (self.statement.rules, self.scan);
        let is_constant = || {
            let mut slots = Vec::new();
            scan.bound_exprs()
                .iter()
                .for_each(|bound| bound.slots(&mut slots));
            slots.is_empty()
                && scan.path.is_point()
                && scan.path.bounds().iter().all(|bound| bound.points() == Some(1))
        };
        rules.is_repeatable || (!(rules.is_single_table_write && scan.raw_slot.is_some()) && is_constant())
    }

    pub(crate) fn search_view(&self) -> ReadView<'r> {
        self.rt.search_view(self.scan)
    }

    pub(crate) async fn unlock(&self, keys: &[Bytes]) -> Result<()> {
        Ok(self.locker().unlock(keys).await?)
    }

    /// Returns a view of the latest committed data.
    pub(crate) async fn latest(&self) -> Result<ReadView<'r>> {
        let ts = self.locker().advance_read_ts().await?;
        Ok(ReadView { ts, ..self.rt.view })
    }

    /// Locks all keys without waiting, and returns their values. Otherwise it locks nothing, and returns a key
    /// that is locked or has changed after `ts`. See `LockRequest::were_free`.
    pub(crate) async fn try_keys(
        &self,
        keys: &[Bytes],
        ts: Timestamp,
        were_free: bool,
    ) -> Result<std::result::Result<LockedKeys, Bytes>> {
        let mut kind = self.kind;
        if self.statement.holds_ranges && self.scan.raw_slot.is_none() && self.escalate(keys).await? {
            // A shared lock inside the transaction's own range takes no memory.
            kind = LockKind::Shared;
        }
        let request = LockRequest {
            for_update_ts: ts,
            skips_locked: self.skips_locked(),
            were_free,
            ..self.locker().request(keys.to_vec(), kind, Duration::ZERO)
        };
        match self.locker().lock(request).await {
            Err(store::Error::LockNotAvailable { key, .. } | store::Error::WriteConflict { key, .. }) => {
                Ok(Err(key.into()))
            }
            locked => Ok(Ok(self.with_own_writes(keys, locked?).await?)),
        }
    }

    /// Locks one key, waiting if the locking clause allows it. Returns `None` if SKIP LOCKED skips the key.
    async fn wait_for_key(&self, key: &Bytes) -> Result<Option<LockedKeys>> {
        if let Some(read_ahead) = self.statement.read_ahead.get() {
            Box::pin(read_ahead.write_rows()).await;
        }
        let wait = match self.on_conflict() {
            LockWait::Wait => self.rt.env.settings.lock_wait_timeout,
            LockWait::Nowait | LockWait::SkipLocked => Duration::ZERO,
        };
        match self
            .locker()
            .lock(self.locker().request(vec![key.clone()], self.kind, wait))
            .await
        {
            Err(store::Error::LockNotAvailable { .. }) if self.skips_locked() => Ok(None),
            locked => Ok(Some(
                self.with_own_writes(std::slice::from_ref(key), locked?).await?,
            )),
        }
    }

    /// Replaces the store's values by those that the statement's view has.
    async fn with_own_writes(&self, keys: &[Bytes], mut locked: LockedKeys) -> Result<LockedKeys> {
        match self.rt.view.inspect(|txn| txn.own_values(keys)).transpose()? {
            Some(own) => own.into_iter().for_each(|(at, value)| locked.values[at] = value),
            // A statement that writes while it reads must not see its own staged writes.
            None if self.locker().has_staged_writes() => {
                locked.values = Box::pin(async { self.latest().await?.batch_get(keys).await }).await?;
            }
            None => {}
        }
        Ok(locked)
    }

    /// Returns the first key that blocks a scan of `range`. If there is none, it locks the range, provided
    /// that the store and the isolation level have range locks.
    async fn try_range(&self, range: &KeyRange, next_keys: &[Bytes]) -> Result<Option<Bytes>> {
        let acquire = self.statement.holds_ranges;
        if self.skips_locked() && !acquire {
            return Ok(None);
        }
        let request = RangeLockRequest {
            start_ts: self.locker().start_ts(),
            range,
            reverse: self.scan.reverse,
            kind: self.kind,
            acquire,
            next_keys,
            gap_wait: self.gap_wait(),
        };
        Ok(self.locker().lock_range(&request).await?)
    }

    /// Returns the number of leading ranges that no uncommitted write blocks. The store must not have range locks.
    pub(crate) async fn count_unblocked(&self, ranges: &[KeyRange]) -> Result<usize> {
        let checks = Vec::from_iter(ranges.iter().map(|range| self.try_range(range, &[])));
        Ok(try_join_all(checks)
            .await?
            .iter()
            .take_while(|blocked| blocked.is_none())
            .count())
    }

    /// Returns whether the scan may read at the statement's timestamp while it checks for uncommitted writes, instead of
    /// afterwards. It can then miss an insert that commits in between, so the statement must be one that is validated
    /// and repeated, and that has only just begun.
    pub(crate) fn may_read_at_start(&self) -> bool {
        self.locker().is_autocommit()
            && self.statement.unlocked_ranges.is_some()
            && self.rt.env.statement.rows_read() == 0
    }

    /// Makes the commit check that no matching row has appeared in the ranges after `ts`, if the store has not locked
    /// them.
    ///
    /// A scan with SKIP LOCKED is not validated, so that a queue's consumer does not fail whenever a row is
    /// added. The table's later scans are validated from its timestamp instead, because they must not act on
    /// a row that a range lock would have kept out.
    pub(crate) fn validate_later(
        &self,
        ranges: impl IntoIterator<Item = KeyRange>,
        ts: Timestamp,
        predicate: impl FnOnce() -> Option<Arc<dyn RowPredicate>>,
    ) {
        let (Some(log), table) = (&self.statement.unlocked_ranges, self.scan.table.id) else {
            return;
        };
        if self.skips_locked() {
            return log.note_skipping_scan(table, ts);
        }
        let since = log.first_skipping_scan(table).unwrap_or(ts);
        log.recorder(ReadRole::Phantoms, since, predicate())
            .record_ranges(ranges);
    }

    /// Returns whether the scan locks the entries of its preview without reading them again. SKIP LOCKED may do so,
    /// because a row that has changed since then was locked at some time during the statement.
    fn trusts_preview(&self) -> bool {
        self.skips_locked() && !self.rt.env.store.has_range_locks()
    }

    fn gap_wait(&self) -> GapWait {
        let may_insert = self.statement.holds_ranges
            && self.kind == LockKind::Exclusive
            && self.on_conflict() == LockWait::Wait;
        if !may_insert || self.statement.has_requested_range.swap(true, Ordering::Relaxed) {
            GapWait::Never
        } else if self.scan.lock.is_some() && self.scan.path.is_point() {
            GapWait::Always
        } else {
            GapWait::AfterDeadlocks
        }
    }

    /// Counts keys that are about to be locked. Returns whether a lock on their whole table or index covers
    /// them, which it tries to take after `ESCALATION_KEYS`.
    async fn escalate(&self, keys: &[Bytes]) -> Result<bool> {
        let whole = {
            let mut state = self.statement.escalation.lock();
            state.locked_keys += keys.len();
            let key = keys.first().filter(|_| state.locked_keys > ESCALATION_KEYS);
            let Some(prefix) = key.and_then(|key| key.get(..partition_prefix_len(key)?)) else {
                return Ok(false);
            };
            let whole = (KeyRange::prefix(prefix), self.kind);
            if state.ranges.contains(&whole) {
                return Ok(keys.iter().all(|key| key.starts_with(prefix)));
            }
            whole
        };
        if self.try_range(&whole.0, &[]).await?.is_none() {
            self.statement.escalation.lock().ranges.push(whole);
        }
        Ok(false)
    }
}
