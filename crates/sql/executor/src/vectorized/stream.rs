//! Runs vectorized pipelines. The input is split into morsels (units of parallel work), which workers take
//! from a shared queue. The output is delivered in morsel order.

use std::collections::VecDeque;
use std::panic::resume_unwind;
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use futures::future::BoxFuture;
use ilmenite_base::memory::MemoryReservation;
use ilmenite_error::{Error, Result, code};
use ilmenite_expr::Expr;
use ilmenite_expr::vectorized::{Batch, rows_where};
use ilmenite_plan::{Node, Pushdown, Slot};
use ilmenite_store::{KeyRange, KvBatch};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::task::AbortOnDropHandle;

use super::groups::{Grouping, Groups};
use super::join::HashStep;
use super::lookup::LookupStep;
use super::output_queue::{self, MorselOutput, MorselReceiver, MorselSender};
use super::scan::{ScanReadContext, TableSource, all};
use super::semi_join::SemiStep;
use crate::profile::{OperatorCounters, operator_of};
use crate::pushdown::run_options;
use crate::runtime::{MemoryGuard, Runtime};
use crate::statement::StatementContext;

/// A source of rows and the steps that the rows pass through.
#[derive(Clone)]
pub(super) struct Pipeline {
    source: Arc<Source>,
    /// The profiling counters for the source's output.
    counted: Option<Arc<OperatorCounters>>,
    steps: Vec<(Arc<Step>, Option<Arc<OperatorCounters>>)>,
}

pub(super) enum Source {
    Table(Box<TableSource>),
    Batches(MaterializedBatches),
}

/// Materialized batches and the memory reserved for them.
pub(super) struct MaterializedBatches {
    pub batches: Vec<Batch>,
    pub _memory: Option<MemoryGuard>,
}

pub(super) enum Step {
    Filter(Vec<Expr>),
    /// Computes output columns. An expression that no later operator reads is `None` and is skipped.
    Project(Vec<Option<Expr>>),
    /// Keeps only this many leading columns.
    Cut(usize),
    /// Copies columns into a wider row layout, given as (source column, target slot) pairs.
    Place {
        columns: Vec<(usize, Slot)>,
        width: usize,
    },
    Semi(SemiStep),
    Join(Box<HashStep>),
    Lookup(Box<LookupStep>),
}

impl Pipeline {
    pub(super) fn of(source: Source) -> Pipeline {
        Pipeline {
            source: Arc::new(source),
            counted: None,
            steps: Vec::new(),
        }
    }

    pub(super) fn of_kept(batches: Vec<Batch>, memory: Option<MemoryGuard>) -> Pipeline {
        let _memory = memory;
        Pipeline::of(Source::Batches(MaterializedBatches { batches, _memory }))
    }

    pub(super) fn then(mut self, step: Step) -> Pipeline {
        self.steps.push((Arc::new(step), None));
        self
    }

    /// Attributes the pipeline's current output to `node` in the execution profile.
    pub(super) fn counted_as(mut self, node: &Node) -> Pipeline {
        let last = self.steps.last_mut().map(|(_, operator)| operator);
        let place = last.unwrap_or(&mut self.counted);
        if place.is_none() {
            *place = operator_of(node).map(OperatorCounters::in_columns);
            place.iter().for_each(|operator| operator.begin(1));
        }
        self
    }
}

enum Morsel {
    Range(KeyRange),
    Batch(usize),
}

/// The maximum number of morsels per worker that are running or waiting to be consumed.
const MORSELS_AHEAD: usize = 4;

/// The maximum number of rows in a batch from the coprocessor. It also bounds the rows that are fetched for
/// one batch of index entries.
const PUSHED_ROWS: usize = 2048;

/// A process-wide semaphore that limits the parallel workers of all pipelines to the number of cores minus
/// one. Each pipeline's first worker needs no permit and is not counted.
static CORES: LazyLock<Arc<Semaphore>> = LazyLock::new(|| {
    let cores = ilmenite_base::cpu::count();
    Arc::new(Semaphore::new(cores - 1))
});

/// The state shared by all workers of a pipeline.
struct SharedPipelineState {
    pipeline: Pipeline,
    grouping: Option<Grouping>,
    reading: ScanReadContext,
    morsels: Mutex<Morsels>,
    /// Provides backpressure: each permit allows one more morsel to start before earlier morsels are
    /// consumed.
    ahead: Semaphore,
}

