//! Plans the table scan that an aggregation can use instead of an index, if the store has a coprocessor.
//!
//! Rows that are fetched through an index travel to this node whole, whereas a pushed-down table scan returns
//! only its result. The executor therefore switches to the table scan if the index range turns out to be
//! large. See `AggregatePushdown` in the plan crate.

use std::cell::OnceCell;
use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_expr::{AggregateCall, AggregateKind, Expr};
use ilmenite_plan::{AccessPath, EvalRequirements, Node, NodeKind, TableScan};
use ilmenite_types::TypeCode;

use super::key::AccessKey;
use super::{AccessPathSelector, AccessRequest, CostedAccessPath};
use crate::physical::Planner;
use crate::physical::cardinality::SelectivityEstimator;

impl Planner<'_> {
    /// Plans a scan of a table's rows that ignores its indexes. Returns `None` if the scan could not be
    /// pushed down, or if a hint asks for an index.
    pub(crate) fn fallback_scan(&self, source_at: usize, conditions: &[Expr]) -> Result<Option<TableScan>> {
        let block = &self.block;
        let source = &block.sources[source_at];
        let Some(table) = source.table().filter(|_| self.env.context.has_coprocessor()) else {
            return Ok(None);
        };
        if source.hints.merges || !EvalRequirements::of(conditions).subqueries.is_empty() {
            return Ok(None);
        }
        let mut access = AccessPathSelector {
            planner: self,
            request: &AccessRequest::alone(source_at, conditions),
            block,
            source,
            table,
            estimate: SelectivityEstimator::new(source, self.env),
            rows_left: OnceCell::new(),
            partitions: None,
        };
        access.partitions = access.partitioned()?;
        let Some(choice) = access.by_key(&AccessKey::of_rows(&table.info)) else {
            return Ok(None);
        };
        let partitions = access.partitions;
        let scan = self.table_scan(source_at, CostedAccessPath { partitions, ..choice })?;
        Ok(Some(scan).filter(|scan| scan.suits_pushdown() && scan.table_rows.is_some()))
    }
}

/// Attaches `scan` to `node`, if that is an aggregation that reads an index and whose result does not depend
/// on the order of the rows.
pub(crate) fn attach_fallback_scan(node: &mut Node, scan: TableScan) {
    let NodeKind::Aggregate(aggregate) = &mut node.kind else {
        return;
    };
    let branches = match &aggregate.input.kind {
        NodeKind::Table(planned) if matches!(planned.path, AccessPath::Index { .. }) => 1,
        NodeKind::IndexMerge(merge) => merge.inputs.len(),
        _ => return,
    };
    let whole = aggregate
        .scans()
        .filter(|(_, scan)| scan.skip.is_none() && scan.limit.is_none());
    if whole.count() == branches && aggregate.firsts.is_empty() && aggregate.calls.iter().all(ignores_order) {
        aggregate.fallback_scan = Some(Arc::new(scan));
    }
}

/// Returns `false` for MIN and MAX of a type whose equal values can differ, such as 'a' and 'A'.
fn ignores_order(call: &AggregateCall) -> bool {
    let ty = call.field_type();
    let is_exact =
        ty.is_integer() || ty.is_time() || matches!(ty.tp, TypeCode::NewDecimal | TypeCode::Duration);
    is_exact || !matches!(call.kind, AggregateKind::Min | AggregateKind::Max)
}
