//! Computes and writes the row changes of UPDATE and DELETE. The caller must supply input rows that do not
//! reflect the statement's own changes.

use jiff::tz::TimeZone;
use std::sync::atomic::Ordering;

use ahash::AHashSet;
use bytes::Bytes;
use ilmenite_catalog::TableId;
use ilmenite_codec::Handle;
use ilmenite_codec::key::{self, TableKey};
use ilmenite_store::{Timestamp, Transaction, TxnMode};
use ilmenite_table::{OldRow, Row as WriteRow, RowChange, RowOutcome, is_of_wider_type};
use ilmenite_types::{Datum, TimeKind};

use super::insert::WRITE_ROWS;
use super::runtime::{MemoryGuard, Runtime};
use super::table_cache::WritableTable;
use super::write::{
    WriteContext, changed_handle, check_row, column_value, derived_update, follow, id_of, to_utc,
};
use crate::env::StatementEnv;
use crate::result::Row;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{EvalContext, Op};
use ilmenite_plan::{
    AssignmentPlan, DeletePlan, EvalRequirements, Node, NodeKind, RowCheck, TargetTable, UpdatePlan,
};

#[derive(Debug, Default)]
pub(crate) struct UpdateCounts {
    pub matched: u64,
    pub changed: u64,
}

/// An input row and, for each target table, its new values and whether they differ from the old values.
pub(crate) type ChangedRow = (Row, Vec<Option<(Vec<Datum>, bool)>>);

/// Returns whether any stored value differs.
pub(crate) fn changed(old: &[Datum], new: &[Datum]) -> bool {
    old.iter()
        .zip(new)
        .any(|(old, new)| !ilmenite_table::is_same_value(old, new))
}

/// Applies the assignments of UPDATE or ON DUPLICATE KEY UPDATE to the rows of one target table.
pub(crate) struct RowAssigner<'p> {
    table: &'p WritableTable,
    assignments: &'p [AssignmentPlan],
    checks: &'p [RowCheck],
    target: usize,
    needs: EvalRequirements,
    /// Whether assigning NULL to a NOT NULL column is an error even outside strict mode.
    pub refuses_null: bool,
    /// Whether the caller computes the generated columns and checks the constraints, after BEFORE triggers.
    pub defers_checks: bool,
}

/// The new row as it will be stored (TIMESTAMP values in UTC), and the error if it violates a view's CHECK
/// OPTION.
type AssignedRow = (Vec<Datum>, Option<Error>);

impl<'p> RowAssigner<'p> {
    pub(crate) fn new(
        table: &'p WritableTable,
        assignments: &'p [AssignmentPlan],
        checks: &'p [RowCheck],
        target: usize,
    ) -> Self {
        let values = assignments
            .iter()
            .filter(|a| a.target == target)
            .map(|a| &a.value);
        RowAssigner {
            needs: EvalRequirements::of(values.chain(checks.iter().map(|check| &check.condition))),
            table,
            assignments,
            checks,
            target,
            refuses_null: false,
            defers_checks: false,
        }
    }

    fn own(&self, automatic: bool) -> impl Iterator<Item = &'p AssignmentPlan> + use<'p> {
        let target = self.target;
        self.assignments
            .iter()
            .filter(move |a| a.target == target && a.automatic == automatic)
    }

    /// Computes the new row. The expressions are evaluated on `read`, and each sees the results of the
    /// earlier assignments. `old` is the stored row.
    pub(crate) async fn apply(&self, read: &Row, old: &[Datum], rt: &Runtime<'_>) -> Result<AssignedRow> {
        if !self.needs.subqueries.is_empty() {
            return Box::pin(self.apply_one_by_one(read, old, rt)).await;
        }
        let all = || {
            let (mut working, mut new) = (read.clone(), old.to_vec());
            for assignment in self.own(false) {
                self.assign(assignment, &mut working, &mut new, &rt.eval)?;
            }
            self.finish(working, old, new, &rt.eval)
        };
        rt.evaluate(&self.needs, read, all).await
    }

    /// Evaluates each assignment separately. Subqueries run before their expression is evaluated, and they
    /// too must see the earlier assignments.
    async fn apply_one_by_one(&self, read: &Row, old: &[Datum], rt: &Runtime<'_>) -> Result<AssignedRow> {
        let mut rows = (read.clone(), old.to_vec());
        for assignment in self.own(false) {
            let one = || {
                let (mut working, mut new) = rows.clone();
                self.assign(assignment, &mut working, &mut new, &rt.eval)?;
                Ok((working, new))
            };
            rows = rt
                .evaluate(&EvalRequirements::of([&assignment.value]), &rows.0, one)
                .await?;
        }
        let (working, new) = &rows;
        let needs = EvalRequirements::of(self.checks.iter().map(|check| &check.condition));
        let finish = || self.finish(working.clone(), old, new.clone(), &rt.eval);
        rt.evaluate(&needs, working, finish).await
    }

