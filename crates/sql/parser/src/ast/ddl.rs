//! Schema changes.

use sqlparser::ast as sql;

use super::load::OnDuplicate;
use super::name::TableName;
use super::sequence::SequenceDef;
use super::view::CreateView;

#[derive(Debug, Clone, PartialEq)]
pub enum Ddl {
    CreateDatabase {
        name: String,
        if_not_exists: bool,
        options: CharsetOptions,
    },
    AlterDatabase {
        /// The current one when not said.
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
        /// GLOBAL TEMPORARY: those alone.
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
    Truncate(TableName),
    /// RECOVER TABLE, FLASHBACK TABLE, FLASHBACK DATABASE.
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

/// Which dropped table is to be there again.
#[derive(Debug, Clone, PartialEq)]
pub enum Recover {
    Table {
        table: TableName,
        /// FLASHBACK TABLE … BY JOB: as that job found it. Otherwise the last one of the name.
        job: Option<i64>,
        /// FLASHBACK TABLE … TO.
        to: Option<String>,
    },
    /// RECOVER TABLE BY JOB.
    OfJob(i64),
    /// FLASHBACK DATABASE: all that went with it. `job` and `to` are as for a table.
    Database {
        name: String,
        job: Option<i64>,
        to: Option<String>,
    },
}

impl Ddl {
    /// Is it said to be about temporary tables?
    pub fn is_temporary(&self) -> bool {
        match self {
            Ddl::CreateTable(create) => create.temporary,
            Ddl::DropTables { temporary, .. } => *temporary,
            _ => false,
        }
    }
}

/// `ALGORITHM =` and `LOCK =`, upper case.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OnlineOptions {
    pub algorithm: Option<String>,
    pub lock: Option<String>,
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
    /// GLOBAL TEMPORARY … ON COMMIT DELETE ROWS.
    pub global: bool,
    pub if_not_exists: bool,
    pub like: Option<TableName>,
    pub columns: Vec<ColumnDef>,
    pub indexes: Vec<IndexDef>,
    pub foreign_keys: Vec<ForeignKeyDef>,
    /// Those of columns too, in the order they are written.
    pub checks: Vec<CheckDef>,
    pub options: TableOptions,
    pub partition: Option<PartitionBy>,
    /// CREATE TABLE … AS SELECT: the query as written.
    pub select: Option<String>,
    /// What becomes of its rows that are duplicates.
    pub on_duplicate: Option<OnDuplicate>,
}

/// `PARTITION BY …`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionBy {
    pub method: PartitionMethod,
    pub of: PartitionOf,
    /// `PARTITIONS n`
    pub count: Option<u64>,
    pub partitions: Vec<PartitionDef>,
    /// Instead of those.
    pub interval: Option<PartitionInterval>,
}

/// `INTERVAL (width unit) FIRST PARTITION LESS THAN (first) LAST PARTITION LESS THAN (last)`. Expressions are as the catalog keeps them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionInterval {
    pub width: String,
    pub unit: Option<&'static str>,
    pub first: String,
    pub last: String,
    /// `NULL PARTITION`: one for NULL alone.
    pub has_null: bool,
    /// `MAXVALUE PARTITION`: one for what comes behind the last.
    pub has_rest: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartitionMethod {
    Range,
    List,
    Hash,
    Key,
}

/// What decides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PartitionOf {
    /// As the catalog keeps it.
    Expression(String),
    /// None of them: those of the primary key.
    Columns(Vec<String>),
}

/// What ALTER TABLE does to partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PartitionChange {
    Add(Vec<PartitionDef>),
    Drop(Vec<String>),
    /// None of them named: ALL.
    Truncate(Vec<String>),
    /// PARTITION BY, and UPDATE INDEXES: which are to be over all partitions, and which no more.
    Divide(PartitionBy, Vec<(String, bool)>),
    /// REMOVE PARTITIONING
    Unite,
    /// ADD PARTITION PARTITIONS n
    Spread(u64),
    Coalesce(u64),
    /// `FIRST PARTITION LESS THAN (…)`: those before it go.
    First(String),
    /// `LAST PARTITION LESS THAN (…)`: more of the width that there is, up to here.
    Last(String),
    Reorganize(Vec<String>, Vec<PartitionDef>),
    Exchange {
        partition: String,
        with: TableName,
        /// WITHOUT VALIDATION was not said.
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
    /// As the catalog keeps expressions.
    Expression(String),
    MaxValue,
    Default,
}

