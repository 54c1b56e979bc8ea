//! Node startup: opens the services that all sessions share.

use std::sync::Arc;

use futures::future::BoxFuture;
use ilmenite_catalog::NodeRole;
use ilmenite_error::Result;
use ilmenite_infoschema::SystemTables;
use ilmenite_session::{NodeServices, NodeServicesConfig};

use crate::analyze::AnalyzeJob;
use crate::programs::ProgramRunner;
use crate::replication::gtids;
use crate::replication::internal_session::InternalSessions;
use crate::schema_change::{SourceTranslator, SqlHost};

/// Opens the services that all sessions of a node share, with the system tables of `ilmenite_infoschema`.
/// A SQL node also resumes the replica and migrations whenever it is the DDL owner.
pub fn open(config: NodeServicesConfig) -> BoxFuture<'static, Result<Arc<NodeServices>>> {
    Box::pin(async move {
        let role = config.role;
        let services = NodeServices::open(config, &SystemTables).await?;
        gtids::install(&services);
        SqlHost::install(&services);
        let mut kinds = ilmenite_transfer::job_kinds(&services);
        kinds.push(Arc::new(AnalyzeJob(Arc::downgrade(&services))));
        services.ddl.set_kinds(kinds);
        services.programs.get_or_init(|| Arc::new(ProgramRunner));
        if role == NodeRole::Sql {
            ilmenite_replica::start(&services, Arc::new(SourceTranslator)).await?;
            ilmenite_migrate::seal_stored_urls(&services).await?;
            ilmenite_migrate::close_if_reopened(&services, Arc::new(InternalSessions)).await?;
            ilmenite_migrate::start(&services, Arc::new(InternalSessions));
        }
        Ok(services)
    })
}
