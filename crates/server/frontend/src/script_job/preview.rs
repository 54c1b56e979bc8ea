//! Explains how a job runs DML.

use ilmenite_catalog::TableInfo;
use ilmenite_error::Result;
use ilmenite_explain::preview::PreviewRow;
use ilmenite_parser::{Batch, sql};
use ilmenite_script::{BackfillKind, BackfillPlan, DmlMode};
use ilmenite_session::SessionContext;
use ilmenite_session::jobs::job_settings;

use super::submit::default_batch_rows;

/// The approximate time in which a job writes a row or one of its index entries.
const WRITE_SECONDS: f64 = 7e-6;

fn name_of(statement: &sql::Statement) -> &'static str {
    match statement {
        sql::Statement::Insert(_) => "insert",
        sql::Statement::Delete(_) => "delete",
        _ => "update",
    }
}

fn with_estimates(row: PreviewRow, rows: f64, table: &TableInfo) -> PreviewRow {
    PreviewRow {
        rows: Some(rows as u64),
        seconds: Some(rows * WRITE_SECONDS * (2 + table.indexes.len()) as f64),
        ..row
    }
}

fn batches(
    statement: &sql::Statement,
    plan: &BackfillPlan,
    (how, max_rows): (&'static str, u32),
) -> PreviewRow {
    let access = match plan.kind {
        BackfillKind::Ranges => "the rows are read in key order, and changed",
        BackfillKind::Indexed => "the rows are selected by their keys, and then changed",
        BackfillKind::Joined => "joins and subqueries are evaluated once, and the rows are then changed",
        BackfillKind::Insert => "the query runs once, and its rows are then inserted",
    };
    let info = format!("{access} in transactions of at most {max_rows} rows; reads and writes continue");
    with_estimates(
        PreviewRow::new(format!("batch {}", name_of(statement)), how, info),
        plan.rows,
        &plan.table,
    )
}

fn undo_row(ctx: &SessionContext, condition: &str) -> Result<PreviewRow> {
    Ok(match job_settings(ctx)?.undo_seconds / 3600 {
        0 => PreviewRow::new("undo", "is final", "ilmenite_ddl_undo_hours is 0"),
        hours => {
            let info = format!(
                "{condition}by ADMIN UNDO DDL JOBS, for {hours} h, with the rows that triggers and cascades change"
            );
            PreviewRow::new("undo", "can be undone", info)
        }
    })
}

pub(crate) async fn preview_backfill(ctx: &mut SessionContext, batch: &Batch) -> Result<Vec<PreviewRow>> {
    let plan = BackfillPlan::for_batch(ctx, batch).await?;
    Ok(vec![
        batches(&batch.statement, &plan, ("online", batch.rows)),
        undo_row(ctx, "")?,
    ])
}

/// Returns how a file's job runs a statement that writes to `table`.
pub(crate) async fn preview_dml(
    ctx: &mut SessionContext,
    statement: &sql::Statement,
    table: &TableInfo,
    has_parameters: bool,
) -> Result<Vec<PreviewRow>> {
    let mut rows = match DmlMode::of(ctx, statement, has_parameters).await? {
        DmlMode::Batches(plan) => vec![batches(
            statement,
            &plan,
            ("in batches", default_batch_rows(ctx)?),
        )],
        DmlMode::Transaction { rows, obstacle } => {
            let info = "it is only planned, so errors that depend on the rows are not found";
            let row = PreviewRow::new(name_of(statement), "one transaction", info);
            let row = if rows > 0.0 {
                with_estimates(row, rows, table)
            } else {
                row
            };
            let obstacle = obstacle.map(|reason| format!("it cannot run in batches, because {reason}"));
            let note = obstacle.map(|info| PreviewRow::new(name_of(statement), "holds locks", info));
            Vec::from_iter([row].into_iter().chain(note))
        }
    };
    rows.push(undo_row(ctx, "if `ilmenite apply` runs it: ")?);
    Ok(rows)
}
