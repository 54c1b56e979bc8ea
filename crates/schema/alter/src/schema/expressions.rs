//! Handles the expressions in a table definition: generated columns, functional index parts and CHECK
//! constraints.
//!
//! This module resolves the column names in expressions, and prevents dropping or renaming a column that an
//! expression depends on.

use ilmenite_catalog::{
    CheckInfo, ColumnInfo, GeneratedColumnInfo, GoSetMember, IndexInfo, Name, SchemaState, TableInfo,
};
use ilmenite_error::Error;
use ilmenite_table::{ExprOwner, TableExpr, newest_column};
use ilmenite_types::{FieldFlags, FieldType, TypeCode};

use super::foreign_key::generated_name_number;
use super::index::index_name;
use super::subjob::SubJob;
use super::{check_name_length, reorder_columns};
use crate::error::{DdlError, Result};
use crate::statement::{AlterAction, IndexSpec};

/// The maximum length of a functional index part, in bytes. A longer result would be a TEXT, which cannot be
/// indexed.
const MAX_PART_BYTES: i64 = 65_535;

/// Completes an ALTER TABLE action: resolves the columns that its expressions read, and generates omitted
/// names. `later` holds the statement's remaining actions.
pub(super) fn complete_action(
    table: &TableInfo,
    action: &AlterAction,
    later: &[AlterAction],
) -> Result<AlterAction> {
    let mut action = action.clone();
    match &mut action {
        AlterAction::AddColumn { column, .. } | AlterAction::ModifyColumn { column, .. }
            if column.is_generated() =>
        {
            let after = TableInfo {
                columns: final_columns(table, later),
                ..table.clone()
            };
            define_column(&after, column)?;
        }
        AlterAction::AddCheck(check) => define_check(table, check)?,
        AlterAction::DropConstraint { name } => return drop_constraint(table, name),
        _ => {}
    }
    Ok(action)
}

/// Returns the columns that expressions can name after the remaining actions, because a generated column may
/// read a column that a later clause adds or renames.
fn final_columns(table: &TableInfo, remaining: &[AlterAction]) -> Vec<ColumnInfo> {
    let mut columns = table.columns.clone();
    for action in remaining {
        let named =
            |columns: &[ColumnInfo], name: &Name| columns.iter().position(|c| c.name.lower == name.lower);
        match action {
            AlterAction::AddColumn { column, .. } => columns.push((**column).clone()),
            AlterAction::ModifyColumn { name, column, .. } => {
                if let Some(at) = named(&columns, name) {
                    columns[at] = (**column).clone();
                }
            }
            AlterAction::RenameColumn { from, to } => {
                if let Some(at) = named(&columns, from) {
                    columns[at].name = to.clone();
                }
            }
            _ => {}
        }
    }
    for (offset, column) in columns.iter_mut().enumerate() {
        column.offset = offset;
    }
    columns
}

/// Validates the expression of a generated column, and records which columns it reads.
pub(super) fn define_column(table: &TableInfo, column: &mut ColumnInfo) -> Result<()> {
    if column.is_generated() {
        let owner = ExprOwner::Column(&column.name.original);
        let compiled = TableExpr::define(table, &column.generated.expression, owner)?;
        column.generated.reads = names_read(&table.columns, &compiled)
            .map(|name| (name, GoSetMember {}))
            .collect();
    }
    Ok(())
}

pub(super) fn names_read(columns: &[ColumnInfo], compiled: &TableExpr) -> impl Iterator<Item = String> {
    compiled.reads.iter().map(|at| columns[*at].name.lower.clone())
}

/// Validates a CHECK constraint, records the columns that it reads, and generates a name if it has none.
pub(super) fn define_check(table: &TableInfo, check: &mut CheckInfo) -> Result<()> {
    if check.name.original.is_empty() {
        let others = table.checks.list.iter();
        let numbers = others.filter_map(|other| generated_name_number(&table.name, "chk", &other.name));
        // If the suffix of generated constraint names has reached the maximum integer, it is reused, and the
        // name is later rejected as a duplicate.
        let number = numbers.max().unwrap_or(0).saturating_add(1);
        check.name = Name::new(format!("{}_chk_{number}", table.name.original));
    }
    let name = check.name.original.clone();
    check_name_length(&name)?;
    if table.checks.find(&name).is_some() {
        return Err(Error::duplicate_check_name(name).into());
    }
    let compiled = TableExpr::define(table, &check.condition, ExprOwner::Check(&name))?;
    if !compiled.expr.is_condition() {
        return Err(Error::check_is_no_condition(name).into());
    }
    let columns: Vec<Name> = compiled
        .reads
        .iter()
        .map(|at| table.columns[*at].name.clone())
        .collect();
    if check.in_column && columns.iter().any(|column| !check.columns.contains(column)) {
        return Err(Error::column_check_reads_others(name).into());
    }
    check.columns = columns;
    check.table = table.name.clone();
    Ok(())
}

