//! Renders the list of active and finished schema change jobs.

use axum::extract::Query;
use axum::response::Response;
use maud::{Html, html};
use serde::Deserialize;

use crate::page::{Page, RefreshRate, Section};
use crate::queries::{self, JOB_FILTERS, JobFilter};
use crate::request::PageRequest;
use crate::result_set::{ResultSet, Row};
use crate::sessions::SessionUser;
use crate::sql_client::{BatchResults, QueryBatch};
use crate::widgets;

pub(super) const SHOWN: usize = 100;

#[derive(Deserialize)]
pub(super) struct Jobs {
    /// The text to search for in the jobs. See `queries::jobs` for the columns that are searched.
    #[serde(default)]
    search: String,
    /// The selected filter of the job list, as its URL value in `JOB_FILTERS`.
    #[serde(default)]
    only: String,
}

pub(super) async fn show(request: PageRequest, Query(jobs): Query<Jobs>) -> Response {
    request.show(jobs).await
}

impl Jobs {
    fn kind(&self) -> JobFilter {
        queries::job_filter(&self.only).unwrap_or(JOB_FILTERS[0])
    }
}

impl Page for Jobs {
    fn section(&self) -> Section {
        Section::Jobs
    }

    fn batch(&self) -> QueryBatch {
        // Fetch one more job than is shown, to detect whether the list is incomplete.
        QueryBatch::of([queries::first(
            SHOWN + 1,
            &queries::schema_changes(self.kind(), &self.search),
        )])
    }

    fn title(&self, results: &BatchResults) -> String {
        let live = results.results.iter().flatten().flat_map(|jobs| jobs.rows());
        match live.filter(|job| job.get("END_TIME").is_none()).count() {
            0 => "Jobs".into(),
            live => format!("{live} active · Jobs"),
        }
    }

    fn head(&self, _: &BatchResults) -> Html {
        html! {
            h1 { "Schema changes" }
            form.filter method="get" role="search" {
                label.sr for="search" { "Search" }
                input id="search" name="search" type="search" value=(self.search) placeholder="Table, statement, state or user";
                label.sr for="only" { "Filter" }
                select id="only" name="only" {
                    @for (value, name, _) in JOB_FILTERS {
                        option value=(value) selected[value == self.kind().0] { (name) }
                    }
                }
                button { "Search" }
                a.button.main href="/change" { "New change" }
            }
        }
    }

    fn body(&self, results: &BatchResults, _: &SessionUser) -> Html {
        let nothing = match (self.search.trim(), self.kind().0) {
            ("", "all") => {
                "There are no jobs yet. Run a schema change from a SQL client, or choose New change."
            }
            ("", "live") => "No jobs are active.",
            ("", _) => "No jobs have failed.",
            _ => "No jobs match. Only the newest 1,000 finished jobs are searched.",
        };
        widgets::rows_or_message(results.results.first(), nothing, job_table)
    }

    fn refresh_rate(&self, results: &BatchResults) -> RefreshRate {
        let mut jobs = results.results.iter().flatten().flat_map(|jobs| jobs.rows());
        match jobs.any(|job| {
            matches!(
                job.text("STATE"),
                "running" | "cancelling" | "rollingback" | "pausing"
            )
        }) {
            true => RefreshRate::Fast,
            false => RefreshRate::Slow,
        }
    }
}

pub(super) fn job_table(jobs: &ResultSet) -> Html {
    html! {
        (widgets::scrollable("Jobs", html! {
            table {
                thead { tr {
                    th.number scope="col" { "Job" }
                    th scope="col" { "Change" }
                    th scope="col" { "State" }
                    th.less scope="col" { "Submitted by" }
                    th.number.least scope="col" { "Rows read" }
                    th.least scope="col" { "Started" }
                    th.number.less scope="col" { "Elapsed" }
                } }
                tbody { @for job in jobs.rows().take(SHOWN) { (row(job)) } }
            }
        }))
        @if jobs.rows().len() > SHOWN {
            p.dim { "Only the first " (SHOWN) " jobs are shown. Use the search to find others." }
        }
    }
}

fn row(job: Row<'_>) -> Html {
    let id = job.text("JOB_ID");
    let rows = job.number("ROW_COUNT").filter(|rows| *rows > 0.0);
    html! {
        tr {
            td.number { a href=(format!("/jobs/{id}")) { (id) } }
            td {
                a href=(format!("/jobs/{id}")) { strong { (widgets::subject(job)) } } " "
                span.kind { (widgets::kind(job)) }
                div.dim { (widgets::excerpt(job.text("QUERY"))) }
                @if let Some(connections) = job.get("BLOCKED_BY") {
                    div.note { "Blocked by " (connections) }
                } @else if let Some(jobs) = widgets::blocking_jobs(job) {
                    div.note { "Blocked by " (jobs) }
                } @else if let Some(error) = job.get("ERROR") {
                    div.note { (error) }
                }
            }
            td {
                (widgets::state_badge(job))
                @if let Some(percent) = job.number("PROGRESS").filter(|percent| *percent < 100.0) {
                    div { (widgets::bar(percent, "Overall progress")) }
                }
            }
            td.less { (job.text("SUBMITTED_BY")) }
            td.number.least { @if let Some(rows) = rows { (widgets::count(rows)) } }
            td.least { (widgets::maybe_time(job.get("START_TIME"))) }
            td.number.less { @if let Some(seconds) = job.number("ELAPSED_SECONDS") { (widgets::duration(seconds)) } }
        }
    }
}
