//! Runs low-priority work on background threads that yield the CPU to SQL statements.
//!
//! A lower priority alone does not protect latency. Linux lets a running thread finish its time slice, which
//! lasts milliseconds, before it schedules a higher-priority thread that has just woken up, and one commit
//! involves several such wakeups. CPU-bound background work therefore yields several thousand times per
//! second, and sleeps briefly while statements are arriving. The `watchdog` sets the CPU affinity
//! and scheduling class of background threads.

mod runtime;
#[cfg(target_os = "linux")]
mod thread;
#[cfg(target_os = "linux")]
mod watchdog;

/// A no-op watchdog for systems other than Linux, where thread placement is left to the OS.
#[cfg(not(target_os = "linux"))]
mod watchdog {
    pub fn start_watchdog() {}
    pub fn leaves_a_processor(_per_second: f64) -> bool {
        false
    }
    pub(super) fn enrol() {}
    pub(super) fn at_work() -> bool {
        false
    }
}

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::pacing::ALL;
pub use runtime::{BackgroundRuntime, IDLE_THREAD_TIME};
pub use watchdog::{leaves_a_processor, start_watchdog};

/// The time slice: how long a background thread works before it yields.
const TURN: Duration = Duration::from_micros(200);
/// How long a background thread sleeps after a time slice during which statements arrived. If no CPU is ever
/// idle, a thread that wakes up is often queued behind another statement, even though a different CPU runs
/// only background work. Sleeping makes that CPU idle, so it picks up the thread immediately. A longer sleep
/// brings no further benefit.
const YIELD_SLEEP: Duration = Duration::from_micros(100);
/// The maximum long-run ratio of time spent yielding to time spent working. Without this bound a background
/// thread would make no progress on a busy machine, because each yield forfeits a mostly unused OS time
/// slice.
const PATIENCE: i64 = 4;
/// The maximum ratio of yielding to working for storage engine threads. It is lower because commits
/// eventually wait for their work.
const ENGINE_PATIENCE: i64 = 1;
/// The maximum credit and the maximum debt, in microseconds, of a background thread's yield budget. The
/// thread earns budget by working and spends it by yielding the CPU.
const MAX_YIELD_BUDGET_MICROS: i64 = 100_000;
const MAX_OWED_MICROS: i64 = 1_000_000;
/// The maximum time for which one time slice earns a thread yield budget (time that it may spend yielding the
/// CPU). In a longer slice, the thread was probably blocked rather than working.
const MAX_TURN: Duration = Duration::from_millis(10);

/// Throttling limits: the maximum part of a long time slice that counts as work, and the maximum length of
/// one sleep. The sleep is capped so that the thread notices cancellation promptly.
const MAX_HELD_TURN: Duration = Duration::from_millis(100);
const MAX_HELD: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
struct TimeSlice {
    since: Instant,
    /// The microseconds that the thread may spend yielding the CPU for each microsecond of work.
    patience: i64,
    patience_micros: i64,
    /// The number of statements that the process had received when this time slice began.
    statements: u64,
}

/// The number of statements that this process has received.
static STATEMENTS: AtomicU64 = AtomicU64::new(0);

/// The share of time that background threads may spend working, in thousandths.
static SHARE: AtomicU32 = AtomicU32::new(ALL);

/// Set when a thread that is subject to throttling completes a time slice.
static HAS_WORKED: AtomicBool = AtomicBool::new(false);

/// Returns whether a thread that is subject to throttling has worked since the previous call. The call resets
/// the flag, so there must be only one caller.
pub fn has_worked() -> bool {
    HAS_WORKED.swap(false, Ordering::Relaxed)
}

/// Throttles background threads to `share` thousandths of the time, by making them sleep after each time
/// slice. Storage engine threads are exempt because commits wait for them.
pub fn hold_to(share: u32) {
    SHARE.store(share.clamp(1, ALL), Ordering::Relaxed);
}

/// Records the arrival of a statement, so that background threads yield to it.
pub fn note_statement() {
    STATEMENTS.fetch_add(1, Ordering::Relaxed);
}

/// Returns the number of statements that this process has received.
pub fn statements() -> u64 {
    STATEMENTS.load(Ordering::Relaxed)
}

/// A thread's scheduling priority (nice value). On systems without per-thread priorities, threads keep the
/// process's priority.
#[derive(Debug, Clone, Copy)]
pub struct Priority(Option<i32>);

