//! Job types, with TiDB's names and numbers.

use ilmenite_alter::{AlterAction, DdlStatement, PartitionChange, ProgramAction, Result, ScriptSubject};
use ilmenite_catalog::ProgramKind;
use serde::{Deserialize, Serialize};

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
    ShardRowIds = 16, "shard row ID";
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
    AlterExpiry = 65, "alter table ttl";
    RemoveExpiry = 67, "alter table no_ttl";
    PartitionBy = 71, "alter table partition by";
    RemovePartitioning = 72, "alter table remove partitioning";
    // These types are specific to Ilmenite.
    SetReadOnly = 200, "set read only";
    ImportInto = 201, "import into";
    CreateRoutine = 202, "create routine";
    AlterRoutine = 203, "alter routine";
    DropRoutine = 204, "drop routine";
    CreateTrigger = 205, "create trigger";
    DropTrigger = 206, "drop trigger";
    CreateEvent = 207, "create event";
    AlterEvent = 208, "alter event";
    DropEvent = 209, "drop event";
    CompleteEvent = 210, "complete event";
    BatchUpdate = 211, "batch update";
    BatchDelete = 212, "batch delete";
    ApplyFile = 213, "apply file";
    UndoBatch = 214, "undo batch";
    UndoFile = 215, "undo file";
    BatchInsert = 216, "batch insert";
    ExpireRows = 217, "expire rows";
    Registered = 218, "registered kind";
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

    pub fn from_statement(statement: &DdlStatement) -> JobType {
        match statement {
            DdlStatement::CreateDatabase { .. } => JobType::CreateSchema,
            DdlStatement::AlterDatabase { .. } => JobType::SchemaCharset,
            DdlStatement::DropDatabase { .. } => JobType::DropSchema,
            DdlStatement::CreateTable(_)
            | DdlStatement::CreateTableLike { .. }
            | DdlStatement::AdoptTables(_) => JobType::CreateTable,
            DdlStatement::ReplaceTable(_) => JobType::MultiSchemaChange,
            DdlStatement::CreateView(_) => JobType::CreateView,
            DdlStatement::DropViews { .. } => JobType::DropView,
            DdlStatement::CreateSequence { .. } => JobType::CreateSequence,
            DdlStatement::AlterSequence { .. } => JobType::AlterSequence,
            DdlStatement::DropSequences { .. } => JobType::DropSequence,
            DdlStatement::Program(change) => JobType::from_program_action(&change.action),
            DdlStatement::DropTables { .. } => JobType::DropTable,
            DdlStatement::TruncateTable { .. } => JobType::TruncateTable,
            DdlStatement::ImportInto(_) => JobType::ImportInto,
            DdlStatement::Script(script) => match (&script.subject, script.is_undo) {
                (ScriptSubject::Backfill { inserts: true, .. }, false) => JobType::BatchInsert,
                (ScriptSubject::Backfill { deletes: false, .. }, false) => JobType::BatchUpdate,
                (ScriptSubject::Backfill { deletes: true, .. }, false) => JobType::BatchDelete,
                (ScriptSubject::Backfill { .. }, true) => JobType::UndoBatch,
                (ScriptSubject::File(_), false) => JobType::ApplyFile,
                (ScriptSubject::File(_), true) => JobType::UndoFile,
                (ScriptSubject::Expiry { .. }, _) => JobType::ExpireRows,
            },
            DdlStatement::Registered(_) => JobType::Registered,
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
                [only] => JobType::from_alter_action(only),
                _ => JobType::MultiSchemaChange,
            },
            DdlStatement::LockTables { .. } | DdlStatement::LockAllTables => JobType::LockTable,
            DdlStatement::UnlockTables { .. } => JobType::UnlockTable,
            DdlStatement::SetReadOnly { .. } => JobType::SetReadOnly,
        }
    }

    fn from_program_action(action: &ProgramAction) -> JobType {
        match action {
            ProgramAction::CreateRoutine { .. } => JobType::CreateRoutine,
            ProgramAction::AlterRoutine { .. } => JobType::AlterRoutine,
            ProgramAction::Drop {
                kind: ProgramKind::Event,
                ..
            } => JobType::DropEvent,
            ProgramAction::Drop { .. } => JobType::DropRoutine,
            ProgramAction::CreateTrigger { .. } => JobType::CreateTrigger,
            ProgramAction::DropTrigger { .. } => JobType::DropTrigger,
            ProgramAction::CreateEvent { .. } => JobType::CreateEvent,
            ProgramAction::AlterEvent { .. } => JobType::AlterEvent,
            ProgramAction::CompleteEvent { .. } => JobType::CompleteEvent,
        }
    }

    pub fn from_alter_action(action: &AlterAction) -> JobType {
        match action {
            AlterAction::AddIndex(spec) if spec.primary => JobType::AddPrimaryKey,
            AlterAction::AddIndex(_) => JobType::AddIndex,
            AlterAction::DropIndex { .. } => JobType::DropIndex,
            AlterAction::ClusterPrimaryKey => JobType::AddPrimaryKey,
            AlterAction::Repartition(_) | AlterAction::OrderRows(_) => JobType::MultiSchemaChange,
            AlterAction::DropPrimaryKey => JobType::DropPrimaryKey,
            AlterAction::AddCheck(_) => JobType::AddCheck,
            AlterAction::DropCheck { .. } | AlterAction::DropConstraint { .. } => JobType::DropCheck,
            AlterAction::EnforceCheck { .. } => JobType::AlterCheck,
            AlterAction::RenameIndex { .. } => JobType::RenameIndex,
            AlterAction::RestoreIndex { .. } => JobType::AddIndex,
            AlterAction::RebuildIndex { .. } => JobType::AddIndex,
            AlterAction::ForgetKept { rebuilds: true, .. } => JobType::MultiSchemaChange,
            AlterAction::ForgetKept { .. } => JobType::DropIndex,
            AlterAction::Undo(_) => JobType::MultiSchemaChange,
            AlterAction::IndexVisibility { .. } => JobType::IndexVisibility,
            AlterAction::ColumnVisibility { .. } => JobType::ModifyColumn,
            AlterAction::AddColumn { .. } => JobType::AddColumn,
            AlterAction::DropColumn { .. } => JobType::DropColumn,
            AlterAction::ModifyColumn { .. } | AlterAction::RenameColumn { .. } => JobType::ModifyColumn,
            AlterAction::SetDefault { .. } | AlterAction::DropDefault { .. } => JobType::SetDefault,
            AlterAction::Comment(_) | AlterAction::Options(_) => JobType::TableComment,
            AlterAction::AutoIncrement(_) => JobType::RebaseAutoId,
            AlterAction::ShardRowIds(_) => JobType::ShardRowIds,
            AlterAction::SetExpiry(_) => JobType::AlterExpiry,
            AlterAction::RemoveExpiry => JobType::RemoveExpiry,
            AlterAction::AutoRandom(_) => JobType::ModifyColumn,
            AlterAction::AutoIdCache(_) => JobType::AutoIdCache,
            AlterAction::RenameTable(_) => JobType::RenameTable,
            AlterAction::AddForeignKey(_) => JobType::AddForeignKey,
            AlterAction::DropForeignKey { .. } => JobType::DropForeignKey,
            AlterAction::Charset { .. } => JobType::TableCharset,
        }
    }
}
