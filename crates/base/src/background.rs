//! Threads whose work may wait, and how they let others run.
//!
//! A lower priority alone is felt late: Linux lets a thread that runs finish its time slice, milliseconds, before one of
//! a higher priority that woke up meanwhile has its turn, and a commit wakes up a thread several times. So what works
//! long without a pause offers the processor several thousand times a second, and sleeps for a moment while statements come.
//! Where these threads run meanwhile, and in which of the scheduler's classes, is up to the steward.

mod runtime;
#[cfg(target_os = "linux")]
mod steward;
#[cfg(target_os = "linux")]
mod thread;

/// Other systems place threads by themselves.
#[cfg(not(target_os = "linux"))]
mod steward {
    pub fn start_steward() {}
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
pub use runtime::Background;
pub use steward::{leaves_a_processor, start_steward};

/// How long a thread works before it lets others run.
const TURN: Duration = Duration::from_micros(200);
/// When statements came in the meantime, it then sleeps so long: where no processor is ever idle, a thread that wakes up is
/// queued on one of them, often behind another statement while the other processor has only work that may wait. One that
/// is idle takes it at once. Longer does no better.
const REST: Duration = Duration::from_micros(100);
/// So much longer than it works a thread lets others run, in the long run. Without a bound it would never get on: where
/// others always want to, a thread that yields gives up a whole time slice, of which it had used little.
const PATIENCE: i64 = 4;
/// The same for the engine's threads: in the end commits wait for what they do.
const ENGINE_PATIENCE: i64 = 1;
/// What it may have saved up, and what it may owe.
const MAX_PATIENCE_MICROS: i64 = 100_000;
const MAX_OWED_MICROS: i64 = 1_000_000;
/// A longer turn was rather a wait for something else.
const MAX_TURN: Duration = Duration::from_millis(10);

/// Of a turn that waited long, so much counts where work is held back; and so long it is held at once: to be told to stop.
const MAX_HELD_TURN: Duration = Duration::from_millis(100);
const MAX_HELD: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
struct Turn {
    since: Instant,
    /// Gained with each microsecond of work.
    patience: i64,
    patience_micros: i64,
    /// When it began.
    statements: u64,
}

/// Statements that came so far.
static STATEMENTS: AtomicU64 = AtomicU64::new(0);

/// What background threads may have of the time, in thousandths.
static SHARE: AtomicU32 = AtomicU32::new(ALL);

/// One that can be held back has had a turn.
static HAS_WORKED: AtomicBool = AtomicBool::new(false);

/// Whether one has, since the last call, which only one may make.
pub fn has_worked() -> bool {
    HAS_WORKED.swap(false, Ordering::Relaxed)
}

/// From now on background threads rest so long after each turn that they have this share of the time, in thousandths. Those of the
/// engine do not: commits wait for them.
pub fn hold_to(share: u32) {
    SHARE.store(share.clamp(1, ALL), Ordering::Relaxed);
}

/// A statement has come: background threads leave it room.
pub fn note_statement() {
    STATEMENTS.fetch_add(1, Ordering::Relaxed);
}

/// How many have come so far.
pub fn statements() -> u64 {
    STATEMENTS.load(Ordering::Relaxed)
}

/// A priority for threads; on systems where threads have none of their own, that of the process.
#[derive(Debug, Clone, Copy)]
pub struct Priority(Option<i32>);

impl Priority {
    /// The caller's, lower by `niceness`.
    pub fn lower(niceness: i32) -> Priority {
        let of_threads = cfg!(target_os = "linux");
        let ours = of_threads.then(|| rustix::process::getpriority_process(None).ok());
        Priority(ours.flatten().map(|ours| (ours + niceness).min(19)))
    }

