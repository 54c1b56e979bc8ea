//! Bounds the memory used by memtables and the disk space used by journals.
//!
//! **Per keyspace.** fjall's workers seal and flush a full memtable only when they get to it. On a busy
//! machine, the memtable can grow to ten times its limit in the meantime. A large commit therefore seals a
//! full memtable itself and waits until the previous memtable is flushed. Small commits do not wait.
//!
//! **In total.** fjall has no limit on the combined size of all memtables. While no memtable is full, it
//! flushes nothing and starts no new journal. A monitor thread therefore bounds both the memtables and the
//! journals. Large journals slow down a restart, which replays them, and they keep the memtables of dropped
//! keyspaces in memory. If writes outrun that thread or the disk, the committer waits (`MemtableLimit`).

use std::cmp::Reverse;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fjall::Keyspace;

use crate::disk_space;
use crate::format;
use crate::keyspaces::Keyspaces;
use crate::shutdown::Shutdown;
use ilmenite_base::off_the_runtime;
use ilmenite_fjall_internals::hidden_api::{self, memtable_bytes};
use ilmenite_fjall_internals::layout::JOURNAL_BYTES;
use ilmenite_fjall_internals::obsolete_ssts::{ObsoleteSsts, free_written};
use ilmenite_store::{Result, Timestamp};

const LARGE_COMMIT_BYTES: usize = 256 << 10;
/// The maximum number of unflushed sealed memtables that a keyspace may have before a large commit waits.
const MAX_SEALED: usize = 1;
const PAUSE: Duration = Duration::from_millis(10);
/// The maximum number of times that one commit sleeps while waiting for memtable flushes, across all its
/// keyspaces. The pauses total 30 seconds. The commit then proceeds, and fjall's own write stalls apply.
const PAUSES: usize = 3000;

/// The limit on the total size of all memtables, as a multiple of one full memtable. The same limit applies
/// to the sealed journals.
const FULL_MEMTABLES: u64 = 4;
/// The total size of the active and sealed memtables at which all commits wait, in full memtables.
const STALL_MEMTABLES: u64 = 6;
/// The interval between checks of the memtable sizes of all keyspaces: `BUSY_PAUSE` under heavy writes, and
/// `QUIET_PAUSE` otherwise.
const BUSY_PAUSE: Duration = Duration::from_millis(200);
const QUIET_PAUSE: Duration = Duration::from_secs(2);
/// A store is considered idle when its total memtable size has changed by less than `IDLE_BYTES` for the
/// duration `IDLE_TIME`.
const IDLE_BYTES: u64 = 1 << 20;
const IDLE_TIME: Duration = Duration::from_secs(30);
/// When the memtables of an idle store are flushed, up to `1 / REST_SHARE` of the memtable size limit may
/// stay unflushed.
const REST_SHARE: u64 = 8;

/// Applies backpressure before a large commit of `bytes` bytes: seals full memtables and waits for pending
/// flushes. `check_open` ends the wait if the store is closed.
pub(crate) async fn apply_backpressure<'k>(
    keyspaces: &Keyspaces,
    bytes: usize,
    keys: impl Iterator<Item = &'k [u8]>,
    check_open: impl Fn() -> Result<()>,
) -> Result<()> {
    if bytes < LARGE_COMMIT_BYTES {
        return Ok(());
    }
    let mut prefixes = Vec::from_iter(keys.map(|key| keyspaces.partition_of(key)));
    prefixes.dedup();
    let mut pauses = 0..PAUSES;
    for prefix in prefixes {
        let Some(keyspace) = keyspaces.lookup(prefix) else {
            continue;
        };
        if memtable_bytes(&keyspace.inner) > keyspaces.memtable_bytes {
            off_the_runtime(|| hidden_api::seal_memtable(&keyspace.inner))
                .map_err(|e| keyspaces.map_error(e))?;
        }
        while hidden_api::sealed_memtables(&keyspace.inner) > MAX_SEALED && pauses.next().is_some() {
            check_open()?;
            tokio::time::sleep(PAUSE).await;
        }
    }
    Ok(())
}

/// The hard limit on the total size of the unflushed memtables.
#[derive(Default)]
pub(crate) struct MemtableLimit {
    /// The part of fjall's total that no flush will free, such as the memtables of dropped keyspaces.
    phantom_bytes: AtomicU64,
}

impl MemtableLimit {
    pub(crate) fn is_exceeded(&self, keyspaces: &Keyspaces) -> bool {
        let limit = STALL_MEMTABLES * keyspaces.memtable_bytes + self.phantom_bytes.load(Ordering::Relaxed);
        hidden_api::total_memtable_bytes(&keyspaces.db) > limit
    }

