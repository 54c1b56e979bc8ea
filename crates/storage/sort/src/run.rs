//! The metadata of one run file, as stored in a manifest.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use ilmenite_store::key_order::common_prefix_len;
use ilmenite_store::{EntryDigest, KeyRange};

use crate::format::BlockInfo;

/// The maximum number of buckets in a run's histogram.
pub const MAX_BUCKETS: usize = 64;

/// The metadata of a run file on object storage. It serializes compactly, with keys in hexadecimal. The
/// sparse index stays in the file's footer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunMeta {
    /// The path of the run's last object, relative to the storage prefix.
    pub path: String,
    /// The number of objects before the last one, named `{path}.0`, `{path}.1` and so on. Each ends once its
    /// blocks reach `part_bytes` uncompressed bytes.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub parts: u32,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub part_bytes: u32,
    #[serde(with = "hex_bytes")]
    pub min_key: Bytes,
    /// The largest key in the run (an inclusive bound).
    #[serde(with = "hex_bytes")]
    pub max_key: Bytes,
    /// The number, uncompressed size and checksum of the run's entries.
    pub digest: EntryDigest,
    /// The total size of the run's objects.
    pub stored_bytes: u64,
    /// The length of the footer and trailer, so that one range request can fetch both.
    pub footer_bytes: u64,
    pub blocks: u32,
    /// The decoded size of the largest block, which determines a reader's buffer size.
    pub max_block_bytes: u32,
    /// The key distribution, as at most [`MAX_BUCKETS`] buckets in key order.
    pub histogram: Vec<Bucket>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

pub(crate) fn part_path(run: &str, part: u32) -> String {
    format!("{run}.{part}")
}

impl RunMeta {
    /// Returns the paths of the run's objects, in order.
    pub fn objects(&self) -> impl Iterator<Item = String> {
        (0..=self.parts).map(|number| self.object(number))
    }

    pub(crate) fn object(&self, number: u32) -> String {
        match number < self.parts {
            true => part_path(&self.path, number),
            false => self.path.clone(),
        }
    }

    /// Returns the file offset at which each of the run's objects starts. `blocks` must be all blocks of the
    /// run.
    pub(crate) fn object_starts(&self, blocks: &[BlockInfo]) -> Vec<u64> {
        let (mut starts, mut raw_bytes) = (vec![0], 0);
        for block in blocks {
            raw_bytes += u64::from(block.raw_len);
            if raw_bytes >= u64::from(self.part_bytes) && starts.len() <= self.parts as usize {
                starts.push(block.end());
                raw_bytes = 0;
            }
        }
        starts
    }

    pub fn entries(&self) -> u64 {
        self.digest.entries
    }

    /// Returns the uncompressed size of the keys and values.
    pub fn raw_bytes(&self) -> u64 {
        self.digest.bytes
    }

    /// Returns whether the run may contain keys in `[start, end)`. An empty `end` means unbounded.
    pub fn intersects(&self, start: &[u8], end: &[u8]) -> bool {
        &self.max_key[..] >= start && (end.is_empty() || &self.min_key[..] < end)
    }
}

/// A histogram bucket, which summarizes consecutive entries of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bucket {
    /// The bucket's lower bound: the shortest key that is greater than all keys of the previous bucket and
    /// not greater than any key of this one.
    #[serde(with = "hex_bytes")]
    pub start: Bytes,
    pub entries: u64,
    /// The uncompressed size of the bucket's keys and values.
    pub bytes: u64,
}

/// Builds a histogram with buckets of about equal size from a stream of unknown length. When the bucket limit
/// is reached, adjacent pairs are merged and the bucket size doubles.
#[derive(Debug)]
pub(crate) struct HistogramBuilder {
    buckets: Vec<Bucket>,
    bucket_bytes: u64,
}

impl HistogramBuilder {
    pub(crate) fn new(bucket_bytes: u64) -> Self {
        HistogramBuilder {
            buckets: Vec::new(),
            bucket_bytes,
        }
    }

