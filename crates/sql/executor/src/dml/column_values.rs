//! Converts values to the types of their columns, and supplies defaults.

use ilmenite_error::{Error, Result};
use ilmenite_expr::{EvalContext, Expr, convert_for_column};
use ilmenite_table::WritableTable;
use ilmenite_types::{Datum, FieldType, Time, TimeKind, TypeCode};
use jiff::tz::TimeZone;

/// Converts a value to a column's type. NULL stays NULL.
pub(crate) fn converted(
    table: &WritableTable,
    column: usize,
    value: Datum,
    from: &FieldType,
    eval: &EvalContext,
) -> Result<Datum> {
    let info = &table.info().columns[column];
    convert_for_column(value, from, &info.field_type, &info.name.original, eval)
}

/// Returns whether `value` violates the NOT NULL constraint of a column in a new row.
pub(crate) fn is_invalid_null(table: &WritableTable, column: usize, value: &Datum) -> bool {
    value.is_null()
        && table.info().columns[column].field_type.is_not_null()
        && table.auto_increment != Some(column)
}

/// Works like `converted`, and applies `null_replacement` if the column is NOT NULL.
pub(crate) fn column_value(
    table: &WritableTable,
    column: usize,
    value: Datum,
    from: &FieldType,
    eval: &EvalContext,
    refuses_null: bool,
) -> Result<Datum> {
    let value = converted(table, column, value, from, eval)?;
    match is_invalid_null(table, column, &value) {
        true => null_replacement(table, column, eval, refuses_null),
        false => Ok(value),
    }
}

/// Returns the implicit default that a NOT NULL column gets in place of NULL, with a warning. NULL is an error
/// in strict mode, and if `refuses_null` is set for a statement without IGNORE.
pub(super) fn null_replacement(
    table: &WritableTable,
    column: usize,
    eval: &EvalContext,
    refuses_null: bool,
) -> Result<Datum> {
    let info = &table.info().columns[column];
    let error = Error::column_cannot_be_null(&info.name);
    if eval.is_strict() || (refuses_null && !eval.ignores()) || !info.field_type.has_implicit_default() {
        return Err(error);
    }
    eval.warn(error);
    Ok(Datum::instead_of_null(&info.field_type))
}

/// Works like `default_value`, but leaves the report of a missing default to `NotNullRules::enforce`.
pub(crate) fn omitted_value(
    table: &WritableTable,
    column: usize,
    default: &Option<Expr>,
    row: &[Datum],
    eval: &EvalContext,
) -> Result<Datum> {
    match default {
        Some(_) => default_value(table, column, default, row, eval),
        None if !table.info().columns[column].field_type.has_implicit_default() => Ok(Datum::Null),
        None => Ok(Datum::implicit_default(&table.info().columns[column].field_type)),
    }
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

/// Converts a TIMESTAMP value from `zone` to UTC for storage. Other values are returned unchanged.
pub(crate) fn to_utc(value: Datum, ty: &FieldType, zone: &TimeZone) -> Result<Datum> {
    match value {
        Datum::Time(time) if ty.tp == TypeCode::Timestamp && !time.is_zero() => {
            Ok(Datum::Time(time.convert_zone(zone, &TimeZone::UTC)?))
        }
        other => Ok(other),
    }
}

/// Returns whether any stored value differs.
pub(crate) fn changed(old: &[Datum], new: &[Datum]) -> bool {
    old.iter()
        .zip(new)
        .any(|(old, new)| !ilmenite_table::is_same_value(old, new))
}

/// Returns whether any default expression may have to wait, for example to fetch a sequence value.
pub(crate) fn waits(defaults: &[Option<Expr>]) -> bool {
    defaults.iter().flatten().any(Expr::may_wait)
}

/// Returns the value for a NOT NULL column when the file supplies none: the current time for a TIMESTAMP, and
/// otherwise the type's implicit default.
pub(crate) fn missing_value(table: &WritableTable, column: usize, eval: &EvalContext) -> Result<Datum> {
    let info = &table.info().columns[column];
    let ty = &info.field_type;
    if !ty.has_implicit_default() {
        return Err(Error::column_cannot_be_null(&info.name));
    }
    if ty.tp != TypeCode::Timestamp {
        return Ok(Datum::instead_of_null(ty));
    }
    let now = Time::from_unix_micros(eval.now_micros, &eval.time_zone, TimeKind::Timestamp, 6)?;
    convert_for_column(Datum::Time(now), ty, ty, &info.name.original, eval)
}

/// Returns the value for a NOT NULL column whose field is NULL.
pub(crate) fn null_field_value(table: &WritableTable, column: usize, eval: &EvalContext) -> Result<Datum> {
    let name = &table.info().columns[column].name;
    eval.lossy(Error::null_to_not_null(name, eval.row_number()))?;
    missing_value(table, column, eval)
}
