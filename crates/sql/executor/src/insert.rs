//! Executes INSERT and REPLACE, including ON DUPLICATE KEY UPDATE.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::Ordering;

use ilmenite_codec::Handle;
use ilmenite_store::Transaction;
use ilmenite_table::{OldRow, Row as WriteRow, RowChange, RowId, RowOutcome};
use ilmenite_types::{Datum, FieldType, TypeCode};

use super::attempt::AttemptContext;
use super::runtime::Runtime;
use super::table_cache::WritableTable;
use super::update::{RowAssigner, changed};
use super::write::{
    GeneratedRowIds, RowInsertOutcome, WriteContext, changed_handle, column_value, constant_default,
    default_value, derived, follow, id_of, number_rows, omitted_value, positive,
};
use crate::result::Row;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{EvalContext, Expr};
use ilmenite_plan::{EvalRequirements, InsertPlan, OnDuplicatePlan};

/// The number of rows that are encoded, locked and written as one batch.
pub(crate) const WRITE_ROWS: usize = 1024;
/// An upper bound on the conflicting rows that REPLACE deletes for one new row. Deleting one may reveal
/// another, but there is at most one per unique key.
pub(crate) const MAX_COLLISIONS: usize = 70;

/// The counters and AUTO_INCREMENT state of an INSERT, REPLACE or LOAD DATA statement.
#[derive(Debug, Clone, Default)]
pub struct InsertSummary {
    pub affected: u64,
    /// The number of input rows, whether or not they were inserted.
    pub records: u64,
    pub duplicates: u64,
    /// The first generated AUTO_INCREMENT value of an inserted row. It becomes the result of
    /// LAST_INSERT_ID().
    pub first_generated: Option<u64>,
    /// Whether an AUTO_INCREMENT value has been generated, even if its row was not inserted.
    pub(crate) numbered: bool,
    /// The number of VALUES rows that follow the current batch.
    pub(crate) to_come: u64,
    /// The AUTO_INCREMENT values reserved for the remaining rows, because clients assume that a statement's
    /// IDs are consecutive.
    pub(crate) reserved: Range<u64>,
    /// The AUTO_INCREMENT value of the last row, whether generated or explicit.
    last_id: Option<u64>,
    /// The largest explicit AUTO_INCREMENT value inserted since the table's counter was last advanced.
    pub(crate) greatest_given: Option<u64>,
    /// Whether any row was inserted or changed.
    wrote: bool,
    /// Whether the statement can insert several rows, in which case the client receives the "Records: …"
    /// summary.
    pub(crate) several: bool,
    pub(crate) are_of_query: bool,
}

impl InsertSummary {
    /// Returns the insert ID to report to the client. `set` is the argument of LAST_INSERT_ID(n), if the
    /// statement called it.
    pub(crate) fn reported_insert_id(&self, set: Option<u64>) -> Option<u64> {
        let last = self.last_id.filter(|_| self.wrote);
        self.first_generated.or(set).or(last)
    }

    /// Records that a row was inserted. `numbers` holds the IDs generated for it.
    pub(crate) fn written(&mut self, table: &WritableTable, row: &[Datum], numbers: &GeneratedRowIds) {
        self.affected += 1;
        self.wrote = true;
        self.met(table, row);
        self.first_generated = self.first_generated.or(numbers.auto_id);
        if numbers.auto_id.is_none() {
            self.greatest_given = self.greatest_given.max(id_of(table, row));
        }
    }

    /// Passes the AUTO_INCREMENT value that was generated last on to the next row, because its own row was not
    /// inserted.
    pub(crate) fn reuse_id(&mut self, numbers: &GeneratedRowIds) {
        if let Some(id) = numbers.auto_id {
            self.reserved.start = id;
        }
    }

    /// Records that ON DUPLICATE KEY UPDATE changed a row.
    pub(crate) fn updated(&mut self) {
        self.affected += 2;
        self.duplicates += 1;
        self.wrote = true;
    }

    /// Returns whether ON DUPLICATE KEY UPDATE fails on NULL for a NOT NULL column even outside strict mode.
    /// MySQL tolerates it only with multi-row VALUES, not with a single row or INSERT … SELECT.
    pub(crate) fn refuses_null_on_update(&self) -> bool {
        !self.several || self.are_of_query
    }

