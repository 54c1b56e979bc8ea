//! Resolves the names in one ALTER TABLE action to ids, and checks that the action is valid for the table.

use ilmenite_catalog::{ColumnId, ColumnInfo, IndexId, IndexInfo, Name, SchemaState, TableInfo};
use ilmenite_error::Error;

use super::column::{check_column, check_default, find_public};
use super::expressions::check_virtual_unchanged;
use super::{MAX_KEYS, check_name, check_table_name};
use crate::error::{DdlError, Result};
use crate::statement::{AlterAction, ColumnPosition, IndexSpec};

pub(super) enum ActionRejection {
    /// The action is skipped, as with `IF [NOT] EXISTS`, and the error is reported as a note.
    Skip(DdlError),
    Fail(DdlError),
}

impl From<DdlError> for ActionRejection {
    fn from(error: DdlError) -> Self {
        ActionRejection::Fail(error)
    }
}

fn reject<T>(lenient: bool, error: DdlError) -> Result<T, ActionRejection> {
    Err(if lenient {
        ActionRejection::Skip(error)
    } else {
        ActionRejection::Fail(error)
    })
}

/// The ids of the objects that an action refers to.
#[derive(Default)]
pub(super) struct ResolvedIds {
    pub index_id: Option<IndexId>,
    pub column_id: Option<ColumnId>,
    pub foreign_key_id: Option<i64>,
    /// The single-column indexes that are dropped together with a dropped column.
    pub index_ids: Vec<IndexId>,
}

impl ResolvedIds {
    fn index(id: IndexId) -> Self {
        ResolvedIds {
            index_id: Some(id),
            ..ResolvedIds::default()
        }
    }

    fn column(id: ColumnId) -> Self {
        ResolvedIds {
            column_id: Some(id),
            ..ResolvedIds::default()
        }
    }
}