    fn assign(
        &self,
        assignment: &AssignmentPlan,
        working: &mut Row,
        new: &mut [Datum],
        eval: &EvalContext,
    ) -> Result<()> {
        let table = self.table;
        // `c = c` keeps the stored value, even a zero date that the current SQL mode would reject.
        let is_itself =
            matches!(assignment.value.op, Op::Column { slot, .. } if Some(slot) == assignment.slot);
        if is_itself || table.info().columns[assignment.column].is_generated() {
            return Ok(());
        }
        let warnings = eval.warnings.count();
        let value = value_of(table, assignment, working, eval, self.refuses_null)?;
        let info = &table.info().columns[assignment.column];
        if eval.warnings.count() > warnings && is_of_wider_type(&new[assignment.column], info) {
            return Err(Error::table_changed());
        }
        if value == Datum::Null && info.field_type.is_not_null() && !table.defers_nulls {
            return Err(Error::column_cannot_be_null(&info.name));
        }
        if let Some(slot) = assignment.slot {
            working[slot] = value.clone();
        }
        new[assignment.column] = to_utc(value, &info.field_type, &eval.time_zone)?;
        Ok(())
    }

    fn finish(
        &self,
        mut working: Row,
        old: &[Datum],
        mut new: Vec<Datum>,
        eval: &EvalContext,
    ) -> Result<AssignedRow> {
        let differs = changed(old, &new);
        for assignment in self.own(true).filter(|_| differs) {
            self.assign(assignment, &mut working, &mut new, eval)?;
        }
        if self.defers_checks {
            return Ok((new, None));
        }
        if differs {
            if !derived_update(self.table, &mut new, old, eval)? {
                new = old.to_vec();
            }
            let checks = self.checks.iter().filter(|check| check.target == self.target);
            for &(column, slot) in checks.flat_map(|check| &check.generated) {
                working[slot] = match &new[column] {
                    Datum::Time(time) if time.kind() == TimeKind::Timestamp => {
                        Datum::Time(time.convert_zone(&TimeZone::UTC, &eval.time_zone)?)
                    }
                    value => value.clone(),
                };
            }
        }
        Ok((new, check_row(self.checks, self.target, &working, eval)?))
    }
}

/// Evaluates an assignment on `row` and converts the result to the column's type.
fn value_of(
    table: &WritableTable,
    assignment: &AssignmentPlan,
    row: &[Datum],
    eval: &EvalContext,
    refuses_null: bool,
) -> Result<Datum> {
    let (value, from) = (
        assignment.value.eval_exact(row, eval)?,
        assignment.value.field_type(),
    );
    column_value(table, assignment.column, value, from, eval, refuses_null)
}

/// A row to update or delete, with its handle and stored value.
pub(crate) struct StoredTargetRow {
    /// The ID of the table or partition that holds the row.
    pub table: TableId,
    pub handle: Handle,
    pub stored: Bytes,
    pub key: Bytes,
}

/// Returns the stored value of a row that the statement read at `ts`, after the transaction's later writes.
pub(crate) async fn current_value(
    found: &StoredTargetRow,
    txn: &Transaction,
    ts: Timestamp,
) -> Result<Option<Bytes>> {
    Ok(match txn.buffered(&found.key) {
        Some(own) => own.cloned(),
        None if txn.has_unbuffered_writes() => match txn.mode() {
            TxnMode::Optimistic => txn.get_at(&found.key, ts).await?,
            // The row was locked after `ts`, and may be newer.
            TxnMode::Pessimistic => txn.get_at(&found.key, txn.store().timestamp().await?).await?,
        },
        None => Some(found.stored.clone()),
    })
}

pub(crate) fn moved_row() -> Error {
    Error::not_supported_yet("updating a row that the same statement has already moved to another key")
}

/// Extracts the target table's row from an input row. Returns `None` if an outer join found no match.
pub(crate) fn found(row: &[Datum], target: &TargetTable) -> Result<Option<StoredTargetRow>> {
    match (&row[target.key_slot], &row[target.raw_slot]) {
        (Datum::Bytes(key), Datum::Bytes(stored)) => match key::decode_table_key(key)? {
            TableKey::Record { table_id, handle } => Ok(Some(StoredTargetRow {
                table: table_id,
                handle: handle.to_owned(),
                stored: stored.clone(),
                key: key.clone(),
            })),
            TableKey::Index { .. } => Err(Error::bug(
                "a row to modify has an index key instead of a record key",
            )),
        },
        _ => Ok(None),
    }
}

