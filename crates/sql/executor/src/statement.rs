//! The state of a running statement: its start time, SQL text, cancellation and cooperative scheduling.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use ilmenite_base::clock;
use ilmenite_base::lanes::{self, Lane};
use ilmenite_base::memory::MemoryTracker;
use ilmenite_catalog::TableId;
use ilmenite_error::{Error, Result};
use ilmenite_plan::{PlannedStatement, TableScan};
use ilmenite_types::Datum;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;

use crate::progress::Progress;

/// The reason why a statement was asked to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum StopReason {
    /// KILL QUERY or KILL CONNECTION.
    Killed = 1,
    /// The statement exceeded `max_execution_time`.
    Timeout = 2,
    /// The client disconnected or the process is shutting down. Background work that the statement started
    /// may continue.
    ClientGone = 3,
    /// The server reached its memory limit, and this statement was using the most memory.
    Memory = 4,
}

/// The context of one running statement. Each statement gets a new one.
#[derive(Debug)]
pub struct StatementContext {
    /// The value of NOW(), which is constant for the whole statement.
    pub now: jiff::Timestamp,
    pub text: Arc<str>,
    /// The cancellation token. Every wait and every loop over rows must observe it.
    pub cancel: CancellationToken,
    stop_reason: AtomicU8,
    /// For a statement of a procedure, the client's statement, which holds the stop reason of both.
    outermost: Option<Arc<StatementContext>>,
    /// The memory tracker of the statement's session.
    pub memory: Arc<MemoryTracker>,
    /// The progress of a writing statement.
    pub progress: Progress,
    /// The work that the statement has done. It is shared with worker tasks, and allocated on first use.
    read: OnceLock<Arc<WorkCounts>>,
    plan: OnceLock<Weak<RunningPlan>>,
    /// The tables for which push-down was allowed when their scans started, for EXPLAIN FOR CONNECTION.
    pushdown_tables: Mutex<Vec<TableId>>,
    began: Instant,
    /// The start of the current time slice, in microseconds since `began`.
    turn_began_us: AtomicU64,
    /// The number of time slices used.
    turns: AtomicU32,
    /// The time of the last check for cancellation and time slice expiry (`turn`), in microseconds since
    /// `began`.
    looked_us: AtomicU64,
    /// A bit mask that controls how often a loop over rows checks whether its time slice has expired.
    /// `turn_at` reads the clock only for row numbers that have none of these bits set.
    look_mask: AtomicUsize,
}

/// The time slice in microseconds, after which a statement yields its thread. It is short enough that logins
/// and KILL stay responsive even when they are queued behind many running statements.
const TIME_SLICE_US: u64 = 2_000;
/// The number of time slices after which a statement counts as long-running and moves to the threads that are
/// set aside for such statements.
const LONG_TURNS: u32 = 3;
/// The maximum number of rows between checks for time slice expiry. Reading the clock costs as much as
/// processing a small row, so it is read for every row only if rows are slow to process. The value must be a
/// power of two.
const ROWS_PER_CHECK: usize = 16;
/// If more than this many microseconds pass between two checks for time slice expiry, rows are slow to
/// process, and the check then runs for every row.
const SLOW_CHECK_US: u64 = 500;

/// SQL text and values larger than this many bytes take milliseconds to parse or process, so that work runs
/// outside the async runtime, through [`compute_blocking`].
pub const LONG_BYTES: usize = 128 << 10;

/// Limits the number of CPU-heavy computations that run concurrently outside the async runtime. Additional
/// computations would only compete for CPU with each other and with short statements.
static ASIDE: Semaphore = Semaphore::const_new(4);
/// The maximum time that a CPU-heavy computation waits for a permit from the `ASIDE` semaphore before it runs
/// without one. Permit holders may run for a long time, and must not block shorter computations.
const PERMIT_TIMEOUT: Duration = Duration::from_millis(500);

async fn one_of_few() -> Option<SemaphorePermit<'static>> {
    lanes::change_to(Lane::Long);
    tokio::task::yield_now().await;
    match ASIDE.try_acquire() {
        Ok(place) => Some(place),
        Err(_) => tokio::time::timeout(PERMIT_TIMEOUT, ASIDE.acquire())
            .await
            .ok()?
            .ok(),
    }
}

/// Runs CPU-heavy work that cannot yield, without blocking other statements on the async runtime.
pub async fn compute_blocking<T>(work: impl FnOnce() -> T) -> T {
    let _place = one_of_few().await;
    lanes::run_blocking(work)
}

