//! Adds computed values of unstored generated columns to stored rows. Index entries are encoded from these
//! extended rows, and scans decode them.

mod vectorized;

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ilmenite_catalog::{ColumnInfo, IndexId, TableInfo};
use ilmenite_codec::row::{CellVector, RowPatch, RowWriter};
use ilmenite_codec::{ColumnCodec, HandleRef, RowDecoder};
use ilmenite_expr::EvalContext;
use ilmenite_types::{Datum, FieldType};

use super::index_set::IndexSet;
use super::{
    CompiledGeneratedColumn, ExprOwner, ReferencingObject, TableExpr, cell_type, compile,
    is_computed_on_read, needs_row_scan,
};
use crate::encoding::{cell_id, handle_layout, omits_null, row_column};
use crate::error::{Error, Result};
use crate::retained::{RetainedValue, is_saved_from_key};
use crate::type_change::strict_context;

/// An evaluator that adds the values of generated columns to stored rows that lack them. Each clone has its
/// own buffers. Most tables have no such columns, and their rows pass through unchanged.
#[derive(Clone, Default)]
pub struct RowExtender {
    /// The evaluation state, or `None` if there is nothing to compute. It is boxed because every scan and
    /// writer has an instance, which must be cheap for ordinary tables.
    state: Option<Box<RowExtenderState>>,
    /// The partial indexes whose WHERE condition excludes the row that was processed last.
    excluded_indexes: IndexSet,
}

#[derive(Clone)]
struct RowExtenderState {
    plan: Arc<RowExtenderPlan>,
    /// The position of the column whose value a schema change last failed to compute.
    failed_position: Option<usize>,
    input_values: Vec<Datum>,
    row: Vec<Datum>,
    writer: RowWriter,
    /// The added cells of the last chunk of rows.
    cells: Vec<CellVector>,
    /// Whether a shadow column's stored value is used if the row has one. A transaction on the next definition
    /// may have stored a value that differs from the conversion of the old column.
    reuses_shadows: bool,
}

/// The evaluation plan for generated columns, compiled once per table version.
struct RowExtenderPlan {
    /// The decoder for the stored input columns. `input_positions` holds their positions in the table.
    decoder: RowDecoder,
    input_positions: Vec<usize>,
    /// The generated columns to compute, in dependency order.
    computed: Vec<CompiledGeneratedColumn>,
    /// For each computed column, the old values that take precedence in an undo.
    retained: Vec<Option<RetainedValue>>,
    /// The columns that are added to the row, sorted by id.
    added: Vec<ExtenderOutputColumn>,
    /// The conditions of partial indexes, each with its index's position among the requested indexes.
    conditions: Vec<(usize, TableExpr)>,
    context: EvalContext,
    /// Whether conversion errors are reported in the form that MySQL uses for ALTER TABLE.
    reports_alter_errors: bool,
    /// The types of all columns if `reports_alter_errors` is set, for describing a failure.
    types: Vec<FieldType>,
}

struct ExtenderOutputColumn {
    id: u32,
    position: usize,
    codec: ColumnCodec,
    /// Whether NULL can be omitted, because the column reads as NULL when it is absent.
    skip_null: bool,
}

impl std::fmt::Debug for RowExtender {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let added = self.state.iter().flat_map(|state| &state.plan.added);
        f.debug_set().entries(added.map(|column| column.id)).finish()
    }
}

impl RowExtender {
    /// Creates an evaluator that adds the generated columns selected by `wanted`.
    pub fn new(table: &TableInfo, wanted: impl Fn(&ColumnInfo) -> bool) -> Result<Self> {
        RowExtender::with_context(table, wanted, EvalContext::for_tables(), false)
    }

    /// Creates an evaluator for the columns that a schema change is adding and that existing rows lack. A
    /// value that does not fit is an error, even for a new virtual column, which is validated but not added
    /// to the row.
    pub fn for_new_columns(table: &TableInfo) -> Result<Self> {
        let is_new = |column: &&ColumnInfo| needs_row_scan(table, column) || is_saved_from_key(table, column);
        let wanted = table.columns.iter().filter(is_new).collect();
        RowExtender::build(
            table,
            is_computed_on_read,
            wanted,
            Vec::new(),
            strict_context(1),
            true,
        )
    }