/// Resolves DROP CONSTRAINT to the action that drops the primary key, CHECK constraint, foreign key or unique
/// index with that name.
fn drop_constraint(table: &TableInfo, name: &Name) -> Result<AlterAction> {
    if name.lower == "primary" {
        return Ok(AlterAction::DropPrimaryKey);
    }
    if table.checks.find(&name.lower).is_some() {
        return Ok(AlterAction::DropCheck { name: name.clone() });
    }
    if table
        .foreign_keys
        .own
        .iter()
        .any(|key| key.name.lower == name.lower)
    {
        return Ok(AlterAction::DropForeignKey { name: name.clone() });
    }
    match table.index(&name.lower) {
        Some(index) if index.unique => Ok(AlterAction::DropIndex {
            name: name.clone(),
            if_exists: false,
        }),
        _ => Err(Error::constraint_missing(name).into()),
    }
}

/// Adds a hidden generated column in `state` for each index part that is an expression. Returns the index
/// specification with those parts referring to the hidden columns.
pub(super) fn add_hidden_columns(
    table: &mut TableInfo,
    spec: &IndexSpec,
    state: SchemaState,
) -> Result<IndexSpec> {
    let mut spec = spec.clone();
    if spec.columns.iter().all(|part| part.expression.is_none()) {
        return Ok(spec);
    }
    if spec.primary {
        return Err(Error::primary_key_on_expression().into());
    }
    let name = index_name(table, &spec)?;
    for (at, part) in spec.columns.iter_mut().enumerate() {
        let Some(expression) = part.expression.take() else {
            continue;
        };
        let compiled = TableExpr::define(table, &expression, ExprOwner::Index(&name.original))?;
        if compiled.is_column() {
            return Err(Error::index_expression_is_column().into());
        }
        // The hidden column's name is derived from the index name. It may already be in use, because an
        // expression index that was renamed keeps the original names of its hidden columns.
        let mut hidden = format!("_V$_{name}_{at}");
        while table.column(&hidden).is_some() {
            hidden.push('_');
        }
        table.max_col_id += 1;
        let column = ColumnInfo {
            id: table.max_col_id,
            offset: table.columns.len(),
            state,
            generated: GeneratedColumnInfo {
                reads: names_read(&table.columns, &compiled)
                    .map(|name| (name, GoSetMember {}))
                    .collect(),
                expression,
                stored: false,
                hidden: true,
                ..GeneratedColumnInfo::default()
            },
            ..ColumnInfo::new(hidden, part_type(&compiled)?)
        };
        part.column = column.name.clone();
        table.columns.push(column);
    }
    spec.name = Some(name);
    Ok(spec)
}

/// Derives the types of the hidden columns of expression indexes again, after the columns that they read have
/// changed. Otherwise an index would clip the values of a column that has grown.
pub(super) fn retype_hidden_columns(table: &mut TableInfo, changed: &[String]) -> Result<()> {
    for at in 0..table.columns.len() {
        let column = &table.columns[at];
        let reads_changed = column.generated.reads.keys().any(|name| changed.contains(name));
        if !column.generated.hidden || !reads_changed {
            continue;
        }
        // An expression that refers to a dropped column is reported later by `check_column_dependencies`.
        if let Ok(compiled) = TableExpr::new(table, &column.generated.expression, ExprOwner::Index("")) {
            table.columns[at].field_type = part_type(&compiled)?;
        }
    }
    Ok(())
}

/// Returns the type of the hidden column that holds the values of an index expression.
fn part_type(compiled: &TableExpr) -> Result<FieldType> {
    let mut ty = compiled
        .array
        .as_ref()
        .unwrap_or(compiled.expr.field_type())
        .clone();
    let retained_flags = ty.flags.0 & (FieldFlags::UNSIGNED | FieldFlags::BINARY);
    ty.flags = FieldFlags(retained_flags);
    match ty.tp {
        _ if ty.is_geometry() => return Err(Error::spatial_functional_index().into()),
        TypeCode::Json => return Err(Error::index_on_json_expression().into()),
        TypeCode::Double | TypeCode::Float => ty.decimal = -1,
        TypeCode::VarString => ty.tp = TypeCode::Varchar,
        _ => {}
    }
    let bytes = i64::from(ty.flen) * i64::from(ty.charset().max_len);
    if ty.is_string() && (ty.is_blob() || bytes > MAX_PART_BYTES) {
        return Err(Error::index_on_long_expression().into());
    }
    Ok(ty)
}

