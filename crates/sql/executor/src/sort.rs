//! Executes ORDER BY as an in-memory sort, a top-N sort, or an external merge sort.

use std::cmp::Ordering;

use ilmenite_boxed_async::boxed_async;

use super::basic_operators::limit_values;
use super::runtime::{BATCH_ROWS, BatchLimit, Executor, MemoryGuard, Runtime, row_bytes};
use super::spill::{BUFFER_BYTES, SpillReader, SpillWriter};
use crate::result::Row;
use ilmenite_error::Result;
use ilmenite_expr::EvalContext;
use ilmenite_plan::{Limit, SortKey};

/// The largest LIMIT plus OFFSET for which the top-N sort is used.
const TOP_ROWS: u64 = 100_000;
/// The maximum number of runs merged in one pass.
const MERGE_RUNS: usize = 64;
/// The limits of the memory for a merge, which holds one row and one file buffer for each run. Within them, it
/// gets a quarter of the quota.
const MERGE_BYTES: std::ops::Range<u64> = 4 << 20..64 << 20;
/// The number of sorted runs that triggers a merge before the input ends. It is limited because each run
/// holds an open file.
const OPEN_RUNS: usize = 512;

pub(crate) struct SortExecutor<'p> {
    input: Box<dyn Executor + 'p>,
    keys: &'p [SortKey],
    limit: Option<&'p Limit>,
    sorted: Option<SortedOutput>,
}

enum SortedOutput {
    Memory(std::vec::IntoIter<Row>, #[allow(dead_code)] MemoryGuard),
    Runs(Merge),
}

impl<'p> SortExecutor<'p> {
    pub(crate) fn new(input: Box<dyn Executor + 'p>, keys: &'p [SortKey], limit: Option<&'p Limit>) -> Self {
        SortExecutor {
            input,
            keys,
            limit,
            sorted: None,
        }
    }

