//! Dropped indexes and columns that are retained for `ADMIN UNDO DDL JOBS`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{ColumnId, ColumnInfo, IndexId, IndexInfo, TableInfo};

/// A dropped index that writers go on with. Nobody reads it, it has no name to anyone, and it forbids nothing: so it can be there
/// again, or go for good, in one schema version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct KeptIndex {
    /// As it was, but for its state.
    pub index: IndexInfo,
    /// The job that dropped it.
    pub job: i64,
    /// When it goes for good, in milliseconds since 1970 of the store's time.
    pub until_ms: u64,
}

/// A dropped column whose values are retained. An update copies the value from the old row, and an insert stores `fill`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct KeptColumn {
    /// Its definition before the drop.
    pub column: ColumnInfo,
    /// The default's value at the time of the drop, in the form of `ColumnInfo::origin_default`.
    pub fill: Option<String>,
    /// The job that dropped it.
    pub job: i64,
    /// The end of the undo window, in milliseconds since 1970 of the store's time.
    pub until_ms: u64,
}

/// The jobs of a table that cannot be undone any more, by their ids.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undone {
    /// All before this one.
    before: i64,
    jobs: BTreeSet<i64>,
}

impl Undone {
    /// Of more the oldest is forgotten, and none before it is undone.
    const MAX_JOBS: usize = 64;

    pub fn all_before(job: i64) -> Self {
        Undone {
            before: job,
            jobs: BTreeSet::new(),
        }
    }

    pub fn has(&self, job: i64) -> bool {
        job < self.before || self.jobs.contains(&job)
    }

    pub fn add(&mut self, job: i64) {
        self.jobs.insert(job);
        if self.jobs.len() > Self::MAX_JOBS {
            let oldest = self.jobs.pop_first();
            self.before = self.before.max(oldest.unwrap_or(0) + 1);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Undone::default()
    }
}

impl TableInfo {
    pub fn kept_column(&self, id: ColumnId) -> Option<&KeptColumn> {
        self.kept_columns.iter().find(|kept| kept.column.id == id)
    }

    pub fn kept_index(&self, id: IndexId) -> Option<&KeptIndex> {
        self.kept_indexes.iter().find(|kept| kept.index.id == id)
    }

    /// Those that it has a name for, and those kept.
    pub(super) fn all_indexes(&self) -> impl Iterator<Item = &IndexInfo> {
        let kept = self.kept_indexes.iter().map(|kept| &kept.index);
        self.indexes.iter().chain(kept)
    }
}
