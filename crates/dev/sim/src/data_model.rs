//! Runs the subtasks of an index build without moving any data, for builds that are too large to run.
//!
//! A modelled subtask gets its real parameters from the real planner. It computes how many bytes and object
//! requests they imply, spends the corresponding virtual time while it reports progress and checkpoints, and
//! returns an output from which the real planner continues. The index keys are distributed uniformly over the
//! table, which is the worst case for a sort, because every run overlaps every other.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_backfill::meta::{
    BuildMeta, FinishOutput, IngestOutput, MergeMeta, MergeOutput, ReadIndexOutput, ReadMeta, ReadOutput,
    SubtaskRange, VerifyPart,
};
use ilmenite_backfill::sizing::merge_resources;
use ilmenite_base::ErrorClass;
use ilmenite_catalog::TableId;
use ilmenite_codec::key::{index_prefix, record_prefix};
use ilmenite_objstore::ObjectStorage;
use ilmenite_sort::{
    MergeMemory, PlannedRange, RunLayout, RunSet, RunSorter, RunSummary, SUMMARY_KEYS, WriterOptions,
    sample_positions,
};
use ilmenite_store::{KeyRange, Region};
use ilmenite_task::{Progress, SubtaskContext, TaskError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::Instant;

use crate::heap::UnmeteredMutex;
use crate::link::Link;
use crate::modelled_keys::{ModelledKeys, digest};
use crate::store_state::SimStoreState;

/// The sizes of a row and of an index entry, each with its key.
pub const ROW_BYTES: u64 = 100;
pub const ENTRY_BYTES: u64 = 50;
pub const REGION_BYTES: u64 = 1 << 30;
/// The number of bytes that one slot reads or writes per second.
pub const SLOT_BYTES_PER_SECOND: u64 = 100_000_000;
/// The time that each object request adds to a subtask: 20 ms of latency, with four requests in flight.
pub const REQUEST_TIME: Duration = Duration::from_millis(5);
/// The interval between checkpoints. A real subtask writes them more often, which loses less work in a
/// failure but would dominate the cost of the simulation.
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(120);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

/// The cost of a subtask that runs once at full speed, or the total of several.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Work {
    pub subtasks: u64,
    pub rows: u64,
    /// The bytes read plus the bytes written.
    pub bytes: u64,
    pub gets: u64,
    pub puts: u64,
    /// The number of earlier subtasks whose outputs are read to find the runs.
    pub inputs: u64,
}

impl Work {
    pub fn seconds(&self) -> f64 {
        let requests = (self.gets + self.puts) as f64 * REQUEST_TIME.as_secs_f64();
        self.bytes as f64 / SLOT_BYTES_PER_SECOND as f64 + requests
    }

    pub fn add(&mut self, other: &Work) {
        self.subtasks += other.subtasks;
        self.rows += other.rows;
        self.bytes += other.bytes;
        self.gets += other.gets;
        self.puts += other.puts;
        self.inputs += other.inputs;
    }
}

/// The work of one step, and the virtual time from its first attempt's start to its last subtask's end.
#[derive(Debug, Clone)]
pub struct StepRecord {
    pub name: &'static str,
    pub work: Work,
    pub time: Range<Instant>,
    /// The number of attempts that started, including repeated and duplicated ones.
    pub attempts: u64,
    /// The runs of each finished subtask, by ordinal.
    outputs: Vec<Option<ModelledRuns>>,
}

/// The runs that one subtask wrote. Their entries are spread evenly over the index keys with these ranks.
#[derive(Debug, Clone, Default)]
struct ModelledRuns {
    ranks: Range<u64>,
    entries: f64,
    overlap: u64,
}

/// A modelled subtask's cost and results.
struct Outcome {
    work: Work,
    runs: ModelledRuns,
    output: Value,
}

pub struct DataModel {
    rows: ModelledKeys,
    /// The index keys as they are sorted, without their prefix.
    sorted: ModelledKeys,
    /// The index keys in the store, once the last one has been ingested.
    ingested: OnceLock<ModelledKeys>,
    slot_bytes: u64,
    /// A client of the bucket, from which the sort derives its object sizes. It receives no requests.
    storage: ObjectStorage,
    /// The factor by which each slow node is slower, by node number.
    slowdowns: UnmeteredMutex<BTreeMap<usize, f64>>,
    /// The steps by task id and step number.
    steps: UnmeteredMutex<BTreeMap<(u64, usize), StepRecord>>,
}

