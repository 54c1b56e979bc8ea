//! Schedules compactions, which the store runs on its own threads (`worker`).
//!
//! **Failures stay local.** A compaction fails if it reads a corrupt file or runs out of disk space. On one
//! of fjall's workers that would make the whole store read-only (see `ilmenite_fjall_internals::merges`). Here it only
//! leaves its keyspace uncompacted. The keyspace accepts writes until it has `STALL_RUNS` sorted runs, and
//! then rejects them with the compaction's error, because fjall would soon block all commits.
//!
//! **Priority for ingests.** While an ingest is running, compactions wait for a limited time. All ingested
//! SSTs can then be compacted in one pass, and compactions do not starve an index build, which runs at a
//! lower priority. The SSTs of an ingest do not overlap, so they do not pile up as separate runs meanwhile.
//!
//! **Reclaiming space.** Leveled compaction removes deleted data only when later writes push the tombstones
//! down to it. So when a large share of a keyspace has been removed, all its SSTs are merged.

pub(crate) mod filter;
pub(crate) mod worker;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fjall::Keyspace;
use parking_lot::{Condvar, Mutex, RwLock};

use crate::damage::DamageTracker;
use crate::keyspaces::DataSize;
use filter::LiveSlots;
use ilmenite_fjall_internals::hidden_api;
use ilmenite_store::Error;

/// The maximum time that a compaction waits for running ingests.
const INGESTS_FIRST: Duration = Duration::from_secs(10);
/// The number of sorted runs in level 0 at which a keyspace whose compaction fails rejects writes. fjall
/// slows all commits down at 20 runs, and blocks them at 30.
pub(crate) const STALL_RUNS: usize = 16;

#[derive(Default)]
pub(crate) struct CompactionScheduler {
    pub damage: Arc<DamageTracker>,
    pub live_slots: Arc<LiveSlots>,
    /// The keyspaces to compact, by fjall's keyspace id.
    trees: RwLock<BTreeMap<u64, Arc<Tree>>>,
    /// Whether any compaction has ever failed. Until then, commits need not look for a stalled keyspace.
    has_failed: AtomicBool,
    state: Mutex<State>,
    wake: Condvar,
}

#[derive(Default)]
struct State {
    /// The number of running ingests.
    ingests: usize,
    /// The number of running ingests that are themselves waiting for compactions.
    waiting: usize,
    is_stopped: bool,
}

/// A fjall keyspace with the state of its compactions.
struct Tree {
    keyspace: Keyspace,
    state: Mutex<TreeState>,
}

impl Tree {
    /// Stops counting the removed entries that leveled compaction has already discarded. Their bytes stay
    /// counted, because it is not known which entries remain.
    fn forget_compacted_entries(&self) {
        let counted = self.state.lock().reclaimable.entries;
        if counted > 0 {
            let discarded = counted.saturating_sub(hidden_api::max_tombstones(&self.keyspace));
            self.state.lock().reclaimable.entries -= discarded;
        }
    }
}

#[derive(Default)]
struct TreeState {
    /// The version of the keyspace in which the last compaction found nothing to do, or failed.
    settled: Option<u64>,
    /// The error of the last compaction, and the time at which to try again.
    failure: Option<(Error, Instant)>,
    /// The number of compactions and ingests that are writing SSTs.
    writers: usize,
    /// Whether all SSTs are being merged, which excludes other compactions.
    is_merging_all: bool,
    /// The approximate size of the entries that were removed since all SSTs were last merged.
    reclaimable: DataSize,
    /// The earliest time for the next attempt to reclaim their space.
    reclaim_at: Option<Instant>,
    /// The lowest id of an SST that a failed writer may have left behind.
    first_orphan: Option<u64>,
    is_dropped: bool,
}

impl CompactionScheduler {
    pub(crate) fn new() -> Arc<Self> {
        Arc::default()
    }

    fn tree(&self, keyspace: &Keyspace) -> Option<Arc<Tree>> {
        self.trees.read().get(&hidden_api::keyspace_id(keyspace)).cloned()
    }

    /// Starts to compact a keyspace.
    pub(crate) fn register(&self, keyspace: &Keyspace) {
        let tree = || {
            let (keyspace, state) = (keyspace.clone(), Mutex::default());
            Arc::new(Tree { keyspace, state })
        };
        let id = hidden_api::keyspace_id(keyspace);
        self.trees.write().entry(id).or_insert_with(tree);
    }

    /// Stops compacting a dropped keyspace. Returns `false` if a compaction is still running, in which case
    /// the caller must call again.
    pub(crate) fn unregister(&self, keyspace: &Keyspace) -> bool {
        if let Some(tree) = self.tree(keyspace) {
            let mut state = tree.state.lock();
            state.is_dropped = true;
            if state.writers > 0 {
                return false;
            }
        }
        self.trees.write().remove(&hidden_api::keyspace_id(keyspace));
        true
    }

    /// Returns the error of the keyspace's last compaction, if the keyspace must reject writes because of it.
    pub(crate) fn stall(&self, keyspace: &Keyspace) -> Option<Error> {
        if !self.has_failed.load(Ordering::Relaxed) || hidden_api::level0_runs(keyspace) < STALL_RUNS {
            return None;
        }
        let failure = self.tree(keyspace)?.state.lock().failure.clone();
        failure.map(|(error, _)| error)
    }

