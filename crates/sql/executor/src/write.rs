//! From values to rows that a table can hold: conversion, NULL and default rules, automatic inserted.

use std::ops::Range;

use ilmenite_catalog::{SchemaState, TableId, TableInfo};
use ilmenite_codec::Handle;
use ilmenite_store::{Timestamp, Transaction, TxnMode};
use ilmenite_table::{Partitioner, RowId, RowOutcome, WriteOptions};
use ilmenite_types::{Datum, FieldFlags, FieldType, TypeCode};
use jiff::tz::TimeZone;

use super::insert::Inserted;
use super::tables::WritableTable;
use crate::env::StatementEnv;
use crate::result::Row;
use ilmenite_error::{Error, Result, code};
use ilmenite_expr::{EvalContext, Expr, SqlMode, convert_for_column};
use ilmenite_planner::RowCheck;

/// What writing a statement's rows needs besides the transaction.
#[derive(Clone, Copy)]
pub(crate) struct WriteContext<'a> {
    pub env: &'a StatementEnv<'a>,
    pub eval: &'a EvalContext,
    pub for_update_ts: Timestamp,
    /// What is looked at stays locked, whether it is written or not: REPEATABLE READ.
    pub locks_first: bool,
    /// Rows may go to no other partitions of their table.
    pub partitions: Option<&'a [TableId]>,
}

impl WriteContext<'_> {
    /// For rows whose TIMESTAMPs are in the session's zone.
    pub(crate) fn options(&self) -> WriteOptions<'_> {
        WriteOptions {
            zone: Some(&self.eval.time_zone),
            ..self.options_utc()
        }
    }

    pub(crate) fn options_utc(&self) -> WriteOptions<'_> {
        WriteOptions {
            for_update_ts: self.for_update_ts,
            wait: self.env.settings.lock_wait_timeout,
            zone: None,
            foreign_keys: self.env.settings.foreign_key_checks,
            partitions: self.partitions,
        }
    }

    /// The error of a row that was not written, for a statement that does not forgive it. `None`: nothing is wrong with it.
    pub(crate) fn refusal(
        &self,
        table: &WritableTable,
        outcome: &RowOutcome,
        datums: &[Datum],
    ) -> Result<Option<Error>> {
        Ok(match outcome {
            RowOutcome::Written | RowOutcome::Missing => None,
            RowOutcome::Misplaced(error) => Some(error.clone()),
            RowOutcome::Duplicate { index, .. } => {
                let error = table.writer.duplicate_error(*index, datums).into();
                // A key that is not there yet, or no more, may never be: no row is replaced or left out for its sake.
                let index = index.and_then(|id| table.info().index_by_id(id));
                if index.is_some_and(|index| index.state != SchemaState::Public) {
                    return Err(error);
                }
                Some(error)
            }
            RowOutcome::NoParent { foreign_key } => {
                let constraint = self.constraint(table.info(), *foreign_key);
                Some(Error::no_referenced_row(constraint))
            }
            RowOutcome::Referenced { child, foreign_key } => {
                let view = self.env.catalog.view();
                let child = view
                    .table_by_id(*child)
                    .map(|child| self.constraint(child, *foreign_key));
                Some(Error::row_is_referenced(child.unwrap_or_default()))
            }
        })
    }

    /// As errors have a foreign key: "`db`.`table`, CONSTRAINT …".
    fn constraint(&self, table: &TableInfo, foreign_key: i64) -> String {
        let view = self.env.catalog.view();
        let schema = view
            .schema_of(table.id)
            .map_or("", |schema| schema.name.original.as_str());
        let key = table.foreign_keys.by_id(foreign_key);
        let clause = key.map(|key| key.clause(schema)).unwrap_or_default();
        format!("`{schema}`.`{}`, {clause}", table.name)
    }

    /// What became of one row that was to be inserted.
    pub(crate) fn placed(
        &self,
        table: &WritableTable,
        outcomes: Vec<RowOutcome>,
        datums: &[Datum],
    ) -> Result<Placed> {
        let Some(outcome) = outcomes.into_iter().next() else {
            return Ok(Placed::Written);
        };
        match (self.refusal(table, &outcome, datums)?, outcome) {
            (None, _) => Ok(Placed::Written),
            (_, RowOutcome::Duplicate { existing, .. }) => Ok(Placed::Taken(existing)),
            (Some(error), _) => self.forgive(error).map(|()| Placed::LeftOut),
        }
    }

    /// IGNORE makes it a warning.
    pub(crate) fn forgive(&self, error: Error) -> Result<()> {
        if !self.eval.ignores() {
            return Err(error);
        }
        self.eval.warn(error);
        Ok(())
    }

    /// The row that an entry of a unique key names.
    pub(crate) async fn stored(&self, txn: &mut Transaction, row: &RowId) -> Result<bytes::Bytes> {
        let key = ilmenite_codec::record_key(row.table, row.handle.as_ref());
        let stored = self.current(txn, key.into()).await?;
        stored.ok_or_else(|| Error::bug("the row an entry names is not there"))
    }

    /// The newest value of a key, locked when the transaction locks.
    pub(crate) async fn current(
        &self,
        txn: &mut Transaction,
        key: bytes::Bytes,
    ) -> Result<Option<bytes::Bytes>> {
        match txn.mode() {
            TxnMode::Optimistic => Ok(txn.get(&key).await?),
            TxnMode::Pessimistic => {
                let wait = self.env.settings.lock_wait_timeout;
                let mut values = txn.lock(vec![key], self.for_update_ts, wait).await?;
                Ok(values.pop().flatten())
            }
        }
    }
}

