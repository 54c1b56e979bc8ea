//! Plans `ORDER BY` a vector distance with `LIMIT` as the search of a VECTOR index.

use std::cell::OnceCell;
use std::sync::Arc;

use ilmenite_catalog::IndexInfo;
use ilmenite_error::Result;
use ilmenite_expr::{Expr, Op};
use ilmenite_plan::{
    JoinKind, JoinMethod, Limit, NearestSearch, Node, NodeKind, SearchScope, Slot, TableScan,
};

use super::key::AccessKey;
use super::{AccessPathSelector, AccessRequest};
use crate::condition::{has_subquery, same_expr};
use crate::logical::join_tree::FromTree;
use crate::logical::query::BoundSelect;
use crate::physical::Planner;
use crate::physical::node_builders::filter;

/// The rows that a search fetches for each row that it needs, if all pass the filter.
const FETCHES_PER_ROW: f64 = 2.0;

struct NearestQuery<'q> {
    order: &'q [(Expr, bool)],
    limit: &'q Limit,
    thresholds: &'q [Expr],
    is_joined: bool,
}

/// Finds the scan that fills `slots` below joins, and returns it with its predicates. It must read its whole table
/// once. The joins then return a subset of their rows if the scan does.
fn full_scan<'n>(node: &'n mut Node, slots: &[Slot]) -> Option<(&'n mut Node, Vec<Expr>)> {
    if let NodeKind::Table(scan) = &node.kind {
        let is_own =
            scan.columns.iter().any(|(_, slot)| slots.contains(slot)) && scan.path.bounds().is_empty();
        let conditions = [&scan.index_filter[..], &scan.filter].concat();
        return is_own.then_some((node, conditions));
    }
    match &mut node.kind {
        NodeKind::Filter { input, .. } => full_scan(input, slots),
        NodeKind::SemiJoin(join) => full_scan(&mut join.input, slots),
        NodeKind::Join(join) => match (&join.method, join.kind) {
            (JoinMethod::Merge { .. }, _) => None,
            (JoinMethod::Hash { .. }, JoinKind::Inner)
                if slots.iter().any(|slot| join.right_slots.contains(slot)) =>
            {
                full_scan(&mut join.right, slots)
            }
            _ => full_scan(&mut join.left, slots),
        },
        _ => None,
    }
}

impl Planner<'_> {
    /// Plans FROM and WHERE for a query that needs only the nearest rows of `source`.
    pub(crate) fn plan_nearest(
        &mut self,
        tree: FromTree,
        conditions: Vec<Expr>,
        source: usize,
        clauses: &BoundSelect,
        limit: &Limit,
    ) -> Result<Node> {
        // Thresholds are evaluated above the scan, which skips the vectors that have no distance to the query.
        let call = clauses.order[0].0.vector_order(clauses.order[0].1);
        let is_threshold = |condition: &Expr| {
            let pair = condition.distance_threshold().zip(call);
            pair.is_some_and(|((own, own_metric), (call, metric))| {
                own_metric == metric && same_expr(own, call)
            })
        };
        let (thresholds, conditions): (Vec<Expr>, Vec<Expr>) = conditions.into_iter().partition(is_threshold);
        let is_repeatable = !conditions
            .iter()
            .chain(&clauses.items)
            .any(|expr| expr.is_volatile() || expr.has_effect());
        let is_alone = matches!(tree, FromTree::Source(_));
        let mut node = self.plan_from(tree, conditions.clone(), &[], None)?.node;
        let is_joined = !is_alone || !matches!(node.kind, NodeKind::Table(_));
        let query = NearestQuery {
            order: &clauses.order,
            limit,
            thresholds: &thresholds,
            is_joined,
        };
        let slots = Vec::from_iter(self.block.sources[source].slots.iter().flatten().copied());
        if !is_joined {
            self.attach_nearest(&mut node, &AccessRequest::alone(source, &conditions), &query)?;
        } else if is_repeatable
            && !self.block.has_locks()
            && let Some((scan, conditions)) = full_scan(&mut node, &slots)
        {
            self.attach_nearest(scan, &AccessRequest::alone(source, &conditions), &query)?;
        }
        Ok(filter(node, thresholds))
    }

    /// Attaches a search to `node`, if that is the scan of `request` and an index serves the order.
    fn attach_nearest(
        &self,
        node: &mut Node,
        request: &AccessRequest<'_>,
        query: &NearestQuery<'_>,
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
        let wanted = query.limit.known_rows.unwrap_or(1) as f64;
        // The filter makes a search fetch more rows, and an exact scan of a key range fewer.
        let is_range_cheaper = !scan.path.bounds().is_empty()
            && scan.scan_rows < FETCHES_PER_ROW * wanted * table.rows / node.rows.max(1.0);
        let mut indexes = Vec::from_iter(table.info.indexes.iter().filter(|index| access.may_use(index)));
        indexes.sort_by_key(|index| std::cmp::Reverse(index.columns.len()));
        for index in indexes {
            if (index.columns.len() > 1 || !is_range_cheaper)
                && let Some(search) = access.nearest(index, scan, query)?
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
        asked: &NearestQuery<'_>,
    ) -> Result<Option<NearestSearch>> {
        let ((key, descending), conditions) = (&asked.order[0], self.request.conditions);
        let Some((distance, metric)) = key.vector_order(*descending) else {
            return Ok(None);
        };
        let mut key = AccessKey::of_index(&self.table.info, index, false);
        let slot = key
            .columns
            .pop()
            .and_then(|column| self.source.slot_of(column.at));
        let is_column = |expr: &Expr| matches!(expr.op, Op::Column { slot: own, .. } if Some(own) == slot);
        let query =
            (0..2).find(|at| is_column(&distance.args[1 - at]) && self.is_known(&distance.args[*at], true));
        let bounds = self.bounded(&key, conditions, false).bounds;
        let fits = index.vector_metric().map(|metric| metric.distance()) == Some(metric)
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
            filter: filter.chain(asked.thresholds).cloned().collect(),
            thresholds: asked.thresholds.to_vec(),
            limit: asked.limit.clone(),
            is_joined: asked.is_joined,
            descending: *descending,
            keeps_ties: asked.order.len() > 1,
            nulls_first: !descending && asked.thresholds.is_empty() && !conditions.iter().any(rejects_null),
            table_rows: self.table.rows,
        }))
    }
}
