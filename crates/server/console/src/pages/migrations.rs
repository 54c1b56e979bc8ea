//! Renders the migrations from other servers: the progress of the current one, and a list of the others.

use std::sync::Arc;

use axum::response::Response;
use ilmenite_error::Result;
use maud::{Html, html};

use crate::page::{Page, RefreshRate, Section};
use crate::request::PageRequest;
use crate::result_set::{ResultSet, Row};
use crate::sessions::SessionUser;
use crate::sql_client::{BatchResults, QueryBatch};
use crate::{queries, widgets};

/// The states that a migration with `--follow` passes through, in order.
const PHASES: [&str; 7] = [
    "checking",
    "preparing",
    "copying",
    "catching up",
    "indexing",
    "following",
    "cut over",
];
const ENDED: [&str; 3] = ["finished", "failed", "cancelled"];

struct Migrations;

pub(super) async fn show(request: PageRequest) -> Response {
    request.show(Migrations).await
}

/// Returns the job that controls the replica.
pub(super) fn replicating(jobs: &ResultSet) -> Option<Row<'_>> {
    jobs.rows()
        .rfind(|job| job.text("FOLLOW") == "YES" && !ENDED.contains(&job.text("STATE")))
}

/// Returns whether the job has stopped, or its replication is stopped or disconnected.
pub(super) fn is_stalled(job: Row<'_>) -> bool {
    job.text("STATE") == "stopped" || matches!(job.text("STREAM"), "stopped" | "disconnected")
}

/// Returns the job that the page shows in detail: the newest one that has not ended, or else the newest.
fn current(jobs: &ResultSet) -> Option<Row<'_>> {
    let live = jobs.rows().find(|job| !ENDED.contains(&job.text("STATE")));
    live.or(jobs.first())
}

fn details_of_current(results: &[Result<ResultSet>]) -> Vec<String> {
    let job = results.first().and_then(|jobs| current(jobs.as_ref().ok()?));
    let statements = |job: Row<'_>| {
        ["OBJECTS", "FINDINGS"].map(|what| format!("ADMIN SHOW MIGRATION {} {what}", job.text("JOB_ID")))
    };
    job.map_or(Vec::new(), |job| statements(job).into())
}

impl Page for Migrations {
    fn section(&self) -> Section {
        Section::Migrations
    }

    fn batch(&self) -> QueryBatch {
        QueryBatch {
            then: Some(Arc::new(details_of_current)),
            ..QueryBatch::of([queries::MIGRATIONS.into()])
        }
    }

    fn title(&self, _: &BatchResults) -> String {
        "Migrations".into()
    }

    fn body(&self, results: &BatchResults, _: &SessionUser) -> Html {
        let nothing =
            "No migration has been started. Start one with: ilmenite migrate --from URL --follow DATABASE";
        html! {
            h1 { "Migrations" }
            (widgets::rows_or_message(results.results.first(), nothing, |jobs| html! {
                @if let Some(job) = current(jobs) {
                    (overview(job))
                    h2 { "Objects" }
                    (widgets::rows_or_message(results.results.get(1), "No objects yet.", objects))
                    @if let Some(Ok(found)) = results.results.get(2) {
                        @if !found.is_empty() { (findings(found)) }
                    }
                }
                @if jobs.rows().len() > 1 { (history(jobs)) }
            }))
        }
    }

    fn refresh_rate(&self, _: &BatchResults) -> RefreshRate {
        RefreshRate::Fast
    }
}

fn badge(state: &str) -> Html {
    let category = match state {
        "following" | "cut over" | "finished" | "copied" | "equal" => "good",
        "pending" | "skipped" | "cancelling" | "cancelled" | "warning" => "waiting",
        "stopped" | "failed" | "different" | "not migrated" | "error" | "obstacle" => "bad",
        _ => "active",
    };
    html! { span.state.(category) { (state) } }
}

/// Renders the job's state. It is green only while the job's replication runs.
pub(super) fn job_badge(job: Row<'_>) -> Html {
    let (state, stream) = (job.text("STATE"), job.text("STREAM"));
    let category = match stream {
        "stopped" | "disconnected" if state != "stopped" => "bad",
        "connecting" if state != "stopped" => "waiting",
        _ => return badge(state),
    };
    html! { span.state.(category) { @if state != "following" { (state) ", " } "replication " (stream) } }
}

/// Renders the share of the rows that are done. The total is an estimate, so the bar never looks complete.
fn rows_bar(row: Row<'_>, of: &str) -> Html {
    let (done, all) = (
        row.number("ROWS_DONE").unwrap_or(0.0),
        row.number("ROWS_ESTIMATED").unwrap_or(0.0),
    );
    widgets::bar((100.0 * done / all.max(1.0)).min(99.0), of)
}

