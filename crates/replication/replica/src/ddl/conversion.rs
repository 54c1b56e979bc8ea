//! Reproduces, in INSERT ... SELECT, the way in which the source's ALTER TABLE converts a column's values.
//!
//! The two statements convert differently between some families of types. For example, ALTER TABLE turns the
//! number 1 into the ENUM member '1', and INSERT into the first member. The rules below come from comparing the
//! results for all pairs of types with those of MySQL 8.4 and MariaDB 10.11.

use ilmenite_types::{FieldType, TypeCode};

use super::settings::SourceSettings;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Family {
    Integer,
    Decimal,
    Float,
    Bit,
    Year,
    Text,
    Bytes,
    /// ENUM and SET.
    Member,
    /// DATE, DATETIME and TIMESTAMP.
    Date,
    Time,
    Json,
}

fn family(ty: &FieldType) -> Family {
    match ty.tp {
        TypeCode::NewDecimal => Family::Decimal,
        TypeCode::Float | TypeCode::Double => Family::Float,
        TypeCode::Bit => Family::Bit,
        TypeCode::Year => Family::Year,
        TypeCode::Enum | TypeCode::Set => Family::Member,
        TypeCode::Date | TypeCode::DateTime | TypeCode::Timestamp => Family::Date,
        TypeCode::Duration => Family::Time,
        TypeCode::Json => Family::Json,
        _ if ty.is_integer() => Family::Integer,
        _ if ty.is_binary_string() => Family::Bytes,
        _ => Family::Text,
    }
}

/// Returns the expression to insert for `column` when its type changes from `old` to `new`, or `None` if no
/// expression is known to give the source's values.
pub(super) fn converted(
    column: &str,
    old: &FieldType,
    new: &FieldType,
    settings: &SourceSettings,
) -> Option<String> {
    use Family::*;
    let (plain, text) = (Some(column.to_owned()), Some(format!("CONCAT({column})")));
    let is_strict = settings.has_mode("STRICT_TRANS_TABLES") || settings.has_mode("STRICT_ALL_TABLES");
    match (family(old), family(new), settings.is_mariadb()) {
        // MariaDB pads or cuts each vector to its column's dimension.
        (_, _, true) if new.is_vector() && old.vector_dimension() != new.vector_dimension() => None,
        (old, new, _) if old == new => plain,
        (Integer | Year | Member, Bit, _) => plain,
        (_, Bit, _) | (Bit, Date | Time, _) | (Json, Member | Date | Time, _) | (Time, Year, _) => None,
        (Float, Integer, _) if new.tp == TypeCode::LongLong => Some(format!("CAST({column} AS SIGNED)")),
        (Float | Year, Text | Bytes, _) => text,
        (Decimal, Date, _) if old.decimal > 0 => None,
        (Decimal | Float, Member | Date | Time, true) | (Integer, Time, true) => None,
        (Bit | Bytes, Text, true) | (Text | Bytes, Integer, true) if !is_strict => None,
        (Date | Time, Integer | Time, true) if old.decimal > new.decimal.max(0) => None,
        (_, _, true) => plain,
        (Integer | Decimal | Float | Year, Member | Date | Time, false) => text,
        (Date, Year, false) => Some(format!("{column} + 0")),
        (Float, Year, false) => Some(format!("ROUND({column})")),
        (_, _, false) => plain,
    }
}
