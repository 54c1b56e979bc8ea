//! Gives a job in progress another URL, after the source's password or address has changed.

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_replica::{Channel, source_info};
use ilmenite_session::NodeServices;

use crate::job::{MigrationJob, Phase, refused};
use crate::replica_status::reverse_row;
use crate::source_server::SourceServer;

/// Fails unless the job can continue with `source`, and then connects the replica to it.
pub(super) async fn adopt(
    services: &Arc<NodeServices>,
    job: &MigrationJob,
    source: &SourceServer,
) -> Result<()> {
    let channel = Channel::new(services);
    if job.source != source.address
        && let Some(reason) = objection(&channel, job, source).await?
    {
        return Err(refused(format!(
            "migration {} is in progress from {}, and cannot continue from {}: {reason}",
            job.id, job.source, source.address
        )));
    }
    // In the other phases, the runner configures the replica or has stopped it on purpose.
    let is_receiving = (Phase::Copying..=Phase::Verifying).contains(&job.phase) && !job.switch.is_reversed;
    match job.uses_replication() && job.phase != Phase::Checking && channel.config().await?.is_some() {
        true => {
            channel
                .set_options(source.channel_options(false)?, is_receiving)
                .await
        }
        false => Ok(()),
    }
}

/// Returns the reason why the server at a new address cannot take the place of the job's source.
async fn objection(
    channel: &Channel,
    job: &MigrationJob,
    source: &SourceServer,
) -> Result<Option<&'static str>> {
    if job.flavor != source.flavor {
        return Ok(Some("it is another kind of server"));
    }
    if !job.request.follow {
        return Ok(Some("only a job that follows its source can change the address"));
    }
    if matches!(job.phase, Phase::CuttingOver | Phase::FallingBack) && !job.is_stopped {
        return Ok(Some("a switch is in progress"));
    }
    if job.phase < Phase::Copying {
        return Ok(None);
    }
    let mut conn = source.connect().await?;
    if job.switch.is_reversed && job.phase != Phase::CuttingOver {
        let is_replica = reverse_row(source, &mut conn).await?.is_some();
        return Ok((!is_replica).then_some("it is not the replica of this server"));
    }
    let Some(status) = channel.status().await? else {
        return Ok(Some("the replica was reset"));
    };
    let info = source_info(&mut conn).await?;
    let is_same = status
        .source
        .is_some_and(|known| known.identity() == info.identity());
    if !(is_same || (info.gtid_mode && status.config.options.auto_position)) {
        return Ok(Some(
            "it is another server, and the position has no GTIDs; first give the replica its position with \
             CHANGE REPLICATION SOURCE",
        ));
    }
    let has_all = source.position(&mut conn).await?.has_reached(&status.received);
    Ok((!has_all).then_some("it lacks transactions that this server has received"))
}
