//! Defines the tables that describe running and finished schema changes: DDL_JOBS, DDL_SUBTASKS, DDL_SAMPLES,
//! DDL_BLOCKERS, DDL_CONFLICTS and DDL_FILES.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_codec::key::decode_table_id;
use ilmenite_ddl::{BuildCost, ConflictRow, JobRow};
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_store::Timestamp;
use ilmenite_table::row_text;
use ilmenite_types::{Datum, Time, TimeKind};

use crate::define::{VirtualRowSource, VirtualTableDefinition, maybe_text};
use crate::job_privileges::{controlled_job, has_super};
use crate::job_visibility::{
    HIDDEN_ERROR, HISTORY_JOBS, redact, sees_blocker, sees_job, sees_object, sees_submitter, sees_values,
};

pub(crate) const TABLES: &[VirtualTableDefinition] = &[
    VirtualTableDefinition {
        schema: "information_schema",
        name: "DDL_JOBS",
        columns: "
            JOB_ID bigint
            DB_NAME varchar(64)
            TABLE_NAME varchar(64)
            JOB_TYPE varchar(64)
            SCHEMA_STATE varchar(64)
            SCHEMA_ID bigint
            TABLE_ID bigint
            ROW_COUNT bigint
            CREATE_TIME datetime(6)
            START_TIME datetime(6)
            END_TIME datetime(6)
            STATE varchar(64)
            QUERY longtext
            PHASE varchar(64)
            PROGRESS double
            ROWS_PER_SECOND double
            BYTES bigint unsigned
            ETA_SECONDS double
            ERROR text
            ERROR_CLASS varchar(16)
            ATTEMPTS int unsigned
            NEXT_TRY datetime(6)
            BLOCKED_BY text
            COMMENTS text
            INDEX_BYTES bigint unsigned
            OBJECTS bigint unsigned
            OBJECT_REQUESTS bigint unsigned
            SECONDS double
            EST_ROWS bigint unsigned
            EST_INDEX_BYTES bigint unsigned
            EST_OBJECTS bigint unsigned
            EST_OBJECT_REQUESTS bigint unsigned
            EST_SECONDS double
            PRICE double
            EST_PRICE double
            BOTTLENECK varchar(16)
            VERIFIED text
            UNDONE_BY bigint
            OFFERS varchar(16)
            SUBMITTED_BY varchar(288)
            BLOCKED_BY_JOBS text
            BASELINE_P99_SECONDS double
            PAUSES text
            MAY_CONTROL varchar(3)
            NOTES text
            PARENT_JOB_ID bigint",
        source: VirtualRowSource::Store(jobs),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "DDL_SUBTASKS",
        columns: "
            JOB_ID bigint
            TASK_ID bigint unsigned
            TASK_KEY varchar(256)
            STEP varchar(64)
            ORDINAL int unsigned
            STATE varchar(16)
            NODE varchar(64)
            ATTEMPT int unsigned
            ROW_COUNT bigint unsigned
            ROWS_EXPECTED bigint unsigned
            BYTES bigint unsigned
            OBJECT_REQUESTS bigint unsigned
            OBJECT_BYTES bigint unsigned
            START_TIME datetime(6)
            END_TIME datetime(6)
            ERROR text
            ERROR_CLASS varchar(16)
            RETRIES int unsigned
            NEXT_TRY datetime(6)
            BOTTLENECK varchar(16)",
        source: VirtualRowSource::Store(subtasks),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "DDL_SAMPLES",
        columns: "
            JOB_ID bigint
            START_TIME datetime(6)
            END_TIME datetime(6)
            PHASE varchar(64)
            ROWS_PER_SECOND double
            BYTES_PER_SECOND double
            STATEMENT_P99_SECONDS double
            ERROR text",
        source: VirtualRowSource::Store(samples),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "DDL_BLOCKERS",
        columns: "
            JOB_ID bigint
            NODE varchar(64)
            CONNECTION_ID bigint unsigned
            USER varchar(288)
            STATEMENT longtext
            AGE_SECONDS double
            TABLE_ID bigint
            TABLE_NAME varchar(64)",
        source: VirtualRowSource::Store(blockers),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "DDL_CONFLICTS",
        columns: "
            JOB_ID bigint
            DB_NAME varchar(64)
            TABLE_NAME varchar(64)
            INDEX_NAME varchar(64)
            ENTRY text
            HANDLES text
            FIRST_ROW text
            SECOND_ROW text
            OLD_VALUES text
            NEW_VALUES text
            PRESENT_VALUES text",
        source: VirtualRowSource::Store(conflicts),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "DDL_FILES",
        columns: "
            JOB_ID bigint
            DB_NAME varchar(64)
            FILE_NAME varchar(255)
            CHECKSUM varchar(64)
            STATE varchar(16)
            SUBMITTED_BY varchar(288)
            CREATE_TIME datetime(6)
            MISSING_OBJECTS text",
        source: VirtualRowSource::Store(crate::scripts::files),
    },
];

