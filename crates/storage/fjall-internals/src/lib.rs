//! Contains all code that depends on the private file formats or undocumented interfaces of fjall and of its
//! libraries `lsm-tree` and `sfa`. The embedded engine uses only this crate and fjall's documented API.
//!
//! fjall may change any of these details in a patch release, so the workspace's `Cargo.toml` pins the exact
//! versions of `fjall` and `lsm-tree`.
//!
//! # Assumptions
//!
//! Each item ends with the library sources that define the behaviour.
//!
//! - `layout`: the names of files and directories, the initial length of a journal, and the trailer of SSTs
//!   and manifests. See fjall's `file.rs`, lsm-tree's `file.rs` and sfa's `trailer/writer.rs`.
//! - `journal`: the encoding and checksum of a batch. Recovery truncates a journal at its first unreadable
//!   batch, and replaying a batch twice is harmless. A journal is deleted only after all its entries are
//!   flushed. See fjall's `journal/`.
//! - `journal_witness`: journals are numbered consecutively and deleted in that order, and a flush creates a new
//!   manifest. See fjall's `journal/manager.rs` and lsm-tree's `version/`.
//! - `preallocate`: a new journal is a sparse file that is written from its start. A flush starts the next
//!   journal once 64,000,000 bytes are written. See fjall's `journal/writer.rs` and `worker_pool.rs`.
//! - `keyspace_list`: the list of keyspaces is an uncompressed LSM tree, whose old versions fjall never reads
//!   or deletes while it runs. The file `current` starts with the number of the manifest, whose `tables`
//!   section lists the SSTs. The list holds each keyspace's compaction settings. A failed compaction of the
//!   list is only logged, on the calling thread. See fjall's
//!   `meta_keyspace.rs` and `keyspace/options.rs`, and lsm-tree's `version/`.
//! - `salvage`: an SST begins with its data blocks, each after a header with a magic number and a checksum.
//!   The file `current` has the manifest's checksum. Keyspace ids ascend, the list names them under `n`, and
//!   compactions preserve sequence numbers. See lsm-tree's `table/block/` and `version/persist.rs`.
//! - `merges`: the conditions under which leveled compaction merges or moves SSTs, and that a failed
//!   compaction leaves the tree unchanged. See lsm-tree's `compaction/`.
//! - `sst_files`: the manifest holds the XXH3 checksum of each whole SST, a flush holds the flush lock until
//!   its SSTs are registered, and the keys of the descriptor cache. See lsm-tree's `table/writer/`,
//!   `abstract_tree.rs` and `descriptor_table.rs`.
//! - `startup_backlog`: fjall fills a queue of 1,000 tasks before it starts its workers, and a keyspace can
//!   be compacted as a plain LSM tree. See fjall's `db.rs` and `worker_pool.rs`.
//! - `sst`: the encoding of data and index blocks, the keys of the block cache, and the order of entries in a
//!   memtable. Every change to the set of SSTs consumes a sequence number, and compactions preserve the
//!   sequence numbers of entries. See lsm-tree's `table/`, `cache.rs`, `memtable/` and
//!   `compaction/stream.rs`.
//! - `sst_writer`: the sections and properties of an SST. A write holds the journal's lock until it is in its
//!   memtable. Recovery skips the writes up to the highest sequence number in a keyspace's SSTs. See
//!   lsm-tree's `table/writer/` and `tree/ingest.rs`, and fjall's `batch/` and `recovery.rs`.
//! - `obsolete_ssts`: a replaced SST is deleted when its last reference is dropped, and the oldest open
//!   snapshot is recomputed after every 10,000 closed snapshots. See lsm-tree's `table/inner.rs` and fjall's
//!   `snapshot_tracker.rs`.
//! - `hidden_api`: the meaning of the `#[doc(hidden)]` methods that seal memtables and report sizes and
//!   counts. See fjall's `db.rs` and `keyspace/mod.rs`.
//!
//! Three modules of the embedded engine use no internals directly, but are tuned to fjall's scheduling:
//! `memtables` to its retention of journals, and `compaction` and `ingest` to its write stalls.
//!
//! # Upgrading fjall
//!
//! 1. Change both pinned versions, and the one in `sst_writer`. The versions of `lsm-tree` and `sfa` must be those that fjall uses.
//! 2. Compare the sources named above between the two releases, because the tests check the formats but not
//!    every assumption about behaviour.
//! 3. Run the tests of this crate and of the embedded engine in the long tier. Those in `tests.rs` fail if a
//!    format has changed. Their helpers in `ilmenite_storage_testing::fjall_control` use hidden methods too.
//! 4. If a format has changed, the readers here must accept both formats, because existing data directories
//!    and backups keep the old one. Run the upgrade tests, which open the directories of earlier releases.

pub mod entry_key;
pub mod hidden_api;
mod io_error;
pub mod journal;
pub mod journal_witness;
pub mod keyspace_list;
pub mod layout;
pub mod merges;
pub mod obsolete_ssts;
pub mod preallocate;
pub mod salvage;
pub mod sst;
pub mod sst_files;
pub mod sst_writer;
pub mod startup_backlog;

pub use io_error::map_io;

/// The names of fjall and its libraries, which are the targets of their log messages.
pub const ENGINE_CRATES: [&str; 3] = ["fjall", "lsm_tree", "sfa"];
/// The target of the message, with the file's path, that fjall logs if it cannot write or sync a journal. It
/// does so before it releases the journal's lock, but a worker rejects further writes only afterwards.
pub const JOURNAL_LOG_TARGET: &str = "fjall::journal::writer";

#[cfg(test)]
mod tests;