    /// Flushes memtables and blocks until the limit is met, for at most `PAUSES` pauses.
    pub(crate) fn enforce(&self, keyspaces: &Keyspaces, shutdown: &Shutdown) {
        for _ in 0..PAUSES {
            // After an error the commit proceeds, because it reports a failed or full disk itself.
            if !self.is_exceeded(keyspaces)
                || !self.flush(keyspaces, shutdown).unwrap_or(false)
                || shutdown.sleep(PAUSE)
            {
                return;
            }
        }
    }

    /// Starts flushes unless some are running. Returns whether there is a flush to wait for.
    fn flush(&self, keyspaces: &Keyspaces, shutdown: &Shutdown) -> Result<bool> {
        // `persist` is called only because it fails after a failed write, when memtables are not flushed.
        keyspaces
            .db
            .persist(fjall::PersistMode::Buffer)
            .map_err(|e| keyspaces.map_error(e))?;
        let mut all = keyspaces.of_engine();
        let Some(active_bytes) = self.calibrate(keyspaces, &all) else {
            return Ok(true);
        };
        if !self.is_exceeded(keyspaces) || active_bytes > disk_space::free_bytes(&keyspaces.path)? {
            return Ok(false);
        }
        keep_largest(&mut all, active_bytes / 2);
        keyspaces.seal(&all, shutdown).map(|()| true)
    }

    /// Updates `phantom_bytes` and returns the size of the active memtables, unless a flush is running.
    fn calibrate(&self, keyspaces: &Keyspaces, all: &[Keyspace]) -> Option<u64> {
        let active_bytes = all.iter().map(memtable_bytes).sum();
        if all
            .iter()
            .any(|keyspace| hidden_api::sealed_memtables(keyspace) > 0)
        {
            return None;
        }
        let counted_bytes = hidden_api::total_memtable_bytes(&keyspaces.db);
        self.phantom_bytes
            .store(counted_bytes.saturating_sub(active_bytes), Ordering::Relaxed);
        Some(active_bytes)
    }
}

/// Runs the thread that monitors memtable and journal sizes. It calls `renew_snapshots` before each check.
pub(crate) fn run(
    keyspaces: &Keyspaces,
    limit: &MemtableLimit,
    shutdown: &Shutdown,
    renew_snapshots: impl Fn(),
) {
    let mut watch = MemtableMonitor::new(Instant::now(), shutdown);
    while !shutdown.sleep(BUSY_PAUSE) {
        renew_snapshots();
        keyspaces.delete_dropped_files();
        // A calibration overestimates if it coincides with the end of a flush, so it is repeated.
        if limit.phantom_bytes.load(Ordering::Relaxed) > 0 {
            limit.calibrate(keyspaces, &keyspaces.of_engine());
        }
        if let Err(error) = watch.look(keyspaces, Instant::now()) {
            tracing::warn!(%error, "cannot flush or free memtables");
        }
    }
}

struct MemtableMonitor<'s> {
    shutdown: &'s Shutdown,
    looked: Instant,
    /// fjall's total memtable size at its last significant change. It is used only to detect activity,
    /// because fjall never subtracts the memtables of dropped keyspaces.
    counted_bytes: u64,
    /// The time of the last significant change in memtable size. `None` means that the store has since become
    /// idle.
    changed: Option<Instant>,
    /// The smallest total journal size since all memtables were last sealed, which is the baseline for
    /// measuring journal growth. Journals are deleted only after those memtables are flushed, so sealing
    /// again before then would not help.
    least_journal_bytes: u64,
    /// The total journal size when all memtables were sealed. It is cleared when the flushes have finished.
    journal_bytes_at_sealing: Option<u64>,
    retired: ObsoleteSsts,
}

impl<'s> MemtableMonitor<'s> {
    fn new(now: Instant, shutdown: &'s Shutdown) -> Self {
        MemtableMonitor {
            shutdown,
            looked: now,
            counted_bytes: 0,
            changed: Some(now),
            least_journal_bytes: 0,
            journal_bytes_at_sealing: None,
            retired: ObsoleteSsts::default(),
        }
    }

