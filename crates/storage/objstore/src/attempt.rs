//! Runs one attempt of a request, and limits the time that it may spend without progress.
//!
//! The [`Attempt`] is a task-local value, because the HTTP client that observes the progress is called
//! through `object_store`, which cannot pass it along for every kind of request.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::backend::{BackendError, BackendResult};
use crate::error::StorageErrorKind;

/// An upload of more than this many bytes may be without progress for twice the usual time. Its last
/// megabytes drain from the operating system's buffers, where their progress cannot be observed.
const BUFFERED_BYTES: usize = 1 << 20;

tokio::task_local! {
    static CURRENT: Arc<Attempt>;
}

/// The time limits of an attempt. Both are measured from its last progress.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StallLimits {
    /// The time after which the attempt fails with a transient error.
    pub timeout: Duration,
    /// The time after which a second copy of the request is sent. It doubles with each copy.
    pub hedge_after: Option<Duration>,
}

/// The state that the retry loop shares with the backend during one attempt.
#[derive(Debug)]
pub(crate) struct Attempt(Mutex<AttemptState>);

#[derive(Debug)]
struct AttemptState {
    progressed_at: Instant,
    sent_bytes: usize,
    retry_after: Option<Duration>,
    needs_new_connection: bool,
    needs_new_credentials: bool,
}

impl Attempt {
    pub(crate) fn first() -> Arc<Attempt> {
        Arc::new(Attempt(Mutex::new(AttemptState {
            progressed_at: Instant::now(),
            sent_bytes: 0,
            retry_after: None,
            needs_new_connection: false,
            needs_new_credentials: false,
        })))
    }

    /// Returns the attempt that follows this one, which failed with `kind`.
    pub(crate) fn next(&self, kind: StorageErrorKind) -> Arc<Attempt> {
        let next = Attempt::first();
        let mut state = next.0.lock();
        state.needs_new_connection = self.take_needs_new_connection();
        state.needs_new_credentials = kind == StorageErrorKind::Expired;
        drop(state);
        next
    }

    /// Returns the attempt that the calling task runs, or an unobserved one if the backend is used directly.
    pub(crate) fn current() -> Arc<Attempt> {
        CURRENT.try_with(Arc::clone).unwrap_or_else(|_| Attempt::first())
    }

    pub(crate) fn progressed(&self) {
        self.0.lock().progressed_at = Instant::now();
    }

    /// Records progress of an upload.
    pub(crate) fn sent(&self, bytes: usize) {
        let mut state = self.0.lock();
        state.progressed_at = Instant::now();
        state.sent_bytes += bytes;
    }

    /// Records the delay that the service asked for in a `Retry-After` header.
    pub(crate) fn set_retry_after(&self, delay: Duration) {
        let mut state = self.0.lock();
        state.retry_after = state.retry_after.max(Some(delay));
    }

    pub(crate) fn retry_after(&self) -> Option<Duration> {
        self.0.lock().retry_after
    }

    /// Returns `true` once after each stall. The idle connections may be dead for the same reason as the
    /// stalled one, so the next request must not use them.
    pub(crate) fn take_needs_new_connection(&self) -> bool {
        std::mem::take(&mut self.0.lock().needs_new_connection)
    }

    /// Returns `true` once if the previous attempt failed because its credentials had expired.
    pub(crate) fn take_needs_new_credentials(&self) -> bool {
        std::mem::take(&mut self.0.lock().needs_new_credentials)
    }

    /// Returns the time of the last progress, and how long after it the attempt times out.
    fn deadline(&self, timeout: Duration) -> (Instant, Duration) {
        let state = self.0.lock();
        let factor = if state.sent_bytes > BUFFERED_BYTES { 2 } else { 1 };
        (state.progressed_at, timeout * factor)
    }

    /// Runs the request until it ends or stalls.
    ///
    /// At most two copies of a hedged request are in flight. The older copy continues, because the service
    /// may only be slow. It is dropped for the third, because it may hold a lock on the object.
    pub(crate) async fn run<T, Fut>(
        self: Arc<Self>,
        limits: StallLimits,
        request: impl Fn() -> Fut,
    ) -> BackendResult<T>
    where
        Fut: Future<Output = BackendResult<T>>,
    {
        let mut newer = Some(Box::pin(CURRENT.scope(self.clone(), request())));
        let mut older = None;
        let mut hedge_after = limits.hedge_after.unwrap_or(Duration::MAX);
        loop {
            let (progressed_at, timeout) = self.deadline(limits.timeout);
            let result = tokio::select! {
                biased;
                result = finish(&mut newer) => Some(result),
                result = finish(&mut older) => Some(result),
                () = tokio::time::sleep_until(progressed_at + timeout.min(hedge_after)) => None,
            };
            match result {
                Some(Err(error))
                    if error.kind == StorageErrorKind::Transient && (newer.is_some() || older.is_some()) => {}
                Some(result) => return result,
                None if self.deadline(limits.timeout) != (progressed_at, timeout) => {}
                None => {
                    self.0.lock().needs_new_connection = true;
                    if timeout <= hedge_after {
                        let detail = format!("no answer within {} s", timeout.as_secs_f64());
                        return Err(BackendError::new(StorageErrorKind::Transient, detail));
                    }
                    tracing::warn!(
                        waited_ms = hedge_after.as_millis() as u64,
                        "object storage: a request has stalled; repeating it on a new connection"
                    );
                    self.progressed();
                    hedge_after *= 2;
                    let copy = Box::pin(CURRENT.scope(self.clone(), request()));
                    older = newer.replace(copy).or(older);
                }
            }
        }
    }
}

/// Awaits the future in `slot`, and then empties the slot. Never completes if the slot is empty.
async fn finish<F: Future + Unpin>(slot: &mut Option<F>) -> F::Output {
    let Some(future) = slot else {
        return std::future::pending().await;
    };
    let output = future.await;
    *slot = None;
    output
}
