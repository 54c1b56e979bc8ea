//! Validates values against the new types of columns whose type is being changed in place.
//!
//! While ALTER TABLE validates the existing rows, every write in every session must fit both the old and the
//! new type. Existing rows and new writes go through the same check. Once all rows have passed, only the
//! table's metadata needs to change.

use bytes::Bytes;
use ilmenite_catalog::{ColumnInfo, SchemaState, TableInfo};
use ilmenite_codec::{Handle, HandleRef, RowDecoder};
use ilmenite_error::{Error as Refusal, code};
use ilmenite_expr::{EvalContext, StatementFacts, convert_for_column};
use ilmenite_types::{Datum, FieldType, TypeCode};

use crate::encoding::{handle_layout, row_column};
use crate::error::{Error, Result};

/// A validator for the pending column type changes of one table version.
pub struct TypeChangeValidator {
    columns: Vec<PendingTypeChange>,
    /// The decoder that reads the changing columns from stored rows.
    decoder: RowDecoder,
    eval: EvalContext,
    /// Whether the change only adds NOT NULL, so that values need no other validation.
    only_adds_not_null: bool,
}

struct PendingTypeChange {
    offset: usize,
    name: String,
    old: FieldType,
    new: FieldType,
    /// Whether the new type cannot hold all values of the old type, so that non-NULL values must be validated
    /// too.
    narrower: bool,
}

/// An existing value that does not fit its column's new type.
#[derive(Debug)]
pub struct TypeChangeViolation {
    pub error: Refusal,
    pub column: String,
    /// The value, formatted as text.
    pub value: String,
}

impl TypeChangeValidator {
    /// Returns the validator, or `None` if no column's type is changing.
    pub fn for_table(table: &TableInfo) -> Result<Option<Self>> {
        let changing: Vec<&ColumnInfo> = table
            .columns
            .iter()
            .filter(|c| c.changing_type.is_some())
            .collect();
        if changing.is_empty() {
            return Ok(None);
        }
        let stored = changing
            .iter()
            .map(|c| row_column(c))
            .collect::<Result<Vec<_>>>()?;
        let columns: Vec<PendingTypeChange> = changing
            .into_iter()
            .filter_map(PendingTypeChange::for_column)
            .collect();
        let has_shadow_columns = table
            .columns
            .iter()
            .any(|c| c.generated.stored && c.state != SchemaState::Public);
        Ok(Some(TypeChangeValidator {
            only_adds_not_null: !has_shadow_columns && columns.iter().all(|column| !column.narrower),
            columns,
            decoder: RowDecoder::new(&stored, &handle_layout(table)?)?,
            eval: strict_context(1),
        }))
    }

    /// Validates a row that is about to be written. An invalid value that the row already had is accepted,
    /// because the ALTER TABLE's own scan reports it.
    pub(crate) fn check_written(&self, datums: &[Datum], old: Option<(&Handle, &Bytes)>) -> Result<()> {
        for (at, column) in self.columns.iter().enumerate() {
            let value = datums.get(column.offset).unwrap_or(&Datum::Null);
            let Err(error) = column.check(value, &self.eval) else {
                continue;
            };
            if let Some((handle, stored)) = old {
                let mut before = Vec::new();
                self.decoder.decode(stored, handle.as_ref(), None, &mut before)?;
                if before.get(at) == Some(value) {
                    continue;
                }
            }
            return Err(error.into());
        }
        Ok(())
    }

    /// Validates an existing row. `row_number` is the row's number for error messages, and `values` is a
    /// scratch buffer.
    pub fn check_stored(
        &self,
        row: &Bytes,
        handle: HandleRef<'_>,
        row_number: u64,
        values: &mut Vec<Datum>,
    ) -> Result<Option<TypeChangeViolation>> {
        values.clear();
        self.decoder.decode(row, handle, None, values)?;
        for (column, value) in self.columns.iter().zip(values.iter()) {
            if column.check(value, &self.eval).is_ok() {
                continue;
            }
            // Repeat the check with a separate context, so that the error message has the correct row number.
            let Err(error) = column.check(value, &strict_context(row_number)) else {
                return Err(Error::Bug(format!(
                    "validating a value of column {} against its new type gave inconsistent results",
                    column.name
                )));
            };
            let mut text = Vec::new();
            if !value.write_text(&column.old, &mut text) {
                text.extend_from_slice(b"NULL");
            }
            return Ok(Some(TypeChangeViolation {
                error: match error.code {
                    // If the change only adds NOT NULL, report "Invalid use of NULL value".
                    code::column_cannot_be_null if self.only_adds_not_null => Refusal::invalid_use_of_null(),
                    _ => to_alter_error(error, &column.old, &column.new, &column.name, row_number),
                },
                column: column.name.clone(),
                value: String::from_utf8_lossy(&text).into_owned(),
            }));
        }
        Ok(None)
    }
}

