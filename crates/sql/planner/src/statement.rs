//! Statements planned: the door of this crate.

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Comparer, Expr, Op};
use ilmenite_parser::LoadData;
use sqlparser::ast::{self, Statement};

use crate::binder::{Binder, Clause};
use crate::context::{PlanEnv, Star, UsedVariables};
use crate::dml::{
    DeletePlan, InsertPlan, LoadPlan, UpdatePlan, bind_delete, bind_insert, bind_load, bind_update,
};
use crate::inputs::visit;
use crate::ops::keep_digits;
use crate::query::Asked;
use crate::{InsertSource, Node, NodeKind, Path, QueryPlan, ResultColumn, SubqueryPlan};

/// A statement planned.
#[derive(Debug)]
pub struct Planned {
    pub kind: PlannedKind,
    pub variables: UsedVariables,
    /// Of a statement that is only described: what each `*` stands for.
    pub stars: Vec<Star>,
    /// What the statement asks for and the plan does not do. Each run says so.
    pub warnings: Vec<Error>,
}

#[derive(Debug)]
pub enum PlannedKind {
    Query {
        plan: Box<QueryPlan>,
        subqueries: Vec<SubqueryPlan>,
    },
    Insert(Box<InsertPlan>),
    Update(Box<UpdatePlan>),
    Delete(Box<DeletePlan>),
}

impl Planned {
    pub fn subqueries(&self) -> &[SubqueryPlan] {
        match &self.kind {
            PlannedKind::Query { subqueries, .. } => subqueries,
            PlannedKind::Insert(plan) => &plan.subqueries,
            PlannedKind::Update(plan) => &plan.subqueries,
            PlannedKind::Delete(plan) => &plan.subqueries,
        }
    }

    /// Whether a query within it locks rows.
    pub fn locks_within(&self) -> bool {
        self.subqueries()
            .iter()
            .any(|subquery| subquery.plan.lock.is_some())
    }

    /// At most one key is read for it, once.
    pub fn reads_one_key(&self) -> bool {
        match &self.kind {
            PlannedKind::Query { plan, subqueries } => {
                subqueries.is_empty() && plan.root.only_key().is_some()
            }
            _ => false,
        }
    }

    /// All that is read for it are keys that it locks.
    pub fn reads_what_it_locks(&self) -> bool {
        let (one_row, targets) = match &self.kind {
            PlannedKind::Query { plan, .. } => {
                (plan.lock.is_some() && plan.root.only_row().is_some(), &[][..])
            }
            PlannedKind::Insert(plan) => {
                let alone = plan.table.info.foreign_keys.is_empty();
                (alone && matches!(plan.source, InsertSource::Values(..)), &[][..])
            }
            PlannedKind::Update(plan) => (plan.rows.only_row().is_some(), &plan.targets[..]),
            PlannedKind::Delete(plan) => (plan.rows.only_row().is_some(), &plan.targets[..]),
        };
        let mut tables = targets.iter().map(|target| &target.table.info);
        one_row && self.subqueries().is_empty() && tables.all(|table| table.foreign_keys.is_empty())
    }

    /// Whether it is the plan for all values that are compared by `=`, assigned or inserted, and does with parameters just what it does
    /// with literals: it reads one row by a unique key, or none.
    pub fn suits_any_values(&self) -> bool {
        let rows = match &self.kind {
            _ if !self.subqueries().is_empty() => return false,
            PlannedKind::Insert(plan) => return matches!(plan.source, InsertSource::Values(..)),
            PlannedKind::Query { plan, .. } => &plan.root,
            PlannedKind::Update(plan) => &plan.rows,
            PlannedKind::Delete(plan) => &plan.rows,
        };
        // Beside times a literal is judged when it is planned.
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
                    let (Path::Table { point, bounds } | Path::Index { point, bounds, .. }) = &scan.path;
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

    /// It writes rows: values that do not fit are errors where the mode is strict.
    pub fn writes(&self) -> bool {
        !matches!(self.kind, PlannedKind::Query { .. })
    }

    /// IGNORE: errors of values and duplicates are warnings.
    pub fn ignores(&self) -> bool {
        match &self.kind {
            PlannedKind::Insert(plan) => plan.ignore,
            PlannedKind::Update(plan) => plan.ignore,
            PlannedKind::Delete(plan) => plan.ignore,
            PlannedKind::Query { .. } => false,
        }
    }
}

/// Plans a SELECT, INSERT, REPLACE, UPDATE or DELETE.
pub fn plan(env: PlanEnv<'_>, statement: &Statement) -> Result<Planned> {
    let mut kind = bind(&env, statement)?;
    let mut assigned = env.assigned.take();
    if !assigned.is_empty() {
        // What was read before the place that assigns to it was taken for a value that stays. Now that is known.
        assigned.iter_mut().for_each(|(_, ty)| *ty = None);
        env.assigned.replace(assigned);
        kind = bind(&env, statement)?;
    }
    Ok(Planned {
        kind,
        variables: env.variables.into_inner(),
        stars: env.stars.into_inner(),
        warnings: env.warnings.into_inner(),
    })
}

fn bind(env: &PlanEnv<'_>, statement: &Statement) -> Result<PlannedKind> {
    Ok(match statement {
        Statement::Query(query) => {
            let mut binder = Binder::new(env);
            let mut plan = Box::new(binder.whole_query(query, None, Asked::default())?);
            if env.mode.all_digits {
                keep_digits(&mut plan.root, 0..plan.columns.len());
            }
            PlannedKind::Query {
                plan,
                subqueries: binder.finish()?,
            }
        }
        Statement::Insert(insert) => PlannedKind::Insert(Box::new(bind_insert(env, insert)?)),
        Statement::Update(update) => PlannedKind::Update(Box::new(bind_update(env, update)?)),
        Statement::Delete(delete) => PlannedKind::Delete(Box::new(bind_delete(env, delete)?)),
        other => return Err(Error::not_supported_yet(other)),
    })
}

/// Plans the one row of the value of an expression that stands alone: in SET, DO, KILL. Columns are unknown to it;
/// subqueries, functions and variables are not.
pub fn plan_expression(env: PlanEnv<'_>, expr: &ast::Expr) -> Result<Planned> {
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
    Ok(Planned {
        kind: PlannedKind::Query {
            plan: Box::new(QueryPlan::of(root, vec![column])),
            subqueries,
        },
        variables: env.variables.into_inner(),
        stars: env.stars.into_inner(),
        warnings: env.warnings.into_inner(),
    })
}

/// Plans LOAD DATA: what becomes of the fields of a record. The variables are those it reads or sets.
pub fn plan_load(env: PlanEnv<'_>, load: &LoadData) -> Result<(LoadPlan, UsedVariables)> {
    let plan = bind_load(&env, load)?;
    let mut variables = env.variables.into_inner();
    variables.user |= plan.sets_variables();
    Ok((plan, variables))
}
