//! Row-based table access: point lookups, range scans and index scans.

mod operators;
mod search;

use std::collections::{HashSet, VecDeque};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ilmenite_codec::key;
use ilmenite_store::{KeyRange, KvBatch, Scan, ScanOptions};
use ilmenite_types::Datum;
use jiff::tz::TimeZone;

use super::runtime::{MemoryGuard, Runtime, detach, holds};
use crate::fulltext::SearchResult;
use crate::index_intersection::IntersectedRowKeys;
use crate::read_tracking::ScanRecorder;
use crate::result::Row;
use ilmenite_error::{Error, Result};
use ilmenite_expr::EvalContext;
use ilmenite_plan::{AccessPath, BytesRange, EntryReader, SkipScanSpec, TableScan};
use ilmenite_table::RowExtender;
pub(crate) use operators::{BudgetedScan, TableExecutor};
pub(crate) use search::SearchExecutor;

/// The initial number of rows that an index scan fetches per request. It starts small and grows to
/// `MAX_FETCH`, because a LIMIT often ends the scan early.
pub(crate) const FIRST_FETCH: usize = 32;
pub(crate) const MAX_FETCH: usize = 2048;
/// The maximum number of keys in one batched point lookup.
const POINTS_PER_BATCH: usize = 1024;
/// The memory overhead of one stored key in bytes, excluding the key itself.
const SEEN_KEY_BYTES: usize = 48;
/// The batch size in bytes for a scan that is expected to return few rows.
const SMALL_BATCH_BYTES: usize = 16 << 10;

/// Reads and decodes the rows of a table. It has no cursor of its own, so both table scans and index joins
/// can use it.
pub(crate) struct TableAccess<'p> {
    pub scan: &'p TableScan,
    /// A reusable buffer for decoded columns before they are moved to their slots.
    scratch: Vec<Datum>,
    extension: RowExtender,
    /// Whether the index is multi-valued, so that one row can have several entries.
    multi_valued: bool,
    /// The result of an index intersection. If it is set, only these rows are fetched.
    candidates: Option<Box<IntersectedRowKeys>>,
    /// The owner of `scan`. It is set if the access reads rows, rather than only computing key ranges.
    shared: Option<&'p Arc<TableScan>>,
    recorder: OnceLock<Option<ScanRecorder>>,
    /// The result of each of the scan's full-text searches, once they have run.
    searches: Vec<Arc<SearchResult>>,
}

impl<'p> TableAccess<'p> {
    /// Creates an access that reads rows.
    pub(crate) fn reading(scan: &'p Arc<TableScan>) -> Self {
        TableAccess {
            shared: Some(scan),
            ..TableAccess::new(scan)
        }
    }

    /// Creates an access that only computes key ranges.
    pub(crate) fn new(scan: &'p TableScan) -> Self {
        TableAccess {
            scan,
            shared: None,
            recorder: OnceLock::new(),
            searches: Vec::new(),
            scratch: Vec::new(),
            candidates: None,
            extension: scan.readers.extension.clone(),
            multi_valued: match &scan.path {
                AccessPath::Table { .. } => false,
                AccessPath::Index { index, .. } => {
                    let index = scan.table.index_by_id(*index);
                    index.is_some_and(|index| index.multi_valued)
                }
            },
        }
    }

    fn recorder(&self, rt: &Runtime<'_>) -> Result<Option<&ScanRecorder>> {
        let Some(reads) = rt.reads else {
            return Ok(None);
        };
        let unrecorded = || Error::bug("a scan reads rows without recording them");
        let scan = self.shared.ok_or_else(unrecorded)?;
        let recorder = self.recorder.get_or_init(|| reads.of_scan(scan, &rt.eval));
        Ok(recorder.as_ref())
    }

