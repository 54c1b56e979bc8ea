//! The store's one trait. No engine's type appears in it, so that the embedded engine and TiKV look the same from
//! above: timestamps, snapshots, pessimistic locks, conditional commits, regions, ingest at a timestamp, delete
//! range, and holds on garbage collection.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Error, KvBatch, PendingIngests, Result};

/// A point in the store's time, TiDB's form: milliseconds since 1970 << 18 | counter.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timestamp(pub u64);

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

    /// This time, later by `d` (to the millisecond).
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

/// Keys from `start`, inclusive, to `end`, exclusive. An empty `end` means "to the end of the key space".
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

    /// All keys that begin with `prefix`.
    pub fn prefix(prefix: &[u8]) -> Self {
        KeyRange {
            start: Bytes::copy_from_slice(prefix),
            end: prefix_end(prefix),
        }
    }

    /// `key` alone.
    pub fn point(key: impl Into<Vec<u8>>) -> Self {
        let mut end = key.into();
        end.push(0);
        let end = Bytes::from(end);
        KeyRange {
            start: end.slice(..end.len() - 1),
            end,
        }
    }

    /// Is it of one key alone?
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

/// The first key after all keys that begin with `prefix`; empty when there is none.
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

/// A contiguous piece of the key space, the unit of placement. Planning uses them; nothing's correctness rests on them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Region {
    pub id: u64,
    pub range: KeyRange,
    /// An estimate, of all versions as stored.
    pub approximate_bytes: u64,
    pub approximate_keys: u64,
}

#[derive(Debug, Clone, Copy)]
pub struct ScanOptions {
    pub reverse: bool,
    /// Keys only: values come back empty.
    pub key_only: bool,
    /// At most so many pairs in all; `usize::MAX` for no limit.
    pub limit: usize,
    /// About so many bytes a batch.
    pub batch_bytes: usize,
    /// Past copies of rows that an engine may have in memory, and without making any: for checks of what is stored, and for
    /// long reads.
    pub bypass_cache: bool,
}

impl Default for ScanOptions {
    fn default() -> Self {
        ScanOptions {
            reverse: false,
            key_only: false,
            limit: usize::MAX,
            batch_bytes: 256 << 10,
            bypass_cache: false,
        }
    }
}

/// An open scan. Each call replaces the batch's content with the next pairs, in scan order; `false` means the end.
#[async_trait]
pub trait Scan: Send {
    async fn next_batch(&mut self, batch: &mut KvBatch) -> Result<bool>;
}

/// What must hold of a key for a mutation of it to be committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    /// Nothing: the caller holds a pessimistic lock on it, or on the row that owns it.
    None,
    /// No version newer than the transaction's start timestamp (optimistic).
    Unchanged,
    /// No live value now (INSERT into a unique key), and unchanged.
    MustNotExist,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mutation {
    pub key: Bytes,
    /// `None` deletes.
    pub value: Option<Bytes>,
    pub check: Check,
}

/// A condition on a key that the transaction reads but does not write, checked atomically with the commit: fencing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Precondition {
    pub key: Bytes,
    /// The exact value it must have now; `None`: it must be absent.
    pub value: Option<Bytes>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Durability {
    /// Survives a crash once acknowledged.
    #[default]
    Sync,
    /// May be lost in a crash: for rows that mean nothing after one (leases, progress figures).
    Relaxed,
}

/// Returns the current end of a lease, or `None` if the lease has lapsed since the transaction began.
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
    /// The transaction's identity, from `Store::begin_timestamp`.
    pub start_ts: Timestamp,
    /// Keys unique; any order.
    pub mutations: Vec<Mutation>,
    pub preconditions: Vec<Precondition>,
    /// Refuse the commit when its timestamp would be greater: the end of the node's lease.
    pub max_commit_ts: Option<Timestamp>,
    /// Lets an engine whose commits can wait for longer than a lease extend `max_commit_ts`.
    pub lease: Option<LeaseEnd>,
    pub durability: Durability,
    /// Whoever waits for the commit began to wait before the transaction began. So nothing that was acknowledged to him before
    /// is later than `start_ts`, and the commit need not be either.
    pub at_once: bool,
    /// What was ingested at this pending timestamp is committed with it: see [`PendingIngests`]. After an error it is still pending.
    pub publishes: Option<Timestamp>,
}

