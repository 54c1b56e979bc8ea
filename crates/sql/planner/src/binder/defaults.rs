//! Builds expressions for column default values and for the statement's current timestamp.

use ilmenite_catalog::{ColumnInfo, TableInfo};
use ilmenite_parser::sql::{self, TemporalKind};
use ilmenite_plan::expr_analysis::walk;
use ilmenite_types::{DateFlags, Datum, FieldFlags, FieldType, TypeCode, default_bytes};

use crate::context::PlanEnv;
use crate::logical::block::QueryBlock;
use crate::logical::query::LogicalBody;
use crate::logical::source::SourceKind;
use crate::logical::{SharedQuery, resolve_shared};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{ColumnName, Expr, ExprBuilder, NoColumns, Op, Scope, convert_for_column};

/// The scope of an expression in a table definition, whose names refer to the other columns of the row.
pub(super) struct RowScope<'a> {
    pub table: &'a TableInfo,
    /// Returns the expression that reads the column at a position.
    pub read: &'a mut dyn FnMut(usize) -> Result<Expr>,
}

impl Scope for RowScope<'_> {
    fn usage(&self) -> ilmenite_expr::ExprUse {
        ilmenite_expr::ExprUse::Definition
    }

    fn column(&mut self, name: &ColumnName<'_>) -> Result<Expr> {
        let column = self.table.column(name.column);
        (self.read)(
            column
                .ok_or_else(|| Error::unknown_column(name, "default value expression"))?
                .offset,
        )
    }
}

/// Returns the default value of the column at position `at` as an expression, or error 1364 if the column has
/// no default.
pub(super) fn default_expr(env: &PlanEnv<'_>, row: &mut RowScope<'_>, at: usize) -> Result<Expr> {
    let column = &row.table.columns[at];
    match column_default(env, row, column)?.filter(|_| !column.is_generated()) {
        Some(expr) => Ok(expr),
        None => Err(Error::no_default_for_field(&column.name)),
    }
}

/// Returns the table column that a column of a source passes on unchanged, through views and derived tables.
pub(super) fn base_column<'q>(
    shared: &'q [SharedQuery],
    block: &'q QueryBlock,
    (source, column): (usize, usize),
) -> Option<(&'q TableInfo, usize)> {
    let (source, column) = block.behind(source, column);
    let query = match &block.sources[source].kind {
        SourceKind::Table(table) => return Some((&table.info, column)),
        SourceKind::NewRow { table, .. } => return Some((table, column)),
        _ => resolve_shared(shared, block.query_of(source)?),
    };
    let LogicalBody::Select(select) = &query.body else {
        return None;
    };
    let Op::Column { slot, .. } = select.items[column].op else {
        return None;
    };
    base_column(shared, &query.block, query.block.owner(slot)?)
}

fn column_default(env: &PlanEnv<'_>, row: &mut RowScope<'_>, column: &ColumnInfo) -> Result<Option<Expr>> {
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
        return Ok(Some(table_expression(env, row, text)?.into_assignment(ty)));
    }
    let value = match ty.tp {
        // The catalog stores a BIT default as the bytes of the number.
        TypeCode::Bit => Datum::parse_default(text, ty, DateFlags::ZEROS)?,
        // The catalog stores a TIMESTAMP default in UTC.
        TypeCode::Timestamp if !text.starts_with("0000-") => {
            let (kind, text) = (TemporalKind::Timestamp, format!("{text}+00:00"));
            return expression(env, &sql::Expr::Temporal { kind, text }).map(Some);
        }
        // As in MySQL, the SQL mode of the current session does not apply to a stored date.
        TypeCode::Date | TypeCode::DateTime | TypeCode::Timestamp => {
            Datum::parse_default(text, ty, DateFlags::ANY)?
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
pub(super) fn now(env: &PlanEnv<'_>, ty: &FieldType) -> Result<Expr> {
    let fsp = ty.decimal.clamp(0, 6);
    expression(env, &sql::Expr::call("now", vec![sql::Expr::number(fsp as u64)]))
}

/// Binds an expression that the planner generated.
fn expression(env: &PlanEnv<'_>, ast: &sql::Expr) -> Result<Expr> {
    ExprBuilder::new(&mut NoColumns, &env.options).build(ast)
}

/// Parses and binds an expression of the table's definition.
fn table_expression(env: &PlanEnv<'_>, row: &mut RowScope<'_>, text: &str) -> Result<Expr> {
    let mut options = env.options.clone();
    if let Some(collation) = row.table.recorded_collation() {
        (options.collation, options.utf8mb4_collation) = (collation, collation);
    }
    ExprBuilder::new(row, &options).build(&ilmenite_parser::parse_expression(text)?)
}

/// The expressions that complete a new row, as `InsertPlan::defaults` and `InsertPlan::late_defaults`.
pub(super) struct RowDefaults {
    pub defaults: Vec<Option<Expr>>,
    pub late: Vec<usize>,
}

/// Binds the defaults of a table for a statement that assigns the columns for which `is_given` holds.
pub(super) fn row_defaults(
    env: &PlanEnv<'_>,
    table: &TableInfo,
    is_given: impl Fn(usize) -> bool,
) -> Result<RowDefaults> {
    let read = &mut |at: usize| {
        let column = &table.columns[at];
        Ok(Expr::column(at, column.field_type.clone(), &column.name.original))
    };
    let row = &mut RowScope { table, read };
    let defaults = table
        .public_columns()
        .map(|column| column_default(env, row, column));
    let mut defaults = defaults.collect::<Result<Vec<_>>>()?;
    let (mut late, mut needed) = (Vec::new(), Vec::new());
    // An expression reads only those computed columns that precede it, so one backward pass finds them all.
    for (at, default) in defaults.iter_mut().enumerate().rev() {
        let column = &table.columns[at];
        // Generated columns are otherwise computed only when the row is written, which is too late for a
        // default that reads them.
        let is_input = column.is_generated() && needed.contains(&at);
        if is_input {
            *default = Some(
                table_expression(env, row, &column.generated.expression)?.into_assignment(&column.field_type),
            );
        }
        let Some(default) = default else { continue };
        let known = needed.len();
        walk(default, &mut |node| {
            if let Op::Column { slot, .. } = node.op {
                needed.push(slot);
            }
        });
        if is_input || (needed.len() > known && !is_given(at)) {
            late.push(at);
        }
    }
    late.reverse();
    Ok(RowDefaults { defaults, late })
}
