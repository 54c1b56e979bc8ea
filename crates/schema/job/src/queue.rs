//! Reads and writes the rows of the job queue and of the history.
//!
//! | Key | Value |
//! |---|---|
//! | `i/ddl/job/<id>` | An active job, as JSON |
//! | `i/ddl/history/<id>` | A finished job |
//! | `i/ddl/source/<id>` | The URI of an import's files, a script's text or a registered kind's state; never displayed |
//!
//! Ids are big-endian. Every update of an active job's row is a compare-and-swap against the bytes that were read, so
//! the driver, an ADMIN command and a former owner never overwrite each other's changes.

use std::ops::Deref;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_alter::{DdlError, JobId, Result};
use ilmenite_base::{ErrorClass, JsonCodec, RetryPolicy};
use ilmenite_catalog::{Catalog, OwnerTerm, Topic};
use ilmenite_store::rows::{self, ConditionalWrite, ConditionalWriteOutcome, StoredMetadataRow};
use ilmenite_store::{StoreRef, Transaction};

use crate::{JobRecord, JobState, StepResult};

pub const JOB_PREFIX: &[u8] = b"i/ddl/job/";
pub const HISTORY_PREFIX: &[u8] = b"i/ddl/history/";
const SOURCE_PREFIX: &[u8] = b"i/ddl/source/";

/// The retry policy for a write of a job's row that conflicts with a concurrent write.
pub const CONFLICT_RETRY: RetryPolicy = RetryPolicy {
    max_attempts: 50,
    max_elapsed: Duration::from_secs(60),
    base_delay: Duration::from_millis(1),
    max_delay: Duration::from_millis(50),
};
/// How long a client waits for its job while the store is unavailable. After that, the client gets an error
/// saying that the job continues in the background.
const STORE_OUTAGE_RETRY: RetryPolicy = RetryPolicy {
    max_elapsed: Duration::from_secs(600),
    ..RetryPolicy::endless(Duration::ZERO, Duration::ZERO)
};

/// The value of a job's row: its record, and the state of its kind.
pub trait QueuedJob: Deref<Target = JobRecord> + JsonCodec + Clone {}

impl<J: Deref<Target = JobRecord> + JsonCodec + Clone> QueuedJob for J {}

pub fn prefixed_key(prefix: &[u8], id: JobId) -> Bytes {
    [prefix, &(id as u64).to_be_bytes()].concat().into()
}

pub fn job_key(id: JobId) -> Bytes {
    prefixed_key(JOB_PREFIX, id)
}

pub fn history_key(id: JobId) -> Bytes {
    prefixed_key(HISTORY_PREFIX, id)
}

pub fn source_key(id: JobId) -> Bytes {
    prefixed_key(SOURCE_PREFIX, id)
}

pub async fn active<J: QueuedJob>(store: &StoreRef, id: JobId) -> Result<Option<StoredMetadataRow<J>>> {
    Ok(rows::read(store, job_key(id)).await?)
}

pub async fn finished<J: QueuedJob>(store: &StoreRef, id: JobId) -> Result<Option<J>> {
    Ok(rows::read(store, history_key(id)).await?.map(|row| row.value))
}

/// Returns an active or finished job. A job moves to the history atomically, so the two reads cannot miss it.
pub async fn find<J: QueuedJob>(store: &StoreRef, id: JobId) -> Result<Option<J>> {
    match active(store, id).await? {
        Some(stored) => Ok(Some(stored.value)),
        None => finished(store, id).await,
    }
}

/// Writes the updated job if its row is unchanged since it was read. Returns `false` if the row has changed.
pub async fn replace<J: QueuedJob>(catalog: &Catalog, old: &StoredMetadataRow<J>, new: &J) -> Result<bool> {
    let mut change = ConditionalWrite::default();
    change.replace(old, new)?;
    let outcome = change.commit(catalog.store(), catalog.commit_options()?).await?;
    Ok(outcome == ConditionalWriteOutcome::Written)
}

/// Commits a step, provided that the job's row is unchanged and that the owner's term and the node's lease are still
/// valid.
pub async fn commit_step<J: QueuedJob>(
    catalog: &Catalog,
    mut txn: Transaction,
    stored: &StoredMetadataRow<J>,
    term: &OwnerTerm,
) -> StepResult<()> {
    for condition in [stored.unchanged(), term.guard()] {
        txn.require(condition.key, condition.value);
    }
    let committed = txn.commit(catalog.commit_options()?).await;
    if matches!(committed, Err(ilmenite_store::Error::CommitTooLate { .. })) {
        catalog.lease_refused();
    }
    Ok(committed.map(drop)?)
}

/// Applies `edit` to a job's row, and retries on conflicts. A write that failed with a transient error
/// may still have committed, so `is_applied` tests whether the job's state already reflects the edit.
/// `finished_error` builds the error for a finished job.
pub async fn update<J: QueuedJob>(
    catalog: &Catalog,
    id: JobId,
    finished_error: fn(JobId) -> DdlError,
    is_applied: &impl Fn(JobState) -> bool,
    edit: &impl Fn(&mut J) -> Result<()>,
) -> Result<()> {
    let mut attempts = CONFLICT_RETRY.begin();
    let mut failure: Option<DdlError> = None;
    loop {
        let Some(stored) = active::<J>(catalog.store(), id).await? else {
            return match finished::<J>(catalog.store(), id).await? {
                Some(job) if failure.is_some() && is_applied(job.state) => Ok(()),
                Some(_) => Err(finished_error(id)),
                None => Err(DdlError::JobNotFound { id }),
            };
        };
        if failure.is_some() && is_applied(stored.value.state) {
            return Ok(());
        }
        let mut next = stored.value.clone();
        edit(&mut next)?;
        match replace(catalog, &stored, &next).await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) if error.class() == ErrorClass::Transient => failure = Some(error),
            Err(error) => return Err(error),
        }
        if !attempts.wait_for_retry().await {
            return Err(failure.unwrap_or_else(|| DdlError::Internal {
                class: ErrorClass::Transient,
                message: format!("cannot update job {id} because of repeated concurrent updates; try again"),
            }));
        }
    }
}

/// Returns the job once its outcome is certain. `poll` is the fallback for a missed notification.
pub async fn wait_for_outcome<J: QueuedJob>(catalog: &Catalog, id: JobId, poll: Duration) -> Result<J> {
    let (store, mut changed) = (catalog.store(), catalog.notifier(Topic::Jobs).subscribe());
    let mut attempts = None;
    loop {
        changed.mark_seen();
        let ended = match active::<J>(store, id).await {
            Ok(Some(stored)) => Ok(Some(stored.value).filter(|job| job.is_outcome_ready)),
            Ok(None) => {
                (finished(store, id).await).and_then(|job| job.ok_or(DdlError::JobNotFound { id }).map(Some))
            }
            Err(error) => Err(error),
        };
        match ended {
            Ok(Some(job)) => return Ok(job),
            Ok(None) => attempts = None,
            // The job keeps running while the store is unavailable. Returning this transient error
            // would falsely tell the client that the job failed, so the wait is retried.
            Err(error) if error.class() == ErrorClass::Transient => {
                let attempts = attempts.get_or_insert_with(|| STORE_OUTAGE_RETRY.begin());
                attempts.record_failure().ok_or(DdlError::Detached { id })?;
            }
            Err(error) => return Err(error),
        }
        drop(tokio::time::timeout(poll, changed.notified()).await);
    }
}
