//! Plans column type changes.
//!
//! If the new type stores values in the same way, the change needs no work, or only a validation of every row
//! if the new type is narrower ([`ilmenite_table::TypeChangeValidator`]).
//!
//! Otherwise, or if the keys of an index on the column would change, the job adds a *shadow column* (called a
//! copy in the code): an invisible column that is computed from the original and stored in every row. Each
//! generated column, CHECK constraint or index that depends on the column also gets a shadow copy. These
//! copies read the shadow column, because names in new objects resolve to new columns
//! ([`ilmenite_table::TableExpr`]). The publish step replaces the originals' values and entries with those of
//! the copies. The module `coexistence` keeps the originals up to date while transactions still use them.

use std::collections::{BTreeMap, BTreeSet};

use ilmenite_catalog::{
    CheckInfo, Checks, ColumnId, ColumnInfo, GeneratedColumnInfo, GoSetMember, IndexColumn, IndexInfo,
    PendingColumnRules, SchemaState, TableInfo,
};
use ilmenite_parser::with_time_zone;
use ilmenite_table::OLD_VERSION_QUALIFIER;
use ilmenite_types::{FieldFlags, FieldType, TypeCode, identifier, is_utc_name};

use super::coexistence::begin_new_members;
use super::column_diff::{TableColumnDiff, compare};
use super::expressions::condition_reads;
use super::index::{check_parts, global_index_info};
use super::resolve::ResolvedIds;
use super::retained_columns::restore_into_shadow;
use super::subjob::SubJob;
use super::{leaves_clustered_key, remove_column};
use crate::error::{DdlError, Result};
use crate::ids::JobId;
use crate::statement::{AlterAction, IndexSpec};

/// Compares the table's current columns with its final columns, regardless of which actions cause the
/// differences, and adds the required shadow columns, indexes and validations to `before`. Returns the
/// subjobs that build the shadow objects, as additional actions of the statement. `zone` is the session's
/// time zone, which is used for conversions between TIMESTAMP and other types.
pub(super) fn begin_type_changes(
    before: &mut TableInfo,
    after: &TableInfo,
    subjobs: &[SubJob],
    job: JobId,
    zone: &str,
) -> Result<Vec<SubJob>> {
    // Check the key lengths again, because a new character set may use more bytes per character.
    after
        .indexes
        .iter()
        .try_for_each(|index| check_parts(after, index))?;
    super::spatial::check_indexed_srids(before, after)?;
    let TableColumnDiff { changes, differing } = compare(before, after)?;
    let mut shadows = Vec::new();
    let mut shadow_offsets = BTreeMap::new();
    for change in changes {
        let (offset, new) = (change.old.offset, change.new);
        let requests_validation = |subjob: &SubJob| {
            subjob.column_id == Some(new.id)
                && matches!(&subjob.action, AlterAction::ModifyColumn { column, .. }
                    if column.generated.pending_rules.validates)
        };
        if change.needs_shadow || subjobs.iter().any(requests_validation) {
            let shadow = add_shadow_column(before, offset, new, zone);
            shadow_offsets.insert(offset, shadow.offset);
            restore_into_shadow(before, new.id, shadow.id);
            shadows.push(shadow_subjob(
                AlterAction::AddColumn {
                    column: Box::new(shadow.clone()),
                    position: None,
                    if_not_exists: false,
                },
                ResolvedIds {
                    column_id: Some(shadow.id),
                    ..ResolvedIds::default()
                },
                new.id,
            ));
        } else {
            let column = &mut before.columns[offset];
            column.changing_type = change.needs_validation.then(|| new.field_type.clone());
            if !column.is_generated() {
                begin_new_members(column, &new.field_type);
            }
        }
    }
    add_shadow_checks(before, after, &differing);
    // List the shadow indexes before the shadow columns, because each index must replace its original while
    // the shadow columns that it covers are still separate from their originals.
    let mut all = add_shadow_indexes(before, after, &shadow_offsets, &differing, subjobs, job)?;
    all.append(&mut shadows);
    Ok(all)
}

