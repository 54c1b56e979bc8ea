//! What a webhook is to be told of a job. The row is written with the change that it tells of, and removed when it was delivered:
//! no node that stops loses one.

use bytes::Bytes;
use ilmenite_store::rows::encode;
use ilmenite_store::{Check, Timestamp, Transaction};
use serde::{Deserialize, Serialize};

use super::Job;
use crate::error::Result;
use crate::ids::JobId;

pub(crate) const EVENT_PREFIX: &[u8] = b"i/ddl/event/";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    Queued,
    Blocked,
    Throttled,
    Paused,
    /// Built, and waiting for `ADMIN COMPLETE DDL JOBS`.
    Postponed,
    /// Or cancelled.
    Failed,
    Done,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct JobEvent {
    /// Of the transaction that wrote it: no other event has the same.
    pub at: Timestamp,
    pub job_id: JobId,
    pub kind: EventKind,
    /// Why, for people.
    pub reason: Option<String>,
}

impl JobEvent {
    pub(crate) fn key(&self) -> Bytes {
        [EVENT_PREFIX, &self.at.0.to_be_bytes()].concat().into()
    }
}

impl Job {
    /// Adds an event to the transaction, if a webhook is told of this job.
    pub(crate) fn announce(
        &self,
        txn: &mut Transaction,
        kind: EventKind,
        reason: Option<String>,
    ) -> Result<()> {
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
