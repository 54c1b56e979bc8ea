//! Plans the scan of a single FROM entry: a base table, a virtual table or a derived table.

use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_expr::{CmpOp, Expr, Op};
use ilmenite_plan::expr_analysis::is_fixed;
use ilmenite_plan::{DerivedScan, Node, NodeKind, Slot, VirtualScan, VirtualTable};

use super::index_join::index_merge;
use super::unit::FromPlan;
use crate::logical::source::SourceKind;
use crate::physical::Planner;
use crate::physical::access::{AccessRequest, CostedAccessPath, WantedOrder};
use crate::physical::cost;

impl Planner<'_> {
    pub(super) fn plan_source(
        &mut self,
        source: usize,
        conditions: Vec<Expr>,
        order: &WantedOrder,
        limit: Option<u64>,
    ) -> Result<FromPlan> {
        let node = match &self.block.sources[source].kind {
            SourceKind::Table(_) => {
                // If ORDER BY refers to another table, this scan can neither provide the order nor stop at
                // the LIMIT.
                let is_ordered = order.is_empty() || self.ordered_by.is_none_or(|at| at == source);
                let joined = self.plan_table(&AccessRequest {
                    order: if is_ordered { order } else { &[] },
                    limit: limit.filter(|_| is_ordered),
                    ..AccessRequest::alone(source, &conditions)
                })?;
                return Ok(FromPlan {
                    ordered: joined.ordered && is_ordered,
                    ..joined
                });
            }
            SourceKind::Virtual { table } => {
                let table = table.clone();
                self.plan_virtual(source, table, conditions)
            }
            SourceKind::Derived { .. } => self.plan_derived(source, conditions)?,
            // This lateral table has no preceding table, so all of its outer references are to enclosing
            // queries.
            SourceKind::Lateral { .. } => self.by_one_run(source, conditions)?,
            SourceKind::View { .. } => {
                return Err(Error::bug(
                    "a merged view cannot be scanned directly, only through its tables",
                ));
            }
            SourceKind::NewRow { .. } => {
                return Err(Error::bug(
                    "the new row of an INSERT cannot be scanned as a table",
                ));
            }
        };
        Ok(FromPlan {
            node,
            ordered: order.is_empty(),
        })
    }

    pub(super) fn plan_table(&self, request: &AccessRequest<'_>) -> Result<FromPlan> {
        let mut paths = self.choose_paths(request)?;
        if paths.choices.len() == 1 {
            return self.plan_path(request, paths.choices.remove(0));
        }
        let branch = AccessRequest {
            limit: None,
            ..*request
        };
        let inputs = paths
            .choices
            .into_iter()
            .map(|choice| Ok(self.plan_path(&branch, choice)?.node));
        Ok(FromPlan {
            node: index_merge(inputs.collect::<Result<_>>()?, paths.rows),
            ordered: request.order.is_empty(),
        })
    }

    fn plan_path(&self, request: &AccessRequest<'_>, mut choice: CostedAccessPath) -> Result<FromPlan> {
        let (rows, ordered, ordered_by_partition) =
            (choice.rows, choice.ordered, choice.ordered_by_partition);
        let candidates = std::mem::take(&mut choice.candidates);
        let rivals = std::mem::take(&mut choice.rivals);
        let mut scan = self.table_scan(request.source, choice)?;
        // Besides a rival, an underestimate can beat another join order, or a key that needs no sort.
        let has_beaten =
            !rivals.is_empty() || self.block.sources.len() > 1 || (!ordered && request.limit.is_some());
        if has_beaten && !scan.path.bounds().is_empty() && !scan.path.is_point() {
            scan.forecast.rivals = Some(rivals);
        }
        if let Some(notes) = &mut scan.notes {
            notes.provides_order = ordered && !request.order.is_empty();
        }
        if !request.about && !self.may_lose_rows {
            scan.limit = request.limit.filter(|_| ordered && scan.returns_every_entry());
            scan.limit_per_range = request.limit.filter(|_| ordered_by_partition && !ordered);
        }
        let rows = scan.limit.map_or(rows, |limit| rows.min(limit as f64));
        let node = Node::new(rows, NodeKind::Table(Arc::new(scan))).among(candidates);
        Ok(FromPlan { node, ordered })
    }

    fn plan_virtual(&self, source: usize, table: Arc<dyn VirtualTable>, filter: Vec<Expr>) -> Node {
        let block = &self.block;
        let columns = block.used_columns(source);
        let (mut equals, mut nulls) = (Vec::new(), Vec::new());
        for condition in &filter {
            for (column, slot) in &columns {
                let name = || table.columns()[*column].name.to_lowercase();
                if let Some(values) = values_of(condition, *slot) {
                    equals.push((name(), values));
                } else if let (Op::IsNull { negated: false }, [tested]) = (&condition.op, &condition.args[..])
                    && matches!(&tested.op, Op::Column { slot: read, .. } if read == slot)
                {
                    nulls.push(name());
                }
            }
        }
        let scan = VirtualScan {
            table,
            alias: block.sources[source].alias.clone(),
            width: block.width,
            columns,
            equals,
            nulls,
            filter,
        };
        Node::new(100.0, NodeKind::Virtual(Arc::new(scan)))
    }

    fn plan_derived(&mut self, source: usize, filter: Vec<Expr>) -> Result<Node> {
        let (width, columns) = (self.block.width, self.block.used_columns(source));
        let planned = self
            .derived
            .get_mut(&source)
            .and_then(|table| Some((table.plan.take()?, table.is_filtered)));
        let (mut query, is_filtered) =
            planned.ok_or_else(|| Error::bug("the plan of a derived table was used twice"))?;
        let rows = query.root.rows
            * if is_filtered {
                1.0
            } else {
                cost::selectivity(&filter)
            };
        let wanted = columns.iter().map(|(position, _)| *position).collect();
        forget_others(&mut query.root, wanted);

        let scan = DerivedScan {
            alias: self.block.sources[source].alias.clone(),
            query,
            width,
            columns,
            filter,
        };
        Ok(Node::new(rows, NodeKind::Derived(Box::new(scan))))
    }
}

