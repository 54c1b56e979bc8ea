//! Executes window functions. The input arrives sorted. The operator buffers one partition and then computes
//! the results for each of its rows. Frame bounds only move forward, so aggregates over a frame are updated
//! incrementally instead of being recomputed.

use std::cmp::Ordering;
use std::collections::VecDeque;

use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{
    AggregateCall, AggregateKind, AggregateState, Comparer, EvalContext, FrameBound, Op, UNNAMED_WINDOW,
    WindowCall, WindowFunction, frame_rows, is_frame_offset,
};
use ilmenite_plan::{SortKey, Window};
use ilmenite_types::Datum;

use super::runtime::{BatchLimit, Executor, MemoryGuard, Runtime, detach};
use super::window_partition::{Partition, WindowPartitionBuilder};
use crate::build::build;
use crate::result::Row;

/// The memory, in bytes, that a window function may use before it counts against the statement's quota.
const UNCOUNTED_BYTES: u64 = 64 << 10;

pub(crate) struct WindowExecutor<'p> {
    node: &'p Window,
    input: Box<dyn Executor + 'p>,
    /// The rows that have been read but not yet added to a partition.
    ahead: VecDeque<Row>,
    ended: bool,
    open: Option<ActiveWindowPartition<'p>>,
}

/// The partition whose results are being computed.
struct ActiveWindowPartition<'p> {
    rows: Partition,
    next: usize,
    /// The index range of the current row's peers, which are the rows with equal ORDER BY keys. `group`
    /// counts the peer groups so far.
    peers: (usize, usize),
    group: u64,
    works: Vec<WindowFunctionState<'p>>,
}

/// The state of one window function within a partition.
struct WindowFunctionState<'p> {
    call: &'p WindowCall,
    /// The function's constant integer argument, if it has one, such as the offset of LAG.
    count: usize,
    /// The start and end offsets of a ROWS frame.
    reach: (usize, usize),
    /// The index range of the previous row's frame. It is initially empty.
    frame: (usize, usize),
    over: FrameAggregate,
    /// The cached result for `frame`.
    result: Option<Datum>,
    /// The memory reservation for the aggregate state in `over`.
    memory: MemoryGuard,
}

/// The incremental aggregate state of a frame.
enum FrameAggregate {
    State(AggregateState),
    /// The monotonic queue for MIN and MAX: each value that no later value supersedes, with its row index.
    /// The second field is the size of the values in bytes.
    Extremes(VecDeque<(usize, Datum)>, usize),
    Nothing,
}

impl<'p> WindowExecutor<'p> {
    pub(crate) fn new(node: &'p Window) -> Result<Self> {
        Ok(WindowExecutor {
            node,
            input: build(&node.input)?,
            ahead: VecDeque::new(),
            ended: false,
            open: None,
        })
    }

    /// Buffers the rows of the next partition. Returns `false` if none remains.
    async fn gather(&mut self, rt: &Runtime<'_>) -> Result<bool> {
        let mut gathered = WindowPartitionBuilder::new(rt);
        let mut keys: Option<Row> = None;
        let mut batch = Vec::new();
        'rows: loop {
            if self.ahead.is_empty() {
                self.ended = self.ended || !self.input.next(rt, &mut batch).await?;
                if self.ended {
                    break;
                }
                rt.env.statement.detach_retained(&mut batch);
                self.ahead.extend(batch.drain(..));
            }
            rt.env.statement.turn().await?;
            let mut count = 0;
            while let Some(row) = self.ahead.pop_front() {
                count += 1;
                rt.env.statement.turn_at(count).await?;
                match &keys {
                    None => keys = Some(keys_of(&self.node.partition, &row)),
                    Some(keys) if !equal(&self.node.partition, keys, &row, &rt.eval)? => {
                        self.ahead.push_front(row);
                        break 'rows;
                    }
                    Some(_) => {}
                }
                gathered.push(row, rt).await?;
            }
        }
        if keys.is_none() {
            return Ok(false);
        }
        let works = self
            .node
            .calls
            .iter()
            .map(|call| WindowFunctionState::new(call, rt));
        self.open = Some(ActiveWindowPartition {
            rows: gathered.finish()?,
            next: 0,
            peers: (0, 0),
            group: 0,
            works: works.collect::<Result<_>>()?,
        });
        Ok(true)
    }
}

