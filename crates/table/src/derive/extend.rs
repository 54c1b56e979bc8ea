//! Stored rows with the derived columns in them that are not stored: what index entries are made of, and what scans decode.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ilmenite_catalog::{ColumnInfo, IndexId, TableInfo};
use ilmenite_codec::row::{Cell, RowWriter};
use ilmenite_codec::{ColumnCodec, HandleRef, RowDecoder, RowView};
use ilmenite_expr::{EvalContext, Expr};
use ilmenite_types::Datum;

use super::{DerivedColumn, Owner, Reader, TableExpr, cell_type, compile, is_computed, is_looked_at};
use crate::encoding::{handle_layout, missing_value, row_column};
use crate::error::{Error, Result};
use crate::new_types::strict;

/// Puts derived columns into stored rows. A clone has buffers of its own. Most tables have no such columns, and their rows
/// stay as they are.
#[derive(Clone, Default)]
pub struct Extension {
    /// Of tables that have any: each scan and each writer has an extension, which must cost the others nothing.
    work: Option<Box<Work>>,
    /// A bit for each index that has no entry of the row that was extended last.
    left_out: u64,
}

#[derive(Clone)]
struct Work {
    plan: Arc<Plan>,
    given: Vec<Datum>,
    row: Vec<Datum>,
    writer: RowWriter,
}

/// Worked out once for a version of a table.
struct Plan {
    /// Reads what rows have of the columns that are needed; `given` says where they go.
    decoder: RowDecoder,
    given: Vec<usize>,
    /// Those to be computed, in order.
    computed: Vec<DerivedColumn>,
    /// Those that are put into the row, by id.
    added: Vec<Added>,
    /// Of indexes of some of the rows, their places among those asked for, and which rows they have.
    conditions: Vec<(usize, Expr)>,
    context: EvalContext,
    /// What is wrong with a value is said as ALTER TABLE says it.
    alters: bool,
}

struct Added {
    id: u32,
    position: usize,
    codec: ColumnCodec,
    /// NULL is what a row without the column reads as.
    skip_null: bool,
}

impl std::fmt::Debug for Extension {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let added = self.work.iter().flat_map(|work| &work.plan.added);
        f.debug_set().entries(added.map(|column| column.id)).finish()
    }
}

impl Extension {
    /// Does it leave rows as they are?
    pub fn is_nothing(&self) -> bool {
        self.work.is_none()
    }

    /// With the derived columns for which `wanted` holds.
    pub fn new(table: &TableInfo, wanted: impl Fn(&ColumnInfo) -> bool) -> Result<Self> {
        Extension::with(table, wanted, EvalContext::for_tables(), false)
    }

    /// With the columns that rows are to have from now on, and older ones lack. A value that does not fit is an error, also of a
    /// new column that rows do not get.
    pub fn of_new_columns(table: &TableInfo) -> Result<Self> {
        Extension::with(table, |column| is_looked_at(table, column), strict(1), true)
    }

    /// Computes the virtual columns that the indexes being built contain. A value that cannot be computed, or that does
    /// not fit its column, is an error.
    pub fn of_new_index_parts(table: &TableInfo) -> Result<Self> {
        let is_new_part = |column: &ColumnInfo| {
            let building = table.indexes.iter().filter(|index| index.building_job.is_some());
            let mut parts = building.flat_map(|index| &index.columns);
            column.is_virtual() && parts.any(|part| part.offset == column.offset)
        };
        Extension::with(table, is_new_part, strict(1), true)
    }

    /// Errors speak of the row with this number from now on.
    pub fn at_row(&self, number: u64) {
        if let Some(work) = &self.work {
            work.plan.context.row_number.store(number, Ordering::Relaxed);
        }
    }

    fn with(
        table: &TableInfo,
        wanted: impl Fn(&ColumnInfo) -> bool,
        context: EvalContext,
        alters: bool,
    ) -> Result<Self> {
        let wanted = |column: &&ColumnInfo| column.is_generated() && wanted(column);
        let wanted: Vec<&ColumnInfo> = table.columns.iter().filter(wanted).collect();
        Extension::made(table, is_computed, wanted, Vec::new(), context, alters)
    }