/// Column pruning: replaces the unused output expressions of a query with NULL, so that they are not computed
/// and cannot raise errors.
pub(crate) fn forget_others(node: &mut Node, mut wanted: Vec<Slot>) {
    match &mut node.kind {
        NodeKind::Project { exprs, .. } => {
            for (slot, expr) in exprs.iter_mut().enumerate() {
                if !wanted.contains(&slot) && !expr.is_volatile() {
                    *expr = Expr::null();
                }
            }
        }
        // If no column is used, only the row count matters, so remove the sort.
        NodeKind::Sort { input, .. } if wanted.is_empty() => {
            *node = std::mem::replace(&mut **input, Node::new(0.0, NodeKind::Empty));
            forget_others(node, wanted);
        }
        NodeKind::Sort { input, keys, .. } => {
            wanted.extend(keys.iter().map(|key| key.slot));
            forget_others(input, wanted);
        }
        NodeKind::Limit { input, .. } | NodeKind::Cut { input, .. } => forget_others(input, wanted),
        _ => {}
    }
}

/// Returns the constants to which the predicate restricts the column in `slot`, if it is an equality or an IN
/// list.
fn values_of(condition: &Expr, slot: Slot) -> Option<Vec<Expr>> {
    let is_column = |expr: &Expr| {
        let mut expr = expr;
        // Ignore implicit casts that were added for the comparison.
        while let (Op::Cast { implicit: true, .. }, [inner]) = (&expr.op, &expr.args[..]) {
            expr = inner;
        }
        matches!(&expr.op, Op::Column { slot: s, .. } if *s == slot)
    };
    match &condition.op {
        Op::CompareInt(CmpOp::Eq) | Op::Compare(CmpOp::Eq, _) => match &condition.args[..] {
            [l, r] if is_column(l) && is_fixed(r) => Some(vec![r.clone()]),
            [l, r] if is_column(r) && is_fixed(l) => Some(vec![l.clone()]),
            _ => None,
        },
        Op::In { negated: false, .. } => {
            let (x, items) = condition.args.split_first()?;
            (is_column(x) && items.iter().all(is_fixed)).then(|| items.to_vec())
        }
        _ => None,
    }
}
