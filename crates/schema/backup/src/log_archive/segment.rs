//! Defines and writes the segments of the archive.
//!
//! A segment is the directory `binlog/UNTIL-AFTER-ARCHIVE-ATTEMPT`, with these objects:
//!
//! | Object | Contents |
//! |---|---|
//! | `records/…` | Runs of `records`: row events and counter values |
//! | `copy-N/…` | The runs of one table, as in a backup |
//! | `manifest-BYTES` | The `Segment`, which is written last |
//! | `gap` | Instead of all others: the reason why the changes of this period are not archived |
//!
//! BYTES is the size of the other objects, so that a listing reveals a missing one.

use ilmenite_base::rng;
use ilmenite_catalog::{DatabaseProgram, ProgramId, SchemaId, SchemaInfo, TableId, TableInfo};
use ilmenite_sort::{RunMeta, RunSetWriter, WriterOptions};
use ilmenite_store::{StoreRef, Timestamp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{ArchiveHead, DIRECTORY, FORMAT, LogArchive, Record};
use crate::contents::BackupContents;
use crate::document;
use crate::error::{Error, Result};
use crate::runs::{copy_ranges, finish_runs};
use crate::table_backup::TableBackup;

pub(super) const MANIFEST_PREFIX: &str = "manifest-";
pub(super) const GAP: &str = "gap";
/// The memory budget of a run writer.
const WRITER_BYTES: usize = 32 << 20;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Segment {
    /// The changes with their commit timestamps, in commit order.
    pub changes: Vec<(Timestamp, DefinitionChange)>,
    pub records: Vec<RunMeta>,
}

/// The new definition of one object, in the catalog's own form, or its removal.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DefinitionChange {
    Database(SchemaInfo),
    DropDatabase(SchemaId),
    Table {
        database: SchemaId,
        table: Box<TableBackup>,
        /// All rows and index entries at the commit, if the table is new or its rows were rewritten.
        copy: Option<Vec<RunMeta>>,
    },
    DropTable(TableId),
    Program(SchemaId, DatabaseProgram),
    DropProgram(ProgramId),
}

/// The name of a segment, which has the commits after `after`, up to and including `until`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SegmentName {
    pub until: Timestamp,
    pub after: Timestamp,
    /// The `ArchiveHead::since` of the archive, from which a lost head can be derived.
    pub archive: Timestamp,
    /// A random id, which keeps a former DDL owner from overwriting its successor's objects.
    attempt: String,
}

impl SegmentName {
    fn new(head: &ArchiveHead, after: Timestamp, until: Timestamp) -> SegmentName {
        SegmentName {
            until,
            after,
            archive: head.since,
            attempt: rng::hex_id(),
        }
    }

    pub(super) fn path(&self, object: &str) -> String {
        format!(
            "{DIRECTORY}/{:020}-{:020}-{}-{}/{object}",
            self.until.0, self.after.0, self.archive.0, self.attempt
        )
    }
}

/// Splits a result of `SegmentName::path` into the segment and the object.
pub(super) fn parse_path(path: &str) -> Option<(SegmentName, &str)> {
    let (directory, object) = path.strip_prefix(DIRECTORY)?.strip_prefix('/')?.split_once('/')?;
    let mut parts = directory.split('-');
    let name = SegmentName {
        until: Timestamp(parts.next()?.parse().ok()?),
        after: Timestamp(parts.next()?.parse().ok()?),
        archive: Timestamp(parts.next()?.parse().ok()?),
        attempt: parts.next()?.to_owned(),
    };
    Some((name, object))
}

impl LogArchive {
    /// Starts the segment that extends the archive from `head` to `until`.
    pub fn begin_segment(&self, head: &ArchiveHead, until: Timestamp) -> SegmentWriter {
        let name = SegmentName::new(head, head.segments_until, until);
        SegmentWriter {
            archive: self.clone(),
            head: ArchiveHead {
                until,
                ..head.clone()
            },
            records: self.run_writer(name.path("records")),
            name,
            record_count: 0,
            changes: Vec::new(),
            copied_bytes: 0,
        }
    }