/// Removes the hidden columns that no index uses any longer.
pub(super) fn drop_unused_hidden_columns(table: &mut TableInfo) -> Result<()> {
    let parts = table.indexes.iter().flat_map(|index| &index.columns);
    let used: Vec<usize> = parts.map(|part| part.offset).collect();
    let unused = |column: &ColumnInfo| column.generated.hidden && !used.contains(&column.offset);
    if table.columns.iter().any(unused) {
        reorder_columns(table, |table| table.columns.retain(|column| !unused(column)))?;
    }
    Ok(())
}

/// Returns the names of the columns that a partial index's condition reads.
pub(super) fn condition_reads(table: &TableInfo, index: &IndexInfo) -> Result<impl Iterator<Item = String>> {
    let names = match &index.condition[..] {
        "" => Vec::new(),
        condition => {
            let compiled = TableExpr::new(table, condition, ExprOwner::Index(&index.name.original))?;
            names_read(&table.columns, &compiled).collect()
        }
    };
    Ok(names.into_iter())
}

/// Returns whether an ALTER TABLE renames a column and also drops a generated column or partial index that
/// reads the column by its old name.
pub(super) fn drops_reader_of_renamed(before: &TableInfo, after: &TableInfo) -> Result<bool> {
    let dropped = before
        .columns
        .iter()
        .filter(|column| after.column_by_id(column.id).is_none());
    let mut read: Vec<String> = dropped
        .flat_map(|column| column.generated.reads.keys().cloned())
        .collect();
    for index in before
        .indexes
        .iter()
        .filter(|index| after.index_by_id(index.id).is_none())
    {
        read.extend(condition_reads(before, index)?);
    }
    let is_renamed = |old: &ColumnInfo| {
        after
            .column_by_id(old.id)
            .is_some_and(|new| new.name.lower != old.name.lower)
    };
    Ok(read.iter().filter_map(|name| before.column(name)).any(is_renamed))
}

/// Checks that every column read by a generated column, CHECK constraint or index expression still exists
/// under the same name, and that generated columns read only permitted columns.
pub(super) fn check_column_dependencies(before: &TableInfo, after: &TableInfo) -> Result<()> {
    for check in &after.checks.list {
        let existed_before = before.checks.list.iter().any(|old| old.id == check.id);
        for column in &check.columns {
            if resolve_dependency(before, after, &column.lower, existed_before).is_none() {
                let name = display_name(before, &column.lower);
                return Err(Error::column_has_check_dependency(&check.name, name).into());
            }
        }
    }
    for column in after.columns.iter().filter(|column| column.is_generated()) {
        let existed_before = before.column_by_id(column.id).is_some_and(|old| {
            old.state == SchemaState::Public && old.generated.expression == column.generated.expression
        });
        for name in column.generated.reads.keys() {
            let Some(read) = resolve_dependency(before, after, name, existed_before) else {
                let name = display_name(before, name);
                return Err(match column.generated.hidden {
                    true => Error::column_has_index_dependency(name).into(),
                    false => Error::column_has_generated_dependency(name).into(),
                });
            };
            if read.is_generated() && read.offset >= column.offset {
                return Err(Error::generated_column_not_prior().into());
            }
            if read.field_type.flags.has(FieldFlags::AUTO_INCREMENT) {
                return Err(Error::generated_reads_auto_increment(&column.name).into());
            }
        }
    }
    for index in after.indexes.iter().filter(|index| !index.condition.is_empty()) {
        let Some(old) = before.index_by_id(index.id) else {
            continue;
        };
        for name in condition_reads(before, old)? {
            if resolve_dependency(before, after, &name, true).is_none() {
                return Err(Error::column_has_index_dependency(display_name(before, &name)).into());
            }
        }
    }
    Ok(())
}

fn display_name<'n>(table: &'n TableInfo, name: &'n str) -> &'n str {
    table.column(name).map_or(name, |column| &column.name.original)
}

/// Returns the column called `name` after the change. If the referencing expression already existed
/// (`existed_before`), the name must still refer to the same column.
fn resolve_dependency<'t>(
    before: &TableInfo,
    after: &'t TableInfo,
    name: &str,
    existed_before: bool,
) -> Option<&'t ColumnInfo> {
    let read = after.column(name)?;
    let same = before.column(name).is_some_and(|old| old.id == read.id);
    (same || !existed_before).then_some(read)
}

/// Rejects a column modification that switches between a virtual generated column and a stored one.
pub(super) fn check_virtual_unchanged(old: &ColumnInfo, new: &ColumnInfo) -> Result<()> {
    if old.is_virtual() != new.is_virtual() {
        return Err(Error::unsupported_on_generated_column("Changing the STORED status").into());
    }
    Ok(())
}

