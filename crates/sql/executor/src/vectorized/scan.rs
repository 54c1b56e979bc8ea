//! Vectorized table scan. Splits a table's key ranges into morsels and decodes the stored rows into columns.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_codec::StoredRows;
use ilmenite_error::{Error, Result};
use ilmenite_expr::vectorized::{Batch, rows_where};
use ilmenite_expr::{EvalContext, Expr};
use ilmenite_plan::{AccessPath, EntryReader, Node, Pushdown, Reduction, Slot, TableScan};
use ilmenite_store::{KeyRange, KvBatch, ScanOptions, StoreRef, Timestamp};
use ilmenite_table::{live_scan_options, split_evenly};
use ilmenite_types::column::{ChunkRowIndex, NO_ROW};
use ilmenite_types::{Column, Datum};

use super::column_pruning::NeededSlots;
use super::join::gathered;
use super::runtime_filter::RuntimeFilter;
use crate::index_intersection::IntersectedRowKeys;
use crate::profile::{OperatorCounters, operator_of};
use crate::pushdown::row_keys;
use crate::read_tracking::ReadTracker;
use crate::runtime::Runtime;
use crate::scan::{FetchSize, TableAccess, first_pairs};
use crate::statement::StatementContext;

/// The target number of keys in a morsel (a unit of parallel work). Smaller tables get smaller morsels so
/// that several workers can share the scan, but not so small that splitting costs more than reading.
const MORSEL_KEYS: u64 = 64 << 10;
const FEWEST_MORSEL_KEYS: u64 = 4 << 10;
const MORSELS: u64 = 4;

/// The number of bytes per request of a lookup.
const FETCH_BYTES: usize = 1 << 20;
/// The expected size, in bytes, of the rows in one looked-up key range.
const RANGE_ROWS_BYTES: usize = 256;

/// A pipeline source that reads, filters and decodes the rows of one table.
pub(super) struct TableSource {
    pub(super) scan: Arc<TableScan>,
    /// The scan's conditions that reference only this table. `index_filter` is evaluated on index entries,
    /// and `filter` on complete rows.
    index_filter: Vec<Expr>,
    filter: Vec<Expr>,
    /// The slots (row positions) that operators above the scan read after its filter has been applied.
    needed: NeededSlots,
    /// The result of an index intersection. If it is set, only these rows are fetched.
    candidates: Option<IntersectedRowKeys>,
    /// Runtime filters that select the rows matching the join keys, when an index join scans the whole table
    /// instead of looking up those keys. They apply before `filter`, as the key ranges of the lookups would.
    bounding: Vec<RuntimeFilter>,
    runtime_filters: Vec<RuntimeFilter>,
    /// The profiling counters that record the rows dropped by runtime filters.
    operator: Option<Arc<OperatorCounters>>,
    /// The scan's pushed-down form. If it is set, morsels are read through the coprocessor.
    pub(super) pushdown: Option<Pushdown>,
    fetch_size: FetchSize,
}

/// The store, snapshot timestamp and evaluation context for reading rows.
pub(super) struct ScanReadContext {
    pub store: StoreRef,
    pub ts: Timestamp,
    pub eval: EvalContext,
    pub reads: Option<ReadTracker>,
}

impl ScanReadContext {
    /// Records that `scan` reads the ranges, if the transaction validates its reads.
    pub(super) fn record(&self, scan: &Arc<TableScan>, ranges: impl IntoIterator<Item = KeyRange>) {
        let reads = self.reads.as_ref();
        if let Some(recorder) = reads.and_then(|reads| reads.of_scan(scan, &self.eval)) {
            recorder.record_ranges(ranges);
        }
    }
}

impl TableSource {
    /// Creates a source for a standalone scan, with all of the scan's filters.
    pub(super) fn new(
        scan: Arc<TableScan>,
        needed: NeededSlots,
        candidates: Option<IntersectedRowKeys>,
    ) -> TableSource {
        TableSource {
            index_filter: scan.index_filter.clone(),
            filter: scan.filter.clone(),
            scan,
            needed,
            candidates,
            bounding: Vec::new(),
            runtime_filters: Vec::new(),
            operator: None,
            pushdown: None,
            fetch_size: FetchSize::default(),
        }
    }

