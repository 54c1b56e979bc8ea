//! The `Store` trait and its request types: timestamps, snapshots, pessimistic locks, conditional commits,
//! change feeds, regions, bulk ingestion, range deletion and GC holds.
//!
//! No engine-specific type appears here, so callers use the embedded engine and TiKV in the same way.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_base::json_codec;
use ilmenite_boxed_async::boxed_async;
use serde::{Deserialize, Serialize};

use crate::cluster_version::{StandbyReports, StoreVersions};
use crate::{
    ChangeFeed, ChangeFeedRequest, Coprocessor, Error, FallibleIter, KvBatch, LockKind, LockRequest,
    LockedKeys, PendingIngests, RangeLockRequest, RangeRead, RangeSize, Region, RegionSplit, Result,
    RunSupport, SpillSupport, WriteRun,
};

/// The space beyond [`Store::max_row_bytes`] that is reserved for the values which a row retains for an undo.
pub const ROW_RESERVE_BYTES: usize = 512 << 10;

/// An MVCC timestamp in TiDB's format: `(milliseconds since 1970 << 18) | logical counter`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timestamp(pub u64);

json_codec!(Timestamp);

impl Timestamp {
    pub const ZERO: Timestamp = Timestamp(0);
    pub const MAX: Timestamp = Timestamp(u64::MAX);
    pub const LOGICAL_BITS: u32 = 18;

    pub fn from_millis(millis: u64) -> Self {
        Timestamp(millis << Self::LOGICAL_BITS)
    }

    pub fn millis(self) -> u64 {
        self.0 >> Self::LOGICAL_BITS
    }

    /// Returns this timestamp advanced by `d`, truncated to whole milliseconds.
    pub fn plus(self, d: Duration) -> Self {
        Timestamp(
            self.0
                .saturating_add((d.as_millis() as u64) << Self::LOGICAL_BITS),
        )
    }

    pub fn next(self) -> Self {
        Timestamp(self.0 + 1)
    }

    pub fn prev(self) -> Self {
        Timestamp(self.0.saturating_sub(1))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The keys from `start` (inclusive) to `end` (exclusive). An empty `end` means the end of the key space.
#[derive(Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct KeyRange {
    pub start: Bytes,
    pub end: Bytes,
}

impl KeyRange {
    pub fn new(start: impl Into<Bytes>, end: impl Into<Bytes>) -> Self {
        KeyRange {
            start: start.into(),
            end: end.into(),
        }
    }

    /// Returns the range of all keys that start with `prefix`.
    pub fn prefix(prefix: &[u8]) -> Self {
        KeyRange {
            start: Bytes::copy_from_slice(prefix),
            end: prefix_end(prefix),
        }
    }

    /// Returns the range that contains only `key`.
    pub fn point(key: impl Into<Vec<u8>>) -> Self {
        let mut end = key.into();
        end.push(0);
        let end = Bytes::from(end);
        KeyRange {
            start: end.slice(..end.len() - 1),
            end,
        }
    }

    /// Returns whether the range contains exactly one key.
    pub fn is_point(&self) -> bool {
        self.end.strip_suffix(&[0]) == Some(&self.start[..])
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        key >= &self.start[..] && (self.end.is_empty() || key < &self.end[..])
    }

    pub fn is_empty(&self) -> bool {
        !self.end.is_empty() && self.start >= self.end
    }
}

impl fmt::Debug for KeyRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{:02x?}, {:02x?})", &self.start[..], &self.end[..])
    }
}

/// Returns the smallest key that is greater than `key`.
pub fn key_successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Returns the smallest key that is greater than all keys starting with `prefix`, or an empty key if there is
/// none.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.last_mut() {
        if *last < 0xff {
            *last += 1;
            return end.into();
        }
        end.pop();
    }
    Bytes::new()
}

