//! Validates column definitions and positions columns within a table.

use ilmenite_catalog::{ColumnInfo, GENERATED_KEY_COLUMN, Name, TableInfo};
use ilmenite_error::Error;
use ilmenite_types::{Datum, FieldFlags, FieldType, TypeCode};

use super::{MAX_COLUMNS, check_name, reorder_columns};
use crate::error::{CommentedObject, DdlError, Result};
use crate::statement::ColumnPosition;

const MAX_COLUMN_COMMENT_CHARS: usize = 1024;

/// Validates a column definition on its own, without reference to its table.
pub(super) fn check_column(column: &ColumnInfo) -> Result<()> {
    let name = &column.name.original;
    check_name(name, |name| DdlError::WrongColumnName { name })?;
    if column.comment.chars().count() > MAX_COLUMN_COMMENT_CHARS {
        let name = name.clone();
        return Err(DdlError::CommentTooLong {
            what: CommentedObject::Field,
            name,
            max: MAX_COLUMN_COMMENT_CHARS,
        });
    }
    let ft = &column.field_type;
    check_default(column)?;
    if ft.flags.has(FieldFlags::AUTO_INCREMENT) {
        if column.default.is_some() {
            return Err(DdlError::InvalidDefault { column: name.clone() });
        }
        if !ft.is_integer() && !matches!(ft.tp, TypeCode::Float | TypeCode::Double) {
            return Err(DdlError::unsupported(format!(
                "AUTO_INCREMENT on column '{name}': the column must have an integer or floating-point type"
            )));
        }
    }
    Ok(())
}

pub(super) fn check_default(column: &ColumnInfo) -> Result<()> {
    let ft = &column.field_type;
    if column.default.is_some() && !column.default_is_expr && (ft.is_blob() || ft.tp == TypeCode::Json) {
        return Err(DdlError::BlobDefault {
            column: column.name.original.clone(),
        });
    }
    Ok(())
}

/// Checks that the table has at most one AUTO_INCREMENT column, and that this column is the first column of
/// some key, or of the clustered key if it is AUTO_RANDOM.
pub(super) fn check_auto_increment(table: &TableInfo) -> Result<()> {
    if table.auto_random.is_set() && table.auto_random_column().is_none() {
        return Err(DdlError::unsupported(
            "AUTO_RANDOM column: it must be a BIGINT, and the first column of a clustered primary key that exists \
             before any ALTER TABLE",
        ));
    }
    let mut auto = table
        .columns
        .iter()
        .filter(|c| c.field_type.flags.has(FieldFlags::AUTO_INCREMENT));
    let Some(column) = auto.next() else { return Ok(()) };
    let keyed = table.handle_column().is_some_and(|c| c.id == column.id)
        || table
            .indexes
            .iter()
            .any(|i| i.columns.first().is_some_and(|p| p.offset == column.offset));
    if auto.next().is_some() || !keyed {
        Err(DdlError::WrongAutoKey)
    } else {
        Ok(())
    }
}

/// Checks that `*` stands for at least one column of the table.
pub(super) fn check_visibility(table: &TableInfo) -> Result<()> {
    match table.listed_columns().next() {
        Some(_) => Ok(()),
        None => Err(Error::no_visible_column().into()),
    }
}

/// Checks that an ALTER TABLE either drops a generated invisible primary key together with its column, or
/// changes no more than the column's visibility and comment.
pub(super) fn check_generated_key(before: &TableInfo, after: &TableInfo) -> Result<()> {
    let Some(key) = before.generated_key().and_then(|key| after.column_by_id(key.id)) else {
        return Ok(());
    };
    if !key.is_like_generated_key() {
        return Err(Error::generated_key_altered(GENERATED_KEY_COLUMN).into());
    }
    if !key.field_type.flags.has(FieldFlags::PRI_KEY) {
        return Err(Error::generated_key_column_remains().into());
    }
    Ok(())
}

pub(super) fn check_column_count(count: usize) -> Result<()> {
    if count == 0 {
        return Err(DdlError::NoColumns);
    }
    if count > MAX_COLUMNS {
        Err(DdlError::TooManyColumns)
    } else {
        Ok(())
    }
}

/// Returns MySQL's implicit default for a type. Existing rows read as this value in a new NOT NULL column
/// that has no default.
pub(super) fn implicit_default(ft: &FieldType) -> Option<String> {
    Datum::implicit_default(ft).to_default(ft)
}

/// Moves a column to `position` among the visible columns, or after the last visible column if `position` is
/// `None`.
pub(super) fn place_column(table: &mut TableInfo, id: i64, position: Option<&ColumnPosition>) -> Result<()> {
    if let Some(ColumnPosition::After(name)) = position {
        find_public(table, name, "table definition")?;
    }
    reorder_columns(table, |table| {
        let Some(at) = table.columns.iter().position(|c| c.id == id) else {
            return;
        };
        let column = table.columns.remove(at);
        let target = match position {
            // A generated invisible primary key remains the first column.
            Some(ColumnPosition::First) => usize::from(table.generated_key().is_some()),
            Some(ColumnPosition::After(name)) => table
                .columns
                .iter()
                .position(|c| c.is_shown() && c.name.lower == name.lower)
                .map_or(table.columns.len(), |p| p + 1),
            None => table.columns.iter().take_while(|c| c.is_shown()).count(),
        };
        table.columns.insert(target, column);
    })
}

pub(super) fn find_public<'t>(table: &'t TableInfo, name: &Name, clause: &str) -> Result<&'t ColumnInfo> {
    table
        .public_columns()
        .find(|c| c.name.lower == name.lower)
        .ok_or_else(|| DdlError::UnknownColumn {
            column: name.original.clone(),
            place: clause.to_owned(),
        })
}

/// Gives a new NOT NULL column without a default the type's implicit default as its value in existing rows.
pub(super) fn set_origin_default_if_required(column: &mut ColumnInfo) {
    if column.origin_default.is_none() && column.field_type.is_not_null() && !column.is_generated() {
        column.origin_default = implicit_default(&column.field_type);
    }
}

/// Returns whether the column holds character data (a string, ENUM or SET with a non-binary collation).
pub(super) fn is_text(column: &ColumnInfo) -> bool {
    let ty = &column.field_type;
    let holds_text = ty.is_string() || matches!(ty.tp, TypeCode::Enum | TypeCode::Set);
    holds_text && !ty.collation.is_binary()
}
