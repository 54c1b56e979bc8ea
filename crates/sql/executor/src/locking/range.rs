//! Locks and reads a key range in steps. Each step
//!
//! 1. chooses a span from a *preview*, which is an unlocked read of the next entries (`plan_step`),
//! 2. checks the span for other transactions' locks, and locks it if the store can (`lock_span`),
//! 3. reads the span again at the latest timestamp, unless its table or index has not changed (`step`), and
//! 4. locks the rows and entries that the range lock does not cover (`lock_entries`).
//!
//! None of these waits. A conflict shortens the span, and the cursor waits only if the conflict is at its very
//! start (`resolve_conflict`). It therefore holds no lock beyond the awaited key, like InnoDB's row-by-row scan.
//! A stale preview only affects the size of the steps.
//!
//! On a remote store, SKIP LOCKED omits steps 2 and 3, and drops all locked entries from the preview after a conflict.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_error::{Error, Result};
use ilmenite_store::{KeyRange, KvBatch, RowPredicate, Scan, ScanOptions, Timestamp, Transaction};
use ilmenite_table::is_record_key;

use super::ScanLock;
use crate::runtime::{BATCH_ROWS, ReadView};
use crate::scan::{FetchSize, first_pairs};
use crate::statement::StatementContext;

/// The size at which the preview stops reading ahead.
const PREVIEW_BYTES: usize = 256 << 10;
/// The factor by which a preview for a LIMIT grows when it turns out to be too short.
const PREVIEW_GROWTH: usize = 8;
/// The number of entries that a trusted preview reads in addition, because they may be locked.
const SKIPPED_ENTRIES: usize = 128;
/// The number of further entries that SKIP LOCKED tries before it asks again which are locked. A try takes one round
/// trip, whereas the answer is outdated after its two.
const CONFLICTS_PER_CHECK: u32 = 8;

/// A row or an index entry.
#[derive(Default, Clone)]
pub(crate) struct Entry {
    pub key: Bytes,
    pub value: Bytes,
    /// The key of the index entry's row, if the scan locks that row too, and then its value.
    pub row_key: Option<Bytes>,
    pub row: Option<Bytes>,
    /// Whether the scan is known to discard the entry.
    pub is_rejected: bool,
}

/// The knowledge of a table that the cursor needs.
pub(crate) trait EntryRules: Send {
    /// Sets `row_key`, and `is_rejected` as far as an index entry decides it.
    fn examine(&mut self, entry: &mut Entry, lock: &ScanLock<'_>) -> Result<()>;

    /// Returns the part of the scan's filter that can be evaluated without side effects, if there is a filter.
    fn predicate(&mut self, lock: &ScanLock<'_>) -> Option<Arc<dyn RowPredicate>>;
}

/// The entries of one step, and the keys among them that were not locked before.
type LockedEntries = (Vec<Entry>, Vec<Bytes>);

/// A key that blocks the start of the remaining range, and the entry to which the key belongs.
struct Conflict {
    key: Bytes,
    entry: Bytes,
}

pub(crate) struct LockingCursor {
    /// The part of the range that remains to be read. It is empty at the end.
    rest: KeyRange,
    reverse: bool,
    preview: VecDeque<Entry>,
    /// The scan that continues the preview, and the number of entries that its limit still allows.
    source: Option<(Box<dyn Scan>, usize)>,
    preview_limit: usize,
    /// The timestamp of `source`.
    preview_ts: Timestamp,
    /// If the preview has exactly the entries that a scan at that timestamp returns, the version of the transaction's
    /// writes in it. The inner value is `None` if the scan does not read those.
    exact_preview: Option<Option<u64>>,
    /// The most entries in the next step. It shrinks after a conflict, because more are likely to follow.
    max_step: usize,
    /// The number of further entries that the caller accepts, whether or not they pass the filter.
    pub max_entries: usize,
    /// Limits a step whose index entries are locked with their rows.
    fetch_size: FetchSize,
    is_preview_complete: bool,
    /// The locks that were acquired by waiting, and that are released unless the next step needs them.
    awaited: Vec<Bytes>,
    /// If the locked entries have been dropped from the preview, the number of conflicts since then.
    conflicts_since_check: Option<u32>,
}

impl LockingCursor {
    pub(crate) fn new(range: KeyRange, lock: &ScanLock<'_>) -> Self {
        LockingCursor {
            rest: range,
            reverse: lock.scan.reverse,
            preview: VecDeque::new(),
            source: None,
            preview_limit: 0,
            preview_ts: Timestamp::ZERO,
            exact_preview: None,
            max_step: BATCH_ROWS,
            max_entries: usize::MAX,
            fetch_size: FetchSize::default(),
            is_preview_complete: false,
            awaited: Vec::new(),
            conflicts_since_check: None,
        }
    }

    /// Locks and returns the next entries, up to the one with which `wanted` rows pass the filter. Returns
    /// `None` at the end of the range.
    pub(crate) fn next<'f>(
        &'f mut self,
        lock: &'f ScanLock<'_>,
        rules: &'f mut dyn EntryRules,
        wanted: usize,
    ) -> BoxFuture<'f, Result<Option<LockedEntries>>> {
        Box::pin(async move {
            lock.rt.env.statement.turn().await?;
            while !self.rest.is_empty() {
                if self.preview.is_empty() {
                    self.fill_preview(lock, rules, wanted).await?;
                }
                if lock.scan.readers.entries.is_some() {
                    self.max_step =
                        self.fetch_size
                            .limit(self.max_step, &lock.scan.table, lock.rt.env.statement);
                }
                match self.step(lock, rules, wanted).await? {
                    Ok(locked) => {
                        record_size(locked.0.iter(), &self.fetch_size, lock.rt.env.statement);
                        self.max_step = BATCH_ROWS.min(4 * self.max_step);
                        return Ok(Some(locked));
                    }
                    Err(conflict) => {
                        self.max_step = 1;
                        // Yielding afterwards would let other scans choose the same free entry.
                        lock.rt.env.statement.turn().await?;
                        self.resolve_conflict(conflict, lock, rules).await?;
                    }
                }
            }
            Ok(None)
        })
    }

