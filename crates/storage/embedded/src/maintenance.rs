//! Periodic background maintenance of the store.

use std::time::{Duration, Instant};

use crate::change_feed::records;
use crate::cleanup_ledger;
use crate::core::Core;
use crate::damage;
use crate::dead_spans::discovery;
use crate::disk_space::{self, WritePurpose};
use crate::log::{self, LogRecordBuilder};
use crate::meta;
use crate::staged;
use crate::twophase;
use ilmenite_fjall_internals::journal_witness::Witnesses;
use ilmenite_store::{Result, Timestamp};

/// The interval at which the watermark file, which records the newest synced commit batch, is updated while
/// commits arrive.
const WATERMARK_INTERVAL: Duration = Duration::from_secs(2);
/// The intervals at which dead spans are searched for, and at which the cleanup ledger is saved.
const HINT_INTERVAL: Duration = Duration::from_millis(100);
const LEDGER_INTERVAL: Duration = Duration::from_secs(2);

/// Runs the maintenance thread. Every few seconds, it saves the number of the newest synced commit batch,
/// evicts idle ranges from the range caches, checks for write failures and reports corrupt files. It runs
/// garbage collection every `gc_interval`, or more often if the retention is shorter.
pub(crate) fn run(core: &Core) {
    let mut last_gc = Instant::now();
    let pause = WATERMARK_INTERVAL.min(core.options.gc_interval);
    while !core.shutdown.sleep(pause) {
        if let Err(e) = core.batches.save(&core.path) {
            tracing::warn!(error = %e, "cannot update the watermark file that records synced commits");
        }
        for keyspace in core.keyspaces.dedicated() {
            keyspace.cache.tick();
        }
        let room = || core.check_space(WritePurpose::System);
        core.failure.look(&core.keyspaces, room);
        if core.check_space(WritePurpose::Data).is_err()
            && let Err(e) = free_dropped(core)
        {
            tracing::warn!(error = %e, "cannot reclaim the disk space of dropped tables and indexes");
        }
        damage::search::run(&core.keyspaces, &core.shutdown);
        let retention = core.gc.retention().unwrap_or(Duration::MAX);
        let due = last_gc.elapsed() >= core.options.gc_interval.min(retention);
        if due && core.keyspaces.health.check().is_ok() && core.check_space(WritePurpose::Upkeep).is_ok() {
            match collect_garbage(core, false) {
                Ok(0) => {}
                Ok(removed) => tracing::debug!(removed, "garbage collection removed old versions"),
                Err(e) => tracing::warn!(error = %e, "garbage collection failed"),
            }
            last_gc = Instant::now();
        }
    }
}

/// Runs the thread that records dead spans, and saves the cleanup ledger and the journals' witnesses. These must
/// continue during a long garbage collection round.
pub(crate) fn track_deletions(core: &Core) {
    let (mut saved, mut witnesses) = (Instant::now(), Witnesses::default());
    while !core.shutdown.sleep(HINT_INTERVAL) {
        discovery::follow_hints(&core.keyspaces, &core.shutdown);
        // The loss of the only journal needs no witness to be noticed.
        if core.keyspaces.db.journal_count() > 1 {
            save_witnesses(core, &mut witnesses);
        }
        if saved.elapsed() >= LEDGER_INTERVAL {
            cleanup_ledger::save(core);
            saved = Instant::now();
        }
    }
}

/// Stores the evidence from which the next start can tell that a journal is missing, if it has changed.
pub(crate) fn save_witnesses(core: &Core, witnesses: &mut Witnesses) {
    let keyspaces = &core.keyspaces;
    let row = witnesses.update(&keyspaces.of_engine());
    let save = || -> Result<()> {
        let map_err = |e| keyspaces.map_error(e);
        let stored = keyspaces.meta.get(meta::JOURNAL_WITNESSES).map_err(map_err)?;
        if stored.as_deref().unwrap_or_default() == row {
            return Ok(());
        }
        core.check_space(WritePurpose::Upkeep)?;
        keyspaces.check_writable(&keyspaces.meta, &[])?;
        keyspaces
            .meta
            .insert(meta::JOURNAL_WITNESSES, &row[..])
            .map_err(map_err)
    };
    if let Err(error) = save() {
        tracing::debug!(%error, "cannot record which journals are needed");
    }
}

/// Reclaims the journal space of dropped keyspaces. The required memtable flushes may use up to half of the free
/// space.
fn free_dropped(core: &Core) -> Result<()> {
    core.keyspaces
        .free_dropped(disk_space::free_bytes(&core.path)? / 2, &core.shutdown)
}

/// Runs one garbage collection round and returns the number of versions removed. If `any` is set, it sweeps
/// every keyspace that has any garbage.
pub(crate) fn collect_garbage(core: &Core, any: bool) -> Result<u64> {
    let transactions = &core.transactions;
    // Use the readers' time, which stands still while a commit waits for log shipping.
    let now_ms = core.oracle.timestamp()?.millis();
    let removed = core
        .gc
        .run(&core.keyspaces, transactions, now_ms, any, &core.shutdown)?;
    staged::forget(core)?;
    records::add_mark(core)?;
    records::forget(core)?;
    // A transaction's final status must be retained while the transaction still has locks.
    let oldest = transactions.index.oldest().unwrap_or(Timestamp::MAX);
    let safe_point = core.gc.safe_point();
    twophase::forget(core, safe_point.min(oldest))?;
    if let Some(log) = &core.log {
        log.append(LogRecordBuilder::safe_point(safe_point, safe_point.min(oldest)));
        log::checksum::append_next(core, log)?;
    }
    Ok(removed)
}
