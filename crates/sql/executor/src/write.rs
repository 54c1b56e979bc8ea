//! Helpers that turn values into valid table rows: type conversion, NULL and default rules, AUTO_INCREMENT
//! allocation and constraint errors.

use std::ops::Range;

use ilmenite_catalog::{Catalog, SchemaState, TableId, TableInfo};
use ilmenite_codec::Handle;
use ilmenite_store::{Timestamp, Transaction, TxnMode};
use ilmenite_table::{DuplicateHandling, Partitioner, RowId, RowOutcome, WriteOptions};
use ilmenite_types::{Datum, FieldFlags, FieldType, TypeCode};
use jiff::tz::TimeZone;

use super::insert::InsertSummary;
use super::table_cache::WritableTable;
use crate::env::StatementEnv;
use crate::result::Row;
use ilmenite_error::{Error, Result, code};
use ilmenite_expr::{EvalContext, Expr, SqlMode, convert_for_column};
use ilmenite_plan::RowCheck;

/// The context for writing a statement's rows, apart from the transaction.
#[derive(Clone, Copy)]
pub(crate) struct WriteContext<'a> {
    pub env: &'a StatementEnv<'a>,
    pub eval: &'a EvalContext,
    pub for_update_ts: Timestamp,
    pub is_pessimistic: bool,
    /// Whether the statement replaces or updates a row that has the same unique key as a new row.
    pub changes_duplicates: bool,
    /// The only partitions that rows may be written to, if the statement has a PARTITION clause.
    pub partitions: Option<&'a [TableId]>,
}

/// The allocator and settings for AUTO_INCREMENT values and row IDs.
#[derive(Clone, Copy)]
pub struct RowNumbering<'a> {
    pub catalog: &'a Catalog,
    /// The values of `auto_increment_increment` and `auto_increment_offset`.
    pub increment: u64,
    pub offset: u64,
    /// The next AUTO_INCREMENT value to use, if the session has set `insert_id`.
    pub insert_id: Option<u64>,
}