/// Converts milliseconds since the Unix epoch to a DATETIME(6) in the session's time zone.
pub(crate) fn datetime(ctx: &SessionContext, millis: u64) -> Datum {
    let micros = i64::try_from(millis.saturating_mul(1000)).unwrap_or(i64::MAX);
    Time::from_unix_micros(micros, &ctx.vars.time_zone, TimeKind::DateTime, 6)
        .map_or(Datum::Null, Datum::Time)
}

fn maybe_datetime(ctx: &SessionContext, millis: Option<u64>) -> Datum {
    millis.map_or(Datum::Null, |millis| datetime(ctx, millis))
}

fn job_row(ctx: &SessionContext, job: JobRow, blocked_by: Option<String>) -> Row {
    let shows_submitter = job.submitted_by.contains('@') && sees_submitter(ctx, &job);
    let progress = job.progress.as_ref();
    let retry = job.retry.as_ref();
    let error = job.error.or_else(|| retry.map(|r| r.error.message.clone()));
    let class = job.error_class.or_else(|| retry.map(|r| r.error.class));
    let mut row = vec![
        Datum::Int(job.job_id),
        Datum::text(job.db_name),
        Datum::text(job.table_name),
        Datum::text(job.job_type),
        Datum::text(job.schema_state),
        Datum::Int(job.schema_id),
        Datum::Int(job.table_id),
        Datum::Int(i64::try_from(job.row_count).unwrap_or(i64::MAX)),
        datetime(ctx, job.create_time.millis()),
        maybe_datetime(ctx, job.start_time.map(Timestamp::millis)),
        maybe_datetime(ctx, job.end_time.map(Timestamp::millis)),
        Datum::text(job.state),
        Datum::text(job.query),
        maybe_text(progress.map(|p| p.phase)),
        progress.map_or(Datum::Null, |p| Datum::Double(p.percent)),
        progress.map_or(Datum::Null, |p| Datum::Double(p.rows_per_second)),
        progress.map_or(Datum::Null, |p| Datum::UInt(p.bytes)),
        progress
            .and_then(|p| p.eta_seconds)
            .map_or(Datum::Null, Datum::Double),
        maybe_text(error),
        maybe_text(class.map(|c| c.as_str())),
        retry.map_or(Datum::Null, |r| Datum::UInt(r.attempts.into())),
        maybe_datetime(ctx, retry.map(|r| r.next_try_ms)),
        maybe_text(blocked_by),
        Datum::text(job.comments),
    ];
    row.extend(cost_columns(job.actual_cost));
    row.push(job.estimated.map_or(Datum::Null, |cost| Datum::UInt(cost.rows)));
    row.extend(cost_columns(job.estimated));
    let prices = [job.actual_cost, job.estimated].map(|cost| ctx.engine.price(&cost?));
    row.extend(prices.map(|price| price.map_or(Datum::Null, Datum::Double)));
    let verified = job.verified.iter();
    let verified =
        verified.map(|index| format!("{}: {} entries, hash {}", index.name, index.entries, index.hash));
    row.extend([
        maybe_text(job.bottleneck),
        maybe_text(verified.reduce(|all, one| all + "; " + &one)),
        job.undone_by.map_or(Datum::Null, Datum::Int),
        maybe_text(job.available_action),
    ]);
    // The latency of other users' statements requires PROCESS, as in the process list.
    let baseline = job.baseline_p99_micros.filter(|_| ctx.only_of().is_none());
    let blocking_jobs = job.blocked_by_jobs.iter().map(ToString::to_string);
    row.extend([
        maybe_text(shows_submitter.then_some(job.submitted_by)),
        maybe_text(blocking_jobs.reduce(|all, one| all + "," + &one)),
        baseline.map_or(Datum::Null, |micros| Datum::Double(micros as f64 / 1e6)),
        maybe_text(pauses_json(&job.pauses)),
    ]);
    row
}

