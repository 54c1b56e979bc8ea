//! Splits a key range into parts of similar size for parallel workers.

use bytes::Bytes;
use ilmenite_catalog::TableId;
use ilmenite_codec::table_range;
use ilmenite_store::{Error, KeyRange, KvBatch, Region, Result, ScanOptions, StoreRef, Timestamp};
use serde::{Deserialize, Serialize};

/// The minimum target size of a part. Smaller scans are not worth splitting.
const MIN_PART_BYTES: u64 = 16 << 20;
/// The maximum target size of a part, which limits the work that is repeated when a part is retried.
const MAX_PART_BYTES: u64 = 1 << 30;
/// The number of parts per worker in a large scan. Several parts balance the load, because some finish
/// earlier than others.
const PARTS_PER_WORKER: u64 = 4;
/// A key range within a region, with its approximate size.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SizedKeyRange {
    pub range: KeyRange,
    pub bytes: u64,
}

impl SizedKeyRange {
    pub fn from_region(region: Region) -> Self {
        SizedKeyRange {
            range: region.range,
            bytes: region.approximate_bytes,
        }
    }
}

/// Returns the target size of one part when `total_bytes` are split among `workers`.
pub fn part_bytes(total_bytes: u64, workers: u32) -> u64 {
    (total_bytes / (u64::from(workers.max(1)) * PARTS_PER_WORKER)).clamp(MIN_PART_BYTES, MAX_PART_BYTES)
}

/// Splits `whole` at the boundaries of `pieces` into ranges of similar size. The ranges always cover exactly
/// `whole`, even if the pieces are inaccurate.
pub fn split_range(whole: &KeyRange, pieces: &[SizedKeyRange], workers: u32) -> Vec<KeyRange> {
    let total: u64 = pieces.iter().map(|p| p.bytes).sum();
    split_range_by_size(whole, pieces, part_bytes(total, workers))
}

/// Works like `split_range`, with ranges of at least `target` bytes, except for the last.
pub fn split_range_by_size(whole: &KeyRange, pieces: &[SizedKeyRange], target: u64) -> Vec<KeyRange> {
    let mut ranges = Vec::new();
    let mut start = whole.start.clone();
    let mut bytes = 0;
    for piece in pieces {
        let boundary = &piece.range.start;
        if bytes >= target && *boundary > start && whole.contains(boundary) {
            ranges.push(KeyRange {
                start: start.clone(),
                end: boundary.clone(),
            });
            start = boundary.clone();
            bytes = 0;
        }
        bytes += piece.bytes;
    }
    ranges.push(KeyRange {
        start,
        end: whole.end.clone(),
    });
    ranges
}

/// Returns the key ranges of these tables or partitions. Consecutive ids are merged into one range.
pub fn whole_tables(mut ids: Vec<TableId>) -> Vec<KeyRange> {
    ids.sort_unstable();
    let runs = ids.chunk_by(|a, b| a + 1 == *b);
    let ends = runs.filter_map(|run| run.first().zip(run.last()));
    ends.map(|(first, last)| KeyRange::new(table_range(*first).0, table_range(*last).1))
        .collect()
}

/// Returns the smallest subrange of `all` that contains every key visible at `ts`, or `None` if there are no
/// keys.
pub async fn occupied_range(store: &StoreRef, all: &KeyRange, ts: Timestamp) -> Result<Option<KeyRange>> {
    let mut ends = Vec::new();
    for reverse in [false, true] {
        let options = ScanOptions {
            reverse,
            key_only: true,
            limit: 1,
            ..Default::default()
        };
        let mut scan = store.scan(all.clone(), ts, options)?;
        let mut batch = KvBatch::new();
        if scan.next_batch(&mut batch).await? && !batch.is_empty() {
            ends.push(batch.key(0).to_vec());
        }
    }
    match &ends[..] {
        [] => Ok(None),
        [first, last] => Ok(Some(KeyRange::new(first.clone(), [last, &[0][..]].concat()))),
        _ => Err(Error::Bug(
            "forward and reverse scans disagree on whether a key range is empty".into(),
        )),
    }
}

/// Returns the keys that split `range` into `count` equal parts. Interpolates on the eight bytes after the common
/// prefix of its ends, read as an integer.
pub fn evenly_spaced_keys(range: &KeyRange, count: u64) -> Vec<Bytes> {
    let (first, last) = (&range.start[..], &range.end[..]);
    let common = first.iter().zip(last).take_while(|(a, b)| a == b).count();
    let number = |key: &[u8]| {
        let mut bytes = [0; 8];
        bytes
            .iter_mut()
            .zip(&key[common..])
            .for_each(|(to, from)| *to = *from);
        u128::from(u64::from_be_bytes(bytes))
    };
    let (low, high) = (number(first), number(last));
    let key = |nth: u64| {
        let at = low + high.saturating_sub(low) * u128::from(nth) / u128::from(count);
        Bytes::from([&first[..common], &(at as u64).to_be_bytes()[..]].concat())
    };
    (1..count).map(key).collect()
}

/// Splits `whole` into at most `count` ranges. Each covers an equal part of the key space between the first and the
/// last key at `ts`, regardless of how the keys are distributed.
pub async fn split_evenly(
    store: &StoreRef,
    whole: KeyRange,
    ts: Timestamp,
    count: u64,
) -> Result<Vec<KeyRange>> {
    let (mut start, mut ranges) = (whole.start.clone(), Vec::new());
    if count > 1
        && let Some(occupied) = occupied_range(store, &whole, ts).await?
    {
        for at in evenly_spaced_keys(&occupied, count) {
            if at > start && whole.contains(&at) {
                ranges.push(KeyRange::new(std::mem::replace(&mut start, at.clone()), at));
            }
        }
    }
    ranges.push(KeyRange::new(start, whole.end));
    Ok(ranges)
}

#[cfg(test)]
#[test]
fn split_keys_are_evenly_spaced_and_ordered() {
    let key = |n: u64| [b"t1_r".as_slice(), &n.to_be_bytes()].concat();
    // An interpolated key is longer than a record key, so it sorts between two record keys.
    let cuts = evenly_spaced_keys(&KeyRange::new(key(1000), key(2000)), 4);
    let keys = Vec::from_iter(cuts.iter().map(|cut| &cut[..12]));
    assert_eq!(keys, [key(1250), key(1500), key(1750)]);
    let one = KeyRange::point(key(5));
    assert!(evenly_spaced_keys(&one, 3).iter().all(|cut| *cut >= one.start));
}
