//! Executes ADMIN statements and MySQL's table maintenance statements (ANALYZE TABLE, CHECK TABLE and
//! others).

mod optimize;
mod purge;
mod standbys;
mod table_checksum;
mod undo;
mod upgrade;

use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::{JobChange, JobId};
use ilmenite_catalog::{TableInfo, TableRef};
use ilmenite_ddl::{Job, JobRow, JobState};
use ilmenite_error::{Error, Result, WarningLevel, code};
use ilmenite_executor::{ResultSink, Row, StatementOutcome};
use ilmenite_infoschema::{check_job_control, visible_job_outcome, visible_job_query, visible_jobs};
use ilmenite_migrate::SessionFactory;
use ilmenite_parser::{Admin, Maintenance, TableName};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::jobs::{option_value, send_job_ids};
use ilmenite_session::rowset::{
    RowSet, datetime, datetime_column, int_column, maybe_datetime, text_column, uint_column,
};
use ilmenite_table::{TableChecksum, check_index_at, check_table_at, checksum_table_at};
use ilmenite_translate::check_partitions_named;
use ilmenite_types::Datum;
use tokio::time::Instant;

use crate::analyze;
use crate::script_job::{file_statement, forget_file};
pub(crate) use undo::preview_undo;

/// The number of finished jobs that ADMIN SHOW DDL JOBS lists when the statement gives no limit.
const HISTORY_JOBS: u64 = 10;
/// The maximum number of finished jobs that one statement reads, even if it requests more.
const MAX_HISTORY_JOBS: u64 = 10_000;
/// The maximum number of attempts to find a moment at which the definition of a checked table is not changing.
const CHECK_ATTEMPTS: usize = 100;

