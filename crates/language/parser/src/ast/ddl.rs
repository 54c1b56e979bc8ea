//! Syntax trees for DDL statements.

use super::load::OnDuplicate;
use super::name::TableName;
use super::program::ProgramDdl;
use super::sequence::SequenceDef;
use super::view::CreateView;
use crate::sql;

#[derive(Debug, Clone, PartialEq)]
pub enum Ddl {
    CreateDatabase {
        name: String,
        if_not_exists: bool,
        options: CharsetOptions,
    },
    AlterDatabase {
        /// The database, or `None` for the current database.
        name: Option<String>,
        options: CharsetOptions,
    },
    DropDatabase {
        name: String,
        if_exists: bool,
    },
    CreateTable(CreateTable),
    DropTables {
        tables: Vec<TableName>,
        if_exists: bool,
        temporary: bool,
        /// Whether this is DROP GLOBAL TEMPORARY TABLE, which drops only global temporary tables.
        global: bool,
    },
    CreateView(CreateView),
    DropViews {
        views: Vec<TableName>,
        if_exists: bool,
    },
    Sequence(SequenceDef),
    DropSequences {
        sequences: Vec<TableName>,
        if_exists: bool,
    },
    Program(ProgramDdl),
    Truncate(TableName),
    /// RECOVER TABLE, FLASHBACK TABLE or FLASHBACK DATABASE.
    Recover(Recover),
    RenameTables(Vec<(TableName, TableName)>),
    AlterTable {
        table: TableName,
        actions: Vec<AlterAction>,
        online: OnlineOptions,
    },
    CreateIndex {
        table: TableName,
        index: IndexDef,
        online: OnlineOptions,
    },
    DropIndex {
        table: TableName,
        name: String,
        if_exists: bool,
        online: OnlineOptions,
    },
}

/// The dropped table or database to recover.
#[derive(Debug, Clone, PartialEq)]
pub enum Recover {
    Table {
        table: TableName,
        /// The job from FLASHBACK TABLE … BY JOB, which recovers the table as it was before that job. By
        /// default, the most recently dropped table with the name is recovered.
        job: Option<i64>,
        /// The new name from FLASHBACK TABLE … TO.
        to: Option<String>,
    },
    /// RECOVER TABLE BY JOB, with the job ID.
    OfJob(i64),
    /// FLASHBACK DATABASE, which also recovers everything that was dropped with the database. `job` is the
    /// DDL job that dropped the database (BY JOB), and `to` is a new name for it (TO).
    Database {
        name: String,
        job: Option<i64>,
        to: Option<String>,
    },
}

impl Ddl {
    /// Returns whether the statement has the TEMPORARY keyword.
    pub fn is_temporary(&self) -> bool {
        match self {
            Ddl::CreateTable(create) => create.temporary,
            Ddl::DropTables { temporary, .. } => *temporary,
            _ => false,
        }
    }
}

/// The options that say how a schema change runs. The values of `ALGORITHM` and `LOCK` are in uppercase.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OnlineOptions {
    pub algorithm: Option<String>,
    pub lock: Option<String>,
    /// Whether the statement has WITH VALIDATION.
    pub validates: bool,
    /// Whether the statement has FORCE.
    pub rebuilds: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CharsetOptions {
    pub charset: Option<String>,
    pub collate: Option<String>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateTable {
    pub table: TableName,
    pub temporary: bool,
    /// Whether this is a GLOBAL TEMPORARY table with ON COMMIT DELETE ROWS.
    pub global: bool,
    pub if_not_exists: bool,
    pub like: Option<TableName>,
    pub columns: Vec<ColumnDef>,
    pub indexes: Vec<IndexDef>,
    pub foreign_keys: Vec<ForeignKeyDef>,
    /// All CHECK constraints in source order, including those in column definitions.
    pub checks: Vec<CheckDef>,
    pub options: TableOptions,
    pub partition: Option<PartitionBy>,
    /// The query of CREATE TABLE … AS SELECT.
    pub select: Option<sql::QueryText>,
    /// How to handle duplicate keys in the query's rows.
    pub on_duplicate: Option<OnDuplicate>,
}

/// The `PARTITION BY …` clause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionBy {
    pub method: PartitionMethod,
    pub of: PartitionKeyDef,
    pub is_linear: bool,
    /// Whether KEY has `ALGORITHM = 1`.
    pub is_algorithm_1: bool,
    /// The count from `PARTITIONS n`.
    pub count: Option<u64>,
    pub partitions: Vec<PartitionDef>,
    /// The INTERVAL clause, which is an alternative to listing the partitions.
    pub interval: Option<PartitionInterval>,
}

/// The clause `INTERVAL (width unit) FIRST PARTITION LESS THAN (first) LAST PARTITION LESS THAN (last)`. The
/// expressions are in the catalog's canonical text form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionInterval {
    pub width: String,
    pub unit: Option<&'static str>,
    pub first: String,
    pub last: String,
    /// Whether `NULL PARTITION` adds a partition for NULL values only.
    pub has_null: bool,
    /// Whether `MAXVALUE PARTITION` adds a partition for values beyond the last bound.
    pub has_rest: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartitionMethod {
    Range,
    List,
    Hash,
    Key,
}

