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
use super::thread::{Thread, processors};

/// The polling intervals of the watchdog that schedules background threads: `POLL_INTERVAL` while those
/// threads are working, and `IDLE_POLL_INTERVAL` while they are idle and the watchdog only measures the
/// statement rate.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum window for measuring the statement rate, and the lowest statement rate at which background
/// threads are kept off one CPU.
const COUNTED: Duration = Duration::from_millis(200);
const MANY_PER_SECOND: f64 = 250.0;
/// The starvation threshold, as a fraction of one CPU. Background threads are starving if together they get
/// less than this while one of them is runnable.
const LEAST_SHARE: f64 = 0.15;
/// The number of watchdog polls for which starved background threads are moved from the idle scheduling class
/// to the normal class. The number doubles, up to `LONGEST_RESPITE`, whenever they starve again within
/// `FIRST_RESPITE` polls of returning to the idle class.
const FIRST_RESPITE: u32 = 4;
const LONGEST_RESPITE: u32 = 256;

/// A handle for registering threads with the watchdog and waking it. The watchdog never blocks on the
/// channel, because that takes a lock that a starving thread may hold.
struct WatchdogHandle {
    enrolled: Sender<Weak<Thread>>,
    watchdog: std::thread::Thread,
}

/// The handle of the watchdog that schedules background threads. It is `None` if the watchdog thread failed
/// to start, in which case their scheduling is left to the OS.
static DOOR: OnceLock<Option<WatchdogHandle>> = OnceLock::new();
static HAS_WORKED: AtomicBool = AtomicBool::new(false);
static IS_RESTING: AtomicBool = AtomicBool::new(true);
static ARE_OF_IDLE_CLASS: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// This thread's registration. The watchdog holds a weak reference, so it forgets the thread when the
    /// thread exits.
    static ENROLLED: OnceCell<Arc<Thread>> = const { OnceCell::new() };
}

