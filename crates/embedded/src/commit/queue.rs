//! Requests on their way to the committer.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::write::WriteRequest;
use crate::error::closed;
use crate::transactions::Transactions;
use ilmenite_base::background;
use ilmenite_store::{Error, Result, Timestamp};

/// Bounds of one batch.
const MAX_BATCH_REQUESTS: usize = 512;
const MAX_BATCH_BYTES: usize = 16 << 20;
/// Bytes of requests waiting for the committer; those beyond wait before they are queued.
const MAX_QUEUED_KIB: u32 = 128 << 10;

/// Room in the queue, for the bytes of one request.
pub(crate) struct Room {
    bytes: usize,
    _permit: OwnedSemaphorePermit,
}

pub(crate) struct QueuedRequest {
    pub request: WriteRequest,
    /// To tell its sender.
    done: oneshot::Sender<Result<Timestamp>>,
    room: Room,
}

impl QueuedRequest {
    pub(crate) fn bytes(&self) -> usize {
        self.room.bytes
    }

    /// It was not written, or nobody knows; what it holds is given back.
    pub(crate) fn reject(self, error: Error) {
        let QueuedRequest { request, done, .. } = self;
        drop(request);
        // The sender may have gone.
        let _ = done.send(Err(error));
    }

    /// It is applied.
    pub(crate) fn finish(self, transactions: &Transactions, commit_ts: Timestamp) {
        let QueuedRequest { request, done, .. } = self;
        (request.applied)(transactions, commit_ts);
        // The sender may have gone; the commit stands.
        let _ = done.send(Ok(commit_ts));
    }
}

#[derive(Default)]
struct State {
    requests: VecDeque<QueuedRequest>,
    /// Somebody writes a batch: the committer, or a caller in place.
    writing: bool,
    /// Requests came while the last batch was written: the next one's caller does better to wait for the committer.
    busy: bool,
    closed: bool,
}

/// What becomes of a request that was pushed.
pub(crate) enum Pushed {
    /// The committer writes it. The commit timestamp will arrive here; not waited for, it is written all the same.
    Queued(oneshot::Receiver<Result<Timestamp>>),
    /// Nobody else writes: the caller is to do it, and to say so by `written`.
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

    /// Waits for room for a request of so many bytes.
    pub(crate) async fn room(&self, bytes: usize) -> Result<Room> {
        let kib = (bytes / 1024 + 1).min(MAX_QUEUED_KIB as usize) as u32;
        let permit = self.room.clone().acquire_many_owned(kib).await;
        Ok(Room {
            bytes,
            _permit: permit.map_err(|_| closed())?,
        })
    }

    /// Two threads that hand each other a commit cost as much as its write: who is alone writes in place. Not a background
    /// thread: all commits that come meanwhile would wait for one that waits for the processor.
    pub(crate) fn push(&self, request: WriteRequest, room: Room) -> Result<Pushed> {
        let (done, outcome) = oneshot::channel();
        let queued = QueuedRequest { request, done, room };
        let mut state = self.state.lock();
        if state.closed {
            return Err(closed());
        }
        if !state.writing && !state.busy && state.requests.is_empty() && !background::entered() {
            state.writing = true;
            return Ok(Pushed::Yours(queued, outcome));
        }
        state.requests.push_back(queued);
        if !state.writing {
            self.wake.notify_one();
        }
        Ok(Pushed::Queued(outcome))
    }

    /// What was taken, or the caller's to write, is written or refused.
    pub(crate) fn written(&self) {
        let mut state = self.state.lock();
        state.writing = false;
        state.busy = !state.requests.is_empty();
        if state.busy || state.closed {
            self.wake.notify_one();
        }
    }

    /// What is queued is still written.
    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
        self.wake.notify_all();
    }

    /// The next batch's requests, in order, for the committer to write; none when closed and done.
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

    /// To be taken next.
    pub(crate) fn put_back(&self, requests: Vec<QueuedRequest>) {
        let mut state = self.state.lock();
        for queued in requests.into_iter().rev() {
            state.requests.push_front(queued);
        }
    }
}

#[cfg(test)]
#[tokio::test]
async fn a_background_thread_leaves_its_commit_to_the_committer() {
    let queue = Queue::new();
    let request = || WriteRequest::of_rows(Vec::new(), false, Box::new(|_, _| {}));
    let pushed = queue.push(request(), queue.room(0).await.unwrap());
    assert!(matches!(pushed, Ok(Pushed::Yours(..))));
    queue.written();
    let room = queue.room(0).await.unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            background::enter();
            assert!(matches!(queue.push(request(), room), Ok(Pushed::Queued(_))));
        });
    });
    assert_eq!(queue.take().len(), 1);
}
