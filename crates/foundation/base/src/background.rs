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
    pub fn leaves_one_cpu_free(_per_second: f64) -> bool {
        false
    }
    pub(super) fn register_thread() {}
    pub(super) fn record_activity() -> bool {
        false
    }
}

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::pacing::FULL_SHARE;
pub use runtime::BackgroundRuntime;
pub use watchdog::{leaves_one_cpu_free, start_watchdog};

/// The time slice: how long a background thread works before it yields.
const TIME_SLICE: Duration = Duration::from_micros(200);
/// How long a background thread sleeps after a time slice during which statements arrived. If no CPU is ever
/// idle, a thread that wakes up is often queued behind another statement, even though a different CPU runs
/// only background work. Sleeping makes that CPU idle, so it picks up the thread immediately. A longer sleep
/// brings no further benefit.
const YIELD_SLEEP: Duration = Duration::from_micros(100);
/// The maximum long-run ratio of time spent yielding to time spent working. Without this bound a background
/// thread would make no progress on a busy machine, because each yield forfeits a mostly unused OS time
/// slice.
const MAX_YIELD_RATIO: i64 = 4;
/// The maximum ratio of yielding to working for storage engine threads. It is lower because commits
/// eventually wait for their work.
const ENGINE_MAX_YIELD_RATIO: i64 = 1;
/// The maximum credit and the maximum debt, in microseconds, of a background thread's yield budget. The
/// thread earns budget by working and spends it by yielding the CPU.
const MAX_YIELD_BUDGET_MICROS: i64 = 100_000;
const MAX_YIELD_DEBT_MICROS: i64 = 1_000_000;
/// The maximum time for which one time slice earns a thread yield budget (time that it may spend yielding the
/// CPU). In a longer slice, the thread was probably blocked rather than working.
const MAX_CREDITED_SLICE: Duration = Duration::from_millis(10);

/// Throttling limits: the maximum part of a long time slice that counts as work, and the maximum length of
/// one sleep. The sleep is capped so that the thread notices cancellation promptly.
const MAX_THROTTLED_SLICE: Duration = Duration::from_millis(100);
const MAX_THROTTLE_SLEEP: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
struct TimeSlice {
    since: Instant,
    /// The microseconds that the thread may spend yielding the CPU for each microsecond of work.
    yield_ratio: i64,
    yield_budget_micros: i64,
    /// The number of statements that the process had received when this time slice began.
    statements: u64,
}

/// The number of statements that this process has received.
static STATEMENTS: AtomicU64 = AtomicU64::new(0);

/// The share of time that background threads may spend working, in thousandths.
static TIME_SHARE: AtomicU32 = AtomicU32::new(FULL_SHARE);

/// Set when a thread that is subject to throttling completes a time slice.
static HAS_WORKED: AtomicBool = AtomicBool::new(false);

/// Returns whether a thread that is subject to throttling has worked since the previous call. The call resets
/// the flag, so there must be only one caller.
pub fn has_worked() -> bool {
    HAS_WORKED.swap(false, Ordering::Relaxed)
}

/// Throttles background threads to `share` thousandths of the time, by making them sleep after each time
/// slice. Storage engine threads are exempt because commits wait for them.
pub fn throttle_to(share: u32) {
    TIME_SHARE.store(share.clamp(1, FULL_SHARE), Ordering::Relaxed);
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
        let is_per_thread = cfg!(target_os = "linux");
        let current = is_per_thread.then(|| rustix::process::getpriority_process(None).ok());
        Priority(current.flatten().map(|current| (current + niceness).min(19)))
    }

    /// Applies this priority to the calling thread. Threads that it spawns later inherit the priority.
    pub fn apply(self) {
        if let Some(priority) = self.0
            && let Err(error) = rustix::process::setpriority_process(None, priority)
        {
            tracing::debug!(%error, "cannot lower a background thread's priority; it runs at normal priority");
        }
    }
}

thread_local! {
    /// The current time slice, or `None` if this is not a background thread.
    static CURRENT_SLICE: Cell<Option<TimeSlice>> = const { Cell::new(None) };
    /// The number of live `ThrottleExemption` guards on this thread. It is positive while another thread
    /// waits for this thread's work.
    static THROTTLE_EXEMPTIONS: Cell<u32> = const { Cell::new(0) };
}

/// A guard that exempts its thread from throttling, for use while the thread holds a resource that other
/// threads need.
#[must_use]
pub struct ThrottleExemption(());

pub fn exempt_from_throttling() -> ThrottleExemption {
    THROTTLE_EXEMPTIONS.set(THROTTLE_EXEMPTIONS.get() + 1);
    ThrottleExemption(())
}

