//! `PendingIngests`: a transaction of one piece, which lies at the transaction's own timestamp. That is how it is told from others, which
//! end with their process: it goes on until its row says otherwise.
//!
//! Its keys are not locked before they are written, so its versions may lie above or below those of other transactions in any order.
//! That it is published only where they do not is up to `read_back`.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;

use super::read_back::EmbeddedReadBack;
use super::wait::end_key;
use super::{Fate, Piece, piece_timestamp, rows};
use crate::core::Core;
use crate::store::EmbeddedStore;
use ilmenite_store::{Error, KeyRange, PendingIngests, ReadBack, Result, Timestamp};

/// What this process knows of those that go on, beside their pieces.
#[derive(Default)]
pub(crate) struct Pending {
    /// Held while the row of one is written.
    turn: tokio::sync::Mutex<()>,
    /// Of those whose rows are durable.
    open: Mutex<BTreeMap<Timestamp, Open>>,
}

struct Open {
    /// See `Piece::writing`.
    writing: Arc<()>,
    /// By partition, where something was ingested. `None`: it is older than this process.
    spans: Option<BTreeMap<Vec<u8>, KeyRange>>,
}

impl Pending {
    /// For an ingest at `ts`: what it keeps as long as it writes. `None`: the timestamp is not pending.
    pub(crate) fn join(&self, core: &Core, ts: Timestamp) -> Result<Option<Arc<()>>> {
        let open = self.open.lock().get(&ts).map(|open| open.writing.clone());
        match core.keyspaces.staged.piece(ts).map(|piece| piece.fate) {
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

/// From now on others wait for its end, and ingests may join it.
fn go_on(core: &Core, ts: Timestamp, open: Open) -> Result<()> {
    core.transactions.locks.try_lock(ts, &end_key(ts))?;
    core.keyspaces.staged.change(|pieces| {
        if let Some(piece) = pieces.get_mut(&ts) {
            piece.writing = Arc::downgrade(&open.writing);
        }
    });
    core.pending.open.lock().insert(ts, open);
    Ok(())
}

/// In a store that is opened, of the pieces that were loaded.
pub(crate) fn resume(core: &Core) -> Result<()> {
    let known = core.keyspaces.staged.current().1.unwrap_or_default();
    for ts in &known.open {
        let open = Open {
            writing: Arc::new(()),
            spans: None,
        };
        go_on(core, *ts, open)?;
    }
    Ok(())
}

/// Its piece, if it goes on.
fn open_piece(core: &Core, ts: Timestamp) -> Result<Piece> {
    let piece = core.keyspaces.staged.piece(ts);
    let piece = piece.filter(|piece| piece.txn == ts && piece.fate == Fate::Open);
    piece.ok_or_else(|| ended(ts))
}

/// An error unless the partition is one of those that the ingests at `ts` were opened for: only these are looked after.
pub(crate) fn check_partition(core: &Core, ts: Timestamp, partition: &[u8]) -> Result<()> {
    let partitions = open_piece(core, ts)?.partitions;
    match partitions.binary_search_by(|known| known[..].cmp(partition)) {
        Ok(_) => Ok(()),
        Err(_) => Err(Error::IngestOrder(format!(
            "{} is no prefix that is pending at {ts}",
            hex::encode(partition)
        ))),
    }
}

#[async_trait]
impl PendingIngests for EmbeddedStore {
    async fn timestamp(&self) -> Result<Timestamp> {
        self.core.check_open()?;
        piece_timestamp(&self.core).await
    }

    async fn open(&self, ts: Timestamp, prefixes: &[Bytes]) -> Result<()> {
        let core = &*self.core;
        core.check_open()?;
        let _turn = core.pending.turn.lock().await;
        if core.keyspaces.staged.piece(ts).is_some() {
            open_piece(core, ts)?;
        }
        if core.pending.open.lock().contains_key(&ts) {
            return Ok(());
        }
        let is_whole = |prefix: &Bytes| !prefix.is_empty() && core.keyspaces.partition_of(prefix) == prefix;
        if !prefixes.iter().all(is_whole) {
            return Err(Error::Bug("a pending ingest outside of partitions".into()));
        }
        let mut partitions = prefixes.to_vec();
        partitions.sort_unstable();
        let writing = Arc::new(());
        rows::add(core, ts, ts, &partitions, &writing).await?;
        let spans = Some(BTreeMap::new());
        go_on(core, ts, Open { writing, spans })
    }

    fn ranges(&self, ts: Timestamp) -> Vec<KeyRange> {
        let open = self.core.pending.open.lock();
        if let Some(spans) = open.get(&ts).and_then(|open| open.spans.as_ref()) {
            return spans.values().cloned().collect();
        }
        drop(open);
        let piece = self.core.keyspaces.staged.piece(ts);
        let partitions = piece.iter().flat_map(|piece| piece.partitions.iter());
        partitions.map(|prefix| KeyRange::prefix(prefix)).collect()
    }

    async fn read_back(&self, range: KeyRange, ts: Timestamp) -> Result<Box<dyn ReadBack>> {
        self.core.check_open()?;
        open_piece(&self.core, ts)?;
        Ok(Box::new(EmbeddedReadBack::open(&self.core, &range, ts).await?))
    }

    async fn abandon(&self, ts: Timestamp) -> Result<()> {
        let core = &*self.core;
        core.check_open()?;
        let _turn = core.pending.turn.lock().await;
        core.keyspaces.staged.roll_back(ts);
        let piece = core.keyspaces.staged.piece(ts);
        if piece.as_ref().is_some_and(Piece::goes_on) {
            let said = format!("what was ingested at {ts} is just being published");
            return Err(Error::Unavailable(said));
        }
        core.transactions.end(ts);
        // Once, and before it may be swept: a replica sweeps the partitions that the row names, whatever is left here.
        if let Some(piece) = piece.filter(|piece| piece.txn == ts && piece.fate == Fate::RolledBack) {
            // At which no transaction begins, see `piece_timestamp`: so none commits it.
            let nobody = ts.next();
            rows::write(core, ts, nobody, &piece.partitions).await?;
            core.keyspaces.staged.change(|pieces| {
                pieces.entry(ts).and_modify(|piece| piece.txn = nobody);
            });
        }
        core.pending.open.lock().remove(&ts);
        Ok(())
    }
}
