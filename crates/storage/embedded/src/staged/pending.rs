//! Implements `PendingIngests`: ingests into ranges that are in use, which stay invisible until they are
//! published.
//!
//! A pending ingest is a staged transaction with one piece, whose timestamp equals the transaction's start
//! timestamp. That equality distinguishes it from other staged transactions, which are rolled back at a
//! restart. A pending ingest stays open until its metadata records that it was published or abandoned.
//!
//! Its keys are not locked before they are written, so its versions can be interleaved with those of other
//! transactions in any order. `read_back` finds such conflicts before the ingest is published.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;

use super::pending_state::{OpenPendingIngest, ended};
use super::read_back::EmbeddedReadBack;
use super::wait::end_key;
use super::{PieceStatus, StagedPiece, rows};
use crate::core::Core;
use ilmenite_store::{Error, KeyRange, PendingIngestScan, PendingIngests, Result, Timestamp};

/// Activates a pending ingest, whose data stays invisible until a commit publishes it. From then on,
/// conflicting writers wait for it to end, and `Store::ingest` can add data at its timestamp.
fn activate(core: &Core, ts: Timestamp, open: OpenPendingIngest) -> Result<()> {
    core.transactions
        .locks
        .try_lock(ts, &end_key(ts), ilmenite_store::LockKind::Exclusive)?;
    core.keyspaces.staged.change(|pieces| {
        if let Some(piece) = pieces.get_mut(&ts) {
            piece.writing = Arc::downgrade(&open.writing);
        }
    });
    core.pending.open.lock().insert(ts, open);
    Ok(())
}

/// Reactivates the pending (unpublished) ingests that were still open when the store was last closed or
/// crashed.
pub(crate) fn resume(core: &Core) -> Result<()> {
    let known = core.keyspaces.staged.current().1.unwrap_or_default();
    for ts in &known.open {
        let open = OpenPendingIngest {
            writing: Arc::new(()),
            spans: None,
        };
        activate(core, *ts, open)?;
    }
    Ok(())
}

/// Abandons all pending ingests while the store is opened for serving over the network. The TiKV protocol
/// can neither publish nor abandon them, so they would block their keys and garbage collection for ever.
pub(crate) fn abandon_all(core: &Core) -> Result<()> {
    let open = std::mem::take(&mut *core.pending.open.lock());
    for ts in open.into_keys() {
        tracing::warn!(%ts, "discarding the rows of an unfinished in-place import, which cannot continue through the \
             network; run the import again");
        rows::write_at_open(core, ts, no_owner(ts), &open_piece(core, ts)?.partitions)?;
        core.keyspaces.staged.roll_back(ts);
        core.transactions.end(ts);
        disown(core, ts);
    }
    Ok(())
}

/// Returns the start timestamp to which the data of an abandoned ingest is assigned. No transaction has that
/// timestamp (see `Oracle::piece_timestamp`), so the data can never be committed.
fn no_owner(ts: Timestamp) -> Timestamp {
    ts.next()
}

fn disown(core: &Core, ts: Timestamp) {
    core.keyspaces.staged.change(|pieces| {
        pieces.entry(ts).and_modify(|piece| piece.txn = no_owner(ts));
    });
}

/// Returns the registry entry of the pending ingest at `ts`, or `Aborted` if the ingest has been published or
/// abandoned.
fn open_piece(core: &Core, ts: Timestamp) -> Result<StagedPiece> {
    let piece = core.keyspaces.staged.piece(ts);
    let piece = piece.filter(|piece| piece.txn == ts && piece.fate == PieceStatus::Open);
    piece.ok_or_else(|| ended(ts))
}

/// Returns an error unless the pending ingest at `ts` declared this table or index prefix when it was opened.
/// Only data under the declared prefixes is tracked and cleaned up.
pub(crate) fn check_partition(core: &Core, ts: Timestamp, partition: &[u8]) -> Result<()> {
    let partitions = open_piece(core, ts)?.partitions;
    match partitions.binary_search_by(|known| known[..].cmp(partition)) {
        Ok(_) => Ok(()),
        Err(_) => Err(Error::IngestOrder(format!(
            "key prefix {} was not declared for the pending ingest at {ts}",
            hex::encode(partition)
        ))),
    }
}

#[boxed_async]
impl PendingIngests for Core {
    async fn timestamp(&self) -> Result<Timestamp> {
        self.check_open()?;
        self.oracle.piece_timestamp().await
    }

    async fn open(&self, ts: Timestamp, prefixes: &[Bytes]) -> Result<()> {
        self.check_open()?;
        let _turn = self.pending.turn.lock().await;
        if self.keyspaces.staged.piece(ts).is_some() {
            open_piece(self, ts)?;
        }
        if self.pending.open.lock().contains_key(&ts) {
            return Ok(());
        }
        let is_whole = |prefix: &Bytes| !prefix.is_empty() && self.keyspaces.partition_of(prefix) == prefix;
        if !prefixes.iter().all(is_whole) {
            return Err(Error::Bug(
                "a pending ingest must use the key prefixes of tables or indexes".into(),
            ));
        }
        let mut partitions = prefixes.to_vec();
        partitions.sort_unstable();
        let writing = Arc::new(());
        rows::add(self, ts, ts, &partitions, &writing).await?;
        let spans = Some(BTreeMap::new());
        activate(self, ts, OpenPendingIngest { writing, spans })
    }

    fn ranges(&self, ts: Timestamp) -> Vec<KeyRange> {
        let open = self.pending.open.lock();
        if let Some(spans) = open.get(&ts).and_then(|open| open.spans.as_ref()) {
            return spans.values().cloned().collect();
        }
        drop(open);
        let piece = self.keyspaces.staged.piece(ts);
        let partitions = piece.iter().flat_map(|piece| piece.partitions.iter());
        partitions.map(|prefix| KeyRange::prefix(prefix)).collect()
    }

    async fn read_back(&self, range: KeyRange, ts: Timestamp) -> Result<Box<dyn PendingIngestScan>> {
        self.check_open()?;
        open_piece(self, ts)?;
        Ok(Box::new(EmbeddedReadBack::open(self, &range, ts).await?))
    }

    async fn abandon(&self, ts: Timestamp) -> Result<()> {
        self.check_open()?;
        let _turn = self.pending.turn.lock().await;
        self.keyspaces.staged.roll_back(ts);
        let piece = self.keyspaces.staged.piece(ts);
        if piece.as_ref().is_some_and(StagedPiece::goes_on) {
            let said = format!("cannot abandon the pending ingest at {ts} because it is being published");
            return Err(Error::Unavailable(said));
        }
        self.transactions.end(ts);
        // Rewrite the ingest's metadata row only on the first call. Garbage collection later removes cleaned
        // tables and indexes from the in-memory list, but the row must keep the full list, because a replica
        // uses it for its own cleanup.
        if let Some(piece) = piece.filter(|piece| piece.txn == ts && piece.fate == PieceStatus::RolledBack) {
            rows::write(self, ts, no_owner(ts), &piece.partitions).await?;
            disown(self, ts);
        }
        self.pending.open.lock().remove(&ts);
        Ok(())
    }
}
