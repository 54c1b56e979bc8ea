//! Interprets fields in the notations of spreadsheets and other programs, before MySQL's conversion rules apply.
//!
//! Those rules reject some ordinary values, such as `TRUE` or an empty cell in a numeric column. They also accept
//! some values with a meaning that the writer did not intend, such as `04.03.24`. A [`FieldInterpreter`] rewrites
//! the former, and refuses the latter. `numbers` and `dates` recognize the notations.

mod dates;
mod numbers;
#[cfg(test)]
mod tests;

use ilmenite_types::{Charset, Datum, Decimal, FieldType, TypeCode};
use serde::{Deserialize, Serialize};

pub use dates::DateFormat;
pub(crate) use dates::{DateOrder, interpret_date};
pub(crate) use numbers::interpret_number;

const EMPTY: &str =
    "is empty, but the column is NOT NULL; fill it in, or compute the column with a SET clause";
const FRACTION: &str = "is not an integer and would be rounded; if it has a thousands separator, specify \
                        decimal_separator, and to round it, use a SET clause";

/// The notation of the numbers and dates in an import's files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ValueNotation {
    pub(crate) has_decimal_comma: bool,
    /// Whether the user has specified the decimal separator. Only then is `1,234` or `1.234` read as a number
    /// with a thousands separator.
    pub(crate) is_decimal_specified: bool,
    pub(crate) date_format: Option<String>,
    /// The order in dates that end with the year, if the sample has proved it.
    pub(crate) date_order: Option<DateOrder>,
}

/// The notations that the sampled values of one column prove or leave open.
#[derive(Debug, Clone, Default)]
pub(crate) struct NotationEvidence {
    decimal_comma: bool,
    decimal_point: bool,
    day_first: bool,
    month_first: bool,
    has_ambiguous: bool,
    /// Whether a column of unknown type has a value that is neither a number nor a date.
    has_text: bool,
}

impl NotationEvidence {
    pub(crate) fn add(&mut self, text: &[u8], field_type: Option<&FieldType>) {
        if field_type.is_none_or(FieldType::is_time)
            && let Some((first, second)) = dates::day_and_month(text)
        {
            self.day_first |= first > 12 && second <= 12;
            self.month_first |= second > 12 && first <= 12;
            self.has_ambiguous |= first.max(second) <= 12;
        } else if field_type.is_none_or(is_numeric) {
            let reads = |has_comma| numbers::split(text, has_comma).is_some();
            let (with_point, with_comma) = (reads(false), reads(true));
            self.decimal_point |= with_point && !with_comma;
            self.decimal_comma |= with_comma && !with_point;
            self.has_ambiguous |= with_point && with_comma && text.contains(&b',');
            self.has_text |= field_type.is_none() && !with_point && !with_comma && !text.is_empty();
        }
    }

    /// Returns whether the column has an ambiguous value that no other value has explained yet.
    pub(crate) fn is_open(&self) -> bool {
        self.has_ambiguous
            && !(self.decimal_comma || self.decimal_point || self.day_first || self.month_first)
    }
}

impl ValueNotation {
    /// Adopts each notation that some values prove and none contradict, unless an option has settled it.
    pub(crate) fn learn(&mut self, columns: &[NotationEvidence]) {
        let any = |fact: fn(&NotationEvidence) -> bool| {
            columns.iter().any(|column| !column.has_text && fact(column))
        };
        if !self.is_decimal_specified {
            self.has_decimal_comma =
                any(|column| column.decimal_comma) && !any(|column| column.decimal_point);
        }
        self.date_order = match (any(|column| column.day_first), any(|column| column.month_first)) {
            _ if self.date_format.is_some() => None,
            (true, false) => Some(DateOrder::DayFirst),
            (false, true) => Some(DateOrder::MonthFirst),
            _ => None,
        };
    }

    /// Returns the parts of the notation that differ from MySQL's.
    pub(crate) fn describe(&self) -> Vec<String> {
        let order = self.date_order.map(|order| match order {
            DateOrder::DayFirst => "dates have the day before the month".to_owned(),
            DateOrder::MonthFirst => "dates have the month before the day".to_owned(),
        });
        let comma = self
            .has_decimal_comma
            .then(|| "decimal_separator = ','".to_owned());
        let format = self
            .date_format
            .as_ref()
            .map(|format| format!("date_format = '{format}'"));
        [comma, format, order].into_iter().flatten().collect()
    }
}

