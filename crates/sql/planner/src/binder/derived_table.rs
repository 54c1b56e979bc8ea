//! Derived tables, and the pushdown of predicates and limits into them. A derived table is first planned
//! where it appears, because name resolution needs its columns. It is replanned when the outer query's
//! predicates are known, so that those predicates can use the indexes of its tables.

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Comparer, Expr, Op, SubqueryId};
use ilmenite_parser::sql::{self, Expr as Ast, OrderItem, Query, QueryBody, deep_clone};
use ilmenite_plan::expr_analysis::walk;
use ilmenite_plan::traversal::visit;
use ilmenite_plan::{
    CteScan, EvalRequirements, Limit, Node, NodeKind, QueryPlan, ResultColumn, SubqueryPlan,
    SubqueryResultMode,
};
use ilmenite_types::{FieldType, TypeCode};

use super::ast_clone::parts_up_to;
use crate::binder::{Binder, FlattenableQuery, ReplannableQuery, SourceKind, same_name};
use crate::condition::over_columns;
use crate::optimizer_switch::Optimization;
use crate::query::{PushdownRequest, TrailingClauses, ordinal};
use crate::select::is_one_select;

/// The maximum number of times that queries are replanned in one statement. Replanning a query plans every
/// nested query up to twice more, so the work would otherwise grow exponentially.
pub(crate) const MAX_PLANNED_AGAIN: usize = 64;
/// The syntax tree size at which a query is no longer replanned. Replanning needs a copy of the tree for each
/// nesting level.
const MAX_PARTS: usize = 5000;

fn assigns(root: &Node) -> bool {
    let mut found = false;
    visit(root, &mut |node| {
        for expr in node.exprs() {
            walk(expr, &mut |part| found |= matches!(part.op, Op::Assign(_)));
        }
    });
    found
}

/// Returns whether the values of a UNION branch keep their order when they are converted to the result type.
/// ENUM and SET values do not, because they become strings.
fn sort_alike(own: &FieldType, whole: &FieldType) -> bool {
    let is_same = own.tp == whole.tp && Comparer::for_type(own) == Comparer::for_type(whole);
    (own.is_integer() && whole.is_integer()) || (is_same && !matches!(own.tp, TypeCode::Enum | TypeCode::Set))
}