/// What became of a row that was to be inserted.
pub(crate) enum Placed {
    Written,
    /// It broke a rule, and IGNORE forgave that.
    LeftOut,
    /// This row has one of its unique keys.
    Taken(RowId),
}

/// 1369 for the first of the checks that does not hold.
pub(crate) fn check_row(
    checks: &[RowCheck],
    target: usize,
    row: &[Datum],
    eval: &EvalContext,
) -> Result<Option<Error>> {
    for check in checks.iter().filter(|check| check.target == target) {
        if check.condition.eval_bool(row, eval)? != Some(true) {
            return Ok(Some(Error::view_check_failed(&check.view)));
        }
    }
    Ok(None)
}

/// A value for a column: converted, and refused or replaced when it is NULL and must not be.
pub(crate) fn column_value(
    table: &WritableTable,
    column: usize,
    value: Datum,
    from: &FieldType,
    eval: &EvalContext,
    single_row: bool,
) -> Result<Datum> {
    let info = &table.info().columns[column];
    let ty = &info.field_type;
    let value = convert_for_column(value, from, ty, &info.name.original, eval)?;
    if !matches!(value, Datum::Null)
        || !ty.flags.has(FieldFlags::NOT_NULL)
        || table.auto_increment == Some(column)
    {
        return Ok(value);
    }
    let error = Error::column_cannot_be_null(&info.name);
    // Strictly, or in an INSERT of one row, NULL is refused; otherwise it becomes the type's own default.
    if eval.is_strict() || (single_row && !eval.ignores()) {
        return Err(error);
    }
    eval.warn(error);
    Ok(Datum::instead_of_null(ty))
}

/// The value of a default that is a literal, and so of the column's type already. An expression that is constant may be of
/// another: it is converted when a row needs it, since it may not fit.
pub(crate) fn constant_default<'e>(default: &'e Expr, ty: &FieldType) -> Option<&'e Datum> {
    default.const_value().filter(|_| default.field_type() == ty)
}

/// The value of a column that is given none.
pub(crate) fn default_value(
    table: &WritableTable,
    column: usize,
    default: &Option<Expr>,
    row: &[Datum],
    eval: &EvalContext,
) -> Result<Datum> {
    let info = &table.info().columns[column];
    match default {
        Some(default) => {
            if let Some(value) = constant_default(default, &info.field_type) {
                return Ok(value.clone());
            }
            let value = default.eval(row, eval)?;
            column_value(table, column, value, default.field_type(), eval, true)
        }
        // As in MySQL the first member needs no DEFAULT.
        None if info.field_type.tp == TypeCode::Enum => Ok(Datum::implicit_default(&info.field_type)),
        None => {
            let error = Error::no_default_for_field(&info.name);
            if eval.is_strict() {
                return Err(error);
            }
            eval.warn(error);
            Ok(Datum::implicit_default(&info.field_type))
        }
    }
}

/// What is wrong with the whole row: it breaks a condition of the table, or an index cannot have its array.
const FORGIVEN: &[u16] = &[
    code::check_violated,
    code::truncated_for_index,
    code::out_of_range_for_index,
    code::invalid_json_for_index,
    code::json_out_of_range_for_index,
    code::too_long_for_index,
    code::index_part_is_no_scalar,
];