    /// Returns whether a later row of the statement gets the last row's AUTO_INCREMENT value, and would
    /// therefore update that row instead of being inserted. `later_ids` are those of the current batch.
    pub(crate) fn last_id_is_taken(&self, later_ids: &BTreeSet<u64>) -> bool {
        let is_reserved = |id: &u64| self.to_come > 0 && self.reserved.contains(id);
        self.last_id
            .is_some_and(|id| later_ids.contains(&id) || is_reserved(&id))
    }

    /// Records the row's AUTO_INCREMENT value as the last one seen.
    pub(crate) fn met(&mut self, table: &WritableTable, row: &[Datum]) {
        if let Some(at) = table.auto_increment {
            self.last_id = positive(&row[at]);
        }
    }
}

/// How to handle a new row that conflicts with an existing row on a unique key.
#[derive(Clone, Copy)]
pub(crate) enum DuplicateKeyAction<'p> {
    Fail,
    /// Skip the new row with a warning.
    Skip,
    Replace,
    Update(OnDuplicate<'p>),
}

/// The context for executing ON DUPLICATE KEY UPDATE.
#[derive(Clone, Copy)]
pub(crate) struct OnDuplicate<'p> {
    pub plan: &'p OnDuplicatePlan,
    /// The statement's execution context, which runs any subqueries in the ON DUPLICATE KEY UPDATE
    /// assignments.
    pub work: &'p AttemptContext<'p>,
    /// For each row of INSERT … SELECT, the extra query columns that the assignments reference. It is empty
    /// if they reference none.
    pub beyond: &'p [Row],
}

/// Evaluates VALUES rows into table rows, using defaults for the omitted columns.
pub(crate) async fn value_rows(
    plan: &InsertPlan,
    table: &WritableTable,
    rows: &[Vec<Option<Expr>>],
    first: u64,
    single: bool,
    rt: &Runtime<'_>,
) -> Result<Vec<Row>> {
    let mut made = Vec::with_capacity(rows.len());
    let waits = waits(&plan.defaults);
    for (at, exprs) in rows.iter().enumerate() {
        let number = first + at as u64 + 1;
        rt.eval.row_number.store(number, Ordering::Relaxed);
        let mut row = defaults(plan, table, &rt.eval, waits).await?;
        // A VALUES expression may reference a column that has not been assigned yet, and then sees that
        // column's default.
        let may_read = |(column, expr): (&usize, &Option<Expr>)| {
            let expr = expr.as_ref().or(plan.defaults[*column].as_ref());
            expr.is_some_and(|expr| expr.const_value().is_none())
        };
        if plan.columns.iter().zip(exprs).any(may_read) {
            for column in &plan.columns {
                let ty = &table.info().columns[*column].field_type;
                let default = plan.defaults[*column].as_ref();
                if let Some(value) = default.and_then(|default| constant_default(default, ty)) {
                    row[*column] = value.clone();
                } else if default.is_none() {
                    row[*column] = Datum::implicit_default(ty);
                }
            }
        }
        for (column, expr) in plan.columns.iter().zip(exprs) {
            row[*column] = match expr {
                Some(expr) => {
                    let needs = EvalRequirements::of([expr]);
                    let value = rt
                        .evaluate(&needs, &row, || expr.eval_exact(&row, &rt.eval))
                        .await?;
                    column_value(table, *column, value, expr.field_type(), &rt.eval, single)?
                }
                None if plan.late_defaults.contains(column) => Datum::Null,
                None => default_in_row(plan, table, *column, &row, &rt.eval, waits).await?,
            };
        }
        fill_late_defaults(plan, table, &mut row, &rt.eval, waits).await?;
        made.push(row);
    }
    Ok(made)
}

/// Builds table rows like `value_rows`, from literal values that are stored row after row in one slice.
pub(crate) async fn literal_rows(
    plan: &InsertPlan,
    table: &WritableTable,
    values: &[Datum],
    text_type: &FieldType,
    first: u64,
    eval: &EvalContext,
) -> Result<Vec<Row>> {
    let (waits, number_type) = (waits(&plan.defaults), FieldType::new(TypeCode::LongLong));
    let given = values.chunks(plan.columns.len());
    let mut made = Vec::with_capacity(given.len());
    for (number, values) in (first + 1..).zip(given) {
        eval.row_number.store(number, Ordering::Relaxed);
        let mut row = defaults(plan, table, eval, waits).await?;
        for (column, value) in plan.columns.iter().zip(values) {
            let ty = if matches!(value, Datum::Bytes(_)) {
                text_type
            } else {
                &number_type
            };
            row[*column] = column_value(table, *column, value.clone(), ty, eval, false)?;
        }
        fill_late_defaults(plan, table, &mut row, eval, waits).await?;
        made.push(row);
    }
    Ok(made)
}

