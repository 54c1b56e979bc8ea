//! The log: all that changes the store, as records in one order, for whoever keeps a copy elsewhere.
//!
//! Records say what the engine was given (`record`), not what it meant. So a base (`base`) and the records behind it, applied up to
//! any one of them (`replica`), make **what a crash at that moment would have left**, and opening it does the rest: nothing here
//! knows of transactions, jobs or tables. Garbage collection is not logged: only how far it may go.
//!
//! A batch is written to the `spool` first, then applied together with its position, and only then shown to the shipper. So after a
//! crash of the process the log goes on where the store is. Where it cannot (the machine crashed, the spool was full, the store
//! was opened without a log) a new *timeline* begins, which is of no use without a base of its own. No commit waits for room.

mod base;
mod position;
mod record;
mod replica;
mod shipping;
mod spool;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fjall::OwnedWriteBatch;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::error::map_io;
use crate::keyspaces::Keyspaces;
use crate::meta;
use crate::options::LogOptions;
use ilmenite_base::rng;
use ilmenite_store::{Error, Result, Shipping};

pub use base::Base;
pub use position::Position;
pub(crate) use record::{NewRecord, Record};
pub use replica::Replica;
pub use shipping::{Records, StoreLog};
use spool::Spool;

const DIRECTORY: &str = "log";
/// Read at once to be shipped, unless one record is longer.
const RECORDS_BYTES: usize = 8 << 20;
/// For so long a commit waits to be shipped, where it has to.
const SHIP_TIMEOUT: Duration = Duration::from_secs(30);
/// While the spool is more than half full, an ingest rests so long after each batch.
const INGEST_REST: Duration = Duration::from_millis(100);

impl Position {
    fn encode(self) -> [u8; 16] {
        (u128::from(self.timeline) << 64 | u128::from(self.offset)).to_be_bytes()
    }

    fn stored(keyspaces: &Keyspaces) -> Result<Option<Position>> {
        let row = keyspaces.meta.get(meta::LOG_POSITION);
        let row = row.map_err(|e| keyspaces.map_error(e))?;
        let both = row.and_then(|row| Some(u128::from_be_bytes(row[..].try_into().ok()?)));
        Ok(both.map(|both| Position {
            timeline: (both >> 64) as u64,
            offset: both as u64,
        }))
    }
}

pub(crate) struct Log {
    options: LogOptions,
    directory: PathBuf,
    /// Held while a record is written, and its batch applied. With the ingests that are under way.
    order: Mutex<usize>,
    /// Held for a moment, and taken after `order`.
    state: Mutex<State>,
    /// Somebody waits for what is not shipped.
    wanted: Notify,
    /// More of it is.
    progressed: Notify,
    opened: Instant,
    /// Milliseconds after `opened` until which no other store can have taken this one's place.
    lease_end_ms: AtomicU64,
}

struct State {
    spool: Spool,
    end: Position,
    /// Where the last batch ends: there the spool is read from after a crash.
    applied: u64,
    /// As far as the spool is needed no more.
    shipped: u64,
    /// Are a base and all that was shipped since enough to make the store again?
    has_base: bool,
    shown: Shipping,
}

fn is_replica(keyspaces: &Keyspaces) -> Result<bool> {
    let found = keyspaces.meta.contains_key(meta::REPLICA);
    found.map_err(|e| keyspaces.map_error(e))
}

/// Goes on with the log, or notes that the store is changed without one. From here on the store is nobody's replica.
pub(crate) fn open(keyspaces: &Keyspaces, options: Option<LogOptions>) -> Result<Option<Log>> {
    let directory = keyspaces.path.join(DIRECTORY);
    let io = |e| map_io(&directory, &e);
    let (applied, was_replica) = (Position::stored(keyspaces)?, is_replica(keyspaces)?);
    if was_replica && applied.is_none() {
        let path = keyspaces.path.display();
        return Err(Error::Io(format!(
            "{path}: a copy of another store, which was not loaded to its end"
        )));
    }
    let mut batch = keyspaces.db.batch();
    batch.remove(&keyspaces.meta, meta::REPLICA);
    let Some(options) = options else {
        if applied.is_some() {
            batch.remove(&keyspaces.meta, meta::LOG_POSITION);
            batch.commit().map_err(|e| keyspaces.map_error(e))?;
            Spool::begin(&directory, Position::of_new_timeline()).map_err(io)?;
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
            "{} has less than its log: it is an older copy, or its machine has crashed. Move it away, and start with --standby",
            keyspaces.path.display()
        )));
    }
    let (spool, end) = match recovered.zip(applied) {
        Some(((spool, offset), at)) => (spool, Position { offset, ..at }),
        None => {
            let at = Position::of_new_timeline();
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
            shown: Shipping::default(),
        }),
        wanted: Notify::new(),
        progressed: Notify::new(),
        opened: Instant::now(),
        lease_end_ms: AtomicU64::new(u64::MAX),
    }))
}

