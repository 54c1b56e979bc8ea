//! What is written into the rows of a build's tasks: what the build is about, what each subtask is to do and what it made,
//! and why one failed. All of it is JSON, for any node to read.

use bytes::Bytes;
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{IndexId, IndexInfo, TableId, TableInfo};
use ilmenite_codec::IndexEncoder;
use ilmenite_codec::key::{decode_table_id, index_prefix, record_prefix};
use ilmenite_sort::{DuplicatePolicy, PlannedRange, RunMeta};
use ilmenite_store::{EntryDigest, KeyRange, Timestamp};
use ilmenite_table::{Copier, Extension, IndexCodec, ranges_only_in, whole_tables};
use ilmenite_task::TaskError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::distinct::Distinct;
use super::shuffle::Layout;
use crate::error::{DdlError, Result};
use crate::ids::JobId;
use crate::import::{ImportInto, Remarks};
use crate::job::Conflict;
use crate::statement::Verify;

/// read-index → merge-sort → write&ingest.
pub(crate) const BACKFILL_KIND: &str = "backfill";
pub(crate) const READ_STEP: usize = 0;
pub(crate) const MERGE_STEP: usize = 1;
pub(crate) const INGEST_STEP: usize = 2;

/// The same behind the steps in which an import finds the rows that are to be left out.
pub(crate) const RESOLVING_KIND: &str = "resolve-and-backfill";
pub(crate) const RESOLVING_STEPS: [&str; 3] = ["read-keys", "merge-keys", "collect-conflicts"];

/// Without runs, but for what is lost: see `shuffle`.
pub(crate) const SHUFFLING_KIND: &str = "shuffle-and-backfill";

/// reconcile → verify.
pub(crate) const FINISH_KIND: &str = "finish";
pub(crate) const RECONCILE_STEP: usize = 0;
pub(crate) const VERIFY_STEP: usize = 1;

/// Stands among the ids of indexes for the rows of a table that is divided otherwise, with all their entries: whole keys are sorted,
/// of whatever partition or index.
pub(crate) const COPIES: IndexId = 0;

/// Stands beside it, while conflicts are looked for, for rows in the order in which they were read.
pub(crate) const AS_READ: IndexId = -1;

/// What a task of a build is about. Fixed at submission.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct BuildMeta {
    pub job_id: JobId,
    pub index_ids: Vec<IndexId>,
    /// As it was when the build began: the indexes in write-reorganization.
    pub table: TableInfo,
    pub snapshot: Timestamp,
    pub use_cloud_storage: bool,
    /// Entries go through object storage even if they fit in memory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub always_writes_runs: bool,
    pub verify: Verify,
    /// The rows of these files are to be the table's; unless they are added in place, with those of the table whose place it takes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub import: Option<Box<ImportInto>>,
    /// About how many there are; 0: not known.
    #[serde(default)]
    pub rows: u64,
    /// Where entries are pushed to; `None`: they are sorted into runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<Layout>,
    /// This is the scan after a build, which validates only the new foreign keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_foreign_keys: bool,
    /// The partition that a subtask is about.
    #[serde(skip)]
    pub partition: Option<TableId>,
}

impl BuildMeta {
    /// The same for one partition; `None`: for all of the table.
    pub(crate) fn of_partition(self, partition: Option<TableId>) -> BuildMeta {
        BuildMeta { partition, ..self }
    }

    /// For whoever reads a range of rows, which is never of two partitions.
    pub(crate) fn of_range(self, range: &KeyRange) -> BuildMeta {
        let partition = self.table.partition.as_ref();
        let partition = partition.and_then(|_| decode_table_id(&range.start));
        self.of_partition(partition)
    }

    /// Of a build that is shuffled.
    pub(crate) fn layout(&self) -> Result<&Layout> {
        let missing = || DdlError::bug("a shuffle without its ranges");
        self.layout.as_ref().ok_or_else(missing)
    }