    /// Attaches the runtime filters that reference only this table. `node` is the scan's plan node.
    pub(super) fn filtered_by(self, filters: &[RuntimeFilter], node: &Node) -> TableSource {
        let is_own = |slot: &Slot| self.scan.columns.iter().any(|(_, own)| own == slot);
        TableSource {
            runtime_filters: RuntimeFilter::within(filters, is_own),
            operator: operator_of(node),
            ..self
        }
    }

    /// Pushes a standalone scan down to the coprocessor, if that is possible.
    pub(super) fn pushed_down(self, rt: &Runtime<'_>) -> TableSource {
        let is_joined = |slot| {
            self.runtime_filters
                .iter()
                .any(|filter| filter.slots.contains(&slot))
        };
        let pushdown = rt.pushed_scan(&self.scan, &|slot| self.needed.has(slot) || is_joined(slot));
        TableSource { pushdown, ..self }
    }

    /// Attaches the runtime filters that select the rows matching the join keys, for an index join that scans
    /// the whole table instead of looking up those keys.
    pub(super) fn bounded_by(self, bounding: Vec<RuntimeFilter>) -> TableSource {
        TableSource { bounding, ..self }
    }

    /// Creates the source for the right table of a join. Also returns the scan's conditions that reference
    /// other tables, which must be evaluated on the joined rows. The `needed` callback receives these
    /// conditions and returns the slots to decode, which must include the slots that the conditions read.
    pub(super) fn joined(
        scan: &Arc<TableScan>,
        slots: &[Slot],
        needed: impl FnOnce(&[Expr]) -> NeededSlots,
    ) -> (TableSource, Vec<Expr>) {
        let is_own = |condition: &Expr| {
            let mut read = Vec::new();
            condition.slots(&mut read);
            read.iter().all(|slot| slots.contains(slot))
        };
        let split = |filter: &[Expr]| -> (Vec<Expr>, Vec<Expr>) { filter.iter().cloned().partition(is_own) };
        let (index_filter, mut later) = split(&scan.index_filter);
        let (filter, others) = split(&scan.filter);
        later.extend(others);
        let source = TableSource {
            index_filter,
            filter,
            ..TableSource::new(scan.clone(), needed(&later), None)
        };
        (source, later)
    }

    /// Returns whether every key read produces a row, because nothing filters it.
    pub(super) fn keeps_all(&self) -> bool {
        let entries = self.scan.readers.entries.as_ref();
        self.index_filter.is_empty() && self.filter.is_empty() && !entries.is_some_and(EntryReader::selects)
    }

    /// Returns the scan options. Index entries that require row lookups are read in small batches, because
    /// the rows may be many times larger.
    pub(super) fn scan_options(&self, statement: &StatementContext) -> ScanOptions {
        let options = live_scan_options();
        let fetches = self.scan.readers.entries.is_some() && !self.is_covering();
        ScanOptions {
            batch_bytes: if fetches { 64 << 10 } else { options.batch_bytes },
            first_pairs: first_pairs(&self.scan.table, statement),
            ..options
        }
    }

    fn is_covering(&self) -> bool {
        matches!(self.scan.path, AccessPath::Index { covering: true, .. })
    }

    pub(super) async fn morsels(&self, rt: &Runtime<'_>) -> Result<Vec<KeyRange>> {
        let ranges = TableAccess::new(&self.scan).ranges(&[], &rt.eval)?;
        let keys = self.scan.scan_rows as u64 / ranges.len().max(1) as u64;
        let morsel_keys = (self.scan.scan_rows as u64)
            .div_ceil(MORSELS)
            .clamp(FEWEST_MORSEL_KEYS, MORSEL_KEYS);
        let mut morsels = Vec::new();
        for range in ranges {
            let range = KeyRange::new(range.start, range.end);
            if keys < 2 * FEWEST_MORSEL_KEYS && self.scan.scan_rows < MORSEL_KEYS as f64 {
                morsels.push(range);
                continue;
            }
            for region in rt.view.store.regions(&range).await? {
                let count = region.approximate_keys.div_ceil(morsel_keys);
                let region = KeyRange {
                    start: region.range.start.max(range.start.clone()),
                    end: earlier(region.range.end, range.end.clone()),
                };
                let view = rt.snapshot();
                morsels.extend(split_evenly(view.store, region, view.ts, count).await?);
            }
        }
        Ok(morsels)
    }

