//! Defines the metadata stored with a build's tasks: the description of the build, the input and output of
//! each subtask, and failure details. Everything is stored as JSON so that any node can read it.
//!
//! The size of a subtask's input and output does not grow with the table. A subtask refers to the runs that
//! it reads by a [`SubtaskRange`], and to the runs that it wrote by a [`RunSet`].

use std::ops::Range;

use bytes::Bytes;
use ilmenite_alter::{DdlError, ImportInto, JobId, Result, VerifyLevel};
use ilmenite_base::{ErrorClass, json_codec};
use ilmenite_catalog::{IndexId, IndexInfo, TableId, TableInfo};
use ilmenite_codec::key::{decode_table_id, index_prefix, record_prefix};
use ilmenite_sort::{DuplicatePolicy, PlannedRange, RunSet};
use ilmenite_store::{EntryDigest, KeyRange, Timestamp};
use ilmenite_table::{IndexEntries, RepartitionCopier, RowExtender, ranges_only_in, whole_tables};
use ilmenite_task::{Task, TaskError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::distinct_counts::DistinctCounts;
use super::shuffle::ShuffleLayout;
use crate::import::ImportDiagnostics;

/// The task kind with the steps read-index → merge-sort → write&ingest.
pub const BACKFILL_KIND: &str = "backfill";
pub const READ_STEP: usize = 0;
pub const MERGE_STEP: usize = 1;
pub const INGEST_STEP: usize = 2;
/// The number of these steps. A task that has more repeats them for another purpose.
pub(crate) const SORT_STEPS: usize = 3;

/// The task kind of an import that resolves duplicate keys. It runs `RESOLVING_STEPS` to find the rows to
/// skip, and then the ordinary backfill steps.
pub const RESOLVING_KIND: &str = "resolve-and-backfill";
pub const RESOLVING_STEPS: [&str; 3] = ["read-keys", "merge-keys", "collect-conflicts"];

/// The task kind that sends index entries to the nodes that sort them in memory. It writes sorted runs only
/// to rebuild key ranges whose entries were lost; see `shuffle`.
pub const SHUFFLING_KIND: &str = "shuffle-and-backfill";

/// The task kind with the steps reconcile → verify.
pub const FINISH_KIND: &str = "finish";
pub const RECONCILE_STEP: usize = 0;
pub const VERIFY_STEP: usize = 1;

/// A pseudo index id for whole rows together with all their index entries, used by repartitioning and
/// imports. Under this id full keys are sorted together, regardless of partition or index.
pub const COPIES: IndexId = 0;

/// A pseudo index id under which imported rows are saved in their input order. While an import searches for
/// duplicate keys, it sorts the rows under this id and their unique keys under `COPIES`.
pub(crate) const SAVED_ROWS: IndexId = -1;

/// The description of a build, shared by all subtasks of a task. It does not change after the task is
/// submitted.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BuildMeta {
    pub job_id: JobId,
    pub index_ids: Vec<IndexId>,
    /// The table definition at the start of the build, with the new indexes in write-reorganization state.
    pub table: TableInfo,
    pub snapshot: Timestamp,
    pub use_cloud_storage: bool,
    /// Whether entries are written to object storage even if they fit in memory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub always_writes_runs: bool,
    pub verify: VerifyLevel,
    /// The import that this task runs, if any. Unless the import writes directly to the existing table,
    /// `table` is a shadow table that receives both the imported rows and the rows of the table that it
    /// replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub import: Option<Box<ImportInto>>,
    /// The estimated number of rows, or 0 if unknown.
    #[serde(default)]
    pub rows: u64,
    /// The assignment of key ranges to nodes for an in-memory shuffle. `None` if entries are sorted into
    /// runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<ShuffleLayout>,
    /// Whether the task validates only the new foreign keys. This applies to the scan that follows an index
    /// build, because the build has already validated all other constraints.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_foreign_keys: bool,
    /// Whether a failed validation also reports the other rows that are invalid, as it does for an undo.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lists_all_violations: bool,
}

