//! What a session asks for: schema changes by name, as the statement says them. Names become ids in the job's first
//! step, never earlier, since jobs queued before it may create, rename or drop what it names.

use ilmenite_catalog::{
    CheckInfo, ColumnId, ColumnInfo, IndexId, LockMode, Name, PartitionDefinition, PartitionInfo, ReadOnly,
    ReferentialAction, SessionId, TableId, TableInfo,
};
use serde::{Deserialize, Serialize};

use crate::ids::JobId;
use crate::import::ImportInto;

/// One table by name.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TableName {
    pub schema: Name,
    pub table: Name,
}

impl TableName {
    pub fn new(schema: impl Into<String>, table: impl Into<String>) -> Self {
        TableName {
            schema: Name::new(schema),
            table: Name::new(table),
        }
    }
}

impl std::fmt::Display for TableName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.schema, self.table)
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DdlStatement {
    CreateDatabase {
        name: Name,
        charset: String,
        collate: String,
        if_not_exists: bool,
    },
    AlterDatabase {
        name: Name,
        charset: String,
        collate: String,
    },
    DropDatabase {
        name: Name,
        if_exists: bool,
    },
    CreateTable(Box<CreateTable>),
    /// CREATE TABLE … LIKE …
    CreateTableLike {
        table: TableName,
        like: TableName,
        if_not_exists: bool,
    },
    /// CREATE TABLE … SELECT, once its rows are there.
    AdoptTables(Box<AdoptTables>),
    CreateView(Box<CreateView>),
    DropViews {
        views: Vec<TableName>,
        if_exists: bool,
    },
    CreateSequence {
        sequence: TableName,
        options: SequenceOptions,
        if_not_exists: bool,
    },
    AlterSequence {
        sequence: TableName,
        options: SequenceOptions,
        if_exists: bool,
    },
    DropSequences {
        sequences: Vec<TableName>,
        if_exists: bool,
    },
    /// All of them or, when one is missing and `if_exists` is not said, none.
    DropTables {
        tables: Vec<TableName>,
        if_exists: bool,
        /// Only those whose rows are their transactions'.
        #[serde(default)]
        temporary: bool,
    },
    TruncateTable {
        table: TableName,
    },
    ImportInto(Box<ImportInto>),
    /// The table that was dropped or emptied last under this name, or by this job. `to`: under another name.
    RecoverTable {
        table: Option<TableName>,
        job: Option<JobId>,
        to: Option<TableName>,
    },
    /// The database that was dropped last under this name, or by this job, is there again as `to`, with its tables that are kept.
    RecoverDatabase {
        name: Name,
        job: Option<JobId>,
        to: Name,
    },
    AlterPartitions {
        table: TableName,
        change: PartitionChange,
        /// Which are to be over all partitions from then on, and which no more.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        indexes: Vec<(Name, bool)>,
    },
    /// In order, as one change: `a TO b, b TO c` works, and so does swapping two tables through a third name.
    RenameTables {
        renames: Vec<(TableName, TableName)>,
    },
    /// All actions as one change: they become visible together or not at all.
    AlterTable {
        table: TableName,
        actions: Vec<AlterAction>,
    },
    /// LOCK TABLES, for the job's session.
    LockTables {
        tables: Vec<(TableName, LockMode)>,
    },
    /// FLUSH TABLES WITH READ LOCK: nobody writes anywhere.
    LockAllTables,
    /// Whatever a connection has locked; without `all`, but for its lock of all tables.
    UnlockTables {
        session: SessionId,
        all: bool,
    },
    /// SET GLOBAL read_only, super_read_only.
    SetReadOnly {
        read_only: ReadOnly,
    },
}

/// What becomes of a table's partitions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PartitionChange {
    /// Ids are the job's to fill in.
    Add(Vec<PartitionDefinition>),
    Drop(Vec<Name>),
    /// None of them named: all.
    Truncate(Vec<Name>),
    /// PARTITION BY. Ids are the job's to fill in, here and below.
    Divide(Box<PartitionInfo>),
    /// REMOVE PARTITIONING
    Unite,
    /// ADD PARTITION, where HASH or KEY divides the table: so many, or these.
    Spread(u64, Vec<PartitionDefinition>),
    /// COALESCE PARTITION: so many less.
    Coalesce(u64),
    Reorganize(Vec<Name>, Vec<PartitionDefinition>),
    /// The partition becomes the table, and the table the partition.
    Exchange {
        partition: Name,
        with: TableName,
        /// Only rows that belong to the partition come into it.
        validates: bool,
    },
}

