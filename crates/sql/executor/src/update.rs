//! UPDATE and DELETE: rows are read to the end first, so that no change is met again by the same statement, then written.

use ahash::AHashSet;
use bytes::Bytes;
use ilmenite_catalog::TableId;
use ilmenite_codec::Handle;
use ilmenite_codec::key::{self, TableKey};
use ilmenite_store::{Transaction, TxnMode};
use ilmenite_table::{OldRow, Row as WriteRow, RowChange, RowOutcome};
use ilmenite_types::Datum;

use super::insert::WRITE_ROWS;
use super::tables::WritableTable;
use super::write::{WriteContext, changed_handle, check_row, column_value, derived, follow_change, to_utc};
use crate::result::Row;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{EvalContext, Op};
use ilmenite_planner::{AssignmentPlan, DeletePlan, Node, NodeKind, TargetTable, UpdatePlan};

#[derive(Debug, Default)]
pub(crate) struct Updated {
    /// Rows that were read for it.
    pub read: u64,
    pub matched: u64,
    pub changed: u64,
}

/// A row read, and the new values of each target's row.
pub(crate) type ChangedRow = (Row, Vec<Option<Vec<Datum>>>);

/// Does anything differ?
pub(crate) fn changed(old: &[Datum], new: &[Datum]) -> bool {
    old != new
}

/// The row after the assignments to `target`, as stored (TIMESTAMPs in UTC). `working` is the row the expressions read; it
/// follows the assignments, since later ones see what earlier ones did.
pub(crate) fn apply_assignments(
    table: &WritableTable,
    assignments: &[AssignmentPlan],
    target: usize,
    working: &mut Row,
    old: &[Datum],
    eval: &EvalContext,
) -> Result<Vec<Datum>> {
    let mut new = old.to_vec();
    let own = || assignments.iter().filter(|a| a.target == target);
    for assignment in own().filter(|a| !a.automatic) {
        assign(table, assignment, working, &mut new, eval)?;
    }
    if changed(old, &new) {
        for assignment in own().filter(|a| a.automatic) {
            assign(table, assignment, working, &mut new, eval)?;
        }
        if !derived(table, &mut new, None, eval)? {
            return Ok(old.to_vec());
        }
    }
    Ok(new)
}

fn assign(
    table: &WritableTable,
    assignment: &AssignmentPlan,
    working: &mut Row,
    new: &mut [Datum],
    eval: &EvalContext,
) -> Result<()> {
    // `c = c` keeps what is there, be it a date of zeros that would be refused today.
    let is_itself = matches!(assignment.value.op, Op::Column { slot, .. } if Some(slot) == assignment.slot);
    if is_itself || table.info().columns[assignment.column].is_generated() {
        return Ok(());
    }
    let value = assignment.value.eval_exact(working, eval)?;
    let value = column_value(
        table,
        assignment.column,
        value,
        assignment.value.field_type(),
        eval,
        false,
    )?;
    let info = &table.info().columns[assignment.column];
    if value == Datum::Null && info.field_type.is_not_null() {
        return Err(Error::column_cannot_be_null(&info.name));
    }
    if let Some(slot) = assignment.slot {
        working[slot] = value.clone();
    }
    new[assignment.column] = to_utc(value, &info.field_type, &eval.time_zone)?;
    Ok(())
}

/// A row to change: its handle and its value as stored.
struct Found {
    /// The table's id, or that of the partition.
    table: TableId,
    handle: Handle,
    stored: Bytes,
    key: Bytes,
}

/// The target's part of a row read; `None` where an outer join found nothing.
fn found(row: &[Datum], target: &TargetTable) -> Result<Option<Found>> {
    match (&row[target.key_slot], &row[target.raw_slot]) {
        (Datum::Bytes(key), Datum::Bytes(stored)) => match key::decode_table_key(key)? {
            TableKey::Record { table_id, handle } => Ok(Some(Found {
                table: table_id,
                handle: handle.to_owned(),
                stored: stored.clone(),
                key: key.clone(),
            })),
            TableKey::Index { .. } => Err(Error::bug("a row under the key of an entry")),
        },
        _ => Ok(None),
    }
}

