//! The API through which the log shipper reads the replication log and reports its progress.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use fjall::PersistMode;
use tokio::sync::{mpsc, oneshot};

use super::record::Record;
use super::{BaseBackupReader, Log, LogPosition, RECORDS_BYTES};
use crate::core::Core;
use crate::store::EmbeddedStore;
use ilmenite_fjall_internals::map_io;
use ilmenite_store::{Error, LogShippingStatus, Result, Timestamp};

/// A run of consecutive log records.
pub struct LogRecords {
    pub from: LogPosition,
    pub bytes: Vec<u8>,
    /// A timestamp up to which all commits are contained in these records or earlier ones. Zero means that
    /// the records give no such guarantee.
    pub until: Timestamp,
    /// The value of `ShippedLog::batches_end` once these records are shipped.
    pub batches_end: u64,
    /// Whether more records are already available.
    pub more: bool,
}

/// A handle to a store's replication log, for use by the log shipper.
#[derive(Clone)]
pub struct StoreLog {
    pub(super) core: Arc<Core>,
    pub(super) log: Arc<Log>,
}

impl EmbeddedStore {
    /// Returns the replication log, or `None` if the store was opened without `EmbeddedOptions::log`.
    pub fn log(&self) -> Option<StoreLog> {
        Some(StoreLog {
            log: self.core.log.clone()?,
            core: self.core.clone(),
        })
    }
}

impl Log {
    pub(crate) fn shipping(&self) -> LogShippingStatus {
        let state = self.state.lock();
        LogShippingStatus {
            is_sync: self.options.sync,
            waiting_bytes: state.end.offset - state.shipped,
            has_base: state.has_base,
            ..state.shown.clone()
        }
    }

    /// Waits until the log shipper has updated the standbys in `shipping`.
    pub(crate) async fn read_standby_reports(&self) -> Result<()> {
        let reading = async {
            let (request, reply) = oneshot::channel();
            self.report_requests.get()?.send(request).await.ok()?;
            reply.await.ok()
        };
        let reason = match tokio::time::timeout(REPORT_TIMEOUT, reading).await {
            Ok(Some(Ok(()))) => return Ok(()),
            Ok(Some(Err(error))) => error,
            Ok(None) => "the store is stopping or switching over".into(),
            Err(_) => "the log archive does not respond".into(),
        };
        Err(Error::Invalid(format!(
            "cannot read the reports of the standbys: {reason}"
        )))
    }
}

/// The channel for the reply to a request to read the reports of the standbys.
pub type ReportRequest = oneshot::Sender<std::result::Result<(), String>>;

/// The time limit for such a request. It is below that of a node's calls to `ilmenite store`.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

impl StoreLog {
    /// Returns the requests to read the reports of the standbys. Only the first caller receives any.
    pub fn report_requests(&self) -> mpsc::Receiver<ReportRequest> {
        let (requests, receiver) = mpsc::channel(1);
        self.log.report_requests.get_or_init(|| requests);
        receiver
    }

    /// Resumes shipping from `at`, the end of the previously shipped log. It must be called before any write.
    /// If the local log cannot continue from that position, a new timeline begins.
    pub fn resume_at(&self, at: LogPosition) {
        let _order = self.log.order.lock();
        let mut state = self.log.state.lock();
        if state.end.has_reached(at) && state.spool.start() <= at.offset {
            state.shipped = at.offset;
        } else {
            drop(state);
            self.log
                .start_new_timeline(&"the store was modified without log shipping, or the machine crashed");
        }
    }

    pub fn end(&self) -> LogPosition {
        self.log.state.lock().end
    }

    /// Returns `Unavailable` if the store's disk has failed, or has not completed a write for `limit`.
    pub fn check_disk(&self, limit: Duration) -> Result<()> {
        self.log.health.check_responsive(limit)
    }

    /// Reads the next unshipped records, if there are any. It first syncs their changes, because a store that
    /// lost them in a power failure could not continue the archived log. This call blocks.
    pub fn read(&self) -> Result<LogRecords> {
        let _writing = self.log.health.begin_write();
        loop {
            // Take the timestamp first, so that every commit up to it is already in the log.
            let now = self.core.oracle.timestamp()?;
            match self.read_spool(now) {
                Ok(records) => return self.sync(&records).map(|()| records),
                // Discard the unreadable spool files and restart the log on a new timeline. The spool is then
                // empty, so the next iteration cannot fail in the same way.
                Err(error) => {
                    let _order = self.log.order.lock();
                    self.log.health.check()?;
                    self.log
                        .start_new_timeline(&format!("cannot read the log spool files: {error}"));
                }
            }
        }
    }

