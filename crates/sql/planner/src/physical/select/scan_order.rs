//! Plans the FROM and WHERE clauses of a SELECT, using index order to stop reading early. This covers LIMIT
//! pushdown, partially sorted input, MIN/MAX optimization and loose index scans.

use ilmenite_error::Result;
use ilmenite_expr::{AggregateCall, AggregateKind, Expr, Op, WindowCall};
use ilmenite_plan::{EvalRequirements, Limit, Node, NodeKind, SortKey};
use ilmenite_types::{FieldType, TypeCode};

use crate::logical::join_tree::FromTree;
use crate::logical::query::BoundSelect;
use crate::optimizer_switch::Optimization;
use crate::physical::Planner;
use crate::physical::access::{AccessRequest, relevance_position};
use crate::physical::cost;
use crate::physical::join::unit::FromPlan;
use crate::physical::node_builders::{filter, limited, one_after_another, prefer_early_rows, sort_key};

/// The maximum number of columns in a key. No longer ORDER BY prefix needs to be tried.
const MAX_COLUMNS: usize = 17;

/// The assumed number of groups that must be computed for one that satisfies HAVING.
const GROUPS_PER_RESULT: u64 = 10;

/// A prefix of the ORDER BY keys whose order a key of one table provides.
struct OrderPrefix {
    keys: Vec<(Expr, bool)>,
    /// The same prefix as (column position, descending) pairs of that table.
    order: Vec<(usize, bool)>,
    /// The estimated number of rows that must be read to satisfy the LIMIT.
    rows: u64,
}

