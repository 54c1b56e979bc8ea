//! EXPLAIN of a schema change: what it would do, how much that is, and who is in its way now.

use ilmenite_ddl::{AlterAction as Action, BuildEstimate, DdlStatement, JobRequest, Preview, Work};
use ilmenite_error::{Error, Result, WarningLevel};
use ilmenite_parser::Ddl;
use ilmenite_planner::Privilege;
use serde::Serialize;

use super::run::{check_rights, job_settings, translated};
use crate::context::SessionContext;
use crate::steering::Question;

/// One thing that would happen, that it would take, or that it would wait for.
#[derive(Serialize, Default)]
pub(crate) struct PreviewRow {
    pub change: String,
    pub how: &'static str,
    #[serde(rename = "estRows", skip_serializing_if = "Option::is_none")]
    pub rows: Option<u64>,
    #[serde(rename = "estBytes", skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    #[serde(rename = "estObjects", skip_serializing_if = "Option::is_none")]
    pub objects: Option<u64>,
    #[serde(rename = "estRequests", skip_serializing_if = "Option::is_none")]
    pub requests: Option<u64>,
    #[serde(rename = "estSeconds", skip_serializing_if = "Option::is_none")]
    pub seconds: Option<f64>,
    pub info: String,
}

/// Errors: whatever the change itself would be refused for.
pub(crate) async fn preview(ctx: &mut SessionContext, ddl: &Ddl) -> Result<Vec<PreviewRow>> {
    check_rights(ctx, ddl)?;
    let statement = match ddl {
        Ddl::AlterTable { table, .. } | Ddl::CreateIndex { table, .. } | Ddl::DropIndex { table, .. } => {
            let database = match &table.database {
                Some(database) => database.as_str(),
                None => ctx.current_database()?,
            };
            if ctx.own_tables.find(database, &table.name).is_some() {
                return Err(Error::not_supported_yet(
                    "EXPLAIN of a change to a temporary table",
                ));
            }
            translated(ctx, ddl)?
        }
        _ => return Err(Error::not_supported_yet("EXPLAIN of this statement")),
    };
    if let DdlStatement::AlterTable { actions, .. } = &statement
        && actions
            .iter()
            .any(|action| matches!(action, Action::AddForeignKey(_)))
    {
        return Err(Error::not_supported_yet("EXPLAIN of ADD FOREIGN KEY"));
    }
    ctx.table_locks.check_ddl(&statement)?;
    let request = JobRequest {
        query: String::new(),
        settings: job_settings(ctx)?,
        statement,
    };
    // It asks the store, which may be slow or away.
    let preview = tokio::select! {
        biased;
        preview = ctx.engine.ddl.preview(&request) => preview?,
        () = ctx.statement.cancel.cancelled() => return Err(ctx.statement.stop_error()),
    };
    for warning in &preview.warnings {
        let (code, message) = (warning.code, warning.message.clone());
        ctx.warnings.push(WarningLevel::Note, code, message);
    }
    let mut rows = work(&preview);
    if let Some(table) = preview.table_id {
        rows.extend(in_the_way(ctx, table).await?);
    }
    Ok(rows)
}

fn work(preview: &Preview) -> Vec<PreviewRow> {
    let (how, info) = match preview.work {
        Work::Schema => ("instant", "only the schema changes, rows stay as they are"),
        Work::Check => ("online", "every row is looked at, while statements go on"),
        Work::Build => (
            "online",
            "entries or rows are written for every row, while statements go on",
        ),
    };
    let mut rows = vec![PreviewRow {
        change: preview.kind.as_str().into(),
        how,
        rows: preview.build.as_ref().map(|build| build.cost.rows),
        info: info.into(),
        ..PreviewRow::default()
    }];
    let Some(build) = preview.build.as_ref().filter(|build| !build.indexes.is_empty()) else {
        return rows;
    };
    rows.extend(build.indexes.iter().map(|index| {
        let (change, how) = match &index.name {
            Some(name) => (format!("index {name}"), "built"),
            None => ("rows".into(), "copied"),
        };
        PreviewRow {
            change,
            how,
            rows: Some(index.entries),
            bytes: Some(index.bytes),
            info: "by a sample of the rows".into(),
            ..PreviewRow::default()
        }
    }));
    rows.extend(what_it_takes(build));
    rows
}

fn what_it_takes(build: &BuildEstimate) -> Vec<PreviewRow> {
    let takes = |change: &str, how, info| PreviewRow {
        change: change.into(),
        how,
        info,
        ..PreviewRow::default()
    };
    let cost = &build.cost;
    let time = match build.builds {
        0 => "not known yet: the first build here will tell".into(),
        n => {
            let (threads, span) = (build.threads, span(cost.seconds));
            format!("about {span} with {threads} threads, by the last builds here ({n})")
        }
    };
    let mut rows = vec![
        PreviewRow {
            seconds: (build.builds > 0).then_some(cost.seconds),
            ..takes("time", "takes", time)
        },
        PreviewRow {
            bytes: Some(build.memory_bytes),
            ..takes("memory", "takes", "at most, on each node that works on it".into())
        },
        PreviewRow {
            bytes: Some(build.disk_bytes),
            ..takes("disk", "needs", "free, at most".into())
        },
    ];
    if build.through_storage {
        let info = format!("{} objects for a while, {} requests", cost.objects, cost.requests);
        rows.push(PreviewRow {
            objects: Some(cost.objects),
            requests: Some(cost.requests),
            ..takes("object storage", "holds", info)
        });
    }
    rows
}

/// For people: as exact as it is known.
fn span(seconds: f64) -> String {
    match seconds {
        ..0.95 => format!("{:.0} ms", (seconds * 100.0).ceil() * 10.0),
        ..9.5 => format!("{seconds:.1} s"),
        ..120.0 => format!("{seconds:.0} s"),
        ..7200.0 => format!("{:.0} min", seconds / 60.0),
        _ => format!("{:.1} h", seconds / 3600.0),
    }
}

/// Jobs of the same table that come first, and transactions that use it on any node: each step waits until they are over.
async fn in_the_way(ctx: &SessionContext, table: i64) -> Result<Vec<PreviewRow>> {
    let waits = |change, info| PreviewRow {
        change,
        how: "waits for",
        info,
        ..PreviewRow::default()
    };
    let jobs = ctx.engine.ddl.jobs(0).await?.into_iter();
    let jobs = jobs.filter(|job| job.table_id == table && !job.is_subjob);
    let mut rows: Vec<PreviewRow> = jobs
        .map(|job| {
            waits(
                format!("job {}", job.job_id),
                format!("{}, {}", job.job_type, job.state),
            )
        })
        .collect();
    let sees_all = ctx.check(Privilege::Process, "", "").is_ok();
    let mut open = Vec::new();
    for (node, users) in ctx
        .ask_all(ctx.engine.users_of(table), Question::UsersOf(table))
        .await?
    {
        match users {
            Some(users) => open.extend(users),
            None => rows.push(waits(format!("node {node}"), "it does not answer".into())),
        }
    }
    // This connection's own ends with the change.
    let open = open
        .into_iter()
        .filter(|open| open.connection_id != ctx.connection_id);
    rows.extend(open.map(|open| {
        let who = match sees_all || *open.user == *ctx.user {
            true => format!("connection {}", open.connection_id),
            false => "a connection of another user".into(),
        };
        let seconds = open.seconds;
        waits(
            who,
            format!("a transaction that has used the table for {seconds} s"),
        )
    }));
    Ok(rows)
}