json_codec!(BuildMeta);

impl BuildMeta {
    /// Returns the partition that contains `range`, or `None` if the table is not partitioned. A range of
    /// rows never spans two partitions.
    pub(crate) fn partition_of(&self, range: &KeyRange) -> Option<TableId> {
        self.table
            .partition
            .as_ref()
            .and_then(|_| decode_table_id(&range.start))
    }

    /// Returns the physical table id in the keys of a range of rows.
    pub(crate) fn physical_id_of(&self, range: &KeyRange) -> TableId {
        self.partition_of(range).unwrap_or(self.table.id)
    }

    /// Returns the shuffle layout. Fails if the build does not use a shuffle.
    pub(crate) fn layout(&self) -> Result<&ShuffleLayout> {
        let missing = || {
            DdlError::bug(
                "the index build sorts in memory, but its task does not specify which node sorts each key range",
            )
        };
        self.layout.as_ref().ok_or_else(missing)
    }

    /// Returns the number of steps that precede read-index in this build's task. Only an import that resolves
    /// duplicate keys has such steps.
    pub fn steps_before_read(&self) -> usize {
        match &self.import {
            Some(import) if import.resolves_duplicates() => RESOLVING_STEPS.len(),
            _ => 0,
        }
    }

    /// Returns this metadata adapted for the steps in which an import searches for duplicate keys. These
    /// steps sort the rows' unique keys under `COPIES` and save the rows themselves under `SAVED_ROWS`.
    pub(crate) fn for_conflict_search(&self) -> BuildMeta {
        BuildMeta {
            index_ids: vec![COPIES, SAVED_ROWS],
            ..self.clone()
        }
    }

    /// Returns whether this is an in-place import, which adds rows directly to a table that is in use.
    pub(crate) fn is_in_place(&self) -> bool {
        self.import.as_ref().is_some_and(|import| import.state.in_place)
    }

    /// Returns the key prefixes that an import writes to: those of the rows, including any table that
    /// captures duplicate rows, and those of each index.
    pub(crate) fn written_prefixes(&self) -> Vec<Bytes> {
        let captured = self.import.as_ref().and_then(|import| import.state.conflicts_id);
        let table_ids = self.table.physical_ids().chain(captured);
        let mut prefixes: Vec<Vec<u8>> = table_ids.map(|id| record_prefix(id).to_vec()).collect();
        for index in self.table.maintained_indexes() {
            let tables = self.table.ids_of_index(index).into_iter();
            prefixes.extend(tables.map(|id| index_prefix(id, index.id).to_vec()));
        }
        prefixes.into_iter().map(Bytes::from).collect()
    }

    pub(crate) fn finds_conflicts(&self) -> bool {
        self.index_ids.contains(&SAVED_ROWS)
    }

    pub fn indexes(&self) -> impl Iterator<Item = &IndexInfo> {
        self.table
            .indexes
            .iter()
            .filter(|i| self.index_ids.contains(&i.id))
    }

    pub(crate) fn index(&self, id: IndexId) -> Result<&IndexInfo> {
        self.table.index_by_id(id).ok_or_else(|| {
            DdlError::bug(format!(
                "the task refers to index {id}, which its table does not have"
            ))
        })
    }

    pub(crate) fn copies_rows(&self) -> bool {
        self.index_ids.contains(&COPIES)
    }

    /// Returns the ids of the physical tables whose rows are read. Repartitioning reads only the partitions
    /// being replaced, unless there is a global index, which also needs the rows of the unchanged partitions.
    pub(crate) fn source_table_ids(&self) -> Vec<TableId> {
        let source = self.table.target_layout().map(|layout| layout.source);
        let source = source.filter(|source| *source != self.table.id);
        if let Some(only) = source.or(self.table.row_numbering.and_then(|numbering| numbering.partition)) {
            return vec![only];
        }
        match self.table.after_repartitioning() {
            Some(new) if !new.indexes.iter().any(IndexInfo::is_global) => self.table.ids_not_in(&new),
            _ => self.table.physical_ids().collect(),
        }
    }