impl Priority {
    /// Returns the calling thread's priority, lowered by `niceness`.
    pub fn lower(niceness: i32) -> Priority {
        let of_threads = cfg!(target_os = "linux");
        let ours = of_threads.then(|| rustix::process::getpriority_process(None).ok());
        Priority(ours.flatten().map(|ours| (ours + niceness).min(19)))
    }

    /// Applies this priority to the calling thread. Threads that it spawns later inherit the priority.
    pub fn take(self) {
        if let Some(priority) = self.0
            && let Err(error) = rustix::process::setpriority_process(None, priority)
        {
            tracing::debug!(%error, "cannot lower a background thread's priority; it runs at normal priority");
        }
    }
}

thread_local! {
    /// The current time slice, or `None` if this is not a background thread.
    static TURNS: Cell<Option<TimeSlice>> = const { Cell::new(None) };
    /// The number of live `ThrottleExemption` guards on this thread. It is positive while another thread
    /// waits for this thread's work.
    static URGENT: Cell<u32> = const { Cell::new(0) };
}

/// A guard that exempts its thread from throttling, for use while the thread holds a resource that other
/// threads need.
#[must_use]
pub struct ThrottleExemption(());

pub fn urgent() -> ThrottleExemption {
    URGENT.set(URGENT.get() + 1);
    ThrottleExemption(())
}

impl Drop for ThrottleExemption {
    fn drop(&mut self) {
        URGENT.set(URGENT.get().saturating_sub(1));
    }
}

/// Marks the calling thread as a background thread. Threads that it spawns do not inherit the mark.
pub fn enter() {
    TURNS.set(Some(TimeSlice::begin(PATIENCE)));
    watchdog::enrol();
}

/// Marks the calling storage engine thread as a background thread. Engine threads yield less and are never
/// throttled.
pub fn enter_engine() {
    if !entered() {
        TURNS.set(Some(TimeSlice::begin(ENGINE_PATIENCE)));
    }
}

impl TimeSlice {
    fn begin(patience: i64) -> Self {
        TimeSlice {
            since: Instant::now(),
            patience,
            patience_micros: 0,
            statements: statements(),
        }
    }
}

/// Returns whether the calling thread is a background thread that is currently throttled. Work that it hands
/// to other threads would escape throttling while it sleeps, so a throttled thread should wait for such work
/// to finish.
pub fn is_held() -> bool {
    entered() && SHARE.load(Ordering::Relaxed) < ALL
}

/// Returns whether the calling thread is a background thread.
pub fn entered() -> bool {
    TURNS.get().is_some()
}

/// Yields the CPU if the calling thread is a background thread whose time slice has expired. Call this
/// function every few tens of microseconds of work. It costs about one clock read on a background thread, and
/// nothing on other threads.
#[inline]
pub fn let_others_run() {
    if let Some(turn) = TURNS.get() {
        let worked = turn.since.elapsed();
        if worked >= TURN {
            end_turn(turn, worked);
        }
    }
}

/// Calls `let_others_run` on every 64th iteration of a loop over small items, such as rows or index entries.
/// `piece` is the iteration number.
#[inline]
pub fn at(piece: usize) {
    if piece.is_multiple_of(64) {
        let_others_run();
    }
}

/// Starts a new time slice after the thread was blocked, so that the wait does not count as work. Otherwise
/// two throttled threads that pass work to each other would count each other's sleeps as work, and sleep
/// longer each time.
pub fn has_waited() {
    if let Some(turn) = TURNS.get() {
        TURNS.set(Some(TimeSlice {
            since: Instant::now(),
            ..turn
        }));
    }
}

/// Returns how long to sleep after working for `worked`, given a throttle of `share` thousandths. If
/// statements are arriving (`is_blocker`), the sleep is at least as long as that of an unthrottled thread.
fn held_for(worked: Duration, share: u32, is_blocker: bool) -> Duration {
    let least = if is_blocker { YIELD_SLEEP } else { Duration::ZERO };
    (worked.min(MAX_HELD_TURN) * (ALL - share) / share).clamp(least, MAX_HELD)
}

