//! Executes all clauses of an ALTER TABLE as one atomic schema change.
//!
//! New columns and indexes first move through their intermediate schema states invisibly. A single *publish*
//! step then makes them public, applies the changes that need no intermediate states, and hides dropped
//! objects, all in one schema version. Dropped objects then move through their states until they are removed.
//! Everything can be rolled back before the publish step, and nothing needs to be rolled back after it.
//!
//! A column moves through none → write-only → public. While nodes in `none` and `write-only` coexist, every
//! row reads as the column's default. Nodes in `write-only` preserve the values that nodes in `public` write.
//!
//! An index is added through none → delete-only → write-only → write-reorganization → public, and dropped
//! through public → write-only → delete-only → delete-reorganization → none. The intermediate states ensure
//! that nodes that write entries never coexist with nodes that ignore the index, which would corrupt a unique
//! index.

use ilmenite_catalog::{ColumnId, ColumnInfo, ColumnTransition, IndexId, SchemaState, TableInfo};
use ilmenite_types::FieldFlags;

use super::clause_order::in_mysql_order;
use super::column::{
    check_auto_increment, check_column_count, check_generated_key, check_visibility,
    set_origin_default_if_required,
};
use super::column_defaults::{begin_fills, check_defaults};
use super::column_diff::compare;
use super::expiry::{check_expiry, check_expiry_column_kept};
use super::expressions::{
    add_hidden_columns, begin_checks, begin_renames, check_column_dependencies, check_names_read,
    complete_action, drop_unused_hidden_columns, drops_reader_of_renamed, end_checks, end_renames,
};
use super::foreign_key::{add_foreign_key, implicit_index_changes, last_generated_name_number};
use super::layout::{begin_partitioning, plan_partitions};
use super::publish::publish_alter;
use super::resolve::{ActionRejection, ResolvedIds, resolve};
use super::retained_columns::{abandon_retention, begin_restoring};
use super::retention::discard_retained;
use super::row_keys::{
    begin_numbering, change_row_keys, cluster_by, mark_numbered_column, number_shadow_column,
};
use super::subjob::SubJob;
use super::type_change::{begin_type_changes, end_type_changes};
use super::uncluster::{
    changes_clustered_key, ends_clustered_key, make_key_nonclustered, remove_missing_index_ids,
};
use super::{build_index, forbid_nulls, leaves_clustered_key, recompute_key_flags, remove_column};
use crate::error::{DdlError, Result};
use crate::ids::JobId;
use crate::statement::{AlterAction, ForeignKeySpec, JobWarning};

/// Starts an ALTER TABLE. Validates the actions against the table that they produce, resolves names to ids,
/// and adds the new columns (write-only), indexes (delete-only) and constraints to `table`. New foreign keys
/// are left to the worker, because they may depend on objects that the job builds.
///
/// `zone` is the session's time zone. Returns the subjobs and a preview of the final table. After an error,
/// `table` may be partially modified.
pub fn begin_alter(
    table: &mut TableInfo,
    job: JobId,
    actions: &[AlterAction],
    zone: &str,
) -> Result<(Vec<SubJob>, TableInfo)> {
    let (mut subjobs, mut preview) = apply_all(table, actions, job)?;
    if preview.public_columns().next().is_none() {
        return Err(DdlError::CannotDropAllColumns);
    }
    check_visibility(&preview)?;
    check_generated_key(table, &preview)?;
    check_expiry_column_kept(table, &preview, actions)?;
    check_expiry(&preview)?;
    apply_final_types(table, &preview, &subjobs);
    begin_restoring(table, &mut subjobs);
    check_column_dependencies(table, &preview)?;
    if drops_reader_of_renamed(table, &preview)? {
        for subjob in &mut subjobs {
            subjob.drops_when_published = true;
        }
    }
    check_defaults(table, &preview)?;
    begin_fills(table, &preview, &mut subjobs, zone)?;
    mark_numbered_column(table, &subjobs);
    if preview.has_clustered_key() && changes_clustered_key(table, &preview)? {
        table.max_idx_id += 1;
        make_key_nonclustered(&mut preview, table.max_idx_id);
    }
    if leaves_clustered_key(table, &preview) {
        remove_missing_index_ids(table, &mut subjobs);
    }
    check_auto_increment(&preview)?;
    let numbered = begin_numbering(table, &mut preview, &mut subjobs)?;
    // This must precede the shadow columns, which take over the values that an undo restores.
    let differing = compare(table, &preview)?.differing;
    let shadow_subjobs = begin_type_changes(table, &preview, &subjobs, job, zone)?;
    begin_checks(table, &subjobs);
    begin_renames(table, &preview);
    check_names_read(table, &preview)?;
    subjobs.extend(shadow_subjobs);
    plan_partitions(table, &mut preview, &mut subjobs, &differing)?;
    number_shadow_column(table, &preview, &mut subjobs);
    if let Some(id) = numbered {
        cluster_by(&mut preview, id);
        recompute_key_flags(&mut preview);
    }
    check_column_count(preview.public_columns().count())?;
    ilmenite_table::check_partitions(&preview)?;
    Ok((subjobs, preview))
}

