//! The schema changes that a session can request. Objects are identified by name, as in the SQL statement.
//! Names are resolved to ids only in the job's first step, because earlier jobs in the queue may create,
//! rename or drop the objects.

pub(crate) mod program;
pub(crate) mod properties;
pub(crate) mod registered;
mod row_expressions;
pub(crate) mod script;
pub(crate) mod undo;

use ilmenite_catalog::{
    AutoRandom, CheckInfo, ColumnId, ColumnInfo, DatabaseProgram, EventInterval, ForeignKey, IndexId,
    LockMode, Name, PartitionDefinition, PartitionInfo, ReadOnly, ReferentialAction, SessionId, TableInfo,
};
use serde::{Deserialize, Serialize};

use crate::ids::JobId;
use crate::import::ImportInto;
use crate::settings::JobSettings;
use program::ProgramChange;
use undo::UndoRequest;

/// A table name qualified with its database.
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
    /// Adds tables whose rows have already been written to the schema, as for CREATE TABLE … SELECT.
    AdoptTables(Box<AdoptTables>),
    /// Replaces a table with a copy of the same name whose rows have already been written. The copy's
    /// `update_ts` is that of the table when the copy began.
    ReplaceTable(Box<AdoptTable>),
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
    /// Creates, alters or drops a procedure, function, trigger or event.
    Program(Box<ProgramChange>),
    /// Drops all the tables atomically. If a table is missing and `if_exists` is not set, no table is
    /// dropped.
    DropTables {
        tables: Vec<TableName>,
        if_exists: bool,
        /// Whether only global temporary tables are dropped.
        #[serde(default)]
        temporary: bool,
    },
    TruncateTable {
        table: TableName,
    },
    ImportInto(Box<ImportInto>),
    Script(Box<script::Script>),
    Registered(Box<registered::RegisteredJob>),
    /// Recovers the table most recently dropped or truncated under the name `table`, or by `job`. `to` gives
    /// the recovered table a new name.
    RecoverTable {
        table: Option<TableName>,
        job: Option<JobId>,
        to: Option<TableName>,
        /// Whether foreign keys to tables that the job does not recover return too. The reversal of a migration
        /// file adds them in later statements, when all of their parent tables are back.
        #[serde(default)]
        with_outside_keys: bool,
    },
    /// Recovers the database most recently dropped under `name`, or by `job`, with its retained tables. The
    /// recovered database is named `to`.
    RecoverDatabase {
        name: Name,
        job: Option<JobId>,
        to: Name,
        /// See `RecoverTable`.
        #[serde(default)]
        with_outside_keys: bool,
    },
    AlterPartitions {
        table: TableName,
        change: PartitionChange,
        /// The indexes whose scope changes. `true` makes an index global, and `false` makes it local to each
        /// partition.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        indexes: Vec<(Name, bool)>,
    },
    /// Applies the renames in order, as one atomic change. `a TO b, b TO c` works, and so does swapping two
    /// tables through a third name.
    RenameTables {
        renames: Vec<(TableName, TableName)>,
    },
    /// Applies all actions as one atomic change.
    AlterTable {
        table: TableName,
        actions: Vec<AlterAction>,
    },
    /// LOCK TABLES, on behalf of the session that submits the job.
    LockTables {
        tables: Vec<(TableName, LockMode)>,
    },
    /// FLUSH TABLES WITH READ LOCK, which blocks writes to all tables.
    LockAllTables,
    /// Releases a session's table locks. Its global read lock is released only if `all` is set.
    UnlockTables {
        session: SessionId,
        all: bool,
    },
    /// SET GLOBAL `read_only` or `super_read_only`.
    SetReadOnly {
        read_only: ReadOnly,
    },
}

/// A change to a table's partitioning.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PartitionChange {
    /// ADD PARTITION for RANGE or LIST partitioning. The job assigns the partition ids.
    Add(Vec<PartitionDefinition>),
    Drop(Vec<Name>),
    /// TRUNCATE PARTITION. An empty list means all partitions.
    Truncate(Vec<Name>),
    /// PARTITION BY. The job assigns the partition ids, as it does for the variants below.
    Divide(Box<PartitionInfo>),
    /// REMOVE PARTITIONING.
    Unite,
    /// ADD PARTITION for HASH or KEY partitioning, with either the number of new partitions or their
    /// definitions.
    Spread(u64, Vec<PartitionDefinition>),
    /// COALESCE PARTITION, with the number of partitions to remove.
    Coalesce(u64),
    Reorganize(Vec<Name>, Vec<PartitionDefinition>),
    /// EXCHANGE PARTITION, which swaps the rows of a partition and a table.
    Exchange {
        partition: Name,
        with: TableName,
        /// Whether to check that all incoming rows belong in the partition (WITH VALIDATION).
        validates: bool,
    },
}

