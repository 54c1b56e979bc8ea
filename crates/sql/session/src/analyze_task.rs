//! Distributed ANALYZE for large tables. Each subtask scans some key ranges and writes its partial statistics
//! to the store. The requesting node merges the partial statistics and stores the result as if it had scanned
//! the table itself.
//!
//! Keys in the store (all numbers are big-endian):
//!
//! - `i/analyze/<task>` holds the ID of the requesting node.
//! - `i/analyze/<task><ordinal u32><chunk u32>` holds one chunk of a subtask's partial statistics.
//!
//! Partial statistics are written only while `i/analyze/<task>` exists. Cleanup therefore deletes that key
//! before the chunks.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::FutureExt;
use ilmenite_base::{ErrorClass, rng};
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{Catalog, ColumnId, TableInfo};
use ilmenite_error::{Error, Result};
use ilmenite_sort::MemoryBudget;
use ilmenite_stats::{StatisticsCollector, StatisticsDetail, TableStatistics, TableSurvey};
use ilmenite_store::rows::pairs_at;
use ilmenite_store::{Check, CommitOptions, KeyRange, ScanOptions, StoreRef, Transaction, TxnMode, run_txn};
use ilmenite_table::{SizedKeyRange, part_bytes};
use ilmenite_task::{
    AwaitedKind, Bottleneck, Cleanup, NOMINAL_SLOTS, Plan, PlanInput, Progress, SubtaskContext, Task,
    TaskError, TaskId, TaskKind, TaskSpec, TaskState, TaskStatus, Tasks,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const KIND: &str = "analyze";
const PREFIX: &[u8] = b"i/analyze/";
/// The minimum table size for a distributed ANALYZE. For smaller tables, planning subtasks and waking other
/// nodes costs more than it saves.
const LEAST_BYTES: u64 = 256 << 20;
/// The size of a stored chunk of partial statistics, which is well below every store's value size limit.
const CHUNK_BYTES: usize = 1 << 20;

/// The parameters of a distributed ANALYZE, stored as the task's `meta`.
#[derive(Serialize, Deserialize)]
struct AnalyzeRequest {
    table: TableInfo,
    only: Option<Vec<ColumnId>>,
    detail: StatisticsDetail,
    /// The memory that the requesting node has reserved for merging the partial statistics.
    memory_bytes: u64,
    /// The table's key ranges. The requesting node splits them according to the number of subtasks that all
    /// participating nodes can run concurrently.
    ranges: Vec<SizedKeyRange>,
    /// A copy of `table` that all subtasks on this node share.
    #[serde(skip)]
    shared: OnceLock<Arc<TableInfo>>,
}

ilmenite_base::json_codec!(AnalyzeRequest);

impl AnalyzeRequest {
    fn shared_table(&self) -> Arc<TableInfo> {
        self.shared.get_or_init(|| Arc::new(self.table.clone())).clone()
    }
}

/// Returns the minimum table size for a distributed ANALYZE.
fn least_bytes() -> u64 {
    fail::fail_point!("analyze::distribute", |_| 0);
    LEAST_BYTES
}

fn key(task: TaskId, numbers: &[u32]) -> Bytes {
    let mut key = [PREFIX, &task.to_be_bytes()].concat();
    key.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
    key.into()
}

fn parse<T: DeserializeOwned>(value: &Value) -> Result<T> {
    serde_json::from_value(value.clone())
        .map_err(|e| Error::bug(format!("cannot parse the metadata of an ANALYZE task: {e}")))
}

fn of_framework(error: ilmenite_task::Error) -> Error {
    match error {
        ilmenite_task::Error::Store(error) => error.into(),
        other => Error::other(other.class(), other.to_string()),
    }
}

/// Converts an error to a task error that carries the SQL error code back to the requesting node. Resource
/// errors are reclassified as permanent, because they would otherwise pause the task, and a paused ANALYZE
/// task would never be resumed.
fn failed(error: Error) -> TaskError {
    let class = match error.class() {
        ErrorClass::Resource => ErrorClass::Permanent,
        class => class,
    };
    TaskError {
        class,
        detail: Some(json!(error.code)),
        message: error.message,
    }
}

/// The worker side of distributed ANALYZE: the task kind that scans key ranges.
pub(crate) struct AnalyzeKind {
    store: StoreRef,
    /// The memory budget, which is shared with index builds.
    memory: MemoryBudget,
    slots: u32,
}

impl AnalyzeKind {
    pub(crate) fn new(store: StoreRef, memory: MemoryBudget, slots: u32) -> Self {
        AnalyzeKind { store, memory, slots }
    }

    async fn read(&self, context: &SubtaskContext, asked: &AnalyzeRequest) -> Result<()> {
        let gathering = StatisticsCollector {
            store: self.store.clone(),
            table: asked.shared_table(),
            only: asked.only.clone(),
            detail: asked.detail,
            memory_bytes: asked.memory_bytes,
            cancel: context.cancel.clone(),
        };
        let ranges: Vec<KeyRange> = parse(&context.subtask.meta)?;
        let pieces = context.task.subtasks;
        let bytes = gathering
            .piece_memory_bytes(pieces)
            .min(self.memory.share(self.slots as usize));
        let taken = self.memory.acquire(bytes, &context.cancel);
        let taken = context.report.waiting_for(Bottleneck::MemoryBudget, taken).await;
        let _memory = taken.map_err(|e| Error::other(e.class(), e.to_string()))?;
        // Open a transaction to delay MVCC garbage collection while this subtask scans. One transaction for
        // the whole ANALYZE would delay garbage collection for the entire table scan, even after the
        // requesting node had failed.
        let held = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        let report = context.report.clone();
        let seen = move |rows: u64| {
            report.progress(Progress {
                rows,
                ..Progress::default()
            });
        };
        let piece = gathering.read_piece(ranges, pieces, bytes, seen).await?;
        drop(held);
        self.leave(context.task.id, context.subtask.ordinal, piece).await
    }

    /// Writes a subtask's partial statistics to the store. If the subtask runs more than once, the first
    /// result wins.
    async fn leave(&self, task: TaskId, ordinal: u32, piece: Bytes) -> Result<()> {
        let left = run_txn(&self.store, CommitOptions::default(), |txn| {
            let piece = piece.clone();
            async move {
                let Some(asker) = txn.get(&key(task, &[])).await? else {
                    return Err(Error::other(
                        ErrorClass::Permanent,
                        "the ANALYZE task was abandoned by the node that requested it",
                    ));
                };
                if txn.get(&key(task, &[ordinal, 0])).await?.is_none() {
                    txn.require(key(task, &[]), Some(asker));
                    for (at, chunk) in piece.chunks(CHUNK_BYTES).enumerate() {
                        let key = key(task, &[ordinal, at as u32]);
                        txn.put(key, piece.slice_ref(chunk), Check::Unchanged)?;
                    }
                }
                Ok::<_, Error>(())
            }
            .boxed()
        });
        left.await
    }

    async fn delete_chunks(&self, task: TaskId) -> Result<()> {
        self.delete(vec![key(task, &[])]).await?;
        let options = ScanOptions {
            key_only: true,
            ..ScanOptions::default()
        };
        let (range, ts) = (KeyRange::prefix(&key(task, &[])), self.store.timestamp().await?);
        let chunks = pairs_at(&self.store, range, ts, options).await?;
        self.delete(chunks.into_iter().map(|(key, _)| key).collect())
            .await
    }

    async fn delete(&self, keys: Vec<Bytes>) -> Result<()> {
        let deleted = run_txn(&self.store, CommitOptions::default(), |txn| {
            let keys = keys.clone();
            async move { keys.into_iter().try_for_each(|key| txn.delete(key, Check::None)) }.boxed()
        });
        Ok(deleted.await?)
    }
}

#[boxed_async]
impl TaskKind for AnalyzeKind {
    fn name(&self) -> &'static str {
        KIND
    }

    fn steps(&self) -> &'static [&'static str] {
        &["read"]
    }

    fn awaited(&self) -> Option<&dyn AwaitedKind> {
        Some(self)
    }

    fn is_low_priority(&self) -> bool {
        true
    }

    /// Only the first attempt to finish stores its partial statistics.
    fn may_overlap(&self, _task: &Task, _step: usize) -> bool {
        true
    }

    /// Plans the subtasks. The ranges of small partitions are combined into one subtask.
    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        let ranges = input.task.meta.parsed::<AnalyzeRequest>()?.ranges.clone();
        let all_bytes: u64 = ranges.iter().map(|piece| piece.bytes).sum();
        let enough = part_bytes(all_bytes, input.slots);
        let mut subtasks: Vec<(u64, Vec<KeyRange>)> = Vec::new();
        for SizedKeyRange { range, bytes } in ranges {
            match subtasks.last_mut() {
                Some((sum, together)) if *sum + bytes <= enough => {
                    *sum += bytes;
                    together.push(range);
                }
                _ => subtasks.push((bytes, vec![range])),
            }
        }
        let subtasks = subtasks.iter().map(|(_, together)| json!(together)).collect();
        Ok(Plan::last_page(
            subtasks,
            format!("{all_bytes} bytes for {} slots", input.slots),
        ))
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        let asked = context.task.meta.parsed::<AnalyzeRequest>()?;
        self.read(&context, &asked).await.map_err(failed)?;
        Ok(Value::Null)
    }

    /// Does nothing, because the partial statistics are needed after the task ends. `delete_results` deletes them.
    async fn clean_up(&self, _task: &Task) -> Result<Cleanup, TaskError> {
        Ok(Cleanup::Done)
    }
}

