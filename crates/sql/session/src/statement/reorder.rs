//! Sorts the rows of a table that has hidden row IDs, for ALTER TABLE … ORDER BY.

use std::sync::Arc;

use ilmenite_auth::UserPrivileges;
use ilmenite_error::{Error, Result};
use ilmenite_parser::TableName;
use ilmenite_parser::sql::{Delete, Expr, OrderItem, Statement};
use ilmenite_plan::PlannedStatementKind;
use ilmenite_planner::PlanMode;

use super::{DiscardSink, StatementTables, access, check_read_only, eval_context, plan, run_planned};
use crate::context::SessionContext;

/// Restores a session's privileges, even if the statement's future is dropped.
struct PrivilegeGuard<'c> {
    own: Arc<UserPrivileges>,
    ctx: &'c mut SessionContext,
}

impl Drop for PrivilegeGuard<'_> {
    fn drop(&mut self) {
        self.ctx.privileges = self.own.clone();
    }
}

/// Sorts the rows in one transaction, and commits it. Each column comes with whether it is descending. The
/// caller must have checked the ALTER privilege, which is the only one required.
pub async fn reorder_rows(
    ctx: &mut SessionContext,
    table: &TableName,
    order: &[(String, bool)],
) -> Result<()> {
    let item = |(column, descending): &(String, bool)| OrderItem {
        expr: Expr::column(column),
        descending: *descending,
        nulls_first: None,
    };
    // This statement reads and locks the rows in the right order.
    let statement = Statement::Delete(Box::new(Delete {
        with: None,
        hints: Vec::new(),
        ignore: false,
        targets: Vec::new(),
        tables: vec![table.clone().into()],
        filter: None,
        order_by: order.iter().map(item).collect(),
        limit: None,
    }));
    let moved = reinsert(ctx, &statement).await;
    ctx.txn.statement_done();
    let committed = ctx.txn.commit().await;
    moved.and(committed)
}

async fn reinsert(ctx: &mut SessionContext, statement: &Statement) -> Result<()> {
    ctx.txn.set_statement(ctx.statement.text.clone());
    let tables = StatementTables::of(ctx, statement).await?;
    check_read_only(ctx, statement, &tables)?;
    let work = ctx.txn.statement(&ctx.vars, access(statement, &tables)).await?;
    let eval = eval_context(ctx, true, &[]);
    let mut planned = {
        let own = std::mem::replace(&mut ctx.privileges, Arc::new(UserPrivileges::internal()));
        let guard = PrivilegeGuard { own, ctx };
        plan(
            guard.ctx,
            statement,
            &tables,
            &eval,
            work.read_ts,
            PlanMode::default(),
        )
        .await?
    };
    let PlannedStatementKind::Delete(delete) = &mut planned.kind else {
        return Err(Error::bug("a DELETE was planned as another statement"));
    };
    delete.reinserts = true;
    run_planned(ctx, &planned, &eval, work, &mut DiscardSink)
        .await
        .map(drop)
}