impl PartitionChange {
    /// Do rows get other places, so that they are copied while others are at work with the table?
    pub(crate) fn copies_rows(&self) -> bool {
        !matches!(
            self,
            PartitionChange::Add(_)
                | PartitionChange::Drop(_)
                | PartitionChange::Truncate(_)
                | PartitionChange::Exchange { .. }
        )
    }
}

/// What is said of a sequence; the rest is as it was, or as MariaDB and TiDB have it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SequenceOptions {
    pub start: Option<i64>,
    pub increment: Option<i64>,
    /// The least there is: none.
    pub min: Option<i64>,
    /// The greatest there is: none.
    pub max: Option<i64>,
    /// 0: one at a time.
    pub cache: Option<i64>,
    pub cycle: Option<bool>,
    pub comment: Option<String>,
    pub restart: bool,
    pub restart_with: Option<i64>,
}

/// Tables that come with their rows: they become visible together.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AdoptTables {
    /// Made where there are none of their names.
    pub databases: Vec<NewDatabase>,
    pub tables: Vec<AdoptTable>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewDatabase {
    pub name: Name,
    pub charset: String,
    pub collate: String,
}

/// A session's own table, with its rows, that becomes one of the schema; or a view or a sequence that comes along.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AdoptTable {
    pub schema: Name,
    /// As it is. `auto_inc_id`: the next value. What has no rows gets its id here.
    pub table: TableInfo,
    /// The last row id that it was given; how many values were taken of a sequence.
    pub row_ids: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CreateView {
    pub schema: Name,
    /// Its name, the names and types of its columns, and `view`; ids, offsets and states are the job's to fill in.
    pub view: TableInfo,
    /// OR REPLACE, ALTER VIEW: it takes the place of the view of that name.
    pub replace: bool,
    /// ALTER VIEW: there must be one.
    pub alter: bool,
}

/// A table to be made. Ids, offsets, states, key flags and the kind of handle are the job's to fill in.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CreateTable {
    pub schema: Name,
    /// Name, charset, collation, comment, `auto_inc_id` and columns are read (of a column: name, type with NOT NULL,
    /// UNSIGNED, AUTO_INCREMENT and ON UPDATE flags, default, comment, what it is generated from) and CHECK constraints as
    /// `AddCheck` has them; the rest is ignored.
    pub table: TableInfo,
    /// All keys, whether given with the table or with a column.
    pub indexes: Vec<IndexSpec>,
    #[serde(default)]
    pub foreign_keys: Vec<ForeignKeySpec>,
    /// CLUSTERED or NONCLUSTERED, when said. Clustered otherwise.
    pub clustered: Option<bool>,
    pub if_not_exists: bool,
}

/// A key to be made.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct IndexSpec {
    /// `None`: named after its first column, with `_2`, `_3`… when taken.
    pub name: Option<Name>,
    pub columns: Vec<IndexPart>,
    pub unique: bool,
    /// PRIMARY KEY; implies `unique`.
    pub primary: bool,
    pub invisible: bool,
    pub comment: String,
    pub if_not_exists: bool,
    /// `WHERE`: only these rows have entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub condition: Option<String>,
    /// GLOBAL: one index over all partitions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub global: bool,
    /// See `IndexInfo::implicit`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub implicit: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct IndexPart {
    pub column: Name,
    /// In what an undo builds anew: the column is found by it, whatever its name is by then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub column_id: Option<ColumnId>,
    /// `col(n)`: characters, or bytes of a binary string.
    pub length: Option<u32>,
    /// Instead of a column: the job makes one for it, which nobody sees.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expression: Option<String>,
    /// DESC.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub descending: bool,
}

