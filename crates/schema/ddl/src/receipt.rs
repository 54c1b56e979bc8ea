//! Runs a replicated statement exactly once, however often a crash or failover repeats it.
//!
//! The transaction that queues the job also writes a *receipt* under the statement's id, and the transaction
//! that finishes the job records the outcome there. A repeated statement finds the receipt and queues nothing.
//! Receipts do not depend on the job history, which may be pruned while a replica is stopped.

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_alter::{JobId, JobRequest, Result};
use ilmenite_base::json_codec;
use ilmenite_store::rows::{self, ConditionalWrite, StoredMetadataRow, decode, encode};
use ilmenite_store::{Check, KeyRange, Precondition, ScanOptions, Transaction};
use serde::{Deserialize, Serialize};

use crate::ddl::Ddl;
use crate::job::{Job, JobState};
use crate::skipped::SkippedObject;
use crate::worker::Submitter;

const RECEIPT_PREFIX: &str = "i/ddl/receipt/";
/// The number of finished jobs whose receipts are retained. Only the statements of one source transaction can
/// be repeated, and they need a few jobs.
const FINISHED_RETAINED: usize = 32;

/// The record of the job that was submitted for a replicated statement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobReceipt {
    pub job: JobId,
    /// Whether the job succeeded, or `None` while it runs.
    pub succeeded: Option<bool>,
    /// The indexes that the job builds while replication continues. If the job fails, they are recorded as
    /// skipped objects.
    pub background: Vec<SkippedObject>,
}

json_codec!(JobReceipt);

impl JobReceipt {
    /// Returns whether the statement needs another job, because this one failed and nothing records that.
    pub fn needs_resubmission(&self) -> bool {
        self.succeeded == Some(false) && self.background.is_empty()
    }
}

/// The identity of a replicated statement, and the conditions for queueing its job.
pub struct JobTicket<'a> {
    pub id: &'a str,
    /// See `JobReceipt::background`.
    pub background: Vec<SkippedObject>,
    /// The conditions that prove that the caller still runs the replica.
    pub fence: &'a [Precondition],
}

fn receipt_key(id: &str) -> Bytes {
    format!("{RECEIPT_PREFIX}{id}").into()
}

fn receipt_range() -> KeyRange {
    KeyRange::prefix(RECEIPT_PREFIX.as_bytes())
}

impl JobTicket<'_> {
    /// Writes the receipt for `job` in the transaction that queues it. Returns the id of an earlier job for
    /// the same statement instead, if there is one.
    pub(crate) async fn issue(&self, txn: &mut Transaction, job: &mut Job) -> Result<Option<JobId>> {
        let key = receipt_key(self.id);
        let mut known: Vec<StoredMetadataRow<JobReceipt>> = rows::scan_at(
            txn.store(),
            receipt_range(),
            txn.start_ts(),
            ScanOptions::default(),
        )
        .await?;
        if let Some(earlier) = known
            .iter()
            .find(|row| row.key == key && !row.value.needs_resubmission())
        {
            return Ok(Some(earlier.value.job));
        }
        known.retain(|row| row.key != key && row.value.succeeded.is_some());
        known.sort_by_key(|row| std::cmp::Reverse(row.value.job));
        for old in known.into_iter().skip(FINISHED_RETAINED) {
            txn.delete(old.key, Check::None)?;
        }
        let receipt = JobReceipt {
            job: job.id,
            succeeded: None,
            background: self.background.clone(),
        };
        txn.put(key, encode(&receipt)?, Check::Unchanged)?;
        for condition in self.fence {
            txn.require(condition.key.clone(), condition.value.clone());
        }
        job.receipt = Some(self.id.to_owned());
        Ok(None)
    }
}

/// Records the outcome in the job's receipt, in the transaction that moves the job to the history.
pub(crate) async fn record_outcome(txn: &mut Transaction, job: &Job) -> Result<()> {
    let Some(key) = job.receipt.as_deref().map(receipt_key) else {
        return Ok(());
    };
    let Some(raw) = txn.get(&key).await? else {
        return Ok(());
    };
    let mut receipt: JobReceipt = decode(&key, &raw)?;
    let succeeded = job.state == JobState::Synced;
    receipt.succeeded = Some(succeeded);
    let error = job.error.as_ref().map(ToString::to_string).unwrap_or_default();
    for index in &mut receipt.background {
        if succeeded {
            txn.delete(index.key(), Check::None)?;
        } else {
            index.reason = format!("DDL job {} failed: {error}", job.id);
            txn.put(index.key(), encode(&*index)?, Check::None)?;
        }
    }
    Ok(txn.put(key, encode(&receipt)?, Check::None)?)
}

impl Ddl {
    /// Queues a schema change unless the ticket's statement already has a job, and returns the job's id.
    pub fn submit_once<'a>(
        &'a self,
        request: &'a JobRequest,
        ticket: &'a JobTicket<'a>,
    ) -> BoxFuture<'a, Result<JobId>> {
        Box::pin(self.worker.submit_job(request, Submitter::Replica(ticket)))
    }

    /// Returns the receipt of the statement with this id.
    pub async fn receipt(&self, id: &str) -> Result<Option<JobReceipt>> {
        let store = &self.worker.store;
        let found = rows::read_at(store, receipt_key(id), store.timestamp().await?).await?;
        Ok(found.map(|row| row.value))
    }

    async fn receipts(&self) -> Result<Vec<StoredMetadataRow<JobReceipt>>> {
        Ok(rows::scan(&self.worker.store, receipt_range(), ScanOptions::default()).await?)
    }

    /// Returns the receipts of the unfinished jobs that build indexes while replication continues.
    pub async fn background_jobs(&self) -> Result<Vec<JobReceipt>> {
        let receipts = self.receipts().await?.into_iter().map(|row| row.value);
        Ok(receipts
            .filter(|receipt| receipt.succeeded.is_none() && !receipt.background.is_empty())
            .collect())
    }

    /// Deletes the receipts of finished jobs, so that their statements can run again.
    pub async fn forget_receipts(&self) -> Result<()> {
        let mut change = ConditionalWrite::default();
        for row in self.receipts().await? {
            if row.value.succeeded.is_some() {
                change.delete(row.key);
            }
        }
        let options = self.worker.catalog.commit_options()?;
        // The change has no preconditions, so it is always written.
        let _ = change.commit(&self.worker.store, options).await?;
        Ok(())
    }
}