/// Writes the updated rows to `table`, which is the target at position `at`. All rows of one target must be
/// written before those of the next.
pub(crate) async fn update_rows(
    plan: &UpdatePlan,
    at: usize,
    table: &WritableTable,
    rows: &[ChangedRow],
    txn: &mut Transaction,
    write: &WriteContext<'_>,
    updated: &mut UpdateCounts,
) -> Result<()> {
    let target = &plan.targets[at];
    let write = &WriteContext {
        partitions: target.partitions.as_deref(),
        ..*write
    };
    let id = target.table.info.id;
    // In a multi-table UPDATE, writing an earlier target table may already have changed this table's rows,
    // through another alias of the table or a foreign key cascade.
    let is_again = plan.targets[..at].iter().any(|before| before.table.info.id == id)
        || (at > 0 && !table.info().foreign_keys.own.is_empty());
    let mut assigned = plan.assignments.iter().filter(|a| a.target == at);
    let sets_id = assigned.any(|a| Some(a.column) == table.auto_increment);
    for chunk in rows.chunks(WRITE_ROWS) {
        write.env.statement.turn().await?;
        let mut changes: Vec<(StoredTargetRow, Handle, Vec<Datum>)> = Vec::with_capacity(chunk.len());
        for (number, (row, news)) in chunk.iter().enumerate() {
            write.env.statement.turn_at(number).await?;
            let Some(found) = found(row, target)? else {
                continue;
            };
            let Some(Some((new, differs))) = news.get(at) else {
                continue;
            };
            updated.matched += 1;
            let (found, new, differs) = if is_again {
                let (found, old, new) =
                    Box::pin(changed_before(plan, at, table, txn, found, new, write)).await?;
                let differs = changed(&old, &new);
                (found, new, differs)
            } else {
                (found, new.clone(), *differs)
            };
            if !differs {
                continue;
            }
            let handle = changed_handle(table, found.table, &found.handle, &new, write).await?;
            changes.push((found, handle, new));
        }
        let batch: Vec<RowChange<'_>> = changes
            .iter()
            .map(|(found, handle, new)| RowChange {
                old: Some(OldRow {
                    table: found.table,
                    handle: &found.handle,
                    stored: Some(&found.stored),
                }),
                new: Some(WriteRow { handle, datums: new }),
            })
            .collect();
        let outcomes = write.apply(table, txn, &batch, write.options_utc()).await?;
        for ((_, _, new), outcome) in changes.iter().zip(outcomes) {
            match write.refusal(table, &outcome, new)? {
                None => {
                    updated.changed += u64::from(outcome == RowOutcome::Written);
                    follow(table, id_of(table, new).filter(|_| sets_id), write.env.catalog).await?;
                }
                Some(error) => write.forgive(error)?,
            }
        }
    }
    Ok(())
}

/// Rereads a row that a multi-table UPDATE may already have changed while writing an earlier target table.
/// Returns the row's current stored form, its current values, and those values with the assignments of target
/// `at` applied.
async fn changed_before(
    plan: &UpdatePlan,
    at: usize,
    table: &WritableTable,
    txn: &Transaction,
    found: StoredTargetRow,
    new: &[Datum],
    write: &WriteContext<'_>,
) -> Result<(StoredTargetRow, Vec<Datum>, Vec<Datum>)> {
    let eval = write.eval;
    let stored = current_value(&found, txn, write.for_update_ts).await?;
    let stored = stored.ok_or_else(moved_row)?;
    let found = StoredTargetRow { stored, ..found };
    let old = table.decode(found.handle.as_ref(), &found.stored, None)?;
    let mut now = old.clone();
    // Automatic assignments (ON UPDATE CURRENT_TIMESTAMP) come last in the list.
    for assignment in plan.assignments.iter().filter(|a| a.target == at) {
        if !assignment.automatic {
            now[assignment.column] = new[assignment.column].clone();
        } else if changed(&old, &now) {
            let ty = &table.info().columns[assignment.column].field_type;
            let value = value_of(table, assignment, &[], eval, false)?;
            now[assignment.column] = to_utc(value, ty, &eval.time_zone)?;
        }
    }
    if !derived_update(table, &mut now, &old, eval)? {
        now.clone_from(&old);
    }
    Ok((found, old, now))
}

/// Returns whether each row that an UPDATE or DELETE modifies is guaranteed to appear at most once in the
/// statement's input. A join can repeat a row.
fn meets_rows_once(targets: &[TargetTable], rows: &Node) -> bool {
    fn joins(node: &Node) -> bool {
        match &node.kind {
            NodeKind::Join(_) => true,
            NodeKind::Filter { input, .. }
            | NodeKind::Project { input, .. }
            | NodeKind::Sort { input, .. }
            | NodeKind::Limit { input, .. }
            | NodeKind::Cut { input, .. } => joins(input),
            NodeKind::SemiJoin(semi) => joins(&semi.input),
            _ => false,
        }
    }
    targets.len() == 1 && !joins(rows)
}

