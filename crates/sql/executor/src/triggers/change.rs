//! Updates or deletes one row with its triggers.
//!
//! The statement has read and locked the row earlier. Since then, a foreign key cascade from another row or
//! from a trigger may have changed it. The row is therefore read again before each step, because a write that
//! is based on an outdated row would corrupt the indexes.

use std::slice::from_ref;

use ilmenite_catalog::TriggerEvent::{Delete, Update};
use ilmenite_catalog::TriggerTiming::{After, Before};
use ilmenite_error::Result;
use ilmenite_plan::{EvalRequirements, RowCheck, Slot};
use ilmenite_table::{OldRow, Row as WriteRow, RowChange, RowOutcome};
use ilmenite_types::Datum;

use super::{NullRules, TriggeredTable};
use crate::result::Row;
use crate::runtime::Runtime;
use crate::update::{StoredTargetRow, changed, current_value};
use crate::write::{changed_handle, check_row, column_value, derived_update, follow, id_of, to_utc};

/// A row with the statement's assignments applied, before triggers and constraints.
pub(crate) struct PendingUpdate {
    pub found: StoredTargetRow,
    /// All columns before and after the assignments, with TIMESTAMP values in UTC.
    pub old: Row,
    pub new: Row,
    /// See `RowAssigner::refuses_null`.
    pub refuses_null: bool,
}

/// The CHECK OPTION conditions for an updated row.
pub(crate) struct ViewChecks<'c> {
    pub checks: &'c [RowCheck],
    pub target: usize,
    /// The statement's input row, on which the conditions are evaluated.
    pub input: &'c [Datum],
    /// The position of each column that `input` contains, and its slot there.
    pub slots: &'c [(usize, Slot)],
}

pub(crate) enum UpdateOutcome {
    /// The statement itself has already deleted or moved the row.
    Missing,
    /// IGNORE skipped the row.
    Skipped,
    Unchanged(Row),
    Written(Row),
}

