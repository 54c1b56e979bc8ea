//! Index merge (union): evaluates `a = 1 OR b = 2` with a separate key for each branch. Each branch filters
//! out the rows that match earlier branches, so no row is returned twice and no deduplication state is
//! needed.

use ilmenite_error::Result;
use ilmenite_expr::{Expr, Op};

use super::{AccessRequest, CostedAccessPath};
use crate::condition::{all_of, borrowed_branches, branches_of};
use crate::optimizer_switch::Optimization;
use crate::physical::Planner;
use crate::physical::cost;

/// The maximum number of branches in an OR, and the maximum number of ORs, that are considered for index
/// merge. They bound planning work, because each branch gets a copy of all other predicates.
const MAX_BRANCHES: usize = 16;
const MAX_ORS: usize = 4;

/// The chosen way to read a table: a single access path or an index merge.
pub(crate) struct TableAccessPlan {
    /// A single access path, or one access path for each branch of an OR.
    pub choices: Vec<CostedAccessPath>,
    pub rows: f64,
    pub cost: f64,
}

impl Planner<'_> {
    /// Returns whether the optimizer switches and hints allow index merge for the source.
    pub(crate) fn may_merge_indexes(&self, source: usize) -> bool {
        self.env.may(Optimization::IndexMerge) && self.block.hints.by_one_key & (1 << source) == 0
    }

    /// Returns the cheapest way to read the table, considering both single access paths and index merge.
    pub(crate) fn choose_paths(&self, request: &AccessRequest<'_>) -> Result<TableAccessPlan> {
        let single = self.choose_path(request)?;
        let mut best = TableAccessPlan {
            rows: single.rows,
            cost: single.cost,
            choices: vec![single],
        };
        // Do not use index merge for the first table of a join with a LIMIT, because the join relies on that
        // table's row order.
        if request.about || !self.may_merge_indexes(request.source) {
            return Ok(best);
        }
        // An OR over a single column needs no index merge, because one access path already covers it with
        // several ranges.
        let is_bounded = !best.choices[0].path.bounds().is_empty();
        let is_ranges = |or: &Expr| {
            let mut columns = Vec::new();
            self.block.columns_read(request.source, or, &mut columns);
            is_bounded && columns.iter().all(|column| *column == columns[0])
        };
        let is_hinted = self.block.sources[request.source].hints.merges;
        let ors = request
            .conditions
            .iter()
            .enumerate()
            .filter(|(_, or)| matches!(or.op, Op::Or) && !or.is_volatile() && !is_ranges(or));
        for (at, _) in ors.take(MAX_ORS) {
            if let Some(merged) = self
                .by_branches(request, at)?
                .filter(|merged| merged.cost < best.cost || (is_hinted && best.choices.len() == 1))
            {
                best = merged;
            }
        }
        Ok(best)
    }

    fn by_branches(&self, request: &AccessRequest<'_>, at: usize) -> Result<Option<TableAccessPlan>> {
        if borrowed_branches(&request.conditions[at]).len() > MAX_BRANCHES {
            return Ok(None);
        }
        let mut others = request.conditions.to_vec();
        let or = others.remove(at);
        let branches = branches_of(&or);
        let (mut choices, mut before) = (Vec::new(), Vec::new());
        for branch in branches {
            let conditions = [&branch[..], &others].concat();
            let mut choice = self.choose_path(&AccessRequest {
                available: request.available,
                ..AccessRequest::alone(request.source, &conditions)
            })?;
            if choice.path.bounds().is_empty() && choice.driver.is_none() {
                return Ok(None);
            }
            choice.filter.extend_from_slice(&before);
            choices.push(choice);
            let not_true = Op::IsTruth {
                truth: true,
                negated: true,
            };
            before.push(Expr::new(
                not_true,
                vec![all_of(&or, branch)],
                or.field_type().clone(),
            ));
        }
        let rows = choices.iter().map(|choice| choice.rows).sum();
        let sorting = if request.order.is_empty() {
            0.0
        } else {
            cost::sorted(rows)
        };
        let cost = choices.iter().map(|choice| choice.cost + cost::SEEK).sum::<f64>() + sorting;
        Ok(Some(TableAccessPlan { choices, rows, cost }))
    }
}