/// Puts new and newly enforced CHECK constraints into write-only state. Writers enforce them from then on,
/// and existing rows are validated afterwards.
pub(super) fn begin_checks(table: &mut TableInfo, subjobs: &[SubJob]) {
    for subjob in subjobs {
        match &subjob.action {
            AlterAction::AddCheck(check) if check.enforced => {
                push_check(table, check, SchemaState::WriteOnly);
            }
            AlterAction::EnforceCheck { name, enforced: true } => {
                let mut checks = table.checks.list.iter_mut();
                if let Some(check) = checks.find(|check| check.name.lower == name.lower && !check.enforced) {
                    check.enforced = true;
                    check.state = CheckInfo::BEING_ENFORCED;
                }
            }
            _ => {}
        }
    }
}

/// Records the new names of renamed columns, so that the job's new expressions can refer to the columns by
/// those names.
pub(super) fn begin_renames(table: &mut TableInfo, after: &TableInfo) {
    for column in &mut table.columns {
        let renamed = after
            .column_by_id(column.id)
            .filter(|new| new.name.lower != column.name.lower);
        column.changing_name = renamed.map(|new| new.name.clone());
    }
}

pub(super) fn end_renames(table: &mut TableInfo) {
    table
        .columns
        .iter_mut()
        .for_each(|column| column.changing_name = None);
}

/// Checks that the column names in the expressions that an ALTER TABLE adds resolve to the intended columns
/// while the job runs. Until the change becomes visible, these expressions are evaluated against the table's
/// current columns, which the same statement may rename.
pub(super) fn check_names_read(table: &TableInfo, after: &TableInfo) -> Result<()> {
    let is_found = |name: &str| {
        let found = newest_column(&table.columns, name, None);
        let wanted = after.column(name);
        let mut pair = found.into_iter().zip(wanted);
        pair.any(|(found, wanted)| found.state != SchemaState::Public || found.id == wanted.id)
    };
    let unsupported = |what: &Name| {
        Err(DdlError::unsupported(format!(
            "creation of '{what}' in a statement that renames columns that it depends on: rename the \
             columns in a separate statement"
        )))
    };
    let is_filled = |column: &&ColumnInfo| {
        column.is_generated()
            && after
                .column_by_id(column.id)
                .is_some_and(|new| new.default_is_expr)
    };
    let generated = after.columns.iter().filter(|column| column.is_generated());
    for column in generated.chain(table.columns.iter().filter(is_filled)) {
        let now = newest_column(&table.columns, &column.name.lower, None);
        let is_new = now.is_some_and(|now| now.state != SchemaState::Public);
        if is_new && !column.generated.reads.keys().all(|name| is_found(name)) {
            return unsupported(&column.name);
        }
    }
    let checks = table.checks.list.iter();
    for check in checks.filter(|check| check.state != SchemaState::Public) {
        if !check.columns.iter().all(|name| is_found(&name.lower)) {
            return unsupported(&check.name);
        }
    }
    let indexes = table.indexes.iter();
    for index in indexes.filter(|index| index.state != SchemaState::Public) {
        if !condition_reads(after, index)?.all(|name| is_found(&name)) {
            return unsupported(&index.name);
        }
    }
    Ok(())
}

/// Rolls back `begin_checks`, which made writers enforce the CHECK constraints that the statement adds or
/// enables.
pub(super) fn end_checks(table: &mut TableInfo, subjobs: &[SubJob]) {
    let is_new = |check: &CheckInfo| {
        let added =
            |subjob: &SubJob| matches!(&subjob.action, AlterAction::AddCheck(new) if new.name == check.name);
        subjobs.iter().any(added)
    };
    let checks = &mut table.checks.list;
    checks.retain(|check| check.state == SchemaState::Public || !is_new(check));
    for check in checks
        .iter_mut()
        .filter(|check| check.state != SchemaState::Public)
    {
        check.enforced = false;
        check.state = SchemaState::Public;
    }
}

/// Adds a CHECK constraint to the table in `state`, or changes its state if it already exists.
pub(super) fn put_check(table: &mut TableInfo, check: &CheckInfo, state: SchemaState) {
    if let Some(known) = table
        .checks
        .list
        .iter_mut()
        .find(|known| known.name == check.name)
    {
        known.state = state;
        return;
    }
    push_check(table, check, state);
}

fn push_check(table: &mut TableInfo, check: &CheckInfo, state: SchemaState) {
    let checks = &mut table.checks;
    checks.max_id += 1;
    checks.list.push(CheckInfo {
        id: checks.max_id,
        state,
        ..check.clone()
    });
}
