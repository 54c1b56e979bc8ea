//! Validates existing rows against CHECK constraints that are new or newly enforced.

use ilmenite_boxed_async::boxed_async;
use ilmenite_error::Error;
use ilmenite_table::CheckConstraintValidator;
use ilmenite_task::TaskError;

use super::{RowCheck, StoredRowBatch, Violation};

#[boxed_async]
impl RowCheck for CheckConstraintValidator {
    async fn check(
        &mut self,
        rows: &StoredRowBatch,
        _first_row_number: u64,
    ) -> Result<Option<Violation>, TaskError> {
        let (stored, mut start) = (rows.to_stored_rows(), 0);
        while let Some(suspects) = self.next_suspect_rows(&stored, start) {
            start = suspects.end;
            for at in suspects {
                ilmenite_base::background::yield_periodically(at);
                let violation = match self.find_violation(&rows.row(at), rows.handle(at)?) {
                    Ok(violation) => violation,
                    Err(error) => return Violation::from_expression_error(at, error, None).map(Some),
                };
                if let Some(violation) = violation {
                    return Ok(Some(Violation {
                        at,
                        error: Error::check_violated(&violation.check).into(),
                        rule: violation.check,
                        values: violation.values,
                    }));
                }
            }
        }
        Ok(None)
    }
}
