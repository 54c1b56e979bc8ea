//! Compares two forward scans of the same range, usually at different timestamps.

use std::cmp::Ordering;

use bytes::Bytes;

use crate::{KvBatch, Result, Scan};

/// The batch length from which the comparison yields to other tasks, because in-memory scans never wait.
const YIELD_PAIRS: usize = 256;

/// A key with its values in an older and a newer state. `None` means that the key has no value in that state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyChange {
    pub key: Bytes,
    pub old: Option<Bytes>,
    pub new: Option<Bytes>,
}

impl KeyChange {
    pub fn bytes(&self) -> usize {
        self.key.len() + self.old.iter().chain(&self.new).map(Bytes::len).sum::<usize>()
    }
}

/// An iterator over the keys whose values differ between two scans, in key order.
pub struct ScanDiff {
    old: Cursor,
    new: Cursor,
}

struct Cursor {
    /// The scan, or `None` after its end.
    scan: Option<Box<dyn Scan>>,
    batch: KvBatch,
    at: usize,
}

impl Cursor {
    fn new(scan: Box<dyn Scan>) -> Self {
        Cursor {
            scan: Some(scan),
            batch: KvBatch::new(),
            at: 0,
        }
    }

    fn needs_batch(&self) -> bool {
        self.at == self.batch.len() && self.scan.is_some()
    }

    async fn fill(&mut self) -> Result<()> {
        while self.needs_batch()
            && let Some(scan) = &mut self.scan
        {
            if self.at >= YIELD_PAIRS {
                tokio::task::yield_now().await;
            }
            self.at = 0;
            if !scan.next_batch(&mut self.batch).await? {
                self.batch.clear();
                self.scan = None;
            }
        }
        Ok(())
    }

    fn peek(&self) -> Option<(&[u8], &[u8])> {
        (self.at < self.batch.len()).then(|| (self.batch.key(self.at), self.batch.value(self.at)))
    }
}

impl ScanDiff {
    pub fn new(old: Box<dyn Scan>, new: Box<dyn Scan>) -> Self {
        ScanDiff {
            old: Cursor::new(old),
            new: Cursor::new(new),
        }
    }

    /// Returns the next key that differs, or `None` when both scans have ended.
    pub async fn next_change(&mut self) -> Result<Option<KeyChange>> {
        loop {
            if self.old.needs_batch() || self.new.needs_batch() {
                futures::future::try_join(self.old.fill(), self.new.fill()).await?;
            }
            let (key, old, new) = match (self.old.peek(), self.new.peek()) {
                (None, None) => return Ok(None),
                (Some((key, old)), None) => (key, Some(old), None),
                (None, Some((key, new))) => (key, None, Some(new)),
                (Some((old_key, old)), Some((new_key, new))) => match old_key.cmp(new_key) {
                    Ordering::Less => (old_key, Some(old), None),
                    Ordering::Equal => (old_key, Some(old), Some(new)),
                    Ordering::Greater => (new_key, None, Some(new)),
                },
            };
            let change = (old != new).then(|| KeyChange {
                key: Bytes::copy_from_slice(key),
                old: old.map(Bytes::copy_from_slice),
                new: new.map(Bytes::copy_from_slice),
            });
            let steps = (usize::from(old.is_some()), usize::from(new.is_some()));
            self.old.at += steps.0;
            self.new.at += steps.1;
            if change.is_some() {
                return Ok(change);
            }
        }
    }
}
