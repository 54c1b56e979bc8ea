//! Makes a long list in a filter cost one hash lookup for each row, instead of one comparison for each item.
//!
//! The lists are `x IN (?, ?, …)`, whose values the expression builder does not know, and lists of composite keys:
//! `(a, b) IN ((1, 2), …)`, which is compiled as `a = 1 AND b = 2 OR …`.

use std::sync::Arc;

use ahash::AHashMap;
use ilmenite_error::Result;
use ilmenite_kernel::compare::{CmpOp, Comparer, InSet};
use ilmenite_kernel::context::EvalContext;
use ilmenite_types::Datum;

use crate::agg::key::append_group_key;
use crate::node::{Expr, Op};

/// The number of items from which a list is hashed.
const MIN_ITEMS: usize = 32;

/// The branches of an [`Op::HashedOr`], by the values that they require of some columns.
#[derive(Debug)]
pub struct BranchIndex {
    /// The position in each branch of an equality on the same column, and its comparer.
    equalities: Vec<(usize, Comparer)>,
    branches: AHashMap<Vec<u8>, Vec<u32>>,
}

impl Expr {
    /// Returns whether the expression is a list that `hash_list` may speed up.
    pub fn is_long_list(&self) -> bool {
        self.args.len() >= MIN_ITEMS && matches!(self.op, Op::Or | Op::In { set: None, .. })
    }

    /// Hashes a long list in a filter by the current values of its items, if they can be evaluated without a warning.
    /// The result is valid only for the parameters in `ctx`, and no longer tells FALSE from UNKNOWN.
    pub fn hash_list(&mut self, ctx: &EvalContext) {
        let (mark, before) = (ctx.warnings.mark(), ctx.warnings.count());
        let hashed = match &self.op {
            Op::In {
                negated, comparers, ..
            } => {
                let values: Option<Vec<Datum>> =
                    self.args[1..].iter().map(|item| value_of(item, ctx)).collect();
                let set = values.and_then(|values| InSet::build(&Vec::from_iter(&values), comparers));
                set.map(|set| Op::In {
                    negated: *negated,
                    comparers: comparers.clone(),
                    set: Some(Arc::new(set)),
                })
            }
            Op::Or if !self.is_volatile() => {
                BranchIndex::of(&self.args, ctx).map(|index| Op::HashedOr(Arc::new(index)))
            }
            _ => None,
        };
        if let Some(op) = hashed.filter(|_| ctx.warnings.count() == before) {
            self.op = op;
        }
        ctx.warnings.back_to(&mark);
    }
}

/// Evaluates a constant or a parameter, with its casts.
fn value_of(item: &Expr, ctx: &EvalContext) -> Option<Datum> {
    is_given(item).then(|| item.eval(&[], ctx).ok())?
}

fn is_given(item: &Expr) -> bool {
    matches!(item.op, Op::Const { .. } | Op::Param(_) | Op::Cast { .. }) && item.args.iter().all(is_given)
}

/// Returns the conjuncts of a branch.
fn parts(branch: &Expr) -> &[Expr] {
    match branch.op {
        Op::And => &branch.args,
        _ => std::slice::from_ref(branch),
    }
}

impl BranchIndex {
    fn of(branches: &[Expr], ctx: &EvalContext) -> Option<BranchIndex> {
        let equality = |(at, first): (usize, &Expr)| {
            let comparer = match &first.op {
                Op::CompareInt(CmpOp::Eq) => Comparer::Int,
                Op::Compare(CmpOp::Eq, comparer) => comparer.clone(),
                _ => return None,
            };
            let is_alike =
                |part: &Expr| part.op == first.op && part.args[0] == first.args[0] && is_given(&part.args[1]);
            let is_shared = branches
                .iter()
                .all(|branch| parts(branch).get(at).is_some_and(is_alike));
            (is_shared && matches!(first.args[0].op, Op::Column { .. })).then_some((at, comparer))
        };
        let mut index = BranchIndex {
            equalities: parts(&branches[0])
                .iter()
                .enumerate()
                .filter_map(equality)
                .collect(),
            branches: AHashMap::with_capacity(branches.len()),
        };
        for (at, branch) in (0..).zip(branches) {
            let key = index.key(branch, 1, &[], ctx).ok()?;
            index.branches.entry(key).or_default().push(at);
        }
        (!index.equalities.is_empty()).then_some(index)
    }

    /// Encodes one `side` of the equalities of a branch.
    fn key(&self, branch: &Expr, side: usize, row: &[Datum], ctx: &EvalContext) -> Result<Vec<u8>> {
        let mut key = Vec::with_capacity(16 * self.equalities.len());
        for (at, comparer) in &self.equalities {
            let value = parts(branch)[*at].args[side].eval_ref(row, ctx)?;
            append_group_key(&value, comparer, ctx, &mut key)?;
        }
        Ok(key)
    }

    /// Returns whether one of the `branches` is true for the row.
    pub(crate) fn matches(&self, branches: &[Expr], row: &[Datum], ctx: &EvalContext) -> Result<bool> {
        let key = self.key(&branches[0], 0, row, ctx)?;
        for at in self.branches.get(&key).into_iter().flatten() {
            if branches[*at as usize].eval_bool(row, ctx)? == Some(true) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
