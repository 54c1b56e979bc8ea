//! Samples and counts a table's rows for a build estimate.

use bytes::Bytes;
use ilmenite_alter::Result;
use ilmenite_catalog::{IndexId, IndexInfo, TableInfo};
use ilmenite_codec::key::{decode_record_handle, decode_table_id, record_range};
use ilmenite_store::{KeyRange, KvBatch, Region, ScanOptions, Timestamp, key_successor};
use ilmenite_table::{IndexCodec, RepartitionCopier, RowExtender, evenly_spaced_keys, occupied_range};

use super::Estimator;

/// The target number of sampled rows. A table with at most this many rows is read completely.
pub(crate) const SAMPLE_ROWS: u64 = 8192;
/// The maximum size of a sample. It matters for jobs that copy rows, because their samples hold whole rows.
pub(crate) const SAMPLE_BYTES: u64 = 32 << 20;
/// The number of positions at which a larger table is sampled. `ROWS_PER_POSITION` rows are read at each
/// position.
const SAMPLE_POSITIONS: u64 = 32;
const ROWS_PER_POSITION: usize = 256;
/// The maximum relative change in the store's key count since statistics were collected, up to which their
/// row count is trusted.
const MAX_DRIFT: f64 = 0.03;
/// The factor by which the store's key count may exceed the row count. The store also counts old MVCC
/// versions, and on TiKV the rows of other tables in the same region.
const MAX_OVERCOUNT_FACTOR: u64 = 4;

/// The source of a table's row count.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum RowCountSource {
    Counted,
    /// The count comes from statistics. The value is its possible relative error, caused by writes since they
    /// were collected.
    ByStatistics(f64),
    /// The count is the store's approximate key count, which may be too high.
    ByStore,
}

impl Estimator<'_> {
    /// Returns the row count of a table stored in `regions`, and the source of that count. If the statistics
    /// are missing or stale, up to `max_counted_rows` rows are counted by a scan.
    pub(crate) async fn count_rows(
        &self,
        table: &TableInfo,
        regions: &[&Region],
        max_counted_rows: u64,
    ) -> Result<(u64, RowCountSource)> {
        let stored: u64 = regions.iter().map(|region| region.approximate_keys).sum();
        let known = ilmenite_stats::read(self.store, &[table.id])
            .await?
            .pop()
            .flatten();
        let (rows, known) = match known.filter(|known| known.stored_rows > 0) {
            Some(known) => {
                let drift = stored.abs_diff(known.stored_rows) as f64 / known.stored_rows as f64;
                (
                    known.rows_now(stored as f64) as u64,
                    RowCountSource::ByStatistics(drift),
                )
            }
            None => (stored, RowCountSource::ByStore),
        };
        let is_trusted = matches!(known, RowCountSource::ByStatistics(drift) if drift <= MAX_DRIFT);
        if is_trusted || rows > MAX_OVERCOUNT_FACTOR * max_counted_rows {
            return Ok((rows, known));
        }
        let (ts, mut batch, mut counted) = (self.store.timestamp().await?, KvBatch::new(), 0);
        for id in table.physical_ids() {
            let (start, end) = record_range(id);
            let options = ScanOptions {
                key_only: true,
                ..ilmenite_table::live_scan_options()
            };
            let mut scan = self.store.scan(KeyRange::new(start, end), ts, options)?;
            while scan.next_batch(&mut batch).await? {
                counted += batch.len() as u64;
                if counted > max_counted_rows {
                    return Ok((rows.max(counted), known));
                }
                // Yields explicitly, because reads from the embedded store never yield.
                tokio::task::yield_now().await;
            }
        }
        Ok((counted, RowCountSource::Counted))
    }

    /// Fills the sample from the regions. Returns `true` if the sample contains the whole table.
    pub(crate) async fn fill(&self, sample: &mut TableSample, regions: &[&Region]) -> Result<bool> {
        let ts = self.store.timestamp().await?;
        let stored: u64 = regions.iter().map(|region| region.approximate_keys).sum();
        if stored <= SAMPLE_ROWS {
            let mut left = 2 * SAMPLE_ROWS as usize;
            for region in regions {
                left -= self.read(sample, region.range.clone(), ts, left).await?.0;
                if left == 0 || sample.is_full() {
                    return Ok(false);
                }
            }
            return Ok(true);
        }
        let stride = stored.div_ceil(SAMPLE_POSITIONS);
        let mut before = 0;
        for region in regions {
            let end = before + region.approximate_keys;
            let positions = end.div_ceil(stride) - before.div_ceil(stride);
            before = end;
            if positions == 0 {
                continue;
            }
            let Some(mut rest) = occupied_range(self.store, &region.range, ts).await? else {
                continue;
            };
            for position in std::iter::once(rest.start.clone()).chain(evenly_spaced_keys(&rest, positions)) {
                rest.start = rest.start.max(position);
                if rest.is_empty() {
                    break;
                }
                let (_, last) = self.read(sample, rest.clone(), ts, ROWS_PER_POSITION).await?;
                rest.start = last.map_or(rest.end.clone(), |last| key_successor(&last));
            }
        }
        Ok(false)
    }

    /// Adds up to `limit` rows of the range to the sample. Returns the number of rows and the last row's key.
    async fn read(
        &self,
        sample: &mut TableSample,
        range: KeyRange,
        ts: Timestamp,
        limit: usize,
    ) -> Result<(usize, Option<Bytes>)> {
        let options = ScanOptions {
            limit,
            ..ilmenite_table::live_scan_options()
        };
        let mut scan = self.store.scan(range, ts, options)?;
        let (mut batch, mut rows, mut last) = (KvBatch::new(), 0, None);
        while !sample.is_full() && scan.next_batch(&mut batch).await? {
            sample.add(&batch)?;
            rows += batch.len();
            last = batch
                .len()
                .checked_sub(1)
                .map(|at| Bytes::copy_from_slice(batch.key(at)));
            // Yields explicitly, because this thread also runs statements and reads from the embedded store
            // never yield.
            tokio::task::yield_now().await;
        }
        Ok((rows, last))
    }
}

