//! Persists pieces (sets of writes that a large transaction stores before it commits) across restarts. Each
//! piece has a metadata row that is written before its versions, and each committed transaction has a commit
//! row.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use fjall::PersistMode;

use super::pending_state::ended;
use super::{PieceStatus, Pieces, StagedPiece};
use crate::commit;
use crate::commit::write::{PlainWrite, WriteRequest};
use crate::core::Core;
use crate::keyspaces::{Keyspaces, MAX_PREFIX_BYTES};
use crate::meta;
use ilmenite_store::{Error, Result, Timestamp};

/// Encodes the metadata row of a piece (a set of staged writes): the transaction's start timestamp `txn`,
/// followed by each table or index prefix with a one-byte length before it.
fn piece_row(txn: Timestamp, partitions: &[Bytes]) -> Vec<u8> {
    let mut row = txn.0.to_be_bytes().to_vec();
    for prefix in partitions {
        debug_assert!(prefix.len() <= MAX_PREFIX_BYTES);
        row.push(prefix.len() as u8);
        row.extend_from_slice(prefix);
    }
    row
}

fn decode_piece_row(row: &[u8]) -> Option<(Timestamp, Vec<Bytes>)> {
    let (txn, mut rest) = row.split_first_chunk::<8>()?;
    let mut partitions = Vec::new();
    while let Some((length, more)) = rest.split_first() {
        let (prefix, behind) = more.split_at_checked(usize::from(*length))?;
        partitions.push(Bytes::copy_from_slice(prefix));
        rest = behind;
    }
    Some((Timestamp(u64::from_be_bytes(*txn)), partitions))
}

fn piece_key(ts: Timestamp) -> Vec<u8> {
    [meta::STAGED, &ts.0.to_be_bytes()].concat()
}

fn commit_key(txn: Timestamp) -> Vec<u8> {
    [meta::STAGED_COMMIT, &txn.0.to_be_bytes()].concat()
}

/// Decodes the timestamp that follows `prefix` in the key of a metadata row of a large transaction.
fn timestamp_of(key: &[u8], prefix: &[u8]) -> Option<Timestamp> {
    let bytes: [u8; 8] = key.strip_prefix(prefix)?.try_into().ok()?;
    Some(Timestamp(u64::from_be_bytes(bytes)))
}

/// Registers a piece (a set of writes stored before the commit) in memory and on disk. Versions may be
/// written at the piece's timestamp only after this returns.
pub(super) async fn add(
    core: &Core,
    ts: Timestamp,
    txn: Timestamp,
    partitions: &[Bytes],
    writing: &Arc<()>,
) -> Result<()> {
    let piece = StagedPiece {
        txn,
        fate: PieceStatus::Open,
        partitions: partitions.into(),
        writing: Arc::downgrade(writing),
    };
    core.keyspaces.staged.change(|pieces| pieces.insert(ts, piece));
    // Reject a transaction that began before the GC safe point, because replicas and the cleanup in `forget`
    // assume that such a transaction has ended.
    core.gc.check_held(txn)?;
    write(core, ts, txn, partitions).await
}

/// Durably writes the metadata row of the piece (set of staged writes) at `ts`.
pub(super) async fn write(core: &Core, ts: Timestamp, txn: Timestamp, partitions: &[Bytes]) -> Result<()> {
    let row = PlainWrite {
        keyspace: core.keyspaces.meta.clone(),
        key: piece_key(ts),
        value: Some(piece_row(txn, partitions)),
    };
    // Sync the metadata row before any staged version is written. SSTs become durable independently of the
    // journal, and after a crash, versions without this row would look committed.
    let request = WriteRequest::of_rows(vec![row], true, Box::new(|_| ()));
    commit::submit(core, request).await?;
    Ok(())
}

/// Writes the metadata row of a piece like `write`, while the store is being opened and has no committer.
pub(super) fn write_at_open(core: &Core, ts: Timestamp, txn: Timestamp, partitions: &[Bytes]) -> Result<()> {
    let keyspaces = &core.keyspaces;
    let (key, row) = (piece_key(ts), piece_row(txn, partitions));
    let mut record = core.batch_record();
    if let Some(record) = &mut record {
        record.write(keyspaces.meta.name(), &key, Some(&row[..]));
    }
    let mut batch = keyspaces.db.batch().durability(Some(PersistMode::SyncData));
    batch.insert(&keyspaces.meta, key, row);
    core.commit_batch(record, batch, true, |batch| keyspaces.commit(batch))
}

