//! Renders the page of one job: its progress, blockers, charts, subtasks and costs. Each quantity appears
//! once.

use axum::extract::Path;
use axum::response::Response;
use maud::{Html, html};

use super::change::address;
use super::charts::charts;
use super::job_controls::{controls, recovery_statement};
use super::jobs::job_table;
use super::running;
use super::timeline::timeline;
use crate::page::{Page, RefreshRate, Section};
use crate::request::PageRequest;
use crate::result_set::{ResultSet, Row};
use crate::sessions::SessionUser;
use crate::sql_client::{BatchResults, QueryBatch};
use crate::{queries, widgets};

/// The heading of the job page's list of offending values: duplicate keys, and values that a CHECK
/// constraint, a foreign key or a new column type rejects.
const CONFLICTS: &str = "Conflicting values";

/// The phases of an index build, in order.
const PHASES: [&str; 5] = ["read-index", "merge-sort", "write&ingest", "reconcile", "verify"];
/// The maximum number of subtasks drawn. The newest ones are preferred.
const SUBTASKS: usize = 600;

struct Job(i64);

pub(super) async fn show(request: PageRequest, Path(id): Path<i64>) -> Response {
    request.show(Job(id)).await
}

impl Page for Job {
    fn section(&self) -> Section {
        Section::Jobs
    }

    fn batch(&self) -> QueryBatch {
        let id = self.0;
        QueryBatch::by_process(|nodes| {
            [
                queries::job(id),
                queries::blockers(id),
                queries::conflicts(id),
                queries::first(SUBTASKS, &queries::subtasks(id, nodes)),
                queries::samples(id),
                queries::steps(id),
            ]
        })
    }

    fn title(&self, results: &BatchResults) -> String {
        match job_of(results).and_then(|job| job.number("PROGRESS")) {
            Some(percent) => format!("{percent:.0} % · Job {}", self.0),
            None => format!("Job {}", self.0),
        }
    }

    fn body(&self, results: &BatchResults, viewer: &SessionUser) -> Html {
        let [jobs, blockers, conflicts, subtasks, samples, steps] = &results.results[..] else {
            return html! {};
        };
        let nothing = "This job does not exist, or your account has no privileges on its table.";
        widgets::rows_or_message(Some(jobs), nothing, |jobs| {
            let Some(job) = jobs.first() else {
                return html! {};
            };
            let blockers = blockers.as_ref().ok().filter(|blockers| !blockers.is_empty());
            let has_charts = !samples.as_ref().is_ok_and(ResultSet::is_empty);
            html! {
                (heading(job))
                @if job.text("MAY_CONTROL") == "YES" { (controls(job, results.has_super_privilege, viewer)) }
                @if let Some(statement) = recovery_statement(job, results.has_super_privilege) {
                    p { a href=(address("", &statement)) { "Recover the dropped data…" } }
                }
                @for part in jobs.rows().skip(1) {
                    p { (part.text("JOB_TYPE").trim_end_matches(" /* subjob */")) ": " (part.text("SCHEMA_STATE")) }
                }
                (facts(job))
                @if let Some(blockers) = blockers {
                    h2 { "Blocking transactions" }
                    p { "The job continues when these transactions end." }
                    (blocker_table(self.0, blockers, viewer))
                } @else if let Some(connections) = job.get("BLOCKED_BY") {
                    p.notice { "Blocked by " (connections) "." }
                }
                @if conflicts.as_ref().is_ok_and(|conflicts| !conflicts.is_empty()) {
                    h2 { (CONFLICTS) }
                    (widgets::rows_or_message(Some(conflicts), "", conflict_table))
                }
                @if !steps.as_ref().is_ok_and(ResultSet::is_empty) {
                    h2 { "Schema changes" }
                    (widgets::rows_or_message(Some(steps), "", job_table))
                }
                @if has_charts {
                    h2 { "Throughput and latency" }
                    (widgets::rows_or_message(Some(samples), "", |samples| charts(job, samples)))
                }
                @if let Ok(samples) = samples { (error_history(samples)) }
                @if job.get("END_TIME").is_none() && job.get("PHASE").is_some() {
                    h2 { "Subtasks by node" }
                    (widgets::rows_or_message(Some(subtasks), "No subtasks have started.", timeline))
                }
                (work_table(job, has_charts))
                @if let Some(verified) = job.get("VERIFIED") {
                    h2 { "Verification" }
                    p { "The entry count and checksum of each new index match the table." }
                    @for index in verified.split("; ") { p { code { (index) } } }
                }
            }
        })
    }