    /// Returns the key at which a forward scan continues.
    pub(crate) fn position(&self) -> &Bytes {
        &self.rest.start
    }

    fn precedes(&self, a: &Bytes, b: &Bytes) -> bool {
        if self.reverse { a > b } else { a < b }
    }

    /// Returns the remaining range up to and including `last`.
    fn span_through(&self, last: &Bytes) -> KeyRange {
        match self.reverse {
            true => KeyRange::new(last.clone(), self.rest.end.clone()),
            false => KeyRange::new(self.rest.start.clone(), KeyRange::point(&last[..]).end),
        }
    }

    fn advance_past(&mut self, span: &KeyRange) {
        match self.reverse {
            true => self.rest.end = span.start.clone(),
            false => self.rest.start = span.end.clone(),
        }
        while self
            .preview
            .front()
            .is_some_and(|entry| !self.rest.contains(&entry.key))
        {
            self.preview.pop_front();
        }
    }

    async fn fill_preview(
        &mut self,
        lock: &ScanLock<'_>,
        rules: &mut dyn EntryRules,
        wanted: usize,
    ) -> Result<()> {
        let view = ReadView {
            ts: lock.statement.recent_ts(),
            ..lock.rt.view
        };
        if self.source.is_none() && !self.is_preview_complete {
            let spare = if lock.trusts_preview() { SKIPPED_ENTRIES } else { 0 };
            (self.preview_ts, self.exact_preview) = (view.ts, Some(view.inspect(Transaction::version)));
            self.preview_limit = wanted
                .min(self.max_entries)
                .saturating_add(spare)
                .max(self.preview_limit.saturating_mul(PREVIEW_GROWTH));
            let options = ScanOptions {
                reverse: self.reverse,
                limit: self.preview_limit,
                first_pairs: first_pairs(&lock.scan.table, lock.rt.env.statement),
                ..ScanOptions::default()
            };
            self.source = Some((view.scan(self.rest.clone(), options)?, self.preview_limit));
        }
        let (mut entries, mut bytes) = (Vec::new(), 0);
        while bytes < PREVIEW_BYTES
            && let Some((scan, remaining)) = &mut self.source
        {
            let mut batch = KvBatch::new();
            self.is_preview_complete = !scan.next_batch(&mut batch).await?;
            if !self.is_preview_complete {
                (*remaining, bytes) = (remaining.saturating_sub(batch.len()), bytes + batch.bytes());
                append_entries(batch, &mut entries, |entry| rules.examine(entry, lock))?;
            }
            if self.is_preview_complete || *remaining == 0 {
                self.source = None;
            }
        }
        if wanted < usize::MAX
            && let Some(predicate) = rules.predicate(lock)
        {
            predict_filter(&mut entries, &*predicate, view, lock).await?;
            self.exact_preview = None;
        }
        (self.preview, self.conflicts_since_check) = (entries.into(), None);
        // An awaited key that no longer exists gets a step of its own, so that it cannot block the scan again.
        let is_next = |key: &&Bytes| {
            self.rest.contains(key)
                && self
                    .preview
                    .front()
                    .is_none_or(|first| self.precedes(key, &first.key))
        };
        if let Some(key) = self.awaited.iter().find(is_next).cloned() {
            self.exact_preview = None;
            self.preview.push_front(Entry {
                key,
                is_rejected: true,
                ..Entry::default()
            });
        }
        Ok(())
    }