    async fn sort(&mut self, rt: &Runtime<'_>) -> Result<SortedOutput> {
        let top = match self.limit {
            Some(limit) => {
                let (count, offset) = limit_values(limit, &rt.eval)?;
                Some(count.saturating_add(offset)).filter(|rows| *rows <= TOP_ROWS)
            }
            None => None,
        };
        let mut memory = MemoryGuard::new(rt);
        let mut rows: Vec<Row> = Vec::new();
        let mut runs: Vec<SpillReader> = Vec::new();
        let mut batch = Vec::new();
        // The position of the last row within the limit, once the rows have been truncated to it.
        let mut cutoff: Option<usize> = None;
        while self.input.next(rt, &mut batch).await? {
            rt.env.statement.turn().await?;
            rt.env.statement.detach_retained(&mut batch);
            rt.env.statement.count_sorted_rows(batch.len());
            for (at, row) in batch.drain(..).enumerate() {
                rt.env.statement.turn_at(at).await?;
                if let Some(last) = cutoff
                    && compare(&row, &rows[last], self.keys, &rt.eval)?.is_ge()
                {
                    continue;
                }
                let bytes = row_bytes(&row);
                if !memory.take(bytes) {
                    if !rows.is_empty() {
                        cutoff = None;
                        runs.push(spill(&mut rows, self.keys, rt).await?);
                        memory.reset();
                        if runs.len() >= OPEN_RUNS {
                            runs = merge_down(runs, self.keys, rt).await?;
                        }
                    }
                    memory.grow(bytes)?;
                }
                rows.push(row);
            }
            if let Some(top) = top
                && runs.is_empty()
                && rows.len() as u64 > top.saturating_mul(2).max(BATCH_ROWS as u64)
            {
                sort_rows(&mut rows, self.keys, rt).await?;
                rows.truncate(top as usize);
                cutoff = rows.len().checked_sub(1);
                memory.reset();
                memory.grow(rows.iter().map(|row| row_bytes(row)).sum())?;
            }
        }
        if runs.is_empty() {
            sort_rows(&mut rows, self.keys, rt).await?;
            return Ok(SortedOutput::Memory(rows.into_iter(), memory));
        }
        if !rows.is_empty() {
            runs.push(spill(&mut rows, self.keys, rt).await?);
        }
        drop(memory);
        rt.env.statement.count_sort_merge();
        Ok(SortedOutput::Runs(Merge::new(
            merge_down(runs, self.keys, rt).await?,
        )?))
    }
}

/// Merges runs until few enough remain to be merged in a single pass.
async fn merge_down(
    mut runs: Vec<SpillReader>,
    keys: &[SortKey],
    rt: &Runtime<'_>,
) -> Result<Vec<SpillReader>> {
    let longest = runs.iter().map(|run| run.longest).max().unwrap_or(0);
    let budget = (rt.env.statement.memory.quota_bytes() / 4).clamp(MERGE_BYTES.start, MERGE_BYTES.end);
    let fan_in = (budget as usize / (longest + BUFFER_BYTES)).clamp(2, MERGE_RUNS);
    while runs.len() > fan_in {
        // Merge adjacent runs to keep the sort stable.
        let mut left = runs.into_iter().peekable();
        let mut merged = Vec::new();
        while left.peek().is_some() {
            let some: Vec<SpillReader> = left.by_ref().take(fan_in).collect();
            merged.push(merge_runs(some, keys, rt).await?);
        }
        runs = merged;
    }
    Ok(runs)
}

/// Merges several runs into one new run.
async fn merge_runs(runs: Vec<SpillReader>, keys: &[SortKey], rt: &Runtime<'_>) -> Result<SpillReader> {
    rt.env.statement.count_sort_merge();
    let mut merge = Merge::new(runs)?;
    let mut writer = SpillWriter::new(rt.env.spill_dir)?;
    while let Some(row) = merge.next(keys, &rt.eval)? {
        rt.env.statement.turn_at(writer.rows() as usize).await?;
        writer.write(&row)?;
    }
    writer.finish()
}

/// Sorts the rows, writes them to a spill file as one run, and empties `rows`.
async fn spill(rows: &mut Vec<Row>, keys: &[SortKey], rt: &Runtime<'_>) -> Result<SpillReader> {
    sort_rows(rows, keys, rt).await?;
    let mut writer = SpillWriter::new(rt.env.spill_dir)?;
    for (at, row) in rows.drain(..).enumerate() {
        rt.env.statement.turn_at(at).await?;
        writer.write(&row)?;
    }
    writer.finish()
}

pub(crate) fn compare(a: &Row, b: &Row, keys: &[SortKey], eval: &EvalContext) -> Result<Ordering> {
    for key in keys {
        let order = key.comparer.sort_order(&a[key.slot], &b[key.slot], eval)?;
        if order.is_ne() {
            return Ok(if key.descending { order.reverse() } else { order });
        }
    }
    Ok(Ordering::Equal)
}

/// The approximate number of row bytes to compare between two checks for yielding and cancellation.
const BYTES_PER_CHECK: usize = 1 << 20;
const MAX_ROWS_PER_CHECK: usize = 1024;

/// A row with an abbreviation of its first sort key, which decides most comparisons without an access to the row.
type AbbreviatedRow = (u64, Row);

/// Takes the rows. All abbreviations are zero unless every row has one.
fn abbreviate(rows: &mut Vec<Row>, keys: &[SortKey]) -> Vec<AbbreviatedRow> {
    let mut are_valid = true;
    let mut rows = Vec::from_iter(std::mem::take(rows).into_iter().map(|row| {
        let abbreviation = keys.first().filter(|_| are_valid).and_then(|key| {
            let number = key.comparer.leading(&row[key.slot])?;
            Some(if key.descending { !number } else { number })
        });
        are_valid = abbreviation.is_some();
        (abbreviation.unwrap_or_default(), row)
    }));
    if !are_valid {
        rows.iter_mut().for_each(|(abbreviation, _)| *abbreviation = 0);
    }
    rows
}

fn compare_abbreviated(
    a: &AbbreviatedRow,
    b: &AbbreviatedRow,
    keys: &[SortKey],
    eval: &EvalContext,
) -> Result<Ordering> {
    match a.0.cmp(&b.0) {
        Ordering::Equal => compare(&a.1, &b.1, keys, eval),
        order => Ok(order),
    }
}

/// Sorts the rows with a stable bottom-up merge sort. A single call to a library sort could neither be
/// cancelled nor yield to other statements.
async fn sort_rows(rows: &mut Vec<Row>, keys: &[SortKey], rt: &Runtime<'_>) -> Result<()> {
    let largest = rows.iter().map(|row| row_bytes(row)).max().unwrap_or_default();
    let run = (BYTES_PER_CHECK / (largest as usize).max(1)).clamp(1, MAX_ROWS_PER_CHECK);
    let (mut sorted, mut merged) = (abbreviate(rows, keys), Vec::new());
    for run in sorted.chunks_mut(run) {
        rt.env.statement.turn().await?;
        sort_run(run, keys, &rt.eval)?;
    }
    let mut length = run;
    while length < sorted.len() {
        merged.reserve_exact(sorted.len());
        for pair in sorted.chunks_mut(2 * length) {
            let (left, right) = pair.split_at_mut(length.min(pair.len()));
            merge(left, right, &mut merged, keys, run, rt).await?;
        }
        std::mem::swap(&mut sorted, &mut merged);
        merged.clear();
        length *= 2;
    }
    drop(merged);
    *rows = sorted.into_iter().map(|(_, row)| row).collect();
    Ok(())
}

/// Sorts a short run without yielding.
fn sort_run(run: &mut [AbbreviatedRow], keys: &[SortKey], eval: &EvalContext) -> Result<()> {
    let mut failed = None;
    run.sort_by(|a, b| {
        compare_abbreviated(a, b, keys, eval).unwrap_or_else(|error| {
            failed.get_or_insert(error);
            Ordering::Equal
        })
    });
    failed.map_or(Ok(()), Err)
}

/// Merges two sorted runs into `out`. `look` is the number of rows between checks for yielding and
/// cancellation.
async fn merge(
    left: &mut [AbbreviatedRow],
    right: &mut [AbbreviatedRow],
    out: &mut Vec<AbbreviatedRow>,
    keys: &[SortKey],
    look: usize,
    rt: &Runtime<'_>,
) -> Result<()> {
    let (mut l, mut r) = (0, 0);
    while l < left.len() && r < right.len() {
        if (l + r).is_multiple_of(look) {
            rt.env.statement.turn().await?;
        }
        let row = if compare_abbreviated(&left[l], &right[r], keys, &rt.eval)?.is_le() {
            l += 1;
            &mut left[l - 1]
        } else {
            r += 1;
            &mut right[r - 1]
        };
        out.push(std::mem::take(row));
    }
    out.extend(left[l..].iter_mut().map(std::mem::take));
    out.extend(right[r..].iter_mut().map(std::mem::take));
    Ok(())
}

/// A k-way merge of sorted runs.
struct Merge {
    runs: Vec<(SpillReader, Option<Row>)>,
}

impl Merge {
    fn new(readers: Vec<SpillReader>) -> Result<Self> {
        let mut runs = Vec::with_capacity(readers.len());
        for mut reader in readers {
            let first = reader.next()?;
            runs.push((reader, first));
        }
        Ok(Merge { runs })
    }