/// Returns whether any default expression may have to wait, for example to fetch a sequence value.
pub(crate) fn waits(defaults: &[Option<Expr>]) -> bool {
    defaults.iter().flatten().any(Expr::may_wait)
}

/// Returns a row filled with the defaults of the columns that the INSERT does not list.
async fn defaults(plan: &InsertPlan, table: &WritableTable, eval: &EvalContext, waits: bool) -> Result<Row> {
    let fill = || {
        let mut row = vec![Datum::Null; table.public];
        if plan.columns.len() < table.public {
            for column in 0..table.public {
                if !plan.columns.contains(&column) && !plan.late_defaults.contains(&column) {
                    row[column] = omitted_value(table, column, &plan.defaults[column], &row, eval)?;
                }
            }
        }
        Ok(row)
    };
    match waits {
        true => Box::pin(eval.waiting(fill)).await,
        false => fill(),
    }
}

/// Evaluates a column's default on the row being built.
async fn default_in_row(
    plan: &InsertPlan,
    table: &WritableTable,
    column: usize,
    row: &[Datum],
    eval: &EvalContext,
    waits: bool,
) -> Result<Datum> {
    let value = || default_value(table, column, &plan.defaults[column], row, eval);
    match waits {
        true => Box::pin(eval.waiting(value)).await,
        false => value(),
    }
}

/// Fills in the defaults that read other columns, once the row has the statement's values.
async fn fill_late_defaults(
    plan: &InsertPlan,
    table: &WritableTable,
    row: &mut [Datum],
    eval: &EvalContext,
    waits: bool,
) -> Result<()> {
    for &column in &plan.late_defaults {
        row[column] = default_in_row(plan, table, column, row, eval, waits).await?;
    }
    Ok(())
}

/// Converts the result rows of INSERT … SELECT into table rows. Any values after the target columns are moved
/// to `beyond`.
pub(crate) async fn query_rows(
    plan: &InsertPlan,
    table: &WritableTable,
    given: Vec<Row>,
    types: &[FieldType],
    first: u64,
    eval: &EvalContext,
    beyond: &mut Vec<Row>,
) -> Result<Vec<Row>> {
    let waits = waits(&plan.defaults);
    let mut made = Vec::with_capacity(given.len());
    for (at, mut values) in given.into_iter().enumerate() {
        if values.len() > plan.columns.len() {
            beyond.push(values.split_off(plan.columns.len()));
        }
        eval.row_number.store(first + at as u64 + 1, Ordering::Relaxed);
        let mut row = defaults(plan, table, eval, waits).await?;
        for ((column, value), ty) in plan.columns.iter().zip(values).zip(types) {
            row[*column] = column_value(table, *column, value, ty, eval, false)?;
        }
        fill_late_defaults(plan, table, &mut row, eval, waits).await?;
        made.push(row);
    }
    Ok(made)
}

