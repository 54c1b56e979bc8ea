//! Opens and closes a store.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use fjall::PersistMode;

use crate::commit::committer;
use crate::commit::queue::Queue;
use crate::compaction::{self, CompactionScheduler};
use crate::core::Core;
use crate::delete_range;
use crate::disk_space::{self, WritePurpose};
use crate::fjall_internals::journal::BatchMark;
use crate::fjall_internals::preallocate::Preallocation;
use crate::fjall_internals::{keyspace_list, startup_backlog};
use crate::gc::Gc;
use crate::gc_holds;
use crate::keyspaces::Keyspaces;
use crate::locks::LockTable;
use crate::log;
use crate::maintenance;
use crate::memtables;
use crate::meta;
use crate::options::EmbeddedOptions;
use crate::oracle::{Clock, Oracle, PersistBound};
use crate::shutdown::Shutdown;
use crate::staged;
use crate::transactions::Transactions;
use crate::twophase;
use crate::watermark::{self, BatchCounters, LockedDirectory};
use crate::write_failure::WriteFailureMonitor;
use ilmenite_store::format::Format;
use ilmenite_store::{Result, Timestamp};

/// The range cache gets `1 / RANGE_CACHE_SHARE` of the cache memory. The block cache gets the rest.
const RANGE_CACHE_SHARE: u64 = 8;

/// Implements `EmbeddedStore::open`.
pub(crate) fn open(path: PathBuf, options: EmbeddedOptions, clock: Clock) -> Result<Arc<Core>> {
    let mut core = load(path, options, clock)?;
    core.log = log::open(&core.keyspaces, core.options.log)?.map(Arc::new);
    start(core)
}

/// Opens the store for `Replica::open`, without opening a replication log.
pub(crate) fn open_replica(path: PathBuf, options: EmbeddedOptions) -> Result<Arc<Core>> {
    start(load(path, options, ilmenite_base::clock::wall_ms)?)
}

fn load(path: PathBuf, options: EmbeddedOptions, clock: Clock) -> Result<Core> {
    let path: Arc<Path> = path.into();
    let opened = watermark::before_open(&path)?;
    let keyspaces = open_engine(&path, &options)?;
    let has_format = check_format(&path, &keyspaces)?;
    let batches = check_batches(&path, &keyspaces, &opened)?;
    if !has_format {
        // The directory is new, or was created by a release that stored no format row. The row is not synced,
        // because it is written again if a crash loses it.
        let format = Format::of_this_program(FORMAT).encode();
        let written = keyspaces.meta.insert(meta::FORMAT, &format[..]);
        written.map_err(|e| keyspaces.map_error(e))?;
    }

    let bound = Timestamp(keyspaces.meta_u64(meta::TIMESTAMP_BOUND)?.unwrap_or(0));
    // Network clients keep running when this machine crashes. The upper bound on allocated timestamps must
    // then be synced, so that a restart never reissues a timestamp that a client holds.
    let outlived = options.two_phase && options.sync;
    let oracle = Oracle::new(bound, clock, persist_bound(keyspaces.clone(), &options, outlived));
    let safe_point = keyspaces.meta_u64(meta::GC_SAFE_POINT)?.unwrap_or(0);
    let goal = match options.two_phase {
        true => keyspaces.meta_u64(meta::GC_GOAL)?.unwrap_or(0),
        false => 0,
    };
    let locks = LockTable::new(options.max_transaction_lock_bytes, options.max_lock_bytes);
    let core = Core {
        oracle,
        transactions: Transactions::new(locks),
        pending: Default::default(),
        gc: Gc::new(
            options.gc_life_time,
            options.max_transaction_age,
            Timestamp(safe_point),
            Timestamp(goal),
        ),
        queue: Queue::new(),
        batches,
        preallocation: Preallocation::default(),
        log: None,
        failure: WriteFailureMonitor::new(),
        shutdown: Shutdown::default(),
        _lock: opened.lock,
        options,
        path,
        keyspaces,
    };
    gc_holds::load(&core)?;
    staged::load(&core.keyspaces, Timestamp::MAX)?;
    staged::pending::resume(&core)?;
    twophase::load(&core)?;
    Ok(core)
}

fn start(core: Core) -> Result<Arc<Core>> {
    delete_range::resume(&core)?;
    let core = Arc::new(core);
    if let Err(e) = start_threads(&core) {
        if let Err(e) = close(&core) {
            tracing::error!(error = %e, "closing the store failed");
        }
        return Err(e);
    }
    Ok(core)
}

