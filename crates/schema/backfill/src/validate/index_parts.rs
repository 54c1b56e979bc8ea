//! Checks that every row has a valid value for the virtual columns and expressions of new indexes.

use ilmenite_alter::Result;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::TableInfo;
use ilmenite_table::RowExtender;
use ilmenite_task::TaskError;

use super::{RowCheck, StoredRowBatch, Violation};

pub(super) struct IndexPartsCheck {
    extender: RowExtender,
    buffer: Vec<u8>,
}

impl IndexPartsCheck {
    /// Returns `None` if the new indexes contain only stored columns.
    pub(super) fn new(table: &TableInfo) -> Result<Option<Self>> {
        let (extender, buffer) = (RowExtender::for_new_index_parts(table)?, Vec::new());
        Ok((!extender.is_empty()).then_some(IndexPartsCheck { extender, buffer }))
    }
}

#[boxed_async]
impl RowCheck for IndexPartsCheck {
    async fn check(
        &mut self,
        rows: &StoredRowBatch,
        first_row_number: u64,
    ) -> Result<Option<Violation>, TaskError> {
        let (stored, mut start) = (rows.to_stored_rows(), 0);
        while let Some(suspects) = self.extender.next_suspect_rows(&stored, start) {
            start = suspects.end;
            for at in suspects {
                ilmenite_base::background::yield_periodically(at);
                self.extender.set_row_number(first_row_number + at as u64);
                if let Err(error) =
                    self.extender
                        .extend_shared(&rows.row(at), rows.handle(at)?, &mut self.buffer)
                {
                    return Violation::from_expression_error(at, error, self.extender.failed_column())
                        .map(Some);
                }
            }
        }
        Ok(None)
    }
}