    /// Returns the number of previewed entries in the next step, and its span.
    fn plan_step(&self, wanted: usize) -> (usize, KeyRange) {
        let mut matches = 0;
        for (at, entry) in self.preview.iter().enumerate() {
            matches += usize::from(!entry.is_rejected);
            let is_last_known = at + 1 == self.preview.len() && !self.is_preview_complete;
            if matches >= wanted || at + 1 == self.max_step.min(self.max_entries) || is_last_known {
                return (at + 1, self.span_through(&entry.key));
            }
        }
        (self.preview.len(), self.rest.clone())
    }

    /// Returns how many of the `entries` come before the blocked `key`, or the conflict if none does.
    fn count_before<'e>(
        &self,
        key: Bytes,
        mut entries: impl Iterator<Item = &'e Entry> + Clone,
    ) -> Result<std::result::Result<usize, Conflict>> {
        let entry = match self.rest.contains(&key) {
            true => Some(&key),
            false => entries
                .clone()
                .find(|entry| entry.row_key.as_ref() == Some(&key))
                .map(|entry| &entry.key),
        };
        let entry = entry
            .cloned()
            .ok_or_else(|| Error::bug("a scan is blocked by a key that it did not request"))?;
        Ok(
            match entries
                .by_ref()
                .take_while(|before| self.precedes(&before.key, &entry))
                .count()
            {
                0 => Err(Conflict { key, entry }),
                count => Ok(count),
            },
        )
    }

    async fn lock_span(
        &mut self,
        lock: &ScanLock<'_>,
        wanted: usize,
    ) -> Result<std::result::Result<(usize, KeyRange), Conflict>> {
        let (mut count, mut span) = self.plan_step(wanted);
        loop {
            let rows: Vec<Bytes> = self
                .preview
                .range(..count)
                .filter_map(|entry| entry.row_key.clone())
                .collect();
            let Some(blocked) = lock.try_range(&span, &rows).await? else {
                return Ok(Ok((count, span)));
            };
            count = match self.count_before(blocked, self.preview.range(..count))? {
                Ok(count) => count,
                Err(conflict) => return Ok(Err(conflict)),
            };
            span = self.span_through(&self.preview[count - 1].key);
        }
    }

    /// Returns whether reading a span that is free of other transactions' locks would repeat the preview.
    fn is_preview_current(&self, view: ReadView<'_>) -> bool {
        self.exact_preview == Some(view.inspect(Transaction::version))
            && view.store.is_unchanged_since(&self.rest.start, self.preview_ts)
    }

    async fn step(
        &mut self,
        lock: &ScanLock<'_>,
        rules: &mut dyn EntryRules,
        wanted: usize,
    ) -> Result<std::result::Result<LockedEntries, Conflict>> {
        let (count, mut span) = match self.lock_span(lock, wanted).await? {
            Ok(locked) => locked,
            Err(conflict) => return Ok(Err(conflict)),
        };
        let (mut ts, mut limit, mut entries) = (self.preview_ts, usize::MAX, Vec::new());
        // The timestamp precedes the question, so that no change can be at or before it unnoticed.
        let latest = match lock.trusts_preview() {
            true => None,
            false => Some(lock.latest().await?),
        };
        if let Some(view) = latest.filter(|view| !self.is_preview_current(*view)) {
            (ts, limit) = (view.ts, count.max(wanted.min(2 * BATCH_ROWS)));
            let options = ScanOptions {
                reverse: self.reverse,
                limit,
                ..ScanOptions::default()
            };
            let (mut scan, mut batch) = (view.scan(span.clone(), options)?, KvBatch::new());
            while scan.next_batch(&mut batch).await? {
                append_entries(std::mem::take(&mut batch), &mut entries, |entry| {
                    rules.examine(entry, lock)
                })?;
            }
        } else {
            ts = latest.map_or(ts, |view| view.ts);
            entries.extend(self.preview.range(..count).cloned());
        }
        let read = entries.len();
        let mut acquired = match self.lock_entries(&mut entries, lock, ts).await? {
            Ok(acquired) => acquired,
            Err(conflict) => return Ok(Err(conflict)),
        };
        if let Some(last) = entries.last().filter(|_| entries.len() < read || read == limit) {
            span = self.span_through(&last.key);
        }
        self.advance_past(&span);
        lock.validate_later([span], ts, || rules.predicate(lock));
        let is_used = |key: &mut Bytes| {
            entries
                .iter()
                .any(|entry| entry.key == *key || entry.row_key.as_ref() == Some(key))
        };
        acquired.extend(self.awaited.extract_if(.., is_used));
        lock.unlock(&std::mem::take(&mut self.awaited)).await?;
        Ok(Ok((entries, acquired)))
    }

    /// Locks the entries that were read at `ts` and their rows, and returns the newly locked keys. It removes
    /// the entries from the first conflict on.
    async fn lock_entries(
        &mut self,
        entries: &mut Vec<Entry>,
        lock: &ScanLock<'_>,
        ts: Timestamp,
    ) -> Result<std::result::Result<Vec<Bytes>, Conflict>> {
        loop {
            let mut keys: Vec<Bytes> = entries.iter().filter_map(|entry| entry.row_key.clone()).collect();
            if !lock.statement.holds_ranges {
                keys.extend(entries.iter().map(|entry| entry.key.clone()));
            }
            let blocked = match lock
                .try_keys(&keys, ts, self.conflicts_since_check.is_some())
                .await?
            {
                Ok(locked) => {
                    let with_rows = entries.iter_mut().filter(|entry| entry.row_key.is_some());
                    with_rows
                        .zip(locked.values)
                        .for_each(|(entry, row)| entry.row = row);
                    return Ok(Ok(locked.acquired));
                }
                Err(blocked) => blocked,
            };
            match self.count_before(blocked, entries.iter())? {
                Ok(count) => entries.truncate(count),
                Err(conflict) => return Ok(Err(conflict)),
            }
        }
    }

    /// Waits for the blocking key, or skips its entry.
    async fn resolve_conflict(
        &mut self,
        Conflict { key, entry }: Conflict,
        lock: &ScanLock<'_>,
        rules: &mut dyn EntryRules,
    ) -> Result<()> {
        if lock.trusts_preview() {
            self.advance_past(&self.span_through(&entry));
            match &mut self.conflicts_since_check {
                Some(conflicts) if *conflicts < CONFLICTS_PER_CHECK => *conflicts += 1,
                _ => {
                    self.drop_locked_entries(lock).await?;
                    self.conflicts_since_check = Some(0);
                }
            }
            return Ok(());
        }
        // Only an index entry may be held while its row is awaited, because that is InnoDB's lock order.
        let others: Vec<Bytes> = self.awaited.extract_if(.., |held| *held != entry).collect();
        lock.unlock(&others).await?;
        let mut may_match = true;
        if lock.statement.rules.is_semi_consistent && lock.scan.raw_slot.is_some() && is_record_key(&entry) {
            let (committed, predicate) = (lock.latest().await?.get(&key).await?, rules.predicate(lock));
            may_match =
                committed.is_some_and(|row| predicate.is_none_or(|filter| filter.selects(&key, &row)));
        }
        if may_match && let Some(locked) = lock.wait_for_key(&key).await? {
            self.awaited.extend(locked.acquired);
            lock.latest().await?;
            self.preview.clear();
            (self.source, self.preview_limit, self.is_preview_complete) = (None, 0, false);
            return Ok(());
        }
        let span = self.span_through(&entry);
        if key != entry {
            // InnoDB has locked the index entry by the time that it skips the row.
            lock.try_range(&span, &[]).await?;
        }
        self.advance_past(&span);
        lock.unlock(&std::mem::take(&mut self.awaited)).await
    }

    /// Drops the entries that other transactions have locked or changed from the preview.
    async fn drop_locked_entries(&mut self, lock: &ScanLock<'_>) -> Result<()> {
        let Some(last) = self.preview.back() else {
            return Ok(());
        };
        let span = self.span_through(&last.key);
        let entries = Vec::from_iter(self.preview.iter().map(|entry| entry.key.clone()));
        let mut keys = BTreeMap::new();
        for entry in &self.preview {
            // The store does not have the values of the transaction's own writes.
            let value = (!lock.locker().has_staged_writes()).then(|| entry.value.clone());
            keys.insert(entry.key.clone(), value);
            keys.extend(entry.row_key.clone().map(|key| (key, None)));
        }
        let own = lock.rt.view.inspect(|txn| txn.own_values(&entries)).transpose()?;
        keys.extend(
            own.into_iter()
                .flatten()
                .map(|(at, _)| (entries[at].clone(), None)),
        );
        let start_ts = lock.locker().start_ts();
        let locked = lock
            .rt
            .env
            .store
            .contended_keys(start_ts, &keys, lock.kind)
            .await?;
        let is_free = |key: &Bytes| locked.binary_search(key).is_err();
        self.preview
            .retain(|entry| entry.row_key.iter().chain([&entry.key]).all(is_free));
        if self.preview.is_empty() {
            self.advance_past(&span);
        }
        Ok(())
    }
}