    /// Steps of its task before read-index.
    pub(crate) fn steps_before(&self) -> usize {
        match &self.import {
            Some(import) if import.resolves() => RESOLVING_STEPS.len(),
            _ => 0,
        }
    }

    /// For one of these: what is sorted as `COPIES` are the rows' unique keys alone.
    pub(crate) fn of_conflicts(self) -> BuildMeta {
        BuildMeta {
            index_ids: vec![COPIES, AS_READ],
            ..self
        }
    }

    /// Does it add rows to a table that is in use?
    pub(crate) fn is_in_place(&self) -> bool {
        self.import.as_ref().is_some_and(|import| import.found.in_place)
    }

    /// What the keys begin with that an import makes: of rows, and of each index.
    pub(crate) fn prefixes_filled(&self) -> Vec<Bytes> {
        let captured = self.import.as_ref().and_then(|import| import.found.conflicts_id);
        let of_rows = self.table.physical_ids().chain(captured);
        let mut prefixes: Vec<Vec<u8>> = of_rows.map(|id| record_prefix(id).to_vec()).collect();
        for index in self.table.maintained_indexes() {
            let tables = self.table.ids_of_index(index).into_iter();
            prefixes.extend(tables.map(|id| index_prefix(id, index.id).to_vec()));
        }
        prefixes.into_iter().map(Bytes::from).collect()
    }

    pub(crate) fn finds_conflicts(&self) -> bool {
        self.index_ids.contains(&AS_READ)
    }

    /// What rows' keys have for a table's id.
    pub(crate) fn rows_id(&self) -> TableId {
        self.partition.unwrap_or(self.table.id)
    }

    pub(crate) fn indexes(&self) -> impl Iterator<Item = &IndexInfo> {
        self.table
            .indexes
            .iter()
            .filter(|i| self.index_ids.contains(&i.id))
    }

    pub(crate) fn index(&self, id: IndexId) -> Result<&IndexInfo> {
        self.table
            .index_by_id(id)
            .ok_or_else(|| DdlError::bug(format!("task names index {id}, which its table lacks")))
    }

    /// What is sorted by itself: an index, or one of a partition.
    pub(crate) fn parts(&self) -> Vec<(Option<TableId>, IndexId)> {
        let mut parts = Vec::new();
        if self.copies_rows() {
            parts.push((None, COPIES));
        }
        for index in self.indexes() {
            match self.table.partition.is_some() && !index.is_global() {
                true => parts.extend(self.table.physical_ids().map(|id| (Some(id), index.id))),
                false => parts.push((None, index.id)),
            }
        }
        parts
    }

    pub(crate) fn copies_rows(&self) -> bool {
        self.index_ids.contains(&COPIES)
    }

    /// The partitions, or the table, whose rows are read. Indexes over all partitions have those that stay, too.
    pub(crate) fn ids_read(&self) -> Vec<TableId> {
        match self.table.divided_anew() {
            Some(new) if !new.indexes.iter().any(IndexInfo::is_global) => self.table.ids_not_in(&new),
            _ => self.table.physical_ids().collect(),
        }
    }

    pub(crate) fn is_global(&self, id: IndexId) -> bool {
        self.table.index_by_id(id).is_some_and(IndexInfo::is_global)
    }

    /// Are keys made of all rows, wherever they are?
    pub(crate) fn is_of_all_rows(&self, id: IndexId) -> bool {
        id == COPIES || self.is_global(id)
    }

    /// May no two rows have the same key?
    pub(crate) fn is_unique(&self, id: IndexId) -> bool {
        id == COPIES || self.table.index_by_id(id).is_some_and(|index| index.unique)
    }

    pub(crate) fn duplicates(&self, id: IndexId) -> DuplicatePolicy {
        match self.is_unique(id) && !self.finds_conflicts() {
            // A row of the table may be read twice, one of a file that is there twice is two.
            true => DuplicatePolicy::Detect {
                collapse_equal: self.import.is_none(),
            },
            false => DuplicatePolicy::Allow,
        }
    }

