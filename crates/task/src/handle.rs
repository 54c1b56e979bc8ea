//! How a running subtask talks to the framework.

use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::Value;

use crate::bottleneck::{Bottleneck, Timesheet};
use crate::{Progress, RetryStatus, TaskError};

/// Where a subtask's reports go. Progress and retries are written with the next heartbeat; a checkpoint at once.
#[async_trait]
pub(crate) trait ReportSink: Send + Sync {
    async fn checkpoint(&self, checkpoint: Value) -> Result<(), TaskError>;
}

#[derive(Default)]
pub(crate) struct Reported {
    pub progress: Progress,
    pub retry: Option<RetryStatus>,
    pub time: Timesheet,
}

#[derive(Clone)]
pub struct SubtaskHandle {
    pub(crate) reported: Arc<Mutex<Reported>>,
    pub(crate) sink: Arc<dyn ReportSink>,
}

impl SubtaskHandle {
    /// Totals so far of this subtask, checkpointed part included.
    pub fn progress(&self, progress: Progress) {
        self.reported.lock().progress = progress;
    }

    /// What is being retried inside the subtask just now (an object request, an ingest); `None` once it went through.
    pub fn retrying(&self, retry: Option<RetryStatus>) {
        self.reported.lock().retry = retry;
    }

    /// Does `work`. The time in which it cannot go on is put down to `what`; that in which it computes is not.
    pub async fn waiting_for<T>(&self, what: Bottleneck, work: impl Future<Output = T>) -> T {
        let (mut work, mut waits) = (std::pin::pin!(work), false);
        let polled = std::future::poll_fn(|context| {
            if waits {
                self.reported.lock().time.turn_to(Bottleneck::Processor);
            }
            let poll = work.as_mut().poll(context);
            waits = poll.is_pending();
            if waits {
                self.reported.lock().time.turn_to(what);
            }
            poll
        });
        polled.await
    }

    /// Durably records how far the subtask got. Inputs may be deleted only after it returned Ok.
    /// An error means the claim is lost or the store refuses: stop.
    pub async fn checkpoint(&self, checkpoint: Value) -> Result<(), TaskError> {
        self.sink.checkpoint(checkpoint).await
    }
}