    /// Records that the changes between `head` and `until` are not archived, and returns the new head.
    pub async fn write_gap(&self, head: &ArchiveHead, until: Timestamp, reason: &str) -> Result<ArchiveHead> {
        if head.segments_until < head.until {
            let idle = SegmentName::new(head, head.segments_until, head.until);
            self.put(&idle.path(&format!("{MANIFEST_PREFIX}0")), &Segment::default())
                .await?;
        }
        self.put(&SegmentName::new(head, head.until, until).path(GAP), &reason)
            .await?;
        Ok(ArchiveHead {
            segments_until: until,
            until,
            ..head.clone()
        })
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        let found = document::read(&self.storage, path, FORMAT, &self.cancel).await?;
        found.ok_or_else(|| Error::Damaged(format!("'{path}' is missing")))
    }

    async fn put(&self, path: &str, value: &(impl Serialize + Sync)) -> Result<()> {
        Ok(self
            .storage
            .put(path, document::encode(value, FORMAT)?, &self.cancel)
            .await?)
    }

    fn run_writer(&self, prefix: String) -> RunSetWriter {
        let options = WriterOptions::for_budget(WRITER_BYTES, &self.storage);
        RunSetWriter::new(&self.storage, prefix, 0, options, &self.cancel)
    }
}

/// Writes one segment. The changes and the records must each be added in commit order.
pub struct SegmentWriter {
    archive: LogArchive,
    name: SegmentName,
    head: ArchiveHead,
    records: RunSetWriter,
    record_count: u64,
    changes: Vec<(Timestamp, DefinitionChange)>,
    copied_bytes: u64,
}

impl SegmentWriter {
    pub fn add_change(&mut self, commit_ts: Timestamp, change: DefinitionChange) {
        self.changes.push((commit_ts, change));
    }

    /// Copies a table as of `ts`, and returns the runs for the next change.
    pub async fn copy_table(
        &mut self,
        store: &StoreRef,
        ts: Timestamp,
        table: &TableInfo,
    ) -> Result<Vec<RunMeta>> {
        let prefix = self.name.path(&format!("copy-{}", self.changes.len()));
        let contents = BackupContents::new([table].into_iter());
        let runs = copy_ranges(store, ts, contents, self.archive.run_writer(prefix)).await?;
        self.copied_bytes += stored_bytes(&runs);
        Ok(runs)
    }

    pub async fn add_record(&mut self, commit_ts: Timestamp, record: &Record) -> Result<()> {
        let (key, value) = record.encode(commit_ts, self.record_count);
        self.record_count += 1;
        if self.records.push(&key, &value)? {
            self.records.flush().await?;
        }
        Ok(())
    }

    /// Writes the manifest unless the segment is empty, and returns the new head.
    pub async fn finish(mut self) -> Result<ArchiveHead> {
        if self.record_count > 0 || !self.changes.is_empty() {
            let segment = Segment {
                changes: self.changes,
                records: finish_runs(self.records).await?,
            };
            let bytes = self.copied_bytes + stored_bytes(&segment.records);
            let path = self.name.path(&format!("{MANIFEST_PREFIX}{bytes}"));
            self.archive.put(&path, &segment).await?;
            self.head.segments_until = self.name.until;
        }
        Ok(self.head)
    }

    /// Deletes the objects that were written so far, so that repeated failures do not fill the destination.
    pub async fn discard(self) {
        drop(self.records);
        let LogArchive { storage, cancel } = &self.archive;
        if let Err(error) = storage
            .delete_prefix(self.name.path("").trim_end_matches('/'), cancel)
            .await
        {
            tracing::debug!(%error, "cannot delete an unfinished segment; it expires with the backups");
        }
    }
}

fn stored_bytes(runs: &[RunMeta]) -> u64 {
    runs.iter().map(|run| run.stored_bytes).sum()
}
