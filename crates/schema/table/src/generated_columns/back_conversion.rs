//! Computes the old version of a rewritten column from its new version, for transactions that still use the
//! table's previous definition.

use std::slice::from_ref;

use ilmenite_catalog::{ColumnInfo, ColumnTransition, GeneratedColumnInfo, SchemaState, TableInfo};
use ilmenite_expr::{EvalContext, convert_for_column};
use ilmenite_types::Datum;

use super::CompiledGeneratedColumn;
use crate::change::is_same_value;
use crate::error::{Error, Result};
use crate::type_change::strict_context;

/// A converter from the new type of a rewritten column to its old type.
pub struct BackConversion {
    /// The positions of the column's two versions in the table.
    pub(super) old: usize,
    pub(super) new: usize,
    /// Whether transactions may still read the old version.
    has_readers: bool,
    forward: CompiledGeneratedColumn,
    backward: CompiledGeneratedColumn,
    strict: EvalContext,
    lenient: EvalContext,
}

impl std::fmt::Debug for BackConversion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "back conversion of {}", self.backward.name)
    }
}

impl BackConversion {
    /// Returns `None` unless `old` is the old version of a rewritten column.
    pub fn for_column(table: &TableInfo, old: &ColumnInfo) -> Result<Option<Self>> {
        let Some(ColumnTransition::Replaced(link)) = &old.transition else {
            return Ok(None);
        };
        let missing = || Error::Damaged(format!("the replacement of column {} is missing", old.name));
        let new = table.column_by_id(link.new_column).ok_or_else(missing)?;
        Ok(Some(BackConversion {
            old: old.offset,
            new: new.offset,
            has_readers: old.state.writes(),
            forward: compile_conversion(old, new, &link.forward)?,
            backward: compile_conversion(new, old, &link.backward)?,
            strict: strict_context(1),
            lenient: EvalContext::for_tables(),
        }))
    }

    /// Sets the old version's value in a row whose TIMESTAMP values are in UTC. `stored` is the row before an
    /// update, and `row_number` is the row's number for error messages.
    pub(super) fn fill(&self, row: &mut [Datum], stored: Option<&[Datum]>, row_number: u64) -> Result<()> {
        let value = &row[self.new];
        row[self.old] = match stored.filter(|stored| is_same_value(&stored[self.new], value)) {
            Some(stored) => stored[self.old].clone(),
            None => match self.convert(value) {
                Some(old) => old,
                None if self.has_readers => return Err(self.conversion_error(value, row_number)),
                None => Datum::Null,
            },
        };
        Ok(())
    }

    /// Returns a value of the old type whose conversion is exactly `value`, or else the value that the old
    /// type would have stored, such as 7 for '007'. Returns `None` if the old type rejects the value.
    pub fn convert(&self, value: &Datum) -> Option<Datum> {
        if *value == Datum::Null {
            return Some(Datum::Null);
        }
        let is_exact = |old: &Datum| {
            let new = self.forward.value(from_ref(old), &self.strict);
            new.is_ok_and(|new| is_same_value(&new, value))
        };
        let (from, to) = (&self.forward.field_type, &self.backward.field_type);
        let backward = |context: &EvalContext| self.backward.value(from_ref(value), context).ok();
        let assigned = |value| {
            convert_for_column(value, from, to, "", &self.lenient)
                .ok()
                .filter(is_exact)
        };
        // A number becomes an ENUM or SET by name, whereas the reverse conversion uses the position.
        let name = from.elems.as_ref().and_then(|_| value.to_text(from));
        name.and_then(|name| assigned(Datum::Bytes(name.into())))
            // Clipping reverses rounding and padding: 9.99 was rounded to 10.0, or '5' became 5.00.
            .or_else(|| backward(&self.lenient).filter(is_exact))
            .or_else(|| assigned(value.clone()))
            .or_else(|| backward(&self.strict))
            .filter(|old| *old != Datum::Null)
    }

    fn conversion_error(&self, value: &Datum, row_number: u64) -> Error {
        let mut error = match self.backward.value(from_ref(value), &strict_context(row_number)) {
            Err(Error::Expression(error)) => error,
            _ => ilmenite_error::Error::data_truncated(&self.backward.name, row_number),
        };
        error.message +=
            "; the value must also fit the column's previous type until ALTER TABLE has finished";
        error.into()
    }
}

/// Compiles a shadow column of the type of `to`, for a row that consists only of `from`.
fn compile_conversion(
    from: &ColumnInfo,
    to: &ColumnInfo,
    expression: &str,
) -> Result<CompiledGeneratedColumn> {
    let table = TableInfo {
        columns: vec![ColumnInfo::new(&from.name.original, from.field_type.clone())],
        ..TableInfo::default()
    };
    let shadow = ColumnInfo {
        offset: 1,
        state: SchemaState::WriteOnly,
        generated: GeneratedColumnInfo {
            expression: expression.to_owned(),
            ..GeneratedColumnInfo::default()
        },
        ..ColumnInfo::new(&to.name.original, to.field_type.clone())
    };
    CompiledGeneratedColumn::new(&table, &shadow)
}
