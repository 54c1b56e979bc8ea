//! Metadata rows stored as JSON (jobs, tasks, nodes and the schema), updated by compare-and-swap.
//!
//! A write specifies the exact bytes that it read from every row that it changes. A deposed owner, a node
//! that lost its claim and two nodes racing for one row are therefore handled in the same way: the store
//! rejects the write, and the losing node reads the row again.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_base::JsonCodec;
use parking_lot::Mutex;
use thiserror::Error;

use crate::{
    Check, CommitOptions, Error, KeyRange, KvBatch, Mutation, Precondition, Result, ScanOptions, StoreRef,
    Timestamp, Transaction, TxnMode,
};

/// An error in reading a metadata row.
#[derive(Debug, Clone, Error)]
pub enum RowError {
    #[error(transparent)]
    Store(#[from] Error),
    /// The row cannot be parsed. The message identifies the row.
    #[error("damaged {0}")]
    Damaged(String),
}

/// A parsed row, with its key and the raw bytes that were read.
#[derive(Debug, Clone)]
pub struct StoredMetadataRow<T> {
    pub key: Bytes,
    pub raw: Bytes,
    pub value: T,
}

impl<T> StoredMetadataRow<T> {
    /// Returns a precondition that the row still has the bytes that were read.
    pub fn unchanged(&self) -> Precondition {
        Precondition {
            key: self.key.clone(),
            value: Some(self.raw.clone()),
        }
    }
}

impl<T: JsonCodec> StoredMetadataRow<T> {
    fn parse(key: Bytes, raw: Bytes) -> Result<Self, RowError> {
        let value = decode(&key, &raw)?;
        Ok(StoredMetadataRow { key, raw, value })
    }
}

pub fn encode<T: JsonCodec>(value: &T) -> Result<Bytes> {
    value
        .to_json()
        .map(Bytes::from)
        .map_err(|e| Error::Bug(format!("cannot encode a metadata row: {e}")))
}

/// Parses a row's JSON value. `key` is used in the error message.
pub fn decode<T: JsonCodec>(key: &[u8], raw: &[u8]) -> Result<T, RowError> {
    T::from_json(raw).map_err(|e| RowError::Damaged(format!("row {}: {e}", key.escape_ascii())))
}

/// Reads the latest version of a row.
pub async fn read<T: JsonCodec>(
    store: &StoreRef,
    key: Bytes,
) -> Result<Option<StoredMetadataRow<T>>, RowError> {
    let raw = store.newest(&key).await?;
    parse(key, raw)
}

pub async fn read_at<T: JsonCodec>(
    store: &StoreRef,
    key: Bytes,
    ts: Timestamp,
) -> Result<Option<StoredMetadataRow<T>>, RowError> {
    let raw = store.get(&key, ts).await?;
    parse(key, raw)
}

fn parse<T: JsonCodec>(key: Bytes, raw: Option<Bytes>) -> Result<Option<StoredMetadataRow<T>>, RowError> {
    raw.map(|raw| StoredMetadataRow::parse(key, raw)).transpose()
}

/// Reads the latest versions of the rows in a range.
pub async fn scan<T: JsonCodec>(
    store: &StoreRef,
    range: KeyRange,
    options: ScanOptions,
) -> Result<Vec<StoredMetadataRow<T>>, RowError> {
    let ts = store.timestamp().await?;
    scan_at(store, range, ts, options).await
}

pub async fn scan_at<T: JsonCodec>(
    store: &StoreRef,
    range: KeyRange,
    ts: Timestamp,
    options: ScanOptions,
) -> Result<Vec<StoredMetadataRow<T>>, RowError> {
    let pairs = pairs_at(store, range, ts, options).await?;
    pairs
        .into_iter()
        .map(|(key, raw)| StoredMetadataRow::parse(key, raw))
        .collect()
}

/// Reads a queue of rows whose keys ascend in commit order and that are deleted once processed.
///
/// Deleted rows slow down scans until their versions are garbage collected. Each scan therefore starts at the
/// last row that the previous scan found, and earlier surviving rows are fetched by key. A long-lived row
/// thus does not keep the scan start from advancing.
#[derive(Debug, Clone)]
pub struct MetadataRowQueue {
    known: Arc<Mutex<QueueScanCursor>>,
}

/// The keys that the next read of the queue must cover: the `earlier` keys, whose rows still existed at the
/// last scan, and the `rest` range, in which new rows appear.
#[derive(Debug, Clone)]
struct QueueScanCursor {
    earlier: Vec<Bytes>,
    rest: KeyRange,
}

impl MetadataRowQueue {
    pub fn new(prefix: &[u8]) -> MetadataRowQueue {
        let known = QueueScanCursor {
            earlier: Vec::new(),
            rest: KeyRange::prefix(prefix),
        };
        MetadataRowQueue {
            known: Arc::new(Mutex::new(known)),
        }
    }

