//! Drives one job step by step, with bounded retries and then a failure.
//!
//! The driver keeps nothing between two steps that another node would need. It rereads the job before each step, and
//! ends when the owner's term does.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::FutureExt;
use ilmenite_alter::{DdlError, JobId, Result};
use ilmenite_base::{ErrorClass, RetryPolicy, clock};
use ilmenite_boxed_async::boxed_async;
use ilmenite_task::{RetryStatus, TaskError, next_retry, panic_text};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{DriverControl, JobEngine, RunningJob, StepError, StepResult};

/// The delay before rereading a job's row that was changed concurrently.
const CONFLICT_PAUSE: Duration = Duration::from_millis(5);
/// The time that an interrupted step has to notice the interrupt, before it is abandoned.
const INTERRUPT_GRACE: Duration = Duration::from_secs(3);
/// The delay before a job that cannot roll back is started again after a panic.
const PANIC_PAUSE: Duration = Duration::from_secs(1);
/// The backoff for a job row that cannot be read or written. It is unlimited, because the job cannot end
/// until its row is accessible.
const JOB_ROW_RETRY: RetryPolicy =
    RetryPolicy::endless(Duration::from_millis(200), Duration::from_millis(12_800));

/// The work of one job. Each of its writes must require that the job is unchanged and that `live.term` still lasts.
///
/// `interrupt` fires when the job has received a command, or must continue on another node.
#[boxed_async]
pub trait JobDriver: Send + Sync + 'static {
    /// The job as it was read from the store.
    type Job: Send + Sync;

    /// Reads the job. Returns `None` if the driver has nothing to do.
    async fn load(&mut self, live: &RunningJob) -> Result<Option<Self::Job>>;

    async fn step(
        &mut self,
        job: &Self::Job,
        live: &RunningJob,
        interrupt: &CancellationToken,
    ) -> StepResult<DriverControl>;

    /// Returns whether the job can still fail. Otherwise its step is retried indefinitely.
    fn can_fail(&self, job: &Self::Job) -> bool;

    /// Shows the error of a step that will be retried. This is best effort.
    async fn show_retry(&self, job: &Self::Job, live: &RunningJob, status: RetryStatus);

    /// Records an error that is not retried, and starts the job's rollback.
    async fn fail(
        &self,
        job: &Self::Job,
        live: &RunningJob,
        error: DdlError,
        interrupt: &CancellationToken,
    ) -> StepResult<()>;

    /// Runs after each attempt of a step, which may have changed the job.
    fn on_change(&self) {}

    /// Runs once the job has no driver. It must wake the dispatcher, because the job may need another one.
    fn on_exit(&self, id: JobId);
}

pub(crate) struct DriverLoop<'a, D> {
    engine: &'a JobEngine,
    live: &'a RunningJob,
    driver: &'a mut D,
    failures: StepFailures,
}

impl<'a, D: JobDriver> DriverLoop<'a, D> {
    /// Runs a job's steps until the job ends or waits, or the term ends. A panic fails only this job.
    pub(crate) async fn run(engine: &'a JobEngine, live: &'a RunningJob, driver: &'a mut D) {
        let mut this = DriverLoop {
            engine,
            live,
            driver,
            failures: StepFailures::default(),
        };
        if let Err(panic) = AssertUnwindSafe(this.drive()).catch_unwind().await {
            let text = panic_text(&*panic);
            tracing::error!(
                queue = engine.name,
                job = live.id,
                panic = text,
                "a step of a job panicked"
            );
            let failed = AssertUnwindSafe(this.fail_after_panic(text)).catch_unwind().await;
            // The dispatcher starts the job again.
            if !matches!(failed, Ok(Ok(true))) {
                tokio::time::sleep(PANIC_PAUSE).await;
            }
        }
    }

    async fn drive(&mut self) {
        loop {
            let interrupt = self.live.arm(&self.engine.stop);
            if !self.engine.may_drive(self.live) {
                return;
            }
            let job = match self.driver.load(self.live).await {
                Ok(Some(job)) => job,
                Ok(None) => return,
                Err(error) => {
                    self.back_off(&error, &interrupt).await;
                    continue;
                }
            };
            let step = self.driver.step(&job, self.live, &interrupt);
            match abandon_if_stuck(&interrupt, step).await {
                Ok(DriverControl::Next) => self.failures = StepFailures::default(),
                Ok(DriverControl::End) => return,
                // The error may be only an effect of the shutdown.
                Err(_) if self.engine.stop.is_cancelled() => return,
                Err(StepError::Interrupted | StepError::Outlasted) => {}
                // The row was changed concurrently or the owner's term is ending, so there is no need to
                // retry immediately.
                Err(StepError::Lost) => tokio::time::sleep(CONFLICT_PAUSE).await,
                Err(StepError::Failed(error)) => self.retry_or_fail(&job, error, &interrupt).await,
                Err(StepError::Final(error)) => self.fail(&job, error, &interrupt).await,
            }
            self.driver.on_change();
        }
    }

