//! Reproduces, in INSERT ... SELECT, the way in which the source's ALTER TABLE converts a column's values, and
//! finds the values whose conversion cannot be reproduced.
//!
//! The two statements convert differently between some families of types. For example, ALTER TABLE turns the
//! number 1 into the ENUM member '1', and INSERT into the first member. The rules below come from comparing the
//! results for all pairs of types with those of MySQL 8.4 and MariaDB 10.11.

use ilmenite_alter::{AlterAction, TableName};
use ilmenite_catalog::TableInfo;
use ilmenite_error::{Error, Result};
use ilmenite_types::{FieldFlags, FieldType, TypeCode, identifier};

use super::settings::SourceSettings;
use super::{Follower, cannot_follow};
use crate::Flavor;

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
    let is_strict = settings.is_strict();
    match (family(old), family(new), settings.is_mariadb()) {
        // MariaDB pads or cuts each vector to its column's dimension.
        (_, _, true) if new.is_vector() && old.vector_dimension() != new.vector_dimension() => None,
        (old, new, _) if old == new => plain,
        (Integer | Year | Member, Bit, _) => plain,
        (_, Bit, _) | (Bit, Date | Time, _) | (Json, Member | Date | Time, _) | (Time, Year, _) => None,
        (Float, Integer, _) if new.tp == TypeCode::LongLong => Some(format!("CAST({column} AS SIGNED)")),
        (Float | Year, Text | Bytes, _) => text,
        (Integer | Decimal, Text | Bytes, _) if old.flags.has(FieldFlags::ZEROFILL) => text,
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

/// Returns whether MariaDB's result can only come from a copy, because online changes convert as MySQL does.
pub(super) fn differs_in_mariadb(old: &FieldType, new: &FieldType, settings: &SourceSettings) -> bool {
    (family(old), family(new)) == (Family::Integer, Family::Member)
        || converted("", old, new, settings).is_none()
}

pub(super) fn unreproducible(column: &str, table: &TableName) -> Error {
    cannot_follow(format!(
        "The source's conversion of column {column} cannot be reproduced. Copy table {table} again"
    ))
}

impl Follower<'_> {
    /// Fails if neither an online change nor a copy is known to give every row the source's value.
    pub(super) async fn check_conversions(
        &self,
        name: &TableName,
        table: &TableInfo,
        actions: &[AlterAction],
    ) -> Result<()> {
        for action in actions {
            if self.settings.flavor != Flavor::Ilmenite
                && let AlterAction::ModifyColumn {
                    name: old,
                    column: new,
                    ..
                } = action
                && let Some(old) = table
                    .column(&old.lower)
                    .filter(|old| !old.is_generated() && !new.is_generated())
            {
                let column = identifier(&old.name.original);
                if let Some(condition) = self.unknown_rows(&column, &old.field_type, &new.field_type)
                    && self.has_row(name, &condition).await?
                {
                    return Err(unreproducible(&column, name));
                }
            }
        }
        Ok(())
    }

    /// Returns the condition for the rows that the source may convert differently from this server.
    fn unknown_rows(&self, column: &str, old: &FieldType, new: &FieldType) -> Option<String> {
        use Family::*;
        let is_strict = self.settings.is_strict();
        let all = format!("{column} IS NOT NULL");
        let huge = format!("ABS({column}) >= 9.2e18");
        let matches = |pattern: &str| format!("CONVERT({column} USING latin1) REGEXP '{pattern}'");
        Some(match (family(old), family(new), self.settings.is_mariadb()) {
            // The source rounds the values only if it copies the table, which the log need not say.
            (Float, Float, _) if old.tp == new.tp && !self.text.requests_copy() => {
                rounded_rows(column, old, new)?
            }
            (Bytes, Date | Time, _) if old.tp == TypeCode::String => all,
            (Integer, Json, false) if !old.is_unsigned() => format!("{column} > {}", u32::MAX),
            (Integer | Decimal | Float, Json, false) | (Text, Bit, false) => all,
            (Integer | Decimal | Float, Member, false) if old.flags.has(FieldFlags::ZEROFILL) => all,
            (Float, Integer, false) => huge,
            (Float, Bit | Year | Date, false) => format!("{column} <> ROUND({column}) OR {huge}"),
            // MySQL cuts the text at a character of four bytes.
            (Bytes, Text, false) if !is_strict && new.charset().name == "utf8mb3" => {
                format!("LENGTH(CONVERT(CONVERT({column} USING utf8mb4) USING utf8mb3)) <> LENGTH({column})")
            }
            (Date, Bit, false) if old.tp == TypeCode::Date => all,
            (Time, Date, false) if new.tp == TypeCode::Date => format!("MICROSECOND({column}) <> 0"),
            (Json, Integer | Year, false) => format!("JSON_TYPE({column}) <> 'INTEGER'"),
            (Json, Decimal | Float, false) => {
                format!("JSON_TYPE({column}) NOT IN ('INTEGER', 'DOUBLE', 'DECIMAL')")
            }
            (Bit, Float, true) => format!("{column} + 0 > {}", i64::MAX),
            (Text | Bytes, Member, true) if new.tp == TypeCode::Set && !is_strict => matches("^ *[-+]?[0-9]"),
            (Text | Bytes, Time, true) if new.decimal > 0 && !is_strict => all,
            (Text | Bytes, Date | Time, true) => matches("[.][0-9]{7}"),
            _ => return None,
        })
    }
}

/// Returns the condition for the rows that do not fit the new precision and scale of a FLOAT or DOUBLE column.
fn rounded_rows(column: &str, old: &FieldType, new: &FieldType) -> Option<String> {
    let (scale, digits) = (new.decimal, new.flen - new.decimal);
    let is_wider = old.decimal == scale && old.flen <= new.flen;
    let ty = if new.tp == TypeCode::Float {
        "FLOAT"
    } else {
        "DOUBLE"
    };
    (scale >= 0 && !is_wider)
        .then(|| format!("{column} <> CAST(ROUND({column}, {scale}) AS {ty}) OR ABS({column}) >= 1e{digits}"))
}
