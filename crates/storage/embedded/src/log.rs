//! The replication log: an ordered sequence of all changes to the store, used for backups and standbys.
//!
//! The log is physical: its records contain the entries written to each partition (`record`), and it knows
//! nothing about transactions, jobs or where a partition is stored. A base backup (`base_backup`) and the following records, applied up to any
//! record (`replica`), produce **the state that a crash at that moment would have left**. Normal recovery
//! does the rest when that directory is opened. Garbage collection logs only its safe point, not the versions
//! that it removes. An ingest takes effect at the record of its outcome (`ingest`, `held_ingests`), and
//! `checksum` lets a replica verify that it equals the store.
//!
//! A batch is first written to the `spool`, then applied together with its log position, and only then made
//! available to the shipper. After a process crash, the log therefore resumes exactly at the store's state.
//! If it cannot resume (a machine crash lost unshipped records, the spool was full, or the store was opened
//! without a log), a new *timeline* begins, which is unusable until it has its own base backup. Commits never
//! wait for spool space. After a disk failure, the log accepts no more records, and the next startup
//! continues it as after a crash.

pub(crate) mod base_backup;
pub(crate) mod checksum;
mod held_ingests;
mod ingest;
mod open;
mod position;
mod record;
mod replica;
mod shipping;
mod spool;
mod switchover;
mod synchronous;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use fjall::OwnedWriteBatch;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::io::Errno;
use tokio::sync::{Notify, mpsc};

use crate::disk_health::{DiskHealth, MIN_DISK_STALL};
use crate::keyspaces::Keyspaces;
use crate::meta;
use crate::options::LogOptions;
use ilmenite_store::{Error, LogShippingStatus, Result, Timestamp};

pub use base_backup::BaseBackupReader;
pub(crate) use ingest::LoggedIngest;
pub(crate) use open::{check_unlogged, open};
use position::ChecksumCursor;
pub use position::{LogPosition, ShippedLog};
pub(crate) use record::{LogRecordBuilder, Record};
pub use replica::{Replica, ReplicaCondition};
pub use shipping::{LogRecords, ReportRequest, StoreLog};
use spool::Spool;
pub use switchover::SwitchoverRequest;

const DIRECTORY: &str = "log";
/// The maximum number of bytes read for shipping at a time, unless a single record is larger.
const RECORDS_BYTES: usize = 8 << 20;

impl LogPosition {
    fn stored(keyspaces: &Keyspaces) -> Result<Option<LogPosition>> {
        let row = keyspaces.meta.get(meta::LOG_POSITION);
        let row = row.map_err(|e| keyspaces.map_error(e))?;
        Ok(row.and_then(|row| LogPosition::decode(&row)))
    }
}

pub(crate) struct Log {
    options: LogOptions,
    directory: PathBuf,
    health: Arc<DiskHealth>,
    /// The position at which the next checksum starts.
    next_checksum: Mutex<ChecksumCursor>,
    /// The mutex that orders records. It is held while a record is written and its batch is applied. Its
    /// value is the number of running ingests.
    order: Mutex<usize>,
    /// The log's state. This mutex is held only briefly, and is taken after `order` if both are needed.
    state: Mutex<State>,
    /// A signal that asks the shipper to ship now, because a commit is waiting or much data has accumulated.
    wanted: Notify,
    /// A signal that shipping has made progress or that the timeline has changed.
    progressed: Notify,
    /// The same signal for the committer thread, which waits with the mutex `state`.
    wake_committer: Condvar,
    opened: Instant,
    /// The time at which this store's lease on the replication log expires, in milliseconds after `opened`.
    /// No standby can take over before then.
    lease_end_ms: AtomicU64,
    switchover_requests: OnceLock<mpsc::Sender<SwitchoverRequest>>,
    report_requests: OnceLock<mpsc::Sender<ReportRequest>>,
    /// Whether a switchover has ended the log.
    is_sealed: AtomicBool,
}

struct State {
    spool: Spool,
    end: LogPosition,
    /// The log offset at which the last applied batch ends. Crash recovery reads the spool from this offset.
    applied: u64,
    /// The log offset up to which the store's changes are known to be synced.
    synced: u64,
    /// The log offset up to which records have been shipped.
    shipped: u64,
    /// Whether a base backup has been shipped for the current timeline (a stretch of the log without gaps),
    /// so that the store can be restored from the shipped data.
    has_base: bool,
    shown: LogShippingStatus,
    /// The transactions whose callers have stopped waiting for synchronous shipping, and whose commits are
    /// still queued or unshipped.
    undecided: Vec<Timestamp>,
}

fn is_replica(keyspaces: &Keyspaces) -> Result<bool> {
    let found = keyspaces.meta.contains_key(meta::REPLICA);
    found.map_err(|e| keyspaces.map_error(e))
}

/// Returns the log directory of the store at `path`. The log shipper may keep its own files there.
pub fn log_directory(path: &Path) -> PathBuf {
    path.join(DIRECTORY)
}

