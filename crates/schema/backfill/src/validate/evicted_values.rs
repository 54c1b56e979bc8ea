//! Checks that no row has lost a value that an undo must restore.

use ilmenite_alter::DdlError;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{RetainedColumn, TableInfo};
use ilmenite_codec::RowView;
use ilmenite_codec::row::Cell;
use ilmenite_task::TaskError;

use super::{RowCheck, StoredRowBatch, Violation};

pub(super) struct EvictedValuesCheck(Vec<RetainedColumn>);

impl EvictedValuesCheck {
    /// Returns `None` if the job restores no column whose values writers may evict.
    pub(super) fn new(table: &TableInfo) -> Option<Self> {
        let columns = Vec::from_iter(ilmenite_table::evictable_restores(table).cloned());
        (!columns.is_empty()).then_some(EvictedValuesCheck(columns))
    }
}

#[boxed_async]
impl RowCheck for EvictedValuesCheck {
    async fn check(&mut self, rows: &StoredRowBatch, _: u64) -> Result<Option<Violation>, TaskError> {
        for at in 0..rows.len() {
            ilmenite_base::background::yield_periodically(at);
            let row = rows.row(at);
            let cells = RowView::new(&row).map_err(DdlError::from)?;
            let is_evicted = |retained: &&RetainedColumn| {
                let marker = retained.eviction_marker.map(|id| cells.find(id));
                matches!(marker, Some(Ok(Cell::Null)))
            };
            if let Some(RetainedColumn { column, job, .. }) = self.0.iter().find(is_evicted) {
                let reason = format!(
                    "a row has lost its old value of column '{}', because it grew too large for the store; \
                     delete or REPLACE the rows in information_schema.ddl_conflicts, and try again",
                    column.name
                );
                return Ok(Some(Violation {
                    at,
                    error: DdlError::CannotUndo { id: *job, reason },
                    rule: column.name.original.clone(),
                    values: String::new(),
                }));
            }
        }
        Ok(None)
    }
}
