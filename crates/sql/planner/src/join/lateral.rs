//! LATERAL: derived tables that read the tables before them, and so are joined after these, a run for each row.

use std::sync::Arc;

use sqlparser::ast::Query;

use super::method::Sides;
use super::unit::Unit;
use crate::binder::{Binder, Source, SourceKind};
use crate::condition::walk;
use crate::from::{FromTree, derived};
use crate::{Join, JoinKind, JoinMethod, Node, NodeKind, QueryPlan, Wanted};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op};

impl Binder<'_> {
    /// `None`: it reads nothing of them, and is a derived table like others.
    pub(crate) fn lateral(
        &mut self,
        level: usize,
        query: &Query,
        alias: &str,
        names: &[String],
    ) -> Result<Option<Source>> {
        let bound = self.subquery(level, query, Wanted::All)?.id.0;
        let unbound = || Error::bug("a lateral table that was not bound");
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

    /// A column that one of these reads of a table that is not among them.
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

    /// 1054 where one of these reads a table that is not among them.
    pub(crate) fn check_is_first(&self, level: usize, tree: &FromTree) -> Result<()> {
        match self.reads_before(level, tree) {
            Some(name) => Err(Error::unknown_column(name, "where clause")),
            None => Ok(()),
        }
    }

    /// What is joined as a whole runs no query for each row of what comes before it.
    pub(super) fn check_is_whole(&self, level: usize, unit: &Unit) -> Result<()> {
        let joins = unit.is_outer_join().then(|| self.reads_before(level, &unit.tree));
        match joins.flatten() {
            Some(_) => Err(Error::not_supported_yet(
                "LATERAL within a join that reads a table before that join",
            )),
            None => Ok(()),
        }
    }

    /// Such a table with none before it.
    pub(super) fn by_one_run(&self, level: usize, source: usize, conditions: Vec<Expr>) -> Result<Node> {
        let width = self.blocks[level].width;
        let sides = Sides {
            kind: JoinKind::Inner,
            left: Node::new(1.0, NodeKind::Dual { width }),
            left_set: 0,
            keeps_order: false,
            right_set: 1 << source,
            on: Vec::new(),
            rows: 1.0,
        };
        let unit = Unit {
            conditions,
            ..Unit::of(FromTree::Source(source))
        };
        let subquery = self
            .query_of(level, &unit)
            .ok_or_else(|| Error::bug("a run of what is no query"))?;
        Ok(self.by_run(level, sides, unit, subquery))
    }

    /// Joins one source, whose rows the subquery gives for each row of the left side.
    pub(super) fn by_run(&self, level: usize, sides: Sides, right: Unit, subquery: usize) -> Node {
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

    /// Of such a table by itself.
    pub(super) fn query_of(&self, level: usize, unit: &Unit) -> Option<usize> {
        let FromTree::Source(source) = unit.tree else {
            return None;
        };
        match self.blocks[level].sources[source].kind {
            SourceKind::Lateral { subquery, .. } => Some(subquery),
            _ => None,
        }
    }

    /// Rows that one run of the subquery gives.
    pub(super) fn rows_of_run(&self, subquery: usize) -> f64 {
        let bound = self
            .subqueries
            .get(subquery)
            .and_then(|subquery| subquery.as_ref());
        bound.map_or(1.0, |subquery| subquery.plan.root.rows)
    }
}
