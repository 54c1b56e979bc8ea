//! Lets a running subtask report progress, retries and checkpoints to the framework.

use std::sync::Arc;

use ilmenite_boxed_async::boxed_async;
use parking_lot::Mutex;
use serde_json::Value;

use crate::bottleneck::{Bottleneck, ResourceTimes};
use crate::{Progress, RetryStatus, TaskError};

/// The destination of a subtask's checkpoints, which are written immediately. Progress and retries are
/// instead written with the next heartbeat.
#[boxed_async]
pub(crate) trait ReportSink: Send + Sync {
    async fn checkpoint(&self, checkpoint: Value) -> Result<(), TaskError>;
}

#[derive(Default)]
pub(crate) struct ReportedStatus {
    pub progress: Progress,
    /// The completed fraction of the subtask at this attempt's last checkpoint, if it has written one.
    pub checkpointed: Option<f64>,
    pub retry: Option<RetryStatus>,
    pub time: ResourceTimes,
}

#[derive(Clone)]
pub struct SubtaskHandle {
    pub(crate) reported: Arc<Mutex<ReportedStatus>>,
    pub(crate) sink: Arc<dyn ReportSink>,
}

impl SubtaskHandle {
    /// Reports the subtask's cumulative progress, including work done before the last checkpoint.
    pub fn progress(&self, progress: Progress) {
        self.reported.lock().progress = progress;
    }

    /// Reports an operation that the subtask is retrying internally, such as an object storage request or an
    /// ingest. Pass `None` after the operation succeeds.
    pub fn retrying(&self, retry: Option<RetryStatus>) {
        self.reported.lock().retry = retry;
    }

    /// Runs `work`, and attributes the time for which it is pending to the bottleneck `bottleneck`. Time
    /// spent computing is attributed to the CPU.
    pub async fn waiting_for<T>(&self, bottleneck: Bottleneck, work: impl Future<Output = T>) -> T {
        let (mut work, mut is_waiting) = (std::pin::pin!(work), false);
        let polled = std::future::poll_fn(|context| {
            if is_waiting {
                self.reported.lock().time.switch_to(Bottleneck::Processor);
            }
            let poll = work.as_mut().poll(context);
            is_waiting = poll.is_pending();
            if is_waiting {
                self.reported.lock().time.switch_to(bottleneck);
            }
            poll
        });
        polled.await
    }

    /// Durably records the subtask's position. The subtask may delete consumed inputs only after this returns
    /// `Ok`. On error the subtask must stop, because the claim was lost or the store refused the write.
    ///
    /// A checkpoint is still accepted after a pause or shutdown has cancelled the subtask.
    pub async fn checkpoint(&self, checkpoint: Value) -> Result<(), TaskError> {
        self.sink.checkpoint(checkpoint).await?;
        let mut reported = self.reported.lock();
        reported.checkpointed = Some(reported.progress.done());
        Ok(())
    }
}