    /// Returns all rows that are currently in the queue.
    pub async fn rows<T: JsonCodec>(&self, store: &StoreRef) -> Result<Vec<StoredMetadataRow<T>>, RowError> {
        // Read the cursor before taking the snapshot. A concurrent scan could otherwise advance the cursor
        // past rows that it saw deleted but that still exist in this older snapshot.
        let QueueScanCursor { earlier, rest } = self.known.lock().clone();
        let ts = store.timestamp().await?;
        let mut pairs: Vec<(Bytes, Bytes)> = Vec::new();
        if !earlier.is_empty() {
            let values = store.batch_get(&earlier, ts).await?;
            let found = earlier.into_iter().zip(values);
            pairs.extend(found.filter_map(|(key, raw)| Some((key, raw?))));
        }
        pairs.extend(pairs_at(store, rest.clone(), ts, ScanOptions::default()).await?);
        let keys = || pairs.iter().map(|(key, _)| key);
        let last = keys().fold(&rest.start, Ord::max);
        let mut known = self.known.lock();
        if *last >= known.rest.start {
            known.earlier = keys().filter(|key| *key < last).cloned().collect();
            known.rest.start = last.clone();
        }
        drop(known);
        pairs
            .into_iter()
            .map(|(key, raw)| StoredMetadataRow::parse(key, raw))
            .collect()
    }
}

/// Returns the raw keys and values of a range at `ts`. Use it only for small ranges, because all pairs are
/// loaded into memory.
pub fn pairs_at(
    store: &StoreRef,
    range: KeyRange,
    ts: Timestamp,
    options: ScanOptions,
) -> BoxFuture<'_, Result<Vec<(Bytes, Bytes)>>> {
    Box::pin(async move {
        let mut scan = store.scan(range, ts, options)?;
        let mut batch = KvBatch::new();
        let mut pairs = Vec::new();
        while scan.next_batch(&mut batch).await? {
            let copied = batch
                .iter()
                .map(|(k, v)| (Bytes::copy_from_slice(k), Bytes::copy_from_slice(v)));
            pairs.extend(copied);
        }
        Ok(pairs)
    })
}

/// The outcome of a conditional change, apart from store errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum ConditionalWriteOutcome {
    Written,
    /// A row has changed since it was read, because a concurrent writer committed first.
    Changed,
    /// The fencing precondition no longer holds, because the writer is no longer the owner.
    Fenced,
}

/// A set of row changes and preconditions that commits atomically.
#[derive(Debug, Default)]
pub struct ConditionalWrite {
    mutations: Vec<Mutation>,
    preconditions: Vec<Precondition>,
    /// The key of the fencing precondition, if any. That precondition checks that the writer is still the
    /// owner.
    guard: Option<Bytes>,
}

impl ConditionalWrite {
    /// Creates a change that commits only while the fencing condition `guard` holds.
    pub fn guarded(guard: Precondition) -> Self {
        ConditionalWrite {
            guard: Some(guard.key.clone()),
            preconditions: vec![guard],
            mutations: Vec::new(),
        }
    }

    /// Replaces the row with `new`, provided that it is unchanged since it was read. Returns the new encoded
    /// value.
    pub fn replace<T: JsonCodec>(&mut self, old: &StoredMetadataRow<T>, new: &T) -> Result<Bytes> {
        let raw = encode(new)?;
        self.expect(old);
        self.put(old.key.clone(), raw.clone());
        Ok(raw)
    }

    /// Deletes the row, provided that it is unchanged since it was read.
    pub fn remove<T>(&mut self, old: &StoredMetadataRow<T>) {
        self.expect(old);
        self.delete(old.key.clone());
    }

    /// Requires that the row is unchanged since it was read, without writing it.
    pub fn expect<T>(&mut self, row: &StoredMetadataRow<T>) {
        self.require(row.unchanged());
    }

    pub fn require(&mut self, condition: Precondition) {
        self.preconditions.push(condition);
    }

    /// Writes the key regardless of its current value.
    pub fn put(&mut self, key: Bytes, value: Bytes) {
        self.write(key, Some(value));
    }

    /// Deletes the key regardless of its current value.
    pub fn delete(&mut self, key: Bytes) {
        self.write(key, None);
    }

    fn write(&mut self, key: Bytes, value: Option<Bytes>) {
        self.mutations.push(Mutation {
            key,
            value,
            check: Check::None,
        });
    }

    /// Commits all changes if all preconditions hold.
    ///
    /// This uses a `Transaction`, so that it is rolled back even if the caller's future is dropped. An open
    /// transaction would block garbage collection.
    pub fn commit(
        self,
        store: &StoreRef,
        options: CommitOptions,
    ) -> BoxFuture<'_, Result<ConditionalWriteOutcome>> {
        Box::pin(async move {
            let mut txn = Transaction::begin(store, TxnMode::Optimistic).await?;
            txn.set_of_one_statement();
            for Mutation { key, value, check } in self.mutations {
                match value {
                    Some(value) => txn.put(key, value, check)?,
                    None => txn.delete(key, check)?,
                }
            }
            for condition in self.preconditions {
                txn.require(condition.key, condition.value);
            }
            match txn.commit(options).await {
                Ok(_) => Ok(ConditionalWriteOutcome::Written),
                Err(Error::PreconditionFailed { key }) if self.guard.as_deref() == Some(&key[..]) => {
                    Ok(ConditionalWriteOutcome::Fenced)
                }
                Err(Error::PreconditionFailed { .. }) => Ok(ConditionalWriteOutcome::Changed),
                Err(e) => Err(e),
            }
        })
    }
}
