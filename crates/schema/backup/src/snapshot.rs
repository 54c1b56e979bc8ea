//! Snapshot handling shared by backups and exports: protects a timestamp from garbage collection, splits its
//! keys into subtask ranges, and scans them.

use std::collections::VecDeque;

use bytes::Bytes;
use ilmenite_catalog::pending_deletion;
use ilmenite_sort::PlannedRange;
use ilmenite_store::{GcHold, KeyRange, KvBatch, Scan, ScanOptions, StoreRef, Timestamp};
use ilmenite_task::{NextPage, TaskId};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::contents::BackupContents;
use crate::error::{Error, Result};
use crate::scope::{BackupScope, overlap};

/// The bounds on the bytes that one subtask reads. A smaller subtask would produce needlessly small objects,
/// and a larger one would take too long to retry.
const PIECE_BYTES: std::ops::RangeInclusive<u64> = 64 << 20..=1 << 30;
/// The number of subtasks to plan for each slot (a subtask that the cluster can run concurrently), so that no
/// slot is idle for long near the end of the step.
const PIECES_OF_SLOT: u64 = 4;
const BATCH_BYTES: usize = 1 << 20;
/// The number of regions that one page of a plan covers, which is about a terabyte.
pub(crate) const PAGE_REGIONS: usize = 16_384;

fn hold_id(task: TaskId) -> String {
    format!("{}{task}", pending_deletion::HOLD_PREFIX)
}

/// Protects the MVCC versions at `at`, and the key ranges of the tables at that time, from garbage
/// collection. `None` means the current time. Fails if some of the data is already gone.
pub(crate) async fn hold(
    store: &StoreRef,
    task: TaskId,
    scope: &BackupScope,
    at: Option<Timestamp>,
) -> Result<()> {
    let ts = at.unwrap_or(store.timestamp().await?);
    let held = store
        .set_gc_hold(GcHold {
            id: hold_id(task),
            ts,
        })
        .await;
    let safe_point = store.gc_safe_point().await?;
    if safe_point <= ts {
        held?;
        let gone = pending_deletion::since(store, ts).await?;
        let ranges = ranges(store, scope, ts).await?;
        let is_wanted = |gone: &KeyRange| {
            let next = ranges.partition_point(|range| range.end <= gone.start);
            ranges
                .get(next)
                .is_some_and(|range| overlap(range, gone).is_some())
        };
        if !gone.iter().any(is_wanted) {
            return Ok(());
        }
    }
    Err(match at {
        Some(_) if safe_point <= ts => Error::Refused(format!(
            "a schema change has deleted rows or index entries that snapshot {ts} needs; choose a later \
             snapshot"
        )),
        Some(_) => Error::Refused(format!(
            "snapshot {ts} has been garbage collected; choose a later snapshot"
        )),
        // No snapshot was requested, so return a retryable error. The next attempt takes a newer timestamp.
        None => ilmenite_store::Error::SnapshotTooOld { ts, safe_point }.into(),
    })
}

/// Returns the sorted key ranges of the rows and index entries of the selected tables as of `ts`.
pub(crate) async fn ranges(store: &StoreRef, scope: &BackupScope, ts: Timestamp) -> Result<Vec<KeyRange>> {
    Ok(contents(store, scope, ts).await?.ranges)
}

pub(crate) async fn contents(store: &StoreRef, scope: &BackupScope, ts: Timestamp) -> Result<BackupContents> {
    let databases = scope.read(store, ts).await?;
    Ok(BackupContents::new(
        databases.iter().flat_map(|(_, tables)| tables),
    ))
}

/// Returns the snapshot timestamp that the task has protected from garbage collection.
pub(crate) async fn held(store: &StoreRef, task: TaskId) -> Result<Timestamp> {
    let holds = store.gc_holds().await?;
    let hold = holds.into_iter().find(|hold| hold.id == hold_id(task));
    hold.map(|hold| hold.ts).ok_or_else(|| {
        Error::Bug("the task's snapshot is no longer protected from garbage collection".into())
    })
}

pub(crate) async fn release(store: &StoreRef, task: TaskId) -> Result<()> {
    Ok(store.release_gc_hold(&hold_id(task)).await?)
}

