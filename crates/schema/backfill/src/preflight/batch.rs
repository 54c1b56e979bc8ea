//! Defines the batch of rows that the stages of a scan work on.

use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::TableId;
use ilmenite_codec::key::decode_table_id;
use ilmenite_store::KvBatch;
use ilmenite_task::TaskError;

use super::findings::Phase;
use crate::validate::{StoredRowBatch, Violation};

#[boxed_async]
pub(super) trait RowStage: Send {
    async fn apply(&mut self, batch: &mut StagedBatch) -> Result<(), TaskError>;
}

/// A batch of rows on its way through the stages.
pub(super) struct StagedBatch {
    /// The rows as they are stored.
    pub stored: StoredRowBatch,
    /// The remaining rows in their current form.
    pub rows: StoredRowBatch,
    /// The position in `stored` of each of `rows`.
    origins: Vec<usize>,
    /// The violations so far. Their positions refer to `stored`.
    pub violations: Vec<(Phase, Violation)>,
    pub sort_entries: KvBatch,
}

impl StagedBatch {
    pub(super) fn new(batch: KvBatch) -> Self {
        let stored = StoredRowBatch::new(batch);
        StagedBatch {
            origins: (0..stored.len()).collect(),
            rows: stored.starting_at(0),
            stored,
            violations: Vec::new(),
            sort_entries: KvBatch::new(),
        }
    }

    /// Returns the table or partition that the row is in now.
    pub(super) fn table_id(&self, at: usize) -> TableId {
        decode_table_id(self.rows.key(at)).unwrap_or_default()
    }

    pub(super) fn stored_key(&self, at: usize) -> &[u8] {
        self.stored.key(self.origins[at])
    }

    /// Records a violation whose position refers to `rows`.
    pub(super) fn report(&mut self, phase: Phase, mut violation: Violation) {
        violation.at = self.origins[violation.at];
        self.violations.push((phase, violation));
    }

    /// Replaces each row with the one that `convert` appends to its last argument, or discards the row if
    /// `convert` appends none.
    pub(super) fn replace_rows(
        &mut self,
        mut convert: impl FnMut(&mut Self, usize, &mut KvBatch) -> Result<(), TaskError>,
    ) -> Result<(), TaskError> {
        let (mut rows, mut origins) = (KvBatch::new(), Vec::with_capacity(self.rows.len()));
        for at in 0..self.rows.len() {
            ilmenite_base::background::yield_periodically(at);
            convert(self, at, &mut rows)?;
            origins.resize(rows.len(), self.origins[at]);
        }
        (self.rows, self.origins) = (StoredRowBatch::new(rows), origins);
        Ok(())
    }
}
