//! The set operators UNION, EXCEPT and INTERSECT.

use ahash::AHashMap;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::Result;
use ilmenite_plan::{SetKind, SetOp, Union};

use super::basic_operators::group_key;
use super::deduplication::{RowDeduplicator, SET_ENTRY_BYTES};
use super::runtime::{Executor, MemoryGuard, Runtime};
use super::spill_partitions::{PartitionMerger, PartitionOutput, SpillPartition, SpillPartitioner};
use crate::build::build;
use crate::result::Row;

/// Executes UNION by reading its inputs one after another.
pub(crate) struct UnionExecutor<'p> {
    union: &'p Union,
    /// The input that is being read. `at` is its index.
    input: Option<Box<dyn Executor + 'p>>,
    at: usize,
    once: RowDeduplicator,
    wanted: Option<usize>,
    batch: Vec<Row>,
}

impl<'p> UnionExecutor<'p> {
    pub(crate) fn new(union: &'p Union) -> Self {
        UnionExecutor {
            union,
            input: None,
            at: 0,
            wanted: None,
            once: RowDeduplicator::default(),
            batch: Vec::new(),
        }
    }
}

#[boxed_async]
impl Executor for UnionExecutor<'_> {
    fn want(&mut self, rows: usize) {
        self.wanted = Some(rows);
    }

    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        while out.is_empty() {
            rt.env.statement.turn().await?;
            if self.at == self.union.distinct && self.once.rest(rt, out).await? {
                return Ok(true);
            }
            let input = match &mut self.input {
                Some(input) => input,
                None => match self.union.inputs.get(self.at) {
                    Some(node) => self.input.insert(build(node)?),
                    None => return Ok(false),
                },
            };
            self.wanted.into_iter().for_each(|rows| input.want(rows));
            if !input.next(rt, &mut self.batch).await? {
                self.input = None;
                self.at += 1;
                continue;
            }
            if self.at >= self.union.distinct {
                out.append(&mut self.batch);
                continue;
            }
            for (at, row) in self.batch.drain(..).enumerate() {
                rt.env.statement.turn_at(at).await?;
                let key = group_key(&row, &self.union.keys, &rt.eval)?;
                out.extend(self.once.first(key, row, rt)?);
            }
        }
        Ok(true)
    }
}

/// The number of occurrences of each right-side row. After memory runs out, rows with new keys from both
/// sides are spilled.
struct SetOpCounts {
    seen: AHashMap<Vec<u8>, u64>,
    memory: MemoryGuard,
    aside: Option<SpillPartitioner>,
    depth: u32,
}

/// The sequence number that marks a right-side row. Left rows are numbered from 1.
const RIGHT: u64 = 0;

impl SetOpCounts {
    fn new(depth: u32, rt: &Runtime<'_>) -> SetOpCounts {
        SetOpCounts {
            seen: AHashMap::new(),
            memory: MemoryGuard::new(rt),
            aside: None,
            depth,
        }
    }

    /// Processes one row, and returns it if it belongs to the result. All right rows must be passed before
    /// any left row.
    fn meet(
        &mut self,
        set: &SetOp,
        (key, row, number): (Vec<u8>, Row, u64),
        rt: &Runtime<'_>,
    ) -> Result<Option<Row>> {
        let is_except = set.kind == SetKind::Except;
        if let Some(count) = self.seen.get_mut(&key) {
            let is_there = *count > 0;
            *count = match (number, set.all) {
                (RIGHT, _) => *count + 1,
                // With ALL, each right row matches exactly one left row.
                (_, true) => count.saturating_sub(1),
                (_, false) => u64::from(is_except),
            };
            return Ok((number != RIGHT && is_there != is_except).then_some(row));
        }
        let is_kept = number == RIGHT || (is_except && !set.all);
        if is_kept && self.aside.is_none() && !self.memory.take(key.len() as u64 + SET_ENTRY_BYTES) {
            self.aside = Some(SpillPartitioner::new(self.depth, rt)?);
        }
        if let Some(aside) = &mut self.aside {
            aside.put(Some(key), row, number)?;
            return Ok(None);
        }
        if is_kept {
            self.seen.insert(key, 1);
        }
        Ok((number != RIGHT && is_except).then_some(row))
    }

    /// Returns the spilled partitions, each with its repartitioning depth.
    fn parts(self) -> Result<Vec<(SpillPartition, u32)>> {
        SpillPartitioner::deeper(self.aside, self.depth)
    }

    /// Processes the spilled partitions and returns their result rows.
    async fn rest(self, set: &SetOp, rt: &Runtime<'_>) -> Result<PartitionMerger> {
        let (mut parts, mut rest) = (self.parts()?, PartitionMerger::default());
        while let Some((mut part, depth)) = parts.pop() {
            let (mut counts, mut given) = (SetOpCounts::new(depth, rt), PartitionOutput::new(rt)?);
            for at in 0.. {
                rt.env.statement.turn_at(at).await?;
                let Some((key, row, number)) = part.next()? else {
                    break;
                };
                if let Some(row) = counts.meet(set, (key.unwrap_or_default(), row, number), rt)? {
                    given.put(row, number)?;
                }
            }
            rest.add(given)?;
            parts.extend(counts.parts()?);
        }
        Ok(rest)
    }
}

pub(crate) struct SetOpExecutor<'p> {
    set: &'p SetOp,
    /// The inputs that are not yet exhausted: the left side, then the right side, which is read first.
    sides: Vec<Box<dyn Executor + 'p>>,
    counts: Option<SetOpCounts>,
    lefts: u64,
    rest: PartitionMerger,
}

impl<'p> SetOpExecutor<'p> {
    pub(crate) fn new(set: &'p SetOp) -> Result<Self> {
        Ok(SetOpExecutor {
            set,
            sides: vec![build(&set.left)?, build(&set.right)?],
            counts: None,
            lefts: 0,
            rest: PartitionMerger::default(),
        })
    }
}

#[boxed_async]
impl Executor for SetOpExecutor<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        let mut batch = Vec::new();
        while let Some(side) = self.sides.last_mut() {
            rt.env.statement.turn().await?;
            if !side.next(rt, &mut batch).await? {
                self.sides.pop();
                continue;
            }
            let counts = self.counts.get_or_insert_with(|| SetOpCounts::new(0, rt));
            for (at, row) in batch.drain(..).enumerate() {
                rt.env.statement.turn_at(at).await?;
                let key = group_key(&row, &self.set.keys, &rt.eval)?;
                let numbered = match self.sides.len() {
                    1 => {
                        self.lefts += 1;
                        (key, row, self.lefts)
                    }
                    _ => (key, Row::new(), RIGHT),
                };
                out.extend(counts.meet(self.set, numbered, rt)?);
            }
            if !out.is_empty() {
                return Ok(true);
            }
        }
        if let Some(counts) = self.counts.take() {
            self.rest = counts.rest(self.set, rt).await?;
        }
        self.rest.next(rt, out).await
    }
}
