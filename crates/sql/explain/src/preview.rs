//! The rows with which EXPLAIN previews a schema change or a load of data, and those rows that both have.

use ilmenite_catalog::TableId;
use ilmenite_ddl::{BuildEstimate, DataLoss};
use ilmenite_error::{Error, Result};
use ilmenite_parser::ExplainFormat;
use ilmenite_plan::{Privilege, ResultColumn};
use ilmenite_session::{NodeRequest, SessionContext};
use ilmenite_types::{Datum, FieldType, TypeCode};
use serde::Serialize;

use crate::{ExplainResult, text_column};

/// One table's CREATE TABLE statement before and after a change. A side is `None` if the table does not exist
/// at that point.
#[derive(Serialize)]
pub struct DefinitionChange {
    pub table: String,
    pub before: Option<String>,
    pub after: Option<String>,
}

/// A reason why the check of a script fails.
#[derive(Serialize, Debug, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum FindingKind {
    Invalid,
    Conflicts,
    Destructive,
    Blocking,
    Breaks,
    Unchecked,
    Irreversible,
}

/// Identifies the object that a row reports as broken, so that a later repair can be recognized.
#[derive(PartialEq, Eq)]
pub enum BrokenObject {
    /// A view's id, or a stored program's kind and name.
    Dependent(String),
    /// The positions of recorded statements.
    Statements(Vec<usize>),
}

/// One row of EXPLAIN output for a schema change: an effect, a resource estimate or a blocker.
#[derive(Serialize, Default)]
pub struct PreviewRow {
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
    #[serde(rename = "estPrice", skip_serializing_if = "Option::is_none")]
    pub price: Option<f64>,
    pub info: String,
    /// The table definitions that the change modifies. Only the JSON format reports them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub definitions: Vec<DefinitionChange>,
    #[serde(skip)]
    pub finding: Option<FindingKind>,
    /// The subcommand to which the finding applies, if it depends on whether a job runs the file.
    #[serde(skip)]
    pub command: Option<&'static str>,
    #[serde(skip)]
    pub broken: Option<BrokenObject>,
}

impl PreviewRow {
    pub fn new(change: impl Into<String>, how: &'static str, info: impl Into<String>) -> PreviewRow {
        PreviewRow {
            change: change.into(),
            how,
            info: info.into(),
            ..PreviewRow::default()
        }
    }

    /// Marks the row as a finding of a script's check.
    pub fn found(self, kind: FindingKind) -> PreviewRow {
        PreviewRow {
            finding: Some(kind),
            ..self
        }
    }

    /// Returns the EXPLAIN row that marks a change as losing data. Scripts and the console look for the word
    /// `destructive` in this row.
    pub fn destructive(info: String) -> PreviewRow {
        PreviewRow::new("data loss", "destructive", info)
    }

    pub fn irreversible() -> PreviewRow {
        let info = "the statement would remain in effect if the file were rolled back or undone";
        PreviewRow::new("rollback", "is incomplete", info).found(FindingKind::Irreversible)
    }

    pub fn of_loss(loss: &DataLoss, undo_hours: u64) -> PreviewRow {
        let undo = match loss.undo {
            Some(statement) => format!("{statement} can undo it for {undo_hours} h"),
            None => "it cannot be undone".into(),
        };
        PreviewRow {
            rows: Some(loss.rows),
            finding: Some(FindingKind::Destructive),
            ..PreviewRow::destructive(format!(
                "discards {}; rows affected: {}; {undo}",
                loss.what, loss.rows
            ))
        }
    }
}

