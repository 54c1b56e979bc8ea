//! Vectorized index join. Looks up the right rows for a batch of left rows in key order, by an index or the
//! primary key.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use ilmenite_error::{Error, Result};
use ilmenite_expr::Expr;
use ilmenite_expr::vectorized::Batch;
use ilmenite_plan::{Join, Slot, TableScan};
use ilmenite_store::KeyRange;
use ilmenite_types::Datum;
use ilmenite_types::column::ChunkRowIndex;

use super::column_pruning::NeededSlots;
use super::join::{JoinMatches, JoinOutputSpec, Probe};
use super::runtime_filter::RuntimeFilter;
use super::scan::{ScanReadContext, TableSource};
use crate::profile::{OperatorCounters, operator_of};
use crate::runtime::MemoryGuard;
use crate::scan::TableAccess;
use crate::statement::StatementContext;

/// The target number of right rows to fetch for one batch of left rows.
const MATCHES: usize = 32 << 10;
/// The minimum and maximum number of left rows in one lookup batch.
pub(super) const LEFTS: std::ops::RangeInclusive<usize> = 16..=8192;
/// The approximate memory size of one key range, in bytes.
const RANGE_BYTES: usize = 128;

pub(super) struct LookupStep {
    source: TableSource,
    joining: JoinOutputSpec,
    /// The left row's slots that the lookup bounds reference.
    outer: Vec<Slot>,
    /// Whether only the existence of a right row matters, so that each lookup can stop at its first row.
    first_only: bool,
    /// The profiling counters of the right side.
    right: Option<Arc<OperatorCounters>>,
}

/// The right rows found for a batch of left rows.
pub(super) struct LookupMatches {
    matches: JoinMatches,
    /// The number of key ranges looked up. An IN list produces many ranges for each left row.
    ranges: usize,
    _memory: MemoryGuard,
}

impl LookupStep {
    /// Creates the pipeline step for an index join. The step produces only the columns that later operators
    /// read.
    pub(super) fn new(
        join: &Join,
        scan: &Arc<TableScan>,
        needed: NeededSlots,
        filters: &[RuntimeFilter],
    ) -> LookupStep {
        let read = |later: &[Expr]| needed.clone().and(&join.conditions).and(later);
        let (source, later) = TableSource::joined(scan, &join.right_slots, read);
        let needed = read(&later);
        let is_exact = source.keeps_all() && later.is_empty() && join.conditions.is_empty();
        LookupStep {
            first_only: is_exact && !join.kind.gives_pairs(),
            source: source.filtered_by(filters, &join.right),
            joining: JoinOutputSpec::new(join, later, needed),
            outer: NeededSlots::of(scan.bound_exprs()).into_slots(),
            right: operator_of(&join.right).map(OperatorCounters::in_columns),
        }
    }

    /// Returns the number of left rows for the first lookup batch.
    pub(super) fn lefts(&self) -> usize {
        let each = self.source.scan.scan_rows.max(1.0);
        ((MATCHES as f64 / each) as usize).clamp(*LEFTS.start(), *LEFTS.end())
    }

    /// Returns the key ranges to look up, sorted by key, each with the index of its left row.
    fn wanted(&self, lefts: &Batch, reading: &ScanReadContext) -> Result<Vec<(KeyRange, u32)>> {
        let access = TableAccess::new(&self.source.scan);
        let mut row = vec![Datum::Null; lefts.columns.len().max(self.source.scan.width)];
        // All keys share one buffer, because thousands of small allocations are slow to make and to free.
        let mut keys: Vec<u8> = Vec::new();
        let mut places = Vec::with_capacity(lefts.rows);
        for left in 0..lefts.rows {
            for slot in &self.outer {
                row[*slot] = match &lefts.columns[*slot] {
                    Some(column) => column.datum(left),
                    None => Datum::Null,
                };
            }
            for range in access.ranges(&row, &reading.eval)? {
                let at = keys.len();
                if access.is_point() && range.point {
                    // Append a zero byte to form the end key, as `KeyRange::point` does.
                    keys.extend_from_slice(&access.point_key(range));
                    keys.push(0);
                    places.push((at..keys.len() - 1, at..keys.len(), left as u32));
                } else {
                    keys.extend_from_slice(&range.start);
                    let mid = keys.len();
                    keys.extend_from_slice(&range.end);
                    places.push((at..mid, mid..keys.len(), left as u32));
                }
            }
        }
        let keys = Bytes::from(keys);
        let mut wanted: Vec<(KeyRange, u32)> = places
            .into_iter()
            .map(|(start, end, left)| (KeyRange::new(keys.slice(start), keys.slice(end)), left))
            .collect();
        wanted.sort_by(|(a, _), (b, _)| (&a.start, &a.end).cmp(&(&b.start, &b.end)));
        Ok(wanted)
    }

