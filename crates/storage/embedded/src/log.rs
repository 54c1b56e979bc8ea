//! The replication log: an ordered sequence of all changes to the store, used for backups and standbys.
//!
//! The log is physical: its records contain the entries written to each partition (`record`), and it knows
//! nothing about transactions, jobs or where a partition is stored. A base backup (`base_backup`) and the following records, applied up to any
//! record (`replica`), produce **the state that a crash at that moment would have left**. Normal recovery
//! does the rest when that directory is opened. Garbage collection logs only its safe point, not the versions
//! that it removes.
//!
//! A batch is first written to the `spool`, then applied together with its log position, and only then made
//! available to the shipper. After a process crash, the log therefore resumes exactly at the store's state.
//! If it cannot resume (the machine crashed, the spool was full, or the store was opened without a log), a
//! new *timeline* begins, which is unusable until it has its own base backup. Commits never wait for spool
//! space.

mod base_backup;
mod position;
mod record;
mod replica;
mod shipping;
mod spool;
mod synchronous;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fjall::OwnedWriteBatch;
use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;

use crate::keyspaces::Keyspaces;
use crate::meta;
use crate::options::LogOptions;
use ilmenite_base::rng;
use ilmenite_fjall_internals::map_io;
use ilmenite_store::{Error, LogShippingStatus, Result, Timestamp};

pub use base_backup::BaseBackupReader;
pub use position::LogPosition;
pub(crate) use record::{LogRecordBuilder, Record};
pub use replica::Replica;
pub use shipping::{LogRecords, StoreLog};
use spool::Spool;

const DIRECTORY: &str = "log";
/// The maximum number of bytes read for shipping at a time, unless a single record is larger.
const RECORDS_BYTES: usize = 8 << 20;
/// The pause after each ingest batch while the spool (the on-disk buffer of unshipped log records) is more
/// than half full.
const INGEST_REST: Duration = Duration::from_millis(100);

impl LogPosition {
    fn encode(self) -> [u8; 16] {
        (u128::from(self.timeline) << 64 | u128::from(self.offset)).to_be_bytes()
    }

    fn stored(keyspaces: &Keyspaces) -> Result<Option<LogPosition>> {
        let row = keyspaces.meta.get(meta::LOG_POSITION);
        let row = row.map_err(|e| keyspaces.map_error(e))?;
        let both = row.and_then(|row| Some(u128::from_be_bytes(row[..].try_into().ok()?)));
        Ok(both.map(|both| LogPosition {
            timeline: (both >> 64) as u64,
            offset: both as u64,
        }))
    }
}

pub(crate) struct Log {
    options: LogOptions,
    directory: PathBuf,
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
}

