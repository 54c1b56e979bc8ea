//! The garbage collection sweep, which removes the versions in a keyspace that no reader can see.

use std::sync::Arc;
use std::time::Duration;

use fjall::{OwnedWriteBatch, UserKey};

use crate::dead_spans::discovery;
use crate::entries::EntryIter;
use crate::format;
use crate::keyspaces::{DataSize, Keyspaces, VersionedKeyspace};
use crate::metrics::METRICS;
use crate::shutdown::Shutdown;
use crate::staged::CommitTimes;
use ilmenite_fjall_internals::hidden_api;
use ilmenite_fjall_internals::sst::ReadBounds;
use ilmenite_store::{Result, Timestamp};

/// The maximum number of entries read, and of key bytes removed, between two pauses of a sweep.
const CHUNK_ENTRIES: usize = 4096;
const CHUNK_BYTES: usize = 1 << 20;
const CHUNK_PAUSE: Duration = Duration::from_millis(2);
/// The time after each chunk for which disk space is not reclaimed, so that one merge follows the whole sweep.
const RECLAIM_DELAY: Duration = Duration::from_millis(300);
/// The number of delete markers in a chunk from which they are first recorded as dead spans. Scans cannot find
/// them afterwards, but must pass their tombstones until a compaction.
const MANY_MARKERS: usize = 256;

/// Removes the keyspace's versions that are invisible at or above `safe_point`, and all versions stored at
/// the `rolled_back` timestamps, which must be sorted in ascending order. Returns the number of versions
/// removed.
pub(crate) fn sweep(
    keyspaces: &Keyspaces,
    keyspace: &Arc<VersionedKeyspace>,
    safe_point: Timestamp,
    rolled_back: &[Timestamp],
    shutdown: &Shutdown,
) -> Result<u64> {
    keyspaces.check_writable(&keyspace.inner, &keyspace.prefix)?;
    let mut sweep = Sweep {
        keyspace,
        safe_point,
        rolled_back,
        key: Vec::new(),
        covered: false,
        markers: Vec::new(),
        marker: None,
        bases: Vec::new(),
        removed: DataSize::default(),
        left: 0,
        left_since: Timestamp::MAX,
    };
    let mut resume = Vec::new();
    let mut total = 0;
    loop {
        let mut batch = keyspaces.db.batch();
        let ended = sweep.chunk(keyspaces, &mut batch, &mut resume)?;
        if sweep.markers.len() >= MANY_MARKERS
            && let Some((key, _)) = format::split(&sweep.markers[0])
        {
            discovery::search_near(keyspaces, keyspace, key);
        }
        // Remove delete markers in a separate, later batch. A snapshot can see a partly applied batch (see
        // `Keyspaces::view`), so a reverse scan could otherwise read an old version and then miss the marker
        // that deletes it.
        let mut markers = keyspaces.db.batch();
        for marker in sweep.markers.drain(..) {
            sweep.removed.add(marker.len());
            keyspace.remove(&mut markers, marker);
        }
        let count = (batch.len() + markers.len()) as u64;
        // If the partition was dropped or promoted, stop without reporting the rolled-back writes as removed,
        // because they may be in the partition's new keyspace. The pin excludes a concurrent promotion.
        let pin = keyspaces.pin();
        let current = keyspaces.current(keyspace, &pin);
        if current.is_none_or(|current| !Arc::ptr_eq(&current, keyspace)) {
            return Ok(0);
        }
        batch
            .commit()
            .and_then(|()| markers.commit())
            .map_err(|e| keyspaces.map_error(e))?;
        METRICS.gc_versions_removed.inc_by(count);
        total += count;
        keyspaces
            .compactions
            .delay_reclaim(&keyspace.inner, RECLAIM_DELAY);
        keyspaces.note_removed(keyspace, std::mem::take(&mut sweep.removed));
        if ended {
            keyspaces.staged.removed(&keyspace.prefix, rolled_back);
            break;
        }
        drop(pin);
        keyspaces.check_writable(&keyspace.inner, &keyspace.prefix)?;
        if shutdown.has_begun() {
            return Ok(total);
        }
        if hidden_api::memtable_bytes(&keyspace.inner) > keyspaces.memtable_bytes {
            hidden_api::seal_memtable(&keyspace.inner).map_err(|e| keyspaces.map_error(e))?;
        }
        if count > 0 {
            std::thread::sleep(CHUNK_PAUSE);
        }
    }
    keyspace.garbage.add(sweep.left, sweep.left_since);
    Ok(total)
}

