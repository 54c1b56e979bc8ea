//! The interface to the stored binary log, which works on any node.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::ErrorClass;
use ilmenite_binlog::{GtidSet, ServerUuid};
use ilmenite_catalog::{BinaryLogInfo, Catalog, Topic};
use ilmenite_error::{Error, Result};
use ilmenite_store::rows::pairs_at;
use ilmenite_store::{Check, ScanOptions, StoreRef, Timestamp, run_txn};
use tokio::time::Instant;

use crate::layout::{
    CHECKPOINT_REQUEST, FIRST_OFFSET, FileRecord, IndexEntry, LogKeys, LogState, ROTATE_REQUEST, file_name,
    file_number, read_files, read_state,
};
use crate::lifecycle::{self, log_is_off};
use crate::reader::LogReader;
use crate::retention::purge;
use crate::reverse_stream::{needed_file, refusal};

/// The time that a statement waits for the producer.
const PRODUCER_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval at which a waiting statement reads the checkpoint, in case a wakeup is lost.
const CHECKPOINT_POLL: Duration = Duration::from_millis(100);

/// A point between two transactions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogPoint {
    pub file: String,
    pub offset: u64,
    /// The GTIDs of all transactions before this point.
    pub executed: GtidSet,
}

impl LogPoint {
    fn new(uuid: ServerUuid, file: u32, offset: u64, last_number: u64) -> LogPoint {
        LogPoint {
            file: file_name(file),
            offset,
            executed: GtidSet::first(uuid, last_number),
        }
    }