fn bug(message: impl ToString) -> TaskError {
    TaskError::new(ErrorClass::Bug, message.to_string())
}

fn parse<T: DeserializeOwned>(context: &SubtaskContext) -> Result<T, TaskError> {
    T::deserialize(&context.subtask.meta).map_err(bug)
}

fn value(output: impl Serialize) -> Result<Value, TaskError> {
    serde_json::to_value(output).map_err(bug)
}

impl DataModel {
    pub(crate) fn new(
        table: TableId,
        index_bytes: u64,
        slot_bytes: u64,
        storage: ObjectStorage,
    ) -> DataModel {
        let count = index_bytes / ENTRY_BYTES;
        DataModel {
            rows: ModelledKeys {
                prefix: record_prefix(table).to_vec(),
                // This is the encoding of the integer handle 0.
                first: 1 << 63,
                count,
                pair_bytes: ROW_BYTES,
            },
            sorted: ModelledKeys {
                prefix: Vec::new(),
                first: 0,
                count,
                pair_bytes: ENTRY_BYTES,
            },
            ingested: OnceLock::new(),
            slot_bytes,
            storage,
            slowdowns: UnmeteredMutex::default(),
            steps: UnmeteredMutex::default(),
        }
    }

    /// Returns the keys of the table's first and last row. The store must have these rows, because the
    /// planner finds the table's key range by scanning for them.
    pub(crate) fn outer_row_keys(&self) -> [Bytes; 2] {
        [self.rows.key(0), self.rows.key(self.rows.count - 1)]
    }

    pub(crate) fn slow_down(&self, node: usize, factor: f64) {
        self.slowdowns.lock().insert(node, factor);
    }

    pub(crate) fn steps(&self) -> Vec<StepRecord> {
        self.steps.lock().values().cloned().collect()
    }

    /// Returns the first `limit` regions of `range`, or `None` if the range has no modelled keys.
    pub(crate) fn regions(&self, range: &KeyRange, limit: usize) -> Option<Vec<Region>> {
        let mut modelled = std::iter::once(&self.rows).chain(self.ingested.get());
        modelled.find_map(|keys| keys.regions(range, REGION_BYTES, limit))
    }

    /// Runs a subtask of the step `name` on the node that has `link`.
    pub(crate) async fn run(
        &self,
        name: &'static str,
        context: SubtaskContext,
        link: &Link,
        store: &UnmeteredMutex<SimStoreState>,
    ) -> Result<Value, TaskError> {
        let build = context.task.meta.parsed::<BuildMeta>()?;
        let outcome = match name {
            "read-index" => self.read(&context, &build)?,
            "merge-sort" => self.merge(&context)?,
            "write&ingest" => self.ingest(&context)?,
            "verify" => self.verify(&context, &build)?,
            _ => return Err(bug(format!("the step {name} has no model"))),
        };
        let step = (context.task.id, context.subtask.step);
        let unused = || StepRecord {
            name,
            work: Work::default(),
            time: Instant::now()..Instant::now(),
            attempts: 0,
            outputs: Vec::new(),
        };
        self.steps.lock().entry(step).or_insert_with(unused).attempts += 1;
        self.spend(&outcome.work, &context, link).await?;
        if name == "write&ingest" && outcome.runs.ranks.end == self.sorted.count {
            self.publish_index(&build, store);
        }
        let mut steps = self.steps.lock();
        let (record, ordinal) = (
            steps.entry(step).or_insert_with(unused),
            context.subtask.ordinal as usize,
        );
        record.outputs.resize(record.outputs.len().max(ordinal + 1), None);
        if record.outputs[ordinal].replace(outcome.runs).is_none() {
            record.work.add(&outcome.work);
            record.time.end = Instant::now();
        }
        Ok(outcome.output)
    }

