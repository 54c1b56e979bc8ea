//! Gives a time zone to each new generated column, CHECK constraint and index expression that depends on one.
//!
//! The zone is part of the definition, so that every session and job computes the same value for a row.

use ilmenite_alter::schema::altered_table;
use ilmenite_alter::{AlterAction, DdlStatement};
use ilmenite_catalog::TableInfo;
use ilmenite_error::{Error, Result};
use ilmenite_parser::{split_time_zone, with_time_zone};
use ilmenite_table::TableExpr;
use ilmenite_types::is_utc_name;

pub(crate) fn assign_in_new_table(statement: &mut DdlStatement, zone: Option<&str>) {
    if let (DdlStatement::CreateTable(create), Some(zone)) = (&*statement, zone) {
        let table = create.table.clone();
        assign(statement, &table, zone, &[]);
    }
}

/// Assigns the zones in an ALTER TABLE of `before`. A replica must follow its source, so it refuses nothing.
pub(crate) fn assign_in_alter(
    statement: &mut DdlStatement,
    before: &TableInfo,
    zone: Option<&str>,
    is_replicating: bool,
) -> Result<()> {
    let DdlStatement::AlterTable { actions, .. } = statement else {
        return Ok(());
    };
    let repeated = keep_zones(before, actions);
    let Some(zone) = zone else {
        return Ok(());
    };
    // The job reports an invalid clause.
    let after = altered_table(before, actions).unwrap_or_default();
    if !is_replicating && !is_utc_name(zone) {
        check_no_new_dependency(before, &after)?;
    }
    assign(statement, &after, zone, &repeated);
    Ok(())
}

/// Gives `zone` to the statement's expressions that need one in `table`, except to the `repeated` ones of columns.
fn assign(statement: &mut DdlStatement, table: &TableInfo, zone: &str, repeated: &[String]) {
    for (text, column) in statement.row_expressions_mut() {
        if TableExpr::lacks_zone(table, text, column) && !(column.is_some() && repeated.contains(text)) {
            *text = with_time_zone(text, Some(zone));
        }
    }
}

/// Lets a column keep its zone if MODIFY or CHANGE repeats its expression, because its values must not change. Returns
/// the repeated expressions.
fn keep_zones(before: &TableInfo, actions: &mut [AlterAction]) -> Vec<String> {
    let mut repeated = Vec::new();
    for action in actions {
        if let AlterAction::ModifyColumn { name, column, .. } = action
            && let Some(old) = before.column(&name.lower)
            && split_time_zone(&old.generated.expression).0 == column.generated.expression
        {
            column.generated.expression.clone_from(&old.generated.expression);
            repeated.push(old.generated.expression.clone());
        }
    }
    repeated
}

/// Fails if a new column type makes an existing expression depend on the time zone, because it would use UTC.
fn check_no_new_dependency(before: &TableInfo, after: &TableInfo) -> Result<()> {
    for (text, column) in after.row_expressions() {
        let mut old = before.row_expressions().filter(|(old, _)| *old == text);
        if old
            .next()
            .is_some_and(|(_, old_column)| !TableExpr::lacks_zone(before, text, old_column))
            && TableExpr::lacks_zone(after, text, column)
        {
            return Err(Error::unsupported_ddl(format!(
                "change that makes the expression {text} depend on the time zone: drop its column, constraint or \
                 index first, and add it again afterwards"
            )));
        }
    }
    Ok(())
}
