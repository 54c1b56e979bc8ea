//! The `backup` task: protects a snapshot from garbage collection, copies key ranges and writes the manifest.
//!
//! An incremental backup reuses a run of the previous backup if the current entries in the run's key range
//! still match the run's digest. It therefore reads all data but writes only the changes. It needs no change
//! history, so it also handles bulk ingestion, range deletions and versions that have already been garbage
//! collected.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use ilmenite_base::background;
use ilmenite_objstore::ObjectStorage;
use ilmenite_sort::{PlannedRange, RunMeta, RunSetWriter, TARGET_RUN_BYTES, WriterOptions, after_key};
use ilmenite_store::{EntryDigest, KeyRange, KvBatch, Timestamp};
use ilmenite_task::{Plan, PlanInput, Progress, SubtaskContext, Task, TaskError, TaskKind, TaskState};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::jobs::{Backups, SubtaskThrottle, failed};
use crate::manifest::Manifest;
use crate::restore::RunEntries;
use crate::scope::BackupScope;
use crate::snapshot::{self, MultiRangeScan};

/// The parameters of a backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BackupSpec {
    pub scope: BackupScope,
    /// The timestamp to back up. `None` means the time at which the task starts.
    #[serde(default)]
    pub snapshot: Option<Timestamp>,
    /// For an incremental backup, the snapshot timestamp of the previous backup at the same destination.
    #[serde(default)]
    pub former: Option<Timestamp>,
    /// The number of backups to retain at the destination. Older backups are deleted after this one
    /// completes.
    #[serde(default)]
    pub keep: Option<u32>,
    /// Whether to verify the backup by reading its runs back.
    #[serde(default)]
    pub checksum: bool,
    #[serde(default)]
    pub with_settings: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CopyMeta {
    #[serde(flatten)]
    pub spec: BackupSpec,
    /// The directory for the sorted data files (runs) that this backup writes. No other backup writes to it.
    pub directory: String,
}

#[derive(Serialize, Deserialize)]
struct CopyPart {
    #[serde(flatten)]
    piece: PlannedRange,
    /// The previous backup's sorted data files (runs) that fall within this subtask's key range, in key
    /// order. An incremental backup reuses those that are unchanged.
    #[serde(default)]
    former: Vec<RunMeta>,
    #[serde(default)]
    object_bytes: u64,
}

pub(crate) struct CopyKind(pub Arc<Backups>);

const SNAPSHOT_STEP: usize = 0;
const COPY_STEP: usize = 1;
const MANIFEST_STEP: usize = 2;
/// The target number of sorted data files (runs) per backup. Smaller runs let the next incremental backup
/// reuse more unchanged data, but every run adds metadata to the stored task records.
const RUNS: u64 = 2000;
const LEAST_OBJECT_BYTES: u64 = 4 << 20;
/// The minimum size of a data file (run) that an incremental backup reuses from the previous backup. Smaller
/// runs are rewritten together with their neighbours, because the number of runs would otherwise keep
/// growing.
const SHARED_BYTES: u64 = 256 << 10;

pub(crate) fn parse<T: DeserializeOwned>(value: &Value) -> Result<T, TaskError> {
    T::deserialize(value).map_err(|e| failed(Error::Bug(format!("cannot decode the task's metadata: {e}"))))
}

/// The state of a running copy subtask.
struct CopySubtask<'a> {
    context: &'a SubtaskContext,
    pace: SubtaskThrottle<'a>,
    storage: ObjectStorage,
    ts: Timestamp,
    ranges: Vec<KeyRange>,
    writer: RunSetWriter,
    /// The approximate size in bytes of the run that is being written.
    run_bytes: u64,
    progress: Progress,
    batch: KvBatch,
}

impl CopySubtask<'_> {
    /// Reports progress, applies the rate limit and checks for cancellation. Called before each batch is
    /// processed.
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
            // Start a new run for each table or index, so that a change to one does not force the next
            // incremental backup to rewrite another's data.
            if section.start != range.start && self.run_bytes >= SHARED_BYTES {
                self.end_run().await?;
            }
            let mut pairs = MultiRangeScan::new(backups.store(), self.ts, &[section], range);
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
        let mut pairs = MultiRangeScan::new(backups.store(), self.ts, &self.ranges, range);
        while pairs.next(&mut self.batch).await? {
            self.go_on().await?;
            self.batch.iter().for_each(|(key, value)| digest.add(key, value));
        }
        Ok(digest)
    }
}