impl Drop for ThrottleExemption {
    fn drop(&mut self) {
        THROTTLE_EXEMPTIONS.set(THROTTLE_EXEMPTIONS.get().saturating_sub(1));
    }
}

/// Marks the calling thread as a background thread. Threads that it spawns do not inherit the mark.
pub fn enter() {
    CURRENT_SLICE.set(Some(TimeSlice::begin(MAX_YIELD_RATIO)));
    watchdog::register_thread();
}

/// Marks the calling storage engine thread as a background thread. Engine threads yield less and are never
/// throttled.
pub fn enter_engine() {
    if !is_background_thread() {
        CURRENT_SLICE.set(Some(TimeSlice::begin(ENGINE_MAX_YIELD_RATIO)));
    }
}

impl TimeSlice {
    fn begin(yield_ratio: i64) -> Self {
        TimeSlice {
            since: Instant::now(),
            yield_ratio,
            yield_budget_micros: 0,
            statements: statements(),
        }
    }
}

/// Returns whether the calling thread is a background thread that is currently throttled. Work that it hands
/// to other threads would escape throttling while it sleeps, so a throttled thread should wait for such work
/// to finish.
pub fn is_throttled() -> bool {
    is_background_thread() && TIME_SHARE.load(Ordering::Relaxed) < FULL_SHARE
}

/// Returns whether the calling thread is a background thread.
pub fn is_background_thread() -> bool {
    CURRENT_SLICE.get().is_some()
}

/// Yields the CPU if the calling thread is a background thread whose time slice has expired. Call this
/// function every few tens of microseconds of work. It costs about one clock read on a background thread, and
/// nothing on other threads.
#[inline]
pub fn yield_if_due() {
    if let Some(slice) = CURRENT_SLICE.get() {
        let worked = slice.since.elapsed();
        if worked >= TIME_SLICE {
            end_time_slice(slice, worked);
        }
    }
}

/// Calls `yield_if_due` on every 64th iteration of a loop over small items, such as rows or index entries.
/// `iteration` is the iteration number.
#[inline]
pub fn yield_periodically(iteration: usize) {
    if iteration.is_multiple_of(64) {
        yield_if_due();
    }
}

/// Starts a new time slice after the thread was blocked, so that the wait does not count as work. Otherwise
/// two throttled threads that pass work to each other would count each other's sleeps as work, and sleep
/// longer each time.
pub fn restart_time_slice() {
    if let Some(slice) = CURRENT_SLICE.get() {
        CURRENT_SLICE.set(Some(TimeSlice {
            since: Instant::now(),
            ..slice
        }));
    }
}

/// Returns how long to sleep after working for `worked`, given a throttle of `share` thousandths. If
/// statements are arriving (`delays_statements`), the sleep is at least as long as that of an unthrottled
/// thread.
fn throttle_sleep(worked: Duration, share: u32, delays_statements: bool) -> Duration {
    let min_sleep = if delays_statements {
        YIELD_SLEEP
    } else {
        Duration::ZERO
    };
    (worked.min(MAX_THROTTLED_SLICE) * (FULL_SHARE - share) / share).clamp(min_sleep, MAX_THROTTLE_SLEEP)
}

