//! Grace hash join, for a right side that exceeds the statement's memory quota. Both sides are partitioned
//! into spill files and joined one partition at a time.

use super::Matching;
use super::hash::{Kept, Trial};
use crate::aside::{Aside, Given, Merged, Part};
use crate::result::Row;
use crate::runtime::Runtime;
use ilmenite_error::{Error, Result};

/// The spill partitioners for both sides of a join.
pub(super) struct Sides {
    left: Aside,
    right: Aside,
    depth: u32,
    rights: u64,
}

impl Sides {
    pub(super) fn new(depth: u32, rt: &Runtime<'_>) -> Result<Self> {
        Ok(Sides {
            left: Aside::new(depth, rt)?,
            right: Aside::new(depth, rt)?,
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
    fn finish(self, matching: &Matching<'_>) -> Result<Vec<Pair>> {
        let (depth, sides) = (self.depth, self.left.finish()?.into_iter());
        let pairs = sides.zip(self.right.finish()?);
        let gives = |(left, right): &(Part, Part)| {
            !left.is_empty() && (!right.is_empty() || matching.kind.gives_left(false))
        };
        let pairs = pairs.filter(gives);
        Ok(pairs.map(|(left, right)| Pair { left, right, depth }).collect())
    }

    pub(super) async fn join(self, matching: &Matching<'_>, rt: &Runtime<'_>) -> Result<Merged> {
        let mut pairs = self.finish(matching)?;
        let mut merged = Merged::default();
        while let Some(pair) = pairs.pop() {
            match pair.join(matching, rt).await? {
                Outcome::Given(rows) => merged.add(rows)?,
                Outcome::Parts(smaller) => pairs.extend(smaller.finish(matching)?),
            }
        }
        Ok(merged)
    }
}

/// A left and a right partition that cover the same keys.
struct Pair {
    left: Part,
    right: Part,
    depth: u32,
}

enum Outcome {
    /// The joined rows, ordered by the sequence numbers of their left rows.
    Given(Given),
    /// The right partition still did not fit in memory, so both sides were partitioned again.
    Parts(Sides),
}

impl Pair {
    async fn join(mut self, matching: &Matching<'_>, rt: &Runtime<'_>) -> Result<Outcome> {
        let mut kept = Kept::new(rt);
        let mut count = 0usize;
        while let Some((key, row, _)) = self.right.next()? {
            count += 1;
            rt.env.statement.turn_at(count).await?;
            let key = key.ok_or_else(|| Error::bug("a spilled build-side row of a hash join has no key"))?;
            if let Some(refused) = kept.add(key, row) {
                return self.split(kept, refused, rt).await;
            }
        }
        let mut given = Given::new(rt)?;
        let mut rows = Vec::new();
        while let Some((key, left, number)) = self.left.next()? {
            count += 1;
            rt.env.statement.turn_at(count).await?;
            let mut trial = Trial::new(left, key);
            loop {
                let goes_on = trial.go_on(&kept, matching, rt, &mut rows).await?;
                rows.drain(..).try_for_each(|row| given.put(row, number))?;
                if !goes_on {
                    break;
                }
            }
        }
        Ok(Outcome::Given(given))
    }

    async fn split(mut self, mut kept: Kept, refused: (Vec<u8>, Row), rt: &Runtime<'_>) -> Result<Outcome> {
        let mut sides = Sides::new(self.depth + 1, rt)?;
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
        Ok(Outcome::Parts(sides))
    }
}