struct Morsels {
    left: VecDeque<Morsel>,
    /// Whether no morsel has been started yet.
    are_all_left: bool,
    /// Sends each started morsel's output queue to the consumer, in order. It is `None` after all morsels
    /// have started.
    begun: Option<mpsc::UnboundedSender<MorselReceiver>>,
}

/// A running pipeline.
pub(super) struct Stream {
    work: Arc<SharedPipelineState>,
    workers: Vec<AbortOnDropHandle<()>>,
    begun: mpsc::UnboundedReceiver<MorselReceiver>,
    /// The output queue of the morsel that is being consumed.
    current: Option<MorselReceiver>,
}

impl Stream {
    /// Starts the workers. With `grouping`, each morsel produces a partial aggregation instead of rows.
    pub(super) async fn start(
        pipeline: Pipeline,
        grouping: Option<Grouping>,
        rt: &Runtime<'_>,
    ) -> Result<Stream> {
        let morsels: VecDeque<Morsel> = match &*pipeline.source {
            Source::Table(table) => table.morsels(rt).await?.into_iter().map(Morsel::Range).collect(),
            Source::Batches(kept) => (0..kept.batches.len()).map(Morsel::Batch).collect(),
        };
        let mut places: Vec<Option<OwnedSemaphorePermit>> = vec![None];
        while places.len() < morsels.len().min(rt.env.settings.executor_concurrency) {
            match CORES.clone().try_acquire_owned() {
                Ok(place) => places.push(Some(place)),
                Err(_) => break,
            }
        }
        let (sender, begun) = mpsc::unbounded_channel();
        let work = Arc::new(SharedPipelineState {
            pipeline,
            grouping,
            reading: ScanReadContext {
                store: rt.view.store.clone(),
                ts: rt.snapshot().ts,
                eval: rt.eval.clone(),
                reads: rt.reads.cloned(),
            },
            morsels: Mutex::new(Morsels {
                left: morsels,
                are_all_left: true,
                begun: Some(sender),
            }),
            ahead: Semaphore::new(places.len() * MORSELS_AHEAD),
        });
        let start = |place| {
            let (work, statement) = (work.clone(), rt.env.statement.of_worker());
            AbortOnDropHandle::new(tokio::spawn(async move {
                work.run(&statement).await;
                drop(place);
            }))
        };
        let workers = places.into_iter().map(start).collect();
        Ok(Stream {
            work,
            workers,
            begun,
            current: None,
        })
    }

    pub(super) async fn next(&mut self, rt: &Runtime<'_>) -> Result<Option<MorselOutput>> {
        loop {
            let Some(current) = &mut self.current else {
                self.current = self.begun.recv().await;
                if self.current.is_none() {
                    self.check_workers().await;
                    return Ok(None);
                }
                continue;
            };
            match current.take().await {
                Some(Ok(MorselOutput::End)) => {
                    self.current = None;
                    self.work.ahead.add_permits(1);
                }
                Some(Ok(part)) => return Ok(Some(part)),
                Some(Err(e)) => {
                    rt.env.statement.check()?;
                    return Err(e);
                }
                None => {
                    self.check_workers().await;
                    return Err(Error::bug(
                        "a vectorized execution worker exited before finishing its morsel",
                    ));
                }
            }
        }
    }

    /// Returns the next non-empty batch, or `None` at the end.
    pub(super) async fn next_batch(&mut self, rt: &Runtime<'_>) -> Result<Option<Batch>> {
        loop {
            rt.env.statement.turn().await?;
            match self.next(rt).await? {
                None => return Ok(None),
                Some(MorselOutput::Batch(batch)) if batch.rows > 0 => return Ok(Some(batch)),
                Some(_) => {}
            }
        }
    }

    /// Waits for the workers and propagates any worker's panic to the statement.
    async fn check_workers(&mut self) {
        for worker in self.workers.drain(..) {
            if let Err(e) = worker.await
                && e.is_panic()
            {
                resume_unwind(e.into_panic());
            }
        }
    }
}

impl SharedPipelineState {
    /// Processes morsels until none remain or the consumer is gone.
    async fn run(&self, statement: &StatementContext) {
        while let Ok(place) = self.ahead.acquire().await {
            place.forget();
            let Some((morsel, is_first, parts)) = self.begin_next() else {
                return;
            };
            let done = self.run_morsel(morsel, is_first, statement, &parts).await;
            let failed = done.is_err();
            // Sending fails if the consumer has dropped the stream.
            if parts.give(done.map(|()| MorselOutput::End)).await.is_err() || failed {
                return;
            }
        }
    }