    /// Creates an evaluator for the virtual columns of the indexes that are being built. A value that cannot
    /// be computed, or that does not fit its column, is an error.
    pub fn for_new_index_parts(table: &TableInfo) -> Result<Self> {
        let is_new_part = |column: &ColumnInfo| {
            let building = table.indexes.iter().filter(|index| index.building_job.is_some());
            let mut parts = building.flat_map(|index| &index.columns);
            column.is_virtual() && parts.any(|part| part.offset == column.offset)
        };
        RowExtender::for_validation(table, is_new_part)
    }

    /// Creates an evaluator that fails if the value of a column selected by `wanted` does not fit its type.
    pub(crate) fn for_validation(table: &TableInfo, wanted: impl Fn(&ColumnInfo) -> bool) -> Result<Self> {
        RowExtender::with_context(table, wanted, strict_context(1), true)
    }

    /// Makes the evaluator ignore the stored values of shadow columns, so that they can be verified.
    pub(crate) fn recomputing_shadows(mut self) -> Self {
        if let Some(state) = &mut self.state {
            state.reuses_shadows = false;
        }
        self
    }

    /// Sets the row number that subsequent error messages report.
    pub fn set_row_number(&self, number: u64) {
        if let Some(state) = &self.state {
            state.plan.context.row_number.store(number, Ordering::Relaxed);
        }
    }

    fn with_context(
        table: &TableInfo,
        wanted: impl Fn(&ColumnInfo) -> bool,
        context: EvalContext,
        reports_alter_errors: bool,
    ) -> Result<Self> {
        let wanted = |column: &&ColumnInfo| column.is_generated() && wanted(column);
        let wanted: Vec<&ColumnInfo> = table.columns.iter().filter(wanted).collect();
        RowExtender::build(
            table,
            is_computed_on_read,
            wanted,
            Vec::new(),
            context,
            reports_alter_errors,
        )
    }

    /// Builds the evaluation plan. `is_unstored` selects the generated columns that may be absent from stored
    /// rows.
    fn build(
        table: &TableInfo,
        is_unstored: fn(&ColumnInfo) -> bool,
        mut wanted: Vec<&ColumnInfo>,
        conditions: Vec<(usize, TableExpr)>,
        context: EvalContext,
        reports_alter_errors: bool,
    ) -> Result<Self> {
        if wanted.is_empty() && conditions.is_empty() {
            return Ok(RowExtender::default());
        }
        // Walk the columns in reverse dependency order, so that the unstored inputs of each computed column
        // are computed too.
        let mut needed: Vec<usize> = wanted.iter().map(|column| column.offset).collect();
        needed.extend(conditions.iter().flat_map(|(_, condition)| &condition.reads));
        let mut computed = Vec::new();
        for column in compile(table)?.into_iter().rev() {
            let info = &table.columns[column.position];
            let is_wanted = wanted.iter().any(|wanted| wanted.id == info.id);
            if is_wanted || (is_unstored(info) && needed.contains(&column.position)) {
                needed.extend(&column.reads);
                computed.push(column);
            }
        }
        computed.reverse();
        needed.sort_unstable();
        needed.dedup();
        needed.retain(|at| {
            !computed
                .iter()
                .any(|column| column.position == *at && !column.is_shadow)
        });
        let stored = needed.iter().map(|at| row_column(&table.columns[*at]));
        let decoder = RowDecoder::new(&stored.collect::<Result<Vec<_>>>()?, &handle_layout(table)?)?;
        if reports_alter_errors {
            wanted.retain(|column| !column.is_virtual());
        }
        let mut added = wanted
            .into_iter()
            .map(ExtenderOutputColumn::new)
            .collect::<Result<Vec<_>>>()?;
        added.sort_by_key(|column| column.id);
        let retained = computed
            .iter()
            .map(|column| RetainedValue::for_shadow(table, &table.columns[column.position]));
        let plan = RowExtenderPlan {
            retained: retained.collect::<Result<_>>()?,
            decoder,
            input_positions: needed,
            computed,
            added,
            conditions,
            context,
            reports_alter_errors,
            types: table
                .columns
                .iter()
                .filter(|_| reports_alter_errors)
                .map(|column| column.field_type.clone())
                .collect(),
        };
        let state = RowExtenderState {
            failed_position: None,
            input_values: Vec::new(),
            row: vec![Datum::Null; table.columns.len()],
            plan: Arc::new(plan),
            writer: RowWriter::default(),
            cells: Vec::new(),
            reuses_shadows: true,
        };
        Ok(RowExtender {
            state: Some(Box::new(state)),
            excluded_indexes: IndexSet::default(),
        })
    }

