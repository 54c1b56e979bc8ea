//! Holds the options with which a statement writes, and turns refused rows into errors or warnings.

use ilmenite_catalog::{SchemaState, TableId, TableInfo};
use ilmenite_error::{Error, Result, code};
use ilmenite_expr::EvalContext;
use ilmenite_store::{Timestamp, Transaction, TxnMode};
use ilmenite_table::{DuplicateHandling, RowOutcome, WritableTable, WriteOptions};
use ilmenite_types::Datum;

use super::auto_increment::RowNumbering;
use crate::env::StatementEnv;

/// The errors that make IGNORE skip a whole row: CHECK violations, and values that a functional or
/// multi-valued index cannot store.
const FORGIVEN: &[u16] = &[
    code::check_violated,
    code::truncated_for_index,
    code::out_of_range_for_index,
    code::invalid_json_for_index,
    code::json_out_of_range_for_index,
    code::too_long_for_index,
    code::index_part_is_no_scalar,
];

/// The context for writing a statement's rows, apart from the transaction.
#[derive(Clone, Copy)]
pub(crate) struct WriteContext<'a> {
    pub env: &'a StatementEnv<'a>,
    pub eval: &'a EvalContext,
    pub for_update_ts: Timestamp,
    pub is_pessimistic: bool,
    /// Whether the isolation level is above READ COMMITTED.
    pub is_repeatable: bool,
    /// Whether the statement replaces or updates a row that has the same unique key as a new row.
    pub changes_duplicates: bool,
    /// The only partitions that rows may be written to, if the statement has a PARTITION clause.
    pub partitions: Option<&'a [TableId]>,
}

impl<'a> WriteContext<'a> {
    pub(crate) fn numbering(&self) -> RowNumbering<'a> {
        RowNumbering {
            catalog: self.env.catalog,
            increment: self.env.settings.auto_increment_increment,
            offset: self.env.settings.auto_increment_offset,
            insert_id: self.env.settings.insert_id,
        }
    }

    /// Returns the write options for rows whose TIMESTAMP values are in the session's time zone.
    pub(crate) fn options(&self) -> WriteOptions<'a> {
        WriteOptions {
            zone: Some(&self.eval.time_zone),
            ..self.options_utc()
        }
    }

    pub(crate) fn options_utc(&self) -> WriteOptions<'a> {
        WriteOptions {
            // A pessimistic statement has locked its old rows, so newer versions are no conflict.
            for_update_ts: if self.is_pessimistic {
                Timestamp::MAX
            } else {
                self.for_update_ts
            },
            duplicates: match (self.changes_duplicates, self.eval.ignores()) {
                (true, _) => DuplicateHandling::Change,
                (false, true) => DuplicateHandling::Ignore,
                (false, false) => DuplicateHandling::Fail,
            },
            wait: self.env.settings.lock_wait_timeout,
            zone: None,
            foreign_keys: self.env.settings.foreign_key_checks,
            locks_gaps: self.is_repeatable,
            partitions: self.partitions,
            catalog: Some(self.env.catalog),
            has_locked_old_rows: false,
            updated: None,
        }
    }

    /// Converts a row's write outcome into the error to report, or `None` if the write was not rejected. The
    /// caller decides whether IGNORE applies.
    pub(crate) fn refusal(
        &self,
        table: &WritableTable,
        outcome: &RowOutcome,
        datums: &[Datum],
    ) -> Result<Option<Error>> {
        Ok(match outcome {
            RowOutcome::Written | RowOutcome::Missing => None,
            RowOutcome::Misplaced(error) => Some(error.clone()),
            RowOutcome::Duplicate { index, .. } => {
                let error = table.writer.duplicate_error(*index, datums).into();
                // An index that is being added or dropped may never become public, so a duplicate key in it
                // always fails the statement. REPLACE must not delete a row, and IGNORE must not skip one,
                // because of such an index.
                let index = index.and_then(|id| table.info().index_by_id(id));
                if index.is_some_and(|index| index.state != SchemaState::Public) {
                    return Err(error);
                }
                Some(error)
            }
            RowOutcome::NoParent { foreign_key } => {
                let error = Error::no_referenced_row(self.constraint(table.info(), *foreign_key));
                if is_pending(table.info(), *foreign_key) {
                    return Err(error);
                }
                Some(error)
            }
            RowOutcome::Referenced { child, foreign_key } => {
                let view = self.env.catalog.view();
                let child = view.table_by_id(*child);
                let constraint = child.map(|child| self.constraint(child, *foreign_key));
                let error = Error::row_is_referenced(constraint.unwrap_or_default());
                if child.is_some_and(|child| is_pending(child, *foreign_key)) {
                    return Err(error);
                }
                Some(error)
            }
        })
    }

    /// Formats a foreign key for error messages: "`db`.`table`, CONSTRAINT …".
    fn constraint(&self, table: &TableInfo, foreign_key: i64) -> String {
        let view = self.env.catalog.view();
        let schema = view
            .schema_of(table.id)
            .map_or("", |schema| schema.name.original.as_str());
        let key = table.foreign_keys.by_id(foreign_key);
        let clause = key.map(|key| key.clause(schema)).unwrap_or_default();
        format!("`{schema}`.`{}`, {clause}", table.name)
    }

    /// Interprets the result of `TableWriter::derive`. Returns `false` if IGNORE skips the row.
    pub(super) fn accepts(&self, derived: ilmenite_table::Result<()>) -> Result<bool> {
        match derived {
            Ok(()) => Ok(true),
            Err(ilmenite_table::Error::Expression(error)) if FORGIVEN.contains(&error.code) => {
                self.forgive(error).map(|()| false)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Turns the error into a warning under IGNORE, and returns it otherwise.
    pub(crate) fn forgive(&self, error: Error) -> Result<()> {
        if !self.eval.ignores() {
            return Err(error);
        }
        self.eval.warn(error);
        Ok(())
    }

    /// Returns the current value of a key. A pessimistic transaction also locks the key.
    pub(crate) async fn current(
        &self,
        txn: &mut Transaction,
        key: bytes::Bytes,
    ) -> Result<Option<bytes::Bytes>> {
        match txn.mode() {
            TxnMode::Optimistic => Ok(txn.get(&key).await?),
            TxnMode::Pessimistic => {
                let wait = self.env.settings.lock_wait_timeout;
                let mut values = txn.lock(vec![key], Timestamp::MAX, wait).await?;
                Ok(values.pop().flatten())
            }
        }
    }
}

/// Returns whether a running job may still roll the foreign key back, so that IGNORE must not skip a row for it.
fn is_pending(table: &TableInfo, foreign_key: i64) -> bool {
    table
        .foreign_keys
        .by_id(foreign_key)
        .is_some_and(|key| key.state != SchemaState::Public)
}
