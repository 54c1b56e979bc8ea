//! What a build will take: reckoned from what the store knows of its table, from a sample of the rows, and by how long the last builds
//! took. Nothing rests on it but what people are told.

use std::time::Duration;

use bytes::Bytes;
use ilmenite_catalog::{IndexId, IndexInfo, TableInfo};
use ilmenite_codec::key::{INDEX_PREFIX_LEN, decode_record_handle, decode_table_id, record_range};
use ilmenite_sort::{Forecast, RunSorter, Unsorted, after_key};
use ilmenite_store::{KeyRange, KvBatch, Region, ScanOptions, Timestamp};
use ilmenite_table::{Copier, Extension, IndexCodec, Piece, cut_range};

use super::Worker;
use super::rates::Rates;
use crate::backfill::StorageAt;
use crate::backfill::sizing::{MIN_INGEST_BYTES, ingest_target_bytes, merge_budget_bytes, sorters};
use crate::error::{DdlError, Result};
use crate::job::{BuildCost, Job};
use crate::statement::Verify;

/// A table with no more rows is read as a whole.
const SAMPLE_ROWS: u64 = 8192;
/// Of others, places that the sample is from, and rows of each.
const PLACES: u64 = 32;
const PLACE_ROWS: usize = 256;
/// A build does not wait longer for being estimated.
const PATIENCE: Duration = Duration::from_secs(2);

/// What work costs a thread, in nanoseconds: only how these compare matters. Rows are read for the build and for its verification.
const ROW_NANOS: f64 = 500.0;
const ROW_BYTE_NANOS: f64 = 1.0;
const ENTRY_NANOS: f64 = 700.0;
const ENTRY_BYTE_NANOS: f64 = 4.0;
const VERIFIED_SHARE: f64 = 0.3;

/// See the module.
#[derive(Debug, Clone, PartialEq)]
pub struct BuildEstimate {
    pub cost: BuildCost,
    pub indexes: Vec<EstimatedIndex>,
    /// What is sorted goes through object storage.
    pub through_storage: bool,
    /// At most, on each node that works on it.
    pub memory_bytes: u64,
    /// Free room that it needs where rows are stored, and where it sorts.
    pub disk_bytes: u64,
    /// Subtasks at once, over all nodes.
    pub threads: u32,
    /// How many builds tell how long it will take; 0: that is not known.
    pub builds: usize,
}

#[derive(Debug, Clone, PartialEq)]
pub struct EstimatedIndex {
    /// `None`: rows that get another place, with all their entries.
    pub name: Option<String>,
    pub entries: u64,
    /// Of keys and values, as they are written.
    pub bytes: u64,
    /// What object storage has for each byte of it.
    stored_share: f64,
}

/// Who could work on the job.
struct Workers {
    slots: u32,
    threads: u32,
    /// Of the node with most.
    threads_of_one: u32,
}

/// A table, or a partition, as the store knows it.
struct Part {
    regions: Vec<Region>,
    stored: u64,
    /// Of read-index.
    subtasks: u64,
}

impl Worker {
    /// For a build that begins: `None`, if that cannot be told soon.
    pub(super) async fn estimate_of_build(&self, job: &Job) -> Option<BuildCost> {
        let view = self.catalog.view();
        let table = view.table_by_id(job.table_id)?;
        let estimating = async {
            if !self.has_rows(table).await? {
                return Ok(None);
            }
            let uri = match job.reorg.use_cloud_storage {
                true => self.rows.storage_uri(job.id).await?,
                false => None,
            };
            self.estimate(job, table, uri.as_deref()).await.map(Some)
        };
        let error = match tokio::time::timeout(PATIENCE, estimating).await {
            Ok(Ok(estimate)) => return estimate.map(|estimate| estimate.cost),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it takes too long".into(),
        };
        tracing::info!(job = job.id, error, "the build begins without an estimate");
        None
    }