#[boxed_async]
impl Executor for WindowExecutor<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        let mut limit = BatchLimit::new(rt.env.statement);
        while limit.has_room(out) {
            match &mut self.open {
                Some(open) if open.next < open.rows.len() => {
                    rt.env.statement.turn_at(out.len()).await?;
                    out.push(open.next_row(&self.node.order, rt).await?);
                }
                _ => {
                    self.open = None;
                    if !out.is_empty() || !self.gather(rt).await? {
                        break;
                    }
                }
            }
        }
        Ok(!out.is_empty())
    }
}

fn keys_of(keys: &[SortKey], row: &[Datum]) -> Row {
    keys.iter().map(|key| row[key.slot].clone()).collect()
}

fn equal(keys: &[SortKey], values: &[Datum], row: &[Datum], eval: &EvalContext) -> Result<bool> {
    for (key, value) in keys.iter().zip(values) {
        if key.comparer.sort_order(value, &row[key.slot], eval)?.is_ne() {
            return Ok(false);
        }
    }
    Ok(true)
}

impl ActiveWindowPartition<'_> {
    async fn next_row(&mut self, order: &[SortKey], rt: &Runtime<'_>) -> Result<Row> {
        let at = self.next;
        self.next += 1;
        if at >= self.peers.1 {
            let keys = keys_of(order, self.rows.row(at)?);
            let mut end = at + 1;
            while end < self.rows.len() && equal(order, &keys, self.rows.row(end)?, &rt.eval)? {
                end += 1;
                rt.env.statement.turn_at(end).await?;
            }
            self.peers = (at, end);
            self.group += 1;
        }
        let mut row = self.rows.row(at)?.clone();
        for work in &mut self.works {
            let result = work
                .result(at, self.peers, self.group, &mut self.rows, rt)
                .await?;
            row.push(result);
        }
        Ok(row)
    }
}

impl<'p> WindowFunctionState<'p> {
    fn new(call: &'p WindowCall, rt: &Runtime<'_>) -> Result<Self> {
        let eval = &rt.eval;
        let reach = |bound: &FrameBound| match bound {
            FrameBound::Rows { count, .. } => frame_rows(&count.eval(&[], eval)?),
            _ => Ok(0),
        };
        let over = match &call.function {
            WindowFunction::Aggregate(call) => FrameAggregate::new(call),
            _ => FrameAggregate::Nothing,
        };
        Ok(WindowFunctionState {
            call,
            count: call.count(eval)?,
            reach: (reach(&call.frame.start)?, reach(&call.frame.end)?),
            frame: (0, 0),
            over,
            result: None,
            memory: MemoryGuard::new(rt),
        })
    }

    async fn result(
        &mut self,
        at: usize,
        peers: (usize, usize),
        group: u64,
        rows: &mut Partition,
        rt: &Runtime<'_>,
    ) -> Result<Datum> {
        use WindowFunction::*;
        let number = |n: usize| Datum::UInt(n as u64);
        let len = rows.len();
        let (other, missing) = match &self.call.function {
            RowNumber => return Ok(number(at + 1)),
            Rank => return Ok(number(peers.0 + 1)),
            DenseRank => return Ok(Datum::UInt(group)),
            PercentRank => {
                let others = (len - 1).max(1);
                return Ok(Datum::Double(peers.0 as f64 / others as f64));
            }
            CumeDist => return Ok(Datum::Double(peers.1 as f64 / len as f64)),
            Ntile => return Ok(number(bucket(at, len, self.count))),
            Lag => (at.checked_sub(self.count), self.call.args.get(1)),
            Lead => (at.checked_add(self.count), self.call.args.get(1)),
            FirstValue | LastValue | NthValue => {
                let (start, end) = self.frame_of(at, peers, rows, rt).await?;
                self.frame = (start, end);
                let other = match &self.call.function {
                    FirstValue => Some(start),
                    LastValue => end.checked_sub(1),
                    _ => start.checked_add(self.count - 1),
                };
                (other.filter(|other| (start..end).contains(other)), None)
            }
            Aggregate(call) => {
                let frame = self.frame_of(at, peers, rows, rt).await?;
                return self.aggregate(call, frame, rows, rt).await;
            }
        };
        let (row, expr) = match (other.filter(|other| *other < len), missing) {
            (Some(other), _) => (other, self.call.args.first()),
            (None, missing) => (at, missing),
        };
        match expr {
            Some(expr) => expr.eval(rows.row(row)?, &rt.eval),
            None => Ok(Datum::Null),
        }
    }

