//! Computes the generated columns of many rows at a time, one column after the other.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_codec::row::{Cell, CellVector};
use ilmenite_codec::{RowView, StoredRows};
use ilmenite_expr::FastTextConverter;
use ilmenite_types::column::{StringVector, Values};
use ilmenite_types::{Column, Datum, TypeCode};

use super::{ExtenderOutputColumn, RowExtender, RowExtenderState};
use crate::error::Result;
use crate::generated_columns::column_chunk::{ColumnChunk, MAX_CHUNK_ROWS, chunks};
use crate::generated_columns::{CompiledGeneratedColumn, IndexSet, converts_via_string};

/// The most memory that the computed values of one chunk can take, unless the chunk has only one row.
const MAX_COMPUTED_BYTES: usize = 4 << 20;
/// The size assumed for the elements of a multi-valued index in one row.
const ARRAY_BYTES: usize = 64 << 10;

impl RowExtender {
    /// Returns the number of rows whose columns may be computed together.
    pub(crate) fn chunk_rows(&self) -> usize {
        let columns = self.state.iter().flat_map(|state| &state.plan.computed);
        let row_bytes = columns.fold(1, |sum: usize, column| sum.saturating_add(column.max_bytes()));
        (MAX_COMPUTED_BYTES / row_bytes).clamp(1, MAX_CHUNK_ROWS)
    }

    /// Computes the cells that the rows in `range` lack, which `cells` then returns. The result has the partial
    /// indexes that exclude each row.
    pub(crate) fn compute_cells(&mut self, rows: &StoredRows, range: Range<usize>) -> Result<Vec<IndexSet>> {
        let (chunk, excluded) = self.compute(rows, range)?;
        let Some(RowExtenderState { plan, cells, .. }) = self.state.as_deref_mut() else {
            return Ok(excluded);
        };
        if cells.is_empty() {
            cells.extend(plan.added.iter().map(|column| CellVector::new(column.id.into())));
        }
        for (ExtenderOutputColumn { position, codec, .. }, cells) in plan.added.iter().zip(cells) {
            cells.clear();
            for row in 0..chunk.all.len() {
                let Some(column) = chunk.column(*position).filter(|column| !column.is_null(row)) else {
                    cells.push_null();
                    continue;
                };
                cells.push(|data| match &column.values {
                    Values::Text(texts) => {
                        data.extend_from_slice(texts.get(row));
                        Ok(())
                    }
                    Values::Datums(values) => codec.encode_cell(&values[row], None, data),
                    _ => codec.encode_cell(&column.datum(row), None, data),
                })?;
            }
        }
        Ok(excluded)
    }

    /// Returns the result of the last `compute_cells`: a vector for each added column, in id order.
    pub(crate) fn cells(&self) -> &[CellVector] {
        self.state.as_ref().map_or(&[], |state| &state.cells)
    }

    /// Works like [`RowExtender::extend`] for the rows from position `start` on, and passes each position and
    /// extended row to `take`. It stops at the first chunk with a failing row, and returns that chunk.
    pub fn extend_rows(
        &mut self,
        rows: &StoredRows,
        start: usize,
        mut take: impl FnMut(usize, &[u8]),
    ) -> Result<Option<Range<usize>>> {
        let mut extended = Vec::new();
        for chunk in chunks(start..rows.len(), self.chunk_rows()) {
            if self.compute_cells(rows, chunk.clone()).is_err() {
                return Ok(Some(chunk));
            }
            for (nth, at) in chunk.enumerate() {
                let stored = rows.value(at as u32);
                let Some(RowExtenderState {
                    plan, cells, writer, ..
                }) = self.state.as_deref_mut()
                else {
                    take(at, stored);
                    continue;
                };
                let write = |column: usize, data: &mut Vec<u8>| {
                    data.extend_from_slice(cells[column].get(nth).unwrap_or_default());
                    Ok(())
                };
                extended.clear();
                plan.merge(
                    stored,
                    |column| cells[column].get(nth).is_none(),
                    write,
                    writer,
                    &mut extended,
                )?;
                take(at, &extended);
            }
        }
        Ok(None)
    }

