//! Collects and stores the statistics of one table, in a session or as a job.
//!
//! The job has one step, and starts over if it is interrupted. It has nothing to revert, because the statistics change
//! only at its end.

use std::sync::{Arc, Weak};

use ilmenite_alter::{JobDescription, TableName};
use ilmenite_base::cpu;
use ilmenite_catalog::{ColumnId, TableId};
use ilmenite_error::{Error, Result};
use ilmenite_job::{JobContext, JobKind, RevertOutcome, StepOutcome};
use ilmenite_plan::Privilege;
use ilmenite_session::NodeServices;
use ilmenite_session::auto_analyze::{gather, keep_gathered, take_memory};
use ilmenite_stats::{StatisticsCollector, StatisticsDetail};
use ilmenite_task::hold_point;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

#[derive(Serialize, Deserialize)]
pub(crate) struct Analysis {
    pub name: TableName,
    pub table: TableId,
    /// The columns to analyze, or `None` for all.
    pub only: Option<Vec<ColumnId>>,
    pub detail: StatisticsDetail,
    /// Whether the table then counts as analyzed. It does not if the statistics of other columns remain stale.
    pub is_complete: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct AnalyzedRows {
    pub sampled: u64,
    pub rows: u64,
}

impl Analysis {
    /// Scans the table with `memory_bytes` for its sample, and calls `seen` with the number of rows so far.
    pub(super) async fn run(
        &self,
        engine: &NodeServices,
        memory_bytes: u64,
        cancel: CancellationToken,
        seen: impl Fn(u64) + Send + Sync + 'static,
    ) -> Result<AnalyzedRows> {
        let table = engine.catalog.view().table_by_id(self.table).cloned();
        let table = table.ok_or_else(Error::table_changed)?;
        let collector = StatisticsCollector {
            store: engine.store.clone(),
            table: table.clone(),
            only: self.only.clone(),
            detail: self.detail,
            memory_bytes,
            cancel,
        };
        let gathered = gather(engine, collector, cpu::count(), seen);
        let found = if self.is_complete {
            keep_gathered(engine, table.id, gathered).await?
        } else {
            let found = gathered.await?;
            super::keep_changed(engine, &table, &found).await?;
            found
        };
        Ok(AnalyzedRows {
            sampled: found.sampled,
            rows: found.rows,
        })
    }
}

pub(crate) struct AnalyzeJob(pub Weak<NodeServices>);

impl JobKind for AnalyzeJob {
    type State = Analysis;

    fn name(&self) -> &'static str {
        "analyze table"
    }

    fn describe(&self, analysis: &Analysis) -> JobDescription {
        JobDescription {
            target: None,
            table: Some(analysis.name.clone()),
            privilege: Privilege::Insert.as_str().into(),
        }
    }

    async fn step(&self, context: &mut JobContext, analysis: &mut Analysis) -> Result<StepOutcome> {
        let engine = self.0.upgrade().ok_or_else(Error::query_interrupted)?;
        engine.catalog.refresh().await?;
        hold_point("analyze", &context.stop)
            .await
            .map_err(|_| Error::query_interrupted())?;
        let memory = take_memory(&Arc::default())?;
        let job = context.job.clone();
        let seen = move |rows| job.status.lock().rows = rows;
        let found = Box::pin(analysis.run(&engine, memory.bytes(), context.stop.clone(), seen)).await?;
        context.job.status.lock().rows = found.rows;
        Ok(StepOutcome::Done(serde_json::json!(found)))
    }

    async fn revert(&self, _: &JobContext, _: &Analysis) -> Result<RevertOutcome> {
        Ok(RevertOutcome::Reverted)
    }
}