/// The result of interpreting a field. A reason completes a sentence that starts with the value.
#[derive(Debug, Clone, PartialEq)]
pub enum Interpretation {
    /// MySQL's rules apply to the field as it is.
    Unchanged,
    /// MySQL's rules apply to this value instead.
    Rewritten(Datum),
    /// MySQL's rules could store a value that the writer did not mean.
    Refused(&'static str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ColumnKind {
    /// The field is never rewritten.
    Verbatim,
    /// Only an empty field is rewritten.
    Other,
    Integer,
    /// TINYINT, which includes BOOLEAN.
    Boolean,
    /// BIT(1).
    Flag,
    Number,
    Date,
    Time,
    Year,
    /// BINARY(16) or VARBINARY(16).
    Uuid,
    /// The field has the bytes of this character set, instead of UTF-8.
    Encoded(&'static Charset),
}

/// Interprets the fields of one column.
#[derive(Debug, Clone)]
pub struct FieldInterpreter {
    kind: ColumnKind,
    accepts_null: bool,
    notation: ValueNotation,
    date_format: Option<DateFormat>,
}

fn is_numeric(column: &FieldType) -> bool {
    column.is_integer()
        || matches!(
            column.tp,
            TypeCode::NewDecimal | TypeCode::Float | TypeCode::Double
        )
}

impl FieldInterpreter {
    /// Creates an interpreter for the fields of a CSV or Parquet file.
    pub fn new(column: &FieldType, notation: &ValueNotation) -> FieldInterpreter {
        let kind = match column.tp {
            TypeCode::Tiny => ColumnKind::Boolean,
            TypeCode::Bit if column.flen <= 1 => ColumnKind::Flag,
            TypeCode::Duration => ColumnKind::Time,
            TypeCode::Year => ColumnKind::Year,
            TypeCode::Bit | TypeCode::Json => ColumnKind::Other,
            _ if column.is_integer() => ColumnKind::Integer,
            _ if is_numeric(column) => ColumnKind::Number,
            _ if column.is_time() => ColumnKind::Date,
            _ if column.is_binary_string() && !column.is_blob() && column.flen == 16 => ColumnKind::Uuid,
            _ => ColumnKind::Verbatim,
        };
        let format = notation
            .date_format
            .as_deref()
            .filter(|_| kind == ColumnKind::Date);
        FieldInterpreter {
            kind,
            accepts_null: !column.is_not_null()
                || column.flags.has(ilmenite_types::FieldFlags::AUTO_INCREMENT),
            notation: notation.clone(),
            date_format: format.and_then(DateFormat::parse),
        }
    }

    /// Creates an interpreter for the literals of a dump. After `SET NAMES binary`, which `is_binary` stands
    /// for, a string is in the character set of its column.
    pub fn for_dump(column: &FieldType, is_binary: bool) -> FieldInterpreter {
        let charset = column.charset();
        FieldInterpreter {
            kind: match is_binary && !charset.is_kept() {
                true => ColumnKind::Encoded(charset),
                false => ColumnKind::Verbatim,
            },
            accepts_null: false,
            notation: ValueNotation::default(),
            date_format: None,
        }
    }

    /// Returns whether a field in MySQL's own notation always has its usual meaning, so that the caller may
    /// convert such a field without calling `interpret`.
    pub fn keeps_canonical(&self) -> bool {
        match self.kind {
            ColumnKind::Number => !self.notation.has_decimal_comma,
            ColumnKind::Date => self.date_format.is_none(),
            ColumnKind::Encoded(_) => false,
            _ => true,
        }
    }

    #[inline]
    pub fn interpret(&self, field: &Datum) -> Interpretation {
        let is_integer = || matches!(self.kind, ColumnKind::Integer | ColumnKind::Boolean);
        match field {
            _ if self.kind == ColumnKind::Verbatim => Interpretation::Unchanged,
            Datum::Bytes(text) => self.interpret_text(text),
            Datum::Decimal(number) if is_integer() && number.truncate_to(0) != *number => {
                Interpretation::Refused(FRACTION)
            }
            Datum::Double(number) if is_integer() && number.fract() != 0.0 => {
                Interpretation::Refused(FRACTION)
            }
            _ => Interpretation::Unchanged,
        }
    }

    fn interpret_text(&self, field: &[u8]) -> Interpretation {
        let text = field.trim_ascii();
        let rewritten =
            |value: Option<Datum>| value.map_or(Interpretation::Unchanged, Interpretation::Rewritten);
        let is_blank = match self.kind {
            ColumnKind::Verbatim | ColumnKind::Uuid | ColumnKind::Encoded(_) => false,
            // A space is a valid value of a BIT column.
            ColumnKind::Other => field.is_empty(),
            _ => text.is_empty(),
        };
        match self.kind {
            _ if is_blank && self.accepts_null => Interpretation::Rewritten(Datum::Null),
            // MySQL's rules reject an empty value for the other types.
            ColumnKind::Time if is_blank => Interpretation::Refused(EMPTY),
            ColumnKind::Year if matches!(text, [b'0'..=b'9'] | [b'0'..=b'9', b'0'..=b'9']) => {
                Interpretation::Refused(
                    "lacks its century; write four digits, or convert it with a SET clause",
                )
            }
            ColumnKind::Verbatim | ColumnKind::Other | ColumnKind::Year => Interpretation::Unchanged,
            ColumnKind::Encoded(charset) => {
                rewritten(Some(Datum::Bytes(charset.decode(field).into_owned().into())))
            }
            ColumnKind::Uuid => rewritten(uuid(field)),
            ColumnKind::Flag => rewritten(match text {
                [digit @ (b'0' | b'1')] => Some(Datum::Int((digit - b'0').into())),
                _ => truth(text, true).map(|truth| Datum::Int(truth.into())),
            }),
            ColumnKind::Integer | ColumnKind::Boolean => {
                match truth(text, self.kind == ColumnKind::Boolean) {
                    Some(truth) => Interpretation::Rewritten(Datum::Int(truth.into())),
                    None => self.interpret_integer(text),
                }
            }
            ColumnKind::Number => interpret_number(text, &self.notation),
            ColumnKind::Date => interpret_date(text, self.date_format.as_ref(), self.notation.date_order),
            ColumnKind::Time => dates::interpret_time(text),
        }
    }

    fn interpret_integer(&self, text: &[u8]) -> Interpretation {
        let interpreted = interpret_number(text, &self.notation);
        let number = match &interpreted {
            Interpretation::Unchanged => text,
            Interpretation::Rewritten(Datum::Bytes(number)) => number,
            _ => return interpreted,
        };
        if !number.iter().any(|byte| b".eE".contains(byte)) {
            return interpreted;
        }
        let parsed = Decimal::parse_prefix(number);
        let is_grouped = |has_comma| numbers::split(text, has_comma).is_some_and(|number| number.groups > 1);
        if parsed.complete && parsed.value.truncate_to(0) != parsed.value {
            Interpretation::Refused(FRACTION)
        } else if numbers::is_abbreviated(number) {
            Interpretation::Refused(
                "has probably lost its last digits in a spreadsheet; save the column as text, or convert it with a \
                 SET clause",
            )
        } else if !self.notation.is_decimal_specified && is_grouped(!self.notation.has_decimal_comma) {
            Interpretation::Refused(
                "can have a decimal separator or a thousands separator; specify decimal_separator",
            )
        } else {
            interpreted
        }
    }

    /// Returns the probable reason why MySQL's rules have rejected a field.
    pub fn diagnose(&self, field: &[u8]) -> &'static str {
        const NULLS: [&str; 9] = ["na", "n/a", "#n/a", "nan", "nat", "null", "none", "nil", "-"];
        let text = field.trim_ascii();
        let is_typed = !matches!(
            self.kind,
            ColumnKind::Verbatim | ColumnKind::Uuid | ColumnKind::Encoded(_)
        );
        match self.kind {
            _ if std::str::from_utf8(field).is_err() => {
                "is not valid UTF-8; specify the file's encoding, as in WITH character_set = 'windows-1252'"
            }
            _ if text.is_empty() && self.accepts_null => {
                "is empty; if that means NULL, add WITH fields_defined_null_by = ''"
            }
            _ if text.is_empty() => EMPTY,
            _ if is_typed
                && NULLS
                    .iter()
                    .any(|null| text.eq_ignore_ascii_case(null.as_bytes())) =>
            {
                "is not valid for the column's type; if it means NULL, specify it as fields_defined_null_by"
            }
            ColumnKind::Integer | ColumnKind::Boolean | ColumnKind::Number
                if numbers::split(text, self.notation.has_decimal_comma).is_none() =>
            {
                "is not a plain number; correct it, or convert it with a SET clause"
            }
            ColumnKind::Date => "is not a valid date in a known notation; correct it, or specify date_format",
            _ => "does not fit the column's type",
        }
    }
}

/// Parses `true` or `false`, and with `accepts_short` also their other common spellings.
pub(crate) fn truth(text: &[u8], accepts_short: bool) -> Option<bool> {
    let words = ["false", "true", "f", "t", "no", "yes", "n", "y"];
    let words = &words[..if accepts_short { words.len() } else { 2 }];
    let at = words
        .iter()
        .position(|word| text.eq_ignore_ascii_case(word.as_bytes()))?;
    Some(at % 2 == 1)
}

/// Parses the text form of a UUID, with or without hyphens, as `UUID_TO_BIN` does.
fn uuid(text: &[u8]) -> Option<Datum> {
    let has_hyphens = text.len() == 36 && [8, 13, 18, 23].iter().all(|at| text[*at] == b'-');
    if !has_hyphens && text.len() != 32 {
        return None;
    }
    let digits: Vec<u8> = text.iter().copied().filter(|byte| *byte != b'-').collect();
    let bytes = hex::decode(digits).ok().filter(|bytes| bytes.len() == 16)?;
    Some(Datum::Bytes(bytes.into()))
}

/// Returns whether `text` looks like a number, date or time in any notation, and therefore not like a name.
pub(crate) fn looks_like_value(text: &[u8]) -> bool {
    text.iter().any(u8::is_ascii_digit)
        && text
            .iter()
            .all(|byte| byte.is_ascii_digit() || b"+-.,:/ eETZ".contains(byte))
        && !text[0].is_ascii_alphabetic()
}
