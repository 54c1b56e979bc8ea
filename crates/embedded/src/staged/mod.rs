//! Transactions too large for memory: what they write lies in the engine before they commit.
//!
//! Such a transaction puts its writes down in *pieces* (`write`), each as versions at a timestamp of its own, taken once
//! the piece's keys are the transaction's. The timestamps are known here, and whoever meets a version asks when it was
//! committed (`CommitTimes`) instead of going by where it lies: not at all, as long as the transaction goes on; then at its
//! commit timestamp. So a commit is one row (`rows`), however much was written; a rollback, or a crash before that row,
//! leaves versions that nobody sees, and the next sweep removes them.
//!
//! **The versions of a key stay in the order of their commits**: from the piece's timestamp to the transaction's end nobody
//! else writes the key. Whoever wants to finds the version, and waits for that end (`wait`).
//!
//! **No reader goes wrong**: a piece is known before versions lie at its timestamp, and forgotten after they are removed, or
//! when nobody can read before its commit any more; and with a snapshot of the engine comes what was known then (`View`).
//!
//! Ingests into ranges that are in use are such a transaction, too, which outlives the process: `pending`.

pub(crate) mod pending;
mod read_back;
mod rows;
mod under_way;
mod wait;
mod write;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use fjall::Snapshot;
use parking_lot::Mutex;

use ilmenite_store::Timestamp;

pub(crate) use rows::{FORMAT_WITH_PIECES, StagedCommit, forget, load};
pub(crate) use under_way::Pending;
pub(crate) use wait::lock;
pub(crate) use write::EmbeddedStage;

/// What became of a transaction that has pieces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Open,
    /// Its commit is on the way: nobody but the committer decides any more.
    Committing,
    Committed(Timestamp),
    RolledBack,
}

#[derive(Debug, Clone)]
struct Piece {
    /// The transaction's start timestamp.
    txn: Timestamp,
    fate: Fate,
    /// Prefixes of the partitions whose keyspaces have versions of it.
    partitions: Arc<[Bytes]>,
    /// Alive as long as versions may still be added.
    writing: Weak<()>,
}

/// By the timestamps their versions lie at.
type Pieces = BTreeMap<Timestamp, Piece>;

#[derive(Default)]
struct Known {
    pieces: Pieces,
    /// Their transactions that go on.
    open: Vec<Timestamp>,
}

impl Known {
    fn of(pieces: Pieces) -> Known {
        let goes_on = pieces.values().filter(|piece| piece.goes_on());
        let mut open: Vec<_> = goes_on.map(|piece| piece.txn).collect();
        open.sort_unstable();
        open.dedup();
        Known { pieces, open }
    }
}

impl Piece {
    fn goes_on(&self) -> bool {
        matches!(self.fate, Fate::Open | Fate::Committing)
    }
}

/// When versions were committed, for one reader.
#[derive(Clone)]
pub(crate) struct CommitTimes {
    /// `None`: there are none, and versions were committed at the timestamps they lie at.
    known: Option<Arc<Known>>,
    /// The transaction that reads, which sees its own pieces.
    reader: Timestamp,
}

impl CommitTimes {
    /// When the version that lies at `ts` was committed; `None`: it was not. The reader's own came before all others.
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
                Fate::Committed(commit_ts) => Some(commit_ts),
                _ if piece.goes_on() && piece.txn == self.reader => Some(Timestamp::ZERO),
                _ => None,
            },
        }
    }

    /// Whether a reader at `at` sees the version that lies at `ts`, unless there is a newer one.
    #[inline]
    pub(crate) fn sees(&self, ts: Timestamp, at: Timestamp) -> bool {
        self.of(ts).is_some_and(|commit_ts| commit_ts <= at)
    }

    /// Where versions that a reader at `at` sees may lie: at or before. His own may be newer.
    pub(crate) fn newest_place(&self, at: Timestamp) -> Timestamp {
        if self.has_own() { Timestamp::MAX } else { at }
    }

    /// The transaction, another than the reader, that goes on and wrote what lies at `ts`.
    pub(crate) fn holder(&self, ts: Timestamp) -> Option<Timestamp> {
        let piece = self.known.as_ref()?.pieces.get(&ts)?;
        (piece.goes_on() && piece.txn != self.reader).then_some(piece.txn)
    }

    pub(crate) fn is_rolled_back(&self, ts: Timestamp) -> bool {
        let piece = self.known.as_ref().and_then(|known| known.pieces.get(&ts));
        piece.is_some_and(|piece| piece.fate == Fate::RolledBack)
    }

    /// Whether the reader has pieces.
    pub(crate) fn has_own(&self) -> bool {
        self.known
            .as_ref()
            .is_some_and(|known| known.open.contains(&self.reader))
    }

    /// Whether others that go on have pieces.
    pub(crate) fn others_go_on(&self) -> bool {
        self.known
            .as_ref()
            .is_some_and(|known| known.open.iter().any(|txn| *txn != self.reader))
    }
}