/// The index entries generated from a sample of rows. `entries` has one element per index, followed by one
/// for the row copies if the job copies rows.
pub(crate) struct TableSample {
    extender: RowExtender,
    codecs: Vec<IndexCodec>,
    /// For each index, the dimension of its column if it is a VECTOR index that has no model yet.
    untrained: Vec<Option<u32>>,
    copier: Option<RepartitionCopier>,
    pub rows: u64,
    pub row_bytes: u64,
    pub entries: Vec<SampledEntries>,
}

/// The sampled entries of one index.
#[derive(Default, Clone)]
pub(crate) struct SampledEntries {
    pub keys: Vec<(Vec<u8>, Vec<u8>)>,
    pub bytes: u64,
    /// The cumulative row count and byte count after each batch.
    batch_totals: Vec<(u64, u64)>,
}

impl SampledEntries {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.keys.push((key.to_vec(), value.to_vec()));
        self.bytes += (key.len() + value.len()) as u64;
    }

    /// Returns the relative error of the estimated bytes per row, as twice the standard error. Adjacent rows
    /// are correlated, so each batch counts as one observation.
    pub(crate) fn error(&self) -> f64 {
        let (Some(&(rows, bytes @ 1..)), batches @ 2..) = (self.batch_totals.last(), self.batch_totals.len())
        else {
            return 0.0;
        };
        let (each, batches) = (bytes as f64 / rows as f64, batches as f64);
        let from = std::iter::once(&(0, 0)).chain(&self.batch_totals);
        let deviation = from
            .zip(&self.batch_totals)
            .map(|(from, to)| (to.1 - from.1) as f64 - each * (to.0 - from.0) as f64);
        let squares: f64 = deviation.map(|deviation| deviation * deviation).sum();
        2.0 * (squares * batches / (batches - 1.0)).sqrt() / bytes as f64
    }

    /// Returns the compression ratio of the sorted entries, with the first `prefix` bytes of each key
    /// removed.
    pub(crate) fn stored_share(&mut self, prefix: usize) -> Result<f64> {
        // The sort ignores the key prefix, because it differs between partitions.
        self.keys
            .sort_unstable_by(|(a, _), (b, _)| a[prefix..].cmp(&b[prefix..]));
        let sorted = self.keys.iter().map(|(key, value)| (&key[prefix..], &value[..]));
        Ok(ilmenite_sort::stored_share(sorted)?)
    }
}

