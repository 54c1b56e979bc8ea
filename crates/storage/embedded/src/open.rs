//! Opens and closes a store.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use fjall::{Database, DatabaseBuilder, Keyspace, PersistMode};

use crate::cleanup_ledger;
use crate::commit::committer;
use crate::commit::queue::Queue;
use crate::compaction::worker::CompactionThreads;
use crate::compaction::{CompactionScheduler, filter};
use crate::core::Core;
use crate::delete_range;
use crate::directory_format;
use crate::disk_health::DiskHealth;
use crate::disk_space::{self, WritePurpose};
use crate::engine_log;
use crate::error::map_error;
use crate::gc::Gc;
use crate::gc_holds;
use crate::keyspaces::{Keyspaces, META_NAME, SHARED_NAME};
use crate::log;
use crate::maintenance;
use crate::memtables;
use crate::meta;
use crate::options::EmbeddedOptions;
use crate::oracle::{Clock, Oracle, PersistBound};
use crate::scan::OpenScans;
use crate::shutdown::Shutdown;
use crate::staged;
use crate::transactions::Transactions;
use crate::twophase;
use crate::watermark::{self, BatchCounters, LockedDirectory};
use crate::write_failure::WriteFailureMonitor;
use ilmenite_fjall_internals::journal::BatchMark;
use ilmenite_fjall_internals::preallocate::Preallocation;
use ilmenite_fjall_internals::{hidden_api, keyspace_list, layout, map_io, merges, startup_backlog};
use ilmenite_locks::LockTable;
use ilmenite_store::{Error, Result, Timestamp};

/// The range cache gets `1 / RANGE_CACHE_SHARE` of the cache memory. The block cache gets the rest.
const RANGE_CACHE_SHARE: u64 = 8;
/// The bounds on the number of fjall's workers, which flush memtables. The first of them passes some tasks on to
/// the others, in a busy loop if none is free, so there are more workers than usually have work.
/// Each worker retains about 2 MiB of allocator pages, so there is only one per MiB of a full memtable.
const FJALL_WORKERS: (u64, u64) = (6, 16);

/// Implements `EmbeddedStore::open`.
pub(crate) fn open(path: PathBuf, options: EmbeddedOptions, clock: Clock) -> Result<Arc<Core>> {
    let mut core = load(path, options, clock).map_err(with_remedies)?;
    core.oracle.wait_for_clock();
    core.log = log::open(&core.keyspaces, core.options.log)?.map(Arc::new);
    if core.options.two_phase {
        staged::pending::abandon_all(&core)?;
    }
    start(core)
}

fn with_remedies(mut error: Error) -> Error {
    if let Error::Damaged { detail, .. } = &mut error {
        detail.push_str(
            "; keep this directory, and restore a backup or fail over to a standby; as a last resort, \
             `ilmenite salvage` copies the readable data",
        );
    }
    error
}

/// Opens the store for `Replica::open`, without opening a replication log.
pub(crate) fn open_replica(path: PathBuf, options: EmbeddedOptions) -> Result<Arc<Core>> {
    start(load(path, options, ilmenite_base::clock::wall_ms)?)
}

