//! The task `backup`: holds a snapshot, copies ranges of keys, writes the manifest.
//!
//! One that follows another shares its runs, as far as the keys of a run's range add up to its digest still. So it reads all, and
//! writes what has changed; and it needs to know nothing of what has happened in between, be it ingested, deleted by ranges, or
//! collected as garbage long since.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use ilmenite_base::background;
use ilmenite_sort::{
    ObjectStorage, PlannedRange, RunMeta, RunSetWriter, TARGET_RUN_BYTES, WriterOptions, after_key,
};
use ilmenite_store::{EntryDigest, KeyRange, KvBatch, Timestamp};
use ilmenite_task::{Plan, PlanInput, Progress, SubtaskContext, Task, TaskError, TaskKind, TaskState};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::jobs::{Backups, Pace, failed};
use crate::manifest::Manifest;
use crate::restore::RunEntries;
use crate::scope::Scope;
use crate::snapshot::{self, Pairs};

/// What a backup is to be.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BackupSpec {
    pub scope: Scope,
    /// `None`: of the time when it begins.
    #[serde(default)]
    pub snapshot: Option<Timestamp>,
    /// The snapshot of the one in the same place that it follows.
    #[serde(default)]
    pub former: Option<Timestamp>,
    /// Once it is there, all but so many of the place are deleted.
    #[serde(default)]
    pub keep: Option<u32>,
    /// What was written is read again.
    #[serde(default)]
    pub checksum: bool,
    #[serde(default)]
    pub with_settings: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CopyMeta {
    #[serde(flatten)]
    pub spec: BackupSpec,
    /// Where the runs go: of this backup alone.
    pub directory: String,
}

#[derive(Serialize, Deserialize)]
struct CopyPart {
    #[serde(flatten)]
    piece: PlannedRange,
    /// Runs of the former backup that lie in it, in order.
    #[serde(default)]
    former: Vec<RunMeta>,
    #[serde(default)]
    object_bytes: u64,
}

pub(crate) struct CopyKind(pub Arc<Backups>);

const SNAPSHOT_STEP: usize = 0;
const COPY_STEP: usize = 1;
const MANIFEST_STEP: usize = 2;
/// The shorter runs are, the more of them the next backup can share; but each stands in rows of tasks.
const RUNS: u64 = 2000;
const LEAST_OBJECT_BYTES: u64 = 4 << 20;
/// A shorter run is written again, together with its neighbours: or there would be ever more of them.
const SHARED_BYTES: u64 = 256 << 10;

pub(crate) fn parse<T: DeserializeOwned>(value: &Value) -> Result<T, TaskError> {
    T::deserialize(value).map_err(|e| failed(Error::Bug(format!("damaged task: {e}"))))
}

/// One subtask at work.
struct Copying<'a> {
    context: &'a SubtaskContext,
    pace: Pace<'a>,
    storage: ObjectStorage,
    ts: Timestamp,
    ranges: Vec<KeyRange>,
    writer: RunSetWriter,
    /// Bytes of the run that is being written, about.
    run_bytes: u64,
    progress: Progress,
    batch: KvBatch,
}

impl Copying<'_> {
    /// Before the batch is worked on.
    async fn go_on(&mut self) -> Result<()> {
        self.progress.rows += self.batch.len() as u64;
        self.progress.bytes += self.batch.bytes() as u64;
        let stats = self.storage.stats();
        (self.progress.object_requests, self.progress.object_bytes) = (stats.requests(), stats.bytes_out);
        self.context.progress(self.progress);
        self.pace.go_on(self.batch.bytes()).await
    }

    async fn write(&mut self, backups: &Backups, range: &KeyRange) -> Result<()> {
        let wanted = self
            .ranges
            .iter()
            .filter_map(|of| crate::scope::overlap(of, range));
        for section in wanted.collect::<Vec<_>>() {
            // What changes in one table or index is not to take another's run with it.
            if section.start != range.start && self.run_bytes >= SHARED_BYTES {
                self.end_run().await?;
            }
            let mut pairs = Pairs::new(backups.store(), self.ts, &[section], range);
            while pairs.next(&mut self.batch).await? {
                self.go_on().await?;
                self.run_bytes += self.batch.bytes() as u64;
                write_batch(&mut self.writer, &self.batch).await?;
            }
        }
        Ok(())
    }

    async fn end_run(&mut self) -> Result<()> {
        self.run_bytes = 0;
        Ok(self.writer.end_run().await?)
    }

    async fn digest(&mut self, backups: &Backups, range: &KeyRange) -> Result<EntryDigest> {
        let mut digest = EntryDigest::default();
        let mut pairs = Pairs::new(backups.store(), self.ts, &self.ranges, range);
        while pairs.next(&mut self.batch).await? {
            self.go_on().await?;
            self.batch.iter().for_each(|(key, value)| digest.add(key, value));
        }
        Ok(digest)
    }
}