/// Formats the preview of a schema change or a data load as a result set.
pub fn changes_shown(rows: Vec<PreviewRow>, format: ExplainFormat) -> Result<ExplainResult> {
    if format == ExplainFormat::Json {
        let text = serde_json::to_string_pretty(&rows).map_err(|e| Error::bug(e.to_string()))?;
        return Ok((vec![text_column("EXPLAIN")], vec![vec![Datum::text(text)]]));
    }
    let count = |name| ResultColumn::computed(name, FieldType::new(TypeCode::LongLong));
    let number = |n: Option<u64>| n.map_or(Datum::Null, |n| Datum::Int(n as i64));
    let columns = vec![
        text_column("change"),
        text_column("how"),
        count("estRows"),
        count("estBytes"),
        text_column("info"),
    ];
    let rows = rows.into_iter().map(|row| {
        vec![
            Datum::text(row.change),
            Datum::text(row.how),
            number(row.rows),
            number(row.bytes),
            Datum::text(row.info),
        ]
    });
    Ok((columns, rows.collect()))
}

/// Returns the rows about the time, memory, disk space and object storage that a build needs.
pub fn resource_rows(build: &BuildEstimate, price: Option<f64>) -> Vec<PreviewRow> {
    let cost = &build.cost;
    let time = match build.past_builds {
        0 => "unknown until the first index build has been measured".into(),
        n => {
            let (threads, span, load) = (build.threads, span(cost.seconds), cost.load * 100.0);
            let threads = if threads == 1 {
                "one thread".into()
            } else {
                format!("{threads} threads")
            };
            let held = match cost.share < 1.0 {
                true => format!(", throttled to {:.0} %", cost.share * 100.0),
                false => String::new(),
            };
            format!(
                "about {span} with {threads} at a CPU load of {load:.0} %{held}; based on recent builds \
                 ({n} measured)"
            )
        }
    };
    let mut rows = vec![
        PreviewRow {
            seconds: (build.past_builds > 0).then_some(cost.seconds),
            ..PreviewRow::new("time", "takes", time)
        },
        PreviewRow {
            bytes: Some(build.memory_bytes),
            ..PreviewRow::new("memory", "takes", "maximum per participating node")
        },
        PreviewRow {
            bytes: Some(build.disk_bytes),
            ..PreviewRow::new("disk", "needs", "maximum free space required")
        },
    ];
    rows.extend(build.strategy_reason.as_ref().map(|why| {
        let how = if cost.is_shuffled {
            "in memory"
        } else {
            "through runs"
        };
        PreviewRow::new("sort", how, why.clone())
    }));
    if build.through_storage {
        let mut info = format!("{} temporary objects, {} requests", cost.objects, cost.requests);
        info.extend(
            price.map(|price| {
                format!(", costing {price:.4} at the rates in the ilmenite_ddl_price_* variables")
            }),
        );
        rows.push(PreviewRow {
            objects: Some(cost.objects),
            requests: Some(cost.requests),
            price,
            ..PreviewRow::new("object storage", "holds", info)
        });
    }
    rows
}

/// Formats a duration for display, with no more precision than an estimate has.
pub fn span(seconds: f64) -> String {
    match seconds {
        ..0.95 => format!("{:.0} ms", (seconds * 100.0).ceil() * 10.0),
        ..9.5 => format!("{seconds:.1} s"),
        ..120.0 => format!("{seconds:.0} s"),
        ..7200.0 => format!("{:.0} min", seconds / 60.0),
        _ => format!("{:.1} h", seconds / 3600.0),
    }
}

/// Lists the blockers of a schema change on `tables`: earlier jobs on the same tables, and open transactions
/// on any node that use them. Each step of the change waits for those to finish.
pub async fn blocker_rows(ctx: &SessionContext, tables: Vec<TableId>) -> Result<Vec<PreviewRow>> {
    let waits = |change: String, info: String| PreviewRow::new(change, "waits for", info);
    let jobs = ctx.engine.ddl.jobs(0).await?.into_iter();
    let jobs = jobs.filter(|job| tables.contains(&job.table_id) && !job.is_subjob);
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
        .ask_all(ctx.engine.users_of(&tables), NodeRequest::UsersOf(tables))
        .await?
    {
        match users {
            Some(users) => open.extend(users),
            None => rows.push(waits(format!("node {node}"), "the node did not respond".into())),
        }
    }
    // Skip this connection's own transaction, because DDL commits it implicitly.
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
            format!("an open transaction has been using the table for {seconds} s"),
        )
    }));
    Ok(rows)
}
