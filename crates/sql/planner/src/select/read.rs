//! FROM and WHERE of a SELECT, read in the order that lets it stop soonest.

use ilmenite_error::Result;
use ilmenite_expr::{AggregateCall, AggregateKind, Expr, Op, WindowCall};
use ilmenite_types::{FieldType, TypeCode};

use super::clauses::Clauses;
use crate::access::Request;
use crate::binder::Binder;
use crate::ops::{few_wanted, filter, limited, one_after_another, sort_key};
use crate::query::Tail;
use crate::switches::Optimization;
use crate::tree::FromTree;
use crate::{Limit, Needs, Node, NodeKind, SortKey, cost};

/// No key has more.
const MAX_COLUMNS: usize = 17;

/// The beginning of ORDER BY, which a key of one table gives.
struct Beginning {
    keys: Vec<(Expr, bool)>,
    /// The same, as columns of that table.
    order: Vec<(usize, bool)>,
    /// About so many rows are needed.
    rows: u64,
}

impl Binder<'_> {
    /// With whether the rows come in the order of ORDER BY.
    pub(super) fn read(
        &mut self,
        level: usize,
        clauses: &mut Clauses,
        tail: &Tail<'_>,
    ) -> Result<(Node, bool)> {
        let conditions = std::mem::take(&mut clauses.conditions);
        let Some(tree) = clauses.tree.take() else {
            let dual = Node::new(1.0, NodeKind::Dual { width: 0 });
            return Ok((filter(dual, conditions), false));
        };
        let may_stop = clauses.having.is_empty() && !clauses.calc_found_rows;
        let limit = tail.limit.as_ref().filter(|_| may_stop && !tail.skips_locked());
        let beginning = match limit {
            Some(limit) => self.beginning(level, clauses, &conditions, limit)?,
            None => None,
        };
        if let FromTree::Source(source) = tree
            && self.blocks[level].sources[source].table().is_some()
        {
            let request = Request::alone(level, source, &conditions);
            let most = beginning
                .as_ref()
                .map_or(f64::INFINITY, |first| first.rows as f64);
            if let Some(node) = self.few_of_each(&request, clauses, most)? {
                return Ok((node, false));
            }
        }
        if let (Some(limit), Some(beginning)) = (limit, beginning) {
            self.blocks[level].may_lose_rows = true;
            let joined = self.plan_from(level, tree, conditions, &beginning.order, Some(beginning.rows))?;
            return Ok((
                if joined.ordered {
                    leading(joined.node, clauses, &beginning, limit)
                } else {
                    joined.node
                },
                false,
            ));
        }
        let single = clauses.one_by_one();
        let page = tail
            .limit
            .as_ref()
            .filter(|limit| !limit.varies && tail.lock.is_none());
        if let (FromTree::Source(source), Some(rows)) = (&tree, page.and_then(|limit| limit.known_rows))
            && single
            && may_stop
            && conditions.is_empty()
        {
            self.ask_for_first(level, *source, &clauses.order, rows);
        }
        // `ROW_NUMBER() OVER ()` counts in the order that a key gives: pages are numbered so.
        let is_bare = |call: &WindowCall| call.partition.is_empty() && call.order.is_empty();
        let is_numbered = !clauses.grouped && !clauses.distinct && clauses.windows.iter().all(is_bare);
        let wanted = if single || is_numbered {
            self.wanted_order(level, &clauses.order)
        } else {
            None
        };
        let in_order = clauses.order.is_empty() || wanted.is_some();
        let enough = tail
            .limit
            .as_ref()
            .and_then(|limit| limit.known_rows)
            .or(tail.asked.enough);
        let enough = enough.filter(|_| single && may_stop && in_order);
        let joined = self.plan_from(level, tree, conditions, wanted.as_deref().unwrap_or(&[]), enough)?;
        Ok((joined.node, joined.ordered && wanted.is_some() && single))
    }

    /// Where no key gives the rows of the result in their order, but one gives the beginning of it.
    fn beginning(
        &mut self,
        level: usize,
        clauses: &Clauses,
        conditions: &[Expr],
        limit: &Limit,
    ) -> Result<Option<Beginning>> {
        let applies = self.env.may(Optimization::PartialOrder)
            && clauses.windows.is_empty()
            && !self.blocks[level].rollup;
        let Some(count) = limit.known_rows.filter(|_| applies) else {
            return Ok(None);
        };
        // Rows that differ in it are different rows of the result.
        let tells_apart = |(expr, _): &&(Expr, bool)| {
            (!clauses.grouped || clauses.keys.contains(expr))
                && (!clauses.distinct || clauses.items.iter().any(|item| item.expr == *expr))
        };
        // Where no order is asked for, any will do that brings the rows of a group together.
        // DISTINCT over one table stops early as it is.
        let is_slow = clauses.grouped || self.blocks[level].sources.len() > 1;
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
            let (Some(order), Some(source)) = (
                self.wanted_order(level, &sorted[..len]),
                self.blocks[level].ordered_by,
            ) else {
                continue;
            };
            let values = self
                .distinct(level, sorted[..len].iter().map(|(expr, _)| expr))
                .unwrap_or(cost::VALUES);
            let of_value = self.blocks[level].sources[source]
                .table()
                .map_or(1.0, |table| table.rows / values)
                .max(1.0) as u64;
            let rows = match clauses.one_by_one() {
                _ if is_all => count,
                true => count.saturating_add(of_value),
                false => count.saturating_mul(of_value),
            };
            let own = conditions
                .iter()
                .filter(|condition| self.sources_of(level, condition) == 1 << source);
            let own: Vec<Expr> = own.cloned().collect();
            if self
                .choose_path(&Request {
                    order: &order,
                    limit: Some(rows),
                    ..Request::alone(level, source, &own)
                })?
                .ordered
            {
                let keys = sorted[..len].to_vec();
                return Ok((!is_all).then_some(Beginning { keys, order, rows }));
            }
        }
        Ok(None)
    }

    /// Where few rows of each group are enough. `most`: what it costs to read the first groups whole, if no others are wanted.
    fn few_of_each(&mut self, request: &Request<'_>, clauses: &Clauses, most: f64) -> Result<Option<Node>> {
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

    /// Where MIN and MAX are all that is read of a table: for each the first row that has a value, in the order of an index.
    fn ends(&mut self, request: &Request<'_>, clauses: &Clauses) -> Result<Option<Node>> {
        let Request {
            level,
            source,
            conditions,
            ..
        } = *request;
        let mut after = clauses.items.iter().map(|item| &item.expr).chain(&clauses.having);
        if !clauses.windows.is_empty() || after.any(|expr| self.sources_of(level, expr) != 0) {
            return Ok(None);
        }
        let block = &self.blocks[level];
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
        // Subqueries may become joins, once.
        if !Needs::of(conditions).subqueries.is_empty() || conditions.iter().any(Expr::is_volatile) {
            return Ok(None);
        }
        let mut inputs = Vec::new();
        for (conditions, order) in ends {
            let joined = self.plan_from(level, FromTree::Source(source), conditions, &order, Some(1))?;
            if !joined.ordered {
                return Ok(None);
            }
            inputs.push(limited(joined.node, Limit::one()));
        }
        Ok(one_after_another(inputs))
    }

    /// ORDER BY as columns of one table, which is noted.
    pub(crate) fn wanted_order(
        &mut self,
        level: usize,
        order: &[(Expr, bool)],
    ) -> Option<Vec<(usize, bool)>> {
        let block = &mut self.blocks[level];
        if order.is_empty() {
            return None;
        }
        let mut only = None;
        let mut wanted = Vec::with_capacity(order.len());
        for (expr, descending) in order {
            let Op::Column { slot, .. } = &expr.op else {
                return None;
            };
            let (source, column) = block.owner(*slot)?;
            if only.is_some_and(|first| first != source) || block.sources[source].table().is_none() {
                return None;
            }
            only = Some(source);
            wanted.push((column, *descending));
        }
        block.ordered_by = only;
        Some(wanted)
    }
}

fn leading(mut input: Node, clauses: &Clauses, beginning: &Beginning, limit: &Limit) -> Node {
    let keys = beginning
        .keys
        .iter()
        .filter_map(|(expr, descending)| match expr.op {
            Op::Column { slot, .. } => Some(SortKey {
                slot,
                ..sort_key(&mut Vec::new(), expr.clone(), *descending)
            }),
            _ => None,
        });
    few_wanted(&mut input);
    let rows = input.rows.min(beginning.rows as f64);
    Node::new(
        rows,
        NodeKind::Leading {
            input: Box::new(input),
            keys: keys.collect(),
            limit: limit.clone(),
            of_groups: !clauses.one_by_one(),
        },
    )
}
