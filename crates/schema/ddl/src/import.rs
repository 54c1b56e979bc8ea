//! Implements `IMPORT INTO`, which adds the rows of files to a table.
//!
//! The job creates a shadow table: a table with the same definition that is not yet part of any schema, like
//! the new table that TRUNCATE creates. The `backfill` task fills the shadow table. Its first step reads the
//! file parts and the table's existing rows, and it sorts whole rows together with all their index entries
//! (`COPIES`), as repartitioning does. The digests of the data read, the data ingested and the data finally
//! stored must match. A single schema version then replaces the table with the shadow table. No imported row
//! is visible before all of them are. If anything fails, the shadow table's keys are deleted and the original
//! table is unchanged.
//!
//! From its first step to its last, even while paused, the job holds a read lock on the table and on the
//! tables that its foreign keys reference. Readers see these tables unchanged, and writers wait for at most
//! `lock_wait_timeout`. The job takes an exclusive lock on the table for the swap.
//!
//! If the table has rows and the store supports `PendingIngests`, the rows are added *in place* instead. They
//! are ingested directly into the table and stay invisible until the job's last step publishes them. Existing
//! rows are not copied, and other transactions can keep writing, except to the ingested keys. Verification
//! finds ingested keys that are not free. A key that belongs to an existing row fails the import with error 1062.
//! The import restarts with a shadow table if another transaction has only touched such a key in the
//! meantime, or if conflicts were resolved without knowledge of that key. It also restarts at the first row
//! with an AUTO_INCREMENT value that the table has not allocated yet, because a concurrent writer could be
//! given the same value.
//!
//! If the import creates its table, the job starts with an empty, non-public table that holds the counters
//! used to number rows. The shadow table is the first version that users see. If anything fails, both tables
//! are removed.
//!
//! Row ids are assigned and defaults are evaluated as rows are read, so reading a file again after a failure
//! may produce different rows. Data is therefore ingested only from sorted runs, which makes ingestion
//! idempotent; `backfill::ordered_ingest` is the exception. A restarted build fills a new shadow table. If the
//! import resolves duplicate keys, `backfill::conflict_resolution` removes the conflicting rows before they are sorted.
//!
//! - `files` finds the files that a URI refers to, and `file_reader` reads a file's decompressed contents.
//! - This module defines the statement's parameters as stored in the job, and the [`ImportRowParser`] trait. A
//!   higher-level crate implements the trait, because converting text to rows needs expression evaluation and
//!   SQL statement rules.

mod decompress;
mod file_reader;
mod files;

use async_trait::async_trait;
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_store::{EntryDigest, KvBatch, Timestamp};
use serde::{Deserialize, Serialize};

pub use file_reader::ImportFileReader;
pub(crate) use file_reader::READING_BYTES;
pub use files::{SourceFile, find_files, local_path};

use crate::error::Result;
use crate::statement::{JobWarning, TableName};

/// The maximum number of characters of a table name that still leaves space for the `_conflicts` suffix.
const STEM_CHARS: usize = 54;

/// The description of an import, as stored in its job. The full URI can contain secrets, so it is stored in a
/// separate row that is never displayed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ImportInto {
    pub table: TableName,
    /// The full source URI. It is set only until the job is queued and is never serialized with the job.
    #[serde(skip)]
    pub uri: String,
    /// The source URI with its secrets redacted.
    pub source: String,
    pub files: Vec<SourceFile>,
    /// If set, the files are on a local disk that only the node with this `local_id` can read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only_at: Option<String>,
    /// The format options for parsing the files. Only the [`ImportRowParser`] implementation interprets them.
    pub reading: serde_json::Value,
    /// The user that ran the statement.
    pub user: String,
    #[serde(default)]
    pub group_key: String,
    /// The maximum number of invalid records that may be skipped, across all files.
    #[serde(default)]
    pub tolerated_errors: u64,
    #[serde(default)]
    pub on_duplicate: OnDuplicate,
    /// Set if the import runs on behalf of a LOAD DATA statement, which can fall back to ordinary inserts. It
    /// holds the id and `update_ts` that the table had when the statement found it empty. The import fails if
    /// that is no longer true, or as soon as the statement would raise a warning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_into: Option<(TableId, u64)>,
    /// Set if the import runs on behalf of CREATE TABLE … SELECT. It holds the definition of the new table,
    /// which gets its id in the job's first step. Rows are built from this definition, because the table
    /// cannot be looked up by name until all rows are loaded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub creates: Option<Box<TableInfo>>,
    #[serde(flatten)]
    pub found: ImportJobState,
}

/// The policy for rows that share a unique key. Rows are ordered with the table's existing rows first,
/// followed by the rows of the files in file order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnDuplicate {
    /// The import fails with error 1062.
    #[default]
    Error,
    /// The first row is kept.
    Ignore,
    /// The last row is kept.
    Replace,
    /// All conflicting rows from the files are moved to a separate table; see [`ImportInto::conflicts_name`].
    Capture,
}

