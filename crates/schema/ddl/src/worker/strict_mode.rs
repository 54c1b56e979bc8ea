//! The rules that a strict SQL mode adds to ALTER TABLE: existing rows must not get values that a statement in that
//! mode could not write.

use ilmenite_alter::schema::SubJob;
use ilmenite_alter::{AlterAction, Result};
use ilmenite_catalog::{ColumnInfo, LockMode, SchemaState, TableInfo};
use ilmenite_error::Error;
use ilmenite_table::row_handles;
use ilmenite_types::{FieldFlags, TypeCode};

use super::step::Step;

impl Step<'_> {
    fn is_strict(&self) -> bool {
        self.job.is_strict && self.job.is_new_change()
    }

    /// Requests the validation of each virtual column of `table` to which `actions` give a new expression.
    pub(super) fn validate_new_expressions(&self, table: &TableInfo, actions: &mut [AlterAction]) {
        for action in actions.iter_mut().filter(|_| self.is_strict()) {
            if let AlterAction::ModifyColumn { name, column, .. } = action
                && let Some(old) = table.column(&name.lower)
                && column.is_virtual()
                && old.generated.expression != column.generated.expression
            {
                column.generated.pending_rules.validates = true;
            }
        }
    }

    /// Makes a row violate a pending CHECK constraint if the condition raises a warning for it.
    pub(super) fn validate_checks_strictly(&self, table: &mut TableInfo) {
        for check in &mut table.checks.list {
            check.validates_strictly = self.is_strict() && check.state != SchemaState::Public;
        }
    }

    /// Fails if a row would get a forbidden zero date in a new column. Returns whether the job relies on the table's
    /// being empty.
    pub(super) async fn check_no_zero_dates(&mut self, table: &TableInfo) -> Result<bool> {
        if !self.is_strict() || !self.job.forbids_zero_dates {
            return Ok(false);
        }
        let Some(column) = self.job.subjobs.iter().find_map(date_without_default) else {
            return Ok(false);
        };
        let (kind, zero) = match column.field_type.tp {
            TypeCode::Date => ("date", "0000-00-00"),
            _ => ("datetime", "0000-00-00 00:00:00"),
        };
        for id in Vec::from_iter(table.physical_ids()) {
            if row_handles(self.txn.store(), id, self.txn.start_ts())
                .await?
                .is_some()
            {
                return Err(Error::incorrect_time_for_column(kind, zero, &column.name, 1).into());
            }
        }
        Ok(true)
    }

    /// Repeats that check in the publish step, whose lock keeps open transactions from adding a row afterwards.
    pub(super) async fn exclude_zero_dates(&mut self, table: &TableInfo) -> Result<()> {
        if self.check_no_zero_dates(table).await? {
            self.names.locks.need(table.id, LockMode::Write);
        }
        Ok(())
    }
}

/// Returns the column that the subjob adds, if it is a NOT NULL date without a default. MySQL exempts TIMESTAMP.
fn date_without_default(subjob: &SubJob) -> Option<&ColumnInfo> {
    let AlterAction::AddColumn { column, .. } = &subjob.action else {
        return None;
    };
    let ty = &column.field_type;
    let is_new = subjob.skipped.is_none() && subjob.shadow_of.is_none();
    let is_date = matches!(ty.tp, TypeCode::Date | TypeCode::DateTime);
    (is_new && is_date && ty.flags.has(FieldFlags::NO_DEFAULT_VALUE)).then_some(column)
}
