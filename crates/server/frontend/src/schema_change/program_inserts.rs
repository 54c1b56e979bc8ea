//! Finds the INSERT statements of a stored program that a new or dropped column would fail.

use ilmenite_catalog::{ColumnInfo, SchemaView, TriggerTiming};
use ilmenite_error::Error;
use ilmenite_expr::SqlMode;
use ilmenite_parser::Statement;
use ilmenite_parser::sql::{self, Insert, InsertSource};
use ilmenite_planner::same_name;
use ilmenite_program::{Op, compile_definition};
use ilmenite_session::stored_lex_mode;
use ilmenite_types::{FieldFlags, TypeCode};

/// Returns the error of the first INSERT that works in the first schema, and fails in the second.
pub(super) fn broken_insert(
    definition: &str,
    mode: SqlMode,
    database: &str,
    [before, after]: [&SchemaView; 2],
) -> Option<Error> {
    let program = compile_definition(definition, stored_lex_mode(mode)).ok()?;
    program.instructions.iter().find_map(|instruction| {
        let Op::Statement(parsed) = &instruction.op else {
            return None;
        };
        let Statement::Query(query) = &parsed.statement else {
            return None;
        };
        let sql::Statement::Insert(insert) = &**query else {
            return None;
        };
        let error = |schema| insert_error(insert, mode, database, schema);
        error(after).filter(|_| error(before).is_none())
    })
}

fn insert_error(insert: &Insert, mode: SqlMode, database: &str, schema: &SchemaView) -> Option<Error> {
    let name = &insert.table.name;
    let table = schema.table(name.database.as_deref().unwrap_or(database), &name.name)?;
    let mut columns = table.public_columns().filter(|_| table.has_rows());
    if insert.columns.is_empty() {
        let InsertSource::Rows { rows, .. } = &insert.source else {
            return None;
        };
        let values = rows.first()?.len();
        let differs =
            values > 0 && table.has_rows() && values != columns.filter(|column| !column.invisible).count();
        return differs.then(|| Error::column_count_mismatch(1));
    }
    // A BEFORE trigger can supply a value, and an ENUM defaults to its first member.
    let may_omit = insert.ignore
        || !mode.is_strict()
        || table.triggers.iter().any(|it| it.timing == TriggerTiming::Before);
    let is_missing = |column: &&ColumnInfo| {
        column.field_type.flags.has(FieldFlags::NO_DEFAULT_VALUE)
            && column.field_type.tp != TypeCode::Enum
            && !insert
                .columns
                .iter()
                .any(|listed| same_name(&listed.name, &column.name.lower))
    };
    let missing = columns.find(is_missing).filter(|_| !may_omit)?;
    Some(Error::no_default_for_field(&missing.name))
}
