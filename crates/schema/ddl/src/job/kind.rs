//! Job types, with TiDB's names and numbers, and the properties of statements that determine how their jobs
//! are scheduled.

use ilmenite_catalog::{LockMode, ReadOnly};
use ilmenite_types::FieldFlags;
use serde::{Deserialize, Serialize};

use super::InvolvedObject;
use crate::error::{DdlError, Result};
use crate::ids::JobId;
use crate::statement::{AlterAction, DdlStatement, PartitionChange, ReversibleChange, TableName};

macro_rules! job_types {
    ($($variant:ident = $number:literal, $text:literal;)*) => {
        /// The type of a job. The numbers and names are TiDB's.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[serde(try_from = "u8", into = "u8")]
        #[repr(u8)]
        pub enum JobType { $($variant = $number,)* }

        impl JobType {
            /// Returns the name that ADMIN SHOW DDL JOBS prints, without the suffix that it adds for index
            /// builds.
            pub fn as_str(self) -> &'static str {
                match self { $(JobType::$variant => $text,)* }
            }
        }

        impl TryFrom<u8> for JobType {
            type Error = String;

            fn try_from(n: u8) -> Result<Self, String> {
                match n { $($number => Ok(JobType::$variant),)* _ => Err(format!("unknown job type {n}")) }
            }
        }
    };
}

job_types! {
    CreateSchema = 1, "create schema";
    DropSchema = 2, "drop schema";
    CreateTable = 3, "create table";
    DropTable = 4, "drop table";
    AddColumn = 5, "add column";
    DropColumn = 6, "drop column";
    AddIndex = 7, "add index";
    DropIndex = 8, "drop index";
    AddForeignKey = 9, "add foreign key";
    DropForeignKey = 10, "drop foreign key";
    TruncateTable = 11, "truncate table";
    ModifyColumn = 12, "modify column";
    RebaseAutoId = 13, "rebase auto_increment ID";
    RenameTable = 14, "rename table";
    SetDefault = 15, "set default value";
    TableComment = 17, "modify table comment";
    RenameIndex = 18, "rename index";
    AddPartition = 19, "add partition";
    DropPartition = 20, "drop partition";
    CreateView = 21, "create view";
    TableCharset = 22, "modify table charset and collate";
    TruncatePartition = 23, "truncate partition";
    DropView = 24, "drop view";
    RecoverTable = 25, "recover table";
    SchemaCharset = 26, "modify schema charset and collate";
    LockTable = 27, "lock table";
    UnlockTable = 28, "unlock table";
    AddPrimaryKey = 32, "add primary key";
    DropPrimaryKey = 33, "drop primary key";
    CreateSequence = 34, "create sequence";
    AlterSequence = 35, "alter sequence";
    DropSequence = 36, "drop sequence";
    AutoIdCache = 39, "modify auto id cache";
    IndexVisibility = 41, "alter index visibility";
    ExchangePartition = 42, "exchange partition";
    AddCheck = 43, "add check constraint";
    DropCheck = 44, "drop check constraint";
    AlterCheck = 45, "alter check constraint";
    RenameTables = 47, "rename tables";
    MultiSchemaChange = 61, "alter table multi-schema change";
    RecoverSchema = 63, "flashback schema";
    ReorganizePartition = 64, "alter table reorganize partition";
    PartitionBy = 71, "alter table partition by";
    RemovePartitioning = 72, "alter table remove partitioning";
    // These types are specific to Ilmenite.
    SetReadOnly = 200, "set read only";
    ImportInto = 201, "import into";
}

impl From<JobType> for u8 {
    fn from(kind: JobType) -> u8 {
        kind as u8
    }
}

impl JobType {
    pub(crate) fn drops_tables(self) -> bool {
        matches!(
            self,
            JobType::DropTable | JobType::TruncateTable | JobType::DropSchema
        )
    }

