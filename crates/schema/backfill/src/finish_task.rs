//! Implements the `finish` task, which repairs the unique index keys that DML wrote during the build
//! (reconciliation) and then verifies the build. The job submits this task once all transactions that began
//! before the last ingest have ended.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_alter::{DdlError, VerifyLevel};
use ilmenite_boxed_async::boxed_async;
use ilmenite_store::{KeyRange, KvBatch, ScanOptions, Timestamp};
use ilmenite_table::note_range;
use ilmenite_task::{
    Bottleneck, Cleanup, GatherInput, Plan, PlanInput, SubtaskContext, Task, TaskError, TaskKind,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::meta::{
    BuildMeta, FINISH_KIND, RECONCILE_STEP, ReconcilePart, VERIFY_STEP, VerifyPart, store_error, to_value,
};
use crate::plan::{PlanPage, parse_cursor};
use crate::scan_plan::{ScanCursor, ScanPlanner, ScanTarget};
use crate::{Backfill, reconcile, verify};

/// The maximum number of notes (unique keys recorded by concurrent DML) that one reconcile subtask processes.
const NOTES_PER_SUBTASK: usize = 20_000;
/// The number of reconcile subtasks in one page of the plan. The planner scans all of their notes.
const RECONCILE_PAGE_SUBTASKS: usize = 32;

pub struct FinishKind(pub Arc<Backfill>);

#[derive(Serialize, Deserialize)]
struct ReconcileCursor {
    ts: Timestamp,
    /// The number of unique indexes that are finished, and the key at which the notes of the next continue.
    indexes: usize,
    next_key: Bytes,
}

#[derive(Serialize, Deserialize)]
struct VerifyCursor {
    ts: Timestamp,
    scan: ScanCursor,
}

#[boxed_async]
impl TaskKind for FinishKind {
    fn name(&self) -> &'static str {
        FINISH_KIND
    }

    fn steps(&self) -> &'static [&'static str] {
        &["reconcile", "verify"]
    }

    /// Verification only reads. Reconciliation writes, and must have ended when verification begins.
    fn may_overlap(&self, _: &Task, step: usize) -> bool {
        step == VERIFY_STEP
    }

    async fn gather(&self, input: &GatherInput<'_>) -> Result<Value, TaskError> {
        let meta = input.task.meta.parsed::<BuildMeta>()?;
        let page = match input.step {
            RECONCILE_STEP => self.plan_reconcile(input, &meta).await?,
            _ => self.plan_verify(input, &meta).await?,
        };
        Ok(to_value(&page)?)
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        PlanPage::unpack(input)
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        let meta = context.task.meta.parsed::<BuildMeta>()?;
        self.0.load_models(&meta).await?;
        let work = async {
            match context.subtask.step {
                RECONCILE_STEP => reconcile::run(&self.0, &context, &meta).await,
                VERIFY_STEP => verify::run(&self.0, &context, &meta).await,
                step => Err(DdlError::bug(format!("the 'finish' task has no step {step}")).into()),
            }
        };
        // The reconcile and verify steps wait only for the store, so the store is reported as the bottleneck
        // for all of their waiting time.
        context.report.waiting_for(Bottleneck::Store, work).await
    }

    /// Only drops the cached job settings, because this task writes no objects. Its input, the unique keys
    /// that DML recorded during the build, is deleted when the job ends.
    async fn clean_up(&self, task: &Task) -> Result<Cleanup, TaskError> {
        self.0.forget_settings(task.meta.parsed::<BuildMeta>()?.job_id);
        Ok(Cleanup::Done)
    }
}

