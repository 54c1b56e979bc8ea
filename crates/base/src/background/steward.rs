//! Where background threads run while many statements come: on all processors but one, and in the idle class.
//!
//! The processor that is left keeps what statements need in its caches, and nothing stalls it that cannot be interrupted, such as
//! the first touch of a huge page. The idle class gives up the others at once. But it gets next to nothing of a processor that is
//! never idle, and a thread of it may hold a lock: so the steward, a thread of the usual class, looks after them, and takes them
//! back for a while when they starve. Who may not take them back does without that class.

use std::cell::OnceCell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use super::statements;
use super::thread::{Thread, processors};

/// From one look to the next while background threads work; and otherwise, when it only counts statements.
const LOOK: Duration = Duration::from_millis(25);
const REST: Duration = Duration::from_secs(1);
/// Statements are counted over so long at least. Fewer a second are not worth a processor.
const COUNTED: Duration = Duration::from_millis(200);
const MANY_PER_SECOND: f64 = 250.0;
/// Of one processor: if all together get less while one wants more, they starve.
const LEAST_SHARE: f64 = 0.15;
/// For so many looks they then stay in the usual class; twice as long each time that they starve again within the first number.
const FIRST_RESPITE: u32 = 4;
const LONGEST_RESPITE: u32 = 256;

/// How the steward is reached. It never waits on the channel: that takes a lock, which a thread that starves may hold.
struct Door {
    enrolled: Sender<Weak<Thread>>,
    steward: std::thread::Thread,
}

/// `None`: it has no thread, and nothing is placed.
static DOOR: OnceLock<Option<Door>> = OnceLock::new();
static HAS_WORKED: AtomicBool = AtomicBool::new(false);
static IS_RESTING: AtomicBool = AtomicBool::new(true);
static ARE_OF_IDLE_CLASS: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// The steward knows a thread for as long as this lives.
    static ENROLLED: OnceCell<Arc<Thread>> = const { OnceCell::new() };
}

/// Once in a process that serves statements, from a thread of the usual priority. Without it background threads are left where
/// the system puts them.
pub fn start_steward() {
    DOOR.get_or_init(|| {
        // Before any thread is kept from one.
        crate::processors::count();
        let (enrolled, heard) = mpsc::channel();
        let thread = std::thread::Builder::new().name("steward".into());
        match thread.spawn(move || Steward::new().run(&heard)) {
            Ok(started) => Some(Door {
                enrolled,
                steward: started.thread().clone(),
            }),
            Err(error) => {
                tracing::warn!(%error, "no thread to keep builds out of the way of statements");
                None
            }
        }
    });
}

/// Of a thread that has become a background thread; `None`: one works again after a rest.
fn tell(news: Option<Weak<Thread>>) {
    if let Some(Some(door)) = DOOR.get() {
        if let Some(thread) = news {
            // If nobody listens, nothing is placed.
            let _ = door.enrolled.send(thread);
        }
        door.steward.unpark();
    }
}

/// Whether background threads keep off one processor, if there are several, beside so many statements a second.
pub fn leaves_a_processor(per_second: f64) -> bool {
    per_second >= MANY_PER_SECOND
}

/// This thread is to be placed with the others.
pub(super) fn enrol() {
    ENROLLED.with(|enrolled| {
        let thread = enrolled.get_or_init(|| Arc::new(Thread::current()));
        if Arc::weak_count(thread) == 0 {
            tell(Some(Arc::downgrade(thread)));
        }
    });
}