/// Runs CPU-heavy work outside the async runtime like `compute_blocking`, for a closure that owns its data.
/// If the caller stops waiting, the work finishes in the background.
pub async fn compute_detached<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let place = one_of_few().await;
    let computing = tokio::task::spawn_blocking(move || {
        let _to_its_end = place;
        work()
    });
    match computing.await {
        Ok(value) => value,
        Err(e) if e.is_panic() => std::panic::resume_unwind(e.into_panic()),
        // The runtime is shutting down, and will drop this task too.
        Err(_) => std::future::pending().await,
    }
}

fn now() -> jiff::Timestamp {
    let now = clock::since_epoch();
    jiff::Timestamp::new(now.as_secs() as i64, now.subsec_nanos() as i32).unwrap_or(jiff::Timestamp::MAX)
}

/// The plan and parameters of a running statement, for EXPLAIN FOR CONNECTION.
pub struct RunningPlan {
    pub plan: Arc<dyn AsRef<PlannedStatement> + Send + Sync>,
    pub params: Vec<Datum>,
}

#[derive(Debug, Default)]
struct WorkCounts {
    /// The number of rows and index entries.
    rows: AtomicU64,
    bytes: AtomicU64,
    sorted_rows: AtomicU64,
    sort_merges: AtomicU64,
    has_spilled: AtomicBool,
    /// The rows that full scans have read from each table.
    full_scans: OnceLock<Mutex<Vec<(TableId, u64)>>>,
}

/// The work that a statement has done, for the statement summary and the slow query log.
#[derive(Default)]
pub struct WorkReport {
    pub rows_read: u64,
    pub sorted_rows: u64,
    /// The number of times that sorted runs on disk were merged.
    pub sort_merges: u64,
    /// Whether an intermediate result other than a sorted run went to disk.
    pub has_spilled: bool,
    /// The rows that full scans have read from each table.
    pub full_scans: Vec<(TableId, u64)>,
}

impl StatementContext {
    /// Makes the plan visible to other sessions for as long as the returned handle lives. Single-key reads
    /// are skipped, because they finish before they could be inspected.
    pub fn show_plan<P: AsRef<PlannedStatement> + Send + Sync + 'static>(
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

    pub(crate) fn allow_pushdown(&self, table: TableId) {
        let mut tables = self.pushdown_tables.lock();
        if !tables.contains(&table) {
            tables.push(table);
        }
    }

    /// Returns whether the statement has started to read the table with push-down allowed.
    pub fn has_allowed_pushdown(&self, table: TableId) -> bool {
        self.pushdown_tables.lock().contains(&table)
    }

    pub fn new(text: Arc<str>, memory: Arc<MemoryTracker>) -> Self {
        StatementContext {
            now: now(),
            text,
            cancel: CancellationToken::new(),
            stop_reason: AtomicU8::new(0),
            outermost: None,
            memory,
            progress: Progress::default(),
            read: OnceLock::new(),
            plan: OnceLock::new(),
            pushdown_tables: Mutex::default(),
            began: Instant::now(),
            turn_began_us: AtomicU64::new(0),
            turns: AtomicU32::new(0),
            looked_us: AtomicU64::new(0),
            look_mask: AtomicUsize::new(0),
        }
    }

    /// Creates the context for a worker task of this statement. It shares the cancellation token and memory
    /// tracker, but has its own time slices.
    pub(crate) fn of_worker(&self) -> StatementContext {
        StatementContext {
            cancel: self.cancel.clone(),
            read: self.read.get_or_init(Arc::default).clone().into(),
            ..StatementContext::new(self.text.clone(), self.memory.clone())
        }
    }

    /// Creates the context for a statement of a procedure that this statement runs. It has its own NOW() and
    /// progress, but stopping either statement stops both.
    pub fn of_inner_statement(self: &Arc<Self>, text: Arc<str>) -> StatementContext {
        StatementContext {
            cancel: self.cancel.clone(),
            outermost: Some(self.outermost()),
            ..StatementContext::new(text, self.memory.clone())
        }
    }

    /// Returns the client's statement, which is this one unless it belongs to a procedure.
    pub fn outermost(self: &Arc<Self>) -> Arc<Self> {
        self.outermost.as_ref().unwrap_or(self).clone()
    }

    fn stop_reason_cell(&self) -> &AtomicU8 {
        &self.outermost.as_deref().unwrap_or(self).stop_reason
    }

    pub(crate) fn count_rows_read(&self, rows: usize) {
        self.counts().rows.fetch_add(rows as u64, Ordering::Relaxed);
    }

