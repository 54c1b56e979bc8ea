//! Implements the `finish` task, which repairs the unique index keys that DML wrote during the build
//! (reconciliation) and then verifies the build. The job submits this task once all transactions that began
//! before the last ingest have ended.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use ilmenite_alter::{DdlError, VerifyLevel};
use ilmenite_catalog::IndexId;
use ilmenite_codec::{index_range, record_range};
use ilmenite_store::{KeyRange, KvBatch, ScanOptions, Timestamp};
use ilmenite_table::{SizedKeyRange, cut_range, note_range};
use ilmenite_task::{Bottleneck, Plan, PlanInput, SubtaskContext, Task, TaskError, TaskKind};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::meta::{
    BuildMeta, COPIES, FINISH_KIND, RECONCILE_STEP, ReconcilePart, VERIFY_STEP, VerifyPart, parse,
    store_error, value,
};
use super::plan::check_cover;
use super::{Backfill, reconcile, verify};

/// The maximum number of notes (unique keys recorded by concurrent DML) that one reconcile subtask processes.
const NOTES_PER_SUBTASK: u64 = 20_000;

pub(crate) struct FinishKind(pub Arc<Backfill>);

#[derive(Debug, Serialize, Deserialize)]
struct ReconcileFacts {
    parts: Vec<ReconcilePart>,
}

#[derive(Debug, Serialize, Deserialize)]
struct VerifyFacts {
    ts: Timestamp,
    /// The key ranges to verify, each with its index id (`None` for table rows) and its regions. Empty ranges
    /// are omitted.
    sides: Vec<(Option<IndexId>, KeyRange, Vec<SizedKeyRange>)>,
}

#[async_trait]
impl TaskKind for FinishKind {
    fn name(&self) -> &'static str {
        FINISH_KIND
    }

    fn steps(&self) -> &'static [&'static str] {
        &["reconcile", "verify"]
    }

    async fn gather(&self, task: &Task, step: usize) -> Result<Value, TaskError> {
        let meta: BuildMeta = parse(&task.meta)?;
        match step {
            RECONCILE_STEP => Ok(value(&self.0.reconcile_facts(&meta).await?)?),
            _ => Ok(value(&self.0.verify_facts(&meta).await?)?),
        }
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        match input.step {
            RECONCILE_STEP => {
                let facts: ReconcileFacts = parse(&input.facts)?;
                let subtasks = facts.parts.iter().map(value).collect::<Result<Vec<_>, _>>()?;
                let reason = if subtasks.is_empty() {
                    "no unique index keys were written during the build".into()
                } else {
                    format!(
                        "{} ranges of unique keys that were written during the build",
                        subtasks.len()
                    )
                };
                Ok(Plan { subtasks, reason })
            }
            VERIFY_STEP => {
                let facts: VerifyFacts = parse(&input.facts)?;
                let meta: BuildMeta = parse(&input.task.meta)?;
                let mut subtasks = Vec::new();
                for (index_id, whole, pieces) in &facts.sides {
                    let ranges = cut_range(whole, pieces, input.slots);
                    check_cover(whole, &ranges)?;
                    let rows = meta.rows.div_ceil(ranges.len() as u64);
                    for range in ranges {
                        subtasks.push(value(&VerifyPart {
                            index_id: *index_id,
                            range,
                            ts: facts.ts,
                            rows,
                        })?);
                    }
                }
                let reason = format!(
                    "{} ranges of rows and index entries to verify at timestamp {}",
                    subtasks.len(),
                    facts.ts
                );
                Ok(Plan { subtasks, reason })
            }
            step => Err(DdlError::bug(format!("the 'finish' task has no step {step}")).into()),
        }
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        let meta: BuildMeta = parse(&context.task.meta)?;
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

    /// Does nothing, because this task writes nothing to object storage. Its input, the unique keys that DML
    /// recorded during the build, is deleted when the job ends.
    async fn clean_up(&self, _: &Task) -> Result<(), TaskError> {
        Ok(())
    }
}

impl Backfill {
    /// Splits the notes (the keys that DML recorded during the build) of each unique index into ranges, one
    /// per reconcile subtask. A split may fall between two notes for the same key. That key is then
    /// reconciled twice, with the same result.
    async fn reconcile_facts(&self, meta: &BuildMeta) -> Result<ReconcileFacts, TaskError> {
        let ts = self.store().timestamp().await.map_err(store_error)?;
        let mut parts = Vec::new();
        // Skip indexes that have no `building_job`. They were already reconciled before the job paused to
        // wait for `ADMIN COMPLETE DDL JOBS`.
        for index in meta.indexes().filter(|i| i.unique && i.building_job.is_some()) {
            let all = note_range(meta.table.id, index.id);
            let options = ScanOptions {
                key_only: true,
                ..Default::default()
            };
            let mut scan = self.store().scan(all.clone(), ts, options).map_err(store_error)?;
            let mut batch = KvBatch::new();
            let mut start = all.start.clone();
            let mut notes = 0;
            while scan.next_batch(&mut batch).await.map_err(store_error)? {
                for (key, _) in batch.iter() {
                    if notes == NOTES_PER_SUBTASK {
                        let end = Bytes::copy_from_slice(key);
                        let range = KeyRange {
                            start: std::mem::replace(&mut start, end.clone()),
                            end,
                        };
                        parts.push(ReconcilePart {
                            index_id: index.id,
                            range,
                            ts,
                        });
                        notes = 0;
                    }
                    notes += 1;
                }
            }
            if notes > 0 {
                parts.push(ReconcilePart {
                    index_id: index.id,
                    range: KeyRange { start, end: all.end },
                    ts,
                });
            }
        }
        Ok(ReconcileFacts { parts })
    }

    async fn verify_facts(&self, meta: &BuildMeta) -> Result<VerifyFacts, TaskError> {
        let ts = self.store().timestamp().await.map_err(store_error)?;
        let mut sides = Vec::new();
        if meta.is_in_place() {
            for range in self.pending_ingests()?.ranges(meta.snapshot) {
                let regions = self.store().regions(&range).await.map_err(store_error)?;
                sides.push((
                    Some(COPIES),
                    range,
                    regions.into_iter().map(SizedKeyRange::of).collect(),
                ));
            }
        } else if meta.verify == VerifyLevel::Full {
            // An import already knows the checksum of the rows that it produced, so it needs no scan of
            // source rows.
            let rows = meta.ids_read().into_iter().filter(|_| meta.import.is_none());
            let range = |(start, end): (Vec<u8>, Vec<u8>)| KeyRange::new(start, end);
            let mut ranges: Vec<(Option<IndexId>, KeyRange)> =
                rows.map(|id| (None, range(record_range(id)))).collect();
            let copied = meta.ranges_copied().into_iter();
            ranges.extend(copied.map(|range| (Some(COPIES), range)));
            for index in meta.indexes() {
                let tables = meta.table.ids_of_index(index).into_iter();
                ranges.extend(tables.map(|id| (Some(index.id), range(index_range(id, index.id)))));
            }
            for (index_id, all) in ranges {
                if let Some(range) = self.occupied_range(&all, ts).await? {
                    let regions = self.store().regions(&range).await.map_err(store_error)?;
                    // Verify the whole key range of the table or index, not just the part between its first
                    // and last key. The build limited its scan with the same search for the first and last
                    // key, so a bug in that search would otherwise go unnoticed.
                    sides.push((
                        index_id,
                        all,
                        regions.into_iter().map(SizedKeyRange::of).collect(),
                    ));
                }
            }
        }
        Ok(VerifyFacts { ts, sides })
    }
}