pub(crate) async fn run(
    ctx: &mut SessionContext,
    statement: &Admin,
    sessions: Arc<dyn SessionFactory>,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    if let Admin::Unsupported(what) = statement {
        return Err(Error::not_supported_yet(what));
    }
    check_privileges(ctx, statement).await?;
    match statement {
        Admin::ShowDdl => show_ddl(ctx).await?.send(sink).await,
        Admin::ShowDdlJobs { limit, filter } => {
            let limit = limit.unwrap_or(HISTORY_JOBS).min(MAX_HISTORY_JOBS);
            let jobs = visible_jobs(ctx, limit as usize).await?;
            let mut rows = job_rows(ctx, &jobs)?;
            if let Some(filter) = filter {
                rows.filter(ctx, filter)?;
            }
            rows.send(sink).await
        }
        Admin::ShowDdlJobQueries { ids } => {
            let mut rows = RowSet::new(vec![text_column("QUERY", 65535)]);
            for id in ids {
                let query = visible_job_query(ctx, *id).await?;
                rows.rows.extend(query.map(|query| vec![Datum::text(query)]));
            }
            rows.send(sink).await
        }
        Admin::ShowDdlJobQueriesLimit { limit, offset } => {
            recent_job_queries(ctx, *limit, *offset).await?.send(sink).await
        }
        Admin::WaitForJobs(ids) => wait_for(ctx, ids).await?.send(sink).await,
        Admin::CancelJobs(ids) => job_results(ctx.engine.ddl.cancel(ids).await).send(sink).await,
        Admin::PauseJobs(ids) => job_results(ctx.engine.ddl.pause(ids).await).send(sink).await,
        Admin::ResumeJobs(ids) => resume(ctx, ids).await?.send(sink).await,
        Admin::CompleteJobs(ids) => complete(ctx, ids).await?.send(sink).await,
        Admin::UndoJobs(ids) => job_outcomes(undo::undo_jobs(ctx, ids).await?).send(sink).await,
        Admin::PurgeJobs(ids) => job_results(purge::purge_jobs(ctx, ids).await?).send(sink).await,
        Admin::ForceJobs(ids) => force(ctx, ids).await.send(sink).await,
        Admin::AlterJob {
            id,
            thread,
            batch_size,
            max_write_speed,
        } => {
            let change = JobChange {
                concurrency: option_value("tidb_ddl_reorg_worker_cnt", thread)?.map(|n| n as u32),
                batch_size: option_value("tidb_ddl_reorg_batch_size", batch_size)?.map(|n| n as u32),
                max_write_speed_bytes: option_value("tidb_ddl_reorg_max_write_speed", max_write_speed)?,
            };
            ctx.engine.ddl.alter(*id, change).await?;
            Ok(StatementOutcome::default())
        }
        Admin::AlterJobSource { id, uri } => {
            ilmenite_transfer::renew_source_credentials(ctx, *id, uri).await?;
            Ok(StatementOutcome::default())
        }
        Admin::CheckTables(tables) => {
            for name in tables {
                if let Some(message) = check_now(ctx, name).await? {
                    ctx.warnings
                        .push(WarningLevel::Warning, code::data_truncated, message);
                }
            }
            Ok(StatementOutcome::default())
        }
        Admin::CheckIndex { table, index } => {
            check_index(ctx, table, index).await?;
            Ok(StatementOutcome::default())
        }
        Admin::ChecksumTables(tables) => checksum(ctx, tables).await?.send(sink).await,
        Admin::Migration(statement) => {
            let running = ilmenite_migrate::execute(ctx, statement, sessions);
            let rows = ctx.statement.cancel.run_until_cancelled(running).await;
            rows.ok_or_else(|| ctx.statement.stop_error())??.send(sink).await
        }
        Admin::File {
            action,
            name,
            text,
            after,
        } => {
            let state = Box::pin(file_statement(ctx, *action, [name, text], *after)).await?;
            state.send(sink).await
        }
        Admin::ForgetFile(name) => Box::pin(forget_file(ctx, name)).await,
        Admin::Split(split) => {
            let (_, table) = find_table(ctx, &split.table)?;
            let regions = crate::regions::split_table(ctx, split, table).await?;
            regions.send(sink).await
        }
        Admin::ShowStandbys => standbys::show(ctx).await?.send(sink).await,
        Admin::Switchover => standbys::switch_over(ctx).await?.send(sink).await,
        Admin::ShowUpgrade => upgrade::show(ctx).await?.send(sink).await,
        Admin::FinalizeUpgrade => upgrade::finalize(ctx).await?.send(sink).await,
        Admin::Unsupported(what) => Err(Error::not_supported_yet(what)),
    }
}

async fn recent_job_queries(ctx: &mut SessionContext, limit: u64, offset: u64) -> Result<RowSet> {
    let wanted = limit.saturating_add(offset).min(MAX_HISTORY_JOBS);
    let jobs = visible_jobs(ctx, wanted as usize).await?;
    let mut rows = RowSet::new(vec![int_column("JOB_ID"), text_column("QUERY", 65535)]);
    let shown = jobs
        .into_iter()
        .filter(|job| !job.is_subjob)
        .skip(offset as usize)
        .take(limit as usize);
    for job in shown {
        rows.rows
            .push(vec![Datum::Int(job.job_id), Datum::text(job.query)]);
    }
    Ok(rows)
}

async fn force(ctx: &SessionContext, ids: &[JobId]) -> RowSet {
    let mut results = Vec::with_capacity(ids.len());
    for id in ids {
        results.push((*id, ctx.engine.ddl.force(*id, ctx.kills_only()).await));
    }
    job_results(results)
}

async fn check_index(ctx: &SessionContext, table: &TableName, index: &str) -> Result<()> {
    let (_, table) = find_table(ctx, table)?;
    let found = table
        .index(index)
        .filter(|i| i.state == ilmenite_catalog::SchemaState::Public)
        .ok_or_else(|| Error::key_does_not_exist(index, &table.name))?;
    let store = &ctx.engine.store;
    let ts = store.timestamp().await?;
    check_index_at(store, &table, found.id, ts, &ctx.statement.cancel)
        .await
        .map_err(|e| stopped(ctx, e))
}