    pub fn of(statement: &DdlStatement) -> JobType {
        match statement {
            DdlStatement::CreateDatabase { .. } => JobType::CreateSchema,
            DdlStatement::AlterDatabase { .. } => JobType::SchemaCharset,
            DdlStatement::DropDatabase { .. } => JobType::DropSchema,
            DdlStatement::CreateTable(_)
            | DdlStatement::CreateTableLike { .. }
            | DdlStatement::AdoptTables(_) => JobType::CreateTable,
            DdlStatement::CreateView(_) => JobType::CreateView,
            DdlStatement::DropViews { .. } => JobType::DropView,
            DdlStatement::CreateSequence { .. } => JobType::CreateSequence,
            DdlStatement::AlterSequence { .. } => JobType::AlterSequence,
            DdlStatement::DropSequences { .. } => JobType::DropSequence,
            DdlStatement::DropTables { .. } => JobType::DropTable,
            DdlStatement::TruncateTable { .. } => JobType::TruncateTable,
            DdlStatement::ImportInto(_) => JobType::ImportInto,
            DdlStatement::RecoverTable { .. } => JobType::RecoverTable,
            DdlStatement::RecoverDatabase { .. } => JobType::RecoverSchema,
            DdlStatement::AlterPartitions { change, .. } => match change {
                PartitionChange::Add(_) => JobType::AddPartition,
                PartitionChange::Drop(_) => JobType::DropPartition,
                PartitionChange::Truncate(_) => JobType::TruncatePartition,
                PartitionChange::Divide(_) => JobType::PartitionBy,
                PartitionChange::Exchange { .. } => JobType::ExchangePartition,
                PartitionChange::Unite => JobType::RemovePartitioning,
                PartitionChange::Spread(..)
                | PartitionChange::Coalesce(_)
                | PartitionChange::Reorganize(..) => JobType::ReorganizePartition,
            },
            DdlStatement::RenameTables { renames } if renames.len() > 1 => JobType::RenameTables,
            DdlStatement::RenameTables { .. } => JobType::RenameTable,
            DdlStatement::AlterTable { actions, .. } => match &actions[..] {
                [only] => JobType::of_action(only),
                _ => JobType::MultiSchemaChange,
            },
            DdlStatement::LockTables { .. } | DdlStatement::LockAllTables => JobType::LockTable,
            DdlStatement::UnlockTables { .. } => JobType::UnlockTable,
            DdlStatement::SetReadOnly { .. } => JobType::SetReadOnly,
        }
    }

    pub fn of_action(action: &AlterAction) -> JobType {
        match action {
            AlterAction::AddIndex(spec) if spec.primary => JobType::AddPrimaryKey,
            AlterAction::AddIndex(_) => JobType::AddIndex,
            AlterAction::DropIndex { .. } => JobType::DropIndex,
            AlterAction::DropPrimaryKey => JobType::DropPrimaryKey,
            AlterAction::AddCheck(_) => JobType::AddCheck,
            AlterAction::DropCheck { .. } | AlterAction::DropConstraint { .. } => JobType::DropCheck,
            AlterAction::EnforceCheck { .. } => JobType::AlterCheck,
            AlterAction::RenameIndex { .. } => JobType::RenameIndex,
            AlterAction::RestoreIndex { .. } => JobType::AddIndex,
            AlterAction::ForgetKept { .. } => JobType::DropIndex,
            AlterAction::Undo(undo) => match &undo.change {
                ReversibleChange::AddIndex(_) => JobType::DropIndex,
                ReversibleChange::DropIndex(..) => JobType::AddIndex,
                ReversibleChange::DropColumn { .. } => JobType::AddColumn,
                ReversibleChange::DropCheck(_) => JobType::AddCheck,
                ReversibleChange::RenameIndex { .. } => JobType::RenameIndex,
                ReversibleChange::IndexVisibility { .. } => JobType::IndexVisibility,
                ReversibleChange::Default { .. } => JobType::SetDefault,
                ReversibleChange::RenameTable { .. } => JobType::RenameTable,
            },
            AlterAction::IndexVisibility { .. } => JobType::IndexVisibility,
            AlterAction::AddColumn { .. } => JobType::AddColumn,
            AlterAction::DropColumn { .. } => JobType::DropColumn,
            AlterAction::ModifyColumn { .. } | AlterAction::RenameColumn { .. } => JobType::ModifyColumn,
            AlterAction::SetDefault { .. } | AlterAction::DropDefault { .. } => JobType::SetDefault,
            AlterAction::Comment(_) | AlterAction::Options(_) => JobType::TableComment,
            AlterAction::AutoIncrement(_) => JobType::RebaseAutoId,
            AlterAction::AutoIdCache(_) => JobType::AutoIdCache,
            AlterAction::RenameTable(_) => JobType::RenameTable,
            AlterAction::AddForeignKey(_) => JobType::AddForeignKey,
            AlterAction::DropForeignKey { .. } => JobType::DropForeignKey,
            AlterAction::Charset { .. } => JobType::TableCharset,
        }
    }
}

