//! BACKUP, RESTORE and EXPORT: tables as they were at one timestamp, in an object store, and back.
//!
//! A backup is a row of run files, as the global sort writes them, with all keys of its tables in order: rows and index
//! entries as they are stored. Beside them lies the manifest, written last: definitions, counters, and the runs with their
//! digests. Without it there is no backup.
//!
//! Both ways are tasks of the framework, so that every node takes part and none is missed: `copy` holds a snapshot, copies
//! ranges of keys and writes the manifest; `restore` reads runs and ingests their entries under the ids of tables that nobody
//! knows yet. Whoever asked for it makes them visible, all at once.
//!
//! `log` makes a backup of any moment that a log has. `export` is a third task: rows instead of keys, in `files` that other programs read.
//!
//! What they have in common: `jobs`, the row that says where to, and whether it is still wanted; `snapshot`, what is read.

// A seed of the simulation has to repeat itself.
#![deny(clippy::iter_over_hash_type)]

mod copy;
mod error;
mod export;
mod files;
mod ids;
mod jobs;
mod log;
mod manifest;
mod restore;
mod scope;
mod snapshot;

pub use copy::BackupSpec;
pub use error::{Error, Result};
pub use export::{ExportSpec, Exported};
pub use files::{ExportedFile, Files, Layout, delete_files, file_stem, write_sums};
pub use ids::Ids;
pub use ilmenite_ship::pinned;
pub use jobs::{Backups, BackupsConfig, JobStatus, Request, Work, forget_places};
pub use log::back_up_log;
pub use manifest::{DatabaseBackup, Manifest, TableBackup};
pub use scope::Scope;