/// Formats pauses as a JSON array of `[start, end]` pairs in Unix milliseconds, or `None` if there are none.
fn pauses_json(pauses: &[(u64, Option<u64>)]) -> Option<String> {
    let pairs = pauses.iter().map(|(start, end)| match end {
        Some(end) => format!("[{start},{end}]"),
        None => format!("[{start},null]"),
    });
    let pairs = pairs.reduce(|all, one| all + "," + &one)?;
    Some(format!("[{pairs}]"))
}

/// Returns the four columns that show an index build's cost: index bytes, objects written to object storage,
/// object storage requests and seconds.
fn cost_columns(cost: Option<BuildCost>) -> [Datum; 4] {
    let Some(cost) = cost else {
        return [Datum::Null, Datum::Null, Datum::Null, Datum::Null];
    };
    [
        Datum::UInt(cost.bytes),
        Datum::UInt(cost.objects),
        Datum::UInt(cost.requests),
        // A duration of zero means that the job is still running or that the duration is unknown, so show
        // NULL.
        match cost.seconds {
            0.0 => Datum::Null,
            seconds => Datum::Double(seconds),
        },
    ]
}

/// Returns the job id if the query's filter selects exactly one job.
fn only_job(filter: &VirtualFilter) -> Option<i64> {
    let (_, ids) = filter.equals.iter().find(|(column, _)| column == "job_id")?;
    match &ids[..] {
        [Datum::Int(id)] => Some(*id),
        _ => None,
    }
}

fn jobs<'a>(ctx: &'a SessionContext, filter: &'a VirtualFilter) -> BoxFuture<'a, Result<Vec<Row>>> {
    async move {
        let blockers = ctx.engine.ddl.blockers().await?;
        let jobs = match only_job(filter) {
            Some(id) => ctx.engine.ddl.rows_of(id).await?,
            None if filter.nulls.iter().any(|column| column == "end_time") => ctx.engine.ddl.jobs(0).await?,
            None => ctx.engine.ddl.jobs(HISTORY_JOBS).await?,
        };
        let admitted = |job: &JobRow| {
            filter.admits("DB_NAME", &job.db_name)
                && filter.admits("TABLE_NAME", &job.table_name)
                && sees_job(ctx, job)
        };
        let mut rows = Vec::new();
        for mut job in jobs {
            if !admitted(&job) {
                continue;
            }
            ctx.statement.check()?;
            let may_control =
                has_super(ctx) || (!job.is_unreadable && controlled_job(ctx, job.job_id).await?.is_some());
            let blocked_by = redact(ctx, &mut job, &blockers);
            let notes = Datum::text(std::mem::take(&mut job.notes));
            let parent = job.parent.map_or(Datum::Null, Datum::Int);
            let mut row = job_row(ctx, job, blocked_by);
            row.extend([Datum::text(if may_control { "YES" } else { "NO" }), notes, parent]);
            rows.push(row);
        }
        Ok(rows)
    }
    .boxed()
}

/// The jobs whose subtasks, samples and blockers the user may see, and for each whether it may read errors.
struct WatchedJobs(BTreeMap<i64, bool>);

