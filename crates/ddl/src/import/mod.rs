//! IMPORT INTO: the rows of files are added to a table.
//!
//! The table gets a successor, another one of the same definition that no schema knows yet, as TRUNCATE makes it. The task
//! `backfill` fills it: its first step reads parts of files, and the rows that the table has, and what it sorts is whole rows with all their
//! entries (`COPIES`), as where a table is divided otherwise. What was read, what was ingested, and what is there in the end
//! add up to the same. Then one schema version puts the successor in the table's place. So nobody sees a row before all are
//! there; and where anything fails, the successor's keys are deleted, and the table is as it was.
//!
//! From the first step to the last, paused or not, the job holds the lock to read of the table, and of those it refers to: others
//! see them as they were, and who wants to write waits, for no longer than `lock_wait_timeout`. For the switch it has the table for itself.
//!
//! Where the table has rows and the store has `PendingIngests`, they are added *in place* instead: what is ingested goes right into the
//! table, where nobody sees it before the job's last step publishes it. Its rows stay where they are, and others go on to write, but for
//! the keys that are ingested. Verification finds the keys that are not free: those that rows have end the import with 1062. Where somebody
//! has only been at one meanwhile, or conflicts were to be resolved without knowing of it, the import begins anew, with a successor. So it
//! does at the first row with an AUTO_INCREMENT value that the table has not given out yet: a writer might be given the same.
//!
//! Where the import is to create its table, the job begins with an empty one that is not public, for the counters that rows are numbered
//! by. Its successor is the first that anybody sees; where anything fails, both go.
//!
//! Rows are numbered, and defaults evaluated, as they are read. Read again after a failure they may be others, so what is ingested
//! comes from sorted runs, and twice is once; `backfill::in_order` has the exception. A build that begins anew fills another successor.
//! Where rows may have the keys of others, `backfill::resolve` leaves some out before they are sorted.
//!
//! - `files`: which files a URI names; `text`: what is in one, unpacked;
//! - this file: what a job keeps of the statement, and [`MakeRows`], which the crates above bring: what a text means takes
//!   expressions and rules of statements.

mod files;
mod text;
mod unpack;

use async_trait::async_trait;
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_store::{EntryDigest, KvBatch, Timestamp};
use serde::{Deserialize, Serialize};

pub use files::{SourceFile, find_files, local_path};
pub use text::FileText;
pub(crate) use text::READING_BYTES;

use crate::error::Result;
use crate::statement::{JobWarning, TableName};

/// Of a table's name, what leaves room for `_conflicts` in another.
const STEM_CHARS: usize = 54;

/// What is imported. The URI, secrets and all, is in a row of its own that nobody shows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ImportInto {
    pub table: TableName,
    /// Only until the job is queued.
    #[serde(skip)]
    pub uri: String,
    /// The URI without its secrets.
    pub source: String,
    pub files: Vec<SourceFile>,
    /// The files are on a disk of the node with this `local_id`, and of no other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only_at: Option<String>,
    /// How they are to be read: a matter of [`MakeRows`].
    pub reading: serde_json::Value,
    /// Whose statement it is.
    pub user: String,
    #[serde(default)]
    pub group_key: String,
    /// So many records of which no row can be made are left out, in all files together.
    #[serde(default)]
    pub tolerated_errors: u64,
    #[serde(default)]
    pub on_duplicate: OnDuplicate,
    /// It stands for a LOAD DATA, which can do without it, and has found the table empty with this id and `update_ts`. It ends with an
    /// error where that is so no more, and as soon as the statement would have something to remark.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_into: Option<(TableId, u64)>,
    /// It stands for a CREATE TABLE … SELECT of this table, which has its id from the job's first step on. Rows are made by this
    /// definition: no name leads to it before they are all there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub creates: Option<Box<TableInfo>>,
    #[serde(flatten)]
    pub found: Found,
}

/// What becomes of rows that have a unique key in common. Those of the table come first, then those of the files, in their order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnDuplicate {
    /// 1062.
    #[default]
    Error,
    /// The first stays.
    Ignore,
    /// The last stays.
    Replace,
    /// None of the files' stays: they go to a table of their own, see [`ImportInto::conflicts_name`].
    Capture,
}

