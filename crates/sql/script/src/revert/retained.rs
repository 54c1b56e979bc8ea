//! Carries a journaled row's values to and from the columns that a table retains for the undo of schema changes.
//!
//! Those changes and their undos may lie before or after the recorded change, so that a value is public in one
//! definition and retained in the other.

use bytes::Bytes;
use ilmenite_catalog::{ColumnInfo, RetainedColumn, TableInfo};
use ilmenite_error::Result;
use ilmenite_table::{RetainedCells, RetainedState, convert_to_column, is_same_value, with_retained};
use ilmenite_types::{Datum, FieldType};

use super::projection::has_same_type;

/// A retained value that a job has changed or deleted.
#[derive(Clone)]
pub(super) struct RetainedChange {
    /// The index in the present table's `kept_columns`.
    pub column: usize,
    old: RetainedState,
    /// The job's value, if it was public then. A conversion since can have rounded another value to the same one.
    written: Option<Datum>,
}

/// The origin of a retained column's values in the recorded rows.
enum Source {
    Retained(RetainedCells),
    /// A position in the decoded row, and its type if the value must be converted.
    Public(usize, Option<FieldType>),
}

pub(super) struct RetainedProjection {
    sources: Vec<(usize, Source)>,
    /// The position of each public column to which an undo has returned the values that were retained when the rows
    /// were recorded, and those values. They are newest first.
    returned: Vec<(usize, RetainedCells)>,
}

fn is_hidden(table: &TableInfo, retained: &RetainedColumn) -> bool {
    table.column_by_id(retained.column.id).is_none()
}

impl RetainedProjection {
    /// `public` lists the recorded columns in the order of the decoded rows.
    pub(super) fn new(recorded: &TableInfo, public: &[&ColumnInfo], table: &TableInfo) -> Result<Self> {
        let mut sources = Vec::new();
        for (index, retained) in table.kept_columns.iter().enumerate() {
            let (column, earlier) = (&retained.column, recorded.kept_column(retained.column.id));
            let is_source = |old: &&ColumnInfo| {
                old.lineage() == column.lineage()
                    && (!retained.is_converted || old.id == column.id || has_same_type(old, column))
            };
            let source = match (earlier, public.iter().position(is_source)) {
                _ if !is_hidden(table, retained) => continue,
                (Some(earlier), _) if is_hidden(recorded, earlier) => {
                    Source::Retained(RetainedCells::new(earlier)?)
                }
                (_, Some(at)) => Source::Public(
                    at,
                    (!has_same_type(public[at], column)).then(|| public[at].field_type.clone()),
                ),
                _ => continue,
            };
            sources.push((index, source));
        }
        let mut returned = Vec::new();
        for earlier in recorded.kept_columns.iter().rev() {
            let is_waiting = |table: &TableInfo| {
                let retained = table.kept_column(earlier.column.id);
                retained.is_some_and(|it| it.is_converted && !it.is_pending && it.restored_as.is_none())
            };
            let has_returned = |column: &&ColumnInfo| {
                column.lineage() == earlier.column.lineage()
                    && recorded.column_by_id(column.id).is_none()
                    && has_same_type(&earlier.column, column)
            };
            if let Some(column) = table.public_columns().find(has_returned)
                && is_waiting(recorded)
                && !is_waiting(table)
            {
                returned.push((column.offset, RetainedCells::new(earlier)?));
            }
        }
        Ok(RetainedProjection { sources, returned })
    }

    /// Replaces the converted values of a projected row with the exact ones that its stored `image` has retained.
    pub(super) fn take_returned(&self, image: &Bytes, values: &mut [Datum]) -> Result<()> {
        for (position, cells) in &self.returned {
            match cells.read(image)? {
                RetainedState::Value(value) if !value.is_null() => values[*position] = value,
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the differences between the old and the new row, each of which is given as stored and as decoded.
    pub(super) fn changes(
        &self,
        table: &TableInfo,
        [old, new]: [Option<(&Bytes, &Vec<Datum>)>; 2],
    ) -> Result<Vec<RetainedChange>> {
        let (Some(old), mut changes) = (old, Vec::new()) else {
            return Ok(Vec::new());
        };
        for (column, source) in &self.sources {
            let state = |(image, values): (&Bytes, &Vec<Datum>)| -> Result<RetainedState> {
                Ok(match source {
                    Source::Retained(cells) => cells.read(image)?,
                    Source::Public(at, Some(from)) if !values[*at].is_null() => {
                        convert_to_column(&values[*at], from, &table.kept_columns[*column].column)
                            .map_or(RetainedState::Marked, RetainedState::Value)
                    }
                    Source::Public(at, _) => RetainedState::Value(values[*at].clone()),
                })
            };
            let (old, new) = (state(old)?, new.map(state).transpose()?);
            let written = match (new, source) {
                (Some(new), _) if new == old => continue,
                (Some(RetainedState::Value(value)), Source::Public(..)) => Some(value),
                _ => None,
            };
            changes.push(RetainedChange {
                column: *column,
                old,
                written,
            });
        }
        Ok(changes)
    }
}

/// The retained columns of a table's present definition.
pub(super) struct RetainedColumns {
    /// The cells of each, and the position of the public column that has replaced it.
    columns: Vec<(RetainedCells, Option<usize>)>,
}

impl RetainedColumns {
    pub(super) fn new(table: &TableInfo) -> Result<Self> {
        let column = |retained: &RetainedColumn| {
            let replaces = |column: &&ColumnInfo| column.lineage() == retained.column.lineage();
            let replacement = table.public_columns().find(replaces);
            Ok((RetainedCells::new(retained)?, replacement.map(|it| it.offset)))
        };
        Ok(RetainedColumns {
            columns: table.kept_columns.iter().map(column).collect::<Result<_>>()?,
        })
    }

    /// Returns whether the stored row `present` shows that one of the job's values was overwritten before its conversion.
    pub(super) fn is_overwritten(&self, changes: &[RetainedChange], present: &Bytes) -> Result<bool> {
        for change in changes {
            if let Some(written) = &change.written
                && let RetainedState::Value(value) = self.columns[change.column].0.read(present)?
                && !is_same_value(&value, written)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether a row that gets `values` needs the old state of `change`. It does unless the public column keeps
    /// a later value.
    pub(super) fn is_restored(&self, change: &RetainedChange, values: &[Datum], old: &[Datum]) -> bool {
        let replacement = self.columns[change.column].1;
        replacement.is_none_or(|at| is_same_value(&values[at], &old[at]))
    }

    pub(super) fn with_old_states(&self, row: Vec<u8>, changes: &[RetainedChange]) -> Result<Vec<u8>> {
        let states = changes.iter().map(|it| (&self.columns[it.column].0, &it.old));
        Ok(match changes {
            [] => row,
            _ => with_retained(&row, states)?,
        })
    }
}
