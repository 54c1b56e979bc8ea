//! The checks that a SQL node makes before it serves clients, if a migration has cut over.

use std::sync::Arc;

use futures::future::BoxFuture;
use ilmenite_error::Result;
use ilmenite_session::NodeServices;
use ilmenite_store::StoreRef;

use super::monitor::{REOPENED, close_tables, find_reopened, mark_reopened};
use crate::context::{JobContext, SessionFactory};
use crate::job::{MigrationJob, Phase, SwitchStep, refused};
use crate::{commands, records};

async fn replicating_job(store: &StoreRef) -> Result<Option<MigrationJob>> {
    let mut jobs = records::jobs(store).await?.into_iter().map(|row| row.value);
    Ok(jobs.find(MigrationJob::uses_replication))
}

/// Fails if the old server of a migration reads this server's binary log.
pub async fn check_start_without_log(store: &StoreRef) -> Result<()> {
    match replicating_job(store).await?.filter(|job| job.switch.is_reversed) {
        Some(MigrationJob { id, source, .. }) => Err(refused(format!(
            "migration {id} needs the binary log, because the old server {source} follows this server; start \
             without --log-bin=false. To turn the log off, first end the migration with ilmenite migrate cancel"
        ))),
        None => Ok(()),
    }
}

/// Makes the migrated databases read-only if a user has reopened the old server while this one was down.
pub fn close_if_reopened(
    services: &Arc<NodeServices>,
    sessions: Arc<dyn SessionFactory>,
) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        let Some(job) = replicating_job(&services.store).await? else {
            return Ok(());
        };
        let is_opening = job.switch.step == SwitchStep::Opening;
        let is_primary = match job.phase {
            Phase::CuttingOver => is_opening,
            Phase::FallingBack => !is_opening,
            _ => job.switch.is_reversed,
        };
        if !is_primary {
            return Ok(());
        }
        let url = records::url(services, job.id).await?;
        let context = JobContext::new(services, &sessions, &job, url.as_deref())?;
        // The runner checks the old server itself before it opens tables that are closed.
        if context.channel.config().await?.is_some() {
            return Ok(());
        }
        let Some(mut old) = find_reopened(&context).await else {
            return Ok(());
        };
        let mark = |stored: &mut MigrationJob| {
            // Another node may have completed a fall-back meanwhile.
            if (stored.phase, stored.switch.step) == (job.phase, job.switch.step) {
                mark_reopened(stored);
            }
            Ok(())
        };
        commands::change(services, job.id, &mark).await?;
        if records::job(&services.store, job.id)
            .await?
            .value
            .switch
            .is_reopened
        {
            close_tables(&context, &mut old).await?;
            tracing::error!(migration = job.id, "{REOPENED}");
        }
        Ok(())
    })
}
