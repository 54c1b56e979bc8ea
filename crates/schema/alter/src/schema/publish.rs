//! Implements the publish step of an ALTER TABLE, in which all of the statement's changes become visible in
//! one schema version.

use ilmenite_catalog::{
    CheckInfo, ColumnId, ColumnInfo, GeneratedColumnInfo, IndexId, IndexInfo, SchemaState, TableInfo,
};
use ilmenite_types::{Collation, FieldFlags, FieldType, TypeCode};

use super::column::{implicit_default, is_text, place_column, set_origin_default_if_required};
use super::expiry::publish_expiry;
use super::expressions::{end_renames, put_check, retype_hidden_columns};
use super::foreign_key::foreign_key_from_spec;
use super::subjob::SubJob;
use super::type_change::{end_type_changes, prefix_length_for, publish_shadow};
use super::{recompute_key_flags, reorder_columns};
use crate::error::{DdlError, Result};
use crate::statement::{AlterAction, ColumnPosition, ForeignKeySpec};

/// Makes all changes of an ALTER TABLE visible in a single step. Dropped columns and indexes become
/// write-only and move to the end of their lists, after any remaining object with the same name. Does not
/// apply `RenameTable` or `AutoIncrement` actions, which change the table's database, name or id allocator.
pub fn publish_alter(table: &mut TableInfo, subjobs: &[SubJob]) -> Result<()> {
    let is_unreadable = |column: &ColumnInfo| ilmenite_table::missing_value(column).is_err();
    // Note the columns whose `origin_default` (the value for rows that predate the column) was already
    // unparsable. Those defaults are not reset below, so reads keep reporting the error.
    let damaged: Vec<ColumnId> = table
        .columns
        .iter()
        .filter(|c| is_unreadable(c))
        .map(|c| c.id)
        .collect();
    let expiry_column = table.expiry_column().map(ColumnInfo::lineage);
    for subjob in subjobs.iter().filter(|s| s.skipped.is_none()) {
        publish_one(table, subjob)?;
    }
    end_type_changes(table);
    end_renames(table);
    publish_expiry(table, expiry_column, subjobs);
    table.row_numbering = None;
    if let Some(erased) = table.lineage.erasing_columns.take() {
        table.lineage.erased_columns = erased;
    }
    for column in &mut table.columns {
        // Reset an `origin_default` (the value for rows that predate the column) that does not fit the
        // column's new type. No row depends on it, because all rows were validated against the new type.
        if is_unreadable(column) && !damaged.contains(&column.id) {
            column.origin_default = None;
            set_origin_default_if_required(column);
        }
    }
    recompute_key_flags(table);
    Ok(())
}