fn open_engine(path: &Arc<Path>, options: &EmbeddedOptions) -> Result<Arc<Keyspaces>> {
    let range_cache_bytes = options.cache_bytes / RANGE_CACHE_SHARE;
    let turns = CompactionScheduler::new();
    let filters = compaction::filter_factory(&turns);
    let db = watermark::guarded(path, || {
        keyspace_list::compact(path)?;
        startup_backlog::reduce(path, startup_backlog::MAX_TASKS)?;
        fjall::Database::builder(path)
            .worker_threads(compaction::THREADS)
            .cache_size(options.cache_bytes - range_cache_bytes)
            // Disable fjall's journal size limit, because `memtables` bounds the journals. To enforce its
            // limit, fjall makes its workers seal memtables. Those workers then wait for space in a queue
            // that only they drain, which deadlocks when there are many keyspaces.
            .max_journaling_size(u64::MAX)
            .with_compaction_filter_factories(Arc::new(move |_| Some(filters.clone())))
            .open()
    })?;
    let keyspaces = Keyspaces::open(db, path.clone(), options, turns, range_cache_bytes as usize)?;
    Ok(Arc::new(keyspaces))
}

/// The format version of a new directory, which is format 1. The first large transaction upgrades the
/// directory to `FORMAT_WITH_PIECES`, which is the newest format.
const FORMAT: u32 = 1;

/// Checks the directory's format version, and returns whether the format row exists. Returns `NewerFormat` if
/// this release cannot read the directory.
///
/// It must run before any format-dependent data is read. It writes nothing, because the directory may still
/// turn out to be corrupt.
fn check_format(path: &Path, keyspaces: &Keyspaces) -> Result<bool> {
    let row = keyspaces
        .meta
        .get(meta::FORMAT)
        .map_err(|e| keyspaces.map_error(e))?;
    if let Some(row) = &row {
        Format::decode(&path.display().to_string(), row)?
            .check("the data directory", staged::FORMAT_WITH_PIECES)?;
    }
    Ok(row.is_some())
}

/// Verifies that all commit batches that are known to be synced were recovered, and returns the batch
/// counters.
fn check_batches(path: &Path, keyspaces: &Keyspaces, opened: &LockedDirectory) -> Result<BatchCounters> {
    if opened.is_new() {
        // Store an initial batch number, so that a later startup that finds none can report data loss.
        keyspaces
            .meta
            .insert(meta::BATCH, BatchMark { number: 1, synced: 0 }.encode())
            .and_then(|()| keyspaces.db.persist(PersistMode::SyncAll))
            .map_err(|e| keyspaces.map_error(e))?;
    }
    let mark = keyspaces.meta.get(meta::BATCH);
    let mark = mark.map_err(|e| keyspaces.map_error(e))?;
    let mark = mark.and_then(|row| BatchMark::decode(&row));
    let batches = watermark::after_open(path, opened, mark.map(|m| m.number))?;
    if opened.is_new() {
        batches.synced_all();
        batches.save(path)?;
    }
    Ok(batches)
}

fn persist_bound(keyspaces: Arc<Keyspaces>, options: &EmbeddedOptions, sync: bool) -> PersistBound {
    let (reserve_bytes, two_phase) = (options.reserve_disk_bytes, options.two_phase);
    let store = move |bound: Timestamp| {
        disk_space::check(&keyspaces.path, reserve_bytes, WritePurpose::Upkeep)?;
        keyspaces
            .meta
            .insert(meta::TIMESTAMP_BOUND, bound.0.to_be_bytes())
            .and_then(|()| match sync {
                true => keyspaces.db.persist(PersistMode::SyncData),
                false => Ok(()),
            })
            .map_err(|e| keyspaces.map_error(e))
    };
    Box::new(move |bound| match store(bound) {
        Ok(()) => Ok(true),
        // Without network clients, reads can continue even if the upper bound on allocated timestamps cannot
        // be persisted. No reader outlives the process to see a timestamp reissued, and the next commit
        // persists the bound.
        Err(_) if !two_phase => Ok(false),
        Err(e) => Err(e),
    })
}

fn start_threads(core: &Arc<Core>) -> Result<()> {
    type Main = fn(&Core);
    let mains: [(&str, Main); 3] = [
        ("store-commit", committer::run),
        ("store-maintenance", maintenance::run),
        // Memtables are monitored on a separate thread, because a garbage collection round can take minutes.
        ("store-memtables", |core| {
            memtables::run(&core.keyspaces, &core.shutdown)
        }),
    ];
    for (name, main) in mains {
        let shared = core.clone();
        core.shutdown.spawn(name, move || main(&shared))?;
    }
    Ok(())
}

/// Implements `Store::close`. It blocks until the background threads have exited.
pub(crate) fn close(core: &Core) -> Result<()> {
    core.shutdown.begin();
    core.queue.close();
    if !core.shutdown.join() {
        return Ok(());
    }
    // Persist the last allocated timestamp, so that the next startup resumes from it and not from the stored
    // upper bound, which is set ahead of the clock.
    let last = core.oracle.last();
    core.keyspaces
        .meta
        .insert(meta::TIMESTAMP_BOUND, last.0.to_be_bytes())
        .and_then(|()| core.keyspaces.db.persist(PersistMode::SyncAll))
        .map_err(|e| core.keyspaces.map_error(e))?;
    core.batches.synced_all();
    core.batches.save(&core.path)
}
