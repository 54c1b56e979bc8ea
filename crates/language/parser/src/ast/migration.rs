//! Syntax trees for the ADMIN statements that control migration jobs.

use super::TableName;

/// A statement about migration jobs. Where the job's id is optional, it defaults to the job that uses
/// replication, or else to the newest job.
#[derive(Debug, Clone, PartialEq)]
pub enum MigrationStatement {
    Create(CreateMigration),
    ShowJobs,
    ShowObjects(Option<u64>),
    ShowFindings(Option<u64>),
    Verify(Option<u64>),
    /// Copies the tables again.
    Recopy(Option<u64>, Vec<TableName>),
    Cancel(Option<u64>),
    /// Cancels the running verification or switch, but never the whole job.
    CancelOperation(Option<u64>),
    CutOver(Option<u64>, SwitchOptions),
    FallBack(Option<u64>, SwitchOptions),
    Relay(RelayStatement),
}

/// ADMIN RELAY MIGRATION, with which a client carries a job's connections to the source. The string is the
/// relay's token.
#[derive(Debug, Clone, PartialEq)]
pub enum RelayStatement {
    Open,
    /// Returns the bytes that the job has written.
    Receive(String),
    /// Passes the source's bytes to the connection with the given number. No bytes end the connection.
    Send(String, u64, Vec<u8>),
}

impl MigrationStatement {
    /// Returns whether the statement creates or changes a job.
    pub fn changes_job(&self) -> bool {
        use MigrationStatement::*;
        matches!(
            self,
            Create(_) | Verify(_) | Recopy(..) | Cancel(_) | CancelOperation(_) | CutOver(..) | FallBack(..)
        )
    }
}

/// ADMIN CREATE MIGRATION.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CreateMigration {
    /// The source's URL, which may contain a password.
    pub url: String,
    pub databases: Vec<String>,
    pub follow: bool,
    pub accounts: bool,
    pub skip_privilege_check: bool,
    pub check_only: bool,
    pub threads: Option<u64>,
    /// The token of the relay through which the source is reached.
    pub relay: Option<String>,
}

/// The options of ADMIN CUT OVER MIGRATION and ADMIN FALL BACK MIGRATION.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SwitchOptions {
    /// The `host:port` at which the old server reaches this one. Only a cut-over has it.
    pub advertise: Option<String>,
    /// Whether a cut-over leaves the old server without a reverse stream.
    pub no_reverse: bool,
    pub accept_differences: bool,
    /// The accounts that could write to the read-only old server, but that the user trusts not to. They have
    /// the form `user@host`, and are separated by commas.
    pub trusted_accounts: Option<String>,
    pub timeout_seconds: Option<u64>,
    pub dry_run: bool,
}
