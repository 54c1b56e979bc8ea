//! Moves the writes from the source to this server (cut-over) and back (fall-back).
//!
//! Both directions have the same durable steps:
//!
//! 1. *Draining* stops the writes on the primary, reads its position only then, and waits until the other
//!    server has applied everything. A resumed job repeats this step from its start.
//! 2. *Opening* is stored once the other server has every write, and before that server takes any. From then
//!    on the switch is only ever completed.
//! 3. After an error, a timeout or a cancellation in the first step, *reverting* reopens the former primary.
//!
//! At most one server therefore takes writes at any time, and a crash leaves neither of them closed for good.
//! `plan` lists the obstacles and actions beforehand, and `old_server` has the statements for the source.
//! `events` moves the scheduled events along with the writes, and `counters` the AUTO_INCREMENT values.
//!
//! `writers`, `filters` and `definers` check the old server, and `prepare` compares the data before step 1.
//! After a cut-over, `monitor` watches the old server. It and `startup` close the tables here if a user has
//! reopened that server.

mod counters;
mod cut_over;
mod definers;
mod events;
mod fall_back;
mod filters;
mod monitor;
mod old_server;
pub(crate) mod plan;
mod prepare;
pub(crate) mod startup;
mod writers;

use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_error::Result;
use ilmenite_source::BinaryLog;

use crate::context::JobContext;
use crate::job::{MigrationJob, Phase, SwitchStep, refused};
use crate::run::Run;
pub(crate) use cut_over::drop_reverse_account;
pub(crate) use monitor::{monitor, unless_reopened};
use old_server::OldServer;

/// Runs the current step of a cut-over.
pub(crate) async fn cut_over(run: &Run, job: &MigrationJob) -> Result<()> {
    match job.switch.step {
        SwitchStep::Draining => drain(run, job, Box::pin(cut_over::drain(run, job))).await,
        SwitchStep::Opening => cut_over::open(run, job).await,
        SwitchStep::Reverting => cut_over::revert(run, job).await,
    }
}

/// Runs the current step of a fall-back.
pub(crate) async fn fall_back(run: &Run, job: &MigrationJob) -> Result<()> {
    match job.switch.step {
        SwitchStep::Draining => drain(run, job, Box::pin(fall_back::drain(run, job))).await,
        SwitchStep::Opening => fall_back::open(run, job).await,
        SwitchStep::Reverting => fall_back::revert(run, job).await,
    }
}

/// Runs the first step within the job's time limit, and stores the next one. An error is not retried, because
/// the application cannot write meanwhile.
async fn drain(run: &Run, job: &MigrationJob, draining: BoxFuture<'_, Result<()>>) -> Result<()> {
    let seconds = job.switch.timeout_seconds;
    let drained = async {
        Box::pin(prepare::run(run, job)).await?;
        let limited = tokio::time::timeout(Duration::from_secs(seconds), draining).await;
        limited.map_err(|_| refused(format!("the time limit of {seconds} s has passed")))?
    };
    let failure = match drained.await {
        Ok(()) => return run.update(|job| job.switch.step = SwitchStep::Opening).await,
        Err(error) => error.message,
    };
    tracing::warn!(
        migration = job.id,
        failure,
        "reverting a switch between the servers"
    );
    run.update(move |job| {
        job.error = Some(format!("{failure} (while {})", job.activity));
        job.switch.step = SwitchStep::Reverting;
    })
    .await
}

/// Returns to `phase` after a reverted switch, and keeps the reason visible.
fn return_to(job: &mut MigrationJob, phase: Phase) {
    let reason = job.error.take().unwrap_or_default();
    let message = match phase {
        Phase::Following => format!("the cut-over was reverted, and the source is as it was: {reason}"),
        _ => format!("the fall-back was reverted, and this server takes writes again: {reason}"),
    };
    job.enter(phase);
    job.switch.events.clear();
    job.switch.reverse_error = None;
    job.error = Some(message);
}

/// Marks a boundary between two actions of a switch, at which tests inject a crash or an error.
fn boundary(name: &str) -> Result<()> {
    tracing::debug!(name, "a switch has reached a boundary");
    fail::fail_point!(name, |_| Err(crate::job::interrupted(format!(
        "injected failure at {name}"
    ))));
    Ok(())
}

fn binary_log(context: &JobContext) -> Result<BinaryLog> {
    let log = BinaryLog::of(&context.services.catalog);
    log.ok_or_else(|| refused("the binary log is off; start this server with --log-bin"))
}

/// Waits until the old server has applied every commit that this server has acknowledged.
///
/// The log is rotated, and the old server must reach the new file. That needs an event to pass through both
/// of its threads, so it also proves that the stream works when there is nothing to apply.
async fn flush_reverse_stream(context: &JobContext, old: &mut OldServer<'_>, has_worked: bool) -> Result<()> {
    let log = binary_log(context)?;
    log.current().await?;
    log.rotate().await?;
    old.wait_for_file(&log.current().await?.file, has_worked).await
}