    /// Returns whether every row already stores exactly the cells that this evaluator would add.
    pub(crate) fn are_cells_stored(&mut self, rows: &StoredRows) -> bool {
        let (computed, Some(state)) = (self.compute_cells(rows, 0..rows.len()), &self.state) else {
            return true;
        };
        let is_stored = |column: &ExtenderOutputColumn, cells: &CellVector, at: usize| {
            let null = if column.skip_null {
                Cell::Missing
            } else {
                Cell::Null
            };
            let stored = RowView::new(rows.value(at as u32)).and_then(|row| row.find(column.id.into()));
            stored.is_ok_and(|cell| cell == cells.get(at).map_or(null, Cell::Value))
        };
        let mut columns = state.plan.added.iter().zip(&state.cells);
        computed.is_ok()
            && columns.all(|(column, cells)| (0..rows.len()).all(|at| is_stored(column, cells, at)))
    }

    /// Computes the columns of the rows in `range`. Also returns the partial indexes that exclude each row.
    fn compute(&self, rows: &StoredRows, range: Range<usize>) -> Result<(ColumnChunk, Vec<IndexSet>)> {
        let mut excluded = vec![IndexSet::default(); range.len()];
        let Some(state) = &self.state else {
            return Ok((ColumnChunk::default(), excluded));
        };
        let (plan, mut row) = (&state.plan, vec![Datum::Null; state.row.len()]);
        let mut chunk = ColumnChunk::decode(rows, range, &plan.decoder, &plan.input_positions, row.len())?;
        for (at, column) in plan.computed.iter().enumerate() {
            let values = match state.vectorized_values(at, &chunk) {
                Some(values) => values,
                None => state.values_by_row(at, rows, &chunk, &mut row)?,
            };
            chunk.batch.columns[column.position] = Some(values);
        }
        for (index, condition) in &plan.conditions {
            for (at, excluded) in excluded.iter_mut().enumerate() {
                chunk.load_row(at, &condition.reads, &mut row);
                if condition.holds(&row, &plan.context)? != Some(true) {
                    excluded.insert(*index);
                }
            }
        }
        Ok((chunk, excluded))
    }

    /// Skips the rows from position `start` on whose columns can all be computed. Returns the next rows, among
    /// which [`RowExtender::extend`] finds the failing row and its error.
    pub fn next_suspect_rows(&self, rows: &StoredRows, start: usize) -> Option<Range<usize>> {
        chunks(start..rows.len(), self.chunk_rows()).find(|chunk| self.compute(rows, chunk.clone()).is_err())
    }
}

impl RowExtenderState {
    /// Evaluates computed column `at` for the whole chunk. Returns `None` if the column has special rules, if its
    /// intermediate values may be long, or if a row fails.
    fn vectorized_values(&self, at: usize, chunk: &ColumnChunk) -> Option<Arc<Column>> {
        let column = &self.plan.computed[at];
        let context = &*column.in_own_zone(&self.plan.context);
        let has_special_rules = self.plan.retained[at].is_some()
            || (column.is_shadow && self.has_special_shadow_rows(column, chunk))
            || column.truncating_context.is_some()
            || column.requires_member_names;
        if has_special_rules || !column.value.is_bounded_by_its_columns() {
            return None;
        }
        let values = column
            .value
            .exact_column(&chunk.batch, &chunk.all, context)
            .ok()?;
        if column.stores_unchanged(&values) {
            return Some(values);
        }
        if let Some(texts) = column.integers_as_texts(&values) {
            return Some(Arc::new(texts));
        }
        let converted = (0..values.len()).map(|row| column.convert(values.datum(row), context).ok());
        Some(Arc::new(Column::of_datums(converted.collect::<Option<_>>()?)))
    }

