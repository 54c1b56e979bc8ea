//! Scans that merge a pipelined transaction's flushed writes with committed data.
//!
//! TiKV cannot scan a transaction's flushed writes. Instead, a scan at the current timestamp treats the
//! transaction as committed, and so returns all keys that it has put along with the existing keys. Each
//! returned key is then looked up among the flushed writes.

use std::collections::VecDeque;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use ilmenite_store::{KeyRange, KvBatch, Result, Scan, ScanOptions, Timestamp};

use crate::cluster::Cluster;
use crate::resolve::ReadView;
use crate::scan::TikvScan;

/// One of the two merged scans: either the committed data or the flushed writes.
struct MergeInput {
    scan: TikvScan,
    batch: KvBatch,
    /// The buffered pairs in scan order.
    pairs: VecDeque<(Bytes, Bytes)>,
    ended: bool,
}

impl MergeInput {
    fn new(scan: TikvScan) -> Self {
        MergeInput {
            scan,
            batch: KvBatch::new(),
            pairs: VecDeque::new(),
            ended: false,
        }
    }

    /// Refills `pairs` if it is empty and the scan has more data. Keeps the pairs that the transaction has
    /// flushed if `flushed` is set, and otherwise the pairs whose keys it has not written.
    async fn fill(&mut self, cluster: &Cluster, start_ts: Timestamp, flushed: bool) -> Result<()> {
        while self.pairs.is_empty() && !self.ended {
            self.ended = !self.scan.next_batch(&mut self.batch).await?;
            let found = self
                .batch
                .iter()
                .map(|(key, value)| (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            let found: Vec<(Bytes, Bytes)> = found.collect();
            let keys = found.iter().map(|(key, _)| key.clone()).collect();
            let mut own = cluster.flushed(start_ts, keys).await?;
            self.pairs = match flushed {
                true => found
                    .into_iter()
                    .filter_map(|(key, _)| own.remove_entry(&key))
                    .filter(|(_, value)| !value.is_empty())
                    .collect(),
                false => found
                    .into_iter()
                    .filter(|(key, _)| !own.contains_key(key))
                    .collect(),
            };
        }
        Ok(())
    }
}

pub(super) struct FlushedScan {
    cluster: Arc<Cluster>,
    start_ts: Timestamp,
    range: KeyRange,
    options: ScanOptions,
    remaining: usize,
    committed: MergeInput,
    /// The scan of the flushed writes, created when the first batch is read.
    own: Option<MergeInput>,
}

impl FlushedScan {
    /// Creates the scan. `view` must ignore the transaction's own locks.
    pub(super) fn new(
        cluster: Arc<Cluster>,
        start_ts: Timestamp,
        range: KeyRange,
        ts: Timestamp,
        options: ScanOptions,
        view: ReadView,
    ) -> Self {
        let below = ScanOptions {
            // The limit cannot be pushed down, because flushed writes may replace or delete committed rows.
            limit: usize::MAX,
            ..options
        };
        let committed = TikvScan::new(cluster.clone(), range.clone(), ts, below, view);
        FlushedScan {
            cluster,
            start_ts,
            range,
            options,
            remaining: options.limit,
            committed: MergeInput::new(committed),
            own: None,
        }
    }

    async fn scan_own(&self) -> Result<MergeInput> {
        let now = self.cluster.timestamp().await?;
        let options = ScanOptions {
            key_only: true,
            limit: usize::MAX,
            ..self.options
        };
        let view = ReadView {
            committed: vec![self.start_ts.0],
            ..ReadView::default()
        };
        let range = self.range.clone();
        Ok(MergeInput::new(TikvScan::new(
            self.cluster.clone(),
            range,
            now,
            options,
            view,
        )))
    }
}

#[async_trait]
impl Scan for FlushedScan {
    async fn next_batch(&mut self, out: &mut KvBatch) -> Result<bool> {
        out.clear();
        let mut own = match self.own.take() {
            Some(own) => own,
            None => self.scan_own().await?,
        };
        while self.remaining > 0 && out.bytes() < self.options.batch_bytes.max(1) {
            self.committed.fill(&self.cluster, self.start_ts, false).await?;
            own.fill(&self.cluster, self.start_ts, true).await?;
            let own_is_next = match (own.pairs.front(), self.committed.pairs.front()) {
                (None, None) => break,
                (Some((own, _)), Some((other, _))) => (own < other) != self.options.reverse,
                (own, None) => own.is_some(),
                (None, _) => false,
            };
            let from = if own_is_next {
                &mut own
            } else {
                &mut self.committed
            };
            if let Some((key, value)) = from.pairs.pop_front() {
                out.push(&key, if self.options.key_only { &[] } else { &value });
                self.remaining -= 1;
            }
        }
        self.own = Some(own);
        Ok(!out.is_empty())
    }
}
