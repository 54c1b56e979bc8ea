//! What is read of a table to estimate a build: some rows from all over it, and how many there are.

use bytes::Bytes;
use ilmenite_catalog::{IndexId, IndexInfo, TableInfo};
use ilmenite_codec::key::{decode_record_handle, decode_table_id, record_range};
use ilmenite_sort::after_key;
use ilmenite_store::{KeyRange, KvBatch, Region, ScanOptions, Timestamp};
use ilmenite_table::{Copier, Extension, IndexCodec};

use super::Worker;
use crate::error::{DdlError, Result};

/// A table with no more rows is read as a whole.
pub(super) const SAMPLE_ROWS: u64 = 8192;
/// Nor is more read than makes so many bytes: where rows are copied, a sample holds them whole.
pub(super) const SAMPLE_BYTES: u64 = 32 << 20;
/// Of others, places that the sample is from, and rows of each.
const PLACES: u64 = 32;
const PLACE_ROWS: usize = 256;
/// Statistics are believed while the store counts no more than this share more or fewer versions than when they were gathered.
const MAX_DRIFT: f64 = 0.03;
/// The store counts old versions, too, and over TiKV others' rows: there may be so many times fewer.
const OVERCOUNT: u64 = 4;

/// How a table's number of rows is known.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum RowsKnown {
    Counted,
    /// It may be off by this share, for what was written since they were gathered.
    ByStatistics(f64),
    /// It may be too high.
    ByStore,
}

impl Worker {
    /// Of a table that lies in these regions. Up to `countable` rows are counted, where statistics do not tell.
    pub(super) async fn count_rows(
        &self,
        table: &TableInfo,
        regions: &[&Region],
        countable: u64,
    ) -> Result<(u64, RowsKnown)> {
        let stored: u64 = regions.iter().map(|region| region.approximate_keys).sum();
        let known = ilmenite_stats::read(&self.store, &[table.id])
            .await?
            .pop()
            .flatten();
        let (rows, known) = match known.filter(|known| known.stored_rows > 0) {
            Some(known) => {
                let drift = stored.abs_diff(known.stored_rows) as f64 / known.stored_rows as f64;
                (
                    known.rows_now(stored as f64) as u64,
                    RowsKnown::ByStatistics(drift),
                )
            }
            None => (stored, RowsKnown::ByStore),
        };
        let is_believed = matches!(known, RowsKnown::ByStatistics(drift) if drift <= MAX_DRIFT);
        if is_believed || rows > OVERCOUNT * countable {
            return Ok((rows, known));
        }
        let (ts, mut batch, mut counted) = (self.store.timestamp().await?, KvBatch::new(), 0);
        for id in table.physical_ids() {
            let (start, end) = record_range(id);
            let options = ScanOptions {
                key_only: true,
                ..ilmenite_table::stored_scan_options()
            };
            let mut scan = self.store.scan(KeyRange::new(start, end), ts, options)?;
            while scan.next_batch(&mut batch).await? {
                counted += batch.len() as u64;
                if counted > countable {
                    return Ok((rows.max(counted), known));
                }
                // An engine within the process never waits.
                tokio::task::yield_now().await;
            }
        }
        Ok((counted, RowsKnown::Counted))
    }

    /// Reads the sample. `true`: it is the whole table.
    pub(super) async fn fill(&self, sample: &mut Sample, regions: &[&Region]) -> Result<bool> {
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
        let apart = stored.div_ceil(PLACES);
        let mut before = 0;
        for region in regions {
            let end = before + region.approximate_keys;
            let places = end.div_ceil(apart) - before.div_ceil(apart);
            before = end;
            if places == 0 {
                continue;
            }
            let occupied = self.backfill.occupied_range(&region.range, ts).await;
            let Some(mut rest) = occupied.map_err(|e| DdlError::Internal {
                class: e.class,
                message: e.message,
            })?
            else {
                continue;
            };
            for place in spread(&rest, places) {
                rest.start = rest.start.max(place);
                if rest.is_empty() {
                    break;
                }
                let (_, last) = self.read(sample, rest.clone(), ts, PLACE_ROWS).await?;
                rest.start = last.map_or(rest.end.clone(), |last| after_key(&last));
            }
        }
        Ok(false)
    }

    /// Adds so many rows of the range, at most. Returns their number, and the last one's key.
    async fn read(
        &self,
        sample: &mut Sample,
        range: KeyRange,
        ts: Timestamp,
        limit: usize,
    ) -> Result<(usize, Option<Bytes>)> {
        let options = ScanOptions {
            limit,
            ..ilmenite_table::stored_scan_options()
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
            // This is a thread of statements, and an engine within the process never waits.
            tokio::task::yield_now().await;
        }
        Ok((rows, last))
    }
}

/// Keys at even distances in the range, taken as numbers.
fn spread(range: &KeyRange, places: u64) -> Vec<Bytes> {
    let (first, last) = (&range.start[..], &range.end[..]);
    let common = first.iter().zip(last).take_while(|(a, b)| a == b).count();
    let number = |key: &[u8]| {
        let mut bytes = [0; 8];
        let rest = &key[common..];
        let len = rest.len().min(8);
        bytes[..len].copy_from_slice(&rest[..len]);
        u64::from_be_bytes(bytes)
    };
    let (from, to) = (number(first), number(last));
    let key = |place: u64| {
        let way = u128::from(to.saturating_sub(from)) * u128::from(place) / u128::from(places);
        let number = (from + way as u64).to_be_bytes();
        Bytes::from([&first[..common], &number].concat())
    };
    std::iter::once(range.start.clone())
        .chain((1..places).map(key))
        .collect()
}

