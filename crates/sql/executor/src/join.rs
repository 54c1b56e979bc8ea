//! Row-based join operators.
//!
//! - `index`: index nested-loop join.
//! - `hash`: hash join and nested-loop join. `grace_hash` spills a hash join that does not fit in memory.
//! - `merge`: merge join of sorted inputs.
//!
//! This module itself implements semi-joins and the apply operator.

mod grace_hash;
mod hash;
mod index;
mod merge;

use std::sync::Arc;

use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, SubqueryId};
use ilmenite_plan::{EvalRequirements, Join, JoinKind, JoinMethod, SemiJoin, Slot, SubqueryResultMode};
use ilmenite_types::Datum;

use super::basic_operators::{group_key, values};
use super::runtime::{BATCH_ROWS, BatchLimit, Executor, Runtime, holds};
use crate::build::build as build_node;
use crate::cte::CteExecutor;
use crate::deduplication::Distinct;
use crate::result::Row;
use crate::spill_partitions::PartitionMerger;
use crate::value_set::SubqueryValueSet;
use grace_hash::GraceJoinPartitioner;
use hash::HashJoin;
use index::IndexJoin;
use merge::MergeJoin;

pub(crate) fn build<'p>(join: &'p Join) -> Result<Box<dyn Executor + 'p>> {
    Ok(match &join.method {
        JoinMethod::Index => Box::new(IndexJoin::new(join)?),
        JoinMethod::Hash { keys } => Box::new(HashJoin::new(join, keys)?),
        JoinMethod::Merge { keys } => Box::new(MergeJoin::new(join, keys)?),
        JoinMethod::Loop => Box::new(HashJoin::new(join, &[])?),
        JoinMethod::Apply {
            subquery, columns, ..
        } => Box::new(ApplyExecutor {
            subquery: [SubqueryId(*subquery)],
            columns,
            left: build_node(&join.left)?,
            lefts: Vec::new().into_iter(),
            enough: if join.returns_rows_early { 1 } else { BATCH_ROWS },
            matching: JoinMatcher::new(join),
        }),
    })
}

/// The logic that all joins share for combining a left row with candidate right rows.
struct JoinMatcher<'p> {
    kind: JoinKind,
    conditions: &'p [Expr],
    needs: EvalRequirements,
    right_slots: &'p [Slot],
}

impl<'p> JoinMatcher<'p> {
    fn new(join: &'p Join) -> Self {
        JoinMatcher {
            kind: join.kind,
            conditions: &join.conditions,
            needs: EvalRequirements::of(&join.conditions),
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

/// The apply operator, which runs a correlated subquery for each left row.
struct ApplyExecutor<'p> {
    subquery: [SubqueryId; 1],
    columns: &'p [(usize, Slot)],
    left: Box<dyn Executor + 'p>,
    /// The unprocessed rows of the current left batch.
    lefts: std::vec::IntoIter<Row>,
    /// The number of output rows after which a batch is returned without running the subquery again.
    enough: usize,
    matching: JoinMatcher<'p>,
}

#[boxed_async]
impl Executor for ApplyExecutor<'_> {
    fn want(&mut self, _: usize) {
        self.left.want(1);
    }

    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        let pairs = self.matching.kind.gives_pairs();
        let mut limit = BatchLimit::new(rt.env.statement);
        while out.len() < self.enough && limit.has_room(out) {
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

/// Executes `left [NOT] IN (subquery)` by probing a hash table of the subquery's rows.
pub(crate) struct SemiJoinExecutor<'p> {
    join: &'p SemiJoin,
    input: Box<dyn Executor + 'p>,
    left_needs: EvalRequirements,
    members: Option<Arc<SubqueryValueSet>>,
    /// The join result, if the subquery's rows did not fit in memory and both sides were joined on disk.
    joined: Option<PartitionMerger>,
    batch: Vec<Row>,
}

impl<'p> SemiJoinExecutor<'p> {
    pub(crate) fn new(join: &'p SemiJoin) -> Result<Self> {
        Ok(SemiJoinExecutor {
            join,
            input: build_node(&join.input)?,
            left_needs: EvalRequirements::of(&join.left),
            members: None,
            joined: None,
            batch: Vec::new(),
        })
    }

    /// Runs the semi-join as a partitioned hash join, because the subquery's rows did not fit in memory.
    async fn by_parts(&mut self, rt: &Runtime<'_>) -> Result<PartitionMerger> {
        let join = self.join;
        let SubqueryResultMode::Members(comparers) = &rt.subqueries.plan(join.subquery)?.wanted else {
            return Err(Error::bug("the subquery of a semi-join has no value set"));
        };
        let key_of = |row: &[Datum]| match row.contains(&Datum::Null) {
            true => Ok(None),
            false => group_key(row, comparers, &rt.eval).map(Some),
        };
        let (mut sides, mut is_empty) = (GraceJoinPartitioner::new(0, rt)?, true);
        let mut members = Distinct::new(Box::new(CteExecutor::new(join.subquery)), comparers);
        while members.next(rt, &mut self.batch).await? {
            is_empty = false;
            for (at, row) in self.batch.drain(..).enumerate() {
                rt.env.statement.turn_at(at).await?;
                match key_of(&row)? {
                    Some(key) => sides.put_right(key, Row::new())?,
                    // NOT IN is never true when the subquery contains NULL.
                    None if join.negated => return Ok(PartitionMerger::default()),
                    None => {}
                }
            }
        }
        drop(members);
        let mut number = 0;
        while self.input.next(rt, &mut self.batch).await? {
            for (at, row) in self.batch.drain(..).enumerate() {
                rt.env.statement.turn_at(at).await?;
                let left = rt.evaluate(&self.left_needs, &row, || values(&join.left, &row, &rt.eval));
                let left = left.await?;
                let key = key_of(&left)?;
                if key.is_some() || is_empty {
                    number += 1;
                    sides.put_left(key, row, number)?;
                }
            }
        }
        let matching = JoinMatcher {
            kind: if join.negated {
                JoinKind::Anti
            } else {
                JoinKind::Semi
            },
            conditions: &[],
            needs: EvalRequirements::default(),
            right_slots: &[],
        };
        sides.join(&matching, rt).await
    }
}

#[boxed_async]
impl Executor for SemiJoinExecutor<'_> {
    fn want(&mut self, rows: usize) {
        self.input.want(rows);
    }

    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        if self.members.is_none() && self.joined.is_none() {
            self.members = rt.subqueries.members_that_fit(rt, self.join).await?;
            if self.members.is_none() {
                let joined = self.by_parts(rt).await?;
                self.joined = Some(joined);
            }
        }
        if let Some(joined) = &mut self.joined {
            return joined.next(rt, out).await;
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
