//! Index merge: `a = 1 OR b = 2` by one key for each branch. Each leaves out the rows of the branches before it, so that no row comes
//! twice and none has to be remembered.

use ilmenite_error::Result;
use ilmenite_expr::{Expr, Op};

use super::{Choice, Request};
use crate::binder::Binder;
use crate::condition::{all_of, branches_of};
use crate::cost;

/// Of an OR, and ORs that are tried: each branch carries all other conditions.
const MAX_BRANCHES: usize = 16;
const MAX_ORS: usize = 4;

/// How a table is read.
pub(crate) struct Paths {
    /// One, or one for each branch of an OR.
    pub choices: Vec<Choice>,
    pub rows: f64,
    pub cost: f64,
}

impl Binder<'_> {
    /// The cheapest path for the request, or several.
    pub(crate) fn choose_paths(&self, request: &Request<'_>) -> Result<Paths> {
        let single = self.choose_path(request)?;
        let mut best = Paths {
            rows: single.rows,
            cost: single.cost,
            choices: vec![single],
        };
        // Joins rely on the order of the table that leads them.
        if request.about || !self.may_merge_indexes(request.level, request.source) {
            return Ok(best);
        }
        // An OR over one column is several ranges of one path already.
        let is_bounded = !best.choices[0].path.bounds().is_empty();
        let is_ranges = |or: &Expr| {
            let mut columns = Vec::new();
            self.columns_read(request.level, request.source, or, &mut columns);
            is_bounded && columns.iter().all(|column| *column == columns[0])
        };
        let is_hinted = self.blocks[request.level].sources[request.source].hints.merges;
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

    fn by_branches(&self, request: &Request<'_>, at: usize) -> Result<Option<Paths>> {
        let mut others = request.conditions.to_vec();
        let or = others.remove(at);
        let branches = branches_of(&or);
        if branches.len() > MAX_BRANCHES {
            return Ok(None);
        }
        let (mut choices, mut before) = (Vec::new(), Vec::new());
        for branch in branches {
            let conditions = [&branch[..], &others].concat();
            let mut choice = self.choose_path(&Request {
                available: request.available,
                ..Request::alone(request.level, request.source, &conditions)
            })?;
            if choice.path.bounds().is_empty() {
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
        Ok(Some(Paths { choices, rows, cost }))
    }
}
