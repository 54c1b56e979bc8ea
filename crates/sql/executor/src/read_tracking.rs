//! Records the ranges that a statement's scans read, so that its transaction can validate them at the commit.
//!
//! A SERIALIZABLE transaction records every scan. Under REPEATABLE READ, only statements that write or lock
//! record theirs, in place of gap locks. Each scan also supplies its filter and its columns, so that a change
//! to other rows or columns does not fail the transaction.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use ilmenite_codec::key::decode_record_handle;
use ilmenite_error::Result;
use ilmenite_expr::{EvalContext, Expr, StatementFacts};
use ilmenite_plan::traversal::visit;
use ilmenite_plan::{
    EvalRequirements, InsertSource, NodeKind, PlannedStatement, PlannedStatementKind, TableScan,
};
use ilmenite_store::{ReadLog, ReadRecorder, ReadRole, RowPredicate, Timestamp, Transaction, TxnMode};
use ilmenite_table::is_record_key;
use ilmenite_types::Datum;

use crate::result::Row;

/// The role of each kind of scan in a statement. `None` means that such scans are not recorded.
#[derive(Clone, Copy, Default)]
struct ScanRoles {
    /// The role of the scans that find the rows to update or delete.
    written: Option<ReadRole>,
    /// The role of the scans whose rows are locked.
    locked: Option<ReadRole>,
    other: Option<ReadRole>,
}

/// Creates the recorders for the scans of one statement.
#[derive(Clone)]
pub(crate) struct ReadTracker {
    log: ReadLog,
    ts: Timestamp,
    roles: ScanRoles,
}

impl ReadTracker {
    /// Returns the tracker for a statement that reads at `ts`, if the transaction is SERIALIZABLE.
    pub(crate) fn serializable(txn: &Transaction, ts: Timestamp) -> Option<ReadTracker> {
        let strict = Some(ReadRole::Strict);
        Some(ReadTracker {
            log: txn.serializable_reads()?.clone(),
            ts,
            roles: ScanRoles {
                written: strict,
                locked: strict,
                other: strict,
            },
        })
    }

    /// Returns the tracker for a statement that writes or locks under REPEATABLE READ, if it needs one.
    pub(crate) fn repeatable_read(
        planned: &PlannedStatement,
        txn: &mut Transaction,
        ts: Timestamp,
    ) -> Option<ReadTracker> {
        let mut roles = ScanRoles::default();
        let source = ScanRoles {
            written: None,
            locked: Some(ReadRole::Source),
            other: Some(ReadRole::Source),
        };
        let is_optimistic = txn.mode() == TxnMode::Optimistic;
        match &planned.kind {
            PlannedStatementKind::Insert(plan) => match plan.source {
                InsertSource::Values(..) if plan.subqueries.is_empty() => return None,
                _ => roles = source,
            },
            // Only an INSERT can add a row to a range that the same statement has read.
            _ if txn.is_of_one_statement() => return None,
            // An optimistic transaction takes no locks, so it must validate what it would have locked.
            PlannedStatementKind::Query { .. } if is_optimistic => roles.locked = Some(ReadRole::Strict),
            _ if planned.reads_what_it_locks() => return None,
            PlannedStatementKind::Query { .. } => roles.locked = Some(ReadRole::Locking),
            PlannedStatementKind::Update(_) | PlannedStatementKind::Delete(_) => {
                // With joins or subqueries, a scan's own filter does not say which rows the statement seeks.
                let is_simple = planned.subqueries().is_empty()
                    && !has_node(planned, |kind| matches!(kind, NodeKind::Join(_)));
                roles = source;
                roles.written = is_simple.then_some(ReadRole::Search);
            }
        }
        let log = txn.read_log();
        Some(ReadTracker { log, ts, roles })
    }

    /// Returns the recorder for a scan, if the scan is recorded.
    pub(crate) fn of_scan(&self, scan: &Arc<TableScan>, eval: &EvalContext) -> Option<ScanRecorder> {
        let role = match (scan.raw_slot, scan.key_slot) {
            (Some(_), _) => self.roles.written,
            (None, Some(_)) => self.roles.locked,
            (None, None) => self.roles.other,
        }?;
        let predicate: Arc<dyn RowPredicate> = Arc::new(ScanPredicate::new(scan, eval));
        let is_locked_if_found = role == ReadRole::Locking && scan.path.is_point() && scan.filter.is_empty();
        Some(ScanRecorder {
            reads: self.log.recorder(role, self.ts, Some(predicate)),
            // A search matters only if the transaction inserts into its range, and two transactions cannot
            // both insert the same key.
            missing_keys: role != ReadRole::Search,
            found_keys: role != ReadRole::Search && !is_locked_if_found,
        })
    }

    /// Returns the recorder for an index scan that only narrows another scan. Only SERIALIZABLE needs one.
    pub(crate) fn of_intersection(&self) -> Option<ReadRecorder> {
        let role = self.roles.other.filter(|role| *role == ReadRole::Strict)?;
        Some(self.log.recorder(role, self.ts, None))
    }

    /// Notes that the statement inserted a single row, so that its reads may have been a check for that row.
    /// A statement that copies many rows must not fail because others insert into the same table.
    pub(crate) fn inserted_one_row(&self) {
        self.log.change_role(ReadRole::Source, ReadRole::Locking);
    }

    /// Notes the result of a locking query. `found_none` is whether one of its locking reads returned no
    /// rows.
    pub(crate) fn locked_rows(&self, planned: &PlannedStatement, found_none: bool) {
        if found_none || has_node(planned, |kind| matches!(kind, NodeKind::Aggregate(_))) {
            self.log.change_role(ReadRole::Locking, ReadRole::Summary);
        }
    }
}

fn has_node(planned: &PlannedStatement, wanted: fn(&NodeKind) -> bool) -> bool {
    let root = match &planned.kind {
        PlannedStatementKind::Query { plan, .. } => Some(&plan.root),
        PlannedStatementKind::Update(plan) => Some(&plan.rows),
        PlannedStatementKind::Delete(plan) => Some(&plan.rows),
        PlannedStatementKind::Insert(_) => None,
    };
    let subqueries = planned.subqueries().iter().map(|subquery| &subquery.plan.root);
    let mut found = false;
    for root in subqueries.chain(root) {
        visit(root, &mut |node| found |= wanted(&node.kind));
    }
    found
}

/// Records the reads of one scan.
pub(crate) struct ScanRecorder {
    pub reads: ReadRecorder,
    missing_keys: bool,
    found_keys: bool,
}

impl ScanRecorder {
    /// Returns whether a point read must be recorded, given whether it found its key.
    pub(crate) fn records_key(&self, is_found: bool) -> bool {
        if is_found {
            self.found_keys
        } else {
            self.missing_keys
        }
    }
}

/// The part of a scan that can be evaluated on a stored row after the statement has ended.
struct ScanPredicate {
    scan: Arc<TableScan>,
    /// The positions of the filter's conditions that depend only on the row, and their evaluation context.
    conditions: Option<(Vec<usize>, EvalContext)>,
    zone: jiff::tz::TimeZone,
}

impl ScanPredicate {
    fn new(scan: &Arc<TableScan>, eval: &EvalContext) -> Self {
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
