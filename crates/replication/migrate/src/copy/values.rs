//! Selects each column in a form that loses nothing, and decodes that form.

use std::borrow::Cow;

use ilmenite_types::{Charset, Datum, Json};

use super::json;
use crate::json_types::SelectBuilder;
use crate::source_server::Flavor;

/// The form in which a column's values leave the source.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum ValueFormat {
    /// The column's ordinary text, which is exact.
    Plain,
    /// Nothing, because the column is virtual.
    Omitted,
    /// The text of a DOUBLE without a scale. The column's own text is rounded.
    Float,
    Double,
    /// The number. The text does not distinguish the error value from an empty member.
    Enum,
    Set,
    /// The bytes of a BIT column. MySQL 5.7 changes those of a MyISAM table if it puts the column into a derived table.
    Bits,
    /// The bytes in the column's character set. The source's conversion would replace unassigned codes.
    Encoded(&'static Charset),
    /// Two fields: the text, and the list of its types.
    Json,
    /// The text in which TiDB returns a vector. The other servers return its bytes.
    VectorText,
}

/// Returns the character set of a collation, if its strings may change in a conversion to UTF-8.
pub(crate) fn lossy_charset(collation: &str, flavor: Flavor) -> Option<&'static Charset> {
    let charset = Charset::by_name(collation.split('_').next()?)?;
    let is_lossless = ["utf8mb4", "utf8mb3", "latin1", "binary"].contains(&charset.name);
    // The other servers store all strings as UTF-8.
    (!is_lossless && matches!(flavor, Flavor::MySql | Flavor::MariaDb)).then_some(charset)
}

impl ValueFormat {
    /// Returns the format of a stored column with the given `Type` and `Collation` in SHOW FULL COLUMNS.
    pub(super) fn of(column_type: &str, collation: &str, flavor: Flavor) -> ValueFormat {
        match column_type.split(['(', ' ']).next().unwrap_or_default() {
            "float" => ValueFormat::Float,
            "double" => ValueFormat::Double,
            "enum" => ValueFormat::Enum,
            "set" => ValueFormat::Set,
            "bit" if flavor == Flavor::MySql => ValueFormat::Bits,
            "json" => ValueFormat::Json,
            "vector" if flavor == Flavor::TiDb => ValueFormat::VectorText,
            _ => lossy_charset(collation, flavor).map_or(ValueFormat::Plain, ValueFormat::Encoded),
        }
    }

    /// Returns the column's part of the select list.
    pub(super) fn select(self, column: &str, select: &mut SelectBuilder) -> String {
        match self {
            ValueFormat::Plain | ValueFormat::VectorText => select.value(column),
            ValueFormat::Omitted => "NULL".to_owned(),
            ValueFormat::Float | ValueFormat::Double => select.value(&format!("{column} * 1e0")),
            ValueFormat::Enum | ValueFormat::Set => select.value(&format!("CAST({column} AS UNSIGNED)")),
            ValueFormat::Encoded(_) | ValueFormat::Bits => select.value(&format!("CAST({column} AS BINARY)")),
            ValueFormat::Json => format!("{}, {}", select.value(column), select.json_types(column)),
        }
    }

    /// Decodes the column's fields. Returns `None` if this server cannot store the value exactly.
    pub(super) fn decode(self, fields: &mut impl Iterator<Item = Option<Vec<u8>>>) -> Option<Datum> {
        let field = fields.next()?;
        let types = if self == ValueFormat::Json {
            fields.next()?
        } else {
            None
        };
        let Some(bytes) = field else {
            return Some(Datum::Null);
        };
        let text = || str::from_utf8(&bytes).ok();
        Some(match self {
            ValueFormat::Plain | ValueFormat::Omitted | ValueFormat::Bits => Datum::Bytes(bytes.into()),
            ValueFormat::Float => Datum::Float(text()?.parse::<f64>().ok()? as f32),
            ValueFormat::Double => Datum::Double(text()?.parse().ok()?),
            ValueFormat::Enum => Datum::Enum(text()?.parse().ok()?),
            ValueFormat::Set => Datum::Set(text()?.parse().ok()?),
            ValueFormat::Encoded(charset) => match stored_text(charset, &bytes)? {
                Cow::Owned(text) => Datum::Bytes(text.into()),
                Cow::Borrowed(_) => Datum::Bytes(bytes.into()),
            },
            ValueFormat::VectorText => Datum::Bytes(ilmenite_vector::parse(&bytes)?.into()),
            ValueFormat::Json => Datum::Json(match types {
                Some(types) => json::rebuild(&bytes, &types)?,
                None => Json::parse(&bytes).ok()?,
            }),
        })
    }
}

/// Returns a string as this server stores it, if that form preserves its bytes.
pub(crate) fn stored_text<'a>(charset: &Charset, bytes: &'a [u8]) -> Option<Cow<'a, [u8]>> {
    charset
        .exact_text(bytes)
        .filter(|text| charset.narrow(text) == *text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_vectors_of_tidb_are_text() {
        let decoded = |flavor| {
            ValueFormat::of("vector(1)", "", flavor).decode(&mut [Some(b"[12]".to_vec())].into_iter())
        };
        let stored = |bytes: &[u8]| Some(Datum::Bytes(bytes.to_vec().into()));
        assert_eq!(decoded(Flavor::TiDb), stored(&12_f32.to_le_bytes()));
        assert_eq!(decoded(Flavor::MariaDb), stored(b"[12]"));
    }
}
