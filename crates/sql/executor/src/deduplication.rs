//! Hash-based deduplication for DISTINCT and UNION, which emits the first row of each key. When memory runs
//! out, rows with new keys are spilled and emitted after all other rows, still in input order.

use ahash::AHashSet;
use ilmenite_boxed_async::boxed_async;

use super::basic_operators::group_key;
use super::runtime::{Executor, MemoryGuard, Runtime};
use super::spill_partitions::{PartitionMerger, PartitionOutput, SpillPartition, SpillPartitioner};
use crate::result::Row;
use ilmenite_error::Result;
use ilmenite_expr::Comparer;

/// The memory overhead of a hash set entry in bytes, excluding its key.
pub(crate) const SET_ENTRY_BYTES: u64 = 48;

/// The keys seen in one deduplication pass.
struct DeduplicationPass {
    seen: AHashSet<Vec<u8>>,
    memory: MemoryGuard,
    /// The spill partitions for rows with unseen keys. They are created when memory runs out.
    aside: Option<SpillPartitioner>,
    depth: u32,
}

impl DeduplicationPass {
    fn new(depth: u32, rt: &Runtime<'_>) -> Self {
        DeduplicationPass {
            seen: AHashSet::new(),
            memory: MemoryGuard::new(rt),
            aside: None,
            depth,
        }
    }

    /// Returns the row if it is the first with its key. Returns `None` if it is a duplicate or was spilled.
    fn first(&mut self, key: Vec<u8>, row: Row, number: u64, rt: &Runtime<'_>) -> Result<Option<Row>> {
        if self.seen.contains(&key) {
            return Ok(None);
        }
        if self.aside.is_none() && !self.memory.take(key.len() as u64 + SET_ENTRY_BYTES) {
            self.aside = Some(SpillPartitioner::new(self.depth, rt)?);
        }
        if let Some(aside) = &mut self.aside {
            aside.put(Some(key), row, number)?;
            return Ok(None);
        }
        self.seen.insert(key);
        Ok(Some(row))
    }

    /// Returns the spilled partitions, each with its repartitioning depth.
    fn finish(self) -> Result<Vec<(SpillPartition, u32)>> {
        SpillPartitioner::deeper(self.aside, self.depth)
    }
}

#[derive(Default)]
pub(crate) struct RowDeduplicator {
    keys: Option<DeduplicationPass>,
    number: u64,
    /// The deduplicated spilled rows, available after the input has ended.
    rest: Option<PartitionMerger>,
}

impl RowDeduplicator {
    /// Returns the row if it is the first with its key. Returns `None` if it is a duplicate or was spilled
    /// for lack of memory.
    pub(crate) fn first(&mut self, key: Vec<u8>, row: Row, rt: &Runtime<'_>) -> Result<Option<Row>> {
        self.number += 1;
        let keys = self.keys.get_or_insert_with(|| DeduplicationPass::new(0, rt));
        keys.first(key, row, self.number, rt)
    }

    /// Appends the next batch of deduplicated spilled rows to `out`, or returns `false` if none remain. Call
    /// this after the last input row.
    pub(crate) async fn rest(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        if let Some(keys) = self.keys.take() {
            let mut parts = keys.finish()?;
            let mut rest = PartitionMerger::default();
            while let Some((mut part, depth)) = parts.pop() {
                let (mut keys, mut given) = (DeduplicationPass::new(depth, rt), PartitionOutput::new(rt)?);
                let mut count = 0usize;
                while let Some((key, row, number)) = part.next()? {
                    count += 1;
                    rt.env.statement.turn_at(count).await?;
                    if let Some(row) = keys.first(key.unwrap_or_default(), row, number, rt)? {
                        given.put(row, number)?;
                    }
                }
                rest.add(given)?;
                parts.extend(keys.finish()?);
            }
            self.rest = Some(rest);
        }
        match &mut self.rest {
            Some(rest) => rest.next(rt, out).await,
            None => Ok(false),
        }
    }
}

pub(crate) struct Distinct<'p> {
    input: Box<dyn Executor + 'p>,
    keys: &'p [Comparer],
    once: RowDeduplicator,
    batch: Vec<Row>,
}

impl<'p> Distinct<'p> {
    pub(crate) fn new(input: Box<dyn Executor + 'p>, keys: &'p [Comparer]) -> Self {
        Distinct {
            input,
            keys,
            once: RowDeduplicator::default(),
            batch: Vec::new(),
        }
    }
}

#[boxed_async]
impl Executor for Distinct<'_> {
    fn want(&mut self, rows: usize) {
        self.input.want(rows);
    }

    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        while out.is_empty() {
            rt.env.statement.turn().await?;
            if !self.input.next(rt, &mut self.batch).await? {
                return self.once.rest(rt, out).await;
            }
            for (at, row) in self.batch.drain(..).enumerate() {
                rt.env.statement.turn_at(at).await?;
                let key = group_key(&row, self.keys, &rt.eval)?;
                out.extend(self.once.first(key, row, rt)?);
            }
        }
        Ok(true)
    }
}