    /// Records that entries of this size were removed from the keyspace, but still use disk space.
    pub(crate) fn add_reclaimable(&self, keyspace: &Keyspace, removed: DataSize) {
        if let Some(tree) = self.tree(keyspace) {
            let reclaimable = &mut tree.state.lock().reclaimable;
            reclaimable.entries += removed.entries;
            reclaimable.bytes += removed.bytes;
        }
    }

    pub(crate) fn reclaimable(&self, keyspace: &Keyspace) -> DataSize {
        self.tree(keyspace)
            .map(|tree| tree.state.lock().reclaimable)
            .unwrap_or_default()
    }

    /// Reclaims no space in the keyspace for at least `delay`.
    pub(crate) fn delay_reclaim(&self, keyspace: &Keyspace, delay: Duration) {
        if let Some(tree) = self.tree(keyspace) {
            let mut state = tree.state.lock();
            state.reclaim_at = state.reclaim_at.max(Some(Instant::now() + delay));
        }
    }

    /// Registers an ingest that is about to write SSTs to the keyspace. Returns `None` if the keyspace was
    /// dropped.
    pub(crate) fn sst_writer(&self, keyspace: &Keyspace) -> Option<SstWriterGuard> {
        let tree = self.tree(keyspace)?;
        let guard = SstWriterGuard::new(&tree, &mut tree.state.lock());
        Some(guard)
    }

    /// Waits until no ingest has priority. Returns `false` if the scheduler was stopped.
    fn wait_for_ingests(&self) -> bool {
        let mut state = self.state.lock();
        let has_priority = |state: &mut State| state.ingests > 0 && state.waiting == 0 && !state.is_stopped;
        self.wake.wait_while_for(&mut state, has_priority, INGESTS_FIRST);
        !state.is_stopped
    }

    /// Registers a running ingest, which delays new compactions until the returned guard is dropped.
    pub(crate) fn ingest(self: &Arc<Self>) -> IngestPriorityGuard {
        self.state.lock().ingests += 1;
        IngestPriorityGuard(self.clone())
    }

    /// Lets compactions start despite running ingests, until the returned guard is dropped.
    pub(crate) fn hurry(self: &Arc<Self>) -> CompactionPriorityGuard {
        self.state.lock().waiting += 1;
        self.wake.notify_all();
        CompactionPriorityGuard(self.clone())
    }
}

/// The registration of a compaction or ingest that writes SSTs. If it is dropped without `finish`, the SSTs
/// that were written in the meantime but belong to no version of the keyspace are deleted.
pub(crate) struct SstWriterGuard {
    tree: Arc<Tree>,
    first_sst: Option<u64>,
}

impl SstWriterGuard {
    fn new(tree: &Arc<Tree>, state: &mut TreeState) -> Self {
        state.writers += 1;
        SstWriterGuard {
            first_sst: Some(hidden_api::next_sst_id(&tree.keyspace)),
            tree: tree.clone(),
        }
    }

    pub(crate) fn finish(mut self) {
        self.first_sst = None;
    }
}

impl Drop for SstWriterGuard {
    fn drop(&mut self) {
        let mut state = self.tree.state.lock();
        state.writers -= 1;
        state.first_orphan = state.first_orphan.into_iter().chain(self.first_sst).min();
    }
}

pub(crate) struct CompactionPriorityGuard(Arc<CompactionScheduler>);

impl Drop for CompactionPriorityGuard {
    fn drop(&mut self) {
        self.0.state.lock().waiting -= 1;
    }
}

pub(crate) struct IngestPriorityGuard(Arc<CompactionScheduler>);

impl Drop for IngestPriorityGuard {
    fn drop(&mut self) {
        self.0.state.lock().ingests -= 1;
        self.0.wake.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ilmenite_fjall_internals::merges;
    use ilmenite_storage_testing::fjall_control;

    #[test]
    fn removed_entries_are_reclaimable_only_while_their_tombstones_exist() {
        let dir = tempfile::tempdir().unwrap();
        let db = fjall::Database::builder(dir.path()).open().unwrap();
        let keyspace = db.keyspace("a", merges::keyspace_options).unwrap();
        let scheduler = CompactionScheduler::new();
        scheduler.register(&keyspace);
        let reclaimable_entries = || {
            scheduler.tree(&keyspace).unwrap().forget_compacted_entries();
            scheduler.reclaimable(&keyspace).entries
        };
        (0..9u8).for_each(|key| keyspace.insert([key], "row").unwrap());
        fjall_control::flush_active(&keyspace);
        (0..5u8).for_each(|key| keyspace.remove([key]).unwrap());
        scheduler.add_reclaimable(
            &keyspace,
            DataSize {
                entries: 5,
                bytes: 20,
            },
        );
        assert_eq!(reclaimable_entries(), 5, "in the memtable");
        fjall_control::flush_active(&keyspace);
        assert_eq!(reclaimable_entries(), 5, "in an SST");
        fjall_control::compact_below(&keyspace, fjall::SeqNo::MAX);
        assert_eq!(reclaimable_entries(), 0);
    }

    #[test]
    fn compactions_wait_for_ingests_unless_an_ingest_waits_for_them() {
        let scheduler = CompactionScheduler::new();
        let _ingest = scheduler.ingest();
        std::thread::scope(|scope| {
            let compaction = scope.spawn(|| scheduler.wait_for_ingests());
            std::thread::sleep(Duration::from_millis(20));
            assert!(!compaction.is_finished());
            let (began, _hurry) = (Instant::now(), scheduler.hurry());
            assert!(compaction.join().unwrap());
            assert!(began.elapsed() < INGESTS_FIRST / 2);
        });
    }
}
