//! Decides which of a transaction's reads must still be valid when it commits.
//!
//! **SERIALIZABLE** validates every read; see `validation`.
//!
//! **REPEATABLE READ** uses the same validation in place of InnoDB's gap locks, which TiKV cannot provide.
//! InnoDB makes a writer W wait if it changes a range that a transaction T has read for writing or locking.
//! Here W commits first. That is usually harmless, because the result is the same as if W had waited for T. A
//! consumer of a queue, for example, must not fail whenever a producer adds a row. T therefore fails only if
//! there is a sign that it cannot be ordered before W:
//!
//! 1. T inserts a row into a range that it has searched or locked, and W has added a matching row there too.
//!    Both may have checked for the other's row.
//! 2. T has relied on the absence of rows (`ReadRole::Summary`), and W has added one.
//! 3. T overwrites a row version that W wrote, and W also changed the result of a *guard*, which is one of
//!    T's locking or source reads. T then comes both before and after W.
//!
//! The first two are validated at the commit timestamp. The third is checked earlier, because T holds the
//! locks on the rows that it overwrites, so W has already committed. The executor avoids the most common case
//! of the third kind by leaving W's new rows out of T's later statements (see `Transaction::guard_ts`).

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use ilmenite_base::off_the_runtime;

use super::{Transaction, TxnMode};
use crate::read_log::{LoggedRead, ReadLog, ReadRole};
use crate::spill::Write;
use crate::validation::{RangeRead, changed_keys};
use crate::{Check, Error, KeyRange, Result, Timestamp};

/// The maximum number of changed keys whose writers are looked up. If more keys have changed, the check of
/// overwritten rows assumes that they have a writer in common with the other side.
const MAX_TRACED_KEYS: usize = 256;

#[derive(Default)]
pub(super) struct ReadTracking {
    /// The log, which is created by the first statement that needs it.
    pub log: Option<ReadLog>,
    serializable: bool,
    pub guards: Option<Guards>,
    /// Whether the current statement is an INSERT.
    pub inserting: bool,
}

/// A summary of the transaction's guards.
#[derive(Clone, Copy)]
pub(super) struct Guards {
    first_ts: Timestamp,
    last_ts: Timestamp,
    /// The savepoint epoch and the number of locked keys at the end of the first guard's statement. No other
    /// transaction can have changed the keys that were written or locked by then.
    epoch: u64,
    locked: usize,
    is_row: fn(&[u8]) -> bool,
}

fn is_guard(logged: &LoggedRead) -> bool {
    matches!(
        logged.role,
        ReadRole::Summary | ReadRole::Locking | ReadRole::Source
    )
}

impl Transaction {
    /// Makes the transaction SERIALIZABLE. The caller must record its reads in `read_log`, except those made
    /// with `get`, `batch_get` or under a lock.
    pub fn set_serializable(&mut self) {
        self.reads.serializable = true;
        self.reads.log.get_or_insert_default();
    }

    /// Returns the log for the transaction's reads if the transaction is SERIALIZABLE.
    pub fn serializable_reads(&self) -> Option<&ReadLog> {
        self.reads.log.as_ref().filter(|_| self.reads.serializable)
    }

    pub fn read_log(&mut self) -> ReadLog {
        self.reads.log.get_or_insert_default().clone()
    }

    /// Starts an attempt of a statement that writes or locks. `inserts` is whether it is an INSERT.
    pub fn begin_attempt(&mut self, inserts: bool) {
        self.reads.inserting = inserts;
        if let Some(log) = &self.reads.log {
            log.0.lock().keep_current();
        }
    }

    /// Forgets the reads of an attempt whose result nobody has seen.
    pub fn discard_attempt_reads(&mut self) {
        if let Some(log) = &self.reads.log {
            log.0.lock().current = Default::default();
        }
    }

    /// Activates the guards of an attempt that read at `ts`. `is_row` distinguishes rows from index entries.
    pub fn end_attempt(&mut self, ts: Timestamp, is_row: fn(&[u8]) -> bool) {
        self.reads.inserting = false;
        let has_guard = |log: &ReadLog| log.0.lock().current.reads.iter().any(is_guard);
        if self.mode == TxnMode::Pessimistic && self.reads.log.as_ref().is_some_and(has_guard) {
            let first = Guards {
                first_ts: ts,
                last_ts: ts,
                epoch: self.epoch,
                locked: self.large.locked.get_mut().len(),
                is_row,
            };
            self.reads.guards.get_or_insert(first).last_ts = ts;
        }
    }