    fn at_end(state: &LogState) -> LogPoint {
        LogPoint::new(state.uuid, state.file.number, state.file.size, state.last_number)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogFile {
    pub name: String,
    pub size: u64,
}

/// A handle to the cluster's binary log. Its methods fail with error 1236 if the log has been turned off.
#[derive(Clone)]
pub struct BinaryLog {
    pub(crate) catalog: Arc<Catalog>,
    info: BinaryLogInfo,
}

impl BinaryLog {
    /// Returns the log, or `None` if it is off. Makes no request to the store.
    pub fn of(catalog: &Arc<Catalog>) -> Option<BinaryLog> {
        Some(BinaryLog {
            info: catalog.view().binary_log()?.clone(),
            catalog: catalog.clone(),
        })
    }

    pub fn info(&self) -> &BinaryLogInfo {
        &self.info
    }

    /// Returns the end of the stored log, which may lack the latest commits.
    pub async fn end(&self) -> Result<LogPoint> {
        Ok(LogPoint::at_end(&self.state().await?.0))
    }

    /// Returns the point after every commit that was acknowledged before the call.
    pub async fn current(&self) -> Result<LogPoint> {
        self.point_at(self.store().timestamp().await?).await
    }

    /// Returns the point after all commits up to `ts` and before all later ones. Waits for the producer.
    pub async fn point_at(&self, ts: Timestamp) -> Result<LogPoint> {
        let (state, read_ts) = self.reach(ts).await?;
        let range = LogKeys(state.since).index_rows(ts, state.checkpoint);
        let options = ScanOptions {
            limit: 1,
            bypass_cache: true,
            ..ScanOptions::default()
        };
        let rows = match range.is_empty() {
            true => Vec::new(),
            false => pairs_at(self.store(), range, read_ts, options).await?,
        };
        // The check comes after the read, because a purge deletes index rows from all snapshots.
        let (latest, files) = self.oldest_files(1).await?;
        if latest.since != state.since || files.iter().any(|first| ts < first.since) {
            return Err(Error::binlog_read(format!(
                "The binary log has no position for timestamp {ts}, which is older than its first file"
            )));
        }
        let mut entries = rows.iter().flat_map(|(_, row)| IndexEntry::decode_all(row));
        Ok(match entries.find(|entry| entry.commit_ts > ts) {
            Some(next) => LogPoint::new(state.uuid, next.file, next.offset, next.previous_number),
            None => LogPoint::at_end(&state),
        })
    }

    /// Returns the GTIDs that are in none of the files.
    pub async fn purged(&self) -> Result<GtidSet> {
        let (state, files) = self.oldest_files(1).await?;
        let first = files.first().unwrap_or(&state.file);
        Ok(GtidSet::first(state.uuid, first.previous_number))
    }

    /// Returns the files, oldest first.
    pub async fn files(&self) -> Result<Vec<LogFile>> {
        let (_, files) = self.oldest_files(usize::MAX).await?;
        let files = files.into_iter().map(|file| LogFile {
            name: file_name(file.number),
            size: file.size,
        });
        Ok(files.collect())
    }

    /// Opens a reader at an event of a file. An empty name means the first file.
    pub async fn read_from_position(&self, name: &str, offset: u64) -> Result<LogReader> {
        let is_named = |file: &&FileRecord| name.is_empty() || file_number(name) == Some(file.number);
        let (mut state, mut files) = self.oldest_files(usize::MAX).await?;
        if files.iter().find(is_named).is_none_or(|file| offset > file.size) {
            self.catch_up().await?;
            (state, files) = self.oldest_files(usize::MAX).await?;
        }
        let Some(file) = files.iter().find(is_named) else {
            return Err(Error::binlog_read(format!(
                "Could not find first log file name in binary log index file: '{name}' is purged or unknown"
            )));
        };
        if !(FIRST_OFFSET..=file.size).contains(&offset) {
            return Err(Error::binlog_read(format!(
                "Client requested source to start replication from position {offset}, which is outside '{}'",
                file_name(file.number)
            )));
        }
        let (file, offset) = match offset == file.size && file.number != state.file.number {
            true => (file.number + 1, FIRST_OFFSET),
            false => (file.number, offset),
        };
        let mut reader = LogReader::new(&self.catalog, state.since, file, offset, None);
        reader.check_position().await?;
        Ok(reader)
    }

    /// Opens a reader of the transactions that are not in `executed`.
    pub async fn read_from_gtids(&self, executed: &GtidSet) -> Result<LogReader> {
        let is_ahead = |state: &LogState| {
            let last = executed.ranges(state.uuid).last();
            last.is_some_and(|numbers| numbers.end - 1 > state.last_number)
        };
        let (mut state, mut files) = self.oldest_files(usize::MAX).await?;
        if is_ahead(&state) {
            self.catch_up().await?;
            (state, files) = self.oldest_files(usize::MAX).await?;
        }
        if is_ahead(&state) {
            return Err(Error::binlog_read(
                "Replica has more GTIDs than the source has, using the source's SERVER_UUID. The source may \
                 have been restored to an earlier state. Give the replica a new copy of the data",
            ));
        }
        let known = executed.ranges(state.uuid);
        let first_numbers = known.first().filter(|numbers| numbers.start == 1);
        let complete = first_numbers.map_or(0, |numbers| numbers.end - 1);
        let Some(file) = files.iter().rfind(|file| file.previous_number <= complete) else {
            let first = files.first().unwrap_or(&state.file);
            let missing = GtidSet::first(state.uuid, first.previous_number).subtract(executed);
            return Err(Error::binlog_read(format!(
                "Cannot replicate because the source purged required binary logs, or turned its log off. \
                 Give the replica a new copy of the data. The missing transactions are '{missing}'"
            )));
        };
        let mut retired = state.retired.iter();
        if let Some(earlier) = retired.find(|uuid| known.is_empty() && !executed.ranges(**uuid).is_empty()) {
            return Err(Error::binlog_read(format!(
                "The replica has GTIDs of {earlier}, a binary log that the source has since reset. Give the \
                 replica a new copy of the data, and run RESET BINARY LOGS AND GTIDS on it"
            )));
        }
        let skipped = Some(executed.clone());
        Ok(LogReader::new(
            &self.catalog,
            state.since,
            file.number,
            FIRST_OFFSET,
            skipped,
        ))
    }

    /// Closes the active file after the commits so far, and waits until the next file exists.
    pub async fn rotate(&self) -> Result<()> {
        self.request(ROTATE_REQUEST).await?;
        self.catch_up().await
    }

    /// Purges the files before the one with this name.
    pub async fn purge_to(&self, name: &str) -> Result<()> {
        let (_, files) = self.oldest_files(usize::MAX).await?;
        let number = file_number(name).filter(|number| files.iter().any(|file| file.number == *number));
        let number = number.ok_or_else(Error::unknown_target_binlog)?;
        self.purge_archived(|file| file.number < number).await
    }

    /// Purges the files that were closed before a time, in milliseconds since 1970.
    pub async fn purge_before(&self, unix_ms: u64) -> Result<()> {
        self.purge_archived(|file| file.until.millis() < unix_ms).await
    }

    /// Waits until the archive has the files that `is_old` selects, and purges them.
    async fn purge_archived(&self, is_old: impl Fn(&FileRecord) -> bool) -> Result<()> {
        let (_, files) = self.oldest_files(usize::MAX).await?;
        let Some(last) = files
            .iter()
            .rfind(|file| file.until != Timestamp::MAX && is_old(file))
        else {
            return Ok(());
        };
        if last.number >= needed_file(&self.catalog).await? {
            let name = file_name(last.number);
            return Err(refusal(&format!(
                "the old server has not finished '{name}'; purge the file later"
            )));
        }
        if last.until > self.archived_until().await? {
            self.wait_for_archive(last.until).await.map_err(|mut error| {
                error.message = format!(
                    "cannot purge '{}' before it is archived or STOP BACKUP LOGS is run: {}",
                    file_name(last.number),
                    error.message
                );
                error
            })?;
        }
        purge(&self.catalog, |file| file.until <= last.until && is_old(file)).await
    }

    /// Fails if `reset` would be refused, because the old server of a migration reads the log.
    pub fn check_reset(&self) -> Result<()> {
        lifecycle::check_reset(&self.info)
    }

    /// Deletes all files, and starts an empty log with a new UUID.
    pub async fn reset(&self, first_file: Option<u32>) -> Result<()> {
        lifecycle::reset(&self.catalog, first_file.unwrap_or(1)).await
    }

    pub(crate) fn store(&self) -> &StoreRef {
        self.catalog.store()
    }

    /// Returns the latest state, and the timestamp at which it was read.
    async fn state(&self) -> Result<(LogState, Timestamp)> {
        let ts = self.store().timestamp().await?;
        let state = read_state(self.store(), ts).await?.map(|row| row.value);
        Ok((state.filter(|state| !state.ended).ok_or_else(log_is_off)?, ts))
    }

    pub(crate) async fn oldest_files(&self, limit: usize) -> Result<(LogState, Vec<FileRecord>)> {
        let (state, ts) = self.state().await?;
        let files = read_files(self.store(), &state, ts, limit).await?;
        Ok((state, files))
    }

    /// Waits until the log contains all commits so far. A reader can be ahead of the stored log until then,
    /// because a crash may lose the log's last bytes, which the producer then writes again.
    pub(crate) async fn catch_up(&self) -> Result<()> {
        self.reach(self.store().timestamp().await?).await.map(drop)
    }

    /// Waits until the checkpoint has reached `ts`, and returns the result of `state`.
    pub(crate) async fn reach(&self, ts: Timestamp) -> Result<(LogState, Timestamp)> {
        let mut grown = self.catalog.notifier(Topic::BinaryLog).subscribe();
        let deadline = Instant::now() + PRODUCER_TIMEOUT;
        let mut has_requested = false;
        loop {
            let (state, read_ts) = self.state().await?;
            if state.checkpoint >= ts {
                return Ok((state, read_ts));
            }
            if Instant::now() >= deadline {
                let seconds = read_ts.millis().saturating_sub(state.checkpoint.millis()) / 1000;
                let reason = state.error.as_deref().unwrap_or("try again later");
                let message = format!("the binary log is {seconds} seconds behind the commits: {reason}");
                return Err(Error::other(ErrorClass::Transient, message));
            }
            if !std::mem::replace(&mut has_requested, true) {
                self.request(CHECKPOINT_REQUEST).await?;
            }
            let _ = tokio::time::timeout(CHECKPOINT_POLL, grown.notified()).await;
        }
    }

    pub(crate) async fn request(&self, key: &'static [u8]) -> Result<()> {
        run_txn(self.store(), self.catalog.commit_options()?, |txn| {
            // The value is unique, because the change feed omits a write that changes nothing.
            let written = txn.put(key, txn.start_ts().to_string(), Check::None);
            Box::pin(async move { written.map_err(Error::from) })
        })
        .await
    }
}