/// The expression or columns that determine a row's partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PartitionKeyDef {
    /// An expression in the catalog's canonical text form.
    Expression(String),
    /// A column list. An empty list means the primary key's columns.
    Columns(Vec<String>),
}

/// A partition operation of ALTER TABLE.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PartitionChange {
    Add(Vec<PartitionDef>),
    Drop(Vec<String>),
    /// TRUNCATE PARTITION. An empty list means ALL.
    Truncate(Vec<String>),
    /// PARTITION BY, with the indexes from UPDATE INDEXES and whether each becomes global or local.
    Divide(PartitionBy, Vec<(String, bool)>),
    /// REMOVE PARTITIONING.
    Unite,
    /// `ADD PARTITION PARTITIONS n`.
    Spread(u64),
    Coalesce(u64),
    /// `FIRST PARTITION LESS THAN (…)` for interval partitioning. It drops the partitions before the
    /// partition with this upper bound.
    First(String),
    /// `LAST PARTITION LESS THAN (…)`, which adds partitions of the existing interval up to that bound.
    Last(String),
    Reorganize(Vec<String>, Vec<PartitionDef>),
    Exchange {
        partition: String,
        with: TableName,
        /// Whether to validate the rows. It is false for WITHOUT VALIDATION.
        validates: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionDef {
    pub name: String,
    pub values: PartitionValues,
    pub comment: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PartitionValues {
    None,
    LessThan(Vec<PartitionValue>),
    In(Vec<Vec<PartitionValue>>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PartitionValue {
    /// An expression in the catalog's canonical text form.
    Expression(String),
    MaxValue,
    Default,
}

/// The table options that Ilmenite uses or stores. MySQL's other options only produce a warning.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct TableOptions {
    pub charset: CharsetOptions,
    pub comment: Option<String>,
    pub auto_increment: Option<u64>,
    /// The AUTO_ID_CACHE option: the number of IDs that a node reserves at a time.
    pub auto_id_cache: Option<u64>,
    pub shard_row_id_bits: Option<u64>,
    pub expiry: ExpiryOptions,
    pub engine: Option<String>,
    /// The options that have no effect but appear in SHOW CREATE TABLE, as (uppercase name, value) pairs. A
    /// value of `None` means DEFAULT.
    pub kept: Vec<(&'static str, Option<String>)>,
}

/// The table options TTL, TTL_ENABLE, TTL_JOB_INTERVAL and REMOVE TTL.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ExpiryOptions {
    pub lifetime: Option<RowLifetime>,
    pub is_enabled: Option<bool>,
    pub job_interval: Option<String>,
    pub removes: bool,
}

/// `column + INTERVAL count unit`.
#[derive(Debug, Clone, PartialEq)]
pub struct RowLifetime {
    pub column: String,
    pub count: String,
    pub unit: &'static str,
}

#[derive(Debug, Clone, PartialEq)]
pub struct ColumnDef {
    pub name: String,
    pub data_type: DataType,
    pub nullable: Option<bool>,
    pub default: Option<sql::Expr>,
    /// The clause `ON UPDATE CURRENT_TIMESTAMP[(fsp)]`.
    pub on_update: Option<sql::Expr>,
    pub auto_increment: bool,
    pub auto_random: Option<AutoRandomDef>,
    pub primary: bool,
    /// `true` for CLUSTERED and `false` for NONCLUSTERED after PRIMARY KEY.
    pub clustered: Option<bool>,
    pub unique: bool,
    /// Whether the column's key is declared GLOBAL, which makes it a single index across all partitions.
    pub global: bool,
    pub comment: String,
    pub generated: Option<GeneratedDef>,
    pub invisible: bool,
    pub checks: Vec<CheckDef>,
}

/// The clause `GENERATED ALWAYS AS (…)`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GeneratedDef {
    /// The expression in the catalog's canonical text form.
    pub expression: String,
    pub stored: bool,
}

/// The constraint `[CONSTRAINT name] CHECK (…) [[NOT] ENFORCED]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckDef {
    pub name: Option<String>,
    /// The condition in the catalog's canonical text form.
    pub condition: String,
    pub enforced: bool,
    /// The column whose definition contains the constraint, if any.
    pub column: Option<String>,
}

/// A column's type as written in the statement.
#[derive(Debug, Clone, PartialEq)]
pub struct DataType {
    pub name: TypeName,
    /// The `n` of `(n)` or `(n, m)`.
    pub length: Option<u64>,
    pub scale: Option<u64>,
    pub unsigned: bool,
    pub zerofill: bool,
    /// Whether the BINARY attribute selects the character set's binary collation, as in `CHAR(10) BINARY`.
    pub binary: bool,
    pub charset: Option<String>,
    pub collate: Option<String>,
    /// The members of an ENUM or SET type.
    pub members: Vec<String>,
    /// The SRID attribute of a column.
    pub srid: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TypeName {
    TinyInt,
    SmallInt,
    MediumInt,
    Int,
    BigInt,
    /// SERIAL, an alias for BIGINT UNSIGNED NOT NULL AUTO_INCREMENT UNIQUE.
    Serial,
    Bool,
    Float,
    Double,
    Decimal,
    Bit,
    Date,
    Time,
    DateTime,
    Timestamp,
    Year,
    Char,
    Varchar,
    Binary,
    Varbinary,
    TinyText,
    Text,
    MediumText,
    LongText,
    TinyBlob,
    Blob,
    MediumBlob,
    LongBlob,
    Enum,
    Set,
    Json,
    /// GEOMETRY or one of its subtypes.
    Geometry(ilmenite_types::GeometryType),
    Vector,
    FixedBinary(ilmenite_types::FixedBinaryType),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum IndexKind {
    #[default]
    Plain,
    Unique,
    Primary,
    Fulltext,
    Spatial,
    /// A VECTOR index, with the distance that its options specify.
    Vector(Option<VectorDistance>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VectorDistance {
    Euclidean,
    Cosine,
    InnerProduct,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct IndexDef {
    pub kind: IndexKind,
    pub name: Option<String>,
    pub if_not_exists: bool,
    pub parts: Vec<IndexPartDef>,
    pub comment: String,
    pub invisible: bool,
    pub clustered: Option<bool>,
    /// The WHERE condition of a partial index, in the catalog's canonical text form.
    pub condition: Option<String>,
    /// Whether this is a global index, which covers all partitions.
    pub global: bool,
    /// The name after WITH PARSER, in a FULLTEXT index.
    pub parser: Option<String>,
    pub using_btree: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub enum IndexPartDef {
    Column {
        name: String,
        length: Option<u64>,
        descending: bool,
    },
    Expression {
        /// The expression in the catalog's canonical text form.
        text: String,
        expr: sql::Expr,
        descending: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignKeyDef {
    pub name: Option<String>,
    /// The optional index name between FOREIGN KEY and the column list.
    pub index_name: Option<String>,
    /// The number of indexes that the statement defines before this foreign key, excluding those declared in
    /// column definitions. It determines the position of an index that is created for the foreign key.
    pub keys_before: usize,
    pub columns: Vec<String>,
    pub ref_table: TableName,
    pub ref_columns: Vec<String>,
    pub on_delete: Option<ReferenceAction>,
    pub on_update: Option<ReferenceAction>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReferenceAction {
    Restrict,
    Cascade,
    SetNull,
    NoAction,
    SetDefault,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ColumnPosition {
    First,
    After(String),
}

#[derive(Debug, Clone, PartialEq)]
pub enum AlterAction {
    AddColumn {
        column: ColumnDef,
        position: Option<ColumnPosition>,
        if_not_exists: bool,
    },
    DropColumn {
        name: String,
        if_exists: bool,
    },
    /// MODIFY COLUMN, which keeps the name, or CHANGE COLUMN.
    ModifyColumn {
        name: String,
        column: ColumnDef,
        position: Option<ColumnPosition>,
    },
    RenameColumn {
        from: String,
        to: String,
    },
    SetDefault {
        column: String,
        default: sql::Expr,
    },
    /// `ALTER COLUMN … SET VISIBLE` or `SET INVISIBLE`.
    ColumnVisibility {
        column: String,
        invisible: bool,
    },
    DropDefault {
        column: String,
    },
    AddIndex(IndexDef),
    AddCheck(CheckDef),
    DropCheck {
        name: String,
    },
    /// DROP CONSTRAINT, for a constraint of any kind.
    DropConstraint {
        name: String,
    },
    EnforceCheck {
        name: String,
        enforced: bool,
    },
    DropIndex {
        name: String,
        if_exists: bool,
    },
    DropPrimaryKey,
    RenameIndex {
        from: String,
        to: String,
    },
    RebuildIndex {
        name: String,
    },
    IndexVisibility {
        name: String,
        invisible: bool,
    },
    AddForeignKey(ForeignKeyDef),
    DropForeignKey {
        name: String,
    },
    RenameTable(TableName),
    Options(TableOptions),
    ConvertCharset(CharsetOptions),
    /// A clause that changes no definition: FORCE, or one that is ignored with a warning, such as DISABLE KEYS.
    Nothing,
    /// ORDER BY, with each column and whether it is descending.
    OrderBy(Vec<(String, bool)>),
    /// A partition operation, which cannot be combined with other actions.
    Partitions(PartitionChange),
    /// REBUILD PARTITION. An empty list means ALL.
    RebuildPartitions(Vec<String>),
    /// An unsupported action, such as a tablespace operation, with its name for the error message.
    Unsupported(&'static str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AutoRandomDef {
    pub shard_bits: u8,
    pub range_bits: u8,
}

impl ColumnDef {
    /// Returns whether the column has AUTO_INCREMENT or AUTO_RANDOM.
    pub fn generates_ids(&self) -> bool {
        self.auto_increment || self.auto_random.is_some()
    }
}
