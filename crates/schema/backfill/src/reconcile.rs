//! Reconciles a new unique index with concurrent DML. During the build, DML records a *note* for each unique
//! key that it writes or removes. Each noted key is locked, checked against the table's rows, and repaired if
//! necessary.

use std::time::Duration;

use bytes::Bytes;
use ilmenite_alter::{BuildFailure, Conflict, DdlError, Result};
use ilmenite_base::{ErrorClass, RetryPolicy, background, clock};
use ilmenite_catalog::{IndexId, IndexInfo, TableInfo};
use ilmenite_codec::IndexEncoder;
use ilmenite_store::{
    Check, CommitOptions, KeyRange, KvBatch, ScanOptions, StoreRef, Timestamp, Transaction, TxnMode,
    prefix_end,
};
use ilmenite_table::{
    IndexCodec, RowExtender, RowId, append_note_prefix, decode_duplicate, handle_text, split_note,
};
use ilmenite_task::{Progress, RetryStatus, SubtaskContext, TaskError};
use serde_json::Value;

use super::Backfill;
use super::meta::{BuildMeta, ReconcilePart, cancelled, parse, store_error, to_value};

/// The maximum duration of one lock wait. Cancellation is checked between waits.
const LOCK_WAIT: Duration = Duration::from_secs(1);
/// The retry policy for a key that other transactions keep locked. When it is exhausted the subtask fails,
/// and the subtask is then retried a limited number of times.
const LOCKED_KEY_RETRY: RetryPolicy = RetryPolicy {
    max_attempts: 10_000,
    max_elapsed: Duration::from_secs(60),
    base_delay: Duration::from_millis(10),
    max_delay: Duration::from_millis(160),
};
/// The number of keys reconciled in one transaction, provided that no other transaction has locked any of
/// them.
const KEYS_PER_BATCH: usize = 128;
/// The batch size of the lock-free check that finds which of the keys written during the build have belonged
/// to more than one row.
const CHECK_BATCH_KEYS: usize = 2048;
/// The maximum number of duplicate values recorded for the user to inspect.
pub(crate) const MAX_CONFLICTS: usize = 100;

/// Repairs the entries of one unique index so that they match the table's rows.
pub struct Reconciler<'a> {
    store: &'a StoreRef,
    table: &'a TableInfo,
    index: &'a IndexInfo,
    codec: IndexCodec,
    extender: RowExtender,
    encoder: IndexEncoder,
    snapshot: Timestamp,
    pub changed: u64,
}

impl<'a> Reconciler<'a> {
    pub fn new(
        store: &'a StoreRef,
        table: &'a TableInfo,
        index_id: IndexId,
        snapshot: Timestamp,
    ) -> Result<Self> {
        let missing = || {
            DdlError::bug(format!(
                "cannot reconcile index {index_id}: the table has no such index"
            ))
        };
        let index = table.index_by_id(index_id).ok_or_else(missing)?;
        let codec = IndexCodec::new(table, index)?;
        let encoder = codec.encoder()?;
        Ok(Reconciler {
            store,
            table,
            index,
            codec,
            extender: RowExtender::for_indexes(table, &[index_id])?,
            encoder,
            snapshot,
            changed: 0,
        })
    }

    /// Returns the unique keys that have belonged to more than one row since the build's snapshot. `keys`
    /// must be sorted and distinct. Takes no locks.
    ///
    /// The other keys need no repair. Each has belonged to a single row, so the entry that DML wrote or
    /// removed for that row correctly supersedes any ingested entry.
    pub async fn contested_keys(&self, keys: &[Bytes]) -> Result<Vec<Bytes>> {
        let candidates = self.candidates(keys, self.store.timestamp().await?).await?;
        let groups = candidates.chunk_by(|a, b| a.0 == b.0);
        Ok(groups
            .filter(|group| group.len() > 1)
            .map(|group| keys[group[0].0].clone())
            .collect())
    }

    /// Locks `keys`, which must be sorted and distinct, and makes each key's entry match the table. The entry
    /// is removed if no row has the key, and points to the row if exactly one has it. A key that several rows
    /// have is a true duplicate: it is left unchanged and returned as a conflict.
    ///
    /// `wait` is the lock wait timeout. With a zero timeout this transaction cannot take part in a deadlock.
    pub async fn reconcile_keys(
        &mut self,
        keys: &[Bytes],
        wait: Duration,
        options: CommitOptions,
    ) -> Result<Vec<Conflict>> {
        // Raise this work's priority, because other transactions may be waiting for these locks.
        let _exemption = background::exempt_from_throttling();
        let mut txn = Transaction::begin(self.store, TxnMode::Pessimistic).await?;
        let for_update_ts = self.store.timestamp().await?;
        let current = txn.lock(keys.to_vec(), for_update_ts, wait).await?;
        // While the locks are held, no transaction can add one of these keys to a row or remove it, so the
        // reads below stay valid.
        let ts = self.store.timestamp().await?;
        let candidates = self.candidates(keys, ts).await?;
        let holders = self.holders(keys, candidates, ts).await?;
        let mut conflicts = Vec::new();
        let mut changed = 0;
        for ((key, current), holders) in keys.iter().zip(current).zip(holders) {
            if holders.len() > 1 {
                conflicts.push(self.conflict(key, &holders)?);
                continue;
            }
            let wanted = holders.into_iter().next().map(|(_, value)| value);
            if current == wanted {
                continue;
            }
            match wanted {
                Some(value) => txn.put(key.clone(), value, Check::None)?,
                None => txn.delete(key.clone(), Check::None)?,
            }
            changed += 1;
        }
        if changed > 0 {
            txn.commit(options).await?;
        } else {
            txn.rollback().await?;
        }
        self.changed += changed;
        Ok(conflicts)
    }