impl TableSample {
    pub(crate) fn new(table: &TableInfo, indexes: &[&IndexInfo]) -> Result<Self> {
        TableSample::with_copier(table, indexes, RepartitionCopier::for_repartitioning(table)?)
    }

    /// Creates an empty sample that collects whole rows with all their index entries, as an import writes
    /// them.
    pub(crate) fn for_import(table: &TableInfo) -> Result<Self> {
        TableSample::with_copier(table, &[], Some(RepartitionCopier::for_bulk_load(table)?))
    }

    fn with_copier(
        table: &TableInfo,
        indexes: &[&IndexInfo],
        copier: Option<RepartitionCopier>,
    ) -> Result<Self> {
        let ids: Vec<IndexId> = indexes.iter().map(|index| index.id).collect();
        let codecs = indexes.iter().map(|index| IndexCodec::new(table, index));
        let untrained = |index: &&IndexInfo| {
            table.columns[index.columns.last()?.offset]
                .field_type
                .vector_dimension()
                .filter(|_| index.vector_model().is_none())
        };
        Ok(TableSample {
            untrained: indexes.iter().map(untrained).collect(),
            extender: RowExtender::for_indexes(table, &ids)?,
            codecs: codecs.collect::<std::result::Result<_, _>>()?,
            entries: vec![SampledEntries::default(); indexes.len() + usize::from(copier.is_some())],
            copier,
            rows: 0,
            row_bytes: 0,
        })
    }

    fn is_full(&self) -> bool {
        self.entries.iter().map(|entries| entries.bytes).sum::<u64>() > SAMPLE_BYTES
    }

    pub(crate) fn add(&mut self, batch: &KvBatch) -> Result<()> {
        let (mut key, mut value, mut extended) = (Vec::new(), Vec::new(), Vec::new());
        for (at, codec) in self.codecs.iter().enumerate() {
            let mut encoder = codec.encoder()?;
            for (record, row) in batch.iter() {
                encoder.set_table(decode_table_id(record).unwrap_or_default());
                let handle = decode_record_handle(record)?;
                let row = self.extender.extend(row, handle, &mut extended)?;
                if !self.extender.index_includes_row(at) {
                    continue;
                }
                let mut entries = encoder.entries(row, handle)?;
                while entries.next(&mut key, &mut value)?.is_some() {
                    if let Some(dimension) = self.untrained[at] {
                        // The row's last bytes stand in for the code: two floats, and one bit for each of the row's
                        // floats.
                        value.extend(
                            row.iter()
                                .rev()
                                .take(8 + (dimension as usize).min(row.len() / 4) / 8),
                        );
                    }
                    self.entries[at].add(&key, &value);
                }
            }
        }
        if let (Some(copier), Some(entries)) = (&mut self.copier, self.entries.last_mut()) {
            let mut copies = KvBatch::new();
            for (record, row) in batch.iter() {
                let from = decode_table_id(record).unwrap_or_default();
                copier.copy(from, row, decode_record_handle(record)?, &mut copies)?;
            }
            copies.iter().for_each(|(key, value)| entries.add(key, value));
        }
        self.rows += batch.len() as u64;
        self.row_bytes += batch.bytes() as u64;
        for entries in &mut self.entries {
            entries.batch_totals.push((self.rows, entries.bytes));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sampling_error_is_computed_from_the_variance_between_batches() {
        let error = |marks: &[(u64, u64)]| {
            let marks = marks.to_vec();
            SampledEntries {
                batch_totals: marks,
                ..SampledEntries::default()
            }
            .error()
        };
        assert_eq!(error(&[(10, 100), (30, 300)]), 0.0);
        // The batches have 10 and 30 bytes per row, so the mean is 20 and its standard error is 10.
        assert_eq!(error(&[(10, 100), (20, 400)]), 1.0);
        assert_eq!(error(&[(10, 0), (20, 0)]), 0.0);
    }
}
