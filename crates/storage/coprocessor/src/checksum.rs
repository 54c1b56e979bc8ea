//! Computes the checksum of key ranges, in the store if it has a coprocessor.

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use ilmenite_store::{CoprocessorKind, CoprocessorRequest, KeyRange, KvBatch, Result, StoreRef, Timestamp};

use crate::replies::{Part, Replies};
use crate::tipb::ChecksumResponse;

/// The number of regions whose checksums are computed concurrently.
const CONCURRENT_REGIONS: usize = 4;

/// TiKV's checksum of a set of pairs: the XOR of the CRC-64/XZ of each key followed by its value.
///
/// It detects lost, added and damaged pairs. It does not detect that two pairs of the same size have
/// exchanged their values, because a CRC is linear. Use `EntryDigest` where that can happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Checksum {
    pub checksum_crc64_xor: u64,
    pub total_kvs: u64,
    pub total_bytes: u64,
}

impl Checksum {
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        let mut crc = Digest::new(CrcAlgorithm::Crc64Xz);
        crc.update(key);
        crc.update(value);
        self.checksum_crc64_xor ^= crc.finalize();
        self.total_kvs += 1;
        self.total_bytes += (key.len() + value.len()) as u64;
    }
}

/// A running computation of a checksum. It advances in steps, so that the caller can cancel it.
pub struct ChecksumStream {
    replies: Replies,
    batch: KvBatch,
}

impl ChecksumStream {
    /// Starts the checksum of `ranges`, which must be ascending, disjoint and bounded.
    pub fn new(store: &StoreRef, ranges: Vec<KeyRange>, ts: Timestamp) -> ChecksumStream {
        let request = CoprocessorRequest {
            kind: CoprocessorKind::Checksum,
            data: Bytes::new(),
            ranges,
            ts,
            reverse: false,
            paging: None,
            prefetch: CONCURRENT_REGIONS,
            bypass_cache: true,
        };
        ChecksumStream {
            replies: Replies::new(store, request),
            batch: KvBatch::new(),
        }
    }

    /// Adds the next region or batch to `sum`. Returns `false` at the end.
    pub async fn add_next(&mut self, sum: &mut Checksum) -> Result<bool> {
        match self.replies.next::<ChecksumResponse>(&mut self.batch).await? {
            None => return Ok(false),
            Some(Part::Scanned) => self.batch.iter().for_each(|(key, value)| sum.add(key, value)),
            Some(Part::Evaluated { response, .. }) => {
                sum.checksum_crc64_xor ^= response.checksum;
                sum.total_kvs += response.total_kvs;
                sum.total_bytes += response.total_bytes;
            }
        }
        Ok(true)
    }
}