/// Errors: where the run is not as it was written.
async fn read_again(
    storage: &ObjectStorage,
    run: &RunMeta,
    budget_bytes: u64,
    pace: &mut Pace<'_>,
    cancel: &CancellationToken,
) -> Result<()> {
    let (mut entries, mut batch) = (
        RunEntries::new(storage, run, budget_bytes, cancel)?,
        KvBatch::new(),
    );
    while entries.next(&mut batch).await? {
        pace.go_on(0).await?;
    }
    Ok(())
}

/// Of all objects in the place, by their paths.
async fn sizes(storage: &ObjectStorage, cancel: &CancellationToken) -> Result<BTreeMap<String, u64>> {
    let there = storage.list("", cancel).await?.into_iter();
    Ok(there.map(|object| (object.path, object.bytes)).collect())
}

/// Takes a run's objects out of `sizes`: whether they were all there, and as long as they were written.
fn take_whole(sizes: &mut BTreeMap<String, u64>, run: &RunMeta) -> bool {
    let bytes: Option<u64> = run.objects().map(|path| sizes.remove(&path)).sum();
    bytes == Some(run.stored_bytes)
}

pub(crate) async fn write_batch(writer: &mut RunSetWriter, batch: &KvBatch) -> Result<()> {
    for (at, (key, value)) in batch.iter().enumerate() {
        background::at(at);
        if writer.push(key, value)? {
            writer.flush().await?;
        }
    }
    Ok(())
}

/// All that it has written.
pub(crate) async fn finish_runs(writer: RunSetWriter) -> Result<Vec<RunMeta>> {
    let mut runs = writer.finish().await?;
    for run in &mut runs {
        // For planning merges, of which there are none.
        run.histogram.clear();
    }
    Ok(runs)
}

impl CopyKind {
    pub(crate) const NAME: &'static str = "backup";

    /// The regions with keys that are wanted, and the former backup's runs.
    async fn facts(&self, task: &Task, spec: &BackupSpec) -> Result<(Vec<PlannedRange>, Vec<RunMeta>)> {
        let ts = snapshot::held(self.0.store(), task.id).await?;
        let ranges = snapshot::ranges(self.0.store(), &spec.scope, ts).await?;
        let regions = snapshot::regions(self.0.store(), &ranges).await?;
        if spec.former.is_none() {
            return Ok((regions, Vec::new()));
        }
        let storage = self.0.storage(task.id).await?;
        let never = CancellationToken::new();
        let mut former = Manifest::read(&storage, spec.former, &never).await?.runs;
        let mut there = sizes(&storage, &never).await?;
        former.retain(|run| take_whole(&mut there, run));
        Ok((regions, former))
    }