/// A snapshot of the engine, and when the versions in it were committed.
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

/// The pieces there are.
#[derive(Default)]
pub(crate) struct Staged {
    /// Even: there are none, so that readers need not look. Another number after each change.
    state: AtomicU64,
    known: Mutex<Arc<Known>>,
}

impl Staged {
    /// The view of transaction `reader` (zero: of nobody's) on the snapshot that `snapshot` takes.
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

    fn current(&self) -> (u64, Option<Arc<Known>>) {
        let state = self.state.load(Ordering::SeqCst);
        if state.is_multiple_of(2) {
            return (state, None);
        }
        let known = self.known.lock();
        (self.state.load(Ordering::SeqCst), Some(known.clone()))
    }

    fn piece(&self, ts: Timestamp) -> Option<Piece> {
        self.current().1?.pieces.get(&ts).cloned()
    }

    fn change<T>(&self, change: impl FnOnce(&mut Pieces) -> T) -> T {
        let mut known = self.known.lock();
        let mut pieces = known.pieces.clone();
        let outcome = change(&mut pieces);
        let next = (self.state.load(Ordering::SeqCst) | 1) + 1 + u64::from(!pieces.is_empty());
        *known = Arc::new(Known::of(pieces));
        self.state.store(next, Ordering::SeqCst);
        outcome
    }

    /// Decides about the transaction, unless that is done or on its way elsewhere. `meanwhile` gets the partitions of its pieces,
    /// and nobody takes a view until it returns. Whether there were any.
    fn decide(&self, txn: Timestamp, from: Fate, to: Fate, meanwhile: impl FnOnce(&[Bytes])) -> bool {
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

    /// Does the transaction go on, and have pieces?
    fn has_any(&self, txn: Timestamp) -> bool {
        self.current().1.is_some_and(|known| known.open.contains(&txn))
    }

    /// The transaction is rolled back, unless it has ended, or its commit is on the way.
    pub(crate) fn roll_back(&self, txn: Timestamp) {
        self.decide(txn, Fate::Open, Fate::RolledBack, |_| ());
    }

    /// These pieces of a transaction that goes on are rolled back.
    fn undo(&self, undone: Vec<Timestamp>) {
        if !undone.is_empty() {
            self.change(|pieces| {
                for ts in undone {
                    if let Some(piece) = pieces.get_mut(&ts) {
                        piece.fate = Fate::RolledBack;
                    }
                }
            });
        }
    }

    /// The greatest safe point up to `wanted`: not behind the start of a transaction that has pieces and goes on.
    pub(crate) fn safe_point(&self, wanted: Timestamp) -> Timestamp {
        let Some(known) = self.current().1 else {
            return wanted;
        };
        let needed = known.pieces.values().filter(|piece| match piece.fate {
            Fate::Open | Fate::Committing => true,
            Fate::Committed(_) => false,
            // Until a sweep knows it: it would take its versions for committed ones.
            Fate::RolledBack => piece.writing.strong_count() > 0,
        });
        needed.map(|piece| piece.txn).fold(wanted, Timestamp::min)
    }

    /// The timestamps of pieces in the partition that were rolled back, and to which nothing is added any more.
    pub(crate) fn garbage(&self, partition: &[u8]) -> Vec<Timestamp> {
        let Some(known) = self.current().1 else {
            return Vec::new();
        };
        let garbage = known.pieces.iter().filter(|(_, piece)| {
            piece.fate == Fate::RolledBack
                && piece.writing.strong_count() == 0
                && piece.partitions.iter().any(|prefix| **prefix == *partition)
        });
        garbage.map(|(ts, _)| *ts).collect()
    }

    /// No version of these pieces is left in the partition.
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
