//! Merge join of two inputs that are sorted by the join key. Only the right rows of the current key are
//! buffered.

use std::cmp::Ordering;
use std::collections::VecDeque;

use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_plan::{Join, Node, SortKey};
use ilmenite_types::Datum;

use super::JoinMatcher;
use super::hash::{JoinHashTable, RowProbe};
use crate::build::build;
use crate::result::Row;
use crate::runtime::{BatchLimit, Executor, Runtime};

/// One join input, read one row at a time.
struct MergeJoinInput<'p> {
    /// The input operator, or `None` after it is exhausted.
    executor: Option<Box<dyn Executor + 'p>>,
    rows: VecDeque<Row>,
}

impl<'p> MergeJoinInput<'p> {
    fn new(node: &'p Node) -> Result<Self> {
        Ok(MergeJoinInput {
            executor: Some(build(node)?),
            rows: VecDeque::new(),
        })
    }

    async fn next(&mut self, rt: &Runtime<'_>) -> Result<Option<Row>> {
        if let Some(executor) = self.executor.as_mut().filter(|_| self.rows.is_empty()) {
            rt.env.statement.turn().await?;
            let mut batch = Vec::new();
            match executor.next(rt, &mut batch).await? {
                true => self.rows = batch.into(),
                false => self.executor = None,
            }
        }
        Ok(self.rows.pop_front())
    }
}

pub(super) struct MergeJoin<'p> {
    keys: &'p [(SortKey, SortKey)],
    returns_rows_early: bool,
    matching: JoinMatcher<'p>,
    left: MergeJoinInput<'p>,
    right: MergeJoinInput<'p>,
    /// The right rows with the current key. It is created with the first of them.
    group: Option<JoinHashTable>,
    current: Option<RowProbe>,
}

impl<'p> MergeJoin<'p> {
    pub(super) fn new(join: &'p Join, keys: &'p [(SortKey, SortKey)]) -> Result<Self> {
        Ok(MergeJoin {
            keys,
            returns_rows_early: join.returns_rows_early,
            matching: JoinMatcher::new(join),
            left: MergeJoinInput::new(&join.left)?,
            right: MergeJoinInput::new(&join.right)?,
            group: None,
            current: None,
        })
    }

    fn order(&self, left: &[Datum], right: &[Datum], rt: &Runtime<'_>) -> Result<Ordering> {
        for (l, r) in self.keys {
            let order = l.comparer.sort_order(&left[l.slot], &right[r.slot], &rt.eval)?;
            if order.is_ne() {
                return Ok(order);
            }
        }
        Ok(Ordering::Equal)
    }

    fn first_of_group(&self) -> Option<&Row> {
        self.group.as_ref()?.first()
    }

    /// Advances the right side to the rows whose key equals that of `left`. Returns whether there are any.
    async fn seek(&mut self, left: &[Datum], rt: &Runtime<'_>) -> Result<bool> {
        if self.keys.iter().any(|(key, _)| left[key.slot] == Datum::Null) {
            return Ok(false);
        }
        if let Some(first) = self.first_of_group()
            && self.order(left, first, rt)?.is_eq()
        {
            return Ok(true);
        }
        self.group.iter_mut().for_each(JoinHashTable::clear);
        let is_one_enough = !self.matching.kind.gives_pairs() && self.matching.conditions.is_empty();
        while let Some(mut right) = self.right.next(rt).await? {
            match self.order(left, &right, rt)? {
                Ordering::Greater => {}
                Ordering::Equal if is_one_enough && self.first_of_group().is_some() => {}
                Ordering::Equal => {
                    rt.env.statement.detach_retained(&mut [&mut right]);
                    let kept = self.group.get_or_insert_with(|| JoinHashTable::new(rt));
                    if kept.add(Vec::new(), right).is_some() {
                        return Err(Error::query_memory_exceeded(rt.env.settings.connection_id));
                    }
                }
                Ordering::Less => {
                    self.right.rows.push_front(right);
                    break;
                }
            }
        }
        Ok(self.first_of_group().is_some())
    }
}

#[boxed_async]
impl Executor for MergeJoin<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        let mut limit = BatchLimit::new(rt.env.statement);
        while limit.has_room(out) {
            if let (Some(trial), Some(kept)) = (&mut self.current, &self.group)
                && trial.resume(kept, &self.matching, rt, out).await?
            {
                break;
            }
            self.current = None;
            if self.returns_rows_early && !out.is_empty() && self.left.rows.is_empty() {
                break;
            }
            let is_over = self.first_of_group().is_none() && self.right.executor.is_none();
            if is_over && !self.matching.kind.gives_left(false) {
                break;
            }
            let Some(left) = self.left.next(rt).await? else {
                break;
            };
            if self.seek(&left, rt).await? {
                self.current = Some(RowProbe::new(left, Some(Vec::new())));
            } else if self.matching.kind.gives_left(false) {
                out.push(left);
            }
        }
        Ok(!out.is_empty())
    }
}