    pub(crate) fn is_global(&self, id: IndexId) -> bool {
        self.table.index_by_id(id).is_some_and(IndexInfo::is_global)
    }

    /// Returns whether the keys sorted under `id` come from the rows of all partitions, as for a global index
    /// or for whole copied rows (`COPIES`).
    pub(crate) fn spans_all_partitions(&self, id: IndexId) -> bool {
        id == COPIES || self.is_global(id)
    }

    /// Returns whether the keys sorted under `id` must be unique.
    pub(crate) fn is_unique(&self, id: IndexId) -> bool {
        id == COPIES || self.table.index_by_id(id).is_some_and(|index| index.unique)
    }

    pub(crate) fn duplicates(&self, id: IndexId) -> DuplicatePolicy {
        match self.is_unique(id) && !self.finds_conflicts() {
            // In an index build, two identical entries can only come from reading one row twice, so they are
            // collapsed into one. In an import, they come from identical rows in the files and are real
            // duplicates.
            true => DuplicatePolicy::Detect {
                collapse_equal: self.import.is_none(),
            },
            false => DuplicatePolicy::Allow,
        }
    }

    /// Returns the copier that computes each row's keys and values in the destination table, or `None` if the
    /// build copies no rows.
    pub(crate) fn copier(&self) -> Result<Option<RepartitionCopier>> {
        Ok(match self.import {
            Some(_) if self.finds_conflicts() => {
                Some(RepartitionCopier::for_bulk_load(&self.table)?.only_unique())
            }
            Some(_) => Some(RepartitionCopier::for_bulk_load(&self.table)?),
            None => RepartitionCopier::for_repartitioning(&self.table)?,
        })
    }

    /// Returns the key ranges that copied rows and their index entries are written to.
    pub(crate) fn copy_target_ranges(&self) -> Vec<KeyRange> {
        match (&self.import, self.table.after_repartitioning()) {
            (Some(import), _) => {
                let mut ids = self.table.ids_in_keys();
                ids.extend(import.state.conflicts_id);
                whole_tables(ids)
            }
            (None, Some(new)) => ranges_only_in(&new, &self.table),
            (None, None) => Vec::new(),
        }
    }

    /// Returns the prefix that is stripped from the keys of an index while they are sorted. `partition` is
    /// the partition that the entries come from, if they all come from one. The prefix is empty if the keys
    /// may belong to several tables, partitions or indexes.
    pub(crate) fn key_prefix(&self, id: IndexId, partition: Option<TableId>) -> Vec<u8> {
        let table = match partition {
            _ if id <= COPIES => None,
            _ if self.is_global(id) || self.table.partition.is_none() => Some(self.table.id),
            partition => partition,
        };
        table.map_or_else(Vec::new, |table| index_prefix(table, id).to_vec())
    }

    /// Returns the generator of these indexes' entries. It assumes that rows already contain all of their stored
    /// columns. For a partitioned table, the caller must set the partition.
    pub(crate) fn index_entries(&self, ids: &[IndexId]) -> Result<IndexEntries> {
        let indexes: Vec<IndexId> = ids.iter().copied().filter(|id| *id > COPIES).collect();
        let extender = RowExtender::for_indexes_of_complete_rows(&self.table, &indexes)?;
        Ok(IndexEntries::new(&self.table, &indexes, extender)?)
    }

    pub fn index_name(&self, id: IndexId) -> String {
        self.table
            .index_by_id(id)
            .map_or_else(|| "rows".to_owned(), |i| i.name.original.clone())
    }
}

/// Consecutive subtasks of one step.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubtaskRange {
    pub step: usize,
    pub ordinals: Range<u32>,
}

impl SubtaskRange {
    /// Returns all subtasks that have been planned in a step.
    pub(crate) fn for_step(task: &Task, step: usize) -> SubtaskRange {
        SubtaskRange {
            step,
            ordinals: 0..task.planned(step),
        }
    }
}

