//! Traverses a logical query, and derives the properties that depend on all of its parts. The functions borrow
//! mutably even if they only read, so that one traversal serves rewrites and analyses.

use std::collections::BTreeSet;

use ilmenite_error::Result;
use ilmenite_expr::{Expr, Op};
use ilmenite_plan::expr_analysis::walk;

use super::query::{LogicalBody, LogicalQuery, Subquery, over_groups};
use super::source::Source;
use crate::condition::{expr_bytes, has_op, is_stored_call};
use crate::context::PlanEnv;

/// A step of a traversal. It returns whether it changed the query.
pub(crate) type Step<'s> = dyn FnMut(&mut LogicalQuery) -> Result<bool> + 's;

/// The nested queries that a traversal enters. Each variant includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reach {
    /// Derived tables and operands, which see the same outer row as the query itself.
    Inputs,
    Subqueries,
    /// The decorrelated forms of subqueries.
    Alternatives,
}

impl LogicalQuery {
    /// Returns the queries that this query owns directly.
    pub(crate) fn children(&mut self, reach: Reach) -> Vec<&mut LogicalQuery> {
        let mut children = Vec::from_iter(self.block.sources.iter_mut().filter_map(Source::query_mut));
        match &mut self.body {
            LogicalBody::SetOperation { branches, .. } => children.extend(branches),
            LogicalBody::Sorted { input, .. } => children.push(input),
            LogicalBody::Recursive(recursive) => {
                children.push(&mut recursive.anchor);
                children.extend(&mut recursive.members);
            }
            LogicalBody::Select(_)
            | LogicalBody::Values(_)
            | LogicalBody::JsonTable { .. }
            | LogicalBody::Shared(_)
            | LogicalBody::Working(_) => {}
        }
        for subquery in self
            .block
            .subqueries
            .iter_mut()
            .filter(|_| reach >= Reach::Subqueries)
        {
            children.push(&mut subquery.query);
            let alternative = subquery
                .decorrelated
                .as_mut()
                .filter(|_| reach == Reach::Alternatives);
            children.extend(alternative.map(|alternative| &mut alternative.query));
        }
        children
    }

    pub(crate) fn top_down(&mut self, env: &PlanEnv<'_>, reach: Reach, step: &mut Step<'_>) -> Result<bool> {
        let mut changed = step(self)?;
        for child in self.children(reach) {
            env.eval.check_cancelled()?;
            changed |= with_stack(|| child.top_down(env, reach, step))?;
        }
        Ok(changed)
    }

    pub(crate) fn bottom_up(&mut self, env: &PlanEnv<'_>, step: &mut Step<'_>) -> Result<bool> {
        let mut changed = false;
        for child in self.children(Reach::Alternatives) {
            env.eval.check_cancelled()?;
            changed |= with_stack(|| child.bottom_up(env, step))?;
        }
        Ok(step(self)? | changed)
    }

    /// Calls `look` for this query and all queries within `reach`.
    pub(crate) fn each_query(&mut self, reach: Reach, look: &mut dyn FnMut(&mut LogicalQuery)) {
        let mut open = vec![self];
        while let Some(query) = open.pop() {
            look(query);
            open.extend(query.children(reach));
        }
    }

    /// Calls `look` for each expression of this query's own block.
    pub(crate) fn each_expr(&mut self, look: &mut dyn FnMut(&mut Expr)) {
        match &mut self.body {
            LogicalBody::Select(select) => {
                select.tree.iter_mut().for_each(|tree| tree.each_condition(look));
                select
                    .conditions
                    .iter_mut()
                    .chain(&mut select.keys)
                    .for_each(&mut *look);
                over_groups(
                    &mut select.items,
                    &mut select.having,
                    &mut select.order,
                    &mut select.windows,
                )
                .for_each(|(expr, ..)| look(expr));
            }
            LogicalBody::Sorted { order, .. } => order.iter_mut().for_each(|(key, _)| look(key)),
            LogicalBody::Values(rows) => rows.iter_mut().flatten().for_each(&mut *look),
            LogicalBody::JsonTable { document, .. } => look(document),
            LogicalBody::SetOperation { .. }
            | LogicalBody::Shared(_)
            | LogicalBody::Recursive(_)
            | LogicalBody::Working(_) => {}
        }
        for call in &mut self.block.aggregates {
            call.args.iter_mut().for_each(&mut *look);
            call.order_by.iter_mut().for_each(|(key, _)| look(key));
        }
        for search in &mut self.block.searches {
            look(&mut search.request.text);
        }
        self.block.correlations.values_mut().flatten().for_each(look);
    }

