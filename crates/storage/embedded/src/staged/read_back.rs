//! Reads back the pairs of a pending ingest and detects conflicts with other writes to the same keys.
//!
//! **No conflicting writer is missed.** All ingests have finished before the read-back starts, so a
//! transaction that locks a key from then on finds the pending version and waits. A transaction that locked
//! the key earlier either still holds the lock, in which case the read-back waits for it, or has ended, in
//! which case its writes are in the snapshot that is taken afterwards.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ilmenite_base::background;
use ilmenite_boxed_async::boxed_async;

use super::View;
use crate::compaction::IngestPriorityGuard;
use crate::core::Core;
use crate::delta::ValueReader;
use crate::entries::EntryIter;
use crate::format;
use crate::keyspaces::Keyspaces;
use crate::read;
use crate::segment::{Segment, segments};
use ilmenite_fjall_internals::sst::ReadBounds;
use ilmenite_store::{Error, IngestConflict, KeyRange, KvBatch, PendingIngestScan, Result, Timestamp};

/// The maximum total time to wait for transactions that locked keys before those keys were ingested.
const LOCK_WAIT: Duration = Duration::from_secs(5);
/// The approximate limits on the bytes returned and the entries scanned in one batch.
const BATCH_BYTES: usize = 256 << 10;
const BATCH_ENTRIES: usize = 16 << 10;

pub(super) struct EmbeddedReadBack {
    keyspaces: Arc<Keyspaces>,
    ts: Timestamp,
    view: View,
    /// The parts of the key range that remain to be read, each within one keyspace. The first part is being
    /// read.
    segments: VecDeque<Segment>,
    /// The iterator over the first of `segments`, positioned at an entry that has not been processed yet.
    entries: Option<EntryIter>,
    /// The ingested keys that other transactions still had locked after the wait for their locks timed out.
    held: BTreeSet<Bytes>,
    _compactions_wait: IngestPriorityGuard,
}

/// The state accumulated while scanning the versions of one key, newest first.
#[derive(Default)]
struct KeyVersionState {
    /// The key as encoded in fjall. It is empty until a version at or after the pending ingest's timestamp is
    /// found.
    key: Vec<u8>,
    /// Whether the pending ingest wrote this key. If so, the key's pair is the last pair in the batch.
    is_ingested: bool,
    /// Whether the key was written after the pending ingest's timestamp, or has an uncommitted write from
    /// another active transaction.
    is_contested: bool,
    /// Whether the newest committed version has been found, and its value unless it is a delete marker.
    is_decided: bool,
    committed: Option<Bytes>,
}

impl KeyVersionState {
    /// Finishes the current key and resets the state. Reports a conflict if the key was ingested and also has
    /// a committed value, a competing write, or a lock of another transaction.
    #[inline]
    fn end(&mut self, batch: &KvBatch, held: &BTreeSet<Bytes>, clashes: &mut Vec<IngestConflict>) {
        let committed = self.committed.take();
        if self.is_ingested {
            let (key, ingested) = (batch.key(batch.len() - 1), batch.value(batch.len() - 1));
            if self.is_contested || committed.is_some() || held.contains(key) {
                clashes.push(IngestConflict {
                    key: Bytes::copy_from_slice(key),
                    ingested: Bytes::copy_from_slice(ingested),
                    committed,
                });
            }
        }
        self.key.clear();
        (self.is_ingested, self.is_contested, self.is_decided) = (false, false, false);
    }
}

impl EmbeddedReadBack {
    pub(super) async fn open(core: &Core, range: &KeyRange, ts: Timestamp) -> Result<Self> {
        let held = wait_for_locks(core, range, ts).await?;
        let view = core.keyspaces.view();
        let mut segments = segments(&core.keyspaces, &view, range);
        segments.retain(|segment| !segment.keyspace.is_default());
        Ok(EmbeddedReadBack {
            keyspaces: core.keyspaces.clone(),
            ts,
            view,
            segments,
            entries: None,
            held,
            _compactions_wait: core.keyspaces.compactions.ingest(),
        })
    }

