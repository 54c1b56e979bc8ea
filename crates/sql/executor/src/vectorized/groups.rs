//! Vectorized hash aggregation.

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_expr::vectorized::{Batch, GroupedStates, KeyTable};
use ilmenite_expr::{AggregateCall, Comparer, EvalContext, Expr};
use ilmenite_plan::Aggregate;
use ilmenite_types::column::Values;
use ilmenite_types::{Column, Datum};

use super::scan::all;

/// The grouping keys and output expressions of an aggregation, shared between workers.
#[derive(Clone)]
pub(super) struct Grouping(Arc<GroupingExprs>);

struct GroupingExprs {
    keys: Vec<Expr>,
    calls: Vec<AggregateCall>,
    /// The expressions that are neither grouped nor aggregated. Each takes its value from the first row of
    /// the group.
    firsts: Vec<Expr>,
}

impl Grouping {
    pub(super) fn new(aggregate: &Aggregate) -> Grouping {
        Grouping(Arc::new(GroupingExprs {
            keys: aggregate.keys.clone(),
            calls: aggregate.calls.clone(),
            firsts: aggregate.firsts.clone(),
        }))
    }
}

/// A set of groups with their aggregate states, in order of first appearance.
pub(super) struct Groups {
    /// Maps keys to group numbers. It stays empty while `ascends` is true.
    table: KeyTable,
    /// Whether the key is a single integer and has so far arrived in ascending order. If so, each row belongs
    /// to the last group or starts a new one, and no hash table is needed.
    ascends: bool,
    last: Option<i64>,
    count: usize,
    /// The groups' key columns and non-aggregated values (taken from each group's first row), in chunks of
    /// consecutive groups.
    pieces: Vec<Vec<Arc<Column>>>,
    pieces_bytes: usize,
    states: Vec<GroupedStates>,
}

impl Groups {
    pub(super) fn new(grouping: &Grouping) -> Groups {
        let keys = &grouping.0.keys;
        let comparers = keys
            .iter()
            .map(|key| Comparer::for_type(key.field_type()))
            .collect();
        let ints = keys.iter().all(|key| key.field_type().is_signed_integer());
        Groups {
            table: KeyTable::new(comparers, ints),
            ascends: ints && keys.len() == 1,
            last: None,
            count: 0,
            pieces: Vec::new(),
            pieces_bytes: 0,
            states: grouping.0.calls.iter().map(GroupedStates::new).collect(),
        }
    }

    /// Returns the group number of each row, and the indexes of the rows that start a new group.
    fn find(&mut self, keys: &[&Column], rows: usize, eval: &EvalContext) -> Result<(Vec<u32>, Vec<u32>)> {
        let groups = match keys {
            [] => vec![0; rows],
            [key, ..] => match self.in_order(key, eval)? {
                Some(groups) => groups,
                None => self.table.add(keys, rows, eval)?,
            },
        };
        let mut first = Vec::new();
        for (row, group) in groups.iter().enumerate() {
            if *group as usize == self.count {
                self.count += 1;
                first.push(row as u32);
            }
        }
        Ok((groups, first))
    }

    /// Returns the group number of each row without hashing, provided that the grouping keys still arrive in
    /// ascending order. Otherwise moves the existing keys into the hash table and returns `None`.
    fn in_order(&mut self, key: &Column, eval: &EvalContext) -> Result<Option<Vec<u32>>> {
        if !self.ascends {
            return Ok(None);
        }
        if let Values::Int(values) = &key.values
            && !key.nulls().contains(&true)
            && self.last.iter().chain(values).is_sorted()
        {
            let (mut count, mut groups) = (self.count as u32, Vec::with_capacity(values.len()));
            for value in values {
                count += u32::from(self.last.replace(*value) != Some(*value));
                groups.push(count - 1);
            }
            return Ok(Some(groups));
        }
        self.ascends = false;
        for piece in &self.pieces {
            self.table.add(&[&*piece[0]], piece[0].len(), eval)?;
        }
        Ok(None)
    }

    fn keep(&mut self, piece: Vec<Arc<Column>>) {
        self.pieces_bytes += piece.iter().map(|column| column.memory_bytes()).sum::<usize>();
        self.pieces.push(piece);
    }

