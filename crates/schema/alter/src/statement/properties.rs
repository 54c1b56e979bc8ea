//! The properties of a statement that determine how its job is scheduled, locked and displayed.

use ilmenite_catalog::{LockMode, Name, ReadOnly};
use serde::{Deserialize, Serialize};

use super::program::ProgramChange;
use super::registered::RegisteredJob;
use super::script::{MigrationFile, Script, ScriptSubject};
use super::{AlterAction, DdlStatement, PartitionChange, TableName};
use crate::error::{DdlError, Result};
use crate::ids::JobId;
use crate::import::ImportInto;

/// A database or table that a job involves. A `table` of `None` means the whole database, and an empty
/// `schema` means all databases.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct InvolvedObject {
    pub schema: String,
    pub table: Option<String>,
}

impl InvolvedObject {
    pub fn everything() -> Self {
        InvolvedObject {
            schema: String::new(),
            table: None,
        }
    }

    pub fn conflicts_with(&self, other: &InvolvedObject) -> bool {
        let same_table = match (&self.table, &other.table) {
            (Some(a), Some(b)) => a == b,
            _ => true,
        };
        self.schema.is_empty() || other.schema.is_empty() || (self.schema == other.schema && same_table)
    }
}

fn in_schema(schema: &Name, table: &Name) -> InvolvedObject {
    InvolvedObject {
        schema: schema.lower.clone(),
        table: Some(table.lower.clone()),
    }
}

impl ProgramChange {
    /// Returns the table of a trigger. A routine or event involves its database with an empty table name, so
    /// its job waits for jobs on the whole database and on other programs, but not for jobs on tables.
    fn involved_objects(&self) -> Vec<InvolvedObject> {
        let table = self.table().cloned().unwrap_or_default();
        self.schemas().map(|schema| in_schema(schema, &table)).collect()
    }
}

impl DdlStatement {
    pub fn adds_index(&self) -> bool {
        matches!(self, DdlStatement::AlterTable { actions, .. }
            if actions.iter().any(|a| matches!(a, AlterAction::AddIndex(_) | AlterAction::RebuildIndex { .. })))
    }

    /// Returns the job that this statement undoes, if an earlier release has queued it as an undo.
    pub fn legacy_undo_target(&self) -> Option<JobId> {
        let DdlStatement::AlterTable { actions, .. } = self else {
            return None;
        };
        actions.iter().find_map(|action| match action {
            AlterAction::Undo(undo) => Some(undo.job),
            _ => None,
        })
    }

    /// Returns whether the statement may need a background task that scans or writes table data, such as an
    /// index build. Any ALTER TABLE may, because even MODIFY COLUMN can rebuild indexes. The job's first step
    /// decides whether the task is needed.
    pub fn may_build(&self) -> bool {
        matches!(
            self,
            DdlStatement::AlterTable { .. }
                | DdlStatement::AlterPartitions { .. }
                | DdlStatement::ImportInto(_)
        )
    }

    pub fn recovers_outside_keys(&self) -> bool {
        matches!(
            self,
            DdlStatement::RecoverTable {
                with_outside_keys: true,
                ..
            } | DdlStatement::RecoverDatabase {
                with_outside_keys: true,
                ..
            }
        )
    }

    pub fn only_sorts_rows(&self) -> bool {
        matches!(self, DdlStatement::AlterTable { actions, .. } if matches!(actions[..], [AlterAction::OrderRows(_)]))
    }

    pub fn is_exchange(&self) -> bool {
        matches!(
            self,
            DdlStatement::AlterPartitions {
                change: PartitionChange::Exchange { .. },
                ..
            }
        )
    }

    pub fn validates_exchange(&self) -> bool {
        matches!(
            self,
            DdlStatement::AlterPartitions {
                change: PartitionChange::Exchange { validates: true, .. },
                ..
            }
        )
    }

    pub fn script(&self) -> Option<&Script> {
        match self {
            DdlStatement::Script(script) => Some(script),
            _ => None,
        }
    }