    /// Reads the next unshipped records without writing to the disk, which has failed. This call blocks.
    pub fn read_remainder(&self) -> Result<LogRecords> {
        self.read_spool(Timestamp::ZERO)
            .map_err(|e| map_io(&self.log.directory, &e))
    }

    fn read_spool(&self, now: Timestamp) -> std::io::Result<LogRecords> {
        let (place, from, end, applied) = {
            let state = self.log.state.lock();
            let (offset, end) = (state.shipped, state.end);
            (
                state.spool.place(offset),
                LogPosition { offset, ..end },
                end.offset,
                state.applied,
            )
        };
        let bytes = match place.filter(|_| from.offset < end) {
            Some(place) => place.read(RECORDS_BYTES, end.min(place.file_end) - from.offset)?,
            None => Vec::new(),
        };
        let (last, to) = (last_batch(&bytes)?, from.offset + bytes.len() as u64);
        Ok(LogRecords {
            from,
            bytes,
            until: if to < end { last } else { now.max(last) },
            batches_end: applied.min(to),
            more: to < end,
        })
    }

    fn sync(&self, records: &LogRecords) -> Result<()> {
        let (end, synced) = {
            let state = self.log.state.lock();
            (state.end, state.synced)
        };
        if !self.core.options.sync || synced >= records.from.offset + records.bytes.len() as u64 {
            return Ok(());
        }
        let keyspaces = &self.core.keyspaces;
        keyspaces
            .db
            .persist(PersistMode::SyncData)
            .map_err(|e| keyspaces.map_error(e))?;
        let mut state = self.log.state.lock();
        if state.end.timeline == end.timeline {
            state.synced = state.synced.max(end.offset);
        }
        Ok(())
    }

    /// Records that the log is shipped up to `end`, including all commits up to `until`, and deletes spool
    /// files that are no longer needed. This call blocks.
    pub fn shipped(&self, end: LogPosition, until: Timestamp) {
        let mut state = self.log.state.lock();
        if state.end.timeline != end.timeline {
            return;
        }
        state.shipped = end.offset;
        if state.has_base {
            state.shown.until = state.shown.until.max(until);
        }
        let needed = state.shipped.min(state.applied);
        let gone = state.spool.trim(needed);
        drop(state);
        self.log.notify_progress();
        for (path, _open) in gone {
            if let Err(error) = std::fs::remove_file(&path) {
                tracing::warn!(path = %path.display(), %error, "cannot delete a log spool file that has been shipped");
            }
        }
    }

    /// Returns the position up to which the log has been shipped.
    pub fn shipped_to(&self) -> LogPosition {
        let state = self.log.state.lock();
        LogPosition {
            offset: state.shipped,
            ..state.end
        }
    }

    /// Starts a base backup of the store's current state. Returns `None` while an ingest is running, and
    /// after a disk failure. This call blocks.
    pub fn base(&self) -> Option<BaseBackupReader> {
        let ingests = self.log.order.lock();
        (*ingests == 0 && self.log.health.check().is_ok())
            .then(|| BaseBackupReader::of(&self.core, self.end()))
    }

    /// Records the timeline (a stretch of the log without gaps) for which a base backup has been shipped.
    /// `None` means that there is no base backup.
    pub fn based(&self, timeline: Option<u64>) {
        let mut state = self.log.state.lock();
        state.has_base = timeline == Some(state.end.timeline);
        drop(state);
        self.log.notify_progress();
    }

    /// Waits until the log should be shipped ahead of schedule, because a commit is waiting or much data has
    /// accumulated.
    pub async fn wanted(&self) {
        self.log.wanted.notified().await;
    }

    /// Waits until the store's current state can be restored from a base backup and the shipped log.
    pub async fn all_shipped(&self) {
        self.log.shipped().await;
    }

    /// Sets the end of the log lease. From `end` on, the store rejects all requests until the lease is
    /// extended.
    pub fn lease_until(&self, end: Instant) {
        let end_ms = end.saturating_duration_since(self.log.opened).as_millis();
        self.log.lease_end_ms.store(end_ms as u64, Ordering::Release);
    }

    /// Updates the shipping status that is shown to users, and returns the complete status.
    pub fn show(&self, change: impl FnOnce(&mut LogShippingStatus)) -> LogShippingStatus {
        change(&mut self.log.state.lock().shown);
        self.log.shipping()
    }
}

/// Validates all the records and returns the timestamp of the last batch among them, or zero if there is no
/// batch.
fn last_batch(mut bytes: &[u8]) -> std::io::Result<Timestamp> {
    let mut last = Timestamp::ZERO;
    while !bytes.is_empty() {
        if let Record::Batch(ts, _) = Record::take(&mut bytes).ok_or(std::io::ErrorKind::InvalidData)? {
            last = ts;
        }
    }
    Ok(last)
}