    /// Takes the next morsel. Returns it, whether it is the first morsel, and the sender for its output.
    fn begin_next(&self) -> Option<(Morsel, bool, MorselSender)> {
        let mut morsels = self.morsels.lock();
        let Some(morsel) = morsels.left.pop_front() else {
            morsels.begun = None;
            // Wake the next worker so that it also sees that no morsels remain.
            self.ahead.add_permits(1);
            return None;
        };
        let (parts, taker) = output_queue::queue();
        morsels.begun.as_ref()?.send(taker).ok()?;
        Some((morsel, std::mem::take(&mut morsels.are_all_left), parts))
    }

    async fn run_morsel(
        &self,
        morsel: Morsel,
        is_first: bool,
        statement: &StatementContext,
        parts: &MorselSender,
    ) -> Result<()> {
        let mut out = MorselSink {
            groups: self.grouping.as_ref().map(Groups::new),
            memory: statement.memory.empty_reservation(),
            may_give_up: is_first,
            statement,
            parts,
        };
        match (&*self.pipeline.source, morsel) {
            (Source::Table(table), Morsel::Range(range)) => match &table.pushdown {
                Some(pushdown) => self.scan_pushed(table, pushdown, range, &mut out).await?,
                None => self.scan(table, range, &mut out).await?,
            },
            (Source::Batches(kept), Morsel::Batch(at)) => {
                count(&self.pipeline.counted, kept.batches[at].rows, Instant::now());
                self.pass(0, kept.batches[at].clone(), &mut out).await?;
            }
            _ => return Err(Error::bug("a morsel does not match its pipeline's source")),
        }
        match out.groups {
            Some(groups) => {
                parts
                    .give(Ok(MorselOutput::Groups(Box::new(groups), out.memory)))
                    .await
            }
            None => Ok(()),
        }
    }

    async fn scan(&self, table: &TableSource, range: KeyRange, out: &mut MorselSink<'_>) -> Result<()> {
        let options = table.scan_options(out.statement);
        let ScanReadContext { store, ts, .. } = &self.reading;
        self.reading.record(&table.scan, [range.clone()]);
        let mut scan = store.scan(range, *ts, options)?;
        loop {
            // Preallocate the full size to avoid repeated copying as the batch grows.
            let bytes = options.batch_bytes;
            let mut stored = KvBatch::with_capacity(bytes / 64, bytes + bytes / 8);
            if !scan.next_batch(&mut stored).await? {
                return Ok(());
            }
            out.statement.turn().await?;
            let began = Instant::now();
            let (batch, _) = table.read(stored, &self.reading, out.statement).await?;
            count(&self.pipeline.counted, batch.rows, began);
            self.pass(0, batch, out).await?;
        }
    }

    async fn scan_pushed(
        &self,
        table: &TableSource,
        pushdown: &Pushdown,
        range: KeyRange,
        out: &mut MorselSink<'_>,
    ) -> Result<()> {
        if range.is_empty() {
            return Ok(());
        }
        let ScanReadContext { store, ts, eval, .. } = &self.reading;
        let start = range.start.clone();
        let mut stream = pushdown.program.run(
            store,
            vec![range],
            *ts,
            run_options(pushdown, eval, out.statement),
        );
        let mut values = Vec::new();
        while let Some(page) = stream.next(&mut values).await? {
            out.statement
                .count_rows_scanned(&table.scan, page.scanned_rows as usize);
            out.statement.count_bytes_read(page.received_bytes as usize);
            out.statement.turn().await?;
            let mut values = values.drain(..);
            for first in (0..page.rows).step_by(PUSHED_ROWS) {
                let began = Instant::now();
                let rows = (PUSHED_ROWS.min(page.rows - first), &mut values);
                let batch = table
                    .read_page(pushdown, rows, &start, &self.reading, out.statement)
                    .await?;
                count(&self.pipeline.counted, batch.rows, began);
                self.pass(0, batch, out).await?;
                out.statement.turn().await?;
            }
        }
        Ok(())
    }