    /// Returns the frame of row `at` as a half-open range of row indexes.
    async fn frame_of(
        &self,
        at: usize,
        peers: (usize, usize),
        rows: &mut Partition,
        rt: &Runtime<'_>,
    ) -> Result<(usize, usize)> {
        let frame = &self.call.frame;
        let start = match &frame.start {
            FrameBound::Unbounded => 0,
            FrameBound::Current if frame.by_rows => at,
            FrameBound::Current => peers.0,
            FrameBound::Rows { following: true, .. } => at.saturating_add(self.reach.0),
            FrameBound::Rows { .. } => at.saturating_sub(self.reach.0),
            bound => first_not(bound, Ordering::is_lt, self.frame.0, at, rows, rt).await?,
        };
        let end = match &frame.end {
            FrameBound::Unbounded => rows.len(),
            FrameBound::Current if frame.by_rows => at + 1,
            FrameBound::Current => peers.1,
            FrameBound::Rows { following: true, .. } => (at + 1).saturating_add(self.reach.1),
            FrameBound::Rows { .. } => (at + 1).saturating_sub(self.reach.1),
            bound => first_not(bound, Ordering::is_le, self.frame.1, at, rows, rt).await?,
        };
        let end = end.min(rows.len());
        Ok((start.min(end), end))
    }

    async fn aggregate(
        &mut self,
        call: &AggregateCall,
        frame: (usize, usize),
        rows: &mut Partition,
        rt: &Runtime<'_>,
    ) -> Result<Datum> {
        if let Some(result) = &self.result
            && frame == self.frame
        {
            return Ok(result.clone());
        }
        let eval = &rt.eval;
        let mut kept = self.frame.0..self.frame.1;
        // Remove the rows that left the frame. If the aggregate cannot remove a row exactly, recompute it
        // from scratch.
        while kept.start < frame.0 && !kept.is_empty() {
            if !self.over.retract(call, kept.start, rows, eval)? {
                kept = frame.0..frame.0;
                self.over = FrameAggregate::new(call);
                self.memory.reset();
                break;
            }
            kept.start += 1;
            rt.env.statement.turn_at(kept.start).await?;
        }
        let may_retract = !matches!(self.call.frame.start, FrameBound::Unbounded);
        for at in kept.end.max(frame.0)..frame.1 {
            self.over.add(call, at, may_retract, rows, eval)?;
            let (bytes, counted) = (self.over.memory_bytes(), self.memory.bytes());
            if bytes > counted + UNCOUNTED_BYTES {
                self.memory.grow(bytes - counted)?;
            }
            rt.env.statement.turn_at(at).await?;
        }
        self.frame = frame;
        let result = match &self.over {
            FrameAggregate::State(state) => state.clone().finish_over_window(call, eval)?,
            FrameAggregate::Extremes(values, _) => {
                values.front().map_or(Datum::Null, |(_, value)| value.clone())
            }
            FrameAggregate::Nothing => Datum::Null,
        };
        self.result = Some(result.clone());
        Ok(result)
    }
}

