//! Explains a backfill.

use ilmenite_catalog::{ReferentialAction, TableInfo};
use ilmenite_error::Result;
use ilmenite_parser::{Batch, sql};
use ilmenite_session::SessionContext;
use ilmenite_table::referenced_columns;

use super::backfill_plan::BackfillPlan;
use crate::schema_change::{FindingKind, PreviewRow, job_settings};

/// Returns a finding if assigning these columns cascades to other rows. An undo could restore neither the parent nor
/// its children first.
pub(crate) fn rekeying_cascade(table: &TableInfo, assigned: &[usize]) -> Option<PreviewRow> {
    let cascading = table
        .foreign_keys
        .referred_by
        .iter()
        .filter(|key| key.on_update == ReferentialAction::Cascade);
    let column = cascading
        .flat_map(|key| referenced_columns(table, key))
        .find(|at| assigned.contains(at))?;
    let info = format!(
        "changes of {} cascade to other rows; an undo leaves the rows with children as they are, and lists them",
        table.columns[column].name
    );
    Some(PreviewRow::new("undo", "is incomplete", info).found(FindingKind::Irreversible))
}

pub(crate) async fn preview_backfill(ctx: &mut SessionContext, batch: &Batch) -> Result<Vec<PreviewRow>> {
    let plan = BackfillPlan::for_batch(ctx, batch).await?;
    let change = match batch.statement {
        sql::Statement::Delete(_) => "batch delete",
        _ => "batch update",
    };
    let info = format!(
        "the rows are read in key order, in transactions of at most {} rows; reads and writes continue",
        batch.rows
    );
    let mut rows = vec![PreviewRow {
        rows: Some(plan.rows as u64),
        ..PreviewRow::new(change, "online", info)
    }];
    rows.push(match job_settings(ctx)?.undo_seconds / 3600 {
        0 => PreviewRow::new("undo", "is final", "ilmenite_ddl_undo_hours is 0"),
        hours => {
            let info = format!(
                "by ADMIN UNDO DDL JOBS, for {hours} h, with the rows that triggers and cascades change"
            );
            PreviewRow::new("undo", "can be undone", info)
        }
    });
    rows.extend(rekeying_cascade(&plan.table, &plan.assigned));
    Ok(rows)
}
