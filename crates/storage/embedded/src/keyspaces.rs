//! Manages fjall keyspaces. At its first write, each partition (a table's rows or an index) gets either a
//! dedicated keyspace or a slot in the `shared` keyspace. All other keys are in the default keyspace.
//!
//! Three locks are always taken in the following order. Readers never hold any of them across I/O.
//! - `structure` is held in shared mode by a writer, from finding a keyspace until the write is applied. It
//!   is held exclusively to drop or promote a partition.
//! - `creating` serializes the creation of keyspaces and slots.
//! - `map` is held briefly, to look up or change the keyspace map.

mod layout;
mod shared;
mod versioned;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use fjall::config::{BlockSizePolicy, FilterPolicy};
use fjall::{Database, Keyspace, KeyspaceCreateOptions, OwnedWriteBatch, PersistMode, Snapshot};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use ilmenite_store::{Error, KeyRange, Result, Timestamp, prefix_end};

use crate::change_times::ChangeTimes;
use crate::compaction::CompactionScheduler;
use crate::dead_spans::{DeadSpans, SharedSpanState};
use crate::disk_health::DiskHealth;
use crate::engine_log;
use crate::error::map_error;
use crate::garbage_counter::GarbageCounter;
use crate::meta;
use crate::metrics::METRICS;
use crate::options::{EmbeddedOptions, PartitionFn, ReadThresholds};
use crate::range_cache::{RangeCache, RangeCaches};
use crate::shutdown::Shutdown;
use crate::staged::{PieceRegistry, View};
use ilmenite_fjall_internals::layout::sync_new_keyspaces;
use ilmenite_fjall_internals::sst::SstVersionTracker;
use ilmenite_fjall_internals::{hidden_api, keyspace_list, map_io, merges, sst_files, sst_writer};
use layout::{damaged, open_partitions, open_two_phase, registered_key, registered_value};
pub(crate) use layout::{keyspace_name, prefix_of};
use versioned::Slot;
pub(crate) use versioned::{ALL_ENTRIES, DataSize, Entries, EntryLocation, VersionedKeyspace};

pub(crate) const DEFAULT_NAME: &str = "default";
pub(crate) const META_NAME: &str = "meta";
/// The name of the shared keyspace. Older programs take it for a partition's name, so that they get as far as
/// reporting the newer format.
pub(crate) const SHARED_NAME: &str = "p";
/// The keyspaces for two-phase commit. One holds locks by key, and the other holds transaction statuses by
/// start timestamp.
pub(crate) const LOCKS_NAME: &str = "locks";
pub(crate) const STATUS_NAME: &str = "transactions";
pub(crate) const MAX_PREFIX_BYTES: usize = 100;
/// The number of pending memtable flushes at which `seal` waits before requesting another. The limit protects
/// fjall's bounded task queue, to which each flush adds one task per worker thread.
pub(crate) const MAX_FLUSHES: usize = 16;
const FLUSH_PAUSE: Duration = Duration::from_millis(10);
/// This many dropped keyspaces count as one towards `EmbeddedOptions::dedicated_keyspaces`, because they stay
/// in fjall's list of keyspaces until the next startup.
const DROPPED_PER_KEYSPACE: usize = 4;
/// The number of keyspaces up to which a partition gets one at its first write, however small that is.
const EAGER_KEYSPACES: usize = 32;

/// The partitions by key prefix.
#[derive(Default)]
struct PartitionMap {
    all: BTreeMap<Bytes, Arc<VersionedKeyspace>>,
    /// The partitions that have dedicated keyspaces. Frequent background work visits only these.
    dedicated: BTreeMap<Bytes, Arc<VersionedKeyspace>>,
}

impl PartitionMap {
    fn insert(&mut self, keyspace: Arc<VersionedKeyspace>) {
        if !keyspace.is_shared() {
            self.dedicated.insert(keyspace.prefix.clone(), keyspace.clone());
        }
        self.all.insert(keyspace.prefix.clone(), keyspace);
    }

    fn remove(&mut self, prefix: &[u8]) {
        self.all.remove(prefix);
        self.dedicated.remove(prefix);
    }
}

