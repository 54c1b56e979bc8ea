//! Joins: by index, by hash, every pair (`hash`, and `parts` for what does not fit the memory); and semi joins.

mod hash;
mod parts;

use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use bytes::Bytes;
use ilmenite_types::Datum;

use super::runtime::{BATCH_ROWS, Executor, Runtime, build as build_node, holds};
use super::scan::TableAccess;
use super::simple::values;
use crate::members::Members;
use crate::profile::{Operator, operator_of};
use crate::result::Row;
use hash::HashJoin;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, SubqueryId};
use ilmenite_planner::{Join, JoinKind, JoinMethod, Needs, NodeKind, SemiJoin, Slot};

pub(crate) fn build<'p>(join: &'p Join) -> Result<Box<dyn Executor + 'p>> {
    Ok(match &join.method {
        JoinMethod::Index => Box::new(IndexJoin::new(join)?),
        JoinMethod::Hash { keys } => Box::new(HashJoin::new(join, keys)?),
        JoinMethod::Loop => Box::new(HashJoin::new(join, &[])?),
        JoinMethod::Apply { subquery, columns } => Box::new(Apply {
            subquery: [SubqueryId(*subquery)],
            columns,
            left: build_node(&join.left)?,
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

/// Reads the right table for each left row, by an index or its key.
struct IndexJoin<'p> {
    left: Box<dyn Executor + 'p>,
    access: TableAccess<'p>,
    /// What the right side did is counted here: it has no executor of its own.
    right: Option<Arc<Operator>>,
    matching: Matching<'p>,
    /// Left rows to come, those at work, and how many to take next: few at first where few may be wanted.
    rows: std::vec::IntoIter<Row>,
    batch: Vec<Row>,
    at_once: usize,
}

/// Left rows that an index join begins with under a small LIMIT.
const FIRST_ROWS: usize = 32;

impl<'p> IndexJoin<'p> {
    fn new(join: &'p Join) -> Result<Self> {
        let NodeKind::Table(scan) = &join.right.kind else {
            return Err(Error::bug("an index join of what is no table"));
        };
        Ok(IndexJoin {
            left: build_node(&join.left)?,
            access: TableAccess::new(scan),
            right: operator_of(&join.right),
            matching: Matching::new(join),
            rows: Vec::new().into_iter(),
            batch: Vec::new(),
            at_once: if join.few_wanted { FIRST_ROWS } else { BATCH_ROWS },
        })
    }

    /// All lookups of the batch in one request, when each is for one key.
    async fn join_points(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<()> {
        let began = self.right.is_some().then(Instant::now);
        let mut keys: Vec<Bytes> = Vec::with_capacity(self.batch.len());
        let mut whose: Vec<usize> = Vec::with_capacity(self.batch.len());
        for (at, row) in self.batch.iter().enumerate() {
            for range in self.access.ranges(row, &rt.eval)? {
                if !range.point {
                    return self.join_ranges(rt, out).await;
                }
                keys.push(self.access.point_key(range));
                whose.push(at);
            }
        }
        let lefts: Vec<&[Datum]> = whose.iter().map(|at| &self.batch[*at][..]).collect();
        let (mut rows, mut origins) = (Vec::with_capacity(keys.len()), Vec::with_capacity(keys.len()));
        self.access
            .get_rows(&keys, Some(&lefts), rt, &mut rows, Some(&mut origins))
            .await?;
        drop(lefts);
        if let (Some(right), Some(began)) = (&self.right, began) {
            right.begin(self.batch.len());
            right.add(rows.len(), began);
        }
        let mut found = rows
            .into_iter()
            .zip(origins.into_iter().map(|at| whose[at]))
            .peekable();
        let pairs = self.matching.kind.gives_pairs();
        for (at, left) in self.batch.drain(..).enumerate() {
            rt.env.statement.turn_at(at).await?;
            let mut matched = false;
            while let Some((row, _)) = found.next_if(|(_, origin)| *origin == at) {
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
        Ok(())
    }

    async fn join_ranges(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<()> {
        let pairs = self.matching.kind.gives_pairs();
        let mut rows = Vec::new();
        for left in std::mem::take(&mut self.batch) {
            rt.env.statement.turn().await?;
            rows.clear();
            let began = self.right.is_some().then(Instant::now);
            self.access.read_all(&left, rt, &mut rows).await?;
            if let (Some(right), Some(began)) = (&self.right, began) {
                right.begin(1);
                right.add(rows.len(), began);
            }
            let mut matched = false;
            for (at, row) in rows.drain(..).enumerate() {
                rt.env.statement.turn_at(at).await?;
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
        Ok(())
    }
}

#[async_trait]
impl Executor for IndexJoin<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        while out.is_empty() {
            rt.env.statement.turn().await?;
            if self.rows.len() == 0 {
                let mut rows = Vec::new();
                if !self.left.next(rt, &mut rows).await? {
                    return Ok(false);
                }
                self.rows = rows.into_iter();
            }
            self.batch.clear();
            self.batch.extend(self.rows.by_ref().take(self.at_once));
            self.at_once = (4 * self.at_once).min(BATCH_ROWS);
            if self.access.is_point() {
                self.join_points(rt, out).await?;
            } else {
                self.join_ranges(rt, out).await?;
            }
        }
        Ok(true)
    }
}

/// Runs a subquery for each left row.
struct Apply<'p> {
    subquery: [SubqueryId; 1],
    columns: &'p [(usize, Slot)],
    left: Box<dyn Executor + 'p>,
    matching: Matching<'p>,
}

#[async_trait]
impl Executor for Apply<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        let mut batch = Vec::new();
        while out.is_empty() {
            if !self.left.next(rt, &mut batch).await? {
                return Ok(false);
            }
            let pairs = self.matching.kind.gives_pairs();
            for left in batch.drain(..) {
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