/// Writes the rows in order. Each row must contain all public columns, already converted to the column types.
pub(crate) async fn write_rows(
    table: &WritableTable,
    mut rows: Vec<Row>,
    collision: DuplicateKeyAction<'_>,
    txn: &mut Transaction,
    write: &WriteContext<'_>,
    inserted: &mut InsertSummary,
) -> Result<()> {
    let mut numbers = number_rows(table, &mut rows, write.numbering(), write.eval, inserted).await?;
    let zone = Some(&write.eval.time_zone);
    let given = rows.len();
    let mut refused = Vec::new();
    for (at, row) in rows.iter_mut().enumerate() {
        let number = inserted.records + at as u64 + 1;
        write.eval.row_number.store(number, Ordering::Relaxed);
        table.writer.complete(zone, row)?;
        if table.writer.has_row_defaults() {
            Box::pin(table.writer.fill_row_defaults(row, write.eval)).await?;
        }
        if !derived(table, row, zone, write.eval)? {
            refused.push(at);
        }
    }
    for at in refused.into_iter().rev() {
        rows.remove(at);
        numbers.remove(at);
    }
    let handles = rows.iter().zip(&numbers);
    let handles = handles.map(|(row, numbers)| table.handle(row, numbers.handle, zone));
    let handles = handles.collect::<Result<Vec<Handle>>>()?;
    inserted.records += given as u64;
    let batch: Vec<WriteRow<'_>> = rows
        .iter()
        .zip(&handles)
        .map(|(datums, handle)| WriteRow { handle, datums })
        .collect();
    match collision {
        DuplicateKeyAction::Fail | DuplicateKeyAction::Skip => {
            let outcomes = table.writer.insert(txn, &batch, write.options()).await?;
            for ((row, numbers), outcome) in rows.iter().zip(&numbers).zip(outcomes) {
                match write.refusal(table, &outcome, row)? {
                    Some(error) => {
                        if matches!(collision, DuplicateKeyAction::Fail) {
                            return Err(error);
                        }
                        inserted.duplicates += 1;
                        inserted.met(table, row);
                        write.eval.warn(error);
                    }
                    None => inserted.written(table, row, numbers),
                }
            }
        }
        DuplicateKeyAction::Replace | DuplicateKeyAction::Update(..) => {
            // Conflicts are rare, so try the whole batch first. On a conflict, redo it row by row, because
            // each row must see the effects of the previous rows.
            let before = txn.savepoint();
            let outcomes = table.writer.insert(txn, &batch, write.options()).await?;
            if outcomes.iter().all(|outcome| *outcome == RowOutcome::Written) {
                for (row, numbers) in rows.iter().zip(&numbers) {
                    inserted.written(table, row, numbers);
                }
                return follow(table, inserted.greatest_given.take(), write.env.catalog).await;
            }
            txn.rollback_to(before);
            let mut later_ids: BTreeSet<u64> = numbers.iter().filter_map(|ids| ids.auto_id).collect();
            for (row, numbers) in batch.iter().zip(&numbers) {
                if let Some(own) = numbers.auto_id {
                    later_ids.remove(&own);
                }
                write.env.statement.turn().await?;
                let is_new = match collision {
                    DuplicateKeyAction::Update(update) => {
                        let beyond = update
                            .beyond
                            .get(numbers.at)
                            .map(Vec::as_slice)
                            .unwrap_or_default();
                        insert_or_update(table, row, beyond, update, txn, inserted).await?
                    }
                    _ => replace(table, row, txn, write, inserted).await?,
                };
                if is_new {
                    inserted.written(table, row.datums, numbers);
                } else if inserted.last_id_is_taken(&later_ids) {
                    return Err(Error::auto_increment_conflict());
                }
            }
        }
    }
    follow(table, inserted.greatest_given.take(), write.env.catalog).await
}

/// Decodes the public columns of an existing row, with TIMESTAMP values in the session's time zone.
pub(crate) fn in_zone(
    table: &WritableTable,
    RowId { handle, .. }: &RowId,
    stored: &bytes::Bytes,
    write: &WriteContext<'_>,
) -> Result<Row> {
    let zone = table.has_timestamps.then_some(&write.eval.time_zone);
    let mut row = table.decode(handle.as_ref(), stored, zone)?;
    row.truncate(table.public);
    Ok(row)
}

/// Returns whether REPLACE leaves an identical existing row in place. It does if the table has only one
/// unique key and no foreign key references the table.
pub(crate) fn replaces_in_place(table: &WritableTable) -> bool {
    let info = table.info();
    let keys = info.indexes.iter().filter(|index| index.unique).count() + usize::from(info.pk_is_handle);
    keys == 1 && info.foreign_keys.referred_by.is_empty()
}

/// Returns whether rows may hold values for an undo. REPLACE discards them, even if the row looks identical.
pub(crate) fn has_retained_values(table: &WritableTable) -> bool {
    !table.info().kept_columns.is_empty()
}

/// Returns whether a row that is replaced in place keeps its parents. MySQL treats that as an UPDATE, and so
/// neither checks nor locks them.
pub(crate) fn keeps_parents(
    table: &WritableTable,
    existing: &RowId,
    old: &[Datum],
    new: &WriteRow<'_>,
) -> bool {
    let info = table.info();
    let is_kept = |at: usize| old.get(at) == Some(&new.datums[at]);
    existing.handle == *new.handle
        && info.foreign_keys.own.iter().all(|key| {
            key.columns_in(info)
                .is_some_and(|columns| columns.iter().all(|column| is_kept(column.offset)))
        })
}

pub(crate) fn too_many_collisions() -> Error {
    Error::bug("REPLACE found more conflicting rows than the table has unique keys")
}

