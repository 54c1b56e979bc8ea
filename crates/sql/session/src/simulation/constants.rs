//! Finds the errors of a planned INSERT or UPDATE that do not depend on the stored rows: a constant that does
//! not fit its column, and a missing value for a column without a default.

use std::sync::atomic::Ordering;

use ilmenite_catalog::{ColumnInfo, TableInfo, TriggerTiming};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{EvalContext, Expr, convert_for_column};
use ilmenite_plan::{InsertPlan, InsertSource, PlannedStatement, PlannedStatementKind};
use ilmenite_types::{Datum, FieldFlags, FieldType, TypeCode};

use crate::context::SessionContext;
use crate::statement::eval_context;

/// Fails with the error that the statement would get as soon as it writes a row.
pub fn check_written_constants(ctx: &SessionContext, planned: &PlannedStatement) -> Result<()> {
    if planned.ignores() || !ctx.vars.sql_mode.is_strict() {
        return Ok(());
    }
    let eval = &eval_context(ctx, true, &[]);
    match &planned.kind {
        PlannedStatementKind::Insert(plan) => check_insert(plan, eval),
        PlannedStatementKind::Update(plan) => plan.assignments.iter().try_for_each(|set| {
            check_expression(&plan.targets[set.target].table.info, set.column, &set.value, eval)
        }),
        _ => Ok(()),
    }
}

fn check_insert(plan: &InsertPlan, eval: &EvalContext) -> Result<()> {
    let table = &plan.table.info;
    for (at, (column, default)) in table.columns.iter().zip(&plan.defaults).enumerate() {
        // An ENUM without a DEFAULT defaults to its first member.
        let is_missing =
            default.is_none() && column.field_type.tp != TypeCode::Enum && !plan.columns.contains(&at);
        if is_missing && needs_value(table, column) {
            return Err(Error::no_default_for_field(&column.name));
        }
    }
    let InsertSource::Values(rows, literals) = &plan.source else {
        return Ok(());
    };
    for row in rows {
        for (at, value) in plan.columns.iter().zip(row) {
            value
                .iter()
                .try_for_each(|value| check_expression(table, *at, value, eval))?;
        }
        eval.row_number.fetch_add(1, Ordering::Relaxed);
    }
    if let Some(literals) = literals {
        let number_type = FieldType::new(TypeCode::LongLong);
        for row in literals.values.chunks(plan.columns.len().max(1)) {
            for ((at, value), text_type) in plan.columns.iter().zip(row).zip(&literals.text_types) {
                let from = match value {
                    Datum::Bytes(_) => text_type,
                    _ => &number_type,
                };
                check_value(table, *at, value, from, eval)?;
            }
            eval.row_number.fetch_add(1, Ordering::Relaxed);
        }
    }
    Ok(())
}

/// Returns whether the column rejects NULL and nothing but the statement can supply its value.
fn needs_value(table: &TableInfo, column: &ColumnInfo) -> bool {
    column.field_type.is_not_null()
        && !column.field_type.flags.has(FieldFlags::AUTO_INCREMENT)
        && !column.is_generated()
        && table
            .triggers
            .iter()
            .all(|trigger| trigger.timing != TriggerTiming::Before)
}

fn check_expression(table: &TableInfo, at: usize, value: &Expr, eval: &EvalContext) -> Result<()> {
    value.const_value().map_or(Ok(()), |constant| {
        check_value(table, at, constant, value.field_type(), eval)
    })
}

fn check_value(
    table: &TableInfo,
    at: usize,
    value: &Datum,
    from: &FieldType,
    eval: &EvalContext,
) -> Result<()> {
    let column = &table.columns[at];
    match convert_for_column(
        value.clone(),
        from,
        &column.field_type,
        &column.name.original,
        eval,
    )? {
        Datum::Null if needs_value(table, column) => Err(Error::column_cannot_be_null(&column.name)),
        _ => Ok(()),
    }
}
