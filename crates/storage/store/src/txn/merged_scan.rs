//! Merges a store scan with a transaction's own writes.

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;

use crate::spill::MergedRuns;
use crate::{FallibleIter, KvBatch, Result, RunMerge, Scan, ScanOptions};

/// A key with its new value, or `None` to hide the key.
type Change = (Bytes, Option<Bytes>);

/// Changes to the result of a scan, in scan order.
pub(super) struct Overlay {
    changes: FallibleIter<'static, Change>,
    /// An upper bound on the number of changes.
    pub max_len: usize,
}

impl Overlay {
    /// Returns the overlay for `changes` in ascending order, or `None` if there are none.
    pub(super) fn of_sorted(mut changes: Vec<Change>, reverse: bool) -> Option<Overlay> {
        if reverse {
            changes.reverse();
        }
        (!changes.is_empty()).then(|| Overlay {
            max_len: changes.len(),
            changes: Box::new(changes.into_iter().map(Ok)),
        })
    }

    pub(super) fn of_runs(mut writes: RunMerge) -> Overlay {
        Overlay {
            max_len: writes.max_len(),
            changes: Box::new(std::iter::from_fn(move || writes.next_change().map(Ok))),
        }
    }

    pub(super) fn of_spilled(writes: MergedRuns) -> Option<Overlay> {
        (!writes.is_finished()).then(|| Overlay {
            max_len: usize::MAX,
            changes: Box::new(writes.map(|write| write.map(|(key, write)| (key, write.value)))),
        })
    }
}

/// A scan with an overlay.
pub(super) struct MergedScan {
    store: Box<dyn Scan>,
    overlay: Overlay,
    /// The overlay's next change, if it has been read.
    own: Option<Change>,
    options: ScanOptions,
    remaining: usize,
    batch: KvBatch,
    next: usize,
    ended: bool,
}

impl MergedScan {
    /// Creates the merged scan. The limit of `store` must be raised by the number of pairs that `overlay`
    /// could hide.
    pub(super) fn new(store: Box<dyn Scan>, overlay: Overlay, options: ScanOptions) -> Self {
        MergedScan {
            store,
            overlay,
            own: None,
            options,
            remaining: options.limit,
            batch: KvBatch::new(),
            next: 0,
            ended: false,
        }
    }
}

#[boxed_async]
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
            if self.own.is_none() {
                self.own = self.overlay.changes.next().transpose()?;
            }
            let stored = (self.next < self.batch.len()).then(|| self.batch.key(self.next));
            let order = match (stored, &self.own) {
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
            } else if let Some((key, Some(value))) = self.own.take() {
                let value: &[u8] = if self.options.key_only { &[] } else { &value };
                out.push(&key, value);
                self.remaining -= 1;
            }
        }
        Ok(!out.is_empty())
    }
}
