//! The timestamp oracle. It allocates unique, monotonic timestamps, even across restarts and when the system
//! clock moves backwards.
//!
//! While a commit batch is being written (a *flight*), its commit timestamps are allocated but not yet
//! visible. Read timestamps must then be lower than those commit timestamps, and start timestamps must also
//! be unique. Each flight therefore reserves a gap of unused timestamps below its commit timestamps, and
//! requests during the flight are served from the gap. As a result, a reader never waits for a commit, and a
//! commit never appears at or below a timestamp that is already used for reading.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use ilmenite_store::{Error, Result, Timestamp};

/// The number of timestamps reserved for transactions that begin while a commit batch is being written. One
/// millisecond has enough timestamps for 256 batches, which is more than can be written in that time, so
/// timestamps do not run ahead of the clock.
const GAP: u64 = 1024;
/// The distance by which the persisted timestamp bound is set ahead of the current time. No timestamp above
/// the bound is allocated.
const BOUND_AHEAD: Duration = Duration::from_millis(1000);
/// When the persisted upper bound on timestamps is less than this far ahead of the clock, the next commit
/// batch includes a new bound, which avoids a separate write.
const BOUND_LOW: Duration = Duration::from_millis(600);

/// A callback that persists the upper bound on allocated timestamps. It is called under the oracle's mutex,
/// at most about once per second. It returns `false` if the bound cannot be persisted now and reads should
/// continue anyway.
pub(crate) type PersistBound = Box<dyn Fn(Timestamp) -> Result<bool> + Send + Sync>;
pub(crate) type Clock = fn() -> u64;

pub(crate) struct Oracle {
    state: Mutex<State>,
    flight_ended: Notify,
    persist: PersistBound,
    clock: Clock,
}

struct State {
    /// The highest timestamp allocated so far.
    last: u64,
    /// The persisted upper bound on allocated timestamps. `last` never exceeds it.
    bound: u64,
    /// Whether persisting the current upper bound on timestamps failed. If so, the next commit batch persists
    /// a bound.
    is_owed: bool,
    flight: Option<InFlightBatch>,
    /// The highest clock reading in milliseconds, and the instant at which it was observed. While the system
    /// clock is earlier than this reading, time advances from this anchor.
    anchor_ms: u64,
    anchor: Instant,
}

struct InFlightBatch {
    /// The newest timestamp given to a reader while the batch is being written. Such timestamps come from a
    /// range that is reserved below the batch's commit timestamps.
    given: u64,
    end: u64,
}

/// The commit timestamps reserved for a batch: `first`, `first + 1`, and so on.
pub(crate) struct ReservedTimestamps {
    pub first: Timestamp,
    /// A new upper bound on allocated timestamps, which the batch must persist. Pass it to `end_commit_batch`
    /// once the batch is written.
    pub new_bound: Option<Timestamp>,
}

impl Oracle {
    /// Creates an oracle. `stored` is the last persisted upper bound on allocated timestamps, or zero for a
    /// new store.
    pub(crate) fn new(stored: Timestamp, clock: Clock, persist: PersistBound) -> Self {
        Oracle {
            state: Mutex::new(State {
                last: stored.0,
                bound: stored.0,
                is_owed: false,
                flight: None,
                anchor_ms: clock().max(stored.millis()),
                anchor: Instant::now(),
            }),
            flight_ended: Notify::new(),
            persist,
            clock,
        }
    }

    /// Blocks until the clock has reached the bound from which a crash made the oracle resume. Otherwise commits
    /// would get later times than they happened at, and a restore to a time would miss them. It does not wait for a
    /// clock that was set back further than the bound can be ahead.
    pub(crate) fn wait_for_clock(&self) {
        let ahead = Duration::from_millis(self.last().millis().saturating_sub((self.clock)()));
        if ahead <= BOUND_AHEAD {
            std::thread::sleep(ahead);
            // The wait must not count as time that has passed since the bound.
            self.state.lock().anchor = Instant::now();
        }
    }

    /// Returns a timestamp for reading, which need not be unique. See `Store::timestamp`.
    pub(crate) fn timestamp(&self) -> Result<Timestamp> {
        let mut state = self.state.lock();
        if let Some(flight) = &state.flight {
            debug_assert!(
                flight.given < flight.end,
                "who reads at a commit's timestamp misses it"
            );
            return Ok(Timestamp(flight.given));
        }
        self.advance(&mut state, 0)?;
        Ok(Timestamp(state.last))
    }

    /// Allocates a unique start timestamp. See `Store::begin_timestamp`.
    ///
    /// `register` runs before any later timestamp can be read, so that garbage collection cannot choose a later
    /// safe point without seeing the transaction.
    pub(crate) async fn begin(&self, register: impl FnOnce(Timestamp)) -> Result<Timestamp> {
        loop {
            let ended = self.flight_ended.notified();
            {
                let mut state = self.state.lock();
                match &mut state.flight {
                    None => {
                        self.advance(&mut state, 1)?;
                        register(Timestamp(state.last));
                        return Ok(Timestamp(state.last));
                    }
                    Some(flight) if flight.given + 1 < flight.end => {
                        flight.given += 1;
                        register(Timestamp(flight.given));
                        return Ok(Timestamp(flight.given));
                    }
                    Some(_) => {}
                }
            }
            ended.await;
        }
    }