    async fn read_keys(&self, keys: &[Bytes], rt: &Runtime<'_>) -> Result<Vec<Option<Bytes>>> {
        let values = rt.view.batch_get(keys).await?;
        if let Some(recorder) = self.recorder(rt)? {
            let is_own = |key: &Bytes| rt.view.inspect(|txn| txn.owns(key, rt.view.ts)) == Some(true);
            let read = keys.iter().zip(&values);
            let read = read.filter(|(key, value)| recorder.records_key(value.is_some()) && !is_own(key));
            recorder.reads.record_keys(read.map(|(key, _)| &key[..]));
        }
        Ok(values)
    }

    fn read_range(&self, range: KeyRange, options: ScanOptions, rt: &Runtime<'_>) -> Result<Box<dyn Scan>> {
        let Some(recorder) = self.recorder(rt)? else {
            return rt.view.scan(range, options);
        };
        let scan = rt.view.scan(range.clone(), options)?;
        Ok(recorder.reads.record_scan(scan, range, options))
    }

    /// Decodes a stored row into its slots. In a join, the slots are filled into a copy of `left`.
    fn read_row(
        &mut self,
        left: Option<&[Datum]>,
        key: &Bytes,
        value: &Bytes,
        zone: &TimeZone,
    ) -> Result<Row> {
        let (scan, decoder) = (self.scan, &self.scan.readers.rows);
        let writes = scan.key_slot.is_some() || scan.raw_slot.is_some();
        if decoder.is_empty() && !writes && self.searches.is_empty() {
            // Skip decoding, because the query uses none of the row's columns and needs to know only that the
            // row exists.
            return Ok(row_over(left, scan.width));
        }
        let handle = key::decode_record_handle(key)?;
        let extended = self.extension.extended(value, handle)?;
        if scan.readers.rows_are_whole && left.is_none() {
            let mut row = Vec::with_capacity(scan.width);
            decoder.decode(&extended, handle, Some(zone), &mut row)?;
            return Ok(row);
        }
        self.scratch.clear();
        if !decoder.is_empty() {
            decoder.decode(&extended, handle, Some(zone), &mut self.scratch)?;
        }
        let mut row = row_over(left, scan.width);
        for ((_, slot), value) in scan.columns.iter().zip(self.scratch.drain(..)) {
            row[*slot] = value;
        }
        if let Some(slot) = scan.key_slot {
            row[slot] = Datum::Bytes(key.clone());
        }
        if let Some(slot) = scan.raw_slot {
            row[slot] = Datum::Bytes(value.clone());
        }
        self.add_relevance(handle, &mut row);
        Ok(row)
    }

    /// Decodes the columns of an index entry into a row. Also returns the record key if the row will be
    /// fetched, locked or written.
    fn read_entry(
        &mut self,
        entries: &EntryReader,
        left: Option<&[Datum]>,
        key: &[u8],
        value: &Bytes,
        zone: &TimeZone,
    ) -> Result<(Row, Bytes)> {
        self.scratch.clear();
        let handle = entries
            .decoder
            .decode(key, value, Some(zone), &mut self.scratch)?;
        let row_key = match self.covering() && self.scan.key_slot.is_none() {
            true => Bytes::new(),
            false => entries.decoder.row_key(key, value, handle.as_ref())?.into(),
        };
        let mut row = row_over(left, self.scan.width);
        for (slot, value) in entries.slots.iter().zip(self.scratch.drain(..)) {
            row[*slot] = value;
        }
        if let Some(slot) = self.scan.key_slot {
            row[slot] = Datum::Bytes(row_key.clone());
        }
        Ok((row, row_key))
    }

    /// Returns whether the ranges may contain several entries for one row. In a multi-valued index they may,
    /// unless they select a single array element.
    fn may_repeat(&self, ranges: &[BytesRange]) -> bool {
        let (AccessPath::Table { bounds, .. } | AccessPath::Index { bounds, .. }) = &self.scan.path;
        let is_array = |column: usize| self.scan.table.columns[column].field_type.array;
        let of_one =
            matches!(ranges, [only] if only.point) && bounds.iter().any(|bound| is_array(bound.column));
        self.multi_valued && !of_one
    }

