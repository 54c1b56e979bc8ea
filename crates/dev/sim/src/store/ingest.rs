//! An ingest into the simulated store, which can be interrupted halfway.

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_store::{Error, Ingest, IngestSummary, KeyRange, KvBatch, Result, Timestamp};

use super::{Op, SimStore, unavailable};
use crate::trace_format::shown;

pub(super) struct SimIngest {
    pub store: SimStore,
    pub range: KeyRange,
    pub ts: Timestamp,
    pub pairs: Vec<(Bytes, Bytes)>,
    pub bytes: u64,
}

#[boxed_async]
impl Ingest for SimIngest {
    async fn write(&mut self, batch: &KvBatch) -> Result<()> {
        for (key, value) in batch.iter() {
            let ascending = self.pairs.last().is_none_or(|(last, _)| &last[..] < key);
            if !ascending || !self.range.contains(key) {
                return Err(Error::IngestOrder(format!("key {}", shown(key))));
            }
            self.bytes += (key.len() + value.len()) as u64;
            self.pairs
                .push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        }
        self.store.send(Op::Ingest).await
    }

    async fn finish(self: Box<Self>) -> Result<IngestSummary> {
        self.store.send(Op::Ingest).await?;
        let world = &self.store.world;
        let summary = IngestSummary {
            entries: self.pairs.len() as u64,
            bytes: self.bytes,
        };
        let rates = world.rates();
        let partial = world.draw(rates.partial_ingest);
        let taken = if partial {
            self.pairs.len() / 2
        } else {
            self.pairs.len()
        };
        {
            let mut core = world.core.lock();
            for (key, value) in self.pairs.into_iter().take(taken) {
                core.memory.put(key, self.ts, Some(value));
            }
        }
        self.store.event(Op::Ingest, taken as u64, || {
            let (start, end) = (shown(&self.range.start), shown(&self.range.end));
            format!("{taken} of {} at {}: {start} .. {end}", summary.entries, self.ts)
        });
        if partial || !self.store.answer(Op::Ingest).await {
            return Err(unavailable("the ingest was interrupted"));
        }
        Ok(summary)
    }
}
