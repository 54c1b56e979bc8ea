//! Lateral derived tables. A lateral table references preceding tables, so it is joined after them and runs
//! once for each of their rows.

use ilmenite_error::{Error, Result};
use ilmenite_expr::Expr;
use ilmenite_plan::{Join, JoinKind, JoinMethod, Node, NodeKind, UniqueSides};

use super::method::PendingJoin;
use super::unit::JoinUnit;
use crate::logical::join_tree::FromTree;
use crate::logical::source::SourceKind;
use crate::physical::Planner;

impl Planner<'_> {
    /// Rejects a nested outer join that contains a lateral reference to a table outside it. Such a join is
    /// planned as one unit and cannot be rerun for each outer row.
    pub(super) fn check_is_whole(&self, unit: &JoinUnit) -> Result<()> {
        let joins = unit.is_outer_join().then(|| self.block.reads_before(&unit.tree));
        match joins.flatten() {
            Some(_) => Err(Error::not_supported_yet(
                "a LATERAL table inside a nested outer join that references a table outside that join",
            )),
            None => Ok(()),
        }
    }

    /// Plans a lateral table that has no preceding table, by running its subquery once.
    pub(super) fn by_one_run(&self, source: usize, conditions: Vec<Expr>) -> Result<Node> {
        let width = self.block.width;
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
            .query_of(&unit)
            .ok_or_else(|| Error::bug("the source being planned as a lateral table has no subquery"))?;
        Ok(self.by_run(sides, unit, subquery))
    }

    /// Builds an apply join, which runs `subquery` for each left row to produce the rows of the right source.
    pub(super) fn by_run(&self, sides: PendingJoin, right: JoinUnit, subquery: usize) -> Node {
        let (block, source) = (&self.block, right.sources.trailing_zeros() as usize);
        let of_run = self.rows_of_run(subquery);
        let rows = sides.left.rows * of_run.max(0.01);
        let join = Join {
            kind: sides.kind,
            left: sides.left,
            right: Node::new(of_run, NodeKind::Empty),
            returns_rows_early: false,
            unique: UniqueSides::default(),
            right_slots: block.slots_of(source),
            method: JoinMethod::Apply {
                alias: block.sources[source].alias.clone(),
                subquery,
                columns: block.used_columns(source),
            },
            conditions: sides.on.into_iter().chain(right.conditions).collect(),
        };
        Node::new(rows, NodeKind::Join(Box::new(join)))
    }

    /// Returns the ID of the lateral table's subquery, if the join input is a single lateral table.
    pub(super) fn query_of(&self, unit: &JoinUnit) -> Option<usize> {
        let FromTree::Source(source) = unit.tree else {
            return None;
        };
        match self.block.sources[source].kind {
            SourceKind::Lateral { subquery, .. } => Some(subquery),
            _ => None,
        }
    }

    /// Returns the estimated number of rows that one execution of the subquery produces.
    pub(crate) fn rows_of_run(&self, subquery: usize) -> f64 {
        self.subplans
            .get(subquery)
            .map_or(1.0, |subquery| subquery.plan.root.rows)
    }
}
