//! Merges a store scan with a transaction's buffered writes.

use async_trait::async_trait;
use bytes::Bytes;

use crate::{KvBatch, Result, Scan, ScanOptions};

/// A store scan overlaid with a transaction's buffered writes.
pub(super) struct MergedScan {
    store: Box<dyn Scan>,
    /// The transaction's writes in the range, in reverse scan order so that the next one can be popped.
    own: Vec<(Bytes, Option<Bytes>)>,
    options: ScanOptions,
    remaining: usize,
    batch: KvBatch,
    next: usize,
    ended: bool,
}

impl MergedScan {
    /// Creates the merged scan. The limit of `store` must be raised by the number of pairs that `own` could
    /// hide.
    pub(super) fn new(store: Box<dyn Scan>, own: Vec<(Bytes, Option<Bytes>)>, options: ScanOptions) -> Self {
        MergedScan {
            store,
            own,
            options,
            remaining: options.limit,
            batch: KvBatch::new(),
            next: 0,
            ended: false,
        }
    }
}

#[async_trait]
impl Scan for MergedScan {
    async fn next_batch(&mut self, out: &mut KvBatch) -> Result<bool> {
        out.clear();
        while self.remaining > 0 && out.bytes() < self.options.batch_bytes.max(1) {
            if self.next == self.batch.len() && !self.ended {
                self.next = 0;
                self.ended = !self.store.next_batch(&mut self.batch).await?;
                if self.ended {
                    self.batch.clear();
                }
                continue;
            }
            let stored = (self.next < self.batch.len()).then(|| self.batch.key(self.next));
            let order = match (stored, self.own.last()) {
                (None, None) => break,
                (Some(_), None) => std::cmp::Ordering::Less,
                (None, Some(_)) => std::cmp::Ordering::Greater,
                (Some(stored), Some((own, _))) if self.options.reverse => own[..].cmp(stored),
                (Some(stored), Some((own, _))) => stored.cmp(&own[..]),
            };
            if order.is_le() {
                self.next += 1;
            }
            if order.is_lt() {
                out.push(self.batch.key(self.next - 1), self.batch.value(self.next - 1));
                self.remaining -= 1;
            } else if let Some((key, Some(value))) = self.own.pop() {
                let value: &[u8] = if self.options.key_only { &[] } else { &value };
                out.push(&key, value);
                self.remaining -= 1;
            }
        }
        Ok(!out.is_empty())
    }
}