/// A guard for the in-progress commit of a transaction that stored some of its writes in advance.
pub(crate) struct StagedCommit {
    keyspaces: Arc<Keyspaces>,
    txn: Timestamp,
    /// The status that the transaction's staged writes get if the commit is rejected.
    refused: PieceStatus,
    applied: bool,
}

impl StagedCommit {
    /// Marks the transaction's staged writes as committing. Returns `None` if the transaction has no
    /// uncommitted staged writes.
    pub(crate) fn begin(keyspaces: &Arc<Keyspaces>, txn: Timestamp) -> Option<StagedCommit> {
        let has_pieces = keyspaces
            .staged
            .decide(txn, PieceStatus::Open, PieceStatus::Committing, |_| ());
        has_pieces.then(|| StagedCommit {
            keyspaces: keyspaces.clone(),
            txn,
            refused: PieceStatus::RolledBack,
            applied: false,
        })
    }

    /// Starts the commit that publishes the pending ingest at `ts`. The ingest stays open if the commit is
    /// rejected.
    pub(crate) fn of_pending(keyspaces: &Arc<Keyspaces>, ts: Timestamp) -> Result<StagedCommit> {
        let mut commit = StagedCommit::begin(keyspaces, ts).ok_or_else(|| ended(ts))?;
        commit.refused = PieceStatus::Open;
        Ok(commit)
    }

    /// Returns the metadata rows that mark the transaction's staged writes as committed. They are written
    /// atomically with the transaction's remaining writes.
    pub(crate) fn rows(&self, commit_ts: Timestamp) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut rows = vec![(commit_key(self.txn), commit_ts.0.to_be_bytes().to_vec())];
        let known = self.keyspaces.staged.current().1.unwrap_or_default();
        // The commit row commits every set of staged writes that names this transaction as its owner. Clear
        // the owner of the sets that failed statements wrote, so that they stay rolled back.
        let undone = known
            .pieces
            .iter()
            .filter(|(_, piece)| piece.txn == self.txn && piece.fate == PieceStatus::RolledBack);
        rows.extend(
            undone.map(|(ts, piece)| (piece_key(*ts), piece_row(Timestamp::ZERO, &piece.partitions))),
        );
        rows
    }

    /// Marks the transaction's staged writes as committed in memory. It must be called after the commit row
    /// is written and before `commit_ts` becomes visible to readers.
    pub(crate) fn applied(mut self, commit_ts: Timestamp) {
        self.end(PieceStatus::Committed(commit_ts));
    }

    fn end(&mut self, fate: PieceStatus) {
        self.applied = true;
        // Clear the range caches atomically with marking the staged writes as committed. Other transactions
        // can lock these keys from then on, and must not read stale cached rows. Rows that are cached later
        // include the committed writes.
        let drop_copies = |partitions: &[Bytes]| {
            let written = partitions
                .iter()
                .filter_map(|prefix| self.keyspaces.lookup(prefix));
            written.for_each(|keyspace| keyspace.clear_caches());
            if let PieceStatus::Committed(ts) = fate {
                let times = &self.keyspaces.change_times;
                partitions.iter().for_each(|prefix| times.note(prefix, ts));
            }
        };
        self.keyspaces
            .staged
            .decide(self.txn, PieceStatus::Committing, fate, drop_copies);
    }
}

impl Drop for StagedCommit {
    /// Resolves a commit that was rejected or whose outcome is unknown, by checking whether its commit row
    /// exists.
    fn drop(&mut self) {
        if self.applied {
            return;
        }
        match self.keyspaces.meta_u64(&commit_key(self.txn)) {
            Ok(None) => self.end(self.refused),
            Ok(Some(commit_ts)) => self.end(PieceStatus::Committed(Timestamp(commit_ts))),
            // The outcome is unknown, so the staged writes stay invisible until the store is reopened.
            Err(e) => {
                tracing::error!(error = %e, txn = %self.txn, "cannot determine whether a large transaction committed; its writes stay invisible until \
                 the store is reopened")
            }
        }
    }
}

