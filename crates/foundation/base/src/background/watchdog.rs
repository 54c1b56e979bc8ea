//! Sets the CPU affinity and scheduling class of background threads, and guards them against starvation.
//!
//! Under heavy statement load, background threads are kept off one CPU and moved to the idle scheduling class
//! (`SCHED_IDLE`). The reserved CPU keeps the statements' data in its caches, and is not stalled by
//! uninterruptible work such as the first touch of a huge page. On the other CPUs, statements preempt
//! idle-class threads immediately.
//!
//! An idle-class thread gets almost no time on a CPU that is never idle, and it may hold a lock. A watchdog
//! thread in the normal class therefore monitors background threads, and moves them back to the normal class
//! for a while when they starve. A process that lacks the privilege to move threads back does not use the
//! idle class.

use std::cell::OnceCell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use super::statements;
use super::thread::{Thread, allowed_cpus};

/// The polling intervals of the watchdog that schedules background threads: `POLL_INTERVAL` while those
/// threads are working, and `IDLE_POLL_INTERVAL` while they are idle and the watchdog only measures the
/// statement rate.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum window for measuring the statement rate, and the lowest statement rate at which background
/// threads are kept off one CPU.
const RATE_WINDOW: Duration = Duration::from_millis(200);
const BUSY_STATEMENTS_PER_SECOND: f64 = 250.0;
/// The starvation threshold, as a fraction of one CPU. Background threads are starving if together they get
/// less than this while one of them is runnable.
const STARVATION_CPU_SHARE: f64 = 0.15;
/// The number of watchdog polls for which starved background threads are moved from the idle scheduling class
/// to the normal class. The number doubles, up to `MAX_BOOST_POLLS`, whenever they starve again within
/// `MIN_BOOST_POLLS` polls of returning to the idle class.
const MIN_BOOST_POLLS: u32 = 4;
const MAX_BOOST_POLLS: u32 = 256;

/// A handle for registering threads with the watchdog and waking it. The watchdog never blocks on the
/// channel, because that takes a lock that a starving thread may hold.
struct WatchdogHandle {
    registrations: Sender<Weak<Thread>>,
    thread: std::thread::Thread,
}

/// The handle of the watchdog that schedules background threads. It is `None` if the watchdog thread failed
/// to start, in which case their scheduling is left to the OS.
static WATCHDOG: OnceLock<Option<WatchdogHandle>> = OnceLock::new();
static HAS_WORKED: AtomicBool = AtomicBool::new(false);
static IS_WATCHDOG_IDLE: AtomicBool = AtomicBool::new(true);
static ARE_IN_IDLE_CLASS: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// This thread's registration. The watchdog holds a weak reference, so it forgets the thread when the
    /// thread exits.
    static REGISTRATION: OnceCell<Arc<Thread>> = const { OnceCell::new() };
}

/// Starts the watchdog thread, which manages the CPU affinity and scheduling class of background threads.
/// Call this function once, from a normal-priority thread, in a process that serves statements. Without the
/// watchdog, the scheduling of background threads is left to the OS.
pub fn start_watchdog() {
    WATCHDOG.get_or_init(|| {
        // Cache the CPU count before any thread's affinity is restricted.
        crate::cpu::count();
        let (registrations, new_threads) = mpsc::channel();
        let thread = std::thread::Builder::new().name("steward".into());
        match thread.spawn(move || StarvationWatchdog::new().run(&new_threads)) {
            Ok(started) => Some(WatchdogHandle {
                registrations,
                thread: started.thread().clone(),
            }),
            Err(error) => {
                tracing::warn!(%error, "cannot start the watchdog thread for background work; index builds may increase \
                     statement latency");
                None
            }
        }
    });
}

/// Wakes the watchdog. `Some` registers a new background thread. `None` reports that background work has
/// resumed after an idle period.
fn wake_watchdog(new_thread: Option<Weak<Thread>>) {
    if let Some(Some(handle)) = WATCHDOG.get() {
        if let Some(thread) = new_thread {
            // Sending fails only if the watchdog has exited. The thread's scheduling is then left to the OS.
            let _ = handle.registrations.send(thread);
        }
        handle.thread.unpark();
    }
}

/// Returns whether background threads leave one CPU free at a rate of `per_second` statements per second.
/// This has no effect on a single-CPU machine.
pub fn leaves_one_cpu_free(per_second: f64) -> bool {
    per_second >= BUSY_STATEMENTS_PER_SECOND
}