    /// Returns every row that may have one of the keys, paired with the key's position in `keys`. The
    /// candidates are the row that the key's entry pointed to at the build's snapshot, and the rows that DML
    /// has recorded for the key since. No row is missed, because every transaction that changed the entry
    /// also recorded its row.
    async fn candidates(&self, keys: &[Bytes], ts: Timestamp) -> Result<Vec<(usize, RowId)>> {
        let (Some(first), Some(last)) = (keys.first(), keys.last()) else {
            return Ok(Vec::new());
        };
        let mut found = Vec::new();
        let ingested = self.store.batch_get(keys, self.snapshot).await?;
        for (at, value) in ingested.into_iter().enumerate() {
            if let Some(value) = value {
                found.push((at, self.codec.row_of(&keys[at], &value)?));
            }
        }
        let (mut start, mut end) = (Vec::new(), Vec::new());
        append_note_prefix(self.table.id, self.index.id, first, &mut start);
        append_note_prefix(self.table.id, self.index.id, last, &mut end);
        let range = KeyRange {
            start: start.into(),
            end: prefix_end(&end),
        };
        let options = ScanOptions {
            key_only: true,
            ..Default::default()
        };
        let mut scan = self.store.scan(range, ts, options)?;
        let mut batch = KvBatch::new();
        let mut at = 0;
        while scan.next_batch(&mut batch).await? {
            for (note, _) in batch.iter() {
                let (key, row) = split_note(note, self.index).map_err(DdlError::from)?;
                // The records that DML left are sorted by index key, like `keys`. Records for keys that are
                // not in `keys` are skipped.
                while at < keys.len() && keys[at] < key {
                    at += 1;
                }
                if keys.get(at).is_some_and(|wanted| *wanted == key) {
                    found.push((at, row));
                }
            }
        }
        found.sort_unstable();
        found.dedup();
        Ok(found)
    }

    /// Returns, for each key, the candidate rows that really have it at `ts`, each with the index value that
    /// points to the row.
    async fn holders(
        &mut self,
        keys: &[Bytes],
        candidates: Vec<(usize, RowId)>,
        ts: Timestamp,
    ) -> Result<Vec<Vec<(RowId, Bytes)>>> {
        let records: Vec<Bytes> = candidates.iter().map(|(_, row)| Bytes::from(row.key())).collect();
        let rows = self.store.batch_get(&records, ts).await?;
        let mut holders = vec![Vec::new(); keys.len()];
        for ((at, id), row) in candidates.into_iter().zip(rows) {
            let Some(row) = row else { continue };
            let handle = id.handle.as_ref();
            let (mut row_key, mut row_value) = (Vec::new(), Vec::new());
            let row = self.extender.extended(&row, handle)?;
            if !self.extender.index_includes_row(0) {
                continue;
            }
            self.encoder.set_table(id.table);
            let mut entries = self.encoder.entries(&row, handle)?;
            while entries.next(&mut row_key, &mut row_value)?.is_some() {
                if row_key == keys[at] {
                    holders[at].push((id, row_value.into()));
                    break;
                }
            }
        }
        Ok(holders)
    }

    fn conflict(&self, key: &[u8], holders: &[(RowId, Bytes)]) -> Result<Conflict> {
        let index = self.index;
        let values = match holders.first() {
            Some((_, value)) => self.codec.values(key, value, None)?,
            None => Vec::new(),
        };
        Ok(Conflict {
            index: index.name.original.clone(),
            entry: decode_duplicate(self.table, index, &values),
            handles: holders
                .iter()
                .map(|(row, _)| handle_text(self.table, &row.handle))
                .collect(),
            keys: holders.iter().take(2).map(|(row, _)| row.key()).collect(),
        })
    }
}

