//! The syntax trees of parsed statements. Queries and DML use the tree in `sql`. Other statements have their
//! own types that follow MySQL's grammar. The small ones are defined here, and the larger ones in a submodule
//! each.

// Each statement's tree is built once and passed by reference, so boxing large enum variants would gain
// nothing.
#![allow(clippy::large_enum_variant)]

pub(crate) mod account;
pub(crate) mod backup;
pub(crate) mod binary_log;
pub(crate) mod compound;
pub(crate) mod ddl;
pub(crate) mod load;
pub(crate) mod migration;
pub(crate) mod name;
pub(crate) mod program;
pub(crate) mod replica;
pub(crate) mod sequence;
pub(crate) mod set;
pub(crate) mod show;
pub(crate) mod view;

use std::sync::Arc;

use crate::sql;
use ilmenite_error::Error;

pub(crate) use {
    account::*, backup::*, binary_log::*, compound::*, ddl::*, load::*, migration::*, name::*, program::*,
    replica::*, sequence::*, set::*, show::*, view::*,
};

/// One parsed statement and its metadata.
#[derive(Debug, Clone, PartialEq)]
pub struct ParsedStatement {
    /// The statement's text without the semicolon, with any secrets masked.
    pub text: Arc<str>,
    /// The bytes that the client sent, if they differ from `text` by surrounding comments or by invalid UTF-8.
    /// It is `None` for a long statement, and for one with masked secrets.
    pub as_sent: Option<Arc<[u8]>>,
    /// The byte offset just after this statement's semicolon, where the next statement begins. It is 0 if
    /// there is no semicolon.
    pub next_at: usize,
    pub digest: crate::digest::Digest,
    /// For EXPLAIN, the digest of the explained statement.
    pub explained_digest: Option<u64>,
    pub statement: Statement,
    /// The number of `?` placeholders.
    pub params: usize,
    /// The warnings to raise when the statement runs, for clauses that are accepted but ignored.
    pub warnings: Vec<Error>,
    /// The value of the hint `/*+ MAX_EXECUTION_TIME(n) */`.
    pub max_execution_time_ms: Option<u64>,
    /// The system variables that hints set for this statement, as (name, value) pairs.
    pub settings: Vec<(String, String)>,
    /// Whether the statement reads the previous statement's warnings, which must therefore not be cleared.
    pub reads_diagnostics: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Statement {
    /// SELECT, VALUES, INSERT, REPLACE, UPDATE or DELETE.
    Query(Box<sql::Statement>),
    /// `SELECT … INTO @a, @b`. The variable names are in lowercase, without the `@`.
    QueryInto {
        query: Box<sql::Statement>,
        variables: Vec<String>,
    },
    LoadData(Box<LoadData>),
    ImportInto(Box<ImportInto>),
    /// CANCEL IMPORT JOB, with the job ID.
    CancelImport(i64),
    Batch(Box<Batch>),
    Explain(Explain),
    /// RECOMMEND INDEX RUN FOR, with the text of the statement to analyze.
    RecommendIndex(String),
    Binding(BindingStatement),
    Ddl(Box<Ddl>),
    Show(Box<Show>),
    Admin(Admin),
    Set(Vec<SetItem>),
    Transaction(TransactionStatement),
    Prepare {
        name: String,
        source: PrepareSource,
    },
    Execute {
        name: String,
        /// The names of the user variables, in lowercase and without the `@`.
        using: Vec<String>,
    },
    Deallocate {
        name: String,
    },
    Use(String),
    Kill {
        connection_id: sql::Expr,
        /// Whether this is KILL QUERY, which stops the statement but keeps the connection.
        query_only: bool,
    },
    Do(Vec<sql::Expr>),
    Call(Arc<Call>),
    /// SIGNAL or RESIGNAL.
    Signal(Box<Signal>),
    GetDiagnostics(Box<GetDiagnostics>),
    Account(Account),
    /// FLUSH, with its targets in uppercase (`TABLES`, `PRIVILEGES`, …).
    Flush(Vec<String>),
    /// FLUSH TABLES … WITH READ LOCK. An empty list means all tables.
    FlushWithReadLock(Vec<TableName>),
    /// FLUSH STATS_DELTA, with the tables to flush and whether to flush on all nodes.
    FlushStatistics(Vec<GrantLevel>, bool),
    /// LOCK TABLES, with each table and whether it is locked for writing.
    LockTables(Vec<(TableName, bool)>),
    UnlockTables,
    /// A statement that failed to parse after earlier valid statements in the same text. Its error is
    /// reported after they have run.
    Unreadable(Error),
    /// ALTER INSTANCE RELOAD TLS.
    ReloadTls,
    Replica(ReplicaStatement),
    BinaryLog(BinaryLogStatement),
    Shutdown,
    Maintain {
        kind: Maintenance,
        tables: Vec<TableName>,
        /// The partitions that a table maintenance statement, such as ANALYZE or CHECK, selects if it names a
        /// single table. An empty list means all partitions.
        partitions: Option<Vec<String>>,
    },
    Backup(Box<Backup>),
    BackupLogs(BackupLogs),
    Export(Box<Export>),
    /// DROP STATS, LOCK STATS or UNLOCK STATS.
    Statistics {
        change: StatisticsChange,
        tables: Vec<TableName>,
    },
}

impl From<Ddl> for Statement {
    fn from(ddl: Ddl) -> Self {
        Statement::Ddl(Box::new(ddl))
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum Maintenance {
    Analyze(AnalyzeOptions),
    /// ANALYZE TABLE … UPDATE HISTOGRAM, with the columns and the bucket count. A count of `None` means DROP
    /// HISTOGRAM.
    Histogram(Vec<String>, Option<u64>),
    Optimize,
    Check,
    Repair,
    Checksum,
}

/// The options of ANALYZE TABLE, which select the columns and the size of their statistics.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct AnalyzeOptions {
    pub only: Option<AnalyzeSelection>,
    pub buckets: Option<u64>,
    /// The number of most frequent values to record (TOPN).
    pub top: Option<u64>,
    /// The number of rows to sample (SAMPLES).
    pub samples: Option<u64>,
    /// The fraction of rows to sample (SAMPLERATE), as an alternative to `samples`.
    pub sample_rate: Option<f64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AnalyzeSelection {
    Columns(Vec<String>),
    /// The indexes to analyze. An empty list means all indexes.
    Indexes(Vec<String>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatisticsChange {
    Drop,
    Lock,
    Unlock,
}

#[derive(Debug, Clone, PartialEq)]
pub enum PrepareSource {
    Text(String),
    /// The name of a user variable, in lowercase and without the `@`.
    Variable(String),
}

#[derive(Debug, Clone, PartialEq)]
pub enum TransactionStatement {
    Begin {
        read_only: Option<bool>,
        consistent_snapshot: bool,
        /// The mode from BEGIN PESSIMISTIC or BEGIN OPTIMISTIC, if specified.
        pessimistic: Option<bool>,
    },
    Commit(Completion),
    Rollback(Completion),
    Savepoint(String),
    RollbackTo(String),
    ReleaseSavepoint(String),
}

/// The clause `[AND [NO] CHAIN] [[NO] RELEASE]`. Omitted parts default to the `completion_type` variable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Completion {
    pub chain: Option<bool>,
    pub release: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExplainFormat {
    /// The traditional tabular format.
    Row,
    Brief,
    Tree,
    Json,
    /// The DOT format of Graphviz.
    Dot,
    /// Lists the alternatives that the optimizer considered for each operator.
    Candidates,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Explain {
    pub format: ExplainFormat,
    /// Whether there is a FORMAT clause, which overrides `explain_format`.
    pub has_format: bool,
    /// Whether the format's name is one that MySQL lacks, which overrides `ilmenite_explain_style`.
    pub is_tidb_format: bool,
    /// The user variable that receives the plan of a query or DML statement.
    pub into: Option<String>,
    /// The default database for the explained query or DML statement, from FOR SCHEMA.
    pub database: Option<String>,
    /// Whether to run the statement and report actual execution statistics (EXPLAIN ANALYZE).
    pub analyze: bool,
    pub target: ExplainTarget,
}

impl Explain {
    /// Returns whether this requests a preview of LOAD DATA or IMPORT INTO.
    pub fn is_of_load(&self) -> bool {
        let loads = matches!(
            self.target,
            ExplainTarget::LoadData(_) | ExplainTarget::ImportInto(_)
        );
        loads && !self.analyze && self.format != ExplainFormat::Candidates
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum ExplainTarget {
    Query(Box<sql::Statement>),
    Ddl(Box<Ddl>),
    LoadData(Box<LoadData>),
    ImportInto(Box<ImportInto>),
    Connection(u64),
    Batch(Box<Batch>),
    /// `ADMIN UNDO DDL JOBS id, …`.
    Undo(Vec<i64>),
    /// `FOR SCRIPT text, … [WITH VALIDATION]`.
    Script {
        texts: Vec<sql::Expr>,
        validates: bool,
    },
}

/// `BATCH [ON column] LIMIT n [DRY RUN] statement`.
#[derive(Debug, Clone, PartialEq)]
pub struct Batch {
    pub column: Option<String>,
    /// The maximum number of rows in one transaction.
    pub rows: u32,
    /// An INSERT, an UPDATE or a DELETE.
    pub statement: sql::Statement,
}

/// A statement that manages SQL plan bindings.
#[derive(Debug, Clone, PartialEq)]
pub enum BindingStatement {
    Create {
        original: BoundStatement,
        hinted: BoundStatement,
    },
    Drop(BoundStatement),
    Show,
}

/// A statement that a binding names.
#[derive(Debug, Clone, PartialEq)]
pub struct BoundStatement {
    /// The text as written, in which secrets are not masked.
    pub text: String,
    pub parsed: Box<ParsedStatement>,
}
