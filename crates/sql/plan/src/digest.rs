//! Plan digests. A digest is a hash of a plan's outline, which consists of its operators, tables and indexes
//! but no values.
//!
//! The outline is not derived from EXPLAIN output, because EXPLAIN evaluates and displays values, and costs
//! more than running a short statement.

use ilmenite_catalog::{IndexInfo, TableInfo};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::traversal::visit;
use crate::{
    AccessPath, InsertSource, JoinMethod, Node, NodeKind, PlannedStatement, PlannedStatementKind, TableScan,
};

/// One operator in a plan's outline, with the table and index that it reads or writes.
pub struct PlanStep<'p> {
    pub operator: &'static str,
    pub table: Option<&'p TableInfo>,
    pub index: Option<&'p IndexInfo>,
    /// The table scan, if the operator reads a table.
    pub scan: Option<&'p TableScan>,
    /// The operator's contribution to the estimated number of rows that the statement reads.
    pub rows_read: f64,
}

impl PlannedStatement {
    /// Calls `look` for each step of the plan. An operator is visited before its inputs, and subqueries are
    /// visited last.
    pub fn outline<'p>(&'p self, look: &mut dyn FnMut(PlanStep<'p>)) {
        if let PlannedStatementKind::Insert(plan) = &self.kind {
            look(PlanStep {
                operator: "Insert",
                table: Some(&plan.table.info),
                rows_read: 0.0,
                scan: None,
                index: None,
            });
        }
        self.visit_operators(&mut |node| {
            step(node).into_iter().for_each(&mut *look);
            if let NodeKind::Table(scan) = &node.kind {
                scan.intersected.iter().map(read).for_each(&mut *look);
            }
        });
    }

    /// Calls `look` for each operator, in the order of `outline`.
    pub fn visit_operators<'p>(&'p self, look: &mut dyn FnMut(&'p Node)) {
        let root = match &self.kind {
            PlannedStatementKind::Query { plan, .. } => Some(&plan.root),
            PlannedStatementKind::Update(plan) => Some(&plan.rows),
            PlannedStatementKind::Delete(plan) => Some(&plan.rows),
            PlannedStatementKind::Insert(plan) => match &plan.source {
                InsertSource::Query(query) => Some(&query.root),
                InsertSource::Values(..) => None,
            },
        };
        let mut tree = |root: &'p Node| visit(root, look);
        root.into_iter().for_each(&mut tree);
        for subquery in self.subqueries() {
            tree(&subquery.plan.root);
            subquery.keyed.iter().for_each(|keyed| tree(&keyed.plan.root));
        }
    }

    /// Returns the plan digest. It hashes names rather than IDs, so that it is the same on every node and
    /// does not change after TRUNCATE.
    pub fn digest(&self) -> u64 {
        let mut digest = 0;
        let mut add = |name: &str| digest = xxh3_64_with_seed(name.as_bytes(), digest);
        self.outline(&mut |step| {
            add(step.operator);
            step.table.iter().for_each(|table| add(&table.name.original));
            step.index.iter().for_each(|index| add(&index.name.original));
        });
        digest
    }
}

fn step(node: &Node) -> Option<PlanStep<'_>> {
    let operator = match &node.kind {
        NodeKind::Table(scan) => return Some(read(scan)),
        NodeKind::Dual { .. } | NodeKind::Empty | NodeKind::Values { .. } => "TableDual",
        NodeKind::Virtual(_) => "MemTableScan",
        NodeKind::Cte(_) => "CTEFullScan",
        NodeKind::Join(join) => match join.method {
            JoinMethod::Hash { .. } => "HashJoin",
            JoinMethod::Merge { .. } => "MergeJoin",
            JoinMethod::Index => "IndexJoin",
            JoinMethod::Loop => "LoopJoin",
            JoinMethod::Apply { .. } => "Apply",
        },
        NodeKind::SemiJoin(_) => "SemiJoin",
        NodeKind::IndexMerge(_) => "IndexMerge",
        NodeKind::Aggregate(_) | NodeKind::Distinct { .. } => "Aggregate",
        NodeKind::Sort { limit: None, .. } => "Sort",
        NodeKind::Sort { .. } => "TopN",
        // Other operators are omitted from the plan digest, because they follow from the SQL text and involve
        // no choice by the planner.
        _ => return None,
    };
    Some(PlanStep {
        operator,
        table: None,
        rows_read: read_again(node),
        scan: None,
        index: None,
    })
}

/// Returns the additional rows that an index join reads. The join reads its right side once for each left
/// row, but the right scan's own estimate covers only one lookup.
fn read_again(node: &Node) -> f64 {
    if let NodeKind::Join(join) = &node.kind
        && let (JoinMethod::Index, NodeKind::Table(scan)) = (&join.method, &join.right.kind)
    {
        return (join.left.rows - 1.0).max(0.0) * scan.scan_rows;
    }
    0.0
}

fn read(scan: &TableScan) -> PlanStep<'_> {
    let is_whole = scan.path.bounds().is_empty();
    let operator = match scan.path {
        AccessPath::Table { point: true, .. } | AccessPath::Index { point: true, .. } => "Point_Get",
        _ if scan.nearest.is_some() => "VectorSearch",
        _ if scan.search_driver().is_some() => "FullTextSearch",
        AccessPath::Table { .. } if scan.skip.is_some() => "TableSkipScan",
        _ if scan.is_full_table_scan() => "TableFullScan",
        AccessPath::Table { .. } => "TableRangeScan",
        AccessPath::Index { .. } if scan.skip.is_some() => "IndexSkipScan",
        AccessPath::Index { .. } if is_whole => "IndexFullScan",
        AccessPath::Index { covering: true, .. } => "IndexRangeScan",
        AccessPath::Index { .. } => "IndexLookUp",
    };
    PlanStep {
        operator,
        table: Some(&scan.table),
        scan: Some(scan),
        rows_read: scan.scan_rows,
        index: scan.index(),
    }
}

impl TableScan {
    /// Returns whether the scan reads the table's rows without any restriction by a key.
    pub fn is_full_table_scan(&self) -> bool {
        self.path.bounds().is_empty()
            && matches!(self.path, AccessPath::Table { point: false, .. })
            && self.skip.is_none()
            && self.search_driver().is_none()
            && self.nearest.is_none()
    }
}