/// The output of a read-index subtask.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ReadOutput {
    /// The partition that was read, or `None` if the table is not partitioned or several were read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<TableId>,
    pub rows: u64,
    pub indexes: Vec<ReadIndexOutput>,
    /// The warnings and counters from reading import files.
    #[serde(flatten)]
    pub diagnostics: ImportDiagnostics,
    /// The number of rows that were skipped because they share a unique key with another row.
    #[serde(default)]
    pub conflicting: u64,
    /// The partial statistics collected from an import's rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gathered: Option<PartialStatisticsFile>,
    /// For an in-memory shuffle, the number of index entries that the subtask sent to each key range.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pushed: Vec<u64>,
}

/// A reference to an object that holds partial statistics of a table.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PartialStatisticsFile {
    pub path: String,
    pub bytes: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ReadIndexOutput {
    pub index_id: IndexId,
    /// The digest of all entries generated from the rows.
    pub entries: EntryDigest,
    /// The digest of the entries that this read-index subtask ingested itself, without writing sorted runs.
    /// It does so if the whole index fits in memory or if imported rows arrive in key order.
    pub ingested: EntryDigest,
    pub runs: RunSet,
    /// The distinct-value counts of the entries that this read-index subtask ingested itself.
    #[serde(default)]
    pub distinct: DistinctCounts,
}

/// The output of a merge-sort subtask.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct MergeOutput {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<TableId>,
    pub index_id: IndexId,
    pub runs: RunSet,
}

/// The output of a write&ingest subtask.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct IngestOutput {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<TableId>,
    pub index_id: IndexId,
    /// For an in-memory shuffle, the number of the subtask's key range if some of its entries were missing
    /// from the node's memory. The range must then be rebuilt from the table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<usize>,
    pub ingested: EntryDigest,
    #[serde(default)]
    pub distinct: DistinctCounts,
}

/// The output of a verify subtask: the digests of its ranges of table rows or of index entries.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct FinishOutput {
    /// True if the digests were read from index entries, and false if they were computed from table rows.
    pub of_index: bool,
    pub digests: Vec<(IndexId, EntryDigest)>,
    /// For an import directly into a table in use, whether other transactions have written some of the
    /// imported keys. If so, the subtask stopped early and its digest is incomplete.
    #[serde(default)]
    pub met_writers: bool,
}

/// The input of a read-index or validate subtask.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ReadMeta {
    pub range: KeyRange,
    /// The ranges of further small partitions that the subtask reads after `range`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub more: Vec<KeyRange>,
    /// Whether each range is a whole table or partition. If so, the subtask can ingest an index that
    /// fits in memory itself, without writing sorted runs.
    pub whole: bool,
    /// Whether the subtask reads all rows of all partitions. If so, it can also ingest global indexes and
    /// copied rows itself, without writing sorted runs.
    #[serde(default)]
    pub alone: bool,
    #[serde(default)]
    pub source: BackfillRowSource,
    /// The estimated number of rows to read, or 0 if unknown.
    #[serde(default)]
    pub rows: u64,
    /// The key ranges of an in-memory shuffle whose entries were lost, in ascending order. The subtask
    /// produces only the entries in these ranges, and writes them to sorted runs. If the list is empty, it
    /// produces all entries.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<usize>,
}

/// The source of the rows that a subtask reads.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackfillRowSource {
    /// The subtask's key range of the table.
    #[default]
    Table,
    /// Parts of the import files, as (file number, part number) pairs.
    Files(Vec<(usize, usize)>),
    /// The imported rows that were saved during the search for duplicate keys, by the read-keys subtask with
    /// the same ordinal.
    AsRead(Box<SavedRows>),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SavedRows {
    /// The sorted runs that hold the saved rows. Older versions included the runs of `marks`.
    pub runs: RunSet,
    /// The collect-conflicts subtasks whose runs mark the rows that won or lost a duplicate key conflict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub marks: Option<SubtaskRange>,
    /// The total size of the saved rows, in bytes.
    pub bytes: u64,
    pub is_new: bool,
    #[serde(rename = "remarks")]
    pub diagnostics: ImportDiagnostics,
}

