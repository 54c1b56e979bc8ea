//! Dropped indexes and columns that are retained for `ADMIN UNDO DDL JOBS`.

use std::collections::BTreeSet;

use ilmenite_types::{FieldType, TypeCode};
use serde::{Deserialize, Serialize};

use super::{ColumnId, ColumnInfo, IndexId, IndexInfo, RowNumbering, SchemaState, TableId, TableInfo};

/// A dropped index that DML still maintains during the undo window. Queries do not use it, its name is free,
/// and it enforces no uniqueness. It can therefore be restored, or removed permanently, in one schema
/// version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RetainedIndex {
    /// The index's definition before the drop, apart from its state.
    pub index: IndexInfo,
    /// The id of the job that dropped the index.
    pub job: i64,
    /// The end of the undo window, in milliseconds since the Unix epoch according to the store's clock.
    pub until_ms: u64,
}

/// A column whose values stay in the rows so that a job can be undone: a dropped column, or the old version of
/// a converted column. An UPDATE copies the column's value from the old row, and an INSERT stores `fill`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RetainedColumn {
    /// The column's definition before the job.
    pub column: ColumnInfo,
    /// The default's value at the time of the drop, in the form of `ColumnInfo::origin_default`.
    pub fill: Option<String>,
    /// The id of the job that dropped or converted the column.
    pub job: i64,
    /// The end of the undo window, in milliseconds since the Unix epoch according to the store's clock.
    pub until_ms: u64,
    /// Whether the column was converted, so that a newer column has the same lineage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_converted: bool,
    /// Whether the job has yet to publish its change, so that the column is still public.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_pending: bool,
    /// A column id that no column has. A row with a cell under this id has no retained value, because it was
    /// inserted after the job, or because its converted value has changed. A dropped column needs no marker if
    /// `fill` is the right value for all newer rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub marker: Option<ColumnId>,
    /// A column id that no column has. A row with a cell under this id has lost its retained value, because
    /// the row would otherwise have exceeded the store's size limit. Without the id, no value is evicted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub eviction_marker: Option<ColumnId>,
    /// The column that receives the values in an undo: the dropped column itself, or a shadow column.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_as: Option<ColumnId>,
}

impl RetainedColumn {
    /// Returns the ids of the cells that rows store for this column: its values and its markers.
    pub fn cell_ids(&self) -> impl Iterator<Item = ColumnId> {
        [Some(self.column.id), self.marker, self.eviction_marker]
            .into_iter()
            .flatten()
    }
}

/// The ids of a table's DDL jobs that can no longer be undone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NonUndoableJobs {
    /// The watermark: no job with a lower id can be undone.
    before: i64,
    /// The jobs that an earlier release has undone.
    jobs: BTreeSet<i64>,
}

impl NonUndoableJobs {
    pub fn all_before(job: i64) -> Self {
        NonUndoableJobs {
            before: job,
            jobs: BTreeSet::new(),
        }
    }

    pub fn has(&self, job: i64) -> bool {
        job < self.before || self.jobs.contains(&job)
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == NonUndoableJobs::default()
    }
}

/// The name of the column for new row ids. A user's column name cannot end with a space.
const NEW_ROW_IDS: &str = "row id ";

impl TableInfo {
    pub fn kept_column(&self, id: ColumnId) -> Option<&RetainedColumn> {
        self.kept_columns.iter().find(|kept| kept.column.id == id)
    }

    /// Returns the retained column whose values an undo gives, or has just given, to the column `id`.
    pub fn restored_from(&self, id: ColumnId) -> Option<&RetainedColumn> {
        self.kept_columns.iter().find(|kept| kept.restored_as == Some(id))
    }

    /// Returns the column ids that are in use. A cell under any other id up to `max_col_id` is an *expired
    /// value*, which no statement and no undo can read.
    pub fn used_column_ids(&self) -> BTreeSet<ColumnId> {
        let retained = self.kept_columns.iter().flat_map(RetainedColumn::cell_ids);
        self.columns
            .iter()
            .map(|column| column.id)
            .chain(retained)
            .collect()
    }

    /// Returns the number of column ids that are no longer in use. It never falls, because ids are not
    /// reused.
    pub fn expired_column_count(&self) -> u64 {
        let allocated = 1..=self.max_col_id;
        let used = self
            .used_column_ids()
            .into_iter()
            .filter(|id| allocated.contains(id));
        (self.max_col_id.max(0) as u64).saturating_sub(used.count() as u64)
    }

    /// Returns whether the rows may hold values whose undo window has ended by `now_ms`.
    pub fn needs_rebuild(&self, now_ms: u64) -> bool {
        self.has_rows()
            && (self.expired_column_count() > self.lineage.erased_columns
                || self.may_have_expired_keys()
                || self
                    .kept_columns
                    .iter()
                    .any(|retained| retained.until_ms <= now_ms))
    }

    /// Returns whether the row keys may hold expired values, of a former clustered key or of an ORDER BY.
    pub fn may_have_expired_keys(&self) -> bool {
        self.has_rows() && self.keyed_row_ids && !self.has_clustered_key() && self.expired_column_count() > 0
    }

    /// Returns the hidden column in which a running job gives the rows new row ids.
    pub fn new_row_ids(&self) -> Option<&ColumnInfo> {
        self.columns
            .iter()
            .find(|column| column.name.lower == NEW_ROW_IDS)
    }

    /// Adds the hidden column for new row ids. `partition` is the only physical table whose rows get one, if not all do.
    pub fn begin_new_row_ids(&mut self, partition: Option<TableId>) {
        self.max_col_id += 1;
        self.columns.push(ColumnInfo {
            id: self.max_col_id,
            offset: self.columns.len(),
            state: SchemaState::WriteOnly,
            ..ColumnInfo::new(NEW_ROW_IDS, FieldType::new(TypeCode::LongLong))
        });
        self.row_numbering = Some(RowNumbering {
            column: self.max_col_id,
            first: 1,
            partition,
            writers_allocate: false,
        });
    }

    pub fn kept_index(&self, id: IndexId) -> Option<&RetainedIndex> {
        self.retained_indexes.iter().find(|kept| kept.index.id == id)
    }

    /// Returns the table's indexes, including dropped indexes that are retained for undo.
    pub(super) fn all_indexes(&self) -> impl Iterator<Item = &IndexInfo> {
        let kept = self.retained_indexes.iter().map(|kept| &kept.index);
        self.indexes.iter().chain(kept)
    }
}
