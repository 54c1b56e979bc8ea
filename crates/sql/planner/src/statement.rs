//! The crate's entry points, which turn a parsed statement or expression into a plan.

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Comparer, Expr, Op};
use ilmenite_parser::LoadData;
use sqlparser::ast::{self, Statement};

use crate::binder::{Binder, Clause};
use crate::context::{PlanEnv, UsedVariables, WildcardExpansion};
use crate::dml::{
    DeletePlan, InsertPlan, LoadPlan, UpdatePlan, bind_delete, bind_insert, bind_load, bind_update,
};
use crate::physical::node_builders::keep_digits;
use crate::physical::traversal::visit;
use crate::query::PushdownRequest;
use crate::{AccessPath, InsertSource, Node, NodeKind, QueryPlan, ResultColumn, SubqueryPlan};

/// The plan of a statement, with the information collected while planning it.
#[derive(Debug)]
pub struct PlannedStatement {
    pub kind: PlannedStatementKind,
    pub variables: UsedVariables,
    /// The column expansion of each `*`. Recorded only if `PlanMode::describing` is set.
    pub stars: Vec<WildcardExpansion>,
    /// Warnings about parts of the statement that the plan ignores. They are reported on every execution.
    pub warnings: Vec<Error>,
}

#[derive(Debug)]
pub enum PlannedStatementKind {
    Query {
        plan: Box<QueryPlan>,
        subqueries: Vec<SubqueryPlan>,
    },
    Insert(Box<InsertPlan>),
    Update(Box<UpdatePlan>),
    Delete(Box<DeletePlan>),
}

impl PlannedStatement {
    pub fn subqueries(&self) -> &[SubqueryPlan] {
        match &self.kind {
            PlannedStatementKind::Query { subqueries, .. } => subqueries,
            PlannedStatementKind::Insert(plan) => &plan.subqueries,
            PlannedStatementKind::Update(plan) => &plan.subqueries,
            PlannedStatementKind::Delete(plan) => &plan.subqueries,
        }
    }

    /// Returns whether any subquery of the statement locks rows.
    pub fn locks_within(&self) -> bool {
        self.subqueries()
            .iter()
            .any(|subquery| subquery.plan.lock.is_some())
    }

    /// Returns whether the statement performs at most one point read of a single key.
    pub fn reads_one_key(&self) -> bool {
        match &self.kind {
            PlannedStatementKind::Query { plan, subqueries } => {
                subqueries.is_empty() && plan.root.only_key().is_some()
            }
            _ => false,
        }
    }

    /// Returns whether the statement locks every key that it reads. That holds for INSERT … VALUES, and for
    /// an UPDATE, DELETE or locking read of one row by primary key. The statement must have no subqueries,
    /// and a written table must have no foreign keys.
    pub fn reads_what_it_locks(&self) -> bool {
        let (one_row, targets) = match &self.kind {
            PlannedStatementKind::Query { plan, .. } => {
                (plan.lock.is_some() && plan.root.only_row().is_some(), &[][..])
            }
            PlannedStatementKind::Insert(plan) => {
                let alone = plan.table.info.foreign_keys.is_empty();
                (alone && matches!(plan.source, InsertSource::Values(..)), &[][..])
            }
            PlannedStatementKind::Update(plan) => (plan.rows.only_row().is_some(), &plan.targets[..]),
            PlannedStatementKind::Delete(plan) => (plan.rows.only_row().is_some(), &plan.targets[..]),
        };
        let mut tables = targets.iter().map(|target| &target.table.info);
        one_row && self.subqueries().is_empty() && tables.all(|table| table.foreign_keys.is_empty())
    }

    /// Returns whether the plan stays valid when the literals that the statement compares with `=`, assigns
    /// or inserts are replaced by parameters with arbitrary values. That holds for INSERT … VALUES and for
    /// statements that read at most one row by a unique key.
    pub fn suits_any_values(&self) -> bool {
        let rows = match &self.kind {
            _ if !self.subqueries().is_empty() => return false,
            PlannedStatementKind::Insert(plan) => return matches!(plan.source, InsertSource::Values(..)),
            PlannedStatementKind::Query { plan, .. } => &plan.root,
            PlannedStatementKind::Update(plan) => &plan.rows,
            PlannedStatementKind::Delete(plan) => &plan.rows,
        };
        // Comparisons with temporal values do not qualify, because a temporal literal is validated at
        // planning time and a parameter is not.
        let is_plain = |condition: &Expr| {
            matches!(
                condition.op,
                Op::CompareInt(_) | Op::Compare(_, Comparer::Int | Comparer::Bytes(_)) | Op::IsNull { .. }
            ) && condition.args.iter().all(|arg| arg.args.is_empty())
        };
        let mut suits = true;
        visit(rows, &mut |node| {
            suits &= match &node.kind {
                NodeKind::Table(scan) => {
                    let (AccessPath::Table { point, bounds } | AccessPath::Index { point, bounds, .. }) =
                        &scan.path;
                    *point
                        && bounds.iter().all(|bound| bound.points() == Some(1))
                        && scan.filter.iter().all(is_plain)
                }
                NodeKind::Project { .. }
                | NodeKind::Sort { .. }
                | NodeKind::Limit { .. }
                | NodeKind::Cut { .. } => true,
                _ => false,
            }
        });
        suits
    }

