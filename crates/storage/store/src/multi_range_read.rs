//! The default implementation of multi-range reads, for engines without a native one. It reads several ranges
//! concurrently to overlap their round trips.

use std::collections::VecDeque;

use bytes::Bytes;
use futures::future::try_join_all;

use crate::{KeyRange, KvBatch, Result, ScanOptions, Store, Timestamp};

/// The maximum number of single-key ranges in one batch get. `CONCURRENT_SCANS` limits the concurrent scans
/// of other ranges.
const POINTS_PER_BATCH: usize = 1024;
const CONCURRENT_SCANS: usize = 32;

/// Performs one step of `Store::read_ranges`: reads some ranges from the front of `ranges` and appends their
/// pairs to `batch`.
pub async fn read_first_ranges<S: Store + ?Sized>(
    store: &S,
    ranges: &mut VecDeque<KeyRange>,
    ts: Timestamp,
    batch: &mut KvBatch,
    batch_bytes: usize,
    first_only: bool,
) -> Result<()> {
    let points = ranges.iter().take_while(|range| range.is_point());
    let points = points.take(POINTS_PER_BATCH).count();
    if points > 0 {
        let keys: Vec<Bytes> = ranges.drain(..points).map(|range| range.start).collect();
        let values = store.batch_get(&keys, ts).await?;
        let found = keys.iter().zip(&values);
        found.for_each(|(key, value)| value.iter().for_each(|value| batch.push(key, value)));
        return Ok(());
    }
    let others = ranges.iter().take_while(|range| !range.is_point());
    let others = others.take(CONCURRENT_SCANS).cloned();
    let reads = others.map(|range| read_start(store, range, ts, batch_bytes / CONCURRENT_SCANS, first_only));
    for (pairs, rest) in try_join_all(reads).await? {
        batch.extend_from(&pairs, 0..pairs.len());
        ranges.pop_front();
        if let Some(rest) = rest {
            // This range was read only in part. Discard the results of the later ranges to preserve key
            // order. They are read again in the next call.
            ranges.push_front(rest);
            break;
        }
    }
    Ok(())
}

/// Reads about `bytes` bytes of pairs from the start of a range. Also returns the unread remainder of the
/// range, if any.
async fn read_start<S: Store + ?Sized>(
    store: &S,
    range: KeyRange,
    ts: Timestamp,
    bytes: usize,
    first_only: bool,
) -> Result<(KvBatch, Option<KeyRange>)> {
    let options = ScanOptions {
        batch_bytes: bytes,
        limit: if first_only { 1 } else { usize::MAX },
        ..ScanOptions::default()
    };
    let mut scan = store.scan(range.clone(), ts, options)?;
    let (mut pairs, mut part) = (KvBatch::new(), KvBatch::new());
    while scan.next_batch(&mut part).await? {
        pairs.extend_from(&part, 0..part.len());
        if first_only {
            break;
        }
        if pairs.bytes() >= bytes {
            let next = KeyRange::point(part.key(part.len() - 1)).end;
            return Ok((pairs, Some(KeyRange::new(next, range.end))));
        }
    }
    Ok((pairs, None))
}