/// Appends the pairs of the batch as entries, after passing each to `examine`.
pub(crate) fn append_entries(
    batch: KvBatch,
    entries: &mut Vec<Entry>,
    mut examine: impl FnMut(&mut Entry) -> Result<()>,
) -> Result<()> {
    // The keys get a buffer of their own, so that their locks do not keep the values in memory.
    let mut keys = Vec::with_capacity(batch.iter().map(|(key, _)| key.len()).sum());
    batch.iter().for_each(|(key, _)| keys.extend_from_slice(key));
    let (mut keys, (data, offsets)) = (Bytes::from(keys), batch.into_parts());
    for (start, mid, end) in offsets {
        let mut entry = Entry {
            key: keys.split_to((mid - start) as usize),
            value: data.slice(mid as usize..end as usize),
            ..Entry::default()
        };
        examine(&mut entry)?;
        entries.push(entry);
    }
    Ok(())
}

/// Marks the entries whose rows the filter rejects, so that a step ends exactly where a LIMIT is reached.
async fn predict_filter(
    entries: &mut [Entry],
    predicate: &dyn RowPredicate,
    view: ReadView<'_>,
    lock: &ScanLock<'_>,
) -> Result<()> {
    let keys: Vec<Bytes> = entries.iter().filter_map(|entry| entry.row_key.clone()).collect();
    let (size, mut unread, mut rows) = (FetchSize::default(), &keys[..], Vec::new().into_iter());
    for entry in entries {
        let Some(key) = &entry.row_key else {
            entry.is_rejected |= !predicate.selects(&entry.key, &entry.value);
            continue;
        };
        if rows.len() == 0 {
            let (keys, statement) = (&unread[..unread.len().min(BATCH_ROWS)], lock.rt.env.statement);
            rows = size
                .read_leading(keys, &lock.scan.table, view, statement)
                .await?
                .into_iter();
            unread = &unread[rows.len()..];
        }
        entry.is_rejected |= rows
            .next()
            .flatten()
            .is_none_or(|row| !predicate.selects(key, &row));
    }
    Ok(())
}

/// Records the size of entries and their rows.
pub(crate) fn record_size<'e>(
    entries: impl Iterator<Item = &'e Entry>,
    size: &FetchSize,
    statement: &StatementContext,
) {
    let bytes = |entry: &Entry| entry.value.len() + entry.row.as_ref().map_or(0, Bytes::len);
    let (count, bytes) = entries.fold((0, 0), |(count, sum), entry| (count + 1, sum + bytes(entry)));
    statement.count_bytes_read(bytes);
    size.record(count, bytes, statement);
}
