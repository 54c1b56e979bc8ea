//! A running statement: its time, its text, and the means to stop it.

use std::sync::atomic::{AtomicU8, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use ilmenite_base::lanes::{self, Lane};
use ilmenite_base::memory::Tracker;
use ilmenite_base::{clock, off_the_runtime};
use ilmenite_error::{Error, Result};
use ilmenite_planner::Planned;
use ilmenite_types::Datum;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;

use crate::progress::Progress;

/// Why a statement was told to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum StopReason {
    /// KILL QUERY or KILL CONNECTION.
    Killed = 1,
    /// max_execution_time.
    Timeout = 2,
    /// Nobody is there to be answered any more, or the process ends: what goes on by itself may go on.
    ClientGone = 3,
    /// The server has reached its memory limit, and this statement held the most.
    Memory = 4,
}

/// The running statement. A new one for each.
#[derive(Debug)]
pub struct StatementContext {
    /// What NOW() says, the same for the whole statement.
    pub now: jiff::Timestamp,
    pub text: Arc<str>,
    /// Fires when the statement is to end; every wait and every loop over rows listens to it.
    pub cancel: CancellationToken,
    stop_reason: AtomicU8,
    /// What its client holds.
    pub memory: Arc<Tracker>,
    /// How far it has come, where it writes.
    pub progress: Progress,
    plan: OnceLock<Weak<RunningPlan>>,
    began: Instant,
    /// When its turn began, from `began` on.
    turn_began_us: AtomicU64,
    /// How many it has had.
    turns: AtomicU32,
    /// When it last looked.
    looked_us: AtomicU64,
    /// Rows whose number has none of these bits look.
    look_mask: AtomicUsize,
}

/// So long a statement computes before others that wait for its thread have their turn. A round of all of them is as many
/// times as long, and short enough for logins and KILL.
const TURN_US: u64 = 2_000;
/// After so many turns it is a long one, and goes on on the threads of those.
const LONG_TURNS: u32 = 3;
/// Of rows that go through an operator, each so manieth looks whether the turn is over: looking takes as long as little rows.
/// Where rows take long each looks. A power of two.
const ROWS_PER_LOOK: usize = 16;
/// More time than this between two looks is long.
const LOOK_US: u64 = 500;

/// Texts and values of more bytes take milliseconds to read or compute with: that is done by [`compute_aside`].
pub const LONG_BYTES: usize = 128 << 10;

/// So many compute beside the runtime at once. More would but take the processor from each other, and from short statements.
static ASIDE: Semaphore = Semaphore::const_new(4);
/// So long one waits to be among them. What they do may take long, and who has little to do must not wait for that.
const ASIDE_PATIENCE: Duration = Duration::from_millis(500);

async fn one_of_few() -> Option<SemaphorePermit<'static>> {
    lanes::change_to(Lane::Long);
    tokio::task::yield_now().await;
    match ASIDE.try_acquire() {
        Ok(place) => Some(place),
        Err(_) => tokio::time::timeout(ASIDE_PATIENCE, ASIDE.acquire())
            .await
            .ok()?
            .ok(),
    }
}

/// Does what takes long at one go, while other statements go on.
pub async fn compute_aside<T>(work: impl FnOnce() -> T) -> T {
    let _place = one_of_few().await;
    off_the_runtime(work)
}

/// `compute_aside` for work that owns what it needs: who does not wait for its end leaves it alone.
pub async fn compute_detached<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let place = one_of_few().await;
    let computing = tokio::task::spawn_blocking(move || {
        let _to_its_end = place;
        work()
    });
    match computing.await {
        Ok(value) => value,
        Err(e) if e.is_panic() => std::panic::resume_unwind(e.into_panic()),
        // The runtime ends, and with it whoever waits here.
        Err(_) => std::future::pending().await,
    }
}

fn now() -> jiff::Timestamp {
    let now = clock::since_epoch();
    jiff::Timestamp::new(now.as_secs() as i64, now.subsec_nanos() as i32).unwrap_or(jiff::Timestamp::MAX)
}

/// What EXPLAIN FOR CONNECTION shows.
pub struct RunningPlan {
    pub plan: Arc<dyn AsRef<Planned> + Send + Sync>,
    pub params: Vec<Datum>,
}