/// Applies the actions in MySQL's order, and adds their new objects to `table`. Returns the subjobs and the
/// resulting definition, without regard to the existing rows.
pub(super) fn apply_all(
    table: &mut TableInfo,
    actions: &[AlterAction],
    job: JobId,
) -> Result<(Vec<SubJob>, TableInfo)> {
    let actions = &in_mysql_order(table, actions);
    discard_retained(table, actions);
    let mut preview = table.clone();
    begin_partitioning(&mut preview, actions)?;
    let mut subjobs = Vec::with_capacity(actions.len());
    for (at, action) in actions.iter().enumerate() {
        let later = &actions[at + 1..];
        for implied in implicit_index_changes(&preview, action) {
            subjobs.push(apply(table, &mut preview, &implied, later, job)?);
        }
        subjobs.push(apply(table, &mut preview, action, later, job)?);
    }
    Ok((subjobs, preview))
}

/// Applies one action to `preview`, the final table definition, and adds the action's new columns and indexes
/// to `table`.
fn apply(
    table: &mut TableInfo,
    preview: &mut TableInfo,
    action: &AlterAction,
    later: &[AlterAction],
    job: JobId,
) -> Result<SubJob> {
    let action = &complete_action(preview, action, later)?;
    if ends_clustered_key(preview, action) {
        table.max_idx_id += 1;
        make_key_nonclustered(preview, table.max_idx_id);
    }
    let subjob = match resolve(preview, action) {
        Ok(ids) => {
            let mut subjob = SubJob::new(action.clone(), ids, None);
            add_objects(table, preview, &mut subjob, job)?;
            subjob
        }
        Err(ActionRejection::Skip(error)) => {
            let note = JobWarning {
                code: error.code(),
                message: error.to_string(),
            };
            SubJob::new(action.clone(), ResolvedIds::default(), Some(note))
        }
        Err(ActionRejection::Fail(error)) => return Err(error),
    };
    publish_alter(preview, std::slice::from_ref(&subjob))?;
    // Remove dropped columns and indexes from `preview`, the final table definition, immediately, so that
    // later clauses of the statement can reuse their names.
    remove_dropped(preview, std::slice::from_ref(&subjob))?;
    Ok(subjob)
}

/// Returns the table definition as it will be after the job started by `begin_alter` has finished, with its
/// final ids.
pub fn finished_table(table: &TableInfo, leaves_key: bool, subjobs: &[SubJob]) -> Result<TableInfo> {
    let mut table = table.clone();
    change_row_keys(&mut table, leaves_key, subjobs);
    publish_alter(&mut table, subjobs)?;
    while !matches!(drop_step(&mut table, subjobs)?, None | Some(SchemaState::None)) {}
    Ok(table)
}