/// What the job finds out as it goes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Found {
    /// Rows are added to the table itself, while others write to it.
    pub in_place: bool,
    /// That has turned out to be no way.
    pub(crate) writers_wait: bool,
    /// The last snapshot that was taken to ingest at in place: until it is published or abandoned, it holds up others.
    pub(crate) pending_ts: Option<Timestamp>,
    /// The table's partitions, or itself, whose rows are read.
    pub(crate) with_rows: Vec<TableId>,
    /// The last AUTO_INCREMENT value given out before.
    pub(crate) last_auto_id: u64,
    /// What new rows refer to is looked for.
    pub(crate) checks_foreign_keys: bool,
    /// Rows that come in the order of their keys need not be sorted.
    pub(crate) trusts_order: bool,
    /// All rows and entries that were made: what the store has to have.
    pub(crate) made: EntryDigest,
    /// The first AUTO_INCREMENT value that a row was given.
    pub first_auto_id: Option<u64>,
    /// The table that rows are captured in. Each successor has another, and no schema has it before the switch, or without rows.
    pub(crate) conflicts_id: Option<TableId>,
    /// Its rows: they are among those that were made.
    pub captured: u64,
    /// None of them has a greater row id.
    pub(crate) last_captured_id: u64,
}

impl ImportInto {
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// The file whose first rows are looked at before there is a job.
    pub fn first_file(&self) -> Option<&SourceFile> {
        self.files.iter().find(|file| file.bytes > 0)
    }

    /// Of the table that captured rows are in, should there be any. `None`: none are captured.
    pub fn conflicts_name(&self) -> Option<TableName> {
        (self.on_duplicate == OnDuplicate::Capture).then(|| {
            let stem: String = self.table.table.original.chars().take(STEM_CHARS).collect();
            TableName::new(self.table.schema.original.clone(), stem + "_conflicts")
        })
    }

    /// Are rows left out that have the keys of others?
    pub(crate) fn resolves(&self) -> bool {
        self.on_duplicate != OnDuplicate::Error
    }
}

/// What the first file begins with, made on trial.
#[derive(Debug, Default)]
pub struct FirstRows {
    /// As they are stored, each under the key of a record. Row ids among these mean nothing.
    pub rows: KvBatch,
    /// Of the file, from 0 to 1.
    pub share: f64,
    /// Some would be given an AUTO_INCREMENT value, and have any for now.
    pub are_numbered: bool,
    /// Some bring one along that the table has not given out yet.
    pub are_ahead: bool,
}

/// Makes rows of text.
#[async_trait]
pub trait MakeRows: Send + Sync + 'static {
    /// All rows of one part of a file. Errors: 8173 where they cannot be added in place.
    async fn make_rows(
        &self,
        import: &ImportInto,
        text: FileText,
        rows: &mut dyn TakeRows,
    ) -> Result<Remarks>;
}

/// What there is to say of rows that were made.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Remarks {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<JobWarning>,
    /// Records that were left out.
    pub skipped: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_auto_id: Option<u64>,
    /// The greatest AUTO_INCREMENT value that a row has brought along.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub greatest_own_id: Option<u64>,
}

impl Remarks {
    /// Kept of a file, and of all.
    pub const MAX_WARNINGS: usize = 64;

    /// `later`: of rows that come behind these.
    pub(crate) fn add(&mut self, later: &Remarks) {
        let room = Remarks::MAX_WARNINGS.saturating_sub(self.warnings.len());
        self.warnings.extend(later.warnings.iter().take(room).cloned());
        self.skipped += later.skipped;
        self.first_auto_id = self.first_auto_id.or(later.first_auto_id);
        self.greatest_own_id = self.greatest_own_id.max(later.greatest_own_id);
    }
}

#[async_trait]
pub trait TakeRows: Send {
    /// Rows as they are stored, each under the key of a record; they may be changed. With them `share` of the part is read, from 0 to 1.
    async fn take(&mut self, rows: &mut KvBatch, share: f64) -> Result<()>;
}
