//! Defines the `preflight` task and plans its two steps.

use std::sync::Arc;

use futures::TryStreamExt;
use ilmenite_alter::Result;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::TableId;
use ilmenite_codec::record_range;
use ilmenite_sort::{RunSet, RunSurvey};
use ilmenite_store::KeyRange;
use ilmenite_task::{
    AwaitedKind, Cleanup, GatherInput, Plan, PlanInput, SubtaskContext, Task, TaskError, TaskKind,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::compare::{self, CompareMeta};
use super::findings::Findings;
use super::meta::PreflightMeta;
use super::scan::{self, ScanMeta};
use crate::Backfill;
use crate::inputs::parse_output;
use crate::meta::{SubtaskRange, to_value};
use crate::plan::{PlanPage, parse_cursor};
use crate::scan_plan::{ScanCursor, ScanPlanner, ScanTarget};
use crate::sizing::scan_bytes;

pub(super) const KIND: &str = "preflight";
pub(super) const STEPS: &[&str] = &["scan", "compare"];
const SCAN_STEP: usize = 0;

/// The output of a subtask of either step.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct PreflightOutput {
    /// The number of rows read from each table or partition.
    pub rows: Vec<(TableId, u64)>,
    pub findings: Findings,
    pub runs: RunSet,
}

pub struct PreflightKind(pub Arc<Backfill>);

impl PreflightKind {
    async fn plan_scan(&self, input: &GatherInput<'_>) -> Result<PlanPage, TaskError> {
        let meta = input.task.meta.parsed::<PreflightMeta>()?;
        let (at, cursor) = parse_cursor::<(usize, Option<ScanCursor>)>(input)?.unwrap_or_default();
        let pipeline = meta.pipeline(at)?;
        let (parts, cursor): (Vec<Vec<KeyRange>>, _) = if pipeline.is_sequential() {
            let ranges = pipeline.sources.iter().map(|id| record_range(*id));
            (
                vec![ranges.map(|(start, end)| KeyRange::new(start, end)).collect()],
                None,
            )
        } else {
            let planner = ScanPlanner {
                store: self.0.store(),
                targets: pipeline.sources.iter().copied().map(ScanTarget::Rows).collect(),
                ts: meta.snapshot,
                trims_to_occupied_range: true,
                rows: 0,
                slots: input.slots,
            };
            let (scans, cursor) = planner.page(cursor).await?;
            (
                scans
                    .into_iter()
                    .map(|scan| [vec![scan.range], scan.more].concat())
                    .collect(),
                cursor,
            )
        };
        let next = match cursor {
            Some(_) => Some((at, cursor)),
            None => (at + 1 < meta.pipelines.len()).then_some((at + 1, None)),
        };
        let reason = format!(
            "split the rows into {} parts for {} slots",
            parts.len(),
            input.slots
        );
        let subtasks = parts
            .into_iter()
            .map(|ranges| to_value(&ScanMeta { pipeline: at, ranges }));
        PlanPage::new(subtasks.collect::<Result<_>>()?, reason, next)
    }

    async fn plan_compare(&self, input: &GatherInput<'_>) -> Result<PlanPage, TaskError> {
        let mut survey = RunSurvey::new(KeyRange::default(), input.task.planned(SCAN_STEP) as usize);
        let mut scans = input.subtasks.stream(SCAN_STEP);
        while let Some(scan) = scans.try_next().await? {
            survey.add(
                scan.ordinal,
                parse_output::<PreflightOutput>(&scan)?.runs.summary(),
            );
        }
        let (bytes, mut subtasks) = (survey.layout().bytes, Vec::new());
        let range_bytes = self
            .0
            .tuning()
            .range_bytes
            .unwrap_or(scan_bytes(bytes, input.slots));
        for range in survey.split(range_bytes, &[]) {
            if let Some(found) = survey.inputs_in(&range.range()) {
                let inputs = SubtaskRange {
                    step: SCAN_STEP,
                    ordinals: found.inputs,
                };
                subtasks.push(to_value(&CompareMeta { range, inputs })?);
            }
        }
        Ok(PlanPage::last(
            subtasks,
            format!("{bytes} bytes of keys to compare"),
        ))
    }
}

#[boxed_async]
impl TaskKind for PreflightKind {
    fn name(&self) -> &'static str {
        KIND
    }

    fn steps(&self) -> &'static [&'static str] {
        STEPS
    }

    fn awaited(&self) -> Option<&dyn AwaitedKind> {
        Some(self)
    }

    /// Each attempt writes only its own objects.
    fn may_overlap(&self, _: &Task, _: usize) -> bool {
        true
    }

    async fn gather(&self, input: &GatherInput<'_>) -> Result<Value, TaskError> {
        let page = match input.step {
            SCAN_STEP => self.plan_scan(input).await?,
            _ => self.plan_compare(input).await?,
        };
        Ok(to_value(&page)?)
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        PlanPage::unpack(input)
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        let meta = context.task.meta.parsed::<PreflightMeta>()?;
        let output = match context.subtask.step {
            SCAN_STEP => scan::run(&self.0, &context, &meta).await?,
            _ => compare::run(&self.0, &context, &meta).await?,
        };
        Ok(to_value(&output)?)
    }

    /// Does nothing, because the sort files may be on the disk of another node. `requests` deletes them.
    async fn clean_up(&self, _: &Task) -> Result<Cleanup, TaskError> {
        Ok(Cleanup::Done)
    }
}
