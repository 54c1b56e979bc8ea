//! Row-based table access: point lookups, range scans and index scans.

mod cursor;
mod fetch_size;
mod locked;
mod nearest;
mod operators;
mod prefetch;
mod search;

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ilmenite_codec::key;
use ilmenite_store::{KeyRange, KvBatch, ReadRecorder, RowPredicate, Scan, ScanOptions};
use ilmenite_types::Datum;
use jiff::tz::TimeZone;

use super::runtime::{Runtime, detach, holds};
use crate::backfill::BatchRange;
use crate::fulltext::SearchResult;
use crate::index_intersection::IntersectedRowKeys;
use crate::result::Row;
pub(crate) use cursor::TableScanCursor;
pub(crate) use fetch_size::{FetchSize, first_pairs, first_rows};
use ilmenite_error::{Error, Result};
use ilmenite_expr::EvalContext;
use ilmenite_plan::{AccessPath, BytesRange, EntryReader, TableScan};
use ilmenite_table::RowExtender;
pub(crate) use nearest::{NearestExecutor, WideningExecutor};
pub(crate) use operators::{BudgetedScan, TableExecutor};
pub(crate) use prefetch::PREFETCHED_RANGES;
pub(crate) use search::SearchExecutor;

/// The initial number of rows that an index scan fetches per request. It starts small and grows to
/// `MAX_FETCH`, because a LIMIT often ends the scan early.
pub(crate) const FIRST_FETCH: usize = 32;
pub(crate) const MAX_FETCH: usize = 2048;