/// Checks the privileges on all of a statement's jobs before any job is affected.
async fn check_privileges(ctx: &SessionContext, statement: &Admin) -> Result<()> {
    match statement {
        // The statements on migrations and files check their own privileges, and the listings are filtered.
        Admin::Migration(_)
        | Admin::File { .. }
        | Admin::ForgetFile(_)
        | Admin::ShowDdlJobs { .. }
        | Admin::ShowDdlJobQueries { .. }
        | Admin::ShowDdlJobQueriesLimit { .. } => {}
        Admin::WaitForJobs(ids)
        | Admin::CancelJobs(ids)
        | Admin::PauseJobs(ids)
        | Admin::ResumeJobs(ids)
        | Admin::CompleteJobs(ids)
        | Admin::ForceJobs(ids)
        | Admin::PurgeJobs(ids)
        | Admin::UndoJobs(ids) => {
            for id in ids {
                ctx.statement.check()?;
                check_job_control(ctx, *id).await?;
            }
        }
        Admin::ShowStandbys | Admin::ShowUpgrade => ctx.check(Privilege::Process, "", "")?,
        Admin::Split(split) => ctx.check(
            Privilege::Alter,
            ctx.database_of(&split.table)?,
            &split.table.name,
        )?,
        Admin::Switchover => ctx.check(Privilege::Shutdown, "", "")?,
        _ => ctx.check(Privilege::Super, "", "")?,
    }
    Ok(())
}

/// Converts the error of a table check. If the statement was killed or timed out, returns that reason
/// instead.
fn stopped(ctx: &SessionContext, error: ilmenite_table::Error) -> Error {
    ctx.statement.check().err().unwrap_or_else(|| error.into())
}

/// Looks up a table and returns it with its database's name in the original letter case. Fails with error
/// 1146 if the table does not exist, 1046 if no database is selected, or 8200 if this server cannot use the
/// table.
pub(crate) fn find_table(ctx: &SessionContext, name: &TableName) -> Result<(String, TableRef)> {
    let database = ctx.database_of(name)?;
    let view = ctx.engine.catalog.view();
    match (view.schema(database), view.table(database, &name.name)) {
        (Some(schema), Some(table)) => {
            view.check_usable(table)?;
            Ok((schema.name.original.clone(), table.clone()))
        }
        _ => Err(Error::no_such_table(database, &name.name)),
    }
}

async fn show_ddl(ctx: &SessionContext) -> Result<RowSet> {
    let engine = &ctx.engine;
    let catalog = &engine.catalog;
    let owner = catalog.owner().await?;
    let owner_id = owner.map(|o| o.node_id).unwrap_or_default();
    let owner_address = catalog
        .live_nodes()
        .await?
        .into_iter()
        .find(|node| node.id == owner_id)
        .map(|node| node.address)
        .unwrap_or_default();
    let running: Vec<JobRow> = engine
        .ddl
        .jobs(0)
        .await?
        .into_iter()
        .filter(|job| !job.is_subjob)
        .collect();
    let describe = |job: &JobRow| {
        format!(
            "ID:{}, Type:{}, State:{}, SchemaState:{}, SchemaID:{}, TableID:{}, RowCount:{}",
            job.job_id, job.job_type, job.state, job.schema_state, job.schema_id, job.table_id, job.row_count
        )
    };
    let joined = |texts: Vec<String>| Datum::text(texts.join("\n"));
    let mut rows = RowSet::new(vec![
        int_column("SCHEMA_VER"),
        text_column("OWNER_ID", 64),
        text_column("OWNER_ADDRESS", 32),
        text_column("RUNNING_JOBS", 256),
        text_column("SELF_ID", 64),
        text_column("QUERY", 256),
    ]);
    rows.rows.push(vec![
        Datum::Int(catalog.view().version()),
        Datum::text(owner_id),
        Datum::text(owner_address),
        joined(running.iter().map(describe).collect()),
        Datum::text(catalog.node_id()),
        joined(running.iter().map(|job| job.query.clone()).collect()),
    ]);
    Ok(rows)
}

