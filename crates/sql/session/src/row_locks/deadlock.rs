//! Builds the report of a deadlock whose victim is on this node, and formats it in InnoDB's layout.
//!
//! Tools such as pt-deadlock-logger parse that layout, so fields without a counterpart here are present too.
//! The "space id" is the table's ID, the "page no" is the index's ID, and the "heap no" numbers the keys in
//! the report, because tools match a waiter with a holder by these three. The other such fields are zero.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_catalog::{OpenTransaction, SchemaView};
use ilmenite_error::KeyLocation;
use ilmenite_store::{LockKind, LockWait, Timestamp};
use jiff::tz::TimeZone;

use super::RowLocks;
use super::listing::{Extent, RowLock};
use super::lock_data::shortened;
use super::names::LockedIndex;
use super::record::{LockRecord, kinds_conflict};
use crate::status::Counter;

/// The maximum length of a statement in the report, as in InnoDB.
const STATEMENT_BYTES_MAX: usize = 3000;
/// InnoDB reserves the lower heap numbers for the infimum and the supremum.
const FIRST_HEAP_NUMBER: usize = 2;

pub(super) struct DeadlockReport {
    detected_ms: u64,
    /// Each transaction waits for the next one. The last is the victim, and waits for the first.
    transactions: Vec<ReportedTransaction>,
}

struct ReportedTransaction {
    id: u64,
    /// The lines about the transaction, its connection and its statement.
    description: String,
    held: Option<ReportedLock>,
    awaited: Option<ReportedLock>,
}

struct ReportedLock {
    lock: RowLock,
    index: Option<LockedIndex>,
    heap_number: usize,
}

/// The known state of a transaction in the cycle.
struct Participant {
    start_ts: Timestamp,
    /// The record, unless the transaction is on another node or belongs to no session.
    record: Option<LockRecord>,
    granted: Vec<RowLock>,
    awaited: Option<RowLock>,
}

impl Participant {
    /// Collects the state of a transaction that waits for `key`. The key is empty if the store does not
    /// report it, and is not a table's key if the wait is for a large transaction's staged writes.
    fn new(start_ts: Timestamp, key: &[u8], mut record: Option<LockRecord>) -> Self {
        let granted = record.as_mut().map(LockRecord::granted).unwrap_or_default();
        let requested = || record.iter().flat_map(LockRecord::requested);
        let awaited = if KeyLocation::of(key).is_some() {
            // The victim's failure may already have let the request succeed.
            let mut known = requested().chain(granted.iter().rev().map(|lock| (&lock.key, lock.kind)));
            let kind = known.find(|(other, _)| *other == key).map(|(_, kind)| kind);
            Some(RowLock::on_key(0, key, kind.unwrap_or_default()))
        } else {
            requested()
                .next()
                .map(|(key, kind)| RowLock::on_key(0, key, kind))
        };
        let awaited = awaited.map(|lock| RowLock {
            waited: Some(Duration::ZERO),
            ..lock
        });
        Participant {
            start_ts,
            record,
            granted,
            awaited,
        }
    }

    /// Returns the lock or the queued request with which this transaction blocks `request`.
    fn blocker_of(&self, request: &RowLock) -> RowLock {
        let known = self.granted.iter().chain(&self.awaited);
        let blocking =
            known.filter(|lock| lock.covers(&request.key) && kinds_conflict(lock.kind, request.kind));
        blocking
            .min_by_key(|lock| lock.is_summary())
            .cloned()
            .unwrap_or_else(|| {
                // A waiting request holds the keys before the one that it waits for.
                let mut requested = self.record.iter().flat_map(LockRecord::requested);
                let found = requested.find(|(key, _)| **key == request.key);
                RowLock::on_key(
                    0,
                    &request.key,
                    found.map_or(LockKind::Exclusive, |(_, kind)| kind),
                )
            })
    }
}

impl RowLocks {
    /// Counts and reports a deadlock. The victim's failed request must still be in its record.
    #[cold]
    pub(super) fn record_deadlock(
        &self,
        victim: Timestamp,
        key: &[u8],
        holder: Timestamp,
        cycle: &[LockWait],
    ) {
        let mut waits: Vec<_> = cycle
            .iter()
            .skip(1)
            .map(|wait| (wait.waiter, &wait.key[..]))
            .collect();
        if waits.is_empty() {
            waits.push((holder, &[]));
        }
        waits.push((victim, key));
        let mut records = self.copy_records(|record| waits.iter().any(|(txn, _)| *txn == record.start_ts));
        let own = records.iter().find(|record| record.start_ts == victim);
        let session = own.and_then(|record| self.registry.get(record.connection_id));
        let counters = session
            .as_ref()
            .map_or(&self.registry.counters, |session| &session.counters);
        counters.increment(Counter::Innodb_deadlocks);

        let participants = waits.into_iter().map(|(txn, key)| {
            let position = records.iter().position(|record| record.start_ts == txn);
            Participant::new(txn, key, position.map(|at| records.swap_remove(at)))
        });
        let report = self.report(&participants.collect::<Vec<_>>());
        if self.globals.flag("innodb_print_all_deadlocks") {
            tracing::warn!(report = report.text(&|_| true), "deadlock detected");
        }
        *self.latest_deadlock.lock() = Some(Arc::new(report));
    }