    fn refresh_rate(&self, results: &BatchResults) -> RefreshRate {
        match job_of(results) {
            Some(job) if job.get("END_TIME").is_none() => RefreshRate::Fast,
            Some(_) => RefreshRate::Slow,
            None => RefreshRate::Never,
        }
    }
}

fn job_of(results: &BatchResults) -> Option<Row<'_>> {
    results.results.first()?.as_ref().ok()?.first()
}

fn heading(job: Row<'_>) -> Html {
    // The steps named `*-lost` rebuild key ranges whose index entries were lost while they were being
    // shuffled between nodes. Show these steps as part of the ingestion phase.
    let phase = match job.text("PHASE") {
        phase if phase.ends_with("-lost") => "write&ingest",
        phase => phase,
    };
    let at = PHASES.iter().position(|known| *known == phase);
    let is_postponed = widgets::job_state(job) == "postponed";
    html! {
        h1 {
            "Job " (job.text("JOB_ID")) " "
            span.dim { (widgets::kind(job)) " · " (widgets::subject(job)) }
        }
        pre.statement { (job.text("QUERY")) }
        p.status {
            (widgets::state_badge(job))
            @if let Some(percent) = job.number("PROGRESS").filter(|_| !is_postponed) {
                span.overall { span.dim { "Progress of all phases" } (widgets::bar(percent, "Overall progress")) }
            }
            @if let Some(seconds) = job.number("ETA_SECONDS") {
                span { "About " (widgets::duration(seconds)) " remaining" }
            }
        }
        @if let Some(at) = at {
            ol.phases aria-label="Phases" {
                @for (nth, name) in PHASES.iter().enumerate() {
                    li.past[nth < at] aria-current=[(nth == at).then_some("step")] { (name) }
                }
            }
        }
        @if let Some(jobs) = widgets::blocking_jobs(job) {
            p.notice { "Blocked by " (jobs) ", which must finish first." }
        }
        @if let Some(by) = job.get("UNDONE_BY") {
            p.notice { "This change was undone by " a href=(format!("/jobs/{by}")) { "job " (by) } "." }
        }
        @if let Some(error) = job.get("ERROR") {
            p.notice.bad role="alert" {
                (error)
                @if let Some(class) = job.get("ERROR_CLASS") { span.dim { " (error class: " (class) ")" } }
                @if let Some(attempts) = job.number("ATTEMPTS") {
                    " Attempt " (widgets::count(attempts)) " failed. The next attempt is at " (widgets::maybe_time(job.get("NEXT_TRY"))) "."
                }
            }
        }
    }
}

fn facts(job: Row<'_>) -> Html {
    let text = |column| job.get(column).map(|text| html! { (text) });
    let time = |column| job.get(column).map(widgets::time);
    let bottleneck = job.get("BOTTLENECK").map(|value| match value {
        "pacing" => "throttling",
        "processor" => "CPU",
        "write speed" => "write speed limit",
        value => value,
    });
    // The start time is omitted if the job started in the second in which it was submitted.
    let has_waited = job.text("CREATE_TIME").get(..19) != job.text("START_TIME").get(..19);
    let facts = [
        ("Submitted by", text("SUBMITTED_BY")),
        ("Submitted", time("CREATE_TIME")),
        ("Started", time("START_TIME").filter(|_| has_waited)),
        ("Finished", time("END_TIME")),
        ("Schema state", text("SCHEMA_STATE")),
        ("Bottleneck", bottleneck.map(|name| html! { (name) })),
    ];
    let notes = job.text("NOTES");
    html! {
        dl.facts {
            @for (name, fact) in facts {
                @if let Some(fact) = fact { div { dt { (name) } dd { (fact) } } }
            }
            @if !notes.is_empty() { div.notes { dt { "Notes" } dd { (notes) } } }
        }
    }
}

/// A row of the table of a job's totals: its label, the names of the result columns that hold the actual and
/// the estimated value, and the function that formats them.
type Quantity = (
    &'static str,
    &'static str,
    Option<&'static str>,
    fn(f64) -> String,
);

const QUANTITIES: [Quantity; 8] = [
    (
        "Elapsed time",
        "ELAPSED_SECONDS",
        Some("EST_SECONDS"),
        widgets::duration,
    ),
    ("Rows read", "ROW_COUNT", Some("EST_ROWS"), widgets::count),
    (
        "Rows per second in this phase",
        "ROWS_PER_SECOND",
        None,
        widgets::count,
    ),
    ("Data read and written", "BYTES", None, widgets::size),
    (
        "Index size",
        "INDEX_BYTES",
        Some("EST_INDEX_BYTES"),
        widgets::size,
    ),
    (
        "Temporary objects",
        "OBJECTS",
        Some("EST_OBJECTS"),
        widgets::count,
    ),
    (
        "Object storage requests",
        "OBJECT_REQUESTS",
        Some("EST_OBJECT_REQUESTS"),
        widgets::count,
    ),
    ("Object storage cost", "PRICE", Some("EST_PRICE"), |price| {
        format!("{price:.4}")
    }),
];

