//! Hash join and nested-loop join. The right side is materialized, in a hash table if the join has equality
//! keys, and the left rows probe it.

use std::sync::Arc;

use ahash::AHashMap;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Comparer, EvalContext, Expr, append_group_key};
use ilmenite_plan::{EvalRequirements, Join};
use ilmenite_types::Datum;

use super::JoinMatcher;
use super::grace_hash::GraceJoinPartitioner;
use crate::build::build as build_node;
use crate::result::Row;
use crate::runtime::{BATCH_ROWS, BatchLimit, Executor, MemoryGuard, Runtime, row_bytes};
use crate::spill_partitions::PartitionMerger;

/// The join key expressions of one side of a hash join. Their values are encoded so that rows with equal keys
/// produce the same bytes.
struct JoinKeyEncoder<'p> {
    exprs: Vec<(&'p Expr, &'p Comparer)>,
    needs: EvalRequirements,
}

impl<'p> JoinKeyEncoder<'p> {
    fn new(exprs: impl Iterator<Item = (&'p Expr, &'p Comparer)>) -> Self {
        let exprs: Vec<_> = exprs.collect();
        JoinKeyEncoder {
            needs: EvalRequirements::of(exprs.iter().map(|(expr, _)| *expr)),
            exprs,
        }
    }

    /// Returns the row's encoded key, or `None` if any key part is NULL and therefore matches nothing.
    async fn of(&self, row: &[Datum], rt: &Runtime<'_>) -> Result<Option<Vec<u8>>> {
        rt.evaluate(&self.needs, row, || self.evaluate(row, &rt.eval))
            .await
    }

    fn evaluate(&self, row: &[Datum], eval: &EvalContext) -> Result<Option<Vec<u8>>> {
        let mut key = Vec::with_capacity(16);
        for (expr, comparer) in &self.exprs {
            let value = expr.eval_ref(row, eval)?;
            if *value == Datum::Null {
                return Ok(None);
            }
            append_group_key(&value, comparer, eval, &mut key)?;
        }
        Ok(Some(key))
    }
}

/// The hash table of the right side or of one of its partitions. In a nested-loop join, all rows have the
/// same empty key.
pub(super) struct JoinHashTable {
    rows: Vec<Row>,
    of_key: AHashMap<Vec<u8>, Vec<u32>>,
    memory: MemoryGuard,
}

/// The approximate overhead of one hash table entry, in bytes.
const ENTRY_BYTES: u64 = 64;

impl JoinHashTable {
    pub(super) fn new(rt: &Runtime<'_>) -> Self {
        JoinHashTable {
            rows: Vec::new(),
            of_key: AHashMap::new(),
            memory: MemoryGuard::new(rt),
        }
    }

    /// Adds a row, or returns it with its key if it does not fit in memory.
    pub(super) fn add(&mut self, key: Vec<u8>, row: Row) -> Option<(Vec<u8>, Row)> {
        let bytes = row_bytes(&row) + key.len() as u64 + ENTRY_BYTES;
        if !self.memory.take(bytes) {
            return Some((key, row));
        }
        self.of_key.entry(key).or_default().push(self.rows.len() as u32);
        self.rows.push(row);
        None
    }

    pub(super) fn first(&self) -> Option<&Row> {
        self.rows.first()
    }

    pub(super) fn clear(&mut self) {
        self.rows.clear();
        self.of_key.clear();
        self.memory.reset();
    }

    /// Removes and returns all rows with their keys.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = (Vec<u8>, Row)> {
        let mut rows = std::mem::take(&mut self.rows);
        let of_key = std::mem::take(&mut self.of_key);
        self.memory.reset();
        let numbered = of_key
            .into_iter()
            .flat_map(|(key, numbers)| numbers.into_iter().map(move |number| (key.clone(), number)));
        numbered.map(move |(key, number)| (key, std::mem::take(&mut rows[number as usize])))
    }

    fn with_key(&self, key: &Option<Vec<u8>>) -> &[u32] {
        let found = key.as_ref().and_then(|key| self.of_key.get(key));
        found.map_or(&[], |numbers| numbers)
    }
}

/// The progress of probing the hash table with one left row.
pub(super) struct RowProbe {
    left: Row,
    key: Option<Vec<u8>>,
    /// The number of right rows with the same key that have been tried. `matched` is whether any of them
    /// satisfied the conditions.
    tried: usize,
    matched: bool,
}

impl RowProbe {
    pub(super) fn new(left: Row, key: Option<Vec<u8>>) -> Self {
        RowProbe {
            left,
            key,
            tried: 0,
            matched: false,
        }
    }

    /// Appends joined rows to `out`. Returns `true` if it stopped because the batch is full, and `false` if
    /// the left row is finished.
    pub(super) async fn resume(
        &mut self,
        kept: &JoinHashTable,
        matching: &JoinMatcher<'_>,
        rt: &Runtime<'_>,
        out: &mut Vec<Row>,
    ) -> Result<bool> {
        let pairs = matching.kind.gives_pairs();
        for number in &kept.with_key(&self.key)[self.tried..] {
            if out.len() >= BATCH_ROWS {
                return Ok(true);
            }
            self.tried += 1;
            rt.env.statement.turn_at(self.tried).await?;
            let row = matching.joined(&self.left, &kept.rows[*number as usize]);
            if !matching.fits(&row, rt).await? {
                continue;
            }
            self.matched = true;
            if !pairs {
                break;
            }
            out.push(row);
        }
        if matching.kind.gives_left(self.matched) {
            out.push(std::mem::take(&mut self.left));
        }
        Ok(false)
    }
}