    /// Without rows there is nothing to ask the store for, and nobody waits for it.
    async fn has_rows(&self, table: &TableInfo) -> Result<bool> {
        for id in table.physical_ids() {
            let (start, end) = record_range(id);
            let regions = self.store.regions(&KeyRange::new(start, end)).await?;
            if regions.iter().any(|region| region.approximate_keys > 0) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Of the indexes that the job adds to `table`, and of the rows that it copies.
    pub(super) async fn estimate(
        &self,
        job: &Job,
        table: &TableInfo,
        uri: Option<&str>,
    ) -> Result<BuildEstimate> {
        let workers = self.workers(job).await?;
        let mut parts = Vec::new();
        for id in table.physical_ids() {
            let (start, end) = record_range(id);
            let whole = KeyRange::new(start, end);
            let regions = self.store.regions(&whole).await?;
            let stored = regions.iter().map(|region| region.approximate_keys).sum();
            let pieces: Vec<Piece> = regions.iter().cloned().map(Piece::of).collect();
            let subtasks = cut_range(&whole, &pieces, workers.slots).len() as u64;
            parts.push(Part {
                regions,
                stored,
                subtasks,
            });
        }
        let added: Vec<IndexId> = job.subjobs.iter().filter_map(|s| s.added_index()).collect();
        let indexes: Vec<&IndexInfo> = table.indexes.iter().filter(|i| added.contains(&i.id)).collect();
        let mut sample = Sample::new(table, &indexes)?;
        let rows = match self.fill(&mut sample, &parts).await? {
            true => sample.rows,
            false => {
                let stored: u64 = parts.iter().map(|part| part.stored).sum();
                let known = ilmenite_stats::read(&self.store, &[table.id])
                    .await?
                    .pop()
                    .flatten();
                let rows = known.map_or(stored, |known| known.rows_now(stored as f64) as u64);
                rows.max(sample.rows)
            }
        };
        let of_all = |n: u64| (u128::from(n) * u128::from(rows) / u128::from(sample.rows.max(1))) as u64;
        let names = indexes.iter().map(|index| Some(index.name.original.clone()));
        let mut estimated = Vec::new();
        for (name, mut entries) in names.chain([None]).zip(std::mem::take(&mut sample.entries)) {
            let stored_share = match (&name, job.reorg.use_cloud_storage) {
                (_, false) => 1.0,
                (name, true) => entries.stored_share(name.as_ref().map_or(0, |_| INDEX_PREFIX_LEN))?,
            };
            estimated.push(EstimatedIndex {
                name,
                entries: of_all(entries.keys.len() as u64),
                bytes: of_all(entries.bytes),
                stored_share,
            });
        }
        let mut estimate = BuildEstimate {
            indexes: estimated,
            cost: BuildCost {
                rows,
                row_bytes: of_all(sample.row_bytes),
                ..BuildCost::default()
            },
            through_storage: job.reorg.use_cloud_storage,
            memory_bytes: 0,
            disk_bytes: 0,
            threads: 0,
            builds: 0,
        };
        let whole = |at: usize| indexes.get(at).is_none_or(|index| index.is_global());
        self.reckon(job, &parts, &workers, uri, whole, &mut estimate)
            .await?;
        Ok(estimate)
    }

    /// From how much there is to what it takes. `whole`: of an index, whether it is one over all partitions.
    async fn reckon(
        &self,
        job: &Job,
        parts: &[Part],
        workers: &Workers,
        uri: Option<&str>,
        whole: impl Fn(usize) -> bool,
        estimate: &mut BuildEstimate,
    ) -> Result<()> {
        let storage = match uri {
            Some(uri) => self.backfill.open_storage(StorageAt::Uri(uri))?,
            None => self.backfill.scratch()?,
        };
        let rates = Rates::read(&self.store).await?;
        let through_storage = estimate.through_storage;
        let slot_bytes = self.backfill.slot_budget_bytes();
        let least = RunSorter::min_budget_bytes(&storage) as u64;
        let (_, sorter_bytes) = sorters(slot_bytes, estimate.indexes.len(), least);
        let stored: u64 = parts.iter().map(|part| part.stored).sum();
        let subtasks: u64 = parts.iter().map(|part| part.subtasks).sum();
        let (mut sorted, mut ranges) = (Forecast::default(), 0);
        for (at, index) in estimate.indexes.iter().enumerate() {
            estimate.cost.entries += index.entries;
            estimate.cost.bytes += index.bytes;
            // What is sorted by itself: its part of all, and who reads that.
            let alone: Vec<(f64, u64)> = match whole(at) || parts.len() == 1 {
                true => vec![(1.0, subtasks)],
                false => parts
                    .iter()
                    .map(|part| (part.stored as f64 / stored.max(1) as f64, part.subtasks))
                    .collect(),
            };
            for (share, sorters) in alone {
                let of_part = |n: u64| (n as f64 * share) as u64;
                let entries = of_part(index.entries);
                let prefixes = index
                    .name
                    .as_ref()
                    .map_or(0, |_| entries * INDEX_PREFIX_LEN as u64);
                let bytes = of_part(index.bytes).saturating_sub(prefixes);
                let target = ingest_target_bytes(bytes, workers.slots, MIN_INGEST_BYTES);
                let unsorted = Unsorted {
                    entries,
                    bytes,
                    sorters,
                    sorter_bytes: sorter_bytes as usize,
                    in_memory_allowed: true,
                    ranges: bytes.div_ceil(target).max(1),
                    reader_bytes: merge_budget_bytes(slot_bytes),
                    stored_share: index.stored_share,
                };
                sorted += unsorted.forecast(&storage);
                ranges += unsorted.ranges;
            }
        }
        let cost = &mut estimate.cost;
        estimate.threads = workers.threads.min(subtasks.max(ranges) as u32).max(1);
        if through_storage {
            (cost.objects, cost.requests) = (sorted.objects, sorted.requests);
        }
        cost.work_seconds = work_seconds(cost, job.reorg.verify) / f64::from(estimate.threads);
        if let Some((steps, seconds)) = rates.predict(through_storage, cost.work_seconds) {
            let speed = job.reorg.max_write_speed;
            let limited = match speed {
                0 => 0.0,
                speed => cost.bytes as f64 / speed as f64,
            };
            cost.step_seconds = steps;
            cost.seconds = seconds.max(limited);
            estimate.builds = rates.known(through_storage);
        }
        let buffered = cost.bytes + cost.entries * 40 + (u64::from(workers.threads_of_one) * least);
        estimate.memory_bytes = (slot_bytes * u64::from(workers.threads_of_one)).min(buffered);
        estimate.disk_bytes = cost.bytes + if through_storage { 0 } else { sorted.stored_bytes };
        Ok(())
    }

    async fn workers(&self, job: &Job) -> Result<Workers> {
        let (scope, here) = (&job.reorg.target_scope, self.catalog.local_id());
        // As the task will have it: runs on a disk of this node are out of the others' reach.
        let only_here = !job.reorg.use_cloud_storage && !here.is_empty();
        let mut workers = Workers {
            slots: 0,
            threads: 0,
            threads_of_one: 1,
        };
        for node in self.catalog.live_nodes().await? {
            if (scope.is_empty() || *scope == node.service_scope) && (!only_here || node.local_id == here) {
                let threads = match job.reorg.concurrency {
                    0 => node.slots,
                    n => n.min(node.slots),
                };
                workers.slots += node.slots;
                workers.threads += threads;
                workers.threads_of_one = workers.threads_of_one.max(threads);
            }
        }
        (workers.slots, workers.threads) = (workers.slots.max(1), workers.threads.max(1));
        Ok(workers)
    }

    /// Reads the sample. `true`: it is the whole table.
    async fn fill(&self, sample: &mut Sample, parts: &[Part]) -> Result<bool> {
        let ts = self.store.timestamp().await?;
        let stored: u64 = parts.iter().map(|part| part.stored).sum();
        let regions = parts.iter().flat_map(|part| &part.regions);
        if stored <= SAMPLE_ROWS {
            let mut left = 2 * SAMPLE_ROWS as usize;
            for region in regions {
                left -= self.read(sample, region.range.clone(), ts, left).await?.0;
                if left == 0 {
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
        while scan.next_batch(&mut batch).await? {
            sample.add(&batch)?;
            rows += batch.len();
            last = batch
                .len()
                .checked_sub(1)
                .map(|at| Bytes::copy_from_slice(batch.key(at)));
        }
        Ok((rows, last))
    }
}

fn work_seconds(cost: &BuildCost, verify: Verify) -> f64 {
    let read = cost.rows as f64 * ROW_NANOS + cost.row_bytes as f64 * ROW_BYTE_NANOS;
    let written = cost.entries as f64 * ENTRY_NANOS + cost.bytes as f64 * ENTRY_BYTE_NANOS;
    let verified = match verify {
        Verify::Full => read + VERIFIED_SHARE * written,
        Verify::Sort | Verify::Off => 0.0,
    };
    (read + written + verified) / 1e9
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
struct Sample {
    extension: Extension,
    codecs: Vec<IndexCodec>,
    copier: Option<Copier>,
    rows: u64,
    row_bytes: u64,
    entries: Vec<Entries>,
}

/// Of one index.
#[derive(Default, Clone)]
struct Entries {
    keys: Vec<(Vec<u8>, Vec<u8>)>,
    bytes: u64,
}

impl Entries {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.keys.push((key.to_vec(), value.to_vec()));
        self.bytes += (key.len() + value.len()) as u64;
    }

    /// Sorted without so much of each key.
    fn stored_share(&mut self, prefix: usize) -> Result<f64> {
        // Without what they begin with, which differs between partitions.
        self.keys
            .sort_unstable_by(|(a, _), (b, _)| a[prefix..].cmp(&b[prefix..]));
        let sorted = self.keys.iter().map(|(key, value)| (&key[prefix..], &value[..]));
        Ok(ilmenite_sort::stored_share(sorted)?)
    }
}

impl Sample {
    fn new(table: &TableInfo, indexes: &[&IndexInfo]) -> Result<Self> {
        let ids: Vec<IndexId> = indexes.iter().map(|index| index.id).collect();
        let codecs = indexes.iter().map(|index| IndexCodec::new(table, index));
        let copier = Copier::of(table)?;
        Ok(Sample {
            extension: Extension::for_indexes(table, &ids)?,
            codecs: codecs.collect::<std::result::Result<_, _>>()?,
            entries: vec![Entries::default(); indexes.len() + usize::from(copier.is_some())],
            copier,
            rows: 0,
            row_bytes: 0,
        })
    }

    fn add(&mut self, batch: &KvBatch) -> Result<()> {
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
                let row = Bytes::copy_from_slice(row);
                copier.copy(from, &row, decode_record_handle(record)?, &mut copies)?;
            }
            copies.iter().for_each(|(key, value)| entries.add(key, value));
        }
        self.rows += batch.len() as u64;
        self.row_bytes += batch.bytes() as u64;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