    /// Passes a batch through the pipeline's steps, starting at index `step`.
    fn pass<'f>(
        &'f self,
        step: usize,
        mut batch: Batch,
        out: &'f mut MorselSink<'_>,
    ) -> BoxFuture<'f, Result<()>> {
        Box::pin(async move {
            let eval = &self.reading.eval;
            for (at, (step, operator)) in self.pipeline.steps.iter().enumerate().skip(step) {
                if batch.rows == 0 {
                    return Ok(());
                }
                let mut began = Instant::now();
                batch = match &**step {
                    Step::Filter(conditions) => {
                        let kept = rows_where(conditions, &batch, all(batch.rows), eval)?;
                        batch.take(&kept)
                    }
                    Step::Project(exprs) => {
                        let rows = all(batch.rows);
                        let value = |expr: &Option<Expr>| -> Result<_> {
                            expr.as_ref()
                                .map(|expr| expr.eval_column(&batch, &rows, eval))
                                .transpose()
                        };
                        Batch {
                            rows: batch.rows,
                            columns: exprs.iter().map(value).collect::<Result<_>>()?,
                        }
                    }
                    Step::Cut(width) => {
                        batch.columns.truncate(*width);
                        batch
                    }
                    Step::Place { columns, width } => {
                        let mut placed = Batch::new(batch.rows, *width);
                        for (column, slot) in columns {
                            placed.columns[*slot] = batch.columns[*column].clone();
                        }
                        placed
                    }
                    Step::Semi(semi) => semi.apply(batch, eval)?,
                    Step::Join(join) => {
                        let mut probe = join.probe(batch, eval)?;
                        while let Some(joined) = probe.next(eval)? {
                            count(operator, joined.rows, began);
                            out.statement.turn().await?;
                            self.pass(at + 1, joined, out).await?;
                            began = Instant::now();
                        }
                        return Ok(());
                    }
                    Step::Lookup(lookup) => return self.look_up(at, lookup, batch, out).await,
                };
                count(operator, batch.rows, began);
            }
            if batch.rows == 0 {
                return Ok(());
            }
            match (&mut out.groups, &self.grouping) {
                (Some(groups), Some(grouping)) => {
                    groups.add(grouping, &batch, eval)?;
                    let more = (groups.memory_bytes() as u64).saturating_sub(out.memory.bytes());
                    Ok(out.memory.grow(more)?)
                }
                _ => {
                    out.may_give_up = false;
                    // Compact the batch so that it does not retain its whole source buffer while it is
                    // queued.
                    batch.compact();
                    out.parts.give(Ok(MorselOutput::Batch(batch))).await
                }
            }
        })
    }
}

impl SharedPipelineState {
    /// Passes a batch through the lookup step at index `at` and the steps that follow.
    async fn look_up(
        &self,
        at: usize,
        lookup: &LookupStep,
        batch: Batch,
        out: &mut MorselSink<'_>,
    ) -> Result<()> {
        let rows = all(batch.rows);
        let mut left = &rows[..];
        let (mut rows_per_batch, mut most) = (lookup.lefts(), usize::MAX);
        while !left.is_empty() {
            let mut began = Instant::now();
            let (now, later) = left.split_at(rows_per_batch.min(most).min(left.len()));
            let lefts = batch.take(now);
            let found = match lookup.find(&lefts, &self.reading, out.statement).await {
                Ok(found) => found,
                // The right rows did not fit in memory, which could not be known in advance. Retry the lookup
                // with fewer left rows.
                Err(e) if now.len() > 1 && !out.may_give_up && is_too_large(&e, out.statement) => {
                    most = now.len().div_ceil(4);
                    continue;
                }
                Err(e) => return Err(e),
            };
            rows_per_batch = found.next_lefts(now.len());
            let mut probe = lookup.probe(lefts, &found);
            while let Some(joined) = probe.next(&self.reading.eval)? {
                count(&self.pipeline.steps[at].1, joined.rows, began);
                out.statement.turn().await?;
                self.pass(at + 1, joined, out).await?;
                began = Instant::now();
            }
            left = later;
        }
        Ok(())
    }
}

/// Returns whether the error is a recoverable out-of-memory failure, after which another execution strategy
/// can be tried.
pub(super) fn is_too_large(error: &Error, statement: &StatementContext) -> bool {
    error.code == code::query_memory_exceeded && !statement.cancel.is_cancelled()
}

fn count(operator: &Option<Arc<OperatorCounters>>, rows: usize, began: Instant) {
    if let Some(operator) = operator {
        operator.add(rows, began);
    }
}

/// The destination of a morsel's output rows.
struct MorselSink<'w> {
    groups: Option<Groups>,
    /// The memory reserved for `groups`.
    memory: MemoryReservation,
    /// Whether the pipeline has delivered no rows yet, so that it can still fall back to row-based execution
    /// if memory runs out.
    may_give_up: bool,
    statement: &'w StatementContext,
    parts: &'w MorselSender,
}