/// Loads the metadata of all pieces (sets of writes stored before their transactions committed). An
/// uncommitted piece is treated as rolled back, unless it is a pending ingest or its transaction began at or
/// after `open_from`.
///
/// When a store is opened, only pending ingests remain active. On a replica, recent transactions may still be
/// active on the primary.
pub(crate) fn load(keyspaces: &Keyspaces, open_from: Timestamp) -> Result<()> {
    let damaged = |what: &str| Error::Damaged {
        path: keyspaces.meta.path().display().to_string(),
        detail: format!("cannot decode {what} of a large transaction's staged writes"),
    };
    let mut pieces = Pieces::new();
    for row in keyspaces.meta.prefix(meta::STAGED) {
        let (key, row) = row.into_inner().map_err(|e| keyspaces.map_error(e))?;
        let ts = timestamp_of(&key, meta::STAGED).ok_or_else(|| damaged("a metadata key"))?;
        let (txn, partitions) = decode_piece_row(&row).ok_or_else(|| damaged("a metadata row"))?;
        let commit_ts = keyspaces.meta_u64(&commit_key(txn))?;
        let undecided = if txn < open_from && txn != ts {
            PieceStatus::RolledBack
        } else {
            PieceStatus::Open
        };
        let piece = StagedPiece {
            txn,
            fate: commit_ts.map_or(undecided, |ts| PieceStatus::Committed(Timestamp(ts))),
            partitions: partitions.into(),
            writing: Weak::new(),
        };
        pieces.insert(ts, piece);
    }
    if !pieces.is_empty() {
        let rolled_back = pieces
            .values()
            .filter(|piece| piece.fate == PieceStatus::RolledBack);
        let (all, rolled_back) = (pieces.len(), rolled_back.count());
        tracing::info!(all, rolled_back, "loaded the staged writes of large transactions");
    }
    keyspaces.staged.change(|known| *known = pieces);
    Ok(())
}

/// Removes the metadata of pieces (sets of staged writes) that no reader needs: pieces committed at or before
/// the GC safe point, and rolled-back pieces that have no versions left and whose transaction began before
/// the safe point.
pub(crate) fn forget(core: &Core) -> Result<()> {
    let keyspaces = &core.keyspaces;
    let Some(known) = keyspaces.staged.current().1 else {
        return Ok(());
    };
    let safe_point = core.gc.safe_point();
    let is_done = |piece: &StagedPiece| match piece.fate {
        PieceStatus::Open | PieceStatus::Committing => false,
        PieceStatus::Committed(commit_ts) => commit_ts <= safe_point,
        PieceStatus::RolledBack => {
            let is_there = |prefix: &Bytes| keyspaces.lookup(prefix).is_some();
            // Keep the metadata of rolled-back writes while their transaction can still commit. Replicas may
            // still have these writes, and the commit must list them so that replicas do not treat them as
            // committed.
            piece.txn < safe_point
                && piece.writing.strong_count() == 0
                && !piece.partitions.iter().any(is_there)
        }
    };
    let done = known.pieces.iter().filter(|(_, piece)| is_done(piece));
    let done: BTreeMap<_, _> = done.collect();
    if done.is_empty() {
        return Ok(());
    }
    let mut batch = keyspaces.db.batch();
    for (ts, piece) in &done {
        batch.remove(&keyspaces.meta, piece_key(**ts));
        // The metadata of all committed writes of a transaction is removed together, so its commit row can be
        // removed too. Do not remove the commit row for rolled-back writes, because they may come from a
        // failed statement of a transaction that is committing right now.
        if let PieceStatus::Committed(_) = piece.fate {
            batch.remove(&keyspaces.meta, commit_key(piece.txn));
        }
    }
    batch.commit().map_err(|e| keyspaces.map_error(e))?;
    keyspaces
        .staged
        .change(|pieces| pieces.retain(|ts, _| !done.contains_key(ts)));
    Ok(())
}