/// Gives each new column its final type from the start, including changes made by later actions (CONVERT TO,
/// ADD PRIMARY KEY). Unlike existing columns, new columns are never converted, and their indexes are built
/// with this type.
fn apply_final_types(table: &mut TableInfo, after: &TableInfo, subjobs: &[SubJob]) {
    for column in &mut table.columns {
        let is_added = subjobs
            .iter()
            .any(|subjob| subjob.added_column() == Some(column.id));
        let Some(new) = after.column_by_id(column.id).filter(|_| is_added) else {
            continue;
        };
        let (ty, new) = (&mut column.field_type, &new.field_type);
        (ty.tp, ty.flen, ty.collation) = (new.tp, new.flen, new.collation);
        for flag in [FieldFlags::NOT_NULL, FieldFlags::BINARY] {
            ty.flags.set(flag, new.flags.has(flag));
        }
        set_origin_default_if_required(column);
    }
}

/// Adds the objects that an action creates to both `table` and `preview`, with the same ids. Names are
/// resolved in `preview`, where column offsets may differ, so they are mapped to `table` by column id.
fn add_objects(
    table: &mut TableInfo,
    preview: &mut TableInfo,
    subjob: &mut SubJob,
    job: JobId,
) -> Result<()> {
    match &subjob.action {
        AlterAction::AddIndex(spec) => {
            preview.max_col_id = table.max_col_id;
            let before = preview.columns.len();
            let spec = add_hidden_columns(preview, spec, SchemaState::WriteOnly)?;
            if spec.primary {
                forbid_nulls(preview, &spec);
            }
            table.max_col_id = preview.max_col_id;
            for column in &preview.columns[before..] {
                let offset = table.columns.len();
                table.columns.push(ColumnInfo {
                    offset,
                    ..column.clone()
                });
            }
            let mut index = build_index(preview, &spec, SchemaState::DeleteOnly)?;
            table.max_idx_id += 1;
            preview.max_idx_id = table.max_idx_id;
            index.id = table.max_idx_id;
            index.building_job = Some(job);
            preview.indexes.push(index.clone());
            for part in &mut index.columns {
                let id = preview.columns[part.offset].id;
                let column = table.column_by_id(id);
                part.offset = column
                    .ok_or_else(|| {
                        DdlError::bug(format!("column {id} of a new index is missing from the table"))
                    })?
                    .offset;
            }
            subjob.index_id = Some(index.id);
            table.indexes.push(index);
        }
        AlterAction::AddColumn { column, .. } => {
            let mut column = (**column).clone();
            if table.kept_column(column.id).is_none() {
                table.max_col_id += 1;
                preview.max_col_id = table.max_col_id;
                column.id = table.max_col_id;
            }
            column.state = SchemaState::WriteOnly;
            set_origin_default_if_required(&mut column);
            subjob.column_id = Some(column.id);
            for table in [table, preview] {
                column.offset = table.columns.len();
                table.columns.push(column.clone());
            }
        }
        AlterAction::AddForeignKey(spec) => {
            let mut last_number = last_generated_name_number(preview);
            let id = add_foreign_key(preview, spec, SchemaState::WriteOnly, &mut last_number)?;
            table.foreign_keys.max_id = id;
            // The job adds the foreign key to the table in a later step. Record the constraint name chosen
            // here, so that the later step uses the same name.
            let name = preview.foreign_keys.by_id(id).map(|key| key.name.clone());
            subjob.action = AlterAction::AddForeignKey(Box::new(ForeignKeySpec {
                name,
                ..(**spec).clone()
            }));
            subjob.foreign_key_id = Some(id);
        }
        _ => {}
    }
    Ok(())
}

fn remove_dropped(table: &mut TableInfo, subjobs: &[SubJob]) -> Result<()> {
    for subjob in subjobs.iter().filter(|s| s.skipped.is_none()) {
        table
            .indexes
            .retain(|i| !subjob.dropped_indexes().any(|id| id == i.id));
        if let Some(column) = subjob.dropped_column().and_then(|id| table.column_by_id(id)) {
            let offset = column.offset;
            for index in &mut table.indexes {
                index.columns.retain(|part| part.offset != offset);
            }
        }
        remove_column(table, subjob.dropped_column())?;
    }
    drop_unused_hidden_columns(table)
}

