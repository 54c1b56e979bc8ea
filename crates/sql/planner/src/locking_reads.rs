//! Plans locking reads (FOR UPDATE) in subqueries and in queries with grouping. A plain top-level SELECT
//! needs none of this, because its result rows carry their keys and are locked as they are sent.
//!
//! A nested locking query becomes a separate plan that runs and takes its locks before the rest of the
//! statement, which then reads the materialized rows. Grouped rows no longer have keys, so an auxiliary
//! query, whose result is discarded, locks the underlying rows. A correlated query cannot run first, so the
//! executor collects the keys that its scans return, and locks them after the statement has run. The same
//! applies to the implicit locks of a stored program's expressions.

use ilmenite_error::{Error, Result};
use ilmenite_expr::{AggregateKind, SortOrder};
use ilmenite_plan::{CteScan, LockMode, Node, NodeKind, QueryPlan, SubqueryPlan, SubqueryResultMode};
use sqlparser::ast::{
    BinaryOperator, Expr as Ast, FunctionArg, FunctionArgExpr, FunctionArguments, GroupByExpr, Select,
    SelectItem, Value,
};

use crate::binder::Binder;
use crate::binder::ast_clone::copied;
use crate::binder::derived_table::MAX_PLANNED_AGAIN;
use crate::physical::node_builders::cut;
use crate::query::{TrailingClauses, settled};

impl Binder<'_> {
    /// Plans a SELECT whose `tail` has a locking clause. If the result rows carry no keys to lock, an
    /// auxiliary query takes the locks instead.
    pub(crate) fn locking_select(
        &mut self,
        select: &Select,
        parent: Option<usize>,
        tail: TrailingClauses<'_>,
    ) -> Result<QueryPlan> {
        let again = TrailingClauses {
            lock: tail.lock,
            lock_of: tail.lock_of.clone(),
            ..TrailingClauses::default()
        };
        let before = std::mem::replace(&mut self.outermost_read, usize::MAX);
        let plan = self.select(select, parent, tail);
        let is_correlated =
            self.outermost_read < self.blocks.len() || self.ctes.iter().any(|cte| cte.working.is_some());
        self.outermost_read = self.outermost_read.min(before);
        let plan = plan?;
        if is_correlated {
            self.lock_scanned_rows(plan.lock);
            return Ok(unlocked(plan));
        }
        if !plan.lock_keys.is_empty() {
            return Ok(plan);
        }
        if let Some(rows) = self.rows_of_groups(select, parent, again)? {
            self.lock_first(rows);
        }
        Ok(QueryPlan { lock: None, ..plan })
    }

    /// Adds the implicit locks for the tables of a block without a locking clause. Returns whether there are any.
    pub(crate) fn lock_implicitly(&mut self, level: usize) -> bool {
        let mut locks = false;
        for source in 0..self.blocks[level].sources.len() {
            let table = self.blocks[level].sources[source].table();
            let mode = table.and_then(|table| self.env.context.implicit_lock(table));
            if mode.is_some() {
                self.blocks[level].key_slot(source);
                self.lock_scanned_rows(mode);
                locks = true;
            }
        }
        locks
    }

    /// Makes the executor lock the rows of the scans that have a key slot, after the statement has run.
    fn lock_scanned_rows(&self, mode: Option<LockMode>) {
        let modes = self.env.correlated_lock.get().into_iter().chain(mode);
        self.env.correlated_lock.set(modes.reduce(LockMode::combined));
    }

    /// Plans the auxiliary query that locks the input rows of a grouped SELECT. For a lone MIN or MAX, only
    /// the row with the extreme value is locked. Returns `None` if the SELECT reads no table.
    fn rows_of_groups<'q>(
        &mut self,
        select: &'q Select,
        parent: Option<usize>,
        mut tail: TrailingClauses<'q>,
    ) -> Result<Option<QueryPlan>> {
        self.planned_again += 1;
        if self.planned_again > MAX_PLANNED_AGAIN {
            return Err(Error::not_supported_yet(
                "this many locking queries in one statement",
            ));
        }
        let one = Ast::value(Value::Number("1".into(), false));
        let mut rows = Select {
            projection: vec![SelectItem::UnnamedExpr(one.clone())],
            distinct: None,
            select_modifiers: None,
            group_by: GroupByExpr::Expressions(Vec::new(), Vec::new()),
            having: None,
            named_window: Vec::new(),
            ..copied(select)
        };
        let skips = tail.skips_locked();
        if let Some((value, descending)) = only_extreme(select) {
            let known = Ast::IsNotNull(Box::new(value.clone()));
            rows.selection = Some(
                rows.selection
                    .into_iter()
                    .fold(known, |known, given| Ast::BinaryOp {
                        left: Box::new(given),
                        op: BinaryOperator::And,
                        right: Box::new(known),
                    }),
            );
            tail.order_by = vec![(value, SortOrder::new(descending))];
            tail.limit = self.limit(Some(&one), None)?;
        }
        let plan = self.select(&rows, parent, tail)?;
        if skips && !plan.lock_keys.is_empty() {
            return Err(Error::not_supported_yet(
                "SKIP LOCKED with DISTINCT, GROUP BY or aggregates",
            ));
        }
        Ok(Some(plan).filter(|plan| !plan.lock_keys.is_empty()))
    }

    /// Prepares a query plan for use as part of a larger statement. A locking query is replaced by a scan of
    /// its materialized result.
    pub(crate) fn as_part(&mut self, plan: QueryPlan) -> QueryPlan {
        if plan.lock.is_none() {
            return settled(plan);
        }
        let (rows, columns) = (plan.root.rows, plan.columns.to_vec());
        let scan = CteScan {
            name: "locked".into(),
            subquery: self.lock_first(plan),
        };
        QueryPlan::of(Node::new(rows, NodeKind::Cte(scan)), columns)
    }

    /// Returns whether any subquery with an ID of `first` or higher takes locks. Such a subquery runs before
    /// the rest of the statement, so it cannot depend on an outer row.
    pub(crate) fn locks_within(&self, first: usize) -> bool {
        let mut within = self.subqueries.iter().skip(first).flatten();
        within.any(|subquery| subquery.plan.lock.is_some())
    }

    /// Registers a locking plan as a subquery that runs before the rest of the statement, and returns its ID.
    fn lock_first(&mut self, plan: QueryPlan) -> usize {
        self.subqueries.push(Some(SubqueryPlan {
            wanted: SubqueryResultMode::All,
            // Set `has_limit`, because `sql_select_limit` must not apply to a nested query.
            plan: QueryPlan {
                has_limit: true,
                ..plan
            },
            outer: Vec::new(),
            keyed: None,
            volatile: false,
        }));
        self.subqueries.len() - 1
    }
}