    pub fn registered(&self) -> Option<&RegisteredJob> {
        match self {
            DdlStatement::Registered(job) => Some(job),
            _ => None,
        }
    }

    /// Returns the migration file that the statement applies or undoes.
    pub fn file(&self) -> Option<&MigrationFile> {
        self.script()?.file()
    }

    pub fn expires_rows(&self) -> bool {
        self.script()
            .is_some_and(|script| matches!(script.subject, ScriptSubject::Expiry { .. }))
    }

    pub fn imports(&self) -> bool {
        self.import().is_some()
    }

    pub fn import(&self) -> Option<&ImportInto> {
        match self {
            DdlStatement::ImportInto(import) => Some(import),
            _ => None,
        }
    }

    /// Returns the parameters of an IMPORT INTO statement. Fails with an internal error for any other
    /// statement.
    pub fn as_import(&self) -> Result<&ImportInto> {
        self.import()
            .ok_or_else(|| DdlError::bug("expected an IMPORT INTO statement"))
    }

    pub fn import_mut(&mut self) -> Option<&mut ImportInto> {
        match self {
            DdlStatement::ImportInto(import) => Some(import),
            _ => None,
        }
    }

    /// Returns whether the job's first step locks the tables that the statement names, for example because a
    /// name then refers to a different table or to none. Only its steps know the locks of an ALTER TABLE.
    pub fn begins_with_locks(&self) -> bool {
        match self {
            DdlStatement::DropDatabase { .. }
            | DdlStatement::DropTables { .. }
            | DdlStatement::DropViews { .. }
            | DdlStatement::DropSequences { .. }
            | DdlStatement::TruncateTable { .. }
            | DdlStatement::ImportInto(_)
            | DdlStatement::ReplaceTable(_)
            | DdlStatement::RenameTables { .. } => true,
            DdlStatement::AlterPartitions { change, .. } => {
                matches!(change, PartitionChange::Drop(_) | PartitionChange::Truncate(_))
            }
            DdlStatement::Program(change) => change.table().is_some(),
            _ => self.changes_only_locks() && !self.unlocks(),
        }
    }

    /// Returns whether the statement changes only table locks or the read-only mode, and no table definition.
    pub fn changes_only_locks(&self) -> bool {
        matches!(
            self,
            DdlStatement::LockTables { .. }
                | DdlStatement::LockAllTables
                | DdlStatement::UnlockTables { .. }
                | DdlStatement::SetReadOnly { .. }
        )
    }

    pub fn unlocks(&self) -> bool {
        matches!(self, DdlStatement::UnlockTables { .. })
    }

    /// Returns whether the statement takes only read locks, which are compatible with each other.
    pub fn takes_only_read_locks(&self) -> bool {
        match self {
            DdlStatement::LockTables { tables } => tables.iter().all(|(_, mode)| *mode == LockMode::Read),
            DdlStatement::LockAllTables => true,
            _ => false,
        }
    }