#[derive(Debug, Clone, Copy)]
pub struct ScanOptions {
    pub reverse: bool,
    /// Whether to return only keys, with empty values.
    pub key_only: bool,
    /// The maximum total number of pairs. `usize::MAX` means no limit.
    pub limit: usize,
    /// The approximate size of each batch.
    pub batch_bytes: usize,
    /// The number of pairs in the first request of an engine that cannot limit a response by its size.
    pub first_pairs: usize,
    /// Whether to bypass the engine's row cache, neither reading nor filling it. Used for consistency checks
    /// of stored data and for long scans.
    pub bypass_cache: bool,
    /// Whether a scan that bypasses the cache may still skip the keys that the engine remembers as deleted.
    pub skips_known_deletions: bool,
    /// Whether the engine must read even the versions that it remembers as superseded. Verification does so, to be
    /// independent of the scan that it checks.
    pub reads_old_versions: bool,
    /// Whether the data is unlikely to be read again soon, so that a scan that bypasses the row cache should not
    /// even use the free space of the block cache. This is a hint.
    pub is_last_pass: bool,
}

impl Default for ScanOptions {
    fn default() -> Self {
        ScanOptions {
            reverse: false,
            key_only: false,
            limit: usize::MAX,
            batch_bytes: 256 << 10,
            first_pairs: 256,
            bypass_cache: false,
            skips_known_deletions: false,
            reads_old_versions: false,
            is_last_pass: false,
        }
    }
}

/// An open scan. Each `next_batch` call replaces the batch's contents with the next pairs in scan order, and
/// returns `false` at the end.
#[boxed_async]
pub trait Scan: Send {
    async fn next_batch(&mut self, batch: &mut KvBatch) -> Result<bool>;
}

/// A commit with a `max_commit_ts` gets a timestamp at most this long after one that its process has seen, however
/// late its request arrives. A process that has exited therefore changes nothing after that time.
pub const COMMIT_WINDOW: std::time::Duration = std::time::Duration::from_secs(1);

/// The conflict check that a key must pass for its mutation to commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    /// No check. The caller holds a pessimistic lock on the key, or on the row that the key belongs to.
    None,
    /// The key must have no version newer than the transaction's start timestamp (optimistic concurrency
    /// control).
    Unchanged,
    /// The key must pass the `Unchanged` check and must currently have no value. Used for INSERT into a
    /// unique key.
    MustNotExist,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mutation {
    pub key: Bytes,
    /// The new value. `None` deletes the key.
    pub value: Option<Bytes>,
    pub check: Check,
}

/// A condition on a key's current value, checked atomically with the commit. The transaction need not write
/// the key. Used for fencing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Precondition {
    pub key: Bytes,
    /// The exact value that the key must have. `None` means that the key must not exist.
    pub value: Option<Bytes>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Durability {
    /// The commit survives a crash once it is acknowledged.
    #[default]
    Sync,
    /// The commit may be lost in a crash. Used for rows that are meaningless after a crash, such as leases
    /// and progress counters.
    Relaxed,
}

/// A callback that returns the current end of a lease, or `None` if the lease has lapsed since the
/// transaction began.
#[derive(Clone)]
pub struct LeaseEnd(pub Arc<dyn Fn() -> Option<Timestamp> + Send + Sync>);

impl LeaseEnd {
    /// Returns `max_commit_ts`, extended by the renewals of `lease`.
    pub fn extend(lease: Option<&LeaseEnd>, max_commit_ts: Option<Timestamp>) -> Option<Timestamp> {
        max_commit_ts.map(|limit| {
            lease
                .and_then(|lease| lease.0())
                .map_or(limit, |end| end.max(limit))
        })
    }
}

impl fmt::Debug for LeaseEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0().fmt(f)
    }
}

#[derive(Debug, Clone, Default)]
pub struct CommitRequest {
    /// The start timestamp from `Store::begin_timestamp`, which identifies the transaction.
    pub start_ts: Timestamp,
    /// The writes, in any order. Each key may occur only once.
    pub mutations: Vec<Mutation>,
    pub preconditions: Vec<Precondition>,
    /// The reads that must have the same result at the commit timestamp, without the transaction's own
    /// writes. Otherwise the commit fails with `SerializationFailure`.
    pub reads: Vec<RangeRead>,
    /// The commit fails if its timestamp would exceed this value, which is the end of the node's lease.
    pub max_commit_ts: Option<Timestamp>,
    /// Lets the engine extend `max_commit_ts` as the lease is renewed, for commits that can wait longer than
    /// one lease period.
    pub lease: Option<LeaseEnd>,
    pub durability: Durability,
    /// Whether the client was already waiting for this commit when the transaction began, as in autocommit.
    /// Every commit that the client has seen then precedes `start_ts`, so the engine need not fetch a fresh
    /// timestamp as a lower bound for the commit timestamp.
    pub is_autocommit: bool,
    /// The timestamp of a pending ingest, whose invisible data is committed atomically with this transaction
    /// (see [`PendingIngests`]). If the commit fails, the data stays pending.
    pub publishes: Option<Timestamp>,
}