    /// From now on this thread has it, and those that it starts.
    pub fn take(self) {
        if let Some(priority) = self.0
            && let Err(error) = rustix::process::setpriority_process(None, priority)
        {
            tracing::debug!(%error, "a thread works at the usual priority");
        }
    }
}

thread_local! {
    /// `None`: it is no background thread.
    static TURNS: Cell<Option<Turn>> = const { Cell::new(None) };
    /// Above 0: somebody waits for what this thread does.
    static URGENT: Cell<u32> = const { Cell::new(0) };
}

/// As long as it lives, its thread is not held back: it has something that others want.
#[must_use]
pub struct Urgent(());

pub fn urgent() -> Urgent {
    URGENT.set(URGENT.get() + 1);
    Urgent(())
}

impl Drop for Urgent {
    fn drop(&mut self) {
        URGENT.set(URGENT.get().saturating_sub(1));
    }
}

/// From now on this is a background thread. What it starts is not, by itself.
pub fn enter() {
    TURNS.set(Some(Turn::begin(PATIENCE)));
    steward::enrol();
}

/// From now on this, a thread of the engine, is one.
pub fn enter_engine() {
    if !entered() {
        TURNS.set(Some(Turn::begin(ENGINE_PATIENCE)));
    }
}

impl Turn {
    fn begin(patience: i64) -> Self {
        Turn {
            since: Instant::now(),
            patience,
            patience_micros: 0,
            statements: statements(),
        }
    }
}

/// Whether this is a background thread that is held to a share of the time. What others would do for it while it rests is not, so it
/// had better wait for that.
pub fn is_held() -> bool {
    entered() && SHARE.load(Ordering::Relaxed) < ALL
}

/// Whether this is a background thread.
pub fn entered() -> bool {
    TURNS.get().is_some()
}

/// On a background thread whose turn has lasted long enough, lets others run. To be called after some ten microseconds of
/// work; costs about as much as reading the clock, and nothing on other threads.
#[inline]
pub fn let_others_run() {
    if let Some(turn) = TURNS.get() {
        let worked = turn.since.elapsed();
        if worked >= TURN {
            end_turn(turn, worked);
        }
    }
}

/// `let_others_run` for each 64th of many small pieces of work: rows encoded, entries walked, merged or written.
#[inline]
pub fn at(piece: usize) {
    if piece.is_multiple_of(64) {
        let_others_run();
    }
}

/// This thread has waited for another background thread, or for something to do: that was no work, and a turn begins now. Otherwise
/// two that are held back and hand each other work rest for each other's rests, and longer each time.
pub fn has_waited() {
    if let Some(turn) = TURNS.get() {
        TURNS.set(Some(Turn {
            since: Instant::now(),
            ..turn
        }));
    }
}

/// After a turn, for work that has this share of the time. Beside statements it rests no less than work that is not held.
fn held_for(worked: Duration, share: u32, is_in_the_way: bool) -> Duration {
    let least = if is_in_the_way { REST } else { Duration::ZERO };
    (worked.min(MAX_HELD_TURN) * (ALL - share) / share).clamp(least, MAX_HELD)
}

#[cold]
fn end_turn(turn: Turn, worked: Duration) {
    let share = SHARE.load(Ordering::Relaxed);
    let may_be_held = turn.patience == PATIENCE && URGENT.get() == 0;
    if may_be_held {
        HAS_WORKED.store(true, Ordering::Relaxed);
    }
    // For the scheduler a processor with only the idle class on it is idle: no rest is needed to make it so.
    let is_of_idle_class = turn.patience == PATIENCE && steward::at_work();
    let is_in_the_way = statements() != turn.statements && !is_of_idle_class;
    if may_be_held && share < ALL {
        std::thread::sleep(held_for(worked, share, is_in_the_way));
        TURNS.set(Some(Turn {
            since: Instant::now(),
            statements: statements(),
            ..turn
        }));
        return;
    }
    let micros = |time: Duration| time.as_micros() as i64;
    let saved = turn.patience_micros + turn.patience * micros(worked.min(MAX_TURN));
    let mut patience_micros = saved.min(MAX_PATIENCE_MICROS);
    let mut since = Instant::now();
    if patience_micros > 0 {
        match is_in_the_way {
            true => std::thread::sleep(REST),
            false => std::thread::yield_now(),
        }
        let began = std::mem::replace(&mut since, Instant::now());
        patience_micros = (patience_micros - micros(since - began)).max(-MAX_OWED_MICROS);
    }
    TURNS.set(Some(Turn {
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
    fn only_threads_that_entered_take_turns() {
        let_others_run();
        assert!(!entered());
        std::thread::spawn(|| {
            enter();
            let began = TURNS.get().unwrap().since;
            let_others_run();
            assert_eq!(TURNS.get().unwrap().since, began, "its turn has just begun");
            std::thread::sleep(TURN);
            let_others_run();
            assert!(TURNS.get().unwrap().since > began);
            assert!(!std::thread::spawn(entered).join().unwrap());
        })
        .join()
        .unwrap();
    }

    #[test]
    fn a_wait_is_no_part_of_a_turn() {
        has_waited();
        assert!(!entered());
        enter();
        std::thread::sleep(TURN);
        let woke = Instant::now();
        has_waited();
        assert!(TURNS.take().unwrap().since >= woke);
    }

    #[test]
    fn a_turn_ends_in_a_rest_when_statements_came() {
        let rested = || {
            let began = Instant::now();
            let turn = Turn {
                patience_micros: MAX_PATIENCE_MICROS,
                ..Turn::begin(PATIENCE)
            };
            note_statement();
            end_turn(turn, TURN);
            TURNS.take();
            began.elapsed() >= REST
        };
        assert!((0..10).all(|_| rested()));
        // Without patience it goes on.
        let turn = Turn {
            patience_micros: -MAX_OWED_MICROS,
            ..Turn::begin(PATIENCE)
        };
        note_statement();
        end_turn(turn, TURN);
        let left = TURNS.take().unwrap().patience_micros;
        assert_eq!(left, -MAX_OWED_MICROS + PATIENCE * TURN.as_micros() as i64);
    }

    #[test]
    fn work_is_held_to_its_share_of_the_time() {
        let turn = Duration::from_micros(200);
        assert_eq!(held_for(turn, ALL, false), Duration::ZERO);
        assert_eq!(held_for(turn, 800, false), turn / 4);
        assert_eq!(held_for(turn, 800, true), REST, "as at the full share");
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
    fn patience_ends_and_comes_back_with_work() {
        let turn = |patience_micros| Turn {
            patience_micros,
            ..Turn::begin(PATIENCE)
        };
        let after = |before: i64, worked_ms: u64| {
            end_turn(turn(before), Duration::from_millis(worked_ms));
            TURNS.take().unwrap().patience_micros
        };
        // Without patience it does not yield, so that exactly what it worked is added.
        assert_eq!(after(-MAX_OWED_MICROS, 2), -MAX_OWED_MICROS + PATIENCE * 2000);
        assert_eq!(
            after(-MAX_OWED_MICROS, 60_000),
            -MAX_OWED_MICROS + PATIENCE * 10_000,
            "a long wait is no work"
        );
        assert!(after(MAX_PATIENCE_MICROS, 10) <= MAX_PATIENCE_MICROS);
    }
}