    /// Returns every database and table that the statement names. Jobs that share one of them run in queue
    /// order.
    pub fn involved_objects(&self) -> Vec<InvolvedObject> {
        let database = |name: &Name| InvolvedObject {
            schema: name.lower.clone(),
            table: None,
        };
        let table = |name: &TableName| InvolvedObject {
            schema: name.schema.lower.clone(),
            table: Some(name.table.lower.clone()),
        };
        match self {
            DdlStatement::CreateDatabase { name, .. }
            | DdlStatement::AlterDatabase { name, .. }
            | DdlStatement::DropDatabase { name, .. } => vec![database(name)],
            DdlStatement::RecoverDatabase { name, to, .. } => vec![database(name), database(to)],
            DdlStatement::CreateTable(create) => {
                let keys = create.foreign_keys.iter();
                let parents = keys.map(|key| (&key.ref_schema, &key.ref_table));
                std::iter::once((&create.schema, &create.table.name))
                    .chain(parents)
                    .map(|(schema, table)| InvolvedObject {
                        schema: schema.lower.clone(),
                        table: Some(table.lower.clone()),
                    })
                    .collect()
            }
            DdlStatement::CreateTableLike {
                table: name, like, ..
            } => vec![table(name), table(like)],
            DdlStatement::AdoptTables(adopt) => {
                let tables = adopt.tables.iter().map(|adopted| InvolvedObject {
                    schema: adopted.schema.lower.clone(),
                    table: Some(adopted.table.name.lower.clone()),
                });
                // List each database with an empty table name. No table has that name, so the job is queued
                // only behind jobs on the whole database, and not behind jobs on its other tables.
                let databases = adopt.databases.iter().map(|adopted| InvolvedObject {
                    table: Some(String::new()),
                    ..database(&adopted.name)
                });
                let keys = adopt
                    .tables
                    .iter()
                    .flat_map(|adopted| &adopted.table.foreign_keys.own);
                let unlinked = keys.filter(|key| key.parent.is_none());
                let parents = unlinked.map(|key| in_schema(&key.ref_schema, &key.ref_table));
                databases.chain(tables).chain(parents).collect()
            }
            DdlStatement::ReplaceTable(copy) => vec![in_schema(&copy.schema, &copy.table.name)],
            DdlStatement::CreateView(create) => vec![in_schema(&create.schema, &create.view.name)],
            DdlStatement::Program(change) => change.involved_objects(),
            DdlStatement::DropTables { tables, .. }
            | DdlStatement::DropViews { views: tables, .. }
            | DdlStatement::DropSequences {
                sequences: tables, ..
            } => tables.iter().map(table).collect(),
            DdlStatement::AlterPartitions {
                table: name,
                change: PartitionChange::Exchange { with, .. },
                ..
            } => vec![table(name), table(with)],
            DdlStatement::ImportInto(import) => {
                let mut involved = vec![table(&import.table)];
                involved.extend(import.conflicts_name().as_ref().map(table));
                involved
            }
            DdlStatement::TruncateTable { table: name }
            | DdlStatement::AlterPartitions { table: name, .. }
            | DdlStatement::CreateSequence { sequence: name, .. }
            | DdlStatement::AlterSequence { sequence: name, .. } => vec![table(name)],
            DdlStatement::RecoverTable { table: name, to, .. } => name.iter().chain(to).map(table).collect(),
            DdlStatement::RenameTables { renames } => renames
                .iter()
                .flat_map(|(from, to)| [table(from), table(to)])
                .collect(),
            DdlStatement::AlterTable { table: name, actions } => {
                let mut all = vec![table(name)];
                for action in actions {
                    all.extend(action.new_name().map(table));
                    if let AlterAction::AddForeignKey(key) = action {
                        all.push(in_schema(&key.ref_schema, &key.ref_table));
                    }
                }
                all
            }
            DdlStatement::Script(script) => match &script.subject {
                ScriptSubject::Backfill { table: name, .. } => vec![table(name)],
                // The jobs that a file submits would otherwise wait for it.
                ScriptSubject::File(_) => Vec::new(),
                // A change of the TTL must take effect before the next batch.
                ScriptSubject::Expiry { .. } => Vec::new(),
            },
            DdlStatement::LockTables { tables } => tables.iter().map(|(name, _)| table(name)).collect(),
            DdlStatement::UnlockTables { .. }
            | DdlStatement::Registered(_)
            | DdlStatement::SetReadOnly {
                read_only: ReadOnly::Off,
            } => Vec::new(),
            DdlStatement::LockAllTables | DdlStatement::SetReadOnly { .. } => {
                vec![InvolvedObject::everything()]
            }
        }
    }