impl WriteContext<'_> {
    pub(crate) fn numbering(&self) -> RowNumbering<'_> {
        RowNumbering {
            catalog: self.env.catalog,
            increment: self.env.settings.auto_increment_increment,
            offset: self.env.settings.auto_increment_offset,
            insert_id: self.env.settings.insert_id,
        }
    }

    /// Returns the write options for rows whose TIMESTAMP values are in the session's time zone.
    pub(crate) fn options(&self) -> WriteOptions<'_> {
        WriteOptions {
            zone: Some(&self.eval.time_zone),
            ..self.options_utc()
        }
    }

    pub(crate) fn options_utc(&self) -> WriteOptions<'_> {
        WriteOptions {
            // A pessimistic statement has locked its old rows, so newer versions are no conflict.
            for_update_ts: if self.is_pessimistic {
                Timestamp::MAX
            } else {
                self.for_update_ts
            },
            duplicates: match (self.changes_duplicates, self.eval.ignores()) {
                (true, _) => DuplicateHandling::Change,
                (false, true) => DuplicateHandling::Ignore,
                (false, false) => DuplicateHandling::Fail,
            },
            wait: self.env.settings.lock_wait_timeout,
            zone: None,
            foreign_keys: self.env.settings.foreign_key_checks,
            partitions: self.partitions,
            catalog: Some(self.env.catalog),
        }
    }

    /// Converts a row's write outcome into the error to report, or `None` if the write was not rejected. The
    /// caller decides whether IGNORE applies.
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
                // An index that is being added or dropped may never become public, so a duplicate key in it
                // always fails the statement. REPLACE must not delete a row, and IGNORE must not skip one,
                // because of such an index.
                let index = index.and_then(|id| table.info().index_by_id(id));
                if index.is_some_and(|index| index.state != SchemaState::Public) {
                    return Err(error);
                }
                Some(error)
            }
            RowOutcome::NoParent { foreign_key } => {
                let error = Error::no_referenced_row(self.constraint(table.info(), *foreign_key));
                if is_pending(table.info(), *foreign_key) {
                    return Err(error);
                }
                Some(error)
            }
            RowOutcome::Referenced { child, foreign_key } => {
                let view = self.env.catalog.view();
                let child = view.table_by_id(*child);
                let constraint = child.map(|child| self.constraint(child, *foreign_key));
                let error = Error::row_is_referenced(constraint.unwrap_or_default());
                if child.is_some_and(|child| is_pending(child, *foreign_key)) {
                    return Err(error);
                }
                Some(error)
            }
        })
    }

    /// Formats a foreign key for error messages: "`db`.`table`, CONSTRAINT …".
    fn constraint(&self, table: &TableInfo, foreign_key: i64) -> String {
        let view = self.env.catalog.view();
        let schema = view
            .schema_of(table.id)
            .map_or("", |schema| schema.name.original.as_str());
        let key = table.foreign_keys.by_id(foreign_key);
        let clause = key.map(|key| key.clause(schema)).unwrap_or_default();
        format!("`{schema}`.`{}`, {clause}", table.name)
    }

    /// Classifies the outcome of inserting a single row.
    pub(crate) fn placed(
        &self,
        table: &WritableTable,
        outcomes: Vec<RowOutcome>,
        datums: &[Datum],
    ) -> Result<RowInsertOutcome> {
        let Some(outcome) = outcomes.into_iter().next() else {
            return Ok(RowInsertOutcome::Written);
        };
        match (self.refusal(table, &outcome, datums)?, outcome) {
            (None, _) => Ok(RowInsertOutcome::Written),
            (_, RowOutcome::Duplicate { existing, .. }) => Ok(RowInsertOutcome::Taken(existing)),
            (Some(error), _) => self.forgive(error).map(|()| RowInsertOutcome::LeftOut),
        }
    }

    /// Turns the error into a warning under IGNORE, and returns it otherwise.
    pub(crate) fn forgive(&self, error: Error) -> Result<()> {
        if !self.eval.ignores() {
            return Err(error);
        }
        self.eval.warn(error);
        Ok(())
    }

    /// Returns the stored value of the row that a unique index entry points to.
    pub(crate) async fn stored(&self, txn: &mut Transaction, row: &RowId) -> Result<bytes::Bytes> {
        let key = ilmenite_codec::record_key(row.table, row.handle.as_ref());
        let stored = self.current(txn, key.into()).await?;
        stored.ok_or_else(|| Error::bug("a unique index entry points to a row that does not exist"))
    }

    /// Returns the current value of a key. A pessimistic transaction also locks the key.
    pub(crate) async fn current(
        &self,
        txn: &mut Transaction,
        key: bytes::Bytes,
    ) -> Result<Option<bytes::Bytes>> {
        match txn.mode() {
            TxnMode::Optimistic => Ok(txn.get(&key).await?),
            TxnMode::Pessimistic => {
                let wait = self.env.settings.lock_wait_timeout;
                let mut values = txn.lock(vec![key], Timestamp::MAX, wait).await?;
                Ok(values.pop().flatten())
            }
        }
    }
}

/// The outcome of inserting a single row.
pub(crate) enum RowInsertOutcome {
    Written,
    /// The row violated a constraint and was skipped under IGNORE.
    LeftOut,
    /// The row conflicts with this existing row on a unique key.
    Taken(RowId),
}

/// Evaluates the CHECK OPTION conditions of views for `target`. Returns error 1369 for the first condition
/// that is not true.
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

/// Converts a value to a column's type. NULL for a NOT NULL column is rejected or replaced, depending on the
/// SQL mode.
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
        || table.defers_nulls
    {
        return Ok(value);
    }
    let error = Error::column_cannot_be_null(&info.name);
    // NULL is an error in strict mode and in a single-row INSERT. Otherwise it becomes the type's implicit
    // default, which a geometry does not have.
    if eval.is_strict() || (single_row && !eval.ignores()) || !ty.has_implicit_default() {
        return Err(error);
    }
    eval.warn(error);
    Ok(Datum::instead_of_null(ty))
}

/// Returns the value of a literal default, which already has the column's type. A constant expression of
/// another type yields `None`. It is converted only when a row needs it, because the conversion may fail.
pub(crate) fn constant_default<'e>(default: &'e Expr, ty: &FieldType) -> Option<&'e Datum> {
    default.const_value().filter(|_| default.field_type() == ty)
}

/// Returns the value for a column that the statement does not set.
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
            let value = default.eval_exact(row, eval)?;
            column_value(table, column, value, default.field_type(), eval, true)
        }
        // As in MySQL, an ENUM column without a DEFAULT defaults to its first member.
        None if info.field_type.tp == TypeCode::Enum => Ok(Datum::implicit_default(&info.field_type)),
        None => {
            let error = Error::no_default_for_field(&info.name);
            if eval.is_strict() || !info.field_type.has_implicit_default() {
                return Err(error);
            }
            eval.warn(error);
            Ok(Datum::implicit_default(&info.field_type))
        }
    }
}

