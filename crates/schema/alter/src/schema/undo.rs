//! Records and applies the information needed to undo an ALTER TABLE.
//!
//! Each change is recorded when it is made, with the ids of the affected objects and their resulting values.
//! An undo can therefore find the objects after a rename, and is rejected if they have been changed again.

use ilmenite_catalog::{CheckInfo, ColumnId, ColumnInfo, IndexId, IndexInfo, Name, SchemaState, TableInfo};
use ilmenite_types::{DateFlags, Datum, FieldFlags};

use super::subjob::SubJob;
use crate::error::{DdlError, Result};
use crate::ids::JobId;
use crate::statement::{
    AlterAction, ColumnDefault, ColumnPosition, DdlStatement, IndexPart, IndexSpec, ReversibleChange,
    TableName, UndoRequest,
};

impl ColumnDefault {
    fn of(column: &ColumnInfo) -> Self {
        ColumnDefault {
            value: column.default.clone(),
            is_expr: column.default_is_expr,
            is_missing: column.field_type.flags.has(FieldFlags::NO_DEFAULT_VALUE),
        }
    }
}

/// Returns the reversible changes that an ALTER TABLE made, or `None` if any part of it cannot be undone.
pub fn reversible(
    before: &TableInfo,
    after: &TableInfo,
    name: &TableName,
    subjobs: &[SubJob],
) -> Option<Vec<ReversibleChange>> {
    let dropped: Vec<ColumnId> = subjobs.iter().filter_map(SubJob::dropped_column).collect();
    let has_dropped = |index: &IndexInfo| {
        index
            .columns
            .iter()
            .any(|part| dropped.contains(&before.columns[part.offset].id))
    };
    // Detect the rebuild of an index that loses a dropped column. It needs no undo record here, because
    // `dropped_columns` records it with the column.
    let loses_column = |subjob: &SubJob| {
        let rebuilt = subjob.shadow_of.filter(|_| subjob.added_index().is_some());
        rebuilt
            .and_then(|id| before.index_by_id(id))
            .is_some_and(has_dropped)
    };
    let is_other = |subjob: &&SubJob| {
        subjob.skipped.is_none() && subjob.dropped_column().is_none() && !loses_column(subjob)
    };
    let others = subjobs.iter().filter(is_other).map(|subjob| {
        let id = subjob.index_id.unwrap_or_default();
        match &subjob.action {
            _ if subjob.shadow_of.is_some() => None,
            AlterAction::AddIndex(spec) if !spec.primary => Some(ReversibleChange::AddIndex(id)),
            AlterAction::DropIndex { .. } => {
                let index = before.index_by_id(id).filter(|index| !index.primary)?;
                Some(ReversibleChange::DropIndex(id, Box::new(spec_of(before, index)?)))
            }
            AlterAction::RenameIndex { to, .. } => Some(ReversibleChange::RenameIndex {
                id,
                from: before.index_by_id(id)?.name.clone(),
                to: to.clone(),
            }),
            AlterAction::IndexVisibility { invisible, .. } => Some(ReversibleChange::IndexVisibility {
                id,
                from: before.index_by_id(id)?.invisible,
                to: *invisible,
            }),
            AlterAction::SetDefault { .. } | AlterAction::DropDefault { .. } => {
                let column = subjob.column_id?;
                Some(ReversibleChange::Default {
                    column,
                    from: ColumnDefault::of(before.column_by_id(column)?),
                    to: ColumnDefault::of(after.column_by_id(column)?),
                })
            }
            AlterAction::RenameTable(to) => Some(ReversibleChange::RenameTable {
                from: name.clone(),
                to: to.clone(),
            }),
            _ => None,
        }
    });
    let mut changes = dropped_columns(before, subjobs)?;
    changes.extend(others.collect::<Option<Vec<_>>>()?);
    Some(changes)
}