/// A callback that receives the error that is stalling an operation, and `None` when the operation makes
/// progress again.
pub type StallCallback = Arc<dyn Fn(Option<&Error>) + Send + Sync>;

/// A bulk write of sorted pairs. `finish` makes them all visible as versions with one given commit timestamp.
/// Dropping the ingest without `finish` discards the data.
#[boxed_async]
pub trait Ingest: Send + 'static {
    /// Registers a callback that is notified of stalls, such as unreachable or busy storage nodes. An
    /// in-process engine never calls it.
    fn on_stall(&mut self, _: StallCallback) {}

    /// Writes a batch. Keys must be within the range and strictly ascending across all calls, or this fails
    /// with `Error::IngestOrder`.
    async fn write(&mut self, batch: &KvBatch) -> Result<()>;
    async fn finish(self: Box<Self>) -> Result<IngestSummary>;

    /// Works like `finish`, except that the pairs may become durable only with the store's next commit. Many
    /// small ingests then share one sync.
    async fn finish_deferred(self: Box<Self>) -> Result<IngestSummary> {
        self.finish().await
    }
}

/// The staged writes of a transaction that is too large for memory. They are written to the store before the
/// commit, and are visible only through this trait.
///
/// `Store::commit` commits them atomically with the remaining writes. `Store::unlock(start_ts, None)` rolls
/// them back.
#[boxed_async]
pub trait StagedWrites: Send + Sync {
    /// Checks and stages mutations, which must be sorted by key. Returns the mutations that could not be
    /// staged and must stay in memory. After an error or cancellation, the transaction can only be rolled
    /// back.
    async fn write(&mut self, mutations: Vec<Mutation>) -> Result<Vec<Mutation>>;

    /// Lets `write` stage the keys with this prefix, which belong to no table. See `Transaction::stage_with_rows`.
    fn include(&mut self, prefix: &'static [u8]);

    /// Begins to stage locked runs, which are ordered as for `RunSupport::commit_runs`. It counts as one call of
    /// `write`. The work continues in the background, and the returned future reports its end. No other writes may
    /// be staged before then. Dropping the future cancels the work.
    async fn begin_runs(&mut self, runs: Vec<WriteRun>) -> Result<BoxFuture<'static, Result<()>>>;

    /// Releases the transaction's locks on single keys of staged runs, except those from `keep_locks`.
    fn release_staged_keys(&self, runs: &[WriteRun]);

    /// Preserves the locks on these keys when the keys are staged later, so that they are still held if those
    /// writes are undone. `None` stands for all keys that the transaction has locked by now.
    fn keep_locks(&mut self, keys: Option<Vec<Bytes>>);

    /// Returns the number of `write` calls so far.
    fn written(&self) -> usize;

    /// Undoes all but the first `written` calls of `write`, and releases the locks on the undone keys.
    fn undo_to(&mut self, written: usize);

    /// Reads like `Store::batch_get`, with all staged writes overlaid regardless of `ts`.
    async fn batch_get(&self, keys: &[Bytes], ts: Timestamp) -> Result<Vec<Option<Bytes>>>;

    /// Scans like `Store::scan`, with all staged writes overlaid regardless of `ts`.
    fn scan(&self, range: KeyRange, ts: Timestamp, options: ScanOptions) -> Result<Box<dyn Scan>>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct IngestSummary {
    pub entries: u64,
    pub bytes: u64,
}

/// A GC hold, which prevents garbage collection of the versions visible at `ts`. The hold is persisted in the
/// store and survives restarts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GcHold {
    /// The holder's name, for example `ddl/42`. Setting a hold with the same id replaces the previous one.
    pub id: String,
    pub ts: Timestamp,
}

/// A callback that returns how far the GC safe point must currently trail the clock.
pub type GcRetention = Arc<dyn Fn() -> Duration + Send + Sync>;

/// An engine's cache and disk usage, for monitoring.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreResourceUsage {
    pub cache_bytes: u64,
    pub cache_limit_bytes: u64,
    pub disk_free_bytes: u64,
}

