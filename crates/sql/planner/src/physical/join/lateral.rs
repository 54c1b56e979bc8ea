//! Lateral derived tables. A lateral table references preceding tables, so it is joined after them and runs
//! once for each of their rows.

use std::sync::Arc;

use ilmenite_parser::sql::Query;
use ilmenite_plan::expr_analysis::walk;
use ilmenite_plan::{Join, JoinKind, JoinMethod, Node, NodeKind, QueryPlan, SubqueryResultMode};

use super::method::PendingJoin;
use super::unit::JoinUnit;
use crate::binder::from::{FromTree, derived};
use crate::binder::{Binder, Source, SourceKind};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op};

impl Binder<'_> {
    /// Binds a LATERAL derived table. Returns `None` if it has no outer references, in which case it is an
    /// ordinary derived table.
    pub(crate) fn lateral(
        &mut self,
        level: usize,
        query: &Query,
        alias: &str,
        names: &[String],
    ) -> Result<Option<Source>> {
        let bound = self.subquery(level, query, SubqueryResultMode::All)?.id.0;
        let unbound = || Error::bug("the subquery of a lateral table has no plan");
        let subquery = self.subqueries[bound].as_ref().ok_or_else(unbound)?;
        if subquery.outer.is_empty() {
            return Ok(None);
        }
        let columns = subquery.plan.columns.to_vec();
        let rows = Node::new(subquery.plan.root.rows, NodeKind::Empty);
        let mut source = derived(QueryPlan::of(rows, columns), None, alias.to_owned(), names)?;
        if let SourceKind::Derived { columns, .. } = source.kind {
            source.kind = SourceKind::Lateral {
                subquery: bound,
                columns,
            };
        }
        Ok(Some(source))
    }

    pub(crate) fn is_lateral(&self, level: usize, tree: &FromTree) -> bool {
        let mut sources = Vec::new();
        tree.sources(&mut sources);
        let kinds = sources
            .iter()
            .map(|source| &self.blocks[level].sources[*source].kind);
        kinds
            .into_iter()
            .any(|kind| matches!(kind, SourceKind::Lateral { .. }))
    }

    /// Returns the name of a column outside `tree` that a lateral table within `tree` references, if any.
    fn reads_before(&self, level: usize, tree: &FromTree) -> Option<Arc<str>> {
        let mut sources = Vec::new();
        tree.sources(&mut sources);
        let block = &self.blocks[level];
        let mut found = None;
        for source in &sources {
            let SourceKind::Lateral { subquery, .. } = block.sources[*source].kind else {
                continue;
            };
            let bound = self.subqueries.get(subquery).and_then(Option::as_ref);
            for expr in bound.map_or(&[][..], |subquery| &subquery.outer) {
                walk(expr, &mut |node| match &node.op {
                    Op::Column { slot, name } if !sources.contains(&block.owners[*slot]) => {
                        found = Some(name.clone());
                    }
                    _ => {}
                });
            }
        }
        found
    }

    /// Returns error 1054 (unknown column) if a lateral table within `tree` references a table outside
    /// `tree`.
    pub(crate) fn check_is_first(&self, level: usize, tree: &FromTree) -> Result<()> {
        match self.reads_before(level, tree) {
            Some(name) => Err(Error::unknown_column(name, "where clause")),
            None => Ok(()),
        }
    }

    /// Rejects a nested outer join that contains a lateral reference to a table outside it. Such a join is
    /// planned as one unit and cannot be rerun for each outer row.
    pub(super) fn check_is_whole(&self, level: usize, unit: &JoinUnit) -> Result<()> {
        let joins = unit.is_outer_join().then(|| self.reads_before(level, &unit.tree));
        match joins.flatten() {
            Some(_) => Err(Error::not_supported_yet(
                "a LATERAL table inside a nested outer join that references a table outside that join",
            )),
            None => Ok(()),
        }
    }

    /// Plans a lateral table that has no preceding table, by running its subquery once.
    pub(super) fn by_one_run(&self, level: usize, source: usize, conditions: Vec<Expr>) -> Result<Node> {
        let width = self.blocks[level].width;
        let sides = PendingJoin {
            kind: JoinKind::Inner,
            left: Node::new(1.0, NodeKind::Dual { width }),
            left_set: 0,
            keeps_order: false,
            right_set: 1 << source,
            on: Vec::new(),
            rows: 1.0,
        };
        let unit = JoinUnit {
            conditions,
            ..JoinUnit::of(FromTree::Source(source))
        };
        let subquery = self
            .query_of(level, &unit)
            .ok_or_else(|| Error::bug("the source being planned as a lateral table has no subquery"))?;
        Ok(self.by_run(level, sides, unit, subquery))
    }

    /// Builds an apply join, which runs `subquery` for each left row to produce the rows of the right source.
    pub(super) fn by_run(&self, level: usize, sides: PendingJoin, right: JoinUnit, subquery: usize) -> Node {
        let (block, source) = (&self.blocks[level], right.sources.trailing_zeros() as usize);
        let of_run = self.rows_of_run(subquery);
        let rows = sides.left.rows * of_run.max(0.01);
        let join = Join {
            kind: sides.kind,
            left: sides.left,
            right: Node::new(of_run, NodeKind::Empty),
            few_wanted: false,
            right_slots: block.slots_of(source),
            method: JoinMethod::Apply {
                subquery,
                columns: block.used_columns(source),
            },
            conditions: sides.on.into_iter().chain(right.conditions).collect(),
        };
        Node::new(rows, NodeKind::Join(Box::new(join)))
    }

    /// Returns the ID of the lateral table's subquery, if the join input is a single lateral table.
    pub(super) fn query_of(&self, level: usize, unit: &JoinUnit) -> Option<usize> {
        let FromTree::Source(source) = unit.tree else {
            return None;
        };
        match self.blocks[level].sources[source].kind {
            SourceKind::Lateral { subquery, .. } => Some(subquery),
            _ => None,
        }
    }

    /// Returns the estimated number of rows that one execution of the subquery produces.
    pub(super) fn rows_of_run(&self, subquery: usize) -> f64 {
        let bound = self
            .subqueries
            .get(subquery)
            .and_then(|subquery| subquery.as_ref());
        bound.map_or(1.0, |subquery| subquery.plan.root.rows)
    }
}