/// Returns the changes that restore the dropped columns with their indexes and constraints. Returns `None` if
/// a column was part of the primary key or had AUTO_INCREMENT, because rows inserted since would have no
/// valid value for it.
fn dropped_columns(before: &TableInfo, subjobs: &[SubJob]) -> Option<Vec<ReversibleChange>> {
    let is_dropped = |column: &ColumnInfo| {
        subjobs
            .iter()
            .any(|subjob| subjob.dropped_column() == Some(column.id))
    };
    let mut changes = Vec::new();
    // Record the dropped columns from right to left, because an undo applies the recorded changes in reverse
    // and must restore the leftmost column first.
    for column in before.columns.iter().rev().filter(|column| is_dropped(column)) {
        let flags = column.field_type.flags;
        if flags.has(FieldFlags::PRI_KEY) || flags.has(FieldFlags::AUTO_INCREMENT) {
            return None;
        }
        changes.push(ReversibleChange::DropColumn {
            column: Box::new(column.clone()),
            after: before.columns[..column.offset]
                .iter()
                .rev()
                .map(ColumnInfo::lineage)
                .collect(),
        });
        let is_about_it =
            |check: &&CheckInfo| matches!(&check.columns[..], [only] if only.lower == column.name.lower);
        let checks = before.checks.list.iter().filter(is_about_it);
        changes.extend(checks.map(|check| ReversibleChange::DropCheck(Box::new(check.clone()))));
    }
    for index in before.indexes.iter().rev() {
        let is_named = |subjob: &SubJob| {
            matches!(subjob.action, AlterAction::DropIndex { .. }) && subjob.index_id == Some(index.id)
        };
        if subjobs.iter().any(is_named)
            || !index
                .columns
                .iter()
                .any(|part| is_dropped(&before.columns[part.offset]))
        {
            continue;
        }
        changes.push(ReversibleChange::DropIndex(
            index.id,
            Box::new(spec_of(before, index)?),
        ));
        let rebuilds = subjobs.iter().filter(|subjob| subjob.shadow_of == Some(index.id));
        changes.extend(
            rebuilds
                .filter_map(SubJob::added_index)
                .map(ReversibleChange::AddIndex),
        );
    }
    Some(changes)
}

/// Returns the specification with which a statement would create this index.
pub fn spec_of(table: &TableInfo, index: &IndexInfo) -> Option<IndexSpec> {
    let parts = index.columns.iter().map(|part| {
        let column = table.columns.get(part.offset)?;
        let is_hidden = column.generated.hidden;
        Some(IndexPart {
            column: column.name.clone(),
            column_id: (!is_hidden).then_some(column.lineage()),
            length: u32::try_from(part.length).ok(),
            expression: is_hidden.then(|| column.generated.expression.clone()),
            descending: part.descending,
        })
    });
    Some(IndexSpec {
        name: Some(index.name.clone()),
        columns: parts.collect::<Option<_>>()?,
        unique: index.unique,
        primary: index.primary,
        invisible: index.invisible,
        comment: index.comment.clone(),
        if_not_exists: false,
        condition: Some(index.condition.clone()).filter(|condition| !condition.is_empty()),
        global: index.global.given,
        implicit: index.implicit,
        fulltext: index.fulltext.clone(),
        spatial: index.spatial,
    })
}

/// Returns the index specification with the current names of its columns, or the reason why the index cannot
/// be recreated.
fn by_present_names(
    spec: &IndexSpec,
    table: &TableInfo,
    restored: &[&ColumnInfo],
) -> std::result::Result<IndexSpec, String> {
    let mut spec = spec.clone();
    spec.global &= table.partition.is_some();
    for part in &mut spec.columns {
        if let Some(id) = part.column_id.take() {
            let mut columns = table.public_columns().chain(restored.iter().copied());
            let column = columns.find(|column| column.id == id || column.first_id == Some(id));
            let gone = || format!("column '{}' no longer exists", part.column);
            part.column = column.ok_or_else(gone)?.name.clone();
        }
    }
    Ok(spec)
}

impl DdlStatement {
    /// Returns a variant of an undo statement that restores a column without its unique indexes and CHECK
    /// constraints, together with the names of the omitted objects. Rows inserted since the drop all have the
    /// default value and may violate these constraints, which must not make the column unrecoverable.
    pub fn without_restored_constraints(&self) -> Option<(DdlStatement, Vec<Name>)> {
        let DdlStatement::AlterTable { table, actions } = self else {
            return None;
        };
        let constraint = |action: &AlterAction| match action.undone()? {
            ReversibleChange::DropCheck(check) => Some(check.name.clone()),
            ReversibleChange::DropIndex(_, spec) if spec.unique => spec.name.clone(),
            _ => None,
        };
        let restores_column =
            |action: &AlterAction| matches!(action.undone(), Some(ReversibleChange::DropColumn { .. }));
        let names: Vec<Name> = actions.iter().filter_map(constraint).collect();
        let statement = DdlStatement::AlterTable {
            table: table.clone(),
            actions: actions
                .iter()
                .filter(|action| constraint(action).is_none())
                .cloned()
                .collect(),
        };
        (!names.is_empty() && actions.iter().any(restores_column)).then_some((statement, names))
    }
}

impl ReversibleChange {
    /// Returns whether this change can still be undone, which requires that its objects have not changed
    /// since the job. `all` lists all of the job's changes.
    pub fn can_be_undone(&self, job: JobId, table: &TableInfo, all: &[ReversibleChange]) -> bool {
        let undo = UndoRequest {
            job,
            table: table.id,
            change: self.clone(),
        };
        undo.action(table, all).is_ok()
    }
}

