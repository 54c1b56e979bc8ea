//! Plans the merge passes and the ingest of each index, from the summaries in earlier outputs.
//!
//! The outputs of read-index, or of one merge pass over one index, form a *level*. A level consists of
//! *sections*: consecutive outputs that share their keys with no other output. Read-index makes one section
//! for each large partition of a local index, and otherwise one in all. A merge pass makes one for each of
//! its key ranges.
//!
//! 1. `Planner::begin_index` finds the index's newest level and measures it. In merge-sort, the cost model
//!    then decides whether the level gets another pass.
//! 2. `Planner::split_section` surveys the next section and splits it into key ranges.
//! 3. `IndexCursor::next_subtask` gives each key range one subtask for each group of inputs. In write&ingest
//!    there is only one group.
//!
//! Each pass thus divides the number of overlapping runs by its fan-in, and multiplies the number of sections
//! by about as much. Every pass has a similar number of subtasks, although a survey retains only a bounded
//! sample.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use ilmenite_catalog::{IndexId, TableId};
use ilmenite_sort::{MAX_RANGES, MergeResources, PlannedRange, RunLayout, RunSurvey};
use ilmenite_store::KeyRange;
use ilmenite_task::{GatherInput, PAGE_SUBTASKS, TaskError};
use serde::{Deserialize, Serialize};

use crate::Backfill;
use crate::conflict_resolution::collect_read_bytes;
use crate::inputs::{SubtaskPages, subtask_runs};
use crate::meta::{
    BuildMeta, COPIES, MERGE_STEP, MergeMeta, READ_STEP, ReadOutput, SORT_STEPS, SubtaskRange, parse,
    store_error, to_value,
};
use crate::plan::{PlanPage, check_cover, parse_cursor};
use crate::sizing::merge_resources;

/// The number of an index's regions whose boundaries the ingest ranges try to follow. A new index has few.
const FOLLOWED_REGIONS: usize = 1024;

#[derive(Default, Serialize, Deserialize)]
struct SortCursor {
    /// The number of finished merge passes, and whether the current pass has any subtasks.
    passes: u32,
    has_subtasks: bool,
    /// The number of indexes whose planning has begun, and the position within the last of them.
    indexes: usize,
    index: Option<IndexCursor>,
}

