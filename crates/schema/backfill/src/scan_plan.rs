//! Plans the subtasks that scan tables and indexes: read-index, validate and verify.
//!
//! The size of a subtask depends on the size of the whole, so the regions are read twice: first to measure
//! them, and then to cut them into ranges. Both happen page by page. If everything fits in one page, it is
//! read only once. Small partitions share a subtask.

use ilmenite_catalog::{IndexId, TableId};
use ilmenite_codec::{index_range, record_range};
use ilmenite_store::{KeyRange, KvBatch, ScanOptions, StoreRef, Timestamp};
use ilmenite_table::{SizedKeyRange, occupied_range, split_range_by_size};
use ilmenite_task::{GatherInput, PAGE_SUBTASKS, TaskError};
use serde::{Deserialize, Serialize};

use crate::meta::{BackfillRowSource, BuildMeta, COPIES, ReadMeta, store_error, to_value};
use crate::plan::{PlanPage, check_cover, file_groups, parse_cursor};
use crate::sizing::{min_subtask_bytes, scan_bytes};

/// A page ends after this many regions, or after this many tables, partitions and indexes.
const PAGE_REGIONS: usize = 4096;
const PAGE_TARGETS: usize = 1024;
/// The maximum number of partitions that share a subtask. It bounds the size of the subtask's row.
pub const MAX_SHARED_RANGES: usize = 128;
/// With more targets than this, each is first probed with a short scan. That is cheaper than asking for its
/// regions, and on TiKV a tiny partition would report the size of the whole region that contains it.
const PROBED_TARGETS: usize = 32;
const PROBE_KEYS: usize = 256;
/// The assumed size of a probed row or index entry.
const PROBED_ENTRY_BYTES: u64 = 256;

/// The keys of a table, partition or index that are to be scanned.
pub(crate) enum ScanTarget {
    Rows(TableId),
    Index(TableId, IndexId),
    /// Copied rows and their index entries.
    Copies(KeyRange),
    /// Copied rows and index entries that are not published yet, so that a scan does not find them.
    Pending(KeyRange),
}

impl ScanTarget {
    fn index_id(&self) -> Option<IndexId> {
        match self {
            ScanTarget::Rows(_) => None,
            ScanTarget::Index(_, id) => Some(*id),
            ScanTarget::Copies(_) | ScanTarget::Pending(_) => Some(COPIES),
        }
    }

    fn range(&self) -> KeyRange {
        let (start, end) = match self {
            ScanTarget::Rows(table) => record_range(*table),
            ScanTarget::Index(table, id) => index_range(*table, *id),
            ScanTarget::Copies(range) | ScanTarget::Pending(range) => return range.clone(),
        };
        KeyRange::new(start, end)
    }
}

/// The ranges that one subtask scans.
pub(crate) struct PlannedScan {
    pub index_id: Option<IndexId>,
    pub range: KeyRange,
    pub more: Vec<KeyRange>,
    /// Whether each range is a whole target.
    pub is_whole: bool,
    /// The estimated number of rows or entries, or 0 if unknown.
    pub rows: u64,
    bytes: u64,
}

/// The size of the rows (`index_id` is `None`) or of an index, over all partitions.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct ScanTotal {
    index_id: Option<IndexId>,
    bytes: u64,
    keys: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct ScanCursor {
    totals: Vec<ScanTotal>,
    /// Whether `totals` is complete, so that the position belongs to the second reading.
    is_measured: bool,
    /// The number of targets that are finished, and the rest of the next one if it has been started.
    target: usize,
    rest: Option<KeyRange>,
}

/// A target, or the part of a target that is in one page.
struct Extent {
    range: KeyRange,
    regions: Vec<SizedKeyRange>,
    size: ScanTotal,
    is_whole: bool,
}

pub(crate) struct ScanPlanner<'a> {
    pub store: &'a StoreRef,
    pub targets: Vec<ScanTarget>,
    pub ts: Timestamp,
    /// Whether a scan may be limited to the range between a target's first and last key.
    pub trims_to_occupied_range: bool,
    /// The estimated number of rows in the table, or 0 if unknown.
    pub rows: u64,
    pub slots: u32,
}