fn shadow_subjob(action: AlterAction, ids: ResolvedIds, original_id: i64) -> SubJob {
    SubJob {
        shadow_of: Some(original_id),
        ..SubJob::new(action, ids, None)
    }
}

/// Sets the rules by which the job's shadow columns convert values.
pub fn set_conversion_rules(table: &mut TableInfo, truncates_fractions: bool, is_undo: bool) {
    let converts = |column: &&mut ColumnInfo| {
        column.state != SchemaState::Public && column.generated.expression.contains(OLD_VERSION_QUALIFIER)
    };
    for column in table.columns.iter_mut().filter(converts) {
        let (ty, rules) = (&column.field_type, &mut column.generated.pending_rules);
        rules.truncates_fractions = truncates_fractions && (ty.is_time() || ty.tp == TypeCode::Duration);
        rules.requires_member_names = is_undo && ty.elems.is_some();
    }
}

/// Clears the temporary state of type changes after the change is published or rolled back.
pub(super) fn end_type_changes(table: &mut TableInfo) {
    for column in &mut table.columns {
        column.changing_type = None;
        column.generated.pending_rules = PendingColumnRules::default();
        column.remove_unpublished_members();
    }
    let names = table
        .checks
        .list
        .iter()
        .filter(|check| check.state == SchemaState::Public);
    let names: Vec<String> = names.map(|check| check.name.lower.clone()).collect();
    // Remove the temporary copies of CHECK constraints that were enforced on the converted values during the
    // type change. The public originals stay.
    let is_copy = |check: &CheckInfo| check.state != SchemaState::Public && names.contains(&check.name.lower);
    table.checks.list.retain(|check| !is_copy(check));
    for check in &mut table.checks.list {
        check.validates_strictly = false;
    }
}

/// Adds a write-only copy of each enforced CHECK constraint that reads a changed column, so that the
/// constraint is also enforced on the new values.
fn add_shadow_checks(before: &mut TableInfo, after: &TableInfo, differing: &BTreeSet<String>) {
    let Checks { list, max_id } = &mut before.checks;
    let is_affected = |check: &&CheckInfo| {
        check.enforced
            && after
                .checks
                .find(&check.name.lower)
                .is_some_and(|final_check| final_check.enforced && final_check.id == check.id)
            && check.columns.iter().any(|read| differing.contains(&read.lower))
    };
    for mut shadow in list.iter().filter(is_affected).cloned().collect::<Vec<_>>() {
        *max_id += 1;
        shadow.id = *max_id;
        shadow.state = SchemaState::WriteOnly;
        list.push(shadow);
    }
}

/// Adds the shadow column for the column at `offset`, whose final definition is `new`. The shadow column has
/// the real column name so that error messages show it. Lookups by name still find the original, which comes
/// first.
fn add_shadow_column(table: &mut TableInfo, offset: usize, new: &ColumnInfo, zone: &str) -> ColumnInfo {
    let original = &table.columns[offset];
    let mut field_type = new.field_type.clone();
    for flag in [
        FieldFlags::PRI_KEY,
        FieldFlags::UNIQUE_KEY,
        FieldFlags::MULTIPLE_KEY,
        FieldFlags::AUTO_INCREMENT,
        FieldFlags::ON_UPDATE_NOW,
    ] {
        field_type.flags.set(flag, false);
    }
    let generated = match new.is_generated() {
        true => new.generated.clone(),
        false => GeneratedColumnInfo {
            expression: conversion_expression(original, &field_type, zone),
            stored: true,
            reads: [(original.name.lower.clone(), GoSetMember {})].into(),
            ..GeneratedColumnInfo::default()
        },
    };
    table.max_col_id += 1;
    let shadow = ColumnInfo {
        id: table.max_col_id,
        offset: table.columns.len(),
        state: SchemaState::WriteOnly,
        generated: GeneratedColumnInfo {
            // Not marked hidden, because hidden columns are removed when no index uses them, and a shadow
            // column may have no index.
            hidden: false,
            pending_rules: PendingColumnRules {
                validates: new.is_virtual(),
                ..PendingColumnRules::default()
            },
            ..generated
        },
        ..ColumnInfo::new(&new.name.original, field_type)
    };
    table.columns.push(shadow.clone());
    shadow
}

