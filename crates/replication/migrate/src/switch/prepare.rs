//! Compares the servers before a switch. This can take long, so it precedes the time limit and the write outage.

use ilmenite_error::Result;

use super::old_server::OldServer;
use super::{definers, monitor, plan};
use crate::findings::Findings;
use crate::job::{MigrationJob, Phase};
use crate::run::Run;
use crate::{accounts, settings, verification};

pub(super) async fn run(run: &Run, job: &MigrationJob) -> Result<()> {
    match job.phase {
        // An earlier runner has done this, and may have closed the source since.
        Phase::CuttingOver if job.switch.is_reversed || job.switch.former_mode.is_some() => Ok(()),
        Phase::CuttingOver => before_cut_over(run, job).await,
        _ if job.switch.may_lack_writes => {
            OldServer::control(run, job.switch.timeout_seconds)
                .await?
                .start_reverse()
                .await?;
            monitor::unless_reopened(run, job, Box::pin(verify(run, job))).await?;
            plan::fall_back(&run.context, &run.job().await?)
                .await?
                .findings
                .refuse_obstacles()?;
            run.update(|job| job.switch.may_lack_writes = false).await
        }
        _ => Ok(()),
    }
}

async fn before_cut_over(run: &Run, job: &MigrationJob) -> Result<()> {
    let context = &run.context;
    if !verification::has_passed(context, &run.objects().await?) {
        verify(run, job).await?;
        // The plan reports the differences, and anything else that has changed meanwhile.
        plan::cut_over(context, job).await?.findings.refuse_obstacles()?;
    }
    accounts::copy_completely(run).await?;
    run.report("comparing the definitions").await?;
    let mut findings = Findings(verification::definition_differences(context, job).await?);
    let mut source = context.source.connect().await?;
    definers::check_here(context, &mut source, &[], &mut findings).await?;
    findings.refuse_obstacles()?;
    run.report("adopting the source's settings").await?;
    settings::adopt(run, &mut source).await
}

/// Starts a verification, or resumes the one that this switch has started.
async fn verify(run: &Run, job: &MigrationJob) -> Result<()> {
    let number = job.switch.verification.unwrap_or(job.verifications + 1);
    run.update(move |job| (job.verifications, job.switch.verification) = (number, Some(number)))
        .await?;
    verification::compare_all(run, number).await?;
    run.report("verifying the tables").await
}
