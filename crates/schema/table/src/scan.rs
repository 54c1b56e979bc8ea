//! Provides the scan options for bulk reads of tables and indexes.

use ilmenite_store::ScanOptions;

/// The assumed size of a row. It converts `tidb_ddl_reorg_batch_size`, which counts rows, to a scan batch
/// size in bytes.
const ROW_BYTES: usize = 512;

pub fn options(batch_rows: u32) -> ScanOptions {
    ScanOptions {
        batch_bytes: (batch_rows as usize * ROW_BYTES).clamp(16 << 10, 1 << 20),
        ..stored()
    }
}

/// Returns scan options that bypass in-memory caches and read the stored data.
pub fn stored() -> ScanOptions {
    ScanOptions {
        bypass_cache: true,
        ..Default::default()
    }
}

/// Works like `stored` for readers that verify nothing, and so need not read the keys that are known to be deleted.
pub fn live() -> ScanOptions {
    ScanOptions {
        skips_known_deletions: true,
        ..stored()
    }
}
