//! Semi and anti joins over each other only take rows away, in whatever order: the one that does so for less comes first.

use crate::{JoinKind, JoinMethod, Node, NodeKind, cost};

/// How much of the rows passes is little more than a guess: the order as written gives way only to one that is so much better.
const BETTER: f64 = 2.0;

/// Moves the join below those of its left side that cost more for each row they take away.
pub(super) fn sink(node: &mut Node) {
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

/// Of a semi or an anti join that looks up in one table: what a left row costs, and how much of them it takes away.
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