    /// Spends the time that is left after the last checkpoint, which is the completed fraction.
    async fn spend(&self, work: &Work, context: &SubtaskContext, link: &Link) -> Result<(), TaskError> {
        let slowdown = self.slowdowns.lock().get(&link.node).copied();
        let seconds = (work.seconds() * slowdown.unwrap_or(1.0)).max(0.001);
        let checkpoint = context.subtask.checkpoint.as_ref();
        let mut done = checkpoint.and_then(Value::as_f64).unwrap_or(0.0);
        let mut checkpointed = Instant::now();
        while done < 1.0 {
            let next = (done + PROGRESS_INTERVAL.as_secs_f64() / seconds).min(1.0);
            let pause = tokio::time::sleep(Duration::from_secs_f64((next - done) * seconds));
            let is_cancelled = tokio::select! {
                biased;
                () = context.cancel.cancelled() => true,
                () = pause => false,
            };
            link.running().await;
            if is_cancelled {
                return Err(TaskError::new(ErrorClass::Cancelled, "cancelled"));
            }
            done = next;
            let part = |all: u64| (all as f64 * done) as u64;
            context.progress(Progress {
                rows: part(work.rows),
                rows_expected: work.rows,
                bytes: part(work.bytes),
                object_requests: part(work.gets + work.puts),
                ..Progress::default()
            });
            if done < 1.0 && checkpointed.elapsed() >= CHECKPOINT_INTERVAL {
                context.report.checkpoint(done.into()).await?;
                checkpointed = Instant::now();
            }
        }
        Ok(())
    }

    /// Stores the first and last entry of the index, so that verification finds its key range.
    fn publish_index(&self, build: &BuildMeta, store: &UnmeteredMutex<SimStoreState>) {
        let mut store = store.lock();
        let keys = self.ingested.get_or_init(|| ModelledKeys {
            prefix: index_prefix(build.table.id, build.index_ids[0]).to_vec(),
            ..self.sorted.clone()
        });
        for rank in [0, keys.count - 1] {
            store.memory.put(keys.key(rank), build.snapshot, Some("0".into()));
        }
    }

    fn part_bytes(&self) -> u64 {
        WriterOptions::for_budget(self.slot_bytes as usize, &self.storage).part_bytes as u64
    }

    fn layout(runs: &ModelledRuns) -> RunLayout {
        RunLayout::from_sequences(
            runs.overlap.max(1),
            runs.entries as u64 * ENTRY_BYTES,
            ENTRY_BYTES,
        )
    }

    /// Returns the summary of `runs` for the planner, and the number of puts that write them.
    fn write_runs(&self, runs: &ModelledRuns, ordinal: u32) -> (RunSet, u64) {
        if runs.entries < 1.0 {
            return (RunSet::default(), 0);
        }
        let (layout, Range { start, end }) = (Self::layout(runs), runs.ranks.clone());
        let objects = layout.puts(self.part_bytes());
        let key_at = |position: f64| self.sorted.key(start + ((end - start) as f64 * position) as u64);
        let summary = RunSummary {
            runs: layout.runs,
            objects,
            entries: runs.entries as u64,
            bytes: layout.bytes,
            overlap: layout.overlap,
            min_key: self.sorted.key(start),
            max_key: self.sorted.key(end - 1),
            keys: sample_positions(SUMMARY_KEYS, ordinal.into())
                .map(key_at)
                .collect(),
            shape: layout.shape,
        };
        // One more put writes the manifest.
        (RunSet::from_summary(summary), objects + 1)
    }

    /// Returns the part of the inputs' runs that is in `range`, and the work of reading it. `read_bytes`
    /// gives the memory for reading runs of a layout.
    fn read_runs(
        &self,
        task: u64,
        inputs: Option<&SubtaskRange>,
        range: &PlannedRange,
        read_bytes: impl FnOnce(&RunLayout) -> usize,
    ) -> Result<(ModelledRuns, Work), TaskError> {
        let inputs = inputs.ok_or_else(|| bug("a subtask that reads runs has no inputs"))?;
        let ranks = self.sorted.ranks(&range.range());
        let steps = self.steps.lock();
        let ordinals = inputs.ordinals.start as usize..inputs.ordinals.end as usize;
        let outputs = steps
            .get(&(task, inputs.step))
            .and_then(|step| step.outputs.get(ordinals));
        let (mut entries, mut overlap, mut manifests) = (0.0, 0.0, 0);
        for output in outputs.ok_or_else(|| bug(format!("the inputs {inputs:?} do not exist")))? {
            let runs = output.as_ref().ok_or_else(|| bug("an input has not finished"))?;
            let common = runs
                .ranks
                .end
                .min(ranks.end)
                .saturating_sub(runs.ranks.start.max(ranks.start));
            if common > 0 {
                entries += runs.entries * common as f64 / (runs.ranks.end - runs.ranks.start) as f64;
                overlap += runs.overlap as f64 * common as f64 / (ranks.end - ranks.start) as f64;
                manifests += 1;
            }
        }
        let runs = ModelledRuns {
            ranks,
            entries,
            overlap: overlap.round() as u64,
        };
        let layout = Self::layout(&runs);
        let work = Work {
            subtasks: 1,
            rows: entries as u64,
            // Every entry is read, and then written to a run or to the store.
            bytes: 2 * layout.bytes,
            gets: manifests + layout.gets(self.part_bytes(), read_bytes(&layout), layout.overlap, 2),
            puts: 0,
            inputs: inputs.ordinals.len() as u64,
        };
        Ok((runs, work))
    }