    /// Creates an evaluator that adds the unstored columns of the given indexes. It also evaluates the
    /// conditions of partial indexes (see `index_includes_row`).
    pub fn for_indexes(table: &TableInfo, ids: &[IndexId]) -> Result<Self> {
        RowExtender::build_for_indexes(table, ids, is_computed_on_read)
    }

    /// Works like `for_indexes`, for rows that are known to contain all stored columns, including non-public
    /// ones.
    pub fn for_indexes_of_complete_rows(table: &TableInfo, ids: &[IndexId]) -> Result<Self> {
        RowExtender::build_for_indexes(table, ids, |column| {
            column.is_generated() && !column.generated.stored
        })
    }

    fn build_for_indexes(
        table: &TableInfo,
        ids: &[IndexId],
        is_unstored: fn(&ColumnInfo) -> bool,
    ) -> Result<Self> {
        if ids.len() > IndexSet::CAPACITY {
            return Err(Error::Bug(format!(
                "cannot maintain {} indexes of table {}: the number exceeds the internal limit",
                ids.len(),
                table.name
            )));
        }
        let indexes = || {
            ids.iter()
                .enumerate()
                .filter_map(|(at, id)| Some((at, table.index_by_id(*id)?)))
        };
        let is_part = |column: &&ColumnInfo| {
            let mut parts = indexes().flat_map(|(_, index)| &index.columns);
            is_unstored(column) && parts.any(|part| part.offset == column.offset)
        };
        let mut conditions = Vec::new();
        for (at, index) in indexes().filter(|(_, index)| !index.condition.is_empty()) {
            let owner = ExprOwner::Index(&index.name.original);
            let reader = ReferencingObject::from_state(index.state);
            let compiled = TableExpr::for_reader(reader, table, &index.condition, owner)?;
            conditions.push((at, compiled));
        }
        let parts = table.columns.iter().filter(is_part).collect();
        let context = EvalContext::for_tables();
        RowExtender::build(table, is_unstored, parts, conditions, context, false)
    }

    /// Returns the name of the column that a schema change has just failed to compute, and the values of its
    /// inputs, formatted as `v1-v2`.
    pub fn failed_column(&self) -> Option<(String, String)> {
        let RowExtenderState {
            plan,
            failed_position: failed,
            row,
            ..
        } = &**self.state.as_ref()?;
        let column = plan
            .computed
            .iter()
            .find(|column| Some(column.position) == *failed)?;
        let inputs = column.reads.iter().map(|at| (&plan.types[*at], &row[*at]));
        Some((column.name.clone(), crate::values_text(inputs)))
    }

    /// Returns the positions in the table of the columns that are read from the stored row.
    pub(crate) fn inputs(&self) -> &[usize] {
        self.state
            .as_ref()
            .map_or(&[], |state| &state.plan.input_positions[..])
    }

    /// Returns the partial indexes whose WHERE condition excludes the row that was processed last.
    pub(crate) fn excluded_indexes(&self) -> IndexSet {
        self.excluded_indexes
    }

    /// Returns whether an index includes the row that was processed last, which a partial index may not. `at`
    /// is the index's position in the list that the evaluator was created with.
    #[inline]
    pub fn index_includes_row(&self, at: usize) -> bool {
        !self.excluded_indexes.contains(at)
    }

    /// Returns whether there is nothing to compute, so that rows pass through unchanged.
    pub fn is_empty(&self) -> bool {
        self.state.is_none()
    }