impl Binder<'_> {
    pub(crate) fn query_in_from(
        &mut self,
        query: &Query,
        around: Option<usize>,
    ) -> Result<(QueryPlan, Option<Box<ReplannableQuery>>)> {
        self.enter()?;
        let (volatile_before, sampled_before) = (self.volatile_calls, self.sampled_calls);
        let first_within = self.subqueries.len();
        let locking_before = self.env.locking_blocks.get();
        let plan = self.query_under(query, around)?;
        self.leave();
        let joinable = self
            .last_joinable
            .take()
            .filter(|joinable| is_one_select(query) && query.order_by.is_empty() && !joinable.is_distinct);
        // Do not replan a query that has volatile calls or takes locks. Replanning pushes predicates into the
        // query, but its side effects must apply to all of its rows.
        let is_pure =
            self.volatile_calls == volatile_before && self.env.locking_blocks.get() == locking_before;
        let origin = self.origin(query, around).filter(|_| is_pure);
        // If a derived table inside a subquery draws a random sample (`ORDER BY RAND() LIMIT n`) or numbers
        // its rows with a user variable, materialize it only once, however often the subquery runs.
        let is_in_subquery = self.blocks.iter().any(|block| block.carrier);
        if self.volatile_calls > volatile_before
            && is_in_subquery
            && query.locks.is_empty()
            && around.is_none_or(|around| self.blocks[around].outer.is_empty())
            && (query.limit.is_some() || assigns(&plan.root))
        {
            self.sampled_calls = sampled_before + (self.volatile_calls - volatile_before);
            let id = self.share(plan, first_within)?;
            return Ok((self.scan_of_shared(id, "sample".into())?, None));
        }
        Ok((
            plan,
            origin.map(|origin| Box::new(ReplannableQuery { joinable, ..origin })),
        ))
    }

    /// Registers `plan` as a materialized subquery that runs once for all of its readers. `first_within` is
    /// the ID of the first subquery nested in the plan.
    pub(crate) fn share(&mut self, plan: QueryPlan, first_within: usize) -> Result<SubqueryId> {
        let id = self.subqueries.len();
        let levels = self.levels(&plan, first_within, &[])?;
        self.levels_of_subqueries.insert(id, levels);
        self.subqueries.push(Some(SubqueryPlan {
            wanted: SubqueryResultMode::All,
            plan,
            outer: Vec::new(),
            keyed: None,
            volatile: false,
        }));
        Ok(SubqueryId(id))
    }

    pub(crate) fn scan_of_shared(&self, id: SubqueryId, name: String) -> Result<QueryPlan> {
        let bound = self.subqueries.get(id.0).and_then(|plan| plan.as_ref());
        let query = &bound
            .ok_or_else(|| Error::bug("a materialized CTE was referenced before its plan was complete"))?
            .plan;
        let scan = CteScan { name, subquery: id.0 };
        let root = Node::new(query.root.rows, NodeKind::Cte(scan));
        Ok(QueryPlan::of(root, query.columns.to_vec()))
    }

    /// Captures the syntax tree and scope needed to replan the query. Returns `None` if the query is too
    /// large or the statement is only being described.
    pub(crate) fn origin(&self, query: &Query, around: Option<usize>) -> Option<ReplannableQuery> {
        let is_kept = !self.env.mode.describing && parts_up_to(MAX_PARTS, query) < MAX_PARTS;
        is_kept.then(|| ReplannableQuery {
            query: deep_clone(query),
            around,
            ctes: self.ctes.clone(),
            views: self.views.clone(),
            acting: self.env.acting.borrow().clone(),
            joinable: None,
            is_changed: false,
            searches: Vec::new(),
        })
    }

    /// Returns whether to inline a CTE that has several references at this reference, instead of
    /// materializing it. Inlining counts toward the statement's replanning limit. Only a CTE that consists of
    /// tables and predicates is inlined. It must have no nested query, which could reference further CTEs and
    /// multiply the planning work.
    pub(crate) fn binds_again(&mut self, cte: &ReplannableQuery) -> bool {
        let is_plain = |joinable: &FlattenableQuery| EvalRequirements::of(&joinable.selected).nothing();
        let binds = cte.joinable.as_ref().is_some_and(is_plain)
            && self.planned_again < MAX_PLANNED_AGAIN
            && self.env.may(Optimization::DerivedMerge);
        self.planned_again += usize::from(binds);
        binds
    }

    /// Pushes a top-N into a derived table of which only the first `rows` rows in `order` are needed. If the
    /// derived table is a single SELECT and the sort keys are its columns, ORDER BY and LIMIT are added to
    /// its query for replanning.
    pub(crate) fn ask_for_first(&mut self, level: usize, source: usize, order: &[(Expr, bool)], rows: u64) {
        let source = &mut self.blocks[level].sources[source];
        let key = |(key, descending): &(Expr, bool)| match key.op {
            Op::Column { slot, .. } => Some(OrderItem {
                expr: Ast::number(source.column_at(slot)? as u64 + 1),
                descending: *descending,
                nulls_first: None,
            }),
            _ => None,
        };
        let keys: Option<Vec<OrderItem>> = order.iter().map(key).collect();
        if let (
            Some(keys),
            SourceKind::Derived {
                origin: Some(origin), ..
            },
        ) = (keys, &mut source.kind)
            && !keys.is_empty()
            && is_one_select(&origin.query)
        {
            origin.query.order_by = keys;
            origin.query.limit = Some(Box::new(sql::Limit {
                count: Ast::number(rows),
                offset: None,
            }));
            origin.is_changed = true;
        }
    }

    /// Pushes the ORDER BY and LIMIT in `tail` into a branch of a UNION ALL. `whole` is the branch's original
    /// plan, and `columns` are the result columns of the union. Returns the new plan only if it needs no
    /// sort.
    pub(crate) fn first_of_branch(
        &mut self,
        (branch, whole): (&QueryBody, &QueryPlan),
        columns: &[ResultColumn],
        tail: &TrailingClauses<'_>,
    ) -> Result<Option<QueryPlan>> {
        let Some(limit) = tail.limit.as_ref().and_then(Limit::without_offset) else {
            return Ok(None);
        };
        if tail.order_by.is_empty()
            || limit.known_rows.is_none_or(|rows| rows as f64 >= whole.root.rows)
            || self.planned_again >= MAX_PLANNED_AGAIN
            || !self.env.may(Optimization::DerivedPushdown)
        {
            return Ok(None);
        }
        let mut keys = Vec::with_capacity(tail.order_by.len());
        for (key, order) in &tail.order_by {
            let at = match key {
                Ast::Column(name) if name.table.is_none() => columns
                    .iter()
                    .position(|column| same_name(&column.name, &name.name)),
                _ => ordinal(key, columns.len())?,
            };
            let Some(at) =
                at.filter(|at| sort_alike(&whole.columns[*at].field_type, &columns[*at].field_type))
            else {
                return Ok(None);
            };
            keys.push((Ast::number(at as u64 + 1), *order));
        }
        let own = TrailingClauses {
            order_by: keys.iter().map(|(key, order)| (key, *order)).collect(),
            limit: Some(limit),
            ..TrailingClauses::default()
        };
        self.planned_again += 1;
        let warnings = self.env.eval.warnings.mark();
        let plan = self.body(branch, None, own)?;
        self.env.eval.warnings.back_to(&warnings);
        let mut sorts = false;
        visit(&plan.root, &mut |node| {
            sorts |= matches!(node.kind, NodeKind::Sort { .. })
        });
        Ok((!sorts).then_some(plan))
    }

    /// Replans a derived table with the predicates in `filter` pushed down. The new plan may omit rows that
    /// fail `filter`, but is not guaranteed to. Returns `None` if the derived table is not replanned.
    pub(crate) fn planned_for(
        &mut self,
        level: usize,
        at: usize,
        filter: &[Expr],
    ) -> Result<Option<QueryPlan>> {
        let source = &mut self.blocks[level].sources[at];
        let in_result = |slot, column: &Expr| {
            Some(Expr::column(
                source.column_at(slot)?,
                column.field_type().clone(),
                "",
            ))
        };
        let steady = filter.iter().filter(|condition| !condition.is_volatile());
        let conditions: Vec<Expr> = steady
            .filter_map(|condition| over_columns(condition, &in_result))
            .collect();
        let SourceKind::Derived { origin, .. } = &mut source.kind else {
            return Ok(None);
        };
        let Some(mut taken) = origin.take_if(|origin| origin.is_changed || !conditions.is_empty()) else {
            return Ok(None);
        };
        let plan = self.plan_again(&mut taken, &conditions);
        // Put the derived table's saved syntax tree back, because join planning may replan it again with join
        // predicates.
        if let SourceKind::Derived { origin, .. } = &mut self.blocks[level].sources[at].kind {
            *origin = Some(taken);
        }
        plan
    }

    /// Replans a query with `conditions`, which refer to its result columns, pushed down. The new plan may
    /// omit rows that fail them. Returns `None` if pushdown is disabled or the replanning limit has been
    /// reached.
    pub(crate) fn plan_again(
        &mut self,
        origin: &mut ReplannableQuery,
        conditions: &[Expr],
    ) -> Result<Option<QueryPlan>> {
        if self.planned_again >= MAX_PLANNED_AGAIN || !self.env.may(Optimization::DerivedPushdown) {
            return Ok(None);
        }
        self.replan(origin, conditions).map(Some)
    }

    pub(super) fn replan(&mut self, origin: &mut ReplannableQuery, conditions: &[Expr]) -> Result<QueryPlan> {
        self.planned_again += 1;
        let warnings = self.env.eval.warnings.mark();
        self.enter()?;
        self.swap_name_context(origin);
        self.derived_searches.clone_from(&origin.searches);
        let plan = self.query_for(
            &origin.query,
            origin.around,
            PushdownRequest {
                conditions,
                enough: None,
            },
        );
        self.swap_name_context(origin);
        self.leave();
        self.env.eval.warnings.back_to(&warnings);
        plan
    }

    fn swap_name_context(&mut self, origin: &mut ReplannableQuery) {
        std::mem::swap(&mut self.ctes, &mut origin.ctes);
        std::mem::swap(&mut self.views, &mut origin.views);
        std::mem::swap(&mut *self.env.acting.borrow_mut(), &mut origin.acting);
    }
}
