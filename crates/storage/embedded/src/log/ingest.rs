//! Logs an ingest and its outcome.
//!
//! The entries are logged while they are written, but a replica applies them only at the `Publish` record. It
//! would otherwise get versions that the store never had, and its garbage collection would remove the
//! versions below them.
//!
//! SSTs cannot be attached atomically with that record. A metadata row therefore marks the ingest from before
//! the attachment until the batch with the record removes it. If the next startup finds such a row, it looks
//! for the ingest's first and last entry in the store, and logs the outcome.

use std::ops::Bound;
use std::time::Duration;

use fjall::{OwnedWriteBatch, UserKey};

use super::record::{LogRecordBuilder, Record};
use super::{Log, LogPosition, RECORDS_BYTES};
use crate::keyspaces::{Keyspaces, prefix_of};
use crate::meta;
use ilmenite_base::rng;
use ilmenite_store::{Error, Result};

/// The pause after each ingest batch while the spool (the on-disk buffer of unshipped log records) is more
/// than half full.
const INGEST_REST: Duration = Duration::from_millis(100);

fn row_key(stream: u64) -> Vec<u8> {
    [meta::ATTACHING, &stream.to_be_bytes()].concat()
}

/// A running ingest. Dropping it logs that it is abandoned, unless it was published.
pub(crate) struct LoggedIngest<'a> {
    log: &'a Log,
    keyspaces: &'a Keyspaces,
    stream: u64,
    has_row: bool,
    is_published: bool,
}

impl<'a> LoggedIngest<'a> {
    /// Registers an ingest. No base backup can start until it is dropped, because its entries would be
    /// missing both from the backup's snapshot and from the log that follows the backup.
    pub(crate) fn begin(log: &'a Log, keyspaces: &'a Keyspaces) -> Self {
        *log.order.lock() += 1;
        LoggedIngest {
            log,
            keyspaces,
            stream: u64::from_le_bytes(rng::bytes()),
            has_row: false,
            is_published: false,
        }
    }

    pub(crate) fn record(&self, keyspace: &str) -> LogRecordBuilder {
        LogRecordBuilder::ingest_entries(self.stream, keyspace)
    }

    /// Appends a record of ingested entries. If `may_rest` is set, which means that no commit is waiting for
    /// the ingest, it pauses when the buffer of unshipped records is more than half full.
    pub(crate) fn append(&self, record: LogRecordBuilder, may_rest: bool) {
        self.log.append(record);
        let waiting_bytes = {
            let state = self.log.state.lock();
            state.end.offset - state.shipped
        };
        if waiting_bytes >= RECORDS_BYTES as u64 {
            self.log.wanted.notify_one();
        }
        if may_rest && waiting_bytes > self.log.options.spool_bytes / 2 {
            std::thread::sleep(INGEST_REST);
        }
    }

    /// Writes the row for an ingest with these first and last entry keys, after all entries are appended. The
    /// caller must sync the journal before it attaches the SSTs.
    pub(crate) fn prepare_attachment(&mut self, keyspace: &str, first: &[u8], last: &[u8]) -> Result<()> {
        // The entries were dropped if the disk has failed or the log is sealed.
        self.log.check_appendable()?;
        let mut bounds = self.record(keyspace);
        bounds.entry(first, last);
        let end = self.log.state.lock().end;
        let row = [&end.encode()[..], &bounds.finish()].concat();
        self.has_row = true;
        let written = self.keyspaces.meta.insert(row_key(self.stream), row);
        written.map_err(|e| self.keyspaces.map_error(e))
    }

    /// Logs that the ingest takes effect, together with `batch`, which has its entries unless they are
    /// attached.
    pub(crate) fn publish(&mut self, mut batch: OwnedWriteBatch) -> Result<()> {
        let keyspaces = self.keyspaces;
        if self.has_row {
            batch.remove(&keyspaces.meta, row_key(self.stream));
        }
        let record = LogRecordBuilder::publish(self.stream);
        self.log
            .commit(keyspaces, record, batch, false, |batch| keyspaces.commit(batch))?;
        self.is_published = true;
        Ok(())
    }
}

impl Drop for LoggedIngest<'_> {
    fn drop(&mut self) {
        // After a disk failure, only the next startup can determine the outcome.
        if !self.is_published && self.log.health.check().is_ok() {
            if self.has_row
                && let Err(error) = self.keyspaces.meta.remove(row_key(self.stream))
            {
                self.log.health.fail(&error);
            }
            self.log.append(LogRecordBuilder::abandon(self.stream));
        }
        *self.log.order.lock() -= 1;
    }
}

/// An ingest that was attaching its SSTs when the store stopped.
pub(super) struct InterruptedIngest {
    key: UserKey,
    stream: u64,
    /// The log position after the ingest's entries.
    logged_to: LogPosition,
    is_attached: bool,
}

impl InterruptedIngest {
    pub(super) fn load(keyspaces: &Keyspaces) -> Result<Vec<InterruptedIngest>> {
        let (snapshot, mut ingests) = (keyspaces.db.snapshot(), Vec::new());
        for row in keyspaces.meta.prefix(meta::ATTACHING) {
            let (key, row) = row.into_inner().map_err(|e| keyspaces.map_error(e))?;
            let decoded = row.split_at_checked(16).and_then(|(position, mut rest)| {
                let Record::IngestEntries(mut bounds) = Record::take(&mut rest)? else {
                    return None;
                };
                let (first, last) = bounds.entries.entry()?;
                Some((
                    LogPosition::decode(position)?,
                    bounds.stream,
                    prefix_of(bounds.keyspace)?,
                    [first, last],
                ))
            });
            let (logged_to, stream, prefix, entries) = decoded.ok_or_else(|| Error::Damaged {
                path: keyspaces.meta.path().display().to_string(),
                detail: "cannot decode the record of an interrupted ingest".into(),
            })?;
            let is_stored = |entry: &[u8]| -> Result<bool> {
                let Some(keyspace) = keyspaces.lookup(&prefix) else {
                    return Ok(false);
                };
                let only = Bound::Included(entry);
                let found = keyspace.range(&snapshot, (only, only)).next().transpose();
                Ok(found.map_err(|e| keyspace.read_error(e))?.is_some())
            };
            ingests.push(InterruptedIngest {
                key,
                stream,
                logged_to,
                is_attached: is_stored(entries[0])? && is_stored(entries[1])?,
            });
        }
        Ok(ingests)
    }

    /// Returns whether the store has entries of this ingest that a log which ends at `end` has lost.
    pub(super) fn is_missing_from(&self, end: LogPosition) -> bool {
        self.is_attached && end.timeline == self.logged_to.timeline && end.offset < self.logged_to.offset
    }

    pub(super) fn forget(&self, keyspaces: &Keyspaces, batch: &mut OwnedWriteBatch) {
        batch.remove(&keyspaces.meta, self.key.clone());
    }

    /// Logs the ingest's outcome if it took effect, and removes its row.
    pub(super) fn resolve(self, keyspaces: &Keyspaces, log: &Log) -> Result<()> {
        let mut batch = keyspaces.db.batch();
        self.forget(keyspaces, &mut batch);
        let apply = |batch| keyspaces.commit(batch);
        match self.is_attached {
            true => log.commit(
                keyspaces,
                LogRecordBuilder::publish(self.stream),
                batch,
                false,
                apply,
            ),
            false => apply(batch),
        }
    }
}
