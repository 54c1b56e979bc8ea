//! Inserts one row with its triggers, and resolves a duplicate key as the statement specifies.

use std::collections::BTreeSet;
use std::slice::{from_mut, from_ref};

use bytes::Bytes;
use ilmenite_catalog::TriggerEvent::{Delete, Insert};
use ilmenite_catalog::TriggerTiming::{After, Before};
use ilmenite_codec::record_key;
use ilmenite_error::{Error, Result};
use ilmenite_table::{Row as WriteRow, RowId, RowOutcome};
use ilmenite_types::Datum;
use jiff::tz::TimeZone;

use super::{NullRules, PendingUpdate, TriggeredTable, UpdateOutcome, ViewChecks};
use crate::insert::{
    DuplicateKeyAction, InsertSummary, MAX_COLLISIONS, OnDuplicate, has_retained_values, in_zone,
    keeps_parents, replaces_in_place, too_many_collisions,
};
use crate::result::Row;
use crate::update::{RowAssigner, StoredTargetRow, changed};
use crate::write::{RowInsertOutcome, derived, follow, number_rows};

impl TriggeredTable<'_> {
    /// Runs the BEFORE INSERT triggers on the public columns of a new row, and enforces NOT NULL. Returns
    /// `false` if IGNORE skips the row.
    pub(crate) async fn before_insert(&mut self, row: &mut Row, rules: NullRules<'_>) -> Result<bool> {
        let auto_increment = self.table.auto_increment;
        if !self.has(Before, Insert) {
            return self.settle_nulls(row, &[], auto_increment, rules);
        }
        let mut new = row.clone();
        if let Some(at) = auto_increment.filter(|at| matches!(row[*at], Datum::Null)) {
            new[at] = Datum::implicit_default(&self.table.info().columns[at].field_type);
        }
        if self.has_generated_columns() {
            self.convert_zone(&mut new, &self.write.eval.time_zone, &TimeZone::UTC)?;
            self.table.writer.complete(None, &mut new)?;
            new = self.shown_with_generated(new)?;
        }
        let (new, assigned) = self.fire((Before, Insert), None, Some(new)).await?;
        for (at, value) in new.into_iter().enumerate() {
            if assigned[at] {
                row[at] = value;
            }
        }
        self.settle_nulls(row, &assigned, auto_increment, rules)
    }

    /// Writes a row that has passed `before_insert`, and fires the remaining triggers.
    pub(crate) async fn insert(
        &mut self,
        mut row: Row,
        collision: DuplicateKeyAction<'_>,
        inserted: &mut InsertSummary,
    ) -> Result<()> {
        let (table, write) = (self.table.clone(), self.write);
        let numbers = number_rows(
            &table,
            from_mut(&mut row),
            write.numbering(),
            write.eval,
            inserted,
        )
        .await?;
        inserted.records += 1;
        let zone = Some(&write.eval.time_zone);
        table.writer.complete(zone, &mut row)?;
        if table.writer.has_row_defaults() {
            Box::pin(table.writer.fill_row_defaults(&mut row, write.eval)).await?;
        }
        if !derived(&table, &mut row, zone, write.eval)? {
            inserted.reuse_id(&numbers[0]);
            return Ok(());
        }
        let handle = table.handle(&row, numbers[0].handle, zone)?;
        let new = WriteRow {
            handle: &handle,
            datums: &row,
        };
        let is_new = match collision {
            DuplicateKeyAction::Fail | DuplicateKeyAction::Skip => {
                let outcomes = self.put(new, true).await?;
                match write.refusal(&table, &outcomes[0], &row)? {
                    None => true,
                    Some(error) if matches!(collision, DuplicateKeyAction::Fail) => return Err(error),
                    Some(error) => {
                        inserted.duplicates += 1;
                        inserted.met(&table, &row);
                        write.eval.warn(error);
                        false
                    }
                }
            }
            DuplicateKeyAction::Replace => Box::pin(self.replace(new, inserted)).await?,
            DuplicateKeyAction::Update(update) => {
                let is_new = Box::pin(self.insert_or_update(new, update, inserted)).await?;
                if !is_new && inserted.last_id_is_taken(&BTreeSet::new()) {
                    return Err(Error::auto_increment_conflict());
                }
                is_new
            }
        };
        if !is_new {
            inserted.reuse_id(&numbers[0]);
            return Ok(());
        }
        inserted.written(&table, &row, &numbers[0]);
        follow(&table, inserted.greatest_given.take(), write.env.catalog).await?;
        if self.has(After, Insert) {
            row.truncate(table.public);
            self.fire((After, Insert), None, Some(row)).await?;
        }
        Ok(())
    }

    async fn put(&mut self, row: WriteRow<'_>, checks_parents: bool) -> Result<Vec<RowOutcome>> {
        let mut begun = self.begin_write()?;
        loop {
            let written = {
                let (mut txn, writer) = (self.txn()?, &self.table.writer);
                let mut options = self.write.options();
                options.foreign_keys &= checks_parents;
                writer.insert(&mut txn, from_ref(&row), options).await
            };
            match written {
                Ok(outcomes) => return Ok(outcomes),
                Err(error) => self.repeat_write(error.into(), &mut begun).await?,
            }
        }
    }

    /// Locks and reads the row with which a new row collides. Returns `None` if the row had changed, so that
    /// the collision must be looked for again.
    async fn colliding(&mut self, existing: &RowId) -> Result<Option<StoredTargetRow>> {
        let mut begun = self.begin_write()?;
        let stored = self.write.stored(&mut *self.txn()?, existing).await;
        match stored {
            Ok(stored) => Ok(Some(StoredTargetRow {
                table: existing.table,
                key: Bytes::from(record_key(existing.table, existing.handle.as_ref())),
                handle: existing.handle.clone(),
                stored,
            })),
            Err(error) => self.repeat_write(error, &mut begun).await.map(|()| None),
        }
    }

    /// Deletes the colliding rows and inserts `row`. Returns `false` if IGNORE skips the row.
    async fn replace(&mut self, row: WriteRow<'_>, inserted: &mut InsertSummary) -> Result<bool> {
        let table = self.table.clone();
        let in_place = replaces_in_place(&table) && !self.has(Before, Delete) && !self.has(After, Delete);
        let mut checks_parents = true;
        // Each colliding row may take a second round, after it has been locked.
        for _ in 0..2 * MAX_COLLISIONS {
            let outcomes = self.put(row, checks_parents).await?;
            let existing = match self.write.placed(&table, outcomes, row.datums)? {
                RowInsertOutcome::Written => return Ok(true),
                RowInsertOutcome::LeftOut => return Ok(false),
                RowInsertOutcome::Taken(existing) => existing,
            };
            let Some(found) = self.colliding(&existing).await? else {
                continue;
            };
            let mut differs = true;
            if in_place {
                let old = in_zone(&table, &existing, &found.stored, &self.write)?;
                differs = changed(&old, row.datums);
                if !differs && !has_retained_values(&table) {
                    return Ok(true);
                }
                checks_parents = !keeps_parents(&table, &existing, &old, &row);
            }
            if !self.delete(found).await? {
                return Ok(false);
            }
            inserted.affected += u64::from(differs);
            inserted.duplicates += u64::from(differs);
        }
        Err(too_many_collisions())
    }

    /// Inserts `row`, or updates the colliding row. Returns whether a new row was inserted.
    async fn insert_or_update(
        &mut self,
        row: WriteRow<'_>,
        OnDuplicate { plan, work, beyond }: OnDuplicate<'_>,
        inserted: &mut InsertSummary,
    ) -> Result<bool> {
        let table = self.table.clone();
        let (existing, found) = loop {
            let outcomes = self.put(row, true).await?;
            let existing = match self.write.placed(&table, outcomes, row.datums)? {
                RowInsertOutcome::Written => return Ok(true),
                RowInsertOutcome::LeftOut => return Ok(false),
                RowInsertOutcome::Taken(existing) => existing,
            };
            if let Some(found) = self.colliding(&existing).await? {
                break (existing, found);
            }
        };
        let old = table.decode(found.handle.as_ref(), &found.stored, None)?;
        let mut input = in_zone(&table, &existing, &found.stored, &self.write)?;
        input.extend_from_slice(&row.datums[..table.public]);
        input.extend(beyond.iter().flatten().cloned());
        input.resize(plan.width.max(input.len()), Datum::Null);
        let (input_table, rt) = (self.input_table()?, work.reading_shared(self.host));
        let mut assigner = RowAssigner::new(&input_table, &plan.assignments, &plan.checks, 0);
        (assigner.refuses_null, assigner.defers_checks) = (inserted.refuses_null_on_update(), true);
        let change = PendingUpdate {
            new: assigner.apply(&input, &old, &rt).await?.0,
            refuses_null: assigner.refuses_null,
            found,
            old,
        };
        // MySQL counts one row if a trigger or a replaced NULL reverts the statement's change.
        let had_change = changed(&change.old, &change.new) && !table.info().triggers.is_empty();
        let slots: Vec<_> = (0..table.public).map(|column| (column, column)).collect();
        let checks = ViewChecks {
            checks: &plan.checks,
            target: 0,
            input: &input,
            slots: &slots,
        };
        match self.update(change, checks, &rt).await? {
            UpdateOutcome::Missing | UpdateOutcome::Skipped => {}
            UpdateOutcome::Unchanged(row) => {
                inserted.met(&table, &row);
                inserted.affected += u64::from(had_change) + u64::from(self.write.env.settings.found_rows);
            }
            UpdateOutcome::Written(row) => {
                inserted.met(&table, &row);
                inserted.updated();
            }
        }
        Ok(false)
    }
}
