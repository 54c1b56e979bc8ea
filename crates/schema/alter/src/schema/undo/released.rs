//! Converts the undo records of earlier releases, which list single clauses, to a `TableChange`.

use ilmenite_catalog::{ColumnInfo, SchemaView, TableInfo};
use ilmenite_types::FieldFlags;

use super::plan::cannot_undo_error;
use super::record::ReversibleChange;
use super::snapshot::{
    Definition, IndexDefinition, Objects, TableChange, TableSnapshot, TrackedObject, without_derived,
};
use crate::error::{DdlError, Result};
use crate::ids::JobId;

/// Derives the definitions before and after the job from the current definition `table`.
pub(super) fn convert(
    view: &SchemaView,
    job: JobId,
    table: &TableInfo,
    changes: &[ReversibleChange],
) -> Result<TableChange> {
    let mut after = TableSnapshot::new(view, table);
    let (mut before, mut renamed) = (after.clone(), None);
    // These records do not identify the columns in expressions, so the names are resolved now.
    let dropped = changes.iter().filter_map(|change| match change {
        ReversibleChange::DropColumn { column, .. } => Some(&**column),
        _ => None,
    });
    let restores_column = dropped.clone().next().is_some();
    let columns: Vec<ColumnInfo> = dropped.chain(table.public_columns()).cloned().collect();
    let gone = |kind: &str| cannot_undo_error(job, format!("its {kind} no longer exists"));
    for change in changes.iter().rev() {
        match change {
            ReversibleChange::AddIndex(id) if after.indexes.get(*id).is_none() && !restores_column => {
                return Err(gone("index"));
            }
            ReversibleChange::AddIndex(id) => before.indexes.remove(*id),
            ReversibleChange::DropIndex(id, spec) => {
                let definition = IndexDefinition {
                    spec: (**spec).clone(),
                    clustered: false,
                };
                let mut index = TrackedObject::new(*id, definition, &columns);
                let parts = spec.columns.iter();
                index
                    .uses
                    .extend(parts.filter_map(|part| Some((part.column.original.clone(), part.column_id?))));
                append(&mut before.indexes, index);
            }
            ReversibleChange::RenameIndex { id, from, to } => {
                for (table, name) in [(&mut before, from), (&mut after, to)] {
                    table.indexes.get_mut(*id).ok_or_else(|| gone("index"))?.spec.name = Some(name.clone());
                }
            }
            ReversibleChange::IndexVisibility { id, from, to } => {
                for (table, invisible) in [(&mut before, from), (&mut after, to)] {
                    table
                        .indexes
                        .get_mut(*id)
                        .ok_or_else(|| gone("index"))?
                        .spec
                        .invisible = *invisible;
                }
            }
            ReversibleChange::Default { column, from, to } => {
                let lineage = table.column_by_id(*column).map_or(*column, ColumnInfo::lineage);
                for (table, default) in [(&mut after, to), (&mut before, from)] {
                    let column = table.columns.get_mut(lineage).ok_or_else(|| gone("column"))?;
                    (column.default, column.default_is_expr) = (default.value.clone(), default.is_expr);
                    column
                        .field_type
                        .flags
                        .set(FieldFlags::NO_DEFAULT_VALUE, default.is_missing);
                    // The record lacks the column's type at the time, so the default may no longer fit.
                    if super::columns::reconcile_default(&mut column.clone()).is_none() {
                        return Err(cannot_undo_error(
                            job,
                            format!("the type of '{}' has been changed since the job ran", column.name),
                        ));
                    }
                }
            }
            ReversibleChange::RenameTable { from, to } => renamed = Some((from.clone(), to.clone())),
            ReversibleChange::DropColumn { column, after } => {
                let order = &mut before.columns.order;
                let predecessor = after
                    .iter()
                    .find_map(|id| order.iter().position(|other| other == id));
                order.insert(predecessor.map_or(0, |at| at + 1), column.lineage());
                let column = TrackedObject::new(column.lineage(), without_derived(column), &columns);
                before.columns.list.push(column);
            }
            ReversibleChange::DropCheck(check) => {
                append(
                    &mut before.checks,
                    TrackedObject::new(check.id, (**check).clone(), &columns),
                );
            }
            _ => {
                return Err(DdlError::bug(
                    "an undo record combines a whole statement with other changes",
                ));
            }
        }
    }
    Ok(TableChange {
        table: table.first_id(),
        before,
        after,
        moved: Vec::new(),
        next_auto_id: 0,
        renamed,
    })
}

fn append<T: Definition>(objects: &mut Objects<T>, object: TrackedObject<T>) {
    objects.order.push(object.lineage);
    objects.list.push(object);
}
