//! Collects and stores the table statistics that the planner uses for cardinality estimation: row counts,
//! distinct value counts, most frequent values (TopN) and histograms.
//!
//! - `gather` scans a table, either on all local cores or in pieces on several nodes. Each key range is read
//!   at its own snapshot, and the table is never held in memory as a whole.
//! - `partial` accumulates mergeable partial statistics for a subset of the rows, and `sample` holds the
//!   sampled rows.
//! - `histogram` builds the frequent values and histogram buckets from a sample.
//! - `model` defines the resulting statistics and estimates the selectivity of value ranges.
//! - `storage` persists statistics in the store.
//! - `write_counters` counts modified rows, to detect stale statistics.
//!
//! Values are bytes in key encoding, so only `partial` needs to know column types. Unreadable statistics
//! never cause a failure: they are treated as missing, and the caller falls back to default estimates.

// Hash iteration order is nondeterministic, and a simulation run must be reproducible from its seed.
#![deny(clippy::iter_over_hash_type)]

mod gather;
mod histogram;
mod model;
mod partial;
mod sample;
mod storage;
pub mod write_counters;

pub use gather::{SAMPLE_BYTES, StatisticsCollector, TableSurvey};
pub use histogram::StatisticsDetail;
pub use model::{
    Bucket, ColumnStatistics, FrequentValue, IndexStatistics, RetainedRow, TableStatistics, ValueRange,
};
pub use partial::{PREFIX_CHARS, PartialStatistics, is_gathered};
pub use storage::{add_index, erase_expired_values, read, remove, remove_orphans, write};