    /// Returns whether a row of the chunk has a stored value to reuse, or a zero date to preserve.
    fn has_special_shadow_rows(&self, shadow: &CompiledGeneratedColumn, chunk: &ColumnChunk) -> bool {
        let has_value = |stored: &Column| (0..stored.len()).any(|row| !stored.is_null(row));
        let has_zero_date = |input: &Column| {
            matches!(input.values, Values::Time { .. } | Values::Datums(_))
                && (0..input.len()).any(|row| matches!(input.datum(row), Datum::Time(time) if time.is_zero()))
        };
        (self.reuses_shadows && chunk.column(shadow.position).is_some_and(has_value))
            || shadow
                .reads
                .iter()
                .any(|at| chunk.column(*at).is_some_and(has_zero_date))
    }

    fn values_by_row(
        &self,
        at: usize,
        rows: &StoredRows,
        chunk: &ColumnChunk,
        row: &mut [Datum],
    ) -> Result<Arc<Column>> {
        let (column, mut values) = (&self.plan.computed[at], Vec::with_capacity(chunk.all.len()));
        let reads = [&column.reads[..], &[column.position]].concat();
        for (nth, position) in chunk.stored_positions.iter().enumerate() {
            ilmenite_base::background::yield_periodically(nth);
            chunk.load_row(nth, &reads, row);
            let stored = match self.plan.retained[at] {
                Some(_) => Bytes::copy_from_slice(rows.value(*position)),
                None => Bytes::new(),
            };
            values.push(self.plan.value(at, &stored, row, self.reuses_shadows)?);
        }
        Ok(Arc::new(Column::new(Values::Datums(values))))
    }
}

impl CompiledGeneratedColumn {
    /// Returns the size of the column's largest value.
    fn max_bytes(&self) -> usize {
        let ty = &self.field_type;
        match ty.tp {
            _ if self.elements.is_some() => ARRAY_BYTES,
            TypeCode::Json | TypeCode::MediumBlob | TypeCode::LongBlob => usize::MAX,
            TypeCode::TinyBlob | TypeCode::Blob => u16::MAX.into(),
            _ => size_of::<Datum>() + 4 * usize::try_from(ty.flen).unwrap_or(0),
        }
    }

    /// Converts integers to a string type, in one buffer. Returns `None` for other types, or if a value may not fit.
    fn integers_as_texts(&self, values: &Column) -> Option<Column> {
        let (from, to) = (self.value.field_type(), &self.field_type);
        let is_plain =
            to.is_string() && self.elements.is_none() && !converts_via_string(from, to, self.is_shadow);
        let Values::Int(numbers) = is_plain.then_some(&values.values)? else {
            return None;
        };
        let (converter, mut data, mut places) = (FastTextConverter::new(to, to), Vec::new(), Vec::new());
        for (at, number) in numbers.iter().enumerate() {
            let start = data.len();
            data.extend_from_slice(itoa::Buffer::new().format(*number).as_bytes());
            if !converter.keeps(&data[start..]) || (to.is_not_null() && values.is_null(at)) {
                return None;
            }
            places.push((start as u32, data.len() as u32));
        }
        let data = data.into();
        Some(Column::with_nulls(
            Values::Text(StringVector { data, places }),
            values.nulls().to_vec(),
        ))
    }

    /// Returns whether the expression's results are strings or signed integers that need no conversion to the
    /// column's type.
    fn stores_unchanged(&self, values: &Column) -> bool {
        let to = &self.field_type;
        let texts = match &values.values {
            Values::Text(texts) => texts,
            Values::Int(numbers) if self.elements.is_none() && !to.is_unsigned() => {
                let range = match to.tp {
                    TypeCode::Long => i32::MIN.into()..=i32::MAX.into(),
                    TypeCode::LongLong => i64::MIN..=i64::MAX,
                    _ => return false,
                };
                return self.value.field_type().tp == to.tp
                    && !(to.is_not_null() && values.nulls().contains(&true))
                    && numbers.iter().all(|number| range.contains(number));
            }
            _ => return false,
        };
        let converter = FastTextConverter::new(self.value.field_type(), &self.field_type);
        let fits = |at: usize| match values.is_null(at) {
            true => !self.field_type.is_not_null(),
            false => converter.keeps(texts.get(at)),
        };
        self.elements.is_none() && (0..values.len()).all(fits)
    }
}