/// Verifies a run by reading it back. Fails if its entries differ from those that were written.
async fn read_again(
    storage: &ObjectStorage,
    run: &RunMeta,
    budget_bytes: u64,
    pace: &mut SubtaskThrottle<'_>,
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

/// Returns the size in bytes of every object at the destination, keyed by path.
async fn sizes(storage: &ObjectStorage, cancel: &CancellationToken) -> Result<BTreeMap<String, u64>> {
    let there = storage.list("", cancel).await?.into_iter();
    Ok(there.map(|object| (object.path, object.bytes)).collect())
}

/// Removes the objects of one sorted run from `sizes`, the listing of the backup destination. Returns whether
/// all of them exist and their total size matches the run's metadata.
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

/// Finishes the writer and returns all runs that it wrote.
pub(crate) async fn finish_runs(writer: RunSetWriter) -> Result<Vec<RunMeta>> {
    let mut runs = writer.finish().await?;
    for run in &mut runs {
        // Drop the run's key histogram. It is only used to plan merges of sorted runs, and a backup's runs
        // are never merged.
        run.histogram.clear();
    }
    Ok(runs)
}

impl CopyKind {
    pub(crate) const NAME: &'static str = "backup";

    /// Returns the planning input: the regions that contain keys to back up, and the intact runs of the
    /// previous backup.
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
        let mut pace = SubtaskThrottle::new(backups, id, cancel, None);
        pace.look().await?;
        let (ts, storage) = (
            snapshot::held(backups.store(), id).await?,
            backups.storage(id).await?,
        );
        // After a failover, the standby may resume a backup that the old leader had already completed. Do not
        // overwrite that backup's runs.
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
        let mut copying = CopySubtask {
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
                    tracing::warn!(%error, "cannot read a data file of the previous backup; copying its key range from the \
                         store instead of reusing the file");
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
                    "'{}' is missing or has the wrong size",
                    run.path
                )));
            }
        }
        manifest
            .write(&storage, meta.spec.former.is_some(), cancel)
            .await?;
        // Delete the objects left by abandoned attempts of the backup's subtasks. This is safe only after the
        // manifest is written, because until then another attempt could write a manifest that refers to them.
        let stray: Vec<String> = there
            .into_keys()
            .filter(|path| path.starts_with(&meta.directory))
            .collect();
        storage.delete(&stray, cancel).await?;
        if let Some(keep) = meta.spec.keep
            && let Err(error) = Manifest::expire(&storage, keep as usize, cancel).await
        {
            // Only log a failure to delete expired backups, because the new backup is valid and the next
            // backup retries the deletion.
            tracing::warn!(%error, "cannot delete expired backups; the next backup will retry");
        }
        Ok(())
    }

    /// Deletes the runs of a failed backup, unless its manifest was already written.
    async fn delete_runs(&self, task: &Task, meta: &CopyMeta) -> Result<()> {
        let Some(storage) = self.0.storage_to_clear(task.id).await? else {
            return Ok(());
        };
        let never = CancellationToken::new();
        let needed = match Manifest::runs_in(&storage, &never).await {
            Err(error) if error.class() == ilmenite_base::ErrorClass::Transient => return Err(error),
            Err(error) => {
                tracing::warn!(%error, directory = meta.directory, "cannot read the manifests; keeping the failed backup's objects because a manifest may \
                     refer to them");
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

/// Splits the keys into consecutive ranges, one per subtask, without cutting through a run of the previous
/// backup.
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
                    reason: format!("{} key ranges", parts.len()),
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

/// Returns the plan of the snapshot step: a single subtask that chooses the timestamp at which all later
/// subtasks read.
pub(crate) fn one_timestamp() -> Plan {
    Plan {
        subtasks: vec![Value::Null],
        reason: "one snapshot timestamp for all subtasks".into(),
    }
}

/// Concatenates the lists that the subtasks of an earlier step returned.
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
