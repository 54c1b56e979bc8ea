//! Connects the DDL worker to the SQL layer.

use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use ilmenite_alter::DdlStatement;
use ilmenite_catalog::{ColumnId, SchemaView, TableRef};
use ilmenite_ddl::{Job, JobHost, ScriptTask};
use ilmenite_session::NodeServices;
use ilmenite_session::auto_analyze::analyze_columns;
use tokio_util::sync::CancellationToken;

/// The services that this node's SQL layer offers to its DDL worker.
pub(crate) struct SqlHost(Weak<NodeServices>);

impl SqlHost {
    pub(crate) fn install(services: &Arc<NodeServices>) {
        services.ddl.set_host(Arc::new(SqlHost(Arc::downgrade(services))));
    }
}

impl JobHost for SqlHost {
    fn resolve(&self, job: &Job, session: &str, view: &SchemaView) -> ilmenite_alter::Result<DdlStatement> {
        super::deferred::resolve(job, session, view)
    }

    fn run_script(&self, task: ScriptTask) -> BoxFuture<'static, ilmenite_error::Result<()>> {
        Box::pin(crate::script_job::run(self.0.clone(), task))
    }

    fn kill<'a>(
        &'a self,
        connection_id: u64,
        only_user: Option<&'a str>,
    ) -> BoxFuture<'a, ilmenite_alter::Result<()>> {
        Box::pin(async move {
            match self.0.upgrade() {
                Some(services) => Ok(services
                    .kill_anywhere(connection_id, false, only_user.map(str::to_owned))
                    .await?),
                // The node is stopping, and the next owner continues the job.
                None => Ok(()),
            }
        })
    }

    fn analyze(
        &self,
        table: TableRef,
        columns: Vec<ColumnId>,
        cancel: CancellationToken,
    ) -> BoxFuture<'_, ilmenite_alter::Result<()>> {
        Box::pin(async move {
            match self.0.upgrade() {
                Some(services) => Ok(analyze_columns(&services, table, columns, cancel).await?),
                None => Ok(()),
            }
        })
    }
}
