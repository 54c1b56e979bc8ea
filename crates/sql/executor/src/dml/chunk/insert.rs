//! Builds the table rows for a chunk of an INSERT whose rows bring their own keys.

use ilmenite_expr::Expr;
use ilmenite_plan::InsertPlan;
use ilmenite_table::WritableTable;
use ilmenite_types::{Datum, FieldType, TypeCode};

use super::{ChunkInput, suits_chunks};
use crate::dml::auto_increment::is_no_id;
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

pub(in crate::dml) struct ChunkInsert {
    columns: Vec<usize>,
    types: SourceTypes,
    /// The other columns, with their defaults.
    omitted: Vec<(usize, Option<Expr>)>,
}

impl ChunkInsert {
    /// Returns `None` if a row can depend on the outcomes of earlier rows, or needs a key or a default that only the
    /// statement's own task can supply.
    pub(in crate::dml) fn new(plan: &InsertPlan, table: &WritableTable, types: &SourceTypes) -> Option<Self> {
        if plan.ignore || plan.replace || plan.on_duplicate.is_some() || !plan.checks.is_empty() {
            return None;
        }
        if table.generates_handles() || table.auto_increment.is_some_and(|at| !plan.columns.contains(&at)) {
            return None;
        }
        let omitted = (0..table.public).filter(|at| !plan.columns.contains(at));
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
            if table.auto_increment.is_some_and(|at| is_no_id(&new[at], eval)) {
                return None;
            }
            table.writer.complete(zone, &mut new).ok()?;
            table.writer.derive(&mut new, zone, eval).ok()?;
            vector_dimensions::check(table.info(), &new, None).ok()?;
            let chunk = &mut *input.chunk;
            chunk.handles.push(table.handle(&new, None, zone).ok()?);
            chunk.take_warnings(position, eval);
            chunk.values.append(&mut new);
        }
        input.chunk.positions = (0..rows.len()).collect();
        Some(())
    }
}