    fn read(&self, context: &SubtaskContext, build: &BuildMeta) -> Result<Outcome, TaskError> {
        let meta: ReadMeta = parse(context)?;
        let entries = digest(&self.rows.ranks(&meta.range), ENTRY_BYTES);
        let rows = entries.entries;
        let held = RunSorter::run_entries(&self.storage, self.slot_bytes as usize, ENTRY_BYTES as usize);
        let runs = ModelledRuns {
            ranks: 0..self.sorted.count,
            entries: rows as f64,
            overlap: rows.div_ceil(held),
        };
        let (set, puts) = self.write_runs(&runs, context.subtask.ordinal);
        let index = ReadIndexOutput {
            index_id: build.index_ids[0],
            entries,
            runs: set,
            ..ReadIndexOutput::default()
        };
        let output = value(ReadOutput {
            rows,
            indexes: vec![index],
            ..ReadOutput::default()
        })?;
        let work = Work {
            subtasks: 1,
            rows,
            bytes: rows * (ROW_BYTES + ENTRY_BYTES),
            puts,
            ..Work::default()
        };
        Ok(Outcome { work, runs, output })
    }

    fn merge(&self, context: &SubtaskContext) -> Result<Outcome, TaskError> {
        let meta: MergeMeta = parse(context)?;
        let read_bytes = |layout: &RunLayout| {
            MergeMemory::new(self.slot_bytes as usize, &self.storage, layout.shape).read_bytes
        };
        let (mut runs, mut work) =
            self.read_runs(context.task.id, meta.inputs.as_ref(), &meta.range, read_bytes)?;
        runs.overlap = 1;
        let (set, puts) = self.write_runs(&runs, context.subtask.ordinal);
        work.puts = puts;
        let output = value(MergeOutput {
            partition: meta.partition,
            index_id: meta.index_id,
            runs: set,
        })?;
        Ok(Outcome { work, runs, output })
    }

    fn ingest(&self, context: &SubtaskContext) -> Result<Outcome, TaskError> {
        let meta: MergeMeta = parse(context)?;
        let read_bytes =
            |layout: &RunLayout| merge_resources(layout.bytes, 1, self.slot_bytes, true).reader_bytes;
        let (runs, work) = self.read_runs(context.task.id, meta.inputs.as_ref(), &meta.range, read_bytes)?;
        let ingested = digest(&runs.ranks, ENTRY_BYTES);
        // The tolerance is for rounding. One missing input of 16,384 would be 60 times as much.
        if (runs.entries - ingested.entries as f64).abs() > 1.0 + ingested.entries as f64 / 1e6 {
            let (found, expected) = (runs.entries, ingested.entries);
            return Err(bug(format!(
                "the inputs have {found:.0} of the range's {expected} entries"
            )));
        }
        let output = value(IngestOutput {
            index_id: meta.index_id,
            ingested,
            ..IngestOutput::default()
        })?;
        Ok(Outcome { work, runs, output })
    }

    fn verify(&self, context: &SubtaskContext, build: &BuildMeta) -> Result<Outcome, TaskError> {
        let part: VerifyPart = parse(context)?;
        let keys = match part.index_id {
            Some(_) => self
                .ingested
                .get()
                .ok_or_else(|| bug("the index was not ingested"))?,
            None => &self.rows,
        };
        let entries = digest(&keys.ranks(&part.range), ENTRY_BYTES);
        let work = Work {
            subtasks: 1,
            rows: entries.entries,
            bytes: entries.entries * keys.pair_bytes,
            ..Work::default()
        };
        let output = value(FinishOutput {
            of_index: part.index_id.is_some(),
            digests: vec![(build.index_ids[0], entries)],
            met_writers: false,
        })?;
        let runs = ModelledRuns::default();
        Ok(Outcome { work, runs, output })
    }
}