/// Builds the result set of ADMIN SHOW DDL JOBS.
pub(crate) fn job_rows(ctx: &SessionContext, jobs: &[JobRow]) -> Result<RowSet> {
    let mut rows = RowSet::new(vec![
        int_column("JOB_ID"),
        text_column("DB_NAME", 64),
        text_column("TABLE_NAME", 64),
        text_column("JOB_TYPE", 64),
        text_column("SCHEMA_STATE", 64),
        int_column("SCHEMA_ID"),
        int_column("TABLE_ID"),
        int_column("ROW_COUNT"),
        datetime_column("CREATE_TIME"),
        datetime_column("START_TIME"),
        datetime_column("END_TIME"),
        text_column("STATE", 64),
        text_column("COMMENTS", 1024),
    ]);
    let zone = &ctx.vars.time_zone;
    for job in jobs {
        rows.rows.push(vec![
            Datum::Int(job.job_id),
            Datum::text(&*job.db_name),
            Datum::text(&*job.table_name),
            Datum::text(&*job.job_type),
            Datum::text(&*job.schema_state),
            Datum::Int(job.schema_id),
            Datum::Int(job.table_id),
            Datum::Int(i64::try_from(job.row_count).unwrap_or(i64::MAX)),
            datetime(job.create_time, zone)?,
            maybe_datetime(job.start_time, zone)?,
            maybe_datetime(job.end_time, zone)?,
            Datum::text(&*job.state),
            Datum::text(&*job.comments),
        ]);
    }
    Ok(rows)
}

/// Waits for all the given jobs to finish and returns the outcome of each.
async fn wait_for(ctx: &SessionContext, ids: &[JobId]) -> Result<RowSet> {
    let mut results = Vec::with_capacity(ids.len());
    for id in ids {
        let outcome = visible_job_outcome(ctx, *id).await;
        ctx.statement.check()?;
        results.push((*id, outcome));
    }
    // Reload the schema so that this session's next statement sees the changes.
    ctx.engine.catalog.refresh().await?;
    ctx.txn.note_job_commit();
    Ok(job_results(results))
}

/// Requests completion of the given postponed jobs (ADMIN COMPLETE DDL JOBS), waits for them, and returns the
/// outcome of each.
async fn complete(ctx: &SessionContext, ids: &[JobId]) -> Result<RowSet> {
    // Reject the statement if the session holds table locks, because it could deadlock: the job would wait
    // for the session's locks while the session waits for the job.
    ctx.table_locks.check_none()?;
    let mut results = Vec::with_capacity(ids.len());
    for (id, requested) in ctx.engine.ddl.complete(ids).await {
        let outcome = match requested {
            Ok(()) => visible_job_outcome(ctx, id).await,
            Err(error) => Err(error.into()),
        };
        ctx.statement.check()?;
        results.push((id, outcome));
    }
    ctx.engine.catalog.refresh().await?;
    ctx.txn.note_job_commit();
    Ok(job_results(results))
}

/// Implements ADMIN RESUME DDL JOBS. It lets a pause take effect first, because a script can resume right after it.
async fn resume(ctx: &SessionContext, ids: &[JobId]) -> Result<RowSet> {
    const MAX_WAIT: Duration = Duration::from_secs(30);
    let (ddl, began) = (&ctx.engine.ddl, Instant::now());
    let is_pausing = |job: &Job| {
        job.state == JobState::Pausing && ids.iter().any(|id| job.id == *id || job.parent == Some(*id))
    };
    while began.elapsed() < MAX_WAIT && ddl.unfinished_jobs().await?.iter().any(is_pausing) {
        tokio::time::sleep(Duration::from_millis(50)).await;
        ctx.statement.check()?;
    }
    Ok(job_results(ddl.resume(ids).await))
}

