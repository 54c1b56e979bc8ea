//! The `restore` task: reads a backup's runs and ingests their entries under new table ids.

use std::sync::Arc;

use ilmenite_base::{background, json_codec};
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{IndexId, TableId};
use ilmenite_codec::index::renumber_partition;
use ilmenite_codec::key::{
    INDEX_PREFIX_LEN, RECORD_PREFIX_LEN, TABLE_PREFIX_LEN, decode_table_id, partition_prefix_len,
    prefix_next, table_prefix, table_range,
};
use ilmenite_codec::memcomparable::read_i64;
use ilmenite_coprocessor::{Checksum, ChecksumStream};
use ilmenite_sort::RunMeta;
use ilmenite_store::{Ingest, KeyRange, KvBatch, Timestamp, key_successor};
use ilmenite_table::whole_tables;
use ilmenite_task::{
    Cleanup, GatherInput, Plan, PlanInput, Progress, SubtaskContext, Task, TaskError, TaskKind, TaskState,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::copy::parse;
use crate::error::{Error, Result};
use crate::jobs::{Backups, SubtaskThrottle, failed};
use crate::log_archive::{TableCopies, is_archive_path};
use crate::runs::RunEntries;
use crate::{Manifest, TableIdMapping};

/// A global index of a partitioned table. Its entries contain partition ids, which the restore must rewrite.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct GlobalIndex {
    /// The table's id in the backup.
    table: TableId,
    index: IndexId,
    /// For each index column, whether it is sorted in descending order.
    descending: Vec<bool>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RestoreMeta {
    ids: TableIdMapping,
    #[serde(default)]
    copies: TableCopies,
    global: Vec<GlobalIndex>,
    /// The snapshot timestamp that identifies the backup among those at the source.
    #[serde(default)]
    snapshot: Option<Timestamp>,
    /// The backup's data files (runs), copied from the manifest if only one node can read the backup's
    /// location. The task may be planned on another node, which cannot read the manifest.
    #[serde(default)]
    runs: Option<Vec<RunMeta>>,
    /// Whether to verify the restored data by reading it back from the store.
    #[serde(default)]
    checksum: bool,
}

json_codec!(RestoreMeta);

impl RestoreMeta {
    pub(crate) fn new(
        manifest: &Manifest,
        ids: TableIdMapping,
        copies: TableCopies,
        is_local: bool,
        checksum: bool,
    ) -> RestoreMeta {
        let tables = manifest
            .tables()
            .map(|table| &table.info)
            .filter(|table| ids.of(table.id).is_some());
        let global = tables.flat_map(|table| {
            let indexes = table.indexes.iter().filter(|index| index.is_global());
            indexes.map(|index| GlobalIndex {
                table: table.id,
                index: index.id,
                descending: index.columns.iter().map(|column| column.descending).collect(),
            })
        });
        RestoreMeta {
            global: global.collect(),
            snapshot: Some(manifest.snapshot),
            runs: is_local.then(|| manifest.runs.clone()),
            checksum,
            ids,
            copies,
        }
    }

    /// Returns whether `run` is a source for the table or partition whose id in the backup is `old`.
    fn reads(&self, run: &RunMeta, old: TableId) -> bool {
        self.copies.ids.contains(&old) == is_archive_path(&run.path)
    }
}

pub(crate) struct RestoreKind(pub Arc<Backups>);

impl RestoreKind {
    pub(crate) const NAME: &'static str = "restore";

    async fn ingest_run(&self, context: &SubtaskContext, meta: &RestoreMeta, run: &RunMeta) -> Result<u64> {
        let (id, cancel) = (context.task.id, &context.cancel);
        let mut pace = SubtaskThrottle::new(&self.0, id, cancel, meta.ids.all_new().next());
        pace.look().await?;
        let (storage, budget) = (self.0.storage(id).await?, self.0.slot_budget_bytes());
        let _memory = self.0.config.memory.acquire(budget, cancel).await?;
        let mut entries = RunEntries::new(&storage, run, budget, cancel)?;
        let mut sections = RunIngester {
            backups: &self.0,
            meta,
            run,
            open: None,
            prefix: Vec::new(),
            written: Vec::new(),
        };
        let mut batch = KvBatch::new();
        while entries.next(&mut batch).await? {
            pace.throttle(batch.bytes()).await?;
            sections.write(&batch).await?;
            let (so_far, stats) = (entries.merge.emitted(), storage.stats());
            context.progress(Progress {
                rows: so_far.entries,
                bytes: so_far.bytes,
                rows_expected: run.entries(),
                object_requests: stats.requests(),
                object_bytes: stats.bytes_in,
                ..Progress::default()
            });
        }
        pace.look().await?;
        sections.close().await?;
        let store = self.0.store();
        for (range, written) in sections.written.into_iter().filter(|_| meta.checksum) {
            let mut stream = ChecksumStream::new(store, vec![range], store.timestamp().await?);
            let mut found = Checksum::default();
            loop {
                let more = cancel.run_until_cancelled(stream.add_next(&mut found)).await;
                // This fails if the step was cancelled.
                pace.throttle(0).await?;
                if more.transpose()? == Some(false) {
                    break;
                }
            }
            if found != written {
                return Err(Error::Bug(format!(
                    "verification failed: the data in the store differs from the entries restored from '{}'",
                    run.path
                )));
            }
        }
        Ok(run.entries())
    }

    async fn runs(&self, task: &Task, meta: &RestoreMeta) -> Result<Vec<RunMeta>> {
        if let Some(runs) = &meta.runs {
            return Ok(runs.clone());
        }
        let storage = self.0.storage(task.id).await?;
        let manifest = Manifest::read(&storage, meta.snapshot, &CancellationToken::new()).await?;
        // If the requested backup was deleted, `read` may return an older one, which must not be restored
        // instead.
        match meta.snapshot.is_none_or(|snapshot| snapshot == manifest.snapshot) {
            true => Ok(manifest.runs),
            false => Err(Error::Missing),
        }
    }
}

/// Ingests the entries of one backup file (run). It splits them into sections, each holding one table's rows
/// or one index's entries, and ingests each section separately.
struct RunIngester<'a> {
    backups: &'a Backups,
    meta: &'a RestoreMeta,
    run: &'a RunMeta,
    /// The ingest in progress for the current table's rows or index. `None` if that table is not being
    /// restored.
    open: Option<SectionIngest<'a>>,
    /// The key prefix of the table rows or index that is currently being read from the backup, with the table
    /// id used in the backup.
    prefix: Vec<u8>,
    /// The ingested key ranges that no other file of the backup overlaps, each with the checksum that its
    /// contents in the store must match.
    written: Vec<(KeyRange, Checksum)>,
}

