//! Starts the sessions in which a node works on the open lanes of a job.

use ilmenite_alter::{JobId, Result, ScriptRun};
use tokio_util::sync::CancellationToken;

use super::journal::{Journal, journal_head};
use crate::ddl::Ddl;
use crate::host::ScriptTask;
use crate::job::source_key;

impl Ddl {
    /// Works on the open lanes of job `id` until all are claimed, or until `stop`. A session that fails leaves its lane to
    /// the job's own session.
    pub async fn run_lanes(&self, id: JobId, stop: &CancellationToken) -> Result<()> {
        let (worker, store) = (&self.worker, &self.worker.store);
        let (Some(host), Some(job)) = (worker.host.get(), worker.rows.job(id).await?) else {
            return Ok(());
        };
        let (job, journal) = (&job.value, job.value.undoes().unwrap_or(id));
        let head = journal_head(store, journal).await?.map(|stored| stored.value);
        let Some((began, open)) = head.and_then(|head| Some((head.run, head.open_lanes?))) else {
            return Ok(());
        };
        let source = store.newest(&source_key(id)).await?.unwrap_or_default();
        let (stop, mut sessions) = (stop.child_token(), Vec::new());
        // The statements stop by themselves, because one that is dropped could commit without its metadata locks.
        let _stop = stop.clone().drop_guard();
        for _ in 0..ilmenite_base::cpu::count().min(job.reorg.concurrency as usize) {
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
                runs_lanes: true,
                stop: stop.clone(),
                blockers: Default::default(),
            })));
        }
        for session in sessions {
            match worker.stop.run_until_cancelled(session).await {
                Some(Ok(Err(error))) => tracing::debug!(job = id, %error, "a session has left a job's lanes"),
                Some(Err(failure)) if failure.is_panic() => std::panic::resume_unwind(failure.into_panic()),
                _ => {}
            }
        }
        Ok(())
    }
}
