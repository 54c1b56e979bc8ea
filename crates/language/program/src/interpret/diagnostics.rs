//! Executes GET DIAGNOSTICS.

use ilmenite_error::{Error, Result, Warning, WarningLevel, Warnings};
use ilmenite_parser::{ConditionItem, DiagnosticsItem, sql};
use ilmenite_types::{Collation, Datum, FieldType, TypeCode};

use super::handlers::RunningHandler;
use super::host::{Host, TypedValue};
use crate::instruction::Target;

/// Assigns items of the diagnostics area to variables. `stacked` selects the area with which that handler
/// started, instead of the current one.
///
/// The statement usually runs in a handler, so as in MySQL it does not fail. A value that does not fit is
/// truncated silently, and the error for an invalid condition number is only added to the diagnostics area.
pub(super) async fn get(
    host: &mut dyn Host,
    stacked: Option<&RunningHandler<'_>>,
    number: Option<&sql::Expr>,
    items: &[(Target, DiagnosticsItem)],
) -> Result<()> {
    let number = match number {
        Some(number) => condition_number(&host.evaluate(number, false).await?),
        None => None,
    };
    let (row_count, area) = match stacked {
        Some(handler) => (handler.row_count, &handler.stacked),
        None => (host.row_count(), &*host.diagnostics()),
    };
    let values: Result<Vec<TypedValue>> = items
        .iter()
        .map(|(_, item)| item_value(area, row_count, number, *item))
        .collect();
    let before = host.diagnostics().clone();
    let assigned = values.and_then(|values| {
        let mut assignments = items.iter().zip(values);
        assignments.try_for_each(|((target, _), value)| host.assign_leniently(target, value))
    });
    *host.diagnostics() = before;
    if let Err(error) = assigned {
        host.diagnostics().add(Warning::new(WarningLevel::Error, error));
    }
    Ok(())
}

/// Returns the 1-based number that a `CONDITION` clause specifies, or `None` if it is not a natural number.
fn condition_number(typed: &TypedValue) -> Option<usize> {
    let text = typed.value.to_text(&typed.field_type)?;
    let number: f64 = std::str::from_utf8(&text).ok()?.trim().parse().ok()?;
    (number >= 0.5).then(|| number.round() as usize)
}

fn item_value(
    area: &Warnings,
    row_count: i64,
    number: Option<usize>,
    item: DiagnosticsItem,
) -> Result<TypedValue> {
    let item = match item {
        DiagnosticsItem::Number => return Ok(integer(area.kept().len() as i64)),
        DiagnosticsItem::RowCount => return Ok(integer(row_count)),
        DiagnosticsItem::Condition(item) => item,
    };
    let condition = number.and_then(|number| area.kept().get(number - 1));
    let condition = condition.ok_or_else(Error::invalid_condition_number)?;
    Ok(match (item, &condition.items) {
        (ConditionItem::MysqlErrno, _) => integer(condition.code.into()),
        (ConditionItem::MessageText, _) => string(&condition.message),
        (ConditionItem::ReturnedSqlstate, _) => string(&String::from_utf8_lossy(&condition.sqlstate)),
        (_, Some(signalled)) => string(signalled.get(item.as_str()).map_or("", String::as_str)),
        (ConditionItem::ClassOrigin, None) => origin(is_standard_class(condition.sqlstate)),
        (ConditionItem::SubclassOrigin, None) => {
            origin(is_standard_class(condition.sqlstate) || condition.sqlstate.ends_with(b"000"))
        }
        (_, None) => string(""),
    })
}

/// Returns whether the SQL standard reserves the class of an SQLSTATE.
fn is_standard_class(sqlstate: [u8; 5]) -> bool {
    matches!(sqlstate[0], b'0'..=b'4' | b'A'..=b'H')
}

fn origin(is_standard: bool) -> TypedValue {
    string(if is_standard { "ISO 9075" } else { "MySQL" })
}

fn integer(value: i64) -> TypedValue {
    TypedValue {
        value: Datum::Int(value),
        field_type: FieldType::new(TypeCode::LongLong),
    }
}

fn string(text: &str) -> TypedValue {
    let mut field_type = FieldType::new(TypeCode::VarString);
    // MySQL's items are case-insensitive. Its utf8mb3 could not hold every message.
    field_type.collation = Collation::UTF8MB4_GENERAL_CI;
    TypedValue {
        value: Datum::text(text),
        field_type,
    }
}