pub(crate) struct TwoPhaseKeyspaces {
    /// The prewrite locks, by user key.
    pub locks: Keyspace,
    /// The map from start timestamp to commit timestamp, both big-endian. A commit timestamp of zero means
    /// that the transaction was rolled back.
    pub status: Keyspace,
}

pub(crate) struct Keyspaces {
    pub db: Database,
    pub path: Arc<Path>,
    pub health: Arc<DiskHealth>,
    partition: PartitionFn,
    pub memtable_bytes: u64,
    dedicated_keyspaces: usize,
    shared_partition_bytes: u64,
    /// The tuning thresholds for all reads of these keyspaces.
    pub thresholds: ReadThresholds,
    pub default: Arc<VersionedKeyspace>,
    /// The shared keyspace, which is created when the first partition needs a slot.
    shared: OnceLock<Keyspace>,
    /// The keyspace for the store's unversioned metadata. See `meta`.
    pub meta: Keyspace,
    /// The keyspaces for two-phase commit. They exist if the store has ever been opened with
    /// `EmbeddedOptions::two_phase`.
    pub two_phase: Option<TwoPhaseKeyspaces>,
    /// The scheduler that decides when compactions may run.
    pub compactions: Arc<CompactionScheduler>,
    /// The memory budget and read history that the range caches of all keyspaces share.
    pub range_cache: Arc<RangeCaches>,
    pub span_state: Arc<SharedSpanState>,
    /// The registry of the uncommitted and recently committed writes that large transactions stored (staged)
    /// ahead of their commits.
    pub staged: PieceRegistry,
    pub change_times: ChangeTimes,
    structure: RwLock<()>,
    creating: Mutex<()>,
    /// Whether a keyspace was dropped since `free_dropped` last flushed the memtables.
    any_dropped: AtomicBool,
    /// The number of dedicated keyspaces that were dropped since the store was opened.
    dropped_count: AtomicUsize,
    /// The dropped keyspaces whose files have not been deleted yet.
    dropped: Mutex<Vec<Arc<VersionedKeyspace>>>,
    map: RwLock<PartitionMap>,
}

fn row_options(memtable_bytes: u64) -> KeyspaceCreateOptions {
    // Bloom filters are disabled, because every MVCC read is a seek to a key and timestamp, not an exact-key
    // lookup.
    merges::keyspace_options()
        .max_memtable_size(memtable_bytes)
        .filter_policy(FilterPolicy::disabled())
        .data_block_size_policy(BlockSizePolicy::all(sst_writer::BLOCK_BYTES))
}

fn new_handle(
    (prefix, inner, slot): (Bytes, Keyspace, Option<Slot>),
    garbage: GarbageCounter,
    range_cache: &Arc<RangeCaches>,
    span_state: &Arc<SharedSpanState>,
    compactions: &CompactionScheduler,
) -> VersionedKeyspace {
    let name = match prefix.is_empty() {
        true => DEFAULT_NAME.into(),
        false => keyspace_name(&prefix).into(),
    };
    VersionedKeyspace {
        prefix,
        name,
        inner,
        slot,
        promoted_from: None,
        garbage,
        cache: RangeCache::new(range_cache.clone()),
        dead_spans: DeadSpans::new(span_state.clone()),
        seen: SstVersionTracker::default(),
        damage: compactions.damage.clone(),
    }
}