    /// Aggregates a batch of rows.
    pub(super) fn add(&mut self, grouping: &Grouping, batch: &Batch, eval: &EvalContext) -> Result<()> {
        let GroupingExprs { keys, calls, firsts } = &*grouping.0;
        let rows = all(batch.rows);
        let keys = keys.iter().map(|key| key.eval_column(batch, &rows, eval));
        let keys: Vec<Arc<Column>> = keys.collect::<Result<_>>()?;
        let columns: Vec<&Column> = keys.iter().map(|key| &**key).collect();
        let (groups, first) = self.find(&columns, batch.rows, eval)?;
        if !first.is_empty() {
            let mut piece = Vec::with_capacity(keys.len() + firsts.len());
            piece.extend(keys.iter().map(|key| compacted(key.take(&first))));
            for expr in firsts {
                piece.push(compacted((*expr.eval_column(batch, &first, eval)?).clone()));
            }
            self.keep(piece);
        }
        for (states, call) in self.states.iter_mut().zip(calls) {
            states.update(call, (&groups, self.count), batch, &rows, eval)?;
        }
        Ok(())
    }

    /// Merges in `other`, which must have been built from later rows of the input.
    pub(super) fn merge(&mut self, grouping: &Grouping, other: Groups, eval: &EvalContext) -> Result<()> {
        if self.count == 0 {
            *self = other;
            return Ok(());
        }
        let mut numbers = Vec::with_capacity(other.count);
        let mut left = other.count;
        for piece in other.pieces {
            let columns: Vec<&Column> = piece[..grouping.0.keys.len()].iter().map(|key| &**key).collect();
            let rows = piece.first().map_or(left, |column| column.len());
            left -= rows;
            let (groups, first) = self.find(&columns, rows, eval)?;
            numbers.extend(groups);
            if first.len() == rows {
                self.keep(piece);
            } else if !first.is_empty() {
                self.keep(
                    piece
                        .iter()
                        .map(|column| compacted(column.take(&first)))
                        .collect(),
                );
            }
        }
        for ((states, other), call) in self.states.iter_mut().zip(other.states).zip(&grouping.0.calls) {
            states.merge(call, other, (&numbers, self.count), eval)?;
        }
        Ok(())
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let states: usize = self.states.iter().map(GroupedStates::memory_bytes).sum();
        self.table.memory_bytes() + self.pieces_bytes + states
    }

    /// Returns one row per group: its keys, its aggregate results, and the non-aggregated values from its
    /// first input row.
    pub(super) fn finish(self, grouping: &Grouping, eval: &EvalContext) -> Result<Batch> {
        let GroupingExprs { keys, calls, firsts } = &*grouping.0;
        // Without GROUP BY, an empty input still produces one group.
        let of_nothing = keys.is_empty() && self.count == 0;
        let count = if of_nothing { 1 } else { self.count };
        let mut places = Vec::with_capacity(count);
        for (nth, piece) in self.pieces.iter().enumerate() {
            let rows = piece.first().map_or(0, |column| column.len() as u32);
            places.extend((0..rows).map(|row| (nth as u32, row)));
        }
        let gathered = |at: usize| -> Arc<Column> {
            if of_nothing {
                return Arc::new(Column::of_datums(vec![Datum::Null]));
            }
            let pieces: Vec<&Column> = self.pieces.iter().map(|piece| &*piece[at]).collect();
            Arc::new(Column::gather(&pieces, &places))
        };
        let mut columns: Vec<Option<Arc<Column>>> = (0..keys.len()).map(|at| Some(gathered(at))).collect();
        let of_firsts: Vec<_> = (0..firsts.len())
            .map(|at| Some(gathered(keys.len() + at)))
            .collect();
        for (states, call) in self.states.into_iter().zip(calls) {
            columns.push(Some(Arc::new(states.finish(call, count, eval)?)));
        }
        columns.extend(of_firsts);
        Ok(Batch { rows: count, columns })
    }
}

fn compacted(mut column: Column) -> Arc<Column> {
    column.compact();
    Arc::new(column)
}