/// The position in planning one pass over one index, or its ingest.
#[derive(Serialize, Deserialize)]
struct IndexCursor {
    index_id: IndexId,
    /// The size of the index, in bytes.
    bytes: u64,
    /// The pass, or `None` for the ingest.
    pass: Option<MergePass>,
    /// The sections that have not been surveyed yet.
    sections: SubtaskRange,
    /// The partition of the current section.
    partition: Option<TableId>,
    /// The parts of the current section that are too large for one subtask, and need a survey of their own.
    windows: VecDeque<GroupedRange>,
    /// The key ranges that are waiting for their subtasks, and the number that the first of them has already.
    ranges: VecDeque<GroupedRange>,
    planned_groups: u32,
    /// The outputs that the previous pass consumed, and the number of them that each subtask discards.
    consumed: SubtaskRange,
    discards: u32,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct MergePass {
    /// The ordinal of the pass's first subtask.
    level: u32,
    /// The cheapest fan-in, and the highest that fits in memory.
    fan_in: u64,
    max_fan_in: u64,
}

impl MergePass {
    /// Returns the number of equal groups into which `inputs` inputs with the given overlap are divided.
    fn groups(&self, inputs: u64, overlap: u64) -> u64 {
        let max_inputs = (inputs * self.max_fan_in / overlap.max(1)).max(1);
        let groups = overlap.div_ceil(self.fan_in).max(inputs.div_ceil(max_inputs));
        groups.min(inputs)
    }
}

/// A key range with the inputs that may have its keys.
#[derive(Serialize, Deserialize)]
struct GroupedRange {
    range: PlannedRange,
    inputs: Range<u32>,
    overlap: u64,
    groups: u32,
}

impl IndexCursor {
    fn next_subtask(&mut self) -> Option<MergeMeta> {
        let next = self.ranges.front()?;
        let groups = u64::from(next.groups);
        let bound =
            |group: u32| next.inputs.start + (next.inputs.len() as u64 * u64::from(group) / groups) as u32;
        let consumed = &mut self.consumed.ordinals;
        let discard = consumed.start..consumed.end.min(consumed.start + self.discards);
        consumed.start = discard.end;
        let subtask = MergeMeta {
            partition: self.partition,
            index_id: self.index_id,
            range: PlannedRange {
                bytes: next.range.bytes / groups,
                entries: next.range.entries / groups,
                ..next.range.clone()
            },
            inputs: Some(SubtaskRange {
                step: self.sections.step,
                ordinals: bound(self.planned_groups)..bound(self.planned_groups + 1),
            }),
            fan_in: next.overlap.div_ceil(groups),
            level: self.pass.map(|pass| pass.level),
            discard: (!discard.is_empty()).then_some(SubtaskRange {
                step: self.consumed.step,
                ordinals: discard,
            }),
            ..MergeMeta::default()
        };
        self.planned_groups += 1;
        if self.planned_groups == next.groups {
            self.ranges.pop_front();
            self.planned_groups = 0;
        }
        Some(subtask)
    }
}

/// Plans one page of a merge-sort, write&ingest or collect-conflicts step.
pub(crate) async fn plan_sort(
    engine: &Backfill,
    input: &GatherInput<'_>,
    meta: &BuildMeta,
) -> Result<PlanPage, TaskError> {
    let mut planner = Planner {
        engine,
        input,
        meta,
        reasons: Vec::new(),
        sections: None,
    };
    let ids: Vec<IndexId> = meta
        .index_ids
        .iter()
        .copied()
        .filter(|id| *id >= COPIES)
        .collect();
    let mut cursor: SortCursor = parse_cursor(input)?.unwrap_or_default();
    let mut subtasks = Vec::new();
    while subtasks.len() < PAGE_SUBTASKS {
        let Some(index) = &mut cursor.index else {
            let Some(&index_id) = ids.get(cursor.indexes) else {
                break;
            };
            let ordinal = input.task.planned(input.step) + subtasks.len() as u32;
            cursor.index = planner.begin_index(index_id, ordinal).await?;
            cursor.indexes += 1;
            continue;
        };
        if let Some(subtask) = index.next_subtask() {
            subtasks.push(to_value(&subtask)?);
            cursor.has_subtasks = true;
        } else if let Some(window) = index.windows.pop_front() {
            planner.split_window(index, window).await?;
        } else if !index.sections.ordinals.is_empty() {
            planner.split_section(index).await?;
        } else {
            cursor.index = None;
        }
    }
    let reason = match planner.reasons.is_empty() && subtasks.is_empty() {
        true => "no sorted runs".into(),
        false => planner.reasons.join("; "),
    };
    if cursor.index.is_some() || cursor.indexes < ids.len() {
        return PlanPage::new(subtasks, reason, Some(cursor));
    }
    if !planner.is_merge_step() {
        subtasks.extend(
            planner
                .statistics_subtask()
                .await?
                .as_ref()
                .map(to_value)
                .transpose()?,
        );
        return Ok(PlanPage::last(subtasks, reason));
    }
    let next_pass = cursor.has_subtasks.then(|| SortCursor {
        passes: cursor.passes + 1,
        ..SortCursor::default()
    });
    let mut page = PlanPage::new(subtasks, reason, next_pass)?;
    page.waits = true;
    Ok(page)
}

struct Planner<'a> {
    engine: &'a Backfill,
    input: &'a GatherInput<'a>,
    meta: &'a BuildMeta,
    reasons: Vec<String>,
    /// The reader of `IndexCursor::sections`. It is retained because one of its pages holds many sections.
    sections: Option<SubtaskPages<'a>>,
}

