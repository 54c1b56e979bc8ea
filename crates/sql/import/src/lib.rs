//! Turns the input of an import job into table rows.
//!
//! `ilmenite_ddl` runs the job and sorts and ingests the rows. It receives this crate's [`Importer`] as its
//! `RowSource` when the node starts. The conversion depends only on what the job stores, and not on a
//! session, so any node can run it at any time.
//!
//! 1. `files` lists the files that a URI refers to. A query's rows are first written to files by `staging`.
//! 2. `settings` captures the statement and the session variables that the job stores, `detection` adds the
//!    files' dialect, and `split` divides large files into parts.
//! 3. `importer` converts one part. `file_reader` streams its bytes through `decompress`, and `records`
//!    decodes them. The executor's LOAD DATA code then builds the rows, with a plan from `context`.
//!    `targets` connects the file's column names with the table's.
//!
//! `external` supplies records that come from a migration instead of from files.
//!
//! For EXPLAIN, `preview` describes how the first file is read, and `inference` derives a table from it.

#![warn(unreachable_pub)]

mod context;
mod decompress;
mod detection;
mod external;
mod file_reader;
mod files;
mod importer;
mod inference;
mod preview;
mod records;
mod settings;
mod split;
mod staging;
mod targets;

pub use context::ExpressionServices;
pub use detection::{extension, format_of_content};
pub use external::{EXTERNAL_SCHEME, RecordSink, RecordSource};
pub use files::{find_files, local_path};
pub use importer::{Importer, gives_numbers};
pub use inference::infer_columns;
pub use preview::ImportFilePreview;
pub use settings::ImportReadSettings;
pub use split::split_files;
pub use staging::StagedRows;
