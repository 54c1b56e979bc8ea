//! Takes a local unique index out of service when a replicated row violates it.
//!
//! The source has accepted the row, so the replica must store it. A unique index has room for only one row
//! per value, and queries rely on that. The row is therefore applied only after the index has left the states
//! in which writers maintain it:
//!
//! - An index that is being built is rolled back, and its job fails with error 1062.
//! - A public index is dropped. A non-unique index of the same name is then built in the background.
//!
//! Every step can be repeated, so a batch that meets the same duplicate after a crash continues the work.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::schema::index_spec;
use ilmenite_alter::{AlterAction, DdlError, DdlStatement, JobOrigin, JobRequest, JobSettings, TableName};
use ilmenite_base::{ErrorClass, clock};
use ilmenite_catalog::{IndexId, IndexInfo, SchemaState, TableId, TableInfo};
use ilmenite_error::{Error, Result};
use ilmenite_session::{NodeServices, ReplicaDuplicate};
use ilmenite_store::{Check, Transaction, TxnMode, rows};
use ilmenite_types::identifier;

use super::target::TargetTable;

/// The interval at which the jobs are examined while the schema version does not change.
const POLL: Duration = Duration::from_secs(1);

/// A replicated row that has the same value as another row in a local unique index.
pub(super) struct Violation {
    table: TableId,
    index: IndexId,
    report: ReplicaDuplicate,
}

impl Violation {
    pub(super) fn new(table: &TargetTable, index: &IndexInfo, entry: String, position: &str) -> Self {
        Violation {
            table: table.info().id,
            index: index.id,
            report: ReplicaDuplicate {
                database: table.database.clone(),
                table: table.info().name.original.clone(),
                index: index.name.original.clone(),
                entry,
                position: position.to_owned(),
                unix_millis: clock::wall_ms(),
            },
        }
    }

    /// Returns a job that applies `action` to the violated index. `clause` is the action's SQL text.
    fn job(&self, action: AlterAction, clause: &str, origin: JobOrigin) -> JobRequest {
        let ReplicaDuplicate { database, table, .. } = &self.report;
        let name = format!("{}.{}", identifier(database), identifier(table));
        JobRequest {
            statement: DdlStatement::AlterTable {
                table: TableName::new(database, table),
                actions: vec![action],
            },
            query: format!("ALTER TABLE {name} {clause} /* see information_schema.replica_duplicates */"),
            settings: JobSettings {
                submitted_by: "system user".into(),
                by_administrator: true,
                origin,
                ..JobSettings::default()
            },
        }
    }
}

/// Reports the duplicate, and returns once writers no longer add entries to the index.
pub(super) async fn withdraw(engine: &Arc<NodeServices>, violation: &Violation) -> Result<()> {
    report(engine, violation).await?;
    let mut versions = engine.catalog.changed();
    let (mut drop_job, mut replacement) = (None, None);
    loop {
        versions.mark_unchanged();
        let view = engine.catalog.view();
        let table = view.table_by_id(violation.table);
        let index = table.and_then(|table| table.index_by_id(violation.index));
        let Some((table, index)) = table.zip(index).filter(|(_, index)| index.state.writes()) else {
            break;
        };
        fail_builds(engine, table, index, &violation.report).await?;
        match drop_job {
            None if index.state == SchemaState::Public => {
                let clause = format!("DROP INDEX {}", identifier(&index.name.original));
                let action = AlterAction::DropIndex {
                    name: index.name.clone(),
                    if_exists: true,
                };
                let request = violation.job(action, &clause, JobOrigin::Replication);
                drop_job = Some(engine.ddl.submit(request).await?);
                replacement = non_unique(table, index, violation);
            }
            None => {}
            Some(id) => {
                let job = engine.ddl.job_details(id).await?;
                if let Some(job) = job.filter(|job| job.state.is_finished()) {
                    job.record.error.map_or(Ok(()), Err)?;
                    // The index remains if it was renamed while the job was queued.
                    drop_job = None;
                }
            }
        }
        if let Ok(Err(_)) = tokio::time::timeout(POLL, versions.changed()).await {
            return Err(Error::server_shutdown());
        }
    }
    if let Some(request) = replacement
        && let Err(error) = engine.ddl.submit(request).await
    {
        let index = &violation.report.index;
        tracing::warn!(%index, %error, "cannot replace a local unique index with a non-unique index");
    }
    Ok(())
}

