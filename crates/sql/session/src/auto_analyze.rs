//! Auto-analyze: refreshes stale table statistics in the background. The DDL owner analyzes one table at a
//! time, either on a low-priority thread or as a distributed task.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use ilmenite_base::background::BackgroundRuntime;
use ilmenite_base::memory::{MemoryReservation, MemoryTracker};
use ilmenite_base::{ErrorClass, clock};
use ilmenite_catalog::{ColumnId, LockMode, OwnerTerm, PeriodicService, ServiceResult, TableId, TableRef};
use ilmenite_error::{Error, Result, code};
use ilmenite_stats::write_counters::{self, AnalyzeCheckpoint, WriteCounters};
use ilmenite_stats::{SAMPLE_BYTES, StatisticsCollector, StatisticsDetail, TableStatistics, TableSurvey};
use tokio_util::sync::CancellationToken;

use crate::analyze_task::DistributedAnalyzer;
use crate::node_services::NodeServices;

/// The interval at which modified row counts are flushed to the store and tables are checked for stale
/// statistics.
const POLL: Duration = Duration::from_secs(5);
/// A search for stale statistics reads the counters of all tables. After a search that finds none, the next
/// waits this many times as long as the search took, which bounds its share of the CPU.
const SEARCH_REST: u32 = 200;
const MAX_SEARCH_REST: Duration = Duration::from_secs(60);
/// The minimum number of modified rows that triggers auto-analyze. Statistics matter little for fewer rows,
/// because reading them is fast with any plan.
const LEAST_ROWS: u64 = 1_000;
/// The smallest amount of memory to request for a sample when the process is short of memory.
const LEAST_MEMORY_BYTES: u64 = 2 << 20;
const DAY_MINUTES: i64 = 24 * 60;

/// Starts the task that stores this node's counts of modified rows and its recorded statements, and the DDL owner's
/// search for stale tables.
pub(crate) fn start(engine: &Arc<NodeServices>, stop: &CancellationToken) {
    let analyzer = AutoAnalyzer {
        engine: Arc::downgrade(engine),
        stop: stop.clone(),
        pause: POLL,
    };
    engine.catalog.spawn_periodic("auto-analyze", stop, analyzer);
    let engine = Arc::downgrade(engine);
    tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
        loop {
            tokio::time::sleep(POLL).await;
            let Some(engine) = engine.upgrade() else { return };
            if let Err(error) = engine.flush_written_rows().await {
                tracing::warn!(%error, "cannot flush the modified row counts to the store; will retry");
            }
            if let Err(error) = engine.summary.save_statements(&engine.catalog).await {
                tracing::warn!(%error, "cannot store the recorded statements; will retry");
            }
        }
    }));
}

struct AutoAnalyzer {
    engine: Weak<NodeServices>,
    stop: CancellationToken,
    pause: Duration,
}

impl PeriodicService for AutoAnalyzer {
    fn pause(&self) -> Duration {
        self.pause
    }

    fn run<'a>(&'a mut self, _: &'a OwnerTerm) -> BoxFuture<'a, ServiceResult> {
        Box::pin(async move {
            self.pause = POLL;
            let Some(engine) = self.engine.upgrade().filter(|engine| is_time(engine)) else {
                return Ok(());
            };
            engine.flush_written_rows().await?;
            let began = Instant::now();
            match analyze_next(&engine, &self.stop).await? {
                Some(table) => {
                    tracing::info!(table = %table.name, "auto-analyze updated the statistics of a table with many modified rows")
                }
                None => self.pause = (began.elapsed() * SEARCH_REST).clamp(POLL, MAX_SEARCH_REST),
            }
            Ok(())
        })
    }
}

