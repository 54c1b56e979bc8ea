//! Validates existing rows against new CHECK constraints, which are already enforced for writes but are not
//! yet public.

use std::ops::Range;

use bytes::Bytes;
use ilmenite_catalog::{SchemaState, TableInfo};
use ilmenite_codec::{HandleRef, RowDecoder, StoredRows};
use ilmenite_expr::{EvalContext, Expr};
use ilmenite_types::Datum;

use super::column_chunk::{ColumnChunk, MAX_CHUNK_ROWS, chunks};
use super::{ExprOwner, ReferencingObject, RowExtender, TableExpr, is_computed_on_read};
use crate::encoding::{handle_layout, row_column};
use crate::error::Result;
use crate::type_change::strict_context;

/// A validator that evaluates a table's CHECK constraints on stored rows.
pub struct CheckConstraintValidator {
    /// The constraints, with their names.
    checks: Vec<(String, TableExpr)>,
    extender: RowExtender,
    /// The decoder for the columns that the constraints read. `positions` holds their positions in the table.
    decoder: RowDecoder,
    positions: Vec<usize>,
    values: Vec<Datum>,
    table: TableInfo,
    /// A value for each of the table's columns. The columns that no constraint reads remain NULL.
    row: Vec<Datum>,
    context: EvalContext,
}

/// A violation of a CHECK constraint by a stored row.
#[derive(Debug)]
pub struct CheckConstraintViolation {
    pub check: String,
    /// The row's values for the columns in the constraint, formatted as `v1-v2`.
    pub values: String,
}

impl CheckConstraintValidator {
    /// Returns a validator for the enforced constraints that are not yet public, or `None` if there are none.
    pub fn for_pending_checks(table: &TableInfo) -> Result<Option<Self>> {
        CheckConstraintValidator::for_checks_in_state(table, |state| state != SchemaState::Public)
    }

    /// Returns a validator for the enforced constraints whose schema state matches `wanted`, or `None` if
    /// there are none.
    pub(crate) fn for_checks_in_state(
        table: &TableInfo,
        wanted: fn(SchemaState) -> bool,
    ) -> Result<Option<Self>> {
        let (mut checks, mut is_strict) = (Vec::new(), false);
        for check in &table.checks.list {
            if check.enforced && wanted(check.state) {
                let name = &check.name.original;
                let reader = ReferencingObject::from_state(check.state);
                let compiled =
                    TableExpr::for_reader(reader, table, &check.condition, ExprOwner::Check(name))?;
                checks.push((name.clone(), compiled));
                is_strict |= check.validates_strictly && check.state != SchemaState::Public;
            }
        }
        if checks.is_empty() {
            return Ok(None);
        }
        let is_read = |at: usize| checks.iter().any(|(_, compiled)| compiled.reads.contains(&at));
        let extender = RowExtender::new(table, |column| {
            is_computed_on_read(column) && is_read(column.offset)
        })?;
        let positions = Vec::from_iter((0..table.columns.len()).filter(|at| is_read(*at)));
        let columns = positions
            .iter()
            .map(|at| row_column(&table.columns[*at]))
            .collect::<Result<Vec<_>>>()?;
        Ok(Some(CheckConstraintValidator {
            extender,
            decoder: RowDecoder::new(&columns, &handle_layout(table)?)?,
            checks,
            table: table.clone(),
            positions,
            values: Vec::new(),
            row: vec![Datum::Null; table.columns.len()],
            context: match is_strict {
                true => strict_context(1),
                false => EvalContext::for_tables(),
            },
        }))
    }

    /// Skips the rows from position `start` on that satisfy every constraint, by vectorized evaluation. Returns
    /// the next rows that need [`CheckConstraintValidator::find_violation`].
    pub fn next_suspect_rows(&self, rows: &StoredRows, start: usize) -> Option<Range<usize>> {
        let conditions = || self.checks.iter().map(|(_, compiled)| &compiled.expr);
        let has_zone = self.checks.iter().any(|(_, compiled)| compiled.zone.is_some());
        if has_zone || !self.extender.is_empty() || !conditions().all(Expr::is_bounded_by_its_columns) {
            return (start < rows.len()).then(|| start..rows.len());
        }
        chunks(start..rows.len(), MAX_CHUNK_ROWS).find(|range| {
            let chunk = ColumnChunk::decode(
                rows,
                range.clone(),
                &self.decoder,
                &self.positions,
                self.row.len(),
            );
            !chunk.is_ok_and(|chunk| {
                conditions().all(|condition| {
                    let truths = condition.truths(&chunk.batch, &chunk.all, &self.context);
                    truths.is_ok_and(|truths| !truths.contains(&Some(false)))
                })
            })
        })
    }

    /// Returns the first constraint that the stored row violates, if any.
    pub fn find_violation(
        &mut self,
        stored: &Bytes,
        handle: HandleRef<'_>,
    ) -> Result<Option<CheckConstraintViolation>> {
        let stored = self.extender.extended(stored, handle)?;
        self.values.clear();
        self.decoder.decode(&stored, handle, None, &mut self.values)?;
        for (at, value) in self.positions.iter().zip(self.values.drain(..)) {
            self.row[*at] = value;
        }
        for (name, compiled) in &self.checks {
            let holds = match compiled.holds(&self.row, &self.context) {
                // The error is a warning in any other context.
                Err(_) if self.context.is_strict() => {
                    compiled.holds(&self.row, &EvalContext::for_tables())?;
                    Some(false)
                }
                holds => holds?,
            };
            if holds == Some(false) {
                let text = |at: &usize| {
                    let mut text = Vec::new();
                    let is_not_null =
                        self.row[*at].write_text(&self.table.columns[*at].field_type, &mut text);
                    if is_not_null {
                        String::from_utf8_lossy(&text).into_owned()
                    } else {
                        "NULL".to_owned()
                    }
                };
                return Ok(Some(CheckConstraintViolation {
                    check: name.clone(),
                    values: compiled.reads.iter().map(text).collect::<Vec<_>>().join("-"),
                }));
            }
        }
        Ok(None)
    }
}