    /// Returns whether the statement writes rows. In strict mode, invalid values are then errors rather than
    /// warnings.
    pub fn writes(&self) -> bool {
        !matches!(self.kind, PlannedStatementKind::Query { .. })
    }

    /// Returns whether the statement has IGNORE, which turns invalid-value and duplicate-key errors into
    /// warnings.
    pub fn ignores(&self) -> bool {
        match &self.kind {
            PlannedStatementKind::Insert(plan) => plan.ignore,
            PlannedStatementKind::Update(plan) => plan.ignore,
            PlannedStatementKind::Delete(plan) => plan.ignore,
            PlannedStatementKind::Query { .. } => false,
        }
    }
}

/// Plans a SELECT, INSERT, REPLACE, UPDATE or DELETE statement.
pub fn plan(env: PlanEnv<'_>, statement: &Statement) -> Result<PlannedStatement> {
    let mut kind = bind(&env, statement)?;
    let mut assigned = env.assigned.take();
    if !assigned.is_empty() {
        // The statement assigns user variables, so bind it again. The first pass did not yet know about an
        // assignment when it bound an earlier read of the variable, and wrongly treated that read as a
        // constant.
        assigned.iter_mut().for_each(|(_, ty)| *ty = None);
        env.assigned.replace(assigned);
        kind = bind(&env, statement)?;
    }
    Ok(PlannedStatement {
        kind,
        variables: env.variables.into_inner(),
        stars: env.stars.into_inner(),
        warnings: env.warnings.into_inner(),
    })
}

fn bind(env: &PlanEnv<'_>, statement: &Statement) -> Result<PlannedStatementKind> {
    Ok(match statement {
        Statement::Query(query) => {
            let mut binder = Binder::new(env);
            let mut plan = Box::new(binder.whole_query(query, None, PushdownRequest::default())?);
            if env.mode.all_digits {
                keep_digits(&mut plan.root, 0..plan.columns.len());
            }
            PlannedStatementKind::Query {
                plan,
                subqueries: binder.finish()?,
            }
        }
        Statement::Insert(insert) => PlannedStatementKind::Insert(Box::new(bind_insert(env, insert)?)),
        Statement::Update(update) => PlannedStatementKind::Update(Box::new(bind_update(env, update)?)),
        Statement::Delete(delete) => PlannedStatementKind::Delete(Box::new(bind_delete(env, delete)?)),
        other => return Err(Error::not_supported_yet(other)),
    })
}

/// Plans a standalone expression, as used in SET, DO and KILL, as a query that returns one row. The
/// expression may use subqueries, functions and variables, but not columns.
pub fn plan_expression(env: PlanEnv<'_>, expr: &ast::Expr) -> Result<PlannedStatement> {
    let mut binder = Binder::new(&env);
    let level = binder.open_block(None);
    let mut value = binder.expr(level, Clause::Fields, expr)?;
    binder.close_block()?;
    let column = ResultColumn::computed("", value.field_type().clone());
    value.keep_digits();
    let input = Box::new(Node::new(1.0, NodeKind::Dual { width: 0 }));
    let exprs = vec![value];
    let root = Node::new(1.0, NodeKind::Project { input, exprs });
    let subqueries = binder.finish()?;
    Ok(PlannedStatement {
        kind: PlannedStatementKind::Query {
            plan: Box::new(QueryPlan::of(root, vec![column])),
            subqueries,
        },
        variables: env.variables.into_inner(),
        stars: env.stars.into_inner(),
        warnings: env.warnings.into_inner(),
    })
}

/// Plans a LOAD DATA statement. Also returns the variables that the statement reads or sets.
pub fn plan_load(env: PlanEnv<'_>, load: &LoadData) -> Result<(LoadPlan, UsedVariables)> {
    let plan = bind_load(&env, load)?;
    let mut variables = env.variables.into_inner();
    variables.user |= plan.sets_variables();
    Ok((plan, variables))
}
