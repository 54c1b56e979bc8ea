//! Reorders consecutive semi-joins and anti-joins. They only remove rows, so any order gives the same result,
//! and the join with the lowest cost per removed row should run first.

use crate::physical::cost;
use ilmenite_plan::{JoinKind, JoinMethod, Node, NodeKind};

/// The factor by which a new order of semi-joins must be cheaper than the order in which they are written.
/// The margin is needed because the selectivities are rough guesses.
const BETTER: f64 = 2.0;

/// Moves a semi-join or anti-join below any semi-joins and anti-joins in its left input that cost more per
/// removed row, so that it runs before them.
pub(crate) fn sink(node: &mut Node) {
    let Some((cost, taken)) = sieve(node) else {
        return;
    };
    let NodeKind::Join(upper) = &mut node.kind else {
        return;
    };
    let is_worse = |(its_cost, its_taken): (f64, f64)| BETTER * cost * its_taken < its_cost * taken;
    if !sieve(&upper.left).is_some_and(is_worse) {
        return;
    }
    let mut lower = std::mem::replace(&mut upper.left, Node::new(0.0, NodeKind::Empty));
    if let NodeKind::Join(join) = &mut lower.kind {
        std::mem::swap(&mut upper.left, &mut join.left);
        lower.rows = node.rows;
        node.rows = upper.left.rows * (1.0 - taken);
        std::mem::swap(node, &mut join.left);
        sink(&mut join.left);
    }
    *node = lower;
}

/// For a semi-join or anti-join that uses index lookups on one table, returns the cost per left row and the
/// fraction of left rows removed.
fn sieve(node: &Node) -> Option<(f64, f64)> {
    let NodeKind::Join(join) = &node.kind else {
        return None;
    };
    match (join.kind, &join.method, &join.right.kind) {
        (JoinKind::Semi | JoinKind::Anti, JoinMethod::Index, NodeKind::Table(scan))
            if join.left.rows > 0.0 =>
        {
            let taken = (1.0 - node.rows / join.left.rows).max(0.0);
            Some((cost::of_path(&scan.path, scan.scan_rows, 1.0), taken))
        }
        _ => None,
    }
}
