//! The in-memory state of open pending ingests, whose data stays invisible until a commit publishes it. See
//! `pending`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::{PieceRegistry, PieceStatus};
use ilmenite_store::{Error, KeyRange, Result, Timestamp};

/// The in-memory state of the pending ingests, whose data stays invisible until a commit publishes it. Their
/// commit status is tracked separately, in `PieceRegistry`.
#[derive(Default)]
pub(crate) struct PendingIngestTable {
    /// A mutex that is held while the metadata row of a pending ingest is written.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// The open pending ingests whose metadata rows are durable, by timestamp.
    pub(super) open: Mutex<BTreeMap<Timestamp, OpenPendingIngest>>,
}

pub(super) struct OpenPendingIngest {
    /// A token that the ingest's writer threads share. While it is alive, garbage collection assumes that
    /// versions may still be added. See `StagedPiece::writing`.
    pub writing: Arc<()>,
    /// The key range ingested so far in each partition. `None` means that the ranges are unknown, because the
    /// ingest was opened before this process started.
    pub spans: Option<BTreeMap<Vec<u8>, KeyRange>>,
}

impl PendingIngestTable {
    /// Returns the token that a writer must hold while it adds data to the pending ingest at `ts`, or `None`
    /// if there is no pending ingest at `ts`. Returns `Aborted` if that ingest has been published or
    /// abandoned.
    pub(crate) fn join(&self, staged: &PieceRegistry, ts: Timestamp) -> Result<Option<Arc<()>>> {
        let open = self.open.lock().get(&ts).map(|open| open.writing.clone());
        match staged.piece(ts).map(|piece| piece.fate) {
            None => Ok(None),
            Some(PieceStatus::Open) if open.is_some() => Ok(open),
            Some(_) => Err(ended(ts)),
        }
    }

    /// Records that an ingest at `ts` is about to add keys from `first` to `last` to a partition.
    pub(crate) fn note_span(&self, ts: Timestamp, partition: &[u8], first: &[u8], last: &[u8]) {
        let mut open = self.open.lock();
        let Some(spans) = open.get_mut(&ts).and_then(|open| open.spans.as_mut()) else {
            return;
        };
        let (start, end) = (Bytes::copy_from_slice(first), KeyRange::point(last).end);
        let span = spans.entry(partition.to_vec());
        let span = span.or_insert_with(|| KeyRange::new(start.clone(), end.clone()));
        *span = KeyRange::new(start.min(span.start.clone()), end.max(span.end.clone()));
    }
}

pub(super) fn ended(ts: Timestamp) -> Error {
    Error::Aborted(format!(
        "the pending ingest at {ts} has already been published or abandoned"
    ))
}
