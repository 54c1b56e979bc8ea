//! Watches the old server after a cut-over: reports the state of the reverse stream, restores the settings that
//! the old server forgets when it restarts, and closes the tables here if a user has reopened it.

use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_error::Result;
use ilmenite_replica::{Threads, source_info};
use tokio::time::{Instant, timeout};

use super::old_server::OldServer;
use super::{events, filters};
use crate::context::JobContext;
use crate::findings::Findings;
use crate::follow::protect_tables;
use crate::job::{MigrationJob, Phase, interrupted, refused};
use crate::run::Run;
use crate::way_back;

const INTERVAL: Duration = Duration::from_secs(1);
/// The time after which an old server that does not answer counts as unreachable.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) const REOPENED: &str = "the old server was reopened for writes after the cut-over, so the migrated \
    databases are read-only here, and each server may have writes that the other lacks. To stay on the old \
    server, save the rows that it lacks, run ilmenite migrate cancel, drop the databases here, and migrate \
    again. To stay on this server, make the old server read-only, and run RESET REPLICA ALL here";

/// Returns a connection to the old server if it takes writes. An unreachable server counts as closed, because
/// this server must keep working without it.
pub(super) async fn find_reopened(context: &JobContext) -> Option<OldServer<'_>> {
    let reading = async {
        let mut old = OldServer::observe(context).await.ok()?;
        (!old.write_mode().await.ok()?.read_only).then_some(old)
    };
    timeout(ANSWER_TIMEOUT, reading).await.ok()?
}

/// Makes the migrated databases read-only, with a replication channel that is configured but stopped.
pub(super) async fn close_tables(context: &JobContext, old: &mut OldServer<'_>) -> Result<()> {
    let (info, position) = (source_info(&mut old.conn).await?, old.position().await?);
    context.channel.stop(Threads::Both).await?;
    protect_tables(context, &[], &info, position).await
}

/// Records that the old server has been reopened, and abandons the job's current operation.
pub(super) fn mark_reopened(job: &mut MigrationJob) {
    job.enter(Phase::CutOver);
    (job.switch.is_reopened, job.is_stopped) = (true, false);
    show(job, &Err(REOPENED.to_owned()));
}

/// Stops the writes here because the old server takes writes.
pub(super) async fn yield_to(run: &Run, old: &mut OldServer<'_>) -> Result<()> {
    // A fall-back also opens the old server, but it replaces this runner first.
    run.update(|job| job.switch.is_reopened = true).await?;
    close_tables(&run.context, old).await?;
    tracing::error!(migration = run.id, "{REOPENED}");
    run.update(mark_reopened).await?;
    events::disable_here(run).await
}

