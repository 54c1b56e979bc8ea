//! Schema changes: those that go on, and those that are over.

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};
use serde::Deserialize;

use crate::answer::Row;
use crate::client::{Answers, Question};
use crate::page::{Pace, Page, Place};
use crate::parts;
use crate::queries::{self, JOB_KINDS, JobKind};
use crate::visit::Visit;
use crate::visitors::Visitor;

const SHOWN: usize = 100;

#[derive(Deserialize)]
pub(super) struct Jobs {
    /// Anything that stands in the row.
    #[serde(default)]
    search: String,
    /// A kind of `JOB_KINDS`.
    #[serde(default)]
    only: String,
}

pub(super) async fn show(visit: Visit, Query(jobs): Query<Jobs>) -> Response {
    visit.show(jobs).await
}

impl Jobs {
    fn kind(&self) -> JobKind {
        queries::job_kind(&self.only).unwrap_or(JOB_KINDS[0])
    }
}

impl Page for Jobs {
    fn place(&self) -> Place {
        Place::Jobs
    }

    fn question(&self) -> Question {
        // One more than is shown: there are others.
        Question::of([queries::first(
            SHOWN + 1,
            &queries::jobs(self.kind(), &self.search),
        )])
    }

    fn title(&self, answers: &Answers) -> String {
        let live = answers.answers.iter().flatten().flat_map(|jobs| jobs.rows());
        match live.filter(|job| job.get("END_TIME").is_none()).count() {
            0 => "Jobs".into(),
            live => format!("{live} live · Jobs"),
        }
    }

    fn head(&self, _: &Answers) -> Markup {
        html! {
            h1 { "Schema changes" }
            form.filter method="get" role="search" {
                label.sr for="search" { "Search" }
                input id="search" name="search" type="search" value=(self.search) placeholder="Table, statement, state …";
                label.sr for="only" { "Which" }
                select id="only" name="only" {
                    @for (value, name, _) in JOB_KINDS {
                        option value=(value) selected[value == self.kind().0] { (name) }
                    }
                }
                button { "Search" }
                a.button.main href="/change" { "New change" }
            }
        }
    }

    fn body(&self, answers: &Answers, _: &Visitor) -> Markup {
        let nothing = match (self.search.trim(), self.kind().0) {
            ("", "all") => {
                "No schema has been changed here yet. ALTER TABLE begins a job, and so does New change."
            }
            ("", "live") => "No change is going on.",
            ("", _) => "No change has failed.",
            _ => "No job is like that. Older ones than the newest 1,000 are not listed.",
        };
        parts::list(answers.answers.first(), nothing, |jobs| {
            html! {
                (parts::wide("Jobs", html! {
                    table {
                        thead { tr {
                            th.number scope="col" { "Job" }
                            th scope="col" { "Change" }
                            th scope="col" { "State" }
                            th.number.least scope="col" { "Rows" }
                            th.least scope="col" { "Began" }
                            th.number.less scope="col" { "Took" }
                        } }
                        tbody { @for job in jobs.rows().take(SHOWN) { (row(job)) } }
                    }
                }))
                @if jobs.rows().len() > SHOWN {
                    p.dim { "There are more than these " (SHOWN) ". Search for others." }
                }
            }
        })
    }

    fn pace(&self, answers: &Answers) -> Pace {
        let mut jobs = answers.answers.iter().flatten().flat_map(|jobs| jobs.rows());
        match jobs.any(|job| {
            matches!(
                job.text("STATE"),
                "running" | "cancelling" | "rollingback" | "pausing"
            )
        }) {
            true => Pace::Quick,
            false => Pace::Slow,
        }
    }
}

fn row(job: Row<'_>) -> Markup {
    let id = job.text("JOB_ID");
    let rows = job.number("ROW_COUNT").filter(|rows| *rows > 0.0);
    html! {
        tr {
            td.number { a href=(format!("/jobs/{id}")) { (id) } }
            td {
                a href=(format!("/jobs/{id}")) { strong { (parts::subject(job)) } } " "
                span.kind { (parts::kind(job)) }
                div.dim { (parts::excerpt(job.text("QUERY"))) }
                @if let Some(waits) = job.get("BLOCKED_BY") {
                    div.note { "Waits for " (waits) }
                } @else if let Some(error) = job.get("ERROR") {
                    div.note { (error) }
                }
            }
            td {
                @match job.number("PROGRESS") {
                    _ if parts::awaits_word(job) => (parts::awaiting()),
                    Some(percent) if job.text("STATE") == "running" => (parts::bar(percent, job.text("PHASE"))),
                    _ => (parts::state(job.text("STATE"))),
                }
            }
            td.number.least { @if let Some(rows) = rows { (parts::count(rows)) } }
            td.least { (parts::maybe_time(job.get("START_TIME"))) }
            td.number.less { @if let Some(seconds) = job.number("ELAPSED_SECONDS") { (parts::span(seconds)) } }
        }
    }
}