impl TriggeredTable<'_> {
    pub(crate) async fn update(
        &mut self,
        mut change: PendingUpdate,
        checks: ViewChecks<'_>,
        rt: &Runtime<'_>,
    ) -> Result<UpdateOutcome> {
        if !self.rebase(&mut change).await? {
            return Ok(UpdateOutcome::Missing);
        }
        if self.defers_nulls() && !self.before_update(&mut change).await? {
            return Ok(UpdateOutcome::Skipped);
        }
        let (table, write) = (self.table.clone(), self.write);
        let is_valid = |change: &mut PendingUpdate| -> Result<bool> {
            Ok(!changed(&change.old, &change.new)
                || derived_update(&table, &mut change.new, &change.old, write.eval)?)
        };
        if !is_valid(&mut change)? || !self.passes(&checks, &change.new, rt).await? {
            return Ok(UpdateOutcome::Skipped);
        }
        let validated = change.found.stored.clone();
        if !self.rebase(&mut change).await? || (change.found.stored != validated && !is_valid(&mut change)?) {
            return Ok(UpdateOutcome::Skipped);
        }
        let PendingUpdate { found, old, new, .. } = change;
        let differs = changed(&old, &new);
        if differs {
            let handle = changed_handle(&table, found.table, &found.handle, &new, &write).await?;
            let row = WriteRow {
                handle: &handle,
                datums: &new,
            };
            if !self.apply(&found, Some(row)).await? {
                return Ok(UpdateOutcome::Skipped);
            }
            let id = id_of(&table, &new).filter(|id| id_of(&table, &old) != Some(*id));
            follow(&table, id, write.env.catalog).await?;
        }
        if self.has(After, Update) {
            let (old, new) = (self.shown(&old)?, self.shown(&new)?);
            self.fire((After, Update), Some(old), Some(new)).await?;
        }
        Ok(match differs {
            true => UpdateOutcome::Written(new),
            false => UpdateOutcome::Unchanged(new),
        })
    }

    /// Deletes a row. Returns `false` if the row no longer exists, or if IGNORE skips it.
    pub(crate) async fn delete(&mut self, mut found: StoredTargetRow) -> Result<bool> {
        if !self.reread(&mut found).await? {
            return Ok(false);
        }
        if self.has(Before, Delete) {
            self.fire((Before, Delete), Some(self.old_row(&found)?), None)
                .await?;
            if !self.reread(&mut found).await? {
                return Ok(false);
            }
        }
        if !self.apply(&found, None).await? {
            return Ok(false);
        }
        if self.has(After, Delete) {
            self.fire((After, Delete), Some(self.old_row(&found)?), None)
                .await?;
        }
        Ok(true)
    }

    fn old_row(&self, found: &StoredTargetRow) -> Result<Row> {
        self.shown(&self.table.decode(found.handle.as_ref(), &found.stored, None)?)
    }

    /// Runs the BEFORE UPDATE triggers and enforces NOT NULL. Returns `false` if IGNORE skips the row.
    async fn before_update(&mut self, change: &mut PendingUpdate) -> Result<bool> {
        let (mut new, mut assigned) = (Row::new(), Vec::new());
        if self.has(Before, Update) {
            let shown = match self.has_generated_columns() {
                true => self.shown_with_generated(change.new.clone())?,
                false => self.shown(&change.new)?,
            };
            let old = self.shown(&change.old)?;
            (new, assigned) = self.fire((Before, Update), Some(old), Some(shown)).await?;
        }
        let (table, eval, refuses_null) = (self.table.clone(), self.write.eval, change.refuses_null);
        let type_of = |column: usize| &table.info().columns[column].field_type;
        for (at, value) in new.into_iter().enumerate() {
            if assigned[at] {
                change.new[at] = to_utc(value, type_of(at), &eval.time_zone)?;
            }
        }
        let rules = NullRules {
            ignore_keeps_row: false,
            is_omitted: &|_| false,
            replacement: &|at| column_value(&table, at, Datum::Null, type_of(at), eval, refuses_null),
        };
        self.settle_nulls(&mut change.new, &assigned, None, rules)
    }

    /// Evaluates the CHECK OPTION conditions on the new row. Returns `false` if IGNORE skips the row.
    async fn passes(&self, view: &ViewChecks<'_>, new: &[Datum], rt: &Runtime<'_>) -> Result<bool> {
        if view.checks.is_empty() {
            return Ok(true);
        }
        let (mut row, new) = (view.input.to_vec(), self.shown(new)?);
        for (column, slot) in view.slots {
            if let Some(value) = new.get(*column) {
                row[*slot] = value.clone();
            }
        }
        let needs = EvalRequirements::of(view.checks.iter().map(|check| &check.condition));
        let check = || check_row(view.checks, view.target, &row, &rt.eval);
        match rt.evaluate(&needs, &row, check).await? {
            None => Ok(true),
            Some(error) => self.write.forgive(error).map(|()| false),
        }
    }

    /// Replaces the row's stored value by its current one. Returns `false` if the row no longer exists.
    async fn reread(&self, found: &mut StoredTargetRow) -> Result<bool> {
        let current = current_value(found, &*self.txn()?, self.write.for_update_ts).await?;
        Ok(current.map(|stored| found.stored = stored).is_some())
    }

    /// Moves a pending update onto the row's current values. Returns `false` if the row no longer exists.
    async fn rebase(&self, change: &mut PendingUpdate) -> Result<bool> {
        let read = change.found.stored.clone();
        if !self.reread(&mut change.found).await? {
            return Ok(false);
        }
        let found = &change.found;
        if found.stored != read {
            let current = self.table.decode(found.handle.as_ref(), &found.stored, None)?;
            for ((new, old), current) in change.new.iter_mut().zip(&change.old).zip(&current) {
                if !changed(from_ref(old), from_ref(new)) {
                    *new = current.clone();
                }
            }
            change.old = current;
        }
        Ok(true)
    }

    /// Replaces a stored row by `new`, or deletes it. Returns `false` if IGNORE skips the row.
    async fn apply(&mut self, found: &StoredTargetRow, new: Option<WriteRow<'_>>) -> Result<bool> {
        let old = Some(OldRow {
            table: found.table,
            handle: &found.handle,
            stored: Some(&found.stored),
        });
        let (changes, mut begun) = ([RowChange { old, new }], self.begin_write()?);
        let outcomes = loop {
            let applied = {
                let (mut txn, write) = (self.txn()?, &self.write);
                write
                    .apply(&self.table, &mut txn, &changes, write.options_utc())
                    .await
            };
            match applied {
                Ok(outcomes) => break outcomes,
                Err(error) => self.repeat_write(error, &mut begun).await?,
            }
        };
        let datums = new.map_or(&[][..], |new| new.datums);
        for outcome in &outcomes {
            if let Some(error) = self.write.refusal(&self.table, outcome, datums)? {
                self.txn()?.rollback_to(begun.0);
                return self.write.forgive(error).map(|()| false);
            }
        }
        Ok(outcomes.contains(&RowOutcome::Written))
    }
}