#[cold]
fn end_time_slice(slice: TimeSlice, worked: Duration) {
    let share = TIME_SHARE.load(Ordering::Relaxed);
    let may_be_throttled = slice.yield_ratio == MAX_YIELD_RATIO && THROTTLE_EXEMPTIONS.get() == 0;
    if may_be_throttled {
        HAS_WORKED.store(true, Ordering::Relaxed);
    }
    // The scheduler treats a CPU that runs only `SCHED_IDLE` threads as idle, so such threads need not sleep
    // to free the CPU.
    let is_in_idle_class = slice.yield_ratio == MAX_YIELD_RATIO && watchdog::record_activity();
    let delays_statements = statements() != slice.statements && !is_in_idle_class;
    if may_be_throttled && share < FULL_SHARE {
        std::thread::sleep(throttle_sleep(worked, share, delays_statements));
        CURRENT_SLICE.set(Some(TimeSlice {
            since: Instant::now(),
            statements: statements(),
            ..slice
        }));
        return;
    }
    let micros = |time: Duration| time.as_micros() as i64;
    let budget_micros =
        slice.yield_budget_micros + slice.yield_ratio * micros(worked.min(MAX_CREDITED_SLICE));
    let mut yield_budget_micros = budget_micros.min(MAX_YIELD_BUDGET_MICROS);
    let mut since = Instant::now();
    if yield_budget_micros > 0 {
        match delays_statements {
            true => std::thread::sleep(YIELD_SLEEP),
            false => std::thread::yield_now(),
        }
        let began = std::mem::replace(&mut since, Instant::now());
        yield_budget_micros = (yield_budget_micros - micros(since - began)).max(-MAX_YIELD_DEBT_MICROS);
    }
    CURRENT_SLICE.set(Some(TimeSlice {
        since,
        yield_budget_micros,
        statements: statements(),
        ..slice
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_background_threads_have_time_slices() {
        yield_if_due();
        assert!(!is_background_thread());
        std::thread::spawn(|| {
            enter();
            let began = CURRENT_SLICE.get().unwrap().since;
            yield_if_due();
            let is_same_slice = CURRENT_SLICE.get().unwrap().since == began;
            assert!(
                is_same_slice || began.elapsed() >= TIME_SLICE,
                "the time slice ended early"
            );
            std::thread::sleep(TIME_SLICE);
            yield_if_due();
            assert!(CURRENT_SLICE.get().unwrap().since > began);
            assert!(!std::thread::spawn(is_background_thread).join().unwrap());
        })
        .join()
        .unwrap();
    }

    #[test]
    fn waiting_does_not_count_towards_a_time_slice() {
        restart_time_slice();
        assert!(!is_background_thread());
        enter();
        std::thread::sleep(TIME_SLICE);
        let woke = Instant::now();
        restart_time_slice();
        assert!(CURRENT_SLICE.take().unwrap().since >= woke);
    }

    #[test]
    fn a_time_slice_ends_with_a_sleep_if_statements_arrived() {
        let rested = || {
            let began = Instant::now();
            let turn = TimeSlice {
                yield_budget_micros: MAX_YIELD_BUDGET_MICROS,
                ..TimeSlice::begin(MAX_YIELD_RATIO)
            };
            note_statement();
            end_time_slice(turn, TIME_SLICE);
            CURRENT_SLICE.take();
            began.elapsed() >= YIELD_SLEEP
        };
        assert!((0..10).all(|_| rested()));
        // A thread that has used up its budget of time for yielding the CPU keeps working.
        let turn = TimeSlice {
            yield_budget_micros: -MAX_YIELD_DEBT_MICROS,
            ..TimeSlice::begin(MAX_YIELD_RATIO)
        };
        note_statement();
        end_time_slice(turn, TIME_SLICE);
        let left = CURRENT_SLICE.take().unwrap().yield_budget_micros;
        assert_eq!(
            left,
            -MAX_YIELD_DEBT_MICROS + MAX_YIELD_RATIO * TIME_SLICE.as_micros() as i64
        );
    }

    #[test]
    fn throttled_work_sleeps_according_to_its_share() {
        let turn = Duration::from_micros(200);
        assert_eq!(throttle_sleep(turn, FULL_SHARE, false), Duration::ZERO);
        assert_eq!(throttle_sleep(turn, 800, false), turn / 4);
        assert_eq!(
            throttle_sleep(turn, 800, true),
            YIELD_SLEEP,
            "as at the full share"
        );
        assert_eq!(throttle_sleep(turn, 250, true), 3 * turn);
        assert_eq!(
            throttle_sleep(Duration::from_secs(9), 10, false),
            MAX_THROTTLE_SLEEP,
            "it hears a cancel"
        );
        let outer = exempt_from_throttling();
        drop(exempt_from_throttling());
        assert_eq!(THROTTLE_EXEMPTIONS.get(), 1);
        drop(outer);
        assert_eq!(THROTTLE_EXEMPTIONS.get(), 0);
    }

    #[test]
    fn the_yield_budget_is_bounded_and_replenished_by_work() {
        let turn = |patience_micros| TimeSlice {
            yield_budget_micros: patience_micros,
            ..TimeSlice::begin(MAX_YIELD_RATIO)
        };
        let after = |before: i64, worked_ms: u64| {
            end_time_slice(turn(before), Duration::from_millis(worked_ms));
            CURRENT_SLICE.take().unwrap().yield_budget_micros
        };
        // A thread that has used up its budget of time for yielding does not yield, so the budget grows by
        // exactly the amount that its work earned.
        assert_eq!(
            after(-MAX_YIELD_DEBT_MICROS, 2),
            -MAX_YIELD_DEBT_MICROS + MAX_YIELD_RATIO * 2000
        );
        assert_eq!(
            after(-MAX_YIELD_DEBT_MICROS, 60_000),
            -MAX_YIELD_DEBT_MICROS + MAX_YIELD_RATIO * 10_000,
            "a long wait is no work"
        );
        assert!(after(MAX_YIELD_BUDGET_MICROS, 10) <= MAX_YIELD_BUDGET_MICROS);
    }
}
