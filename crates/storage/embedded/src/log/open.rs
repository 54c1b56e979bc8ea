//! Opens the replication log at startup, and decides whether its timeline can continue.

use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::time::Instant;

use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;

use super::held_ingests::HeldIngests;
use super::ingest::InterruptedIngest;
use super::spool::Spool;
use super::{Log, LogPosition, LogRecordBuilder, ShippedLog, State, is_replica, log_directory};
use crate::keyspaces::Keyspaces;
use crate::meta;
use crate::options::LogOptions;
use ilmenite_fjall_internals::map_io;
use ilmenite_store::{Error, LogShippingStatus, Result};

/// Implements `EmbeddedOptions::refuses_logged_store`.
pub(crate) fn check_unlogged(keyspaces: &Keyspaces) -> Result<()> {
    match LogPosition::stored(keyspaces)? {
        None => Ok(()),
        Some(_) => Err(Error::Invalid(format!(
            "{} belongs to a replication log",
            keyspaces.path.display()
        ))),
    }
}

/// Opens the replication log and resumes it if possible. Without `options`, it invalidates the stored log
/// position, because later changes will not be logged. In both cases, the directory stops being a replica.
pub(crate) fn open(keyspaces: &Keyspaces, options: Option<LogOptions>) -> Result<Option<Log>> {
    let directory = log_directory(&keyspaces.path);
    let io = |e| map_io(&directory, &e);
    let (applied, was_replica) = (LogPosition::stored(keyspaces)?, is_replica(keyspaces)?);
    if was_replica && applied.is_none() {
        let path = keyspaces.path.display();
        return Err(Error::Io(format!(
            "{path}: the directory is an incomplete replica of another store, because its base backup was \
             not fully loaded"
        )));
    }
    HeldIngests::new(&keyspaces.path).clear()?;
    let interrupted = InterruptedIngest::load(keyspaces)?;
    let mut batch = keyspaces.db.batch();
    batch.remove(&keyspaces.meta, meta::REPLICA);
    let Some(options) = options else {
        if applied.is_some() {
            interrupted
                .iter()
                .for_each(|ingest| ingest.forget(keyspaces, &mut batch));
            batch.remove(&keyspaces.meta, meta::LOG_POSITION);
            batch.commit().map_err(|e| keyspaces.map_error(e))?;
            Spool::begin(&directory, LogPosition::of_new_timeline()).map_err(io)?;
        }
        return Ok(None);
    };
    let resumed = match applied {
        Some(at) => resume(&keyspaces.path, at, was_replica, options.shipped)?,
        None => None,
    };
    let is_complete = |end: LogPosition| !interrupted.iter().any(|ingest| ingest.is_missing_from(end));
    let (spool, end) = match resumed.filter(|(_, end)| is_complete(*end)) {
        Some(resumed) => resumed,
        None => {
            let at = LogPosition::of_new_timeline();
            (Spool::begin(&directory, at).map_err(io)?, at)
        }
    };
    batch.insert(&keyspaces.meta, meta::LOG_POSITION, end.encode());
    batch.commit().map_err(|e| keyspaces.map_error(e))?;
    let log = Log {
        options,
        directory,
        health: keyspaces.health.clone(),
        next_checksum: Mutex::default(),
        order: Mutex::new(0),
        state: Mutex::new(State {
            shipped: spool.start(),
            spool,
            end,
            applied: end.offset,
            synced: 0,
            has_base: false,
            shown: LogShippingStatus::default(),
            undecided: Vec::new(),
        }),
        wanted: Notify::new(),
        progressed: Notify::new(),
        wake_committer: Condvar::new(),
        opened: Instant::now(),
        lease_end_ms: AtomicU64::new(u64::MAX),
        switchover_requests: Default::default(),
        report_requests: Default::default(),
        is_sealed: false.into(),
    };
    for ingest in interrupted {
        ingest.resolve(keyspaces, &log)?;
    }
    log.append(LogRecordBuilder::restart());
    Ok(Some(log))
}

/// Returns the spool and the end of the log for a store whose last batch ends at `applied`, or `None` if
/// records are missing.
fn resume(
    store: &Path,
    applied: LogPosition,
    was_replica: bool,
    shipped: Option<ShippedLog>,
) -> Result<Option<(Spool, LogPosition)>> {
    let directory = log_directory(store);
    let io = |e| map_io(&directory, &e);
    let begin = |at| {
        Spool::begin(&directory, at)
            .map(|spool| Some((spool, at)))
            .map_err(io)
    };
    let recovered = match was_replica {
        true => begin(applied)?,
        false => {
            let recovered = Spool::recover(&directory, applied).map_err(io)?;
            recovered.map(|(spool, offset)| (spool, LogPosition { offset, ..applied }))
        }
    };
    let is_ahead_of_spool = |shipped: &ShippedLog| {
        shipped.end.has_reached(applied)
            && recovered
                .as_ref()
                .is_none_or(|(_, end)| end.offset < shipped.end.offset)
    };
    match shipped.filter(is_ahead_of_spool) {
        None => Ok(recovered),
        // The spool has lost only records that the archive has.
        Some(shipped) if applied.offset >= shipped.batches_end => begin(shipped.end),
        Some(_) => Err(Error::Invalid(format!(
            "{} is older than its archived log, because it is an outdated copy or lost writes in a machine \
             crash. Move the directory aside and start with --standby",
            store.display()
        ))),
    }
}