/// Finds a RANGE frame boundary for row `at`. Scans forward from `from` and returns the first row whose
/// comparison with the bound's value does not satisfy `passed`.
async fn first_not(
    bound: &FrameBound,
    passed: fn(Ordering) -> bool,
    from: usize,
    at: usize,
    rows: &mut Partition,
    rt: &Runtime<'_>,
) -> Result<usize> {
    let FrameBound::Value {
        value,
        limit,
        offset,
        comparer,
        descending,
        is_below,
    } = bound
    else {
        return Ok(from);
    };
    if matches!(offset.op, Op::Param(_)) && !is_frame_offset(&*offset.eval_ref(&[], &rt.eval)?) {
        return Err(Error::window_frame_illegal(UNNAMED_WINDOW));
    }
    let limit = limit.eval(rows.row(at)?, &rt.eval)?;
    let is_current_null = value.eval(rows.row(at)?, &rt.eval)? == Datum::Null;
    // Computing the frame bound gave NULL for a non-NULL row, so it overflowed the date range. All values are
    // then on the same side of the bound.
    let is_beyond = limit == Datum::Null && !is_current_null;
    let directed = |order: Ordering| if *descending { order.reverse() } else { order };
    let mut found = from;
    while found < rows.len() {
        let value = value.eval(rows.row(found)?, &rt.eval)?;
        let order = if (value == Datum::Null) != is_current_null {
            // Exactly one of this row and the current row is NULL. NULLs can sort first or last, so compare
            // the rows' positions in the sorted partition instead of their values.
            found.cmp(&at)
        } else if is_beyond {
            directed(if *is_below {
                Ordering::Greater
            } else {
                Ordering::Less
            })
        } else {
            directed(comparer.sort_order(&value, &limit, &rt.eval)?)
        };
        if !passed(order) {
            break;
        }
        found += 1;
        rt.env.statement.turn_at(found).await?;
    }
    Ok(found)
}

/// Returns the NTILE bucket of row `at`, starting at 1. If the rows do not divide evenly, the first buckets
/// get one extra row each.
fn bucket(at: usize, rows: usize, buckets: usize) -> usize {
    let (size, larger) = (rows / buckets, rows % buckets);
    let in_larger = larger * (size + 1);
    match at < in_larger {
        true => at / (size + 1) + 1,
        false => larger + (at - in_larger) / size + 1,
    }
}

impl FrameAggregate {
    fn memory_bytes(&self) -> u64 {
        let bytes = match self {
            FrameAggregate::State(state) => state.memory_bytes(),
            FrameAggregate::Extremes(_, bytes) => *bytes,
            FrameAggregate::Nothing => 0,
        };
        bytes as u64
    }

    fn new(call: &AggregateCall) -> FrameAggregate {
        match call.kind {
            AggregateKind::Min | AggregateKind::Max if call.args[0].is_ordered_as_key() => {
                FrameAggregate::Extremes(VecDeque::new(), 0)
            }
            _ => FrameAggregate::State(call.new_state()),
        }
    }

    fn add(
        &mut self,
        call: &AggregateCall,
        at: usize,
        may_retract: bool,
        rows: &mut Partition,
        eval: &EvalContext,
    ) -> Result<()> {
        let row = rows.row(at)?;
        match self {
            FrameAggregate::State(state) => state.update(call, row, eval)?,
            FrameAggregate::Extremes(values, bytes) => {
                let mut value = call.args[0].eval(row, eval)?;
                if value == Datum::Null {
                    return Ok(());
                }
                let comparer = Comparer::for_type(call.args[0].field_type());
                let better = match call.kind {
                    AggregateKind::Min => Ordering::Less,
                    _ => Ordering::Greater,
                };
                while let Some((_, last)) = values.back()
                    && comparer.order(&value, last, eval)? == better
                {
                    *bytes -= last.memory_bytes();
                    values.pop_back();
                }
                // If no row ever leaves the frame, only the best value can become a result.
                if may_retract || values.is_empty() {
                    detach(std::slice::from_mut(&mut value));
                    *bytes += value.memory_bytes();
                    values.push_back((at, value));
                }
            }
            FrameAggregate::Nothing => {}
        }
        Ok(())
    }

    /// Removes the frame's oldest row from the aggregate state. Returns `false` if the aggregate cannot
    /// subtract that row exactly, in which case it must be recomputed.
    fn retract(
        &mut self,
        call: &AggregateCall,
        at: usize,
        rows: &mut Partition,
        eval: &EvalContext,
    ) -> Result<bool> {
        match self {
            FrameAggregate::State(state) => state.retract(call, rows.row(at)?, eval),
            FrameAggregate::Extremes(values, bytes) => {
                if let Some((first, value)) = values.front()
                    && *first == at
                {
                    *bytes -= value.memory_bytes();
                    values.pop_front();
                }
                Ok(true)
            }
            FrameAggregate::Nothing => Ok(true),
        }
    }
}
