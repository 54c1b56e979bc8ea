//! Evaluates a column's default once, for existing rows that get the default without being rewritten.

use ilmenite_catalog::{ColumnInfo, DefaultKind, TableInfo};
use ilmenite_error::{Error, Result, code};
use ilmenite_expr::{EvalContext, Expr, StatementFacts, convert_for_column};
use ilmenite_types::{Datum, Time, TimeKind, TypeCode};
use jiff::tz::TimeZone;

use crate::generated_columns::{ExprOwner, TableExpr};

/// Evaluates a column's default at the time `now` in the session time zone `zone`. The result has the format
/// of `ColumnInfo::origin_default`. Fails for a default that differs from row to row, such as UUID().
/// Returns `None` for a default that reads other columns, which has to be computed for each row.
pub fn default_value_at(
    column: &ColumnInfo,
    table: &TableInfo,
    now: jiff::Timestamp,
    zone: &TimeZone,
) -> Result<Option<String>> {
    let Some(text) = column.default.as_ref().filter(|_| column.default_is_expr) else {
        return Ok(column.default.clone());
    };
    let ty = &column.field_type;
    if column.default_kind() != DefaultKind::CurrentTimestamp {
        return match TableExpr::define(table, text, ExprOwner::Default(&column.name.original)) {
            Ok(compiled) if compiled.reads.is_empty() => {
                Ok(evaluate(column, &compiled.expr, now, zone)?.to_default(ty))
            }
            // The statement may add the column, or remove its AUTO_INCREMENT. If it does not, the job reports the
            // error.
            Err(error)
                if ![code::unknown_column, code::default_reads_auto_increment].contains(&error.code) =>
            {
                Err(error)
            }
            _ => Ok(None),
        };
    }
    let (fsp, utc) = (ty.decimal.clamp(0, 6) as u8, TimeZone::UTC);
    let zone = if ty.tp == TypeCode::Timestamp { &utc } else { zone };
    let time =
        Time::from_unix_micros(now.as_microsecond(), zone, TimeKind::DateTime, 6)?.truncate_to_fsp(fsp);
    let text = Datum::Time(time).to_text(ty).unwrap_or_default();
    Ok(Some(String::from_utf8_lossy(&text).into_owned()))
}

fn evaluate(column: &ColumnInfo, expr: &Expr, now: jiff::Timestamp, zone: &TimeZone) -> Result<Datum> {
    let (ty, name) = (&column.field_type, &column.name.original);
    if expr.is_volatile() {
        return Err(Error::unsafe_system_function());
    }
    let eval = EvalContext::new(StatementFacts {
        now_micros: now.as_microsecond(),
        time_zone: zone.clone(),
        writes: true,
        ..StatementFacts::default()
    });
    let value = convert_for_column(expr.eval_exact(&[], &eval)?, expr.field_type(), ty, name, &eval)?;
    match value {
        Datum::Null if ty.is_not_null() => Err(Error::column_cannot_be_null(name)),
        Datum::Time(time) if ty.tp == TypeCode::Timestamp => {
            Ok(Datum::Time(time.convert_zone(zone, &TimeZone::UTC)?))
        }
        value => Ok(value),
    }
}