#[derive(Debug, Clone)]
pub struct LockRequest {
    pub start_ts: Timestamp,
    pub keys: Vec<Bytes>,
    /// A version newer than this is a `WriteConflict` (the statement retries with a newer one).
    pub for_update_ts: Timestamp,
    /// How long to wait for other holders; zero: NOWAIT.
    pub wait: Duration,
    /// Others may lock the keys so, too, and nobody may write them. An engine without such locks takes them for itself.
    pub shared: bool,
    /// After a `WriteConflict` an engine that can holds the keys all the same: the statement tries again, and is not
    /// overtaken for ever by those that lock fewer.
    pub keep_on_conflict: bool,
}

/// Told what holds work up, and with `None` that it goes on as it should.
pub type Hindered = Arc<dyn Fn(Option<&Error>) + Send + Sync>;

/// Receives sorted pairs and makes all of them visible, as versions with one given commit timestamp, in `finish`.
/// Dropping it without `finish` leaves nothing behind.
#[async_trait]
pub trait Ingest: Send {
    /// Whom to tell what holds it up: stores that are away or busy. An engine within the process has nothing to tell.
    fn tell(&mut self, _: Hindered) {}

    /// Keys strictly ascending over all calls, and within the range; otherwise `Error::IngestOrder`.
    async fn write(&mut self, batch: &KvBatch) -> Result<()>;
    async fn finish(self: Box<Self>) -> Result<IngestSummary>;
}

/// Writes of a transaction too large for memory, put down in the store before it commits. Nobody sees them but through here;
/// `Store::commit` commits them with the rest, all or nothing, and `Store::unlock(start_ts, None)` undoes them.
#[async_trait]
pub trait Stage: Send + Sync {
    /// Checks and writes mutations, sorted by key; those that come back have to stay in memory. After an error, or given up
    /// half-way, the transaction can but be rolled back.
    async fn write(&mut self, mutations: Vec<Mutation>) -> Result<Vec<Mutation>>;

    /// May the transaction hold locks beside it? Otherwise the first `write` gives them back, checks that nobody has written
    /// the keys since the transaction began, and it goes on as an optimistic one.
    fn allows_locks(&self) -> bool {
        true
    }

    /// Locks on these keys stay when they are written from now on: they are to be there still if that is undone.
    fn keep_locks(&mut self, _keys: &[Bytes]) {}

    /// How often `write` was called.
    fn written(&self) -> usize;

    /// Undoes what `write` did but for its first `written` calls; the locks on those keys are given back, too.
    fn undo_to(&mut self, written: usize);

    /// `Store::batch_get`, with what was written here over it, whenever that was.
    async fn batch_get(&self, keys: &[Bytes], ts: Timestamp) -> Result<Vec<Option<Bytes>>>;

    /// `Store::scan`, likewise.
    fn scan(&self, range: KeyRange, ts: Timestamp, options: ScanOptions) -> Result<Box<dyn Scan>>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct IngestSummary {
    pub entries: u64,
    pub bytes: u64,
}

/// A promise not to garbage-collect versions visible at `ts`. Kept in the store: it survives restarts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GcHold {
    /// Who holds, e.g. `ddl/42`. Setting it again replaces the hold.
    pub id: String,
    pub ts: Timestamp,
}

/// What an engine uses of its machine, for people.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    pub cache_bytes: u64,
    pub cache_limit_bytes: u64,
    pub disk_free_bytes: u64,
}