impl Log {
    /// Appends `record` to the log and applies the corresponding batch, together with the new log position.
    /// `is_synced` specifies whether applying the batch syncs the journal.
    pub(crate) fn commit(
        &self,
        keyspaces: &Keyspaces,
        record: LogRecordBuilder,
        mut batch: OwnedWriteBatch,
        is_synced: bool,
        apply: impl FnOnce(OwnedWriteBatch) -> Result<()>,
    ) -> Result<()> {
        let record = record.finish();
        let _order = self.order.lock();
        let end = self.write(&record)?;
        batch.insert(&keyspaces.meta, meta::LOG_POSITION, end.encode());
        // The batch may have been written despite an error. After a disk failure, the next startup finds out.
        // Otherwise the log may no longer match the store, and needs a new timeline.
        apply(batch).inspect_err(|error| {
            if self.health.check().is_ok() {
                self.start_new_timeline(error);
            }
        })?;
        let mut state = self.state.lock();
        (state.end, state.applied) = (end, end.offset);
        if is_synced {
            state.synced = end.offset;
        }
        Ok(())
    }

    /// Appends a record that needs no batch. After a disk failure the record is dropped, as in a crash.
    pub(crate) fn append(&self, record: LogRecordBuilder) {
        let record = record.finish();
        self.append_in_order(&record, &self.order.lock());
    }

    fn append_in_order(&self, record: &[u8], _order: &MutexGuard<'_, usize>) {
        if let Ok(end) = self.write(record) {
            self.state.lock().end = end;
        }
    }

    /// Writes the record to the spool (the on-disk buffer of unshipped records) and returns the new end of
    /// the log. Returns an error only if the disk has failed or the log is sealed. If the spool is full or
    /// otherwise unusable, the record is dropped and the log restarts on a new timeline. The caller must hold the
    /// `order` mutex.
    fn write(&self, record: &[u8]) -> Result<LogPosition> {
        self.check_appendable()?;
        let (place, mut end, waiting_bytes) = {
            let mut state = self.state.lock();
            let end = state.end;
            (state.spool.place_for(end.offset), end, end.offset - state.shipped)
        };
        let written = match waiting_bytes < self.options.spool_bytes {
            true => place.and_then(|place| place.write(record)),
            false => Err(std::io::Error::other(format!(
                "the log spool is full: {waiting_bytes} bytes are waiting to be shipped to the log archive"
            ))),
        };
        match written {
            Ok(()) => end.offset += record.len() as u64,
            // A new timeline would discard the unshipped commits, which a standby is about to need.
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::IO | Errno::ROFS)) => {
                self.health.fail(&error);
                self.health.check()?;
            }
            Err(error) => {
                self.start_new_timeline(&error);
                end = self.state.lock().end;
            }
        }
        Ok(end)
    }

    /// Discards all unshipped records and restarts the log on a new timeline, which needs a new base backup.
    /// The caller must hold the `order` mutex.
    fn start_new_timeline(&self, reason: &dyn std::fmt::Display) {
        tracing::error!(%reason, "the replication log has a gap; later commits cannot be restored from it until a new base \
             backup is shipped");
        let end = LogPosition::of_new_timeline();
        // If the spool file cannot be created, use an empty spool. The next record retries the creation.
        let empty = |_| Spool::empty(&self.directory, end.timeline);
        let spool = Spool::begin(&self.directory, end).unwrap_or_else(empty);
        let mut state = self.state.lock();
        (state.spool, state.end, state.applied, state.shipped) = (spool, end, 0, 0);
        (state.synced, state.has_base) = (0, false);
        drop(state);
        self.notify_progress();
    }

    /// Returns `Unavailable` if the log lease has expired, because a standby may have taken over.
    pub(crate) fn check_lease(&self) -> Result<()> {
        let end_ms = self.lease_end_ms.load(Ordering::Acquire);
        if end_ms == u64::MAX || (self.opened.elapsed().as_millis() as u64) < end_ms {
            return Ok(());
        }
        Err(Error::Unavailable(format!(
            "the lease on the replication log has expired, and a standby may have taken over; {}",
            self.shipping_failure()
        )))
    }

    /// Describes why the log is not being shipped, for the errors of the requests that depend on it.
    fn shipping_failure(&self) -> String {
        if let Err(error) = self.health.check_responsive(MIN_DISK_STALL) {
            return error.to_string();
        }
        let shown = &self.state.lock().shown;
        match &shown.error {
            Some(error) => format!(
                "the log archive {} in the object store cannot be written: {error}",
                shown.archive_uri
            ),
            None => format!(
                "the object store has not confirmed a write to the log archive {}",
                shown.archive_uri
            ),
        }
    }

    fn notify_progress(&self) {
        self.progressed.notify_waiters();
        self.wake_committer.notify_all();
    }

    /// Waits until the store's current state can be restored from a base backup and the shipped log.
    async fn shipped(&self) {
        self.wait_for_shipper(true).await;
    }

    /// Waits like `shipped`, but does not make asynchronous shipping more frequent.
    pub(crate) async fn shipped_on_schedule(&self) {
        self.wait_for_shipper(self.options.sync).await;
    }

    async fn wait_for_shipper(&self, is_urgent: bool) {
        let mut wanted = self.state.lock().end;
        loop {
            let progressed = self.progressed.notified();
            if self.has_shipped(&self.state.lock(), &mut wanted, is_urgent) {
                return;
            }
            progressed.await;
        }
    }

    /// Returns whether the archive can restore the position `wanted`, which it moves to the current timeline
    /// after a gap. Otherwise it wakes the shipper if `is_urgent` is set.
    fn has_shipped(&self, state: &State, wanted: &mut LogPosition, is_urgent: bool) -> bool {
        if state.end.timeline != wanted.timeline {
            *wanted = state.end;
        }
        if state.shipped < wanted.offset && is_urgent {
            self.wanted.notify_one();
        }
        state.shipped >= wanted.offset && state.has_base
    }
}
