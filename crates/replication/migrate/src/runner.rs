//! Runs a job's phases, retries them after transient errors, and records the errors that end them.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_base::{ErrorClass, RetryPolicy};
use ilmenite_catalog::OwnerTerm;
use ilmenite_error::{Error, Result};
use ilmenite_session::NodeServices;
use tokio::time::Instant;

use crate::context::{JobContext, SessionFactory};
use crate::job::{MigrationJob, Phase, RecopyStep, Severity, refused};
use crate::run::Run;
use crate::source_server::{SOURCE_OUTAGE, URL_LOST};
use crate::{copy, follow, one_time, preflight, recopy, records, switch, verification};

/// An attempt that lasts this long has made progress, so its failure starts a new series of retries.
const PROGRESS_TIME: Duration = Duration::from_secs(120);
/// The maximum number of failed attempts of one phase, however long each of them lasts.
const MAX_FAILURES: u32 = 1000;
/// The delays after the job's own rows could not be read or written.
const STORE_OUTAGE: RetryPolicy = RetryPolicy::endless(Duration::from_millis(100), Duration::from_secs(5));
/// The maximum number of findings that a job stores. The most severe ones come first.
const MAX_FINDINGS: usize = 500;

pub(crate) fn run(
    services: Arc<NodeServices>,
    sessions: Arc<dyn SessionFactory>,
    term: OwnerTerm,
    job: MigrationJob,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut attempts = STORE_OUTAGE.begin();
        loop {
            let driven = async {
                let url = records::url(&services, job.id).await?;
                let run = Run {
                    context: JobContext::new(&services, &sessions, &job, url.as_deref())?,
                    id: job.id,
                    generation: job.generation,
                    term: term.clone(),
                };
                if url.is_none() && !job.is_cancelling && !job.request.check_only {
                    return run
                        .update(|job| (job.is_stopped, job.error) = (true, Some(URL_LOST.into())))
                        .await;
                }
                drive(&run).await
            };
            match driven.await {
                Ok(()) => return,
                Err(error) => tracing::warn!(migration = job.id, %error, "cannot update a migration job"),
            }
            attempts.wait_for_retry().await;
        }
    })
}

/// Runs phases until the job needs no runner. Fails only if the job's row cannot be read or written.
async fn drive(run: &Run) -> Result<()> {
    let (mut attempts, mut failures) = (SOURCE_OUTAGE.begin(), 0);
    loop {
        let job = run.job().await?;
        if job.generation != run.generation || !job.needs_runner() {
            return Ok(());
        }
        tracing::info!(
            migration = job.id,
            state = job.state(),
            "running a migration phase"
        );
        let began = Instant::now();
        let outcome = AssertUnwindSafe(phase(run, &job)).catch_unwind().await;
        let Err(error) = outcome.unwrap_or_else(|_| Err(Error::bug("the migration job panicked"))) else {
            (attempts, failures) = (SOURCE_OUTAGE.begin(), 0);
            continue;
        };
        failures += 1;
        if began.elapsed() > PROGRESS_TIME {
            attempts = SOURCE_OUTAGE.begin();
        }
        let may_pass = matches!(error.class(), ErrorClass::Transient | ErrorClass::Cancelled);
        let delay = attempts
            .record_failure()
            .filter(|_| may_pass && failures < MAX_FAILURES);
        tracing::warn!(
            migration = job.id,
            error = error.class().loggable(&error),
            retries = delay.is_some(),
            "a migration phase failed"
        );
        match delay {
            Some(delay) => {
                let activity = format!("retrying after an error: {}", error.message);
                run.report(activity).await?;
                tokio::time::sleep(delay).await;
            }
            None => record_failure(run, &job, error.message).await?,
        }
    }
}

