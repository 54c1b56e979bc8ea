//! Hash aggregation for GROUP BY and aggregate functions, with spilling to disk.
//!
//! When the groups exceed the statement's memory quota, the groups that already exist are completed in
//! memory. Rows of any other group are spilled to partitions by the hash of their key, and each partition is
//! aggregated afterwards. The `distinct` module spills the value sets of DISTINCT aggregates.
//!
//! If the input is sorted by grouping keys, `sorted_input` runs one such pass for each of their values.
//!
//! If the aggregation is pushed down, its input consists of the coprocessor's partial groups instead of rows.

mod distinct;
mod sorted_input;

use std::hash::{BuildHasher, Hasher};

use ahash::{AHashMap, RandomState};
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{AggregateCall, AggregateState, Comparer, EvalContext, Expr, append_group_key};
use ilmenite_plan::{Aggregate, AggregatePushdown, EvalRequirements, Node};
use ilmenite_types::Datum;

use super::runtime::{BatchLimit, Executor, MemoryGuard, Runtime, row_bytes};
use super::spill::{SpillReader, SpillWriter};
use crate::build::build;
use crate::profile::profiled;
use crate::pushdown::PushedScan;
use crate::result::Row;
use crate::scan::BudgetedScan;
use crate::statement::{LONG_BYTES, compute_blocking};

const PARTS: usize = 16;
/// The maximum depth of recursive repartitioning. Beyond it, hashing is assumed not to separate the keys, and
/// the statement fails with an out-of-memory error.
const MAX_DEPTH: u32 = 6;
const GROUP_BYTES: u64 = 96;

struct Group {
    keys: Row,
    states: Vec<AggregateState>,
    firsts: Row,
}

pub(crate) struct AggregateExecutor<'p> {
    operator: &'p Node,
    node: &'p Aggregate,
    /// Whether each input row ends with a partial result and a count for each call.
    is_partial: bool,
    comparers: Vec<Comparer>,
    needs: EvalRequirements,
    done: std::vec::IntoIter<Group>,
    memory: Option<MemoryGuard>,
    /// The spilled partitions that remain to be aggregated, each with its repartitioning depth.
    aside: Vec<(SpillReader, u32)>,
    started: bool,
    sorted: Option<Box<sorted_input::SortedInput<'p>>>,
    /// Buffers for the current row's encoded grouping key and for its values.
    key: Vec<u8>,
    key_values: Row,
}

/// The state of one aggregation pass, over either the operator's input or one spilled partition.
struct AggregationPass {
    table: AHashMap<Vec<u8>, u32>,
    groups: Vec<Group>,
    /// The spill partitions for rows of new groups. They are created when memory runs out.
    parts: Option<Vec<SpillWriter>>,
    depth: u32,
    hasher: RandomState,
    /// The growth of the aggregate states that is not reserved yet. The value of MIN or MAX can also shrink.
    states_bytes: i64,
    /// The spillable set of DISTINCT values. It is created when the aggregate states can no longer hold their
    /// values in memory.
    values: Option<distinct::SpilledDistinctValues>,
}

impl<'p> AggregateExecutor<'p> {
    pub(crate) fn new(operator: &'p Node, node: &'p Aggregate) -> Self {
        AggregateExecutor {
            operator,
            is_partial: false,
            comparers: node
                .keys
                .iter()
                .map(|key| Comparer::for_type(key.field_type()))
                .collect(),
            needs: EvalRequirements::of(evaluated(node)),
            node,
            done: Vec::new().into_iter(),
            memory: None,
            aside: Vec::new(),
            started: false,
            sorted: None,
            key: Vec::new(),
            key_values: Row::new(),
        }
    }

    fn new_round(depth: u32) -> AggregationPass {
        AggregationPass {
            table: AHashMap::new(),
            groups: Vec::new(),
            parts: None,
            depth,
            // Each depth uses a different hash seed. Otherwise all rows of a partition would hash to the same
            // sub-partition.
            hasher: RandomState::with_seeds(u64::from(depth) + 1, 2, 3, 4),
            states_bytes: 0,
            values: None,
        }
    }

