//! Index intersection. Collects the record keys that match the ranges of additional indexes, so that an index
//! scan fetches only the rows that every index matches.

use ahash::AHashSet;
use ilmenite_error::Result;
use ilmenite_plan::TableScan;
use ilmenite_store::{KeyRange, KvBatch, ScanOptions};

use crate::runtime::{MemoryGuard, Runtime};
use crate::scan::TableAccess;

/// The memory overhead of one stored key in bytes, excluding the key itself.
const KEY_BYTES: usize = 48;
/// Index intersection may use 1/4 of the statement's memory quota. The rest is left for operators that need
/// it.
const SHARE: u64 = 4;

/// The record keys of the rows that may match.
pub(crate) struct IntersectedRowKeys {
    keys: AHashSet<Vec<u8>>,
    memory: MemoryGuard,
}

impl IntersectedRowKeys {
    /// Intersects the scan's additional indexes. Returns `None` if they do not restrict the rows.
    pub(crate) async fn of(scan: &TableScan, rt: &Runtime<'_>) -> Result<Option<IntersectedRowKeys>> {
        let mut all = None;
        for other in &scan.intersected {
            all = Box::pin(IntersectedRowKeys::within(other, all.as_ref(), rt))
                .await?
                .or(all);
        }
        Ok(all)
    }

    /// Returns the record keys that the index has in its ranges, restricted to `before`, the intersection so
    /// far. Returns `None` if there are too many keys or the range bounds cannot be evaluated.
    async fn within(
        index: &TableScan,
        before: Option<&IntersectedRowKeys>,
        rt: &Runtime<'_>,
    ) -> Result<Option<IntersectedRowKeys>> {
        // Discard errors and warnings from evaluating the range bounds. The scan's filter contains the same
        // expressions, and reports them if it is evaluated on any row.
        let warnings = rt.eval.warnings.mark();
        let ranges = TableAccess::new(index).ranges(&[], &rt.eval);
        rt.eval.warnings.back_to(&warnings);
        let (Ok(ranges), Some(reader)) = (ranges, &index.readers.entries) else {
            return Ok(None);
        };
        let mut found = IntersectedRowKeys {
            keys: AHashSet::new(),
            memory: MemoryGuard::new(rt),
        };
        let (most_bytes, mut batch) = (rt.env.statement.memory.quota_bytes() / SHARE, KvBatch::new());
        let recorder = rt.reads.and_then(|reads| reads.of_intersection(index));
        for range in ranges {
            let range = KeyRange::new(range.start, range.end);
            if let Some(recorder) = &recorder {
                recorder.record_ranges([range.clone()]);
            }
            let mut scan = rt.snapshot().scan(range, ScanOptions::default())?;
            rt.env.statement.turn().await?;
            while scan.next_batch(&mut batch).await? {
                rt.env.statement.turn().await?;
                let mut bytes = 0;
                for (key, value) in batch.iter() {
                    let key = reader.row_key(key, value)?;
                    if before.is_none_or(|before| before.has(&key)) {
                        bytes += (key.capacity() + KEY_BYTES) as u64;
                        found.keys.insert(key);
                    }
                }
                if found.memory.bytes() + bytes > most_bytes || !found.memory.try_grow(bytes) {
                    return Ok(None);
                }
            }
        }
        Ok(Some(found))
    }

    pub(crate) fn has(&self, key: &[u8]) -> bool {
        self.keys.contains(key)
    }
}