impl Planner<'_> {
    fn is_merge_step(&self) -> bool {
        self.input.step % SORT_STEPS == MERGE_STEP
    }

    /// Returns the number in this task of a step of the sort that is being planned.
    fn step(&self, step: usize) -> usize {
        self.input.step - self.input.step % SORT_STEPS + step
    }

    fn resources(&self, bytes: u64) -> MergeResources {
        let slot_bytes = self.engine.slot_budget_bytes();
        let mut resources = merge_resources(bytes, self.input.slots, slot_bytes, self.meta.use_cloud_storage);
        if self.meta.finds_conflicts() {
            resources.reader_bytes = collect_read_bytes(slot_bytes);
        }
        let tuning = self.engine.tuning();
        resources.max_fan_in = tuning.max_fan_in.unwrap_or(resources.max_fan_in);
        if let Some(bytes) = tuning.range_bytes {
            (resources.size.preferred_bytes, resources.size.max_bytes) = (bytes, bytes);
        }
        resources
    }

    /// Starts planning an index whose first subtask will have the given ordinal. Returns `None` if the index
    /// needs no subtasks in this pass or step.
    async fn begin_index(
        &mut self,
        index_id: IndexId,
        ordinal: u32,
    ) -> Result<Option<IndexCursor>, TaskError> {
        let mut levels = self.levels(index_id).await?.into_iter();
        let (level, consumed) = (
            levels.next().unwrap_or_default(),
            levels.next().unwrap_or_default(),
        );
        let layout = self.measure(index_id, &level).await?;
        if layout.runs == 0 {
            return Ok(None);
        }
        let (name, resources) = (self.meta.index_name(index_id), self.resources(layout.bytes));
        let summary = format!(
            "{name}: {} sorted runs, at most {} overlapping",
            layout.runs, layout.overlap
        );
        let mut pass = None;
        if self.is_merge_step() {
            let schedule = resources.schedule(&self.engine.storage(self.meta).await?, layout);
            if schedule.passes == 0 {
                self.reasons
                    .push(format!("{summary}; reading them together is cheapest"));
                return Ok(None);
            }
            let (passes, fan_in) = (schedule.passes, schedule.fan_in);
            self.reasons.push(format!(
                "{summary}; {passes} merge passes remain, this one with a fan-in of {fan_in}"
            ));
            pass = Some(MergePass {
                level: ordinal,
                fan_in,
                max_fan_in: schedule.max_fan_in,
            });
        } else {
            self.reasons.push(summary);
        }
        let fan_in = pass.map_or(layout.overlap, |pass| pass.fan_in);
        let min_subtasks = (layout.bytes / resources.size.for_fan_in(fan_in)).max(1);
        self.sections = None;
        Ok(Some(IndexCursor {
            index_id,
            bytes: layout.bytes,
            pass,
            sections: level,
            partition: None,
            windows: VecDeque::new(),
            ranges: VecDeque::new(),
            planned_groups: 0,
            discards: (consumed.ordinals.len() as u64).div_ceil(min_subtasks) as u32,
            consumed,
        }))
    }

    /// Returns the levels of an index, newest first. The last is that of read-index.
    async fn levels(&self, index_id: IndexId) -> Result<Vec<SubtaskRange>, TaskError> {
        let step = self.step(MERGE_STEP);
        let (mut levels, mut end) = (Vec::<SubtaskRange>::new(), self.input.task.planned(step));
        while let Some(last) = self
            .input
            .subtasks
            .page(step, end.saturating_sub(1)..end)
            .await?
            .pop()
        {
            let merge: MergeMeta = parse(&last.meta)?;
            let start = merge.level.unwrap_or(last.ordinal).min(last.ordinal);
            match (merge.level, levels.last_mut()) {
                _ if merge.index_id != index_id => {}
                // Older versions merged only some partitions of a local index. They kept the inputs, so the
                // index can be planned from those.
                (None, _) if merge.partition.is_some() => {}
                (None, Some(level)) => level.ordinals.start = start,
                _ => levels.push(SubtaskRange {
                    step,
                    ordinals: start..end,
                }),
            }
            end = start;
        }
        levels.push(SubtaskRange::for_step(self.input.task, self.step(READ_STEP)));
        Ok(levels)
    }

    /// Returns the totals of a level, with the overlap and the shape of its most demanding section.
    async fn measure(&self, index_id: IndexId, level: &SubtaskRange) -> Result<RunLayout, TaskError> {
        let mut outputs = SubtaskPages::new(self.input.subtasks, level.clone());
        let mut layout = RunLayout::default();
        while !outputs.remaining().ordinals.is_empty() {
            let mut survey = RunSurvey::without_sample(level.ordinals.len());
            self.survey_section(&mut outputs, index_id, &mut survey).await?;
            layout.append(survey.layout());
        }
        Ok(layout)
    }

    /// Adds the outputs of the next section to `survey`, and returns the section's partition.
    async fn survey_section(
        &self,
        outputs: &mut SubtaskPages<'_>,
        index_id: IndexId,
        survey: &mut RunSurvey,
    ) -> Result<Option<TableId>, TaskError> {
        let mut section: Option<(Option<TableId>, KeyRange)> = None;
        while let Some(subtask) = outputs.next().await? {
            let (partition, runs) = subtask_runs(&subtask, index_id)?;
            let partition = partition.filter(|_| !self.meta.spans_all_partitions(index_id));
            let range = match subtask.step % SORT_STEPS {
                MERGE_STEP => parse::<MergeMeta>(&subtask.meta)?.range.range(),
                _ => KeyRange::default(),
            };
            let section_key = (partition, range);
            if *section.get_or_insert_with(|| section_key.clone()) != section_key {
                outputs.put_back(subtask);
                break;
            }
            survey.add(subtask.ordinal, runs.summary());
        }
        Ok(section.and_then(|(partition, _)| partition))
    }

    /// Surveys the next section, and splits it into key ranges or, if it needs too many, into windows.
    async fn split_section(&mut self, index: &mut IndexCursor) -> Result<(), TaskError> {
        let reader = self.input.subtasks;
        let retained = self.sections.take();
        let mut outputs = retained.unwrap_or_else(|| SubtaskPages::new(reader, index.sections.clone()));
        let mut survey = RunSurvey::new(KeyRange::default(), index.sections.ordinals.len());
        index.partition = self
            .survey_section(&mut outputs, index.index_id, &mut survey)
            .await?;
        index.sections = outputs.remaining();
        self.sections = Some(outputs);
        let Some(all) = survey.inputs_in(&KeyRange::default()) else {
            return Ok(());
        };
        let (size, bytes) = (self.resources(index.bytes).size, survey.layout().bytes);
        let range_bytes = match index.pass {
            Some(pass) => size.for_fan_in(pass.fan_in) * pass.groups(all.inputs.len() as u64, all.overlap),
            None => size.for_fan_in(all.overlap),
        };
        if bytes / range_bytes < MAX_RANGES as u64 {
            let boundaries = match index.pass.is_none() && bytes > range_bytes {
                true => self.region_boundaries(index).await?,
                false => Vec::new(),
            };
            index.ranges = split(&mut survey, range_bytes, &boundaries, index.pass)?;
        } else {
            index.windows = split(&mut survey, range_bytes * MAX_RANGES as u64 / 2, &[], index.pass)?;
        }
        Ok(())
    }

    /// Splits a window into key ranges. A section has windows if many of its inputs follow each other in key
    /// order, so each window has few inputs.
    async fn split_window(&self, index: &mut IndexCursor, window: GroupedRange) -> Result<(), TaskError> {
        let mut survey = RunSurvey::new(window.range.range(), window.inputs.len());
        let inputs = SubtaskRange {
            step: index.sections.step,
            ordinals: window.inputs,
        };
        let mut outputs = SubtaskPages::new(self.input.subtasks, inputs);
        self.survey_section(&mut outputs, index.index_id, &mut survey)
            .await?;
        let fan_in = index.pass.map_or(window.overlap, |pass| pass.fan_in);
        let range_bytes = self.resources(index.bytes).size.for_fan_in(fan_in) * u64::from(window.groups);
        index.ranges = split(&mut survey, range_bytes, &[], index.pass)?;
        Ok(())
    }

    /// Returns the start keys of the regions of the current section's index, without the index prefix.
    async fn region_boundaries(&self, index: &IndexCursor) -> Result<Vec<Bytes>, TaskError> {
        let prefix = self.meta.key_prefix(index.index_id, index.partition);
        // An ingest of keys with many prefixes is split wherever the prefix changes.
        if prefix.is_empty() {
            return Ok(Vec::new());
        }
        let range = KeyRange::prefix(&prefix);
        let regions = self.engine.store().first_regions(&range, FOLLOWED_REGIONS).await;
        let starts = regions
            .map_err(store_error)?
            .into_iter()
            .skip(1)
            .map(|region| region.range.start);
        let inside = starts.filter(|key| key.starts_with(&prefix));
        Ok(inside.map(|key| key.slice(prefix.len()..)).collect())
    }

    /// Returns the subtask that merges the partial table statistics of an import's read subtasks, or `None`
    /// if they collect none.
    async fn statistics_subtask(&self) -> Result<Option<MergeMeta>, TaskError> {
        if self.meta.import.is_none() {
            return Ok(None);
        }
        let reads = SubtaskRange::for_step(self.input.task, self.step(READ_STEP));
        let first = SubtaskPages::new(self.input.subtasks, reads.clone())
            .next_output::<ReadOutput>()
            .await?;
        Ok(first.and_then(|read| read.gathered).map(|_| MergeMeta {
            index_id: COPIES,
            statistics_of: Some(reads),
            ..MergeMeta::default()
        }))
    }
}