    async fn add(
        &mut self,
        round: &mut AggregationPass,
        row: Row,
        memory: &mut MemoryGuard,
        rt: &Runtime<'_>,
    ) -> Result<()> {
        let eval = &rt.eval;
        if !self.needs.nothing() {
            // Run subqueries and blocking function calls (such as fetching a sequence value) here,
            // asynchronously. The synchronous evaluation below reuses their results.
            let exprs = || evaluated(self.node).filter(|_| self.needs.waits);
            let waited = || exprs().try_for_each(|expr| expr.eval(&row, eval).map(drop));
            rt.evaluate(&self.needs, &row, waited).await?;
        }
        let (key, values) = (&mut self.key, &mut self.key_values);
        key.clear();
        values.clear();
        values.reserve_exact(self.comparers.len());
        for (expr, comparer) in self.node.keys.iter().zip(&self.comparers) {
            let value = expr.eval(&row, eval)?;
            append_group_key(&value, comparer, eval, key)?;
            values.push(value);
        }
        let known = match self.node.keys.is_empty() {
            true => round.groups.first().map(|_| 0),
            false => round.table.get(key).map(|at| *at as usize),
        };
        let at = match known {
            Some(at) => at,
            None => {
                if let Some(parts) = &mut round.parts {
                    let part = part_of(&round.hasher, key);
                    return parts[part].write(&row);
                }
                let mut values = std::mem::take(values);
                let mut firsts = super::basic_operators::values(&self.node.firsts, &row, eval)?;
                let bytes = key.len() as u64
                    + GROUP_BYTES
                    + row_bytes(&values)
                    + row_bytes(&firsts)
                    + (self.node.calls.len() * std::mem::size_of::<AggregateState>()) as u64;
                if !memory.take(bytes) && !round.groups.is_empty() {
                    if round.depth >= MAX_DEPTH {
                        return Err(Error::query_memory_exceeded(rt.env.settings.connection_id));
                    }
                    let mut parts = (0..PARTS)
                        .map(|_| SpillWriter::for_intermediate_result(rt.env))
                        .collect::<Result<Vec<_>>>()?;
                    let part = part_of(&round.hasher, key);
                    let written = parts[part].write(&row);
                    round.parts = Some(parts);
                    return written;
                }
                rt.env.statement.detach_retained(&mut [&mut values, &mut firsts]);
                let states = self.node.calls.iter().map(|call| call.new_state()).collect();
                round.groups.push(Group {
                    keys: values,
                    states,
                    firsts,
                });
                round.table.insert(key.clone(), (round.groups.len() - 1) as u32);
                round.groups.len() - 1
            }
        };
        let Group { states, .. } = &mut round.groups[at];
        let calls = &self.node.calls;
        if self.is_partial {
            return add_partials(states, calls, &row, eval);
        }
        for (nth, (state, call)) in states.iter_mut().zip(calls).enumerate() {
            if let Some(values) = &mut round.values
                && distinct::may_spill(call)
            {
                values.update(state, call, at * calls.len() + nth, &row, rt)?;
                continue;
            }
            let before = state.memory_bytes();
            state.update(call, &row, eval)?;
            round.states_bytes += state.memory_bytes() as i64 - before as i64;
        }
        if round.states_bytes > 64 << 10 {
            let grown = std::mem::take(&mut round.states_bytes) as u64;
            let may_spill = round.values.is_none() && calls.iter().any(distinct::may_spill);
            if !may_spill {
                memory.grow(grown)?;
            } else if !memory.take(grown) {
                let freed = distinct::held_bytes(&round.groups, calls);
                let kept = (memory.bytes() + grown).saturating_sub(freed);
                memory.shrink_to(kept);
                let uncounted = kept - memory.bytes();
                memory.grow(uncounted)?;
                round.values = Some(distinct::SpilledDistinctValues::of(&mut round.groups, calls, rt).await?);
            }
        }
        Ok(())
    }

    /// Ends a pass: queues its groups for output and its spilled partitions for later passes.
    async fn end(&mut self, mut round: AggregationPass, rt: &Runtime<'_>) -> Result<()> {
        if let Some(values) = round.values.take() {
            values.finish(&mut round.groups, &self.node.calls, rt).await?;
        }
        if let Some(parts) = round.parts {
            for part in parts.into_iter().filter(|part| part.rows() > 0) {
                self.aside.push((part.finish()?, round.depth + 1));
            }
        }
        self.done = round.groups.into_iter();
        Ok(())
    }

    async fn add_all(
        &mut self,
        round: &mut AggregationPass,
        mut input: Box<dyn Executor + '_>,
        memory: &mut MemoryGuard,
        rt: &Runtime<'_>,
    ) -> Result<()> {
        let mut batch = Vec::new();
        while input.next(rt, &mut batch).await? {
            rt.env.statement.turn().await?;
            for (at, row) in batch.drain(..).enumerate() {
                rt.env.statement.turn_at(at).await?;
                self.add(round, row, memory, rt).await?;
            }
        }
        Ok(())
    }