    /// Allocates a timestamp for a piece, which is a set of writes that a large transaction stores before it
    /// commits.
    ///
    /// It allocates two timestamps and returns the first. `timestamp` can return the latest allocated
    /// timestamp again, and an unrelated ingest that used it would be mistaken for part of the piece.
    pub(crate) async fn piece_timestamp(&self) -> Result<Timestamp> {
        Ok(self.begin_many(2).await?.prev())
    }

    /// Allocates `count` consecutive unique timestamps within one millisecond, and returns the last of them.
    pub(crate) async fn begin_many(&self, count: u64) -> Result<Timestamp> {
        const MAX: u64 = 1 << Timestamp::LOGICAL_BITS;
        if count == 0 || count >= MAX {
            return Err(Error::TooLarge {
                what: "request for timestamps",
                size: count as usize,
                limit: MAX as usize - 1,
            });
        }
        let crosses = |last: u64| (last + 1) / MAX != (last + count) / MAX;
        loop {
            let ended = self.flight_ended.notified();
            {
                let mut state = self.state.lock();
                match &mut state.flight {
                    None => {
                        self.advance(&mut state, 0)?;
                        let skip = if crosses(state.last) {
                            MAX - 1 - state.last % MAX
                        } else {
                            0
                        };
                        self.advance_to(&mut state, 0, skip + count)?;
                        return Ok(Timestamp(state.last));
                    }
                    Some(flight) if flight.given + count < flight.end && !crosses(flight.given) => {
                        flight.given += count;
                        return Ok(Timestamp(flight.given));
                    }
                    Some(_) => {}
                }
            }
            ended.await;
        }
    }

    /// Reserves commit timestamps for a batch of `count` transactions. Only one batch can be in flight at a
    /// time, because there is only one writer.
    pub(crate) fn begin_commit_batch(&self, count: usize) -> Result<ReservedTimestamps> {
        let mut state = self.state.lock();
        self.advance(&mut state, GAP + count as u64)?;
        let max = state.last;
        let base = max - GAP - count as u64;
        debug_assert!(state.flight.is_none(), "one committer, one flight");
        state.flight = Some(InFlightBatch {
            given: base,
            end: base + GAP,
        });
        let low = state.is_owed || Timestamp(max).plus(BOUND_LOW).0 > state.bound;
        Ok(ReservedTimestamps {
            first: Timestamp(base + GAP + 1),
            new_bound: low.then(|| Timestamp(max).plus(BOUND_AHEAD)),
        })
    }

    /// Records that the commit batch in flight was applied or aborted, so that readers can get timestamps
    /// above it. `stored_bound` is the batch's `new_bound` if the batch persisted it.
    pub(crate) fn end_commit_batch(&self, stored_bound: Option<Timestamp>) {
        let mut state = self.state.lock();
        state.flight = None;
        if let Some(bound) = stored_bound {
            state.bound = state.bound.max(bound.0);
            state.is_owed = false;
        }
        drop(state);
        self.flight_ended.notify_waiters();
    }

    /// Advances the oracle to at least `ts`, a timestamp allocated by the primary store, so that timestamps
    /// stay monotonic after a failover.
    pub(crate) fn pass(&self, ts: Timestamp) -> Result<()> {
        self.advance_to(&mut self.state.lock(), ts.0, 0)
    }

    /// Returns the highest timestamp allocated so far.
    pub(crate) fn last(&self) -> Timestamp {
        Timestamp(self.state.lock().last)
    }

    /// Returns the store's current time in milliseconds, for measuring ages. It allocates no timestamp.
    pub(crate) fn now_millis(&self) -> u64 {
        let mut state = self.state.lock();
        self.physical(&mut state).max(Timestamp(state.last).millis())
    }

    /// Advances the last allocated timestamp to the current time and then by `count`. If the result would
    /// exceed the persisted upper bound on timestamps, a new bound is persisted.
    fn advance(&self, state: &mut State, count: u64) -> Result<()> {
        let now = Timestamp::from_millis(self.physical(state)).0;
        self.advance_to(state, now, count)
    }

    fn advance_to(&self, state: &mut State, now: u64, count: u64) -> Result<()> {
        let last = state.last.max(now) + count;
        if last > state.bound {
            let bound = Timestamp(last).plus(BOUND_AHEAD);
            state.is_owed = !(self.persist)(bound)?;
            state.bound = bound.0;
        }
        debug_assert!(
            state.last <= last && last <= state.bound,
            "a restart would hand out timestamps again"
        );
        state.last = last;
        Ok(())
    }