/// What the rows that were read have in each index, and behind those as copies.
pub(super) struct Sample {
    extension: Extension,
    codecs: Vec<IndexCodec>,
    copier: Option<Copier>,
    pub rows: u64,
    pub row_bytes: u64,
    pub entries: Vec<Entries>,
}

/// Of one index.
#[derive(Default, Clone)]
pub(super) struct Entries {
    pub keys: Vec<(Vec<u8>, Vec<u8>)>,
    pub bytes: u64,
    /// Rows and bytes so far, after each batch.
    marks: Vec<(u64, u64)>,
}

impl Entries {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.keys.push((key.to_vec(), value.to_vec()));
        self.bytes += (key.len() + value.len()) as u64;
    }

    /// By which share its bytes a row may be off: twice their standard error. Rows that lie together are alike, so each batch is one
    /// observation.
    pub(super) fn error(&self) -> f64 {
        let (Some(&(rows, bytes @ 1..)), batches @ 2..) = (self.marks.last(), self.marks.len()) else {
            return 0.0;
        };
        let (each, batches) = (bytes as f64 / rows as f64, batches as f64);
        let from = std::iter::once(&(0, 0)).chain(&self.marks);
        let off = from
            .zip(&self.marks)
            .map(|(from, to)| (to.1 - from.1) as f64 - each * (to.0 - from.0) as f64);
        let squares: f64 = off.map(|off| off * off).sum();
        2.0 * (squares * batches / (batches - 1.0)).sqrt() / bytes as f64
    }

    /// Sorted without so much of each key.
    pub(super) fn stored_share(&mut self, prefix: usize) -> Result<f64> {
        // Without what they begin with, which differs between partitions.
        self.keys
            .sort_unstable_by(|(a, _), (b, _)| a[prefix..].cmp(&b[prefix..]));
        let sorted = self.keys.iter().map(|(key, value)| (&key[prefix..], &value[..]));
        Ok(ilmenite_sort::stored_share(sorted)?)
    }
}

impl Sample {
    pub(super) fn new(table: &TableInfo, indexes: &[&IndexInfo]) -> Result<Self> {
        Sample::with(table, indexes, Copier::of(table)?)
    }

    /// Of whole rows with all their entries, as an import makes them.
    pub(super) fn filling(table: &TableInfo) -> Result<Self> {
        Sample::with(table, &[], Some(Copier::filling(table)?))
    }

    fn with(table: &TableInfo, indexes: &[&IndexInfo], copier: Option<Copier>) -> Result<Self> {
        let ids: Vec<IndexId> = indexes.iter().map(|index| index.id).collect();
        let codecs = indexes.iter().map(|index| IndexCodec::new(table, index));
        Ok(Sample {
            extension: Extension::for_indexes(table, &ids)?,
            codecs: codecs.collect::<std::result::Result<_, _>>()?,
            entries: vec![Entries::default(); indexes.len() + usize::from(copier.is_some())],
            copier,
            rows: 0,
            row_bytes: 0,
        })
    }

    fn is_full(&self) -> bool {
        self.entries.iter().map(|entries| entries.bytes).sum::<u64>() > SAMPLE_BYTES
    }

    pub(super) fn add(&mut self, batch: &KvBatch) -> Result<()> {
        let (mut key, mut value, mut extended) = (Vec::new(), Vec::new(), Vec::new());
        for (at, codec) in self.codecs.iter().enumerate() {
            let mut encoder = codec.encoder()?;
            for (record, row) in batch.iter() {
                encoder.set_table(decode_table_id(record).unwrap_or_default());
                let handle = decode_record_handle(record)?;
                let row = self.extension.extend(row, handle, &mut extended)?;
                if !self.extension.has(at) {
                    continue;
                }
                let mut entries = encoder.entries(row, handle)?;
                while entries.next(&mut key, &mut value)?.is_some() {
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
            entries.marks.push((self.rows, entries.bytes));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_is_that_between_places() {
        let error = |marks: &[(u64, u64)]| {
            let marks = marks.to_vec();
            Entries {
                marks,
                ..Entries::default()
            }
            .error()
        };
        assert_eq!(error(&[(10, 100), (30, 300)]), 0.0);
        // 10 and 30 bytes a row: their mean is 20, and its standard error 10.
        assert_eq!(error(&[(10, 100), (20, 400)]), 1.0);
        assert_eq!(error(&[(10, 0), (20, 0)]), 0.0);
    }

    #[test]
    fn places_of_a_sample_are_spread_over_the_keys() {
        let key = |id: u64| [b"t1_r", &id.to_be_bytes()[..]].concat();
        let range = KeyRange::new(key(1_000), key(2_000));
        let places = spread(&range, 4);
        assert_eq!(places[0], range.start);
        for (place, id) in places.iter().zip([1_000, 1_250, 1_500, 1_750]) {
            // Longer than a key, perhaps: then it is just behind it.
            assert!(
                place[..] >= key(id)[..] && place[..] < key(id + 1)[..],
                "{place:?} for {id}"
            );
        }
        let one = KeyRange::new(key(5), after_key(&key(5)));
        assert!(spread(&one, 3).iter().all(|place| *place >= one.start));
    }
}