fn phase<'a>(run: &'a Run, job: &'a MigrationJob) -> BoxFuture<'a, Result<()>> {
    match job.phase {
        _ if job.is_cancelling => cancel(run, job).boxed(),
        Phase::Checking => check(run).boxed(),
        Phase::Preparing => follow::prepare(run).boxed(),
        Phase::Copying if job.request.follow => follow::copy(run).boxed(),
        Phase::Copying => one_time::copy(run).boxed(),
        Phase::CatchingUp => follow::catch_up(run, job).boxed(),
        Phase::Indexing => recopy::finish_copy(run, job).boxed(),
        Phase::Following => recopy::watch(run).boxed(),
        Phase::Recopying => recopy::advance(run, job).boxed(),
        Phase::Verifying => {
            switch::unless_reopened(run, job, verification::run(run, job.verifications).boxed()).boxed()
        }
        Phase::CuttingOver => switch::cut_over(run, job).boxed(),
        Phase::CutOver => switch::monitor(run).boxed(),
        Phase::FallingBack => switch::fall_back(run, job).boxed(),
        Phase::Finished | Phase::Failed | Phase::Cancelled => async { Ok(()) }.boxed(),
    }
}

/// Records an error that ends the phase. A job that uses replication stays resumable, because its tables are
/// protected from other writers meanwhile.
async fn record_failure(run: &Run, job: &MigrationJob, message: String) -> Result<()> {
    let is_resumable = job.uses_replication() && job.phase != Phase::Checking;
    if !is_resumable {
        copy::cancel_imports(run).await?;
    } else if job.phase == Phase::Recopying && !job.is_cancelling && job.recopy.step != RecopyStep::Indexing {
        recopy::abandon(run, &run.job().await?).await?;
    }
    run.update(move |job| {
        match job.phase {
            Phase::Verifying if !job.is_cancelling => job.enter(job.resting_phase()),
            phase if is_resumable => {
                (job.is_stopped, job.is_cancelling) = (true, false);
                job.activity = format!("stopped in the phase '{}'", phase.as_str());
            }
            _ => job.enter(Phase::Failed),
        }
        job.error = Some(message);
    })
    .await
}

async fn check(run: &Run) -> Result<()> {
    let request = &run.context.request;
    let mut findings = preflight::run(&run.context).await?;
    findings.sort_by_key(|finding| finding.severity);
    findings.truncate(MAX_FINDINGS);
    let errors = findings
        .iter()
        .filter(|finding| finding.severity == Severity::Error);
    let errors: Vec<String> = errors.map(ToString::to_string).collect();
    run.update(move |job| job.findings = findings).await?;
    if !errors.is_empty() {
        return Err(refused(errors.join("; ")));
    }
    // A check may be repeated while its migration is running.
    let jobs = records::jobs(&run.context.services.store).await?;
    let is_repeated = request.check_only && jobs.iter().any(|row| row.value.uses_replication());
    if request.follow && !is_repeated && run.context.channel.config().await?.is_some() {
        return Err(refused(
            "this server already has a replication source; run STOP REPLICA and RESET REPLICA ALL first",
        ));
    }
    let next = match (request.check_only, request.follow) {
        (true, _) => Phase::Finished,
        (false, true) => Phase::Preparing,
        (false, false) => Phase::Copying,
    };
    run.enter(next).await
}

/// Ends the job without changing anything on the source. Tables that are not yet consistent are dropped.
async fn cancel(run: &Run, job: &MigrationJob) -> Result<()> {
    copy::cancel_imports(run).await?;
    if !job.uses_replication() {
        one_time::drop_unfinished(run).await?;
    } else if job.phase >= Phase::Indexing {
        recopy::discard(run, job).await?;
        run.context.channel.release().await?;
        if job.switch.is_reversed {
            switch::drop_reverse_account(&run.context).await?;
        }
    } else if job.phase != Phase::Checking {
        follow::discard_copy(run).await?;
    }
    let end = match job.phase {
        Phase::CutOver => Phase::Finished,
        _ => Phase::Cancelled,
    };
    run.enter(end).await
}