impl FinishKind {
    /// Splits the notes (the keys that DML recorded during the build) of each unique index into ranges, one
    /// per reconcile subtask. A split may fall between two notes for the same key. That key is then
    /// reconciled twice, with the same result.
    async fn plan_reconcile(&self, input: &GatherInput<'_>, meta: &BuildMeta) -> Result<PlanPage, TaskError> {
        let mut cursor = match parse_cursor(input)? {
            Some(cursor) => cursor,
            None => ReconcileCursor {
                ts: self.0.store().timestamp().await.map_err(store_error)?,
                indexes: 0,
                next_key: Bytes::new(),
            },
        };
        // Skip indexes that have no `building_job`. They were already reconciled before the job paused to
        // wait for `ADMIN COMPLETE DDL JOBS`.
        let building = meta
            .indexes()
            .filter(|index| index.unique && index.building_job.is_some());
        let ids: Vec<_> = building.map(|index| index.id).collect();
        let mut subtasks = Vec::new();
        while subtasks.len() < RECONCILE_PAGE_SUBTASKS
            && let Some(&index_id) = ids.get(cursor.indexes)
        {
            let mut range = note_range(meta.table.id, index_id);
            range.start = range.start.max(std::mem::take(&mut cursor.next_key));
            let (notes, next_key) = self.first_notes(range.clone(), cursor.ts).await?;
            match next_key {
                Some(key) => (range.end, cursor.next_key) = (key.clone(), key),
                None => cursor.indexes += 1,
            }
            if notes > 0 {
                let ts = cursor.ts;
                subtasks.push(to_value(&ReconcilePart { index_id, range, ts })?);
            }
        }
        let reason = match subtasks.len() {
            0 => "no unique index keys were written during the build".into(),
            ranges => format!("{ranges} ranges of unique keys that were written during the build"),
        };
        PlanPage::new(subtasks, reason, (cursor.indexes < ids.len()).then_some(cursor))
    }

    /// Counts the notes that one subtask takes from the start of `range`, and returns the next note, if any.
    async fn first_notes(&self, range: KeyRange, ts: Timestamp) -> Result<(usize, Option<Bytes>), TaskError> {
        let options = ScanOptions {
            key_only: true,
            limit: NOTES_PER_SUBTASK + 1,
            ..Default::default()
        };
        let mut scan = self.0.store().scan(range, ts, options).map_err(store_error)?;
        let (mut batch, mut notes) = (KvBatch::new(), 0);
        while scan.next_batch(&mut batch).await.map_err(store_error)? {
            if notes + batch.len() > NOTES_PER_SUBTASK {
                let next = Bytes::copy_from_slice(batch.key(NOTES_PER_SUBTASK - notes));
                return Ok((NOTES_PER_SUBTASK, Some(next)));
            }
            notes += batch.len();
        }
        Ok((notes, None))
    }

    async fn plan_verify(&self, input: &GatherInput<'_>, meta: &BuildMeta) -> Result<PlanPage, TaskError> {
        let (ts, cursor) = match parse_cursor(input)? {
            Some(VerifyCursor { ts, scan }) => (ts, Some(scan)),
            None => (self.0.store().timestamp().await.map_err(store_error)?, None),
        };
        let planner = ScanPlanner {
            store: self.0.store(),
            targets: self.verified_targets(meta)?,
            ts,
            // Verify the whole key range of the table or index, not just the part between its first and last
            // key. The build limited its scan with the same search for the first and last key, so a bug in
            // that search would otherwise go unnoticed.
            trims_to_occupied_range: false,
            rows: meta.rows,
            slots: input.slots,
        };
        let (scans, next) = planner.page(cursor).await?;
        let mut subtasks = Vec::new();
        for scan in scans {
            subtasks.push(to_value(&VerifyPart {
                index_id: scan.index_id,
                range: scan.range,
                more: scan.more,
                ts,
                rows: scan.rows,
            })?);
        }
        let reason = format!(
            "{} ranges of rows and index entries to verify at timestamp {ts}",
            subtasks.len()
        );
        PlanPage::new(subtasks, reason, next.map(|scan| VerifyCursor { ts, scan }))
    }

    fn verified_targets(&self, meta: &BuildMeta) -> Result<Vec<ScanTarget>, TaskError> {
        let mut targets = Vec::new();
        if meta.is_in_place() {
            let ranges = self.0.pending_ingests()?.ranges(meta.snapshot);
            targets.extend(ranges.into_iter().map(ScanTarget::Pending));
        } else if meta.verify == VerifyLevel::Full {
            // An import already knows the checksum of the rows that it produced, so it needs no scan of
            // source rows.
            if meta.import.is_none() {
                targets.extend(meta.source_table_ids().into_iter().map(ScanTarget::Rows));
            }
            targets.extend(meta.copy_target_ranges().into_iter().map(ScanTarget::Copies));
            for index in meta.indexes() {
                let tables = meta.table.ids_of_index(index).into_iter();
                targets.extend(tables.map(|id| ScanTarget::Index(id, index.id)));
            }
        }
        Ok(targets)
    }
}