impl StatementContext {
    /// Others see the plan for as long as what this returns is kept. The read of one key is over before anybody could ask.
    pub fn show_plan<P: AsRef<Planned> + Send + Sync + 'static>(
        &self,
        plan: &Arc<P>,
        params: &[Datum],
    ) -> Option<Arc<RunningPlan>> {
        if P::as_ref(plan).reads_one_key() {
            return None;
        }
        let running = Arc::new(RunningPlan {
            plan: plan.clone(),
            params: params.to_vec(),
        });
        self.plan.set(Arc::downgrade(&running)).ok().map(|()| running)
    }

    pub fn running_plan(&self) -> Option<Arc<RunningPlan>> {
        self.plan.get()?.upgrade()
    }

    pub fn new(text: Arc<str>, memory: Arc<Tracker>) -> Self {
        StatementContext {
            now: now(),
            text,
            cancel: CancellationToken::new(),
            stop_reason: AtomicU8::new(0),
            memory,
            progress: Progress::default(),
            plan: OnceLock::new(),
            began: Instant::now(),
            turn_began_us: AtomicU64::new(0),
            turns: AtomicU32::new(0),
            looked_us: AtomicU64::new(0),
            look_mask: AtomicUsize::new(0),
        }
    }

    /// For a worker of this statement, which has turns of its own.
    pub(crate) fn of_worker(&self) -> StatementContext {
        StatementContext {
            cancel: self.cancel.clone(),
            ..StatementContext::new(self.text.clone(), self.memory.clone())
        }
    }

    pub fn began(&self) -> Instant {
        self.began
    }

    /// Tells the statement to end. The first reason given is the one reported.
    pub fn stop(&self, reason: StopReason) {
        // Whether this or another reason came first: the first one stands.
        let _first = self
            .stop_reason
            .compare_exchange(0, reason as u8, Ordering::AcqRel, Ordering::Acquire);
        self.cancel.cancel();
    }

    /// Err as soon as the statement is to end: call it once a batch.
    pub fn check(&self) -> Result<()> {
        if self.cancel.is_cancelled() {
            Err(self.stop_error())
        } else {
            Ok(())
        }
    }

    /// Between pieces of work: err as soon as the statement is to end, and where its turn has lasted long enough, others have
    /// theirs. Whoever ends it by `cancel` finds it waiting here.
    pub(crate) async fn turn(&self) -> Result<()> {
        self.check()?;
        let mut now = self.now_us();
        let mask = if now - self.looked_us.load(Ordering::Relaxed) > LOOK_US {
            0
        } else {
            // The first rows may be quick by chance: fewer look by and by.
            (self.look_mask.load(Ordering::Relaxed) << 1 | 1) & (ROWS_PER_LOOK - 1)
        };
        self.look_mask.store(mask, Ordering::Relaxed);
        if now - self.turn_began_us.load(Ordering::Relaxed) >= TURN_US {
            let turns = self.turns.load(Ordering::Relaxed).saturating_add(1);
            self.turns.store(turns, Ordering::Relaxed);
            if turns >= LONG_TURNS {
                lanes::change_to(Lane::Long);
            }
            tokio::task::yield_now().await;
            now = self.now_us();
            self.turn_began_us.store(now, Ordering::Relaxed);
            self.check()?;
        }
        self.looked_us.store(now, Ordering::Relaxed);
        Ok(())
    }

    /// `turn` for one of many rows, by its number.
    #[inline]
    pub(crate) async fn turn_at(&self, row: usize) -> Result<()> {
        if row & self.look_mask.load(Ordering::Relaxed) == 0 {
            self.turn().await?;
        }
        Ok(())
    }

    fn now_us(&self) -> u64 {
        self.began.elapsed().as_micros() as u64
    }

    /// Why it is to end; `None` while it is not.
    pub fn stop_reason(&self) -> Option<StopReason> {
        use StopReason::*;
        [Killed, Timeout, ClientGone, Memory]
            .into_iter()
            .find(|reason| *reason as u8 == self.stop_reason.load(Ordering::Acquire))
    }

    /// The error to report once `cancel` has fired.
    pub fn stop_error(&self) -> Error {
        match self.stop_reason() {
            Some(StopReason::Timeout) => Error::max_execution_time(),
            Some(StopReason::Memory) => Error::server_memory_exceeded(self.memory.owner()),
            _ => Error::query_interrupted(),
        }
    }
}
