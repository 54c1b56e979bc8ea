//! Plans the batches of a backfill that reads a snapshot. They share one plan, and so the results of its subqueries.

use std::sync::Arc;

use ilmenite_catalog::SchemaVersion;
use ilmenite_error::{Error, Result};
use ilmenite_executor::scans_of;
use ilmenite_expr::EvalContext;
use ilmenite_parser::sql::Statement;
use ilmenite_planner::PlanMode;
use ilmenite_store::Timestamp;

use super::{StatementTables, plan};
use crate::context::SessionContext;
use crate::journal::BatchPlan;
use crate::summary::recorder::DigestedPlan;

/// Returns the plan for the present batch. `version` is the schema's version from before `tables` were resolved.
pub(super) async fn plan_batch(
    ctx: &mut SessionContext,
    statement: &Statement,
    (tables, version): (&StatementTables, Option<SchemaVersion>),
    eval: &EvalContext,
    snapshot: Timestamp,
) -> Result<Arc<DigestedPlan>> {
    let present = ctx.engine.catalog.view().version();
    let known = ctx
        .txn
        .recorder
        .as_mut()
        .and_then(|recorder| recorder.batch_plan.take());
    let batch_plan = match known.filter(|known| known.version == present) {
        Some(known) => known,
        None => {
            let planned = plan(ctx, statement, tables, eval, snapshot, PlanMode::default()).await?;
            let is_rewritten = |scan: &&ilmenite_plan::TableScan| {
                scan.raw_slot.is_none() && scan.table.rows_since > snapshot.0
            };
            if scans_of(&planned).iter().any(is_rewritten) {
                return Err(Error::table_changed());
            }
            BatchPlan {
                version: version.unwrap_or_default(),
                plan: DigestedPlan::new(planned),
                results: Arc::default(),
            }
        }
    };
    let plan = batch_plan.plan.clone();
    if let Some(recorder) = &mut ctx.txn.recorder
        && let Some(batch) = &recorder.batch
    {
        *batch.shared.lock() = batch_plan.results.clone();
        recorder.batch_plan = Some(batch_plan);
    }
    Ok(plan)
}
