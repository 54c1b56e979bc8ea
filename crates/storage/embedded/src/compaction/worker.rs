//! The threads that run compactions. Up to `MAX_MERGING` threads run leveled compaction. One more thread
//! reclaims disk space, which can take long on a large keyspace and must not delay the others. Another one spreads
//! the disk writes of compactions and flushes.

use std::fs::File;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use fjall::{Database, Keyspace};

use super::filter::interruptible;
use super::{CompactionScheduler, SstWriterGuard, Tree};
use crate::disk_health::DiskHealth;
use crate::disk_space::{self, WritePurpose};
use crate::error::map_error;
use crate::keyspaces::DataSize;
use crate::options::EmbeddedOptions;
use ilmenite_base::disk;
use ilmenite_fjall_internals::{hidden_api, layout, merges, sst_files};
use ilmenite_store::{Error, Result};

const MAX_MERGING: usize = 3;
/// The interval at which idle threads look for work, because fjall does not report its flushes.
const POLL: Duration = Duration::from_millis(100);
/// The interval at which unfinished SSTs are written to the disk, and how many of a keyspace's newest SSTs may be unfinished.
const WRITEBACK_INTERVAL: Duration = Duration::from_millis(20);
const NEWEST_SSTS: u64 = 4;
/// The time after which a failed compaction is retried if its keyspace has not changed.
const RETRY: Duration = Duration::from_secs(30);
const RETRY_CORRUPT: Duration = Duration::from_secs(3600);
/// A keyspace is rewritten when at least `RECLAIM_BYTES`, and at least `1 / RECLAIM_RATIO` of its size, have
/// been removed. The ratio bounds the write amplification.
const RECLAIM_BYTES: u64 = 4 << 20;
const RECLAIM_RATIO: u64 = 4;
/// The same minimum as a number of entries, because even small tombstones slow scans down.
const RECLAIM_ENTRIES: u64 = 4096;
/// An interrupted rewrite is retried after this multiple of its duration, which bounds the wasted work.
const RECLAIM_BACKOFF: u32 = 10;
/// The number of sorted runs in level 0 at which such a rewrite gives way to leveled compaction.
const RECLAIM_YIELD_RUNS: usize = 12;

/// The running threads. Dropping this interrupts their compactions and waits for them.
pub(crate) struct CompactionThreads {
    scheduler: Arc<CompactionScheduler>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Clone)]
struct Worker {
    scheduler: Arc<CompactionScheduler>,
    db: Database,
    health: Arc<DiskHealth>,
    reserve_bytes: u64,
    memtable_bytes: u64,
}

impl CompactionThreads {
    pub(crate) fn start(
        scheduler: &Arc<CompactionScheduler>,
        db: &Database,
        health: &Arc<DiskHealth>,
        options: &EmbeddedOptions,
    ) -> Result<Self> {
        let worker = Worker {
            scheduler: scheduler.clone(),
            db: db.clone(),
            health: health.clone(),
            reserve_bytes: options.reserve_disk_bytes,
            memtable_bytes: options.memtable_bytes,
        };
        let mut started = CompactionThreads {
            scheduler: scheduler.clone(),
            threads: Vec::new(),
        };
        let merging = (ilmenite_base::cpu::count() - 1).clamp(1, MAX_MERGING);
        for number in 0..merging + 2 {
            let (name, round): (&str, fn(&Worker) -> bool) = match number {
                0 => ("store-reclaim", Worker::reclaim_round),
                1 => ("store-writeback", Worker::writeback_round),
                _ => ("store-compact", Worker::leveled_round),
            };
            let worker = worker.clone();
            let thread = std::thread::Builder::new().name(name.into());
            let thread = thread.spawn(move || worker.run(round));
            let failed = |e| Error::Unavailable(format!("cannot start the thread {name}: {e}"));
            started.threads.push(thread.map_err(failed)?);
        }
        Ok(started)
    }
}

impl Drop for CompactionThreads {
    fn drop(&mut self) {
        self.scheduler.state.lock().is_stopped = true;
        self.scheduler.wake.notify_all();
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a compaction thread of the store panicked");
            }
        }
    }
}

impl Worker {
    /// Repeats `round` until the scheduler is stopped. It pauses after a round that returns `false`.
    fn run(&self, round: fn(&Worker) -> bool) {
        loop {
            let is_busy = self.health.check().is_ok() && round(self);
            let mut state = self.scheduler.state.lock();
            if !is_busy && !state.is_stopped {
                self.scheduler.wake.wait_for(&mut state, POLL);
            }
            if state.is_stopped {
                return;
            }
        }
    }