/// Starts the watchdog thread, which manages the CPU affinity and scheduling class of background threads.
/// Call this function once, from a normal-priority thread, in a process that serves statements. Without the
/// watchdog, the scheduling of background threads is left to the OS.
pub fn start_watchdog() {
    DOOR.get_or_init(|| {
        // Cache the CPU count before any thread's affinity is restricted.
        crate::cpu::count();
        let (enrolled, heard) = mpsc::channel();
        let thread = std::thread::Builder::new().name("steward".into());
        match thread.spawn(move || StarvationWatchdog::new().run(&heard)) {
            Ok(started) => Some(WatchdogHandle {
                enrolled,
                watchdog: started.thread().clone(),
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
fn wake_watchdog(news: Option<Weak<Thread>>) {
    if let Some(Some(door)) = DOOR.get() {
        if let Some(thread) = news {
            // Sending fails only if the watchdog has exited. The thread's scheduling is then left to the OS.
            let _ = door.enrolled.send(thread);
        }
        door.watchdog.unpark();
    }
}

/// Returns whether background threads leave one CPU free at a rate of `per_second` statements per second.
/// This has no effect on a single-CPU machine.
pub fn leaves_a_processor(per_second: f64) -> bool {
    per_second >= MANY_PER_SECOND
}

/// Registers the calling thread with the watchdog, which then manages its CPU affinity and scheduling class.
pub(super) fn enrol() {
    ENROLLED.with(|enrolled| {
        let thread = enrolled.get_or_init(|| Arc::new(Thread::current()));
        if Arc::weak_count(thread) == 0 {
            wake_watchdog(Some(Arc::downgrade(thread)));
        }
    });
}

/// Records that a background thread has completed a time slice. Returns whether background threads are
/// currently in the idle scheduling class.
pub(super) fn at_work() -> bool {
    HAS_WORKED.store(true, Ordering::Relaxed);
    if IS_RESTING.swap(false, Ordering::Relaxed) {
        wake_watchdog(None);
    }
    ARE_OF_IDLE_CLASS.load(Ordering::Relaxed)
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct ThreadPlacement {
    leaves_a_processor: bool,
    is_of_idle_class: bool,
}

struct WatchedThread {
    thread: Weak<Thread>,
    /// The CPU affinity and scheduling class last applied to the thread, or `None` if it still has those
    /// inherited from its parent.
    place: Option<ThreadPlacement>,
    processor_time: Duration,
    /// Whether the thread had run, or was runnable, when the watchdog last polled it.
    is_awake: bool,
}

impl WatchedThread {
    fn new(thread: Weak<Thread>) -> WatchedThread {
        WatchedThread {
            thread,
            place: None,
            processor_time: Duration::ZERO,
            is_awake: true,
        }
    }

    /// Returns the CPU time that the thread has used since the previous call.
    fn gain(&mut self) -> Duration {
        let now = self.thread.upgrade().and_then(|thread| thread.processor_time());
        now.map_or(Duration::ZERO, |now| {
            now.saturating_sub(std::mem::replace(&mut self.processor_time, now))
        })
    }
}

struct StarvationWatchdog {
    wards: Vec<WatchedThread>,
    may_use_idle_class: bool,
    hunger: StarvationTracker,
    /// The start of the current window for measuring the statement rate, and the statement count at that
    /// time.
    counted: (Instant, u64),
    are_many: bool,
    looked: Instant,
    worked: Option<Instant>,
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
            wards: Vec::new(),
            may_use_idle_class,
            hunger: StarvationTracker::default(),
            counted: (Instant::now(), statements()),
            are_many: false,
            looked: Instant::now(),
            worked: None,
        }
    }

    fn run(mut self, heard: &Receiver<Weak<Thread>>) {
        // Keep the watchdog itself off the CPU that is reserved for statements. If that fails, the watchdog
        // merely delays a statement occasionally.
        let _ = processors(true).and_then(|others| Thread::current().run_on(&others));
        let mut place = ThreadPlacement::default();
        loop {
            self.wards.extend(heard.try_iter().map(WatchedThread::new));
            if self.worked.is_none() || self.looked.elapsed() >= POLL_INTERVAL {
                place = self.poll(place);
            }
            ARE_OF_IDLE_CLASS.store(place.is_of_idle_class, Ordering::Relaxed);
            self.put(place);
            let pause = if self.worked.is_some() {
                POLL_INTERVAL
            } else {
                IDLE_POLL_INTERVAL
            };
            std::thread::park_timeout(pause.saturating_sub(self.looked.elapsed()));
        }
    }

    /// Samples the statement rate and checks whether background threads are starving. Returns the CPU
    /// affinity and scheduling class that they should now have.
    fn poll(&mut self, so_far: ThreadPlacement) -> ThreadPlacement {
        let now = Instant::now();
        let passed = now - std::mem::replace(&mut self.looked, now);
        let (since, before) = self.counted;
        if now - since >= COUNTED {
            self.counted = (now, statements());
            self.are_many =
                leaves_a_processor((self.counted.1 - before) as f64 / (now - since).as_secs_f64());
        }
        if HAS_WORKED.swap(false, Ordering::Relaxed) {
            self.worked = Some(now);
        }
        self.worked = self.worked.filter(|worked| now - *worked < IDLE_POLL_INTERVAL);
        IS_RESTING.store(self.worked.is_none(), Ordering::Relaxed);
        let is_wanting = so_far.is_of_idle_class && self.is_wanting(passed);
        let are_fed = self.hunger.poll(is_wanting);
        // When background work stops, the watchdog polls too rarely to detect starvation, so no thread may
        // stay in the idle scheduling class.
        let step_aside = self.are_many && self.worked.is_some();
        ThreadPlacement {
            leaves_a_processor: step_aside,
            is_of_idle_class: step_aside && self.may_use_idle_class && are_fed,
        }
    }

    /// Returns whether background threads are starving: a runnable thread got no CPU time since the last
    /// poll, or all threads together got too little while one is runnable.
    fn is_wanting(&mut self, passed: Duration) -> bool {
        let gains: Vec<Duration> = self.wards.iter_mut().map(WatchedThread::gain).collect();
        let is_little = gains.iter().sum::<Duration>() < passed.mul_f64(LEAST_SHARE);
        let mut is_wanting = false;
        for (ward, gain) in self.wards.iter_mut().zip(gains) {
            // Reading a thread's state from `/proc` is slow, so skip threads that have been asleep for a
            // while. They hold no lock.
            let is_doubted = is_little || (gain.is_zero() && ward.is_awake);
            let wants = is_doubted && ward.thread.upgrade().is_some_and(|thread| thread.is_runnable());
            ward.is_awake = wants || !gain.is_zero();
            is_wanting |= wants;
        }
        is_wanting
    }

    fn put(&mut self, place: ThreadPlacement) {
        self.wards.retain(|ward| ward.thread.strong_count() > 0);
        for ward in &mut self.wards {
            let (Some(thread), true) = (ward.thread.upgrade(), ward.place != Some(place)) else {
                continue;
            };
            ward.place = Some(place);
            let mut placed = processors(place.leaves_a_processor).and_then(|set| thread.run_on(&set));
            if self.may_use_idle_class {
                placed = placed.and(thread.set_idle_class(place.is_of_idle_class));
            }
            if let Err(error) = placed {
                tracing::debug!(%error, ?place, "cannot set the CPU affinity or scheduling class of a background thread");
            }
        }
    }
}

/// Returns whether this process can move a thread into the idle scheduling class and back. The check uses a
/// throwaway thread, because the move back may fail. A process that was started in a class other than the
/// normal one stays in that class.
fn may_use_idle_class() -> bool {
    let (tell, told) = mpsc::channel();
    let (_end, ends) = mpsc::channel::<()>();
    let started = std::thread::Builder::new().spawn(move || {
        let _ = tell.send(Thread::current());
        let _ = ends.recv();
    });
    let tried = |thread: Thread| {
        thread.is_of_usual_class()
            && thread.processor_time().is_some()
            && thread.set_idle_class(true).is_ok()
            && thread.set_idle_class(false).is_ok()
    };
    started.is_ok() && told.recv().is_ok_and(tried)
}

/// Tracks starvation across polls, and decides when background threads may use the idle scheduling class.
#[derive(Debug, Default)]
struct StarvationTracker {
    was_wanting: bool,
    /// The number of watchdog polls until starved threads return from the normal scheduling class to the idle
    /// class. `respite` is the full length of their stay in the normal class, and `fed` counts the polls
    /// since that stay ended.
    respite_left: u32,
    respite: u32,
    fed: u32,
}

impl StarvationTracker {
    /// Records one poll and returns whether threads may use the idle class. Starvation counts only if two
    /// consecutive polls see it, because a single poll may catch a thread that has just woken up.
    fn poll(&mut self, is_wanting: bool) -> bool {
        if std::mem::replace(&mut self.was_wanting, is_wanting) && is_wanting {
            self.respite = match self.fed <= FIRST_RESPITE {
                true => (self.respite * 2).clamp(FIRST_RESPITE, LONGEST_RESPITE),
                false => FIRST_RESPITE,
            };
            (self.respite_left, self.fed) = (self.respite, 0);
        }
        if self.respite_left > 0 {
            self.respite_left -= 1;
            return false;
        }
        self.fed = self.fed.saturating_add(1);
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
            watchdog.wards.push(WatchedThread::new(Arc::downgrade(&thread)));
            let mut after = |statements: u32, ago: Duration| {
                watchdog.counted = (Instant::now() - ago, super::statements());
                (0..statements).for_each(|_| crate::background::note_statement());
                watchdog.worked = Some(Instant::now());
                let place = watchdog.poll(ThreadPlacement::default());
                watchdog.put(place);
                let processors = rustix::thread::sched_getaffinity(None).unwrap();
                (processors, thread.is_of_usual_class())
            };
            let (all, fewer) = (processors(false).unwrap(), processors(true).unwrap());
            let is_usual = thread.is_of_usual_class();
            let (may, beside) = (may_use_idle_class(), after(100_000, COUNTED));
            assert_eq!(after(1, 5 * IDLE_POLL_INTERVAL), (all, is_usual));
            assert_eq!(beside, (fewer, is_usual && !may));
        })
        .join()
        .unwrap();
    }

    #[test]
    fn a_starving_thread_returns_to_the_normal_class() {
        let all = processors(false).unwrap();
        let (ends, (tell, told)) = (AtomicBool::new(false), mpsc::channel());
        let spin = || {
            Thread::current().run_on(&all).unwrap();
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
            watchdog.wards.push(WatchedThread::new(Arc::downgrade(&thread)));
            // Entering the idle class needs no privilege, so the decision to leave it is tested for any user.
            watchdog.may_use_idle_class = true;
            let mut place = ThreadPlacement::default();
            let is_taken_back = (0..200).any(|_| {
                (watchdog.counted.0, watchdog.worked) = (Instant::now(), Some(Instant::now()));
                watchdog.are_many = true;
                place = watchdog.poll(place);
                watchdog.put(place);
                std::thread::sleep(POLL_INTERVAL);
                !place.is_of_idle_class
            });
            ends.store(true, Ordering::Relaxed);
            is_taken_back
        });
        assert!(is_taken_back);
    }
}
