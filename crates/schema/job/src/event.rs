//! Job events for the webhook. An event is written in the same transaction as the change that it reports and
//! is deleted after delivery, so a node failure loses no events.

use bytes::Bytes;
use ilmenite_alter::{JobId, Result};
use ilmenite_base::json_codec;
use ilmenite_store::rows::encode;
use ilmenite_store::{Check, Timestamp, Transaction};
use serde::{Deserialize, Serialize};

use crate::JobRecord;

pub const EVENT_PREFIX: &[u8] = b"i/ddl/event/";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    Queued,
    Blocked,
    Throttled,
    Paused,
    /// The indexes are built, and the job waits for `ADMIN COMPLETE DDL JOBS`.
    Postponed,
    /// The job failed or was cancelled.
    Failed,
    Done,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct JobEvent {
    /// The start timestamp of the transaction that wrote the event. It identifies the event uniquely.
    pub at: Timestamp,
    pub job_id: JobId,
    pub kind: EventKind,
    /// A human-readable reason for the event.
    pub reason: Option<String>,
}

json_codec!(JobEvent);

impl JobEvent {
    pub fn key(&self) -> Bytes {
        [EVENT_PREFIX, &self.at.0.to_be_bytes()].concat().into()
    }
}

impl JobRecord {
    /// Adds an event to the transaction if webhook events are enabled for this job.
    pub fn announce(&self, txn: &mut Transaction, kind: EventKind, reason: Option<String>) -> Result<()> {
        if self.announces {
            let event = JobEvent {
                at: txn.start_ts(),
                job_id: self.id,
                kind,
                reason,
            };
            txn.put(event.key(), encode(&event)?, Check::None)?;
        }
        Ok(())
    }
}
