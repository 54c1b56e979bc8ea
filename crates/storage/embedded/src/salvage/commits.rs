//! Finds the stretches of a damaged directory's journal in which acknowledged commits may be missing.

use std::path::Path;

use super::Loss;
use super::inventory::Inventory;
use crate::{format, meta, watermark};
use ilmenite_fjall_internals::journal::BatchMark;
use ilmenite_fjall_internals::salvage::{Journal, JournalBatch, JournalWrite};
use ilmenite_store::Timestamp;

pub(super) fn find_gaps(store: &Path, journal: &Journal, inventory: &Inventory) -> Vec<Loss> {
    let (mut gaps, mut after, mut damaged) = (Vec::new(), None, None);
    let (mut previous, mut synced) = (inventory.flushed_batch, 0);
    for batch in &journal.batches {
        damaged = damaged.or(batch.after_damage.as_deref());
        let Some(mark) = batch.mark else {
            continue;
        };
        synced = mark.synced;
        // A whole journal is missing if the numbers skip without a corrupt batch.
        if previous
            .replace(mark.number)
            .is_some_and(|previous| mark.number > previous + 1)
        {
            damaged = damaged.or(Some(store));
        }
        let Some((oldest, newest)) = commit_times(batch, inventory) else {
            continue;
        };
        gaps.extend(damaged.take().map(|file| Loss::Commits {
            after,
            before: Some(oldest),
            file: file.to_owned(),
        }));
        after = Some(newest);
    }
    let newest = inventory
        .rows
        .get(meta::BATCH)
        .and_then(|row| BatchMark::decode(row));
    let newest = previous.max(newest.map(|mark| mark.number));
    let [saved, latest] = watermark::readable(store);
    // An unreadable end is a torn, unacknowledged write only if an up-to-date watermark precedes it.
    let is_up_to_date = latest.is_some() && saved.max(latest) >= Some(synced);
    let is_end_lost = saved
        .max(latest)
        .is_none_or(|highest| newest.unwrap_or(0) < highest)
        || (journal.damaged_end.is_some() && !is_up_to_date);
    if is_end_lost || !journal.has_end {
        damaged = damaged.or(journal.damaged_end.as_deref()).or(Some(store));
    }
    gaps.extend(damaged.map(|file| Loss::Commits {
        after,
        before: None,
        file: file.to_owned(),
    }));
    gaps
}

/// Returns the lowest and the highest timestamp of the versions that a batch writes.
fn commit_times(batch: &JournalBatch, inventory: &Inventory) -> Option<(Timestamp, Timestamp)> {
    let is_version = |write: &&JournalWrite| write.value.is_some() && inventory.is_versioned(write.keyspace);
    let versions = batch.writes.iter().filter(is_version);
    let times = versions.filter_map(|write| Some(format::split(&write.key)?.1));
    times.clone().min().zip(times.max())
}
