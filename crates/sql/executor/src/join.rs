//! Joins: by index (`index`), by hash, every pair (`hash`, and `parts` for what does not fit the memory), of sorted sides (`merge`); and semi joins.

mod hash;
mod index;
mod merge;
mod parts;

use std::sync::Arc;

use async_trait::async_trait;
use ilmenite_types::Datum;

use super::runtime::{BATCH_ROWS, Executor, Runtime, build as build_node, holds};
use super::simple::values;
use crate::members::Members;
use crate::result::Row;
use hash::HashJoin;
use ilmenite_error::Result;
use ilmenite_expr::{Expr, SubqueryId};
use ilmenite_planner::{Join, JoinKind, JoinMethod, Needs, SemiJoin, Slot};
use index::IndexJoin;
use merge::MergeJoin;

pub(crate) fn build<'p>(join: &'p Join) -> Result<Box<dyn Executor + 'p>> {
    Ok(match &join.method {
        JoinMethod::Index => Box::new(IndexJoin::new(join)?),
        JoinMethod::Hash { keys } => Box::new(HashJoin::new(join, keys)?),
        JoinMethod::Merge { keys } => Box::new(MergeJoin::new(join, keys)?),
        JoinMethod::Loop => Box::new(HashJoin::new(join, &[])?),
        JoinMethod::Apply { subquery, columns } => Box::new(Apply {
            subquery: [SubqueryId(*subquery)],
            columns,
            left: build_node(&join.left)?,
            lefts: Vec::new().into_iter(),
            enough: if join.few_wanted { 1 } else { BATCH_ROWS },
            matching: Matching::new(join),
        }),
    })
}

/// What all joins do with a left row and the rows that fit it.
struct Matching<'p> {
    kind: JoinKind,
    conditions: &'p [Expr],
    needs: Needs,
    right_slots: &'p [Slot],
}

impl<'p> Matching<'p> {
    fn new(join: &'p Join) -> Self {
        Matching {
            kind: join.kind,
            conditions: &join.conditions,
            needs: Needs::of(&join.conditions),
            right_slots: &join.right_slots,
        }
    }

    async fn fits(&self, row: &[Datum], rt: &Runtime<'_>) -> Result<bool> {
        Ok(self.conditions.is_empty() || holds(self.conditions, &self.needs, row, rt).await?)
    }

    fn joined(&self, left: &[Datum], right: &[Datum]) -> Row {
        let mut row = left.to_vec();
        for slot in self.right_slots {
            row[*slot] = right[*slot].clone();
        }
        row
    }
}

/// Runs a subquery for each left row.
struct Apply<'p> {
    subquery: [SubqueryId; 1],
    columns: &'p [(usize, Slot)],
    left: Box<dyn Executor + 'p>,
    /// What is left of its last batch.
    lefts: std::vec::IntoIter<Row>,
    /// With so many rows there is no further run before they are handed on.
    enough: usize,
    matching: Matching<'p>,
}

#[async_trait]
impl Executor for Apply<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        let pairs = self.matching.kind.gives_pairs();
        while out.len() < self.enough {
            let Some(left) = self.lefts.next() else {
                if !out.is_empty() {
                    break;
                }
                let mut batch = Vec::new();
                if !self.left.next(rt, &mut batch).await? {
                    return Ok(false);
                }
                self.lefts = batch.into_iter();
                continue;
            };
            rt.env.statement.turn().await?;
            rt.subqueries.prepare(rt, &self.subquery, &left).await?;
            let mut matched = false;
            for (at, right) in rt.subqueries.ready(self.subquery[0])?.iter().enumerate() {
                rt.env.statement.turn_at(at).await?;
                let mut row = left.clone();
                for (column, slot) in self.columns {
                    row[*slot] = right[*column].clone();
                }
                if (matched && !pairs) || !self.matching.fits(&row, rt).await? {
                    continue;
                }
                matched = true;
                if pairs {
                    out.push(row);
                }
            }
            if self.matching.kind.gives_left(matched) {
                out.push(left);
            }
        }
        Ok(true)
    }
}

/// `left IN (subquery)`, the subquery's rows in a hash table.
pub(crate) struct SemiJoinExecutor<'p> {
    join: &'p SemiJoin,
    input: Box<dyn Executor + 'p>,
    left_needs: Needs,
    members: Option<Arc<Members>>,
    batch: Vec<Row>,
}

impl<'p> SemiJoinExecutor<'p> {
    pub(crate) fn new(join: &'p SemiJoin) -> Result<Self> {
        Ok(SemiJoinExecutor {
            join,
            input: build_node(&join.input)?,
            left_needs: Needs::of(&join.left),
            members: None,
            batch: Vec::new(),
        })
    }
}

#[async_trait]
impl Executor for SemiJoinExecutor<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        if self.members.is_none() {
            self.members = Some(rt.subqueries.members(rt, self.join.subquery).await?);
        }
        while out.is_empty() {
            rt.env.statement.turn().await?;
            if !self.input.next(rt, &mut self.batch).await? {
                return Ok(false);
            }
            let Some(members) = &self.members else {
                return Ok(false);
            };
            for (at, row) in self.batch.drain(..).enumerate() {
                rt.env.statement.turn_at(at).await?;
                let left = rt.evaluate(&self.left_needs, &row, || values(&self.join.left, &row, &rt.eval));
                let left = left.await?;
                if members.has(&left, &rt.eval)? == Some(!self.join.negated) {
                    out.push(row);
                }
            }
        }
        Ok(true)
    }
}
