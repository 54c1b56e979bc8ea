//! Snapshot reads that take the locks of two-phase transactions into account.

use bytes::Bytes;

use super::TwoPhase;
use super::error::{TxnError, TxnResult, aborted};
use super::persistence;
use super::record::{self, LockInfo, LockKind, LockRecord};
use crate::read;
use crate::scan::EmbeddedScan;
use crate::staged::View;
use ilmenite_store::{Error, KeyRange, KvBatch, Result, ScanOptions, Timestamp};

/// The approximate number of bytes that a scan reads at a time. It is small enough for the batch to stay in
/// the CPU cache until it is consumed.
const BATCH_BYTES: usize = 32 << 10;
/// The minimum number of locks examined per scan step, even if fewer pairs are requested.
const LEAST_LOCKS: usize = 1024;
/// The maximum number of bytes that one scan request may read.
const MAX_ANSWER_BYTES: usize = 256 << 20;

#[derive(Debug, Clone, Default)]
pub struct ReadOptions {
    pub ts: Timestamp,
    /// The start timestamps of transactions whose locks the reader ignores.
    pub bypass: Vec<u64>,
    /// The start timestamps of transactions that are known to be committed. The reader takes the values from
    /// their unresolved locks.
    pub read_through: Vec<u64>,
    /// Whether to ignore all locks.
    pub ignore_locks: bool,
    /// Whether to bypass the caches, as in `ScanOptions`.
    pub bypass_cache: bool,
}

/// The action that a reader takes when it encounters a lock.
enum LockAction {
    Nothing,
    Block,
    ReadThrough,
}

impl ReadOptions {
    fn meets(&self, key: &[u8], lock: &LockRecord) -> LockAction {
        let passes = lock.start_ts > self.ts
            || matches!(lock.kind, LockKind::Lock | LockKind::Pessimistic)
            || lock.min_commit_ts > self.ts
            || self.bypass.contains(&lock.start_ts.0)
            // A read at `Timestamp::MAX` wants the latest committed value, and a lock on the primary key
            // proves that its transaction has not committed.
            || (self.ts == Timestamp::MAX && lock.primary == key);
        if passes {
            LockAction::Nothing
        } else if self.read_through.contains(&lock.start_ts.0) {
            LockAction::ReadThrough
        } else {
            LockAction::Block
        }
    }
}

/// A key with either its value or the error for a lock that blocks the read.
pub type Pair = (Bytes, TxnResult<Bytes>);

