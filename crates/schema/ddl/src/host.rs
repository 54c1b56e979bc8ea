//! The services that jobs need from the SQL layer, which is built on this crate.

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_alter::{DdlStatement, Result};
use ilmenite_catalog::{ColumnId, SchemaView, TableRef};
use tokio_util::sync::CancellationToken;

use crate::job::Job;
use crate::script::Journal;

/// The work of one run of a script job.
pub struct ScriptTask {
    pub job: Job,
    /// See `Script::source`.
    pub source: Bytes,
    pub journal: Journal,
    /// Whether the run reverts the journal's entries instead of running the statements.
    pub reverts: bool,
    /// Whether the session only works on the journal's open branches, concurrently with the run's own session.
    pub runs_branches: bool,
    pub stop: CancellationToken,
    /// Receives the transactions for whose row locks the statements wait.
    pub blockers: tokio::sync::watch::Sender<Vec<ilmenite_catalog::Blocker>>,
}

/// The SQL layer of the node that drives a job.
pub trait JobHost: Send + Sync {
    /// Translates the job's query again, against `view`. `session` is the job's `session_settings`.
    fn resolve(&self, job: &Job, session: &str, view: &SchemaView) -> Result<DdlStatement>;

    /// Continues a script job from its journal's checkpoint, until it is complete, fails or is stopped.
    fn run_script(&self, task: ScriptTask) -> BoxFuture<'static, ilmenite_error::Result<()>>;

    /// Closes a connection on any node, as KILL does. With `only_user`, the connection must be that user's.
    fn kill<'a>(&'a self, connection_id: u64, only_user: Option<&'a str>) -> BoxFuture<'a, Result<()>>;

    /// Collects and stores the statistics of some of a table's columns, as ANALYZE TABLE does.
    fn analyze(
        &self,
        table: TableRef,
        columns: Vec<ColumnId>,
        cancel: CancellationToken,
    ) -> BoxFuture<'_, Result<()>>;
}