    async fn copy(&self, context: &SubtaskContext, meta: &CopyMeta, part: CopyPart) -> Result<Vec<RunMeta>> {
        let (backups, id, cancel) = (&*self.0, context.task.id, &context.cancel);
        let mut pace = Pace::new(backups, id, cancel, None);
        pace.look().await?;
        let (ts, storage) = (
            snapshot::held(backups.store(), id).await?,
            backups.storage(id).await?,
        );
        // A standby may go on with what its leader has ended: the runs that are there are not to be written over.
        if Manifest::is_taken(&storage, ts, meta.spec.former.is_some(), cancel).await? {
            return Err(Error::Exists);
        }
        let budget = backups.slot_budget_bytes();
        let _memory = backups.config.memory.acquire(budget, cancel).await?;
        let prefix = format!(
            "{}/{}/{}",
            meta.directory, context.subtask.ordinal, context.subtask.attempt
        );
        let options = WriterOptions {
            target_run_bytes: part.object_bytes.clamp(LEAST_OBJECT_BYTES, TARGET_RUN_BYTES),
            ..WriterOptions::for_budget(budget as usize, &storage)
        };
        let mut copying = Copying {
            context,
            pace,
            ts,
            ranges: snapshot::ranges(backups.store(), &meta.spec.scope, ts).await?,
            writer: RunSetWriter::new(&storage, prefix, 0, options, cancel),
            storage,
            run_bytes: 0,
            progress: Progress {
                rows_expected: part.piece.entries,
                ..Default::default()
            },
            batch: KvBatch::new(),
        };
        let (mut rest, mut shared) = (part.piece.range(), Vec::new());
        for run in part.former {
            let range = KeyRange::new(run.min_key.clone(), after_key(&run.max_key));
            if copying.digest(backups, &range).await? == run.digest {
                if meta.spec.checksum
                    && let Err(error) =
                        read_again(&copying.storage, &run, budget, &mut copying.pace, cancel).await
                {
                    copying.pace.go_on(0).await?;
                    tracing::warn!(%error, "an object of the former backup is not read; its keys are written anew");
                    continue;
                }
                let before = KeyRange::new(std::mem::replace(&mut rest.start, range.end), range.start);
                copying.write(backups, &before).await?;
                copying.end_run().await?;
                shared.push(run);
            }
        }
        copying.write(backups, &rest).await?;
        let mut runs = finish_runs(copying.writer).await?;
        for run in runs.iter().filter(|_| meta.spec.checksum) {
            read_again(&copying.storage, run, budget, &mut copying.pace, cancel).await?;
        }
        runs.extend(shared);
        runs.sort_by(|a, b| a.min_key.cmp(&b.min_key));
        Ok(runs)
    }

    async fn write_manifest(
        &self,
        context: &SubtaskContext,
        meta: &CopyMeta,
        runs: Vec<RunMeta>,
    ) -> Result<()> {
        let (store, id, cancel) = (self.0.store(), context.task.id, &context.cancel);
        let (storage, ts) = (self.0.storage(id).await?, snapshot::held(store, id).await?);
        let manifest = Manifest::of(store, ts, &meta.spec.scope, meta.spec.with_settings, runs).await?;
        let mut there = sizes(&storage, cancel).await?;
        for run in &manifest.runs {
            if !take_whole(&mut there, run) {
                return Err(Error::Damaged(format!(
                    "'{}' is not there as it was written",
                    run.path
                )));
            }
        }
        manifest
            .write(&storage, meta.spec.former.is_some(), cancel)
            .await?;
        // What attempts that were given up have left: only now it is sure that no other manifest names them.
        let stray: Vec<String> = there
            .into_keys()
            .filter(|path| path.starts_with(&meta.directory))
            .collect();
        storage.delete(&stray, cancel).await?;
        if let Some(keep) = meta.spec.keep
            && let Err(error) = Manifest::expire(&storage, keep as usize, cancel).await
        {
            // The backup is there all the same, and the next one tries again.
            tracing::warn!(%error, "older backups were not deleted");
        }
        Ok(())
    }

    /// Deletes the runs of one that has failed: unless it has got as far as its manifest.
    async fn delete_runs(&self, task: &Task, meta: &CopyMeta) -> Result<()> {
        let Some(storage) = self.0.storage_to_clear(task.id).await? else {
            return Ok(());
        };
        let never = CancellationToken::new();
        let needed = match Manifest::runs_in(&storage, &never).await {
            Err(error) if error.class() == ilmenite_base::ErrorClass::Transient => return Err(error),
            Err(error) => {
                tracing::warn!(%error, directory = meta.directory, "objects stay: a manifest may name them");
                return Ok(());
            }
            Ok(needed) => needed,
        };
        if !needed.iter().any(|run| run.starts_with(&meta.directory)) {
            storage.delete_prefix(&meta.directory, &never).await?;
        }
        Ok(())
    }
}