impl ReadMeta {
    /// Creates the input of a subtask that reads rows from files or saved runs rather than from the table.
    pub(crate) fn from_source(source: BackfillRowSource, rows: u64) -> ReadMeta {
        ReadMeta {
            source,
            rows,
            ..ReadMeta::default()
        }
    }

    pub(crate) fn ranges(&self) -> Vec<KeyRange> {
        std::iter::once(&self.range).chain(&self.more).cloned().collect()
    }
}

/// The input of a subtask that merges one key range from sorted runs: a merge-sort, write&ingest or
/// collect-conflicts subtask.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct MergeMeta {
    /// The partition that the entries come from, if the index is local and they all come from one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<TableId>,
    pub index_id: IndexId,
    /// The keys to merge. The default is all keys.
    #[serde(default)]
    pub range: PlannedRange,
    /// The subtasks whose runs are merged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inputs: Option<SubtaskRange>,
    /// The runs to merge, which older versions stored instead of `inputs`.
    #[serde(default, skip_serializing_if = "RunSet::is_empty")]
    pub runs: RunSet,
    /// The estimated number of runs that are read concurrently.
    #[serde(default)]
    pub fan_in: u64,
    /// In merge-sort, the ordinal of the first subtask of the same pass and index. The outputs of these
    /// subtasks form a *level*. Older versions made one pass, and did not store this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<u32>,
    /// The subtasks whose runs of this index a finished pass has consumed. This subtask deletes them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discard: Option<SubtaskRange>,
    /// The read-index subtasks whose partial statistics this subtask merges, instead of any runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statistics_of: Option<SubtaskRange>,
    /// The partial statistics to merge, which older versions stored instead of `statistics_of`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gathered: Vec<PartialStatisticsFile>,
}

/// The input of a reconcile subtask: a range of the keys that DML recorded for one unique index during its
/// build.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReconcilePart {
    pub index_id: IndexId,
    /// The range in the store that holds the recorded keys to reconcile.
    pub range: KeyRange,
    /// The timestamp at which the keys recorded by DML are scanned. Keys recorded later need no
    /// reconciliation, because their transactions checked uniqueness after the index was fully ingested.
    pub ts: Timestamp,
}

/// The input of a verify subtask: ranges of table rows (`index_id` is `None`) or of index entries.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct VerifyPart {
    pub index_id: Option<IndexId>,
    pub range: KeyRange,
    /// The ranges of further small partitions that the subtask reads after `range`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub more: Vec<KeyRange>,
    pub ts: Timestamp,
    /// The estimated number of rows or entries in the ranges, or 0 if unknown.
    #[serde(default)]
    pub rows: u64,
}

pub fn parse<T: DeserializeOwned>(value: &serde_json::Value) -> Result<T> {
    T::deserialize(value).map_err(|e| DdlError::permanent(format!("cannot decode the task's metadata: {e}")))
}

pub(crate) fn to_value<T: Serialize>(value: &T) -> Result<serde_json::Value> {
    serde_json::to_value(value).map_err(|e| DdlError::bug(format!("cannot encode the task's metadata: {e}")))
}

/// Returns the error with which a subtask stops early, so that a pause or cancel request does not have to
/// wait for the subtask to finish.
pub(crate) fn cancelled() -> TaskError {
    TaskError::new(ErrorClass::Cancelled, "cancelled")
}

pub(crate) fn store_error(error: ilmenite_store::Error) -> TaskError {
    DdlError::from(error).into()
}

pub(crate) fn sort_error(error: impl Into<ilmenite_sort::Error>) -> TaskError {
    DdlError::from(error.into()).into()
}