    fn entries(&self) -> Option<&'p EntryReader> {
        self.scan.readers.entries.as_ref()
    }

    pub(crate) fn is_point(&self) -> bool {
        self.scan.path.is_point()
    }

    fn covering(&self) -> bool {
        matches!(self.scan.path, AccessPath::Index { covering: true, .. })
    }

    /// Returns the key ranges to scan for the outer row `row`.
    pub(crate) fn ranges(&self, row: &[Datum], eval: &EvalContext) -> Result<Vec<BytesRange>> {
        let (AccessPath::Table { bounds, .. } | AccessPath::Index { bounds, .. }) = &self.scan.path;
        let ranges = self.scan.readers.ranges(bounds, row, eval)?;
        match &self.scan.partitions {
            None => Ok(ranges),
            Some(partitions) => partitions.spread(ranges, row, eval),
        }
    }

    /// Runs the subqueries in the scan's bounds for `row`, and then returns the key ranges.
    pub(crate) async fn ranges_for(&self, row: &[Datum], rt: &Runtime<'_>) -> Result<Vec<BytesRange>> {
        let subqueries = &self.scan.readers.bound_subqueries;
        if !subqueries.is_empty() {
            rt.subqueries.prepare(rt, subqueries, row).await?;
        }
        self.ranges(row, &rt.eval)
    }

    /// Returns the key if the scan reads exactly one key.
    pub(crate) fn only_key(&self, eval: &EvalContext) -> Result<Option<Bytes>> {
        let mut ranges = self.ranges(&[], eval)?.into_iter();
        Ok(match (ranges.next(), ranges.next()) {
            (Some(range), None) if range.point => Some(self.point_key(range)),
            _ => None,
        })
    }

    /// Returns the key that a point range selects.
    pub(crate) fn point_key(&self, range: BytesRange) -> Bytes {
        let mut key = range.start;
        if self.entries().is_none() {
            // Common handles (clustered primary keys other than a single integer) are padded to a minimum
            // length.
            let least = key::RECORD_PREFIX_LEN + key::COMMON_HANDLE_MIN_LEN;
            if self.scan.table.is_common_handle && key.len() < least {
                key.resize(least, 0);
            }
        }
        key.into()
    }

    async fn keep(&self, row: Row, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<()> {
        if self.scan.filter.is_empty()
            || holds(&self.scan.filter, &self.scan.readers.filter_needs, &row, rt).await?
        {
            if let (Some(locks), Some(slot), None) =
                (rt.correlated_locks, self.scan.key_slot, self.scan.raw_slot)
                && let Datum::Bytes(key) = &row[slot]
            {
                locks.add(key)?;
            }
            out.push(row);
        }
        Ok(())
    }

    /// Appends the rows for `keys` to `out`, each joined with its row in `lefts` if that is given. Keys that
    /// do not exist are skipped. `origins` receives the index of each output row's key.
    pub(crate) async fn get_rows(
        &mut self,
        keys: &[Bytes],
        lefts: Option<&[&[Datum]]>,
        rt: &Runtime<'_>,
        out: &mut Vec<Row>,
        origins: Option<&mut Vec<usize>>,
    ) -> Result<()> {
        if self.awaits_searches() {
            Box::pin(self.run_searches(rt)).await?;
        }
        let found = self.read_keys(keys, rt).await?;
        rt.env.statement.count_rows_read(found.iter().flatten().count());
        let zone = rt.eval.time_zone.clone();
        let mut origins = origins;
        if !self.covering()
            && let Some(entries) = self.entries()
        {
            // The values just read are entries of a non-covering unique index, so fetch the table rows that
            // they point to.
            let mut row_keys = Vec::with_capacity(keys.len());
            let mut whose = Vec::with_capacity(keys.len());
            for (at, value) in found.iter().enumerate() {
                if let Some(value) = value
                    && entries.is_read(&keys[at], value)?
                {
                    row_keys.push(entries.row_key(&keys[at], value)?.into());
                    whose.push(at);
                }
            }
            let rows = self.read_keys(&row_keys, rt).await?;
            for ((key, value), at) in row_keys.iter().zip(rows).zip(whose) {
                let value = value.ok_or_else(|| self.dangling(key))?;
                let row = self.read_row(lefts.map(|lefts| lefts[at]), key, &value, &zone)?;
                self.keep_from(row, at, rt, out, &mut origins).await?;
            }
            return Ok(());
        }
        for (at, value) in found.iter().enumerate() {
            let Some(value) = value else { continue };
            let left = lefts.map(|lefts| lefts[at]);
            let row = match self.entries() {
                Some(entries) if !entries.is_read(&keys[at], value)? => continue,
                Some(entries) => self.read_entry(entries, left, &keys[at], value, &zone)?.0,
                None => self.read_row(left, &keys[at], value, &zone)?,
            };
            self.keep_from(row, at, rt, out, &mut origins).await?;
        }
        Ok(())
    }

    async fn keep_from(
        &self,
        row: Row,
        at: usize,
        rt: &Runtime<'_>,
        out: &mut Vec<Row>,
        origins: &mut Option<&mut Vec<usize>>,
    ) -> Result<()> {
        let before = out.len();
        self.keep(row, rt, out).await?;
        if out.len() > before
            && let Some(origins) = origins
        {
            origins.push(at);
        }
        Ok(())
    }

    /// Returns the data inconsistency error for an index entry whose row does not exist.
    pub(crate) fn dangling(&self, key: &[u8]) -> Error {
        let handle = match key::decode_record_handle(key) {
            Ok(handle) => ilmenite_table::handle_text(&self.scan.table, &handle.to_owned()),
            Err(_) => format!("{key:02x?}"),
        };
        let index = match &self.scan.path {
            AccessPath::Index { index, .. } => self
                .scan
                .table
                .index_by_id(*index)
                .map_or("", |i| &i.name.original),
            AccessPath::Table { .. } => "PRIMARY",
        };
        let detail = format!("handle: {handle}, index-values:\"(entry)\" != record-values:\"(no row)\"");
        Error::data_inconsistent(&self.scan.table.name, index, detail)
    }

    /// Decodes and filters a batch of key-value pairs into `out`. For a non-covering index, queues the record
    /// keys in `pending` instead.
    async fn take_batch(
        &mut self,
        batch: KvBatch,
        left: Option<&[Datum]>,
        rt: &Runtime<'_>,
        pending: &mut VecDeque<Bytes>,
        out: &mut Vec<Row>,
    ) -> Result<()> {
        let zone = rt.eval.time_zone.clone();
        let before = out.len();
        let (data, entries) = batch.into_parts();
        let (count, named) = (entries.len(), pending.len());
        rt.env.statement.count_rows_read(count);
        if self.scan.filter.is_empty() && (self.entries().is_none() || self.covering()) {
            out.reserve(count);
        }
        for (start, mid, end) in entries {
            let key = data.slice(start as usize..mid as usize);
            let value = data.slice(mid as usize..end as usize);
            match self.entries() {
                None => {
                    let row = self.read_row(left, &key, &value, &zone)?;
                    self.keep(row, rt, out).await?;
                }
                Some(reader) if !reader.is_read(&key, &value)? => {}
                Some(reader) if matches!(self.scan.path, AccessPath::Index { covering: true, .. }) => {
                    let (row, _) = self.read_entry(reader, left, &key, &value, &zone)?;
                    self.keep(row, rt, out).await?;
                }
                Some(reader) if self.scan.index_filter.is_empty() => {
                    pending.push_back(reader.row_key(&key, &value)?.into());
                }
                Some(reader) => {
                    let (row, row_key) = self.read_entry(reader, left, &key, &value, &zone)?;
                    if super::runtime::holds_now(&self.scan.index_filter, &row, &rt.eval)? {
                        pending.push_back(row_key);
                    }
                }
            }
        }
        if let Some(candidates) = &self.candidates {
            let new = pending.split_off(named).into_iter();
            pending.extend(new.filter(|key| candidates.has(key)));
        }
        // If few rows passed the filter, copy their values so that they do not keep the whole batch's buffer
        // alive.
        let kept = out.len() - before;
        if kept * 8 < count {
            out[before..].iter_mut().for_each(|row| detach(row));
        }
        Ok(())
    }

    /// Fetches the table rows for record keys that were found in an index.
    pub(crate) async fn fetch(
        &mut self,
        keys: &[Bytes],
        left: Option<&[Datum]>,
        rt: &Runtime<'_>,
        out: &mut Vec<Row>,
    ) -> Result<()> {
        let zone = rt.eval.time_zone.clone();
        let values = self.read_keys(keys, rt).await?;
        for (key, value) in keys.iter().zip(values) {
            let value = value.ok_or_else(|| self.dangling(key))?;
            let row = self.read_row(left, key, &value, &zone)?;
            self.keep(row, rt, out).await?;
        }
        Ok(())
    }
}