/// Those that mean something here. The others of MySQL's leave a warning.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct TableOptions {
    pub charset: CharsetOptions,
    pub comment: Option<String>,
    pub auto_increment: Option<u64>,
    /// AUTO_ID_CACHE: ids that a node takes at once.
    pub auto_id_cache: Option<u64>,
    pub engine: Option<String>,
    /// What changes nothing, and is shown: names, upper case, and values; `None`: DEFAULT.
    pub kept: Vec<(&'static str, Option<String>)>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct ColumnDef {
    pub name: String,
    pub data_type: DataType,
    pub nullable: Option<bool>,
    pub default: Option<sql::Expr>,
    /// ON UPDATE CURRENT_TIMESTAMP[(fsp)].
    pub on_update: Option<sql::Expr>,
    pub auto_increment: bool,
    pub primary: bool,
    /// CLUSTERED or NONCLUSTERED after PRIMARY KEY.
    pub clustered: Option<bool>,
    pub unique: bool,
    /// GLOBAL after the key: one over all partitions.
    pub global: bool,
    pub comment: String,
    pub generated: Option<GeneratedDef>,
    pub checks: Vec<CheckDef>,
}

/// `GENERATED ALWAYS AS (…)`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GeneratedDef {
    /// As the catalog keeps it.
    pub expression: String,
    pub stored: bool,
}

/// `[CONSTRAINT name] CHECK (…) [[NOT] ENFORCED]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckDef {
    pub name: Option<String>,
    /// As the catalog keeps it.
    pub condition: String,
    pub enforced: bool,
    /// The column whose definition it is part of.
    pub column: Option<String>,
}

/// A column's type as written.
#[derive(Debug, Clone, PartialEq)]
pub struct DataType {
    pub name: TypeName,
    /// `(n)` or the first of `(n, m)`.
    pub length: Option<u64>,
    pub scale: Option<u64>,
    pub unsigned: bool,
    pub zerofill: bool,
    /// `CHAR … BINARY`: the character set's binary collation.
    pub binary: bool,
    pub charset: Option<String>,
    pub collate: Option<String>,
    /// Of ENUM and SET.
    pub members: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TypeName {
    TinyInt,
    SmallInt,
    MediumInt,
    Int,
    BigInt,
    /// BIGINT UNSIGNED NOT NULL AUTO_INCREMENT UNIQUE.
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
    /// GEOMETRY and its kin: read, to say that they are not supported.
    Spatial,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexKind {
    Plain,
    Unique,
    Primary,
    Fulltext,
    Spatial,
}

#[derive(Debug, Clone, PartialEq)]
pub struct IndexDef {
    pub kind: IndexKind,
    pub name: Option<String>,
    pub if_not_exists: bool,
    pub parts: Vec<IndexPartDef>,
    pub comment: String,
    pub invisible: bool,
    pub clustered: Option<bool>,
    /// `WHERE`, as the catalog keeps it.
    pub condition: Option<String>,
    /// One index over all partitions.
    pub global: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub enum IndexPartDef {
    Column {
        name: String,
        length: Option<u64>,
        descending: bool,
    },
    Expression {
        /// As the catalog keeps it.
        text: String,
        descending: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignKeyDef {
    pub name: Option<String>,
    /// Between KEY and the columns.
    pub index_name: Option<String>,
    /// Keys of the table that are defined before it, those of columns left out.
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
    /// MODIFY (the name stays) and CHANGE.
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
    DropDefault {
        column: String,
    },
    AddIndex(IndexDef),
    AddCheck(CheckDef),
    DropCheck {
        name: String,
    },
    /// DROP CONSTRAINT: of whatever kind it is.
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
    /// FORCE, and what is warned of: DISABLE KEYS, ENABLE KEYS, ORDER BY …
    Nothing,
    /// It stands alone.
    Partitions(PartitionChange),
    /// REBUILD PARTITION; none of them named: ALL.
    RebuildPartitions(Vec<String>),
    /// Tablespaces; the words that name it.
    Unsupported(&'static str),
}
