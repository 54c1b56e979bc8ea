//! Completes the rows that statements write while an undo restores values.

use bytes::Bytes;
use ilmenite_catalog::{ColumnId, GeneratedColumnInfo, SchemaState, TableInfo};
use ilmenite_codec::HandleRef;

use super::{converted_restore_source, is_marked, restore_source, unfilled_markers};
use crate::error::Result;
use crate::generated_columns::{CheckConstraintValidator, OLD_VERSION_QUALIFIER, RowExtender};

/// Completes written rows while an undo restores values. The job's new columns and CHECK constraints depend
/// on cells that statements do not see, so they are evaluated on the encoded row, as in the job's scan.
pub(crate) struct RowRestorer {
    extender: RowExtender,
    checks: Option<CheckConstraintValidator>,
    unfilled: Vec<ColumnId>,
}

impl RowRestorer {
    fn is_needed(table: &TableInfo) -> bool {
        let mut restored = table
            .columns
            .iter()
            .filter_map(|column| restore_source(table, column));
        restored.any(|retained| retained.marker.is_some())
    }

    pub(crate) fn for_table(table: &TableInfo) -> Result<Option<Box<Self>>> {
        if !RowRestorer::is_needed(table) {
            return Ok(None);
        }
        Ok(Some(Box::new(RowRestorer {
            extender: RowExtender::for_new_columns(table)?,
            checks: CheckConstraintValidator::for_pending_checks(table)?,
            unfilled: unfilled_markers(table),
        })))
    }

    /// Returns the table without the expressions that a restorer evaluates, or `None` if it needs no restorer.
    pub(crate) fn without_restored_expressions(table: &TableInfo) -> Option<TableInfo> {
        let mut rest = RowRestorer::is_needed(table).then(|| table.clone())?;
        for column in rest
            .columns
            .iter_mut()
            .filter(|column| column.state != SchemaState::Public)
        {
            if converted_restore_source(table, column).is_some()
                || !column.generated.expression.contains(OLD_VERSION_QUALIFIER)
            {
                column.generated = GeneratedColumnInfo::default();
            }
        }
        rest.checks
            .list
            .retain(|check| check.state == SchemaState::Public);
        Some(rest)
    }

    pub(crate) fn complete(&mut self, handle: HandleRef<'_>, row: &mut Vec<u8>) -> Result<()> {
        // The job fills a marked row before its scan, which then completes and validates the row.
        if is_marked(row, &self.unfilled)? {
            return Ok(());
        }
        let written = Bytes::copy_from_slice(row);
        self.extender.extend_shared(&written, handle, row)?;
        if let Some(checks) = &mut self.checks
            && let Some(violation) = checks.find_violation(&written, handle)?
        {
            return Err(ilmenite_error::Error::check_violated(violation.check).into());
        }
        Ok(())
    }
}