/// Runs `work` in place of the monitor, and abandons it if the old server is reopened after a cut-over.
pub(crate) async fn unless_reopened(
    run: &Run,
    job: &MigrationJob,
    work: BoxFuture<'_, Result<()>>,
) -> Result<()> {
    let reopened = async {
        loop {
            if let Some(old) = find_reopened(&run.context).await {
                return old;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    };
    let began = Instant::now();
    let mut old = tokio::select! {
        result = work => return result,
        old = reopened, if job.switch.is_reversed && !job.switch.is_reopened => old,
    };
    match close_after_restart(run, job, &mut old, began).await? {
        true => Err(interrupted("the old server has restarted")),
        false => yield_to(run, &mut old).await,
    }
}

/// Closes the old server again if it is writable only because it has restarted since it was `seen_closed`. Such
/// a restart must not stop the application's writes here. Returns whether that was the case.
async fn close_after_restart(
    run: &Run,
    job: &MigrationJob,
    old: &mut OldServer<'_>,
    seen_closed: Instant,
) -> Result<bool> {
    if old.uptime().await? > seen_closed.elapsed() + INTERVAL || old.reverse_row().await?.is_none() {
        return Ok(false);
    }
    let mut control = OldServer::control(run, job.switch.timeout_seconds).await?;
    events::stop_on_source(run, &mut control.conn).await?;
    control.stop_writes().await?;
    run.update(|job| job.switch.may_lack_writes = true).await?;
    Ok(true)
}

/// Stores the old server's lag, or the reason why it has none. The error of another operation stays visible.
fn show(job: &mut MigrationJob, state: &Result<Option<u64>, String>) {
    let problem = state.clone().err();
    let shown = job.error.take().unwrap_or_default();
    let of_operation = shown
        .strip_suffix(job.switch.reverse_error.as_deref().unwrap_or_default())
        .unwrap_or(&shown);
    job.error = match (of_operation.trim_end_matches("; "), &problem) {
        ("", _) => problem.clone(),
        (other, None) => Some(other.to_owned()),
        (other, Some(problem)) => Some(format!("{other}; {problem}")),
    };
    (job.switch.reverse_lag, job.switch.reverse_error) = (state.clone().ok().flatten(), problem);
    job.activity.clear();
}

struct Monitor<'a> {
    run: &'a Run,
    connection: Option<OldServer<'a>>,
    /// The last time at which this runner saw the old server read-only.
    seen_closed: Option<Instant>,
    /// Whether this runner has closed the tables and disabled the events.
    has_yielded: bool,
}

/// Watches the old server until the job is changed.
pub(crate) async fn monitor(run: &Run) -> Result<()> {
    fail::fail_point!("migrate::monitor::before");
    let is_reversed = run.job().await?.switch.is_reversed;
    tokio::select! {
        result = keep_polling(run) => result,
        error = way_back::watch(run), if is_reversed => Err(error),
    }
}

async fn keep_polling(run: &Run) -> Result<()> {
    let mut monitor = Monitor {
        run,
        connection: None,
        seen_closed: None,
        has_yielded: false,
    };
    loop {
        let state = timeout(ANSWER_TIMEOUT, monitor.poll()).await;
        let state = state.unwrap_or_else(|_| Err(interrupted("the old server does not answer")));
        let stored = run.job().await?;
        let state = match stored.switch.is_reopened {
            true if monitor.has_yielded => Err(REOPENED.to_owned()),
            _ => state.map_err(|error| error.message),
        };
        let mut shown = stored.clone();
        show(&mut shown, &state);
        if shown != stored {
            run.update(|job| show(job, &state)).await?;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

impl Monitor<'_> {
    /// Returns the old server's lag, or fails if it is not a healthy, read-only replica.
    async fn poll(&mut self) -> Result<Option<u64>> {
        let (run, context) = (self.run, &self.run.context);
        let job = run.job().await?;
        let mut old = match self.connection.take() {
            Some(old) => old,
            None => OldServer::observe(context).await?,
        };
        let mut mode = old.write_mode().await?;
        if !mode.read_only
            && !job.switch.is_reopened
            && let Some(seen) = self.seen_closed
            && close_after_restart(run, &job, &mut old, seen).await?
        {
            mode = old.write_mode().await?;
        }
        let is_closed_here = job.switch.is_reopened && context.channel.config().await?.is_some();
        if !mode.read_only || is_closed_here {
            if !is_closed_here || !self.has_yielded {
                self.has_yielded = false;
                yield_to(run, &mut old).await?;
                self.has_yielded = true;
            }
            self.connection = Some(old);
            return Err(refused(REOPENED));
        }
        if job.switch.is_reopened {
            // The user has closed the old server again, and has opened the tables here.
            events::enable_here(run, &job).await?;
            run.update(|job| {
                job.switch.events.clear();
                (job.switch.is_reopened, job.switch.may_lack_writes) = (false, true);
            })
            .await?;
        }
        self.seen_closed = Some(Instant::now());
        let (status, mut findings) = (old.reverse_status().await?, Findings::default());
        if status.lacks_filter && !status.is_only_stopped {
            let mut control = OldServer::control(run, job.switch.timeout_seconds).await?;
            way_back::begin(run, &mut control.conn).await?;
            control.start_reverse().await?;
        }
        filters::check_applier(context, &mut old, &mut findings).await?;
        if !findings.0.is_empty() && !job.switch.may_lack_writes {
            run.update(|job| job.switch.may_lack_writes = true).await?;
        }
        self.connection = Some(old);
        if let Some(problem) = status.problem {
            findings.obstacle(problem);
        }
        if job.switch.uses_super_read_only && !mode.super_read_only {
            findings
                .obstacle("administrators can write to the old server; turn super_read_only on again there");
        }
        findings.refuse_obstacles().map(|()| status.lag)
    }
}