    fn look(&mut self, keyspaces: &Keyspaces, now: Instant) -> Result<()> {
        let counted_bytes = hidden_api::total_memtable_bytes(&keyspaces.db);
        if counted_bytes.abs_diff(self.counted_bytes) >= IDLE_BYTES {
            (self.counted_bytes, self.changed) = (counted_bytes, Some(now));
        } else if now - self.looked < QUIET_PAUSE {
            return Ok(());
        }
        self.looked = now;
        let mut all = keyspaces.of_engine();
        self.retired.look(&keyspaces.db, &all);
        let unseen_before = free_written(&keyspaces.db, &all).map_err(|e| keyspaces.map_error(e))?;
        self.retired.delete(&all, unseen_before);
        let all_written = all
            .iter()
            .all(|keyspace| hidden_api::sealed_memtables(keyspace) == 0);
        all.retain(|keyspace| !hidden_api::memtable_is_empty(keyspace));
        let in_memory: u64 = all.iter().map(memtable_bytes).sum();
        let most_bytes = FULL_MEMTABLES * keyspaces.memtable_bytes;
        // Flush only if the SSTs fit on the disk. A failed flush would make the store read-only, even after a
        // restart, so that no data could be dropped to free space.
        let free_bytes = disk_space::free_bytes(&keyspaces.path)?;

        let journal_bytes = hidden_api::total_journal_bytes(&keyspaces.db);
        let journal_bytes = journal_bytes.map_err(|e| keyspaces.map_error(e))?;
        if let Some(before) = self.journal_bytes_at_sealing.take_if(|_| all_written)
            && journal_bytes >= before
            && keyspaces.db.journal_count() > 1
            && free_bytes >= JOURNAL_BYTES
        {
            return release_journals(keyspaces, self.shutdown);
        }
        self.least_journal_bytes = self.least_journal_bytes.min(journal_bytes);
        if journal_bytes >= most_bytes.max(self.least_journal_bytes) + JOURNAL_BYTES
            && in_memory <= free_bytes
        {
            self.least_journal_bytes = journal_bytes;
            self.journal_bytes_at_sealing = Some(journal_bytes);
            return keyspaces.seal(&all, self.shutdown);
        }
        if in_memory > most_bytes {
            // Flush the largest memtables until the total size is at least one full memtable below the limit.
            keep_largest(&mut all, in_memory - most_bytes + keyspaces.memtable_bytes);
            if all.iter().map(memtable_bytes).sum::<u64>() > free_bytes {
                return Ok(());
            }
            return keyspaces.seal(&all, self.shutdown);
        }
        let comes_to_rest = self
            .changed
            .take_if(|changed| now - *changed >= IDLE_TIME)
            .is_some();
        if !comes_to_rest || in_memory > free_bytes / 2 {
            return Ok(());
        }
        if keyspaces.db.journal_count() > 1 {
            self.journal_bytes_at_sealing = Some(journal_bytes);
        } else if in_memory > keyspaces.memtable_bytes / 2 {
            keep_largest(&mut all, in_memory - keyspaces.memtable_bytes / REST_SHARE);
        } else {
            return Ok(());
        }
        keyspaces.seal(&all, self.shutdown)
    }
}

/// Retains the fewest keyspaces whose memtables total at least `bytes`. Fewer flushes are cheaper, because
/// each flush creates an SST and makes fjall visit all keyspaces.
fn keep_largest(all: &mut Vec<Keyspace>, mut bytes: u64) {
    all.sort_by_cached_key(|keyspace| Reverse(memtable_bytes(keyspace)));
    all.retain(|keyspace| {
        let goes = bytes > 0;
        bytes = bytes.saturating_sub(memtable_bytes(keyspace));
        goes
    });
}

