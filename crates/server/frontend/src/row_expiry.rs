//! Submits the jobs that delete expired rows. It runs on the DDL owner.
//!
//! Once in each TTL_JOB_INTERVAL, a query searches the table for one expired row. Only a find leads to a job, so a table
//! with nothing to delete leaves no history. The times of the searches are not stored, so a new owner begins with one.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ilmenite_alter::{DdlStatement, JobRequest, JobSettings, Script, ScriptSubject, TableName};
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{
    OwnerTerm, PeriodicService, ReadOnly, RowExpiry, SchemaView, ServiceResult, TableId, TableInfo,
};
use ilmenite_ddl::{Job, JobState};
use ilmenite_error::Result;
use ilmenite_script::{ExpiredRows, source_of};
use ilmenite_session::NodeServices;
use ilmenite_session::jobs::job_settings;
use ilmenite_vars::parse_duration;
use tokio::time::Instant;

use crate::script_job::default_batch_rows;

const POLL: Duration = Duration::from_millis(500);
/// The maximum number of expiry jobs that are not paused. They must leave most job slots to schema changes.
const MAX_JOBS: usize = 2;

pub fn start_row_expiry(engine: &Arc<NodeServices>) {
    let scheduler = ExpiryScheduler {
        engine: Arc::downgrade(engine),
        searches: HashMap::new(),
        has_cancelled: false,
    };
    engine
        .catalog
        .spawn_periodic("row expiry", &engine.shutdown_signal(), scheduler);
}

struct ExpiryScheduler {
    engine: Weak<NodeServices>,
    /// The start of each table's last search, and the options that it had then.
    searches: HashMap<TableId, (Instant, RowExpiry)>,
    /// Whether the jobs have been cancelled since `tidb_ttl_job_enable` was turned off.
    has_cancelled: bool,
}

#[boxed_async]
impl PeriodicService for ExpiryScheduler {
    fn pause(&self) -> Duration {
        POLL
    }

    async fn run(&mut self, _: &OwnerTerm) -> ServiceResult {
        let Some(engine) = self.engine.upgrade() else {
            return Ok(());
        };
        if !engine.globals.flag("tidb_ttl_job_enable") {
            self.has_cancelled = self.has_cancelled || cancel_jobs(&engine).await?;
            return Ok(());
        }
        self.has_cancelled = false;
        let view = engine.catalog.view();
        self.searches.retain(|id, (_, searched)| {
            view.table_by_id(*id).and_then(|table| table.enabled_expiry()) == Some(searched)
        });
        let mut due = Vec::from_iter(view.all_tables().filter(|table| self.is_due(table)));
        if due.is_empty() || view.read_only() != ReadOnly::Off {
            return Ok(());
        }
        due.sort_by_key(|table| self.searches.get(&table.id).map(|(began, _)| *began));
        let jobs = engine.ddl.unfinished_jobs().await?;
        let is_working = |job: &&Job| job.statement.expires_rows() && job.state != JobState::Paused;
        let mut working = jobs.iter().filter(is_working).count();
        for table in due {
            if working >= MAX_JOBS {
                break;
            }
            let (Some(name), Some(expiry)) = (
                name_if_ready(&engine, &view, table, &jobs),
                table.enabled_expiry(),
            ) else {
                continue;
            };
            self.searches.insert(table.id, (Instant::now(), expiry.clone()));
            match submit_if_expired(&engine, &view, table.id, name).await {
                Ok(is_submitted) => working += usize::from(is_submitted),
                Err(error) => {
                    tracing::warn!(%error, table = %table.name, "cannot search for expired rows; will retry")
                }
            }
        }
        Ok(())
    }
}

impl ExpiryScheduler {
    fn is_due(&self, table: &TableInfo) -> bool {
        let Some(expiry) = table.enabled_expiry() else {
            return false;
        };
        let last = self.searches.get(&table.id);
        last.is_none_or(|(began, _)| {
            parse_duration(&expiry.job_interval).is_some_and(|wait| began.elapsed() >= wait)
        })
    }
}

/// Cancels the expiry jobs, and returns whether none was left.
async fn cancel_jobs(engine: &NodeServices) -> Result<bool> {
    let jobs = engine.ddl.unfinished_jobs().await?;
    let ids = Vec::from_iter(
        jobs.iter()
            .filter(|job| job.statement.expires_rows())
            .map(|job| job.id),
    );
    Ok(engine.ddl.cancel(&ids).await.is_empty())
}

/// Returns the table's name, unless its rows must not expire now.
fn name_if_ready(
    engine: &NodeServices,
    view: &SchemaView,
    table: &TableInfo,
    jobs: &[Job],
) -> Option<TableName> {
    let database = &view.schema_of(table.id)?.name;
    // The source deletes the rows of such a table.
    if engine
        .followed
        .has_table(&database.original, &table.name.original)
    {
        return None;
    }
    let has_job = |job: &Job| {
        let (schema, name) = job.statement.subject();
        job.statement.expires_rows() && schema == database.original && name == table.name.original
    };
    // The rollback of a file that has set the TTL could not bring the rows back.
    let is_own_file = |job: &Job| {
        job.statement
            .file()
            .is_some_and(|file| file.database.lower == database.lower)
    };
    if jobs.iter().any(|job| has_job(job) || is_own_file(job)) {
        return None;
    }
    Some(TableName {
        schema: database.clone(),
        table: table.name.clone(),
    })
}

/// Returns whether it has submitted a job.
async fn submit_if_expired(
    engine: &Arc<NodeServices>,
    view: &SchemaView,
    id: TableId,
    table: TableName,
) -> Result<bool> {
    let ctx = &mut *ExpiredRows::session(engine);
    let Some(rows) = ExpiredRows::of_table(ctx, view, id) else {
        return Ok(false);
    };
    let mut script = Script::new(ScriptSubject::Expiry { table }, String::new());
    script.source = source_of(ctx, b"")?;
    let request = JobRequest {
        query: format!("/* TTL */ {}", rows.deletion()),
        statement: DdlStatement::Script(Box::new(script)),
        settings: JobSettings {
            batch_size: default_batch_rows(ctx)?,
            session: None,
            submitted_by: String::new(),
            by_administrator: false,
            announces: false,
            force: None,
            undo_seconds: 0,
            ..job_settings(ctx)?
        },
    };
    // A locked table must not delay the others.
    ctx.vars.set_by_name("lock_wait_timeout", "1");
    if !rows.exist(ctx).await? {
        return Ok(false);
    }
    engine.ddl.submit(request).await?;
    Ok(true)
}