/// Renders the job's totals next to their estimates. The row rate is omitted if the charts show it.
fn work_table(job: Row<'_>, has_charts: bool) -> Html {
    let known = |column: &str| job.number(column).filter(|number| *number > 0.0);
    let rows: Vec<_> = QUANTITIES
        .into_iter()
        .filter(|(_, column, ..)| !(has_charts && *column == "ROWS_PER_SECOND"))
        .map(|(label, actual, estimated, format)| {
            (
                label,
                known(actual).map(format),
                estimated.and_then(known).map(format),
            )
        })
        .filter(|(_, actual, estimated)| actual.is_some() || estimated.is_some())
        .collect();
    let has_estimate = rows.iter().any(|(.., estimated)| estimated.is_some());
    html! {
        @if !rows.is_empty() {
            h2 { "Work" }
            div.narrow { (widgets::scrollable("Work", html! {
                table {
                    thead { tr {
                        th scope="col" { "Quantity" }
                        th.number scope="col" { @if job.get("END_TIME").is_some() { "Actual" } @else { "So far" } }
                        @if has_estimate { th.number scope="col" { "Estimated total" } }
                    } }
                    tbody {
                        @for (label, actual, estimated) in &rows {
                            tr {
                                td { (label) }
                                td.number { (actual.as_deref().unwrap_or("–")) }
                                @if has_estimate { td.number { (estimated.as_deref().unwrap_or("–")) } }
                            }
                        }
                    }
                }
            })) }
            @if PHASES.contains(&job.text("PHASE")) {
                p.dim { "Rows read counts only the table scan, so it reaches its total before the later phases run." }
            }
        }
    }
}

/// Lists the errors that the job retried, each with the time of the first sample that contains it.
fn error_history(samples: &ResultSet) -> Html {
    let mut errors: Vec<Row<'_>> = samples.rows().collect();
    errors.dedup_by_key(|sample| sample.get("ERROR"));
    errors.retain(|sample| sample.get("ERROR").is_some());
    html! {
        @if !errors.is_empty() {
            h2 { "Retried errors" }
            @for sample in errors { p.notice { (widgets::time(sample.text("START_TIME"))) ": " (sample.text("ERROR")) } }
        }
    }
}

fn blocker_table(id: i64, blockers: &ResultSet, viewer: &SessionUser) -> Html {
    let table = html! {
        table {
            thead { tr {
                th.number scope="col" { "Connection" }
                th scope="col" { "User" }
                th scope="col" { "Last statement" }
                th.number scope="col" { "Open for" }
                th scope="col" { span.sr { "Action" } }
            } }
            tbody {
                @for blocker in blockers.rows() {
                    @let connection = blocker.text("CONNECTION_ID");
                    tr {
                        // Connection ID 0 means that the job is blocked by a node with an outdated schema, so
                        // there is no connection to show or kill.
                        td.number { @if connection != "0" { (connection) } }
                        td { (blocker.get("USER").unwrap_or("Another user")) }
                        td { code { (blocker.text("STATEMENT")) } }
                        td.number { @if let Some(age) = blocker.number("AGE_SECONDS") { (widgets::duration(age)) } }
                        td { @if connection != "0" && blocker.get("USER").is_some() {
                            (running::kill_button(viewer, connection, false, &format!("/jobs/{id}")))
                        } }
                    }
                }
            }
        }
    };
    widgets::scrollable("Blocking transactions", table)
}

fn conflict_table(conflicts: &ResultSet) -> Html {
    let table = html! {
        table {
            thead { tr {
                th scope="col" { "Index or constraint" }
                th scope="col" { "Value" }
                th scope="col" { "Affected rows (current contents)" }
            } }
            tbody {
                @for conflict in conflicts.rows() {
                    tr {
                        td { (conflict.text("INDEX_NAME")) }
                        td { code { (conflict.text("ENTRY")) } }
                        td {
                            (conflict.text("HANDLES"))
                            @for column in ["FIRST_ROW", "SECOND_ROW"] {
                                @if let Some(row) = conflict.get(column) { div class="one-row" { code { (row) } } }
                            }
                        }
                    }
                }
            }
        }
    };
    widgets::scrollable(CONFLICTS, table)
}