/// Stores and logs the report. Only the DDL owner may, because a former owner may have applied stale rows.
async fn report(engine: &NodeServices, violation: &Violation) -> Result<()> {
    let term = engine.catalog.owner_term().ok_or_else(Error::lease_lost)?;
    let (guard, report) = (term.guard(), &violation.report);
    let mut txn = Transaction::begin(&engine.store, TxnMode::Optimistic).await?;
    txn.require(guard.key, guard.value);
    let key = ReplicaDuplicate::key(violation.table, violation.index);
    txn.put(key, rows::encode(report)?, Check::None)?;
    match txn.commit(engine.catalog.commit_options()?).await {
        Err(ilmenite_store::Error::PreconditionFailed { .. }) => return Err(Error::lease_lost()),
        committed => committed?,
    };
    tracing::warn!(
        database = %report.database,
        table = %report.table,
        index = %report.index,
        position = %report.position,
        "a replicated row is a duplicate in a local unique index; the index stops being unique"
    );
    Ok(())
}

/// Fails the job that builds the violated index. If that index is public, fails the builds of the table's
/// other local indexes instead, because the drop and therefore replication would wait for them.
async fn fail_builds(
    engine: &NodeServices,
    table: &TableInfo,
    violated: &IndexInfo,
    report: &ReplicaDuplicate,
) -> Result<()> {
    let key = format!("{}.{}", table.name, violated.name);
    let is_public = violated.state == SchemaState::Public;
    let error = match is_public {
        true => DdlError::Internal {
            class: ErrorClass::User,
            message: format!(
                "the job was cancelled because the replica must drop the unique index '{key}', which a \
                 replicated row violates; run the statement again"
            ),
        },
        false => DdlError::DuplicateEntry {
            entry: report.entry.clone(),
            key,
        },
    };
    for row in engine.ddl.jobs(0).await? {
        if row.is_subjob || row.table_id != table.id {
            continue;
        }
        let Some(job) = engine.ddl.job_details(row.job_id).await? else {
            continue;
        };
        let mut added = job.subjobs.iter().filter_map(|subjob| subjob.added_index());
        let is_blocking = match is_public {
            true => job.origin == JobOrigin::Local && added.next().is_some(),
            false => added.any(|id| id == violated.id),
        };
        if is_blocking && job.error.is_none() {
            match engine.ddl.fail(job.id, error.clone()).await {
                // The job is already ending, so the caller will see its result.
                Ok(()) | Err(DdlError::CannotCancel { .. } | DdlError::CancelFinished { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(())
}

/// Returns the job that builds the non-unique form of `index`, so that queries keep their access path.
fn non_unique(table: &TableInfo, index: &IndexInfo, violation: &Violation) -> Option<JobRequest> {
    let mut spec = index_spec(table, index)?;
    spec.unique = false;
    let parts = spec.columns.iter().map(|part| {
        let key = match (&part.expression, part.length) {
            (Some(expression), _) => format!("({expression})"),
            (None, Some(length)) => format!("{}({length})", identifier(&part.column.original)),
            (None, None) => identifier(&part.column.original),
        };
        key + if part.descending { " DESC" } else { "" }
    });
    let parts = parts.collect::<Vec<_>>().join(", ");
    let clause = format!("ADD INDEX {} ({parts})", identifier(&index.name.original));
    Some(violation.job(AlterAction::AddIndex(spec), &clause, JobOrigin::Local))
}