/// The position at which the next page of a backup's or an export's plan starts.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct PlanCursor {
    /// For an export, the position of the table among the exported tables.
    pub table: usize,
    /// For an export, the number of subtasks that the table has so far.
    pub parts: usize,
    pub key: Bytes,
    /// The size of the regions in the earlier pages.
    pub bytes: u64,
}

pub(crate) fn next_page(cursor: Option<PlanCursor>) -> NextPage {
    cursor.map_or(NextPage::None, |cursor| NextPage::Now(json!(cursor)))
}

/// Returns one page of the regions that overlap `ranges`, starting at the key `from`, and the key at which
/// the next page starts. `ranges` must be sorted.
pub(crate) async fn regions(
    store: &StoreRef,
    ranges: &[KeyRange],
    from: &Bytes,
) -> Result<(Vec<PlannedRange>, Option<Bytes>)> {
    let ranges = &ranges[ranges.partition_point(|range| range.end <= *from)..];
    let (Some(first), Some(last)) = (ranges.first(), ranges.last()) else {
        return Ok((Vec::new(), None));
    };
    let whole = KeyRange::new(from.max(&first.start).clone(), last.end.clone());
    let regions = store.first_regions(&whole, PAGE_REGIONS).await?;
    let next = regions.last().map(|region| region.range.end.clone());
    let next = next.filter(|next| !next.is_empty() && *next < whole.end);
    let wanted = regions.into_iter().filter(|region| {
        let next = ranges.partition_point(|range| range.end <= region.range.start);
        ranges
            .get(next)
            .is_some_and(|range| overlap(range, &region.range).is_some())
    });
    let piece = |region: ilmenite_store::Region| PlannedRange {
        // Regions may have merged since the previous page.
        start: region.range.start.max(from.clone()),
        end: region.range.end,
        bytes: region.approximate_bytes,
        entries: region.approximate_keys,
    };
    Ok((wanted.map(piece).collect(), next))
}

/// Returns the number of bytes that each subtask should read, given the size planned so far and the number of
/// subtasks that can run concurrently.
pub(crate) fn piece_bytes(all_bytes: u64, slots: u32) -> u64 {
    (all_bytes / (u64::from(slots.max(1)) * PIECES_OF_SLOT)).clamp(*PIECE_BYTES.start(), *PIECE_BYTES.end())
}

/// Merges adjacent regions into ranges of up to `piece_bytes` bytes, one per subtask.
pub(crate) fn join(regions: Vec<PlannedRange>, piece_bytes: u64) -> Vec<PlannedRange> {
    let mut joined: Vec<PlannedRange> = Vec::new();
    for region in regions {
        match joined.last_mut() {
            Some(last) if last.bytes + region.bytes <= piece_bytes => {
                last.end = region.end;
                last.bytes += region.bytes;
                last.entries += region.entries;
            }
            _ => joined.push(region),
        }
    }
    joined
}

/// Scans the key-value pairs of several ranges at one timestamp, in key order. A batch never spans two
/// ranges.
pub(crate) struct MultiRangeScan<'a> {
    store: &'a StoreRef,
    ts: Timestamp,
    ranges: VecDeque<KeyRange>,
    scan: Option<Box<dyn Scan>>,
}

impl<'a> MultiRangeScan<'a> {
    /// Creates a scan of the parts of `ranges` that fall inside `within`.
    pub(crate) fn new(
        store: &'a StoreRef,
        ts: Timestamp,
        ranges: &[KeyRange],
        within: &KeyRange,
    ) -> MultiRangeScan<'a> {
        MultiRangeScan {
            store,
            ts,
            ranges: ranges.iter().filter_map(|range| overlap(range, within)).collect(),
            scan: None,
        }
    }

    /// Replaces the contents of `batch` with the next pairs. Returns `false` at the end.
    pub(crate) async fn next(&mut self, batch: &mut KvBatch) -> Result<bool> {
        loop {
            if let Some(scan) = &mut self.scan
                && scan.next_batch(batch).await?
            {
                return Ok(true);
            }
            let Some(range) = self.ranges.pop_front() else {
                return Ok(false);
            };
            let options = ScanOptions {
                batch_bytes: BATCH_BYTES,
                bypass_cache: true,
                ..Default::default()
            };
            self.scan = Some(self.store.scan(range, self.ts, options)?);
        }
    }
}