/// Returns whether auto-analyze may run: `tidb_enable_auto_analyze` is on, and the time is between
/// `tidb_auto_analyze_start_time` and `tidb_auto_analyze_end_time`.
fn is_time(engine: &NodeServices) -> bool {
    let globals = &engine.globals;
    let minute = |name| minute_of_day(&globals.get(name));
    let now = clock::since_epoch().as_secs() as i64 / 60;
    let (start, end) = (
        minute("tidb_auto_analyze_start_time"),
        minute("tidb_auto_analyze_end_time"),
    );
    globals.flag("tidb_enable_auto_analyze")
        && match (start, end) {
            (Some(start), Some(end)) => {
                let since = |from: i64| (now - from).rem_euclid(DAY_MINUTES);
                since(start) <= (end - start).rem_euclid(DAY_MINUTES)
            }
            _ => true,
        }
}

/// Parses `HH:MM ±HHMM` into the minute of the day in UTC.
pub fn minute_of_day(text: &str) -> Option<i64> {
    let (time, zone) = text.split_once(' ')?;
    let (hours, minutes) = time.split_once(':')?;
    let (sign, zone) = match zone.split_at_checked(1)? {
        ("+", zone) => (1, zone),
        ("-", zone) => (-1, zone),
        _ => return None,
    };
    let (zone_hours, zone_minutes) = zone.split_at_checked(2)?;
    let number = |digits: &str, most: i64| digits.parse().ok().filter(|n| (0..=most).contains(n));
    let minutes = number(hours, 23)? * 60 + number(minutes, 59)?;
    let zone = number(zone_hours, 14)? * 60 + number(zone_minutes, 59)?;
    Some((minutes - sign * zone).rem_euclid(DAY_MINUTES))
}

/// Reserves memory for ANALYZE's row sample, halving the request until it fits, because a smaller sample is
/// better than no statistics. The memory does not come from the index build budget, because a build would
/// then have to wait for ANALYZE's whole table scan.
pub fn take_memory(of: &Arc<MemoryTracker>) -> Result<MemoryReservation> {
    let mut bytes = SAMPLE_BYTES;
    loop {
        match of.hold(bytes) {
            Err(_) if bytes > LEAST_MEMORY_BYTES => bytes /= 2,
            held => return Ok(held?),
        }
    }
}

/// Analyzes the table with the most outdated statistics and returns it. Returns `None` if no table is due.
pub async fn analyze_next(engine: &Arc<NodeServices>, stop: &CancellationToken) -> Result<Option<TableRef>> {
    let ratio: f64 = engine
        .globals
        .get("tidb_auto_analyze_ratio")
        .parse()
        .unwrap_or_default();
    let mut most: Option<(f64, TableRef)> = None;
    for (id, written) in write_counters::of_all(&engine.store).await? {
        let Some(table) = engine.catalog.view().table_by_id(id).cloned() else {
            write_counters::forget(&engine.store, id, engine.catalog.commit_options()?).await?;
            continue;
        };
        // A dump locks a table while it fills it, and would outdate each of the statistics.
        let is_being_loaded = engine
            .catalog
            .view()
            .lock(id)
            .is_some_and(|lock| lock.mode == LockMode::Write);
        if table.obstacle.is_some() || is_being_loaded {
            continue;
        }
        let part = written.part_since_tried();
        let is_due = !written.locked && written.since_analyzed() >= LEAST_ROWS && ratio > 0.0 && part > ratio;
        if is_due && most.as_ref().is_none_or(|(known, _)| part > *known) {
            most = Some((part, table));
        }
    }
    let Some((_, table)) = most else {
        return Ok(None);
    };
    // Auto-analyze's memory is charged to no particular connection, but it counts towards the total for all
    // connections.
    let memory = take_memory(&Arc::default())?;
    let gathering = StatisticsCollector {
        store: engine.store.clone(),
        table: table.clone(),
        only: None,
        detail: StatisticsDetail::default(),
        memory_bytes: memory.bytes(),
        cancel: stop.clone(),
    };
    let gathered = gather(engine, gathering, 1, |_| {});
    let kept = keep_gathered(engine, table.id, gathered).await;
    // Record the failure to delay the next auto-analyze of this table. A concurrent schema change or a
    // shutdown does not count as a failure, so the table remains due for analysis.
    if kept.as_ref().is_err_and(|e| e.code != code::table_changed) && !stop.is_cancelled() {
        let failed = |written: &mut WriteCounters| written.failed_at = written.rows;
        write_counters::update(&engine.store, table.id, engine.catalog.commit_options()?, failed).await?;
    }
    kept.map(|_| Some(table))
}

