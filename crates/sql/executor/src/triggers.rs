//! Writes single rows and fires their triggers in MySQL's order. `row_by_row` and `load` supply the rows.
//!
//! Each row goes through these steps:
//!
//! 1. The statement computes its values. NULL is accepted in every column, except by an UPDATE without
//!    BEFORE triggers.
//! 2. The BEFORE triggers run, and may change the new row.
//! 3. NOT NULL, generated columns, CHECK constraints and a view's CHECK OPTION are applied.
//! 4. The row is written. Foreign key cascades fire no triggers.
//! 5. The AFTER triggers run, unless IGNORE has skipped the row.
//!
//! `insert` implements INSERT, REPLACE and ON DUPLICATE KEY UPDATE, and `change` implements UPDATE and DELETE.

mod change;
mod insert;

use std::sync::Arc;

use ilmenite_catalog::{TriggerEvent, TriggerTiming};
use ilmenite_error::{Error, Result};
use ilmenite_plan::ResolvedTable;
use ilmenite_store::{Savepoint, Transaction};
use ilmenite_types::{Datum, TimeKind};
use jiff::tz::TimeZone;
use tokio::sync::RwLockMappedWriteGuard;

use crate::result::Row;
use crate::retry::Retries;
use crate::shared_transaction::{ProgramHost, TriggerCall};
use crate::table_cache::WritableTable;
use crate::write::{WriteContext, default_value};

pub(crate) use change::{PendingUpdate, UpdateOutcome, ViewChecks};

/// How a statement treats the NOT NULL columns that are still NULL after the BEFORE triggers.
#[derive(Clone, Copy)]
pub(crate) struct NullRules<'r> {
    /// Returns whether the statement gave no value for a column.
    pub is_omitted: &'r (dyn Fn(usize) -> bool + Sync),
    /// Returns the value to store in place of a NULL that the statement gave, or the statement's error.
    pub replacement: &'r (dyn Fn(usize) -> Result<Datum> + Sync),
    /// Whether IGNORE replaces a NULL that a trigger assigned, instead of skipping the row. In MySQL, only
    /// INSERT … SELECT does that.
    pub ignore_keeps_row: bool,
}

/// A table to which a statement writes one row at a time.
pub(crate) struct TriggeredTable<'a> {
    host: &'a dyn ProgramHost,
    write: WriteContext<'a>,
    database: Arc<str>,
    pub table: Arc<WritableTable>,
    /// Whether the statement is an INSERT, REPLACE or LOAD DATA.
    inserts: bool,
    /// The columns for which such a statement has warned of a NULL, or of an omission if the flag is set. MySQL
    /// gives each of these warnings once.
    warned: Vec<(usize, bool)>,
    /// Whether a conflict repeats only the write that met it, because the statement cannot be repeated.
    pub retries_writes: bool,
}

impl<'a> TriggeredTable<'a> {
    pub(crate) fn new(
        host: &'a dyn ProgramHost,
        write: WriteContext<'a>,
        table: &ResolvedTable,
        event: TriggerEvent,
    ) -> Result<Self> {
        Ok(TriggeredTable {
            host,
            database: table.database.clone(),
            table: write.env.target(&table.info)?,
            write,
            inserts: event == TriggerEvent::Insert,
            warned: Vec::new(),
            retries_writes: false,
        })
    }

    /// Returns the table against which the statement must convert its values.
    pub(crate) fn input_table(&self) -> Result<Arc<WritableTable>> {
        match self.defers_nulls() {
            true => self.table.deferring_nulls(),
            false => Ok(self.table.clone()),
        }
    }

    fn defers_nulls(&self) -> bool {
        self.inserts || self.has(TriggerTiming::Before, TriggerEvent::Update)
    }

    /// Ends the work on a row, and lets a large transaction stage its writes. `rows` is the total so far.
    pub(crate) async fn wrote(&self, rows: u64) -> Result<()> {
        let statement = self.write.env.statement;
        statement.progress.set_rows(rows);
        self.txn()?.stage_large().await?;
        statement.turn().await
    }

