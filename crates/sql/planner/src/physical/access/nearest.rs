//! Plans `ORDER BY` a vector distance with `LIMIT` as the search of a VECTOR index.

use std::cell::OnceCell;
use std::sync::Arc;

use ilmenite_catalog::IndexInfo;
use ilmenite_error::Result;
use ilmenite_expr::{Expr, Op};
use ilmenite_plan::{Limit, NearestSearch, Node, NodeKind, SearchScope, TableScan};

use super::key::AccessKey;
use super::{AccessPathSelector, AccessRequest};
use crate::condition::has_subquery;
use crate::physical::Planner;

/// The rows that a search fetches for each row that it needs, if all pass the filter.
const FETCHES_PER_ROW: f64 = 2.0;

impl Planner<'_> {
    /// Attaches a search to `node`, if that is the scan of `request` and an index serves the order.
    pub(crate) fn attach_nearest(
        &self,
        node: &mut Node,
        request: &AccessRequest<'_>,
        order: &[(Expr, bool)],
        limit: &Limit,
    ) -> Result<()> {
        let source = &self.block.sources[request.source];
        let (NodeKind::Table(scan), Some(table)) = (&mut node.kind, source.table()) else {
            return Ok(());
        };
        let access = AccessPathSelector {
            planner: self,
            request,
            block: &self.block,
            source,
            table,
            estimate: None,
            rows_left: OnceCell::new(),
            partitions: None,
        };
        let is_plain = !access.takes_locks()
            && scan.raw_slot.is_none()
            && scan.fulltext.is_none()
            && !scan.path.is_point()
            && scan.readers.bound_subqueries.is_empty();
        let Some(scan) = Arc::get_mut(scan).filter(|_| is_plain) else {
            return Ok(());
        };
        let wanted = limit.known_rows.unwrap_or(1) as f64;
        // The filter makes a search fetch more rows, and an exact scan of a key range fewer.
        let is_range_cheaper = !scan.path.bounds().is_empty()
            && scan.scan_rows < FETCHES_PER_ROW * wanted * table.rows / node.rows.max(1.0);
        let mut indexes = Vec::from_iter(table.info.indexes.iter().filter(|index| access.may_use(index)));
        indexes.sort_by_key(|index| std::cmp::Reverse(index.columns.len()));
        for index in indexes {
            if (index.columns.len() > 1 || !is_range_cheaper)
                && let Some(search) = access.nearest(index, scan, order, limit)?
            {
                (scan.nearest, node.rows) = (Some(Box::new(search)), node.rows.min(wanted));
                break;
            }
        }
        Ok(())
    }
}

impl AccessPathSelector<'_> {
    fn nearest(
        &self,
        index: &IndexInfo,
        scan: &TableScan,
        order: &[(Expr, bool)],
        limit: &Limit,
    ) -> Result<Option<NearestSearch>> {
        let ((distance, descending), conditions) = (&order[0], self.request.conditions);
        let mut key = AccessKey::of_index(&self.table.info, index, false);
        let slot = key
            .columns
            .pop()
            .and_then(|column| self.source.slot_of(column.at));
        let is_column = |expr: &Expr| matches!(expr.op, Op::Column { slot: own, .. } if Some(own) == slot);
        let query =
            (0..2).find(|at| is_column(&distance.args[1 - at]) && self.is_known(&distance.args[*at], true));
        let bounds = self.bounded(&key, conditions, false).bounds;
        let fits = index.vector_metric().map(|metric| metric.distance())
            == distance.vector_order(*descending)
            && bounds.len() == key.columns.len()
            && bounds.iter().all(|bound| bound.pinned().is_some());
        let (Some(slot), Some(query), true) = (slot, query, fits) else {
            return Ok(None);
        };
        let rejects_null = |condition: &Expr| {
            matches!(condition.op, Op::IsNull { negated: true }) && is_column(&condition.args[0])
        };
        // The scan has the final form of the predicates with subqueries.
        let filter = conditions
            .iter()
            .filter(|condition| !has_subquery(condition))
            .chain(scan.filter.iter().filter(|condition| has_subquery(condition)));
        Ok(Some(NearestSearch {
            index: index.id,
            scope: SearchScope::new(&self.table.info, index, bounds, self.partitioned()?)?,
            distance: distance.clone(),
            query,
            slot,
            filter: filter.cloned().collect(),
            limit: limit.clone(),
            descending: *descending,
            keeps_ties: order.len() > 1,
            nulls_first: !descending && !conditions.iter().any(rejects_null),
            table_rows: self.table.rows,
        }))
    }
}