    /// Counts a batch that `scan` has read from a key range.
    pub(crate) fn count_rows_scanned(&self, scan: &TableScan, rows: usize) {
        self.count_rows_read(rows);
        if scan.is_full_table_scan() {
            let mut scans = self.counts().full_scans.get_or_init(Mutex::default).lock();
            match scans.iter_mut().find(|(table, _)| *table == scan.table.id) {
                Some((_, total)) => *total += rows as u64,
                None => scans.push((scan.table.id, rows as u64)),
            }
        }
    }

    pub(crate) fn count_sorted_rows(&self, rows: usize) {
        self.counts()
            .sorted_rows
            .fetch_add(rows as u64, Ordering::Relaxed);
    }

    pub(crate) fn count_sort_merge(&self) {
        self.counts().sort_merges.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn note_spill(&self) {
        self.counts().has_spilled.store(true, Ordering::Relaxed);
    }

    fn counts(&self) -> &WorkCounts {
        self.read.get_or_init(Arc::default)
    }

    #[inline]
    pub fn work(&self) -> WorkReport {
        let Some(counts) = self.read.get() else {
            return WorkReport::default();
        };
        WorkReport {
            rows_read: counts.rows.load(Ordering::Relaxed),
            sorted_rows: counts.sorted_rows.load(Ordering::Relaxed),
            sort_merges: counts.sort_merges.load(Ordering::Relaxed),
            has_spilled: counts.has_spilled.load(Ordering::Relaxed),
            full_scans: counts
                .full_scans
                .get()
                .map_or_else(Vec::new, |scans| scans.lock().clone()),
        }
    }

    pub fn rows_read(&self) -> u64 {
        self.read
            .get()
            .map_or(0, |read| read.rows.load(Ordering::Relaxed))
    }

    pub(crate) fn count_bytes_read(&self, bytes: usize) {
        self.counts().bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn bytes_read(&self) -> u64 {
        self.read
            .get()
            .map_or(0, |read| read.bytes.load(Ordering::Relaxed))
    }

    pub fn began(&self) -> Instant {
        self.began
    }

    /// Asks the statement to stop. If this is called several times, the first reason is reported.
    pub fn stop(&self, reason: StopReason) {
        // The update fails if another stop reason was recorded first. The first reason is the one to report,
        // so ignore the failure.
        let _first =
            self.stop_reason_cell()
                .compare_exchange(0, reason as u8, Ordering::AcqRel, Ordering::Acquire);
        self.cancel.cancel();
    }

    /// Fails if the statement has been asked to stop. Call this once per batch.
    pub fn check(&self) -> Result<()> {
        if self.cancel.is_cancelled() {
            Err(self.stop_error())
        } else {
            Ok(())
        }
    }

    /// The yield point between units of work. Fails if the statement has been asked to stop, and yields to
    /// other statements if its time slice has expired. A cancellation through `cancel` takes effect here.
    pub async fn turn(&self) -> Result<()> {
        self.check()?;
        let mut now = self.now_us();
        let mask = if now - self.looked_us.load(Ordering::Relaxed) > SLOW_CHECK_US {
            0
        } else {
            // Increase the number of rows between clock checks gradually, because the first rows may be
            // unusually fast to process.
            (self.look_mask.load(Ordering::Relaxed) << 1 | 1) & (ROWS_PER_CHECK - 1)
        };
        self.look_mask.store(mask, Ordering::Relaxed);
        if now - self.turn_began_us.load(Ordering::Relaxed) >= TIME_SLICE_US {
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

    /// Checks for cancellation and time slice expiry (`turn`) once every few rows of a loop. `row` is the
    /// current row's number.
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

    /// Returns why the statement was asked to stop, or `None` if it was not.
    pub fn stop_reason(&self) -> Option<StopReason> {
        use StopReason::*;
        [Killed, Timeout, ClientGone, Memory]
            .into_iter()
            .find(|reason| *reason as u8 == self.stop_reason_cell().load(Ordering::Acquire))
    }

    /// Returns the error to report after `cancel` has fired.
    pub fn stop_error(&self) -> Error {
        match self.stop_reason() {
            Some(StopReason::Timeout) => Error::max_execution_time(),
            Some(StopReason::Memory) => Error::server_memory_exceeded(self.memory.owner()),
            _ => Error::query_interrupted(),
        }
    }

    /// Runs `work` until it completes or the statement is interrupted. Work that need not wait always completes.
    pub async fn until_stopped<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            biased;
            result = work => result,
            () = self.cancel.cancelled() => Err(self.stop_error()),
        }
    }
}