pub(super) struct HashJoin<'p> {
    join: &'p Join,
    left: Box<dyn Executor + 'p>,
    left_keys: JoinKeyEncoder<'p>,
    right_keys: JoinKeyEncoder<'p>,
    matching: JoinMatcher<'p>,
    right: Option<HashBuildSide>,
    batch: std::vec::IntoIter<Row>,
    current: Option<RowProbe>,
}

enum HashBuildSide {
    Kept(Arc<JoinHashTable>),
    /// The join result, if the right side did not fit in memory and both sides were joined on disk.
    Joined(PartitionMerger),
}

impl<'p> HashJoin<'p> {
    pub(super) fn new(join: &'p Join, keys: &'p [(Expr, Expr, Comparer)]) -> Result<Self> {
        Ok(HashJoin {
            join,
            left: build_node(&join.left)?,
            left_keys: JoinKeyEncoder::new(keys.iter().map(|(left, _, comparer)| (left, comparer))),
            right_keys: JoinKeyEncoder::new(keys.iter().map(|(_, right, comparer)| (right, comparer))),
            matching: JoinMatcher::new(join),
            right: None,
            batch: Vec::new().into_iter(),
            current: None,
        })
    }

    /// Reads the right side, unless an earlier batch of a backfill has built its hash table.
    async fn right_side(&mut self, rt: &Runtime<'_>) -> Result<HashBuildSide> {
        // Only the join that finds the rows to change is sure not to depend on an outer row.
        let is_shared = || rt.locks_within(&self.join.left) && !rt.locks_within(&self.join.right);
        let Some(batch) = rt
            .env
            .batch
            .filter(|batch| batch.snapshot.is_some() && is_shared())
        else {
            return self.read_right(rt).await;
        };
        let shared = batch.shared.lock().clone();
        let side = match shared.get(self.join) {
            Some(table) => HashBuildSide::Kept(table),
            None => self.read_right(rt).await?,
        };
        if let HashBuildSide::Kept(table) = &side {
            shared.insert(self.join, table.clone());
        }
        Ok(side)
    }

    async fn read_right(&mut self, rt: &Runtime<'_>) -> Result<HashBuildSide> {
        let mut kept = JoinHashTable::new(rt);
        let mut sides: Option<GraceJoinPartitioner> = None;
        let mut right = build_node(&self.join.right)?;
        let mut batch = Vec::new();
        while right.next(rt, &mut batch).await? {
            rt.env.statement.turn().await?;
            rt.env.statement.detach_retained(&mut batch);
            for (at, row) in batch.drain(..).enumerate() {
                rt.env.statement.turn_at(at).await?;
                let Some(key) = self.right_keys.of(&row, rt).await? else {
                    continue;
                };
                if let Some(sides) = &mut sides {
                    sides.put_right(key, row)?;
                    continue;
                }
                let Some(refused) = kept.add(key, row) else {
                    continue;
                };
                if self.right_keys.exprs.is_empty() {
                    // A nested-loop join has no key to partition by, so it cannot spill.
                    return Err(Error::query_memory_exceeded(rt.env.settings.connection_id));
                }
                let mut aside = GraceJoinPartitioner::new(0, rt)?;
                for (at, (key, row)) in kept.take_all().chain([refused]).enumerate() {
                    rt.env.statement.turn_at(at).await?;
                    aside.put_right(key, row)?;
                }
                sides = Some(aside);
            }
        }
        let Some(mut sides) = sides else {
            return Ok(HashBuildSide::Kept(kept.into()));
        };
        let mut number = 0;
        let mut batch: Vec<Row> = self.batch.by_ref().collect();
        while !batch.is_empty() || self.left.next(rt, &mut batch).await? {
            rt.env.statement.turn().await?;
            for (at, row) in batch.drain(..).enumerate() {
                rt.env.statement.turn_at(at).await?;
                let key = self.left_keys.of(&row, rt).await?;
                sides.put_left(key, row, number)?;
                number += 1;
            }
        }
        Ok(HashBuildSide::Joined(sides.join(&self.matching, rt).await?))
    }
}

#[boxed_async]
impl Executor for HashJoin<'_> {
    fn want(&mut self, _: usize) {
        if self.join.returns_rows_early {
            self.left.want(1);
        }
    }

    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        if self.right.is_none() {
            if rt.locks_within(&self.join.left) && !rt.locks_within(&self.join.right) {
                // The right side's snapshot must include the transaction for which the first left row waits.
                if !self.left.next(rt, out).await? {
                    return Ok(false);
                }
                self.batch = std::mem::take(out).into_iter();
            }
            self.right = Some(self.right_side(rt).await?);
        }
        let kept = match &mut self.right {
            Some(HashBuildSide::Kept(kept)) => kept,
            Some(HashBuildSide::Joined(joined)) => return joined.next(rt, out).await,
            None => return Ok(false),
        };
        if kept.rows.is_empty() && !self.join.kind.gives_left(false) {
            return Ok(false);
        }
        let mut limit = BatchLimit::new(rt.env.statement);
        while limit.has_room(out) {
            if let Some(trial) = &mut self.current {
                if trial.resume(kept, &self.matching, rt, out).await? {
                    break;
                }
                self.current = None;
            }
            let Some(left) = self.batch.next() else {
                if self.join.returns_rows_early && !out.is_empty() {
                    break;
                }
                rt.env.statement.turn().await?;
                let mut batch = Vec::new();
                if !self.left.next(rt, &mut batch).await? {
                    break;
                }
                self.batch = batch.into_iter();
                continue;
            };
            let key = self.left_keys.of(&left, rt).await?;
            self.current = Some(RowProbe::new(left, key));
        }
        Ok(!out.is_empty())
    }
}