/// Advances the dropped and replaced indexes and columns by one schema state. Returns the state reached, or
/// `None` if everything has already been removed. Columns are removed together with the indexes' last step.
pub fn drop_step(table: &mut TableInfo, subjobs: &[SubJob]) -> Result<Option<SchemaState>> {
    let indexes: Vec<IndexId> = subjobs.iter().flat_map(SubJob::removed_indexes).collect();
    let columns: Vec<ColumnId> = subjobs.iter().filter_map(SubJob::removed_column).collect();
    for column in table.columns.iter_mut().filter(|column| column.is_replaced()) {
        column.state = SchemaState::DeleteOnly;
    }
    advance_removal(table, &indexes, &columns)
}

/// Starts rolling back the changes of `begin_alter`. New indexes go to delete-only, and new constraints are
/// removed immediately.
pub fn rollback_alter(table: &mut TableInfo, subjobs: &[SubJob]) {
    remove_added_foreign_keys(table, subjobs);
    end_type_changes(table);
    end_checks(table, subjobs);
    abandon_retention(table);
    let is_added = |column: &ColumnInfo| {
        (column.generated.hidden && column.state != SchemaState::Public)
            || subjobs
                .iter()
                .any(|subjob| subjob.added_column() == Some(column.id))
    };
    for column in table
        .columns
        .iter_mut()
        .filter(|column| column.is_generated() && is_added(column))
    {
        // Writers tolerate a value that they cannot compute for a column in this state.
        (column.state, column.transition) =
            (SchemaState::DeleteOnly, Some(ColumnTransition::ReplacedGenerated));
    }
    for index in &mut table.indexes {
        if index.state.deletes() && subjobs.iter().any(|s| s.added_index() == Some(index.id)) {
            index.state = SchemaState::DeleteOnly;
        }
    }
}

/// Advances a rollback by moving the added indexes and columns one schema state closer to removal. Returns
/// the state reached, or `None` if nothing is left.
pub fn rollback_step(table: &mut TableInfo, subjobs: &[SubJob]) -> Result<Option<SchemaState>> {
    remove_added_foreign_keys(table, subjobs);
    end_type_changes(table);
    end_checks(table, subjobs);
    abandon_retention(table);
    table.remove_pending_partitions();
    let indexes: Vec<IndexId> = subjobs.iter().filter_map(SubJob::added_index).collect();
    let mut columns: Vec<ColumnId> = subjobs.iter().filter_map(SubJob::added_column).collect();
    columns.extend(table.new_row_ids().map(|column| column.id));
    let reached = advance_removal(table, &indexes, &columns)?;
    // Keep the pending names of renamed columns until the rollback ends, because the expressions that the job
    // added refer to the columns by those names until the expressions are removed.
    if matches!(reached, None | Some(SchemaState::None)) {
        end_renames(table);
        table.row_numbering = None;
    }
    Ok(reached)
}

fn remove_added_foreign_keys(table: &mut TableInfo, subjobs: &[SubJob]) {
    let added = |id: i64| {
        subjobs
            .iter()
            .any(|subjob| subjob.added_foreign_key() == Some(id))
    };
    table.foreign_keys.own.retain(|key| !added(key.id));
}

fn advance_removal(
    table: &mut TableInfo,
    indexes: &[IndexId],
    columns: &[ColumnId],
) -> Result<Option<SchemaState>> {
    use SchemaState as S;
    let mut reached = None;
    for index in table.indexes.iter_mut().filter(|i| indexes.contains(&i.id)) {
        index.state = match index.state {
            S::Public => S::WriteOnly,
            S::WriteOnly | S::WriteReorganization => S::DeleteOnly,
            S::DeleteOnly => S::DeleteReorganization,
            S::DeleteReorganization | S::None => S::None,
        };
        reached = Some(index.state);
    }
    if matches!(reached, None | Some(S::None)) {
        table.indexes.retain(|i| !indexes.contains(&i.id));
        drop_unused_hidden_columns(table)?;
        for id in columns {
            if table.column_by_id(*id).is_some() {
                remove_column(table, Some(*id))?;
                reached = Some(S::None);
            }
        }
        recompute_key_flags(table);
    }
    Ok(reached)
}