/// Returns a row to decode into: a copy of the left row in a join, or all NULLs otherwise.
fn row_over(left: Option<&[Datum]>, width: usize) -> Row {
    match left {
        Some(left) => left.to_vec(),
        None => vec![Datum::Null; width],
    }
}

/// The record keys already fetched, used to deduplicate the entries of a multi-valued index.
#[derive(Default)]
struct FetchedRowKeys {
    keys: HashSet<Bytes>,
    memory: Option<MemoryGuard>,
}

impl FetchedRowKeys {
    fn leave_new(&mut self, keys: &mut Vec<Bytes>, rt: &Runtime<'_>) -> Result<()> {
        keys.retain(|key| self.keys.insert(key.clone()));
        let taken: usize = keys.iter().map(|key| key.len() + SEEN_KEY_BYTES).sum();
        let memory = self.memory.get_or_insert_with(|| MemoryGuard::new(rt));
        Ok(memory.grow(taken as u64)?)
    }
}

/// The cursor of a running scan.
pub(crate) struct TableScanCursor {
    ranges: VecDeque<BytesRange>,
    points: bool,
    open: Option<Box<dyn Scan>>,
    /// The record keys found in the index whose rows have not been fetched yet.
    pending: VecDeque<Bytes>,
    /// The record keys already fetched, if the index can return a row more than once.
    seen: Option<FetchedRowKeys>,
    fetch: usize,
    /// The number of key-value pairs that the scan may still read under a pushed-down LIMIT. A LIMIT is
    /// pushed down only if no filter discards rows.
    remaining: u64,
    /// Whether the caller discards the scan's result if `remaining` reaches zero.
    is_budgeted: bool,
    left: Option<Row>,
    options: ScanOptions,
}