/// Returns whether the conversion between two types depends on the time zone. A string can have a UTC offset.
pub fn conversion_uses_time_zone(from: &FieldType, to: &FieldType) -> bool {
    (from.tp == TypeCode::Timestamp) != (to.tp == TypeCode::Timestamp)
        || ((to.is_time() || to.tp == TypeCode::Duration)
            && (from.is_string() || from.elems.is_some() || from.tp == TypeCode::Json))
}

/// Returns the SQL expression that yields the column's current value for a shadow column of type `ty`.
pub(super) fn conversion_expression(column: &ColumnInfo, ty: &FieldType, zone: &str) -> String {
    let name = format!("`{OLD_VERSION_QUALIFIER}`.{}", identifier(&column.name.original));
    let has_zone = conversion_uses_time_zone(&column.field_type, ty) && !is_utc_name(zone);
    with_time_zone(&name, has_zone.then_some(zone))
}

/// Adds a shadow index for each index that the statement rebuilds, or whose entries change because one of its
/// columns is converted or dropped, or because the clustered primary key is removed. `shadow_offsets` maps
/// the offset of each converted column to the offset of its shadow column.
fn add_shadow_indexes(
    before: &mut TableInfo,
    after: &TableInfo,
    shadow_offsets: &BTreeMap<usize, usize>,
    differing: &BTreeSet<String>,
    subjobs: &[SubJob],
    job: JobId,
) -> Result<Vec<SubJob>> {
    let leaves_key = leaves_clustered_key(before, after);
    let rebuilds_all = leaves_key && before.is_common_handle;
    let mut shadows = Vec::new();
    // Iterate over the final table definition, so that indexes that the same statement drops get no shadow
    // copy.
    for final_index in &after.indexes {
        if before.kept_index(final_index.id).is_some() {
            // An index that was dropped and retained for undo is restored as it is, so it needs no shadow
            // copy.
            continue;
        }
        let known = before.indexes.iter().position(|index| index.id == final_index.id);
        let mut index = known.map_or(final_index, |at| &before.indexes[at]).clone();
        let is_new = index.state != SchemaState::Public;
        // Recompute the key format version of a global index. Even a unique index may need the partition id
        // in its keys, because entries that contain NULL have the row id in their key, and row ids can repeat
        // across partitions.
        let global = global_index_info(
            after,
            final_index.is_global(),
            final_index.unique,
            &final_index.columns,
        );
        let is_rebuilt = |subjob: &SubJob| {
            matches!(subjob.action, AlterAction::RebuildIndex { .. })
                && subjob.index_id == Some(final_index.id)
        };
        if known.is_some() && !is_new && !rebuilds_all && !subjobs.iter().any(is_rebuilt) {
            let is_copied = index
                .columns
                .iter()
                .any(|part| shadow_offsets.contains_key(&part.offset));
            let condition_differs =
                condition_reads(after, final_index)?.any(|name| differing.contains(&name));
            let has_same_layout = global.version <= index.global.version;
            if !is_copied
                && !condition_differs
                && has_same_layout
                && final_index.columns.len() == index.columns.len()
            {
                continue;
            }
        }
        index.columns = map_index_parts(before, after, final_index, shadow_offsets)?;
        index.global.version = index.global.version.max(global.version);
        // If the job removes the clustered primary key, do not mark the new index as primary yet, because the
        // clustered key is still the table's primary key while the index is built.
        index.primary &= !leaves_key;
        index.value_version = if rebuilds_all { 2 } else { 1 };
        if let Some(at) = known.filter(|_| is_new) {
            // An index that this statement adds needs no shadow copy and is redefined in place.
            before.indexes[at] = index;
            continue;
        }
        index.name = final_index.name.clone();
        index.state = SchemaState::DeleteOnly;
        index.building_job = Some(job);
        index.readable_since = 0;
        index.reset_entry_rules();
        let spec = IndexSpec {
            name: Some(final_index.name.clone()),
            columns: Vec::new(),
            unique: index.unique,
            primary: final_index.primary,
            invisible: index.invisible,
            comment: index.comment.clone(),
            condition: None,
            global: index.is_global(),
            implicit: index.implicit,
            fulltext: index.kind.fulltext().cloned().map(Box::new),
            spatial: index.is_spatial(),
            vector: index.vector_metric(),
            using_btree: index.using_btree,
            if_not_exists: false,
        };
        if known.is_some() {
            before.max_idx_id += 1;
            index.id = before.max_idx_id;
        }
        let ids = ResolvedIds {
            index_id: Some(index.id),
            ..ResolvedIds::default()
        };
        let action = AlterAction::AddIndex(spec);
        shadows.push(match known {
            Some(_) => shadow_subjob(action, ids, final_index.id),
            // This index replaces the clustered primary key. That key had no index entries to replace, so the
            // index is built as an ordinary new index rather than as a shadow copy.
            None => SubJob::new(action, ids, None),
        });
        before.indexes.push(index);
    }
    Ok(shadows)
}