fn load(path: PathBuf, options: EmbeddedOptions, clock: Clock) -> Result<Core> {
    let path: Arc<Path> = path.into();
    let health = DiskHealth::new(path.clone());
    engine_log::install(&health);
    let opened = watermark::before_open(&path)?;
    upgrade(&path, &opened)?;
    let keyspaces = open_engine(&health, &options)?;
    let is_outdated = directory_format::is_outdated(&path, &keyspaces.meta)?;
    let batches = check_batches(&path, &keyspaces, &opened)?;
    if options.refuses_logged_store {
        log::check_unlogged(&keyspaces)?;
    }
    if is_outdated {
        write_format(&path, &keyspaces.db, &keyspaces.meta)?;
    }
    let compactions = CompactionThreads::start(&keyspaces.compactions, &keyspaces.db, &health, &options)?;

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
    let locks = LockTable::new(
        options.max_transaction_lock_bytes,
        options.max_lock_bytes,
        options.partition,
    );
    let gc = Arc::new(Gc::new(
        options.gc_life_time,
        options.max_transaction_age,
        Timestamp(safe_point),
        Timestamp(goal),
    ));
    let core = Core {
        oracle,
        transactions: Arc::new(Transactions::new(locks)),
        pending: Default::default(),
        scans: OpenScans::new(gc.clone()),
        gc,
        queue: Queue::new(),
        memtable_limit: Default::default(),
        subscribers: Default::default(),
        opened_at: (bound, hidden_api::next_snapshot_seqno(&keyspaces.db)),
        batches,
        preallocation: Preallocation::default(),
        space: Default::default(),
        log: None,
        failure: WriteFailureMonitor::new(),
        shutdown: Shutdown::default(),
        _compactions: compactions,
        _lock: opened.lock,
        options,
        path,
        keyspaces,
    };
    gc_holds::load(&core)?;
    cleanup_ledger::load(&core.keyspaces)?;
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

/// Returns fjall's settings, after preparing the directory so that fjall can open it.
fn builder(path: &Path) -> fjall::Result<DatabaseBuilder<Database>> {
    startup_backlog::reduce(path, startup_backlog::MAX_TASKS)?;
    // Disable fjall's journal size limit, because `memtables` bounds the journals. To enforce its limit, fjall
    // makes its workers seal memtables. Those workers then wait for space in a queue that only they drain,
    // which deadlocks when there are many keyspaces.
    Ok(Database::builder(path).max_journaling_size(u64::MAX))
}

fn open_engine(health: &Arc<DiskHealth>, options: &EmbeddedOptions) -> Result<Arc<Keyspaces>> {
    let path = &health.path;
    let range_cache_bytes = options.cache_bytes / RANGE_CACHE_SHARE;
    let compactions = CompactionScheduler::new();
    let slots = compactions.live_slots.clone();
    let filters = move |name: &str| Some(filter::factory((name == SHARED_NAME).then(|| slots.clone())));
    let db = watermark::guarded(path, || {
        builder(path)?
            .worker_threads((options.memtable_bytes >> 20).clamp(FJALL_WORKERS.0, FJALL_WORKERS.1) as usize)
            .cache_size(options.cache_bytes - range_cache_bytes)
            .with_compaction_filter_factories(Arc::new(filters))
            .open()
    })?;
    let keyspaces = Keyspaces::open(
        db,
        health.clone(),
        options,
        compactions,
        range_cache_bytes as usize,
    )?;
    Ok(Arc::new(keyspaces))
}

/// Upgrades a directory that fjall's workers would compact (see `directory_format`). fjall is opened without
/// workers for that, because the compaction of a corrupt file would prevent the upgrade.
fn upgrade(path: &Path, opened: &LockedDirectory) -> Result<()> {
    let is_needed = watermark::guarded(path, || {
        keyspace_list::compact(path)?;
        keyspace_list::upgrade_index_settings(path)?;
        Ok(keyspace_list::has_worker_merges(path)?)
    })?;
    if !is_needed {
        return Ok(());
    }
    let db = watermark::guarded(path, || hidden_api::open_without_workers(builder(path)?))?;
    let meta = db.keyspace(META_NAME, merges::keyspace_options);
    let meta = meta.map_err(|e| map_error(path, e))?;
    if directory_format::is_outdated(path, &meta)? {
        watermark::after_open(path, opened, newest_batch(path, &meta)?)?;
        tracing::info!("upgrading the format of the data directory");
        // A write would wait for ever if the journals have left many sealed memtables.
        hidden_api::flush_sealed(&meta).map_err(|e| map_error(path, e))?;
        write_format(path, &db, &meta)?;
    }
    drop((meta, db));
    watermark::guarded(path, || Ok(keyspace_list::disable_worker_merges(path)?))
}

fn write_format(path: &Path, db: &Database, meta: &Keyspace) -> Result<()> {
    meta.insert(meta::FORMAT, directory_format::initial_row())
        .and_then(|()| db.persist(PersistMode::SyncAll))
        .map_err(|e| map_error(path, e))
}

/// Returns the number of the newest commit batch that fjall has recovered.
fn newest_batch(path: &Path, meta: &Keyspace) -> Result<Option<u64>> {
    let row = meta.get(meta::BATCH).map_err(|e| map_error(path, e))?;
    Ok(row
        .and_then(|row| BatchMark::decode(&row))
        .map(|mark| mark.number))
}

/// Verifies that all commit batches that are known to be synced were recovered, and returns the batch
/// counters.
fn check_batches(path: &Path, keyspaces: &Keyspaces, opened: &LockedDirectory) -> Result<BatchCounters> {
    if opened.is_new() {
        layout::sync_names(path).map_err(|e| map_io(path, &e))?;
        // Store an initial batch number, so that a later startup that finds none can report data loss.
        keyspaces
            .meta
            .insert(meta::BATCH, BatchMark { number: 1, synced: 0 }.encode())
            .and_then(|()| keyspaces.db.persist(PersistMode::SyncAll))
            .map_err(|e| keyspaces.map_error(e))?;
    }
    let batches = watermark::after_open(path, opened, newest_batch(path, &keyspaces.meta)?)?;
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
    let mains: [(&str, Main); 4] = [
        ("store-commit", committer::run),
        ("store-maintenance", maintenance::run),
        // Memtables are monitored on a separate thread, because a garbage collection round can take minutes.
        ("store-memtables", |core| {
            let renew = || core.scans.renew_idle(std::time::Instant::now());
            memtables::run(&core.keyspaces, &core.memtable_limit, &core.shutdown, renew);
        }),
        ("store-deletions", maintenance::track_deletions),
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
    core.subscribers.wake(true);
    if !core.shutdown.join() {
        return Ok(());
    }
    core.keyspaces.health.check()?;
    cleanup_ledger::save(core);
    maintenance::save_witnesses(core, &mut Default::default());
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
