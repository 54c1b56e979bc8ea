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

/// The future that a blocking function call, such as `SLEEP`, waits for. Its output is the call's value, or
/// `None` if the call merely let other tasks run and must be resumed.
pub(crate) type PendingCall = Pin<Box<dyn Future<Output = Result<Option<Datum>>> + Send>>;

/// The state of a statement's blocking function calls, such as `SLEEP` and `GET_LOCK`. It includes the
/// results of the calls already made for the current row, which are replayed when evaluation restarts after a
/// wait.
#[derive(Default)]
pub struct BlockingCalls {
    /// Whether the statement has evaluated any expression that may block. Most statements never do, and this
    /// flag lets them avoid locking the `state` mutex.
    any: AtomicBool,
    state: Mutex<BlockingCallState>,
}

#[derive(Default)]
struct BlockingCallState {
    /// Whether a function call is allowed to block. This is true under `EvalContext::waiting`, which can
    /// await the call's future and then evaluate the expression again.
    resumable: bool,
    made: Vec<(usize, CallProgress)>,
    wait: Option<(usize, PendingCall)>,
}

/// The results of the volatile and blocking function calls that a suspended evaluation has already made. They
/// are saved while other evaluations run, and replayed when the evaluation restarts.
#[derive(Default)]
pub struct RecordedCalls(Vec<(usize, CallProgress)>);

enum CallProgress {
    Value(Datum),
    /// The number of iterations that a `BENCHMARK` call has completed.
    Rounds(i64),
}

/// The time slice after which `BENCHMARK` yields to other tasks.
const TURN: Duration = Duration::from_millis(2);
const ROUNDS_PER_CHECK: i64 = 16;

impl EvalContext {
    /// Evaluates an expression that may block, for one row. `eval` runs again after each wait and must behave
    /// the same each time. The call results stay recorded, so later evaluations of the same calls for this
    /// row reuse them.
    pub async fn waiting<T>(&self, eval: impl Fn() -> Result<T>) -> Result<T> {
        self.waiting_after(RecordedCalls::default(), eval).await
    }

    /// Removes and returns the results of the volatile and blocking function calls made by the last
    /// evaluation, so that [`EvalContext::waiting_after`] can replay them.
    pub fn take_calls(&self) -> RecordedCalls {
        RecordedCalls(std::mem::take(&mut self.waits.state.lock().made))
    }

    /// Works like [`EvalContext::waiting`], but restarts an earlier, suspended evaluation. The function calls
    /// that it had already made return their recorded results from `calls`.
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
            // The expression is evaluated again after the wait and raises the same warnings, so discard the
            // warnings of this evaluation.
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
    pub fn once(&self, call: usize, make: impl FnOnce() -> Result<Datum>) -> Result<Datum> {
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
    pub fn wait(
        &self,
        call: usize,
        wait: impl Future<Output = Result<Option<Datum>>> + Send + 'static,
    ) -> Error {
        let mut state = self.waits.state.lock();
        if !state.resumable {
            return nobody_waits();
        }
        state.wait = Some((call, Box::pin(wait)));
        // The client never sees this error. It only unwinds the evaluation to `EvalContext::waiting`, which
        // discards it and awaits the future.
        Error::query_interrupted()
    }

    /// Runs `eval` `count` times on behalf of `call`, yielding to other tasks after each time slice.
    pub fn repeat(&self, call: usize, count: i64, eval: impl Fn() -> Result<Datum>) -> Result<()> {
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
            // Forget the function results recorded during this `BENCHMARK` iteration, so that the next
            // iteration calls the functions again instead of replaying the results.
            state.made.truncate(index + 1);
            if round % ROUNDS_PER_CHECK == 0 && began.elapsed() >= TURN {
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
