//! Enforces NOT NULL. As in MySQL, a NULL is normally handled when it is assigned. If BEFORE triggers may still
//! replace it, it stays in the row until they have run.

use ilmenite_error::{Error, Result};
use ilmenite_expr::Expr;
use ilmenite_table::WritableTable;
use ilmenite_types::{Datum, TypeCode};

use super::column_values::{default_value, is_invalid_null, null_field_value, null_replacement};
use super::target::Target;

/// How a statement treats the NOT NULL columns that lack a value.
#[derive(Default)]
pub(crate) struct NotNullRules {
    /// Whether a NULL stays in the row until `enforce`.
    pub is_deferred: bool,
    /// Whether the rows are inserted, so that NULL in the AUTO_INCREMENT column requests a value.
    pub is_insert: bool,
    /// Whether NULL is an error even outside strict mode.
    pub refuses_null: bool,
    /// Whether only the first NULL in each column causes a warning.
    pub warns_once: bool,
    /// Whether IGNORE replaces a NULL that a trigger assigned, instead of skipping the row.
    pub ignore_keeps_row: bool,
    /// The columns that have neither a value in the statement nor a default.
    pub omitted: Vec<usize>,
    /// The columns whose values are fields of a file.
    pub fields: Vec<usize>,
}

/// Returns the value for `NotNullRules::omitted`.
pub(crate) fn omitted_columns(
    table: &WritableTable,
    defaults: &[Option<Expr>],
    is_given: impl Fn(usize) -> bool,
) -> Vec<usize> {
    let is_enum = |at: usize| table.info().columns[at].field_type.tp == TypeCode::Enum;
    (0..table.public)
        .filter(|at| defaults[*at].is_none() && !is_given(*at) && !is_enum(*at))
        .collect()
}

impl NotNullRules {
    /// Returns the value to put in the row when the statement assigns `value`.
    #[inline]
    pub(super) fn assigned(&self, target: &mut Target<'_>, column: usize, value: Datum) -> Result<Datum> {
        match value.is_null() && !self.is_deferred && self.forbids_null(&target.table, column) {
            true => self.replacement(target, column),
            false => Ok(value),
        }
    }

    fn forbids_null(&self, table: &WritableTable, column: usize) -> bool {
        let info = &table.info().columns[column];
        !info.is_generated()
            && match self.is_insert {
                true => is_invalid_null(table, column, &Datum::Null),
                false => info.field_type.is_not_null(),
            }
    }

    fn replacement(&self, target: &mut Target<'_>, column: usize) -> Result<Datum> {
        let (table, eval) = (&target.table, target.write.eval);
        if table.auto_increment == Some(column) {
            return Err(Error::column_cannot_be_null(&table.info().columns[column].name));
        }
        let mark = eval.warnings.mark();
        let value = match self.fields.contains(&column) {
            true => null_field_value(table, column, eval)?,
            false => null_replacement(table, column, eval, self.refuses_null)?,
        };
        if self.warns_once && !target.warned_null.insert(column) {
            eval.warnings.back_to(&mark);
        }
        Ok(value)
    }

    /// Handles the remaining NULL values, and then the omitted columns. `assigned` marks the columns that
    /// triggers have set, and is empty if none ran. Returns `false` if IGNORE skips the row.
    pub(super) fn enforce(
        &self,
        target: &mut Target<'_>,
        row: &mut [Datum],
        assigned: &[bool],
    ) -> Result<bool> {
        let is_assigned = |at: usize| assigned.get(at) == Some(&true);
        let unchecked = if self.is_deferred { target.table.public } else { 0 };
        for (at, value) in row[..unchecked].iter_mut().enumerate() {
            if !value.is_null() || !self.forbids_null(&target.table, at) {
                continue;
            }
            if !is_assigned(at) {
                if !self.omitted.contains(&at) {
                    *value = self.replacement(target, at)?;
                }
                continue;
            }
            // A NULL that a trigger assigns is an error in every SQL mode.
            let column = &target.table.info().columns[at];
            let error = Error::column_cannot_be_null(&column.name);
            if !column.field_type.has_implicit_default() {
                return Err(error);
            }
            target.write.forgive(error)?;
            if !self.ignore_keeps_row {
                return Ok(false);
            }
            *value = Datum::implicit_default(&column.field_type);
        }
        for &at in &self.omitted {
            if !is_assigned(at) && target.warned_omitted.insert(at) {
                row[at] = default_value(&target.table, at, &None, &[], target.write.eval)?;
            }
        }
        Ok(true)
    }
}
