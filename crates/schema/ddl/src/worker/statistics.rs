//! Prepares the statistics of a job's new indexes and columns, so that plans stay good when they become public.

use ilmenite_alter::Result;
use ilmenite_backfill::BackfillTotals;
use ilmenite_backfill::meta::BuildMeta;
use ilmenite_stats::{IndexStatistics, write_counters};
use ilmenite_store::CommitOptions;
use tokio_util::sync::CancellationToken;

use super::Worker;
use crate::job::Job;

impl Worker {
    /// Stores the distinct value counts of the new indexes as statistics. Errors are only logged, because
    /// missing statistics must not fail the job.
    pub(super) async fn store_distinct_counts(&self, meta: &BuildMeta, totals: &BackfillTotals) {
        for counted in &totals.indexes {
            let Some(index) = meta.table.index_by_id(counted.id) else {
                continue;
            };
            let parts = index.columns.iter();
            let known = IndexStatistics {
                id: index.id,
                columns: parts.map(|part| meta.table.columns[part.offset].id).collect(),
                distinct: counted.distinct(),
            };
            if known.distinct.is_empty() {
                continue;
            }
            let (rows, options) = (totals.rows, CommitOptions::default());
            let stored = ilmenite_stats::add_index(&self.store, meta.table.id, rows, &known, options).await;
            if let Err(error) = stored {
                tracing::warn!(job = meta.job_id, %error, "failed to store the statistics of a new index; the index will be published without them");
            }
        }
    }

    /// Analyzes the shadow columns that replace columns with statistics. The rows must have been rewritten.
    /// If they have been copied under another table id, analyzes the copy's columns instead.
    pub(super) async fn analyze_rewritten_columns(
        &self,
        job: &Job,
        interrupt: &CancellationToken,
    ) -> Result<()> {
        let replacements = job
            .subjobs
            .iter()
            .filter_map(|subjob| subjob.shadow_of.zip(subjob.added_column()));
        let replacements = Vec::from_iter(replacements);
        let table = self.catalog.view().table_by_id(job.table_id).cloned();
        let (Some(table), Some(host)) = (table, self.host.get()) else {
            return Ok(());
        };
        let layout = table.target_layout().filter(|layout| !layout.converts);
        if replacements.is_empty() && layout.is_none() {
            return Ok(());
        }
        let known = ilmenite_stats::read(&self.store, &[table.id])
            .await?
            .pop()
            .flatten()
            .unwrap_or_default();
        let (analyzed, columns) = match layout {
            Some(layout) => {
                let ids = layout.table.columns.iter().map(|column| column.id);
                let old_id = |id| {
                    replacements
                        .iter()
                        .find(|(_, new)| *new == id)
                        .map_or(id, |(old, _)| *old)
                };
                (
                    layout.table.clone().into(),
                    Vec::from_iter(ids.filter(|id| known.column(old_id(*id)).is_some())),
                )
            }
            None => {
                let replaced = replacements
                    .into_iter()
                    .filter(|(old, _)| known.column(*old).is_some());
                (table.clone(), Vec::from_iter(replaced.map(|(_, shadow)| shadow)))
            }
        };
        if columns.is_empty() || write_counters::of_table(&self.store, table.id).await?.locked {
            return Ok(());
        }
        host.analyze(analyzed, columns, interrupt.clone()).await
    }
}
