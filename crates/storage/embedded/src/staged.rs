//! Staged writes for transactions that are too large for memory. Such a transaction stores its writes in
//! fjall before it commits.
//!
//! The transaction writes in *pieces* (`write`, `piece`). Each piece is a set of versions at its own timestamp, which
//! is allocated after the transaction has locked the piece's keys. This module tracks the piece timestamps. A
//! reader resolves each version's timestamp through `CommitTimes`: a piece is invisible while its transaction
//! is active, and afterwards it is visible from the transaction's commit timestamp. A commit therefore writes
//! one metadata row (`rows`), regardless of the transaction's size. A rollback, or a crash before that row is
//! written, leaves invisible versions that the next garbage collection sweep removes.
//!
//! **The versions of a key stay in commit order.** No other transaction writes the key between the piece's
//! timestamp and the end of the piece's transaction. A competing writer finds the staged version and waits
//! for that transaction to end (`wait`).
//!
//! **Readers always resolve versions correctly.** A piece is registered before any of its versions is
//! written. It is unregistered only after its versions are removed, or when no reader can read below its
//! commit timestamp. Each fjall snapshot is paired with the piece registry from the same moment (`View`).
//!
//! An ingest into a range that is in use is also a staged transaction, but one that survives restarts
//! (`pending`).

pub(crate) mod pending;
mod pending_state;
mod piece;
mod read_back;
mod rows;
mod wait;
mod write;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use fjall::Snapshot;
use parking_lot::Mutex;

use ilmenite_store::{KeyRange, Timestamp};

pub(crate) use pending_state::PendingIngestTable;
pub(crate) use rows::{StagedCommit, forget, load};
pub(crate) use wait::{find_holder, first_staged, lock};
pub(crate) use write::EmbeddedStage;

/// The status of a transaction that has stored some of its writes (its pieces) before committing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PieceStatus {
    Open,
    /// The commit is in progress, and only the committer can decide the outcome.
    Committing,
    Committed(Timestamp),
    RolledBack,
}

#[derive(Debug, Clone)]
struct StagedPiece {
    /// The start timestamp of the large transaction that wrote this piece (a set of writes stored before the
    /// commit).
    txn: Timestamp,
    fate: PieceStatus,
    /// The key prefixes of the tables and indexes that this set of staged writes has versions in.
    partitions: Arc<[Bytes]>,
    /// A token that is alive while a writer thread may still add versions at this piece's timestamp.
    writing: Weak<()>,
}

/// The pieces (sets of writes stored before their transactions commit), by the timestamp at which their
/// versions are stored.
type Pieces = BTreeMap<Timestamp, StagedPiece>;

#[derive(Default)]
struct PieceRegistryState {
    pieces: Pieces,
    /// The start timestamps of the active transactions that have stored uncommitted writes.
    open: Vec<Timestamp>,
}

impl PieceRegistryState {
    fn of(pieces: Pieces) -> PieceRegistryState {
        let goes_on = pieces.values().filter(|piece| piece.goes_on());
        let mut open: Vec<_> = goes_on.map(|piece| piece.txn).collect();
        open.sort_unstable();
        open.dedup();
        PieceRegistryState { pieces, open }
    }
}

impl StagedPiece {
    fn goes_on(&self) -> bool {
        matches!(self.fate, PieceStatus::Open | PieceStatus::Committing)
    }
}

/// A mapping from the timestamps in stored keys to commit timestamps, as seen by one reader.
#[derive(Clone)]
pub(crate) struct CommitTimes {
    /// The registry of writes that were stored before their transactions committed. `None` means that there
    /// are no such writes, so every stored timestamp is a commit timestamp.
    known: Option<Arc<PieceRegistryState>>,
    /// The start timestamp of the reading transaction, which sees its own uncommitted writes.
    reader: Timestamp,
}

impl CommitTimes {
    /// Returns the commit timestamp of a version stored at `ts`, or `None` if the version is uncommitted or
    /// rolled back. The reader's own staged versions map to zero, so the reader always sees them.
    #[inline]
    pub(crate) fn of(&self, ts: Timestamp) -> Option<Timestamp> {
        match &self.known {
            None => Some(ts),
            Some(known) => self.among(&known.pieces, ts),
        }
    }

    fn among(&self, pieces: &Pieces, ts: Timestamp) -> Option<Timestamp> {
        match pieces.get(&ts) {
            None => Some(ts),
            Some(piece) => match piece.fate {
                PieceStatus::Committed(commit_ts) => Some(commit_ts),
                _ if piece.goes_on() && piece.txn == self.reader => Some(Timestamp::ZERO),
                _ => None,
            },
        }
    }