    /// Says what rows will have elsewhere; `None`: nothing is copied.
    pub(crate) fn copier(&self) -> Result<Option<Copier>> {
        Ok(match self.import {
            Some(_) if self.finds_conflicts() => Some(Copier::filling(&self.table)?.only_unique()),
            Some(_) => Some(Copier::filling(&self.table)?),
            None => Copier::of(&self.table)?,
        })
    }

    /// Where what is copied comes to lie.
    pub(crate) fn ranges_copied(&self) -> Vec<KeyRange> {
        match (&self.import, self.table.divided_anew()) {
            (Some(import), _) => {
                let mut ids = self.table.ids_in_keys();
                ids.extend(import.found.conflicts_id);
                whole_tables(ids)
            }
            (None, Some(new)) => ranges_only_in(&new, &self.table),
            (None, None) => Vec::new(),
        }
    }

    /// What all keys of the index begin with. What is sorted does without.
    pub(crate) fn key_prefix(&self, id: IndexId) -> Vec<u8> {
        if id == COPIES {
            return Vec::new();
        }
        let table = match self.is_global(id) {
            true => self.table.id,
            false => self.rows_id(),
        };
        index_prefix(table, id).to_vec()
    }

    /// Encoders of these indexes' entries from stored rows.
    pub(crate) fn encoders(&self, ids: &[IndexId]) -> Result<Vec<IndexEncoder>> {
        let encoder = |id: &IndexId| {
            let mut encoder = IndexCodec::new(&self.table, self.index(*id)?)?.encoder()?;
            encoder.set_table(self.rows_id());
            Ok(encoder)
        };
        let indexes = ids.iter().filter(|id| **id > COPIES);
        indexes.map(encoder).collect()
    }

    /// What the rows need for that, with all that is stored in them.
    pub(crate) fn extension(&self, ids: &[IndexId]) -> Result<Extension> {
        let indexes: Vec<IndexId> = ids.iter().copied().filter(|id| *id > COPIES).collect();
        Ok(Extension::for_indexes_of_complete_rows(&self.table, &indexes)?)
    }

    pub(crate) fn index_name(&self, id: IndexId) -> String {
        self.table
            .index_by_id(id)
            .map_or_else(|| "rows".to_owned(), |i| i.name.original.clone())
    }
}

/// What a subtask of read-index made.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct ReadOutput {
    /// The partition that was read; `None`: the table is in one piece.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<TableId>,
    pub rows: u64,
    pub indexes: Vec<ReadIndex>,
    /// Of files.
    #[serde(flatten)]
    pub remarks: Remarks,
    /// Rows that were left out for others with their keys.
    #[serde(default)]
    pub conflicting: u64,
    /// Of an import's rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gathered: Option<Gathered>,
    /// Entries, for each range of a shuffle.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pushed: Vec<u64>,
}

/// An object with a piece of a table's statistics.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Gathered {
    pub path: String,
    pub bytes: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadIndex {
    pub index_id: IndexId,
    /// All entries made of the rows.
    pub entries: EntryDigest,
    /// Those ingested right away, since all of the index fitted in memory, or they came in order.
    pub ingested: EntryDigest,
    pub runs: Vec<RunMeta>,
    /// Of those ingested.
    #[serde(default)]
    pub distinct: Distinct,
}

impl ReadIndex {
    /// Before anything is known of where the entries are.
    pub(crate) fn of(index_id: IndexId, entries: EntryDigest) -> ReadIndex {
        ReadIndex {
            index_id,
            entries,
            ingested: EntryDigest::default(),
            runs: Vec::new(),
            distinct: Distinct::default(),
        }
    }
}

/// What a subtask of merge-sort made.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct MergeOutput {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<TableId>,
    pub index_id: IndexId,
    pub runs: Vec<RunMeta>,
}

/// What a subtask of write&ingest made.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct IngestOutput {
    pub index_id: IndexId,
    /// Its range of a shuffle, if it has not found the entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<usize>,
    pub ingested: EntryDigest,
    #[serde(default)]
    pub distinct: Distinct,
}

