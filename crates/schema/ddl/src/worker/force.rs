//! Ends the transactions that block a job, if a user has allowed that with ADMIN FORCE DDL JOBS or
//! `ilmenite_ddl_force_after`.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;
use ilmenite_job::RunningJob;
use tokio::time::Instant;

use super::Worker;
use super::version_wait::BLOCKER_POLL_INTERVAL;
use crate::job::Job;

/// The time that each wait leaves to short transactions. It is less than a default lock attempt, so that the
/// attempt can still succeed.
const GRACE: Duration = Duration::from_millis(200);

impl Worker {
    /// Kills the job's blocking connections once it has waited long enough, counted from `since`. It runs until it
    /// is dropped at the end of the wait.
    pub(super) async fn kill_blockers(&self, job: &Job, since: Instant, live: &RunningJob) -> Infallible {
        let Some(force) = &job.force else {
            std::future::pending::<!>().await
        };
        let remaining = Duration::from_secs(force.after_seconds).saturating_sub(since.elapsed());
        tokio::time::sleep(remaining.max(GRACE)).await;
        let (host, mut killed) = (self.host.wait().await, BTreeSet::new());
        loop {
            let mut blockers = live.status.lock().blockers.clone();
            blockers.retain(|blocker| {
                blocker.connection_id != 0
                    && force.covers(&blocker.user)
                    && killed.insert(blocker.connection_id)
            });
            let kills = blockers.iter().map(|blocker| {
                let (connection, user) = (blocker.connection_id, &blocker.user);
                tracing::warn!(
                    job = job.id,
                    connection,
                    user,
                    "killing a connection that blocks a forced DDL job"
                );
                host.kill(connection, force.only_user.as_deref())
            });
            for (blocker, outcome) in blockers.iter().zip(join_all(kills).await) {
                if let Err(error) = outcome {
                    tracing::warn!(job = job.id, %error, "failed to kill a blocking connection");
                    if error.class() == ilmenite_base::ErrorClass::Transient {
                        killed.remove(&blocker.connection_id);
                    }
                }
            }
            tokio::time::sleep(BLOCKER_POLL_INTERVAL).await;
        }
    }
}