impl WatchedJobs {
    async fn among(ctx: &SessionContext, ids: BTreeSet<i64>) -> Result<Self> {
        let mut watched = BTreeMap::new();
        for id in ids {
            ctx.statement.check()?;
            if ctx.only_of().is_none() {
                watched.insert(id, true);
            } else if let Some(job) = controlled_job(ctx, id).await? {
                watched.insert(id, sees_values(ctx, &job.schema_name, &job.table_name));
            }
        }
        Ok(WatchedJobs(watched))
    }

    fn contains(&self, id: i64) -> bool {
        self.0.contains_key(&id)
    }

    fn error(&self, id: i64, message: Option<&str>) -> Datum {
        let is_readable = self.0.get(&id) == Some(&true);
        maybe_text(message.map(|message| if is_readable { message } else { HIDDEN_ERROR }))
    }
}

fn subtasks<'a>(ctx: &'a SessionContext, _: &'a VirtualFilter) -> BoxFuture<'a, Result<Vec<Row>>> {
    async move {
        let mut subtasks = ctx.engine.ddl.subtasks().await?;
        let ids = subtasks.iter().map(|row| row.job_id).collect();
        let watched = WatchedJobs::among(ctx, ids).await?;
        subtasks.retain(|row| watched.contains(row.job_id));
        let rows = subtasks.into_iter().map(|row| {
            let subtask = row.subtask;
            let retry = subtask.retrying.or(subtask.retry);
            let error = subtask.error.or_else(|| retry.as_ref().map(|r| r.error.clone()));
            let progress = subtask.progress;
            vec![
                Datum::Int(row.job_id),
                Datum::UInt(subtask.task_id),
                Datum::text(row.task_key),
                Datum::text(row.step),
                Datum::UInt(subtask.ordinal.into()),
                Datum::text(subtask.state.as_str()),
                maybe_text(subtask.node),
                Datum::UInt(subtask.attempt.into()),
                Datum::UInt(progress.rows),
                Datum::UInt(progress.rows_expected),
                Datum::UInt(progress.bytes),
                Datum::UInt(progress.object_requests),
                Datum::UInt(progress.object_bytes),
                maybe_datetime(ctx, subtask.start_time_ms),
                maybe_datetime(ctx, subtask.end_time_ms),
                watched.error(row.job_id, error.as_ref().map(|e| e.message.as_str())),
                maybe_text(error.as_ref().map(|e| e.class.as_str())),
                retry
                    .as_ref()
                    .map_or(Datum::Null, |r| Datum::UInt(r.attempts.into())),
                maybe_datetime(ctx, retry.as_ref().map(|r| r.next_try_ms)),
                maybe_text(subtask.bottleneck.map(|by| by.as_str())),
            ]
        });
        Ok(rows.collect())
    }
    .boxed()
}

fn samples<'a>(ctx: &'a SessionContext, filter: &'a VirtualFilter) -> BoxFuture<'a, Result<Vec<Row>>> {
    async move {
        let jobs = match only_job(filter) {
            Some(id) => Vec::from_iter(ctx.engine.ddl.samples_of(id).await?),
            None => ctx.engine.ddl.samples(HISTORY_JOBS).await?,
        };
        let ids = jobs.iter().map(|job| job.job_id).collect();
        let watched = WatchedJobs::among(ctx, ids).await?;
        let mut rows = Vec::new();
        for job in jobs.into_iter().filter(|job| watched.contains(job.job_id)) {
            rows.extend(job.samples.into_iter().map(|sample| {
                let seconds = sample.end_ms.saturating_sub(sample.start_ms).max(1) as f64 / 1000.0;
                vec![
                    Datum::Int(job.job_id),
                    datetime(ctx, sample.start_ms),
                    datetime(ctx, sample.end_ms),
                    Datum::text(sample.phase),
                    Datum::Double(sample.rows as f64 / seconds),
                    Datum::Double(sample.bytes as f64 / seconds),
                    match sample.p99_micros {
                        0 => Datum::Null,
                        // The latency is that of all users' statements.
                        _ if ctx.only_of().is_some() => Datum::Null,
                        micros => Datum::Double(micros as f64 / 1e6),
                    },
                    watched.error(job.job_id, sample.error.as_deref()),
                ]
            }));
        }
        Ok(rows)
    }
    .boxed()
}