fn publish_one(table: &mut TableInfo, subjob: &SubJob) -> Result<()> {
    if let Some(original_id) = subjob.shadow_of {
        return publish_shadow(table, subjob, original_id);
    }
    for id in subjob.dropped_indexes() {
        let at = index_position(table, id)?;
        let mut index = table.indexes.remove(at);
        index.state = SchemaState::WriteOnly;
        table.indexes.push(index);
    }
    let index_id = subjob.index_id.unwrap_or_default();
    let column_id = subjob.column_id.unwrap_or_default();
    match &subjob.action {
        AlterAction::AddIndex(spec) => add_index(table, index_id, spec.primary)?,
        AlterAction::RestoreIndex { id, .. } => restore_index(table, *id)?,
        AlterAction::RenameIndex { to, .. } => {
            let index = index_mut(table, index_id)?;
            (index.name, index.implicit) = (to.clone(), false);
        }
        AlterAction::IndexVisibility { invisible, .. } => index_mut(table, index_id)?.invisible = *invisible,
        AlterAction::ColumnVisibility { invisible, .. } => {
            column_mut(table, column_id)?.invisible = *invisible
        }
        AlterAction::AddColumn { position, .. } => add_column(table, subjob, position.as_ref())?,
        AlterAction::DropColumn { name, .. } => {
            // CHECK constraints that refer only to this column are dropped with it.
            let reads_only_column =
                |check: &CheckInfo| matches!(&check.columns[..], [only] if only.lower == name.lower);
            table.checks.list.retain(|check| !reads_only_column(check));
            drop_column(table, column_id)?;
        }
        AlterAction::ModifyColumn {
            column: new,
            position,
            ..
        } => modify_column(table, column_id, new, position.as_ref())?,
        AlterAction::RenameColumn { to, .. } => {
            column_mut(table, column_id)?.name = to.clone();
            reorder_columns(table, |_| {})?;
        }
        AlterAction::SetDefault { default, is_expr, .. } => {
            set_default(table, column_id, default.clone(), *is_expr, false)?;
        }
        AlterAction::DropDefault { .. } => set_default(table, column_id, None, false, true)?,
        AlterAction::Comment(comment) => table.comment = comment.clone(),
        AlterAction::Options(options) => {
            for (name, value) in options {
                table.set_option(name, value.as_deref());
            }
        }
        AlterAction::AutoIdCache(size) => table.auto_id_cache = *size,
        AlterAction::ShardRowIds(bits) => table.shard_row_id_bits = *bits,
        AlterAction::AutoRandom(option) => table.auto_random = *option,
        AlterAction::Charset {
            charset,
            collate,
            columns,
        } => {
            (table.charset, table.collate) = (charset.clone(), collate.clone());
            if *columns {
                convert_text_columns(table, Collation::stored(charset, collate))?;
            }
        }
        AlterAction::AddForeignKey(spec) => {
            add_foreign_key(table, subjob.foreign_key_id.unwrap_or_default(), spec)
        }
        AlterAction::DropForeignKey { .. } => {
            let dropped = subjob.foreign_key_id;
            table.foreign_keys.own.retain(|key| Some(key.id) != dropped);
        }
        AlterAction::AddCheck(check) => put_check(table, check, SchemaState::Public),
        AlterAction::DropCheck { name } => table.checks.list.retain(|check| check.name.lower != name.lower),
        AlterAction::EnforceCheck { name, enforced } => {
            let checks = table.checks.list.iter_mut();
            for check in checks.filter(|check| check.name.lower == name.lower) {
                check.enforced = *enforced;
                check.state = SchemaState::Public;
            }
        }
        AlterAction::DropIndex { .. }
        | AlterAction::DropPrimaryKey
        | AlterAction::DropConstraint { .. }
        | AlterAction::AutoIncrement(_)
        | AlterAction::Undo(_)
        | AlterAction::ForgetKept { .. }
        | AlterAction::RebuildIndex { .. }
        | AlterAction::ClusterPrimaryKey
        | AlterAction::Repartition(_)
        | AlterAction::OrderRows(_)
        | AlterAction::SetExpiry(_)
        | AlterAction::RemoveExpiry
        | AlterAction::RenameTable(_) => {}
    }
    Ok(())
}

fn add_column(table: &mut TableInfo, subjob: &SubJob, position: Option<&ColumnPosition>) -> Result<()> {
    let id = subjob.column_id.unwrap_or_default();
    let column = column_mut(table, id)?;
    column.state = SchemaState::Public;
    if subjob.fills_from_default {
        column.generated = GeneratedColumnInfo::default();
    }
    table.kept_columns.retain(|entry| entry.column.id != id);
    place_column(table, id, position)
}

fn convert_text_columns(table: &mut TableInfo, collation: Collation) -> Result<()> {
    for column in table.columns.iter_mut().filter(|c| is_text(c)) {
        widen_text_type(&mut column.field_type, collation);
        set_collation(&mut column.field_type, collation);
    }
    let texts = table.public_columns().filter(|c| is_text(c));
    let texts: Vec<String> = texts.map(|c| c.name.lower.clone()).collect();
    retype_hidden_columns(table, &texts)
}

/// Publishes a foreign key. The key is already in the table if the job validated it, and is added otherwise.
fn add_foreign_key(table: &mut TableInfo, id: i64, spec: &ForeignKeySpec) {
    let keys = &mut table.foreign_keys.own;
    match keys.iter_mut().find(|key| key.id == id) {
        Some(key) => {
            key.state = SchemaState::Public;
            key.column_ids.clear();
        }
        None => keys.push(foreign_key_from_spec(
            spec,
            id,
            spec.name.clone().unwrap_or_default(),
            SchemaState::Public,
        )),
    }
}

fn add_index(table: &mut TableInfo, id: IndexId, primary: bool) -> Result<()> {
    let at = index_position(table, id)?;
    let mut index = table.indexes.remove(at);
    index.state = SchemaState::Public;
    index.building_job = None;
    index.primary = primary;
    for part in &index.columns {
        let column = &mut table.columns[part.offset];
        if column.generated.hidden {
            column.state = SchemaState::Public;
        }
    }
    let public = table
        .indexes
        .iter()
        .take_while(|i| i.state == SchemaState::Public);
    let target = if index.primary { 0 } else { public.count() };
    table.indexes.insert(target, index);
    Ok(())
}

/// Makes an index that was dropped and retained for undo public again.
fn restore_index(table: &mut TableInfo, id: IndexId) -> Result<()> {
    let at = table
        .retained_indexes
        .iter()
        .position(|retained| retained.index.id == id);
    let at = at.ok_or_else(|| {
        DdlError::bug(format!(
            "index {id}, which was dropped and retained for undo, is missing from the table"
        ))
    })?;
    let retained = table.retained_indexes.remove(at);
    table.indexes.push(retained.index);
    add_index(table, id, false)
}