impl Keyspaces {
    /// Opens the existing keyspaces.
    ///
    /// fjall silently removes a keyspace whose manifest is missing. To detect that, each keyspace has a row
    /// in the meta keyspace, which is written after the keyspace is created and removed before it is dropped.
    /// A row without a keyspace means data loss. A keyspace without a row means that a crash interrupted a
    /// drop, or interrupted a creation before any data was written.
    ///
    /// `range_cache_bytes` is the total memory budget for the range caches of all keyspaces. Dead spans may
    /// use half as much again.
    pub(crate) fn open(
        db: Database,
        health: Arc<DiskHealth>,
        options: &EmbeddedOptions,
        compactions: Arc<CompactionScheduler>,
        range_cache_bytes: usize,
    ) -> Result<Self> {
        let (thresholds, memtable_bytes) = (options.read_thresholds, options.memtable_bytes);
        let range_cache = RangeCaches::new(range_cache_bytes, thresholds.cache_range_rows);
        let span_state = SharedSpanState::new(range_cache_bytes / 2);
        let path = health.path.clone();
        let map_err = |e| map_error(&path, e);
        let existed = db.keyspace_exists(META_NAME);
        let meta = db
            .keyspace(META_NAME, merges::keyspace_options)
            .map_err(map_err)?;
        let had_default = db.keyspace_exists(DEFAULT_NAME);
        if existed && !had_default && !meta.is_empty().map_err(map_err)? {
            return Err(damaged(&path, "the default keyspace is missing".into()));
        }
        let default = db
            .keyspace(DEFAULT_NAME, || row_options(memtable_bytes))
            .map_err(map_err)?;
        let mut dedicated = open_partitions(&db, &path, &meta, memtable_bytes)?;
        let shared = dedicated.remove(&b""[..]);
        let two_phase = open_two_phase(&db, &path, &meta, options.two_phase).map_err(map_err)?;
        let default = (Bytes::new(), default, None);
        let default = new_handle(
            default,
            GarbageCounter::unknown(),
            &range_cache,
            &span_state,
            &compactions,
        );
        let keyspaces = Keyspaces {
            db,
            path: path.clone(),
            health,
            partition: options.partition,
            memtable_bytes,
            thresholds,
            dedicated_keyspaces: options.dedicated_keyspaces,
            shared_partition_bytes: options.shared_partition_bytes,
            default: Arc::new(default),
            shared: shared.map_or_else(OnceLock::new, OnceLock::from),
            range_cache,
            span_state,
            meta,
            two_phase,
            compactions,
            staged: PieceRegistry::default(),
            change_times: ChangeTimes::default(),
            structure: RwLock::new(()),
            creating: Mutex::new(()),
            any_dropped: AtomicBool::new(false),
            dropped_count: AtomicUsize::new(0),
            dropped: Mutex::default(),
            map: RwLock::default(),
        };
        for (prefix, inner) in dedicated {
            let keyspace = keyspaces.handle(prefix, inner, None, GarbageCounter::unknown());
            keyspaces.map.write().insert(Arc::new(keyspace));
        }
        for keyspace in keyspaces.of_engine() {
            keyspaces.compactions.register(&keyspace);
        }
        keyspaces.load_slots()?;
        Ok(keyspaces)
    }

    fn handle(
        &self,
        prefix: Bytes,
        inner: Keyspace,
        slot: Option<Slot>,
        garbage: GarbageCounter,
    ) -> VersionedKeyspace {
        new_handle(
            (prefix, inner, slot),
            garbage,
            &self.range_cache,
            &self.span_state,
            &self.compactions,
        )
    }

    pub(crate) fn map_error(&self, error: fjall::Error) -> Error {
        if matches!(error, fjall::Error::Poisoned) {
            self.health.fail(&error);
        }
        map_error(&self.path, error)
    }

    /// Converts the error of a flush or of attaching SSTs, either of which changes the keyspace's manifest.
    pub(crate) fn map_manifest_error(&self, keyspace: &Keyspace, error: fjall::Error) -> Error {
        let error = self.map_error(error);
        self.health.examine_manifest(keyspace, &error);
        error
    }

    /// Writes a batch. Returns `Undetermined` if the batch may have been written despite an error.
    pub(crate) fn commit(&self, batch: OwnedWriteBatch) -> Result<()> {
        let written = match batch.commit() {
            // fjall rejects the batch before writing any of it, so the commit has definitely failed.
            Err(error @ fjall::Error::Poisoned) => return Err(self.map_error(error)),
            Err(error) => Err(self.map_error(error)).inspect_err(|error| self.health.fail(error)),
            // A failed sync on another thread may have lost an earlier part of the journal.
            Ok(()) => self.health.check(),
        };
        written.map_err(|error| Error::Undetermined(error.to_string()))
    }

    /// Creates or drops a fjall keyspace through `change`, and deletes the old copies of fjall's keyspace
    /// list.
    fn change_list<T>(&self, change: impl FnOnce() -> fjall::Result<T>) -> Result<T> {
        self.health.check()?;
        let before = keyspace_list::version(&self.path).map_err(|e| map_io(&self.path, &e))?;
        let (outcome, has_logged) = engine_log::watch(change);
        if outcome.is_ok() && !has_logged {
            keyspace_list::sweep(&self.path);
        } else if keyspace_list::version(&self.path).ok() != Some(before + u64::from(outcome.is_ok())) {
            self.health
                .fail(&"the storage engine's keyspace list could not be synced");
        }
        outcome.map_err(|e| self.map_error(e))
    }