impl TableScanCursor {
    pub(crate) fn new(access: &TableAccess<'_>, ranges: Vec<BytesRange>, left: Option<Row>) -> Self {
        let scan = access.scan;
        let points = access.is_point() && ranges.iter().all(|range| range.point);
        let seen = access.may_repeat(&ranges).then(FetchedRowKeys::default);
        let mut ranges: VecDeque<BytesRange> = ranges.into();
        if scan.reverse {
            ranges = ranges.into_iter().rev().collect();
        }
        let remaining = scan.limit.unwrap_or(u64::MAX);
        let key_only = scan.columns.is_empty()
            && scan.raw_slot.is_none()
            && scan.filter.is_empty()
            && scan.index_filter.is_empty()
            && matches!(scan.path, AccessPath::Table { .. });
        let options = ScanOptions {
            reverse: scan.reverse,
            key_only,
            limit: usize::try_from(remaining).unwrap_or(usize::MAX),
            batch_bytes: if scan.scan_rows < 200.0 || scan.limit.is_some_and(|limit| limit < 200) {
                SMALL_BATCH_BYTES
            } else {
                ScanOptions::default().batch_bytes
            },
            bypass_cache: false,
        };
        TableScanCursor {
            ranges,
            points,
            open: None,
            pending: VecDeque::new(),
            seen,
            fetch: FIRST_FETCH,
            remaining,
            is_budgeted: false,
            left,
            options,
        }
    }

