//! Global sort: an external merge sort that stores its sorted runs on object storage and works within a fixed
//! memory budget.
//!
//! The crate does not depend on tasks or indexes. An entry is a key and a value, both byte strings. Data
//! flows through these steps:
//!
//! 1. [`RunSorter`] accepts entries in any order and writes sorted runs ([`RunMeta`]) to an
//!    [`ilmenite_objstore::ObjectStorage`]. If all entries fit in memory, it can return them without writing
//!    a run.
//! 2. [`needs_merge`] decides whether too many runs overlap to be read together. If so, [`merge_groups`]
//!    groups them and [`merge_runs`] merges each group.
//! 3. [`plan_ranges`] splits the key space into ranges.
//! 4. [`Merge`] reads one range from all runs in key order.
//!
//! The planning functions depend only on the runs' metadata. Data that fits in the combined memory of several
//! workers can be shuffled between them without runs: see [`ShuffleBatch`].
//!
//! The main modules are:
//!
//! - `sorter`, `buffer` and `duplicates`: in-memory sorting, spilling and duplicate key detection.
//! - `format`, `writer`, `reader` and `run`: the run file format and run metadata.
//! - `merge`, `plan` and `cost_estimate`: merging, planning and cost estimation.
//! - `budget`: the node's memory budget.

// Hash iteration order is random, and a simulation run must be reproducible from its seed.
#![deny(clippy::iter_over_hash_type)]

mod budget;
mod buffer;
mod cost_estimate;
mod duplicates;
mod error;
pub mod format;
mod loser_tree;
mod merge;
mod metrics;
mod plan;
mod reader;
mod run;
mod shuffle_batch;
mod sorter;
#[cfg(test)]
mod tests;
mod writer;

pub use budget::{BudgetStatus, MemoryBudget, MemoryGrant};
pub use cost_estimate::{SortCostEstimate, SortWorkload, stored_share};
pub use duplicates::{Duplicate, DuplicatePolicy, Duplicates, MAX_DUPLICATE_SAMPLES};
pub use error::{Error, Result};
pub use merge::{Merge, MergeOptions, MergeOutput, least_merge_bytes, merge_fan_in, merge_runs};
pub use plan::{MergeDecision, PlannedRange, after_key, merge_groups, needs_merge, plan_ranges};
pub use reader::read_footer;
pub use run::{Bucket, MAX_BUCKETS, RunMeta, common_prefix_len};
pub use shuffle_batch::{ShuffleBatch, sort_parcels, split_points};
pub use sorter::{RunSorter, SortOutput, SortedEntries, SortedRun, SorterOptions};
pub use writer::{RunSetWriter, TARGET_RUN_BYTES, WriterOptions};