/// Works like `default_value`, for a column that the statement does not name. If the column has no default,
/// BEFORE triggers get the chance to supply a value.
pub(crate) fn omitted_value(
    table: &WritableTable,
    column: usize,
    default: &Option<Expr>,
    row: &[Datum],
    eval: &EvalContext,
) -> Result<Datum> {
    if table.defers_nulls && default.is_none() && table.info().columns[column].field_type.tp != TypeCode::Enum
    {
        return Ok(Datum::Null);
    }
    default_value(table, column, default, row, eval)
}

/// Returns whether a running job may still roll the foreign key back, so that IGNORE must not skip a row for it.
fn is_pending(table: &TableInfo, foreign_key: i64) -> bool {
    table
        .foreign_keys
        .by_id(foreign_key)
        .is_some_and(|key| key.state != SchemaState::Public)
}

/// The errors that make IGNORE skip a whole row: CHECK violations, and values that a functional or
/// multi-valued index cannot store.
const FORGIVEN: &[u16] = &[
    code::check_violated,
    code::truncated_for_index,
    code::out_of_range_for_index,
    code::invalid_json_for_index,
    code::json_out_of_range_for_index,
    code::too_long_for_index,
    code::index_part_is_no_scalar,
];

/// Computes the row's generated columns and checks its constraints. Returns `false` if the row is invalid and
/// is skipped under IGNORE.
pub(crate) fn derived(
    table: &WritableTable,
    row: &mut [Datum],
    zone: Option<&TimeZone>,
    eval: &EvalContext,
) -> Result<bool> {
    is_accepted(table.writer.derive(row, zone, eval), eval)
}

/// Works like [`derived`] for an update of the row `old`. TIMESTAMP values are in UTC.
pub(crate) fn derived_update(
    table: &WritableTable,
    row: &mut [Datum],
    old: &[Datum],
    eval: &EvalContext,
) -> Result<bool> {
    is_accepted(table.writer.derive_updated(row, old, eval), eval)
}