    fn next(&mut self, keys: &[SortKey], eval: &EvalContext) -> Result<Option<Row>> {
        let mut least: Option<usize> = None;
        for at in 0..self.runs.len() {
            let Some(row) = &self.runs[at].1 else { continue };
            let better = match least.and_then(|l| self.runs[l].1.as_ref()) {
                None => true,
                Some(known) => compare(row, known, keys, eval)?.is_lt(),
            };
            if better {
                least = Some(at);
            }
        }
        let Some(at) = least else { return Ok(None) };
        let (reader, head) = &mut self.runs[at];
        let next = reader.next()?;
        Ok(std::mem::replace(head, next))
    }
}

#[boxed_async]
impl Executor for SortExecutor<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        if self.sorted.is_none() {
            self.sorted = Some(self.sort(rt).await?);
        }
        rt.env.statement.turn().await?;
        match &mut self.sorted {
            Some(SortedOutput::Memory(rows, _)) => out.extend(rows.take(BATCH_ROWS)),
            Some(SortedOutput::Runs(merge)) => {
                let mut limit = BatchLimit::new(rt.env.statement);
                while limit.has_room(out) {
                    rt.env.statement.turn_at(out.len()).await?;
                    let Some(row) = merge.next(self.keys, &rt.eval)? else {
                        break;
                    };
                    out.push(row);
                }
            }
            None => {}
        }
        Ok(!out.is_empty())
    }
}

/// Stops reading an input that is sorted by a prefix of the ORDER BY keys, as soon as no remaining row can
/// fall within the LIMIT.
pub(crate) struct SortedPrefixLimit<'p> {
    /// The input operator, or `None` after the cutoff is reached.
    input: Option<Box<dyn Executor + 'p>>,
    keys: &'p [SortKey],
    limit: &'p Limit,
    of_groups: bool,
    /// The first row with the most recent value of the sorted keys.
    last: Option<Row>,
    counted: u64,
}

impl<'p> SortedPrefixLimit<'p> {
    pub(crate) fn new(
        input: Box<dyn Executor + 'p>,
        keys: &'p [SortKey],
        limit: &'p Limit,
        of_groups: bool,
    ) -> Self {
        SortedPrefixLimit {
            input: Some(input),
            keys,
            limit,
            of_groups,
            last: None,
            counted: 0,
        }
    }
}

#[boxed_async]
impl Executor for SortedPrefixLimit<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        let Some(input) = &mut self.input else {
            return Ok(false);
        };
        if rt.locks.is_some() {
            input.want(1);
        }
        if !input.next(rt, out).await? {
            return Ok(false);
        }
        let (count, offset) = limit_values(self.limit, &rt.eval)?;
        for (at, row) in out.iter().enumerate() {
            let is_new = match &self.last {
                Some(last) => compare(last, row, self.keys, &rt.eval)?.is_ne(),
                None => true,
            };
            if is_new && self.counted >= count.saturating_add(offset) {
                self.input = None;
                out.truncate(at);
                break;
            }
            if is_new {
                self.last = Some(row.clone());
            }
            self.counted += u64::from(is_new || !self.of_groups);
        }
        Ok(!out.is_empty())
    }
}
