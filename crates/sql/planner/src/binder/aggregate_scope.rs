//! Determines which query an aggregate belongs to, which is not always the query in which it is written.
//!
//! An aggregate is computed over the rows of the innermost query whose columns its arguments reference. In
//! `HAVING EXISTS (SELECT … WHERE SUM(o.a) = …)`, that is the query that reads `o`. If the subquery appears
//! in a clause of that query that does not allow aggregates, the aggregate belongs to the query in which it
//! is written or to an intermediate query.

use ilmenite_error::{Error, Result};
use ilmenite_expr::{AggregateCall, Expr, Op};

use super::Binder;
use crate::condition::{has_op, same_call};

impl Binder<'_> {
    /// Registers an aggregate written in block `level` with the block that computes it, and returns the
    /// expression that refers to its result. `read_before` holds each block's number of outer references
    /// before the arguments were bound.
    pub(super) fn aggregate(
        &mut self,
        level: usize,
        call: AggregateCall,
        read_before: &[usize],
    ) -> Result<Expr> {
        if args(&call).any(|arg| has_op(arg, |op| matches!(op, Op::Aggregate { .. }))) {
            return Err(Error::invalid_group_func());
        }
        // Collect the queries that could compute the aggregate, each with the call rewritten in that query's
        // terms. They range from this query outwards to the query whose columns the call references.
        let mut places = vec![(level, call)];
        while let Some((at, call)) = places.last()
            && let Some(next) = self.seen_from_around(*at, call)
        {
            places.push(next);
        }
        let reads = |(_, call): &(usize, AggregateCall)| args(call).any(|arg| has_op(arg, is_column));
        if places.last().is_some_and(reads) {
            places.rotate_right(1);
        }
        let may = |at: usize| {
            let block = &self.blocks[at];
            block.groups && block.clause.may_aggregate() && !block.in_aggregate
        };
        let place = places.into_iter().find(|(at, _)| may(*at));
        let (owner, call) = place.ok_or_else(Error::invalid_group_func)?;
        // An aggregate nested in another aggregate is valid only if it references an outer query's columns
        // and therefore belongs to that query.
        if self.blocks[level].in_aggregate && !args(&call).any(|arg| has_op(arg, is_column)) {
            return Err(Error::invalid_group_func());
        }
        let mut expr = self.result_of(owner, call);
        // An outer query computes the aggregate, so the query blocks in between no longer need to pass its
        // arguments inwards. Remove the outer references that binding the arguments added to those blocks.
        let between = read_before.iter().enumerate().take(level).skip(owner + 1);
        for (at, before) in between {
            self.blocks[at].outer.truncate(*before);
            if self.blocks[at].carrier {
                expr = self.outer(at, expr);
            }
        }
        Ok(expr)
    }

    /// Rewrites an aggregate call in terms of the query that encloses block `level`, and returns that query's
    /// level with the call. Returns `None` if there is no enclosing query or the call references the block's
    /// own rows.
    fn seen_from_around(&self, level: usize, call: &AggregateCall) -> Option<(usize, AggregateCall)> {
        let own = |op: &Op| is_column(op) || matches!(op, Op::Subquery { .. });
        if args(call).any(|arg| has_op(arg, own)) {
            return None;
        }
        let carrier = &self.blocks[self.blocks[level].parent?];
        let mut call = call.clone();
        let order = call.order_by.iter_mut().map(|(expr, _)| expr);
        for arg in call.args.iter_mut().chain(order) {
            *arg = moved_out(arg, &carrier.outer);
        }
        Some((carrier.parent?, call))
    }

    fn result_of(&mut self, level: usize, call: AggregateCall) -> Expr {
        let aggregates = &mut self.blocks[level].aggregates;
        let known = aggregates.iter().position(|known| same_call(known, &call));
        let result = call.result(known.unwrap_or(aggregates.len()));
        if known.is_none() {
            aggregates.push(call);
        }
        result
    }
}

fn args(call: &AggregateCall) -> impl Iterator<Item = &Expr> {
    call.args.iter().chain(call.order_by.iter().map(|(expr, _)| expr))
}

fn is_column(op: &Op) -> bool {
    matches!(op, Op::Column { .. })
}

/// Returns `expr` with each outer reference replaced by the corresponding expression in `outer`.
fn moved_out(expr: &Expr, outer: &[Expr]) -> Expr {
    if let Op::Outer { slot, .. } = &expr.op {
        return outer[*slot].clone();
    }
    let mut moved = expr.clone();
    moved.args = expr.args.iter().map(|arg| moved_out(arg, outer)).collect();
    moved
}