/// Subtasks whose ranges follow each other, and cut no run of the former backup in two.
fn plan_copy(regions: Vec<PlannedRange>, mut former: Vec<RunMeta>, slots: u32) -> Vec<CopyPart> {
    let all_bytes: u64 = regions.iter().map(|region| region.bytes).sum();
    former.retain(|run| run.raw_bytes() >= SHARED_BYTES);
    let mut pieces = snapshot::join(regions, snapshot::piece_bytes(all_bytes, slots));
    for at in 1..pieces.len() {
        let start = &pieces[at].start;
        let before = former[..former.partition_point(|run| run.min_key < *start)].last();
        let cut = before
            .filter(|run| run.max_key >= *start)
            .map_or(start, |run| &run.min_key);
        let cut = cut.max(&pieces[at - 1].start).clone();
        (pieces[at - 1].end, pieces[at].start) = (cut.clone(), cut);
    }
    let part = |piece: PlannedRange| {
        let first = former.partition_point(|run| run.min_key < piece.start);
        let within = former[first..]
            .iter()
            .take_while(|run| piece.range().contains(&run.max_key));
        CopyPart {
            former: within.cloned().collect(),
            piece,
            object_bytes: all_bytes / RUNS,
        }
    };
    pieces
        .into_iter()
        .filter(|piece| !piece.range().is_empty())
        .map(part)
        .collect()
}

#[async_trait]
impl TaskKind for CopyKind {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    fn steps(&self) -> &'static [&'static str] {
        &["snapshot", "copy", "manifest"]
    }

    async fn gather(&self, task: &Task, step: usize) -> Result<Value, TaskError> {
        if step != COPY_STEP {
            return Ok(Value::Null);
        }
        let meta: CopyMeta = parse(&task.meta)?;
        Ok(json!(self.facts(task, &meta.spec).await.map_err(failed)?))
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        match input.step {
            COPY_STEP => {
                let (regions, former) = parse(&input.facts)?;
                let parts = plan_copy(regions, former, input.slots);
                Ok(Plan {
                    reason: format!("{} ranges of keys", parts.len()),
                    subtasks: parts.iter().map(|part| json!(part)).collect(),
                })
            }
            MANIFEST_STEP => {
                let runs: Vec<RunMeta> = outputs(input, COPY_STEP)?;
                Ok(Plan {
                    reason: format!("{} objects", runs.len()),
                    subtasks: vec![json!(runs)],
                })
            }
            _ => Ok(one_timestamp()),
        }
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        let (meta, part): (CopyMeta, _) = (parse(&context.task.meta)?, &context.subtask.meta);
        let done = match context.subtask.step {
            SNAPSHOT_STEP => {
                snapshot::hold(
                    self.0.store(),
                    context.task.id,
                    &meta.spec.scope,
                    meta.spec.snapshot,
                )
                .await
            }
            COPY_STEP => {
                let copied = self.copy(&context, &meta, parse(part)?).await;
                return copied.map(|runs| json!(runs)).map_err(failed);
            }
            _ => self.write_manifest(&context, &meta, parse(part)?).await,
        };
        done.map(|()| Value::Null).map_err(failed)
    }

    async fn clean_up(&self, task: &Task) -> Result<(), TaskError> {
        snapshot::release(self.0.store(), task.id).await.map_err(failed)?;
        if task.state == TaskState::Reverting {
            self.delete_runs(task, &parse(&task.meta)?)
                .await
                .map_err(failed)?;
        }
        self.0.forget_uri(task.id).await.map_err(failed)
    }
}

/// Of the step that holds the snapshot.
pub(crate) fn one_timestamp() -> Plan {
    Plan {
        subtasks: vec![Value::Null],
        reason: "one timestamp for all".into(),
    }
}

/// The lists that the subtasks of an earlier step have made, one after the other.
pub(crate) fn outputs<T: DeserializeOwned>(input: &PlanInput<'_>, step: usize) -> Result<Vec<T>, TaskError> {
    let subtasks = input.earlier.get(step).into_iter().flatten();
    let lists = subtasks
        .filter_map(|subtask| subtask.output.as_ref())
        .map(parse::<Vec<T>>);
    Ok(lists
        .collect::<Result<Vec<_>, _>>()?
        .into_iter()
        .flatten()
        .collect())
}
