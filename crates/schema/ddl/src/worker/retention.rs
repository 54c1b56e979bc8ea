//! Releases the dropped tables, indexes and columns that were retained for an undo. They are released when
//! their undo window ends, or earlier if the disk stays full.

use std::collections::BTreeSet;
use std::time::Duration;

use ilmenite_alter::{AlterAction, DdlStatement, JobRequest, JobSettings, Result, TableName};
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_codec::key::index_range;
use ilmenite_store::KeyRange;
use ilmenite_table::whole_tables;
use tokio::time::Instant;

use super::{Submitter, Worker};
use crate::job::Job;

/// How long the disk must stay full before anything is released early, and again before each further release.
/// A shorter shortage is usually caused by another program's temporary file.
const SHORTAGE_GRACE: Duration = Duration::from_secs(30);

/// A dropped table or index that is retained for an undo and occupies disk space.
#[derive(Debug, Clone, PartialEq)]
struct RetainedObject {
    until_ms: u64,
    bytes: u64,
    table: TableId,
    /// Whether the object is an index of `table`, as opposed to the dropped table itself.
    is_index: bool,
    name: String,
}

/// Returns the oldest objects that together free `shortfall` bytes. Returns none if all of them together do
/// not, because releasing them would lose data without making the store writable.
fn choose_objects_to_release(mut retained: Vec<RetainedObject>, shortfall: u64) -> Vec<RetainedObject> {
    retained.retain(|object| object.bytes > 0);
    retained.sort_by_key(|object| (object.until_ms, object.table));
    let mut freed = 0;
    let enough = retained.iter().position(|object| {
        freed += object.bytes;
        freed >= shortfall
    });
    retained.truncate(enough.map_or(0, |last| last + 1));
    // Keep an older object after all if releasing the other chosen objects frees enough space.
    for at in (0..retained.len()).rev() {
        if freed - retained[at].bytes >= shortfall {
            freed -= retained.remove(at).bytes;
        }
    }
    retained
}

impl Worker {
    /// Releases the retained objects that have expired or whose disk space is needed. `shortage_since` is the
    /// caller's record of when the current shortage of disk space began.
    pub(super) async fn release_retained(&self, shortage_since: &mut Option<Instant>) -> Result<()> {
        let now_ms = self.store.timestamp().await?.millis();
        let early = self.released_for_space(shortage_since).await?;
        let tables: BTreeSet<TableId> = early
            .iter()
            .filter(|object| !object.is_index)
            .map(|object| object.table)
            .collect();
        self.purge_dropped(|dropped| dropped.until_ms <= now_ms || tables.contains(&dropped.table.id))
            .await?;
        let view = self.catalog.view();
        let retains =
            |table: &TableInfo| !table.retained_indexes.is_empty() || !table.kept_columns.is_empty();
        let mut retaining: Vec<_> = view.all_tables().filter(|table| retains(table)).collect();
        retaining.sort_by_key(|table| table.id);
        for table in retaining {
            let released = early
                .iter()
                .filter(|object| object.is_index && object.table == table.id);
            let until_ms = released.map(|object| object.until_ms).fold(now_ms, u64::max);
            let is_due = table
                .retained_indexes
                .iter()
                .any(|retained_object| retained_object.until_ms <= until_ms)
                || table
                    .kept_columns
                    .iter()
                    .any(|retained_object| retained_object.until_ms <= now_ms);
            if let Some(schema) = view.schema_of(table.id).filter(|_| is_due) {
                let name = TableName {
                    schema: schema.name.clone(),
                    table: table.name.clone(),
                };
                let columns_until_ms = now_ms;
                self.submit_release(
                    name,
                    AlterAction::ForgetKept {
                        until_ms,
                        columns_until_ms,
                        job: None,
                        rebuilds: false,
                    },
                )
                .await?;
            }
        }
        Ok(())
    }

    async fn submit_release(&self, table: TableName, action: AlterAction) -> Result<()> {
        let request = JobRequest {
            statement: DdlStatement::AlterTable {
                table,
                actions: vec![action],
            },
            query: "(release of dropped indexes or columns that were retained for ADMIN UNDO DDL JOBS)"
                .into(),
            settings: JobSettings {
                by_administrator: true,
                ..JobSettings::default()
            },
        };
        // Do not submit the job that releases the retained indexes and columns while another job involves the
        // table. That job may be an earlier submission of the same release, or the release could block it.
        let probe = Job::new(
            0,
            request.statement.clone(),
            String::new(),
            &request.settings,
            Default::default(),
        );
        if !self
            .rows
            .jobs()
            .await?
            .iter()
            .any(|job| probe.conflicts_with(&job.value))
        {
            self.submit_job(&request, Submitter::Client).await?;
        }
        Ok(())
    }