#[boxed_async]
impl AwaitedKind for AnalyzeKind {
    fn request_key(&self, task: TaskId) -> Bytes {
        key(task, &[])
    }

    fn requester(&self, request: &[u8]) -> Option<String> {
        String::from_utf8(request.to_vec()).ok()
    }

    async fn delete_results(&self, task: &Task) -> Result<(), TaskError> {
        self.delete_chunks(task.id).await.map_err(failed)
    }
}

/// The requesting side of distributed ANALYZE, which submits tasks and merges their results.
pub(crate) struct DistributedAnalyzer<'a> {
    pub catalog: &'a Catalog,
    pub tasks: &'a Arc<Tasks>,
}

impl DistributedAnalyzer<'_> {
    /// Collects statistics on all nodes, and calls `seen` with the number of rows scanned so far. Returns
    /// `None` if distributing the work would not help.
    pub(crate) async fn gather(
        &self,
        of: &StatisticsCollector,
        survey: &TableSurvey,
        seen: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<Option<TableStatistics>> {
        let service_scope = self.catalog.task_scope();
        let mut nodes = self.catalog.live_nodes().await?;
        nodes.retain(|node| service_scope.is_empty() || node.service_scope == service_scope);
        // A node outside the scope must not scan a large table itself, even if it has to wait for workers.
        let is_offloaded = !nodes.iter().any(|node| node.id == self.catalog.node_id());
        if !is_offloaded && (nodes.len() < 2 || self.are_slots_taken().await?) {
            return Ok(None);
        }
        let slots: u32 = nodes.iter().map(|node| node.slots).sum();
        let ranges = survey.cut(if slots == 0 { NOMINAL_SLOTS } else { slots });
        let bytes: u64 = ranges.iter().map(|piece| piece.bytes).sum();
        let least_ranges = if is_offloaded { 1 } else { 2 };
        if ranges.len() < least_ranges || bytes < least_bytes() {
            return Ok(None);
        }
        let asked = AnalyzeRequest {
            table: TableInfo::clone(&of.table),
            only: of.only.clone(),
            detail: of.detail,
            memory_bytes: of.memory_bytes,
            ranges,
            shared: OnceLock::new(),
        };
        let spec = TaskSpec {
            key: format!("{KIND}/{}", rng::hex_id()),
            kind: KIND.into(),
            meta: json!(asked),
            service_scope,
            ..TaskSpec::default()
        };
        let requester = self.catalog.node_id().to_owned().into();
        let task = self
            .tasks
            .submit_awaited(spec, requester)
            .await
            .map_err(of_framework)?;
        let found = self.add_up(task.id, of, survey, seen).await?;
        task.release().await;
        Ok(Some(found))
    }

    /// Returns whether other kinds of distributed task, such as index builds or backups, are active. ANALYZE
    /// should neither queue behind them nor compete with them for the nodes' subtask slots.
    async fn are_slots_taken(&self) -> Result<bool> {
        let tasks = self.tasks.list().await.map_err(of_framework)?;
        let works = |task: &Task| !task.state.is_final() && task.state != TaskState::Paused;
        Ok(tasks.iter().any(|task| task.kind != KIND && works(task)))
    }

    /// Waits for the task to finish and merges its partial statistics.
    async fn add_up(
        &self,
        id: TaskId,
        of: &StatisticsCollector,
        survey: &TableSurvey,
        seen: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<TableStatistics> {
        let tell = |status: &TaskStatus| seen(status.steps.iter().map(|step| step.progress.rows).sum());
        let task = tokio::select! {
            biased;
            task = self.tasks.watch(id, &of.cancel, tell) => task.map_err(of_framework)?,
            () = self.until_changed(&of.table) => return Err(Error::table_changed()),
        };
        // Check for a schema change regardless of the task's outcome, because the workers may have read rows
        // of a table definition that this node has not loaded yet.
        self.catalog.refresh().await?;
        if !self.is_unchanged(&of.table) {
            return Err(Error::table_changed());
        }
        if let (false, Some(error)) = (task.state == TaskState::Succeed, task.error) {
            return Err(match error.detail.as_ref().and_then(Value::as_u64) {
                Some(code) => Error::kept(code as u16, error.message),
                None => Error::other(error.class, error.message),
            });
        }
        let mut sum = of.sum()?;
        for ordinal in 0..task.subtasks {
            if of.cancel.is_cancelled() {
                return Err(Error::query_interrupted());
            }
            let (range, ts) = (
                KeyRange::prefix(&key(id, &[ordinal])),
                of.store.timestamp().await?,
            );
            let chunks = pairs_at(&of.store, range, ts, ScanOptions::default()).await?;
            let mut piece = Vec::with_capacity(chunks.iter().map(|(_, chunk)| chunk.len()).sum());
            for (_, chunk) in chunks {
                piece.extend_from_slice(&chunk);
            }
            // If a subtask's partial statistics are missing, `piece` is empty and fails to decode, so that
            // case is reported as an error too.
            sum.merge_packed(&piece)?;
        }
        Ok(of.conclude(sum, survey).await?)
    }

    /// Returns whether the parts of the table's definition that statistics depend on are unchanged.
    fn is_unchanged(&self, table: &TableInfo) -> bool {
        self.catalog.view().table_by_id(table.id).is_some_and(|now| {
            (now.state, now.rows_since) == (table.state, table.rows_since)
                && now.columns == table.columns
                && now.indexes == table.indexes
                && now.physical_ids().eq(table.physical_ids())
        })
    }

    async fn until_changed(&self, table: &TableInfo) {
        let mut versions = self.catalog.changed();
        while self.is_unchanged(table) && versions.changed().await.is_ok() {}
    }
}