/// Resolves the objects that an action refers to, and rejects the action if it is not valid for the table.
pub(super) fn resolve(table: &TableInfo, action: &AlterAction) -> Result<ResolvedIds, ActionRejection> {
    match action {
        AlterAction::AddIndex(spec) => add_index(table, spec),
        AlterAction::DropIndex { name, if_exists } => drop_index(table, name, *if_exists),
        AlterAction::DropPrimaryKey => Ok(drop_primary_key(table)?),
        AlterAction::RenameIndex { from, to } => Ok(rename_index(table, from, to)?),
        AlterAction::RebuildIndex { name } => match find_index(table, name)? {
            index if index.is_spatial() || index.is_vector() => Ok(ResolvedIds::index(index.id)),
            _ => Err(DdlError::unsupported("REBUILD of an index that is not SPATIAL or VECTOR").into()),
        },
        AlterAction::IndexVisibility { name, invisible } => {
            let index = find_index(table, name)?;
            if index.primary && *invisible {
                return Err(DdlError::InvisiblePrimaryKey.into());
            }
            Ok(ResolvedIds::index(index.id))
        }
        AlterAction::AddColumn {
            column,
            position,
            if_not_exists,
        } => add_column(table, column, position.as_ref(), *if_not_exists),
        AlterAction::DropColumn { name, if_exists } => drop_column(table, name, *if_exists),
        AlterAction::ModifyColumn {
            name,
            column,
            position,
        } => {
            let old = find_public(table, name, &table.name.original)?;
            check_free_column_name(table, old, &column.name)?;
            check_column(column)?;
            check_virtual_unchanged(old, column)?;
            check_position(table, name, position.as_ref())?;
            Ok(ResolvedIds::column(old.id))
        }
        AlterAction::RenameColumn { from, to } => {
            let old = find_public(table, from, &table.name.original)?;
            check_free_column_name(table, old, to)?;
            Ok(ResolvedIds::column(old.id))
        }
        AlterAction::SetDefault {
            column,
            default,
            is_expr,
        } => Ok(set_default(table, column, default.as_deref(), *is_expr)?),
        AlterAction::DropDefault { column } | AlterAction::ColumnVisibility { column, .. } => {
            let column = find_public(table, column, &table.name.original)?;
            Ok(ResolvedIds::column(column.id))
        }
        // The columns that a new foreign key references are checked later, when the parent table is read.
        AlterAction::AddForeignKey(_) => Ok(ResolvedIds::default()),
        AlterAction::DropForeignKey { name } => Ok(drop_foreign_key(table, name)?),
        AlterAction::DropCheck { name } | AlterAction::EnforceCheck { name, .. } => {
            match table.checks.find(&name.lower) {
                Some(_) => Ok(ResolvedIds::default()),
                None => Err(DdlError::from(Error::check_missing(name)).into()),
            }
        }
        AlterAction::DropConstraint { name } => Err(DdlError::from(Error::constraint_missing(name)).into()),
        AlterAction::RestoreIndex { id, name } => match table.index(&name.original) {
            _ if table.indexes.len() >= MAX_KEYS => Err(DdlError::TooManyKeys { max: MAX_KEYS }.into()),
            Some(_) => Err(DdlError::DuplicateKeyName {
                name: name.original.clone(),
            }
            .into()),
            None => Ok(ResolvedIds::index(*id)),
        },
        AlterAction::Undo(_) => Err(DdlError::bug(
            "an undo action was not converted to an ALTER TABLE action before name resolution",
        )
        .into()),
        AlterAction::RenameTable(to) => {
            check_table_name(&to.table.original)?;
            Ok(ResolvedIds::default())
        }
        AlterAction::SetExpiry(change) if change.lifetime.is_none() && table.expiry.is_none() => {
            reject(true, Error::option_ignored(change.option_name()).into())
        }
        AlterAction::AddCheck(_)
        | AlterAction::SetExpiry(_)
        | AlterAction::RemoveExpiry
        | AlterAction::Comment(_)
        | AlterAction::Options(_)
        | AlterAction::AutoIncrement(_)
        | AlterAction::AutoIdCache(_)
        | AlterAction::ShardRowIds(_)
        | AlterAction::AutoRandom(_)
        | AlterAction::ForgetKept { .. }
        | AlterAction::ClusterPrimaryKey
        | AlterAction::Repartition(_)
        | AlterAction::OrderRows(_)
        | AlterAction::Charset { .. } => Ok(ResolvedIds::default()),
    }
}

fn drop_foreign_key(table: &TableInfo, name: &Name) -> Result<ResolvedIds> {
    let mut keys = table.foreign_keys.own.iter();
    let key = keys.find(|key| key.name.lower == name.lower);
    let missing = || DdlError::CannotDrop {
        name: name.original.clone(),
    };
    Ok(ResolvedIds {
        foreign_key_id: Some(key.ok_or_else(missing)?.id),
        ..ResolvedIds::default()
    })
}

fn add_index(table: &TableInfo, spec: &IndexSpec) -> Result<ResolvedIds, ActionRejection> {
    let named = spec.name.as_ref().filter(|_| !spec.primary);
    if let Some(name) = named.filter(|name| table.index(&name.original).is_some()) {
        let name = name.original.clone();
        return reject(spec.if_not_exists, DdlError::DuplicateKeyName { name });
    }
    Ok(ResolvedIds::default())
}

fn drop_index(table: &TableInfo, name: &Name, if_exists: bool) -> Result<ResolvedIds, ActionRejection> {
    match table.index(&name.original) {
        Some(index) => Ok(ResolvedIds::index(index.id)),
        None => {
            let name = name.original.clone();
            reject(if_exists, DdlError::CannotDrop { name })
        }
    }
}

fn drop_primary_key(table: &TableInfo) -> Result<ResolvedIds> {
    let missing = || DdlError::CannotDrop {
        name: "PRIMARY".into(),
    };
    Ok(ResolvedIds::index(table.primary_index().ok_or_else(missing)?.id))
}