/// Splits the surveyed keys into ranges, and omits those that no input intersects.
fn split(
    survey: &mut RunSurvey,
    range_bytes: u64,
    region_boundaries: &[Bytes],
    pass: Option<MergePass>,
) -> Result<VecDeque<GroupedRange>, TaskError> {
    let ranges = survey.split(range_bytes, region_boundaries);
    if let Some(whole) = survey.occupied_range() {
        check_cover(
            &whole,
            &ranges.iter().map(PlannedRange::range).collect::<Vec<_>>(),
        )?;
    }
    let grouped = |range: PlannedRange| {
        let found = survey.inputs_in(&range.range())?;
        let groups = pass.map_or(1, |pass| pass.groups(found.inputs.len() as u64, found.overlap));
        Some(GroupedRange {
            range,
            inputs: found.inputs,
            overlap: found.overlap,
            groups: groups as u32,
        })
    };
    Ok(ranges.into_iter().filter_map(grouped).collect())
}

#[cfg(test)]
#[test]
fn groups_fit_in_memory_and_always_reduce_the_overlap() {
    for (fan_in, max_fan_in) in [(2, 2), (5, 9), (25, 26), (25, 800)] {
        let pass = MergePass {
            level: 0,
            fan_in,
            max_fan_in,
        };
        for (inputs, runs_each) in (1..200u64).flat_map(|inputs| [1, 3, 16, 900].map(|runs| (inputs, runs))) {
            let groups = pass.groups(inputs, inputs * runs_each);
            let largest = inputs.div_ceil(groups);
            assert!(
                largest == 1 || largest * runs_each <= max_fan_in,
                "{inputs} of {runs_each}"
            );
            assert!(groups <= inputs && (groups < inputs * runs_each || groups == 1));
        }
    }
}
