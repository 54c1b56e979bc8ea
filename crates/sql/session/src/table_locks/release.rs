//! Releases the table locks of sessions that have ended.

use std::collections::BTreeSet;

use ilmenite_alter::{DdlStatement, JobId, JobRequest, JobSettings};
use ilmenite_catalog::{LockHolder, SessionId};
use ilmenite_error::Result;

use crate::node_services::NodeServices;

pub async fn release(engine: &NodeServices, session: SessionId) -> Result<JobId> {
    let request = JobRequest {
        statement: DdlStatement::UnlockTables { session, all: true },
        query: "UNLOCK TABLES".into(),
        settings: JobSettings::default(),
    };
    Ok(engine.ddl.submit(request).await?)
}

/// Releases the table locks of sessions that no longer exist. Each node handles its own sessions, and the DDL
/// owner handles the sessions of nodes whose lease has expired.
pub(crate) async fn release_abandoned(engine: &NodeServices) -> Result<()> {
    let view = engine.catalog.view();
    let mut sessions = BTreeSet::new();
    for holder in view.locks().flat_map(|lock| &lock.holders) {
        if let LockHolder::Session(session) = holder {
            sessions.insert(session);
        }
    }
    if sessions.is_empty() {
        return Ok(());
    }
    let live = engine.catalog.live_nodes().await?;
    for session in sessions {
        let gone = if session.node == engine.catalog.node_id() {
            engine.registry.get(session.connection_id).is_none()
        } else {
            engine.catalog.owner_term().is_some() && !live.iter().any(|node| node.id == session.node)
        };
        if gone {
            release(engine, session.clone()).await?;
        }
    }
    Ok(())
}