struct State {
    spool: Spool,
    end: LogPosition,
    /// The log offset at which the last applied batch ends. Crash recovery reads the spool from this offset.
    applied: u64,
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

/// Opens the replication log and resumes it if possible. Without `options`, it invalidates the stored log
/// position, because later changes will not be logged. In both cases, the directory stops being a replica.
pub(crate) fn open(keyspaces: &Keyspaces, options: Option<LogOptions>) -> Result<Option<Log>> {
    let directory = keyspaces.path.join(DIRECTORY);
    let io = |e| map_io(&directory, &e);
    let (applied, was_replica) = (LogPosition::stored(keyspaces)?, is_replica(keyspaces)?);
    if was_replica && applied.is_none() {
        let path = keyspaces.path.display();
        return Err(Error::Io(format!(
            "{path}: the directory is an incomplete replica of another store, because its base backup was \
             not fully loaded"
        )));
    }
    let mut batch = keyspaces.db.batch();
    batch.remove(&keyspaces.meta, meta::REPLICA);
    let Some(options) = options else {
        if applied.is_some() {
            batch.remove(&keyspaces.meta, meta::LOG_POSITION);
            batch.commit().map_err(|e| keyspaces.map_error(e))?;
            Spool::begin(&directory, LogPosition::of_new_timeline()).map_err(io)?;
        }
        return Ok(None);
    };
    let recovered = match applied {
        Some(at) if was_replica => Some((Spool::begin(&directory, at).map_err(io)?, at.offset)),
        Some(at) => Spool::recover(&directory, at).map_err(io)?,
        None => None,
    };
    if let Some((at, shipped)) = applied.zip(options.shipped)
        && at.timeline == shipped.timeline
        && recovered.as_ref().map_or(at.offset, |(_, end)| *end) < shipped.offset
    {
        return Err(Error::Invalid(format!(
            "{} is older than its archived log, because it is an outdated copy or lost writes in a machine \
             crash. Move the directory aside and start with --standby",
            keyspaces.path.display()
        )));
    }
    let (spool, end) = match recovered.zip(applied) {
        Some(((spool, offset), at)) => (spool, LogPosition { offset, ..at }),
        None => {
            let at = LogPosition::of_new_timeline();
            (Spool::begin(&directory, at).map_err(io)?, at)
        }
    };
    batch.insert(&keyspaces.meta, meta::LOG_POSITION, end.encode());
    batch.commit().map_err(|e| keyspaces.map_error(e))?;
    Ok(Some(Log {
        options,
        directory,
        order: Mutex::new(0),
        state: Mutex::new(State {
            shipped: spool.start(),
            spool,
            end,
            applied: end.offset,
            has_base: false,
            shown: LogShippingStatus::default(),
            undecided: Vec::new(),
        }),
        wanted: Notify::new(),
        progressed: Notify::new(),
        wake_committer: Condvar::new(),
        opened: Instant::now(),
        lease_end_ms: AtomicU64::new(u64::MAX),
    }))
}

/// Returns the log directory of the store at `path`. The log shipper may keep its own files there.
pub fn log_directory(path: &Path) -> PathBuf {
    path.join(DIRECTORY)
}

impl Log {
    /// Appends `record` to the log and applies the corresponding batch, together with the new log position.
    pub(crate) fn commit(
        &self,
        keyspaces: &Keyspaces,
        record: LogRecordBuilder,
        mut batch: OwnedWriteBatch,
        apply: impl FnOnce(OwnedWriteBatch) -> Result<()>,
    ) -> Result<()> {
        let record = record.finish();
        let _order = self.order.lock();
        let end = self.write(&record);
        batch.insert(&keyspaces.meta, meta::LOG_POSITION, end.encode());
        // The batch may have been written despite the error, so the log may no longer match the store. Start
        // a new timeline, which needs its own base backup.
        apply(batch).inspect_err(|error| self.start_new_timeline(error))?;
        let mut state = self.state.lock();
        (state.end, state.applied) = (end, end.offset);
        Ok(())
    }

    /// Appends a record for an idempotent change that the store has already made.
    pub(crate) fn append(&self, record: LogRecordBuilder) {
        let record = record.finish();
        let _order = self.order.lock();
        let end = self.write(&record);
        self.state.lock().end = end;
    }

    /// Writes the record to the spool (the on-disk buffer of unshipped records) and returns the new end of
    /// the log. If the spool is full or the write fails, the record is dropped and the log restarts on a new
    /// timeline. The caller must hold the `order` mutex.
    fn write(&self, record: &[u8]) -> LogPosition {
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
            Err(error) => {
                self.start_new_timeline(&error);
                end = self.state.lock().end;
            }
        }
        end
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
        state.has_base = false;
        drop(state);
        self.notify_progress();
    }

    /// Registers a running ingest. No base backup can start until the returned guard is dropped. An ingest
    /// logs its entries before they become visible, so they would be missing both from the backup's snapshot
    /// and from the log that follows the backup.
    pub(crate) fn ingest(&self) -> LoggedIngest<'_> {
        *self.order.lock() += 1;
        LoggedIngest {
            log: self,
            stream: u64::from_le_bytes(rng::bytes()),
        }
    }

    /// Returns `Unavailable` if the log lease has expired, because a standby may have taken over.
    pub(crate) fn check_lease(&self) -> Result<()> {
        let end_ms = self.lease_end_ms.load(Ordering::Acquire);
        if end_ms == u64::MAX || (self.opened.elapsed().as_millis() as u64) < end_ms {
            return Ok(());
        }
        Err(Error::Unavailable(format!(
            "the lease on the replication log has expired, and a standby may have taken over; {}",
            self.archive_failure()
        )))
    }

    /// Describes the object store's failure, for the errors of the requests that depend on it.
    fn archive_failure(&self) -> String {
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

/// An ingest whose entries are logged as they are written. A replica applies them even if the ingest never
/// finishes, as TiKV does.
pub(crate) struct LoggedIngest<'a> {
    log: &'a Log,
    stream: u64,
}

impl LoggedIngest<'_> {
    pub(crate) fn record(&self, keyspace: &str) -> LogRecordBuilder {
        LogRecordBuilder::entries(self.stream, keyspace)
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
}

impl Drop for LoggedIngest<'_> {
    fn drop(&mut self) {
        *self.log.order.lock() -= 1;
    }
}