    async fn retry_or_fail(&mut self, job: &D::Job, error: DdlError, interrupt: &CancellationToken) {
        let class = error.class();
        tracing::warn!(
            queue = self.engine.name,
            job = self.live.id,
            class = class.as_str(),
            error = class.loggable(&error),
            "a step of a job failed"
        );
        let is_endless = !self.driver.can_fail(job);
        match self.failures.next_retry(&self.engine.retry, &error, is_endless) {
            Some((status, delay)) => {
                self.driver.show_retry(job, self.live, status).await;
                interrupt.run_until_cancelled(tokio::time::sleep(delay)).await;
            }
            None => self.fail(job, error, interrupt).await,
        }
    }

    /// Fails the job without further retries, and backs off if the failure cannot be recorded.
    async fn fail(&mut self, job: &D::Job, error: DdlError, interrupt: &CancellationToken) {
        match self.driver.fail(job, self.live, error, interrupt).await {
            Err(StepError::Failed(error) | StepError::Final(error)) => self.back_off(&error, interrupt).await,
            _ => self.failures = StepFailures::default(),
        }
    }

    /// Backs off after an error that cannot be recorded in the job's row.
    async fn back_off(&mut self, error: &DdlError, interrupt: &CancellationToken) {
        tracing::warn!(queue = self.engine.name, job = self.live.id, %error, "failed to read or write the stored record of a job; retrying");
        self.failures.unreadable += 1;
        let delay = JOB_ROW_RETRY.delay(self.failures.unreadable);
        interrupt.run_until_cancelled(tokio::time::sleep(delay)).await;
    }

    /// Returns whether the job could be failed.
    async fn fail_after_panic(&mut self, text: String) -> StepResult<bool> {
        let job = self.driver.load(self.live).await?;
        let Some(job) = job.filter(|job| self.driver.can_fail(job)) else {
            return Ok(false);
        };
        let error = DdlError::bug(format!("panic: {text}"));
        self.driver
            .fail(&job, self.live, error, &self.engine.stop)
            .await?;
        Ok(true)
    }
}

/// Abandons `work` if it outlives an interrupt, for example because a call to the store hangs. That is as safe
/// as a crash of the node, because a step commits only if the job's row is unchanged.
async fn abandon_if_stuck<T>(
    interrupt: &CancellationToken,
    work: impl Future<Output = StepResult<T>>,
) -> StepResult<T> {
    let is_stuck = async {
        interrupt.cancelled().await;
        tokio::time::sleep(INTERRUPT_GRACE).await;
    };
    tokio::select! {
        biased;
        result = work => result,
        () = is_stuck => Err(StepError::Interrupted),
    }
}

/// The failures since the last step that has succeeded.
#[derive(Default)]
struct StepFailures {
    last: Option<RetryStatus>,
    /// The time of the first failure, both in Unix milliseconds and on the monotonic clock.
    first: Option<(u64, Instant)>,
    /// The number of consecutive failures to read or write the job's row.
    unreadable: u32,
}

impl StepFailures {
    /// Returns the status to show and the delay, or `None` if the step must not be retried.
    fn next_retry(
        &mut self,
        policy: &RetryPolicy,
        error: &DdlError,
        is_endless: bool,
    ) -> Option<(RetryStatus, Duration)> {
        // Retries have a time limit, which adjustments of the wall clock must not affect.
        let (wall_ms, at) = *self
            .first
            .get_or_insert_with(|| (clock::wall_ms(), Instant::now()));
        let now_ms = wall_ms + at.elapsed().as_millis() as u64;
        let (policy, class) = match is_endless {
            true => (
                RetryPolicy::endless(policy.base_delay, policy.max_delay),
                ErrorClass::Transient,
            ),
            false => (*policy, error.class()),
        };
        let retried = TaskError::new(class, error.to_string());
        let mut status = next_retry(&policy, self.last.as_ref(), &retried, now_ms)?;
        status.error.class = error.class();
        self.last = Some(status.clone());
        let delay = Duration::from_millis(status.next_try_ms - now_ms);
        Some((status, delay))
    }
}