    /// Returns the report of the latest deadlock, with key values only for the indexes that `shows_keys` accepts.
    pub fn latest_deadlock(&self, shows_keys: &dyn Fn(&LockedIndex) -> bool) -> Option<String> {
        let report = self.latest_deadlock.lock().clone()?;
        Some(report.text(shows_keys))
    }

    fn report(&self, cycle: &[Participant]) -> DeadlockReport {
        let (view, all_open) = (self.catalog.view(), self.catalog.open_transactions());
        let keys: Vec<&Bytes> = cycle
            .iter()
            .flat_map(|txn| &txn.awaited)
            .map(|lock| &lock.key)
            .collect();
        let reported = |lock: RowLock, request: &RowLock| {
            let position = keys.iter().position(|key| **key == request.key);
            ReportedLock::new(&view, lock, FIRST_HEAP_NUMBER + position.unwrap_or(0))
        };
        let waiters = cycle.last().into_iter().chain(cycle);
        let transactions = cycle.iter().zip(waiters).map(|(txn, waiter)| {
            let connection_id = txn.record.as_ref().map(|record| record.connection_id);
            let open = all_open
                .iter()
                .find(|open| Some(open.connection_id) == connection_id);
            let id = open.map_or(txn.start_ts.0, |open| open.id);
            ReportedTransaction {
                id,
                description: self.describe(id, txn, open),
                held: waiter
                    .awaited
                    .as_ref()
                    .map(|request| reported(txn.blocker_of(request), request)),
                awaited: txn
                    .awaited
                    .as_ref()
                    .map(|request| reported(request.clone(), request)),
            }
        });
        DeadlockReport {
            detected_ms: ilmenite_base::clock::wall_ms(),
            transactions: transactions.collect(),
        }
    }

    fn describe(&self, id: u64, txn: &Participant, open: Option<&OpenTransaction>) -> String {
        let (seconds, tables) = open.map_or((0, 0), |open| (open.age.as_secs(), open.tables.len()));
        let locks = 1 + txn
            .granted
            .iter()
            .filter(|lock| lock.kind != LockKind::BlindWrite)
            .count();
        let (thread, statement) = match &txn.record {
            Some(record) => (
                record.connection_id,
                record.statement.as_deref().unwrap_or("/* ended */"),
            ),
            None => (
                0,
                "/* unknown: the transaction is not in a session of this node */",
            ),
        };
        let client = self
            .registry
            .get(thread)
            .map(|session| format!(" {} {}", session.host, session.user));
        format!(
            "TRANSACTION {id}, ACTIVE {seconds} sec\n\
             mysql tables in use {tables}, locked {tables}\n\
             LOCK WAIT {locks} lock struct(s), heap size 0, {locks} row lock(s)\n\
             MySQL thread id {thread}, OS thread handle 0, query id 0{}\n{}\n",
            client.unwrap_or_default(),
            shortened(statement, STATEMENT_BYTES_MAX)
        )
    }
}

impl DeadlockReport {
    fn text(&self, shows_keys: &dyn Fn(&LockedIndex) -> bool) -> String {
        let detected = jiff::Timestamp::from_millisecond(self.detected_ms as i64).unwrap_or_default();
        let mut text = format!(
            "{} 0\n",
            detected.to_zoned_datetime(TimeZone::system()).strftime("%F %T")
        );
        for (number, txn) in (1..).zip(&self.transactions) {
            text += &format!("*** ({number}) TRANSACTION:\n{}\n", txn.description);
            for (title, lock) in [
                ("HOLDS THE LOCK(S)", &txn.held),
                ("WAITING FOR THIS LOCK TO BE GRANTED", &txn.awaited),
            ] {
                if let Some(lock) = lock {
                    text += &format!("*** ({number}) {title}:\n{}\n", lock.text(txn.id, shows_keys));
                }
            }
        }
        text + &format!("*** WE ROLL BACK TRANSACTION ({})\n", self.transactions.len())
    }
}

impl ReportedLock {
    fn new(view: &SchemaView, lock: RowLock, heap_number: usize) -> Self {
        let index = KeyLocation::of(&lock.key).and_then(|at| LockedIndex::in_catalog(view, at));
        ReportedLock {
            lock,
            index,
            heap_number,
        }
    }

    fn text(&self, txn_id: u64, shows_keys: &dyn Fn(&LockedIndex) -> bool) -> String {
        let (lock, index) = (&self.lock, self.index.as_ref());
        let (space, page) =
            KeyLocation::of(&lock.key).map_or((0, 0), |at| (at.physical_id, at.index_id.unwrap_or(0)));
        let names = index.map_or_else(|| "index ? of table `?`.`?`".into(), LockedIndex::to_string);
        // InnoDB writes the underscore only for exclusive locks.
        let mode = if lock.kind.is_shared() {
            "lock mode S"
        } else {
            "lock_mode X"
        };
        let extent = match lock.extent {
            Extent::Key | Extent::KeySummary { .. } => " locks rec but not gap",
            Extent::MissingKey => " locks gap before rec",
            Extent::Range { .. } => "",
        };
        let waiting = if lock.waited.is_some() { " waiting" } else { "" };
        let data = index
            .filter(|index| shows_keys(index))
            .map(|index| format!(" LOCK_DATA: {}", lock.data(index)));
        format!(
            "RECORD LOCKS space id {space} page no {page} n bits 0 {names} trx id {txn_id} \
             {mode}{extent}{waiting}\nRecord lock, heap no {}{}\n",
            self.heap_number,
            data.unwrap_or_default()
        )
    }
}