pub(super) fn make_write_only(column: &mut ColumnInfo) {
    column.state = SchemaState::WriteOnly;
    if column.field_type.is_not_null() && column.default.is_none() && !column.is_generated() {
        // Give the dropped NOT NULL column a value for new rows to store, because nodes on the previous
        // schema version still read the column.
        column.origin_default = column
            .origin_default
            .take()
            .or_else(|| implicit_default(&column.field_type));
    }
}

fn drop_column(table: &mut TableInfo, id: ColumnId) -> Result<()> {
    make_write_only(column_mut(table, id)?);
    reorder_columns(table, |table| {
        if let Some(at) = table.columns.iter().position(|c| c.id == id) {
            let column = table.columns.remove(at);
            table.columns.push(column);
        }
    })
}

fn modify_column(
    table: &mut TableInfo,
    id: ColumnId,
    new: &ColumnInfo,
    position: Option<&ColumnPosition>,
) -> Result<()> {
    let column = column_mut(table, id)?;
    column.name = new.name.clone();
    column.transition = None;
    let old_type = std::mem::replace(&mut column.field_type, new.field_type.clone());
    let (collation, offset) = (old_type.collation, column.offset);
    if collation.name() == new.field_type.collation.name() {
        // If the collation's name is unchanged, keep the column's existing version of that collation, because
        // index keys were built with its sort weights.
        column.field_type.collation = collation;
    }
    column.default = new.default.clone();
    column.default_is_expr = new.default_is_expr;
    column.comment = new.comment.clone();
    column.invisible = new.invisible;
    column.generated = new.generated.clone();
    // A prefix that covers the whole column is stored as a full-column index part, and stays one if the
    // column is widened.
    // An index that the statement adds was defined for the new type.
    let existing = table
        .indexes
        .iter_mut()
        .filter(|index| index.state == SchemaState::Public);
    let parts = existing.flat_map(|index| &mut index.columns);
    for part in parts.filter(|part| part.offset == offset) {
        part.length = prefix_length_for(prefix_length_for(part.length, &old_type), &new.field_type);
    }
    retype_hidden_columns(table, std::slice::from_ref(&new.name.lower))?;
    // Restore the primary key flag, because it is the only marker of an integer handle column.
    let is_handle = table.pk_is_handle && table.handle_column().is_none();
    column_mut(table, id)?
        .field_type
        .flags
        .set(FieldFlags::PRI_KEY, is_handle);
    match position {
        Some(_) => place_column(table, id, position),
        None => reorder_columns(table, |_| {}),
    }
}

/// Widens a TEXT type to the next larger one if the new character set has longer characters. TEXT limits are
/// in bytes, so this keeps the column able to hold as many characters as before.
fn widen_text_type(ty: &mut FieldType, collation: Collation) {
    if collation.charset().max_len > ty.charset().max_len {
        (ty.tp, ty.flen) = match ty.tp {
            TypeCode::TinyBlob => (TypeCode::Blob, 65_535),
            TypeCode::Blob => (TypeCode::MediumBlob, 16_777_215),
            TypeCode::MediumBlob => (TypeCode::LongBlob, i32::MAX),
            _ => return,
        };
    }
}

fn set_collation(ty: &mut FieldType, collation: Collation) {
    if ty.collation.name() != collation.name() {
        ty.collation = collation;
        if ty.is_string() {
            ty.flags.set(FieldFlags::BINARY, collation.is_bin());
        }
    }
}

fn set_default(
    table: &mut TableInfo,
    id: ColumnId,
    default: Option<String>,
    is_expr: bool,
    dropped: bool,
) -> Result<()> {
    let column = column_mut(table, id)?;
    column.default = default;
    column.default_is_expr = is_expr;
    column.field_type.flags.set(FieldFlags::NO_DEFAULT_VALUE, dropped);
    Ok(())
}

fn index_position(table: &TableInfo, id: IndexId) -> Result<usize> {
    table
        .indexes
        .iter()
        .position(|i| i.id == id)
        .ok_or_else(|| DdlError::bug(format!("index {id} is missing from the table")))
}

fn index_mut(table: &mut TableInfo, id: IndexId) -> Result<&mut IndexInfo> {
    let at = index_position(table, id)?;
    Ok(&mut table.indexes[at])
}

fn column_mut(table: &mut TableInfo, id: ColumnId) -> Result<&mut ColumnInfo> {
    table
        .columns
        .iter_mut()
        .find(|c| c.id == id)
        .ok_or_else(|| DdlError::bug(format!("column {id} is missing from the table")))
}
