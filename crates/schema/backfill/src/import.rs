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
//! idempotent; `ordered_ingest` is the exception. A restarted build fills a new shadow table. If
//! the import resolves duplicate keys, `conflict_resolution` removes the conflicting rows before
//! they are sorted.
//!
//! This module defines [`RowSource`], through which the backfill receives the new rows. The node passes an
//! implementation to the backfill at construction, because converting input to rows needs expression
//! evaluation and the rules of LOAD DATA. The statement's parameters are in `ilmenite_alter`.

use std::ops::Range;

use ilmenite_alter::{ImportInto, JobWarning, Result, SourceFile};
use ilmenite_boxed_async::boxed_async;
use ilmenite_store::KvBatch;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

/// The part of a subtask's memory budget that a [`RowSource`] may use: the input in flight and the rows built
/// from it.
pub const READING_BYTES: u64 = 12 << 20;

/// A sample of rows from a trial conversion of the start of the first file.
#[derive(Debug, Default)]
pub struct ImportRowSample {
    /// The rows in storage format, keyed by record key. Generated row ids in these keys are placeholders.
    pub rows: KvBatch,
    /// The fraction of the file that was read, from 0 to 1.
    pub share: f64,
    /// Whether some rows need a generated AUTO_INCREMENT value. The sample contains a placeholder instead of
    /// that value.
    pub needs_auto_ids: bool,
    /// Whether some rows have an explicit AUTO_INCREMENT value that the table has not allocated yet.
    pub has_unallocated_ids: bool,
}

/// One independently readable part of an import's input.
pub struct ImportPart<'a> {
    pub import: &'a ImportInto,
    /// The URI of the import's files, including any credentials.
    pub uri: &'a str,
    pub file: &'a SourceFile,
    /// The part's byte range in the file.
    pub range: Range<u64>,
    pub cancel: &'a CancellationToken,
}

/// The source of an import's new rows, which come from data files or from the encoded rows of a query.
#[boxed_async]
pub trait RowSource: Send + Sync + 'static {
    /// Passes all rows of one part to `rows`. Fails with error 8173 if the import writes directly to a table
    /// in use and these rows cannot be added that way.
    async fn read(&self, part: ImportPart<'_>, rows: &mut dyn ImportRowSink) -> Result<ImportDiagnostics>;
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
        let free_slots = ImportDiagnostics::MAX_WARNINGS.saturating_sub(self.warnings.len());
        self.warnings
            .extend(later.warnings.iter().take(free_slots).cloned());
        self.skipped += later.skipped;
        self.first_auto_id = self.first_auto_id.or(later.first_auto_id);
        self.greatest_own_id = self.greatest_own_id.max(later.greatest_own_id);
    }
}

#[boxed_async]
pub trait ImportRowSink: Send {
    /// Consumes a batch of rows in storage format, keyed by record key, and may modify the batch. `share` is
    /// the fraction of the file part read so far, from 0 to 1.
    async fn take(&mut self, rows: &mut KvBatch, share: f64) -> Result<()>;
}
