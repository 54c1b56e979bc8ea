//! Validates a transaction's reads at its commit timestamp, in place of locks that it could not take.
//!
//! A transaction records the key ranges that it reads, with the timestamp of each read (see `read_log`).
//! `Store::commit` succeeds only if each range has the same contents at the commit timestamp as it had when
//! it was read, apart from the transaction's own writes. Otherwise it fails with `SerializationFailure`.
//!
//! # Why this is serializable
//!
//! Every transaction is equivalent to one that runs alone at a single timestamp, so the order of those
//! timestamps is a serial order.
//!
//! - **A transaction that writes** runs at its commit timestamp C, where all of its writes appear. Each of
//!   its reads would return the same result at C, for one of three reasons: the read was validated at C, the
//!   key was locked from the read until the commit, or the key's write carried a conflict check. A range is
//!   validated as a whole, so a phantom is a change like any other.
//! - **A transaction that only reads one snapshot** runs at that snapshot. It sees exactly the transactions
//!   with earlier commit timestamps, which are a prefix of the serial order. It needs no validation and never
//!   fails. An autocommit `SELECT` is such a transaction.
//! - **A transaction that locks rows but writes nothing** reads at several timestamps. It is validated at
//!   the last of them while it still holds its locks, and runs at that timestamp.
//!
//! Validation compares values, not versions. A key that changed and then changed back passes, which is
//! correct because only the state at C matters. Nothing is asked of other transactions, so the guarantee also
//! holds against writers at weaker isolation levels, and those writers do no additional work.
//!
//! The engine must ensure that no other transaction can still commit below C after the comparison. The
//! embedded engine's `read_watch.rs` and the TiKV client's `commit.rs` explain how they do that.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::{try_join, try_join_all};
use ilmenite_boxed_async::boxed_async;

use crate::scan_diff::ScanDiff;
use crate::{Error, KeyRange, Result, Scan, ScanOptions, Store, Timestamp};

/// The maximum number of single keys that are compared with one request.
const KEYS_PER_REQUEST: usize = 1024;
/// The maximum number of comparisons that run concurrently.
const CONCURRENCY: usize = 128;

/// Describes which rows of a range matter to a read, and which of their columns. An implementation returns
/// `true` if it cannot decide.
pub trait RowPredicate: Send + Sync {
    /// Returns whether the row passes the read's filter.
    fn selects(&self, key: &[u8], value: &[u8]) -> bool;

    /// Returns whether two versions of a row differ in a column that the read uses.
    fn differs(&self, key: &[u8], old: &[u8], new: &[u8]) -> bool;
}

/// A key range that a transaction has read.
#[derive(Clone)]
pub struct RangeRead {
    pub range: KeyRange,
    pub ts: Timestamp,
    /// The rows and columns that matter. `None` means all keys and their whole values.
    pub predicate: Option<Arc<dyn RowPredicate>>,
    /// Whether only a phantom counts as a change. A phantom is a row that the read would now select, but did
    /// not select at `ts`.
    pub only_phantoms: bool,
}

impl fmt::Debug for RangeRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {}", self.range, self.ts)
    }
}

impl RangeRead {
    /// Returns whether the read would return this row, which must be in its range.
    pub(crate) fn selects(&self, key: &[u8], value: &[u8]) -> bool {
        let predicate = self.predicate.as_ref();
        predicate.is_none_or(|predicate| predicate.selects(key, value))
    }

    /// Returns whether the read is invalid because a key in its range had the value `old` when it was read
    /// and now has the value `new`.
    pub fn is_changed_by(&self, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) -> bool {
        if old == new {
            return false;
        }
        let selected = |value: &&[u8]| self.selects(key, value);
        match (old.filter(selected), new.filter(selected)) {
            (None, new) => new.is_some(),
            (Some(_), _) if self.only_phantoms => false,
            (Some(_), None) => true,
            (Some(old), Some(new)) => {
                let predicate = self.predicate.as_ref();
                predicate.is_none_or(|predicate| predicate.differs(key, old, new))
            }
        }
    }
}

/// A reader of committed data, which must not see the writes of the transaction that is being validated.
#[boxed_async]
pub trait SnapshotSource: Sync {
    async fn values(&self, keys: &[Bytes], ts: Timestamp) -> Result<Vec<Option<Bytes>>>;

    fn pairs(&self, range: KeyRange, ts: Timestamp) -> Result<Box<dyn Scan>>;
}

#[boxed_async]
impl<S: Store + ?Sized> SnapshotSource for S {
    async fn values(&self, keys: &[Bytes], ts: Timestamp) -> Result<Vec<Option<Bytes>>> {
        self.batch_get(keys, ts).await
    }

    fn pairs(&self, range: KeyRange, ts: Timestamp) -> Result<Box<dyn Scan>> {
        self.scan(range, ts, ScanOptions::default())
    }
}

/// Fails with `SerializationFailure` if any of the reads would have a different result at `ts`.
pub async fn validate_reads<S: SnapshotSource + ?Sized>(
    source: &S,
    reads: &[RangeRead],
    ts: Timestamp,
) -> Result<()> {
    let mut sorted: Vec<&RangeRead> = reads.iter().filter(|read| read.ts != ts).collect();
    sorted.sort_by_key(|read| (read.range.is_point(), read.ts));
    // A group is either one range, or single keys that were read at the same timestamp.
    let groups: Vec<&[&RangeRead]> = sorted
        .chunk_by(|a, b| a.range.is_point() && a.ts == b.ts)
        .flat_map(|group| group.chunks(KEYS_PER_REQUEST))
        .collect();
    for groups in groups.chunks(CONCURRENCY) {
        let mut comparisons = Vec::with_capacity(groups.len());
        for group in groups {
            comparisons.push(compare(source, group, ts));
        }
        try_join_all(comparisons).await?;
    }
    Ok(())
}

async fn compare<S: SnapshotSource + ?Sized>(source: &S, group: &[&RangeRead], ts: Timestamp) -> Result<()> {
    let first = group[0];
    let changed = |key: Bytes| Err(Error::SerializationFailure { key: key.to_vec() });
    if first.range.is_point() {
        let keys: Vec<Bytes> = group.iter().map(|read| read.range.start.clone()).collect();
        let (old, new) = try_join(source.values(&keys, first.ts), source.values(&keys, ts)).await?;
        for (at, key) in keys.into_iter().enumerate() {
            if group[at].is_changed_by(&key, old[at].as_deref(), new[at].as_deref()) {
                return changed(key);
            }
        }
        return Ok(());
    }
    let old = source.pairs(first.range.clone(), first.ts)?;
    let mut diff = ScanDiff::new(old, source.pairs(first.range.clone(), ts)?);
    while let Some(change) = diff.next_change().await? {
        if first.is_changed_by(&change.key, change.old.as_deref(), change.new.as_deref()) {
            return changed(change.key);
        }
    }
    Ok(())
}