fn blockers<'a>(ctx: &'a SessionContext, _: &'a VirtualFilter) -> BoxFuture<'a, Result<Vec<Row>>> {
    async move {
        let blockers = ctx.engine.ddl.blockers().await?;
        let ids = blockers.iter().map(|row| row.job_id).collect();
        let watched = WatchedJobs::among(ctx, ids).await?;
        let view = ctx.engine.catalog.view();
        let sees_table = |id| {
            let found = view.schema_of(id).zip(view.table_by_id(id));
            found.is_some_and(|(schema, table)| sees_object(ctx, &schema.name.original, &table.name.original))
        };
        let rows = blockers
            .into_iter()
            .filter(|row| sees_blocker(ctx, row) || watched.contains(row.job_id))
            .map(|row| {
                let is_visible = sees_blocker(ctx, &row);
                let blocker = row.blocker;
                vec![
                    Datum::Int(row.job_id),
                    Datum::text(blocker.node),
                    Datum::UInt(blocker.connection_id),
                    maybe_text(is_visible.then_some(blocker.user)),
                    maybe_text(is_visible.then_some(blocker.statement)),
                    Datum::Double(blocker.age_ms as f64 / 1000.0),
                    Datum::Int(blocker.table_id),
                    maybe_text((is_visible || sees_table(blocker.table_id)).then_some(blocker.table)),
                ]
            });
        Ok(rows.collect())
    }
    .boxed()
}

fn conflicts<'a>(ctx: &'a SessionContext, filter: &'a VirtualFilter) -> BoxFuture<'a, Result<Vec<Row>>> {
    async move {
        let conflicts = match only_job(filter) {
            Some(id) => ctx.engine.ddl.conflicts_of(id).await?,
            None => ctx.engine.ddl.conflicts(HISTORY_JOBS).await?,
        };
        let mut rows = Vec::new();
        for conflict in conflicts {
            // Require SELECT, because a conflict reveals row values.
            let grants = &ctx.privileges.grants;
            if !grants.has(Privilege::Select, &conflict.db_name, &conflict.table_name) {
                continue;
            }
            ctx.statement.check()?;
            let first = row_of(ctx, &conflict, 0).await?;
            let second = row_of(ctx, &conflict, 1).await?;
            rows.push(vec![
                Datum::Int(conflict.job_id),
                Datum::text(conflict.db_name),
                Datum::text(conflict.table_name),
                Datum::text(conflict.index_name),
                Datum::text(conflict.entry),
                Datum::text(conflict.handles),
                maybe_text(first),
                maybe_text(second),
                Datum::Null,
                Datum::Null,
                Datum::Null,
            ]);
        }
        crate::scripts::add_conflicts(ctx, only_job(filter), &mut rows).await?;
        Ok(rows)
    }
    .boxed()
}

/// Reads the current value of one of the rows in a duplicate key conflict, if the row still exists and the
/// user may select it. Rows are read on demand so that the job history never retains a copy of a deleted row.
async fn row_of(ctx: &SessionContext, conflict: &ConflictRow, nth: usize) -> Result<Option<String>> {
    let (store, view, id) = (&ctx.engine.store, ctx.engine.catalog.view(), conflict.table_id);
    let (Some(key), Some(schema), Some(table)) =
        (conflict.keys.get(nth), view.schema_of(id), view.table_by_id(id))
    else {
        return Ok(None);
    };
    // Check SELECT again on the table's current name, and check that the row still belongs to the table.
    // Since the conflict was recorded, the table may have been renamed or the row's partition exchanged into
    // another table.
    let grants = &ctx.privileges.grants;
    let is_its = table.physical_ids().any(|own| Some(own) == decode_table_id(key));
    let may_select = grants.has(Privilege::Select, &schema.name.original, &table.name.original);
    if !is_its || !may_select || view.check_usable(table).is_err() {
        return Ok(None);
    }
    let ts = store.timestamp().await?;
    match store.get(key, ts).await? {
        Some(row) => Ok(Some(row_text(table, key, &row, &ctx.vars.time_zone)?)),
        None => Ok(None),
    }
}