/// Changes the rows read.
pub(crate) async fn update_rows(
    plan: &UpdatePlan,
    tables: &[std::sync::Arc<WritableTable>],
    rows: Vec<ChangedRow>,
    txn: &mut Transaction,
    write: &WriteContext<'_>,
    updated: &mut Updated,
) -> Result<()> {
    updated.read += rows.len() as u64;
    for (at, (target, table)) in plan.targets.iter().zip(tables).enumerate() {
        let write = &WriteContext {
            partitions: target.partitions.as_deref(),
            ..*write
        };
        // A row joined to several others is changed once.
        let mut done: AHashSet<Bytes> = AHashSet::new();
        let several = !meets_rows_once(&plan.targets, &plan.rows);
        let id = target.table.info.id;
        // Changes of others may have changed its rows, too.
        let is_again = plan.targets[..at].iter().any(|before| before.table.info.id == id)
            || (at > 0 && !table.info().foreign_keys.own.is_empty());
        for chunk in rows.chunks(WRITE_ROWS) {
            write.env.statement.turn().await?;
            let mut changes: Vec<(Found, Handle, Vec<Datum>)> = Vec::with_capacity(chunk.len());
            let mut unchanged: Vec<Bytes> = Vec::new();
            for (number, (row, news)) in chunk.iter().enumerate() {
                write.env.statement.turn_at(number).await?;
                let Some(found) = found(row, target)? else {
                    continue;
                };
                if several && !done.insert(found.key.clone()) {
                    continue;
                }
                let Some(Some(new)) = news.get(at) else { continue };
                updated.matched += 1;
                let (found, old, new) = if is_again {
                    changed_before(plan, at, table, txn, found, new, write.eval)?
                } else {
                    let old = table.decode(found.handle.as_ref(), &found.stored, None)?;
                    (found, old, new.clone())
                };
                if !changed(&old, &new) {
                    unchanged.push(found.key);
                    continue;
                }
                let handle = changed_handle(table, found.table, &found.handle, &new, write).await?;
                follow_change(table, &old, &new, write).await?;
                changes.push((found, handle, new));
            }
            if txn.mode() == TxnMode::Pessimistic && !unchanged.is_empty() {
                unchanged.sort_unstable();
                unchanged.dedup();
                txn.lock(
                    unchanged,
                    write.for_update_ts,
                    write.env.settings.lock_wait_timeout,
                )
                .await?;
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
                match write.refusal(table, &outcome, new) {
                    None => updated.changed += u64::from(outcome == RowOutcome::Written),
                    Some(error) => write.forgive(error)?,
                }
            }
        }
    }
    Ok(())
}

/// A row of a table that the statement changes under several names: as it is after what was done to it under those before
/// target `at`, and with what is assigned under this name.
fn changed_before(
    plan: &UpdatePlan,
    at: usize,
    table: &WritableTable,
    txn: &Transaction,
    found: Found,
    new: &[Datum],
    eval: &EvalContext,
) -> Result<(Found, Vec<Datum>, Vec<Datum>)> {
    let stored = txn
        .buffered(&found.key)
        .flatten()
        .unwrap_or(&found.stored)
        .clone();
    let found = Found { stored, ..found };
    let old = table.decode(found.handle.as_ref(), &found.stored, None)?;
    let mut now = old.clone();
    for assignment in plan.assignments.iter().filter(|a| a.target == at) {
        now[assignment.column] = new[assignment.column].clone();
    }
    if !derived(table, &mut now, None, eval)? {
        now.clone_from(&old);
    }
    Ok((found, old, now))
}

/// Whether no row to be changed is among the rows read twice.
pub(crate) fn meets_rows_once(targets: &[TargetTable], rows: &Node) -> bool {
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

/// The new values of each target's row, for one row read.
pub(crate) fn new_values(
    plan: &UpdatePlan,
    tables: &[std::sync::Arc<WritableTable>],
    row: &Row,
    eval: &EvalContext,
) -> Result<Vec<Option<Vec<Datum>>>> {
    let mut news = Vec::with_capacity(tables.len());
    for (at, (target, table)) in plan.targets.iter().zip(tables).enumerate() {
        let Some(found) = found(row, target)? else {
            news.push(None);
            continue;
        };
        let old = table.decode(found.handle.as_ref(), &found.stored, None)?;
        let mut working = row.clone();
        let new = apply_assignments(table, &plan.assignments, at, &mut working, &old, eval)?;
        match check_row(&plan.checks, at, &working, eval)? {
            None => news.push(Some(new)),
            Some(error) if plan.ignore => {
                eval.warn(error);
                // It matched, and stays as it is.
                news.push(Some(old));
            }
            Some(error) => return Err(error),
        }
    }
    Ok(news)
}

/// Removes the rows read; returns how many. `once`: see `meets_rows_once`.
pub(crate) async fn delete_rows(
    plan: &DeletePlan,
    tables: &[std::sync::Arc<WritableTable>],
    rows: &[Row],
    once: bool,
    txn: &mut Transaction,
    write: &WriteContext<'_>,
) -> Result<u64> {
    let mut deleted = 0;
    // Under whichever name of its table.
    let mut done: AHashSet<Bytes> = AHashSet::new();
    for (target, table) in plan.targets.iter().zip(tables) {
        // What was done to the other targets may have changed its rows since they were read.
        let may_follow = plan.targets.len() > 1 && !table.info().foreign_keys.own.is_empty();
        for chunk in rows.chunks(WRITE_ROWS) {
            write.env.statement.turn().await?;
            let mut batch = Vec::with_capacity(chunk.len());
            for row in chunk {
                if let Some(found) = found(row, target)?
                    && (once || done.insert(found.key.clone()))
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
                match write.refusal(table, &outcome, &[]) {
                    None => deleted += u64::from(outcome == RowOutcome::Written),
                    Some(error) => write.forgive(error)?,
                }
            }
        }
    }
    Ok(deleted)
}
