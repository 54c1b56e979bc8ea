//! Aggregates an input that is sorted by grouping keys, without reading beyond the groups that are asked for.

use ilmenite_error::Result;

use super::AggregateExecutor;
use crate::result::Row;
use crate::runtime::{Executor, MemoryGuard, Runtime};
use crate::sort::compare;

pub(super) struct SortedInput<'p> {
    input: Box<dyn Executor + 'p>,
    /// The rows that have been read but not aggregated, in reverse order.
    rows: Vec<Row>,
}

impl<'p> SortedInput<'p> {
    pub(super) fn new(input: Box<dyn Executor + 'p>) -> Self {
        SortedInput {
            input,
            rows: Vec::new(),
        }
    }
}

impl AggregateExecutor<'_> {
    /// Aggregates the rows that have the next value of the sorted keys. Returns `false` if there are none.
    pub(super) async fn next_sorted_round(&mut self, rt: &Runtime<'_>) -> Result<bool> {
        let Some(mut sorted) = self.sorted.take() else {
            return Ok(false);
        };
        self.memory = None;
        let (mut round, mut memory) = (Self::new_round(0), MemoryGuard::new(rt));
        let mut first: Option<Row> = None;
        for count in 1.. {
            rt.env.statement.turn_at(count).await?;
            let Some(row) = sorted.rows.pop() else {
                if rt.locks.is_some() {
                    sorted.input.want(1);
                }
                if !sorted.input.next(rt, &mut sorted.rows).await? {
                    break;
                }
                sorted.rows.reverse();
                continue;
            };
            let first = first.get_or_insert_with(|| row.clone());
            if compare(first, &row, &self.node.sorted_by, &rt.eval)?.is_ne() {
                sorted.rows.push(row);
                self.sorted = Some(sorted);
                break;
            }
            self.add(&mut round, row, &mut memory, rt).await?;
        }
        self.memory = Some(memory);
        self.end(round, rt).await?;
        Ok(first.is_some())
    }
}
