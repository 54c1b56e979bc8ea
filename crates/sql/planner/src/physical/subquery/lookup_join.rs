//! Converts an uncorrelated IN subquery to a join if one lookup for each outer row is cheaper than running the whole
//! subquery. In a write, this also avoids locking all of the subquery's rows.

use ilmenite_error::Result;
use ilmenite_expr::{Expr, Op};

use crate::logical::join_tree::FromTree;
use crate::physical::Planner;
use crate::physical::access::AccessRequest;
use crate::physical::cost;
use crate::rewrite::subquery_unnesting::{equivalent_join, join_subquery};
use crate::safety_limits::work;

impl Planner<'_> {
    /// Moves such predicates from `conditions`, which must be WHERE conjuncts, into `tree`.
    pub(crate) fn join_subqueries(&mut self, tree: &mut FromTree, conditions: &mut Vec<Expr>) -> Result<()> {
        // The predicates of a written view are also its checks, which need their subqueries.
        if self.block.is_write && self.block.sources.iter().any(|source| source.read_for.is_some()) {
            return Ok(());
        }
        let plain = Vec::from_iter(
            conditions
                .iter()
                .filter(|condition| !matches!(condition.op, Op::Subquery { .. }))
                .cloned(),
        );
        for condition in std::mem::take(conditions) {
            if let (Op::Subquery { id, fixed: true, .. }, [x]) = (&condition.op, &condition.args[..])
                && let Some(flat) = self.forms.get_mut(&id.0).and_then(|forms| forms.flattened.take())
                && let Some(kind) = equivalent_join(self.env, &self.block, tree, &condition, &flat)
                && self.is_asked_seldom(x, &plain, id.0)?
            {
                join_subquery(&mut self.block, tree, &condition, kind, flat)?;
            } else {
                conditions.push(condition);
            }
        }
        Ok(())
    }

    /// Returns whether, for `x IN (SELECT …)`, so few rows of the table of `x` pass `conditions` that one
    /// lookup for each row is cheaper than running the whole subquery.
    fn is_asked_seldom(&self, x: &Expr, conditions: &[Expr], subquery: usize) -> Result<bool> {
        let (rows, whole) = (self.rows_that_ask(x, conditions)?, self.subplans.get(subquery));
        // Locks outweigh the overhead of a lookup.
        let lookup = if self.env.locks_all_reads { 1.0 } else { cost::RUN };
        Ok(rows
            .zip(whole)
            .is_some_and(|(rows, whole)| rows * lookup < work(&whole.plan.root)))
    }

    /// Estimates how many rows of the table of `x` satisfy `conditions`. Returns `None` if `x` is not a base
    /// table column.
    pub(crate) fn rows_that_ask(&self, x: &Expr, conditions: &[Expr]) -> Result<Option<f64>> {
        let block = &self.block;
        let source = match x.op {
            Op::Column { slot, .. } => block.owner(slot).map(|(source, _)| source),
            _ => None,
        };
        let Some(source) = source.filter(|source| block.sources[*source].table().is_some()) else {
            return Ok(None);
        };
        let own = conditions
            .iter()
            .filter(|condition| self.block.sources_of(condition) == 1 << source);
        let own: Vec<Expr> = own.cloned().collect();
        Ok(Some(self.choose_path(&AccessRequest::alone(source, &own))?.rows))
    }
}