    /// Returns the missing bytes of disk space, if the shortage has lasted long enough.
    fn lasting_shortfall(&self, shortage_since: &mut Option<Instant>) -> Option<u64> {
        fail::fail_point!("ddl::shortage::before", |_| Some(1));
        let shortfall = self.store.disk_shortfall();
        if shortfall == 0 {
            *shortage_since = None;
            return None;
        }
        if shortage_since.get_or_insert_with(Instant::now).elapsed() < SHORTAGE_GRACE {
            return None;
        }
        *shortage_since = Some(Instant::now());
        Some(shortfall)
    }

    /// Chooses the retained objects to release early because the disk is full, and logs a warning for each.
    async fn released_for_space(&self, shortage_since: &mut Option<Instant>) -> Result<Vec<RetainedObject>> {
        let Some(shortfall) = self.lasting_shortfall(shortage_since) else {
            return Ok(Vec::new());
        };
        let released = choose_objects_to_release(self.retained().await?, shortfall);
        for retained in &released {
            tracing::warn!(
                object = retained.name,
                bytes = retained.bytes,
                shortfall,
                "the disk is full: a dropped object is deleted before its undo window ends"
            );
        }
        Ok(released)
    }

    /// Returns the objects that may be released early. An index can be built again, but a table that a file needs for
    /// its rollback may not be lost.
    async fn retained(&self) -> Result<Vec<RetainedObject>> {
        let (mut all, needed) = (Vec::new(), self.steps_of_unfinished_files().await?);
        let dropped = self.rows.dropped_tables().await?.into_iter().map(|row| row.value);
        for dropped in dropped.filter(|dropped| !needed.contains(&dropped.job)) {
            all.push(RetainedObject {
                until_ms: dropped.until_ms,
                bytes: self.bytes_in(whole_tables(dropped.table.ids_in_keys())).await?,
                table: dropped.table.id,
                is_index: false,
                name: format!("table {}.{}", dropped.schema, dropped.table.name),
            });
        }
        let view = self.catalog.view();
        for table in view.all_tables() {
            for retained_object in &table.retained_indexes {
                let range = |id| {
                    let (start, end) = index_range(id, retained_object.index.id);
                    KeyRange::new(start, end)
                };
                all.push(RetainedObject {
                    until_ms: retained_object.until_ms,
                    bytes: self
                        .bytes_in(
                            table
                                .ids_of_index(&retained_object.index)
                                .into_iter()
                                .map(range)
                                .collect(),
                        )
                        .await?,
                    table: table.id,
                    is_index: true,
                    name: format!("index {} of table {}", retained_object.index.name, table.name),
                });
            }
        }
        Ok(all)
    }

    /// Returns the store's estimate of the size of the ranges.
    pub(crate) async fn bytes_in(&self, ranges: Vec<KeyRange>) -> Result<u64> {
        let mut bytes = 0;
        for range in ranges {
            let regions = self.store.regions(&range).await?;
            bytes += regions.iter().map(|region| region.approximate_bytes).sum::<u64>();
        }
        Ok(bytes)
    }
}

#[cfg(test)]
#[test]
fn the_oldest_objects_that_suffice_are_released() {
    let released = |sizes: &[u64], shortfall| -> Vec<TableId> {
        let retained = sizes.iter().enumerate().rev().map(|(at, bytes)| RetainedObject {
            until_ms: at as u64,
            bytes: *bytes,
            table: at as TableId,
            is_index: false,
            name: String::new(),
        });
        let released = choose_objects_to_release(retained.collect(), shortfall);
        released.iter().map(|one| one.table).collect()
    };
    assert_eq!(released(&[50, 50, 50], 40), [0]);
    assert_eq!(released(&[50, 50, 50], 60), [0, 1]);
    assert_eq!(released(&[1, 0, 100, 100], 60), [2]);
    assert_eq!(released(&[50, 50, 50], 151), [0; 0]);
}