    /// Returns a snapshot of the currently committed data.
    ///
    /// The snapshot may also see a growing prefix of the batch that is being applied, because fjall treats
    /// that batch as visible as soon as any flush or compaction ends. Timestamps and locks prevent readers
    /// from using such versions.
    pub(crate) fn view(&self) -> View {
        self.view_of(Timestamp::ZERO)
    }

    /// Returns a snapshot like `view`, which also shows the uncommitted writes that the transaction with
    /// start timestamp `reader` has already stored.
    pub(crate) fn view_of(&self, reader: Timestamp) -> View {
        self.staged.view(reader, || self.db.snapshot())
    }

    /// Reads a big-endian `u64` from the meta keyspace.
    pub(crate) fn meta_u64(&self, key: &[u8]) -> Result<Option<u64>> {
        let row = self.meta.get(key).map_err(|e| self.map_error(e))?;
        row.map(|row| {
            let bytes: [u8; 8] = row.as_ref().try_into().map_err(|_| Error::Damaged {
                path: self.meta.path().display().to_string(),
                detail: format!(
                    "metadata row {} is {} bytes long, expected 8",
                    String::from_utf8_lossy(key),
                    row.len()
                ),
            })?;
            Ok(u64::from_be_bytes(bytes))
        })
        .transpose()
    }

    /// Returns whether the versions at `ts` were ingested. See `change_feed::records`.
    pub(crate) fn is_ingested(&self, ts: Timestamp) -> Result<bool> {
        let row = [meta::INGESTED, &ts.0.to_be_bytes()].concat();
        self.meta.contains_key(row).map_err(|e| self.map_error(e))
    }