impl DdlStatement {
    pub(crate) fn adds_index(&self) -> bool {
        matches!(self, DdlStatement::AlterTable { actions, .. }
            if actions.iter().any(|a| matches!(a, AlterAction::AddIndex(_))))
    }

    /// Returns the job that this statement undoes, if any. An undo job cannot itself be undone; the original
    /// statement can be run again instead.
    pub(crate) fn undoes(&self) -> Option<JobId> {
        let DdlStatement::AlterTable { actions, .. } = self else {
            return None;
        };
        actions.iter().find_map(|action| match action {
            AlterAction::Undo(undo) => Some(undo.job),
            _ => None,
        })
    }

    /// Returns whether the statement may need a build. The job's first step decides whether it does, because
    /// MODIFY COLUMN can also rebuild indexes.
    pub(crate) fn may_build(&self) -> bool {
        matches!(
            self,
            DdlStatement::AlterTable { .. }
                | DdlStatement::AlterPartitions { .. }
                | DdlStatement::ImportInto(_)
        )
    }

    pub(crate) fn imports(&self) -> bool {
        self.import().is_some()
    }

    pub fn import(&self) -> Option<&crate::ImportInto> {
        match self {
            DdlStatement::ImportInto(import) => Some(import),
            _ => None,
        }
    }

    /// Returns the import, for callers that know that the statement is IMPORT INTO. Any other statement is
    /// reported as a bug.
    pub fn as_import(&self) -> Result<&crate::ImportInto> {
        self.import()
            .ok_or_else(|| DdlError::bug("expected an IMPORT INTO statement"))
    }

    pub(crate) fn import_mut(&mut self) -> Option<&mut crate::ImportInto> {
        match self {
            DdlStatement::ImportInto(import) => Some(import),
            _ => None,
        }
    }

    /// Returns whether a step may need table locks. Locks are needed, among other cases, when a name will
    /// refer to another table or to none, when an AUTO_INCREMENT counter is set, and when an ENUM or SET
    /// gains members.
    pub(crate) fn needs_locks(&self) -> bool {
        match self {
            DdlStatement::DropDatabase { .. }
            | DdlStatement::DropTables { .. }
            | DdlStatement::DropViews { .. }
            | DdlStatement::DropSequences { .. }
            | DdlStatement::TruncateTable { .. }
            | DdlStatement::ImportInto(_)
            | DdlStatement::RenameTables { .. } => true,
            DdlStatement::AlterPartitions { change, .. } => !change.copies_rows(),
            DdlStatement::AlterTable { actions, .. } => actions.iter().any(|action| match action {
                AlterAction::AutoIncrement(_) => true,
                AlterAction::ModifyColumn { column, .. } => {
                    let ty = &column.field_type;
                    ty.flags.has(FieldFlags::AUTO_INCREMENT) || ty.elems.is_some()
                }
                _ => action.new_name().is_some(),
            }),
            _ => self.is_about_locks() && !self.unlocks(),
        }
    }

    /// Returns whether the job's first step locks the tables that the statement names.
    pub(crate) fn begins_with_locks(&self) -> bool {
        self.needs_locks() && !matches!(self, DdlStatement::AlterTable { .. })
    }

    /// Returns whether the statement changes only table locks or the read-only mode, and no table definition.
    pub fn is_about_locks(&self) -> bool {
        matches!(
            self,
            DdlStatement::LockTables { .. }
                | DdlStatement::LockAllTables
                | DdlStatement::UnlockTables { .. }
                | DdlStatement::SetReadOnly { .. }
        )
    }

    pub(crate) fn unlocks(&self) -> bool {
        matches!(self, DdlStatement::UnlockTables { .. })
    }

