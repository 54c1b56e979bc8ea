//! Syntax trees for SHOW and ADMIN statements.

use super::migration::MigrationStatement;
use super::name::{AccountName, TableName};
use super::program::ProgramKind;
use crate::sql;

/// The filter of a SHOW statement: `LIKE 'pattern'` or `WHERE condition`.
#[derive(Debug, Clone, PartialEq)]
pub enum ShowFilter {
    Like(String),
    Where(sql::Expr),
}

#[derive(Debug, Clone, PartialEq)]
pub struct Show {
    pub what: ShowTarget,
    pub filter: Option<ShowFilter>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum ShowTarget {
    Databases,
    Tables {
        database: Option<String>,
        full: bool,
    },
    TableStatus {
        database: Option<String>,
    },
    OpenTables {
        database: Option<String>,
    },
    Columns {
        table: TableName,
        full: bool,
        /// The column in `DESCRIBE t column`.
        column: Option<String>,
    },
    Indexes {
        table: TableName,
    },
    CreateTable(TableName),
    CreateView(TableName),
    CreateSequence(TableName),
    CreateDatabase {
        name: String,
        if_not_exists: bool,
    },
    CreateUser(AccountName),
    /// SHOW CREATE PROCEDURE, FUNCTION, TRIGGER or EVENT.
    CreateProgram {
        kind: ProgramKind,
        name: TableName,
    },
    /// SHOW PROCEDURE STATUS or SHOW FUNCTION STATUS.
    RoutineStatus(ProgramKind),
    Triggers {
        database: Option<String>,
    },
    Events {
        database: Option<String>,
    },
    Variables {
        global: bool,
    },
    Status {
        global: bool,
    },
    Warnings {
        errors_only: bool,
        limit: Option<(u64, u64)>,
    },
    WarningCount {
        errors_only: bool,
    },
    ProcessList {
        full: bool,
    },
    Engines,
    /// SHOW ENGINE InnoDB STATUS.
    EngineStatus,
    Charset,
    Collation,
    Plugins,
    Privileges,
    Grants {
        account: Option<AccountName>,
        /// The roles to treat as active (USING).
        using: Vec<AccountName>,
    },
    /// `SHOW TABLE t [INDEX i] REGIONS`.
    Regions {
        table: TableName,
        index: Option<String>,
    },
    /// SHOW BACKUP LOGS STATUS.
    BackupLogs,
    /// SHOW IMPORT GROUPS, or SHOW IMPORT GROUP with this key.
    ImportGroups(Option<String>),
    /// SHOW BACKUPS, SHOW RESTORES or SHOW EXPORTS.
    Transfers(super::Transfer),
    /// SHOW STATS_META and related statements.
    Statistics(StatisticsView),
    /// SHOW IMPORT JOBS, or SHOW IMPORT JOB with this ID.
    Imports(Option<i64>),
    /// A MySQL statement that is accepted but always returns an empty result with the expected columns.
    Empty(EmptyShow),
}

/// The kind of table statistics to show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatisticsView {
    Meta,
    Histograms,
    TopN,
    Buckets,
    Healthy,
    Locked,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EmptyShow {
    Profiles,
    Profile,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Admin {
    ShowDdl,
    ShowDdlJobs {
        /// The number of finished jobs to show. The default is 10.
        limit: Option<u64>,
        filter: Option<sql::Expr>,
    },
    ShowDdlJobQueries {
        ids: Vec<i64>,
    },
    /// `ADMIN {APPLY | CHECK | RECORD} FILE name FROM text [AFTER JOB id]`.
    File {
        action: FileAction,
        name: crate::sql::Expr,
        text: crate::sql::Expr,
        after: Option<i64>,
    },
    /// `ADMIN FORGET FILE name`.
    ForgetFile(crate::sql::Expr),
    ShowDdlJobQueriesLimit {
        limit: u64,
        offset: u64,
    },
    /// ADMIN WAIT FOR DDL JOBS.
    WaitForJobs(Vec<i64>),
    CancelJobs(Vec<i64>),
    PauseJobs(Vec<i64>),
    ResumeJobs(Vec<i64>),
    /// ADMIN COMPLETE DDL JOBS.
    CompleteJobs(Vec<i64>),
    /// ADMIN UNDO DDL JOBS.
    UndoJobs(Vec<i64>),
    /// ADMIN PURGE DDL JOBS.
    PurgeJobs(Vec<i64>),
    ForceJobs(Vec<i64>),
    AlterJob {
        id: i64,
        thread: Option<sql::Expr>,
        batch_size: Option<sql::Expr>,
        max_write_speed: Option<sql::Expr>,
    },
    /// `ADMIN ALTER DDL JOBS id SOURCE_URI = 'uri'`.
    AlterJobSource {
        id: i64,
        uri: String,
    },
    CheckTables(Vec<TableName>),
    CheckIndex {
        table: TableName,
        index: String,
    },
    ChecksumTables(Vec<TableName>),
    Migration(MigrationStatement),
    Split(Box<SplitTable>),
    ShowStandbys,
    Switchover,
    ShowUpgrade,
    FinalizeUpgrade,
    /// An unsupported command, such as ADMIN RECOVER INDEX, with its name for the error message.
    Unsupported(&'static str),
}

/// SPLIT TABLE, which divides the rows or an index into regions.
#[derive(Debug, Clone, PartialEq)]
pub struct SplitTable {
    pub table: TableName,
    /// The partitions to split. An empty list means all partitions.
    pub partitions: Vec<String>,
    pub index: Option<String>,
    pub points: SplitPoints,
}

/// The boundaries of the new regions. Each list has the values of the key's leading columns.
#[derive(Debug, Clone, PartialEq)]
pub enum SplitPoints {
    Between {
        lower: Vec<sql::Expr>,
        upper: Vec<sql::Expr>,
        regions: u64,
    },
    By(Vec<Vec<sql::Expr>>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileAction {
    Apply,
    Check,
    Record,
}
