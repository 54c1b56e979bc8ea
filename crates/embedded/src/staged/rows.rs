//! Pieces over restarts: a row for each, written before any version of it, and one for each commit.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::under_way::ended;
use super::{Fate, Piece, Pieces};
use crate::commit;
use crate::commit::write::{PlainWrite, WriteRequest};
use crate::core::Core;
use crate::keyspaces::{Keyspaces, MAX_PREFIX_BYTES};
use crate::meta;
use ilmenite_store::format::Format;
use ilmenite_store::{Error, Result, Timestamp};

/// The directory's format while there are pieces, which a program that knows none would take for committed versions.
pub(crate) const FORMAT_WITH_PIECES: u32 = 2;

/// `txn`, then each partition's prefix behind its length.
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

/// The timestamp that such a key ends with.
fn timestamp_of(key: &[u8], prefix: &[u8]) -> Option<Timestamp> {
    let bytes: [u8; 8] = key.strip_prefix(prefix)?.try_into().ok()?;
    Some(Timestamp(u64::from_be_bytes(bytes)))
}

/// Makes the piece known, here and over restarts: from now on versions may lie at its timestamp.
pub(super) async fn add(
    core: &Core,
    ts: Timestamp,
    txn: Timestamp,
    partitions: &[Bytes],
    writing: &Arc<()>,
) -> Result<()> {
    let piece = Piece {
        txn,
        fate: Fate::Open,
        partitions: partitions.into(),
        writing: Arc::downgrade(writing),
    };
    core.keyspaces.staged.change(|pieces| pieces.insert(ts, piece));
    // A replica takes a transaction from before the safe point for one that has ended, and so does `forget`.
    core.gc.check_held(txn)?;
    write(core, ts, txn, partitions).await
}

/// The piece's row.
pub(super) async fn write(core: &Core, ts: Timestamp, txn: Timestamp, partitions: &[Bytes]) -> Result<()> {
    let row = piece_row(txn, partitions);
    let format = Format::of_this_program(FORMAT_WITH_PIECES).encode().to_vec();
    let rows = [(meta::FORMAT.to_vec(), format), (piece_key(ts), row)];
    let rows = rows.map(|(key, value)| PlainWrite {
        keyspace: core.keyspaces.meta.clone(),
        key,
        value: Some(value),
    });
    // The tables that hold its versions are durable by themselves, so this has to be first.
    let request = WriteRequest::of_rows(rows.into(), true, Box::new(|_, _| ()));
    commit::submit(core, request).await?;
    Ok(())
}

/// The commit of a transaction that has pieces, on its way through the committer.
pub(crate) struct StagedCommit {
    keyspaces: Arc<Keyspaces>,
    txn: Timestamp,
    /// What becomes of it where the commit is refused.
    refused: Fate,
    applied: bool,
}

impl StagedCommit {
    /// `None`: it has no pieces.
    pub(crate) fn begin(keyspaces: &Arc<Keyspaces>, txn: Timestamp) -> Option<StagedCommit> {
        let has_pieces = keyspaces.staged.decide(txn, Fate::Open, Fate::Committing, |_| ());
        has_pieces.then(|| StagedCommit {
            keyspaces: keyspaces.clone(),
            txn,
            refused: Fate::RolledBack,
            applied: false,
        })
    }

    /// Of what was ingested at a pending timestamp.
    pub(crate) fn of_pending(keyspaces: &Arc<Keyspaces>, ts: Timestamp) -> Result<StagedCommit> {
        let mut commit = StagedCommit::begin(keyspaces, ts).ok_or_else(|| ended(ts))?;
        commit.refused = Fate::Open;
        Ok(commit)
    }

