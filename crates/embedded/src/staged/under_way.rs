//! Pending ingests that go on: see `pending`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::{Fate, Staged};
use ilmenite_store::{Error, KeyRange, Result, Timestamp};

/// What this process knows of them, beside their pieces.
#[derive(Default)]
pub(crate) struct Pending {
    /// Held while the row of one is written.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// Of those whose rows are durable.
    pub(super) open: Mutex<BTreeMap<Timestamp, Open>>,
}

pub(super) struct Open {
    /// See `Piece::writing`.
    pub writing: Arc<()>,
    /// By partition, where something was ingested. `None`: it is older than this process.
    pub spans: Option<BTreeMap<Vec<u8>, KeyRange>>,
}

impl Pending {
    /// For an ingest at `ts`: what it keeps as long as it writes. `None`: the timestamp is not pending.
    pub(crate) fn join(&self, staged: &Staged, ts: Timestamp) -> Result<Option<Arc<()>>> {
        let open = self.open.lock().get(&ts).map(|open| open.writing.clone());
        match staged.piece(ts).map(|piece| piece.fate) {
            None => Ok(None),
            Some(Fate::Open) if open.is_some() => Ok(open),
            Some(_) => Err(ended(ts)),
        }
    }

    /// An ingest at `ts` is about to add keys of one partition, from `first` to `last`.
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
    Error::Aborted(format!("what was ingested at {ts} is pending no more"))
}