impl PartitionChange {
    /// Returns whether the change moves rows between partitions, which requires an online copy.
    pub fn copies_rows(&self) -> bool {
        !matches!(
            self,
            PartitionChange::Add(_)
                | PartitionChange::Drop(_)
                | PartitionChange::Truncate(_)
                | PartitionChange::Exchange { .. }
        )
    }
}

/// The options of CREATE or ALTER SEQUENCE. An omitted option keeps its current value, or gets the default of
/// MariaDB and TiDB.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SequenceOptions {
    pub start: Option<i64>,
    pub increment: Option<i64>,
    /// MINVALUE. `i64::MIN` means NO MINVALUE.
    pub min: Option<i64>,
    /// MAXVALUE. `i64::MAX` means NO MAXVALUE.
    pub max: Option<i64>,
    /// The number of values that a node reserves at a time. 0 disables caching.
    pub cache: Option<i64>,
    pub cycle: Option<bool>,
    pub comment: Option<String>,
    pub restart: bool,
    pub restart_with: Option<i64>,
}

/// Tables whose rows are already in the store, and that become visible atomically.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AdoptTables {
    /// The databases to create if they do not exist.
    pub databases: Vec<NewDatabase>,
    pub tables: Vec<AdoptTable>,
    /// The routines and events to add, each with the name of its database. The job assigns their ids.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub programs: Vec<(Name, DatabaseProgram)>,
    /// The history of migration files of each database that is restored as a whole.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub histories: Vec<(Name, Vec<ilmenite_catalog::file_history::AppliedFile>)>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewDatabase {
    pub name: Name,
    pub charset: String,
    pub collate: String,
}

/// A table to add to the schema, whose rows were written while only one session could see it. It may also be
/// a view or sequence that is added together with such tables.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AdoptTable {
    pub schema: Name,
    /// The complete definition. `auto_inc_id` is the next AUTO_INCREMENT value. An object without rows, such
    /// as a view, gets its id from the job. A foreign key without a `parent` is linked by name, and validated.
    pub table: TableInfo,
    /// The last row id allocated for a table, or the number of values consumed from a sequence.
    pub row_ids: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CreateView {
    pub schema: Name,
    /// The view's name, its column names and types, and the `view` field. The job fills in ids, offsets and
    /// states.
    pub view: TableInfo,
    /// Whether an existing view of the same name is replaced (OR REPLACE or ALTER VIEW).
    pub replace: bool,
    /// Whether the view must already exist (ALTER VIEW).
    pub alter: bool,
}

/// The definition of a table to create. The job fills in ids, offsets, states, key flags and the handle type.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CreateTable {
    pub schema: Name,
    /// The table definition. The job reads only the name, charset, collation, comment, `auto_inc_id`, columns
    /// and CHECK constraints (in the form that `AddCheck` takes).
    ///
    /// For each column, it reads the name, the type with its NOT NULL, UNSIGNED, AUTO_INCREMENT and ON UPDATE
    /// flags, the default, the comment and the generation expression.
    pub table: TableInfo,
    /// All indexes, whether declared at table level or in a column definition.
    pub indexes: Vec<IndexSpec>,
    #[serde(default)]
    pub foreign_keys: Vec<ForeignKeySpec>,
    /// The explicit CLUSTERED or NONCLUSTERED option of the primary key. The default is clustered.
    pub clustered: Option<bool>,
    pub if_not_exists: bool,
}

