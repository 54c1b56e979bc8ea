//! Decides which jobs an account sees, and removes the row values and SQL text that it may not read.

use ilmenite_alter::JobId;
use ilmenite_catalog::SchemaId;
use ilmenite_ddl::{BlockerRow, JobRow};
use ilmenite_error::{Error, Result};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;

use crate::job_privileges::has_super;

/// The number of finished jobs that are searched, unless a statement selects jobs by id or asks for more.
pub(crate) const HISTORY_JOBS: usize = 1000;
pub(crate) const HIDDEN_ERROR: &str =
    "(hidden because it may contain row values; requires SELECT on the table)";

/// Returns whether the user may see jobs on this table, or on the whole database if `table` is empty.
pub(crate) fn sees_object(ctx: &SessionContext, database: &str, table: &str) -> bool {
    let grants = &ctx.privileges.grants;
    if table.is_empty() {
        grants.sees_database(database)
    } else {
        grants.sees_table(database, table)
    }
}

/// Returns whether the job belongs to a dropped database whose name has been reused. Privileges on that name
/// apply only to the new database. Jobs and databases share one id counter, so a database with a higher id
/// than the job was created after it.
pub(crate) fn is_of_earlier_database(ctx: &SessionContext, job: JobId, database: &str, id: SchemaId) -> bool {
    let view = ctx.engine.catalog.view();
    view.schema(database)
        .is_some_and(|now| now.id > job && now.id != id)
}

pub(crate) fn sees_job(ctx: &SessionContext, job: &JobRow) -> bool {
    if let Some(account) = &job.account {
        return *account == ctx.users.account || has_super(ctx);
    }
    sees_object(ctx, &job.db_name, &job.table_name)
        && (ctx.is_administrator() || !is_of_earlier_database(ctx, job.job_id, &job.db_name, job.schema_id))
}

pub(crate) fn sees_values(ctx: &SessionContext, database: &str, table: &str) -> bool {
    ctx.privileges.grants.has(Privilege::Select, database, table)
}

pub(crate) fn sees_blocker(ctx: &SessionContext, row: &BlockerRow) -> bool {
    ctx.only_of().is_none_or(|user| user == row.blocker.user)
}

/// Returns whether the user submitted the job, or may see the statements of all users.
pub(crate) fn sees_submitter(ctx: &SessionContext, job: &JobRow) -> bool {
    let submitter = job.submitted_by.rsplit_once('@').map(|(user, _)| user);
    ctx.only_of().is_none_or(|own| Some(own) == submitter)
}

/// Returns whether the user may see the job's SQL text. That of a definition reveals as much as SHOW CREATE. That of a
/// change to data can contain values that no table shows, such as encryption keys.
fn sees_definition(ctx: &SessionContext, job: &JobRow) -> bool {
    let (grants, database, table) = (&ctx.privileges.grants, &job.db_name, &job.table_name);
    match &job.job_type {
        kind if kind.contains("view") => grants.has(Privilege::ShowView, database, table),
        kind if kind.contains("batch") => sees_values(ctx, database, table) && sees_submitter(ctx, job),
        _ if job.loads_rows && !sees_submitter(ctx, job) => false,
        kind if kind.contains("routine") => ctx.privileges.sees_all_routine_bodies(),
        kind if kind.contains("trigger") => grants.has(Privilege::Trigger, database, table),
        kind if kind.contains("event") => grants.has(Privilege::Event, database, ""),
        _ => table.is_empty() || grants.sees_all_of(database, table),
    }
}

/// Removes the parts of a job that the user may not read. Returns a description of its blocking connections.
pub(crate) fn redact(ctx: &SessionContext, job: &mut JobRow, blockers: &[BlockerRow]) -> Option<String> {
    let id = job.job_id;
    let blockers = blockers.iter().filter(|row| row.job_id == id);
    let described = blockers.map(|row| match (&row.blocker, sees_blocker(ctx, row)) {
        (b, true) => format!("connection {} ({}): {}", b.connection_id, b.user, b.statement),
        (_, false) => "a connection of another user".into(),
    });
    let blocked_by = described.reduce(|all, one| all + "; " + &one);
    if !sees_definition(ctx, job) {
        job.query.clear();
    }
    let sees_values = job.account.is_some() || sees_values(ctx, &job.db_name, &job.table_name);
    // The comments were built from another reading of the blockers, so they may name any user's statement.
    if !sees_values || (ctx.only_of().is_some() && job.names_blockers) {
        job.comments = std::mem::take(&mut job.public_comments);
        if let Some(connections) = blocked_by.as_ref().filter(|_| !job.is_subjob) {
            let separator = if job.comments.is_empty() { "" } else { ", " };
            job.comments += &format!("{separator}blocked by {connections}");
        }
    }
    if !sees_values {
        let retried = job.retry.iter_mut().map(|retry| &mut retry.error.message);
        for error in job.error.iter_mut().chain(retried) {
            *error = HIDDEN_ERROR.into();
        }
    }
    blocked_by
}

/// Returns the active jobs and the newest `history_limit` finished jobs that ADMIN SHOW lists for the user.
pub async fn visible_jobs(ctx: &SessionContext, history_limit: usize) -> Result<Vec<JobRow>> {
    let ddl = &ctx.engine.ddl;
    if has_super(ctx) {
        return Ok(ddl.jobs(history_limit).await?);
    }
    let blockers = ddl.blockers().await?;
    let mut jobs = ddl.jobs(history_limit.max(HISTORY_JOBS)).await?;
    jobs.retain(|job| sees_job(ctx, job));
    let mut finished = 0;
    jobs.retain_mut(|job| {
        redact(ctx, job, &blockers);
        finished += usize::from(job.end_time.is_some() && !job.is_subjob);
        job.end_time.is_none() || finished <= history_limit
    });
    Ok(jobs)
}

/// Returns the SQL text of a job, if the job exists and the user may read the text.
pub async fn visible_job_query(ctx: &SessionContext, id: JobId) -> Result<Option<String>> {
    let job = ctx.engine.ddl.job(id).await?;
    let is_visible = |job: &JobRow| has_super(ctx) || (sees_job(ctx, job) && sees_definition(ctx, job));
    Ok(job.filter(is_visible).map(|job| job.query))
}

/// Waits for a job, and returns its error without the message if the user may not read the table.
pub async fn visible_job_outcome(ctx: &SessionContext, id: JobId) -> Result<()> {
    let ddl = &ctx.engine.ddl;
    let mut error: Error = match ddl.wait(id, &ctx.statement.cancel).await {
        Ok(_) => return Ok(()),
        Err(error @ ilmenite_alter::DdlError::JobCancelled) => return Err(error.into()),
        Err(error) => error.into(),
    };
    if !has_super(ctx) {
        let job = ddl.job_details(id).await?;
        let is_readable = |job: ilmenite_ddl::Job| match job.statement.registered() {
            Some(registered) => registered.account == ctx.users.account,
            None => sees_values(ctx, &job.schema_name, &job.table_name),
        };
        if !job.is_some_and(is_readable) {
            error.message = HIDDEN_ERROR.into();
        }
    }
    Err(error)
}
