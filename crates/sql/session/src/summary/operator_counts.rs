//! Counts a plan's operators in the categories of MySQL's statement statistics. The summary has one entry for
//! each plan, so these counts cost nothing when the plan runs again.

use ilmenite_plan::{AccessPath, JoinMethod, Node, NodeKind, PlannedStatement, TableScan};

/// The operators of one plan, or their sum over many executions.
#[derive(Debug, Clone, Copy, Default)]
pub struct OperatorCounts {
    /// The scans of a whole table or index that are not the inner side of a join.
    pub scans: u64,
    /// The range scans that are not the inner side of a join.
    pub ranges: u64,
    /// The joins that scan their whole inner table.
    pub full_joins: u64,
    /// The joins that scan a fixed range of their inner table.
    pub range_joins: u64,
    pub sorts: u64,
    /// The operators that materialize an intermediate result.
    pub temporary_tables: u64,
    /// The number of executions with at least one full table scan.
    pub without_index: u64,
}

impl OperatorCounts {
    pub(super) fn of(planned: &PlannedStatement) -> Self {
        let (mut counts, mut inner_sides) = (OperatorCounts::default(), Vec::new());
        planned.visit_operators(&mut |node| match &node.kind {
            NodeKind::Join(join) => inner_sides.push((below_filters(&join.right).id(), &join.method)),
            NodeKind::Table(scan) => {
                let join = inner_sides.iter().find(|(inner, _)| *inner == node.id());
                counts.count_scan(scan, join.map(|(_, method)| *method));
            }
            NodeKind::Sort { .. } => counts.sorts += 1,
            NodeKind::Aggregate(aggregate) if !aggregate.keys.is_empty() => counts.temporary_tables += 1,
            NodeKind::Union(union) if union.distinct > 0 => counts.temporary_tables += 1,
            NodeKind::Distinct { .. } | NodeKind::Cte(_) | NodeKind::SetOp(_) | NodeKind::Window(_) => {
                counts.temporary_tables += 1;
            }
            _ => {}
        });
        counts
    }

    /// `join` is the method of the join whose inner side is `scan`.
    fn count_scan(&mut self, scan: &TableScan, join: Option<&JoinMethod>) {
        let (AccessPath::Table { point, .. } | AccessPath::Index { point, .. }) = scan.path;
        if point || scan.search_driver().is_some() || scan.nearest.is_some() {
            return;
        }
        self.without_index |= u64::from(scan.is_full_table_scan());
        match (join, scan.path.bounds().is_empty() && scan.skip.is_none()) {
            (None, true) => self.scans += 1,
            (None, false) => self.ranges += 1,
            (Some(_), true) => self.full_joins += 1,
            (Some(JoinMethod::Index), false) => {}
            (Some(_), false) => self.range_joins += 1,
        }
    }

    pub(super) fn add(&mut self, plan: &OperatorCounts, executions: u64) {
        self.scans += plan.scans * executions;
        self.ranges += plan.ranges * executions;
        self.full_joins += plan.full_joins * executions;
        self.range_joins += plan.range_joins * executions;
        self.sorts += plan.sorts * executions;
        self.temporary_tables += plan.temporary_tables * executions;
        self.without_index += plan.without_index * executions;
    }
}

fn below_filters(node: &Node) -> &Node {
    match &node.kind {
        NodeKind::Filter { input, .. } => below_filters(input),
        _ => node,
    }
}