pub(super) async fn run(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
) -> Result<Value, TaskError> {
    let part: ReconcilePart = parse(&context.subtask.meta)?;
    let mut reconciler = Reconciler::new(engine.store(), &meta.table, part.index_id, meta.snapshot)?;
    let options = ScanOptions {
        key_only: true,
        ..Default::default()
    };
    let mut scan = engine
        .store()
        .scan(part.range.clone(), part.ts, options)
        .map_err(store_error)?;
    let mut batch = KvBatch::new();
    let mut keys: Vec<Bytes> = Vec::with_capacity(CHECK_BATCH_KEYS);
    let mut progress = Progress::default();
    let mut conflicts: Vec<Conflict> = Vec::new();
    'notes: while scan.next_batch(&mut batch).await.map_err(store_error)? {
        for (note, _) in batch.iter() {
            let (key, _) = split_note(note, reconciler.index).map_err(DdlError::from)?;
            progress.rows += 1;
            if keys.last().is_some_and(|last| *last == key) {
                continue;
            }
            if keys.len() == CHECK_BATCH_KEYS {
                conflicts.extend(reconcile_batch(engine, context, &mut reconciler, &keys).await?);
                keys.clear();
                if conflicts.len() >= MAX_CONFLICTS {
                    break 'notes;
                }
            }
            keys.push(key.into());
        }
        progress.bytes += batch.bytes() as u64;
        context.progress(progress);
    }
    if !keys.is_empty() {
        conflicts.extend(reconcile_batch(engine, context, &mut reconciler, &keys).await?);
    }
    conflicts.truncate(MAX_CONFLICTS);
    if let Some(first) = conflicts.first() {
        let key = format!("{}.{}", meta.table.name, first.index);
        let error = DdlError::DuplicateEntry {
            entry: first.entry.clone(),
            key,
        };
        return Err(BuildFailure { error, conflicts }.into());
    }
    Ok(to_value(&reconciler.changed)?)
}

async fn reconcile_batch(
    engine: &Backfill,
    context: &SubtaskContext,
    reconciler: &mut Reconciler<'_>,
    keys: &[Bytes],
) -> Result<Vec<Conflict>, TaskError> {
    if context.cancel.is_cancelled() {
        return Err(cancelled());
    }
    let mut conflicts = Vec::new();
    for keys in reconciler.contested_keys(keys).await?.chunks(KEYS_PER_BATCH) {
        conflicts.extend(reconcile_under_locks(engine, context, reconciler, keys).await?);
    }
    Ok(conflicts)
}

/// Reconciles all keys in one transaction if none is locked, and otherwise one key at a time.
async fn reconcile_under_locks(
    engine: &Backfill,
    context: &SubtaskContext,
    reconciler: &mut Reconciler<'_>,
    keys: &[Bytes],
) -> Result<Vec<Conflict>, TaskError> {
    if context.cancel.is_cancelled() {
        return Err(cancelled());
    }
    let options = engine.config.catalog.commit_options().map_err(DdlError::from)?;
    match reconciler.reconcile_keys(keys, Duration::ZERO, options).await {
        Ok(conflicts) => return Ok(conflicts),
        Err(error) if is_retryable(&error) => {}
        Err(error) => return Err(error.into()),
    }
    let mut conflicts = Vec::new();
    for key in keys {
        conflicts.extend(reconcile_one_key(engine, context, reconciler, key).await?);
    }
    Ok(conflicts)
}

/// Returns whether a retry may succeed. `Cancelled` refers to the transaction here, not to the subtask: the
/// transaction's locks expired while the node was suspended or disconnected.
fn is_retryable(error: &DdlError) -> bool {
    matches!(error.class(), ErrorClass::Transient | ErrorClass::Cancelled)
}

/// Reconciles one key. Retries after lock timeouts and write conflicts until the retry policy is exhausted or
/// the subtask is cancelled.
async fn reconcile_one_key(
    engine: &Backfill,
    context: &SubtaskContext,
    reconciler: &mut Reconciler<'_>,
    key: &Bytes,
) -> Result<Vec<Conflict>, TaskError> {
    let mut attempts = LOCKED_KEY_RETRY.begin();
    loop {
        if context.cancel.is_cancelled() {
            return Err(cancelled());
        }
        let options = engine.config.catalog.commit_options().map_err(DdlError::from)?;
        let error = match reconciler
            .reconcile_keys(std::slice::from_ref(key), LOCK_WAIT, options)
            .await
        {
            Ok(outcome) => {
                if attempts.number() > 1 {
                    context.report.retrying(None);
                }
                return Ok(outcome);
            }
            Err(error) => error,
        };
        let attempt = attempts.number();
        let Some(pause) = attempts.record_failure().filter(|_| is_retryable(&error)) else {
            return Err(error.into());
        };
        let now_ms = clock::wall_ms();
        context.report.retrying(Some(RetryStatus {
            error: error.into(),
            attempts: attempt,
            since_ms: now_ms.saturating_sub(attempts.elapsed().as_millis() as u64),
            next_try_ms: now_ms + pause.as_millis() as u64,
        }));
        tokio::select! {
            biased;
            _ = context.cancel.cancelled() => return Err(cancelled()),
            _ = tokio::time::sleep(pause) => {}
        }
    }
}
