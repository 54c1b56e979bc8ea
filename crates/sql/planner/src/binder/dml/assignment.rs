//! Shared helpers for DML statements: resolves target columns by name and binds the values assigned to them.

use ilmenite_catalog::TableInfo;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{ColumnName, Expr};
use ilmenite_parser::sql::{ColumnRef, Expr as Ast, Literal};
use ilmenite_plan::{AssignmentPlan, Privilege, PrivilegeExtent, ResolvedTable, Slot, virtual_schema};
use ilmenite_types::{Collation, FieldFlags, FieldType, TypeCode};

use crate::binder::defaults::{RowScope, default_expr, now};
use crate::binder::{Binder, Clause};
use crate::context::PlanEnv;
use crate::logical::source::{Source, SourceKind, row_id_column, same_name};

/// Looks up the target table of an insert, and returns it with the extent of the user's INSERT privilege. If
/// `replace` is set, the DELETE privilege is required as well.
pub(super) fn target<'e>(
    env: &'e PlanEnv<'_>,
    database: &str,
    table: &str,
    replace: bool,
) -> Result<(&'e ResolvedTable, PrivilegeExtent)> {
    let extent = env.extent(Privilege::Insert, database, table)?;
    if replace {
        env.check(Privilege::Delete, database, table)?;
    }
    if virtual_schema(database).is_some() {
        let (user, host) = env.context.user();
        return Err(Error::table_access_denied("INSERT", user, host, table));
    }
    Ok((env.context.table(database, table, false)?, extent))
}

pub(super) fn find_column(table: &ResolvedTable, name: &str) -> Result<usize> {
    table
        .info
        .public_columns()
        .position(|column| same_name(&column.name.original, name))
        .or_else(|| row_id_column(&table.info, name))
        .ok_or_else(|| Error::unknown_column(name, Clause::Fields.as_str()))
}

/// Resolves a possibly qualified column name to its position in the table. A qualifier must be the table's
/// name or alias.
pub(super) fn own_column(table: &ResolvedTable, alias: &str, name: &ColumnRef) -> Result<usize> {
    let is_table = |owner: &str| same_name(owner, alias) || same_name(owner, &table.info.name.original);
    let is_database = |database: &str| same_name(database, &table.database);
    match name.table.as_deref().is_none_or(is_table) && name.database.as_deref().is_none_or(is_database) {
        true => find_column(table, &name.name),
        false => Err(Error::unknown_column(
            ColumnName::from(name),
            Clause::Fields.as_str(),
        )),
    }
}

/// Opens a block for binding expressions over the row being built. Each slot number equals the column's
/// position in the table.
pub(super) fn row_block(binder: &mut Binder<'_>, table: &ResolvedTable, alias: &str) -> Result<usize> {
    let level = binder.open_block(None);
    let public = table.info.public_columns().count();
    binder.add_source(level, own_source(table, alias, SourceKind::Table(table.clone())))?;
    for column in 0..public {
        binder.blocks[level].slot(0, column);
    }
    Ok(level)
}

/// Creates a source that represents the statement's target table.
pub(super) fn own_source(table: &ResolvedTable, alias: &str, kind: SourceKind) -> Source {
    Source::new(
        alias.to_owned(),
        Some(table.database.to_string()),
        table.info.public_columns().count(),
        kind,
    )
}

/// Binds the value assigned to a column. Returns `None` for DEFAULT.
pub(super) fn value(
    binder: &mut Binder<'_>,
    level: usize,
    table: &ResolvedTable,
    column: usize,
    ast: &Ast,
) -> Result<Option<Expr>> {
    if matches!(ast, Ast::Default) {
        return Ok(None);
    }
    refuse_generated(table, column)?;
    let mut expr = binder.expr(level, Clause::Fields, ast)?;
    if !binder.blocks[level].aggregates.is_empty() {
        return Err(Error::invalid_group_func());
    }
    let ty = &table.info.columns[column].field_type;
    if let (true, Ast::Literal(Literal::String(_)), Some(text)) = (ty.is_vector(), ast, expr.const_value()) {
        expr = Expr::constant(text.clone(), string_type(binder.env.options.collation, ty));
    }
    binder.env.type_parameters(|types| types.derive(&expr, Some(ty)));
    Ok(Some(expr.into_assignment(ty)))
}

/// Returns the type of a string literal without an introducer that is assigned to `column`. Dumpling writes the text of
/// vectors after SET NAMES binary, so such a literal is read like a field of a file, which may be text or bytes.
pub(super) fn string_type(collation: Collation, column: &FieldType) -> FieldType {
    let text = FieldType {
        collation,
        ..FieldType::new(TypeCode::VarString)
    };
    match collation.is_binary() && column.is_vector() {
        true => FieldType {
            collation: Collation::UTF8MB4_BIN,
            subtype: column.subtype,
            ..text
        },
        false => text,
    }
}

/// Returns error 3105 if the column is generated, because a generated column cannot be assigned a value.
pub(super) fn refuse_generated(table: &ResolvedTable, column: usize) -> Result<()> {
    let info = &table.info;
    match &info.columns[column] {
        column if column.is_generated() => Err(Error::value_for_generated_column(&column.name, &info.name)),
        _ => Ok(()),
    }
}

/// Binds the value assigned to a column, replacing DEFAULT with the column's default expression. `base`
/// is the table's definition with its own column names, which a view may have replaced in `table`. A default
/// reads other columns from `source`.
pub(super) fn value_or_default(
    binder: &mut Binder<'_>,
    level: usize,
    (source, base): (usize, &TableInfo),
    table: &ResolvedTable,
    column: usize,
    ast: &Ast,
) -> Result<Expr> {
    match value(binder, level, table, column, ast)? {
        Some(value) => Ok(value),
        // A generated column is recomputed anyway, so NULL serves as a placeholder.
        None if table.info.columns[column].is_generated() => Ok(Expr::null()),
        None => {
            let (env, block) = (binder.env, &mut binder.blocks[level]);
            let read = &mut |at: usize| Ok(block.column_expr(source, at));
            default_expr(env, &mut RowScope { table: base, read }, column)
        }
    }
}

/// Adds an implicit assignment for each ON UPDATE CURRENT_TIMESTAMP column that the statement does not
/// assign.
pub(super) fn add_on_update(
    env: &PlanEnv<'_>,
    table: &ResolvedTable,
    target: usize,
    assignments: &mut Vec<AssignmentPlan>,
    slot: impl Fn(usize) -> Option<Slot>,
) -> Result<()> {
    for (at, column) in table.info.public_columns().enumerate() {
        let assigned = assignments.iter().any(|a| a.target == target && a.column == at);
        if column.field_type.flags.has(FieldFlags::ON_UPDATE_NOW) && !assigned {
            let value = now(env, &column.field_type)?;
            assignments.push(AssignmentPlan {
                target,
                column: at,
                slot: slot(at),
                value,
                automatic: true,
            });
        }
    }
    Ok(())
}
