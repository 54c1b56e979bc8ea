//! Turns the binary log on and off, and resets it. Each change is one transaction that writes the log's state
//! and a new schema version.
//!
//! A new log always has a new UUID, so that no GTID ever names two different transactions. A log that follows
//! a period without one also counts its first GTID as purged, and continues the file numbers. A reader of the
//! earlier log then gets an error, whether it asks by GTID or by position.

use ilmenite_base::rng;
use ilmenite_binlog::ServerUuid;
use ilmenite_catalog::{BINARY_LOG_HOLD, BinaryLogInfo, Catalog, Meta};
use ilmenite_error::{Error, Result};
use ilmenite_store::rows::{decode, encode};
use ilmenite_store::{Check, CommitOptions, GcHold, StoreRef, Timestamp, Transaction, run_txn};

use crate::error::row_error;
use crate::layout::{EventStamp, FileRecord, LogState, STATE_KEY};
use crate::reverse_stream::refusal;

/// The number of earlier logs whose UUIDs are remembered.
const RETIRED_UUIDS: usize = 16;
/// The file numbers that a restored store skips, because the original may have used them after the point of
/// the restore.
const FILES_SKIPPED_BY_RESTORE: u32 = 100_000;
/// The highest number of a log's first file, as in MySQL.
const MAX_FIRST_FILE: u32 = 2_000_000_000;

/// Turns the log on unless it is on. Sets its server id if one is given.
pub(crate) async fn enable(catalog: &Catalog, server_id: Option<u32>) -> Result<()> {
    let started = run_txn(catalog.store(), catalog.commit_options()?, |txn| {
        Box::pin(async move {
            let info = Meta::new(txn).read().binary_log().await?;
            if let Some(mut info) = info {
                if let Some(id) = server_id.filter(|id| *id != info.server_id) {
                    info.server_id = id;
                    Meta::new(txn).set_binary_log(Some(&info)).await?;
                }
                return Ok::<_, Error>(None);
            }
            let earlier = state(txn).await?;
            let (first_file, purged) = match &earlier {
                Some(earlier) => ((earlier.file.number + 1).min(MAX_FIRST_FILE), 1),
                None => (1, 0),
            };
            // A MySQL replica refuses a source with its own id, so the default avoids the small ids that
            // people choose.
            let server_id = server_id.unwrap_or_else(|| (u32::from_le_bytes(rng::bytes()) >> 1) | (1 << 24));
            Ok(Some(begin(txn, earlier, server_id, first_file, purged).await?))
        })
    })
    .await?;
    if let Some(info) = started {
        hold(catalog.store(), info.since).await?;
        tracing::info!(uuid = info.server_uuid, "started the binary log");
    }
    publish(catalog).await
}

/// Replaces the log with an empty one. This does not need the producer, so it also repairs a stuck log.
pub(crate) async fn reset(catalog: &Catalog, first_file: u32) -> Result<()> {
    if !(1..=MAX_FIRST_FILE).contains(&first_file) {
        return Err(Error::binlog_index_out_of_range(first_file, MAX_FIRST_FILE));
    }
    let info = run_txn(catalog.store(), catalog.commit_options()?, |txn| {
        Box::pin(async move {
            let info = Meta::new(txn).read().binary_log().await?;
            let info = info.ok_or_else(log_is_off)?;
            check_reset(&info)?;
            let earlier = state(txn).await?;
            begin(txn, earlier, info.server_id, first_file, 0).await
        })
    })
    .await?;
    hold(catalog.store(), info.since).await?;
    tracing::info!(uuid = info.server_uuid, "reset the binary log");
    publish(catalog).await
}

pub(crate) fn check_reset(info: &BinaryLogInfo) -> Result<()> {
    match info.reverse_stream {
        Some(_) => Err(refusal(
            "the old server could not continue after a reset of the binary log",
        )),
        None => Ok(()),
    }
}

