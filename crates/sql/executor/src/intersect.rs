//! Intersection of indexes: the rows that other indexes have in their ranges, so that no others are fetched.

use ahash::AHashSet;
use ilmenite_error::Result;
use ilmenite_planner::TableScan;
use ilmenite_store::{KeyRange, KvBatch, ScanOptions};

use crate::runtime::{MemoryGuard, Runtime};
use crate::scan::TableAccess;

/// What a key takes that is kept, apart from its bytes.
const KEY_BYTES: usize = 48;
/// Of the statement's memory: those that cannot do without are to have the rest.
const SHARE: u64 = 4;

/// Keys of rows.
pub(crate) struct Candidates {
    keys: AHashSet<Vec<u8>>,
    memory: MemoryGuard,
}

impl Candidates {
    /// `None`: any row may be one.
    pub(crate) async fn of(scan: &TableScan, rt: &Runtime<'_>) -> Result<Option<Candidates>> {
        let mut all = None;
        for other in &scan.intersected {
            all = Box::pin(Candidates::within(other, all.as_ref(), rt))
                .await?
                .or(all);
        }
        Ok(all)
    }

    /// Those of `before` that the index has in its ranges. `None`: they are too many, or its bounds cannot be told.
    async fn within(
        index: &TableScan,
        before: Option<&Candidates>,
        rt: &Runtime<'_>,
    ) -> Result<Option<Candidates>> {
        // What is wrong with a value is told by the filter, if a row comes that far.
        let warnings = rt.eval.warnings.mark();
        let ranges = TableAccess::new(index).ranges(&[], &rt.eval);
        rt.eval.warnings.back_to(&warnings);
        let (Ok(ranges), Some(reader)) = (ranges, &index.readers.entries) else {
            return Ok(None);
        };
        let mut found = Candidates {
            keys: AHashSet::new(),
            memory: MemoryGuard::new(rt),
        };
        let (most_bytes, mut batch) = (rt.env.statement.memory.quota_bytes() / SHARE, KvBatch::new());
        for range in ranges {
            let mut scan = rt
                .view
                .scan(KeyRange::new(range.start, range.end), ScanOptions::default())?;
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
