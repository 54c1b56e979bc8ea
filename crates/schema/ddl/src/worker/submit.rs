//! Submits jobs to the queue.

use std::time::Duration;

use bytes::Bytes;
use ilmenite_alter::{DdlError, DdlStatement, JobId, JobRequest, Result};
use ilmenite_base::{ErrorClass, RetryPolicy};
use ilmenite_catalog::{Meta, OwnerTerm};
use ilmenite_job::queue;
use ilmenite_store::rows::{StoredMetadataRow, encode};
use ilmenite_store::{Check, Timestamp, Transaction, TxnMode};

use super::Worker;
use crate::job::{EventKind, Job, JobPlan, job_key, source_key, storage_key};
use crate::receipt::JobTicket;

/// The retry policy for determining whether a submission with an unknown outcome has committed.
const FIND_SUBMITTED_RETRY: RetryPolicy = RetryPolicy {
    max_attempts: 8,
    max_elapsed: Duration::from_secs(60),
    base_delay: Duration::from_millis(40),
    max_delay: Duration::from_secs(5),
};

#[derive(Clone, Copy)]
pub(crate) enum Submitter<'a> {
    /// A session, or the server itself.
    Client,
    /// A replica, which may repeat the statement.
    Replica(&'a JobTicket<'a>),
    /// A job of a registered kind, whose step commits together with the submission.
    Job(&'a ParentLink<'a>),
}

/// The step of a job that submits a child.
pub(crate) struct ParentLink<'a> {
    pub(super) stored: &'a StoredMetadataRow<Job>,
    pub(super) next: Job,
    pub(super) state: Bytes,
    pub(super) term: &'a OwnerTerm,
}

impl ParentLink<'_> {
    /// Adds the parent's step to the transaction that queues `child`.
    fn link(&self, txn: &mut Transaction, child: &mut Job) -> Result<()> {
        let mut parent = self.next.clone();
        parent.registered_mut()?.child = Some(child.id);
        child.parent = Some(parent.id);
        txn.put(self.stored.key.clone(), encode(&parent)?, Check::None)?;
        txn.put(source_key(parent.id), self.state.clone(), Check::None)?;
        for condition in [self.stored.unchanged(), self.term.guard()] {
            txn.require(condition.key, condition.value);
        }
        Ok(())
    }
}

impl Worker {
    pub(crate) async fn submit_job(&self, request: &JobRequest, submitter: Submitter<'_>) -> Result<JobId> {
        let mut attempts = queue::CONFLICT_RETRY.begin();
        loop {
            match self.try_submit(request, submitter).await {
                Ok(id) => {
                    self.notify();
                    return Ok(id);
                }
                Err(error) if error.class() != ErrorClass::Transient => return Err(error),
                Err(error) if !attempts.wait_for_retry().await => return Err(error),
                Err(_) => {}
            }
        }
    }

    async fn try_submit(&self, request: &JobRequest, submitter: Submitter<'_>) -> Result<JobId> {
        crate::failpoint("ddl::submit::before")?;
        let replacement = request
            .statement
            .for_cluster_version(&self.catalog, request.settings.origin);
        let replacement = replacement.await?.map(|statement| JobRequest {
            statement,
            ..request.clone()
        });
        let request = replacement.as_ref().unwrap_or(request);
        let baseline_p99_micros = match request.statement.may_build() {
            true => self.throttler.highest_p99_micros().await,
            false => None,
        };
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        let id = Meta::new(&mut txn).alloc_global_ids(1).await?;
        let settings = &request.settings;
        let mut job = Job::new(
            id,
            request.statement.clone(),
            request.query.clone(),
            settings,
            txn.start_ts(),
        );
        job.baseline_p99_micros = baseline_p99_micros;
        job.next_auto_id = self.next_auto_id(&job).await?;
        job.involve_related_tables(&self.catalog.view());
        Box::pin(self.involve_recovered_parents(&mut job)).await?;
        match submitter {
            Submitter::Client => {}
            Submitter::Replica(ticket) => {
                if let Some(earlier) = ticket.issue(&mut txn, &mut job).await? {
                    return Ok(earlier);
                }
            }
            Submitter::Job(parent) => parent.link(&mut txn, &mut job)?,
        }
        if let Some(registered) = request.statement.registered() {
            // Its task may already be running, so even a queued job has something to roll back.
            job.start_plan(JobPlan::Registered);
            txn.put(source_key(id), registered.state.clone(), Check::None)?;
        }
        if let Some(earlier) = Box::pin(self.link_script(&mut txn, &mut job, request)).await? {
            return Ok(earlier);
        }
        txn.put(job_key(id), encode(&job)?, Check::None)?;
        job.announce(&mut txn, EventKind::Queued, None)?;
        if job.statement.may_build() && !settings.cloud_storage_uri.is_empty() {
            txn.put(storage_key(id), settings.cloud_storage_uri.clone(), Check::None)?;
        }
        if let DdlStatement::ImportInto(import) = &request.statement {
            txn.put(source_key(id), import.uri.clone(), Check::None)?;
        }
        let start_ts = txn.start_ts();
        match txn.commit(self.catalog.commit_options()?).await {
            Ok(_) => Ok(id),
            Err(ilmenite_store::Error::CommitTooLate { .. }) => {
                self.catalog.lease_refused();
                Err(ilmenite_catalog::Error::LeaseLost.into())
            }
            Err(ilmenite_store::Error::PreconditionFailed { .. }) => Err(DdlError::Internal {
                class: ErrorClass::Cancelled,
                message:
                    "the job was not submitted, because its replication or parent job was stopped or moved to another node"
                        .into(),
            }),
            Err(ilmenite_store::Error::Undetermined(text)) => self.find_submitted(id, start_ts, text).await,
            Err(error) => Err(error.into()),
        }
    }

    /// Determines whether a submission with an unknown outcome has committed, because resubmitting blindly
    /// could run the job twice. The transaction is resolved first, so that it cannot commit after the check.
    async fn find_submitted(&self, id: JobId, start_ts: Timestamp, text: String) -> Result<JobId> {
        let mut attempts = FIND_SUBMITTED_RETRY.begin();
        loop {
            let found = async {
                self.store.unlock(start_ts, None).await?;
                let job = queue::find::<Job>(&self.store, id).await?;
                // The timestamps are compared because, if the submission did not commit, another job may have
                // received the same id.
                Result::<bool>::Ok(job.is_some_and(|job| job.start_ts == start_ts))
            };
            match found.await {
                Ok(true) => return Ok(id),
                Ok(false) => {
                    let message = format!("the job was not submitted: {text}");
                    let class = ErrorClass::Transient;
                    return Err(DdlError::Internal { class, message });
                }
                Err(error) if error.class() != ErrorClass::Transient => return Err(error),
                Err(_) if attempts.wait_for_retry().await => {}
                Err(_) => {
                    let message = format!(
                        "cannot determine whether job {id} was submitted; check ADMIN SHOW DDL JOBS before \
                         retrying: {text}"
                    );
                    return Err(DdlError::permanent(message));
                }
            }
        }
    }
}