impl UndoRequest {
    /// Returns the ALTER TABLE action that performs this undo on the current table. `all` lists all changes
    /// that are undone together.
    pub(super) fn action(&self, table: &TableInfo, all: &[ReversibleChange]) -> Result<AlterAction> {
        let restored = all.iter().filter_map(|change| match change {
            ReversibleChange::DropColumn { column, .. } => Some(&**column),
            _ => None,
        });
        let restored: Vec<&ColumnInfo> = restored.collect();
        let refuse = |reason: String| DdlError::CannotUndo { id: self.job, reason };
        if table.id != self.table {
            return Err(refuse(
                "its table has been dropped or truncated since the job ran".into(),
            ));
        }
        if table.undone.has(self.job) {
            return Err(refuse(
                "it has already been undone, or its table has been exchanged since the job ran".into(),
            ));
        }
        let index = |id: IndexId| {
            let mut public = table.indexes.iter().filter(|i| i.state == SchemaState::Public);
            let found = public.find(|index| index.id == id);
            found.ok_or_else(|| refuse("its index no longer exists".into()))
        };
        let changed = |what: &str, name: &dyn std::fmt::Display| {
            refuse(format!("{what} '{name}' has been changed since the job ran"))
        };
        Ok(match &self.change {
            ReversibleChange::AddIndex(id) => AlterAction::DropIndex {
                name: index(*id)?.name.clone(),
                if_exists: false,
            },
            ReversibleChange::DropIndex(id, spec) => match table.kept_index(*id) {
                Some(kept) => AlterAction::RestoreIndex {
                    id: *id,
                    name: kept.index.name.clone(),
                },
                None if table.index_by_id(*id).is_some() => {
                    return Err(refuse("the dropped index has already been restored".into()));
                }
                None => AlterAction::AddIndex(by_present_names(spec, table, &restored).map_err(refuse)?),
            },
            ReversibleChange::RenameIndex { id, from, to } => {
                if index(*id)?.name != *to {
                    return Err(changed("index", to));
                }
                AlterAction::RenameIndex {
                    from: to.clone(),
                    to: from.clone(),
                }
            }
            ReversibleChange::IndexVisibility { id, from, to } => {
                let index = index(*id)?;
                if index.invisible != *to {
                    return Err(changed("index", &index.name));
                }
                AlterAction::IndexVisibility {
                    name: index.name.clone(),
                    invisible: *from,
                }
            }
            ReversibleChange::Default { column, from, to } => {
                let column = table.column_by_id(*column);
                let column = column.ok_or_else(|| refuse("its column no longer exists".into()))?;
                if ColumnDefault::of(column) != *to {
                    return Err(changed("the default of", &column.name));
                }
                let fits =
                    |text: &str| Datum::parse_default(text, &column.field_type, DateFlags::ANY).is_ok();
                if !from.is_expr && !from.value.as_deref().is_none_or(fits) {
                    return Err(changed("the type of", &column.name));
                }
                let name = column.name.clone();
                match from.is_missing {
                    true => AlterAction::DropDefault { column: name },
                    false => AlterAction::SetDefault {
                        column: name,
                        default: from.value.clone(),
                        is_expr: from.is_expr,
                    },
                }
            }
            ReversibleChange::RenameTable { from, to } => {
                if table.name != to.table {
                    return Err(refuse(format!("table '{to}' has been renamed since the job ran")));
                }
                AlterAction::RenameTable(from.clone())
            }
            ReversibleChange::DropColumn { column, after } => {
                restore_column(table, column, after, &restored).map_err(refuse)?
            }
            ReversibleChange::DropCheck(check) => AlterAction::AddCheck((**check).clone()),
        })
    }
}

/// Returns the action that restores a dropped column. The column is placed after the nearest column that
/// preceded it before the drop and still exists.
fn restore_column(
    table: &TableInfo,
    column: &ColumnInfo,
    after: &[ColumnId],
    restored: &[&ColumnInfo],
) -> std::result::Result<AlterAction, String> {
    if !column.is_generated() && table.kept_column(column.id).is_none() {
        return Err(format!(
            "the values of column '{}' are no longer retained",
            column.name
        ));
    }
    if table.column(&column.name.lower).is_some() {
        return Err(format!(
            "another column is named '{}' now; rename it first",
            column.name
        ));
    }
    let existing = |lineage: &ColumnId| {
        let mut columns = table.public_columns().chain(restored.iter().copied());
        columns.find(|other| other.lineage() == *lineage)
    };
    let predecessor = after.iter().find_map(existing);
    Ok(AlterAction::AddColumn {
        column: Box::new(column.clone()),
        position: Some(predecessor.map_or(ColumnPosition::First, |other| {
            ColumnPosition::After(other.name.clone())
        })),
        if_not_exists: false,
    })
}