/// What a subtask of verify found on its side.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FinishOutput {
    /// Read from the index; otherwise made of the table's rows.
    pub of_index: bool,
    pub digests: Vec<(IndexId, EntryDigest)>,
    /// Of an import in place: others have been at its keys, and it has not looked further.
    #[serde(default)]
    pub met_writers: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadMeta {
    pub range: KeyRange,
    /// It reads the whole table, or partition: what fits in memory may be ingested right away.
    pub whole: bool,
    /// There are no rows but these: so may what is of all partitions.
    #[serde(default)]
    pub alone: bool,
    #[serde(default)]
    pub source: Source,
    /// About; 0: not known.
    #[serde(default)]
    pub rows: u64,
    /// Ranges of a shuffle, ascending: only their entries are wanted, in runs. Empty: all are.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<usize>,
}

/// Where a subtask has its rows from.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Source {
    /// Its range of the table.
    #[default]
    Table,
    /// Of those that are imported: which file, and which part of it.
    Files(Vec<(usize, usize)>),
    /// What the subtask of read-keys with its own ordinal has kept.
    AsRead(AsRead),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct AsRead {
    /// Of the rows, and of marks on them.
    pub runs: Vec<RunMeta>,
    /// Of the rows.
    pub bytes: u64,
    pub is_new: bool,
    pub remarks: Remarks,
}

impl ReadMeta {
    /// Of rows that are not in the table.
    pub(crate) fn of(source: Source, rows: u64) -> ReadMeta {
        ReadMeta {
            range: KeyRange::default(),
            whole: false,
            alone: false,
            source,
            rows,
            lost: Vec::new(),
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct MergeMeta {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<TableId>,
    pub index_id: IndexId,
    pub runs: Vec<RunMeta>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct IngestMeta {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<TableId>,
    pub index_id: IndexId,
    pub range: PlannedRange,
    pub runs: Vec<RunMeta>,
    /// It has no runs, and adds these up instead.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gathered: Vec<Gathered>,
}

/// Notes on one index, to be worked off by one subtask.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReconcilePart {
    pub index_id: IndexId,
    /// Of notes.
    pub range: KeyRange,
    /// When the notes were looked at: later ones are of transactions whose checks were exact.
    pub ts: Timestamp,
}

/// One range of one side.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct VerifyPart {
    pub index_id: Option<IndexId>,
    pub range: KeyRange,
    pub ts: Timestamp,
    /// Rows or entries, about; 0: not known.
    #[serde(default)]
    pub rows: u64,
}

/// Why a build's task ended badly: kept whole in the task's error, for the job.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct BuildFailure {
    pub error: DdlError,
    #[serde(default)]
    pub conflicts: Vec<Conflict>,
}

impl From<BuildFailure> for TaskError {
    fn from(failure: BuildFailure) -> Self {
        TaskError {
            class: failure.error.class(),
            message: failure.error.to_string(),
            detail: serde_json::to_value(&failure).ok(),
        }
    }
}

impl From<DdlError> for TaskError {
    fn from(error: DdlError) -> Self {
        BuildFailure {
            error,
            conflicts: Vec::new(),
        }
        .into()
    }
}

pub(crate) fn parse<T: DeserializeOwned>(value: &serde_json::Value) -> Result<T> {
    T::deserialize(value).map_err(|e| DdlError::permanent(format!("damaged task: {e}")))
}

pub(crate) fn value<T: Serialize>(value: &T) -> Result<serde_json::Value> {
    serde_json::to_value(value).map_err(|e| DdlError::bug(format!("not encodable: {e}")))
}

/// A job that goes on by itself is not to be kept waiting by a pause or cancel: an error that says so.
pub(crate) fn cancelled() -> TaskError {
    TaskError::new(ErrorClass::Cancelled, "cancelled")
}

pub(crate) fn store_error(error: ilmenite_store::Error) -> TaskError {
    DdlError::from(error).into()
}

pub(crate) fn sort_error(error: ilmenite_sort::Error) -> TaskError {
    DdlError::from(error).into()
}
