//! The syntax trees of the statements that control the replica.

use super::show::ShowFilter;

#[derive(Debug, Clone, PartialEq)]
pub enum ReplicaStatement {
    /// CHANGE REPLICATION SOURCE TO, or CHANGE MASTER TO.
    ChangeSource(Vec<SourceOption>),
    /// CHANGE REPLICATION FILTER. Each rule replaces the stored rule of its kind.
    ChangeFilter(Vec<FilterRule>),
    Start(ReplicaThreads, Option<UntilClause>),
    Stop(ReplicaThreads),
    /// RESET, which can name both the replica and the binary log.
    Reset {
        /// `Some` if the replica is named, with whether ALL follows.
        replica: Option<bool>,
        binary_log: bool,
        /// The number of the binary log's new first file, from the TO clause.
        first_file: Option<u32>,
    },
    ShowStatus {
        /// Whether the statement says SLAVE, which selects the old column names.
        old_names: bool,
        /// Whether the statement names a channel other than the only one, so that the result is empty.
        other_channel: bool,
        filter: Option<ShowFilter>,
    },
}

/// The parts of the replica that a statement starts or stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaThreads {
    /// IO_THREAD, which receives the source's log.
    Receiver,
    /// SQL_THREAD, which applies it.
    Applier,
    Both,
}

#[derive(Debug, Clone, PartialEq)]
pub enum SourceOption {
    Host(String),
    Port(u16),
    User(String),
    Password(String),
    LogFile(String),
    LogPosition(u64),
    AutoPosition(bool),
    ConnectRetrySeconds(u64),
    RetryCount(u64),
    HeartbeatMillis(u64),
    Ssl(bool),
    SslCa(String),
    SslCert(String),
    SslKey(String),
    VerifyServerCert(bool),
    GetPublicKey(bool),
}

#[derive(Debug, Clone, PartialEq)]
pub enum FilterRule {
    DoDatabases(Vec<String>),
    IgnoreDatabases(Vec<String>),
    DoTables(Vec<(String, String)>),
    IgnoreTables(Vec<(String, String)>),
    WildDoTables(Vec<String>),
    WildIgnoreTables(Vec<String>),
}

#[derive(Debug, Clone, PartialEq)]
pub enum UntilClause {
    BeforeGtids(String),
    AfterGtids(String),
    /// A file of the source's log, and an offset in it.
    Position(String, u64),
}