    /// `lacking`: of derived columns, those that rows may be without.
    fn made(
        table: &TableInfo,
        lacking: fn(&ColumnInfo) -> bool,
        mut wanted: Vec<&ColumnInfo>,
        conditions: Vec<(usize, TableExpr)>,
        context: EvalContext,
        alters: bool,
    ) -> Result<Self> {
        if wanted.is_empty() && conditions.is_empty() {
            return Ok(Extension::default());
        }
        // From the last to the first: what is computed needs what it reads, and of that what is not stored is computed, too.
        let mut needed: Vec<usize> = wanted.iter().map(|column| column.offset).collect();
        needed.extend(conditions.iter().flat_map(|(_, condition)| &condition.reads));
        let mut computed = Vec::new();
        for column in compile(table)?.into_iter().rev() {
            let info = &table.columns[column.position];
            let is_wanted = wanted.iter().any(|wanted| wanted.id == info.id);
            if is_wanted || (lacking(info) && needed.contains(&column.position)) {
                needed.extend(&column.reads);
                computed.push(column);
            }
        }
        computed.reverse();
        needed.sort_unstable();
        needed.dedup();
        needed.retain(|at| !computed.iter().any(|column| column.position == *at));
        let stored = needed.iter().map(|at| row_column(&table.columns[*at]));
        let decoder = RowDecoder::new(&stored.collect::<Result<Vec<_>>>()?, &handle_layout(table)?)?;
        if alters {
            wanted.retain(|column| column.generated.stored);
        }
        let mut added = wanted.into_iter().map(Added::new).collect::<Result<Vec<_>>>()?;
        added.sort_by_key(|column| column.id);
        let plan = Plan {
            decoder,
            given: needed,
            computed,
            added,
            conditions: conditions.into_iter().map(|(at, made)| (at, made.expr)).collect(),
            context,
            alters,
        };
        let work = Work {
            given: Vec::new(),
            row: vec![Datum::Null; table.columns.len()],
            plan: Arc::new(plan),
            writer: RowWriter::default(),
        };
        Ok(Extension {
            work: Some(Box::new(work)),
            left_out: 0,
        })
    }

    /// With what the entries of these indexes have and rows have not. It also says which of them have the row: see `has`.
    pub fn for_indexes(table: &TableInfo, ids: &[IndexId]) -> Result<Self> {
        Extension::of_indexes(table, ids, is_computed)
    }

    /// The same for rows that have all columns that are stored, also those that are not public yet.
    pub fn for_indexes_of_complete_rows(table: &TableInfo, ids: &[IndexId]) -> Result<Self> {
        Extension::of_indexes(table, ids, |column| {
            column.is_generated() && !column.generated.stored
        })
    }

    fn of_indexes(table: &TableInfo, ids: &[IndexId], lacking: fn(&ColumnInfo) -> bool) -> Result<Self> {
        let indexes = || {
            ids.iter()
                .enumerate()
                .filter_map(|(at, id)| Some((at, table.index_by_id(*id)?)))
        };
        let is_part = |column: &&ColumnInfo| {
            let mut parts = indexes().flat_map(|(_, index)| &index.columns);
            lacking(column) && parts.any(|part| part.offset == column.offset)
        };
        let mut conditions = Vec::new();
        for (at, index) in indexes().filter(|(_, index)| !index.condition.is_empty()) {
            let owner = Owner::Index(&index.name.original);
            let reader = Reader::of(index.state);
            let made = TableExpr::read_by(reader, &table.columns, &index.condition, owner)?;
            conditions.push((at, made));
        }
        let parts = table.columns.iter().filter(is_part).collect();
        let context = EvalContext::for_tables();
        Extension::made(table, lacking, parts, conditions, context, false)
    }

    /// A bit for each index that has no entry of the row that was extended last.
    pub(crate) fn left_out(&self) -> u64 {
        self.left_out
    }

    /// Has the index an entry of the row that was extended last? `at` is its place among those asked for.
    #[inline]
    pub fn has(&self, at: usize) -> bool {
        self.left_out & (1 << at) == 0
    }

    /// Do rows stay as they are?
    pub fn is_empty(&self) -> bool {
        self.work.is_none()
    }

