//! Builds the rows that display migration jobs.

pub(crate) mod metrics;
mod stream;

use ilmenite_error::Result;
use ilmenite_replica::{Channel, SKIPPED_TABLE, skipped_objects};
use ilmenite_session::rowset::{RowSet, datetime, datetime_column, text_column, uint_column};
use ilmenite_session::{NodeServices, SessionContext};
use ilmenite_types::Datum;

use crate::job::{Finding, MigrationJob, ObjectName, Phase};
use crate::object::{MigrationObject, ObjectState, TABLE};
use crate::records;
use stream::StreamStatus;

const NAME_CHARS: i32 = 255;
const TEXT_CHARS: i32 = 65535;

fn maybe_number(number: Option<u64>) -> Datum {
    number.map_or(Datum::Null, Datum::UInt)
}

/// Returns the job's state. A detached table no longer follows the source, even before the runner notices it.
async fn state(ctx: &SessionContext, job: &MigrationJob) -> Result<&'static str> {
    let is_following = job.state() == Phase::Following.as_str();
    match is_following && !Channel::new(&ctx.engine).detached_tables().await?.is_empty() {
        true => Ok(Phase::Recopying.as_str()),
        false => Ok(job.state()),
    }
}

/// Returns the job's objects, including the tables that its replica has skipped.
async fn all_objects(services: &NodeServices, job: &MigrationJob) -> Result<Vec<MigrationObject>> {
    let mut objects = records::objects(&services.store, job.id).await?;
    if !job.uses_replication() {
        return Ok(objects);
    }
    for skipped in skipped_objects(services).await? {
        let name = ObjectName::new(&skipped.database, skipped.name);
        if skipped.kind == SKIPPED_TABLE
            && job.request.includes(&skipped.database)
            && objects.iter().all(|known| known.name != name)
        {
            let mut table = MigrationObject::new(name, TABLE);
            table.fail(&skipped.reason);
            objects.push(table);
        }
    }
    Ok(objects)
}

/// Returns the rows of ADMIN SHOW MIGRATIONS, newest first.
pub(crate) async fn jobs(ctx: &SessionContext, jobs: &[MigrationJob]) -> Result<RowSet> {
    let mut rows = RowSet::new(vec![
        uint_column("JOB_ID"),
        text_column("STATE", NAME_CHARS),
        text_column("SOURCE", NAME_CHARS),
        text_column("DATABASES", TEXT_CHARS),
        text_column("FOLLOW", 3),
        text_column("ACTIVITY", TEXT_CHARS),
        uint_column("TABLES"),
        uint_column("TABLES_DONE"),
        uint_column("ROWS_DONE"),
        uint_column("ROWS_ESTIMATED"),
        uint_column("PROBLEMS"),
        uint_column("LAG_SECONDS"),
        uint_column("SPOOL_BYTES"),
        text_column("ERROR", TEXT_CHARS),
        datetime_column("CREATE_TIME"),
        text_column("STREAM", NAME_CHARS),
        text_column("DIRECTION", NAME_CHARS),
    ]);
    for job in jobs.iter().rev() {
        let objects = all_objects(&ctx.engine, job).await?;
        let tables = || objects.iter().filter(|object| object.is_migrated_table());
        let is_done = |table: &MigrationObject| {
            matches!(
                table.state,
                ObjectState::Copied | ObjectState::Equal | ObjectState::Different
            )
        };
        let expected = |table: &MigrationObject| match is_done(table) {
            true => table.rows,
            false => table.estimated_rows.max(table.rows),
        };
        let stream = StreamStatus::read(&ctx.engine, job).await?;
        let error = match (job.error.clone(), stream.error) {
            (Some(own), Some(problem)) if !own.contains(&problem) => Some(format!("{own}; {problem}")),
            (own, problem) => own.or(problem),
        };
        rows.rows.push(vec![
            Datum::UInt(job.id),
            Datum::text(state(ctx, job).await?),
            Datum::text(&job.source),
            Datum::text(job.request.databases.join(", ")),
            Datum::text(if job.request.follow { "YES" } else { "NO" }),
            Datum::text(&job.activity),
            Datum::UInt(tables().count() as u64),
            Datum::UInt(tables().filter(|table| is_done(table)).count() as u64),
            Datum::UInt(tables().map(|table| table.rows).sum()),
            Datum::UInt(tables().map(expected).sum()),
            Datum::UInt(objects.iter().filter(|object| object.state.is_problem()).count() as u64),
            maybe_number(stream.lag_seconds),
            maybe_number(stream.spool_bytes),
            error.map_or(Datum::Null, Datum::text),
            datetime(job.created, &ctx.vars.time_zone)?,
            stream
                .state
                .map_or(Datum::Null, |state| Datum::text(state.as_str())),
            stream.direction.map_or(Datum::Null, Datum::text),
        ]);
    }
    Ok(rows)
}

/// Returns the rows of ADMIN SHOW MIGRATION … OBJECTS.
pub(crate) async fn objects(services: &NodeServices, id: u64) -> Result<RowSet> {
    let mut rows = RowSet::new(vec![
        text_column("OBJECT", NAME_CHARS),
        text_column("KIND", NAME_CHARS),
        text_column("STATE", NAME_CHARS),
        uint_column("ROWS_DONE"),
        uint_column("ROWS_ESTIMATED"),
        uint_column("DDL_JOB_ID"),
        text_column("RESULT", TEXT_CHARS),
    ]);
    let job = records::job(&services.store, id).await?.value;
    for object in all_objects(services, &job).await? {
        let of_table = |number: u64| maybe_number(object.is_migrated_table().then_some(number));
        let ddl_job = object
            .import
            .as_ref()
            .map(|import| import.job)
            .or(object.index_job);
        rows.rows.push(vec![
            Datum::text(object.name.to_string()),
            Datum::text(&object.kind),
            Datum::text(object.state.as_str()),
            of_table(object.rows),
            of_table(object.estimated_rows),
            maybe_number(ddl_job.map(i64::unsigned_abs)),
            Datum::text(&object.result),
        ]);
    }
    Ok(rows)
}

/// Returns the rows of ADMIN SHOW MIGRATION … FINDINGS, or the plan of a cut-over or fall-back.
pub(crate) fn findings(findings: &[Finding], actions: &[String]) -> RowSet {
    let mut rows = RowSet::new(vec![
        text_column("KIND", NAME_CHARS),
        text_column("OBJECT", NAME_CHARS),
        text_column("MESSAGE", TEXT_CHARS),
    ]);
    let findings = findings
        .iter()
        .map(|it| [it.severity.as_str(), it.object.as_str(), it.message.as_str()]);
    let actions = actions.iter().map(|action| ["action", "", action.as_str()]);
    rows.rows.extend(
        findings
            .chain(actions)
            .map(|texts| texts.map(Datum::text).to_vec()),
    );
    rows
}