/// A foreign key to be made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignKeySpec {
    /// `None`: named after its table, with a number.
    pub name: Option<Name>,
    /// Of the key that is made for it, unless the foreign key has a name or there is such a key.
    pub index_name: Option<Name>,
    /// How many keys stand before it.
    pub keys_before: usize,
    pub columns: Vec<Name>,
    pub ref_schema: Name,
    pub ref_table: Name,
    pub ref_columns: Vec<Name>,
    pub on_delete: ReferentialAction,
    pub on_update: ReferentialAction,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ColumnPosition {
    First,
    After(Name),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlterAction {
    /// ADD INDEX, ADD UNIQUE, ADD PRIMARY KEY (nonclustered).
    AddIndex(IndexSpec),
    DropIndex {
        name: Name,
        if_exists: bool,
    },
    DropPrimaryKey,
    /// Without a name it gets one; the columns that it reads are the job's to find.
    AddCheck(CheckInfo),
    DropCheck {
        name: Name,
    },
    /// DROP CONSTRAINT: of whatever kind it is.
    DropConstraint {
        name: Name,
    },
    EnforceCheck {
        name: Name,
        enforced: bool,
    },
    RenameIndex {
        from: Name,
        to: Name,
    },
    IndexVisibility {
        name: Name,
        invisible: bool,
    },
    /// `column.origin_default` is what existing rows read as: the default's value at this statement, as text; for
    /// NOT NULL without a default it may be `None` and the type's zero value is taken. A column that has the id of a
    /// `KeptColumn` restores that column with its values.
    AddColumn {
        column: Box<ColumnInfo>,
        position: Option<ColumnPosition>,
        if_not_exists: bool,
    },
    DropColumn {
        name: Name,
        if_exists: bool,
    },
    /// MODIFY (name unchanged) and CHANGE.
    ModifyColumn {
        name: Name,
        column: Box<ColumnInfo>,
        position: Option<ColumnPosition>,
    },
    RenameColumn {
        from: Name,
        to: Name,
    },
    SetDefault {
        column: Name,
        default: Option<String>,
        is_expr: bool,
    },
    DropDefault {
        column: Name,
    },
    Comment(String),
    /// AUTO_INCREMENT = n: the next value given out is n, or the first beyond those there are.
    AutoIncrement(i64),
    AutoIdCache(i64),
    /// Options that are only shown: `TableInfo::set_option`.
    Options(Vec<(String, Option<String>)>),
    RenameTable(TableName),
    /// The job adds an index if none begins with its columns.
    AddForeignKey(Box<ForeignKeySpec>),
    DropForeignKey {
        name: Name,
    },
    /// DEFAULT CHARACTER SET: for columns added later. Existing columns keep theirs.
    Charset {
        charset: String,
        collate: String,
        /// CONVERT TO CHARACTER SET: existing columns of text get it too.
        #[serde(default)]
        columns: bool,
    },
    /// ADMIN UNDO DDL JOBS: what that is, the table says.
    Undo(Box<Undo>),
    /// An index that was dropped, and kept, is one of the table's again.
    RestoreIndex {
        id: IndexId,
        name: Name,
    },
    /// Releases the dropped indexes and columns whose undo window ends at or before these times.
    ForgetKept {
        until_ms: u64,
        #[serde(default)]
        columns_until_ms: u64,
    },
}

impl AlterAction {
    /// Returns the change that this action undoes.
    pub(crate) fn undone(&self) -> Option<&Reversible> {
        match self {
            AlterAction::Undo(undo) => Some(&undo.change),
            _ => None,
        }
    }

    /// The table's name afterwards, if it is to have another one.
    pub(crate) fn new_name(&self) -> Option<&TableName> {
        match self {
            AlterAction::RenameTable(to) => Some(to),
            AlterAction::Undo(undo) => match &undo.change {
                Reversible::RenameTable { from, .. } => Some(from),
                _ => None,
            },
            _ => None,
        }
    }
}

/// One thing that a job did to a table, and that can be undone.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reversible {
    AddIndex(IndexId),
    /// With what it takes to build it anew, if it was not kept.
    DropIndex(IndexId, Box<IndexSpec>),
    RenameIndex {
        id: IndexId,
        from: Name,
        to: Name,
    },
    /// From whether it was invisible to whether it is.
    IndexVisibility {
        id: IndexId,
        from: bool,
        to: bool,
    },
    Default {
        column: ColumnId,
        from: ColumnDefault,
        to: ColumnDefault,
    },
    RenameTable {
        from: TableName,
        to: TableName,
    },
    DropColumn {
        column: Box<ColumnInfo>,
        /// The lineage of each column that preceded it, nearest first.
        after: Vec<ColumnId>,
    },
    /// A constraint that was dropped with its only column.
    DropCheck(Box<CheckInfo>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnDefault {
    pub value: Option<String>,
    pub is_expr: bool,
    /// Without a value: is there none, not even NULL?
    pub is_missing: bool,
}

/// To undo one thing that a job did.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Undo {
    pub job: JobId,
    pub table: TableId,
    pub change: Reversible,
}

/// How the index is verified before it becomes public.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verify {
    /// Counts and hashes of what was read and what was ingested agree, and table and index agree at a fresh snapshot.
    #[default]
    Full,
    /// Only the first of the two.
    Sort,
    Off,
}