    /// The stored row with the columns in it: `stored` itself where there are none, else written to `out`.
    #[inline]
    pub fn extend<'a>(
        &mut self,
        stored: &'a [u8],
        handle: HandleRef<'_>,
        out: &'a mut Vec<u8>,
    ) -> Result<&'a [u8]> {
        let Some(work) = &mut self.work else {
            return Ok(stored);
        };
        out.clear();
        self.left_out = work.put_in(&Bytes::copy_from_slice(stored), handle, out)?;
        Ok(out)
    }

    /// The same of a row that need not be copied for it.
    pub fn extend_shared<'a>(
        &mut self,
        stored: &'a Bytes,
        handle: HandleRef<'_>,
        out: &'a mut Vec<u8>,
    ) -> Result<&'a [u8]> {
        let Some(work) = &mut self.work else {
            return Ok(stored);
        };
        out.clear();
        self.left_out = work.put_in(stored, handle, out)?;
        Ok(out)
    }

    /// The same for who keeps parts of the row.
    #[inline]
    pub fn extended<'a>(&mut self, stored: &'a Bytes, handle: HandleRef<'_>) -> Result<Cow<'a, Bytes>> {
        let Some(work) = &mut self.work else {
            return Ok(Cow::Borrowed(stored));
        };
        let mut out = Vec::with_capacity(stored.len() + 32);
        self.left_out = work.put_in(stored, handle, &mut out)?;
        Ok(Cow::Owned(out.into()))
    }
}

impl Work {
    /// Gives the bits of the indexes that do not have the row.
    fn put_in(&mut self, stored: &Bytes, handle: HandleRef<'_>, out: &mut Vec<u8>) -> Result<u64> {
        let plan = &*self.plan;
        self.given.clear();
        plan.decoder.decode(stored, handle, None, &mut self.given)?;
        // What is neither given nor computed is always NULL here.
        for (at, value) in plan.given.iter().zip(self.given.drain(..)) {
            self.row[*at] = value;
        }
        for column in &plan.computed {
            let value = column.value(&self.row, &plan.context);
            self.row[column.position] = match value {
                Err(Error::Expression(error)) if plan.alters => {
                    return Err(column.in_words_of_alter(error, plan.context.row_number()).into());
                }
                value => value?,
            };
        }
        let mut left_out = 0;
        for (at, condition) in &plan.conditions {
            if condition.eval_bool(&self.row, &plan.context)? != Some(true) {
                left_out |= 1 << at;
            }
        }
        plan.merge(stored, &self.row, &mut self.writer)?;
        self.writer.finish(out);
        Ok(left_out)
    }
}

impl Plan {
    /// The row's own cells and those of the columns added, which stand for any it has of them.
    fn merge(&self, stored: &[u8], row: &[Datum], writer: &mut RowWriter) -> Result<()> {
        writer.clear();
        let is_null = |column: &&Added| row[column.position] == Datum::Null;
        let mut values = self.added.iter().filter(|column| !is_null(column)).peekable();
        let mut nulls = self
            .added
            .iter()
            .filter(is_null)
            .filter(|column| !column.skip_null);
        let mut nulls = nulls.by_ref().peekable();
        let put = |column: &Added, writer: &mut RowWriter| {
            let value = &row[column.position];
            writer.value(column.id, |data| column.codec.encode_cell(value, None, data))
        };
        for cell in RowView::new(stored)?.cells() {
            let (id, cell) = cell?;
            let id = row_id(id)?;
            if self.added.binary_search_by_key(&id, |column| column.id).is_ok() {
                continue;
            }
            match cell {
                Cell::Value(bytes) => {
                    while let Some(column) = values.next_if(|column| column.id < id) {
                        put(column, writer)?;
                    }
                    writer.value(id, |data| {
                        data.extend_from_slice(bytes);
                        Ok(())
                    })?;
                }
                Cell::Null | Cell::Missing => {
                    while let Some(column) = nulls.next_if(|column| column.id < id) {
                        writer.null(column.id);
                    }
                    writer.null(id);
                }
            }
        }
        for column in values {
            put(column, writer)?;
        }
        nulls.for_each(|column| writer.null(column.id));
        Ok(())
    }
}

impl Added {
    fn new(column: &ColumnInfo) -> Result<Self> {
        Ok(Added {
            id: row_id(column.id)?,
            position: column.offset,
            codec: ColumnCodec::new(&cell_type(column))?,
            skip_null: missing_value(column)? == Datum::Null,
        })
    }
}

fn row_id(id: ilmenite_catalog::ColumnId) -> Result<u32> {
    u32::try_from(id).map_err(|_| Error::Damaged(format!("column id {id} out of range")))
}