    /// Returns the row with the generated columns added, written to `out`. Returns `stored` itself if there
    /// is nothing to compute.
    #[inline]
    pub fn extend<'a>(
        &mut self,
        stored: &'a [u8],
        handle: HandleRef<'_>,
        out: &'a mut Vec<u8>,
    ) -> Result<&'a [u8]> {
        let Some(state) = &mut self.state else {
            return Ok(stored);
        };
        out.clear();
        self.excluded_indexes = state.extend_into(&Bytes::copy_from_slice(stored), handle, out)?;
        Ok(out)
    }

    /// Works like `extend`, but avoids copying a row that is already in a `Bytes` buffer.
    pub fn extend_shared<'a>(
        &mut self,
        stored: &'a Bytes,
        handle: HandleRef<'_>,
        out: &'a mut Vec<u8>,
    ) -> Result<&'a [u8]> {
        let Some(state) = &mut self.state else {
            return Ok(stored);
        };
        out.clear();
        self.excluded_indexes = state.extend_into(stored, handle, out)?;
        Ok(out)
    }

    /// Works like `extend`, but returns `Bytes`, for callers that retain slices of the row.
    #[inline]
    pub fn extended<'a>(&mut self, stored: &'a Bytes, handle: HandleRef<'_>) -> Result<Cow<'a, Bytes>> {
        let Some(state) = &mut self.state else {
            return Ok(Cow::Borrowed(stored));
        };
        let mut out = Vec::with_capacity(stored.len() + 32);
        self.excluded_indexes = state.extend_into(stored, handle, &mut out)?;
        Ok(Cow::Owned(out.into()))
    }
}

impl RowExtenderState {
    /// Writes the row, with its generated columns added, to `out`. Returns the partial indexes that exclude
    /// the row.
    fn extend_into(&mut self, stored: &Bytes, handle: HandleRef<'_>, out: &mut Vec<u8>) -> Result<IndexSet> {
        let plan = &*self.plan;
        self.input_values.clear();
        plan.decoder
            .decode(stored, handle, None, &mut self.input_values)?;
        // The row buffer is reused without being cleared, because columns that are neither decoded nor
        // computed are never set and remain NULL.
        for (at, value) in plan.input_positions.iter().zip(self.input_values.drain(..)) {
            self.row[*at] = value;
        }
        for (at, column) in plan.computed.iter().enumerate() {
            self.row[column.position] = match plan.value(at, stored, &self.row, self.reuses_shadows) {
                Err(Error::Expression(error)) if plan.reports_alter_errors => {
                    self.failed_position = Some(column.position);
                    return Err(column.to_alter_error(error, plan.context.row_number()).into());
                }
                value => value?,
            };
        }
        let mut excluded_indexes = IndexSet::default();
        for (at, condition) in &plan.conditions {
            if condition.holds(&self.row, &plan.context)? != Some(true) {
                excluded_indexes.insert(*at);
            }
        }
        let value = |at: usize| &self.row[plan.added[at].position];
        let write = |at: usize, data: &mut Vec<u8>| plan.added[at].codec.encode_cell(value(at), None, data);
        plan.merge(stored, |at| value(at).is_null(), write, &mut self.writer, out)?;
        Ok(excluded_indexes)
    }
}

impl RowExtenderPlan {
    /// Returns the value of computed column `at`. `row` has its inputs, and the stored value of a shadow column.
    #[inline]
    fn value(&self, at: usize, stored: &Bytes, row: &[Datum], reuses_shadows: bool) -> Result<Datum> {
        let column = &self.computed[at];
        if let Some(retained) = &self.retained[at]
            && let Some(value) = retained.read(stored)?
        {
            return Ok(value);
        }
        if column.is_shadow && reuses_shadows && row[column.position] != Datum::Null {
            return Ok(row[column.position].clone());
        }
        match column.value(row, &self.context) {
            // Only rows that the previous definition can compute have entries in its indexes.
            Err(Error::Expression(_)) if column.replaced_state.is_some() => Ok(Datum::Null),
            value => value,
        }
    }

    /// Appends the stored row to `out`, with the added columns in place of any stored cells of theirs. `write`
    /// appends the cell of the added column at a position. It is not called for a column that `is_null`.
    #[inline]
    fn merge(
        &self,
        stored: &[u8],
        is_null: impl Fn(usize) -> bool,
        write: impl Fn(usize, &mut Vec<u8>) -> ilmenite_types::Result<()>,
        writer: &mut RowWriter,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let mut patch = RowPatch::new(stored, writer)?;
        for (at, column) in self.added.iter().enumerate() {
            let writer = patch.remove(column.id)?;
            if !is_null(at) {
                writer.value(column.id, |data| write(at, data))?;
            } else if !column.skip_null {
                writer.null(column.id);
            }
        }
        Ok(patch.finish(out)?)
    }
}

impl ExtenderOutputColumn {
    fn new(column: &ColumnInfo) -> Result<Self> {
        Ok(ExtenderOutputColumn {
            id: cell_id(column.id)?,
            position: column.offset,
            codec: ColumnCodec::new(&cell_type(column))?,
            skip_null: omits_null(column)?,
        })
    }
}
