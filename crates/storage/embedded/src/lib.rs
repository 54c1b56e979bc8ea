//! The embedded storage engine: a transactional MVCC key-value store in one directory, built on `fjall` (an
//! LSM tree in Rust).
//!
//! fjall provides atomic batches across keyspaces, snapshots and crash recovery. This crate adds MVCC
//! versions, timestamps, locks, group commit, bulk ingestion, garbage collection, detection of data loss, and
//! two-phase commit for serving the store over the network.
//!
//! **Terms.** A *partition* is the set of keys with one prefix: the rows of one table, or the entries of one
//! index. A partition has a dedicated fjall *keyspace* (an LSM tree) or, in a store with many partitions, a
//! slot in the shared keyspace (`keyspaces::shared`). All other keys are in the default keyspace.
//! An *entry* is one key-value pair in fjall, usually one version of a key. The *journal* is
//! fjall's write-ahead log. An *SST* is a sorted file of an LSM tree, which fjall calls a table. A *delete
//! marker* is an MVCC version that records a deletion, whereas a *tombstone* removes an entry from fjall.
//!
//! **Data and shared state.** A value is stored under its key and commit timestamp (`format`) in one of the
//! `keyspaces`. The store's own metadata is unversioned (`meta`). `oracle` allocates timestamps.
//! `transactions` tracks active transactions and their locks, which `locking` acquires.
//! `twophase::index` tracks prewrite locks, and `change_times` the last change of each partition.
//! `core` holds the state that all modules share.
//!
//! **fjall's internals.** [`ilmenite_fjall_internals`] contains all code that depends on fjall's private file
//! formats or undocumented interfaces, and explains how to upgrade fjall. Its modules include `journal`,
//! `preallocate` and `sst`, which are mentioned below.
//!
//! **Commit path.** `store` implements the public `Store` trait. In `commit`, the caller locks the keys,
//! checks for conflicts, puts its writes (`commit::write`) into a queue (`commit::queue`) and waits. The
//! committer thread (`commit::committer`) merges all queued requests into one fjall batch, takes commit
//! timestamps from the oracle, numbers the batch (`watermark`) and syncs it to journal blocks that were
//! allocated in advance (`preallocate`). The committer then updates the range caches, makes the timestamps
//! visible, counts obsolete versions (`garbage_counter`) and wakes the callers. `memtables` bounds the size
//! of memtables and journals.
//!
//! **Read path.** A point read (`read`) first tries the `range_cache`, which holds the newest rows of hot
//! ranges and is populated by `range_cache::fill`. On a miss, it reads the newest visible version from a
//! fjall snapshot. A `scan` splits its range by keyspace (`segment`) and iterates over each part with a
//! cursor (`scan::cursor`), which switches to the range cache where most entries are old versions. `lookup`
//! reads many keys or short ranges in one pass. Forward reads get their `entries` directly from SSTs (`sst`)
//! where possible, bypassing fjall's slower iterator. Point reads skip the SSTs that cannot have their version.
//! Scans in both directions jump over `dead_spans`, which are
//! runs of deleted keys. A small change to a large value is stored as a `delta`, which reads expand.
//!
//! **Bulk operations.** `ingest` writes sorted pairs at a given timestamp directly to SSTs, bypassing the
//! journal and the memtable. The pairs become visible atomically at the end, and newer versions still take
//! precedence. `delete_range` removes a key range. `regions` estimates the size of a range and chooses split
//! keys.
//!
//! **Large transactions.** A transaction that is too large for memory ingests its writes before it commits
//! (`staged`). Readers ignore those versions until the commit. Ingests into ranges that are in use work the
//! same way (`staged::pending`).
//!
//! **Garbage collection.** `gc` advances the safe point, which is the oldest timestamp that can be read. GC
//! holds (`gc_holds`), running ingests and active transactions stop it from advancing. `sweep` removes
//! versions that no reader can see, and `maintenance` runs it periodically. `cleanup_ledger` carries the
//! pending work across restarts.
//!
//! **Opening and closing.** `open` locks and validates the directory before fjall opens it (`watermark`,
//! `journal`). It then loads the keyspaces, the oracle and the GC holds, and starts the background threads,
//! which `shutdown` stops. `directory_format` upgrades older directories. `options` holds the configuration.
//!
//! **Network server.** `twophase` implements Percolator transactions with persistent locks. `server` provides
//! the other functions that a TiKV-compatible server needs.
//!
//! **Replication.** `log` records all changes in one ordered log, and applies such a log to replica
//! directories. `replacement` swaps a replica for a newly loaded one.
//!
//! **Change feed.** `change_feed` reports commits in timestamp order, from a queue that the committer fills
//! or from the stored versions.
//!
//! **Full or failing disks.** `disk_space` decides which writes may use the reserved disk space.
//! `disk_health` notices a failed or hanging write, and `write_failure` signals when to reopen. `compaction`
//! runs compactions so that a failure affects only one keyspace, and `damage` names the files and tables that
//! are corrupt. `salvage` copies what is readable of a damaged directory.
//!
//! **Other modules.** `error` converts fjall's errors, `engine_log` forwards its log messages, and `metrics`
//! defines the Prometheus metrics.

pub mod twophase;

mod change_feed;
mod change_times;
mod cleanup_ledger;
mod commit;
mod compaction;
mod core;
mod damage;
mod dead_spans;
mod delete_range;
mod delta;
mod directory_format;
mod disk_health;
mod disk_space;
mod engine_log;
mod entries;
mod error;
mod format;
mod garbage_counter;
mod gc;
mod gc_holds;
mod ingest;
mod key_gap;
mod keyspaces;
mod locking;
mod log;
mod lookup;
mod maintenance;
mod memtables;
mod meta;
mod metrics;
mod open;
mod options;
mod oracle;
mod range_cache;
mod read;
mod read_watch;
mod regions;
mod replacement;
mod salvage;
mod scan;
mod segment;
mod server;
mod shutdown;
mod staged;
mod store;
mod sweep;
mod transactions;
mod watermark;
mod write_failure;

pub use self::log::{
    BaseBackupReader, LogPosition, LogRecords, Replica, ReplicaCondition, ReportRequest, ShippedLog,
    StoreLog, SwitchoverRequest, log_directory,
};
pub use change_feed::history::{StoredVersion, VersionScan};
pub use change_feed::subscribers::{CommittedKeys, QueuedCommits};
pub use change_feed::watch::CommitWatch;
pub use damage::PartitionNamer;
pub use disk_health::MIN_DISK_STALL;
pub use options::{EmbeddedOptions, LogOptions, PartitionFn, ReadThresholds};
pub use salvage::{Loss, salvage};
pub use server::ServiceSafePoint;
pub use store::EmbeddedStore;
pub use store::OpenResourceCounts;

#[cfg(test)]
mod tests;