    /// What is written with the rest of the transaction, and commits its pieces.
    pub(crate) fn rows(&self, commit_ts: Timestamp) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut rows = vec![(commit_key(self.txn), commit_ts.0.to_be_bytes().to_vec())];
        let known = self.keyspaces.staged.current().1.unwrap_or_default();
        // Those of a statement that failed have no part in it.
        let undone = known
            .pieces
            .iter()
            .filter(|(_, piece)| piece.txn == self.txn && piece.fate == Fate::RolledBack);
        rows.extend(
            undone.map(|(ts, piece)| (piece_key(*ts), piece_row(Timestamp::ZERO, &piece.partitions))),
        );
        rows
    }

    /// The row is written, and nobody reads at `commit_ts` yet.
    pub(crate) fn applied(mut self, commit_ts: Timestamp) {
        self.end(Fate::Committed(commit_ts));
    }

    fn end(&mut self, fate: Fate) {
        self.applied = true;
        // As one with the decision: who finds a key free to be locked must not find its old row in a copy. And rows copied from
        // now on are read with the pieces as they are then.
        let drop_copies = |partitions: &[Bytes]| {
            let written = partitions
                .iter()
                .filter_map(|prefix| self.keyspaces.lookup(prefix));
            written.for_each(|keyspace| keyspace.cache.clear());
        };
        self.keyspaces
            .staged
            .decide(self.txn, Fate::Committing, fate, drop_copies);
    }
}

impl Drop for StagedCommit {
    /// It was refused, or nobody knows: then the row tells.
    fn drop(&mut self) {
        if self.applied {
            return;
        }
        match self.keyspaces.meta_u64(&commit_key(self.txn)) {
            Ok(None) => self.end(self.refused),
            Ok(Some(commit_ts)) => self.end(Fate::Committed(Timestamp(commit_ts))),
            // Seen by nobody until the store is opened again.
            Err(e) => tracing::error!(error = %e, txn = %self.txn, "what became of a commit is not known"),
        }
    }
}

/// The pieces that are stored. Those without a commit are rolled back, unless their transaction began at `open_from` or later: in a
/// store that is opened none goes on but pending ingests, in one that is followed some do.
pub(crate) fn load(keyspaces: &Keyspaces, open_from: Timestamp) -> Result<()> {
    let damaged = |what: &str| Error::Damaged {
        path: keyspaces.meta.path().display().to_string(),
        detail: format!("{what} of a staged transaction does not decode"),
    };
    let mut pieces = Pieces::new();
    for row in keyspaces.meta.prefix(meta::STAGED) {
        let (key, row) = row.into_inner().map_err(|e| keyspaces.map_error(e))?;
        let ts = timestamp_of(&key, meta::STAGED).ok_or_else(|| damaged("a key"))?;
        let (txn, partitions) = decode_piece_row(&row).ok_or_else(|| damaged("a piece"))?;
        let commit_ts = keyspaces.meta_u64(&commit_key(txn))?;
        let undecided = if txn < open_from && txn != ts {
            Fate::RolledBack
        } else {
            Fate::Open
        };
        let piece = Piece {
            txn,
            fate: commit_ts.map_or(undecided, |ts| Fate::Committed(Timestamp(ts))),
            partitions: partitions.into(),
            writing: Weak::new(),
        };
        pieces.insert(ts, piece);
    }
    if !pieces.is_empty() {
        let rolled_back = pieces.values().filter(|piece| piece.fate == Fate::RolledBack);
        let (all, rolled_back) = (pieces.len(), rolled_back.count());
        tracing::info!(all, rolled_back, "pieces of large transactions");
    }
    keyspaces.staged.change(|known| *known = pieces);
    Ok(())
}

/// Forgets pieces that no reader asks for any more: those committed at the safe point or before, and those of
/// transactions from before it of which no version is left.
pub(crate) fn forget(core: &Core) -> Result<()> {
    let keyspaces = &core.keyspaces;
    let Some(known) = keyspaces.staged.current().1 else {
        return Ok(());
    };
    let safe_point = core.gc.safe_point();
    let is_done = |piece: &Piece| match piece.fate {
        Fate::Open | Fate::Committing => false,
        Fate::Committed(commit_ts) => commit_ts <= safe_point,
        Fate::RolledBack => {
            let is_there = |prefix: &Bytes| keyspaces.lookup(prefix).is_some();
            // Not while its transaction may commit, which must tell a replica that the piece has no part in that.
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
        // All that it commits is done at once. With a piece that was undone it does not go: the transaction may just be committing.
        if let Fate::Committed(_) = piece.fate {
            batch.remove(&keyspaces.meta, commit_key(piece.txn));
        }
    }
    batch.commit().map_err(|e| keyspaces.map_error(e))?;
    keyspaces
        .staged
        .change(|pieces| pieces.retain(|ts, _| !done.contains_key(ts)));
    Ok(())
}