fn overview(job: Row<'_>) -> Html {
    let state = job.text("STATE");
    let is_reversed = job.text("DIRECTION") == "reverse";
    let phase = match state {
        _ if is_reversed => "cut over",
        "verifying" | "recopying" | "cutting over" => "following",
        state => state,
    };
    let reached = PHASES
        .iter()
        .position(|known| *known == phase)
        .filter(|_| job.text("FOLLOW") == "YES");
    let lag_name = if is_reversed {
        "Lag of the old server"
    } else {
        "Lag"
    };
    let facts = [
        ("Databases", Some(job.text("DATABASES").to_owned())),
        (
            "Tables",
            Some(format!("{} of {}", job.text("TABLES_DONE"), job.text("TABLES"))),
        ),
        ("Rows", job.number("ROWS_DONE").map(widgets::count)),
        (
            lag_name,
            job.number("LAG_SECONDS")
                .map(widgets::duration)
                .or(is_stalled(job).then(|| "unknown".into())),
        ),
        (
            "Log not yet applied",
            job.number("SPOOL_BYTES").map(widgets::size),
        ),
    ];
    let next = match state {
        "following" | "cut over" if is_stalled(job) => None,
        "following" => Some((
            "Compare the tables, and then move the writes to this server: ",
            "verify",
            Some("cut-over"),
        )),
        "cut over" => Some((
            "Move the writes back, or end the migration: ",
            "fall-back",
            Some("cancel"),
        )),
        "stopped" => Some((
            "Run the last command again to resume, or end the migration: ",
            "cancel",
            None,
        )),
        _ => None,
    };
    html! {
        p.status {
            strong { "Migration " (job.text("JOB_ID")) " from " (job.text("SOURCE")) }
            (job_badge(job))
            @if matches!(state, "copying" | "recopying" | "verifying") { (rows_bar(job, "Rows of all tables")) }
            @if job.get("ACTIVITY") != job.get("ERROR") { span.dim { (job.text("ACTIVITY")) } }
        }
        @if let Some(reached) = reached {
            ol.phases aria-label="Phases" {
                @for (at, name) in PHASES.iter().enumerate() {
                    li.past[at < reached] aria-current=[(at == reached).then_some("step")] { (name) }
                }
            }
        }
        @if let Some(error) = job.get("ERROR") { p.notice.bad { (error) } }
        dl.facts {
            (widgets::facts(&facts))
            div { dt { "Started" } dd { (widgets::time(job.text("CREATE_TIME"))) } }
        }
        @if let Some((text, first, second)) = next {
            p.dim {
                (text) code { "ilmenite migrate " (first) }
                @if let Some(second) = second { ", " code { "ilmenite migrate " (second) } }
            }
        }
    }
}

fn objects(objects: &ResultSet) -> Html {
    let table = html! {
        table {
            thead { tr {
                th scope="col" { "Object" }
                th.less scope="col" { "Kind" }
                th scope="col" { "State" }
                th.number.less scope="col" { "Rows" }
                th scope="col" { "Result" }
            } }
            tbody {
                @for object in objects.rows() {
                    tr {
                        td { strong { (object.text("OBJECT")) } }
                        td.less { (object.text("KIND")) }
                        td { (badge(object.text("STATE"))) }
                        td.number.less {
                            (object.number("ROWS_DONE").map(widgets::count).unwrap_or_default())
                        }
                        td {
                            @match object.text("STATE") {
                                "copying" | "verifying" => (rows_bar(object, object.text("OBJECT"))),
                                "equal" if object.text("RESULT").contains(", hash ") => span title=(object.text("RESULT")) {
                                    "Equal to the source"
                                },
                                _ => (object.text("RESULT")),
                            }
                            @if let Some(job) = object.get("DDL_JOB_ID") {
                                " " a href=(format!("/jobs/{job}")) { "job " (job) }
                            }
                        }
                    }
                }
            }
        }
    };
    html! {
        (widgets::scrollable("Objects", table))
        @if objects.is_truncated { p.dim { "ADMIN SHOW MIGRATION OBJECTS lists the remaining objects." } }
    }
}

fn findings(findings: &ResultSet) -> Html {
    html! {
        h2 { "Findings of the first check" }
        (widgets::scrollable("Findings", html! {
            table {
                thead { tr {
                    th scope="col" { "Severity" }
                    th scope="col" { "Object" }
                    th scope="col" { "Finding" }
                } }
                tbody {
                    @for finding in findings.rows() {
                        tr {
                            td { (badge(finding.text("KIND"))) }
                            td { (finding.text("OBJECT")) }
                            td { (finding.text("MESSAGE")) }
                        }
                    }
                }
            }
        }))
    }
}

fn history(jobs: &ResultSet) -> Html {
    html! {
        h2 { "All migrations" }
        (widgets::scrollable("All migrations", html! {
            table {
                thead { tr {
                    th.number scope="col" { "Id" }
                    th scope="col" { "Source" }
                    th scope="col" { "Databases" }
                    th scope="col" { "State" }
                    th.less scope="col" { "Started" }
                } }
                tbody {
                    @for job in jobs.rows() {
                        tr {
                            td.number { (job.text("JOB_ID")) }
                            td { (job.text("SOURCE")) }
                            td { (job.text("DATABASES")) }
                            td {
                                (job_badge(job))
                                @if let Some(error) = job.get("ERROR") { div.note { (error) } }
                            }
                            td.less { (widgets::time(job.text("CREATE_TIME"))) }
                        }
                    }
                }
            }
        }))
    }
}