/// Reads and decodes the rows of a table. It has no cursor of its own, so both table scans and index joins
/// can use it.
pub(crate) struct TableAccess<'p> {
    pub scan: &'p TableScan,
    /// A reusable buffer for decoded columns before they are moved to their slots.
    scratch: Vec<Datum>,
    extension: RowExtender,
    /// Whether the index is multi-valued or SPATIAL, so that one row can have several entries.
    multi_valued: bool,
    /// The result of an index intersection. If it is set, only these rows are fetched.
    candidates: Option<Box<IntersectedRowKeys>>,
    /// The owner of `scan`. It is set if the access reads rows, rather than only computing key ranges.
    shared: Option<&'p Arc<TableScan>>,
    recorder: OnceLock<Option<ReadRecorder>>,
    /// The number of rows after which a locking scan ends its batch. See `Executor::want`.
    pub wanted: usize,
    /// The filter, and the outer row of a join, with which a locking scan examines entries ahead.
    predicate: Option<Arc<dyn RowPredicate>>,
    outer_row: Option<Row>,
    /// The result of each of the scan's full-text searches, once they have run.
    searches: Vec<Arc<SearchResult>>,
    pub fetch_size: FetchSize,
    prefetched: prefetch::Prefetched,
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
            wanted: usize::MAX,
            predicate: None,
            outer_row: None,
            searches: Vec::new(),
            fetch_size: FetchSize::default(),
            prefetched: Default::default(),
            scratch: Vec::new(),
            candidates: None,
            extension: scan.readers.extension.clone(),
            multi_valued: match &scan.path {
                AccessPath::Table { .. } => false,
                AccessPath::Index { index, .. } => {
                    let index = scan.table.index_by_id(*index);
                    index.is_some_and(|index| index.is_multi_valued() || index.is_spatial())
                }
            },
        }
    }

    fn recorder(&self, rt: &Runtime<'_>) -> Result<Option<&ReadRecorder>> {
        let Some(reads) = rt.reads else {
            return Ok(None);
        };
        let unrecorded = || Error::bug("a scan reads rows without recording them");
        let scan = self.shared.ok_or_else(unrecorded)?;
        let recorder = self.recorder.get_or_init(|| reads.of_scan(scan, &rt.eval));
        Ok(recorder.as_ref())
    }

    /// Returns the values of all `keys` of an index, or of the leading `keys` of rows that fit in a batch.
    async fn read_keys(
        &self,
        keys: &[Bytes],
        are_rows: bool,
        rt: &Runtime<'_>,
    ) -> Result<Vec<Option<Bytes>>> {
        let (table, view) = (&self.scan.table, rt.snapshot());
        let values = match are_rows {
            true => {
                self.fetch_size
                    .read_leading(keys, table, view, rt.env.statement)
                    .await?
            }
            false => view.batch_get(keys).await?,
        };
        if let Some(recorder) = self.recorder(rt)? {
            let is_own = |key: &Bytes| rt.view.inspect(|txn| txn.owns(key)) == Some(true);
            recorder.record_keys(
                keys[..values.len()]
                    .iter()
                    .filter(|key| !is_own(key))
                    .map(|key| &key[..]),
            );
        }
        Ok(values)
    }

    fn read_range(
        &self,
        range: KeyRange,
        mut options: ScanOptions,
        rt: &Runtime<'_>,
    ) -> Result<Box<dyn Scan>> {
        if !rt.view.store.exclusive() && self.entries().is_none() && !options.key_only {
            options.first_pairs = first_pairs(&self.scan.table, rt.env.statement);
        }
        let Some(recorder) = self.recorder(rt)? else {
            return rt.snapshot().scan(range, options);
        };
        let scan = rt.snapshot().scan(range.clone(), options)?;
        Ok(recorder.record_scan(scan, range, options))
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
        let mut ranges = self.ranges(row, &rt.eval)?;
        let reads_target_rows = self.scan.raw_slot.is_some() && self.entries().is_none();
        if let Some(batch) = rt.env.batch.filter(|_| reads_target_rows) {
            batch.restrict(&mut ranges);
        }
        Ok(ranges)
    }

    /// Returns the limit on this scan, if it finds the rows for the batch of a backfill.
    fn batch_range<'r>(&self, rt: &Runtime<'r>) -> Option<&'r BatchRange> {
        rt.env.batch?.range().filter(|_| self.scan.raw_slot.is_some())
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
            out.push(row);
        }
        Ok(())
    }

    /// Appends the rows for `keys` to `out`, each joined with its row in `lefts` if that is given. Keys that
    /// do not exist are skipped. `origins` receives the index of each output row's key.
    ///
    /// Stops when the rows fill a batch, and returns the number of keys that it has processed.
    pub(crate) async fn get_rows(
        &mut self,
        keys: &[Bytes],
        lefts: Option<&[&[Datum]]>,
        rt: &Runtime<'_>,
        out: &mut Vec<Row>,
        origins: Option<&mut Vec<usize>>,
    ) -> Result<usize> {
        if self.awaits_searches() {
            Box::pin(self.run_searches(rt)).await?;
        }
        if let Some(lock) = rt.scan_lock(self.scan) {
            return self.get_locked_rows(keys, lefts, lock, out, origins).await;
        }
        let keys = self.leading(keys, rt);
        let found = self.read_keys(keys, self.entries().is_none(), rt).await?;
        rt.env.statement.count_rows_read(found.iter().flatten().count());
        let zone = &rt.eval.time_zone;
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
            let rows = self.read_keys(&row_keys, true, rt).await?;
            let processed = whose.get(rows.len()).copied().unwrap_or(keys.len());
            for ((key, value), at) in row_keys.iter().zip(rows).zip(whose) {
                let value = value.ok_or_else(|| self.dangling(key))?;
                let row = self.read_row(lefts.map(|lefts| lefts[at]), key, &value, zone)?;
                self.keep_from(row, at, rt, out, &mut origins).await?;
            }
            return Ok(processed);
        }
        for (at, value) in found.iter().enumerate() {
            let Some(value) = value else { continue };
            let left = lefts.map(|lefts| lefts[at]);
            let row = match self.entries() {
                Some(entries) if !entries.is_read(&keys[at], value)? => continue,
                Some(entries) => self.read_entry(entries, left, &keys[at], value, zone)?.0,
                None => self.read_row(left, &keys[at], value, zone)?,
            };
            self.keep_from(row, at, rt, out, &mut origins).await?;
        }
        Ok(found.len())
    }

    /// Returns the leading `keys` whose rows are expected to fit in a batch.
    fn leading<'k>(&self, keys: &'k [Bytes], rt: &Runtime<'_>) -> &'k [Bytes] {
        match self.covering() && self.scan.lock.is_none() {
            true => keys,
            false => {
                &keys[..self
                    .fetch_size
                    .limit(keys.len(), &self.scan.table, rt.env.statement)]
            }
        }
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
        let index = self.scan.index().map_or("PRIMARY", |index| &index.name.original);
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
        let zone = &rt.eval.time_zone;
        let before = out.len();
        let (data, entries) = batch.into_parts();
        let (count, named) = (entries.len(), pending.len());
        rt.env.statement.count_rows_scanned(self.scan, count);
        rt.env.statement.count_bytes_read(data.len());
        if self.scan.filter.is_empty() && (self.entries().is_none() || self.covering()) {
            out.reserve(count);
        }
        for (start, mid, end) in entries {
            let key = &data[start as usize..mid as usize];
            let value = data.slice(mid as usize..end as usize);
            let row = match self.entries() {
                None => self.read_row(left, &data.slice_ref(key), &value, zone)?,
                Some(reader) if !reader.is_read(key, &value)? => continue,
                Some(reader) if matches!(self.scan.path, AccessPath::Index { covering: true, .. }) => {
                    self.read_entry(reader, left, key, &value, zone)?.0
                }
                Some(reader) if self.scan.index_filter.is_empty() => {
                    pending.push_back(reader.row_key(key, &value)?.into());
                    continue;
                }
                Some(reader) => {
                    let (row, row_key) = self.read_entry(reader, left, key, &value, zone)?;
                    if super::runtime::holds_now(&self.scan.index_filter, &row, &rt.eval)? {
                        pending.push_back(row_key);
                    }
                    continue;
                }
            };
            match self.scan.filter.is_empty() {
                true => out.push(row),
                false => self.keep(row, rt, out).await?,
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

    /// Fetches the table rows for record keys that were found in an index. Stops when the rows fill a batch, and
    /// returns the number of keys that it has processed.
    pub(crate) async fn fetch(
        &mut self,
        keys: &[Bytes],
        left: Option<&[Datum]>,
        rt: &Runtime<'_>,
        out: &mut Vec<Row>,
    ) -> Result<usize> {
        let values = self.read_keys(keys, true, rt).await?;
        let processed = values.len();
        for (key, value) in keys.iter().zip(values) {
            let value = value.ok_or_else(|| self.dangling(key))?;
            let row = self.read_row(left, key, &value, &rt.eval.time_zone)?;
            self.keep(row, rt, out).await?;
        }
        Ok(processed)
    }
}

/// Returns a row to decode into: a copy of the left row in a join, or all NULLs otherwise.
fn row_over(left: Option<&[Datum]>, width: usize) -> Row {
    match left {
        Some(left) => left.to_vec(),
        None => vec![Datum::Null; width],
    }
}