    fn is_stopped(&self) -> bool {
        self.scheduler.state.lock().is_stopped
    }

    fn trees(&self) -> Vec<Arc<Tree>> {
        self.scheduler.trees.read().values().cloned().collect()
    }

    /// Starts to write the unfinished SSTs of flushes and compactions to the disk. Returns whether there were any.
    ///
    /// fjall syncs an SST only when it is complete, and commits would wait for the disk until up to 64 MiB are written.
    fn writeback_round(&self) -> bool {
        let mut writing = self.trees();
        writing
            .retain(|tree| tree.state.lock().writers > 0 || hidden_api::sealed_memtables(&tree.keyspace) > 0);
        for Tree { keyspace, .. } in writing.iter().map(Arc::as_ref) {
            let end = hidden_api::next_sst_id(keyspace);
            for id in end.saturating_sub(NEWEST_SSTS)..end {
                // The file may be gone already. Its writer reports any other error.
                if let Ok(file) = File::open(layout::sst(keyspace.path(), id)) {
                    disk::start_writing(&file);
                }
            }
        }
        if !writing.is_empty() {
            std::thread::sleep(WRITEBACK_INTERVAL);
        }
        !writing.is_empty()
    }

    /// Runs one step of leveled compaction in each keyspace that has changed. Returns whether there was any.
    fn leveled_round(&self) -> bool {
        let mut due = self.trees();
        due.retain(|tree| {
            self.delete_orphans(tree);
            let (version, state) = (merges::version(&tree.keyspace), tree.state.lock());
            let retries = state
                .failure
                .as_ref()
                .is_some_and(|(_, at)| *at <= Instant::now());
            !state.is_dropped && !state.is_merging_all && (retries || state.settled != Some(version))
        });
        if due.is_empty() || !self.scheduler.wait_for_ingests() {
            return false;
        }
        for tree in due.into_iter().take_while(|_| !self.is_stopped()) {
            self.leveled_step(&tree);
        }
        true
    }

    fn leveled_step(&self, tree: &Arc<Tree>) {
        let version = merges::version(&tree.keyspace);
        let mut state = tree.state.lock();
        if state.is_dropped || state.is_merging_all {
            return;
        }
        let had_failed = state.failure.is_some();
        let writer = SstWriterGuard::new(tree, &mut state);
        drop(state);
        let step = |db: &_, keyspace: &_| merges::step(db, keyspace, self.memtable_bytes);
        let outcome = self.compact(tree, writer, step);
        let mut state = tree.state.lock();
        state.settled = Some(version);
        match outcome {
            // Keep a failure that another thread has recorded in the meantime.
            Ok(()) if had_failed => state.failure = None,
            Ok(()) | Err(Error::Cancelled) => {}
            Err(error) => {
                self.scheduler.has_failed.store(true, Ordering::Relaxed);
                let retry_at = retry_time(&error);
                state.failure = Some((error, retry_at));
            }
        }
    }

    /// Runs a compaction until it ends, fails, or is no longer wanted, in which case it returns `Cancelled`.
    fn compact(
        &self,
        tree: &Arc<Tree>,
        writer: SstWriterGuard,
        merge: impl FnOnce(&Database, &Keyspace) -> fjall::Result<()>,
    ) -> Result<()> {
        self.health.check()?;
        let (worker, checked) = (self.clone(), tree.clone());
        let check = Box::new(move || worker.check(&checked));
        let merge = AssertUnwindSafe(|| merge(&self.db, &tree.keyspace));
        let outcome = interruptible(check, || catch_unwind(merge)).and_then(|outcome| match outcome {
            Ok(outcome) => outcome.map_err(|e| map_error(tree.keyspace.path(), e)),
            Err(_) => Err(Error::Bug("a compaction panicked".into())),
        });
        match &outcome {
            Ok(()) => writer.finish(),
            Err(Error::Cancelled) => {}
            Err(error) => {
                tracing::error!(%error, "a compaction failed; other keyspaces are not affected");
                if matches!(error, Error::Io(_) | Error::DiskFull(_)) {
                    self.health.examine_manifest(&tree.keyspace, error);
                }
                if matches!(error, Error::Damaged { .. } | Error::Io(_)) {
                    self.scheduler.damage.suspect(&tree.keyspace);
                }
            }
        }
        outcome
    }

