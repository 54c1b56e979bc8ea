//! Derives the unique keys of an operator's rows, for cardinality estimation and for joins.

use ilmenite_expr::{Expr, Op};
use ilmenite_plan::{Node, NodeKind, Slot};

use super::Planner;
use crate::context::PlanEnv;
use crate::logical::block::QueryBlock;
use crate::logical::keys::{base_keys, keys_of_table};

impl Planner<'_> {
    /// Returns the unique keys of an operator's output, each as a list of slots.
    pub(crate) fn keys_of_rows(&self, node: &Node) -> Vec<Vec<Slot>> {
        // Map each key to output slots, and drop any key whose columns are not all in the output.
        let moved = |keys: Vec<Vec<Slot>>, to: &dyn Fn(Slot) -> Option<Slot>| -> Vec<Vec<Slot>> {
            let keys = keys.into_iter();
            keys.filter_map(|key| key.into_iter().map(to).collect()).collect()
        };
        let place = |columns: &[(usize, Slot)], column: usize| {
            let found = columns.iter().find(|(from, _)| *from == column);
            found.map(|(_, slot)| *slot)
        };
        match &node.kind {
            NodeKind::Table(scan) => moved(keys_of_table(self.env, &scan.table), &|column| {
                place(&scan.columns, column)
            }),
            NodeKind::Derived(scan) => {
                let keys = self.keys_of_rows(&scan.query.root);
                moved(keys, &|column| place(&scan.columns, column))
            }
            NodeKind::Cte(scan) => match self.subplans.plans.get(scan.subquery) {
                Some(Some(cte)) => self.keys_of_rows(&cte.plan.root),
                _ => Vec::new(),
            },
            NodeKind::Project { input, exprs } => moved(self.keys_of_rows(input), &|from| {
                let is_it = |expr: &Expr| matches!(&expr.op, Op::Column { slot, .. } if *slot == from);
                exprs.iter().position(is_it)
            }),
            NodeKind::Cut { input, width } => {
                moved(self.keys_of_rows(input), &|slot| (slot < *width).then_some(slot))
            }
            NodeKind::Filter { input, .. }
            | NodeKind::Sort { input, .. }
            | NodeKind::Limit { input, .. }
            | NodeKind::Leading { input, .. } => self.keys_of_rows(input),
            NodeKind::IndexMerge(merge) => self.keys_of_rows(&merge.inputs[0]),
            NodeKind::SemiJoin(join) => self.keys_of_rows(&join.input),
            NodeKind::Aggregate(aggregate) => vec![(0..aggregate.keys.len()).collect()],
            _ => Vec::new(),
        }
    }
}
/// Returns the number of distinct values of a column, if it is a unique key of its table.
pub(super) fn values_of_key(env: &PlanEnv<'_>, block: &QueryBlock, column: &Expr) -> Option<f64> {
    let Op::Column { slot, .. } = &column.op else {
        return None;
    };
    let (source, at) = block.owner(*slot)?;
    let source = &block.sources[source];
    let rows = source.table()?.rows;
    let keys = base_keys(env, source);
    keys.iter().any(|key| key[..] == [at]).then_some(rows)
}