    /// Returns whether a version stored at `ts` is visible to a reader at `at`, disregarding newer versions
    /// of the key.
    #[inline]
    pub(crate) fn sees(&self, ts: Timestamp, at: Timestamp) -> bool {
        self.of(ts).is_some_and(|commit_ts| commit_ts <= at)
    }

    /// Returns the highest stored timestamp that can be visible to a reader at `at`. There is no limit if the
    /// reader has stored uncommitted writes, because those can have timestamps above `at`.
    pub(crate) fn newest_place(&self, at: Timestamp) -> Timestamp {
        if self.has_own() { Timestamp::MAX } else { at }
    }

    /// Returns the active transaction whose uncommitted writes are stored at `ts`, unless it is the reader's
    /// own transaction.
    pub(crate) fn holder(&self, ts: Timestamp) -> Option<Timestamp> {
        let piece = self.known.as_ref()?.pieces.get(&ts)?;
        (piece.goes_on() && piece.txn != self.reader).then_some(piece.txn)
    }

    /// Returns a timestamp after which all versions are stored that were committed after `ts`.
    pub(crate) fn stored_after(&self, ts: Timestamp) -> Timestamp {
        let mut pieces = self.known.iter().flat_map(|known| &known.pieces);
        let first = pieces.find(|(_, piece)| matches!(piece.fate, PieceStatus::Committed(at) if at > ts));
        first.map_or(ts, |(stored, _)| ts.min(stored.prev()))
    }

    pub(crate) fn is_rolled_back(&self, ts: Timestamp) -> bool {
        let piece = self.known.as_ref().and_then(|known| known.pieces.get(&ts));
        piece.is_some_and(|piece| piece.fate == PieceStatus::RolledBack)
    }

    /// Returns whether the reader's transaction has stored any uncommitted writes.
    pub(crate) fn has_own(&self) -> bool {
        self.known
            .as_ref()
            .is_some_and(|known| known.open.contains(&self.reader))
    }

    /// Returns whether another active transaction has stored uncommitted writes in this table or index.
    fn has_other_writers_in(&self, partition: &[u8]) -> bool {
        let mut pieces = self.known.iter().flat_map(|known| known.pieces.values());
        pieces.any(|piece| {
            piece.goes_on()
                && piece.txn != self.reader
                && piece.partitions.iter().any(|prefix| prefix == partition)
        })
    }

    /// Returns whether any other active transaction has stored uncommitted writes.
    pub(crate) fn has_other_active_writers(&self) -> bool {
        self.known
            .as_ref()
            .is_some_and(|known| known.open.iter().any(|txn| *txn != self.reader))
    }
}

/// A fjall snapshot, together with the mapping that resolves the commit timestamps of its versions.
pub(crate) struct View {
    engine: Snapshot,
    pub times: CommitTimes,
}

impl Deref for View {
    type Target = Snapshot;

    fn deref(&self) -> &Snapshot {
        &self.engine
    }
}

/// The in-memory registry of pieces, which are sets of writes that large transactions store before they
/// commit.
#[derive(Default)]
pub(crate) struct PieceRegistry {
    /// A change counter for the registry. An even value means that the registry is empty, so readers can skip
    /// the mutex.
    state: AtomicU64,
    known: Mutex<Arc<PieceRegistryState>>,
    /// Held in shared mode from the allocation of a piece's timestamp until its registration.
    registering: tokio::sync::RwLock<()>,
}

impl PieceRegistry {
    /// Takes a fjall snapshot by calling `snapshot`, and pairs it with the commit status that all staged
    /// writes had at the same moment. `reader` is the start timestamp of the reading transaction, or zero if
    /// there is none.
    pub(crate) fn view(&self, reader: Timestamp, snapshot: impl Fn() -> Snapshot) -> View {
        loop {
            let (state, known) = self.current();
            let engine = snapshot();
            if self.state.load(Ordering::SeqCst) == state {
                let times = CommitTimes { known, reader };
                return View { engine, times };
            }
        }
    }

    fn current(&self) -> (u64, Option<Arc<PieceRegistryState>>) {
        let state = self.state.load(Ordering::SeqCst);
        if state.is_multiple_of(2) {
            return (state, None);
        }
        let known = self.known.lock();
        (self.state.load(Ordering::SeqCst), Some(known.clone()))
    }

    fn piece(&self, ts: Timestamp) -> Option<StagedPiece> {
        self.current().1?.pieces.get(&ts).cloned()
    }

