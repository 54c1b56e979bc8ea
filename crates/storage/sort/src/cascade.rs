//! Merges any number of runs within any budget, by first merging them in groups as often as necessary.
//!
//! A planner spreads the merge passes over many subtasks (see `schedule`), so a cascade normally has nothing
//! to do. It is needed where the plan does not hold: on a node with less memory than planned, after the
//! budget was lowered, or if one input alone has too many runs.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use bytes::Bytes;
use ilmenite_objstore::ObjectStorage;
use ilmenite_store::{KeyRange, KvBatch};
use tokio_util::sync::CancellationToken;

use crate::duplicates::DuplicatePolicy;
use crate::error::Result;
use crate::memory_plan::{MergeMemory, RunShape, min_merge_bytes};
use crate::merge::{Merge, MergeOptions};
use crate::run::{RunMeta, overlap};
use crate::writer::RunSetWriter;

/// A merge of one key range that may write intermediate runs.
pub struct Cascade<'a> {
    pub storage: &'a ObjectStorage,
    /// The path prefix of the intermediate runs. It must be unique to this cascade.
    pub prefix: String,
    /// The memory for writing intermediate runs. It is free again when `open` returns.
    pub memory: MergeMemory,
    pub range: KeyRange,
    pub cancel: &'a CancellationToken,
}

impl Cascade<'_> {
    /// Returns a merge of `runs` that stays within `options.budget_bytes`, or that reads one run at a time if
    /// the budget is too small even for that. `progress` is called after each intermediate batch. The last
    /// intermediate runs remain under the prefix.
    pub async fn open(
        &self,
        mut runs: Vec<RunMeta>,
        options: &MergeOptions,
        mut progress: impl FnMut() + Send,
    ) -> Result<Merge> {
        runs.retain(|run| run.intersects(&self.range.start, &self.range.end));
        let mut round = 0;
        while overlap(&runs) > RunShape::from_runs(&runs).fan_in(options.budget_bytes) {
            let fan_in = RunShape::from_runs(&runs).fan_in(self.memory.read_bytes).max(2);
            let mut merged = Vec::new();
            for (number, group) in merge_groups(runs, fan_in).into_iter().enumerate() {
                let prefix = format!("{}/{round}-{number}", self.prefix);
                merged.extend(self.merge_group(&group, prefix, &mut progress).await?);
                // The inputs of the first round belong to the caller, which may need them again.
                if round > 0 {
                    let objects: Vec<String> = group.iter().flat_map(RunMeta::objects).collect();
                    self.storage.delete(&objects, self.cancel).await?;
                }
            }
            (runs, round) = (merged, round + 1);
        }
        self.merge(&runs, options.clone())
    }

    fn merge(&self, runs: &[RunMeta], mut options: MergeOptions) -> Result<Merge> {
        options.budget_bytes = options.budget_bytes.max(min_merge_bytes(runs));
        Merge::new(self.storage, runs, self.range.clone(), &options, self.cancel)
    }

    /// Merges runs into a sequence of runs that do not overlap. Duplicates are left for the final merge to
    /// report.
    pub(crate) async fn merge_group(
        &self,
        runs: &[RunMeta],
        prefix: String,
        progress: &mut (impl FnMut() + Send),
    ) -> Result<Vec<RunMeta>> {
        let options = MergeOptions {
            budget_bytes: self.memory.read_bytes,
            batch_bytes: self.memory.batch_bytes,
            duplicates: DuplicatePolicy::Allow,
        };
        let mut merge = self.merge(runs, options)?;
        let mut writer = RunSetWriter::new(self.storage, prefix, 0, self.memory.writer, self.cancel);
        let mut batch = KvBatch::new();
        while merge.next_batch(&mut batch).await? {
            writer.write(&batch).await?;
            progress();
        }
        writer.finish().await
    }
}

/// Divides runs into as few groups as possible in which at most `fan_in` runs overlap.
pub(crate) fn merge_groups(mut runs: Vec<RunMeta>, fan_in: usize) -> Vec<Vec<RunMeta>> {
    let overlap = overlap(&runs).max(1);
    let groups = overlap.div_ceil(fan_in);
    let lanes_per_group = overlap.div_ceil(groups);

    // Assign runs to lanes, where a lane is a sequence of non-overlapping runs. Taking runs in order of first
    // key and reusing the lane that ended first needs no more lanes than the maximum overlap. A group's
    // overlap is at most its number of lanes.
    runs.sort_by(|a, b| (&a.min_key, &a.max_key, &a.path).cmp(&(&b.min_key, &b.max_key, &b.path)));
    let mut lanes = 0;
    let mut free: BinaryHeap<Reverse<(Bytes, usize)>> = BinaryHeap::new();
    let mut grouped: Vec<Vec<RunMeta>> = vec![Vec::new(); groups];
    for run in runs {
        let lane = match free.peek() {
            Some(&Reverse((ref end, lane))) if *end < run.min_key => {
                free.pop();
                lane
            }
            _ => {
                lanes += 1;
                lanes - 1
            }
        };
        free.push(Reverse((run.max_key.clone(), lane)));
        grouped[(lane / lanes_per_group).min(groups - 1)].push(run);
    }
    grouped.retain(|group| !group.is_empty());
    grouped
}