    /// Adds a block. `start` is called only if the block begins a new bucket.
    pub(crate) fn add(&mut self, entries: u64, bytes: u64, start: impl FnOnce() -> Bytes) {
        match self.buckets.last_mut() {
            Some(last) if last.bytes < self.bucket_bytes => {
                last.entries += entries;
                last.bytes += bytes;
            }
            _ => {
                if self.buckets.len() == MAX_BUCKETS {
                    self.halve();
                }
                self.buckets.push(Bucket {
                    start: start(),
                    entries,
                    bytes,
                });
            }
        }
    }

    fn halve(&mut self) {
        let mut joined: Vec<Bucket> = Vec::with_capacity(MAX_BUCKETS);
        for (index, bucket) in self.buckets.drain(..).enumerate() {
            match joined.last_mut() {
                Some(last) if index % 2 == 1 => {
                    last.entries += bucket.entries;
                    last.bytes += bucket.bytes;
                }
                _ => joined.push(bucket),
            }
        }
        self.buckets = joined;
        self.bucket_bytes *= 2;
    }

    pub(crate) fn finish(self) -> Vec<Bucket> {
        self.buckets
    }
}

/// Returns the shortest key that is greater than `before` and not greater than `key`. Expects `before < key`,
/// and returns `key` if they are equal.
pub(crate) fn separator(before: &[u8], key: &[u8]) -> Bytes {
    let common = common_prefix_len(before, key);
    // At offset `common`, either `key` has a greater byte or `before` has ended.
    Bytes::copy_from_slice(&key[..(common + 1).min(key.len())])
}

/// Returns the 8 bytes of `key` from offset `at` as a big-endian integer, which preserves their order.
/// Missing bytes count as zero.
#[inline]
pub(crate) fn key_word(key: &[u8], at: usize) -> u64 {
    let rest = key.get(at..).unwrap_or_default();
    match (rest.first_chunk(), key.last_chunk()) {
        (Some(chunk), _) => u64::from_be_bytes(*chunk),
        (None, Some(last)) => u64::from_be_bytes(*last).unbounded_shl(8 * (8 - rest.len() as u32)),
        (None, None) => {
            let mut word = [0; 8];
            word[..rest.len()].copy_from_slice(rest);
            u64::from_be_bytes(word)
        }
    }
}

pub(crate) mod hex_bytes {
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub(crate) fn serialize<S: Serializer>(value: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&hex::encode(value))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        let text = String::deserialize(deserializer)?;
        hex::decode(text).map(Bytes::from).map_err(de::Error::custom)
    }
}

pub(crate) mod hex_list {
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub(crate) fn serialize<S: Serializer>(values: &[Bytes], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(values.iter().map(hex::encode))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Bytes>, D::Error> {
        let decode = |text| hex::decode(text).map(Bytes::from).map_err(de::Error::custom);
        Vec::<String>::deserialize(deserializer)?
            .into_iter()
            .map(decode)
            .collect()
    }
}

/// Returns the maximum number of runs whose key ranges contain any one key.
pub(crate) fn overlap(runs: &[RunMeta]) -> usize {
    overlap_in(runs, &KeyRange::default())
}

/// Returns the maximum number of runs that cover any one key within `range`. All runs must overlap `range`.
pub(crate) fn overlap_in(runs: &[RunMeta], range: &KeyRange) -> usize {
    let mut starts: Vec<&[u8]> = runs
        .iter()
        .map(|run| &run.min_key[..])
        .map(|min| min.max(&range.start[..]))
        .collect();
    let mut ends: Vec<&[u8]> = runs.iter().map(|run| &run.max_key[..]).collect();
    starts.sort_unstable();
    ends.sort_unstable();
    let (mut ended, mut max_overlap) = (0, 0);
    for (begun, start) in starts.iter().enumerate() {
        // End keys are inclusive, so a run that ends at `start` still covers it.
        while ends.get(ended).is_some_and(|end| end < start) {
            ended += 1;
        }
        max_overlap = max_overlap.max(begun + 1 - ended.min(begun + 1));
    }
    max_overlap
}
