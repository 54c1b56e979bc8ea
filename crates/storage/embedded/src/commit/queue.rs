//! The queue of write requests that wait for the committer.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::write::WriteRequest;
use crate::error::closed;
use crate::transactions::Transactions;
use ilmenite_base::background;
use ilmenite_store::{Error, Result, Timestamp};

/// The maximum number of requests and bytes in one batch.
const MAX_BATCH_REQUESTS: usize = 512;
const MAX_BATCH_BYTES: usize = 16 << 20;
/// The maximum total size of queued requests, in KiB. Further requests wait for capacity, which applies
/// backpressure.
const MAX_QUEUED_KIB: u32 = 128 << 10;

/// A reservation of queue capacity for the bytes of one request.
pub(crate) struct QueueReservation {
    bytes: usize,
    _permit: OwnedSemaphorePermit,
}

pub(crate) struct QueuedRequest {
    pub request: WriteRequest,
    /// The channel that reports the outcome to the submitter.
    done: oneshot::Sender<Result<Timestamp>>,
    room: QueueReservation,
}

impl QueuedRequest {
    pub(crate) fn bytes(&self) -> usize {
        self.room.bytes
    }

    /// Fails a request that was not written, or whose outcome is unknown. The locks that the request holds
    /// are released first.
    pub(crate) fn reject(self, error: Error) {
        let QueuedRequest { request, done, .. } = self;
        drop(request);
        // The submitter may have stopped waiting.
        let _ = done.send(Err(error));
    }

    /// Completes a request that was applied: runs its callback and reports the commit timestamp.
    pub(crate) fn finish(self, transactions: &Transactions, commit_ts: Timestamp) {
        let QueuedRequest { request, done, .. } = self;
        (request.applied)(transactions);
        // The submitter may have stopped waiting. The commit remains valid.
        let _ = done.send(Ok(commit_ts));
    }
}

#[derive(Default)]
struct State {
    requests: VecDeque<QueuedRequest>,
    /// Whether a batch is being written, either by the committer or directly by a caller.
    writing: bool,
    /// Whether requests arrived while the last batch was being written. If so, the next caller queues its
    /// request, so that it can be batched with others.
    busy: bool,
    closed: bool,
}

/// The result of pushing a request: it is either queued or handed back for the caller to write.
#[expect(
    clippy::large_enum_variant,
    reason = "boxing would allocate for every uncontended commit"
)]
pub(crate) enum PushOutcome {
    /// The committer will write the request, even if the receiver is dropped. The receiver delivers the
    /// commit timestamp.
    Queued(oneshot::Receiver<Result<Timestamp>>),
    /// No other thread is writing, so the caller must write the request itself and then call `written`.
    Yours(QueuedRequest, oneshot::Receiver<Result<Timestamp>>),
}

pub(crate) struct Queue {
    state: Mutex<State>,
    wake: Condvar,
    room: Arc<Semaphore>,
}

impl Queue {
    pub(crate) fn new() -> Self {
        Queue {
            state: Mutex::default(),
            wake: Condvar::new(),
            room: Arc::new(Semaphore::new(MAX_QUEUED_KIB as usize)),
        }
    }

    /// Waits until the queue has capacity for a request of `bytes` bytes, and reserves that capacity.
    pub(crate) async fn room(&self, bytes: usize) -> Result<QueueReservation> {
        let kib = (bytes / 1024 + 1).min(MAX_QUEUED_KIB as usize) as u32;
        let permit = self.room.clone().acquire_many_owned(kib).await;
        Ok(QueueReservation {
            bytes,
            _permit: permit.map_err(|_| closed())?,
        })
    }

    /// Queues the request, or hands it back for the caller to write if the queue is idle, because a handoff
    /// between threads costs as much as the write.
    ///
    /// A low-priority background thread never writes directly, because all other commits would have to wait
    /// while that thread waits for a CPU. Neither does a caller whose write `may_stall`, because it would block
    /// its runtime.
    pub(crate) fn push(
        &self,
        request: WriteRequest,
        room: QueueReservation,
        may_stall: bool,
    ) -> Result<PushOutcome> {
        let (done, outcome) = oneshot::channel();
        let queued = QueuedRequest { request, done, room };
        let mut state = self.state.lock();
        if state.closed {
            return Err(closed());
        }
        if !state.writing
            && !state.busy
            && state.requests.is_empty()
            && !may_stall
            && !background::is_background_thread()
        {
            state.writing = true;
            return Ok(PushOutcome::Yours(queued, outcome));
        }
        state.requests.push_back(queued);
        if !state.writing {
            self.wake.notify_one();
        }
        Ok(PushOutcome::Queued(outcome))
    }

    /// Reports that the thread writing the current batch has written or rejected all its requests, so that
    /// the next batch can start.
    pub(crate) fn written(&self) {
        let mut state = self.state.lock();
        state.writing = false;
        state.busy = !state.requests.is_empty();
        if state.busy || state.closed {
            self.wake.notify_one();
        }
    }

    /// Closes the queue to new requests. Requests that are already queued are still written.
    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
        self.wake.notify_all();
    }

    /// Waits for requests and returns the next batch of them, in order. Returns an empty vector when the
    /// queue is closed and drained.
    pub(crate) fn take(&self) -> Vec<QueuedRequest> {
        let mut state = self.state.lock();
        while state.writing || (state.requests.is_empty() && !state.closed) {
            self.wake.wait(&mut state);
        }
        let mut requests = Vec::new();
        let mut bytes = 0;
        while requests.len() < MAX_BATCH_REQUESTS
            && bytes < MAX_BATCH_BYTES
            && let Some(queued) = state.requests.pop_front()
        {
            bytes += queued.bytes();
            requests.push(queued);
        }
        state.writing = !requests.is_empty();
        requests
    }

    /// Returns deferred requests to the front of the queue, in their original order.
    pub(crate) fn put_back(&self, requests: Vec<QueuedRequest>) {
        let mut state = self.state.lock();
        for queued in requests.into_iter().rev() {
            state.requests.push_front(queued);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn background_thread_queues_its_commit_instead_of_writing_it() {
        let queue = Queue::new();
        let request = || WriteRequest::of_rows(Vec::new(), false, Box::new(|_| {}));
        let pushed = queue.push(request(), queue.room(0).await.unwrap(), false);
        assert!(matches!(pushed, Ok(PushOutcome::Yours(..))));
        queue.written();
        let room = queue.room(0).await.unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                background::enter();
                assert!(matches!(
                    queue.push(request(), room, false),
                    Ok(PushOutcome::Queued(_))
                ));
            });
        });
        assert_eq!(queue.take().len(), 1);
    }
}