impl Planner<'_> {
    /// Plans FROM and WHERE. Returns the plan, and whether its rows are already in ORDER BY order.
    pub(crate) fn read(&mut self, clauses: &mut BoundSelect, limit: Option<&Limit>) -> Result<(Node, bool)> {
        let conditions = std::mem::take(&mut clauses.conditions);
        let Some(tree) = clauses.tree.take() else {
            let dual = Node::new(1.0, NodeKind::Dual { width: 0 });
            return Ok((filter(dual, conditions), false));
        };
        if let Some(limit) = limit.filter(|_| {
            clauses.one_by_one()
                && clauses
                    .having
                    .iter()
                    .all(|condition| condition.distance_threshold().is_some())
        }) && let Some(source) = self.block.searched_source(&clauses.order)
        {
            let conditions = [conditions, std::mem::take(&mut clauses.having)].concat();
            return Ok((
                self.plan_nearest(tree, conditions, source, clauses, limit)?,
                false,
            ));
        }
        let may_stop = clauses.having.is_empty();
        let limit = limit.filter(|_| may_stop || (clauses.grouped && !clauses.distinct));
        let beginning = match limit {
            Some(limit) => self.beginning(clauses, &conditions, limit)?,
            None => None,
        };
        if let FromTree::Source(source) = tree
            && self.block.sources[source].table().is_some()
        {
            let request = AccessRequest::alone(source, &conditions);
            let most = beginning
                .as_ref()
                .map_or(f64::INFINITY, |first| first.rows as f64);
            if let Some(node) = self.few_of_each(&request, clauses, most)? {
                return Ok((node, false));
            }
        }
        if let (Some(limit), Some(beginning)) = (limit, beginning) {
            self.may_lose_rows = true;
            let FromPlan { mut node, ordered } =
                self.plan_from(tree, conditions, &beginning.order, Some(beginning.rows))?;
            if ordered && may_stop {
                prefer_early_rows(&mut node, beginning.rows);
                let rows = node.rows.min(beginning.rows as f64);
                node = leading(node, &beginning.keys, limit, !clauses.one_by_one());
                node.rows = rows;
            } else if ordered {
                prefer_early_rows(&mut node, beginning.rows / GROUPS_PER_RESULT);
                self.sorted_groups = keys_of_columns(&beginning.keys);
            }
            return Ok((node, false));
        }
        let single = clauses.one_by_one();
        // `ROW_NUMBER() OVER ()` numbers rows in scan order. Pagination queries rely on this, so use a key
        // that provides the ORDER BY order if there is one.
        let is_bare = |call: &WindowCall| call.partition.is_empty() && call.order.is_empty();
        let is_numbered = !clauses.grouped && !clauses.distinct && clauses.windows.iter().all(is_bare);
        let wanted = if single || is_numbered {
            self.wanted_order(&clauses.order)
        } else {
            None
        };
        let in_order = clauses.order.is_empty() || wanted.is_some();
        let enough = limit.and_then(|limit| limit.known_rows).or(self.nesting.enough);
        let enough = enough.filter(|_| single && may_stop && in_order);
        let joined = self.plan_from(tree, conditions, wanted.as_deref().unwrap_or(&[]), enough)?;
        Ok((joined.node, joined.ordered && wanted.is_some() && single))
    }

    /// Finds the longest ORDER BY prefix that a key provides, for a query whose complete result order no key
    /// can provide.
    fn beginning(
        &mut self,
        clauses: &BoundSelect,
        conditions: &[Expr],
        limit: &Limit,
    ) -> Result<Option<OrderPrefix>> {
        let applies =
            self.env.may(Optimization::PartialOrder) && clauses.windows.is_empty() && !self.block.rollup;
        let Some(count) = limit.known_rows.filter(|_| applies) else {
            return Ok(None);
        };
        // To stop the scan early, a sort key must be one of the grouping keys or DISTINCT columns, if the
        // query has any. Input rows that differ in that key then produce different result rows.
        let tells_apart = |(expr, _): &&(Expr, bool)| {
            (!clauses.grouped || clauses.keys.contains(expr))
                && (!clauses.distinct || clauses.items.contains(expr))
        };
        // Without ORDER BY, any order that keeps the rows of each group together is usable. DISTINCT on a
        // single table already stops early, and needs no such order.
        let is_slow = clauses.grouped || self.block.sources.len() > 1;
        let of_groups = clauses
            .one_row_of()
            .filter(|_| is_slow && clauses.order.is_empty());
        let sorted = match of_groups {
            Some(keys) => keys.into_iter().map(|key| (key.clone(), false)).collect(),
            None => clauses.order.clone(),
        };
        let longest = sorted.iter().take(MAX_COLUMNS).take_while(tells_apart).count();
        for len in (1..=longest).rev() {
            let is_all = clauses.one_by_one() && len == sorted.len();
            if is_all && len == 1 {
                break;
            }
            let (Some(order), Some(source)) = (self.wanted_order(&sorted[..len]), self.ordered_by) else {
                continue;
            };
            let values = self
                .distinct(sorted[..len].iter().map(|(expr, _)| expr))
                .or_else(|| self.distinct(sorted[..1].iter().map(|(expr, _)| expr)))
                .unwrap_or(cost::VALUES);
            let of_value = self.block.sources[source]
                .table()
                .map_or(1.0, |table| table.rows / values)
                .max(1.0) as u64;
            let rows = match clauses.one_by_one() {
                _ if is_all => count,
                true => count.saturating_add(of_value),
                false if clauses.having.is_empty() => count.saturating_mul(of_value),
                false => count.saturating_mul(of_value).saturating_mul(GROUPS_PER_RESULT),
            };
            let own = conditions
                .iter()
                .filter(|condition| self.block.sources_of(condition) == 1 << source);
            let own: Vec<Expr> = own.cloned().collect();
            if self
                .choose_path(&AccessRequest {
                    order: &order,
                    limit: Some(rows),
                    ..AccessRequest::alone(source, &own)
                })?
                .ordered
            {
                let keys = sorted[..len].to_vec();
                return Ok((!is_all).then_some(OrderPrefix { keys, order, rows }));
            }
        }
        Ok(None)
    }

    /// Tries the MIN/MAX optimization and the loose index scan, which read only a few rows of each group. A
    /// loose index scan must cost less than `most`. If a LIMIT needs only the first groups, `most` is the
    /// cost of reading all rows of those groups.
    fn few_of_each(
        &mut self,
        request: &AccessRequest<'_>,
        clauses: &BoundSelect,
        most: f64,
    ) -> Result<Option<Node>> {
        let keys = match clauses.one_row_of() {
            Some(keys) => keys,
            None if !clauses.grouped => return Ok(None),
            None => match self.ends(request, clauses)? {
                Some(ends) => return Ok(Some(ends)),
                None => Vec::new(),
            },
        };
        match self.env.may(Optimization::SkipScan) {
            true => self.skip_scan(request, &keys, most),
            false => Ok(None),
        }
    }

    /// Applies the MIN/MAX optimization if the query computes only MIN and MAX of a table's columns. For each
    /// aggregate, the plan reads the first non-NULL value in index order.
    fn ends(&mut self, request: &AccessRequest<'_>, clauses: &BoundSelect) -> Result<Option<Node>> {
        let AccessRequest {
            source, conditions, ..
        } = *request;
        let mut after = clauses.items.iter().chain(&clauses.having);
        if !clauses.windows.is_empty() || after.any(|expr| self.block.sources_of(expr) != 0) {
            return Ok(None);
        }
        let block = &self.block;
        let end = |call: &AggregateCall| {
            let descending = match call.kind {
                AggregateKind::Min => false,
                AggregateKind::Max => true,
                _ => return None,
            };
            let arg = call.args.first().filter(|arg| arg.is_ordered_as_key())?;
            let Op::Column { slot, .. } = arg.op else {
                return None;
            };
            let present = Expr::new(
                Op::IsNull { negated: true },
                vec![arg.clone()],
                FieldType::new(TypeCode::LongLong),
            );
            Some((
                [conditions, &[present]].concat(),
                [(block.owner(slot)?.1, descending)],
            ))
        };
        let Some(ends) = block.aggregates.iter().map(end).collect::<Option<Vec<_>>>() else {
            return Ok(None);
        };
        // Skip the MIN/MAX optimization if a predicate has a subquery or is volatile. The optimization plans
        // the predicates once for each aggregate, but a subquery can be converted to a join only once.
        if !EvalRequirements::of(conditions).subqueries.is_empty() || conditions.iter().any(Expr::is_volatile)
        {
            return Ok(None);
        }
        let mut inputs = Vec::new();
        for (conditions, order) in ends {
            let joined = self.plan_from(FromTree::Source(source), conditions, &order, Some(1))?;
            if !joined.ordered {
                return Ok(None);
            }
            inputs.push(limited(joined.node, Limit::one()));
        }
        Ok(one_after_another(inputs))
    }

    /// Converts ORDER BY to the column positions of a single table, and records that table in
    /// `Planner::ordered_by`. Returns `None` if the keys are not all columns of one table.
    pub(crate) fn wanted_order(&mut self, order: &[(Expr, bool)]) -> Option<Vec<(usize, bool)>> {
        let block = &self.block;
        if order.is_empty() {
            return None;
        }
        let mut only = None;
        let mut wanted = Vec::with_capacity(order.len());
        for (expr, descending) in order {
            let (source, column) = match (&expr.op, expr.relevance_slot()) {
                (Op::Column { slot, .. }, _) => block.owner(*slot)?,
                (_, Some(slot)) => (*block.owners.get(slot)?, relevance_position(slot)),
                _ => return None,
            };
            if only.is_some_and(|first| first != source) || block.sources[source].table().is_none() {
                return None;
            }
            only = Some(source);
            wanted.push((column, *descending));
        }
        self.ordered_by = only;
        Some(wanted)
    }
}

/// Ends `input`, which is sorted by the columns `keys`, after the rows that `limit` needs. See `NodeKind::Leading`.
pub(super) fn leading(input: Node, keys: &[(Expr, bool)], limit: &Limit, of_groups: bool) -> Node {
    let rows = input.rows;
    let kind = NodeKind::Leading {
        input: Box::new(input),
        keys: keys_of_columns(keys),
        limit: limit.clone(),
        of_groups,
    };
    Node::new(rows, kind)
}

fn keys_of_columns(keys: &[(Expr, bool)]) -> Vec<SortKey> {
    let key = |(expr, descending): &(Expr, bool)| match (&expr.op, expr.relevance_slot()) {
        (&Op::Column { slot, .. }, _) | (_, Some(slot)) => Some(SortKey {
            slot,
            ..sort_key(&mut Vec::new(), expr.clone(), *descending)
        }),
        _ => None,
    };
    keys.iter().filter_map(key).collect()
}