/// Collects and stores the statistics of some columns, and keeps those of the others.
pub async fn analyze_columns(
    engine: &NodeServices,
    table: TableRef,
    columns: Vec<ColumnId>,
    cancel: CancellationToken,
) -> Result<()> {
    let (id, memory) = (table.id, take_memory(&Arc::default())?);
    let gathering = StatisticsCollector {
        store: engine.store.clone(),
        table,
        only: Some(columns),
        detail: StatisticsDetail::default(),
        memory_bytes: memory.bytes(),
        cancel,
    };
    let found = gather(engine, gathering, ilmenite_base::cpu::count(), |_| {}).await?;
    Ok(ilmenite_stats::write(&engine.store, id, &found, engine.catalog.commit_options()?).await?)
}

/// Awaits and stores newly collected statistics. Rows modified before collection began no longer count
/// towards the next auto-analyze.
pub async fn keep_gathered(
    engine: &NodeServices,
    table: TableId,
    gathered: impl Future<Output = Result<TableStatistics>>,
) -> Result<TableStatistics> {
    engine.flush_written_rows().await?;
    let before = write_counters::of_table(&engine.store, table).await?.rows;
    let found = gathered.await?;
    let options = engine.catalog.commit_options()?;
    ilmenite_stats::write(&engine.store, table, &found, options).await?;
    let analyzed = AnalyzeCheckpoint {
        written: before,
        rows: found.rows,
    };
    let keep = move |written: &mut WriteCounters| written.analyzed = Some(analyzed);
    write_counters::update(&engine.store, table, options, keep).await?;
    engine.known_tables.forget(table);
    Ok(found)
}

/// Collects statistics with a distributed task. Returns `None` if this node should scan the table alone.
pub fn gather_on_all_nodes<'a>(
    engine: &'a NodeServices,
    gathering: &'a StatisticsCollector,
    survey: &'a TableSurvey,
    seen: &'a (dyn Fn(u64) + Send + Sync),
) -> BoxFuture<'a, Result<Option<TableStatistics>>> {
    Box::pin(async move {
        if engine.catalog.is_alone() || !engine.globals.flag("tidb_enable_dist_task") {
            return Ok(None);
        }
        let analyzer = DistributedAnalyzer {
            catalog: &engine.catalog,
            tasks: &engine.node.tasks,
        };
        Box::pin(analyzer.gather(gathering, survey, seen)).await
    })
}

/// Collects a table's statistics on all nodes if possible, and otherwise on `threads` low-priority threads of
/// this node.
pub async fn gather(
    engine: &NodeServices,
    gathering: StatisticsCollector,
    threads: usize,
    seen: impl Fn(u64) + Send + Sync + 'static,
) -> Result<TableStatistics> {
    let survey = gathering.survey().await?;
    if let Some(found) = gather_on_all_nodes(engine, &gathering, &survey, &seen).await? {
        return Ok(found);
    }
    let background = BackgroundRuntime::new("analyze", threads).map_err(|error| {
        Error::other(
            ErrorClass::Resource,
            format!("cannot start the threads for ANALYZE: {error}"),
        )
    })?;
    let (background, cancel) = (Arc::new(background), gathering.cancel.clone());
    let threads = background.clone();
    let found = background.start(async move {
        let _threads = threads;
        gathering.run(survey, seen).await
    });
    // On cancellation, return without waiting for the background work. Sorting the sample does not check for
    // cancellation and can take a long time on throttled threads.
    let found = cancel.run_until_cancelled(found).await;
    let found = found.ok_or(ilmenite_store::Error::Cancelled)?;
    Ok(found.map_err(|error| Error::bug(format!("gathering statistics failed: {error}")))??)
}