/// The state of a sweep, including its progress through the versions of the current key.
struct Sweep<'k> {
    keyspace: &'k VersionedKeyspace,
    safe_point: Timestamp,
    rolled_back: &'k [Timestamp],
    key: Vec<u8>,
    /// Whether the key's newest version at or below the safe point has been found. All older versions are
    /// garbage.
    covered: bool,
    /// The key's newest version at or below the safe point, if it is a delete marker. It is removed last,
    /// because older versions would otherwise become visible again.
    marker: Option<UserKey>,
    /// The delete markers to remove for the keys that were finished in this chunk.
    markers: Vec<UserKey>,
    /// The timestamps of the bases that the key's retained deltas refer to.
    bases: Vec<Timestamp>,
    /// The entries removed in this chunk.
    removed: DataSize,
    /// The number of obsolete versions that cannot be removed yet, and the oldest commit timestamp that
    /// created such garbage.
    left: u64,
    left_since: Timestamp,
}

impl Sweep<'_> {
    fn leave(&mut self, ts: Timestamp) {
        self.left += 1;
        self.left_since = self.left_since.min(ts);
    }

    fn remove(&mut self, batch: &mut OwnedWriteBatch, entry: &[u8], raw: &[u8]) {
        self.removed.add(entry.len() + raw.len());
        self.keyspace.remove(batch, entry.into());
    }

    /// Scans one chunk of entries from `resume` and adds the removals to the batch. Returns whether the end
    /// of the keyspace was reached.
    fn chunk(
        &mut self,
        keyspaces: &Keyspaces,
        batch: &mut OwnedWriteBatch,
        resume: &mut Vec<u8>,
    ) -> Result<bool> {
        let (mut read, mut bytes) = (0, 0);
        let snapshot = keyspaces.view();
        let keyspace = self.keyspace;
        let bounds = ReadBounds {
            is_long: true,
            ..ReadBounds::onward(resume)
        };
        let mut entries =
            EntryIter::open(keyspaces, &snapshot, keyspace, bounds).map_err(|e| keyspace.read_error(e))?;
        while let Some((entry, raw)) = entries.next().map_err(|e| keyspace.read_error(e))? {
            bytes += self.entry(entry, raw, &snapshot.times, batch)?;
            read += 1;
            if read >= CHUNK_ENTRIES || bytes >= CHUNK_BYTES {
                *resume = [entry, &[0]].concat();
                return Ok(false);
            }
        }
        self.end_key();
        Ok(true)
    }

    /// Finishes the current key and schedules the removal of its delete marker, if any. Returns the length of
    /// the marker's key in bytes.
    fn end_key(&mut self) -> usize {
        self.covered = false;
        self.bases.clear();
        self.marker.take().map_or(0, |marker| {
            let bytes = marker.len();
            self.markers.push(marker);
            bytes
        })
    }

    /// Processes one entry. Returns the number of key bytes scheduled for removal.
    fn entry(
        &mut self,
        entry: &[u8],
        raw: &[u8],
        times: &CommitTimes,
        batch: &mut OwnedWriteBatch,
    ) -> Result<usize> {
        let lock_record = format::is_lock_record(raw);
        let base = format::split_delta(raw).map(|(base, _)| base);
        let is_valid = lock_record || base.is_some() || format::decode_value(raw).is_some();
        let Some((key, ts)) = format::split(entry).filter(|_| is_valid) else {
            return Err(self.keyspace.damaged("an entry is not a valid MVCC version"));
        };
        if self.rolled_back.binary_search(&ts).is_ok() {
            self.remove(batch, entry, raw);
            return Ok(entry.len());
        }
        let mut bytes = 0;
        let first = self.key != key;
        if first {
            debug_assert!(*self.key < *key, "the versions of a key follow each other");
            bytes += self.end_key();
            self.key.clear();
            self.key.extend_from_slice(key);
        }
        // Use the commit timestamp, not the stored timestamp. A large transaction stores its versions before
        // it commits, and the safe point can be between the two timestamps.
        if !times.sees(ts, self.safe_point) {
            if !first || !format::has_value(raw) {
                self.leave(times.of(ts).unwrap_or(ts));
            }
        } else if self.covered && self.bases.contains(&ts) {
            // The base stays, so a delete marker above it must stay too.
            self.marker = None;
        } else if self.covered || lock_record {
            // This is a superseded version or a lock record (left by a transaction that locked the key
            // without writing it). A lock record at or below the safe point is garbage, because only
            // transactions older than the safe point could conflict with it.
            self.remove(batch, entry, raw);
            return Ok(bytes + entry.len());
        } else {
            self.covered = true;
            if !format::has_value(raw) {
                self.marker = Some(entry.into());
            } else if !first {
                self.leave(self.safe_point.next());
            }
        }
        if base != self.bases.last().copied() {
            self.bases.extend(base);
        }
        Ok(bytes)
    }
}
