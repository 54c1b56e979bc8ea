//! Starts the sessions in which a node works on the open branches of a job.

use ilmenite_alter::{JobId, Result, ScriptRun};
use tokio_util::sync::CancellationToken;

use super::journal::{Journal, journal_head};
use crate::ddl::Ddl;
use crate::host::ScriptTask;
use crate::job::{Job, source_key};

/// Debug builds use several sessions on any machine, so that the tests reach them.
const MIN_SESSIONS: usize = if cfg!(debug_assertions) { 2 } else { 1 };

impl Ddl {
    /// Returns the number of sessions in which this node works on the branches of `job`.
    pub fn branch_sessions(&self, job: &Job) -> usize {
        // On the embedded engine, a session commits one batch while it runs the next.
        let cpus_per_session = if self.worker.store.exclusive() { 2 } else { 1 };
        let sessions = (ilmenite_base::cpu::count() / cpus_per_session).max(MIN_SESSIONS);
        sessions.min(job.reorg.concurrency as usize)
    }

    /// Works on the open branches of job `id` until all are claimed, or until `stop`. A session that fails leaves its
    /// branch to the job's own session.
    pub async fn run_branches(&self, id: JobId, stop: &CancellationToken) -> Result<()> {
        let (worker, store) = (&self.worker, &self.worker.store);
        let (Some(host), Some(job)) = (worker.host.get(), worker.rows.job(id).await?) else {
            return Ok(());
        };
        let (job, journal) = (&job.value, job.value.undoes().unwrap_or(id));
        let head = journal_head(store, journal).await?.map(|stored| stored.value);
        let Some((began, open)) = head.and_then(|head| Some((head.run, head.open_branches?))) else {
            return Ok(());
        };
        let source = store.newest(&source_key(id)).await?.unwrap_or_default();
        let (stop, mut sessions) = (stop.child_token(), Vec::new());
        // The statements stop by themselves, because one that is dropped could commit without its metadata locks.
        let _stop = stop.clone().drop_guard();
        for _ in 0..self.branch_sessions(job) {
            sessions.push(tokio::spawn(host.run_script(ScriptTask {
                job: job.clone(),
                source: source.clone(),
                journal: Journal::new(
                    store,
                    ScriptRun {
                        job: id,
                        journal,
                        began,
                    },
                ),
                reverts: open.reverts,
                runs_branches: true,
                stop: stop.clone(),
                blockers: Default::default(),
            })));
        }
        for session in sessions {
            match worker.stop.run_until_cancelled(session).await {
                Some(Ok(Err(error))) => {
                    tracing::debug!(job = id, %error, "a session has left a job's branches")
                }
                Some(Err(failure)) if failure.is_panic() => std::panic::resume_unwind(failure.into_panic()),
                _ => {}
            }
        }
        Ok(())
    }
}
