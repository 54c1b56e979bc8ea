//! The `backup` task: protects a snapshot from garbage collection, copies key ranges and writes the manifest.
//!
//! An incremental backup reuses a run of the previous backup if the current entries in the run's key range
//! still match the run's digest. It therefore reads all data but writes only the changes. It needs no change
//! history, so it also handles bulk ingestion, range deletions and versions that have already been garbage
//! collected.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt;
use ilmenite_base::{background, json_codec};
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::MetaReader;
use ilmenite_objstore::ObjectStorage;
use ilmenite_sort::{PlannedRange, RunMeta, RunSetWriter, TARGET_RUN_BYTES, WriterOptions};
use ilmenite_store::{EntryDigest, KeyRange, KvBatch, Timestamp, key_successor};
use ilmenite_task::{
    Cleanup, GatherInput, Plan, PlanInput, Progress, SubtaskContext, Task, TaskError, TaskKind, TaskState,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::contents::BackupContents;
use crate::error::{Error, Result};
use crate::jobs::{Backups, CheckpointTimer, SubtaskThrottle, failed};
use crate::manifest::Manifest;
use crate::runs::RunEntries;
use crate::scope::BackupScope;
use crate::snapshot::{self, MultiRangeScan, PlanCursor};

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

json_codec!(CopyMeta);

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

/// The input for planning one page of the copy step.
#[derive(Serialize, Deserialize)]
struct CopyFacts {
    /// The regions that contain keys to back up.
    regions: Vec<PlannedRange>,
    /// The intact runs of the previous backup that start within these regions.
    former: Vec<RunMeta>,
    /// The key at which the next page starts.
    next: Option<Bytes>,
}

/// The checkpoint of a copy subtask.
#[derive(Default, Serialize, Deserialize)]
struct CopyCheckpoint {
    /// The key at which copying continues.
    next: Bytes,
    /// The runs that hold the earlier keys. They have been uploaded and, if requested, verified.
    runs: Vec<RunMeta>,
    progress: Progress,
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

pub(crate) fn cursor_of(cursor: Option<&Value>) -> Result<PlanCursor, TaskError> {
    Ok(cursor.map(parse).transpose()?.unwrap_or_default())
}

/// Returns the checkpoint from which the subtask resumes, or the default if it starts from the beginning.
pub(crate) fn checkpoint_of<T: DeserializeOwned + Default>(context: &SubtaskContext) -> Result<T> {
    let checkpoint = context.subtask.checkpoint.as_ref().map(parse);
    Ok(checkpoint.transpose().map_err(Error::Failed)?.unwrap_or_default())
}

/// The state of a running copy subtask.
struct CopySubtask<'a> {
    context: &'a SubtaskContext,
    pace: SubtaskThrottle<'a>,
    storage: ObjectStorage,
    ts: Timestamp,
    contents: BackupContents,
    writer: RunSetWriter,
    /// The approximate size in bytes of the run that is being written.
    run_bytes: u64,
    progress: Progress,
    batch: KvBatch,
    /// The finished and the reused runs, including those of earlier attempts.
    runs: Vec<RunMeta>,
    /// The progress at the checkpoint from which this attempt started.
    resumed: Progress,
    timer: CheckpointTimer,
    /// The memory for reading each new run back, or `None` if runs are not verified.
    verify_bytes: Option<u64>,
}

impl CopySubtask<'_> {
    /// Removes the values of dropped columns from the batch, reports progress, applies the rate limit and
    /// checks for cancellation. Called before each batch is written or compared with the previous backup.
    async fn begin_batch(&mut self) -> Result<()> {
        let read_bytes = self.batch.bytes();
        self.contents.remove_dropped_values(&mut self.batch);
        self.progress.rows += self.batch.len() as u64;
        self.progress.bytes += read_bytes as u64;
        let stats = self.storage.stats();
        self.progress.object_requests = self.resumed.object_requests + stats.requests();
        self.progress.object_bytes = self.resumed.object_bytes + stats.bytes_out;
        self.context.progress(self.progress);
        self.pace.throttle(read_bytes).await
    }

    async fn write(&mut self, backups: &Backups, range: &KeyRange) -> Result<()> {
        let wanted = self
            .contents
            .ranges
            .iter()
            .filter_map(|of| crate::scope::overlap(of, range));
        for section in wanted.collect::<Vec<_>>() {
            // Start a new run for each table or index, so that a change to one does not force the next
            // incremental backup to rewrite another's data.
            if section.start != range.start && self.run_bytes >= SHARED_BYTES {
                self.end_run().await?;
                self.checkpoint_if_due(section.start.clone()).await?;
            }
            let mut pairs = MultiRangeScan::new(backups.store(), self.ts, &[section], range);
            while pairs.next(&mut self.batch).await? {
                self.begin_batch().await?;
                self.run_bytes += self.batch.bytes() as u64;
                for at in 0..self.batch.len() {
                    background::yield_periodically(at);
                    if self.writer.push(self.batch.key(at), self.batch.value(at))? {
                        self.writer.flush().await?;
                        if self.writer.is_between_runs() {
                            self.checkpoint_if_due(key_successor(self.batch.key(at))).await?;
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Waits for the uploads, verifies the new runs if requested, and adds them to `runs`.
    async fn settle(&mut self) -> Result<()> {
        for mut run in self.writer.flush_runs().await? {
            run.histogram.clear();
            if let Some(bytes) = self.verify_bytes {
                read_again(&self.storage, &run, bytes, &mut self.pace, &self.context.cancel).await?;
            }
            self.runs.push(run);
        }
        Ok(())
    }

    /// Records that all keys before `next` have been copied. Call it only between two runs, because it would
    /// otherwise cut the current run short.
    async fn checkpoint_if_due(&mut self, next: Bytes) -> Result<()> {
        if !self.timer.is_due() {
            return Ok(());
        }
        self.settle().await?;
        let checkpoint = json!(CopyCheckpoint {
            next,
            runs: self.runs.clone(),
            progress: self.progress,
        });
        self.context
            .report
            .checkpoint(checkpoint)
            .await
            .map_err(Error::Failed)
    }

    async fn end_run(&mut self) -> Result<()> {
        self.run_bytes = 0;
        Ok(self.writer.end_run().await?)
    }

    async fn digest(&mut self, backups: &Backups, range: &KeyRange) -> Result<EntryDigest> {
        let mut digest = EntryDigest::default();
        let mut pairs = MultiRangeScan::new(backups.store(), self.ts, &self.contents.ranges, range);
        while pairs.next(&mut self.batch).await? {
            self.begin_batch().await?;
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
        pace.throttle(0).await?;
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

impl CopyKind {
    pub(crate) const NAME: &'static str = "backup";

    async fn facts(&self, task: &Task, spec: &BackupSpec, from: &Bytes) -> Result<CopyFacts> {
        let ts = snapshot::held(self.0.store(), task.id).await?;
        let ranges = snapshot::ranges(self.0.store(), &spec.scope, ts).await?;
        let (regions, next) = snapshot::regions(self.0.store(), &ranges, from).await?;
        if spec.former.is_none() {
            let former = Vec::new();
            return Ok(CopyFacts {
                regions,
                former,
                next,
            });
        }
        let storage = self.0.storage(task.id).await?;
        let never = CancellationToken::new();
        let mut former = Manifest::read(&storage, spec.former, &never).await?.runs;
        let mut there = sizes(&storage, &never).await?;
        let page = KeyRange::new(from.clone(), next.clone().unwrap_or_default());
        former.retain(|run| page.contains(&run.min_key) && take_whole(&mut there, run));
        Ok(CopyFacts {
            regions,
            former,
            next,
        })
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
        let resumed: CopyCheckpoint = checkpoint_of(context)?;
        let mut copying = CopySubtask {
            context,
            pace,
            ts,
            contents: snapshot::contents(backups.store(), &meta.spec.scope, ts).await?,
            writer: RunSetWriter::new(&storage, prefix, 0, options, cancel),
            storage,
            run_bytes: 0,
            progress: Progress {
                rows_expected: part.piece.entries,
                ..resumed.progress
            },
            batch: KvBatch::new(),
            runs: resumed.runs,
            resumed: resumed.progress,
            timer: CheckpointTimer::start(),
            verify_bytes: meta.spec.checksum.then_some(budget),
        };
        let mut rest = part.piece.range();
        rest.start = rest.start.max(resumed.next);
        for run in part.former {
            if run.min_key < rest.start {
                continue;
            }
            let range = KeyRange::new(run.min_key.clone(), key_successor(&run.max_key));
            if copying.digest(backups, &range).await? == run.digest {
                if meta.spec.checksum
                    && let Err(error) =
                        read_again(&copying.storage, &run, budget, &mut copying.pace, cancel).await
                {
                    copying.pace.throttle(0).await?;
                    tracing::warn!(%error, "cannot read a data file of the previous backup; copying its key range from the \
                         store instead of reusing the file");
                    continue;
                }
                let before = KeyRange::new(std::mem::replace(&mut rest.start, range.end), range.start);
                copying.write(backups, &before).await?;
                copying.end_run().await?;
                copying.runs.push(run);
                copying.checkpoint_if_due(rest.start.clone()).await?;
            }
        }
        copying.write(backups, &rest).await?;
        copying.settle().await?;
        let mut runs = copying.runs;
        runs.sort_by(|a, b| a.min_key.cmp(&b.min_key));
        Ok(runs)
    }

    async fn write_manifest(&self, context: &SubtaskContext, meta: &CopyMeta) -> Result<()> {
        let runs: Vec<RunMeta> = outputs(context, COPY_STEP).await?;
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
        let version = MetaReader::at(store, ts).cluster_version().await?;
        manifest
            .write(&storage, meta.spec.former.is_some(), version, cancel)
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
/// backup. `all_bytes` is the size of these regions and of those in earlier pages.
fn plan_copy(
    regions: Vec<PlannedRange>,
    mut former: Vec<RunMeta>,
    all_bytes: u64,
    slots: u32,
) -> Vec<CopyPart> {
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

#[boxed_async]
impl TaskKind for CopyKind {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    fn steps(&self) -> &'static [&'static str] {
        &["snapshot", "copy", "manifest"]
    }

    async fn gather(&self, input: &GatherInput<'_>) -> Result<Value, TaskError> {
        if input.step != COPY_STEP {
            return Ok(Value::Null);
        }
        let meta = input.task.meta.parsed::<CopyMeta>()?;
        let cursor = cursor_of(input.cursor)?;
        Ok(json!(
            self.facts(input.task, &meta.spec, &cursor.key)
                .await
                .map_err(failed)?
        ))
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        match input.step {
            COPY_STEP => {
                let CopyFacts {
                    regions,
                    former,
                    next,
                } = parse(&input.facts)?;
                let mut cursor = cursor_of(input.cursor)?;
                cursor.bytes += regions.iter().map(|region| region.bytes).sum::<u64>();
                let parts = plan_copy(regions, former, cursor.bytes, input.slots);
                Ok(Plan {
                    reason: format!("{} key ranges", parts.len()),
                    subtasks: parts.iter().map(|part| json!(part)).collect(),
                    next: snapshot::next_page(next.map(|key| PlanCursor { key, ..cursor })),
                })
            }
            MANIFEST_STEP => Ok(Plan::last_page(vec![Value::Null], "one manifest of all runs")),
            _ => Ok(one_timestamp()),
        }
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        let (meta, part) = (context.task.meta.parsed::<CopyMeta>()?, &context.subtask.meta);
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
            _ => self.write_manifest(&context, &meta).await,
        };
        done.map(|()| Value::Null).map_err(failed)
    }

    async fn clean_up(&self, task: &Task) -> Result<Cleanup, TaskError> {
        snapshot::release(self.0.store(), task.id).await.map_err(failed)?;
        if task.state == TaskState::Reverting {
            let meta = task.meta.parsed::<CopyMeta>()?;
            self.delete_runs(task, &meta).await.map_err(failed)?;
        }
        self.0.forget_uri(task.id).await.map_err(failed)?;
        Ok(Cleanup::Done)
    }
}

/// Returns the plan of the snapshot step: a single subtask that chooses the timestamp at which all later
/// subtasks read.
pub(crate) fn one_timestamp() -> Plan {
    Plan::last_page(vec![Value::Null], "one snapshot timestamp for all subtasks")
}

/// Concatenates the lists that the subtasks of an earlier step returned.
pub(crate) async fn outputs<T: DeserializeOwned>(context: &SubtaskContext, step: usize) -> Result<Vec<T>> {
    let (mut subtasks, mut all) = (context.subtasks.stream(step), Vec::new());
    while let Some(subtask) = subtasks.try_next().await? {
        let list: Vec<T> = parse(&subtask.output.unwrap_or_default()).map_err(Error::Failed)?;
        all.extend(list);
    }
    Ok(all)
}
