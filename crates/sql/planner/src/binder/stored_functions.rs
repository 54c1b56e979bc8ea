//! Binds calls of stored functions.

use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op, StoredFunctionCall, SubqueryUse};
use ilmenite_plan::expr_analysis::walk;

use super::dml::row_order::may_select_ranges;
use super::{Binder, Clause};
use crate::logical::block::QueryBlock;
use crate::logical::query::{BoundSelect, LogicalQuery};

impl Binder<'_> {
    /// Returns whether the default database has a stored function that replaces the built-in function `name`.
    pub(super) fn overrides_built_in(&self, name: &str) -> bool {
        let Ok(database) = self.default_database() else {
            return false;
        };
        // A context that cannot run stored functions, such as an import job, refuses every name.
        let exists = matches!(self.env.context.stored_function(&database, name), Ok(Some(_)));
        if !exists {
            let absent = &mut self.env.variables.borrow_mut().absent_functions;
            absent.push((database.to_string(), name.to_owned()));
        }
        exists
    }

    /// Binds a call of a function that is not built in. Inside a view, an unqualified name belongs to the
    /// view's database, and the view's security context needs the EXECUTE privilege.
    pub(super) fn stored_function(
        &self,
        database: Option<&str>,
        name: &str,
        args: Vec<Expr>,
    ) -> Result<Expr> {
        let database = match database {
            Some(database) => database.into(),
            None => self.default_database()?,
        };
        // The privilege is checked first, so that the error does not reveal whether the function exists.
        let caller = self.env.check_execute(&database, name)?;
        let Some(function) = self.env.context.stored_function(&database, name)? else {
            return Err(Error::does_not_exist("FUNCTION", format!("{database}.{name}")));
        };
        let name = &function.name.original;
        if args.len() != function.parameters.len() {
            let (expected, given) = (function.parameters.len(), args.len());
            let name = format!("{database}.{name}");
            return Err(Error::wrong_argument_count_for_routine(
                "FUNCTION", name, expected, given,
            ));
        }
        let Some(returns) = &function.returns else {
            return Err(Error::bug(format!("the function {name} has no result type")));
        };
        let typed = args.into_iter().zip(&function.parameters);
        let args: Vec<Expr> = typed
            .map(|(arg, parameter)| {
                self.env
                    .type_parameters(|types| types.derive(&arg, Some(&parameter.field_type)));
                arg.into_assignment(&parameter.field_type)
            })
            .collect();
        let call = Arc::new(StoredFunctionCall {
            database: database.to_string(),
            name: name.clone(),
            id: function.id,
            returns: returns.field_type.clone(),
            deterministic: function.deterministic,
            argument_types: args.iter().map(|arg| arg.field_type().clone()).collect(),
            caller,
        });
        self.env.variables.borrow_mut().functions.push(call.clone());
        Ok(Expr::new(
            Op::StoredFunction(call),
            args,
            returns.field_type.clone(),
        ))
    }

    /// Applies MySQL's rules for the stored function calls in a newly bound expression of `clause`.
    pub(super) fn settle_calls(&mut self, level: usize, clause: Clause, expr: &mut Expr) -> Result<()> {
        if self.env.variables.borrow().functions.is_empty() {
            return Ok(());
        }
        match clause {
            Clause::Where if self.blocks[level].is_write && self.blocks[level].sources.len() == 1 => {
                self.evaluate_key_calls_once(level, expr)?
            }
            Clause::Where | Clause::On => self.evaluate_constant_calls_once(level, expr)?,
            Clause::GroupBy | Clause::OrderBy => {
                // A key that repeats a select item is that item, and does not call its functions again.
                let mut items = self.blocks[level].selected.iter().map(|item| &item.expr);
                let is_repeated =
                    |item: &&Expr| matches!(item.op, Op::Selected(_)) && item.args[0].is_written_like(expr);
                if let Some(item) = items.find(is_repeated) {
                    *expr = item.clone();
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Works like `evaluate_constant_calls_once`, but only for the conditions on keys. An UPDATE or DELETE of one
    /// table evaluates its other conditions for each row, so that they see its changes.
    fn evaluate_key_calls_once(&mut self, level: usize, condition: &mut Expr) -> Result<()> {
        if matches!(condition.op, Op::And) {
            return condition
                .args
                .iter_mut()
                .try_for_each(|arg| self.evaluate_key_calls_once(level, arg));
        }
        match may_select_ranges(&self.blocks[level], condition) {
            true => self.evaluate_constant_calls_once(level, condition),
            false => Ok(()),
        }
    }

    /// Moves each call of a DETERMINISTIC function with constant arguments into an uncorrelated subquery. It
    /// is then evaluated once, and its value can select a range of an index.
    fn evaluate_constant_calls_once(&mut self, level: usize, expr: &mut Expr) -> Result<()> {
        match expr.op {
            // A call in a branch must not run unless the branch is taken.
            Op::Case | Op::Coalesce => return Ok(()),
            Op::StoredFunction(_) if is_constant_call(expr) => {}
            _ => {
                let mut args = expr.args.iter_mut();
                return args.try_for_each(|arg| self.evaluate_constant_calls_once(level, arg));
            }
        }
        let call = std::mem::replace(expr, Expr::null());
        let query = LogicalQuery::selecting(call, QueryBlock::default(), BoundSelect::default());
        *expr = self.constructed_subquery(level, query, SubqueryUse::Scalar, Vec::new(), false);
        Ok(())
    }
}

fn is_constant_call(call: &Expr) -> bool {
    let mut is_constant = true;
    walk(call, &mut |node| {
        is_constant &= match &node.op {
            Op::StoredFunction(call) => call.deterministic,
            Op::Column { .. }
            | Op::Outer { .. }
            | Op::Aggregate { .. }
            | Op::Window { .. }
            | Op::Subquery { .. } => false,
            op => !op.is_volatile(),
        }
    });
    is_constant
}
