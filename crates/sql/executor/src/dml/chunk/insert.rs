//! Builds the table rows for a chunk of an INSERT.
//!
//! Generated keys must follow the order of the rows, so the statement reserves them only when it writes a chunk. A chunk
//! that is computed earlier uses the keys that follow the last reserved ones, and is numbered again if it gets others.

use ilmenite_expr::{EvalContext, Expr};
use ilmenite_plan::InsertPlan;
use ilmenite_table::WritableTable;
use ilmenite_types::{Datum, FieldType, TypeCode};
use parking_lot::Mutex;

use super::{Chunk, ChunkInput, ChunkKind, ChunkWork, suits_chunks};
use crate::dml::auto_increment::{is_no_id, set_id};
use crate::dml::column_values::{converted, is_invalid_null, omitted_value};
use crate::dml::vector_dimensions;

/// The types of the values that an INSERT supplies for its columns.
#[derive(Clone)]
pub(in crate::dml) struct SourceTypes {
    types: Vec<FieldType>,
    /// The type of the values other than strings, if the values are literals.
    number_type: Option<FieldType>,
}

impl SourceTypes {
    pub(in crate::dml) fn of_query(types: Vec<FieldType>) -> Self {
        SourceTypes {
            types,
            number_type: None,
        }
    }

    pub(in crate::dml) fn of_literals(text_types: Vec<FieldType>) -> Self {
        SourceTypes {
            types: text_types,
            number_type: Some(FieldType::new(TypeCode::LongLong)),
        }
    }

    /// Returns the type of `value`, which is for the statement's column number `at`.
    pub(in crate::dml) fn of(&self, at: usize, value: &Datum) -> &FieldType {
        match &self.number_type {
            Some(number_type) if !matches!(value, Datum::Bytes(_)) => number_type,
            _ => &self.types[at],
        }
    }
}

/// The generated keys of a row, from which those of the later rows follow.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::dml) struct GeneratedKeys {
    /// The AUTO_INCREMENT value, and its distance to the next one.
    pub id: Option<(u64, u64)>,
    /// The hidden row ID, in a table without a clustered primary key.
    pub row_id: Option<i64>,
}

impl GeneratedKeys {
    /// Returns the keys of the row that comes `rows` later.
    pub(in crate::dml) fn after(self, rows: u64) -> Self {
        GeneratedKeys {
            id: (self.id).map(|(id, step)| (id.saturating_add(rows.saturating_mul(step)), step)),
            row_id: self.row_id.map(|id| id.saturating_add_unsigned(rows)),
        }
    }
}

impl Chunk {
    /// Gives the inserted rows their generated keys and their handles. Returns `None` if a key fits no column.
    fn number(&mut self, keys: GeneratedKeys, table: &WritableTable, eval: &EvalContext) -> Option<()> {
        (self.keys, self.encoded) = (None, None);
        self.handles.clear();
        for (at, new) in self.values.chunks_mut(table.info().columns.len()).enumerate() {
            let GeneratedKeys { id, row_id } = keys.after(at as u64);
            if let Some((id, _)) = id {
                set_id(table, new, id, eval)
                    .ok()
                    .filter(|()| eval.warnings.count() == 0)?;
            }
            self.handles
                .push(table.handle(new, row_id, Some(&eval.time_zone)).ok()?);
        }
        self.keys = Some(keys);
        Some(())
    }

    /// Makes an INSERT's chunk use the reserved `keys`. Returns `false` if its rows must be processed one by one.
    pub(in crate::dml) fn use_keys(
        &mut self,
        keys: GeneratedKeys,
        work: &ChunkWork,
        earlier_rows: u64,
    ) -> bool {
        if let ChunkKind::Insert(insert) = &work.kind {
            *insert.last_keys.lock() = Some((earlier_rows, keys));
        }
        self.keys == Some(keys)
            || self
                .number(keys, &work.table, &work.eval.with_own_warnings())
                .is_some()
    }
}

pub(in crate::dml) struct ChunkInsert {
    columns: Vec<usize>,
    types: SourceTypes,
    /// The other columns, with their defaults.
    omitted: Vec<(usize, Option<Expr>)>,
    /// The number of input rows before the last written chunk, and that chunk's keys.
    last_keys: Mutex<Option<(u64, GeneratedKeys)>>,
}

impl ChunkInsert {
    /// Returns `None` if a row can depend on the outcomes of earlier rows, or needs a default that only the statement's
    /// own task can supply.
    pub(in crate::dml) fn new(plan: &InsertPlan, table: &WritableTable, types: &SourceTypes) -> Option<Self> {
        if plan.ignore || plan.replace || plan.on_duplicate.is_some() || !plan.checks.is_empty() {
            return None;
        }
        let omitted =
            (0..table.public).filter(|at| !plan.columns.contains(at) && Some(*at) != table.auto_increment);
        let omitted = Vec::from_iter(omitted.map(|at| (at, plan.defaults[at].clone())));
        let has_plain_defaults = plan.late_defaults.is_empty()
            && !table.writer.has_row_defaults()
            && omitted
                .iter()
                .all(|(_, default)| default.as_ref().is_some_and(suits_chunks));
        has_plain_defaults.then(|| ChunkInsert {
            columns: plan.columns.clone(),
            types: types.clone(),
            omitted,
            last_keys: Mutex::default(),
        })
    }

    pub(super) fn compute(&self, input: &mut ChunkInput<'_>) -> Option<()> {
        let (rows, table, eval, mut new) = (input.rows, input.table, input.eval, Vec::new());
        let zone = Some(&eval.time_zone);
        input
            .chunk
            .values
            .reserve(rows.len() * table.info().columns.len());
        for (position, row) in rows.iter().enumerate() {
            input.begin_row(position);
            new.resize(table.public, Datum::Null);
            for (column, default) in &self.omitted {
                new[*column] = omitted_value(table, *column, default, &new, eval).ok()?;
            }
            for (at, (column, value)) in self.columns.iter().zip(row).enumerate() {
                new[*column] =
                    converted(table, *column, value.clone(), self.types.of(at, value), eval).ok()?;
                if is_invalid_null(table, *column, &new[*column]) {
                    return None;
                }
            }
            let missing_id = table.auto_increment.filter(|at| is_no_id(&new[*at], eval));
            input.chunk.needs_ids |= position == 0 && missing_id.is_some();
            if input.chunk.needs_ids != missing_id.is_some()
                || missing_id.is_some_and(|at| table.writer.derives_from(at))
            {
                return None;
            }
            table.writer.complete(zone, &mut new).ok()?;
            table.writer.derive(&mut new, zone, eval).ok()?;
            vector_dimensions::check(table.info(), &new, None).ok()?;
            let chunk = &mut *input.chunk;
            chunk.take_warnings(position, eval);
            chunk.values.append(&mut new);
        }
        let chunk = &mut *input.chunk;
        chunk.positions = (0..rows.len()).collect();
        if !chunk.needs_ids && !table.generates_handles() {
            return chunk.number(GeneratedKeys::default(), table, eval);
        }
        let last_keys = *self.last_keys.lock();
        match last_keys.filter(|(_, keys)| keys.id.is_some() == chunk.needs_ids) {
            Some((rows, keys)) => chunk.number(keys.after(input.earlier_rows - rows), table, eval),
            None => Some(()),
        }
    }
}