#[cold]
fn end_turn(turn: TimeSlice, worked: Duration) {
    let share = SHARE.load(Ordering::Relaxed);
    let may_be_held = turn.patience == PATIENCE && URGENT.get() == 0;
    if may_be_held {
        HAS_WORKED.store(true, Ordering::Relaxed);
    }
    // The scheduler treats a CPU that runs only `SCHED_IDLE` threads as idle, so such threads need not sleep
    // to free the CPU.
    let is_of_idle_class = turn.patience == PATIENCE && watchdog::at_work();
    let is_blocker = statements() != turn.statements && !is_of_idle_class;
    if may_be_held && share < ALL {
        std::thread::sleep(held_for(worked, share, is_blocker));
        TURNS.set(Some(TimeSlice {
            since: Instant::now(),
            statements: statements(),
            ..turn
        }));
        return;
    }
    let micros = |time: Duration| time.as_micros() as i64;
    let saved = turn.patience_micros + turn.patience * micros(worked.min(MAX_TURN));
    let mut patience_micros = saved.min(MAX_YIELD_BUDGET_MICROS);
    let mut since = Instant::now();
    if patience_micros > 0 {
        match is_blocker {
            true => std::thread::sleep(YIELD_SLEEP),
            false => std::thread::yield_now(),
        }
        let began = std::mem::replace(&mut since, Instant::now());
        patience_micros = (patience_micros - micros(since - began)).max(-MAX_OWED_MICROS);
    }
    TURNS.set(Some(TimeSlice {
        since,
        patience_micros,
        statements: statements(),
        ..turn
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_background_threads_have_time_slices() {
        let_others_run();
        assert!(!entered());
        std::thread::spawn(|| {
            enter();
            let began = TURNS.get().unwrap().since;
            let_others_run();
            let is_same_slice = TURNS.get().unwrap().since == began;
            assert!(
                is_same_slice || began.elapsed() >= TURN,
                "the time slice ended early"
            );
            std::thread::sleep(TURN);
            let_others_run();
            assert!(TURNS.get().unwrap().since > began);
            assert!(!std::thread::spawn(entered).join().unwrap());
        })
        .join()
        .unwrap();
    }

    #[test]
    fn waiting_does_not_count_towards_a_time_slice() {
        has_waited();
        assert!(!entered());
        enter();
        std::thread::sleep(TURN);
        let woke = Instant::now();
        has_waited();
        assert!(TURNS.take().unwrap().since >= woke);
    }

    #[test]
    fn a_time_slice_ends_with_a_sleep_if_statements_arrived() {
        let rested = || {
            let began = Instant::now();
            let turn = TimeSlice {
                patience_micros: MAX_YIELD_BUDGET_MICROS,
                ..TimeSlice::begin(PATIENCE)
            };
            note_statement();
            end_turn(turn, TURN);
            TURNS.take();
            began.elapsed() >= YIELD_SLEEP
        };
        assert!((0..10).all(|_| rested()));
        // A thread that has used up its budget of time for yielding the CPU keeps working.
        let turn = TimeSlice {
            patience_micros: -MAX_OWED_MICROS,
            ..TimeSlice::begin(PATIENCE)
        };
        note_statement();
        end_turn(turn, TURN);
        let left = TURNS.take().unwrap().patience_micros;
        assert_eq!(left, -MAX_OWED_MICROS + PATIENCE * TURN.as_micros() as i64);
    }

    #[test]
    fn throttled_work_sleeps_according_to_its_share() {
        let turn = Duration::from_micros(200);
        assert_eq!(held_for(turn, ALL, false), Duration::ZERO);
        assert_eq!(held_for(turn, 800, false), turn / 4);
        assert_eq!(held_for(turn, 800, true), YIELD_SLEEP, "as at the full share");
        assert_eq!(held_for(turn, 250, true), 3 * turn);
        assert_eq!(
            held_for(Duration::from_secs(9), 10, false),
            MAX_HELD,
            "it hears a cancel"
        );
        let outer = urgent();
        drop(urgent());
        assert_eq!(URGENT.get(), 1);
        drop(outer);
        assert_eq!(URGENT.get(), 0);
    }

    #[test]
    fn the_yield_budget_is_bounded_and_replenished_by_work() {
        let turn = |patience_micros| TimeSlice {
            patience_micros,
            ..TimeSlice::begin(PATIENCE)
        };
        let after = |before: i64, worked_ms: u64| {
            end_turn(turn(before), Duration::from_millis(worked_ms));
            TURNS.take().unwrap().patience_micros
        };
        // A thread that has used up its budget of time for yielding does not yield, so the budget grows by
        // exactly the amount that its work earned.
        assert_eq!(after(-MAX_OWED_MICROS, 2), -MAX_OWED_MICROS + PATIENCE * 2000);
        assert_eq!(
            after(-MAX_OWED_MICROS, 60_000),
            -MAX_OWED_MICROS + PATIENCE * 10_000,
            "a long wait is no work"
        );
        assert!(after(MAX_YIELD_BUDGET_MICROS, 10) <= MAX_YIELD_BUDGET_MICROS);
    }
}