    /// Returns the prefix that identifies the partition of `key`. The prefix is empty for keys of the default
    /// keyspace.
    pub(crate) fn partition_of<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        match (self.partition)(key) {
            Some(n) if n <= key.len() && n <= MAX_PREFIX_BYTES => &key[..n],
            _ => &[],
        }
    }

    /// Returns the partition's current keyspace, if it exists. To read a snapshot, use `lookup_in`.
    pub(crate) fn lookup(&self, prefix: &[u8]) -> Option<Arc<VersionedKeyspace>> {
        if prefix.is_empty() {
            return Some(self.default.clone());
        }
        self.map.read().all.get(prefix).cloned()
    }

    /// Returns the keyspace in which the snapshot contains the partition, if the partition exists.
    pub(crate) fn lookup_in(&self, snapshot: &Snapshot, prefix: &[u8]) -> Option<Arc<VersionedKeyspace>> {
        self.lookup(prefix).map(|keyspace| keyspace.as_of(snapshot))
    }

    /// Prevents any partition from being dropped or promoted while the returned guard is held.
    pub(crate) fn pin(&self) -> RwLockReadGuard<'_, ()> {
        self.structure.read()
    }

    /// Returns the partition's keyspace, creating it if it is missing. The caller must hold the guard from
    /// `pin`.
    pub(crate) fn obtain(
        &self,
        prefix: &[u8],
        _pin: &RwLockReadGuard<'_, ()>,
    ) -> Result<Arc<VersionedKeyspace>> {
        if let Some(keyspace) = self.lookup(prefix) {
            return Ok(keyspace);
        }
        let _creating = self.creating.lock();
        if let Some(keyspace) = self.lookup(prefix) {
            return Ok(keyspace);
        }
        let keyspace =
            if self.has_dedicated(EAGER_KEYSPACES.min(self.dedicated_keyspaces)) && self.can_share() {
                self.create_slot(prefix)?
            } else {
                let inner = self.create_registered(&keyspace_name(prefix))?;
                self.handle(
                    Bytes::copy_from_slice(prefix),
                    inner,
                    None,
                    GarbageCounter::none(),
                )
            };
        let keyspace = Arc::new(keyspace);
        self.map.write().insert(keyspace.clone());
        Ok(keyspace)
    }

    /// Returns whether there are at least that many dedicated keyspaces.
    fn has_dedicated(&self, count: usize) -> bool {
        let dropped = self.dropped_count.load(Ordering::Relaxed) / DROPPED_PER_KEYSPACE;
        self.map.read().dedicated.len() + dropped >= count
    }

    /// Creates a fjall keyspace for versions. The next startup drops it, unless the caller registers it.
    fn create(&self, name: &str) -> Result<Keyspace> {
        let keyspace = self.change_list(|| self.db.keyspace(name, || row_options(self.memtable_bytes)))?;
        sync_new_keyspaces(&self.path).map_err(|e| map_io(&self.path, &e))?;
        self.compactions.register(&keyspace);
        METRICS.keyspaces_created.inc();
        Ok(keyspace)
    }

    fn create_registered(&self, name: &str) -> Result<Keyspace> {
        let keyspace = self.create(name)?;
        let registered = self
            .meta
            .insert(registered_key(name), registered_value(&keyspace));
        registered.map_err(|e| self.map_error(e))?;
        Ok(keyspace)
    }

    /// Returns the current keyspace of the partition that `keyspace` held, or `None` if that partition was
    /// dropped. The caller must hold the guard from `pin`.
    pub(crate) fn current(
        &self,
        keyspace: &Arc<VersionedKeyspace>,
        _pin: &RwLockReadGuard<'_, ()>,
    ) -> Option<Arc<VersionedKeyspace>> {
        self.lookup(&keyspace.prefix).filter(|current| {
            let former = current.promoted_from.as_ref();
            Arc::ptr_eq(current, keyspace) || former.is_some_and(|(slot, _)| Arc::ptr_eq(slot, keyspace))
        })
    }

    /// Returns an error if the disk has failed, or if the keyspace rejects writes because it cannot be
    /// compacted (see `compaction`). `prefix` is the partition to write, and is empty for any other data.
    pub(crate) fn check_writable(&self, keyspace: &Keyspace, prefix: &[u8]) -> Result<()> {
        self.health.check()?;
        match self.compactions.stall(keyspace) {
            None => Ok(()),
            Some(Error::Damaged { detail, .. }) => {
                let cause = format!("{detail}, so writes are rejected");
                Err(self.compactions.damage.error(keyspace, prefix, None, &cause))
            }
            Some(error) => Err(error),
        }
    }

    /// Records that entries were removed from the keyspace, so that their disk space is reclaimed.
    pub(crate) fn note_removed(&self, keyspace: &VersionedKeyspace, removed: DataSize) {
        keyspace.shrink(removed);
        self.compactions.add_reclaimable(&keyspace.inner, removed);
    }

    /// Drops the partition and all its data. Open scans can still read their snapshots.
    pub(crate) fn drop_keyspace(&self, prefix: &[u8]) -> Result<()> {
        let structure = self.structure.write();
        let Some(keyspace) = self.map.read().all.get(prefix).cloned() else {
            return Ok(());
        };
        self.health.check()?;
        if keyspace.is_shared() {
            return self.drop_slot(&keyspace);
        }
        self.meta
            .remove(registered_key(&keyspace.name))
            .and_then(|()| self.db.persist(PersistMode::SyncData))
            .map_err(|e| self.map_error(e))?;
        // The next startup drops the unregistered keyspace, so nothing more may be written to it.
        self.change_list(|| self.db.delete_keyspace(keyspace.inner.clone()))
            .inspect_err(|error| self.health.fail(error))?;
        self.map.write().remove(prefix);
        drop(structure);
        METRICS.keyspaces_dropped.inc();
        self.any_dropped.store(true, Ordering::Relaxed);
        self.dropped_count.fetch_add(1, Ordering::Relaxed);
        self.dropped.lock().push(keyspace);
        self.delete_dropped_files();
        Ok(())
    }

    /// Deletes and closes the files of the dropped keyspaces that are no longer read or compacted.
    pub(crate) fn delete_dropped_files(&self) {
        let mut dropped = std::mem::take(&mut *self.dropped.lock());
        dropped.retain(|keyspace| {
            if !self.compactions.unregister(&keyspace.inner) || Arc::strong_count(keyspace) > 1 {
                return true;
            }
            let deleted = sst_files::delete_dropped(&self.db, &keyspace.inner);
            if let Err(error) = &deleted {
                tracing::warn!(%error, "cannot delete the files of a dropped table or index");
            }
            matches!(deleted, Ok(false))
        });
        self.dropped.lock().append(&mut dropped);
    }

    /// Reclaims the journal space of dropped keyspaces when the disk is nearly full.
    ///
    /// A journal is deleted only when all its entries are in SSTs, which may never happen in an idle store.
    /// So if a keyspace was dropped since the last call, this flushes all memtables, provided that they total
    /// at most `room_bytes`.
    pub(crate) fn free_dropped(&self, room_bytes: u64, shutdown: &Shutdown) -> Result<()> {
        let all = self.of_engine();
        let in_memory: u64 = all.iter().map(hidden_api::memtable_bytes).sum();
        if in_memory > room_bytes || !self.any_dropped.swap(false, Ordering::Relaxed) {
            return Ok(());
        }
        self.seal(&all, shutdown)
    }

    /// Returns the fjall keyspaces that hold versions: the default, dedicated and shared keyspaces.
    pub(crate) fn with_versions(&self) -> Vec<Keyspace> {
        let dedicated = self
            .dedicated()
            .into_iter()
            .map(|keyspace| keyspace.inner.clone());
        let others = self.shared.get().into_iter().chain([&self.default.inner]);
        dedicated.chain(others.cloned()).collect()
    }

    /// Returns all fjall keyspaces, both versioned and internal.
    pub(crate) fn of_engine(&self) -> Vec<Keyspace> {
        let of_rows = self.with_versions().into_iter();
        let own = self.two_phase.iter().flat_map(|own| [&own.locks, &own.status]);
        of_rows.chain(own.chain([&self.meta]).cloned()).collect()
    }

    /// Seals the memtables of the given keyspaces for flushing, a few at a time.
    ///
    /// Sealing all of them at once could hang. Each seal adds a task to fjall's bounded queue and blocks
    /// without a timeout if the queue is full. The queue may never drain, because a fjall worker exits when a
    /// write fails.
    pub(crate) fn seal(&self, keyspaces: &[Keyspace], shutdown: &Shutdown) -> Result<()> {
        for keyspace in keyspaces {
            loop {
                if shutdown.has_begun() {
                    return Ok(());
                }
                // `persist` is called only because it returns an error if an earlier write has failed.
                self.db
                    .persist(PersistMode::Buffer)
                    .map_err(|e| self.map_error(e))?;
                self.health.check()?;
                if hidden_api::pending_flushes(&self.db) < MAX_FLUSHES {
                    break;
                }
                shutdown.sleep(FLUSH_PAUSE);
            }
            hidden_api::seal_memtable(keyspace).map_err(|e| self.map_error(e))?;
        }
        Ok(())
    }

    /// Returns the partition keyspaces that can contain keys of `range`, in key order.
    pub(crate) fn overlapping(&self, range: &KeyRange) -> Vec<Arc<VersionedKeyspace>> {
        let map = &self.map.read().all;
        let start: &[u8] = &range.start;
        // The last partition that begins before `start` may extend into the range. No earlier partition can,
        // because partitions do not overlap.
        let before = map
            .range::<[u8], _>((Bound::Unbounded, Bound::Excluded(start)))
            .next_back()
            .filter(|(prefix, _)| {
                let end = prefix_end(prefix);
                end.is_empty() || end > range.start
            })
            .map(|(_, keyspace)| keyspace.clone());
        let within = map
            .range::<[u8], _>((Bound::Included(start), Bound::Unbounded))
            .take_while(|(prefix, _)| range.end.is_empty() || **prefix < range.end)
            .map(|(_, keyspace)| keyspace.clone());
        before.into_iter().chain(within).collect()
    }

    /// Returns all versioned keyspaces, with the default keyspace first.
    pub(crate) fn all(&self) -> Vec<Arc<VersionedKeyspace>> {
        let mut all = vec![self.default.clone()];
        all.extend(self.map.read().all.values().cloned());
        all
    }

    /// Returns the partitions that have dedicated keyspaces.
    pub(crate) fn dedicated(&self) -> Vec<Arc<VersionedKeyspace>> {
        self.map.read().dedicated.values().cloned().collect()
    }
}
