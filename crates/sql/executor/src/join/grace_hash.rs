//! Grace hash join, for a right side that exceeds the statement's memory quota. Both sides are partitioned
//! into spill files and joined one partition at a time.

use super::JoinMatcher;
use super::hash::{JoinHashTable, RowProbe};
use crate::result::Row;
use crate::runtime::Runtime;
use crate::spill_partitions::{PartitionMerger, PartitionOutput, SpillPartition, SpillPartitioner};
use ilmenite_error::{Error, Result};

/// The spill partitioners for both sides of a join.
pub(super) struct GraceJoinPartitioner {
    left: SpillPartitioner,
    right: SpillPartitioner,
    depth: u32,
    rights: u64,
}

impl GraceJoinPartitioner {
    pub(super) fn new(depth: u32, rt: &Runtime<'_>) -> Result<Self> {
        Ok(GraceJoinPartitioner {
            left: SpillPartitioner::new(depth, rt)?,
            right: SpillPartitioner::new(depth, rt)?,
            depth,
            rights: 0,
        })
    }

    pub(super) fn put_right(&mut self, key: Vec<u8>, row: Row) -> Result<()> {
        self.rights += 1;
        self.right.put(Some(key), row, self.rights)
    }

    /// Spills a left row. `number` is its sequence number, which must increase with each call.
    pub(super) fn put_left(&mut self, key: Option<Vec<u8>>, row: Row, number: u64) -> Result<()> {
        self.left.put(key, row, number)
    }

    /// Returns the pairs of partitions that can produce output rows.
    fn finish(self, matching: &JoinMatcher<'_>) -> Result<Vec<JoinPartitionPair>> {
        let (depth, sides) = (self.depth, self.left.finish()?.into_iter());
        let pairs = sides.zip(self.right.finish()?);
        let gives = |(left, right): &(SpillPartition, SpillPartition)| {
            !left.is_empty() && (!right.is_empty() || matching.kind.gives_left(false))
        };
        let pairs = pairs.filter(gives);
        Ok(pairs
            .map(|(left, right)| JoinPartitionPair { left, right, depth })
            .collect())
    }

    pub(super) async fn join(self, matching: &JoinMatcher<'_>, rt: &Runtime<'_>) -> Result<PartitionMerger> {
        let mut pairs = self.finish(matching)?;
        let mut merged = PartitionMerger::default();
        while let Some(pair) = pairs.pop() {
            match pair.join(matching, rt).await? {
                PartitionJoinOutcome::Given(rows) => merged.add(rows)?,
                PartitionJoinOutcome::Parts(smaller) => pairs.extend(smaller.finish(matching)?),
            }
        }
        Ok(merged)
    }
}

/// A left and a right partition that cover the same keys.
struct JoinPartitionPair {
    left: SpillPartition,
    right: SpillPartition,
    depth: u32,
}

enum PartitionJoinOutcome {
    /// The joined rows, ordered by the sequence numbers of their left rows.
    Given(PartitionOutput),
    /// The right partition still did not fit in memory, so both sides were partitioned again.
    Parts(GraceJoinPartitioner),
}

impl JoinPartitionPair {
    async fn join(mut self, matching: &JoinMatcher<'_>, rt: &Runtime<'_>) -> Result<PartitionJoinOutcome> {
        let mut kept = JoinHashTable::new(rt);
        let mut count = 0usize;
        while let Some((key, row, _)) = self.right.next()? {
            count += 1;
            rt.env.statement.turn_at(count).await?;
            let key = key.ok_or_else(|| Error::bug("a spilled build-side row of a hash join has no key"))?;
            if let Some(refused) = kept.add(key, row) {
                return self.split(kept, refused, rt).await;
            }
        }
        let mut given = PartitionOutput::new(rt)?;
        let mut rows = Vec::new();
        while let Some((key, left, number)) = self.left.next()? {
            count += 1;
            rt.env.statement.turn_at(count).await?;
            let mut trial = RowProbe::new(left, key);
            loop {
                let goes_on = trial.resume(&kept, matching, rt, &mut rows).await?;
                rows.drain(..).try_for_each(|row| given.put(row, number))?;
                if !goes_on {
                    break;
                }
            }
        }
        Ok(PartitionJoinOutcome::Given(given))
    }

    async fn split(
        mut self,
        mut kept: JoinHashTable,
        refused: (Vec<u8>, Row),
        rt: &Runtime<'_>,
    ) -> Result<PartitionJoinOutcome> {
        let mut sides = GraceJoinPartitioner::new(self.depth + 1, rt)?;
        for (at, (key, row)) in kept.take_all().chain([refused]).enumerate() {
            rt.env.statement.turn_at(at).await?;
            sides.put_right(key, row)?;
        }
        let mut count = 0usize;
        while let Some((key, row, _)) = self.right.next()? {
            count += 1;
            rt.env.statement.turn_at(count).await?;
            sides.put_right(key.unwrap_or_default(), row)?;
        }
        while let Some((key, row, number)) = self.left.next()? {
            count += 1;
            rt.env.statement.turn_at(count).await?;
            sides.put_left(key, row, number)?;
        }
        Ok(PartitionJoinOutcome::Parts(sides))
    }
}