fn unlocked(plan: QueryPlan) -> QueryPlan {
    let plan = settled(plan);
    QueryPlan::of(cut(plan.root, plan.columns.len()), plan.columns.to_vec())
}

/// If the SELECT computes only the minimum or maximum of one column, returns that column, with `true` for the
/// maximum.
fn only_extreme(select: &Select) -> Option<(&Ast, bool)> {
    let is_of_all = matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty());
    let [SelectItem::UnnamedExpr(item) | SelectItem::ExprWithAlias { expr: item, .. }] =
        &select.projection[..]
    else {
        return None;
    };
    extreme_in(item).filter(|_| is_of_all && select.having.is_none())
}

/// Matches expressions such as `MAX(n)`, `MAX(n) + 1` and `COALESCE(MAX(n), 0) + 1`. Returns the column, with
/// `true` for MAX and `false` for MIN.
fn extreme_in(ast: &Ast) -> Option<(&Ast, bool)> {
    let is_literal = |ast: &Ast| matches!(ast, Ast::Value(_));
    match ast {
        Ast::Nested(inner) => extreme_in(inner),
        Ast::BinaryOp { left, right, .. } if is_literal(right) => extreme_in(left),
        Ast::Function(function) if function.over.is_none() => {
            let FunctionArguments::List(list) = &function.args else {
                return None;
            };
            let mut args = list.args.iter().map(|arg| match arg {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(arg)) => Some(arg),
                _ => None,
            });
            let first = args.next()??;
            let is_column = matches!(first, Ast::Identifier(_) | Ast::CompoundIdentifier(_));
            match AggregateKind::from_name(&function.name.to_string().to_uppercase()) {
                Some(kind @ (AggregateKind::Min | AggregateKind::Max)) if is_column => {
                    Some((first, kind == AggregateKind::Max))
                }
                None if args.all(|arg| arg.is_some_and(is_literal)) => extreme_in(first),
                _ => None,
            }
        }
        _ => None,
    }
}
