//! Counts the rows in a plan's constant key ranges, like MySQL's index dives.
//!
//! Tools take `rows` for the size of a table or of a chunk. The optimizer's estimate would not do, because it is a
//! fixed fraction of the table until the table is analyzed, and includes old row versions.

use std::collections::HashMap;
use std::time::Duration;

use ilmenite_error::Result;
use ilmenite_expr::{EvalContext, Op};
use ilmenite_plan::expr_analysis::{is_fixed, walk};
use ilmenite_plan::traversal::visit;
use ilmenite_plan::{BytesRange, Node, NodeId, NodeKind, PlannedStatement, TableScan};
use ilmenite_session::SessionContext;
use ilmenite_session::statement::count_keys;
use ilmenite_store::Timestamp;

/// The number of keys at which the count for one scan stops.
const MAX_KEYS: usize = 20_000;
/// A scan with more key ranges is not counted, because each takes a round trip to a remote store.
const MAX_RANGES: usize = 200;
/// The time limit for all scans. On a remote store, a scan can wait for another transaction's commit.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The number of committed rows that each scan covers, up to `MAX_KEYS`.
#[derive(Default)]
pub struct RangeCounts {
    keys: HashMap<NodeId, usize>,
    /// Whether the session may have rows of its own that were not counted.
    in_transaction: bool,
}

impl RangeCounts {
    pub async fn of(
        ctx: &SessionContext,
        planned: &PlannedStatement,
        eval: &EvalContext,
        read_ts: Timestamp,
    ) -> Result<RangeCounts> {
        let mut scans = Vec::new();
        let subqueries = planned.subqueries().iter().map(|subquery| &subquery.plan.root);
        for root in planned.input().into_iter().chain(subqueries) {
            visit(root, &mut |node| {
                if let NodeKind::Table(scan) = &node.kind
                    && !ctx.temp_tables.has(scan.table.id)
                {
                    scans.extend(constant_ranges(scan, eval).map(|ranges| (node.id(), ranges)));
                }
            });
        }
        let (mut keys, deadline) = (HashMap::new(), tokio::time::Instant::now() + TIMEOUT);
        for (node, ranges) in scans {
            ctx.statement.check()?;
            match tokio::time::timeout_at(
                deadline,
                count_keys(&ctx.engine.store, &ranges, read_ts, MAX_KEYS),
            )
            .await
            {
                Ok(count) => keys.insert(node, count?),
                Err(_) => break,
            };
        }
        Ok(RangeCounts {
            keys,
            in_transaction: ctx.txn.start_ts().is_some(),
        })
    }

    /// Returns the number of rows in the key ranges of `scan`, which belongs to `node`.
    pub(crate) fn rows(&self, node: &Node, scan: &TableScan) -> f64 {
        match self.keys.get(&node.id()) {
            Some(&keys) if keys < MAX_KEYS => keys as f64,
            Some(&keys) => scan.scan_rows.max(keys as f64),
            None => scan.scan_rows,
        }
    }

    pub(crate) fn is_surely_empty(&self, node: &Node) -> bool {
        !self.in_transaction && self.keys.get(&node.id()) == Some(&0)
    }
}

/// Returns the stored ranges that the scan reads in full, if they are known without running the statement.
fn constant_ranges(scan: &TableScan, eval: &EvalContext) -> Option<Vec<BytesRange>> {
    if scan.skip.is_some()
        || scan.search_driver().is_some()
        || scan.table.ends_with_transaction
        || !has_constant_bounds(scan)
    {
        return None;
    }
    let mut ranges = scan.readers.ranges(scan.path.bounds(), &[], eval).ok()?;
    if let Some(partitions) = &scan.partitions
        && ranges.len() <= MAX_RANGES
    {
        ranges = partitions.spread(ranges, &[], eval).ok()?;
    }
    (ranges.len() <= MAX_RANGES).then_some(ranges)
}

/// Returns whether the bounds need no row, variable or stored function.
pub(crate) fn has_constant_bounds(scan: &TableScan) -> bool {
    let mut exprs = scan.bound_exprs();
    scan.readers
        .branches
        .iter()
        .flatten()
        .for_each(|bound| bound.exprs(&mut exprs));
    exprs.into_iter().all(|expr| {
        let mut is_constant = is_fixed(expr);
        walk(expr, &mut |part| {
            is_constant &= !matches!(
                part.op,
                Op::Outer { .. }
                    | Op::UserVariable { .. }
                    | Op::SystemVariable { .. }
                    | Op::StoredFunction(_)
            );
        });
        is_constant
    })
}