    /// Returns whether the statement may also change tables that are related by foreign keys to the tables
    /// that it names.
    pub fn affects_related_tables(&self) -> bool {
        match self {
            DdlStatement::CreateTable(_)
            | DdlStatement::CreateTableLike { .. }
            | DdlStatement::DropDatabase { .. }
            | DdlStatement::DropTables { .. }
            | DdlStatement::TruncateTable { .. }
            | DdlStatement::ImportInto(_)
            | DdlStatement::RecoverTable { .. }
            | DdlStatement::RecoverDatabase { .. }
            | DdlStatement::ReplaceTable(_)
            | DdlStatement::RenameTables { .. } => true,
            DdlStatement::AlterTable { actions, .. } => actions.iter().any(|action| {
                matches!(
                    action,
                    AlterAction::DropIndex { .. }
                        | AlterAction::DropPrimaryKey
                        | AlterAction::DropColumn { .. }
                        | AlterAction::ModifyColumn { .. }
                        | AlterAction::RenameColumn { .. }
                        | AlterAction::RenameTable(_)
                        | AlterAction::Undo(_)
                        | AlterAction::AddForeignKey(_)
                        | AlterAction::DropForeignKey { .. }
                        | AlterAction::Charset { .. }
                )
            }),
            _ => false,
        }
    }

    /// Returns the database and table names under which the job is displayed.
    pub fn subject(&self) -> (String, String) {
        let names = |name: &TableName| (name.schema.original.clone(), name.table.original.clone());
        match self {
            DdlStatement::CreateDatabase { name, .. }
            | DdlStatement::AlterDatabase { name, .. }
            | DdlStatement::RecoverDatabase { to: name, .. }
            | DdlStatement::DropDatabase { name, .. } => (name.original.clone(), String::new()),
            DdlStatement::CreateTable(create) => {
                (create.schema.original.clone(), create.table.name.original.clone())
            }
            DdlStatement::ImportInto(import) => names(&import.table),
            DdlStatement::Script(script) => match &script.subject {
                ScriptSubject::Backfill { table, .. } | ScriptSubject::Expiry { table } => names(table),
                ScriptSubject::File(file) => (file.database.original.clone(), String::new()),
            },
            DdlStatement::Program(change) => {
                let table = change.table().cloned().unwrap_or_default();
                (change.schema.original.clone(), table.original)
            }
            DdlStatement::CreateTableLike { table, .. }
            | DdlStatement::TruncateTable { table }
            | DdlStatement::AlterPartitions { table, .. }
            | DdlStatement::CreateSequence { sequence: table, .. }
            | DdlStatement::AlterSequence { sequence: table, .. }
            | DdlStatement::AlterTable { table, .. } => names(table),
            DdlStatement::AdoptTables(adopt) => adopt
                .tables
                .first()
                .map(|adopted| {
                    (
                        adopted.schema.original.clone(),
                        adopted.table.name.original.clone(),
                    )
                })
                .unwrap_or_default(),
            DdlStatement::ReplaceTable(copy) => {
                (copy.schema.original.clone(), copy.table.name.original.clone())
            }
            DdlStatement::CreateView(create) => {
                (create.schema.original.clone(), create.view.name.original.clone())
            }
            DdlStatement::DropTables { tables, .. }
            | DdlStatement::DropViews { views: tables, .. }
            | DdlStatement::DropSequences {
                sequences: tables, ..
            } => tables.first().map(names).unwrap_or_default(),
            DdlStatement::RecoverTable { table, to, .. } => {
                to.as_ref().or(table.as_ref()).map(names).unwrap_or_default()
            }
            DdlStatement::RenameTables { renames } => {
                renames.first().map(|(_, to)| names(to)).unwrap_or_default()
            }
            DdlStatement::LockTables { tables } => {
                tables.first().map(|(name, _)| names(name)).unwrap_or_default()
            }
            DdlStatement::Registered(job) => job.description.table.as_ref().map(names).unwrap_or_default(),
            DdlStatement::LockAllTables
            | DdlStatement::UnlockTables { .. }
            | DdlStatement::SetReadOnly { .. } => Default::default(),
        }
    }
}