fn rename_index(table: &TableInfo, from: &Name, to: &Name) -> Result<ResolvedIds> {
    let id = find_index(table, from)?.id;
    let name = to.original.clone();
    check_name(&name, |name| DdlError::WrongIndexName { name })?;
    if to.lower == "primary" || from.lower == "primary" {
        return Err(DdlError::WrongIndexName { name });
    }
    if table.index(&name).is_some_and(|other| other.id != id) {
        return Err(DdlError::DuplicateKeyName { name });
    }
    Ok(ResolvedIds::index(id))
}

fn add_column(
    table: &TableInfo,
    column: &ColumnInfo,
    position: Option<&ColumnPosition>,
    if_not_exists: bool,
) -> Result<ResolvedIds, ActionRejection> {
    check_column(column)?;
    if table.column(&column.name.original).is_some() {
        let name = column.name.original.clone();
        return reject(if_not_exists, DdlError::DuplicateColumn { name });
    }
    check_position(table, &column.name, position)?;
    Ok(ResolvedIds::default())
}

fn drop_column(table: &TableInfo, name: &Name, if_exists: bool) -> Result<ResolvedIds, ActionRejection> {
    let Some(column) = table.public_columns().find(|c| c.name.lower == name.lower) else {
        let name = name.original.clone();
        return reject(if_exists, DdlError::CannotDrop { name });
    };
    let index_ids = single_column_indexes(table, column);
    Ok(ResolvedIds {
        index_ids,
        ..ResolvedIds::column(column.id)
    })
}

fn set_default(
    table: &TableInfo,
    column: &Name,
    default: Option<&str>,
    is_expr: bool,
) -> Result<ResolvedIds> {
    let old = find_public(table, column, &table.name.original)?;
    if default.is_none() && old.field_type.is_not_null() {
        return Err(DdlError::InvalidDefault {
            column: column.original.clone(),
        });
    }
    check_default(&ColumnInfo {
        default: default.map(str::to_owned),
        default_is_expr: is_expr,
        ..old.clone()
    })?;
    Ok(ResolvedIds::column(old.id))
}

fn find_index<'t>(table: &'t TableInfo, name: &Name) -> Result<&'t IndexInfo> {
    let missing = || DdlError::KeyMissing {
        key: name.original.clone(),
        table: table.name.original.clone(),
    };
    table
        .index(&name.original)
        .filter(|i| i.state == SchemaState::Public)
        .ok_or_else(missing)
}

fn check_free_column_name(table: &TableInfo, old: &ColumnInfo, to: &Name) -> Result<()> {
    check_name(&to.original, |name| DdlError::WrongColumnName { name })?;
    match table.column(&to.original) {
        Some(other) if other.id != old.id => Err(DdlError::DuplicateColumn {
            name: to.original.clone(),
        }),
        _ => Ok(()),
    }
}

fn check_position(table: &TableInfo, column: &Name, position: Option<&ColumnPosition>) -> Result<()> {
    match position {
        Some(ColumnPosition::After(name)) if name.lower == column.lower => Err(DdlError::UnknownColumn {
            column: name.original.clone(),
            place: table.name.original.clone(),
        }),
        Some(ColumnPosition::After(name)) => find_public(table, name, &table.name.original).map(|_| ()),
        _ => Ok(()),
    }
}

/// Returns the single-column indexes that are dropped with `column`. A multi-column index is instead rebuilt
/// on its remaining columns.
fn single_column_indexes(table: &TableInfo, column: &ColumnInfo) -> Vec<IndexId> {
    let has_only_column =
        |index: &&IndexInfo| matches!(&index.columns[..], [only] if only.offset == column.offset);
    let dropped = table.indexes.iter().filter(has_only_column);
    dropped.map(|index| index.id).collect()
}
