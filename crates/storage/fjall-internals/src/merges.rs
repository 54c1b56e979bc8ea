//! Runs compactions on the caller's thread instead of on fjall's workers.
//!
//! If a compaction fails on one of its workers, fjall rejects all further writes to all keyspaces. fjall has
//! no option to disable compactions, so the store gives every keyspace the highest possible threshold for
//! merging level 0. The size limits of the other levels are multiples of that threshold. fjall's workers then
//! only move SSTs between levels, which reads no data, unless a backlog of 16 GiB builds up in one level.

use std::sync::Arc;

use fjall::config::{PartitioningPolicy, PinningPolicy};
use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, SeqNo};
use lsm_tree::compaction::{Leveled, PullDown};

/// The number of SSTs in level 0 at which fjall's workers would merge them.
pub(super) const WORKER_THRESHOLD: u8 = u8::MAX;
/// The number of SSTs in level 0 at which the store's own compactions merge them.
const THRESHOLD: u8 = 4;
/// The most SSTs that may wait in level 0 because an ingest has written them.
const MAX_WAITING_SSTS: usize = WORKER_THRESHOLD as usize / 2;
/// The numbers of sorted runs and of SSTs in level 0 at which ingests should wait for a merge. fjall stalls
/// writers at 20 runs.
const MANY_RUNS: usize = 2 * THRESHOLD as usize;
const MANY_SSTS: usize = MAX_WAITING_SSTS * 3 / 2;

/// The bounds on the size of the SSTs that a compaction writes. The upper bound is fjall's default.
const MIN_SST_BYTES: u64 = 1 << 20;
const MAX_SST_BYTES: u64 = 64 << 20;

/// Returns fjall's default options for a new keyspace, except that fjall's workers do not compact it, and
/// that the indexes of its SSTs are in the block cache. Pinned indexes would grow with the data.
///
/// Compactions write two-level indexes. Each buffered index key keeps its whole input block in memory, and a
/// single-level index is buffered until its SST ends.
pub fn keyspace_options() -> KeyspaceCreateOptions {
    let strategy = Leveled::default().with_l0_threshold(WORKER_THRESHOLD);
    KeyspaceCreateOptions::default()
        .compaction_strategy(Arc::new(strategy))
        .index_block_pinning_policy(PinningPolicy::all(false))
        .index_block_partitioning_policy(PartitioningPolicy::new([false, true]))
}

/// Returns a number that changes whenever the keyspace's set of SSTs does.
pub fn version(keyspace: &Keyspace) -> u64 {
    keyspace.tree.current_version().id()
}

fn unseen_before(db: &Database) -> SeqNo {
    db.supervisor.snapshot_tracker.get_seqno_safe_to_gc()
}

/// Runs the next step of leveled compaction, if the keyspace needs one. A full memtable has
/// `memtable_bytes`.
pub fn step(db: &Database, keyspace: &Keyspace, memtable_bytes: u64) -> fjall::Result<()> {
    if is_merge_premature(keyspace) {
        return Ok(());
    }
    let strategy = Leveled::default()
        .with_l0_threshold(THRESHOLD)
        .with_table_target_size(sst_bytes(keyspace.disk_space(), memtable_bytes));
    Ok(keyspace.tree.compact(Arc::new(strategy), unseen_before(db))?)
}

/// Chooses the size of new SSTs, and with it the capacity of level 1, which is `THRESHOLD` SSTs.
///
/// Each merge of level 0 rewrites level 1, and each full level 1 rewrites the rest of the keyspace. For `F` bytes
/// in level 0 and `K` in the keyspace, a capacity `C` writes each byte about `C / 2F + K / C` times, which is least
/// at `C = sqrt(2FK)`. With fjall's fixed capacity, a few small flushes would rewrite up to 256 MiB.
fn sst_bytes(keyspace_bytes: u64, memtable_bytes: u64) -> u64 {
    let threshold = u64::from(THRESHOLD);
    let capacity = (2 * threshold * memtable_bytes).isqrt() * keyspace_bytes.isqrt();
    (capacity / threshold).clamp(MIN_SST_BYTES, MAX_SST_BYTES)
}

/// Returns whether ingests should wait for a merge of level 0. Such a merge is never premature, so `step` runs it.
pub fn is_behind(keyspace: &Keyspace) -> bool {
    keyspace.tree.l0_run_count() >= MANY_RUNS || keyspace.l0_table_count() >= MANY_SSTS
}

/// Returns whether level 0 is due for a merge only because a large ingest consists of many SSTs.
///
/// Reads pay for each sorted run, and not for each SST. An ingest that overlaps other data has usually rewritten
/// it, so a merge would now copy both versions, and again after garbage collection has removed the old one.
fn is_merge_premature(keyspace: &Keyspace) -> bool {
    let (version, threshold) = (keyspace.tree.current_version(), usize::from(THRESHOLD));
    let level = version.l0();
    let tables = level.iter().flat_map(|run| run.iter());
    let flushed = tables.filter(|table| table.global_seqno() == 0).count();
    if !(threshold..=MAX_WAITING_SSTS).contains(&level.table_count())
        || flushed.max(level.run_count()) >= threshold
    {
        return false;
    }
    // A single run that overlaps nothing is moved to a lower level, which costs nothing.
    let range = level.aggregate_key_range();
    let mut lower_runs = version.iter_levels().skip(1).flat_map(|level| level.iter());
    level.run_count() > 1 || lower_runs.any(|run| !run.get_overlapping(&range).is_empty())
}

/// Merges all SSTs into the last level, which discards the tombstones and the entries that they remove. The
/// store must run no other compaction of the keyspace meanwhile.
///
/// fjall's `major_compact` is not used, because it holds a lock for which all of fjall's workers would wait.
pub fn merge_all(db: &Database, keyspace: &Keyspace) -> fjall::Result<()> {
    let version = keyspace.tree.current_version();
    let last = version.level_count() - 1;
    let levels = version.iter_levels().enumerate().take(last);
    let mut used: Vec<usize> = levels.filter(|(_, l)| !l.is_empty()).map(|(at, _)| at).collect();
    if version.table_count() == 0 {
        return Ok(());
    }
    drop(version);
    if used.is_empty() {
        used.push(last - 1);
    }
    // Level 0 goes directly to the first used level. The levels in between stay empty, because fjall's
    // workers move SSTs only into a level that is in use.
    used.push(last);
    for pair in used.windows(2) {
        let strategy = Arc::new(PullDown(pair[0] as u8, pair[1] as u8));
        keyspace.tree.compact(strategy, unseen_before(db))?;
    }
    Ok(())
}