struct SectionIngest<'a> {
    ingest: Box<dyn Ingest>,
    prefix: Vec<u8>,
    global: Option<&'a GlobalIndex>,
    part: KvBatch,
    range: KeyRange,
    checksum: Checksum,
}

impl<'a> RunIngester<'a> {
    async fn write(&mut self, batch: &KvBatch) -> Result<()> {
        for (at, (key, value)) in batch.iter().enumerate() {
            background::yield_periodically(at);
            if self.prefix.is_empty() || !key.starts_with(&self.prefix) {
                self.close().await?;
                self.begin(key).await?;
            }
            let Some(section) = &mut self.open else { continue };
            let rest = &key[self.prefix.len()..];
            match section.global {
                None => section.part.push_prefixed(&section.prefix, rest, value),
                Some(index) => {
                    let (mut key, mut value) = ([&section.prefix, rest].concat(), value.to_vec());
                    let new = |old| self.meta.ids.of(old);
                    // A global index may still have entries of a dropped partition, because they are cleaned
                    // up later. Skip them.
                    let has_row = renumber_partition(&index.descending, &mut key, &mut value, new)
                        .map_err(|e| Error::Damaged(format!("'{}': {e}", self.run.path)))?;
                    if has_row {
                        section.part.push(&key, &value);
                    }
                }
            }
        }
        self.flush().await
    }

