//! Records the reads of an optimistic transaction, which validates them at its commit instead of locking them.
//! Each scan also supplies its filter and its columns, so that a change to other rows or columns does not fail
//! the transaction.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use ilmenite_codec::key::decode_record_handle;
use ilmenite_error::Result;
use ilmenite_expr::{EvalContext, Expr, StatementFacts};
use ilmenite_plan::{EvalRequirements, LockWait, TableScan};
use ilmenite_store::{ReadLog, ReadRecorder, ReadRole, RowPredicate, Timestamp, Transaction, TxnMode};
use ilmenite_table::is_record_key;
use ilmenite_types::Datum;

use crate::result::Row;
use crate::statement_locks::LockRules;

/// Creates the recorders for the scans of one statement.
#[derive(Clone)]
pub(crate) struct ReadTracker {
    log: ReadLog,
    ts: Timestamp,
    rules: LockRules,
    is_serializable: bool,
}

impl ReadTracker {
    /// Returns the tracker for a statement that reads at `ts`, if its transaction needs one.
    pub(crate) fn new(txn: &Transaction, rules: LockRules, ts: Timestamp) -> Option<ReadTracker> {
        (txn.mode() == TxnMode::Optimistic && rules.is_repeatable).then(|| ReadTracker {
            log: txn.read_log().clone(),
            ts,
            rules,
            is_serializable: txn.is_serializable(),
        })
    }

    fn role_of(&self, scan: &TableScan) -> Option<ReadRole> {
        self.rules.kind_of(scan)?;
        match scan.lock {
            Some(lock) if lock.wait == LockWait::SkipLocked => None,
            // A change to a row that the statement writes is a write conflict.
            _ if scan.raw_slot.is_some() && !self.is_serializable => Some(ReadRole::Phantoms),
            _ => Some(ReadRole::Strict),
        }
    }

    /// Returns the recorder for a scan, if a pessimistic transaction would lock its rows.
    pub(crate) fn of_scan(&self, scan: &Arc<TableScan>, eval: &EvalContext) -> Option<ReadRecorder> {
        Some(self.log.recorder(
            self.role_of(scan)?,
            self.ts,
            Some(Arc::new(ScanPredicate::new(scan, eval))),
        ))
    }

    /// Returns the recorder for an index scan that only narrows another scan.
    pub(crate) fn of_intersection(&self, index: &TableScan) -> Option<ReadRecorder> {
        Some(self.log.recorder(self.role_of(index)?, self.ts, None))
    }
}

/// The part of a scan that can be evaluated on a stored row after the statement has ended.
pub(crate) struct ScanPredicate {
    scan: Arc<TableScan>,
    /// The positions of the filter's conditions that depend only on the row, and their evaluation context.
    conditions: Option<(Vec<usize>, EvalContext)>,
    zone: jiff::tz::TimeZone,
}

impl ScanPredicate {
    pub(crate) fn new(scan: &Arc<TableScan>, eval: &EvalContext) -> Self {
        let is_repeatable = |condition: &Expr| {
            let (needs, mut slots) = (EvalRequirements::of([condition]), Vec::new());
            condition.slots(&mut slots);
            let is_own = |slot: &usize| scan.columns.iter().any(|(_, own)| own == slot);
            needs.subqueries.is_empty()
                && !needs.waits
                && !condition.is_volatile()
                && slots.iter().all(is_own)
        };
        let places = 0..scan.filter.len();
        let places: Vec<usize> = places.filter(|at| is_repeatable(&scan.filter[*at])).collect();
        ScanPredicate {
            scan: scan.clone(),
            conditions: (!places.is_empty()).then(|| (places, detached(eval))),
            zone: eval.time_zone.clone(),
        }
    }

    fn decode(&self, key: &[u8], value: &[u8]) -> Result<Row> {
        let (scan, mut values) = (&self.scan, Vec::new());
        let (handle, value) = (decode_record_handle(key)?, Bytes::copy_from_slice(value));
        let mut extension = scan.readers.extension.clone();
        let value = extension.extended(&value, handle)?;
        scan.readers
            .rows
            .decode(&value, handle, Some(&self.zone), &mut values)?;
        let mut row = vec![Datum::Null; scan.width];
        for ((_, slot), value) in scan.columns.iter().zip(values) {
            row[*slot] = value;
        }
        Ok(row)
    }
}

impl RowPredicate for ScanPredicate {
    fn selects(&self, key: &[u8], value: &[u8]) -> bool {
        let Some((places, eval)) = self.conditions.as_ref().filter(|_| is_record_key(key)) else {
            return true;
        };
        let Ok(row) = self.decode(key, value) else {
            return true;
        };
        let passes = |at: &usize| {
            matches!(
                self.scan.filter[*at].eval_bool(&row, eval),
                Ok(Some(true)) | Err(_)
            )
        };
        places.iter().all(passes)
    }

    fn differs(&self, key: &[u8], old: &[u8], new: &[u8]) -> bool {
        if self.scan.raw_slot.is_some() || self.scan.fulltext.is_some() || !is_record_key(key) {
            return true;
        }
        match (self.decode(key, old), self.decode(key, new)) {
            // The debug form distinguishes values that compare as equal, such as 0 and -0.
            (Ok(old), Ok(new)) => old != new || format!("{old:?}") != format!("{new:?}"),
            _ => true,
        }
    }
}

/// Copies the inputs of expressions from a statement's context. The copy does not keep the statement's
/// subquery results alive, and does not add to its warnings.
fn detached(eval: &EvalContext) -> EvalContext {
    let facts = StatementFacts {
        now_micros: eval.now_micros,
        time_zone: eval.time_zone.clone(),
        sql_mode: eval.sql_mode,
        connection_id: eval.connection_id,
        users: eval.users.clone(),
        database: eval.database.clone(),
        version: eval.version,
        version_detail: eval.version_detail,
        last_insert_id: AtomicU64::new(eval.last_insert_id.load(Ordering::Relaxed)),
        row_count: eval.row_count,
        found_rows: eval.found_rows,
        max_allowed_packet: eval.max_allowed_packet,
        div_precision_increment: eval.div_precision_increment,
        default_week_format: eval.default_week_format,
        variables: eval.variables.clone(),
        warnings: EvalContext::for_tables().warnings.clone(),
        ..StatementFacts::default()
    };
    let copy = EvalContext::new(facts).with_params(eval.params().to_vec());
    copy.with_outer(eval.outer())
}
