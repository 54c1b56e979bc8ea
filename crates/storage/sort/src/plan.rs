//! Plans merges and ingest ranges from run metadata. The functions are pure, so every node computes the same
//! plan.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use bytes::Bytes;
use ilmenite_store::KeyRange;
use serde::{Deserialize, Serialize};

use crate::merge::{fan_in_for, merge_read_budget};
use crate::reader::ReaderMemoryFactors;
use crate::run::{RunMeta, hex_bytes, overlap};

/// Whether runs must be merged before ingestion, with the reason to show in the log and the job status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergeDecision {
    pub merge: bool,
    pub reason: String,
}

/// Decides whether the runs need a merge step. `budget_bytes` is the memory that one ingest subtask may use
/// for reading runs.
pub fn needs_merge(runs: &[RunMeta], budget_bytes: usize) -> MergeDecision {
    let overlap = overlap(runs);
    let fan_in = fan_in_for(budget_bytes, ReaderMemoryFactors::of(runs));
    let merge = overlap > fan_in;
    let counted = format!("{} runs, at most {overlap} overlapping", runs.len());
    let reason = if merge {
        format!(
            "{counted}; only {fan_in} can be read concurrently within {budget_bytes} bytes: merge-sort first"
        )
    } else {
        format!("{counted}; all can be read concurrently within {budget_bytes} bytes: no merge-sort")
    };
    MergeDecision { merge, reason }
}

/// Divides runs into groups that one subtask can each merge within `budget_bytes`, including reading and
/// writing. Returns no groups if no runs overlap.
///
/// The number of groups is minimal, because the output runs of different groups overlap, while those of one
/// group do not. Call [`needs_merge`] again after merging, because a very large number of runs needs a second
/// round. A run that overlaps no other is still merged as part of a group.
pub fn merge_groups(runs: &[RunMeta], budget_bytes: usize) -> Vec<Vec<RunMeta>> {
    let overlap = overlap(runs);
    if overlap < 2 {
        return Vec::new();
    }
    // A fan-in of 1 would never reduce the number of runs.
    let fan_in = fan_in_for(merge_read_budget(budget_bytes), ReaderMemoryFactors::of(runs)).max(2);
    let groups = overlap.div_ceil(fan_in);
    let lanes_per_group = overlap.div_ceil(groups);

    // Assign runs to lanes, where a lane is a sequence of non-overlapping runs. Taking runs in order of first
    // key and reusing the lane that ended first needs no more lanes than the maximum overlap. A group's
    // overlap is at most its number of lanes.
    let mut order: Vec<&RunMeta> = runs.iter().collect();
    order.sort_by(|a, b| (&a.min_key, &a.max_key, &a.path).cmp(&(&b.min_key, &b.max_key, &b.path)));
    let mut lanes = 0;
    let mut free: BinaryHeap<Reverse<(&Bytes, usize)>> = BinaryHeap::new();
    let mut grouped: Vec<Vec<RunMeta>> = vec![Vec::new(); groups];
    for run in order {
        let lane = match free.peek() {
            Some(&Reverse((end, lane))) if *end < run.min_key => {
                free.pop();
                lane
            }
            _ => {
                lanes += 1;
                lanes - 1
            }
        };
        free.push(Reverse((&run.max_key, lane)));
        if let Some(group) = grouped.get_mut(lane / lanes_per_group) {
            group.push(run.clone());
        }
    }
    grouped.retain(|group| !group.is_empty());
    grouped
}

/// A key range to ingest, with its estimated size.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedRange {
    #[serde(with = "hex_bytes")]
    pub start: Bytes,
    /// The exclusive end key.
    #[serde(with = "hex_bytes")]
    pub end: Bytes,
    /// The estimated size of the keys and values. The estimates of all ranges add up to the exact total of
    /// the runs.
    pub bytes: u64,
    /// The estimated number of entries. The estimates of all ranges add up to the exact total of the runs.
    pub entries: u64,
}

impl PlannedRange {
    pub fn range(&self) -> KeyRange {
        KeyRange {
            start: self.start.clone(),
            end: self.end.clone(),
        }
    }
}

/// Splits the keys of `runs` into contiguous, disjoint ranges of about `target_bytes`, from the first key to
/// just after the last. Returns no ranges if there are no runs.
///
/// A range ends at a region boundary if there is one between 0.5 and 1.5 times the target size. Otherwise it
/// ends at a histogram bucket boundary of one of the runs.
pub fn plan_ranges(runs: &[RunMeta], target_bytes: u64, region_boundaries: &[Bytes]) -> Vec<PlannedRange> {
    let Some(min) = runs.iter().map(|run| &run.min_key).min() else {
        return Vec::new();
    };
    let Some(max) = runs.iter().map(|run| &run.max_key).max() else {
        return Vec::new();
    };
    let target = target_bytes.max(1);
    let end = after_key(max);

    // The candidate split points, as (key, bytes, entries, is a region boundary).
    let mut points: Vec<(&Bytes, u64, u64, bool)> = runs
        .iter()
        .flat_map(|run| run.histogram.iter())
        .map(|bucket| {
            (
                (&bucket.start).clamp(min, max),
                bucket.bytes,
                bucket.entries,
                false,
            )
        })
        .collect();
    let inner = region_boundaries.iter().filter(|key| *key > min && *key <= max);
    points.extend(inner.map(|key| (key, 0, 0, true)));
    points.sort_unstable_by_key(|point| point.0);
    let last_boundary = points.iter().rposition(|point| point.3);

    let mut ranges = Vec::new();
    let mut start = min.clone();
    let (mut bytes, mut entries) = (0u64, 0u64);
    let mut index = 0;
    while index < points.len() {
        let key = points[index].0;
        let mut boundary = false;
        let (mut added_bytes, mut added_entries) = (0, 0);
        while let Some(point) = points.get(index).filter(|point| point.0 == key) {
            added_bytes += point.1;
            added_entries += point.2;
            boundary |= point.3;
            index += 1;
        }
        // If a region boundary lies ahead, let the key range grow to 1.5 times the target size so that it can
        // end there.
        let boundary_ahead = last_boundary.is_some_and(|last| last >= index);
        let patience = if boundary_ahead {
            target + target / 2
        } else {
            target
        };
        let cut = (boundary && bytes >= target.div_ceil(2)) || bytes >= patience;
        if cut && *key > start {
            ranges.push(PlannedRange {
                start: start.clone(),
                end: key.clone(),
                bytes,
                entries,
            });
            start = key.clone();
            (bytes, entries) = (0, 0);
        }
        bytes += added_bytes;
        entries += added_entries;
    }
    ranges.push(PlannedRange {
        start,
        end,
        bytes,
        entries,
    });
    ranges
}

/// Returns the smallest key that is greater than `key`.
pub fn after_key(key: &[u8]) -> Bytes {
    let mut after = Vec::with_capacity(key.len() + 1);
    after.extend_from_slice(key);
    after.push(0);
    after.into()
}
