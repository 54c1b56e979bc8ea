//! What columns are when nothing is said of them: their defaults as expressions, and the statement's time.

use ilmenite_catalog::{ColumnInfo, TableRef};
use ilmenite_types::{DateFlags, Datum, FieldFlags, FieldType, TypeCode, default_bytes};

use crate::context::PlanEnv;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, ExprBuilder, NoColumns, convert_for_column};

/// The default of a column as an expression: 1364 when it has none.
pub(crate) fn default_expr(env: &PlanEnv<'_>, column: &ColumnInfo) -> Result<Expr> {
    match column_default(env, column)?.filter(|_| !column.is_generated()) {
        Some(expr) => Ok(expr),
        None => Err(Error::no_default_for_field(&column.name)),
    }
}

fn column_default(env: &PlanEnv<'_>, column: &ColumnInfo) -> Result<Option<Expr>> {
    let ty = &column.field_type;
    if column.is_generated() {
        // Until the others have theirs.
        return Ok(Some(Expr::constant(Datum::Null, ty.clone())));
    }
    let Some(text) = &column.default else {
        if !ty.flags.has(FieldFlags::NOT_NULL) || ty.flags.has(FieldFlags::AUTO_INCREMENT) {
            return Ok(Some(Expr::constant(Datum::Null, ty.clone())));
        }
        return Ok(None);
    };
    if column.default_is_expr {
        // Whatever its type: it is converted to the column's when a row needs it.
        return expression(env, text).map(Some);
    }
    let value = match ty.tp {
        // Kept as the bytes of the number.
        TypeCode::Bit => Datum::parse_default(text, ty, DateFlags::ZEROS)?,
        // Stored in UTC.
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

/// The statement's time, as a value of a column of type `ty`.
pub(crate) fn now(env: &PlanEnv<'_>, ty: &FieldType) -> Result<Expr> {
    let fsp = ty.decimal.clamp(0, 6);
    expression(env, &format!("now({fsp})"))
}

/// An expression of ours, or kept in the catalog.
fn expression(env: &PlanEnv<'_>, text: &str) -> Result<Expr> {
    let ast = ilmenite_parser::parse_expression(text)?;
    ExprBuilder::new(&mut NoColumns, &env.options).build(&ast)
}

/// Of the public columns.
pub(crate) fn all_defaults(env: &PlanEnv<'_>, table: &TableRef) -> Result<Vec<Option<Expr>>> {
    table
        .public_columns()
        .map(|column| column_default(env, column))
        .collect()
}