fn job_results(results: Vec<(JobId, Result<(), impl Into<Error>>)>) -> RowSet {
    job_outcomes(
        results
            .into_iter()
            .map(|(id, result)| (id, result.map(|()| "successful"))),
    )
}

fn job_outcomes(
    results: impl IntoIterator<Item = (JobId, Result<&'static str, impl Into<Error>>)>,
) -> RowSet {
    let mut rows = RowSet::new(vec![text_column("JOB_ID", 64), text_column("RESULT", 128)]);
    for (id, result) in results {
        let text = match result {
            Ok(outcome) => outcome.to_string(),
            Err(error) => {
                let error = error.into();
                format!("error: [ddl:{}]{}", error.code, error.message)
            }
        };
        rows.rows
            .push(vec![Datum::text(id.to_string()), Datum::text(text)]);
    }
    rows
}

async fn checksum(ctx: &SessionContext, tables: &[TableName]) -> Result<RowSet> {
    let mut rows = RowSet::new(vec![
        text_column("Db_name", 64),
        text_column("Table_name", 64),
        uint_column("Checksum_crc64_xor"),
        uint_column("Total_kvs"),
        uint_column("Total_bytes"),
    ]);
    for name in tables {
        let (database, table) = find_table(ctx, name)?;
        let sum = checksum_now(ctx, &table).await?;
        rows.rows.push(vec![
            Datum::text(database),
            Datum::text(&*table.name.original),
            Datum::UInt(sum.checksum_crc64_xor),
            Datum::UInt(sum.total_kvs),
            Datum::UInt(sum.total_bytes),
        ]);
    }
    Ok(rows)
}

/// Executes ANALYZE, OPTIMIZE, CHECK, REPAIR or CHECKSUM TABLE. Returns one or two rows per table. A missing
/// table does not fail the statement. If `partitions` are named, they are validated and the whole table is
/// processed.
pub(crate) async fn maintain(
    ctx: &mut SessionContext,
    kind: &Maintenance,
    tables: &[TableName],
    partitions: &Option<Vec<String>>,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    if *kind == Maintenance::Checksum {
        return table_checksum::checksums(ctx, tables).await?.send(sink).await;
    }
    ctx.txn.commit().await?;
    let mut rows = RowSet::new(vec![
        text_column("Table", 128),
        text_column("Op", 10),
        text_column("Msg_type", 10),
        text_column("Msg_text", 1024),
    ]);
    let is_histogram = matches!(kind, Maintenance::Histogram(..));
    if is_histogram && tables.len() > 1 {
        let said = "Only one table can be specified while modifying histogram statistics.";
        rows.rows.push(maintenance_row("", "histogram", "Error", said));
        return rows.send(sink).await;
    }
    let mut queued = Vec::new();
    for name in tables {
        let op = operation_name(kind);
        let shown = shown_name(ctx, name)?;
        let mut say = |kind: &str, text: &str| rows.rows.push(maintenance_row(&shown, op, kind, text));
        let named = |table: &TableInfo| match partitions {
            Some(names) => check_partitions_named(table, names, &shown),
            None => Ok(()),
        };
        let database = ctx.database_of(name)?;
        if ctx.temp_tables.find(database, &name.name).is_some() {
            say("note", &format!("A temporary table doesn't support {op}"));
            continue;
        }
        ctx.check(Privilege::Select, database, &name.name)?;
        if !matches!(kind, Maintenance::Check | Maintenance::Checksum) {
            ctx.check(Privilege::Insert, database, &name.name)?;
        }
        let qualified = ilmenite_alter::TableName::new(database, &name.name);
        let found = find_table(ctx, name).and_then(|(_, table)| named(&table).map(|()| table));
        let table = match found {
            Ok(table) => table,
            Err(error) => {
                say("Error", &error.message);
                if !is_histogram {
                    say("status", "Operation failed");
                }
                continue;
            }
        };
        match kind {
            Maintenance::Analyze(_) if table.view.is_some() || table.sequence.is_some() => {
                say("Error", &Error::wrong_object(&shown, "BASE TABLE").message);
                say("status", "Operation failed");
            }
            Maintenance::Analyze(options) => {
                queued.extend(analyze::analyze(ctx, qualified, &table, options).await?);
                say("status", "OK");
            }
            Maintenance::Histogram(columns, buckets) => {
                for (kind, text) in
                    analyze::change_histograms(ctx, qualified, &table, columns, *buckets).await?
                {
                    say(kind, &text);
                }
            }
            Maintenance::Check => match check_now(ctx, name).await {
                Ok(warning) => {
                    warning.iter().for_each(|text| say("warning", text));
                    say("status", "OK");
                }
                Err(error) if error.code == code::data_inconsistent => {
                    say("error", &error.message);
                    say("error", "Corrupt");
                }
                Err(error) => return Err(error),
            },
            Maintenance::Optimize => match Box::pin(optimize::optimize(ctx, name)).await {
                Ok(()) => say("status", "OK"),
                Err(error) => {
                    ctx.statement.check()?;
                    say("Error", &error.message);
                    say("status", "Operation failed");
                }
            },
            Maintenance::Repair => {
                say("note", "The storage engine for the table doesn't support repair");
            }
            _ => say("status", "OK"),
        }
    }
    send_maintenance(ctx, rows, &queued, sink).await
}

fn operation_name(kind: &Maintenance) -> &'static str {
    match kind {
        Maintenance::Analyze(_) => "analyze",
        Maintenance::Histogram(..) => "histogram",
        Maintenance::Optimize => "optimize",
        Maintenance::Check => "check",
        Maintenance::Repair | Maintenance::Checksum => "repair",
    }
}