    fn change<T>(&self, change: impl FnOnce(&mut Pieces) -> T) -> T {
        let mut known = self.known.lock();
        let mut pieces = known.pieces.clone();
        let outcome = change(&mut pieces);
        let next = (self.state.load(Ordering::SeqCst) | 1) + 1 + u64::from(!pieces.is_empty());
        *known = Arc::new(PieceRegistryState::of(pieces));
        self.state.store(next, Ordering::SeqCst);
        outcome
    }

    /// Changes the status of the transaction's pieces (sets of staged writes) from `from` to `to`, and
    /// returns whether any piece had the status `from`. The callback `meanwhile` receives the table and index
    /// prefixes of those pieces, and no reader can take a snapshot until it returns.
    fn decide(
        &self,
        txn: Timestamp,
        from: PieceStatus,
        to: PieceStatus,
        meanwhile: impl FnOnce(&[Bytes]),
    ) -> bool {
        if !self.has_any(txn) {
            return false;
        }
        self.change(|pieces| {
            let mut partitions = Vec::new();
            for piece in pieces.values_mut().filter(|p| p.txn == txn && p.fate == from) {
                piece.fate = to;
                partitions.extend(piece.partitions.iter().cloned());
            }
            partitions.sort_unstable();
            partitions.dedup();
            meanwhile(&partitions);
            !partitions.is_empty()
        })
    }

    /// Implements `Store::has_staged_writes_at`.
    pub(crate) async fn has_uncommitted_at(&self, range: &KeyRange, ts: Timestamp) -> bool {
        drop(self.registering.write().await);
        let is_uncommitted = |piece: &StagedPiece| {
            piece.goes_on() || matches!(piece.fate, PieceStatus::Committed(at) if at > ts)
        };
        self.current().1.is_some_and(|known| {
            let mut earlier = known.pieces.range(..ts).map(|(_, piece)| piece);
            earlier.any(|piece| {
                is_uncommitted(piece) && piece.partitions.iter().any(|prefix| range.contains(prefix))
            })
        })
    }

    /// Returns whether the transaction is active and has stored uncommitted writes.
    fn has_any(&self, txn: Timestamp) -> bool {
        self.current().1.is_some_and(|known| known.open.contains(&txn))
    }

    /// Rolls back the writes that the transaction has staged, unless the transaction has already ended or is
    /// committing.
    pub(crate) fn roll_back(&self, txn: Timestamp) {
        self.decide(txn, PieceStatus::Open, PieceStatus::RolledBack, |_| ());
    }

    /// Rolls back the writes staged at the given timestamps. Their transaction remains active.
    fn undo(&self, undone: Vec<Timestamp>) {
        if !undone.is_empty() {
            self.change(|pieces| {
                for ts in undone {
                    if let Some(piece) = pieces.get_mut(&ts) {
                        piece.fate = PieceStatus::RolledBack;
                    }
                }
            });
        }
    }

    /// Returns the highest allowed GC safe point up to `wanted`. The safe point must not pass the start
    /// timestamp of an active transaction that has stored uncommitted writes.
    pub(crate) fn safe_point(&self, wanted: Timestamp) -> Timestamp {
        let Some(known) = self.current().1 else {
            return wanted;
        };
        let needed = known.pieces.values().filter(|piece| match piece.fate {
            PieceStatus::Open | PieceStatus::Committing => true,
            PieceStatus::Committed(_) => false,
            // Rolled-back writes also block the safe point while their writer thread is still running.
            // Garbage collection does not yet treat them as garbage, and would mistake them for committed
            // versions.
            PieceStatus::RolledBack => piece.writing.strong_count() > 0,
        });
        needed.map(|piece| piece.txn).fold(wanted, Timestamp::min)
    }

    /// Returns the timestamps at which this table or index has rolled-back staged writes that are no longer
    /// being written, so that garbage collection can remove them.
    pub(crate) fn garbage(&self, partition: &[u8]) -> Vec<Timestamp> {
        let Some(known) = self.current().1 else {
            return Vec::new();
        };
        let garbage = known.pieces.iter().filter(|(_, piece)| {
            piece.fate == PieceStatus::RolledBack
                && piece.writing.strong_count() == 0
                && piece.partitions.iter().any(|prefix| **prefix == *partition)
        });
        garbage.map(|(ts, _)| *ts).collect()
    }

    /// Records that all rolled-back versions at the timestamps in `garbage` have been removed from this table
    /// or index.
    pub(crate) fn removed(&self, partition: &[u8], garbage: &[Timestamp]) {
        if garbage.is_empty() {
            return;
        }
        self.change(|pieces| {
            for ts in garbage {
                if let Some(piece) = pieces.get_mut(ts) {
                    let left = piece.partitions.iter().filter(|prefix| ***prefix != *partition);
                    piece.partitions = left.cloned().collect();
                }
            }
        });
    }
}