    /// Aggregates the coprocessor's partial groups, unless the planned index scans end within their budget.
    async fn add_pushed(
        &mut self,
        round: &mut AggregationPass,
        pushed: AggregatePushdown,
        memory: &mut MemoryGuard,
        rt: &Runtime<'_>,
    ) -> Result<()> {
        let node = self.node;
        if let Some(entries) = pushed.index_budget {
            let mut budget = entries + 1;
            for (branch, scan) in Vec::from_iter(node.scans()) {
                let input = profiled(Box::new(BudgetedScan::new(scan, &mut budget)), branch);
                self.add_all(round, input, memory, rt).await?;
            }
            if budget > 0 {
                return Ok(());
            }
            *round = Self::new_round(0);
            memory.reset();
        }
        self.is_partial = true;
        let input = profiled(Box::new(PushedScan::new(pushed.partial)), &node.input);
        self.add_all(round, input, memory, rt).await
    }

    async fn first_round(&mut self, rt: &Runtime<'_>) -> Result<()> {
        let mut memory = MemoryGuard::new(rt);
        let mut round = Self::new_round(0);
        let input = &self.node.input;
        match rt.pushed_aggregate(self.operator) {
            Some(pushed) => Box::pin(self.add_pushed(&mut round, pushed, &mut memory, rt)).await?,
            None => self.add_all(&mut round, build(input)?, &mut memory, rt).await?,
        }
        if self.node.keys.is_empty() && round.groups.is_empty() {
            // Without GROUP BY, an empty input still produces one group.
            round.groups.push(Group {
                keys: Row::new(),
                states: self.node.calls.iter().map(|call| call.new_state()).collect(),
                firsts: vec![Datum::Null; self.node.firsts.len()],
            });
        }
        self.memory = Some(memory);
        self.end(round, rt).await
    }

    async fn next_round(&mut self, rt: &Runtime<'_>) -> Result<bool> {
        let Some((mut reader, depth)) = self.aside.pop() else {
            return Ok(false);
        };
        self.memory = None;
        let mut memory = MemoryGuard::new(rt);
        let mut round = Self::new_round(depth);
        let mut count = 0usize;
        while let Some(row) = reader.next()? {
            count += 1;
            rt.env.statement.turn_at(count).await?;
            self.add(&mut round, row, &mut memory, rt).await?;
        }
        self.memory = Some(memory);
        self.end(round, rt).await?;
        Ok(true)
    }
}

/// Adds the partial results at the end of `row` to the states of its group.
fn add_partials(
    states: &mut [AggregateState],
    calls: &[AggregateCall],
    row: &[Datum],
    eval: &EvalContext,
) -> Result<()> {
    let partials = row[row.len() - 2 * calls.len()..].as_chunks::<2>().0;
    for ((state, call), partial) in states.iter_mut().zip(calls).zip(partials) {
        // Only COUNT and AVG come with a count. For SUM, any positive number will do.
        let count = match partial[1] {
            Datum::Int(count) => count as u64,
            _ => 1,
        };
        state.add_partial(call, &partial[0], count, eval)?;
    }
    Ok(())
}

/// Builds the output row of a group after all its input rows have been aggregated.
fn finish(node: &Aggregate, group: Group, eval: &EvalContext) -> Result<Row> {
    let mut row = group.keys;
    for (state, call) in group.states.into_iter().zip(&node.calls) {
        row.push(state.finish(call, eval)?);
    }
    row.extend(group.firsts);
    Ok(row)
}

/// Returns all expressions that the aggregation evaluates for each input row.
fn evaluated(node: &Aggregate) -> impl Iterator<Item = &Expr> {
    let args = node
        .calls
        .iter()
        .flat_map(|call| call.args.iter().chain(call.order_by.iter().map(|(e, _)| e)));
    node.keys.iter().chain(args).chain(&node.firsts)
}

fn part_of(hasher: &RandomState, key: &[u8]) -> usize {
    let mut state = hasher.build_hasher();
    state.write(key);
    state.finish() as usize % PARTS
}

#[boxed_async]
impl Executor for AggregateExecutor<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        if !self.started {
            self.started = true;
            match self.node.sorted_by.is_empty() {
                true => self.first_round(rt).await?,
                false => {
                    self.sorted = Some(Box::new(sorted_input::SortedInput::new(build(&self.node.input)?)))
                }
            }
        }
        loop {
            rt.env.statement.turn().await?;
            let mut limit = BatchLimit::new(rt.env.statement);
            while limit.has_room(out) {
                let Some(group) = self.done.next() else { break };
                rt.env.statement.turn_at(out.len()).await?;
                let long = group.states.iter().any(|s| s.memory_bytes() > LONG_BYTES);
                let finish = || finish(self.node, group, &rt.eval);
                out.push(if long {
                    compute_blocking(finish).await?
                } else {
                    finish()?
                });
            }
            if !out.is_empty() {
                return Ok(true);
            }
            if !self.next_round(rt).await? && !self.next_sorted_round(rt).await? {
                return Ok(false);
            }
        }
    }
}