    fn txn(&self) -> Result<RwLockMappedWriteGuard<'a, Transaction>> {
        self.host.transaction().write()
    }

    fn has(&self, timing: TriggerTiming, event: TriggerEvent) -> bool {
        self.table.info().triggers_for(timing, event).next().is_some()
    }

    async fn fire(
        &self,
        (timing, event): (TriggerTiming, TriggerEvent),
        old: Option<Row>,
        new: Option<Row>,
    ) -> Result<(Row, Vec<bool>)> {
        let call = TriggerCall {
            database: self.database.clone(),
            table: self.table.writer.table().clone(),
            timing,
            event,
            assigned: vec![false; new.as_ref().map_or(0, Vec::len)],
            old,
            new,
        };
        let done = self.host.fire(call).await?;
        Ok((done.new.unwrap_or_default(), done.assigned))
    }

    /// Returns the public columns of a row in its stored form, as triggers see them.
    fn shown(&self, stored: &[Datum]) -> Result<Row> {
        let mut row = stored[..self.table.public].to_vec();
        self.convert_zone(&mut row, &TimeZone::UTC, &self.write.eval.time_zone)?;
        Ok(row)
    }

    fn convert_zone(&self, row: &mut [Datum], from: &TimeZone, to: &TimeZone) -> Result<()> {
        if !self.table.has_timestamps {
            return Ok(());
        }
        for value in row {
            if let Datum::Time(time) = value
                && time.kind() == TimeKind::Timestamp
            {
                *time = time.convert_zone(from, to)?;
            }
        }
        Ok(())
    }

    fn has_generated_columns(&self) -> bool {
        self.table
            .info()
            .public_columns()
            .any(|column| column.is_generated())
    }

    /// Returns NEW for BEFORE triggers, with the generated columns that follow from the statement's values.
    /// `stored` has all columns, with TIMESTAMP values in UTC.
    fn shown_with_generated(&self, mut stored: Row) -> Result<Row> {
        let is_public = |column| column < self.table.public;
        // A trigger may still correct the inputs of a column that cannot be computed. Otherwise the error
        // recurs when the final row is validated.
        drop(self.table.writer.derive_missing(&mut stored, &is_public));
        self.shown(&stored)
    }

    /// Enforces NOT NULL after the BEFORE triggers. Returns `false` if IGNORE skips the row. `assigned` is empty
    /// if no trigger ran, and `exempt` is the AUTO_INCREMENT column of a row that has yet to get its value.
    fn settle_nulls(
        &mut self,
        row: &mut [Datum],
        assigned: &[bool],
        exempt: Option<usize>,
        rules: NullRules<'_>,
    ) -> Result<bool> {
        let eval = self.write.eval;
        // MySQL reports the NULL values before the omitted columns.
        for of_omitted in [false, true] {
            for (at, column) in self.table.info().public_columns().enumerate() {
                let is_invalid = matches!(row[at], Datum::Null) && column.field_type.is_not_null();
                if !is_invalid || column.is_generated() || exempt == Some(at) {
                    continue;
                }
                if assigned.get(at) == Some(&true) {
                    // A NULL that a trigger assigns is an error, whatever the SQL mode.
                    self.write.forgive(Error::column_cannot_be_null(&column.name))?;
                    if !rules.ignore_keeps_row {
                        return Ok(false);
                    }
                    row[at] = Datum::implicit_default(&column.field_type);
                    continue;
                }
                let mark = eval.warnings.mark();
                row[at] = match (of_omitted, (rules.is_omitted)(at)) {
                    (false, true) => continue,
                    (false, false) => (rules.replacement)(at)?,
                    (true, _) => default_value(&self.table, at, &None, &[], eval)?,
                };
                if matches!(row[at], Datum::Null) {
                    return Err(Error::column_cannot_be_null(&column.name));
                }
                if self.warned.contains(&(at, of_omitted)) {
                    eval.warnings.back_to(&mark);
                } else if self.inserts {
                    self.warned.push((at, of_omitted));
                }
            }
        }
        Ok(true)
    }

    /// Starts the write of one row. The write has its own savepoint, because a handler may keep earlier rows.
    fn begin_write(&self) -> Result<(Savepoint, Retries)> {
        Ok((self.txn()?.savepoint(), Retries::default()))
    }

    /// Undoes a failed write and prepares to repeat it, or returns the error if it must not be repeated.
    async fn repeat_write(
        &mut self,
        error: Error,
        (savepoint, retries): &mut (Savepoint, Retries),
    ) -> Result<()> {
        self.txn()?.rollback_to(*savepoint);
        let (env, mode) = (self.write.env, self.txn()?.mode());
        if !self.retries_writes || !retries.again(&error, mode, false, env.statement).await {
            return Err(error);
        }
        self.write.for_update_ts = env.store.timestamp().await?;
        Ok(())
    }
}