/// Sends the rows, or the ids of the `queued` jobs if there are any. The rows about other tables then become warnings.
async fn send_maintenance(
    ctx: &mut SessionContext,
    rows: RowSet,
    queued: &[JobId],
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    if queued.is_empty() {
        return rows.send(sink).await;
    }
    for row in rows.rows.iter().filter(|row| row[2] != Datum::text("status")) {
        let message = row[3].to_text(&rows.columns[3].field_type).unwrap_or_default();
        ctx.warnings.push(
            WarningLevel::Warning,
            code::unknown,
            String::from_utf8_lossy(&message),
        );
    }
    send_job_ids(queued, sink).await
}

/// Checks the table's rows and indexes at the current timestamp, and returns a warning if there is one.
async fn check_now(ctx: &SessionContext, name: &TableName) -> Result<Option<String>> {
    let store = &ctx.engine.store;
    // Rows must be judged by the definition that the table had at the timestamp. If the definition is the same
    // before and after the timestamp, it is that one.
    for _ in 0..CHECK_ATTEMPTS {
        let (_, table) = find_table(ctx, name)?;
        let ts = store.timestamp().await?;
        ctx.engine.catalog.refresh().await?;
        if find_table(ctx, name)?.1 == table {
            let checked = check_table_at(store, &table, ts, &ctx.statement.cancel).await;
            return checked.map_err(|e| stopped(ctx, e));
        }
    }
    Err(Error::schema_changed())
}

async fn checksum_now(ctx: &SessionContext, table: &TableInfo) -> Result<TableChecksum> {
    let store = &ctx.engine.store;
    let ts = store.timestamp().await?;
    checksum_table_at(store, table, ts, &ctx.statement.cancel)
        .await
        .map_err(|e| stopped(ctx, e))
}

fn shown_name(ctx: &SessionContext, name: &TableName) -> Result<String> {
    let database = ctx.database_of(name)?;
    Ok(format!("{database}.{}", name.name))
}

fn maintenance_row(table: &str, op: &str, kind: &str, text: &str) -> Row {
    [table, op, kind, text].into_iter().map(Datum::text).collect()
}