    /// Reads all versions of the next keys in the current keyspace. Returns whether the range has more keys
    /// in that keyspace.
    fn read(&mut self, batch: &mut KvBatch, clashes: &mut Vec<IngestConflict>) -> Result<bool> {
        let (keyspaces, segment, times) = (&self.keyspaces, &self.segments[0], &self.view.times);
        let map_error = |e| segment.keyspace.read_error(e);
        let entries = match &mut self.entries {
            Some(entries) => entries,
            None => {
                let reach = ReadBounds {
                    end: segment.end.as_deref(),
                    is_long: true,
                    ..ReadBounds::onward(&segment.start)
                };
                let entries = EntryIter::open(keyspaces, &self.view, &segment.keyspace, reach);
                let entries = self.entries.insert(entries.map_err(map_error)?);
                if !entries.advance().map_err(map_error)? {
                    return Ok(false);
                }
                entries
            }
        };
        let (values, mut buffer) = (
            ValueReader::new(keyspaces, &self.view, &segment.keyspace),
            Vec::new(),
        );
        let (mut of_key, mut passed) = (KeyVersionState::default(), 0);
        while let Some((entry, raw)) = entries.entry() {
            background::yield_periodically(passed);
            passed += 1;
            let Some((key, place)) = format::split(entry) else {
                return Err(segment.keyspace.damaged("an entry is not a valid MVCC version"));
            };
            if !of_key.key.is_empty() && of_key.key != key {
                of_key.end(batch, &self.held, clashes);
            }
            if of_key.key.is_empty() {
                if segment.end.as_ref().is_some_and(|end| *key >= **end) {
                    return Ok(false);
                }
                if batch.bytes() >= BATCH_BYTES || passed > BATCH_ENTRIES {
                    return Ok(true);
                }
                // Skip keys with no version at or after the pending ingest's timestamp, which is true of most
                // existing keys. Also skip keys below the start bound, because their timestamp suffix can
                // make them sort after it (see `Cursor`).
                if place >= self.ts && *key >= *segment.start {
                    of_key.key.extend_from_slice(key);
                }
            }
            if of_key.key.is_empty() {
            } else if place == self.ts {
                let value = values.decode(key, raw, &mut buffer)?;
                batch.push_prefixed(&segment.keyspace.prefix, key, value.unwrap_or_default());
                of_key.is_ingested = true;
            } else if !of_key.is_decided && !times.is_rolled_back(place) && !format::is_lock_record(raw) {
                of_key.is_decided = times.of(place).is_some();
                of_key.is_contested |= place > self.ts || !of_key.is_decided;
                let value = values.decode(key, raw, &mut buffer)?;
                of_key.committed = value.filter(|_| of_key.is_decided).map(Bytes::copy_from_slice);
            }
            if !entries.advance().map_err(map_error)? {
                break;
            }
        }
        of_key.end(batch, &self.held, clashes);
        Ok(false)
    }
}

/// Waits for the transactions that hold locks on keys in `range` that were ingested at `ts`. Returns the keys
/// that are still locked afterwards.
async fn wait_for_locks(core: &Core, range: &KeyRange, ts: Timestamp) -> Result<BTreeSet<Bytes>> {
    let locks = &core.transactions.locks;
    let (deadline, mut held) = (Instant::now() + LOCK_WAIT, BTreeSet::new());
    let (mut locked, ranges) = locks.locks_in(range);
    let view = core.keyspaces.view();
    for overlap in ranges {
        locked.extend(super::first_staged(core, &view, &overlap.range, false, Some(ts))?);
    }
    for (at, key) in locked.into_iter().enumerate() {
        background::yield_periodically(at);
        // Either the key was not ingested, or it has a newer committed version, which the scan will report as
        // a conflict anyway.
        if read::staged_by(&core.keyspaces, &view, &key)?.is_none() {
            continue;
        }
        let wait = deadline.saturating_duration_since(Instant::now());
        let request = ilmenite_store::LockRequest {
            start_ts: ts,
            keys: vec![key.clone()],
            wait,
            ..Default::default()
        };
        match locks.lock(&request).await {
            Ok(taken) => drop(taken),
            Err(Error::LockTimeout { .. } | Error::LockNotAvailable { .. } | Error::Deadlock { .. }) => {
                held.insert(key);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(held)
}

#[boxed_async]
impl PendingIngestScan for EmbeddedReadBack {
    async fn next_batch(&mut self, batch: &mut KvBatch, clashes: &mut Vec<IngestConflict>) -> Result<bool> {
        batch.clear();
        clashes.clear();
        if self.segments.is_empty() {
            return Ok(false);
        }
        if !self.read(batch, clashes)? {
            self.segments.pop_front();
            self.entries = None;
        }
        Ok(true)
    }
}