    /// Looks up the matching right rows for each left row.
    pub(super) async fn find(
        &self,
        lefts: &Batch,
        reading: &ScanReadContext,
        statement: &StatementContext,
    ) -> Result<LookupMatches> {
        let began = Instant::now();
        let wanted = self.wanted(lefts, reading)?;
        let mut memory = statement.memory.empty_reservation();
        memory.grow((wanted.len() * RANGE_BYTES) as u64)?;
        statement.turn().await?;
        // Left rows with the same key range share one lookup.
        let mut ranges: Vec<&KeyRange> = wanted.iter().map(|(range, _)| range).collect();
        ranges.dedup();
        let mut rows = LookupRowReader::new(self, lefts, reading, statement);
        let mut left: Vec<u32> = (0..ranges.len() as u32).collect();
        while !left.is_empty() {
            // One read requires disjoint ranges, so ranges that overlap an earlier range are postponed to the
            // next iteration. Without overlaps, one iteration is enough.
            let mut last: Option<&KeyRange> = None;
            let (now, later) = left.iter().partition(|at| {
                let range = ranges[**at as usize];
                let is_behind = last.is_none_or(|last| !last.end.is_empty() && range.start >= last.end);
                if is_behind {
                    last = Some(range);
                }
                is_behind
            });
            rows.read(&ranges, now).await?;
            left = later;
        }
        if let Some(right) = &self.right {
            right.begin(lefts.rows);
            right.add(rows.found.len(), began);
        }
        let by_range = JoinMatches::new(ranges.len(), &rows.found, Vec::new());
        let mut numbered = Vec::with_capacity(rows.found.len());
        let mut range = 0;
        for (at, (wants, row)) in wanted.iter().enumerate() {
            range += u32::from(at > 0 && *wants != wanted[at - 1].0);
            numbered.extend(by_range.of(range).iter().map(|place| (*row, *place)));
        }
        Ok(LookupMatches {
            ranges: wanted.len(),
            matches: JoinMatches::new(lefts.rows, &numbered, rows.pieces),
            _memory: rows.memory,
        })
    }

    pub(super) fn probe<'s>(&'s self, lefts: Batch, found: &'s LookupMatches) -> Probe<'s> {
        let numbers = (0..lefts.rows as u32).collect();
        Probe::new(&self.joining, &found.matches, lefts, numbers)
    }
}

impl LookupMatches {
    /// Returns how many left rows to look up in the next batch, based on the number of right rows that this
    /// batch of `lefts` left rows matched.
    pub(super) fn next_lefts(&self, lefts: usize) -> usize {
        let each = self.matches.len().max(self.ranges) / lefts.max(1);
        (MATCHES / (each + 1)).clamp(*LEFTS.start(), *LEFTS.end())
    }
}

/// Accumulates the right rows of a lookup as they are read.
struct LookupRowReader<'s> {
    step: &'s LookupStep,
    reading: &'s ScanReadContext,
    statement: &'s StatementContext,
    pieces: Vec<Batch>,
    /// The position of each row read, with the index of its key range.
    found: Vec<(u32, ChunkRowIndex)>,
    memory: MemoryGuard,
    /// Whether the lookup is for a single left row, in which case it cannot be retried with fewer left rows
    /// if memory runs out.
    are_of_one: bool,
}

impl<'s> LookupRowReader<'s> {
    fn new(
        step: &'s LookupStep,
        lefts: &Batch,
        reading: &'s ScanReadContext,
        statement: &'s StatementContext,
    ) -> LookupRowReader<'s> {
        LookupRowReader {
            step,
            reading,
            statement,
            pieces: Vec::new(),
            found: Vec::new(),
            memory: MemoryGuard::of(statement),
            are_of_one: lefts.rows == 1,
        }
    }

    /// Reserves memory for right rows. A lookup for several left rows fails before it exhausts the quota, to
    /// leave memory for other workers.
    fn hold(&mut self, bytes: u64) -> Result<()> {
        if self.are_of_one {
            self.memory.grow(bytes)?;
        } else if !self.memory.take(bytes) {
            return Err(Error::query_memory_exceeded(self.statement.memory.owner()));
        }
        Ok(())
    }

    /// Reads the `ranges` at the indexes in `numbers`. These ranges must be ascending and disjoint.
    async fn read(&mut self, ranges: &[&KeyRange], numbers: Vec<u32>) -> Result<()> {
        let LookupStep {
            source, first_only, ..
        } = self.step;
        let are_rows = source.scan.readers.entries.is_none();
        let mut left: VecDeque<KeyRange> = numbers.iter().map(|at| ranges[*at as usize].clone()).collect();
        self.reading.record(&self.step.source.scan, left.iter().cloned());
        let mut numbers = numbers.into_iter().peekable();
        while !left.is_empty() {
            let stored = source
                .read_ranges(&mut left, are_rows, *first_only, self.reading, self.statement)
                .await?;
            self.statement.turn().await?;
            let mut whose = Vec::with_capacity(stored.len());
            for (key, _) in stored.iter() {
                // The keys and the ranges both ascend, so this key belongs to the first remaining range whose
                // end is greater than the key.
                let ends_before = |at: &u32| {
                    let end = &ranges[*at as usize].end[..];
                    !end.is_empty() && end <= key
                };
                while numbers.next_if(ends_before).is_some() {}
                whose.extend(numbers.peek());
            }
            let (batch, named) = self
                .step
                .source
                .read(stored, self.reading, self.statement)
                .await?;
            if batch.rows == 0 {
                continue;
            }
            let piece = self.pieces.len() as u32;
            let places = named.iter().enumerate();
            self.found
                .extend(places.map(|(row, at)| (whose[*at as usize], (piece, row as u32))));
            self.hold(batch.memory_bytes() as u64)?;
            self.pieces.push(batch);
        }
        Ok(())
    }
}