impl ScanPlanner<'_> {
    /// Plans the page at `cursor`, and returns it with the cursor of the next page. Targets without keys are
    /// skipped.
    pub(crate) async fn page(
        &self,
        cursor: Option<ScanCursor>,
    ) -> Result<(Vec<PlannedScan>, Option<ScanCursor>), TaskError> {
        let is_first = cursor.is_none();
        let mut cursor = cursor.unwrap_or_default();
        let extents = self.extents(&mut cursor).await?;
        let is_last = cursor.target >= self.targets.len();
        if !cursor.is_measured {
            for Extent { size, .. } in &extents {
                match cursor
                    .totals
                    .iter_mut()
                    .find(|total| total.index_id == size.index_id)
                {
                    Some(total) => {
                        (total.bytes, total.keys) = (total.bytes + size.bytes, total.keys + size.keys)
                    }
                    None => cursor.totals.push(*size),
                }
            }
            // A second reading is not needed if no target has keys.
            if !(is_last && (is_first || cursor.totals.is_empty())) {
                if is_last {
                    (cursor.is_measured, cursor.target) = (true, 0);
                }
                return Ok((Vec::new(), Some(cursor)));
            }
        }
        let scans = self.split_extents(extents, &cursor)?;
        Ok((scans, (!is_last).then_some(cursor)))
    }

    /// Reads one page of regions, and advances the cursor past them.
    async fn extents(&self, cursor: &mut ScanCursor) -> Result<Vec<Extent>, TaskError> {
        let end = self.targets.len().min(cursor.target + PAGE_TARGETS);
        let (mut extents, mut regions) = (Vec::new(), 0);
        while cursor.target < end && regions < PAGE_REGIONS {
            if let Some(extent) = self
                .extent(&self.targets[cursor.target], &mut cursor.rest)
                .await?
            {
                regions += extent.regions.len();
                extents.push(extent);
            }
            cursor.target += usize::from(cursor.rest.is_none());
        }
        Ok(extents)
    }

    /// Returns the next part of a target, or `None` if it has no keys. `rest` is the range that remains
    /// after the previous part, and is updated.
    async fn extent(
        &self,
        target: &ScanTarget,
        rest: &mut Option<KeyRange>,
    ) -> Result<Option<Extent>, TaskError> {
        let (all, index_id, is_first) = (target.range(), target.index_id(), rest.is_none());
        let occupied = match (rest.take(), target) {
            (Some(rest), _) => rest,
            (None, ScanTarget::Pending(_)) => all.clone(),
            (None, _) => {
                if let Some(keys) = self.count_if_tiny(&all).await? {
                    let bytes = keys * PROBED_ENTRY_BYTES;
                    return Ok((keys > 0).then_some(Extent {
                        range: all,
                        regions: Vec::new(),
                        size: ScanTotal {
                            index_id,
                            bytes,
                            keys,
                        },
                        is_whole: true,
                    }));
                }
                match occupied_range(self.store, &all, self.ts)
                    .await
                    .map_err(store_error)?
                {
                    Some(occupied) => occupied,
                    None => return Ok(None),
                }
            }
        };
        let regions = self
            .store
            .first_regions(&occupied, PAGE_REGIONS)
            .await
            .map_err(store_error)?;
        let mut range = if self.trims_to_occupied_range {
            occupied.clone()
        } else {
            all
        };
        if !is_first {
            range.start = occupied.start.clone();
        }
        if let Some(last) = regions.last().filter(|_| regions.len() >= PAGE_REGIONS)
            && last.range.end > occupied.start
            && occupied.contains(&last.range.end)
        {
            range.end = last.range.end.clone();
            *rest = Some(KeyRange::new(range.end.clone(), occupied.end));
        }
        let size = ScanTotal {
            index_id,
            bytes: regions.iter().map(|region| region.approximate_bytes).sum(),
            keys: regions.iter().map(|region| region.approximate_keys).sum(),
        };
        Ok(Some(Extent {
            range,
            regions: regions.into_iter().map(SizedKeyRange::from_region).collect(),
            size,
            is_whole: is_first && rest.is_none(),
        }))
    }

    /// Returns the number of keys in `range` if there are many targets and this one has few keys.
    async fn count_if_tiny(&self, range: &KeyRange) -> Result<Option<u64>, TaskError> {
        if self.targets.len() <= PROBED_TARGETS {
            return Ok(None);
        }
        let options = ScanOptions {
            key_only: true,
            limit: PROBE_KEYS,
            ..Default::default()
        };
        let mut scan = self
            .store
            .scan(range.clone(), self.ts, options)
            .map_err(store_error)?;
        let (mut batch, mut keys) = (KvBatch::new(), 0);
        while scan.next_batch(&mut batch).await.map_err(store_error)? {
            keys += batch.len();
        }
        // Scans of the embedded store never yield, and this thread also runs statements.
        tokio::task::yield_now().await;
        Ok((keys < PROBE_KEYS).then_some(keys as u64))
    }

    fn split_extents(
        &self,
        extents: Vec<Extent>,
        cursor: &ScanCursor,
    ) -> Result<Vec<PlannedScan>, TaskError> {
        let min_bytes = min_subtask_bytes(cursor.totals.iter().map(|total| total.bytes).sum(), self.slots);
        let mut scans: Vec<PlannedScan> = Vec::new();
        for extent in extents {
            let ScanTotal { index_id, bytes, .. } = extent.size;
            let total = cursor.totals.iter().find(|total| total.index_id == index_id);
            let total = total.unwrap_or(&extent.size);
            let target_bytes = scan_bytes(total.bytes, self.slots).max(min_bytes);
            let ranges = split_range_by_size(&extent.range, &extent.regions, target_bytes);
            check_cover(&extent.range, &ranges)?;
            // The estimate of a table that needs several pages may have timed out.
            let all_rows = if self.rows == 0 && cursor.is_measured {
                total.keys
            } else {
                self.rows
            };
            let rows = u128::from(all_rows) * u128::from(bytes) / u128::from(total.bytes.max(1));
            let (count, is_whole) = (ranges.len() as u64, extent.is_whole && ranges.len() == 1);
            let (rows, bytes) = ((rows as u64).div_ceil(count), bytes / count);
            match scans.last_mut() {
                Some(last)
                    if is_whole
                        && last.is_whole
                        && last.index_id == index_id
                        && last.bytes + bytes <= target_bytes
                        && last.more.len() + 1 < MAX_SHARED_RANGES =>
                {
                    last.more.push(extent.range);
                    (last.rows, last.bytes) = (last.rows + rows, last.bytes + bytes);
                }
                _ => scans.extend(ranges.into_iter().map(|range| PlannedScan {
                    index_id,
                    range,
                    more: Vec::new(),
                    is_whole,
                    rows,
                    bytes,
                })),
            }
        }
        Ok(scans)
    }
}

