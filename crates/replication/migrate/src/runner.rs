//! Runs a job's phases as the steps of an `ilmenite_job` driver, and records the errors that end them.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_alter::{DdlError, JobId};
use ilmenite_base::ErrorClass;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::Result;
use ilmenite_job::{DriverControl, JobDriver, RunningJob, StepError, StepResult};
use ilmenite_session::NodeServices;
use ilmenite_task::RetryStatus;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::context::{JobContext, SessionFactory};
use crate::job::{MigrationJob, Phase, RecopyStep, Severity, interrupted, refused};
use crate::run::Run;
use crate::source_server::URL_LOST;
use crate::{copy, follow, one_time, preflight, recopy, records, switch, verification};

/// An attempt that lasts this long has made progress, so its failure starts a new series of retries.
const PROGRESS_TIME: Duration = Duration::from_secs(120);
/// The maximum number of such series in one phase.
const MAX_SERIES: u32 = 1000;
/// The maximum number of findings that a job stores. The most severe ones come first.
const MAX_FINDINGS: usize = 500;

/// The driver of one generation of a job.
pub(crate) struct Runner {
    services: Arc<NodeServices>,
    sessions: Arc<dyn SessionFactory>,
    ended: Arc<Notify>,
    generation: u64,
    run: Option<Arc<Run>>,
    series: u32,
}

impl Runner {
    pub(crate) fn new(
        services: &Arc<NodeServices>,
        sessions: &Arc<dyn SessionFactory>,
        ended: &Arc<Notify>,
        generation: u64,
    ) -> Runner {
        Runner {
            services: services.clone(),
            sessions: sessions.clone(),
            ended: ended.clone(),
            generation,
            run: None,
            series: 0,
        }
    }
}

#[boxed_async]
impl JobDriver for Runner {
    type Job = (Arc<Run>, MigrationJob);

    async fn load(&mut self, live: &RunningJob) -> ilmenite_alter::Result<Option<Self::Job>> {
        let job = records::job(&self.services.store, live.id as u64).await?.value;
        if job.generation != self.generation || !job.needs_runner() {
            return Ok(None);
        }
        if self.run.is_none() {
            let url = records::url(&self.services, job.id).await?;
            let run = Run {
                context: JobContext::new(&self.services, &self.sessions, &job, url.as_deref())?,
                id: job.id,
                generation: job.generation,
                term: live.term.clone(),
            };
            if url.is_none() && !job.is_cancelling && !job.request.check_only {
                run.update(|job| (job.is_stopped, job.error) = (true, Some(URL_LOST.into())))
                    .await?;
                return Ok(None);
            }
            self.run = Some(Arc::new(run));
        }
        Ok(self.run.clone().map(|run| (run, job)))
    }

    async fn step(
        &mut self,
        loaded: &Self::Job,
        _: &RunningJob,
        interrupt: &CancellationToken,
    ) -> StepResult<DriverControl> {
        let (run, job) = loaded;
        tracing::info!(
            migration = job.id,
            state = job.state(),
            "running a migration phase"
        );
        let began = Instant::now();
        let outcome = interrupt.run_until_cancelled(phase(run, job)).await;
        match outcome.ok_or(StepError::Interrupted)? {
            Ok(()) => self.series = 0,
            Err(error) if !matches!(error.class(), ErrorClass::Transient | ErrorClass::Cancelled) => {
                return Err(DdlError::from(error).into());
            }
            Err(error) if began.elapsed() > PROGRESS_TIME && self.series < MAX_SERIES => {
                tracing::warn!(migration = job.id, %error, "a migration phase failed; continuing it");
                self.series += 1;
            }
            Err(error) => return Err(DdlError::from(interrupted(error.message)).into()),
        }
        Ok(DriverControl::Next)
    }

    fn can_fail(&self, _: &Self::Job) -> bool {
        true
    }

    async fn show_retry(&self, loaded: &Self::Job, _: &RunningJob, status: RetryStatus) {
        let activity = format!("retrying after an error: {}", status.error.message);
        drop(loaded.0.report(activity).await);
    }

    async fn fail(
        &self,
        loaded: &Self::Job,
        _: &RunningJob,
        error: DdlError,
        interrupt: &CancellationToken,
    ) -> StepResult<()> {
        let recording = record_failure(&loaded.0, &loaded.1, error.to_string());
        let recorded = interrupt.run_until_cancelled(recording).await;
        Ok(recorded.ok_or(StepError::Interrupted)?.map_err(DdlError::from)?)
    }

    fn on_exit(&self, _: JobId) {
        self.ended.notify_one();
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
