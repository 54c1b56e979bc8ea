//! Keeps statements from assigning ENUM and SET members that are readable but not yet published.

use ilmenite_catalog::ColumnInfo;
use ilmenite_error::{Error, Result};
use ilmenite_expr::EvalContext;
use ilmenite_types::Datum;

/// The write rule for a column to which a running job appends members.
#[derive(Debug)]
pub(super) struct NewMemberGuard {
    position: usize,
    name: String,
    published: u64,
}

impl NewMemberGuard {
    pub(super) fn for_column(column: &ColumnInfo) -> Option<Self> {
        Some(NewMemberGuard {
            published: column.published_members()? as u64,
            position: column.offset,
            name: column.name.original.clone(),
        })
    }

    /// Treats an unpublished member like an unknown one, unless the row already had it. In that case a
    /// transaction on the next definition stored it, so the job can no longer roll back.
    pub(super) fn check(
        &self,
        row: &mut [Datum],
        old: Option<&[Datum]>,
        context: &EvalContext,
    ) -> Result<()> {
        let stored = match old.map(|old| &old[self.position]) {
            Some(Datum::Enum(number) | Datum::Set(number)) => *number,
            _ => 0,
        };
        let allowed = match row[self.position] {
            Datum::Enum(number) if number > self.published && number != stored => Datum::Enum(0),
            // A SET that can gain members has fewer than 64, so the shift cannot overflow.
            Datum::Set(bits) => Datum::Set(bits & (stored | ((1 << self.published) - 1))),
            _ => return Ok(()),
        };
        if allowed != row[self.position] {
            context.lossy(Error::data_truncated(&self.name, context.row_number()))?;
            row[self.position] = allowed;
        }
        Ok(())
    }
}