fn is_accepted(derived: ilmenite_table::Result<()>, eval: &EvalContext) -> Result<bool> {
    match derived {
        Ok(()) => Ok(true),
        Err(ilmenite_table::Error::Expression(error)) if FORGIVEN.contains(&error.code) && eval.ignores() => {
            eval.warn(error);
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}

/// The IDs generated for a new row.
#[derive(Clone, Copy, Default)]
pub(crate) struct GeneratedRowIds {
    /// The row's index in its input batch.
    pub at: usize,
    /// The hidden row ID, for a table without a clustered primary key.
    pub handle: Option<i64>,
    /// The generated AUTO_INCREMENT value, if the row had no explicit value.
    pub auto_id: Option<u64>,
}

/// Fills in the AUTO_INCREMENT column of new rows, and allocates row IDs for tables without a clustered
/// primary key. After writing the rows, the caller must advance the counter past their explicit values with
/// [`follow`].
pub(crate) async fn number_rows(
    table: &WritableTable,
    rows: &mut [Row],
    numbering: RowNumbering<'_>,
    eval: &EvalContext,
    inserted: &mut InsertSummary,
) -> Result<Vec<GeneratedRowIds>> {
    let places = 0..rows.len();
    let mut numbers: Vec<GeneratedRowIds> = places
        .map(|at| GeneratedRowIds {
            at,
            ..Default::default()
        })
        .collect();
    let catalog = numbering.catalog;
    let id = table.info().id;
    if let Some(at) = table.auto_increment {
        let ty = &table.info().columns[at].field_type;
        let is_missing = |value: &Datum| is_no_id(value, eval);
        let from = FieldType::new(TypeCode::LongLong);
        let name = &table.info().columns[at].name.original;
        let increment = numbering.increment.max(1);
        let mut place = 0;
        while place < rows.len() {
            let are_missing = is_missing(&rows[place][at]);
            let alike = rows[place..]
                .iter()
                .take_while(|row| is_missing(&row[at]) == are_missing);
            let run = place..place + alike.count();
            place = run.end;
            if !are_missing {
                // An explicit value advances the counter for the rows that follow it.
                let greatest = rows[run].iter().filter_map(|row| positive(&row[at])).max();
                follow(table, greatest.filter(|_| place < rows.len()), catalog).await?;
                if let Some(passed) = greatest.and_then(|id| id.checked_sub(inserted.reserved.start)) {
                    let steps = (passed / increment).saturating_add(1).saturating_mul(increment);
                    inserted.reserved.start = inserted.reserved.start.saturating_add(steps);
                }
                continue;
            }
            let more = if place < rows.len() { 0 } else { inserted.to_come };
            if let Some(fixed) = numbering.insert_id.filter(|_| !inserted.numbered) {
                let count = run.len() as u64 + more;
                inserted.reserved = fixed..fixed.saturating_add(increment * count);
                let last = fixed.saturating_add(increment * (count - 1));
                catalog.rebase_auto_id(id, last).await?;
            }
            inserted.numbered = true;
            for nth in run {
                if inserted.reserved.is_empty() {
                    inserted.reserved = reserve_ids(table, (place - nth) as u64, more, numbering).await?;
                }
                let next = inserted.reserved.start;
                inserted.reserved.start = next.saturating_add(increment);
                numbers[nth].auto_id = Some(next);
                rows[nth][at] = convert_for_column(Datum::UInt(next), &from, ty, name, eval)?;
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

/// Returns whether this value in an AUTO_INCREMENT column requests a generated value.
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

/// Assigns placeholder IDs in a dry run, where [`number_rows`] would allocate real ones. No counter advances,
/// and every missing AUTO_INCREMENT value becomes 1.
pub(crate) fn number_on_trial(
    table: &WritableTable,
    rows: &mut [Row],
    eval: &EvalContext,
) -> Result<Vec<GeneratedRowIds>> {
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
        all.push(GeneratedRowIds {
            at,
            handle: table.generates_handles().then_some(at as i64 + 1),
            auto_id: lacking.map(|_| 1),
        });
    }
    Ok(all)
}

/// Reserves AUTO_INCREMENT values for `count` rows. Also reserves values for `more` later rows of the
/// statement if the column's range allows. Lack of range for those is not an error, because they may have
/// explicit values.
async fn reserve_ids(
    table: &WritableTable,
    count: u64,
    more: u64,
    numbering: RowNumbering<'_>,
) -> Result<Range<u64>> {
    let (id, catalog) = (table.info().id, numbering.catalog);
    let (increment, offset) = (numbering.increment.max(1), numbering.offset);
    let take = async |count: u64| {
        let first = catalog.alloc_auto_ids(id, count, increment, offset).await;
        first.map(|first| first..first.saturating_add(count * increment))
    };
    match take(count + more).await {
        Err(ilmenite_catalog::Error::Exhausted) if more > 0 => Ok(take(count).await?),
        taken => Ok(taken?),
    }
}

/// Returns the handle of an updated row. `new` has TIMESTAMP values in UTC, and `place` is the ID of the
/// partition or table that held the row.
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
    // The row moves to another partition, so allocate a new row ID. The old ID may already be in use there,
    // because EXCHANGE PARTITION brings in rows that were numbered by another table's counter.
    let id = write.env.catalog.alloc_row_ids(table.info().id, 1).await?;
    table.handle(new, Some(id), None)
}

/// Returns the value as a positive integer that the AUTO_INCREMENT counter must exceed, or `None` if it is
/// not positive.
pub(crate) fn positive(value: &Datum) -> Option<u64> {
    let number = match value {
        Datum::Int(n) => u64::try_from(*n).unwrap_or(0),
        Datum::UInt(n) => *n,
        // The cast turns negative values into zero.
        Datum::Float(f) => *f as u64,
        Datum::Double(f) => *f as u64,
        _ => 0,
    };
    (number > 0).then_some(number)
}

/// Returns the row's AUTO_INCREMENT value, if it has a positive one.
pub(crate) fn id_of(table: &WritableTable, row: &[Datum]) -> Option<u64> {
    positive(&row[table.auto_increment?])
}

/// Advances the table's AUTO_INCREMENT counter past `id`. Call this for rows that were written, so that a
/// rejected row's value does not move the counter.
pub(crate) async fn follow(table: &WritableTable, id: Option<u64>, catalog: &Catalog) -> Result<()> {
    if let Some(id) = id {
        catalog.rebase_auto_id(table.info().id, id).await?;
    }
    Ok(())
}

/// Converts a TIMESTAMP value from `zone` to UTC for storage. Other values are returned unchanged.
pub(crate) fn to_utc(value: Datum, ty: &FieldType, zone: &TimeZone) -> Result<Datum> {
    match value {
        Datum::Time(time) if ty.tp == TypeCode::Timestamp && !time.is_zero() => {
            Ok(Datum::Time(time.convert_zone(zone, &TimeZone::UTC)?))
        }
        other => Ok(other),
    }
}
