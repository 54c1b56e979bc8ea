//! Runs the drivers of the jobs that a dispatcher has started on this node, and interrupts them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::{ForcePolicy, JobId};
use ilmenite_base::RetryPolicy;
use ilmenite_catalog::{Blocker, Catalog, OwnerTerm};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::JobState;
use crate::driver::{DriverLoop, JobDriver};

/// The drivers of one queue of jobs. A job has at most one driver on a node.
pub struct JobEngine {
    /// The name of the queue in the log, because each queue numbers its jobs.
    pub(crate) name: &'static str,
    catalog: Arc<Catalog>,
    /// The limits on the retries of a step.
    pub(crate) retry: RetryPolicy,
    /// Fires when the node shuts down.
    pub(crate) stop: CancellationToken,
    running: Mutex<BTreeMap<JobId, Arc<RunningJob>>>,
}

/// The in-memory handle of a job that this node is driving.
pub struct RunningJob {
    pub id: JobId,
    /// The term in which the driver was started. It fences the driver's writes.
    pub term: OwnerTerm,
    pub status: Mutex<RunningJobStatus>,
    interrupt: Mutex<CancellationToken>,
}

/// The transient status of a job, known only to the node that drives it.
#[derive(Debug, Clone, Default)]
pub struct RunningJobStatus {
    /// The job state that the driver last read from the job's row.
    pub seen: JobState,
    pub seen_force: Option<ForcePolicy>,
    /// The transactions and nodes that the job is waiting for.
    pub blockers: Vec<Blocker>,
    /// The number of rows that a step without a task has processed.
    pub rows: u64,
}

impl RunningJob {
    /// Interrupts the driver's current wait, so that it reads the job's row again.
    pub fn interrupt(&self) {
        self.interrupt.lock().cancel();
    }

    /// Returns whether a transaction blocks the job. An unresponsive node does not count, because the wait for it
    /// ends when its lease expires.
    pub fn waits_for_transaction(&self) -> bool {
        let status = self.status.lock();
        status.blockers.iter().any(|blocker| blocker.connection_id != 0)
    }

    /// Returns a fresh interrupt token for the driver's next iteration. It must be called before the job's
    /// row is read, so that no interrupt is missed.
    pub(crate) fn arm(&self, stop: &CancellationToken) -> CancellationToken {
        let token = stop.child_token();
        *self.interrupt.lock() = token.clone();
        token
    }
}

impl JobEngine {
    pub fn new(
        name: &'static str,
        catalog: Arc<Catalog>,
        retry: RetryPolicy,
        stop: CancellationToken,
    ) -> Arc<JobEngine> {
        Arc::new(JobEngine {
            name,
            catalog,
            retry,
            stop,
            running: Mutex::default(),
        })
    }

    /// Spawns the driver of a job that has none.
    pub fn start(self: &Arc<Self>, id: JobId, term: &OwnerTerm, mut driver: impl JobDriver) {
        let live = Arc::new(RunningJob {
            id,
            term: term.clone(),
            status: Mutex::default(),
            interrupt: Mutex::default(),
        });
        self.running.lock().insert(id, live.clone());
        let engine = self.clone();
        tokio::spawn(async move {
            DriverLoop::run(&engine, &live, &mut driver).await;
            engine.running.lock().remove(&id);
            driver.on_exit(id);
        });
    }

    pub fn running(&self, id: JobId) -> Option<Arc<RunningJob>> {
        self.running.lock().get(&id).cloned()
    }

    pub fn all_running(&self) -> BTreeMap<JobId, Arc<RunningJob>> {
        self.running.lock().clone()
    }

    /// Returns whether this node may still work on a job.
    pub(crate) fn may_drive(&self, live: &RunningJob) -> bool {
        !self.stop.is_cancelled() && self.catalog.owner_term().as_ref() == Some(&live.term)
    }

    /// Interrupts the drivers of a term that has ended, because one step can take hours.
    pub fn step_down(&self) {
        for live in self.all_running().values().filter(|live| !self.may_drive(live)) {
            live.interrupt();
        }
    }

    /// Interrupts all drivers, and waits up to `timeout` for them. Each job's progress is in the store, so the next
    /// owner can resume it.
    pub async fn shutdown(&self, timeout: Duration) {
        self.stop.cancel();
        let deadline = tokio::time::Instant::now() + timeout;
        while !self.running.lock().is_empty() && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}