/// How far an engine's log is shipped to an object store, for people.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Shipping {
    /// The URI, without its secrets.
    pub place: String,
    /// Commits wait for it.
    pub is_sync: bool,
    /// One more with each start, and each take-over.
    pub epoch: u64,
    /// The store can be made again as it was at any time between these two; zero: not yet.
    pub since: Timestamp,
    pub until: Timestamp,
    /// Otherwise `until` stands still, until a new base is shipped.
    pub has_base: bool,
    pub waiting_bytes: u64,
    /// What keeps it from going on.
    pub error: Option<String>,
}

impl Shipping {
    /// The commits of so many milliseconds would be lost with the machine, at store time `now`. `None`: all would.
    pub fn lag_ms(&self, now: Timestamp) -> Option<u64> {
        match self.has_base && self.waiting_bytes == 0 {
            true => Some(0),
            false => (self.until > Timestamp::ZERO).then(|| now.millis().saturating_sub(self.until.millis())),
        }
    }
}

#[async_trait]
pub trait Store: Send + Sync + 'static {
    /// A timestamp to read at: everything acknowledged before the call is visible at it, nothing committed after
    /// the call's return will ever be. Monotone.
    async fn timestamp(&self) -> Result<Timestamp>;

    /// A unique timestamp, to identify a transaction with, and as good to read at as one of `timestamp`.
    /// It holds back garbage collection until `commit` succeeds, `unlock(start_ts, None)`, or it is too old.
    async fn begin_timestamp(&self) -> Result<Timestamp>;

    async fn get(&self, key: &[u8], ts: Timestamp) -> Result<Option<Bytes>>;

    /// As good as one of `timestamp`, but only to read one key at, and once: an engine may have it without asking anybody.
    async fn timestamp_of_one(&self) -> Result<Timestamp> {
        self.timestamp().await
    }

    /// One of a while ago, to lock at: if others were faster that is a `WriteConflict`, and one tries again with `timestamp`. An
    /// engine may have it without asking anybody.
    async fn recent_timestamp(&self) -> Result<Timestamp> {
        self.timestamp().await
    }

    /// The newest value.
    async fn newest(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let ts = self.timestamp_of_one().await?;
        self.get(key, ts).await
    }

    /// In the order of `keys`.
    async fn batch_get(&self, keys: &[Bytes], ts: Timestamp) -> Result<Vec<Option<Bytes>>>;

    /// Opens a scan; the versions it may return are fixed here. Dropping it frees its resources.
    fn scan(&self, range: KeyRange, ts: Timestamp, options: ScanOptions) -> Result<Box<dyn Scan>>;

    /// Replaces the batch's content with the pairs of many ranges, which ascend and have no key in common, until it has about
    /// `batch_bytes`; `first_only`: of each range its first pair. Removes from `ranges` what was read: from the front whole
    /// ones, and the beginning of the one it ended in.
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

    /// Every version of `key` committed at or after `since`, newest first: for reconciling. `None` is a delete marker.
    async fn versions(&self, key: &[u8], since: Timestamp) -> Result<Vec<(Timestamp, Option<Bytes>)>>;

    /// Locks all `keys` for the transaction, or none (but see `keep_on_conflict`), and returns their newest values, in order.
    /// Keys it already holds are no conflict. Waiters are served in order; deadlocks are found.
    async fn lock(&self, request: LockRequest) -> Result<Vec<Option<Bytes>>>;

    /// Gives back the locks on `keys` (a statement rolled back), or with `None` all of them: the transaction ends, and once
    /// that has succeeded a commit of it whose outcome was `Undetermined` has taken effect or never will.
    async fn unlock(&self, start_ts: Timestamp, keys: Option<&[Bytes]>) -> Result<()>;

    /// All or nothing. Returns the commit timestamp once visible and (by `durability`) durable; frees the locks.
    /// On any error nothing was written, except `Undetermined`; locks stay until `unlock`.
    /// Writing a key on which another transaction holds a pessimistic lock is a `WriteConflict` at once, never a wait.
    async fn commit(&self, request: CommitRequest) -> Result<Timestamp>;

    /// Returns the keys that the transaction has locked, if this engine commits a locked but unwritten key as a Lock
    /// record. Such a record hides a version that is ingested below it later (see [`crate::lock_records`]), so a
    /// transaction must write these keys if a job may be ingesting them. Other engines return nothing.
    fn keys_leaving_lock_records(&self, _start_ts: Timestamp) -> Vec<Bytes> {
        Vec::new()
    }

    /// Where the transaction can put down writes before it commits. `None`: it has to keep them in memory.
    /// `whole`: it will never ask for `Stage::undo_to`.
    fn stage(&self, _start_ts: Timestamp, _whole: bool) -> Option<Box<dyn Stage>> {
        None
    }

    /// The regions that cover `range`, in key order: contiguous, at least one.
    async fn regions(&self, range: &KeyRange) -> Result<Vec<Region>>;

    /// As good as one of `timestamp`, and fit for `ingest`: no transaction leaves a record at it later, and the one before it is nobody's, so that
    /// an engine that has to write by a transaction can begin it there. Whoever holds garbage collection for an ingest holds it at that one.
    async fn ingest_timestamp(&self) -> Result<Timestamp> {
        self.timestamp().await
    }

    /// Opens a bulk write of `range` at commit timestamp `ts`, one of `ingest_timestamp`. Readers at `ts` or later see the pairs appear at
    /// `finish`, so the range must not be readable yet, or `ts` be pending. Versions newer than `ts` stay in front. The same pairs at
    /// the same `ts` again change nothing. No Lock record may be committed above `ts` for a lock taken before `finish`: see
    /// `keys_leaving_lock_records`.
    async fn ingest(&self, range: KeyRange, ts: Timestamp) -> Result<Box<dyn Ingest>>;

    /// `None`: the engine cannot keep what is ingested from readers.
    fn pending_ingests(&self) -> Option<&dyn PendingIngests> {
        None
    }

    /// Removes every version of every key in `range`, for good and not transactionally: only for ranges that no
    /// reader or writer can reach any more. Idempotent.
    async fn delete_range(&self, range: KeyRange) -> Result<()>;

    /// `delete_range` of each. Over TiKV's protocol a call asks every region of the cluster, however many ranges it has.
    async fn delete_ranges(&self, ranges: Vec<KeyRange>) -> Result<()> {
        for range in ranges {
            self.delete_range(range).await?;
        }
        Ok(())
    }

    async fn set_gc_hold(&self, hold: GcHold) -> Result<()>;
    async fn release_gc_hold(&self, id: &str) -> Result<()>;
    async fn gc_holds(&self) -> Result<Vec<GcHold>>;

    /// Snapshots at or before it may be refused with `SnapshotTooOld`.
    async fn gc_safe_point(&self) -> Result<Timestamp>;

    /// Returns how many more bytes of disk space must be free before the engine accepts writes. Zero if it accepts
    /// them, or cannot tell in advance.
    fn disk_shortfall(&self) -> u64 {
        0
    }

    /// The bytes that have to be free on the disk of `dir` for commits to go on. `None`: the store is not known to be there.
    fn reserve_at(&self, _dir: &std::path::Path) -> Option<u64> {
        None
    }

    /// `None`: the engine is not in this process.
    fn usage(&self) -> Option<Usage> {
        None
    }

    /// `None`: the engine ships no log, or is not in this process.
    fn shipping(&self) -> Option<Shipping> {
        None
    }

    /// Can no other process have this store open? Then whoever used it before is gone.
    fn exclusive(&self) -> bool {
        false
    }

    /// Makes everything durable and stops the store's own threads. Calls after it fail. Idempotent.
    async fn close(&self) -> Result<()> {
        Ok(())
    }
}

pub type StoreRef = Arc<dyn Store>;