/// One result of a scan: a key-value pair, or a lock that blocks the read.
#[derive(Debug)]
pub enum ScannedPair<'a> {
    Value(&'a [u8], &'a [u8]),
    Locked(Box<LockInfo>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersionKind {
    Put,
    Delete,
    Lock,
}

impl TwoPhase {
    pub fn get(&self, key: &Bytes, options: &ReadOptions) -> TxnResult<Option<Bytes>> {
        self.core.check_open()?;
        let lock = self.meet(key, options)?;
        let snapshot = self.core.keyspaces.view();
        self.core.gc.check_readable(options.ts)?;
        self.read(&snapshot, key, lock.as_ref(), options.ts)
    }

    /// Reads several keys. The result contains only the keys that have a value or are blocked by a lock.
    pub fn batch_get(&self, keys: &[Bytes], options: &ReadOptions) -> TxnResult<Vec<Pair>> {
        self.core.check_open()?;
        let locks: Vec<_> = keys.iter().map(|key| self.meet(key, options)).collect();
        let snapshot = self.core.keyspaces.view();
        self.core.gc.check_readable(options.ts)?;
        let mut out = Vec::with_capacity(keys.len());
        for (key, lock) in keys.iter().zip(locks) {
            match lock {
                Ok(lock) => {
                    if let Some(value) = self.read(&snapshot, key, lock.as_ref(), options.ts)? {
                        out.push((key.clone(), Ok(value)));
                    }
                }
                Err(e) => out.push((key.clone(), Err(e))),
            }
        }
        Ok(out)
    }

    /// Returns the transaction's own prewritten values for the keys, with `None` for a delete. Keys that the
    /// transaction has not prewritten are omitted.
    pub fn buffered(&self, keys: &[Bytes], start_ts: Timestamp) -> TxnResult<Vec<(Bytes, Option<Bytes>)>> {
        self.core.check_open()?;
        let mut out = Vec::new();
        for key in keys {
            let value = match self.index().own(key, start_ts).map(|lock| lock.kind) {
                None => continue,
                Some(LockKind::Put) => Some(persistence::lock_value(&self.core.keyspaces, key)?),
                Some(LockKind::Delete) => None,
                Some(LockKind::Lock | LockKind::Pessimistic) => {
                    return Err(aborted(format!(
                        "LockTypeNotMatch: start_ts {start_ts}: the transaction has locked the key but has \
                         not written it"
                    )));
                }
            };
            out.push((key.clone(), value));
        }
        Ok(out)
    }

    /// Checks the key's lock. Returns the lock if the reader must take its value, `None` if no lock affects
    /// the read, or a `Locked` error if the lock blocks the read.
    fn meet(&self, key: &Bytes, options: &ReadOptions) -> TxnResult<Option<LockInfo>> {
        if options.ignore_locks || self.index().is_clear() {
            return Ok(None);
        }
        let Some(lock) = self.index().get(key) else {
            return Ok(None);
        };
        let info = || LockInfo {
            key: key.clone(),
            lock: (*lock).clone(),
        };
        match options.meets(key, &lock) {
            LockAction::Nothing => Ok(None),
            LockAction::ReadThrough => Ok(Some(info())),
            LockAction::Block => Err(TxnError::Locked(info().into())),
        }
    }

    fn read(
        &self,
        snapshot: &View,
        key: &Bytes,
        through: Option<&LockInfo>,
        ts: Timestamp,
    ) -> TxnResult<Option<Bytes>> {
        if let Some(through) = through {
            return match self.locked_value(snapshot, through)? {
                Some(value) => Ok(value),
                // The lock has just been committed or rolled back, and the range cache may not have the
                // outcome yet, so read from the snapshot. See `locked_value`.
                None => Ok(read::get(&self.core.keyspaces, snapshot, key, ts)?),
            };
        }
        match read::get_cached(&self.core.keyspaces, key, ts) {
            Some(value) => Ok(value),
            None => Ok(read::get(&self.core.keyspaces, snapshot, key, ts)?),
        }
    }

    /// Returns the value that the lock writes, or `None` if the lock is already committed or rolled back in
    /// the snapshot.
    ///
    /// In the `None` case, the caller must read from the snapshot, because the range cache may not have the
    /// outcome yet. Other readers are safe, because the lock stays in the index until the cache is updated.
    fn locked_value(&self, snapshot: &View, info: &LockInfo) -> Result<Option<Option<Bytes>>> {
        use fjall::Readable;
        let locks = &self.keyspaces()?.locks;
        let row = snapshot.get(locks, &info.key);
        let Some(row) = row.map_err(|e| self.core.keyspaces.map_error(e))? else {
            return Ok(None);
        };
        let (lock, value_at) = record::decode(&row, locks.path())?;
        if lock.start_ts != info.lock.start_ts {
            return Ok(None);
        }
        let value = Bytes::copy_from_slice(&row[value_at..]);
        Ok(Some((lock.kind == LockKind::Put).then_some(value)))
    }

    /// Calls `found` with the first `limit` pairs in the range. A blocking lock is reported in place of its
    /// key's pair.
    pub fn scan(
        &self,
        range: &KeyRange,
        options: &ReadOptions,
        limit: usize,
        reverse: bool,
        key_only: bool,
        found: &mut dyn FnMut(ScannedPair<'_>),
    ) -> TxnResult<()> {
        self.core.check_open()?;
        let mut range = range.clone();
        let mut answer = ScanOutput {
            limit,
            reverse,
            key_only,
            found,
            pairs: 0,
            bytes: 0,
        };
        // Scan in parts, because the range may contain far more locks than the requested number of pairs, and
        // none of them may affect this reader.
        while !answer.is_full()
            && let Some(next) = self.scan_part(&range, options, &mut answer)?
        {
            match reverse {
                true => range.end = behind(&next),
                false => range.start = next,
            }
        }
        Ok(())
    }

    /// Scans a part of the range that contains a bounded number of locks. Returns the key of the first
    /// unexamined lock, or `None` if the part covered the whole range.
    fn scan_part(
        &self,
        range: &KeyRange,
        options: &ReadOptions,
        answer: &mut ScanOutput<'_>,
    ) -> TxnResult<Option<Bytes>> {
        let (limit, reverse) = (answer.limit, answer.reverse);
        let met = |key: &Bytes, lock: &LockRecord| !matches!(options.meets(key, lock), LockAction::Nothing);
        let (locks, next) = if options.ignore_locks || self.index().is_clear() {
            (Vec::new(), None)
        } else {
            self.index()
                .scan_part(range, reverse, limit.max(LEAST_LOCKS), met)
        };
        let part = match &next {
            None => range.clone(),
            Some(next) if reverse => KeyRange::new(behind(next), range.end.clone()),
            Some(next) => KeyRange::new(range.start.clone(), next.clone()),
        };
        let snapshot = self.core.keyspaces.view();
        self.core.gc.check_readable(options.ts)?;
        // Collect the locks that replace scan results: a blocking lock yields an error, and a lock of a
        // transaction known to be committed yields its value. If such a committed lock is already resolved,
        // bypass the range cache, which may not have the new version yet.
        let mut overlay = Vec::with_capacity(locks.len());
        let mut bypass_cache = options.bypass_cache;
        for info in locks {
            if let LockAction::ReadThrough = options.meets(&info.key, &info.lock) {
                match self.locked_value(&snapshot, &info)? {
                    Some(value) => overlay.push((info.key, Ok(value))),
                    None => bypass_cache = true,
                }
            } else {
                overlay.push((info.key.clone(), Err(info)));
            }
        }
        let scan_options = ScanOptions {
            reverse,
            key_only: answer.key_only,
            // Read one extra pair per lock, because a lock can hide the stored pair of its key.
            limit: (limit - answer.pairs).saturating_add(overlay.len()),
            batch_bytes: BATCH_BYTES,
            bypass_cache,
            // As in TiKV, a request with `not_fill_cache` adds nothing to the block cache.
            is_last_pass: options.bypass_cache,
            // The protocol does not distinguish verification from other long scans.
            reads_old_versions: options.bypass_cache,
            ..ScanOptions::default()
        };
        let keyspaces = self.core.keyspaces.clone();
        let scan = EmbeddedScan::new(keyspaces, snapshot, &part, options.ts, scan_options);
        answer.take(scan, overlay)?;
        Ok(next)
    }

    /// Returns the key's current lock, and all its committed versions and lock records, newest first.
    #[allow(clippy::type_complexity)]
    pub fn versions(
        &self,
        key: &Bytes,
    ) -> TxnResult<(Option<LockInfo>, Vec<(Timestamp, VersionKind, Bytes)>)> {
        self.core.check_open()?;
        let lock = self.index().get(key).map(|lock| LockInfo {
            key: key.clone(),
            lock: (*lock).clone(),
        });
        let snapshot = self.core.keyspaces.view();
        let writes = read::writes(&self.core.keyspaces, &snapshot, key, Timestamp::ZERO)?;
        let version = |v: read::Version| {
            let kind = match v.value.as_deref() {
                _ if v.is_lock_record => VersionKind::Lock,
                Some(_) => VersionKind::Put,
                None => VersionKind::Delete,
            };
            (v.ts, kind, v.value.unwrap_or_default())
        };
        Ok((lock, writes.into_iter().map(version).collect()))
    }

    /// Returns the value stored in the key's prewrite lock.
    pub fn lock_value(&self, key: &Bytes) -> TxnResult<Bytes> {
        Ok(persistence::lock_value(&self.core.keyspaces, key)?)
    }
}

type Overlay = Vec<(Bytes, Result<Option<Bytes>, LockInfo>)>;

/// Returns the smallest key that is greater than `key`.
fn behind(key: &Bytes) -> Bytes {
    [key, &b"\0"[..]].concat().into()
}

/// The output state of a scan, which passes results to a callback and counts them.
struct ScanOutput<'f> {
    limit: usize,
    reverse: bool,
    key_only: bool,
    found: &'f mut dyn FnMut(ScannedPair<'_>),
    pairs: usize,
    /// The number of bytes that the scan has read.
    bytes: usize,
}