    /// Decodes and filters a batch of stored rows or index entries. Also returns, for each output row, its
    /// index in `stored`.
    pub(super) async fn read(
        &self,
        stored: KvBatch,
        reading: &ScanReadContext,
        statement: &StatementContext,
    ) -> Result<(Batch, Vec<u32>)> {
        statement.count_rows_scanned(&self.scan, stored.len());
        if let Some(operator) = &self.operator {
            operator.add_scanned(stored.len() as u64);
        }
        statement.count_bytes_read(stored.bytes());
        match &self.scan.readers.entries {
            None => self.decode_rows(stored, &reading.eval),
            Some(reader) if self.is_covering() => {
                self.decode_entries(reader, stored, &self.filter, &reading.eval)
            }
            Some(reader) => self.fetch(reader, stored, reading, statement).await,
        }
    }

    /// Converts and filters `rows` rows that the coprocessor has returned, as flat `values`, for the morsel
    /// that begins at the key `start`.
    pub(super) async fn read_page(
        &self,
        pushdown: &Pushdown,
        (rows, values): (usize, &mut (impl Iterator<Item = Datum> + Send)),
        start: &[u8],
        reading: &ScanReadContext,
        statement: &StatementContext,
    ) -> Result<Batch> {
        let eval = &reading.eval;
        if let Reduction::Lookup(_) = pushdown.reduction {
            let keys = row_keys(pushdown, (0..rows).map(|_| pushdown.row(values)), start, eval)?;
            let keys = keys.into_iter().map(KeyRange::point).zip(0..).collect();
            return Ok(self.fetch_rows(keys, rows, reading, statement).await?.0);
        }
        let mut columns: Vec<Vec<Datum>> = pushdown.slots.iter().map(|_| Vec::with_capacity(rows)).collect();
        for _ in 0..rows {
            let row = columns.iter_mut().zip(values.by_ref());
            row.for_each(|(column, value)| column.push(value));
        }
        let mut batch = Batch::new(rows, self.scan.width);
        for (slot, column) in pushdown.slots.iter().zip(columns) {
            batch.columns[*slot] = Some(Arc::new(Column::of_datums(column)));
        }
        let mut kept = rows_where(&pushdown.local, &batch, all(rows), eval)?;
        if kept.len() < rows {
            batch = batch.take(&kept);
        }
        for filter in &self.runtime_filters {
            self.leave_out(filter, &mut batch, &mut kept, eval)?;
        }
        self.forget_others(&mut batch);
        Ok(batch)
    }

    /// Filters index entries, and fetches the table rows for them.
    async fn fetch(
        &self,
        reader: &EntryReader,
        entries: KvBatch,
        reading: &ScanReadContext,
        statement: &StatementContext,
    ) -> Result<(Batch, Vec<u32>)> {
        let is_held = |filter: &RuntimeFilter| filter.slots.iter().all(|slot| reader.slots.contains(slot));
        let kept = if self.index_filter.is_empty() && !self.runtime_filters.iter().any(is_held) {
            entries_read(reader, &entries)?
        } else {
            let filter = &self.index_filter;
            self.decode_entries(reader, entries.clone(), filter, &reading.eval)?
                .1
        };
        let mut keys = Vec::with_capacity(kept.len());
        for at in kept {
            let (key, value) = (entries.key(at as usize), entries.value(at as usize));
            let key = reader.row_key(key, value)?;
            if self.candidates.as_ref().is_none_or(|of| of.has(&key)) {
                keys.push((KeyRange::point(key), at));
            }
        }
        self.fetch_rows(keys, entries.len(), reading, statement).await
    }

