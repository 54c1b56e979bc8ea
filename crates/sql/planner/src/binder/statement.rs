//! Binds whole statements.

use ilmenite_error::Result;
use ilmenite_parser::sql::{self, Statement};

use super::dml::insert::bind_insert;
use super::dml::update_delete::{bind_delete, bind_update};
use super::query::QueryUse;
use super::{Binder, Clause};
use crate::context::PlanEnv;
use crate::logical::query::{BoundSelect, LogicalQuery};
use crate::logical::{Action, LogicalPlan};

pub(crate) fn bind_statement(env: &PlanEnv<'_>, statement: &Statement) -> Result<LogicalPlan> {
    let mut binder = Binder::new(env, Some(statement));
    match statement {
        Statement::Query(query) => {
            let query = binder.query(query, None, QueryUse::Rows)?;
            Ok(binder.finish(Action::Return, Some(query)))
        }
        Statement::Insert(insert) => bind_insert(binder, insert),
        Statement::Update(update) => bind_update(binder, update),
        Statement::Delete(delete) => bind_delete(binder, delete),
    }
}

/// Binds a standalone expression as a query that returns one row.
pub(crate) fn bind_expression(env: &PlanEnv<'_>, expr: &sql::Expr) -> Result<LogicalPlan> {
    let mut binder = Binder::new(env, None);
    let level = binder.open_block(None);
    let value = binder.expr(level, Clause::Fields, expr)?;
    let query = LogicalQuery::selecting(value, binder.close_block()?.bound, BoundSelect::default());
    Ok(binder.finish(Action::Return, Some(query)))
}
