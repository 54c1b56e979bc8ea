//! Traversal of a plan tree, from an operator down to its inputs.

use crate::{Node, NodeKind};

pub fn visit<'n>(node: &'n Node, look: &mut dyn FnMut(&'n Node)) {
    look(node);
    each_input(node, &mut |input| visit(input, look));
}

/// Returns the depth of the plan tree, counting the root. `of_shared` returns the depth of the materialized
/// CTE plan with a given subquery ID. The traversal is iterative, so it cannot overflow the stack.
pub fn levels(root: &Node, of_shared: impl Fn(usize) -> usize) -> usize {
    let (mut most, mut open, mut next) = (0, Vec::new(), Some((root, 1)));
    while let Some((node, level)) = next {
        most = most.max(match &node.kind {
            NodeKind::Cte(scan) => level + of_shared(scan.subquery),
            _ => level,
        });
        each_input(node, &mut |input| open.push((input, level + 1)));
        next = open.pop();
    }
    most
}

pub fn each_input<'n>(node: &'n Node, each: &mut dyn FnMut(&'n Node)) {
    match &node.kind {
        NodeKind::Dual { .. }
        | NodeKind::Empty
        | NodeKind::Table(_)
        | NodeKind::Virtual(_)
        | NodeKind::Values { .. }
        | NodeKind::Cte(_)
        | NodeKind::JsonTable { .. }
        | NodeKind::Working { .. } => {}
        NodeKind::Derived(derived) => each(&derived.query.root),
        NodeKind::Filter { input, .. }
        | NodeKind::Project { input, .. }
        | NodeKind::Expand { input, .. }
        | NodeKind::Distinct { input, .. }
        | NodeKind::Sort { input, .. }
        | NodeKind::Limit { input, .. }
        | NodeKind::Leading { input, .. }
        | NodeKind::IntoVariables { input, .. }
        | NodeKind::Cut { input, .. } => each(input),
        NodeKind::Join(join) => {
            each(&join.left);
            each(&join.right);
        }
        NodeKind::SemiJoin(join) => each(&join.input),
        NodeKind::Window(window) => each(&window.input),
        NodeKind::Recursive(recursive) => {
            each(&recursive.seeds);
            each(&recursive.step);
        }
        NodeKind::Aggregate(aggregate) => each(&aggregate.input),
        NodeKind::Union(union) | NodeKind::IndexMerge(union) => union.inputs.iter().for_each(each),
        NodeKind::SetOp(set) => {
            each(&set.left);
            each(&set.right);
        }
    }
}