/// Returns whether a stored value exceeds its column's type, because it was written under a newer definition. A
/// transaction on the old definition must not clip such a value.
pub fn exceeds_column_type(stored: &Datum, column: &ColumnInfo) -> bool {
    let ty = &column.field_type;
    convert_for_column(stored.clone(), ty, ty, &column.name.original, &strict_context(1))
        .is_err_and(|error| [code::out_of_range, code::data_too_long].contains(&error.code))
}

/// Converts a value of the type `from` as a strict change of the column's type does, in UTC. Returns `None` if the
/// value does not fit.
pub fn convert_to_column(value: &Datum, from: &FieldType, column: &ColumnInfo) -> Option<Datum> {
    convert_for_column(value.clone(), from, &column.field_type, "", &strict_context(1)).ok()
}

/// Converts a value like `convert_to_column`, but clips one that does not fit, as MySQL does without strict mode.
pub fn clip_to_column(value: &Datum, from: &FieldType, column: &ColumnInfo) -> Datum {
    let clipped = convert_for_column(
        value.clone(),
        from,
        &column.field_type,
        "",
        &EvalContext::for_tables(),
    );
    clipped.unwrap_or_else(|_| Datum::implicit_default(&column.field_type))
}

/// Returns an evaluation context in which a value that does not fit is an error, regardless of the session's
/// SQL mode.
pub(crate) fn strict_context(row: u64) -> EvalContext {
    EvalContext::new(StatementFacts {
        writes: true,
        row_number: row.into(),
        ..Default::default()
    })
}

impl PendingTypeChange {
    fn for_column(column: &ColumnInfo) -> Option<Self> {
        let (old, new) = (&column.field_type, column.changing_type.as_ref()?);
        Some(PendingTypeChange {
            offset: column.offset,
            name: column.name.original.clone(),
            old: old.clone(),
            new: new.clone(),
            narrower: !new.holds_all_of(old),
        })
    }

    fn check(&self, value: &Datum, eval: &EvalContext) -> Result<(), Refusal> {
        if *value == Datum::Null {
            return match self.new.is_not_null() {
                true => Err(Refusal::column_cannot_be_null(&self.name)),
                false => Ok(()),
            };
        }
        if !self.narrower {
            return Ok(());
        }
        let converted = convert_for_column(value.clone(), &self.old, &self.new, &self.name, eval)?;
        // Truncating trailing spaces is an error in a type change, although an ordinary assignment allows it.
        // A removed member must not stay in the row, even if its text converts to another member.
        if matches!(value, Datum::Bytes(_) | Datum::Enum(_) | Datum::Set(_)) && converted != *value {
            return Err(Refusal::data_truncated(&self.name, eval.row_number()));
        }
        Ok(())
    }
}

/// Translates a conversion error to the one that MySQL reports for ALTER TABLE, which differs from the error
/// for DML.
pub(crate) fn to_alter_error(
    error: Refusal,
    old: &FieldType,
    new: &FieldType,
    column: &str,
    row: u64,
) -> Refusal {
    let same_text = is_varchar(old) && is_varchar(new) && old.charset().name == new.charset().name;
    match error.code {
        code::column_cannot_be_null => Refusal::data_truncated(column, row),
        code::data_too_long if same_text => Refusal::data_truncated(column, row),
        _ => error,
    }
}

fn is_varchar(ty: &FieldType) -> bool {
    matches!(ty.tp, TypeCode::Varchar | TypeCode::VarString)
}