/// After a turn of a thread that is enrolled. Whether it is of the idle class.
pub(super) fn at_work() -> bool {
    HAS_WORKED.store(true, Ordering::Relaxed);
    if IS_RESTING.swap(false, Ordering::Relaxed) {
        tell(None);
    }
    ARE_OF_IDLE_CLASS.load(Ordering::Relaxed)
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Place {
    leaves_a_processor: bool,
    is_of_idle_class: bool,
}

struct Ward {
    thread: Weak<Thread>,
    /// `None`: wherever the thread that started it was.
    place: Option<Place>,
    processor_time: Duration,
    /// At the last look it had worked, or wanted to.
    is_awake: bool,
}

impl Ward {
    fn new(thread: Weak<Thread>) -> Ward {
        Ward {
            thread,
            place: None,
            processor_time: Duration::ZERO,
            is_awake: true,
        }
    }

    /// Processor time since the last call.
    fn gain(&mut self) -> Duration {
        let now = self.thread.upgrade().and_then(|thread| thread.processor_time());
        now.map_or(Duration::ZERO, |now| {
            now.saturating_sub(std::mem::replace(&mut self.processor_time, now))
        })
    }
}

struct Steward {
    wards: Vec<Ward>,
    may_use_idle_class: bool,
    hunger: Hunger,
    /// Since when statements are counted, and how many had come then.
    counted: (Instant, u64),
    are_many: bool,
    looked: Instant,
    worked: Option<Instant>,
}

impl Steward {
    fn new() -> Steward {
        let may_use_idle_class = may_use_idle_class();
        if !may_use_idle_class {
            tracing::info!(
                "statements beside builds would be faster if this process could use the idle scheduling class: \
                 allow it by `ulimit -e 20`, or systemd's LimitNICE=+0"
            );
        }
        Steward {
            wards: Vec::new(),
            may_use_idle_class,
            hunger: Hunger::default(),
            counted: (Instant::now(), statements()),
            are_many: false,
            looked: Instant::now(),
            worked: None,
        }
    }

    fn run(mut self, heard: &Receiver<Weak<Thread>>) {
        // If that fails, it is in the way of a statement now and then.
        let _ = processors(true).and_then(|others| Thread::current().run_on(&others));
        let mut place = Place::default();
        loop {
            self.wards.extend(heard.try_iter().map(Ward::new));
            if self.worked.is_none() || self.looked.elapsed() >= LOOK {
                place = self.look(place);
            }
            ARE_OF_IDLE_CLASS.store(place.is_of_idle_class, Ordering::Relaxed);
            self.put(place);
            let pause = if self.worked.is_some() { LOOK } else { REST };
            std::thread::park_timeout(pause.saturating_sub(self.looked.elapsed()));
        }
    }

    /// Where they are to be from now on.
    fn look(&mut self, so_far: Place) -> Place {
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
        self.worked = self.worked.filter(|worked| now - *worked < REST);
        IS_RESTING.store(self.worked.is_none(), Ordering::Relaxed);
        let is_wanting = so_far.is_of_idle_class && self.is_wanting(passed);
        let are_fed = self.hunger.look(is_wanting);
        // Nobody is in the idle class while the steward rests.
        let step_aside = self.are_many && self.worked.is_some();
        Place {
            leaves_a_processor: step_aside,
            is_of_idle_class: step_aside && self.may_use_idle_class && are_fed,
        }
    }

    /// One wants a processor and has had none since the last look, or all have had too little.
    fn is_wanting(&mut self, passed: Duration) -> bool {
        let gains: Vec<Duration> = self.wards.iter_mut().map(Ward::gain).collect();
        let is_little = gains.iter().sum::<Duration>() < passed.mul_f64(LEAST_SHARE);
        let mut is_wanting = false;
        for (ward, gain) in self.wards.iter_mut().zip(gains) {
            // Asking takes long, and who has slept for a while holds no lock.
            let is_doubted = is_little || (gain.is_zero() && ward.is_awake);
            let wants = is_doubted && ward.thread.upgrade().is_some_and(|thread| thread.is_runnable());
            ward.is_awake = wants || !gain.is_zero();
            is_wanting |= wants;
        }
        is_wanting
    }

    fn put(&mut self, place: Place) {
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
                tracing::debug!(%error, ?place, "a background thread stays where it is");
            }
        }
    }
}

/// Tried on a thread that nobody needs, since it may be left there. A process that was started in another class than the usual one
/// stays in it.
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

/// Whether the idle class gets enough, from look to look.
#[derive(Debug, Default)]
struct Hunger {
    was_wanting: bool,
    /// Looks that are left of a respite, how many it had, and looks since it ended.
    respite_left: u32,
    respite: u32,
    fed: u32,
}

impl Hunger {
    /// Whether the idle class will do. One look alone may have met a thread that just woke up.
    fn look(&mut self, is_wanting: bool) -> bool {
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

    /// Looks in the usual class, each time that they starve on a machine that is never idle.
    fn respites(hunger: &mut Hunger, times: usize) -> Vec<usize> {
        let respite = |_| {
            while hunger.look(true) {}
            1 + std::iter::repeat_with(|| hunger.look(false))
                .take_while(|is_fed| !is_fed)
                .count()
        };
        (0..times).map(respite).collect()
    }

    #[test]
    fn who_starves_again_and_again_stays_longer_in_the_usual_class() {
        let mut hunger = Hunger::default();
        assert!((0..20).all(|look| hunger.look(look % 2 == 0)), "once is chance");
        assert_eq!(respites(&mut hunger, 8), [4, 8, 16, 32, 64, 128, 256, 256]);
        assert!((0..10).all(|_| hunger.look(false)));
        assert_eq!(respites(&mut hunger, 1), [4], "a burst costs little");
    }

    #[test]
    fn threads_step_aside_for_many_statements_and_come_back() {
        std::thread::spawn(|| {
            let (mut steward, thread) = (Steward::new(), Arc::new(Thread::current()));
            steward.wards.push(Ward::new(Arc::downgrade(&thread)));
            let mut after = |statements: u32, ago: Duration| {
                steward.counted = (Instant::now() - ago, super::statements());
                (0..statements).for_each(|_| crate::background::note_statement());
                steward.worked = Some(Instant::now());
                let place = steward.look(Place::default());
                steward.put(place);
                let processors = rustix::thread::sched_getaffinity(None).unwrap();
                (processors, thread.is_of_usual_class())
            };
            let (all, fewer) = (processors(false).unwrap(), processors(true).unwrap());
            let is_usual = thread.is_of_usual_class();
            let (may, beside) = (may_use_idle_class(), after(100_000, COUNTED));
            assert_eq!(after(1, 5 * REST), (all, is_usual));
            assert_eq!(beside, (fewer, is_usual && !may));
        })
        .join()
        .unwrap();
    }

    /// Where the idle class may not be used it is not, which the test above shows.
    #[test]
    fn a_thread_that_starves_is_taken_back() {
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
            let (mut steward, thread) = (Steward::new(), Arc::new(told.recv().unwrap()));
            steward.wards.push(Ward::new(Arc::downgrade(&thread)));
            let mut place = Place::default();
            let is_taken_back = (0..200).any(|_| {
                (steward.counted.0, steward.worked) = (Instant::now(), Some(Instant::now()));
                steward.are_many = true;
                place = steward.look(place);
                steward.put(place);
                std::thread::sleep(LOOK);
                !place.is_of_idle_class
            });
            ends.store(true, Ordering::Relaxed);
            is_taken_back
        });
        assert!(is_taken_back);
    }
}
