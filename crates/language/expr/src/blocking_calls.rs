//! Supports functions that block (`SLEEP`, `GET_LOCK`) or yield (`BENCHMARK`) inside synchronous evaluation,
//! which can do neither.
//!
//! Such a call aborts the evaluation and leaves a [`PendingCall`] future behind. The driver,
//! [`EvalContext::waiting`], awaits the future and evaluates the expression again, and this time the call
//! returns the future's result. Volatile calls and calls with side effects replay their recorded results, so
//! the second evaluation takes the same path to the same call. A call is identified by the address of its
//! node.
//!
//! An evaluation that stops at a subquery that has not run yet is restarted in the same way, with
//! [`EvalContext::waiting_after`].

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ilmenite_error::{Error, Result};
use ilmenite_types::Datum;
use parking_lot::Mutex;

use crate::context::EvalContext;

/// The future that a blocked call waits for. It yields the call's value, or `None` if the call only yielded
/// and must be resumed.
pub(crate) type PendingCall = Pin<Box<dyn Future<Output = Result<Option<Datum>>> + Send>>;

/// The state of a statement's blocking calls, including the results of the calls already made for the current
/// row.
#[derive(Default)]
pub struct BlockingCalls {
    /// Whether the statement has evaluated anything that may block. Most statements never do, and this flag
    /// lets them skip the lock.
    any: AtomicBool,
    state: Mutex<BlockingCallState>,
}

#[derive(Default)]
struct BlockingCallState {
    /// Whether evaluation is running under `waiting`, which can await a future and evaluate again.
    resumable: bool,
    made: Vec<(usize, CallProgress)>,
    wait: Option<(usize, PendingCall)>,
}

/// The recorded call results of a suspended evaluation, saved while other evaluations run.
#[derive(Default)]
pub struct RecordedCalls(Vec<(usize, CallProgress)>);

enum CallProgress {
    Value(Datum),
    /// The number of iterations that a `BENCHMARK` call has completed.
    Rounds(i64),
}

/// The time slice after which `BENCHMARK` yields to other tasks.
const TURN: Duration = Duration::from_millis(2);
const ROUNDS_PER_LOOK: i64 = 16;

impl EvalContext {
    /// Evaluates an expression that may block, for one row. `eval` runs again after each wait and must behave
    /// the same each time. The call results stay recorded, so later evaluations of the same calls for this
    /// row reuse them.
    pub async fn waiting<T>(&self, eval: impl Fn() -> Result<T>) -> Result<T> {
        self.waiting_after(RecordedCalls::default(), eval).await
    }

    /// Removes and returns the recorded call results of the last evaluation, for
    /// [`EvalContext::waiting_after`].
    pub fn take_calls(&self) -> RecordedCalls {
        RecordedCalls(std::mem::take(&mut self.waits.state.lock().made))
    }

    /// Works like [`EvalContext::waiting`], but resumes an earlier evaluation that has already made `calls`.
    pub async fn waiting_after<T>(&self, calls: RecordedCalls, eval: impl Fn() -> Result<T>) -> Result<T> {
        let waits = &self.waits;
        waits.any.store(true, Ordering::Relaxed);
        waits.state.lock().made = calls.0;
        let warned = self.warnings.mark();
        loop {
            waits.state.lock().resumable = true;
            let result = eval();
            let wait = {
                let mut state = waits.state.lock();
                state.resumable = false;
                state.wait.take()
            };
            let Some((place, wait)) = wait else {
                return result;
            };
            drop(result);
            // Discard this attempt's warnings, because the next attempt raises them again.
            self.warnings.back_to(&warned);
            if let Some(value) = wait.await? {
                waits.state.lock().made.push((place, CallProgress::Value(value)));
            }
        }
    }
}

impl BlockingCalls {
    /// Runs a volatile or side-effecting call, or replays its recorded result if the row is being evaluated
    /// again after a wait.
    pub(crate) fn once(&self, call: usize, make: impl FnOnce() -> Result<Datum>) -> Result<Datum> {
        if !self.any.load(Ordering::Relaxed) {
            return make();
        }
        let known = self.state.lock().made.iter().find_map(|(at, made)| match made {
            CallProgress::Value(value) if *at == call => Some(value.clone()),
            _ => None,
        });
        if let Some(value) = known {
            return Ok(value);
        }
        let value = make()?;
        let mut state = self.state.lock();
        if state.resumable {
            state.made.push((call, CallProgress::Value(value.clone())));
        }
        Ok(value)
    }
}

impl BlockingCallState {
    /// Returns the index of the progress entry for the `BENCHMARK` call at `place`, and its completed
    /// iteration count. Creates the entry if necessary.
    fn rounds(&mut self, place: usize) -> (usize, i64) {
        for (index, (at, made)) in self.made.iter().enumerate() {
            if let CallProgress::Rounds(rounds) = made
                && *at == place
            {
                return (index, *rounds);
            }
        }
        self.made.push((place, CallProgress::Rounds(0)));
        (self.made.len() - 1, 0)
    }
}

impl EvalContext {
    /// Suspends the evaluation at `call` until `wait` completes, and uses the future's output as the call's
    /// value. The caller must propagate the returned error.
    pub(crate) fn wait(
        &self,
        call: usize,
        wait: impl Future<Output = Result<Option<Datum>>> + Send + 'static,
    ) -> Error {
        let mut state = self.waits.state.lock();
        if !state.resumable {
            return nobody_waits();
        }
        state.wait = Some((call, Box::pin(wait)));
        // This error only aborts the evaluation. `waiting` discards it.
        Error::query_interrupted()
    }

    /// Runs `eval` `count` times on behalf of `call`, yielding to other tasks after each time slice.
    pub(crate) fn repeat(&self, call: usize, count: i64, eval: impl Fn() -> Result<Datum>) -> Result<()> {
        let state = &self.waits.state;
        if !state.lock().resumable {
            return Err(nobody_waits());
        }
        let (index, done) = state.lock().rounds(call);
        let began = Instant::now();
        for round in done..count {
            let evaluated = eval();
            let mut state = state.lock();
            if let Err(e) = evaluated {
                state.made[index].1 = CallProgress::Rounds(round);
                return Err(e);
            }
            // Drop the recorded results, so that the next iteration makes its calls again.
            state.made.truncate(index + 1);
            if round % ROUNDS_PER_LOOK == 0 && began.elapsed() >= TURN {
                state.made[index].1 = CallProgress::Rounds(round + 1);
                drop(state);
                self.check_cancelled()?;
                return Err(self.wait(call, async {
                    tokio::task::yield_now().await;
                    Ok(None)
                }));
            }
        }
        Ok(())
    }
}

fn nobody_waits() -> Error {
    Error::not_supported_yet("blocking functions such as SLEEP(), GET_LOCK() and BENCHMARK() in this context")
}
