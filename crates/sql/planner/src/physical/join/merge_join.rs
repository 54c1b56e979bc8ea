//! Merge join planning. Both inputs are sorted by the join keys, so only the right rows with the current key
//! value are buffered.
//!
//! A vectorized hash join is faster as long as its hash table fits in memory, but the joins of an UPDATE or DELETE
//! are not vectorized. Without a hint, a merge join is therefore chosen only if both inputs are large and already
//! sorted, and the right input is unique on the join keys. Uniqueness is required because the buffered rows of one key
//! cannot spill to disk. Inputs are sorted for a merge join only if a hint requests it.

use std::sync::Arc;

use ilmenite_expr::{CmpOp, Comparer, Expr, Op};
use ilmenite_plan::{JoinMethod, Node, NodeKind, Slot, SortKey, expr_text};
use ilmenite_types::TypeCode;

use super::method::PendingJoin;
use crate::condition::equality;
use crate::physical::Planner;
use crate::physical::node_builders::sort;

/// The number of rows at which a hash table roughly fills a statement's default memory quota.
const MANY_ROWS: f64 = 10_000_000.0;
/// The number of rows from which an UPDATE or DELETE gains from needing no hash table.
const MANY_WRITE_ROWS: f64 = 10_000.0;

/// The left and right sort keys of one join equality.
type MergeKeyPair = (SortKey, SortKey);

impl Planner<'_> {
    /// Returns the merge keys if a merge join should be used. In that case, the key equalities are removed
    /// from `sides.on`, and both inputs are made to return rows in key order.
    pub(super) fn merged(&self, sides: &mut PendingJoin, right: &mut Node) -> Option<Vec<MergeKeyPair>> {
        let hinted = self.block.hints.by_merge;
        let is_hinted = sides.left_set & !hinted == 0 || sides.right_set & !hinted == 0;
        let may_be = (sides.left_set | sides.right_set) & self.block.hints.not_by_merge == 0;
        let many = if self.block.is_write {
            MANY_WRITE_ROWS
        } else {
            MANY_ROWS
        };
        let is_worth_it = may_be && right.rows >= many && sides.left.rows >= many / 10.0;
        if !is_hinted && !is_worth_it {
            return None;
        }
        let (mut pairs, mut others) = (Vec::new(), Vec::new());
        for condition in &sides.on {
            let sources = |expr: &Expr| self.block.sources_of(expr);
            match equality(condition, sides.left_set, sides.right_set, sources) {
                // Do not use a merge join if any equality cannot be a merge key, because the join would then
                // have to compare all pairs of rows that match on the other keys.
                Some((left, right)) => pairs.push((
                    compared_column(condition, left)?,
                    compared_column(condition, right)?,
                )),
                None => others.push(condition.clone()),
            }
        }
        let left_key: fn(&MergeKeyPair) -> &SortKey = |(left, _)| left;
        let right_key: fn(&MergeKeyPair) -> &SortKey = |(_, right)| right;
        let equated = slots(&pairs, right_key);
        let is_equated = |key: &Vec<Slot>| key.iter().all(|slot| equated.contains(slot));
        if pairs.is_empty() || !(is_hinted || self.keys_of_rows(right).iter().any(is_equated)) {
            return None;
        }
        let is_left_sorted = self.arrange(&sides.left, &mut pairs, left_key);
        let is_right_sorted = match is_left_sorted {
            true => self.is_sorted(right, &slots(&pairs, right_key)),
            false => self.arrange(right, &mut pairs, right_key),
        };
        let may_sort = is_hinted && (is_left_sorted || !sides.keeps_order);
        if !(may_sort || (is_left_sorted && is_right_sorted)) {
            return None;
        }
        for (node, is_sorted, key) in [
            (&mut sides.left, is_left_sorted, left_key),
            (right, is_right_sorted, right_key),
        ] {
            if is_sorted {
                keep_order(node);
            } else {
                let unsorted = std::mem::replace(node, Node::new(0.0, NodeKind::Empty));
                *node = sort(unsorted, pairs.iter().map(key).cloned().collect(), None);
            }
        }
        sides.on = others;
        Some(pairs)
    }

    /// Reorders `pairs` to match the sort order of the node's rows. Returns whether such an order exists.
    fn arrange(&self, node: &Node, pairs: &mut [MergeKeyPair], key: fn(&MergeKeyPair) -> &SortKey) -> bool {
        (0..pairs.len()).all(|done| {
            (done..pairs.len()).any(|next| {
                pairs.swap(done, next);
                self.is_sorted(node, &slots(&pairs[..=done], key))
            })
        })
    }

    fn is_sorted(&self, node: &Node, by: &[Slot]) -> bool {
        match &node.kind {
            NodeKind::Table(scan) => self.comes_in_order(scan, by),
            NodeKind::Filter { input, .. } => self.is_sorted(input, by),
            NodeKind::Sort { keys, .. } => {
                let ascending = keys.iter().take_while(|key| !key.descending);
                Vec::from_iter(ascending.map(|key| key.slot)).starts_with(by)
            }
            NodeKind::Join(join) => {
                matches!(join.method, JoinMethod::Merge { .. }) && self.is_sorted(&join.left, by)
            }
            _ => false,
        }
    }
}

fn keep_order(node: &mut Node) {
    match &mut node.kind {
        NodeKind::Table(scan) => {
            if let Some(scan) = Arc::get_mut(scan) {
                scan.keep_order = true;
            }
        }
        NodeKind::Filter { input, .. } => keep_order(input),
        _ => {}
    }
}

fn slots(pairs: &[MergeKeyPair], key: fn(&MergeKeyPair) -> &SortKey) -> Vec<Slot> {
    pairs.iter().map(|pair| key(pair).slot).collect()
}

/// Returns the sort key for an operand of an equality, if it is a column and the comparison agrees with its order.
pub(super) fn compared_column(equality: &Expr, operand: &Expr) -> Option<SortKey> {
    let comparer = match &equality.op {
        Op::Compare(CmpOp::Eq, comparer) => comparer.clone(),
        _ => Comparer::Int,
    };
    let (Op::Column { slot, .. }, ty) = (&operand.op, operand.field_type()) else {
        return None;
    };
    // TIMESTAMP is excluded because keys are ordered by UTC, whereas rows hold local time, which moves
    // backwards when daylight saving time ends.
    let is_plain = !matches!(
        ty.tp,
        TypeCode::Timestamp | TypeCode::Enum | TypeCode::Set | TypeCode::Json
    );
    (is_plain && Comparer::for_type(ty) == comparer).then(|| SortKey {
        slot: *slot,
        descending: false,
        comparer,
        text: expr_text(operand),
    })
}
