//! Validates that the values in existing rows fit the new types of modified columns.

use ilmenite_alter::DdlError;
use ilmenite_boxed_async::boxed_async;
use ilmenite_table::TypeChangeValidator;
use ilmenite_task::TaskError;
use ilmenite_types::Datum;

use super::{RowCheck, StoredRowBatch, Violation};

pub(super) struct NewTypesCheck {
    types: TypeChangeValidator,
    values: Vec<Datum>,
}

impl NewTypesCheck {
    pub(super) fn new(types: TypeChangeValidator) -> Self {
        NewTypesCheck {
            types,
            values: Vec::new(),
        }
    }
}

#[boxed_async]
impl RowCheck for NewTypesCheck {
    async fn check(
        &mut self,
        rows: &StoredRowBatch,
        first_row_number: u64,
    ) -> Result<Option<Violation>, TaskError> {
        for at in 0..rows.len() {
            ilmenite_base::background::yield_periodically(at);
            let violation = self
                .types
                .check_stored(
                    &rows.row(at),
                    rows.handle(at)?,
                    first_row_number + at as u64,
                    &mut self.values,
                )
                .map_err(DdlError::from)?;
            if let Some(violation) = violation {
                return Ok(Some(Violation {
                    at,
                    error: violation.error.into(),
                    rule: violation.column,
                    values: violation.value,
                }));
            }
        }
        Ok(None)
    }
}
