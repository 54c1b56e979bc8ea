//! Builds expressions for column default values and for the statement's current timestamp.

use ilmenite_catalog::{ColumnInfo, TableRef};
use ilmenite_types::{DateFlags, Datum, FieldFlags, FieldType, TypeCode, default_bytes};

use crate::context::PlanEnv;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, ExprBuilder, NoColumns, convert_for_column};

/// Returns the default value of a column as an expression, or error 1364 if the column has no default.
pub(crate) fn default_expr(env: &PlanEnv<'_>, column: &ColumnInfo) -> Result<Expr> {
    match column_default(env, column)?.filter(|_| !column.is_generated()) {
        Some(expr) => Ok(expr),
        None => Err(Error::no_default_for_field(&column.name)),
    }
}

fn column_default(env: &PlanEnv<'_>, column: &ColumnInfo) -> Result<Option<Expr>> {
    let ty = &column.field_type;
    if column.is_generated() {
        // Use NULL as a placeholder for a generated column, which is computed after the other columns have
        // their values.
        return Ok(Some(Expr::constant(Datum::Null, ty.clone())));
    }
    let Some(text) = &column.default else {
        if !ty.flags.has(FieldFlags::NOT_NULL) || ty.flags.has(FieldFlags::AUTO_INCREMENT) {
            return Ok(Some(Expr::constant(Datum::Null, ty.clone())));
        }
        return Ok(None);
    };
    if column.default_is_expr {
        // The expression may have any type. Its result is converted to the column's type when a row uses the
        // default.
        return expression(env, text).map(Some);
    }
    let value = match ty.tp {
        // The catalog stores a BIT default as the bytes of the number.
        TypeCode::Bit => Datum::parse_default(text, ty, DateFlags::ZEROS)?,
        // The catalog stores a TIMESTAMP default in UTC.
        TypeCode::Timestamp if !text.starts_with("0000-") => {
            return expression(env, &format!("TIMESTAMP'{text}+00:00'")).map(Some);
        }
        _ => convert_for_column(
            Datum::Bytes(default_bytes(text).into()),
            &text_type(),
            ty,
            &column.name.original,
            &env.eval,
        )?,
    };
    Ok(Some(Expr::constant(value, ty.clone())))
}

fn text_type() -> FieldType {
    FieldType::new(TypeCode::VarString)
}

/// Returns a `NOW()` expression with the fractional-second precision of type `ty`.
pub(crate) fn now(env: &PlanEnv<'_>, ty: &FieldType) -> Result<Expr> {
    let fsp = ty.decimal.clamp(0, 6);
    expression(env, &format!("now({fsp})"))
}

/// Parses and binds an expression that the planner generated or that is stored in the catalog.
fn expression(env: &PlanEnv<'_>, text: &str) -> Result<Expr> {
    let ast = ilmenite_parser::parse_expression(text)?;
    ExprBuilder::new(&mut NoColumns, &env.options).build(&ast)
}

/// Returns the default expression of each public column, or `None` for a column that has no default.
pub(crate) fn all_defaults(env: &PlanEnv<'_>, table: &TableRef) -> Result<Vec<Option<Expr>>> {
    table
        .public_columns()
        .map(|column| column_default(env, column))
        .collect()
}
