//! Recognizes the UPDATE and DELETE statements whose effect on the rows a validation can compute.

use ilmenite_catalog::TableRef;
use ilmenite_error::Result;
use ilmenite_parser::{expression_text, sql};
use ilmenite_plan::{PlannedStatement, PlannedStatementKind, Privilege};
use ilmenite_session::SessionContext;
use ilmenite_table::SimpleDml;
use ilmenite_table::moving_column;

/// Returns the statement's table and description, unless its result depends on more than each row alone.
pub(super) fn simple_dml(
    ctx: &SessionContext,
    statement: &sql::Statement,
    planned: &PlannedStatement,
) -> Result<Option<(TableRef, SimpleDml)>> {
    let (tables, filter, limit, target, assignments) = match (statement, &planned.kind) {
        (sql::Statement::Update(update), PlannedStatementKind::Update(plan)) => {
            let columns = plan.assignments.iter().map(|set| set.column);
            let values = update.assignments.iter().map(|set| expression_text(&set.value));
            let assignments = Vec::from_iter(columns.zip(values));
            (
                &update.tables,
                &update.filter,
                &update.limit,
                &plan.targets[0].table,
                assignments,
            )
        }
        (sql::Statement::Delete(delete), PlannedStatementKind::Delete(plan)) => (
            &delete.tables,
            &delete.filter,
            &delete.limit,
            &plan.targets[0].table,
            Vec::new(),
        ),
        _ => return Ok(None),
    };
    let (table, assigned) = (
        &target.info,
        Vec::from_iter(assignments.iter().map(|(at, _)| *at)),
    );
    let [sql::TableRef::Named(named)] = &tables[..] else {
        return Ok(None);
    };
    let schema = ctx.schema();
    let found = schema.table(ctx.database_of(&named.name)?, &named.name.name);
    let is_simple = found.is_some_and(|found| found.id == table.id)
        && named.partitions.is_empty()
        && limit.is_none()
        && !planned.ignores()
        && table.triggers.is_empty()
        && assigned.iter().all(|at| !table.columns[*at].is_generated())
        && moving_column(table, &assigned)?.is_none()
        && ctx
            .check(Privilege::Select, &target.database, &table.name.original)
            .is_ok();
    let dml = SimpleDml {
        assignments,
        filter: filter.as_ref().map(expression_text),
        sql_mode: ctx.vars.sql_mode.0,
        now_micros: ilmenite_base::clock::wall_ms() as i64 * 1000,
    };
    Ok(is_simple.then(|| (table.clone(), dml)))
}