/// The target rows that a statement has already processed, if its input can repeat them.
pub(crate) struct SeenRows(Option<(AHashSet<(usize, Bytes)>, MemoryGuard)>);

impl SeenRows {
    /// The memory overhead of one row in bytes, excluding its key.
    const ROW_BYTES: usize = 64;

    pub(crate) fn new(targets: &[TargetTable], rows: &Node, env: &StatementEnv<'_>) -> Self {
        let may_repeat = !meets_rows_once(targets, rows);
        SeenRows(may_repeat.then(|| (AHashSet::new(), MemoryGuard::of(env.statement))))
    }

    pub(crate) fn may_repeat(&self) -> bool {
        self.0.is_some()
    }

    /// Returns whether this is the first occurrence of the record key within `group`.
    pub(crate) fn is_new(&mut self, group: usize, key: &[u8]) -> Result<bool> {
        let Some((keys, memory)) = &mut self.0 else {
            return Ok(true);
        };
        // Copy the key, because it is a slice that would keep a batch of rows in memory.
        let is_new = keys.insert((group, Bytes::copy_from_slice(key)));
        if is_new {
            memory.grow((key.len() + Self::ROW_BYTES) as u64)?;
        }
        Ok(is_new)
    }
}

/// Pairs each input row with the new values for each target table. `before` is the number of rows in earlier
/// batches.
pub(crate) async fn assign_rows(
    plan: &UpdatePlan,
    targets: &[RowAssigner<'_>],
    read: Vec<Row>,
    before: u64,
    seen: &mut SeenRows,
    rt: &Runtime<'_>,
) -> Result<Vec<ChangedRow>> {
    let mut rows = Vec::with_capacity(read.len());
    for (number, row) in (before + 1..).zip(read) {
        rt.env.statement.turn_at(number as usize).await?;
        rt.eval.row_number.store(number, Ordering::Relaxed);
        let mut news = Vec::with_capacity(targets.len());
        for (at, assigning) in targets.iter().enumerate() {
            // A target row that is joined to several rows is updated only once.
            let found = match found(&row, &plan.targets[at])? {
                Some(found) if seen.is_new(at, &found.key)? => found,
                _ => {
                    news.push(None);
                    continue;
                }
            };
            let old = assigning
                .table
                .decode(found.handle.as_ref(), &found.stored, None)?;
            news.push(Some(match assigning.apply(&row, &old, rt).await? {
                (new, None) => {
                    let differs = changed(&old, &new);
                    (new, differs)
                }
                (_, Some(error)) if plan.ignore => {
                    rt.eval.warn(error);
                    // IGNORE turns the CHECK OPTION violation into a warning. The row counts as matched but
                    // is not changed.
                    (old, false)
                }
                (_, Some(error)) => return Err(error),
            }));
        }
        rows.push((row, news));
    }
    Ok(rows)
}

/// Deletes rows from `table`, which is the target at position `at`, and returns the number deleted. A row is
/// skipped if it was already deleted, under any alias of its table.
pub(crate) async fn delete_rows(
    plan: &DeletePlan,
    at: usize,
    table: &WritableTable,
    rows: &[Row],
    seen: &mut SeenRows,
    txn: &mut Transaction,
    write: &WriteContext<'_>,
) -> Result<u64> {
    let (target, mut deleted) = (&plan.targets[at], 0);
    // In a multi-table DELETE, foreign key cascades from the other target tables may have changed this
    // table's rows since they were read.
    let may_follow = plan.targets.len() > 1 && !table.info().foreign_keys.own.is_empty();
    for chunk in rows.chunks(WRITE_ROWS) {
        write.env.statement.turn().await?;
        let mut batch = Vec::with_capacity(chunk.len());
        for row in chunk {
            if let Some(found) = found(row, target)?
                && seen.is_new(0, &found.key)?
            {
                batch.push(found);
            }
        }
        let changes: Vec<RowChange<'_>> = batch
            .iter()
            .map(|found| RowChange {
                old: Some(OldRow {
                    table: found.table,
                    handle: &found.handle,
                    stored: Some(&found.stored).filter(|_| !may_follow),
                }),
                new: None,
            })
            .collect();
        let outcomes = write.apply(table, txn, &changes, write.options_utc()).await?;
        for outcome in outcomes {
            match write.refusal(table, &outcome, &[])? {
                None => deleted += u64::from(outcome == RowOutcome::Written),
                Some(error) => write.forgive(error)?,
            }
        }
    }
    Ok(deleted)
}
