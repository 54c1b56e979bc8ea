//! Implements BACKUP, RESTORE and EXPORT: copies a consistent snapshot of tables to an object store, and
//! restores it.
//!
//! A backup is a sequence of sorted runs, in the global sort's file format, that hold all rows and index
//! entries of its tables in key order and in their stored encoding. The manifest lists the table definitions,
//! the id counters, and the runs with their digests. It is written last, so a backup without a manifest does
//! not exist.
//!
//! Each operation is a distributed task, so all nodes share the work and the failure of one node does not
//! abort it.
//!
//! - `copy`: the backup task. It protects a snapshot from garbage collection, copies key ranges and writes
//!   the `manifest`.
//! - `restore`: the restore task. It ingests the runs under new table ids (`id_mapping`) that no schema
//!   refers to yet. A schema change then makes all tables visible atomically.
//! - `export`: the export task. It writes rows, not key-value pairs, to `export_files` that other programs
//!   can read.
//! - `from_log`: builds a backup from any point in time that an archived log covers.
//! - `log_archive`: the archived binary log at a backup destination, and the plan of a recovery from it.
//! - `document` and `runs`: the two kinds of objects at a destination. `location` compares destinations.
//! - `jobs`: submits and lists the tasks, and keeps the storage URI of each.
//! - `scope` and `snapshot`: select the tables and read their keys at one timestamp. `contents` leaves out
//!   the values of dropped columns.

// Hash iteration order is random, and a simulation run must be reproducible from its seed.
#![deny(clippy::iter_over_hash_type)]

mod contents;
mod copy;
mod document;
mod error;
mod export;
mod export_files;
mod from_log;
mod id_mapping;
mod jobs;
mod location;
pub mod log_archive;
mod manifest;
mod restore;
mod runs;
mod scope;
mod snapshot;
mod table_backup;

pub use copy::BackupSpec;
pub use error::{Error, Result};
pub use export::{ExportSpec, ExportTotals};
pub use export_files::{
    ExportFileSetWriter, ExportLayout, ExportedFile, delete_files, file_stem, write_sums,
};
pub use from_log::back_up_log;
pub use id_mapping::TableIdMapping;
pub use ilmenite_ship::pinned;
pub use jobs::{BackupJobRequest, BackupOperation, Backups, BackupsConfig, JobStatus, forget_places};
pub use manifest::{DatabaseBackup, Manifest};
pub use scope::BackupScope;
pub use table_backup::TableBackup;
