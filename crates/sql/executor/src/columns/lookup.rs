//! Joins by an index or a key: for some left rows at once the right ones are looked up, in the order of their keys.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use ilmenite_error::{Error, Result};
use ilmenite_expr::Expr;
use ilmenite_expr::columns::Batch;
use ilmenite_planner::{Join, Slot, TableScan};
use ilmenite_store::KeyRange;
use ilmenite_types::Datum;
use ilmenite_types::column::Place;

use super::join::{Joining, Matches, Probe};
use super::needed::Needed;
use super::runtime_filter::RuntimeFilter;
use super::scan::{Reading, TableSource, batch_for};
use crate::profile::{Operator, operator_of};
use crate::runtime::MemoryGuard;
use crate::scan::TableAccess;
use crate::statement::StatementContext;

/// Right rows that left ones may come to at once, about.
const MATCHES: usize = 32 << 10;
/// Left rows at once.
pub(super) const LEFTS: std::ops::RangeInclusive<usize> = 16..=8192;
/// What a range of keys takes, about.
const RANGE_BYTES: usize = 128;
/// Stored bytes read at once.
const READ_BYTES: usize = 1 << 20;

pub(super) struct LookupStep {
    source: TableSource,
    joining: Joining,
    /// What the bounds read of left rows.
    outer: Vec<Slot>,
    /// A left row comes, or not, once there is any right one.
    first_only: bool,
    /// Counts the right rows.
    right: Option<Arc<Operator>>,
}

/// The right rows for some left ones.
pub(super) struct Found {
    matches: Matches,
    /// Ranges of keys that were looked at for them: an IN has many for each left row.
    ranges: usize,
    _memory: MemoryGuard,
}

impl LookupStep {
    /// `needed`: of joined rows, by whoever comes after.
    pub(super) fn new(
        join: &Join,
        scan: &Arc<TableScan>,
        needed: Needed,
        filters: &[RuntimeFilter],
    ) -> LookupStep {
        let read = |later: &[Expr]| needed.clone().and(&join.conditions).and(later);
        let (source, later) = TableSource::joined(scan, &join.right_slots, read);
        let needed = read(&later);
        let is_exact = source.keeps_all() && later.is_empty() && join.conditions.is_empty();
        LookupStep {
            first_only: is_exact && !join.kind.gives_pairs(),
            source: source.filtered_by(filters, &join.right),
            joining: Joining::new(join, later, needed),
            outer: Needed::of(scan.bound_exprs()).into_slots(),
            right: operator_of(&join.right).map(Operator::in_columns),
        }
    }

    /// How many left rows to begin with.
    pub(super) fn lefts(&self) -> usize {
        let each = self.source.scan.scan_rows.max(1.0);
        ((MATCHES as f64 / each) as usize).clamp(*LEFTS.start(), *LEFTS.end())
    }

    /// The ranges of keys that the rows ask for, in order, each with its row.
    fn wanted(&self, lefts: &Batch, reading: &Reading) -> Result<Vec<(KeyRange, u32)>> {
        let access = TableAccess::new(&self.source.scan);
        let mut row = vec![Datum::Null; lefts.columns.len().max(self.source.scan.width)];
        // All keys lie in one piece of memory: thousands of small ones are slow to get, and to give back.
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
                    // See `KeyRange::point`.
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

    /// The right rows for each left one.
    pub(super) async fn find(
        &self,
        lefts: &Batch,
        reading: &Reading,
        statement: &StatementContext,
    ) -> Result<Found> {
        let began = Instant::now();
        let wanted = self.wanted(lefts, reading)?;
        let mut memory = statement.memory.holder();
        memory.grow((wanted.len() * RANGE_BYTES) as u64)?;
        statement.turn().await?;
        // Rows that ask for the same get the same.
        let mut ranges: Vec<&KeyRange> = wanted.iter().map(|(range, _)| range).collect();
        ranges.dedup();
        let mut rows = Rows::new(self, lefts, reading, statement);
        let mut left: Vec<u32> = (0..ranges.len() as u32).collect();
        while !left.is_empty() {
            // Once, unless some ranges overlap.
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
        let by_range = Matches::new(ranges.len(), &rows.found, Vec::new());
        let mut numbered = Vec::with_capacity(rows.found.len());
        let mut range = 0;
        for (at, (wants, row)) in wanted.iter().enumerate() {
            range += u32::from(at > 0 && *wants != wanted[at - 1].0);
            numbered.extend(by_range.of(range).iter().map(|place| (*row, *place)));
        }
        Ok(Found {
            ranges: wanted.len(),
            matches: Matches::new(lefts.rows, &numbered, rows.pieces),
            _memory: rows.memory,
        })
    }

    pub(super) fn probe<'s>(&'s self, lefts: Batch, found: &'s Found) -> Probe<'s> {
        let numbers = (0..lefts.rows as u32).collect();
        Probe::new(&self.joining, &found.matches, lefts, numbers)
    }
}

impl Found {
    /// How many left rows to take next, these having been so many.
    pub(super) fn next_lefts(&self, lefts: usize) -> usize {
        let each = self.matches.len().max(self.ranges) / lefts.max(1);
        (MATCHES / (each + 1)).clamp(*LEFTS.start(), *LEFTS.end())
    }
}

/// Right rows as they are read.
struct Rows<'s> {
    step: &'s LookupStep,
    reading: &'s Reading,
    statement: &'s StatementContext,
    pieces: Vec<Batch>,
    /// Each with the number of its range.
    found: Vec<(u32, Place)>,
    memory: MemoryGuard,
    /// They are those of one left row, and cannot be fewer.
    are_of_one: bool,
}

impl<'s> Rows<'s> {
    fn new(
        step: &'s LookupStep,
        lefts: &Batch,
        reading: &'s Reading,
        statement: &'s StatementContext,
    ) -> Rows<'s> {
        Rows {
            step,
            reading,
            statement,
            pieces: Vec::new(),
            found: Vec::new(),
            memory: MemoryGuard::of(statement),
            are_of_one: lefts.rows == 1,
        }
    }

    /// Those of several left rows leave some of the quota to other workers.
    fn hold(&mut self, bytes: u64) -> Result<()> {
        if self.are_of_one {
            self.memory.grow(bytes)?;
        } else if !self.memory.take(bytes) {
            return Err(Error::query_memory_exceeded(self.statement.memory.owner()));
        }
        Ok(())
    }

    /// Reads those of the ranges whose numbers are given: they ascend and have nothing in common.
    async fn read(&mut self, ranges: &[&KeyRange], numbers: Vec<u32>) -> Result<()> {
        let Reading { store, ts, .. } = self.reading;
        let mut left: VecDeque<KeyRange> = numbers.iter().map(|at| ranges[*at as usize].clone()).collect();
        let mut numbers = numbers.into_iter().peekable();
        while !left.is_empty() {
            let mut stored = batch_for(left.len(), READ_BYTES);
            store
                .read_ranges(&mut left, *ts, &mut stored, READ_BYTES, self.step.first_only)
                .await?;
            self.statement.turn().await?;
            let mut whose = Vec::with_capacity(stored.len());
            for (key, _) in stored.iter() {
                // It lies in one of them: in the first that does not end before it.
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