/// What the session's and the cluster's variables say about how the job is to be run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobSettings {
    /// `tidb_ddl_reorg_worker_cnt`: subtasks at once on a node; 0: as many as it has slots.
    pub concurrency: u32,
    /// `tidb_ddl_reorg_batch_size`, rows.
    pub batch_size: u32,
    /// `tidb_ddl_reorg_max_write_speed`, bytes a second and node; 0: no limit.
    pub max_write_speed_bytes: u64,
    /// `tidb_cloud_storage_uri`, with its secrets; never kept in the job's row. Empty: sort in a local directory.
    #[serde(skip_serializing)]
    pub cloud_storage_uri: String,
    pub verify: Verify,
    /// `tidb_service_scope` of the session's node at submission.
    pub service_scope: String,
    /// `lock_wait_timeout`: how long each wait for transactions may last; `None`: as long as they do.
    pub lock_wait_seconds: Option<u64>,
    /// Whose statement it is: locks of its own are not in its way.
    pub session: Option<SessionId>,
    /// Whom `read_only` does not stop.
    pub by_administrator: bool,
    /// `foreign_key_checks`
    pub foreign_key_checks: bool,
    /// The session's, by a name that every node knows it by.
    pub time_zone: String,
    /// `ilmenite_ddl_postpone_publish`: indexes are built, and become visible with `ADMIN COMPLETE DDL JOBS`.
    pub postpones: bool,
    /// `ilmenite_ddl_webhook_url` is set: what becomes of the job is kept for it.
    pub announces: bool,
    /// `ilmenite_ddl_window`: when it may build, see `Window`; empty: always.
    pub window: String,
    /// `ilmenite_ddl_manual_recovery`: a build that cannot go on keeps its work and pauses.
    pub manual_recovery: bool,
    /// `ilmenite_ddl_shuffle`: entries that fit in the nodes' memory are sorted there.
    pub shuffles: bool,
    /// `ilmenite_ddl_undo_hours`, in seconds: how long it can be undone, and dropped indexes are kept for that; 0: not at all.
    pub undo_seconds: u64,
}

impl Default for JobSettings {
    fn default() -> Self {
        JobSettings {
            concurrency: 4,
            batch_size: 256,
            max_write_speed_bytes: 0,
            cloud_storage_uri: String::new(),
            verify: Verify::Full,
            service_scope: String::new(),
            lock_wait_seconds: None,
            session: None,
            by_administrator: false,
            foreign_key_checks: true,
            time_zone: "+00:00".into(),
            postpones: false,
            announces: false,
            window: String::new(),
            manual_recovery: false,
            shuffles: false,
            undo_seconds: 0,
        }
    }
}

/// A schema change to be queued.
#[derive(Debug, Clone, PartialEq)]
pub struct JobRequest {
    pub statement: DdlStatement,
    /// The statement's text, for people. Passwords in it must have been masked.
    pub query: String,
    pub settings: JobSettings,
}

/// What `ADMIN ALTER DDL JOBS` changes of a running job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct JobChange {
    pub concurrency: Option<u32>,
    pub batch_size: Option<u32>,
    pub max_write_speed_bytes: Option<u64>,
}

/// A note the statement ends with (IF EXISTS of what is not there).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobWarning {
    /// MySQL's number of the error it would have been.
    pub code: u16,
    pub message: String,
}

impl JobWarning {
    pub(crate) fn of(note: &ilmenite_error::Error) -> Self {
        JobWarning {
            code: note.code,
            message: note.message.clone(),
        }
    }
}

/// How a job ended, when it ended well.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobOutcome {
    pub job_id: JobId,
    /// Level: Note.
    pub warnings: Vec<JobWarning>,
    /// The schema version at which the change is visible.
    pub schema_version: ilmenite_catalog::SchemaVersion,
}