    /// Fetches the rows for record keys, each of which comes with the position of its entry among `entries`
    /// index entries. The rows are looked up in record key order but returned in index order.
    async fn fetch_rows(
        &self,
        mut keys: Vec<(KeyRange, u32)>,
        entries: usize,
        reading: &ScanReadContext,
        statement: &StatementContext,
    ) -> Result<(Batch, Vec<u32>)> {
        keys.sort_unstable_by(|(a, _), (b, _)| a.start.cmp(&b.start));
        let mut ranges: VecDeque<KeyRange> = keys.iter().map(|(range, _)| range.clone()).collect();
        reading.record(&self.scan, ranges.iter().cloned());
        let mut keys = keys.into_iter();
        let mut places = vec![NO_ROW; entries];
        let mut pieces = Vec::new();
        let mut memory = statement.memory.empty_reservation();
        while !ranges.is_empty() {
            let stored = self
                .read_ranges(&mut ranges, true, false, reading, statement)
                .await?;
            statement.count_bytes_read(stored.bytes());
            statement.turn().await?;
            let mut whose = Vec::with_capacity(stored.len());
            for (key, _) in stored.iter() {
                match keys.next() {
                    Some((range, at)) if *range.start == *key => whose.push(at),
                    missing => return Err(self.dangling(missing)),
                }
            }
            let (batch, named) = self.decode_rows(stored, &reading.eval)?;
            if batch.rows == 0 {
                continue;
            }
            for (row, at) in named.iter().enumerate() {
                places[whose[*at as usize] as usize] = (pieces.len() as u32, row as u32);
            }
            memory.grow(batch.memory_bytes() as u64)?;
            pieces.push(batch);
        }
        if let Some(missing) = keys.next() {
            return Err(self.dangling(Some(missing)));
        }
        let found = places
            .into_iter()
            .enumerate()
            .filter(|(_, place)| *place != NO_ROW);
        let (named, places): (Vec<u32>, Vec<ChunkRowIndex>) =
            found.map(|(at, place)| (at as u32, place)).unzip();
        let mut batch = Batch::new(places.len(), self.scan.width);
        if !pieces.is_empty() {
            for (slot, column) in batch.columns.iter_mut().enumerate() {
                *column = gathered(&pieces, slot, &places);
            }
        }
        Ok((batch, named))
    }

    /// Works like `Store::read_ranges`. A remote store returns the rows of all requested keys, regardless of size,
    /// so it gets only as many as are expected to fit in a batch.
    pub(super) async fn read_ranges(
        &self,
        ranges: &mut VecDeque<KeyRange>,
        are_rows: bool,
        first_only: bool,
        reading: &ScanReadContext,
        statement: &StatementContext,
    ) -> Result<KvBatch> {
        let (ScanReadContext { store, ts, .. }, size) = (reading, &self.fetch_size);
        let is_limited = are_rows && !store.exclusive();
        let count = match is_limited {
            true => size.limit(ranges.len(), &self.scan.table, statement),
            false => ranges.len(),
        };
        let (mut later, mut stored) = (ranges.split_off(count), batch_for(count, FETCH_BYTES));
        store
            .read_ranges(ranges, *ts, &mut stored, FETCH_BYTES, first_only)
            .await?;
        if is_limited {
            size.record(count - ranges.len(), stored.bytes(), statement);
        }
        ranges.append(&mut later);
        Ok(stored)
    }

    fn dangling(&self, entry: Option<(KeyRange, u32)>) -> Error {
        let key = entry.map_or_else(Bytes::new, |(range, _)| range.start);
        TableAccess::new(&self.scan).dangling(&key)
    }

    /// Decodes and filters rows with late materialization: a column is decoded only when first needed, and
    /// only for the rows that remain.
    fn decode_rows(&self, stored: KvBatch, eval: &EvalContext) -> Result<(Batch, Vec<u32>)> {
        let (data, entries) = stored.into_parts();
        let stored = StoredRows::new(data, entries);
        let mut named: Vec<u32> = (0..stored.len() as u32).collect();
        let mut batch = Batch::new(named.len(), self.scan.width);
        let read = |slots: &NeededSlots, named: &[u32], batch: &mut Batch| -> Result<()> {
            for (at, (_, slot)) in self.scan.columns.iter().enumerate() {
                if slots.has(*slot) && batch.columns[*slot].is_none() {
                    let column = self
                        .scan
                        .readers
                        .rows
                        .column(at, &stored, named, &eval.time_zone)?;
                    batch.columns[*slot] = Some(Arc::new(column));
                }
            }
            Ok(())
        };
        let narrow = |filters: &[RuntimeFilter], batch: &mut Batch, named: &mut Vec<u32>| -> Result<()> {
            for filter in filters {
                read(
                    &NeededSlots::only(filter.slots.iter().copied()),
                    &named[..],
                    batch,
                )?;
                self.leave_out(filter, batch, named, eval)?;
            }
            Ok(())
        };
        narrow(&self.bounding, &mut batch, &mut named)?;
        for condition in &self.filter {
            read(&NeededSlots::of([condition]), &named, &mut batch)?;
            let kept = rows_where(std::slice::from_ref(condition), &batch, all(batch.rows), eval)?;
            if kept.len() < batch.rows {
                batch = batch.take(&kept);
                named = kept.iter().map(|at| named[*at as usize]).collect();
            }
            if named.is_empty() {
                return Ok((batch, named));
            }
        }
        narrow(&self.runtime_filters, &mut batch, &mut named)?;
        if named.is_empty() {
            return Ok((batch, named));
        }
        read(&self.needed, &named, &mut batch)?;
        self.forget_others(&mut batch);
        Ok((batch, named))
    }