    /// Returns whether a read of `key` at `ts` is answered from the transaction's own write or lock, so that
    /// no other transaction can invalidate the read.
    pub fn owns(&self, key: &[u8], ts: Timestamp) -> bool {
        // If a spill file cannot be read, the read itself fails.
        matches!(self.written(key), Ok(Some(_))) || self.locked_value(key, ts).is_some()
    }

    /// Records point reads of a SERIALIZABLE transaction at its start timestamp.
    pub(super) fn record_keys<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        if let Some(log) = self.serializable_reads() {
            let recorder = log.recorder(ReadRole::Strict, self.start_ts, None);
            recorder.record_keys(keys.filter(|key| !self.owns(key, self.start_ts)));
        }
    }

    /// Returns the latest timestamp at which the transaction may have seen the rows in `ranges`, if an
    /// earlier statement has a guard there. InnoDB would not have let other transactions insert a guarded row
    /// since.
    pub fn guard_ts(&self, ranges: impl FnOnce() -> Vec<KeyRange>) -> Option<Timestamp> {
        let last_ts = self.reads.guards.as_ref()?.last_ts;
        let ranges = ranges();
        let is_guarded = self.any_guard(|read| ranges.iter().any(|range| range.contains(&read.range.start)));
        is_guarded.then(|| last_ts.max(self.snapshot_ts().unwrap_or_default()))
    }

    /// Returns whether a guard of an earlier statement would have read this row or index entry.
    pub fn is_guarded(&self, key: &[u8], value: &[u8]) -> bool {
        self.any_guard(|read| read.range.contains(key) && read.selects(key, value))
    }

    fn any_guard(&self, wanted: impl Fn(&RangeRead) -> bool) -> bool {
        self.reads.log.as_ref().is_some_and(|log| {
            let lists = log.0.lock();
            let mut reads = lists.earlier.reads.iter();
            reads.any(|logged| is_guard(logged) && wanted(&logged.read))
        })
    }

    /// Returns whether the transaction can end with a rollback instead of a commit, because it has neither
    /// writes to apply nor reads to validate.
    pub fn has_nothing_to_commit(&self) -> bool {
        let is_one_snapshot = |log: &ReadLog| {
            let lists = log.0.lock();
            let mut reads = lists.earlier.reads.iter().chain(&lists.current.reads);
            let has_locks = !self.large.locked.lock().is_empty();
            let first = reads.next().map(|logged| logged.read.ts);
            first.is_none_or(|ts| !has_locks && reads.all(|logged| logged.read.ts == ts))
                && !lists.earlier.overflowed
        };
        self.is_read_only() && self.serializable_reads().is_none_or(is_one_snapshot)
    }

    /// Removes and returns the reads that the store must validate at the commit timestamp.
    pub(super) fn take_reads_to_validate(&mut self) -> Result<Vec<RangeRead>> {
        let Some(log) = self.reads.log.take() else {
            return Ok(Vec::new());
        };
        let reads = log.0.lock().take()?;
        match self.spill.runs.is_empty() {
            true => self.select_reads_to_validate(reads),
            false => off_the_runtime(|| self.select_reads_to_validate(reads)),
        }
    }

    fn select_reads_to_validate(&self, reads: Vec<LoggedRead>) -> Result<Vec<RangeRead>> {
        let mut selected = Vec::new();
        for LoggedRead { role, read } in reads {
            let needs_validation = match role {
                ReadRole::Strict => !self.is_checked_by_write(&read),
                ReadRole::Summary => true,
                ReadRole::Locking | ReadRole::Search => self.inserts_into(&read)?,
                ReadRole::Source => false,
            };
            if needs_validation {
                let only_phantoms = role != ReadRole::Strict;
                selected.push(RangeRead {
                    only_phantoms,
                    ..read
                });
            }
        }
        Ok(selected)
    }

    /// Returns whether the read is of a single key whose write already fails if the key has changed. Omitting
    /// such reads lets most autocommit statements commit in one phase on TiKV.
    fn is_checked_by_write(&self, read: &RangeRead) -> bool {
        let write = self.writes.get(&read.range.start);
        self.mode == TxnMode::Optimistic
            && read.range.is_point()
            && read.ts == self.start_ts
            && write.is_some_and(|write| write.check != Check::None)
    }

    /// Returns whether the transaction has inserted a row that the read would select.
    fn inserts_into(&self, read: &RangeRead) -> Result<bool> {
        let selects = |key: &Bytes, write: &Write| {
            let value = write.value.as_ref();
            value.is_some_and(|value| read.selects(key, value))
        };
        let from = (Bound::Included(&read.range.start), Bound::Unbounded);
        let writes = self.writes.range::<Bytes, _>(from);
        let mut writes = writes.take_while(|(key, _)| read.range.contains(key));
        if writes.any(|(key, write)| write.inserted && selects(key, write)) {
            return Ok(true);
        }
        for spilled in self.spill.runs.scan(&read.range, false)? {
            let (key, write) = spilled?;
            if write.inserted && selects(&key, self.writes.get(&key).unwrap_or(&write)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Checks the buffered writes against the guards for the last time. No writes may follow.
    pub(super) async fn end_guards(&mut self) -> Result<()> {
        self.check_guards().await?;
        self.reads.guards = None;
        Ok(())
    }

    /// Fails with `SerializationFailure` if a buffered write overwrites the work of a transaction that also
    /// changed the result of a guard. It must be called before writes leave the buffer.
    pub(super) async fn check_guards(&self) -> Result<()> {
        match self.reads.guards {
            Some(_) => self.check_overwritten_rows().await,
            None => Ok(()),
        }
    }

    fn check_overwritten_rows(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let written = self.rows_written_after_guards();
            if written.is_empty() {
                return Ok(());
            }
            let (store, enough) = (&*self.store, MAX_TRACED_KEYS + 1);
            let now = store.timestamp().await?;
            let overwritten = changed_keys(store, &written, now, enough).await?;
            if overwritten.is_empty() {
                return Ok(());
            }
            let changed = changed_keys(store, &self.guard_reads(), now, enough).await?;
            let Some(key) = changed.first().map(|(key, _)| key.to_vec()) else {
                return Ok(());
            };
            if overwritten.len().max(changed.len()) <= MAX_TRACED_KEYS {
                let writers = self.writers(&overwritten).await?;
                if writers.is_disjoint(&self.writers(&changed).await?) {
                    return Ok(());
                }
            }
            Err(Error::SerializationFailure { key })
        })
    }

    /// Returns the buffered rows that another transaction may have changed since the first guard, as reads at
    /// that guard's timestamp.
    fn rows_written_after_guards(&self) -> Vec<RangeRead> {
        let Some(guards) = &self.reads.guards else {
            return Vec::new();
        };
        let locked = self.large.locked.lock();
        let locked: BTreeSet<&[u8]> = locked.iter().take(guards.locked).map(|(key, _)| key).collect();
        let mut reads = Vec::new();
        for (key, write) in &self.writes {
            if write.epoch > guards.epoch && (guards.is_row)(key) && !locked.contains(&key[..]) {
                reads.push(RangeRead {
                    range: KeyRange::point(&key[..]),
                    ts: guards.first_ts,
                    predicate: None,
                    only_phantoms: false,
                });
            }
        }
        reads
    }

    fn guard_reads(&self) -> Vec<RangeRead> {
        let Some(log) = &self.reads.log else {
            return Vec::new();
        };
        let lists = log.0.lock();
        let reads = lists.earlier.reads.iter().filter(|logged| is_guard(logged));
        reads.map(|logged| logged.read.clone()).collect()
    }

    /// Returns the commit timestamps of the transactions that wrote each key after its given timestamp.
    async fn writers(&self, keys: &[(Bytes, Timestamp)]) -> Result<BTreeSet<Timestamp>> {
        let mut lookups = Vec::with_capacity(keys.len());
        for (key, ts) in keys {
            lookups.push(self.store.versions(key, ts.next()));
        }
        let versions = try_join_all(lookups).await?;
        Ok(versions.into_iter().flatten().map(|(ts, _)| ts).collect())
    }
}
