//! Matches predicates against the columns of a key, to find the bounds of its ranges.

use ilmenite_expr::{Expr, Op, SubqueryUse};
use ilmenite_plan::expr_analysis::walk;
use ilmenite_plan::{ColumnBound, pinned};
use ilmenite_types::TypeCode;

use super::AccessPathSelector;
use super::key::{AccessKey, KeyColumn};
use crate::condition::is_volatile;
use crate::condition::range_analysis::{RangeMatch, match_condition, match_exclusions};

/// The result of matching predicates against the columns of a key.
pub(super) struct KeyPredicateMatch<'c> {
    /// The bounds on the leading columns of the key.
    pub bounds: Vec<ColumnBound>,
    /// The predicates that the key bounds do not fully enforce, and that must be rechecked as filters. Each
    /// has a flag that is true if the row estimate for the bounds already includes the predicate's
    /// selectivity.
    pub residual: Vec<(&'c Expr, bool)>,
    /// Whether every key column is restricted to single values. If the key is unique, each combination of
    /// values then matches at most one row.
    pub points: bool,
}

impl AccessPathSelector<'_> {
    /// Derives bounds on the leading columns of the key from the range predicates on those columns.
    ///
    /// If `by_subqueries` is set, a bound may also use a subquery that runs before the table is read, either
    /// once or for each outer row of the join.
    pub(super) fn bounded<'c>(
        &self,
        key: &AccessKey<'_>,
        conditions: &'c [Expr],
        by_subqueries: bool,
    ) -> KeyPredicateMatch<'c> {
        if let Some(index) = key.index.filter(|index| index.is_spatial()) {
            return self.cells_bounded(index, conditions, by_subqueries);
        }
        let fixed = |expr: &Expr| self.is_known(expr, by_subqueries);
        let eval = &self.planner.env.eval;
        let mut used = vec![false; conditions.len()];
        let mut counted = vec![false; conditions.len()];
        // Whether each preceding key column is restricted to exactly one value. Only then is the key range
        // guaranteed to enforce the predicates on the next column, so that they need no recheck.
        let mut certain = true;
        let mut bounds: Vec<ColumnBound> = Vec::new();
        for &KeyColumn {
            at: column, whole, ..
        } in &key.columns
        {
            let ty = &self.table.info.columns[column].field_type;
            if ty.array {
                let at = self.request.source;
                let Some(elements) = self.planner.elements_bound(at, column, conditions, &fixed) else {
                    break;
                };
                let all = vec![vec![elements]];
                bounds.push(ColumnBound { column, all });
                certain = false;
                continue;
            }
            let Some(slot) = self.source.slot_of(column) else {
                break;
            };
            let mut all = Vec::new();
            let mut tied = false;
            for (at, condition) in conditions.iter().enumerate() {
                let Some(RangeMatch { union, exact }) = match_condition(condition, slot, ty, &fixed, eval)
                else {
                    let gaps = match_exclusions(condition, slot, ty, &fixed, eval);
                    counted[at] |= !gaps.is_empty();
                    all.extend(gaps);
                    continue;
                };
                // A local time can map to two TIMESTAMP values when daylight saving time ends, so a TIMESTAMP
                // predicate is rechecked as a filter.
                let exact = exact && whole && ty.tp != TypeCode::Timestamp;
                used[at] |= exact && certain;
                counted[at] = true;
                tied |= exact && pinned(&union) == Some(1);
                all.push(union);
            }
            if all.is_empty() {
                break;
            }
            let bound = ColumnBound { column, all };
            let goes_on = whole && bound.pinned().is_some();
            certain &= tied;
            bounds.push(bound);
            if !goes_on {
                break;
            }
        }
        let points = bounds.len() == key.columns.len()
            && !bounds.is_empty()
            && key.is_whole()
            && bounds.iter().all(|bound| bound.points().is_some());
        // Predicates that are not marked in `used` remain as filters. If a column has an equality and other
        // predicates, the final key range may show only the equality. The others are still enforced, because
        // their ranges are intersected with the equality, so they need no filter.
        let left = conditions
            .iter()
            .zip(&counted)
            .zip(&used)
            .filter(|(_, used)| !**used);
        KeyPredicateMatch {
            residual: left
                .map(|((condition, counted), _)| (condition, *counted))
                .collect(),
            bounds,
            points,
        }
    }

    /// Returns whether `expr` can be evaluated before this table is read, so that it can serve as a range
    /// bound. It must not reference this table or a table that is joined later.
    pub(super) fn is_known(&self, expr: &Expr, by_subqueries: bool) -> bool {
        let mut known = true;
        walk(expr, &mut |node| {
            known &= match &node.op {
                Op::Column { slot, .. } => self
                    .block
                    .owners
                    .get(*slot)
                    .is_some_and(|owner| self.request.available & (1 << owner) != 0),
                Op::Subquery { fixed, usage, .. } => {
                    let available = self.request.available;
                    let is_of_others = || self.planner.block.sources_of(node) & !available == 0;
                    by_subqueries
                        && match available {
                            0 => *fixed,
                            _ => !fixed && *usage == SubqueryUse::Scalar && is_of_others(),
                        }
                }
                Op::Aggregate { .. } | Op::Window { .. } | Op::Row => false,
                _ => true,
            };
        });
        known && !is_volatile(expr)
    }
}