/// Registers the calling thread with the watchdog, which then manages its CPU affinity and scheduling class.
pub(super) fn register_thread() {
    REGISTRATION.with(|registration| {
        let thread = registration.get_or_init(|| Arc::new(Thread::current()));
        if Arc::weak_count(thread) == 0 {
            wake_watchdog(Some(Arc::downgrade(thread)));
        }
    });
}

/// Records that a background thread has completed a time slice. Returns whether background threads are
/// currently in the idle scheduling class.
pub(super) fn record_activity() -> bool {
    HAS_WORKED.store(true, Ordering::Relaxed);
    if IS_WATCHDOG_IDLE.swap(false, Ordering::Relaxed) {
        wake_watchdog(None);
    }
    ARE_IN_IDLE_CLASS.load(Ordering::Relaxed)
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct ThreadPlacement {
    leaves_one_cpu_free: bool,
    is_in_idle_class: bool,
}

struct WatchedThread {
    thread: Weak<Thread>,
    /// The CPU affinity and scheduling class last applied to the thread, or `None` if it still has those
    /// inherited from its parent.
    placement: Option<ThreadPlacement>,
    cpu_time: Duration,
    /// Whether the thread had run, or was runnable, when the watchdog last polled it.
    is_awake: bool,
}

impl WatchedThread {
    fn new(thread: Weak<Thread>) -> WatchedThread {
        WatchedThread {
            thread,
            placement: None,
            cpu_time: Duration::ZERO,
            is_awake: true,
        }
    }

    /// Returns the CPU time that the thread has used since the previous call.
    fn cpu_time_delta(&mut self) -> Duration {
        let now = self.thread.upgrade().and_then(|thread| thread.cpu_time());
        now.map_or(Duration::ZERO, |now| {
            now.saturating_sub(std::mem::replace(&mut self.cpu_time, now))
        })
    }
}

struct StarvationWatchdog {
    threads: Vec<WatchedThread>,
    may_use_idle_class: bool,
    starvation: StarvationTracker,
    /// The start of the current window for measuring the statement rate, and the statement count at that
    /// time.
    rate_window: (Instant, u64),
    is_busy: bool,
    last_poll: Instant,
    last_activity: Option<Instant>,
}

impl StarvationWatchdog {
    fn new() -> StarvationWatchdog {
        let may_use_idle_class = may_use_idle_class();
        if !may_use_idle_class {
            tracing::info!(
                "this process may not use the idle scheduling class, so index builds slow down statements \
                 more than necessary; allow it with `ulimit -e 20` or systemd's LimitNICE=+0"
            );
        }
        StarvationWatchdog {
            threads: Vec::new(),
            may_use_idle_class,
            starvation: StarvationTracker::default(),
            rate_window: (Instant::now(), statements()),
            is_busy: false,
            last_poll: Instant::now(),
            last_activity: None,
        }
    }

    fn run(mut self, new_threads: &Receiver<Weak<Thread>>) {
        // Keep the watchdog itself off the CPU that is reserved for statements. If that fails, the watchdog
        // merely delays a statement occasionally.
        let _ = allowed_cpus(true).and_then(|others| Thread::current().set_affinity(&others));
        let mut placement = ThreadPlacement::default();
        loop {
            self.threads
                .extend(new_threads.try_iter().map(WatchedThread::new));
            if self.last_activity.is_none() || self.last_poll.elapsed() >= POLL_INTERVAL {
                placement = self.poll(placement);
            }
            ARE_IN_IDLE_CLASS.store(placement.is_in_idle_class, Ordering::Relaxed);
            self.apply_placement(placement);
            let pause = if self.last_activity.is_some() {
                POLL_INTERVAL
            } else {
                IDLE_POLL_INTERVAL
            };
            std::thread::park_timeout(pause.saturating_sub(self.last_poll.elapsed()));
        }
    }

    /// Samples the statement rate and checks whether background threads are starving. Returns the CPU
    /// affinity and scheduling class that they should now have.
    fn poll(&mut self, current: ThreadPlacement) -> ThreadPlacement {
        let now = Instant::now();
        let elapsed = now - std::mem::replace(&mut self.last_poll, now);
        let (since, before) = self.rate_window;
        if now - since >= RATE_WINDOW {
            self.rate_window = (now, statements());
            self.is_busy =
                leaves_one_cpu_free((self.rate_window.1 - before) as f64 / (now - since).as_secs_f64());
        }
        if HAS_WORKED.swap(false, Ordering::Relaxed) {
            self.last_activity = Some(now);
        }
        self.last_activity = self
            .last_activity
            .filter(|worked| now - *worked < IDLE_POLL_INTERVAL);
        IS_WATCHDOG_IDLE.store(self.last_activity.is_none(), Ordering::Relaxed);
        let is_starving = current.is_in_idle_class && self.is_starving(elapsed);
        let allows_idle_class = self.starvation.poll(is_starving);
        // When background work stops, the watchdog polls too rarely to detect starvation, so no thread may
        // stay in the idle scheduling class.
        let should_yield = self.is_busy && self.last_activity.is_some();
        ThreadPlacement {
            leaves_one_cpu_free: should_yield,
            is_in_idle_class: should_yield && self.may_use_idle_class && allows_idle_class,
        }
    }

    /// Returns whether background threads are starving: a runnable thread got no CPU time since the last
    /// poll, or all threads together got too little while one is runnable.
    fn is_starving(&mut self, elapsed: Duration) -> bool {
        let cpu_deltas: Vec<Duration> = self
            .threads
            .iter_mut()
            .map(WatchedThread::cpu_time_delta)
            .collect();
        let is_below_threshold = cpu_deltas.iter().sum::<Duration>() < elapsed.mul_f64(STARVATION_CPU_SHARE);
        let mut is_starving = false;
        for (watched, cpu_delta) in self.threads.iter_mut().zip(cpu_deltas) {
            // Reading a thread's state from `/proc` is slow, so skip threads that have been asleep for a
            // while. They hold no lock.
            let is_suspect = is_below_threshold || (cpu_delta.is_zero() && watched.is_awake);
            let is_starved = is_suspect
                && watched
                    .thread
                    .upgrade()
                    .is_some_and(|thread| thread.is_runnable());
            watched.is_awake = is_starved || !cpu_delta.is_zero();
            is_starving |= is_starved;
        }
        is_starving
    }

    fn apply_placement(&mut self, placement: ThreadPlacement) {
        self.threads.retain(|watched| watched.thread.strong_count() > 0);
        for watched in &mut self.threads {
            let (Some(thread), true) = (watched.thread.upgrade(), watched.placement != Some(placement))
            else {
                continue;
            };
            watched.placement = Some(placement);
            let mut placed =
                allowed_cpus(placement.leaves_one_cpu_free).and_then(|set| thread.set_affinity(&set));
            if self.may_use_idle_class {
                placed = placed.and(thread.set_idle_class(placement.is_in_idle_class));
            }
            if let Err(error) = placed {
                tracing::debug!(%error, place = ?placement, "cannot set the CPU affinity or scheduling class of a background thread");
            }
        }
    }
}

/// Returns whether this process can move a thread into the idle scheduling class and back. The check uses a
/// throwaway thread, because the move back may fail. A process that was started in a class other than the
/// normal one stays in that class.
fn may_use_idle_class() -> bool {
    let (sender, receiver) = mpsc::channel();
    let (_exit_sender, exit_receiver) = mpsc::channel::<()>();
    let started = std::thread::Builder::new().spawn(move || {
        let _ = sender.send(Thread::current());
        let _ = exit_receiver.recv();
    });
    let can_switch_class = |thread: Thread| {
        thread.is_in_normal_class()
            && thread.cpu_time().is_some()
            && thread.set_idle_class(true).is_ok()
            && thread.set_idle_class(false).is_ok()
    };
    started.is_ok() && receiver.recv().is_ok_and(can_switch_class)
}

/// Tracks starvation across polls, and decides when background threads may use the idle scheduling class.
#[derive(Debug, Default)]
struct StarvationTracker {
    was_starving: bool,
    /// The number of watchdog polls until starved threads return from the normal scheduling class to the idle
    /// class. `boost_polls` is the full length of their stay in the normal class, and `polls_since_boost`
    /// counts the polls since that stay ended.
    boost_polls_left: u32,
    boost_polls: u32,
    polls_since_boost: u32,
}

impl StarvationTracker {
    /// Records one poll and returns whether threads may use the idle class. Starvation counts only if two
    /// consecutive polls see it, because a single poll may catch a thread that has just woken up.
    fn poll(&mut self, is_starving: bool) -> bool {
        if std::mem::replace(&mut self.was_starving, is_starving) && is_starving {
            self.boost_polls = match self.polls_since_boost <= MIN_BOOST_POLLS {
                true => (self.boost_polls * 2).clamp(MIN_BOOST_POLLS, MAX_BOOST_POLLS),
                false => MIN_BOOST_POLLS,
            };
            (self.boost_polls_left, self.polls_since_boost) = (self.boost_polls, 0);
        }
        if self.boost_polls_left > 0 {
            self.boost_polls_left -= 1;
            return false;
        }
        self.polls_since_boost = self.polls_since_boost.saturating_add(1);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates repeated starvation on a machine that is never idle. Returns the number of polls spent in
    /// the normal class after each starvation.
    fn respites(hunger: &mut StarvationTracker, times: usize) -> Vec<usize> {
        let respite = |_| {
            while hunger.poll(true) {}
            1 + std::iter::repeat_with(|| hunger.poll(false))
                .take_while(|is_fed| !is_fed)
                .count()
        };
        (0..times).map(respite).collect()
    }

    #[test]
    fn repeated_starvation_extends_the_time_in_the_normal_class() {
        let mut hunger = StarvationTracker::default();
        assert!((0..20).all(|look| hunger.poll(look % 2 == 0)), "once is chance");
        assert_eq!(respites(&mut hunger, 8), [4, 8, 16, 32, 64, 128, 256, 256]);
        assert!((0..10).all(|_| hunger.poll(false)));
        assert_eq!(respites(&mut hunger, 1), [4], "a burst costs little");
    }

    #[test]
    fn background_threads_leave_one_cpu_free_only_under_heavy_load() {
        std::thread::spawn(|| {
            let (mut watchdog, thread) = (StarvationWatchdog::new(), Arc::new(Thread::current()));
            watchdog.threads.push(WatchedThread::new(Arc::downgrade(&thread)));
            let mut after = |statements: u32, ago: Duration| {
                watchdog.rate_window = (Instant::now() - ago, super::statements());
                (0..statements).for_each(|_| crate::background::note_statement());
                watchdog.last_activity = Some(Instant::now());
                let place = watchdog.poll(ThreadPlacement::default());
                watchdog.apply_placement(place);
                let processors = rustix::thread::sched_getaffinity(None).unwrap();
                (processors, thread.is_in_normal_class())
            };
            let (all, fewer) = (allowed_cpus(false).unwrap(), allowed_cpus(true).unwrap());
            let is_usual = thread.is_in_normal_class();
            let (may, beside) = (may_use_idle_class(), after(100_000, RATE_WINDOW));
            assert_eq!(after(1, 5 * IDLE_POLL_INTERVAL), (all, is_usual));
            assert_eq!(beside, (fewer, is_usual && !may));
        })
        .join()
        .unwrap();
    }

    #[test]
    fn a_starving_thread_returns_to_the_normal_class() {
        let all = allowed_cpus(false).unwrap();
        let (ends, (tell, told)) = (AtomicBool::new(false), mpsc::channel());
        let spin = || {
            Thread::current().set_affinity(&all).unwrap();
            while !ends.load(Ordering::Relaxed) {
                std::hint::spin_loop();
            }
        };
        let is_taken_back = std::thread::scope(|scope| {
            for _ in 0..2 * all.count() {
                scope.spawn(spin);
            }
            scope.spawn(|| {
                tell.send(Thread::current()).unwrap();
                spin();
            });
            let (mut watchdog, thread) = (StarvationWatchdog::new(), Arc::new(told.recv().unwrap()));
            watchdog.threads.push(WatchedThread::new(Arc::downgrade(&thread)));
            // Entering the idle class needs no privilege, so the decision to leave it is tested for any user.
            watchdog.may_use_idle_class = true;
            let mut place = ThreadPlacement::default();
            let is_taken_back = (0..200).any(|_| {
                (watchdog.rate_window.0, watchdog.last_activity) = (Instant::now(), Some(Instant::now()));
                watchdog.is_busy = true;
                place = watchdog.poll(place);
                watchdog.apply_placement(place);
                std::thread::sleep(POLL_INTERVAL);
                !place.is_in_idle_class
            });
            ends.store(true, Ordering::Relaxed);
            is_taken_back
        });
        assert!(is_taken_back);
    }
}
