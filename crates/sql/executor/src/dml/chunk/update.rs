//! Computes the new values of a chunk of an UPDATE, with the vectorized kernels and one assignment after the other.

use std::sync::Arc;

use ilmenite_expr::vectorized::Batch;
use ilmenite_plan::{AssignmentPlan, Slot};
use ilmenite_table::{PartialUpdate, WritableTable, exceeds_column_type};
use ilmenite_types::{Column, Datum};

use super::{ChunkInput, suits_chunks};
use crate::dml::assignments::{keeps_value, stamp};
use crate::dml::column_values::{changed, converted, to_utc};
use crate::dml::target::StoredRowSlots;
use crate::dml::vector_dimensions;

pub(in crate::dml) struct ChunkUpdate {
    pub(super) partial: Arc<PartialUpdate>,
    assignments: Vec<AssignmentPlan>,
    /// The ON UPDATE CURRENT_TIMESTAMP assignments.
    stamps: Vec<AssignmentPlan>,
    /// The slots that the assignments read.
    slots: Vec<Slot>,
}

impl ChunkUpdate {
    /// Returns `None` if the assignments must be evaluated row by row.
    pub(in crate::dml) fn new(
        table: &WritableTable,
        assignments: &[AssignmentPlan],
        partial: Arc<PartialUpdate>,
    ) -> Option<Self> {
        // An assigned AUTO_INCREMENT value advances the counter.
        let is_suited =
            |it: &AssignmentPlan| suits_chunks(&it.value) && Some(it.column) != table.auto_increment;
        if !assignments.iter().all(is_suited) {
            return None;
        }
        let effective = assignments.iter().filter(|it| !keeps_value(table, it));
        let (stamps, assignments): (Vec<_>, Vec<_>) = effective.cloned().partition(|it| it.automatic);
        let mut slots = Vec::new();
        assignments.iter().for_each(|it| it.value.slots(&mut slots));
        Some(ChunkUpdate {
            partial,
            assignments,
            stamps,
            slots,
        })
    }

    pub(super) fn compute(&self, slots: StoredRowSlots, input: &mut ChunkInput<'_>) -> Option<()> {
        let (rows, table, eval) = (input.rows, input.table, input.eval);
        let mut columns = Vec::from_iter(self.assigned_values(input)?.into_iter().map(Vec::into_iter));
        let (has_warnings, mut old) = (!input.chunk.warnings.is_empty(), Vec::new());
        input
            .chunk
            .values
            .reserve(rows.len() * table.info().columns.len());
        input.chunk.old.reserve(rows.len());
        for (position, row) in rows.iter().enumerate() {
            input.begin_row(position);
            let (chunk, found) = (&mut *input.chunk, slots.read(row).ok()??);
            table
                .decode_for(&self.partial, found.handle.as_ref(), &found.stored, &mut old)
                .ok()?;
            let start = chunk.values.len();
            chunk.values.extend_from_slice(&old);
            let new = &mut chunk.values[start..];
            for (AssignmentPlan { column, .. }, values) in self.assignments.iter().zip(&mut columns) {
                let info = &table.info().columns[*column];
                if has_warnings && exceeds_column_type(&new[*column], info) {
                    return None;
                }
                new[*column] = to_utc(values.next()?, &info.field_type, &eval.time_zone).ok()?;
            }
            if changed(&old, new) {
                stamp(table, self.stamps.iter(), &old, new, eval).ok()?;
                table.writer.derive_updated(new, &old, eval).ok()?;
                vector_dimensions::check(table.info(), new, Some(&old)).ok()?;
                chunk.take_warnings(position, eval);
            }
            if changed(&old, &chunk.values[start..]) {
                chunk.positions.push(position);
                chunk.old.push(found);
            } else {
                chunk.values.truncate(start);
            }
        }
        // The sort is stable, so each row's warnings stay in the order of the assignments.
        input.chunk.warnings.sort_by_key(|(position, _)| *position);
        Some(())
    }

    /// Returns the values of each assignment, in the type of its column.
    fn assigned_values(&self, input: &mut ChunkInput<'_>) -> Option<Vec<Vec<Datum>>> {
        let (rows, table, eval) = (input.rows, input.table, input.eval);
        let (mut batch, all) = (
            Batch::new(rows.len(), rows[0].len()),
            Vec::from_iter(0..rows.len() as u32),
        );
        for slot in &self.slots {
            let values = rows.iter().map(|row| row[*slot].clone());
            batch.columns[*slot] = Some(Arc::new(Column::of_datums(values.collect())));
        }
        let mut columns = Vec::with_capacity(self.assignments.len());
        for (
            at,
            AssignmentPlan {
                column, slot, value, ..
            },
        ) in self.assignments.iter().enumerate()
        {
            let computed = value.exact_column(&batch, &all, eval).ok()?;
            // A kernel does not report which row has caused a warning.
            if eval.warnings.count() > 0 {
                return None;
            }
            let is_not_null = table.info().columns[*column].field_type.is_not_null();
            let mut values = Vec::with_capacity(rows.len());
            for position in 0..rows.len() {
                input.begin_row(position);
                let value =
                    converted(table, *column, computed.datum(position), value.field_type(), eval).ok()?;
                if is_not_null && value.is_null() {
                    return None;
                }
                input.chunk.take_warnings(position, eval);
                values.push(value);
            }
            if let Some(slot) =
                slot.filter(|slot| at + 1 < self.assignments.len() && self.slots.contains(slot))
            {
                batch.columns[slot] = Some(Arc::new(Column::of_datums(values.clone())));
            }
            columns.push(values);
        }
        Some(columns)
    }
}