/// The definition of an index to create.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct IndexSpec {
    /// The index name. With `None`, the index is named after its first column, with a suffix `_2`, `_3`, … if
    /// that name is taken.
    pub name: Option<Name>,
    pub columns: Vec<IndexPart>,
    pub unique: bool,
    /// Whether the index is the PRIMARY KEY, which implies `unique`.
    pub primary: bool,
    pub invisible: bool,
    pub comment: String,
    pub if_not_exists: bool,
    /// The `WHERE` condition of a partial index. Only matching rows have entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub condition: Option<String>,
    /// Whether the index is GLOBAL, that is, a single index over all partitions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub global: bool,
    /// Whether the index is created implicitly for a foreign key. See `IndexInfo::implicit`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub implicit: bool,
    /// The tokenizer settings, if this is a FULLTEXT index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fulltext: Option<Box<ilmenite_catalog::FulltextInfo>>,
    /// Whether the statement specifies SPATIAL. An index on a geometry column is a SPATIAL index in any case.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub spatial: bool,
    /// The metric, if this is a VECTOR index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vector: Option<ilmenite_catalog::VectorMetric>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub using_btree: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct IndexPart {
    pub column: Name,
    /// The column's id, set when an undo rebuilds a dropped index. It identifies the column even if the
    /// column has been renamed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub column_id: Option<ColumnId>,
    /// The prefix length `n` in `col(n)`, in characters, or in bytes for a binary string.
    pub length: Option<u32>,
    /// The expression of a functional key part. The job creates a hidden column for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expression: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub descending: bool,
}

/// The definition of a foreign key to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignKeySpec {
    /// The constraint name. With `None`, it is generated from the table name and a number.
    pub name: Option<Name>,
    /// The name of the index created for the foreign key. It is ignored if the constraint has a name or a
    /// suitable index exists.
    pub index_name: Option<Name>,
    /// The number of indexes declared before this foreign key, which determines the position of its implicit
    /// index.
    pub keys_before: usize,
    pub columns: Vec<Name>,
    pub ref_schema: Name,
    pub ref_table: Name,
    pub ref_columns: Vec<Name>,
    pub on_delete: ReferentialAction,
    pub on_update: ReferentialAction,
    /// Whether the key has existed before. It then uses an implicit index under that index's present name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restored: bool,
}

impl From<&ForeignKey> for ForeignKeySpec {
    fn from(key: &ForeignKey) -> Self {
        ForeignKeySpec {
            name: Some(key.name.clone()),
            index_name: None,
            keys_before: 0,
            columns: key.columns.clone(),
            ref_schema: key.ref_schema.clone(),
            ref_table: key.ref_table.clone(),
            ref_columns: key.ref_columns.clone(),
            on_delete: key.on_delete,
            on_update: key.on_update,
            is_restored: true,
        }
    }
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
    /// ADD CHECK. The job generates a name if there is none, and determines the columns that the expression
    /// reads.
    AddCheck(CheckInfo),
    DropCheck {
        name: Name,
    },
    /// DROP CONSTRAINT, which drops a constraint of any type by name.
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
    /// Replaces the entries of a SPATIAL or VECTOR index with those of a shadow index.
    RebuildIndex {
        name: Name,
    },
    /// ADD COLUMN. `column.origin_default` is the value that existing rows get: the default as evaluated for
    /// this statement, as text. For a NOT NULL column without a default it may be `None`, and the type's zero
    /// value is used. A column that has the id of a `RetainedColumn` restores that dropped column with its
    /// values.
    AddColumn {
        column: Box<ColumnInfo>,
        position: Option<ColumnPosition>,
        if_not_exists: bool,
    },
    DropColumn {
        name: Name,
        if_exists: bool,
    },
    /// MODIFY COLUMN, which keeps the name, and CHANGE COLUMN. If an undo reverts a conversion, `column.id` is
    /// the id that the column had before that conversion.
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
    ColumnVisibility {
        column: Name,
        invisible: bool,
    },
    DropDefault {
        column: Name,
    },
    Comment(String),
    /// `AUTO_INCREMENT = n`. The next value is `n`, or the largest existing value plus one if that is
    /// greater.
    AutoIncrement(i64),
    AutoIdCache(i64),
    /// `SHARD_ROW_ID_BITS = n`.
    ShardRowIds(u8),
    SetExpiry(ExpiryChange),
    /// REMOVE TTL.
    RemoveExpiry,
    /// The AUTO_RANDOM attribute that another action gives to the AUTO_INCREMENT column, or takes from it.
    AutoRandom(AutoRandom),
    /// Table options that are stored and displayed but have no effect. See `TableInfo::set_option`.
    Options(Vec<(String, Option<String>)>),
    RenameTable(TableName),
    /// ADD FOREIGN KEY. The job also adds an index if no existing index starts with the key's columns.
    AddForeignKey(Box<ForeignKeySpec>),
    DropForeignKey {
        name: Name,
    },
    /// DEFAULT CHARACTER SET, which applies to columns added later. Existing columns are unchanged unless
    /// `columns` is set.
    Charset {
        charset: String,
        collate: String,
        /// Whether existing string columns are converted as well (CONVERT TO CHARACTER SET).
        #[serde(default)]
        columns: bool,
    },
    /// A clause of an undo that an earlier release has queued. The job's first step replaces the statement.
    Undo(Box<UndoRequest>),
    /// Restores a dropped index that was retained for an undo.
    RestoreIndex {
        id: IndexId,
        name: Name,
    },
    /// Permanently removes the dropped indexes and columns that were retained for undo, if their undo window
    /// ends at or before `until_ms` (indexes) or `columns_until_ms` (columns).
    ForgetKept {
        until_ms: u64,
        #[serde(default)]
        columns_until_ms: u64,
        /// The job whose objects are removed although its undo window has not expired.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        job: Option<JobId>,
        /// Whether the rows are rewritten if they may hold expired values.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        rebuilds: bool,
    },
    /// Makes the final primary key clustered, by copying the rows. It has no effect if the key stays clustered
    /// anyway, or if it is global.
    ClusterPrimaryKey,
    /// PARTITION BY or REMOVE PARTITIONING, in a statement that has other clauses.
    Repartition(NewPartitioning),
    /// ORDER BY, with the old name of each column and whether it is descending.
    OrderRows(Vec<(Name, bool)>),
}