/// The position in planning the first step of a build.
#[derive(Serialize, Deserialize)]
enum ReadCursor {
    Table(ScanCursor),
    /// The number of groups of import files that have been planned.
    Files(usize),
}

/// Plans the first step of a build or validation: subtasks for the table's existing rows, followed by
/// subtasks for the parts of any import files, in file order. A read error fails the call and is never
/// mistaken for an empty partition.
pub(crate) async fn plan_read(
    store: &StoreRef,
    input: &GatherInput<'_>,
    meta: &BuildMeta,
) -> Result<PlanPage, TaskError> {
    let (cursor, planned_groups) = match parse_cursor(input)? {
        Some(ReadCursor::Files(groups)) => (None, groups),
        Some(ReadCursor::Table(cursor)) => (Some(cursor), 0),
        None => (None, 0),
    };
    let (scans, next) = match planned_groups {
        0 => rows_planner(store, meta, input.slots).page(cursor).await?,
        _ => (Vec::new(), None),
    };
    let is_alone = scans.len() == 1 && next.is_none() && input.task.planned(input.step) == 0;
    let mut reason = match (scans.len(), input.cursor.is_none() && next.is_none()) {
        (0, true) => "the table has no rows".to_owned(),
        (ranges, _) => format!("split the table into {ranges} ranges for {} slots", input.slots),
    };
    let mut subtasks = Vec::new();
    for scan in scans {
        let whole = scan.is_whole && meta.import.is_none() && meta.layout.is_none();
        subtasks.push(to_value(&ReadMeta {
            range: scan.range,
            more: scan.more,
            whole,
            alone: whole && is_alone,
            rows: scan.rows,
            ..ReadMeta::default()
        })?);
    }
    let mut next = next.map(ReadCursor::Table);
    if let Some(import) = meta.import.as_ref().filter(|_| next.is_none()) {
        let groups = file_groups(import);
        let end = planned_groups + PAGE_SUBTASKS;
        next = (end < groups.len()).then_some(ReadCursor::Files(end));
        reason = format!("{} files in {} parts; {reason}", import.files.len(), groups.len());
        for parts in groups.into_iter().take(end).skip(planned_groups) {
            subtasks.push(to_value(&ReadMeta::from_source(
                BackfillRowSource::Files(parts),
                0,
            ))?);
        }
    }
    PlanPage::new(subtasks, reason, next)
}

fn rows_planner<'a>(store: &'a StoreRef, meta: &BuildMeta, slots: u32) -> ScanPlanner<'a> {
    let import_ids = meta.import.as_ref().map(|import| import.state.with_rows.clone());
    let ids = import_ids.unwrap_or_else(|| meta.source_table_ids());
    ScanPlanner {
        store,
        targets: ids.into_iter().map(ScanTarget::Rows).collect(),
        ts: meta.snapshot,
        trims_to_occupied_range: true,
        rows: meta.rows,
        slots,
    }
}
