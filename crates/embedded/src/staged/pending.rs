//! `PendingIngests`: a transaction of one piece, which lies at the transaction's own timestamp. That is how it is told from others, which
//! end with their process: it goes on until its row says otherwise.
//!
//! Its keys are not locked before they are written, so its versions may lie above or below those of other transactions in any order.
//! That it is published only where they do not is up to `read_back`.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

use super::read_back::EmbeddedReadBack;
use super::under_way::{Open, ended};
use super::wait::end_key;
use super::{Fate, Piece, rows};
use crate::core::Core;
use ilmenite_store::{Error, KeyRange, PendingIngests, ReadBack, Result, Timestamp};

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
            return Err(Error::Bug("a pending ingest outside of partitions".into()));
        }
        let mut partitions = prefixes.to_vec();
        partitions.sort_unstable();
        let writing = Arc::new(());
        rows::add(self, ts, ts, &partitions, &writing).await?;
        let spans = Some(BTreeMap::new());
        go_on(self, ts, Open { writing, spans })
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

    async fn read_back(&self, range: KeyRange, ts: Timestamp) -> Result<Box<dyn ReadBack>> {
        self.check_open()?;
        open_piece(self, ts)?;
        Ok(Box::new(EmbeddedReadBack::open(self, &range, ts).await?))
    }

    async fn abandon(&self, ts: Timestamp) -> Result<()> {
        self.check_open()?;
        let _turn = self.pending.turn.lock().await;
        self.keyspaces.staged.roll_back(ts);
        let piece = self.keyspaces.staged.piece(ts);
        if piece.as_ref().is_some_and(Piece::goes_on) {
            let said = format!("what was ingested at {ts} is just being published");
            return Err(Error::Unavailable(said));
        }
        self.transactions.end(ts);
        // Once, and before it may be swept: a replica sweeps the partitions that the row names, whatever is left here.
        if let Some(piece) = piece.filter(|piece| piece.txn == ts && piece.fate == Fate::RolledBack) {
            // At which no transaction begins, see `Oracle::piece_timestamp`: so none commits it.
            let nobody = ts.next();
            rows::write(self, ts, nobody, &piece.partitions).await?;
            self.keyspaces.staged.change(|pieces| {
                pieces.entry(ts).and_modify(|piece| piece.txn = nobody);
            });
        }
        self.pending.open.lock().remove(&ts);
        Ok(())
    }
}