/// Turns the log off. The DDL owner then deletes the files and releases the GC hold.
pub(crate) async fn disable(catalog: &Catalog) -> Result<()> {
    if end(catalog.store(), catalog.commit_options()?, 0).await? {
        tracing::warn!(
            "turned the binary log off and deleted its files, because of --log-bin=false; its \
             readers need a new copy of the data"
        );
    }
    publish(catalog).await
}

/// Turns off the binary log of a store that was restored to an earlier point, because the log's readers may
/// have transactions that the store lacks. No node may be running on the store.
pub async fn end_after_restore(store: &StoreRef) -> Result<()> {
    let ended = end(store, CommitOptions::default(), FILES_SKIPPED_BY_RESTORE);
    ended.await.map(drop)
}

/// Protects the versions and key ranges that the commits after `checkpoint` need.
pub(crate) async fn hold(store: &StoreRef, checkpoint: Timestamp) -> Result<()> {
    let hold = GcHold {
        id: BINARY_LOG_HOLD.into(),
        ts: checkpoint.prev(),
    };
    Ok(store.set_gc_hold(hold).await?)
}

pub(crate) fn log_is_off() -> Error {
    Error::binlog_read("Binary log is not open. Start the server with --log-bin")
}

/// Ends the log, and returns whether it was on.
async fn end(store: &StoreRef, options: CommitOptions, skipped_files: u32) -> Result<bool> {
    run_txn(store, options, |txn| {
        Box::pin(async move {
            let Some(mut state) = state(txn).await?.filter(|state| !state.ended) else {
                return Ok(false);
            };
            state.ended = true;
            state.file.number += skipped_files;
            txn.put(STATE_KEY, encode(&state)?, Check::Unchanged)?;
            Meta::new(txn).set_binary_log(None).await?;
            Ok::<_, Error>(true)
        })
    })
    .await
}

/// Writes a new log with an empty first file, whose first `purged` GTIDs count as purged.
///
/// The log starts at the transaction's start timestamp. No schema change can commit between that and the
/// commit, because both write the schema version. Every schema change in the log therefore knew of the log.
async fn begin(
    txn: &mut Transaction,
    earlier: Option<LogState>,
    server_id: u32,
    first_file: u32,
    purged: u64,
) -> Result<BinaryLogInfo> {
    let since = txn.start_ts();
    let uuid = uuid::Builder::from_random_bytes(rng::bytes()).into_uuid();
    let uuid = ServerUuid(uuid.into_bytes());
    let stamp = EventStamp {
        server_id,
        commit_ts: since,
    };
    let mut header = Vec::new();
    let file = FileRecord::start(first_file, uuid, purged, stamp, &mut header);
    let retired = earlier
        .into_iter()
        .flat_map(|earlier| [earlier.uuid].into_iter().chain(earlier.retired));
    let state = LogState {
        since,
        uuid,
        file,
        header,
        last_number: purged,
        checkpoint: since,
        writes: 0,
        retired: retired.take(RETIRED_UUIDS).collect(),
        ended: false,
        error: None,
    };
    txn.put(STATE_KEY, encode(&state)?, Check::Unchanged)?;
    let info = BinaryLogInfo {
        server_uuid: uuid.to_string(),
        server_id,
        since,
        reverse_stream: None,
    };
    Meta::new(txn).set_binary_log(Some(&info)).await?;
    Ok(info)
}

async fn state(txn: &mut Transaction) -> Result<Option<LogState>> {
    let raw = txn.get(STATE_KEY).await?;
    let state = raw.map(|raw| decode(STATE_KEY, &raw));
    state.transpose().map_err(row_error)
}

/// Makes this node load the new schema version, and wakes the other nodes.
pub(crate) async fn publish(catalog: &Catalog) -> Result<()> {
    catalog.wake_others(ilmenite_catalog::Topic::Schema);
    Ok(catalog.refresh().await?)
}
