//! The metadata rows that a scan for recent commits needs. Both kinds are keyed by a timestamp, and are
//! removed once the GC safe point has passed them.
//!
//! - An *ingest row* marks a timestamp whose versions were ingested. They look like committed ones otherwise.
//! - A *sequence mark* maps a timestamp to fjall's sequence number at that time. An SST with only lower
//!   sequence numbers has no newer version. Sequence numbers are local to a directory, so marks are not
//!   replicated.

use std::time::Duration;

use fjall::SeqNo;

use crate::commit;
use crate::commit::write::{PlainWrite, WriteRequest};
use crate::core::Core;
use crate::meta;
use ilmenite_fjall_internals::hidden_api;
use ilmenite_store::{Error, Result, Timestamp};

/// The minimum time between two sequence marks.
const MARK_INTERVAL: Duration = Duration::from_secs(30);

fn row_key(prefix: &[u8], ts: Timestamp) -> Vec<u8> {
    [prefix, &ts.0.to_be_bytes()].concat()
}

/// Decodes the number at the end of a row's key or value.
fn number(core: &Core, bytes: &[u8]) -> Result<u64> {
    let damaged = || Error::Damaged {
        path: core.keyspaces.meta.path().display().to_string(),
        detail: "cannot decode a metadata row of the change feed".into(),
    };
    Ok(u64::from_be_bytes(*bytes.last_chunk().ok_or_else(damaged)?))
}

/// Records that the versions at `ts` are ingested. It must return before the first one is written. The row
/// needs no sync of its own, because an ingest either follows it in the journal or syncs the journal before
/// it attaches its SSTs.
pub(crate) async fn add_ingest(core: &Core, ts: Timestamp) -> Result<()> {
    if core.keyspaces.is_ingested(ts)? {
        return Ok(());
    }
    let row = PlainWrite {
        keyspace: core.keyspaces.meta.clone(),
        key: row_key(meta::INGESTED, ts),
        value: Some(Vec::new()),
    };
    let mut request = WriteRequest::of_rows(vec![row], false, Box::new(|_| ()));
    request.urgent = true;
    commit::submit(core, request).await.map(drop)
}

/// Returns the newest stored sequence mark at or before `ts`.
fn mark_at(core: &Core, ts: Timestamp) -> Result<Option<(Timestamp, SeqNo)>> {
    let keys = row_key(meta::SEQUENCE_MARK, Timestamp::ZERO)..=row_key(meta::SEQUENCE_MARK, ts);
    let Some(row) = core.keyspaces.meta.range(keys).next_back() else {
        return Ok(None);
    };
    let (key, value) = row.into_inner().map_err(|e| core.keyspaces.map_error(e))?;
    Ok(Some((Timestamp(number(core, &key)?), number(core, &value)?)))
}

/// Returns a sequence number below which no version newer than `ts` was written.
pub(super) fn seqno_at(core: &Core, ts: Timestamp) -> Result<SeqNo> {
    let at_open = Some(core.opened_at).filter(|(opened, _)| *opened <= ts);
    Ok(mark_at(core, ts)?.max(at_open).map_or(0, |(_, seqno)| seqno))
}

/// Stores a sequence mark for the current time, unless there is a recent one.
pub(crate) fn add_mark(core: &Core) -> Result<()> {
    // Read the sequence number first, because a version is written only after its timestamp is allocated.
    let seqno = hidden_api::next_snapshot_seqno(&core.keyspaces.db);
    let now = core.oracle.last();
    if mark_at(core, now)?.is_some_and(|(last, _)| now < last.plus(MARK_INTERVAL)) {
        return Ok(());
    }
    let stored = core
        .keyspaces
        .meta
        .insert(row_key(meta::SEQUENCE_MARK, now), seqno.to_be_bytes());
    stored.map_err(|e| core.keyspaces.map_error(e))
}

/// Removes the rows that no scan from the GC safe point needs.
pub(crate) fn forget(core: &Core) -> Result<()> {
    let (keyspaces, safe_point) = (&core.keyspaces, core.gc.safe_point());
    let needed_mark = mark_at(core, safe_point)?.map_or(Timestamp::ZERO, |(ts, _)| ts);
    let mut batch = keyspaces.db.batch();
    for (prefix, end) in [(meta::INGESTED, safe_point), (meta::SEQUENCE_MARK, needed_mark)] {
        for row in keyspaces.meta.range(prefix.to_vec()..row_key(prefix, end)) {
            batch.remove(&keyspaces.meta, row.key().map_err(|e| keyspaces.map_error(e))?);
        }
    }
    batch.commit().map_err(|e| keyspaces.map_error(e))
}