/// The status of an engine's log shipping to an object store, for monitoring.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogShippingStatus {
    /// The URI of the log archive, with credentials redacted.
    pub archive_uri: String,
    /// Whether commits wait until they are shipped.
    pub is_sync: bool,
    /// The leader epoch, which increases with every restart and failover.
    pub epoch: u64,
    /// The earliest restorable timestamp. The store can be restored to any time from `since` to `until`. Zero
    /// means that nothing is restorable yet.
    pub since: Timestamp,
    pub until: Timestamp,
    /// Whether the archive has a base backup from which the current log can be replayed. Without one, the
    /// latest restorable timestamp `until` does not advance.
    pub has_base: bool,
    pub waiting_bytes: u64,
    /// The error that is currently blocking log shipping, if any.
    pub error: Option<String>,
    /// A description of the newest object within the retention period that is missing from the archive.
    pub gap: Option<String>,
    /// The id of the data directory.
    pub writer: String,
    pub standbys: Vec<crate::StandbyStatus>,
}

impl LogShippingStatus {
    /// Returns how many milliseconds of commits would be lost if the machine failed at store time `now`.
    /// `None` means that all data would be lost.
    pub fn lag_ms(&self, now: Timestamp) -> Option<u64> {
        match self.has_base && self.waiting_bytes == 0 {
            true => Some(0),
            false => (self.until > Timestamp::ZERO).then(|| now.millis().saturating_sub(self.until.millis())),
        }
    }
}

