//! Calls that wait (SLEEP, GET_LOCK) or take turns (BENCHMARK), in an evaluation that holds a thread and may do neither.
//!
//! Such a call ends the evaluation and leaves a [`Wait`]. Whoever evaluates ([`EvalContext::waiting`]) awaits it and evaluates
//! the same once more, where the call finds what the wait gave. Calls that give something else each time or have an effect give
//! what they gave before, so the evaluation comes the same way to the same place. A call is known by its place in the plan.
//! An evaluation that ends at a subquery which has not run yet begins again in the same way ([`EvalContext::waiting_after`]).

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ilmenite_error::{Error, Result};
use ilmenite_types::Datum;
use parking_lot::Mutex;

use crate::context::EvalContext;

/// What a call waits for: its value, or `None` when it only goes on afterwards.
pub(crate) type Wait = Pin<Box<dyn Future<Output = Result<Option<Datum>>> + Send>>;

/// The calls of the row at work that were made before a wait. One for each statement.
#[derive(Default)]
pub struct Waits {
    /// Whether there is anything to look for: most statements never wait.
    any: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Somebody is there who waits, and evaluates again.
    resumable: bool,
    made: Vec<(usize, Made)>,
    wait: Option<(usize, Wait)>,
}

/// The calls that an evaluation has made, while others evaluate.
#[derive(Default)]
pub struct Calls(Vec<(usize, Made)>);

enum Made {
    Value(Datum),
    /// So many rounds of a BENCHMARK.
    Rounds(i64),
}

/// So long a BENCHMARK computes before others have their turn.
const TURN: Duration = Duration::from_millis(2);
const ROUNDS_PER_LOOK: i64 = 16;

impl EvalContext {
    /// Evaluates what may wait, over one row. `eval` runs again after each wait and must do the same each time. What the calls
    /// gave is there for whoever evaluates them over this row afterwards.
    pub async fn waiting<T>(&self, eval: impl Fn() -> Result<T>) -> Result<T> {
        self.waiting_after(Calls::default(), eval).await
    }

    /// Those of the last evaluation, for [`EvalContext::waiting_after`].
    pub fn take_calls(&self) -> Calls {
        Calls(std::mem::take(&mut self.waits.state.lock().made))
    }

    /// [`EvalContext::waiting`] for what was begun before, and has made these calls.
    pub async fn waiting_after<T>(&self, calls: Calls, eval: impl Fn() -> Result<T>) -> Result<T> {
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
            // They come again.
            self.warnings.back_to(&warned);
            if let Some(value) = wait.await? {
                waits.state.lock().made.push((place, Made::Value(value)));
            }
        }
    }
}

impl Waits {
    /// A call that gives something else each time, or has an effect: made once for a row that waits.
    pub(crate) fn once(&self, call: usize, make: impl FnOnce() -> Result<Datum>) -> Result<Datum> {
        if !self.any.load(Ordering::Relaxed) {
            return make();
        }
        let known = self.state.lock().made.iter().find_map(|(at, made)| match made {
            Made::Value(value) if *at == call => Some(value.clone()),
            _ => None,
        });
        if let Some(value) = known {
            return Ok(value);
        }
        let value = make()?;
        let mut state = self.state.lock();
        if state.resumable {
            state.made.push((call, Made::Value(value.clone())));
        }
        Ok(value)
    }
}

impl State {
    /// Where the rounds of a BENCHMARK are counted, and how many there were.
    fn rounds(&mut self, place: usize) -> (usize, i64) {
        for (index, (at, made)) in self.made.iter().enumerate() {
            if let Made::Rounds(rounds) = made
                && *at == place
            {
                return (index, *rounds);
            }
        }
        self.made.push((place, Made::Rounds(0)));
        (self.made.len() - 1, 0)
    }
}

impl EvalContext {
    /// Ends the evaluation at a call until `wait` is over; what that gives is the call's value.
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
        // Seen by `waiting` only.
        Error::query_interrupted()
    }

    /// Evaluates something `count` times for a call, in turns.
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
                state.made[index].1 = Made::Rounds(round);
                return Err(e);
            }
            // The next round makes its calls anew.
            state.made.truncate(index + 1);
            if round % ROUNDS_PER_LOOK == 0 && began.elapsed() >= TURN {
                state.made[index].1 = Made::Rounds(round + 1);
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
    Error::not_supported_yet("SLEEP(), GET_LOCK() and BENCHMARK() here")
}