    /// Returns an error if the running compaction must stop. It stops before the disk is full, because a
    /// failed flush or journal write would make the store read-only.
    fn check(&self, tree: &Tree) -> Result<()> {
        let is_behind = hidden_api::level0_runs(&tree.keyspace) >= RECLAIM_YIELD_RUNS;
        let is_stopped = self.is_stopped();
        let state = tree.state.lock();
        if is_stopped || state.is_dropped || (state.is_merging_all && is_behind) {
            return Err(Error::Cancelled);
        }
        drop(state);
        disk_space::check(&self.health.path, self.reserve_bytes, WritePurpose::System)
    }

    fn delete_orphans(&self, tree: &Tree) {
        let mut state = tree.state.lock();
        let is_idle = state.writers == 0 && !state.is_dropped;
        let Some(first) = state.first_orphan.take_if(|_| is_idle) else {
            return;
        };
        // A writer that starts after the lock is released gets higher ids.
        let ids = first..hidden_api::next_sst_id(&tree.keyspace);
        drop(state);
        let deleted = sst_files::delete_orphans(&self.db, &tree.keyspace, ids);
        if let Err(error) = &deleted {
            tracing::warn!(%error, "cannot delete the partial output of a compaction or ingest; it remains until \
                 the next restart");
        }
        if matches!(deleted, Ok(false)) {
            let mut state = tree.state.lock();
            state.first_orphan = Some(state.first_orphan.map_or(first, |other| other.min(first)));
        }
    }

    /// Rewrites each keyspace from which enough data has been removed. Returns `false`, because no keyspace
    /// needs that twice in a row.
    fn reclaim_round(&self) -> bool {
        for tree in self.trees() {
            tree.forget_compacted_entries();
            let (DataSize { entries, bytes }, at) = {
                let state = tree.state.lock();
                (state.reclaimable, state.reclaim_at)
            };
            if (bytes < RECLAIM_BYTES && entries < RECLAIM_ENTRIES)
                || at.is_some_and(|at| at > Instant::now())
            {
                continue;
            }
            let size = tree.keyspace.disk_space() + hidden_api::memtable_bytes(&tree.keyspace);
            // Each removed entry is stored twice, because it also has a tombstone.
            let stored_entries = tree.keyspace.approximate_len() as u64;
            if bytes < size / RECLAIM_RATIO && 2 * entries < stored_entries / RECLAIM_RATIO {
                continue;
            }
            let began = Instant::now();
            let outcome = self.reclaim(&tree, size.saturating_sub(bytes));
            let mut state = tree.state.lock();
            state.is_merging_all = false;
            match outcome {
                Ok(false) => {}
                Ok(true) => {
                    state.reclaimable.entries -= entries;
                    state.reclaimable.bytes -= bytes;
                }
                Err(Error::Cancelled) => {
                    state.reclaim_at = Some(Instant::now() + RETRY.max(began.elapsed() * RECLAIM_BACKOFF))
                }
                Err(error) => state.reclaim_at = Some(retry_time(&error)),
            }
        }
        false
    }

    /// Flushes the keyspace's tombstones and merges all its SSTs, which leaves about `live_bytes`. Returns
    /// `false` if that must wait for a compaction, an ingest or free disk space.
    fn reclaim(&self, tree: &Arc<Tree>, live_bytes: u64) -> Result<bool> {
        let keyspace = &tree.keyspace;
        let needed_bytes = live_bytes + hidden_api::memtable_bytes(keyspace);
        if disk_space::free_bytes(&self.health.path)? < needed_bytes {
            return Ok(false);
        }
        let mut state = tree.state.lock();
        if state.writers > 0 || state.is_dropped || state.failure.is_some() {
            return Ok(false);
        }
        state.is_merging_all = true;
        let writer = SstWriterGuard::new(tree, &mut state);
        drop(state);
        let map_err = |e| map_error(&self.health.path, e);
        // `persist` is called only because it fails after a failed write, when memtables are not flushed.
        let check_flushes = || self.db.persist(fjall::PersistMode::Buffer).map_err(map_err);
        check_flushes()?;
        hidden_api::seal_memtable(keyspace).map_err(map_err)?;
        let deadline = Instant::now() + RETRY;
        while hidden_api::sealed_memtables(keyspace) > 0 {
            check_flushes()?;
            if self.is_stopped() || Instant::now() > deadline {
                return Err(Error::Cancelled);
            }
            std::thread::sleep(POLL / 10);
        }
        self.compact(tree, writer, merges::merge_all).map(|()| true)
    }
}

fn retry_time(error: &Error) -> Instant {
    match error {
        Error::Damaged { .. } => Instant::now() + RETRY_CORRUPT,
        _ => Instant::now() + RETRY,
    }
}
