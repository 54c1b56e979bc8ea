//! Global sort: an external merge sort that stores its sorted runs on object storage and works within a fixed
//! memory budget.
//!
//! The crate does not depend on tasks or indexes. An entry is a key and a value, both byte strings. Data
//! flows through these steps:
//!
//! 1. [`RunSorter`] accepts entries in any order and writes sorted runs ([`RunMeta`]) to an
//!    [`ilmenite_objstore::ObjectStorage`]. If all entries fit in memory, it can return them without writing
//!    a run.
//! 2. [`RunSetBuilder`] stores the list of the runs as a manifest, and summarizes it in a [`RunSet`].
//! 3. [`RunSurvey`] folds the summaries of many sets and splits their keys into ranges.
//!    [`MergeResources::schedule`] decides whether groups of runs should be merged first, and how often.
//! 4. [`Merge`] reads one range from all runs in key order. [`Cascade`] opens a merge over more runs than fit
//!    in memory.
//!
//! Planning depends only on the summaries. Data that fits in the combined memory of several workers can be
//! shuffled between them without runs: see [`ShuffleBatch`].
//!
//! The main modules are:
//!
//! - `sorter`, `buffer` and `duplicates`: in-memory sorting, spilling and duplicate key detection.
//! - `format`, `writer`, `reader`, `run` and `run_set`: the run file format and run metadata.
//! - `merge`, `cascade` and `memory_plan`: merging within a memory budget.
//! - `survey`, `key_sample`, `schedule` and `cost_estimate`: planning and cost estimation.
//! - `budget`: the node's memory budget.

// Hash iteration order is random, and a simulation run must be reproducible from its seed.
#![deny(clippy::iter_over_hash_type)]

mod budget;
mod buffer;
mod cascade;
mod cost_estimate;
mod duplicates;
mod error;
pub mod format;
mod key_sample;
mod memory_plan;
mod merge;
mod metrics;
mod reader;
mod run;
mod run_set;
mod schedule;
mod shuffle_batch;
mod sorter;
mod survey;
#[cfg(test)]
mod tests;
mod writer;

pub use budget::{BudgetStatus, MemoryBudget, MemoryGrant};
pub use cascade::Cascade;
pub use cost_estimate::{SortCostEstimate, SortWorkload, stored_share};
pub use duplicates::{Duplicate, DuplicatePolicy, Duplicates, MAX_DUPLICATE_SAMPLES};
pub use error::{Error, Result};
pub use key_sample::sample_positions;
pub use memory_plan::{MergeMemory, RunShape, min_merge_bytes};
pub use merge::{Merge, MergeOptions};
pub use reader::read_footer;
pub use run::{Bucket, MAX_BUCKETS, RunMeta};
pub use run_set::{RunSet, RunSetBuilder, RunSummary, SUMMARY_KEYS};
pub use schedule::{MergeResources, MergeSchedule, RunLayout, SubtaskSize};
pub use shuffle_batch::{ShuffleBatch, sort_shuffle_batches, split_points};
pub use sorter::{RunSorter, SortOutput, SortedEntries, SortedRun, SorterOptions};
pub use survey::{MAX_RANGES, PlannedRange, RangeInputs, RunSurvey};
pub use writer::{RunSetWriter, TARGET_RUN_BYTES, WriterOptions};
