//! Derives column definitions from a query's result columns, for CREATE TABLE … SELECT and for views.

use ilmenite_catalog::{ColumnInfo, SchemaState};
use ilmenite_error::{Error, Result};
use ilmenite_plan::{PlannedStatement, PlannedStatementKind, ResultColumn};
use ilmenite_planner::same_name;
use ilmenite_types::{Datum, FieldFlags, FieldType, TypeCode};

use super::tables::StatementTables;

/// The maximum VARCHAR length in characters. Longer string results become TEXT columns.
const MAX_VARCHAR: i32 = 512;
/// Computed integers with fewer digits than this become INT columns.
const INT_DIGITS: i32 = 10;

/// Returns the column definitions for a query's result. A direct reference to a table column inherits that
/// column's attributes, except AUTO_INCREMENT. Other columns are derived from their type alone.
pub fn column_definitions(planned: &PlannedStatement, tables: &StatementTables) -> Result<Vec<ColumnInfo>> {
    let PlannedStatementKind::Query { plan, .. } = &planned.kind else {
        return Err(Error::bug(
            "cannot derive column definitions from a statement that is not a query",
        ));
    };
    let columns = plan.columns.iter().enumerate();
    let made = columns.map(|(offset, column)| {
        let source = source_of(column, tables);
        let mut ty = stored(&column.field_type, source.is_none());
        let (mut default, mut default_is_expr, mut comment) = (None, false, String::new());
        ty.flags.set(FieldFlags::NOT_NULL, column.never_null);
        match source {
            Some(source) => {
                ty.flags.set(
                    FieldFlags::ON_UPDATE_NOW,
                    source.field_type.flags.has(FieldFlags::ON_UPDATE_NOW),
                );
                default.clone_from(&source.default);
                default_is_expr = source.default_is_expr;
                comment.clone_from(&source.comment);
                if source.field_type.flags.has(FieldFlags::AUTO_INCREMENT) {
                    default = Some("0".to_owned());
                }
            }
            None if column.never_null => default = implicit_default(&ty),
            None => {}
        }
        ty.flags.set(
            FieldFlags::NO_DEFAULT_VALUE,
            ty.is_not_null() && default.is_none(),
        );
        ColumnInfo {
            id: offset as i64 + 1,
            offset,
            state: SchemaState::Public,
            default,
            default_is_expr,
            comment,
            ..ColumnInfo::new(&column.name, ty)
        }
    });
    Ok(made.collect())
}

/// Returns the table column that the result column directly refers to, if any.
fn source_of<'t>(column: &ResultColumn, tables: &'t StatementTables) -> Option<&'t ColumnInfo> {
    let of_table = !column.original_table.is_empty();
    let mut tables = tables.used().filter(|_| of_table);
    let table = tables.find(|named| {
        same_name(&named.found.database, &column.schema)
            && same_name(&named.found.info.name.original, &column.original_table)
    })?;
    table.found.info.column(&column.original_name)
}

/// Returns the column type that stores a result of type `ty`. `computed` means that the result is an
/// expression, whose display width bounds its number of digits.
fn stored(ty: &FieldType, computed: bool) -> FieldType {
    let mut ty = ty.clone();
    for of_table in [
        FieldFlags::PRI_KEY,
        FieldFlags::UNIQUE_KEY,
        FieldFlags::MULTIPLE_KEY,
        FieldFlags::AUTO_INCREMENT,
        FieldFlags::ON_UPDATE_NOW,
    ] {
        ty.flags.set(of_table, false);
    }
    match ty.tp {
        TypeCode::Null => {
            ty = FieldType::new(TypeCode::String);
            ty.flen = 0;
            ty.collation = ilmenite_types::Collation::BINARY;
        }
        TypeCode::LongLong if computed && ty.flen > 0 && ty.flen < INT_DIGITS => {
            ty.tp = TypeCode::Long;
            ty.flen = if ty.is_unsigned() { 10 } else { 11 };
        }
        TypeCode::VarString | TypeCode::Varchar if ty.flen < 0 || ty.flen > MAX_VARCHAR => {
            let bytes = i64::from(ty.flen.max(0)) * i64::from(ty.charset().max_len);
            (ty.tp, ty.flen) = match bytes {
                1..=65_535 => (TypeCode::Blob, 65_535),
                65_536..=16_777_215 => (TypeCode::MediumBlob, 16_777_215),
                _ => (TypeCode::LongBlob, i32::MAX),
            };
            ty.flags.set(FieldFlags::BLOB, true);
        }
        TypeCode::VarString => ty.tp = TypeCode::Varchar,
        // A scale above 30 means that the number of decimals is not fixed.
        TypeCode::Double | TypeCode::Float if ty.decimal > 30 => (ty.flen, ty.decimal) = (22, -1),
        _ => {}
    }
    ty
}

fn implicit_default(ty: &FieldType) -> Option<String> {
    match ty.tp {
        TypeCode::Varchar | TypeCode::String => Some(String::new()),
        TypeCode::NewDecimal => {
            let zero = Datum::implicit_default(ty);
            zero.to_text(ty)
                .map(|text| String::from_utf8_lossy(&text).into_owned())
        }
        _ if ty.is_integer() || matches!(ty.tp, TypeCode::Double | TypeCode::Float) => Some("0".to_owned()),
        _ => None,
    }
}