    /// Starts ingesting the table rows or index to which `key` belongs. `key` is the first such key in this
    /// backup file.
    async fn begin(&mut self, key: &[u8]) -> Result<()> {
        let strange = || {
            Error::Damaged(format!(
                "'{}' contains a key that is not a row or index key",
                self.run.path
            ))
        };
        let len = partition_prefix_len(key).ok_or_else(strange)?;
        self.prefix = key[..len].to_vec();
        let old = decode_table_id(key).ok_or_else(strange)?;
        let Some(new) = self.meta.ids.of(old).filter(|_| self.meta.reads(self.run, old)) else {
            return Ok(());
        };
        let moved = |key: &[u8]| [&table_prefix(new)[..], &key[TABLE_PREFIX_LEN..]].concat();
        let index = key
            .get(RECORD_PREFIX_LEN..INDEX_PREFIX_LEN)
            .filter(|_| len == INDEX_PREFIX_LEN);
        let index = index.and_then(read_i64);
        let global = self
            .meta
            .global
            .iter()
            .find(|of| of.table == old && Some(of.index) == index);
        let prefix = moved(&self.prefix);
        // Limit the ingest range to the keys of this backup file, because other files may hold earlier or
        // later keys of the same table or index.
        let end = match self.run.max_key.starts_with(&self.prefix) && global.is_none() {
            true => moved(&key_successor(&self.run.max_key)),
            false => prefix_next(&prefix),
        };
        let start = if global.is_none() {
            moved(key)
        } else {
            prefix.clone()
        };
        let store = self.backups.store();
        // Each ingest may use its own timestamp, because the restored table cannot be read until it is added
        // to the schema, which happens after all ingests.
        let ts = store.ingest_timestamp().await?;
        let range = KeyRange::new(start, end);
        let ingest = store.ingest(range.clone(), ts).await?;
        self.open = Some(SectionIngest {
            ingest,
            prefix,
            global,
            part: KvBatch::new(),
            range,
            checksum: Checksum::default(),
        });
        Ok(())
    }

    async fn flush(&mut self) -> Result<()> {
        if let Some(section) = &mut self.open
            && !section.part.is_empty()
        {
            section.ingest.write(&section.part).await?;
            section
                .part
                .iter()
                .for_each(|(key, value)| section.checksum.add(key, value));
            section.part.clear();
        }
        Ok(())
    }

    async fn close(&mut self) -> Result<()> {
        self.flush().await?;
        if let Some(section) = self.open.take() {
            section.ingest.finish().await?;
            if section.global.is_none() {
                self.written.push((section.range, section.checksum));
            }
        }
        Ok(())
    }
}

#[boxed_async]
impl TaskKind for RestoreKind {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    fn steps(&self) -> &'static [&'static str] {
        &["restore"]
    }

    /// A restore from one node's local directory fails when that node is gone, because the directory is
    /// temporary.
    fn ends_with_its_node(&self) -> bool {
        true
    }

    /// Returns the runs that contain keys of the tables being restored.
    async fn gather(&self, input: &GatherInput<'_>) -> Result<Value, TaskError> {
        let meta = input.task.meta.parsed::<RestoreMeta>()?;
        let mut runs = self.runs(input.task, &meta).await.map_err(failed)?;
        runs.extend_from_slice(&meta.copies.runs);
        let is_wanted = |run: &RunMeta| {
            meta.ids.all_old().any(|id| {
                let (start, end) = table_range(id);
                run.intersects(&start, &end) && meta.reads(run, id)
            })
        };
        let runs: Vec<RunMeta> = runs.into_iter().filter(is_wanted).collect();
        Ok(json!(runs))
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        let runs: Vec<RunMeta> = parse(&input.facts)?;
        let subtasks = runs.iter().map(|run| json!(run)).collect();
        Ok(Plan::last_page(subtasks, format!("{} objects", runs.len())))
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        let meta = context.task.meta.parsed::<RestoreMeta>()?;
        let ingested = self
            .ingest_run(&context, &meta, &parse(&context.subtask.meta)?)
            .await;
        ingested.map(|entries| json!(entries)).map_err(failed)
    }

    async fn clean_up(&self, task: &Task) -> Result<Cleanup, TaskError> {
        if task.state == TaskState::Reverting {
            let meta = task.meta.parsed::<RestoreMeta>()?;
            let ranges = whole_tables(Vec::from_iter(meta.ids.all_new()));
            let deleted = self.0.store().delete_ranges(ranges).await;
            deleted.map_err(|e| failed(e.into()))?;
        }
        self.0.forget_uri(task.id).await.map_err(failed)?;
        Ok(Cleanup::Done)
    }
}

impl Backups {
    /// Returns the ids under which a restore task ingests its tables.
    pub fn restored_ids(task: &Task) -> Result<TableIdMapping> {
        Ok(task
            .meta
            .parsed::<RestoreMeta>()
            .map_err(Error::Failed)?
            .ids
            .clone())
    }
}
