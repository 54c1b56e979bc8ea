//! Builds the rows that display migration jobs.

use ilmenite_error::Result;
use ilmenite_replica::Channel;
use ilmenite_session::rowset::{RowSet, datetime, datetime_column, text_column, uint_column};
use ilmenite_session::{NodeServices, SessionContext};
use ilmenite_types::Datum;

use crate::job::{Finding, MigrationJob, Phase};
use crate::object::{MigrationObject, ObjectState};
use crate::records;

const NAME_CHARS: i32 = 255;
const TEXT_CHARS: i32 = 65535;

fn maybe_number(number: Option<u64>) -> Datum {
    number.map_or(Datum::Null, Datum::UInt)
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
    ]);
    for job in jobs.iter().rev() {
        let objects = records::objects(&ctx.engine.store, job.id).await?;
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
        let (mut lag, mut spool_bytes, mut error) = (None, None, job.error.clone());
        if job.phase == Phase::CutOver {
            lag = job.switch.reverse_lag;
        } else if job.uses_replication() && job.phase >= Phase::Copying {
            let status = Channel::new(&ctx.engine).status().await?;
            let problem = match status {
                Some(status) => {
                    (lag, spool_bytes) = (status.lag_seconds, Some(status.spool_bytes));
                    let is_stopped =
                        job.phase == Phase::Following && !(status.config.apply && status.config.receive);
                    let failure = status
                        .applier_error
                        .or(status.receiver_error)
                        .map(|error| error.message);
                    failure.or_else(|| is_stopped.then(|| "the replica is stopped; run START REPLICA".into()))
                }
                None => (job.phase == Phase::Following).then(|| "the replica was reset".into()),
            };
            error = match (error, problem) {
                (Some(own), Some(problem)) if !own.contains(&problem) => Some(format!("{own}; {problem}")),
                (own, problem) => own.or(problem),
            };
        }
        rows.rows.push(vec![
            Datum::UInt(job.id),
            Datum::text(job.state()),
            Datum::text(&job.source),
            Datum::text(job.request.databases.join(", ")),
            Datum::text(if job.request.follow { "YES" } else { "NO" }),
            Datum::text(&job.activity),
            Datum::UInt(tables().count() as u64),
            Datum::UInt(tables().filter(|table| is_done(table)).count() as u64),
            Datum::UInt(tables().map(|table| table.rows).sum()),
            Datum::UInt(tables().map(expected).sum()),
            Datum::UInt(objects.iter().filter(|object| object.state.is_problem()).count() as u64),
            maybe_number(lag),
            maybe_number(spool_bytes),
            error.map_or(Datum::Null, Datum::text),
            datetime(job.created, &ctx.vars.time_zone)?,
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
    for object in records::objects(&services.store, id).await? {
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