/// Computes the row's derived columns. `false`: the row cannot be, and the statement goes on without it.
pub(crate) fn derived(
    table: &WritableTable,
    row: &mut [Datum],
    zone: Option<&TimeZone>,
    eval: &EvalContext,
) -> Result<bool> {
    match table.writer.derive(row, zone, eval).map_err(Error::from) {
        Ok(()) => Ok(true),
        Err(error) if FORGIVEN.contains(&error.code) && eval.ignores() => {
            eval.warn(error);
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// Numbers that were made for a new row.
#[derive(Clone, Copy, Default)]
pub(crate) struct RowNumbers {
    /// Its place among the rows that were given.
    pub at: usize,
    /// The row's handle, in a table without a clustered key.
    pub handle: Option<i64>,
    /// The value of its AUTO_INCREMENT column, when it had been given none.
    pub auto_id: Option<u64>,
}

/// Fills in the AUTO_INCREMENT column of new rows, and reserves the handles of tables without a clustered key. Who writes
/// the rows has the counter [`follow`] the ids that they brought along.
pub(crate) async fn number_rows(
    table: &WritableTable,
    rows: &mut [Row],
    write: &WriteContext<'_>,
    inserted: &mut Inserted,
) -> Result<Vec<RowNumbers>> {
    let places = 0..rows.len();
    let mut numbers: Vec<RowNumbers> = places
        .map(|at| RowNumbers {
            at,
            ..Default::default()
        })
        .collect();
    let settings = &write.env.settings;
    let catalog = write.env.catalog;
    let id = table.info().id;
    if let Some(at) = table.auto_increment {
        let ty = &table.info().columns[at].field_type;
        let is_missing = |value: &Datum| is_no_id(value, write.eval);
        let from = FieldType::new(TypeCode::LongLong);
        let name = &table.info().columns[at].name.original;
        let increment = settings.auto_increment_increment.max(1);
        let mut place = 0;
        while place < rows.len() {
            let are_missing = is_missing(&rows[place][at]);
            let alike = rows[place..]
                .iter()
                .take_while(|row| is_missing(&row[at]) == are_missing);
            let run = place..place + alike.count();
            place = run.end;
            if !are_missing {
                // A number of the client's own choice moves the counter for the rows behind it.
                let greatest = rows[run].iter().filter_map(|row| positive(&row[at])).max();
                follow(table, greatest.filter(|_| place < rows.len()), write).await?;
                if let Some(passed) = greatest.and_then(|id| id.checked_sub(inserted.reserved.start)) {
                    let steps = (passed / increment).saturating_add(1).saturating_mul(increment);
                    inserted.reserved.start = inserted.reserved.start.saturating_add(steps);
                }
                continue;
            }
            let more = if place < rows.len() { 0 } else { inserted.to_come };
            if let Some(fixed) = settings.insert_id.filter(|_| !inserted.numbered) {
                let count = run.len() as u64 + more;
                inserted.reserved = fixed..fixed.saturating_add(increment * count);
                let last = fixed.saturating_add(increment * (count - 1));
                catalog.rebase_auto_id(id, last).await?;
            }
            inserted.numbered = true;
            for nth in run {
                if inserted.reserved.is_empty() {
                    inserted.reserved = reserve_ids(table, (place - nth) as u64, more, write).await?;
                }
                let next = inserted.reserved.start;
                inserted.reserved.start = next.saturating_add(increment);
                numbers[nth].auto_id = Some(next);
                rows[nth][at] = convert_for_column(Datum::UInt(next), &from, ty, name, write.eval)?;
            }
        }
    }
    if table.generates_handles() && !rows.is_empty() {
        let first = catalog.alloc_row_ids(id, rows.len() as u64).await?;
        for (numbers, handle) in numbers.iter_mut().zip(first..) {
            numbers.handle = Some(handle);
        }
    }
    Ok(numbers)
}

/// Is a row with this in its AUTO_INCREMENT column to be given a number?
fn is_no_id(value: &Datum, eval: &EvalContext) -> bool {
    let zero_is_a_value = eval.sql_mode.has(SqlMode::NO_AUTO_VALUE_ON_ZERO);
    match value {
        Datum::Null => true,
        Datum::Int(0) | Datum::UInt(0) => !zero_is_a_value,
        Datum::Float(f) => *f == 0.0 && !zero_is_a_value,
        Datum::Double(f) => *f == 0.0 && !zero_is_a_value,
        _ => false,
    }
}

/// In place of [`number_rows`], for rows that will not be written: no counter moves, and all that need a number get 1.
pub(crate) fn number_on_trial(
    table: &WritableTable,
    rows: &mut [Row],
    eval: &EvalContext,
) -> Result<Vec<RowNumbers>> {
    let from = FieldType::new(TypeCode::LongLong);
    let mut all = Vec::with_capacity(rows.len());
    for (at, row) in rows.iter_mut().enumerate() {
        let lacking = table
            .auto_increment
            .filter(|column| is_no_id(&row[*column], eval));
        if let Some(column) = lacking {
            let info = &table.info().columns[column];
            row[column] =
                convert_for_column(Datum::UInt(1), &from, &info.field_type, &info.name.original, eval)?;
        }
        all.push(RowNumbers {
            at,
            handle: table.generates_handles().then_some(at as i64 + 1),
            auto_id: lacking.map(|_| 1),
        });
    }
    Ok(all)
}

/// Automatic ids for so many rows, and for `more` if the column has room: those may bring their own.
async fn reserve_ids(
    table: &WritableTable,
    count: u64,
    more: u64,
    write: &WriteContext<'_>,
) -> Result<Range<u64>> {
    let (id, settings) = (table.info().id, &write.env.settings);
    let (increment, offset) = (
        settings.auto_increment_increment.max(1),
        settings.auto_increment_offset,
    );
    let take = async |count: u64| {
        let first = write
            .env
            .catalog
            .alloc_auto_ids(id, count, increment, offset)
            .await;
        first.map(|first| first..first.saturating_add(count * increment))
    };
    match take(count + more).await {
        Err(ilmenite_catalog::Error::Exhausted) if more > 0 => Ok(take(count).await?),
        taken => Ok(taken?),
    }
}

/// The handle of a row that has other values now, with TIMESTAMPs in UTC. `place`: the partition it was in, or the table.
pub(crate) async fn changed_handle(
    table: &WritableTable,
    place: TableId,
    old: &Handle,
    new: &[Datum],
    write: &WriteContext<'_>,
) -> Result<Handle> {
    if !table.generates_handles() {
        return table.handle(new, None, None);
    }
    let moves = match Partitioner::of(table.info())? {
        None => false,
        Some(partitioner) => {
            let to = partitioner.place(new, None)?;
            to.is_some_and(|to| partitioner.ids()[to] != place)
        }
    };
    if !moves {
        return Ok(old.clone());
    }
    // Where it gets there may be a row with the same row id: partitions that were tables counted for themselves.
    let id = write.env.catalog.alloc_row_ids(table.info().id, 1).await?;
    table.handle(new, Some(id), None)
}

/// A value that an AUTO_INCREMENT column's counter has to be beyond.
pub(crate) fn positive(value: &Datum) -> Option<u64> {
    let number = match value {
        Datum::Int(n) => u64::try_from(*n).unwrap_or(0),
        Datum::UInt(n) => *n,
        // What is below zero becomes it.
        Datum::Float(f) => *f as u64,
        Datum::Double(f) => *f as u64,
        _ => 0,
    };
    (number > 0).then_some(number)
}

/// What the row has in its AUTO_INCREMENT column, where that counts.
pub(crate) fn id_of(table: &WritableTable, row: &[Datum]) -> Option<u64> {
    positive(&row[table.auto_increment?])
}

/// Lets the counter of the table follow an id that was written: later ones come after it. One that was refused uses up none.
pub(crate) async fn follow(table: &WritableTable, id: Option<u64>, write: &WriteContext<'_>) -> Result<()> {
    if let Some(id) = id {
        write.env.catalog.rebase_auto_id(table.info().id, id).await?;
    }
    Ok(())
}

/// A value as stored: TIMESTAMPs in UTC.
pub(crate) fn to_utc(value: Datum, ty: &FieldType, zone: &TimeZone) -> Result<Datum> {
    match value {
        Datum::Time(time) if ty.tp == TypeCode::Timestamp && !time.is_zero() => {
            Ok(Datum::Time(time.convert_zone(zone, &TimeZone::UTC)?))
        }
        other => Ok(other),
    }
}
