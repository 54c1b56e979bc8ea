//! Finds the data that a schema change would discard, for EXPLAIN.

use ilmenite_alter::schema::{SubJob, begin_alter, lossy_columns};
use ilmenite_alter::{AlterAction, DdlStatement, PartitionChange, Result, TableName};
use ilmenite_catalog::{SchemaView, TableInfo};
use ilmenite_codec::key::record_range;
use ilmenite_store::KeyRange;

use crate::estimate::{Estimator, MAX_ROWS_COUNTED_ON_REQUEST};
use crate::job::Job;

/// The maximum number of rows that EXPLAIN counts to report data loss, over all tables of a statement. Beyond
/// that, it uses estimates.
const MAX_COUNTED_ROWS: u64 = MAX_ROWS_COUNTED_ON_REQUEST;

/// Data that a schema change discards.
#[derive(Debug, Clone, PartialEq)]
pub struct DataLoss {
    /// A description of the data, such as "the values of column x".
    pub what: String,
    /// The number of affected rows.
    pub rows: u64,
    /// The statement that restores the data during the undo window; `None` if the loss is permanent.
    pub undo: Option<&'static str>,
}

/// Describes the data that the clauses of an ALTER TABLE discard.
pub fn discarded_by_alter(table: &TableInfo, actions: &[AlterAction]) -> Result<Vec<String>> {
    let (subjobs, after) = begin_alter(&mut table.clone(), 0, actions, "UTC")?;
    let dropped = subjobs.iter().filter_map(SubJob::dropped_column);
    let dropped = dropped
        .filter_map(|id| table.column_by_id(id))
        .filter(|column| !column.is_generated());
    let mut lost: Vec<String> = dropped
        .map(|column| format!("the values of column {}", column.name))
        .collect();
    let lossy = lossy_columns(table, &after).into_iter();
    lost.extend(lossy.map(|column| match column.is_generated() {
        true => format!(
            "the values of column {}, which are replaced by computed ones",
            column.name
        ),
        false => format!(
            "the precision that the new type of column {} cannot represent",
            column.name
        ),
    }));
    Ok(lost)
}

/// Returns the data that the job would discard. The job's statement must be valid.
pub(super) async fn data_losses(
    estimator: &Estimator<'_>,
    view: &SchemaView,
    job: &Job,
) -> Result<Vec<DataLoss>> {
    let table = |name: &TableName| {
        view.table(&name.schema.lower, &name.table.lower)
            .map(|table| &**table)
    };
    let retained = |statement| (job.undo_seconds > 0).then_some(statement);
    let all_rows = |table: &TableInfo| format!("all rows of table {}", table.name);
    // Each item has a description of the loss, the table or partitions that hold the rows, and the
    // statement that restores them.
    let mut lost: Vec<(String, TableInfo, Option<&'static str>)> = Vec::new();
    match &job.statement {
        DdlStatement::DropTables { tables, .. } => {
            let tables = tables.iter().filter_map(table);
            lost.extend(tables.map(|table| (all_rows(table), table.clone(), retained("RECOVER TABLE"))));
        }
        DdlStatement::TruncateTable { table: name } => {
            lost.extend(
                table(name).map(|table| (all_rows(table), table.clone(), retained("FLASHBACK TABLE"))),
            );
        }
        DdlStatement::DropDatabase { name, .. } => {
            let tables = sorted_tables(view, &name.lower).into_iter();
            lost.extend(tables.map(|table| (all_rows(&table), table, retained("FLASHBACK DATABASE"))));
        }
        DdlStatement::AlterPartitions {
            table: name,
            change: PartitionChange::Drop(names) | PartitionChange::Truncate(names),
            ..
        } => {
            if let Some(mut table) = table(name).cloned() {
                let what = format!("all rows of the named partitions of table {}", table.name);
                for partitioning in table.partition.iter_mut().filter(|_| !names.is_empty()) {
                    partitioning
                        .definitions
                        .retain(|definition| names.iter().any(|name| name.lower == definition.name.lower));
                }
                // Clear the table id, so that the rows of the selected partitions are not estimated from
                // the statistics of the whole table.
                table.id = 0;
                lost.push((what, table, retained("FLASHBACK TABLE")));
            }
        }
        DdlStatement::AlterTable { table: name, actions } => {
            if let Some(table) = table(name) {
                let discarded = discarded_by_alter(table, actions)?;
                let undo = retained("ADMIN UNDO DDL JOBS");
                lost.extend(discarded.into_iter().map(|what| (what, table.clone(), undo)));
            }
        }
        _ => {}
    }
    let (mut losses, mut max_counted_rows) = (Vec::new(), MAX_COUNTED_ROWS);
    for (what, table, undo) in lost.into_iter().filter(|(_, table, _)| table.has_rows()) {
        let mut regions = Vec::new();
        for (start, end) in table.physical_ids().map(record_range) {
            regions.extend(estimator.store.regions(&KeyRange::new(start, end)).await?);
        }
        let (rows, _) = estimator
            .count_rows(&table, &Vec::from_iter(&regions), max_counted_rows)
            .await?;
        max_counted_rows = max_counted_rows.saturating_sub(rows);
        losses.push(DataLoss { what, rows, undo });
    }
    Ok(losses)
}

fn sorted_tables(view: &SchemaView, schema: &str) -> Vec<TableInfo> {
    let mut tables: Vec<TableInfo> = view.tables(schema).map(|table| TableInfo::clone(table)).collect();
    tables.sort_by(|a, b| a.name.cmp(&b.name));
    tables
}