/// Makes fjall delete journals that it retains although all their entries are flushed.
///
/// fjall retains a journal, and all later journals, until each keyspace has an SST entry at least as new as
/// its last entry in that journal. If that entry was a tombstone, a compaction may have dropped it
/// permanently. This function therefore writes and flushes a tombstone for a nonexistent entry in each
/// keyspace that has had no writes since it was compacted.
fn release_journals(keyspaces: &Keyspaces, shutdown: &Shutdown) -> Result<()> {
    let mut compacted = keyspaces.with_versions();
    compacted
        .retain(|keyspace| hidden_api::level0_runs(keyspace) == 0 && hidden_api::memtable_is_empty(keyspace));
    let mut batch = keyspaces.db.batch();
    for keyspace in &compacted {
        // Give the tombstone an existing key with an unused timestamp. An arbitrary key would distort region
        // boundaries, which are estimated from the first and last keys of SSTs.
        let existing = hidden_api::any_sst_key(keyspace);
        let first = existing.as_deref().and_then(format::split);
        let key = first.map_or(&[0u8; 2][..], |(key, _)| key);
        batch.remove(keyspace, [key, &format::suffix(Timestamp::MAX)[..]].concat());
    }
    batch.commit().map_err(|e| keyspaces.map_error(e))?;
    keyspaces.seal(&compacted, shutdown)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use fjall::{Readable, SeqNo};

    use super::*;
    use crate::compaction::CompactionScheduler;
    use crate::keyspaces::MAX_FLUSHES;
    use crate::options::EmbeddedOptions;
    use ilmenite_fjall_internals::layout;
    use ilmenite_storage_testing::fjall_control;

    const MEMTABLE_BYTES: usize = 1 << 20;

    /// Opens keyspaces with the given number of fjall workers. With no workers, no memtable is flushed and no
    /// journal is deleted.
    fn open(store: &Path, threads: usize) -> Keyspaces {
        let options = EmbeddedOptions {
            memtable_bytes: MEMTABLE_BYTES as u64,
            ..EmbeddedOptions::default()
        };
        Keyspaces::open(
            fjall_control::open_with_workers(store, threads),
            crate::disk_health::DiskHealth::new(store.into()),
            &options,
            CompactionScheduler::new(),
            1 << 20,
        )
        .unwrap()
    }

    /// Returns a keyspace after writing `tenths` tenths of a full memtable to it.
    fn filled(keyspaces: &Keyspaces, name: u8, tenths: usize) -> Keyspace {
        let keyspace = keyspaces.obtain(&[name], &keyspaces.pin()).unwrap().inner.clone();
        keyspace
            .insert("a", vec![7u8; MEMTABLE_BYTES / 10 * tenths])
            .unwrap();
        keyspace
    }

    fn sealed(all: &[Keyspace]) -> Vec<usize> {
        all.iter().map(hidden_api::sealed_memtables).collect()
    }

    #[test]
    fn memtables_are_sealed_above_the_total_limit_and_when_idle() {
        let dir = tempfile::tempdir().unwrap();
        let keyspaces = open(dir.path(), 0);
        let began = Instant::now();
        let shutdown = Shutdown::default();
        let mut watch = MemtableMonitor::new(began, &shutdown);
        let mut all: Vec<Keyspace> = (0..5).map(|name| filled(&keyspaces, name, 5)).collect();
        watch.look(&keyspaces, began).unwrap();
        assert_eq!(sealed(&all), [0; 5]);
        all.extend([filled(&keyspaces, 5, 9), filled(&keyspaces, 6, 8)]);
        watch.look(&keyspaces, began).unwrap();
        assert_eq!(sealed(&all), [0, 0, 0, 0, 0, 1, 1]);
        watch.look(&keyspaces, began + IDLE_TIME / 2).unwrap();
        assert_eq!(sealed(&all), [0, 0, 0, 0, 0, 1, 1]);
        watch.look(&keyspaces, began + IDLE_TIME).unwrap();
        assert_eq!(sealed(&all), [1; 7]);
    }

    #[test]
    fn hard_limit_waits_for_flushes_and_ignores_dropped_keyspaces() {
        let dir = tempfile::tempdir().unwrap();
        let (keyspaces, limit) = (open(dir.path(), 2), MemtableLimit::default());
        for names in [0..8, 8..16] {
            let all: Vec<Keyspace> = names.clone().map(|name| filled(&keyspaces, name, 9)).collect();
            assert!(limit.is_exceeded(&keyspaces));
            let drops = names.start == 0;
            for name in names.filter(|_| drops) {
                keyspaces.drop_keyspace(&[name]).unwrap();
            }
            limit.enforce(&keyspaces, &Shutdown::default());
            assert!(!limit.is_exceeded(&keyspaces));
            assert!(drops || all.iter().any(|keyspace| keyspace.disk_space() > 0));
        }
    }

    #[test]
    fn compacted_ssts_are_not_deleted_under_the_keyspace_lock() {
        let dir = tempfile::tempdir().unwrap();
        let keyspaces = open(dir.path(), 0);
        let (began, shutdown) = (Instant::now(), Shutdown::default());
        let mut watch = MemtableMonitor::new(began, &shutdown);
        let keyspace = filled(&keyspaces, 0, 1);
        fjall_control::flush_active(&keyspace);
        let tables = keyspace.path().join(layout::SSTS);
        let files = || std::fs::read_dir(&tables).unwrap().count();
        watch.look(&keyspaces, began + QUIET_PAUSE).unwrap();
        fjall_control::compact_below(&keyspace, 0);
        assert_eq!((fjall_control::drop_old_versions(&keyspace), files()), (0, 2));
        watch.look(&keyspaces, began + QUIET_PAUSE * 2).unwrap();
        assert_eq!(files(), 1);
    }

    #[test]
    fn small_memtables_are_not_sealed_when_idle() {
        let dir = tempfile::tempdir().unwrap();
        let keyspaces = open(dir.path(), 0);
        let began = Instant::now();
        let shutdown = Shutdown::default();
        let mut watch = MemtableMonitor::new(began, &shutdown);
        let all = [(0, 0), (1, 7), (2, 0)].map(|(name, tenths)| filled(&keyspaces, name, tenths));
        watch.look(&keyspaces, began + IDLE_TIME).unwrap();
        assert_eq!(sealed(&all), [0, 1, 0]);
    }

    #[test]
    fn journal_growth_seals_all_memtables_once() {
        let dir = tempfile::tempdir().unwrap();
        let keyspaces = open(dir.path(), 0);
        let began = Instant::now();
        let shutdown = Shutdown::default();
        let mut watch = MemtableMonitor::new(began, &shutdown);
        let journal = std::fs::File::options()
            .write(true)
            .open(fjall_control::journal_path(dir.path(), 0));
        let journal = journal.unwrap();
        for (look, journals, expected) in [(1, 1, 0), (2, 2, 1), (3, 2, 1), (4, 3, 2)] {
            let all = [filled(&keyspaces, 0, 0)];
            journal.set_len(journals * JOURNAL_BYTES).unwrap();
            watch.look(&keyspaces, began + QUIET_PAUSE * look).unwrap();
            assert_eq!(sealed(&all), [expected], "look {look}");
        }
    }

    #[test]
    fn journal_is_deleted_even_if_its_last_tombstone_was_compacted_away() {
        let dir = tempfile::tempdir().unwrap();
        let keyspaces = open(dir.path(), 0);
        filled(&keyspaces, 0, 0).remove("a").unwrap();
        drop(keyspaces);
        // Creating a newer journal seals the journal that holds the tombstone.
        std::fs::File::create(fjall_control::journal_path(dir.path(), 1)).unwrap();
        let keyspaces = open(dir.path(), 0);
        let write_sealed = || {
            for keyspace in keyspaces.of_engine() {
                hidden_api::flush_sealed(&keyspace).unwrap();
            }
        };
        let journals = || {
            write_sealed();
            // fjall checks for deletable journals only when it seals a memtable.
            keyspaces.meta.insert("later", "1").unwrap();
            hidden_api::seal_memtable(&keyspaces.meta).unwrap();
            write_sealed();
            keyspaces.db.journal_count()
        };
        write_sealed();
        let emptied = keyspaces.lookup(&[0]).unwrap();
        fjall_control::compact_below(&emptied.inner, SeqNo::MAX);
        let began = Instant::now();
        let shutdown = Shutdown::default();
        let mut watch = MemtableMonitor::new(began, &shutdown);
        for (after, expected) in [(IDLE_TIME, 2), (IDLE_TIME + QUIET_PAUSE, 1)] {
            watch.look(&keyspaces, began + after).unwrap();
            assert_eq!(journals(), expected);
        }
    }

    #[test]
    fn sealing_limits_pending_flushes_and_stops_at_shutdown() {
        let dir = tempfile::tempdir().unwrap();
        let keyspaces = open(dir.path(), 0);
        let names = 0..=MAX_FLUSHES as u8;
        let all: Vec<Keyspace> = names.map(|name| filled(&keyspaces, name, 0)).collect();
        let shutdown = Shutdown::default();
        std::thread::scope(|scope| {
            let sealing = scope.spawn(|| keyspaces.seal(&all, &shutdown).unwrap());
            while hidden_api::pending_flushes(&keyspaces.db) < MAX_FLUSHES && !sealing.is_finished() {
                std::thread::sleep(PAUSE);
            }
            shutdown.begin();
        });
        assert_eq!(hidden_api::pending_flushes(&keyspaces.db), MAX_FLUSHES);
    }

    #[test]
    fn flushed_memtable_is_freed_when_the_last_older_snapshot_closes() {
        let dir = tempfile::tempdir().unwrap();
        let keyspaces = open(dir.path(), 1);
        let all = [filled(&keyspaces, 0, 5)];
        let is_freed = fjall_control::watch_memtable(&all[0]);
        let snapshot = keyspaces.db.snapshot();
        fjall_control::flush_and_wait(&all[0]);
        keyspaces.meta.insert("later", "1").unwrap();
        free_written(&keyspaces.db, &all).unwrap();
        assert!(snapshot.get(&all[0], "a").unwrap().is_some());
        drop(snapshot);
        free_written(&keyspaces.db, &all).unwrap();
        // The worker that flushed the memtable may hold a reference to it for a moment longer.
        let began = Instant::now();
        while !is_freed() {
            assert!(began.elapsed().as_secs() < 60, "it is still there");
            std::thread::sleep(PAUSE);
        }
    }
}