    /// Returns whether executing the query evaluates a volatile operator that satisfies `test`.
    pub(crate) fn has_volatile(&mut self, test: fn(&Op) -> bool) -> bool {
        // These operators are volatile only because of other operators, which are visited too.
        let is_cause = |op: &Op| op.is_volatile() && !matches!(op, Op::Bound(_) | Op::Subquery { .. });
        let mut found = false;
        self.each_query(Reach::Inputs, &mut |query| {
            query.each_expr(&mut |expr| found = found || has_op(expr, |op| is_cause(op) && test(op)));
            let mut subqueries = query.block.subqueries.iter_mut();
            found = found || subqueries.any(|nested| nested.volatile && nested.query.has_volatile(test));
        });
        found
    }

    fn takes_locks(&mut self) -> bool {
        let mut found = false;
        self.each_query(Reach::Subqueries, &mut |query| found |= query.block.has_locks());
        found
    }

    /// Returns whether the query may omit the rows that its reader would discard. Locks, assignments and random
    /// numbers must apply to all rows. As in MySQL, stored functions need not.
    pub(crate) fn may_skip_rows(&mut self) -> bool {
        !self.has_volatile(|op| !is_stored_call(op)) && !self.takes_locks()
    }

    /// Returns whether it is unobservable how often, and for which rows, the query runs.
    pub(crate) fn is_pure(&mut self) -> bool {
        !self.has_volatile(|_| true) && !self.takes_locks()
    }

    /// Returns the query's references to the outer row by slot, with NULL for each slot that it does not read.
    pub(crate) fn outer_references(&mut self) -> Vec<Expr> {
        let mut found = Vec::new();
        let mut record = |node: &Expr| {
            if let Op::Outer { slot, .. } = node.op {
                found.resize(found.len().max(slot + 1), Expr::null());
                found[slot] = node.clone();
            }
        };
        self.each_query(Reach::Inputs, &mut |query| {
            query.each_expr(&mut |expr| walk(expr, &mut record))
        });
        found
    }

    /// Estimates the memory that the query occupies, in bytes.
    pub(crate) fn bytes(&mut self) -> usize {
        let mut bytes = 0;
        self.each_query(Reach::Alternatives, &mut |query| {
            bytes += size_of::<Subquery>() + query.block.sources.len() * size_of::<Source>();
            query.each_expr(&mut |expr| bytes += expr_bytes(expr));
        });
        bytes
    }

    /// Clones the query, on a stack that is large enough for deep nesting.
    pub(crate) fn copy(&self) -> LogicalQuery {
        const BYTES: usize = if cfg!(debug_assertions) { 16 << 20 } else { 1 << 20 };
        stacker::maybe_grow(BYTES, 4 * BYTES, || self.clone())
    }

    /// Clones the query for an optional optimization. Returns `None` if the memory quota does not allow it.
    pub(crate) fn try_copy(&mut self, env: &PlanEnv<'_>) -> Option<LogicalQuery> {
        env.may_copy(self.bytes()).then(|| self.copy())
    }

    /// Removes the subqueries to which nothing refers any longer.
    pub(crate) fn remove_unused_subqueries(&mut self) {
        let mut used = BTreeSet::new();
        let mut record = |node: &Expr| {
            if let Op::Subquery { id, .. } = node.op {
                used.insert(id.0);
            }
        };
        self.each_expr(&mut |expr| walk(expr, &mut record));
        let is_unused = |subquery: &mut Subquery| subquery.usage.is_some() && !used.contains(&subquery.id);
        for subquery in self.block.subqueries.extract_if(.., is_unused) {
            self.block.correlations.remove(&subquery.id);
        }
    }
}

/// The maximum stack space that one query level needs, and the size of the new stack segment that is
/// allocated when less than that remains.
const STACK_LEFT_BYTES: usize = 256 << 10;

const STACK_BYTES: usize = 2 << 20;

/// Runs one level of a recursion, on a new stack segment if the current one is nearly full.
pub(crate) fn with_stack<T>(level: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(STACK_LEFT_BYTES, STACK_BYTES, level)
}
