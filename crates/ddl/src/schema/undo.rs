//! What takes a change back. It is noted when the change is made, by ids, with what the change made of them: so an undo finds them
//! under whatever name, and refuses where somebody has changed them again.

use ilmenite_catalog::{ColumnInfo, IndexId, IndexInfo, SchemaState, TableInfo};
use ilmenite_types::{DateFlags, Datum, FieldFlags};

use super::subjob::SubJob;
use crate::error::{DdlError, Result};
use crate::ids::JobId;
use crate::statement::{AlterAction, ColumnDefault, IndexPart, IndexSpec, Reversible, TableName, Undo};

impl ColumnDefault {
    fn of(column: &ColumnInfo) -> Self {
        ColumnDefault {
            value: column.default.clone(),
            is_expr: column.default_is_expr,
            is_missing: column.field_type.flags.has(FieldFlags::NO_DEFAULT_VALUE),
        }
    }
}

/// All that an ALTER TABLE did; `None` where part of it cannot be undone.
pub(crate) fn reversible(
    before: &TableInfo,
    after: &TableInfo,
    name: &TableName,
    subjobs: &[SubJob],
) -> Option<Vec<Reversible>> {
    let done = subjobs.iter().filter(|subjob| subjob.skipped.is_none());
    done.map(|subjob| {
        let id = subjob.index_id.unwrap_or_default();
        match &subjob.action {
            _ if subjob.stands_in_for.is_some() => None,
            AlterAction::AddIndex(spec) if !spec.primary => Some(Reversible::AddIndex(id)),
            AlterAction::DropIndex { .. } => {
                let index = before.index_by_id(id).filter(|index| !index.primary)?;
                Some(Reversible::DropIndex(id, Box::new(spec_of(before, index)?)))
            }
            AlterAction::RenameIndex { to, .. } => Some(Reversible::RenameIndex {
                id,
                from: before.index_by_id(id)?.name.clone(),
                to: to.clone(),
            }),
            AlterAction::IndexVisibility { invisible, .. } => Some(Reversible::IndexVisibility {
                id,
                from: before.index_by_id(id)?.invisible,
                to: *invisible,
            }),
            AlterAction::SetDefault { .. } | AlterAction::DropDefault { .. } => {
                let column = subjob.column_id?;
                Some(Reversible::Default {
                    column,
                    from: ColumnDefault::of(before.column_by_id(column)?),
                    to: ColumnDefault::of(after.column_by_id(column)?),
                })
            }
            AlterAction::RenameTable(to) => Some(Reversible::RenameTable {
                from: name.clone(),
                to: to.clone(),
            }),
            _ => None,
        }
    })
    .collect()
}

/// As a statement would ask for it.
fn spec_of(table: &TableInfo, index: &IndexInfo) -> Option<IndexSpec> {
    let parts = index.columns.iter().map(|part| {
        let column = table.columns.get(part.offset)?;
        let is_hidden = column.generated.hidden;
        Some(IndexPart {
            column: column.name.clone(),
            column_id: (!is_hidden).then_some(column.first_id.unwrap_or(column.id)),
            length: u32::try_from(part.length).ok(),
            expression: is_hidden.then(|| column.generated.expression.clone()),
            descending: part.descending,
        })
    });
    Some(IndexSpec {
        name: Some(index.name.clone()),
        columns: parts.collect::<Option<_>>()?,
        unique: index.unique,
        primary: false,
        invisible: index.invisible,
        comment: index.comment.clone(),
        if_not_exists: false,
        condition: Some(index.condition.clone()).filter(|condition| !condition.is_empty()),
        global: index.global.given,
    })
}

/// The index as a statement would ask for it now; or why none can.
fn by_present_names(spec: &IndexSpec, table: &TableInfo) -> std::result::Result<IndexSpec, String> {
    let mut spec = spec.clone();
    spec.global &= table.partition.is_some();
    for part in &mut spec.columns {
        if let Some(id) = part.column_id.take() {
            let mut columns = table.public_columns();
            let column = columns.find(|column| column.id == id || column.first_id == Some(id));
            let gone = || format!("column '{}' has gone since", part.column);
            part.column = column.ok_or_else(gone)?.name.clone();
        }
    }
    Ok(spec)
}

impl Reversible {
    /// Is what the job did still as it left it?
    pub(crate) fn can_be_undone(&self, job: JobId, table: &TableInfo) -> bool {
        let undo = Undo {
            job,
            table: table.id,
            change: self.clone(),
        };
        undo.action(table).is_ok()
    }
}

impl Undo {
    /// The action that does it to the table as it is now.
    pub(super) fn action(&self, table: &TableInfo) -> Result<AlterAction> {
        let refuse = |reason: String| DdlError::CannotUndo { id: self.job, reason };
        if table.id != self.table {
            return Err(refuse("its table has gone, or was emptied, since".into()));
        }
        if table.undone.has(self.job) {
            return Err(refuse(
                "it was undone already, or its table has been exchanged since".into(),
            ));
        }
        let index = |id: IndexId| {
            let mut public = table.indexes.iter().filter(|i| i.state == SchemaState::Public);
            let found = public.find(|index| index.id == id);
            found.ok_or_else(|| refuse("its index has gone since".into()))
        };
        let changed = |what: &str, name: &dyn std::fmt::Display| {
            refuse(format!("{what} '{name}' has been changed since"))
        };
        Ok(match &self.change {
            Reversible::AddIndex(id) => AlterAction::DropIndex {
                name: index(*id)?.name.clone(),
                if_exists: false,
            },
            Reversible::DropIndex(id, spec) => match table.kept_index(*id) {
                Some(kept) => AlterAction::RestoreIndex {
                    id: *id,
                    name: kept.index.name.clone(),
                },
                None if table.index_by_id(*id).is_some() => {
                    return Err(refuse("the index is there again".into()));
                }
                None => AlterAction::AddIndex(by_present_names(spec, table).map_err(refuse)?),
            },
            Reversible::RenameIndex { id, from, to } => {
                if index(*id)?.name != *to {
                    return Err(changed("index", to));
                }
                AlterAction::RenameIndex {
                    from: to.clone(),
                    to: from.clone(),
                }
            }
            Reversible::IndexVisibility { id, from, to } => {
                let index = index(*id)?;
                if index.invisible != *to {
                    return Err(changed("index", &index.name));
                }
                AlterAction::IndexVisibility {
                    name: index.name.clone(),
                    invisible: *from,
                }
            }
            Reversible::Default { column, from, to } => {
                let column = table.column_by_id(*column);
                let column = column.ok_or_else(|| refuse("its column has gone since".into()))?;
                if ColumnDefault::of(column) != *to {
                    return Err(changed("the default of", &column.name));
                }
                let fits =
                    |text: &str| Datum::parse_default(text, &column.field_type, DateFlags::ZEROS).is_ok();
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
            Reversible::RenameTable { from, to } => {
                if table.name != to.table {
                    return Err(refuse(format!("table '{to}' has been renamed since")));
                }
                AlterAction::RenameTable(from.clone())
            }
        })
    }
}