    /// Decodes and filters index entries, using only the columns that the index contains.
    fn decode_entries(
        &self,
        reader: &EntryReader,
        stored: KvBatch,
        filter: &[Expr],
        eval: &EvalContext,
    ) -> Result<(Batch, Vec<u32>)> {
        let named = entries_read(reader, &stored)?;
        let (data, entries) = stored.into_parts();
        let mut columns: Vec<Vec<Datum>> = vec![Vec::with_capacity(entries.len()); reader.slots.len()];
        let mut row = Vec::new();
        let rows = entries.len();
        for (start, mid, end) in entries {
            let key = &data[start as usize..mid as usize];
            let value = data.slice(mid as usize..end as usize);
            row.clear();
            reader
                .decoder
                .decode(key, &value, Some(&eval.time_zone), &mut row)?;
            for (column, datum) in columns.iter_mut().zip(row.drain(..)) {
                column.push(datum);
            }
        }
        let mut batch = Batch::new(rows, self.scan.width);
        for (slot, column) in reader.slots.iter().zip(columns) {
            batch.columns[*slot] = Some(Arc::new(Column::of_datums(column)));
        }
        let mut kept = rows_where(filter, &batch, named, eval)?;
        let mut batch = batch.take(&kept);
        for filter in &self.runtime_filters {
            self.leave_out(filter, &mut batch, &mut kept, eval)?;
        }
        self.forget_others(&mut batch);
        Ok((batch, kept))
    }

    /// Removes the rows that a runtime filter rejects from `batch` and from `named`, which maps each row to
    /// its source entry.
    fn leave_out(
        &self,
        filter: &RuntimeFilter,
        batch: &mut Batch,
        named: &mut Vec<u32>,
        eval: &EvalContext,
    ) -> Result<()> {
        if let Some(kept) = filter.rows_of(batch, eval)? {
            self.operator
                .iter()
                .for_each(|of| of.leave_out(batch.rows - kept.len()));
            *batch = batch.take(&kept);
            *named = kept.iter().map(|at| named[*at as usize]).collect();
        }
        Ok(())
    }

    fn forget_others(&self, batch: &mut Batch) {
        for (slot, column) in batch.columns.iter_mut().enumerate() {
            if !self.needed.has(slot) {
                *column = None;
            }
        }
    }
}

/// Returns the positions of the index entries whose rows are in the partitions selected by the scan.
fn entries_read(reader: &EntryReader, entries: &KvBatch) -> Result<Vec<u32>> {
    let mut read = all(entries.len());
    if !reader.selects() {
        return Ok(read);
    }
    let mut result = Ok(());
    read.retain(|at| {
        let (key, value) = (entries.key(*at as usize), entries.value(*at as usize));
        let is_read = reader.is_read(key, value);
        is_read.unwrap_or_else(|error| {
            result = Err(error);
            false
        })
    });
    result.map(|()| read)
}

/// Preallocates a batch for the rows of `ranges` key ranges, up to about `bytes`, to avoid repeated copying
/// as it grows.
fn batch_for(ranges: usize, bytes: usize) -> KvBatch {
    let bytes = (ranges * RANGE_ROWS_BYTES).min(bytes + bytes / 8);
    KvBatch::with_capacity(bytes / RANGE_ROWS_BYTES, bytes)
}

/// Returns a selection vector of all rows: `0..rows`.
pub(super) fn all(rows: usize) -> Vec<u32> {
    (0..rows as u32).collect()
}

/// Returns the lower of two end keys. An empty key means the end of the key space.
fn earlier(a: Bytes, b: Bytes) -> Bytes {
    match (a.is_empty(), b.is_empty()) {
        (true, _) => b,
        (_, true) => a,
        _ => a.min(b),
    }
}
