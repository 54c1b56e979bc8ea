//! Statements as parsed. Queries and DML keep sqlparser's tree; the rest has trees of its own, MySQL's shape: those of a few
//! lines here, the others a file for each kind of statement.

// One tree a statement, made once and passed by reference: boxing every expression would buy nothing.
#![allow(clippy::large_enum_variant)]

pub(crate) mod account;
pub(crate) mod backup;
pub(crate) mod ddl;
pub(crate) mod load;
pub(crate) mod name;
pub(crate) mod sequence;
pub(crate) mod set;
pub(crate) mod show;
pub(crate) mod view;

use std::sync::Arc;

use ilmenite_error::Error;
use sqlparser::ast as sql;

pub(crate) use {account::*, backup::*, ddl::*, load::*, name::*, sequence::*, set::*, show::*, view::*};

/// One statement of a text.
#[derive(Debug, Clone, PartialEq)]
pub struct Parsed {
    /// As written, without the semicolon.
    pub text: Arc<str>,
    /// Where the next statement of the text begins: behind this one's semicolon. 0 without one.
    pub next_at: usize,
    pub digest: crate::digest::Digest,
    /// Of an EXPLAIN: the digest of the statement that it is about.
    pub explained_digest: Option<u64>,
    pub statement: Statement,
    /// How many `?` it has.
    pub params: usize,
    /// What it says that changes nothing here: it runs with these warnings.
    pub warnings: Vec<Error>,
    /// `/*+ MAX_EXECUTION_TIME(n) */`
    pub max_execution_time_ms: Option<u64>,
    /// System variables that hints set for this statement, with their values.
    pub settings: Vec<(String, String)>,
    /// It asks for the warnings of the statement before it, which therefore stay.
    pub reads_diagnostics: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Statement {
    /// SELECT, VALUES, INSERT, REPLACE, UPDATE, DELETE.
    Query(Box<sql::Statement>),
    /// SELECT … INTO @a, @b: the names without the `@`, lower case.
    QueryInto {
        query: Box<sql::Statement>,
        variables: Vec<String>,
    },
    LoadData(Box<LoadData>),
    ImportInto(Box<ImportInto>),
    /// CANCEL IMPORT JOB.
    CancelImport(i64),
    Explain(Explain),
    /// RECOMMEND INDEX RUN FOR: the text of a statement.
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
        /// User variables, without the `@`, lower case.
        using: Vec<String>,
    },
    Deallocate {
        name: String,
    },
    Use(String),
    Kill {
        connection_id: sql::Expr,
        /// The statement only, and the connection stays.
        query_only: bool,
    },
    Do(Vec<sql::Expr>),
    Account(Account),
    /// What is flushed, upper case (`TABLES`, `PRIVILEGES`, …).
    Flush(Vec<String>),
    /// FLUSH TABLES … WITH READ LOCK; none: all tables.
    FlushWithReadLock(Vec<TableName>),
    /// FLUSH STATS_DELTA: of which tables, and whether of all nodes.
    FlushStatistics(Vec<GrantLevel>, bool),
    /// Each with whether it is to be written to.
    LockTables(Vec<(TableName, bool)>),
    UnlockTables,
    /// Behind others that can be read, and run: the error that it is.
    Unreadable(Error),
    /// ALTER INSTANCE RELOAD TLS
    ReloadTls,
    Maintain {
        kind: Maintenance,
        tables: Vec<TableName>,
        /// Of the only table; none of them named: all.
        partitions: Option<Vec<String>>,
    },
    Backup(Box<Backup>),
    Export(Box<Export>),
    /// DROP, LOCK and UNLOCK STATS.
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
    /// ANALYZE TABLE … UPDATE HISTOGRAM ON these columns, with so many buckets; `None`: DROP HISTOGRAM.
    Histogram(Vec<String>, Option<u64>),
    Optimize,
    Check,
    Repair,
    Checksum,
}

/// Of which columns ANALYZE TABLE keeps how much, where that is said.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct AnalyzeOptions {
    pub only: Option<AnalyzeOnly>,
    pub buckets: Option<u64>,
    /// Frequent values.
    pub top: Option<u64>,
    /// Rows that both are made of.
    pub samples: Option<u64>,
    /// Or their share of all.
    pub sample_rate: Option<f64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AnalyzeOnly {
    Columns(Vec<String>),
    /// None of them named: all.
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
    /// A user variable, without the `@`, lower case.
    Variable(String),
}

#[derive(Debug, Clone, PartialEq)]
pub enum TransactionStatement {
    Begin {
        read_only: Option<bool>,
        consistent_snapshot: bool,
        /// BEGIN PESSIMISTIC | OPTIMISTIC, when said.
        pessimistic: Option<bool>,
    },
    Commit(Completion),
    Rollback(Completion),
    Savepoint(String),
    RollbackTo(String),
    ReleaseSavepoint(String),
}

/// `[AND [NO] CHAIN] [[NO] RELEASE]`; what is not said is as `completion_type` says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Completion {
    pub chain: Option<bool>,
    pub release: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExplainFormat {
    /// Rows of a table.
    Row,
    Brief,
    Tree,
    Json,
    /// For Graphviz.
    Dot,
    /// What was weighed for each operator.
    Candidates,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Explain {
    pub format: ExplainFormat,
    /// Run it too, and say what was found.
    pub analyze: bool,
    pub target: ExplainTarget,
}

impl Explain {
    /// Does it ask what LOAD DATA or IMPORT INTO would do?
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
}

/// With the texts of the statements that it is about.
#[derive(Debug, Clone, PartialEq)]
pub enum BindingStatement {
    Create { original: String, hinted: String },
    Drop(String),
    Show,
}