/// The decisions and results that an import job records as it runs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportJobState {
    /// Whether rows are added directly to the table while other transactions keep writing to it.
    pub in_place: bool,
    /// Whether an in-place import proved impossible, so that the job uses a shadow table and blocks writers.
    pub(crate) writers_wait: bool,
    /// The latest pending timestamp taken for an in-place ingest. The ingested keys block writers until this
    /// timestamp is published or abandoned.
    pub(crate) pending_ts: Option<Timestamp>,
    /// The ids of the physical tables (the partitions, or the table itself) whose existing rows are read.
    pub(crate) with_rows: Vec<TableId>,
    /// The last AUTO_INCREMENT value that the table had allocated before the import.
    pub(crate) last_auto_id: u64,
    /// Whether the foreign keys of new rows are checked against their parent tables.
    pub(crate) checks_foreign_keys: bool,
    /// Whether rows that arrive in key order may be ingested without sorting.
    pub(crate) trusts_order: bool,
    /// The digest of all rows and index entries that the import produced. Verification compares the store
    /// with it.
    pub(crate) made: EntryDigest,
    /// The first AUTO_INCREMENT value that was assigned to an imported row.
    pub first_auto_id: Option<u64>,
    /// The id of the conflicts table. Each shadow table gets a new conflicts table, which is added to the
    /// schema only at the swap and only if it has rows.
    pub(crate) conflicts_id: Option<TableId>,
    /// The number of rows in the conflicts table. These rows are included in `made`.
    pub captured: u64,
    /// An upper bound on the row ids in the conflicts table.
    pub(crate) last_captured_id: u64,
}

impl ImportInto {
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// Returns the first non-empty file, whose first rows are sampled before the job is submitted.
    pub fn first_file(&self) -> Option<&SourceFile> {
        self.files.iter().find(|file| file.bytes > 0)
    }

    /// Returns the name of the table that receives conflicting rows, or `None` if the import does not capture
    /// them.
    pub fn conflicts_name(&self) -> Option<TableName> {
        (self.on_duplicate == OnDuplicate::Capture).then(|| {
            let stem: String = self.table.table.original.chars().take(STEM_CHARS).collect();
            TableName::new(self.table.schema.original.clone(), stem + "_conflicts")
        })
    }

    /// Returns whether the import skips rows with duplicate keys instead of failing.
    pub(crate) fn resolves(&self) -> bool {
        self.on_duplicate != OnDuplicate::Error
    }
}

/// A sample of rows from a trial conversion of the start of the first file.
#[derive(Debug, Default)]
pub struct ImportRowSample {
    /// The rows in storage format, keyed by record key. Generated row ids in these keys are placeholders.
    pub rows: KvBatch,
    /// The fraction of the file that was read, from 0 to 1.
    pub share: f64,
    /// Whether some rows need a generated AUTO_INCREMENT value. In the sample they have a placeholder.
    pub are_numbered: bool,
    /// Whether some rows have an explicit AUTO_INCREMENT value that the table has not allocated yet.
    pub are_ahead: bool,
}

/// Converts the contents of import files to table rows.
#[async_trait]
pub trait ImportRowParser: Send + Sync + 'static {
    /// Converts one part of a file and passes all of its rows to `rows`. Fails with error 8173 if the rows
    /// cannot be added in place.
    async fn make_rows(
        &self,
        import: &ImportInto,
        text: ImportFileReader,
        rows: &mut dyn ImportRowSink,
    ) -> Result<ImportDiagnostics>;
}

/// The warnings, counters and AUTO_INCREMENT values collected while converting file contents to rows.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportDiagnostics {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<JobWarning>,
    /// The number of invalid records that were skipped.
    pub skipped: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_auto_id: Option<u64>,
    /// The greatest explicit AUTO_INCREMENT value in the input.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub greatest_own_id: Option<u64>,
}

impl ImportDiagnostics {
    /// The maximum number of warnings retained, both per file and in total.
    pub const MAX_WARNINGS: usize = 64;

    /// Merges in `later`, which must describe rows that come later in the input.
    pub(crate) fn add(&mut self, later: &ImportDiagnostics) {
        let room = ImportDiagnostics::MAX_WARNINGS.saturating_sub(self.warnings.len());
        self.warnings.extend(later.warnings.iter().take(room).cloned());
        self.skipped += later.skipped;
        self.first_auto_id = self.first_auto_id.or(later.first_auto_id);
        self.greatest_own_id = self.greatest_own_id.max(later.greatest_own_id);
    }
}

#[async_trait]
pub trait ImportRowSink: Send {
    /// Consumes a batch of rows in storage format, keyed by record key, and may modify the batch. `share` is
    /// the fraction of the file part read so far, from 0 to 1.
    async fn take(&mut self, rows: &mut KvBatch, share: f64) -> Result<()>;
}