impl ScanOutput<'_> {
    fn give(&mut self, pair: ScannedPair<'_>) {
        self.pairs += 1;
        (self.found)(pair);
    }

    fn is_full(&self) -> bool {
        self.pairs >= self.limit
    }

    /// Merges the scanned rows with `overlay`, which holds the values and errors that come from locks, and
    /// emits the results. An overlay entry replaces the stored row with the same key.
    fn take(&mut self, mut scan: EmbeddedScan, overlay: Overlay) -> TxnResult<()> {
        let mut overlay = overlay.into_iter().peekable();
        let mut batch = KvBatch::new();
        while !self.is_full() {
            if !scan.read_batch(&mut batch)? {
                while !self.is_full()
                    && let Some(next) = overlay.next()
                {
                    self.take_locked(next);
                }
                break;
            }
            self.bytes += batch.bytes();
            if self.bytes > MAX_ANSWER_BYTES {
                return Err(Error::TooLarge {
                    what: "scan result",
                    size: self.bytes,
                    limit: MAX_ANSWER_BYTES,
                }
                .into());
            }
            for (key, value) in batch.iter() {
                let mut hidden = false;
                while !self.is_full()
                    && let Some((at, _)) = overlay.peek()
                    && if self.reverse { *at >= key } else { *at <= key }
                {
                    hidden |= *at == key;
                    if let Some(next) = overlay.next() {
                        self.take_locked(next);
                    }
                }
                if self.is_full() {
                    break;
                }
                if !hidden {
                    self.give(ScannedPair::Value(key, value));
                }
            }
        }
        Ok(())
    }

    fn take_locked(&mut self, (key, what): (Bytes, Result<Option<Bytes>, LockInfo>)) {
        match what {
            Ok(Some(value)) => {
                let value = if self.key_only { Bytes::new() } else { value };
                self.give(ScannedPair::Value(&key, &value));
            }
            Ok(None) => {}
            Err(info) => self.give(ScannedPair::Locked(info.into())),
        }
    }
}