/// Maps the key parts of an index in the final definition `after` to the columns of the current definition
/// `before`. A column that is being converted maps to its shadow column, which holds the converted values.
fn map_index_parts(
    before: &TableInfo,
    after: &TableInfo,
    index: &IndexInfo,
    shadow_offsets: &BTreeMap<usize, usize>,
) -> Result<Vec<IndexColumn>> {
    let mut parts = index.columns.clone();
    for part in &mut parts {
        let ColumnInfo {
            id, ref field_type, ..
        } = after.columns[part.offset];
        let original = before.columns.iter().position(|column| column.id == id);
        let original = original
            .ok_or_else(|| DdlError::bug(format!("indexed column {id} is missing from the table")))?;
        part.offset = shadow_offsets.get(&original).copied().unwrap_or(original);
        part.name = before.columns[part.offset].name.clone();
        part.length = prefix_length_for(part.length, field_type);
    }
    Ok(parts)
}

/// Returns the prefix length of an index part for a column of type `ty`, or -1 if the prefix covers the whole
/// column.
pub(super) fn prefix_length_for(length: i32, ty: &FieldType) -> i32 {
    match ty.is_string() && (ty.is_blob() || length < ty.flen) {
        true => length,
        false => -1,
    }
}

/// Swaps a shadow column or index into place, so that the original with id `original_id` uses the shadow's
/// values or entries from now on.
pub(super) fn publish_shadow(table: &mut TableInfo, subjob: &SubJob, original_id: i64) -> Result<()> {
    let missing = || {
        DdlError::bug(format!(
            "column or index {original_id}, or the shadow copy built to replace it, is missing from the table"
        ))
    };
    if let Some(id) = subjob.added_index() {
        let at = table
            .indexes
            .iter()
            .position(|index| index.id == id)
            .ok_or_else(missing)?;
        let shadow = table.indexes.remove(at);
        let index = table
            .indexes
            .iter_mut()
            .find(|index| index.id == original_id)
            .ok_or_else(missing)?;
        index.id = shadow.id;
        index.value_version = shadow.value_version;
        index.global = shadow.global;
        index.kind = shadow.kind;
        index.columns = shadow.columns;
        return Ok(());
    }
    let position = |id: ColumnId| table.columns.iter().position(|column| column.id == id);
    let (shadow, original) = subjob
        .added_column()
        .and_then(position)
        .zip(position(original_id))
        .ok_or_else(missing)?;
    for part in table.indexes.iter_mut().flat_map(|index| &mut index.columns) {
        if part.offset == shadow {
            part.offset = original;
        }
    }
    table.columns[original].first_id.get_or_insert(original_id);
    table.columns[original].id = table.columns[shadow].id;
    table.columns[original].origin_default = None;
    table.columns[shadow].id = original_id;
    remove_column(table, Some(original_id))
}