    /// Performs one step of a loose index scan: reads the range's first entry, then narrows the range to skip
    /// the rest of that entry's group.
    async fn first_of_group(
        &mut self,
        mut range: BytesRange,
        skip: SkipScanSpec,
        access: &mut TableAccess<'_>,
        rt: &Runtime<'_>,
        out: &mut Vec<Row>,
    ) -> Result<()> {
        let options = ScanOptions {
            limit: 1,
            batch_bytes: SMALL_BATCH_BYTES,
            ..self.options
        };
        let mut scan =
            access.read_range(KeyRange::new(range.start.clone(), range.end.clone()), options, rt)?;
        let mut batch = KvBatch::new();
        scan.next_batch(&mut batch).await?;
        let Some((key, _)) = batch.iter().next() else {
            return Ok(());
        };
        let keys = &access.scan.readers.keys;
        let group = keys.beginning(key, skip.columns, skip.past_nulls)?;
        match options.reverse {
            true => range.end = group.to_vec(),
            false => range.start = ilmenite_codec::prefix_next(group),
        }
        if range.start < range.end {
            self.ranges.push_front(range);
        }
        access.take_batch(batch, None, rt, &mut self.pending, out).await
    }

    /// Replaces the contents of `out` with the next non-empty batch. Returns `false` at the end.
    pub(crate) async fn next(
        &mut self,
        access: &mut TableAccess<'_>,
        rt: &Runtime<'_>,
        out: &mut Vec<Row>,
    ) -> Result<bool> {
        if access.awaits_searches() {
            Box::pin(access.run_searches(rt)).await?;
        }
        out.clear();
        while out.is_empty() {
            rt.env.statement.turn().await?;
            if self.remaining == 0 && (self.pending.is_empty() || self.is_budgeted) {
                return Ok(false);
            }
            if self.points {
                if self.ranges.is_empty() {
                    return Ok(false);
                }
                let count = self.ranges.len().min(POINTS_PER_BATCH);
                let keys: Vec<Bytes> = self
                    .ranges
                    .drain(..count)
                    .map(|range| access.point_key(range))
                    .collect();
                match &self.left {
                    None => access.get_rows(&keys, None, rt, out, None).await?,
                    Some(left) => {
                        let lefts = vec![&left[..]; keys.len()];
                        access.get_rows(&keys, Some(&lefts), rt, out, None).await?;
                    }
                }
                continue;
            }
            if self.pending.len() >= self.fetch
                || (self.open.is_none() && self.ranges.is_empty() && !self.pending.is_empty())
            {
                let count = self.pending.len().min(self.fetch);
                let mut keys: Vec<Bytes> = self.pending.drain(..count).collect();
                if let Some(seen) = &mut self.seen {
                    seen.leave_new(&mut keys, rt)?;
                }
                self.fetch = (self.fetch * 4).min(MAX_FETCH);
                access.fetch(&keys, self.left.as_deref(), rt, out).await?;
                continue;
            }
            if self.open.is_none() {
                let Some(range) = self.ranges.pop_front() else {
                    return Ok(false);
                };
                if let Some(skip) = access.scan.skip {
                    Box::pin(self.first_of_group(range, skip, access, rt, out)).await?;
                    continue;
                }
                let options = ScanOptions {
                    limit: self
                        .options
                        .limit
                        .min(usize::try_from(self.remaining).unwrap_or(usize::MAX)),
                    ..self.options
                };
                self.open = Some(access.read_range(KeyRange::new(range.start, range.end), options, rt)?);
            }
            let mut batch = KvBatch::new();
            let more = match &mut self.open {
                Some(scan) => scan.next_batch(&mut batch).await?,
                None => false,
            };
            if !more {
                self.open = None;
                continue;
            }
            self.remaining = self.remaining.saturating_sub(batch.len() as u64);
            access
                .take_batch(batch, self.left.as_deref(), rt, &mut self.pending, out)
                .await?;
            if self.remaining == 0 {
                self.open = None;
                self.ranges.clear();
            }
        }
        Ok(true)
    }
}
