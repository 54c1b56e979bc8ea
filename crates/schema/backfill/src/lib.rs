//! Backfills new indexes from a snapshot of the table while DML continues.
//!
//! Once the index is *write-only* on every node, the job takes a single snapshot timestamp S. Rows are
//! scanned at S, and their index entries are ingested *with commit timestamp S*. Later DML writes to the
//! index have newer timestamps, so under ordinary MVCC rules they supersede the ingested entries. Ingesting
//! the same entries again at S changes nothing. As a result there is no temporary index and no phase that
//! merges concurrent changes, and every subtask can be retried. Garbage collection is held at S until the job
//! ends. Otherwise a tombstone newer than S could be collected before the entry that it hides is ingested.
//!
//! A non-unique entry contains its row's handle, so a non-unique index is correct once all entries are
//! ingested. A **unique** index needs one more step. DML cannot see rows whose entries have not been ingested
//! yet, so it may add a second row with the same key without noticing. DML also never removes an entry that
//! belongs to another row (see `ilmenite_table`). During the build, DML therefore records a *note* with the
//! key and the row handle of every unique entry that it writes or removes. After the last ingest, each noted
//! key is *reconciled*: while holding the key's lock, the job finds the rows that really have the key among
//! the candidates (the row that the key's entry pointed to at S, and the rows in the key's notes). The entry
//! is then pointed at the only such row or removed. A true duplicate fails the job with error 1062.
//!
//! One pass over the notes is sufficient, for these reasons:
//!
//! 1. A *barrier* separates ingest from reconciliation. The barrier is a schema version that changes nothing
//!    and that the job waits for like any other. After the barrier, every transaction that checked uniqueness
//!    before the last entry was ingested has ended, and its notes are visible. (Without the barrier, a
//!    transaction could check a key early and commit its row and its note after the pass, and the duplicate
//!    row would remain.)
//! 2. A key that has no note by then is correct: its entry is the ingested one, and the sort has already
//!    detected any duplicates at S. From then on uniqueness checks on that key are reliable, and ordinary DML
//!    keeps the key correct.
//! 3. A key that has a note by then, and that more than one row has had, is reconciled under its lock. A
//!    transaction that writes or removes the key holds the lock from its uniqueness check until its commit.
//!    The transaction therefore runs either entirely before the reconciliation (its row and its note are
//!    seen, because candidates are read under the lock) or entirely after it (it checks a correct key). So
//!    each key stays correct once it is reconciled, regardless of the order in which keys are processed.
//!
//! On TiKV, a key that is locked but not written would also hide the older version that is ingested for it.
//! Transactions therefore write such keys while a job runs; see `ilmenite_table::write_locked_keys`.
//!
//! If nothing was ingested (the table was empty at S), every existing row was written with the index in
//! write-only state. All uniqueness checks were then reliable, so the barrier and the reconciliation are
//! skipped.
//!
//! A build runs two kinds of task: `backfill` (read-index → merge-sort → write&ingest) and, after the
//! barrier, `finish` (reconcile → verify). Planning depends only on persisted rows, and any step may be
//! planned with zero subtasks. If the entries fit in memory, the first task does not write sorted runs; see
//! `shuffle`.
//!
//! The main modules are:
//!
//! - `backfill_task`, `finish_task`, `numbering`, `shuffle` and `validate`: the task kinds. `engine` is their
//!   state on one node, `meta` has their stored forms, and `totals` adds up their outputs for the job.
//! - `scan_plan` and `sort_plan`: the planners, which work in pages of bounded size. `sizing` has their
//!   rules.
//! - `read`, `merge`, `ingest`, `reconcile` and `verify`: the subtasks. `checkpoint` lets them resume.
//! - `preflight`: finds the rows that would fail a schema change, without making the change.
//! - `import` and `conflict_resolution`: IMPORT INTO, which loads a table from a [`RowSource`].

// Hash iteration order is random, and a simulation run must be reproducible from its seed.
#![deny(clippy::iter_over_hash_type)]

mod backfill_task;
mod checkpoint;
mod conflict;
mod conflict_resolution;
pub mod conflicts_table;
mod distinct_counts;
mod engine;
mod finish_task;
mod import;
mod ingest;
mod ingest_writer;
mod inputs;
pub mod job_rows;
mod merge;
pub mod meta;
pub mod numbering;
mod objects;
mod ordered_ingest;
mod plan;
pub mod preflight;
mod range_merge;
mod read;
mod reconcile;
mod scan_plan;
pub mod shuffle;
pub mod sizing;
mod sort_plan;
mod statistics;
mod totals;
pub mod validate;
mod vector_training;
mod verify;

pub use backfill_task::BackfillKind;
pub use conflict::duplicate_key_error;
pub use distinct_counts::DistinctCounts;
pub use engine::{
    Backfill, BackfillConfig, BackfillTuning, CHECKPOINT_INTERVAL, OpenStorage, StorageLocation,
};
pub use finish_task::FinishKind;
pub use import::{ImportDiagnostics, ImportPart, ImportRowSample, ImportRowSink, READING_BYTES, RowSource};
pub use plan::file_groups;
pub use reconcile::Reconciler;
pub use scan_plan::MAX_SHARED_RANGES;
pub use totals::{BackfillTotals, FinishTotals, IndexTotals};