/// Where those who ship the log of the store in `path` may keep something of their own.
pub fn log_directory(path: &Path) -> PathBuf {
    path.join(DIRECTORY)
}

impl Log {
    /// Has the batch applied, of which `record` says what it does.
    pub(crate) fn commit(
        &self,
        keyspaces: &Keyspaces,
        record: NewRecord,
        mut batch: OwnedWriteBatch,
        apply: impl FnOnce(OwnedWriteBatch) -> Result<()>,
    ) -> Result<()> {
        let record = record.finish();
        let _order = self.order.lock();
        let end = self.write(&record);
        batch.insert(&keyspaces.meta, meta::LOG_POSITION, end.encode());
        // It does not say that nothing was written.
        apply(batch).inspect_err(|error| self.begin_anew(error))?;
        let mut state = self.state.lock();
        (state.end, state.applied) = (end, end.offset);
        Ok(())
    }

    /// Of what is done already, and may be done again.
    pub(crate) fn append(&self, record: NewRecord) {
        let record = record.finish();
        let _order = self.order.lock();
        let end = self.write(&record);
        self.state.lock().end = end;
    }

    /// Where the log ends with the record; without it, if a new timeline had to begin. The caller holds `order`.
    fn write(&self, record: &[u8]) -> Position {
        let (place, mut end, waiting_bytes) = {
            let mut state = self.state.lock();
            let end = state.end;
            (state.spool.place_for(end.offset), end, end.offset - state.shipped)
        };
        let written = match waiting_bytes < self.options.spool_bytes {
            true => place.and_then(|place| place.write(record)),
            false => Err(std::io::Error::other(format!(
                "{waiting_bytes} bytes wait to be shipped"
            ))),
        };
        match written {
            Ok(()) => end.offset += record.len() as u64,
            Err(error) => {
                self.begin_anew(&error);
                end = self.state.lock().end;
            }
        }
        end
    }

    /// The caller holds `order`.
    fn begin_anew(&self, reason: &dyn std::fmt::Display) {
        tracing::error!(%reason, "the log has a gap: what follows is safe only once a new base is shipped");
        let end = Position::of_new_timeline();
        // Then the next record tries again.
        let empty = |_| Spool::empty(&self.directory, end.timeline);
        let spool = Spool::begin(&self.directory, end).unwrap_or_else(empty);
        let mut state = self.state.lock();
        (state.spool, state.end, state.applied, state.shipped) = (spool, end, 0, 0);
        state.has_base = false;
        drop(state);
        self.progressed.notify_waiters();
    }

    /// No base is taken as long as this lives: it would lack entries whose records lie before it.
    pub(crate) fn ingest(&self) -> LoggedIngest<'_> {
        *self.order.lock() += 1;
        LoggedIngest {
            log: self,
            stream: u64::from_le_bytes(rng::bytes()),
        }
    }

    /// Errors: `Unavailable` where another store may have taken this one's place.
    pub(crate) fn check_lease(&self) -> Result<()> {
        let end_ms = self.lease_end_ms.load(Ordering::Acquire);
        if end_ms == u64::MAX || (self.opened.elapsed().as_millis() as u64) < end_ms {
            return Ok(());
        }
        Err(Error::Unavailable(format!(
            "the lease on the log has run out, and a standby may have taken over{}",
            self.last_error()
        )))
    }

    fn last_error(&self) -> String {
        let error = self.state.lock().shown.error.clone();
        error.map_or_else(String::new, |error| format!(": {error}"))
    }

    /// Before somebody is told that what he wrote is durable. Errors: `Undetermined`.
    pub(crate) async fn acknowledge(&self) -> Result<()> {
        if self.options.sync && tokio::time::timeout(SHIP_TIMEOUT, self.shipped()).await.is_err() {
            return Err(Error::Undetermined(format!(
                "it is written here, but was not shipped within {} s{}",
                SHIP_TIMEOUT.as_secs(),
                self.last_error()
            )));
        }
        self.check_lease().map_err(|e| Error::Undetermined(e.to_string()))
    }

    /// Completes when the store can be made again elsewhere, with all that it has now.
    async fn shipped(&self) {
        let mut wanted = self.state.lock().end;
        loop {
            let progressed = self.progressed.notified();
            {
                let state = self.state.lock();
                if state.end.timeline != wanted.timeline {
                    wanted = state.end;
                }
                if state.shipped < wanted.offset {
                    self.wanted.notify_one();
                } else if state.has_base {
                    return;
                }
            }
            progressed.await;
        }
    }
}

/// An ingest whose entries are logged as they come. A replica takes them in whether it is finished or not, as TiKV does.
pub(crate) struct LoggedIngest<'a> {
    log: &'a Log,
    stream: u64,
}

impl LoggedIngest<'_> {
    pub(crate) fn record(&self, keyspace: &fjall::Keyspace) -> NewRecord {
        NewRecord::entries(self.stream, keyspace)
    }

    /// `may_rest`: no commit waits for it.
    pub(crate) fn append(&self, record: NewRecord, may_rest: bool) {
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