/// Replaces the conflicting rows with `row`. Returns `false` only if IGNORE skipped the row.
async fn replace(
    table: &WritableTable,
    row: &WriteRow<'_>,
    txn: &mut Transaction,
    write: &WriteContext<'_>,
    inserted: &mut InsertSummary,
) -> Result<bool> {
    let mut options = write.options();
    for _ in 0..MAX_COLLISIONS {
        let outcomes = table
            .writer
            .insert(txn, std::slice::from_ref(row), options)
            .await?;
        let existing = match write.placed(table, outcomes, row.datums)? {
            RowInsertOutcome::Written => return Ok(true),
            RowInsertOutcome::LeftOut => return Ok(false),
            RowInsertOutcome::Taken(existing) => existing,
        };
        let stored = write.stored(txn, &existing).await?;
        let mut differs = true;
        if replaces_in_place(table) {
            let old = in_zone(table, &existing, &stored, write)?;
            differs = changed(&old, &row.datums[..table.public]);
            if !differs && !has_retained_values(table) {
                return Ok(true);
            }
            options.foreign_keys &= !keeps_parents(table, &existing, &old, row);
        }
        let old = OldRow {
            table: existing.table,
            handle: &existing.handle,
            stored: Some(&stored),
        };
        let gone = RowChange {
            old: Some(old),
            new: None,
        };
        let removed = write.apply(table, txn, &[gone], write.options_utc()).await?;
        let refused = removed
            .iter()
            .find_map(|outcome| write.refusal(table, outcome, &[]).transpose())
            .transpose()?;
        if let Some(error) = refused {
            return write.forgive(error).map(|()| false);
        }
        inserted.affected += u64::from(differs);
        inserted.duplicates += u64::from(differs);
    }
    Err(too_many_collisions())
}

/// Inserts `row`, or applies ON DUPLICATE KEY UPDATE to the conflicting row. Returns whether a new row was
/// inserted.
async fn insert_or_update(
    table: &WritableTable,
    row: &WriteRow<'_>,
    beyond: &[Datum],
    OnDuplicate { plan, work, .. }: OnDuplicate<'_>,
    txn: &mut Transaction,
    inserted: &mut InsertSummary,
) -> Result<bool> {
    let write = &work.write;
    let outcomes = table
        .writer
        .insert(txn, std::slice::from_ref(row), write.options())
        .await?;
    let existing = match write.placed(table, outcomes, row.datums)? {
        RowInsertOutcome::Written => return Ok(true),
        RowInsertOutcome::LeftOut => return Ok(false),
        RowInsertOutcome::Taken(existing) => existing,
    };
    let stored = write.stored(txn, &existing).await?;
    let old = table.decode(existing.handle.as_ref(), &stored, None)?;
    let mut working = match table.has_timestamps {
        true => in_zone(table, &existing, &stored, write)?,
        false => old[..table.public].to_vec(),
    };
    working.extend(row.datums[..table.public].iter().cloned());
    working.extend(beyond.iter().cloned());
    working.resize(plan.width.max(working.len()), Datum::Null);
    let mut assigning = RowAssigner::new(table, &plan.assignments, &plan.checks, 0);
    assigning.refuses_null = inserted.refuses_null_on_update();
    let (new, failed) = assigning.apply(&working, &old, &work.reading(txn)).await?;
    if let Some(error) = failed {
        if !write.eval.ignores() {
            return Err(error);
        }
        write.eval.warn(error);
        return Ok(false);
    }
    inserted.met(table, &new);
    if !changed(&old, &new) {
        inserted.affected += u64::from(write.env.settings.found_rows);
        return Ok(false);
    }
    let handle = changed_handle(table, existing.table, &existing.handle, &new, write).await?;
    let change = RowChange {
        old: Some(OldRow {
            table: existing.table,
            handle: &existing.handle,
            stored: Some(&stored),
        }),
        new: Some(WriteRow {
            handle: &handle,
            datums: &new,
        }),
    };
    let outcomes = write.apply(table, txn, &[change], write.options_utc()).await?;
    if outcomes == [RowOutcome::Missing] {
        return Ok(false);
    }
    let refused = outcomes
        .iter()
        .find_map(|outcome| write.refusal(table, outcome, &new).transpose())
        .transpose()?;
    if let Some(error) = refused {
        return write.forgive(error).map(|()| false);
    }
    inserted.updated();
    follow(
        table,
        id_of(table, &new).filter(|id| id_of(table, &old) != Some(*id)),
        write.env.catalog,
    )
    .await?;
    Ok(false)
}