/// The options TTL, TTL_ENABLE and TTL_JOB_INTERVAL, as far as a statement has them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ExpiryChange {
    pub lifetime: Option<(Name, EventInterval)>,
    pub is_enabled: Option<bool>,
    pub job_interval: Option<String>,
}

/// The partitioning that a table has after an ALTER TABLE.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewPartitioning {
    /// The partitioning, or `None` to remove it. The job assigns the partition ids.
    pub partition: Option<Box<PartitionInfo>>,
    /// The indexes that become global (`true`) or local. The others keep their scope.
    pub indexes: Vec<(Name, bool)>,
}

impl AlterAction {
    /// The action of OPTIMIZE TABLE, FORCE and ENGINE.
    pub const REBUILD: AlterAction = AlterAction::ForgetKept {
        until_ms: 0,
        columns_until_ms: 0,
        job: None,
        rebuilds: true,
    };

    /// Returns whether the action can make its job end with a copy of all rows.
    pub fn may_copy_rows(&self) -> bool {
        matches!(
            self,
            AlterAction::ClusterPrimaryKey | AlterAction::Repartition(_) | AlterAction::OrderRows(_)
        )
    }

    /// Makes an action that gives a column AUTO_INCREMENT leave the column's zeros and NULLs unnumbered.
    pub fn withdraw_numbering(&mut self) {
        if let AlterAction::ModifyColumn { column, .. } = self {
            let rules = &mut column.generated.pending_rules;
            (rules.numbers_nulls, rules.numbers_zeros) = (false, false);
        }
    }

    /// Returns the table's new name if this action renames the table.
    pub fn new_name(&self) -> Option<&TableName> {
        match self {
            AlterAction::RenameTable(to) => Some(to),
            _ => None,
        }
    }
}

/// A schema change to be queued.
#[derive(Debug, Clone, PartialEq)]
pub struct JobRequest {
    pub statement: DdlStatement,
    /// The SQL text, for display. The caller must have masked any passwords in it.
    pub query: String,
    pub settings: JobSettings,
}

/// The settings that `ADMIN ALTER DDL JOBS` changes on a running job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct JobChange {
    pub concurrency: Option<u32>,
    pub batch_size: Option<u32>,
    pub max_write_speed_bytes: Option<u64>,
}

/// A note returned with the statement's result, for example for DROP TABLE IF EXISTS on a missing table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobWarning {
    /// The MySQL error code of the condition.
    pub code: u16,
    pub message: String,
}

impl JobWarning {
    pub fn from_error(note: &ilmenite_error::Error) -> Self {
        JobWarning {
            code: note.code,
            message: note.message.clone(),
        }
    }
}

/// The result of a successful job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobOutcome {
    pub job_id: JobId,
    /// Whether the diagnostics are warnings whatever their codes, as those of an undo or a script are.
    pub has_warnings: bool,
    /// The diagnostics to return to the client.
    pub warnings: Vec<JobWarning>,
    /// The schema version at which the change is visible.
    pub schema_version: ilmenite_catalog::SchemaVersion,
}