    /// Returns the time in milliseconds from a clock that never moves backwards.
    ///
    /// The system clock can be earlier than the highest reading if it was set back, or if a restart resumed
    /// from the persisted bound. Time then advances at three quarters of real speed until the system clock
    /// catches up, so leases that use store time still expire.
    fn physical(&self, state: &mut State) -> u64 {
        let wall = (self.clock)();
        let elapsed = state.anchor.elapsed().as_millis() as u64;
        let own = state.anchor_ms + elapsed / 4 * 3;
        if wall >= own {
            state.anchor_ms = wall;
            state.anchor = Instant::now();
            wall
        } else {
            own
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ilmenite_base::clock::wall_ms;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    fn oracle(stored: Timestamp, clock: Clock) -> (Oracle, Arc<AtomicU64>) {
        let bound = Arc::new(AtomicU64::new(stored.0));
        let seen = bound.clone();
        let persist = Box::new(move |ts: Timestamp| {
            seen.store(ts.0, Ordering::SeqCst);
            Ok(true)
        });
        (Oracle::new(stored, clock, persist), bound)
    }

    /// Guards against a scan missing commits that were in progress when its snapshot timestamp was allocated.
    #[tokio::test]
    async fn timestamps_allocated_during_a_commit_are_below_its_timestamp() {
        let (o, _) = oracle(Timestamp::ZERO, wall_ms);
        let before = o.begin(drop).await.unwrap();
        let flight = o.begin_commit_batch(3).unwrap();
        let read = o.timestamp().unwrap();
        let began = o.begin(drop).await.unwrap();
        assert!(before <= read && read < flight.first);
        assert!(
            read < began && began < flight.first,
            "begins are unique and below the flight"
        );
        assert_eq!(o.timestamp().unwrap(), began);
        o.end_commit_batch(None);
        assert!(o.timestamp().unwrap() >= Timestamp(flight.first.0 + 2));
    }

    #[tokio::test]
    async fn begin_waits_for_the_commit_when_the_timestamp_gap_is_exhausted() {
        let (o, _) = oracle(Timestamp::ZERO, wall_ms);
        let o = Arc::new(o);
        let flight = o.begin_commit_batch(1).unwrap();
        for _ in 0..GAP - 1 {
            assert!(o.begin(drop).await.unwrap() < flight.first);
        }
        let waiting = tokio::spawn({
            let o = o.clone();
            async move { o.begin(drop).await.unwrap() }
        });
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert!(!waiting.is_finished());
        o.end_commit_batch(None);
        assert!(waiting.await.unwrap() > flight.first);
    }

    #[tokio::test]
    async fn timestamps_resume_from_the_stored_bound_if_the_clock_moves_back() {
        let stored = Timestamp::from_millis(wall_ms() + 3_600_000);
        let (o, bound) = oracle(stored, wall_ms);
        let began = Instant::now();
        let first = o.begin(drop).await.unwrap();
        assert!(first > stored);
        assert!(
            bound.load(Ordering::SeqCst) >= first.0,
            "stored before it is handed out"
        );
        std::thread::sleep(Duration::from_millis(40));
        let later = o.begin(drop).await.unwrap();
        let moved = later.millis() - first.millis();
        let passed = began.elapsed().as_millis() as u64;
        assert!((20..=passed + 2).contains(&moved), "moved {moved} ms");
    }

    /// On a full disk, reads continue even though the timestamp bound cannot be persisted. The next
    /// successful write persists the bound.
    #[tokio::test]
    async fn unpersisted_timestamp_bound_is_stored_with_the_next_write() {
        let o = Oracle::new(Timestamp::ZERO, wall_ms, Box::new(|_| Ok(false)));
        let read = o.begin(drop).await.unwrap();
        for written in [false, true] {
            let flight = o.begin_commit_batch(1).unwrap();
            let bound = flight.new_bound.expect("a bound is owed");
            assert!(bound > flight.first && flight.first > read);
            o.end_commit_batch(written.then_some(bound));
        }
        assert!(o.begin_commit_batch(1).unwrap().new_bound.is_none());
    }

    #[tokio::test]
    async fn batched_timestamps_are_unique_and_within_one_millisecond() {
        let (o, _) = oracle(Timestamp::ZERO, wall_ms);
        let mut last = o.begin(drop).await.unwrap();
        for count in [1, 1000, 200_000, 262_143, 5] {
            let upto = o.begin_many(count).await.unwrap();
            assert!(upto.0 - (count - 1) > last.0, "{count}");
            assert_eq!((upto.0 - (count - 1)) >> 18, upto.0 >> 18, "{count}");
            last = upto;
        }
        assert!(o.begin_many(0).await.is_err() && o.begin_many(1 << 18).await.is_err());
        // While a commit batch is being written, timestamps come from the range reserved below its commit
        // timestamps, if enough of that range is left.
        let flight = o.begin_commit_batch(1).unwrap();
        assert!(o.begin_many(100).await.unwrap() < flight.first);
        let o = Arc::new(o);
        let waiting = tokio::spawn({
            let o = o.clone();
            async move { o.begin_many(2 * GAP).await.unwrap() }
        });
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert!(!waiting.is_finished());
        o.end_commit_batch(None);
        let upto = waiting.await.unwrap();
        assert!(upto.0 - (2 * GAP - 1) > flight.first.0);
    }
}