    /// Returns whether the statement takes only read locks, which are compatible with each other.
    pub(crate) fn locks_to_read(&self) -> bool {
        match self {
            DdlStatement::LockTables { tables } => tables.iter().all(|(_, mode)| *mode == LockMode::Read),
            DdlStatement::LockAllTables => true,
            _ => false,
        }
    }

    /// Returns every database and table that the statement names. Jobs that share one of them run in queue
    /// order.
    pub fn involving(&self) -> Vec<InvolvedObject> {
        let database = |name: &ilmenite_catalog::Name| InvolvedObject {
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
                let tables = adopt.tables.iter().map(|one| InvolvedObject {
                    schema: one.schema.lower.clone(),
                    table: Some(one.table.name.lower.clone()),
                });
                // No table has an empty name, so this conflicts only with jobs on the database as a whole.
                let databases = adopt.databases.iter().map(|one| InvolvedObject {
                    table: Some(String::new()),
                    ..database(&one.name)
                });
                databases.chain(tables).collect()
            }
            DdlStatement::CreateView(create) => vec![InvolvedObject {
                schema: create.schema.lower.clone(),
                table: Some(create.view.name.lower.clone()),
            }],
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
                        all.push(InvolvedObject {
                            schema: key.ref_schema.lower.clone(),
                            table: Some(key.ref_table.lower.clone()),
                        });
                    }
                }
                all
            }
            DdlStatement::LockTables { tables } => tables.iter().map(|(name, _)| table(name)).collect(),
            DdlStatement::UnlockTables { .. }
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
    pub(crate) fn changes_relatives(&self) -> bool {
        match self {
            DdlStatement::CreateTable(_)
            | DdlStatement::CreateTableLike { .. }
            | DdlStatement::DropDatabase { .. }
            | DdlStatement::DropTables { .. }
            | DdlStatement::TruncateTable { .. }
            | DdlStatement::ImportInto(_)
            | DdlStatement::RecoverTable { .. }
            | DdlStatement::RecoverDatabase { .. }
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
    pub(crate) fn subject(&self) -> (String, String) {
        let of = |name: &TableName| (name.schema.original.clone(), name.table.original.clone());
        match self {
            DdlStatement::CreateDatabase { name, .. }
            | DdlStatement::AlterDatabase { name, .. }
            | DdlStatement::RecoverDatabase { to: name, .. }
            | DdlStatement::DropDatabase { name, .. } => (name.original.clone(), String::new()),
            DdlStatement::CreateTable(create) => {
                (create.schema.original.clone(), create.table.name.original.clone())
            }
            DdlStatement::ImportInto(import) => of(&import.table),
            DdlStatement::CreateTableLike { table, .. }
            | DdlStatement::TruncateTable { table }
            | DdlStatement::AlterPartitions { table, .. }
            | DdlStatement::CreateSequence { sequence: table, .. }
            | DdlStatement::AlterSequence { sequence: table, .. }
            | DdlStatement::AlterTable { table, .. } => of(table),
            DdlStatement::AdoptTables(adopt) => adopt
                .tables
                .first()
                .map(|one| (one.schema.original.clone(), one.table.name.original.clone()))
                .unwrap_or_default(),
            DdlStatement::CreateView(create) => {
                (create.schema.original.clone(), create.view.name.original.clone())
            }
            DdlStatement::DropTables { tables, .. }
            | DdlStatement::DropViews { views: tables, .. }
            | DdlStatement::DropSequences {
                sequences: tables, ..
            } => tables.first().map(of).unwrap_or_default(),
            DdlStatement::RecoverTable { table, to, .. } => {
                to.as_ref().or(table.as_ref()).map(of).unwrap_or_default()
            }
            DdlStatement::RenameTables { renames } => {
                renames.first().map(|(_, to)| of(to)).unwrap_or_default()
            }
            DdlStatement::LockTables { tables } => {
                tables.first().map(|(name, _)| of(name)).unwrap_or_default()
            }
            DdlStatement::LockAllTables
            | DdlStatement::UnlockTables { .. }
            | DdlStatement::SetReadOnly { .. } => Default::default(),
        }
    }
}
