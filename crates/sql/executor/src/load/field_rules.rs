//! Applies the rules for a field that go beyond the conversion to its column's type, and adds the location and
//! the probable cause to the errors of an import.

use ilmenite_catalog::ColumnInfo;
use ilmenite_error::{Error, Result};
use ilmenite_expr::EvalContext;
use ilmenite_formats::{FieldInterpreter, Interpretation, RecordReader, ValueNotation, excerpt};
use ilmenite_types::{Charset, Datum, FieldType, TypeCode};

/// The kind of input, which determines how its fields are read.
pub enum FieldRules {
    /// Only the conversion to the column's type applies.
    Plain,
    /// The input of LOAD DATA, which fails on bytes that cannot start a character.
    LoadData,
    /// A CSV file of IMPORT INTO. `may_start_with_header` is whether its first record could be a header.
    Csv {
        notation: ValueNotation,
        may_start_with_header: bool,
    },
    Parquet(ValueNotation),
    /// An SQL dump. `is_binary` is whether it has `SET NAMES binary`.
    Dump {
        is_binary: bool,
    },
}

/// The records of a load, and the rules for their fields.
pub struct LoadInput {
    pub reader: RecordReader,
    pub rules: FieldRules,
    /// The description of the input in messages, such as `file 'a.csv'`.
    pub place: String,
}

impl LoadInput {
    pub(super) fn column_rules(&self, column: &FieldType) -> Option<FieldInterpreter> {
        match &self.rules {
            FieldRules::Plain | FieldRules::LoadData => None,
            FieldRules::Csv { notation, .. } | FieldRules::Parquet(notation) => {
                Some(FieldInterpreter::new(column, notation))
            }
            FieldRules::Dump { is_binary } => Some(FieldInterpreter::for_dump(column, *is_binary)),
        }
    }

    pub(super) fn is_csv(&self) -> bool {
        matches!(self.rules, FieldRules::Csv { .. })
    }

    /// Appends the location of the current record and `detail` to the error's message.
    fn locate(&self, mut error: Error, detail: &str, eval: &EvalContext) -> Error {
        error.message += &format!(", in {}", self.place);
        if self.is_csv() {
            error.message += &format!(", line {}", self.reader.line());
        }
        error.message += &format!(": {detail}");
        if matches!(
            self.rules,
            FieldRules::Csv {
                may_start_with_header: true,
                ..
            }
        ) && eval.row_number() == 1
        {
            error.message += ". If the line is a header or a title, add WITH header or skip_rows";
        }
        error
    }

    /// Converts an error of the record reader.
    pub(super) fn unreadable(&self, error: ilmenite_formats::Error) -> Error {
        match self.is_csv() {
            true => {
                Error::import_cannot_read(format!("{}, line {}: {error}", self.place, self.reader.line()))
            }
            // With MySQL's rules, the reader fails only for a record that is too long.
            false => Error::row_too_big(ilmenite_formats::MAX_RECORD_BYTES),
        }
    }

    /// Explains the error of a record that does not have the `expected` number of fields.
    pub(super) fn wrong_field_count(&self, error: Error, expected: usize, eval: &EvalContext) -> Error {
        if !self.is_csv() {
            return error;
        }
        let detail = format!(
            "'{}' does not have {expected} fields; check the separator (fields_terminated_by), and that values \
             which contain it are quoted",
            self.reader.excerpt()
        );
        self.locate(error, &detail, eval)
    }

    /// Interprets a field of an import and passes the result to `convert`.
    #[inline]
    pub(super) fn convert(
        &self,
        interpreter: &FieldInterpreter,
        (column, field): (&ColumnInfo, &Datum),
        eval: &EvalContext,
        convert: impl FnOnce(Datum) -> Result<Datum>,
    ) -> Result<Datum> {
        let about = |error: Error, reason: &str| {
            let text = field.to_text(&FieldType::new(TypeCode::VarString));
            let text = text.map_or("NULL".into(), |text| format!("'{}'", excerpt(&text)));
            self.locate(error, &format!("the value {text} {reason}"), eval)
        };
        let value = match interpreter.interpret(field) {
            Interpretation::Unchanged => field.clone(),
            Interpretation::Rewritten(value) => value,
            Interpretation::Refused(reason) => {
                eval.lossy(about(incorrect_value(column, field, eval), reason))?;
                field.clone()
            }
        };
        convert(value).map_err(|error| match field {
            Datum::Bytes(text) if self.is_csv() => about(error, interpreter.diagnose(text)),
            _ => about(error, "does not fit the column's type"),
        })
    }

    /// Fails with error 1300 if the input is that of LOAD DATA and a field for a character column has a byte
    /// that cannot start a UTF-8 character. Other invalid UTF-8 is left to the conversion, as in MySQL.
    pub(super) fn check_characters(
        &self,
        charset: &Charset,
        column: &FieldType,
        field: &Datum,
    ) -> Result<()> {
        let (FieldRules::LoadData, Datum::Bytes(text)) = (&self.rules, field) else {
            return Ok(());
        };
        if column.collation.is_binary() || !charset.name.starts_with("utf8") || text.is_ascii() {
            return Ok(());
        }
        let mut before = 0;
        for chunk in text.utf8_chunks() {
            before += chunk.valid().len();
            if !matches!(chunk.invalid(), [] | [0xc2..=0xf4]) {
                let shown = String::from_utf8_lossy(&text[..before]).replace('\u{fffd}', "?");
                return Err(Error::invalid_character_string(
                    charset.name,
                    excerpt(shown.as_bytes()),
                ));
            }
            before += chunk.invalid().len();
        }
        Ok(())
    }
}

/// Returns MySQL's error for a value that is not valid for the column's type.
fn incorrect_value(column: &ColumnInfo, field: &Datum, eval: &EvalContext) -> Error {
    let text = field.to_text(&FieldType::new(TypeCode::VarString));
    let text = text.map(|text| excerpt(&text)).unwrap_or_default();
    let (name, row, ty) = (&column.name, eval.row_number(), &column.field_type);
    match ty.tp {
        TypeCode::Date => Error::incorrect_time_for_column("date", text, name, row),
        TypeCode::Duration => Error::incorrect_time_for_column("time", text, name, row),
        _ if ty.is_time() => Error::incorrect_time_for_column("datetime", text, name, row),
        _ if ty.is_integer() => Error::incorrect_value_for_column("integer", text, name, row),
        _ => Error::incorrect_value_for_column("decimal", text, name, row),
    }
}
