//! Decides which statements may run in a READ ONLY transaction or on a read-only server. As in MySQL, they
//! may still write and lock the session's temporary tables.

use std::ops::ControlFlow;

use ilmenite_error::{Error, Result};
use ilmenite_parser::sql::{AstVisitor, Query, QueryBody, Statement, TableName, TableRef, Walk};
use ilmenite_plan::PlannedStatement;
use ilmenite_planner::same_name;

use super::tables::StatementTables;
use super::with_programs::written_tables;
use crate::context::SessionContext;
use crate::txn::StatementTxn;

/// Fails with error 1792 or 1290 if the statement may not write or lock its tables. The caller must hold
/// their metadata locks, as for `SessionContext::check_writable`.
pub fn check_read_only(ctx: &SessionContext, statement: &Statement, tables: &StatementTables) -> Result<()> {
    let mut permanent = PermanentTables { ctx, tables };
    if ctx.txn.runs_read_only(&ctx.vars) && statement.walk(&mut permanent).is_break() {
        return Err(Error::read_only_transaction());
    }
    let uses_temporary = || {
        tables
            .used()
            .any(|named| ctx.temp_tables.has(named.found.info.id))
    };
    match statement {
        Statement::Query(_) => Ok(()),
        // Only the plan tells which tables of a multi-table DELETE are its targets.
        Statement::Delete(_) if uses_temporary() => Ok(()),
        _ => check_targets_writable(ctx, tables),
    }
}

/// Fails with error 1792 or 1290 if the session may not write the tables that were resolved for writing.
pub fn check_targets_writable(ctx: &SessionContext, tables: &StatementTables) -> Result<()> {
    let mut targets = tables.used().filter(|named| named.access.writes).peekable();
    let are_temporary =
        targets.peek().is_some() && targets.all(|named| ctx.temp_tables.has(named.found.info.id));
    match are_temporary {
        true => Ok(()),
        false => check_permanent_write(ctx, ctx.txn.runs_read_only(&ctx.vars)),
    }
}

/// Checks the planned targets, because `check_read_only` exempts temporary tables before those are known.
pub(super) fn check_planned_targets(
    ctx: &SessionContext,
    planned: &PlannedStatement,
    work: &StatementTxn,
) -> Result<()> {
    let temporary = &ctx.temp_tables;
    if temporary.tables.is_empty()
        || written_tables(planned)
            .iter()
            .all(|table| temporary.has(table.id))
    {
        return Ok(());
    }
    check_permanent_write(ctx, work.read_only)
}

fn check_permanent_write(ctx: &SessionContext, is_read_only_txn: bool) -> Result<()> {
    if ctx.is_replicating {
        return Ok(());
    }
    if is_read_only_txn {
        return Err(Error::read_only_transaction());
    }
    ctx.privileges
        .check_may_write(ctx.engine.catalog.view().read_only())
}

/// The tables and views of a statement that are not temporary.
struct PermanentTables<'a> {
    ctx: &'a SessionContext,
    tables: &'a StatementTables,
}

impl PermanentTables<'_> {
    /// Returns whether `from` has such a table under one of the names or aliases in `targets`, or under any name
    /// if the list is empty.
    fn are_in(&self, from: &[TableRef], targets: &[TableName]) -> bool {
        TableRef::named_tables(from).any(|table| {
            let TableName { database, name } = &table.name;
            let visible = table.alias.as_ref().unwrap_or(name);
            (targets.is_empty() || targets.iter().any(|target| same_name(&target.name, visible)))
                && self.contain(database.as_deref(), name)
        })
    }

    fn contain(&self, database: Option<&str>, table: &str) -> bool {
        let database = database.or(self.ctx.database.as_deref()).unwrap_or_default();
        let found = self.tables.find(database, table, false);
        found.is_ok_and(|found| !self.ctx.temp_tables.has(found.info.id))
    }

    fn are_selected(&self, body: &QueryBody, targets: &[TableName]) -> bool {
        match body {
            QueryBody::Select(select) => self.are_in(&select.from, targets),
            QueryBody::Parenthesized(query) => self.are_selected(&query.body, targets),
            QueryBody::Compound { rest, .. } => rest
                .last()
                .is_some_and(|last| self.are_selected(&last.operand, targets)),
            QueryBody::Values(_) => false,
        }
    }
}

impl AstVisitor for PermanentTables<'_> {
    /// Stops at a query that locks such a table with FOR UPDATE.
    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        let mut exclusive = query.locks.iter().filter(|lock| lock.for_update);
        match exclusive.any(|lock| self.are_selected(&query.body, &lock.tables)) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }
}