#[boxed_async]
pub trait Store: Send + Sync + 'static {
    /// Returns a snapshot timestamp. Every commit acknowledged before the call is visible at it, and no
    /// commit made after the call returns is. Successive timestamps never decrease.
    async fn timestamp(&self) -> Result<Timestamp>;

    /// Returns a unique timestamp that identifies a transaction and has the snapshot guarantees of
    /// `timestamp`. It blocks garbage collection until `commit` succeeds, `unlock(start_ts, None)` is called,
    /// or the transaction gets too old.
    async fn begin_timestamp(&self) -> Result<Timestamp>;

    async fn get(&self, key: &[u8], ts: Timestamp) -> Result<Option<Bytes>>;

    /// Returns a timestamp with the guarantees of `timestamp` for a single read of a single key. An engine
    /// may be able to supply it without a network round trip.
    async fn point_read_timestamp(&self) -> Result<Timestamp> {
        self.timestamp().await
    }

    /// Returns a possibly stale timestamp for locking, which an engine may be able to supply without a
    /// network round trip. If a key has a newer version, the lock fails with `WriteConflict` and the caller
    /// retries with `timestamp`.
    async fn recent_timestamp(&self) -> Result<Timestamp> {
        self.timestamp().await
    }

    /// Returns the latest committed value of the key.
    async fn newest(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let ts = self.point_read_timestamp().await?;
        self.get(key, ts).await
    }

    /// Returns the values of `keys` at `ts`, in the same order as the keys.
    async fn batch_get(&self, keys: &[Bytes], ts: Timestamp) -> Result<Vec<Option<Bytes>>>;

    /// Works like `batch_get`, but may stop and return `None` once the values exceed `max_bytes`. The caller
    /// then asks for fewer keys. A remote engine learns the size too late to stop.
    async fn batch_get_within(
        &self,
        keys: &[Bytes],
        ts: Timestamp,
        _max_bytes: usize,
    ) -> Result<Option<Vec<Option<Bytes>>>> {
        self.batch_get(keys, ts).await.map(Some)
    }

    /// Opens a scan. The set of versions that it can return is fixed by this call. Dropping the scan frees
    /// its resources.
    fn scan(&self, range: KeyRange, ts: Timestamp, options: ScanOptions) -> Result<Box<dyn Scan>>;

    /// Replaces the contents of `batch` with about `batch_bytes` of pairs from `ranges`, which must be sorted
    /// and disjoint. With `first_only`, reads only the first pair of each range.
    ///
    /// Ranges that were read completely are removed from the front of `ranges`, and a partly read range is
    /// trimmed.
    async fn read_ranges(
        &self,
        ranges: &mut VecDeque<KeyRange>,
        ts: Timestamp,
        batch: &mut KvBatch,
        batch_bytes: usize,
        first_only: bool,
    ) -> Result<()> {
        batch.clear();
        while !ranges.is_empty() && batch.bytes() < batch_bytes {
            crate::read_first_ranges(self, ranges, ts, batch, batch_bytes, first_only).await?;
        }
        Ok(())
    }

    /// Returns the interface that evaluates requests next to the data, or `None` if the engine runs in this
    /// process or its servers have no coprocessor.
    fn coprocessor(&self) -> Option<&dyn Coprocessor> {
        None
    }

    /// Returns all versions of `key` committed at or after `since`, newest first. A `None` value means that
    /// the key was deleted.
    async fn versions(&self, key: &[u8], since: Timestamp) -> Result<Vec<(Timestamp, Option<Bytes>)>>;

    /// Opens a feed of the commits after `request.after`, in commit order and with old values. A feed that is
    /// opened at another feed's last resolved timestamp continues it without gaps or repeats, even after a
    /// crash or on another node.
    ///
    /// A commit is reported only when no crash can take it back. The feed omits writes that leave a value
    /// unchanged, `ingest` and `delete_range`. It reports the data of a pending ingest as part of the commit
    /// that publishes it. A slow consumer delays no commit.
    ///
    /// The feed does not hold back garbage collection, so the caller needs a GC hold at its position. Opening
    /// or reading the feed fails with `SnapshotTooOld` if that position is below the GC safe point.
    async fn changes(&self, request: ChangeFeedRequest) -> Result<Box<dyn ChangeFeed>>;

    /// Locks all `keys` or none of them (except with `keep_on_conflict`), and returns their latest values in
    /// order. Keys that the transaction already holds do not conflict. Waiters are served in order, and
    /// deadlocks are detected.
    async fn lock(&self, request: LockRequest) -> Result<LockedKeys>;

    /// Returns the first key in scan order for which the request would have to wait, and locks nothing in
    /// that case. The caller waits by locking the returned key, and then asks again.
    ///
    /// Every uncommitted write of another transaction that has locked its key is a conflict. Without
    /// `acquire`, an engine may overlook shared locks, and may return a key whose lock has expired.
    async fn lock_range(&self, _request: &RangeLockRequest<'_>) -> Result<Option<Bytes>> {
        Err(Error::Bug("this store does not support locking scans".into()))
    }

    /// Returns, in order, those `keys` on which another transaction has a lock that conflicts with
    /// `kind`, or that no longer have the value which the caller has read, if it gives one. This only saves a caller
    /// that skips such keys from trying each, so an engine may omit any.
    async fn contended_keys(
        &self,
        _start_ts: Timestamp,
        _keys: &BTreeMap<Bytes, Option<Bytes>>,
        _kind: LockKind,
    ) -> Result<Vec<Bytes>> {
        Ok(Vec::new())
    }

    /// Returns whether the engine honours `RangeLockRequest::acquire`.
    fn has_range_locks(&self) -> bool {
        false
    }

    /// Returns whether the engine honours `LockKind::Shared`.
    fn has_shared_locks(&self) -> bool {
        false
    }

    /// Returns the maximum size of a row and its key that a transaction may write, if the engine has a limit that
    /// rows can reach. The engine accepts [`ROW_RESERVE_BYTES`] more.
    fn max_row_bytes(&self) -> Option<usize> {
        None
    }

    /// Releases the locks on `keys`, but no range locks. With `None`, releases all locks and ends
    /// the transaction. Once that succeeds, a commit that returned `Undetermined` has either taken effect or
    /// never will.
    async fn unlock(&self, start_ts: Timestamp, keys: Option<&[Bytes]>) -> Result<()>;

    /// Commits atomically and releases the transaction's locks. Returns the commit timestamp once the writes
    /// are visible and as durable as `durability` requires.
    ///
    /// After any error except `Undetermined`, nothing was written. After an error, the locks remain until
    /// `unlock`. Writing a key that another transaction has locked fails immediately with `WriteConflict` and
    /// never waits.
    async fn commit(&self, request: CommitRequest) -> Result<Timestamp>;

    /// Returns the keys that the transaction has locked, if this engine commits a locked but unwritten key as
    /// a Lock record, as TiKV does. Other engines return nothing.
    ///
    /// A Lock record can make readers skip a version that is later ingested at an earlier timestamp (see
    /// [`crate::lock_records`]). A transaction must therefore write these keys if a job may be ingesting
    /// them.
    fn keys_leaving_lock_records(&self, _start_ts: Timestamp) -> Result<FallibleIter<'static, Bytes>> {
        Ok(Box::new(std::iter::empty()))
    }

    /// Returns a staging area where a large transaction can store writes before it commits, if the engine has
    /// one.
    fn stage(&self, _start_ts: Timestamp) -> Option<Box<dyn StagedWrites>> {
        None
    }

    /// Returns the interface for writes in sorted runs, if the engine has one. Such an engine can also `stage`.
    fn run_support(&self) -> Option<&dyn RunSupport> {
        None
    }

    /// Returns `true` only if no commit after `ts` has changed the table or index of `key`, apart from those that
    /// still hold their locks. An engine need not know.
    fn is_unchanged_since(&self, _key: &[u8], _ts: Timestamp) -> bool {
        false
    }

    /// Returns the interface for large transactions that spill to the node's disk, if the engine uses that
    /// method instead of `stage`.
    fn spill_support(&self) -> Option<&dyn SpillSupport> {
        None
    }

    /// Returns the contiguous regions that cover `range`, in key order. There is always at least one.
    async fn regions(&self, range: &KeyRange) -> Result<Vec<Region>>;

    /// Returns the estimated size of `range`, which may be outdated. The cost does not grow with the range.
    async fn approximate_size(&self, range: &KeyRange) -> Result<RangeSize> {
        Ok(RangeSize::of(&self.regions(range).await?))
    }

    /// Returns the first `limit` of the regions that cover `range`, so that a caller can go through a large
    /// range in pages. The next page starts at the end of the last region.
    async fn first_regions(&self, range: &KeyRange, limit: usize) -> Result<Vec<Region>> {
        let mut regions = self.regions(range).await?;
        regions.truncate(limit.max(1));
        Ok(regions)
    }

    /// Makes each of the keys the start of a region, and spreads the new regions over the stores. An engine that
    /// places no regions does nothing.
    async fn split_regions(&self, _keys: Vec<Bytes>) -> Result<RegionSplit> {
        Ok(RegionSplit::default())
    }

    /// Returns a timestamp for `ingest`, which also has the guarantees of `timestamp`. No transaction will
    /// later write a record at this timestamp.
    ///
    /// The preceding timestamp is reserved too, so that an engine that ingests through a transaction can use
    /// it as the start timestamp. A GC hold for the ingest must be set at that preceding timestamp.
    async fn ingest_timestamp(&self) -> Result<Timestamp> {
        self.timestamp().await
    }

    /// Returns whether `range` may have writes that were staged before `ts`, but not committed by then. An ingest at `ts`
    /// would hide them, so it needs a later timestamp, after their transaction has ended.
    async fn has_staged_writes_at(&self, _range: &KeyRange, _ts: Timestamp) -> bool {
        false
    }

    /// Opens a bulk write to `range` with the commit timestamp `ts`, which must come from `ingest_timestamp`.
    ///
    /// Readers at `ts` or later see the pairs appear at `finish`, so either the range must not be readable
    /// yet or `ts` must belong to a pending ingest, which stays invisible until it is published. Versions
    /// newer than `ts` still take precedence. Ingesting the same pairs at the same `ts` is idempotent.
    ///
    /// A transaction that locks a key of the range before `finish` must not commit after `ts` without writing
    /// that key, because the resulting Lock record could hide the ingested version. See
    /// `keys_leaving_lock_records`.
    async fn ingest(&self, range: KeyRange, ts: Timestamp) -> Result<Box<dyn Ingest>>;

    /// Returns the pending ingest interface, or `None` if the engine cannot hide ingested data from readers.
    fn pending_ingests(&self) -> Option<&dyn PendingIngests> {
        None
    }

    /// Permanently deletes all versions of all keys in `range`. This is not transactional, so use it only for
    /// ranges that no reader or writer can reach. It is idempotent.
    async fn delete_range(&self, range: KeyRange) -> Result<()>;

    /// Applies `delete_range` to each range. Prefer this for several ranges, because with TiKV's protocol
    /// each call contacts every region in the cluster, regardless of the number of ranges.
    async fn delete_ranges(&self, ranges: Vec<KeyRange>) -> Result<()> {
        for range in ranges {
            self.delete_range(range).await?;
        }
        Ok(())
    }

    /// Works like `delete_ranges`, for ranges that may be written again. After `delete_ranges`, a TiKV replica
    /// that lags can still apply older writes to them. This is slower, because it goes through each region's log.
    async fn clear_ranges(&self, ranges: Vec<KeyRange>) -> Result<()> {
        self.delete_ranges(ranges).await
    }

    async fn set_gc_hold(&self, hold: GcHold) -> Result<()>;
    async fn release_gc_hold(&self, id: &str) -> Result<()>;
    async fn gc_holds(&self) -> Result<Vec<GcHold>>;

    /// Makes each garbage collection round of this process ask `retention`. An engine that other processes
    /// share may retain versions for longer, because it does not know their readers.
    fn set_gc_retention(&self, _retention: GcRetention) {}

    /// Returns the GC safe point. Reads at or before it may fail with `SnapshotTooOld`.
    async fn gc_safe_point(&self) -> Result<Timestamp>;

    /// Returns how many more bytes of disk space must be free before the engine accepts writes. Returns zero
    /// if the engine accepts writes or cannot tell in advance.
    fn disk_shortfall(&self) -> u64 {
        0
    }

    /// Returns the number of bytes that must stay free on the disk of `dir` for commits to continue. Returns
    /// `None` if the store is not known to be on that disk.
    fn reserve_at(&self, _dir: &std::path::Path) -> Option<u64> {
        None
    }

    /// Returns the engine's cache and disk usage, or `None` if the engine does not run in this process.
    fn usage(&self) -> Option<StoreResourceUsage> {
        None
    }

    /// Returns the log shipping status, or `None` if the engine does not ship its log or does not run in this
    /// process.
    fn shipping(&self) -> Option<LogShippingStatus> {
        None
    }

    /// Returns the store's standbys, or `None` if it does not ship its log.
    async fn group(&self) -> Result<Option<crate::StoreGroup>> {
        Ok(self.shipping().map(|shipping| crate::StoreGroup {
            leader_id: shipping.writer,
            epoch: shipping.epoch,
            standbys: shipping.standbys,
        }))
    }

    /// Begins to hand the store's role over to a standby. Fails with `Invalid`, and changes nothing, unless a
    /// standby has caught up.
    async fn begin_switchover(&self) -> Result<crate::Switchover> {
        Err(crate::Switchover::unavailable())
    }

    /// Returns the cluster versions of the store and its standbys, or `None` if the engine has no formats that
    /// depend on them.
    async fn cluster_versions(&self, _reports: StandbyReports) -> Result<Option<StoreVersions>> {
        Ok(None)
    }

    /// Durably raises the store's cluster version, unless it is already at least `version`. The caller must have
    /// checked that the standbys support that version.
    async fn raise_cluster_version(&self, _version: u32) -> Result<()> {
        Ok(())
    }

    /// Returns `false` if the engine runs in this process, and its disk has failed or does not respond. This
    /// call never waits for the disk.
    fn is_disk_working(&self) -> bool {
        true
    }

    /// Returns whether this process has exclusive access to the store. If so, every process that used the
    /// store earlier has stopped.
    fn exclusive(&self) -> bool {
        false
    }

    /// Makes all data durable and stops the store's background threads. Later operations fail. Closing again
    /// has no effect.
    async fn close(&self) -> Result<()> {
        Ok(())
    }
}

pub type StoreRef = Arc<dyn Store>;
