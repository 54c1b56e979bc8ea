//! One schema change: how far it is, who works on it, what is in its way, and the buttons to steer it by.

use axum::extract::Path;
use axum::response::{Redirect, Response};
use ilmenite_auth::quote::identifier;
use maud::{Markup, html};

use super::change::address;
use super::charts::charts;
use super::running;
use super::timeline::timeline;
use crate::answer::{Answer, Row};
use crate::client::{Answers, Question};
use crate::page::{Pace, Page, Place};
use crate::visit::{Order, Visit};
use crate::visitors::Visitor;
use crate::{orders, parts, queries};

/// Duplicates, and what a check, a foreign key or a column's new type refuses.
const CONFLICTS: &str = "Values that do not fit";

/// A build goes through them in this order.
const PHASES: [&str; 5] = ["read-index", "merge-sort", "write&ingest", "reconcile", "verify"];
/// Of a build with more of them only the newest are drawn.
const SUBTASKS: usize = 600;

struct Job(i64);

pub(super) async fn show(visit: Visit, Path(id): Path<i64>) -> Response {
    visit.show(Job(id)).await
}

impl Page for Job {
    fn place(&self) -> Place {
        Place::Jobs
    }

    fn question(&self) -> Question {
        let id = self.0;
        Question::of([
            queries::job(id),
            queries::blockers(id),
            queries::conflicts(id),
            queries::first(SUBTASKS, &queries::subtasks(id)),
            queries::samples(id),
        ])
    }

    fn title(&self, answers: &Answers) -> String {
        match job_of(answers).and_then(|job| job.number("PROGRESS")) {
            Some(percent) => format!("{percent:.0} % · Job {}", self.0),
            None => format!("Job {}", self.0),
        }
    }

    fn body(&self, answers: &Answers, visitor: &Visitor) -> Markup {
        let [jobs, blockers, conflicts, subtasks, samples] = &answers.answers[..] else {
            return html! {};
        };
        let nothing = "There is no such job, or your account does not see its table.";
        parts::list(Some(jobs), nothing, |jobs| {
            let Some(job) = jobs.first() else {
                return html! {};
            };
            let is_live = job.get("END_TIME").is_none();
            html! {
                (heading(job))
                @if answers.may_steer && (is_live || is_undoable(job)) { (controls(self.0, job, visitor)) }
                @if let Some(statement) = way_back(job) {
                    p { a href=(address("", &statement)) { "Bring its rows back…" } }
                }
                @for part in jobs.rows().skip(1) {
                    p.part { (part.text("JOB_TYPE").trim_end_matches(" /* subjob */")) ": " (part.text("SCHEMA_STATE")) }
                }
                (facts(job))
                @if blockers.as_ref().is_ok_and(|blockers| !blockers.is_empty()) {
                    h2 { "In its way" }
                    p { "The next step begins when these transactions are over." }
                    (parts::list(Some(blockers), "", |blockers| blocker_table(self.0, blockers, visitor)))
                }
                @if conflicts.as_ref().is_ok_and(|conflicts| !conflicts.is_empty()) {
                    h2 { (CONFLICTS) }
                    (parts::list(Some(conflicts), "", conflict_table))
                }
                @if answers.may_see && !samples.as_ref().is_ok_and(Answer::is_empty) {
                    h2 { "Over time" }
                    (parts::list(Some(samples), "", charts))
                }
                @if let Ok(samples) = samples { (error_history(samples)) }
                @if is_live && job.get("PHASE").is_some() {
                    h2 { "Who works on it" }
                    (parts::list(Some(subtasks), "No subtask has begun.", timeline))
                }
                (costs(job))
                @if let Some(verified) = job.get("VERIFIED") {
                    h2 { "Equal in table and index" }
                    @for index in verified.split("; ") { p { code { (index) } } }
                }
            }
        })
    }

    fn pace(&self, answers: &Answers) -> Pace {
        match job_of(answers) {
            Some(job) if job.get("END_TIME").is_none() => Pace::Quick,
            Some(_) => Pace::Slow,
            None => Pace::Still,
        }
    }
}

fn job_of(answers: &Answers) -> Option<Row<'_>> {
    answers.answers.first()?.as_ref().ok()?.first()
}

fn is_undoable(job: Row<'_>) -> bool {
    job.text("OFFERS") == "undo"
}

/// The statement that brings back what the job has dropped, while that is kept.
fn way_back(job: Row<'_>) -> Option<String> {
    if job.text("OFFERS") != "recover" {
        return None;
    }
    let (database, table) = (identifier(job.text("DB_NAME")), job.text("TABLE_NAME"));
    let id = job.text("JOB_ID");
    match (job.text("JOB_TYPE"), job.text("STATE")) {
        ("drop table", "synced") => Some(format!("RECOVER TABLE BY JOB {id}")),
        ("drop schema", "synced") => Some(format!("FLASHBACK DATABASE {database} BY JOB {id}")),
        ("truncate table", "synced") => {
            let (table, to) = (identifier(table), identifier(&format!("{table}_before")));
            Some(format!("FLASHBACK TABLE {database}.{table} BY JOB {id} TO {to}"))
        }
        _ => None,
    }
}

fn heading(job: Row<'_>) -> Markup {
    let phase = job.text("PHASE");
    // What a shuffle has lost is made up for before the ingest is over.
    let phase = if phase.ends_with("-lost") {
        "write&ingest"
    } else {
        phase
    };
    let at = PHASES.iter().position(|known| *known == phase);
    html! {
        h1 {
            "Job " (job.text("JOB_ID")) " "
            span.dim { (parts::kind(job)) " · " (parts::subject(job)) }
        }
        pre.statement { (job.text("QUERY")) }
        p.now {
            @if parts::awaits_word(job) { (parts::awaiting()) } @else {
                (parts::state(job.text("STATE")))
                @if let Some(percent) = job.number("PROGRESS") { (parts::bar(percent, "The whole build")) }
            }
            @if let Some(seconds) = job.number("ETA_SECONDS") { span { "about " (parts::span(seconds)) " to go" } }
        }
        @if let Some(at) = at {
            ol.phases aria-label="Phases" {
                @for (nth, name) in PHASES.iter().enumerate() {
                    li.past[nth < at] aria-current=[(nth == at).then_some("step")] { (name) }
                }
            }
        }
        @if let Some(by) = job.get("UNDONE_BY") {
            p.notice { "This change was undone by " a href=(format!("/jobs/{by}")) { "job " (by) } "." }
        }
        @if let Some(error) = job.get("ERROR") {
            p.notice.bad role="alert" {
                (error)
                @if let Some(class) = job.get("ERROR_CLASS") { span.dim { " (" (class) ")" } }
                @if let Some(attempts) = job.number("ATTEMPTS") {
                    " Attempt " (parts::count(attempts)) " failed; next at " (parts::maybe_time(job.get("NEXT_TRY"))) "."
                }
            }
        }
    }
}

fn facts(job: Row<'_>) -> Markup {
    let number = |column, draw: fn(f64) -> String| {
        let number = job.number(column).filter(|number| *number > 0.0);
        number.map(|number| html! { (draw(number)) })
    };
    let (asked, began) = (job.text("CREATE_TIME"), job.text("START_TIME"));
    // To the second they are the same, where nothing was in its way.
    let waited = asked.get(..19) != began.get(..19);
    let facts = [
        ("Rows", number("ROW_COUNT", parts::count)),
        ("Rows a second", number("ROWS_PER_SECOND", parts::count)),
        ("Limited by", job.get("BOTTLENECK").map(|by| html! { (by) })),
        ("Read and written", number("BYTES", parts::size)),
        ("Took", number("ELAPSED_SECONDS", parts::span)),
        ("Schema state", Some(html! { (job.text("SCHEMA_STATE")) })),
        ("Asked for", waited.then(|| parts::time(asked))),
        ("Began", job.get("START_TIME").map(parts::time)),
        ("Ended", job.get("END_TIME").map(parts::time)),
        (
            "Notes",
            job.get("COMMENTS")
                .filter(|text| !text.is_empty())
                .map(|text| html! { (text) }),
        ),
    ];
    html! {
        dl.facts {
            @for (name, fact) in facts {
                @if let Some(fact) = fact { div { dt { (name) } dd { (fact) } } }
            }
        }
    }
}

/// What the build was thought to take, and beside it what it took.
fn costs(job: Row<'_>) -> Markup {
    let costs = [
        ("Rows", "EST_ROWS", "ROW_COUNT", parts::count as fn(f64) -> String),
        (
            "Size of the indexes",
            "EST_INDEX_BYTES",
            "INDEX_BYTES",
            parts::size,
        ),
        ("Objects on storage", "EST_OBJECTS", "OBJECTS", parts::count),
        (
            "Requests to it",
            "EST_OBJECT_REQUESTS",
            "OBJECT_REQUESTS",
            parts::count,
        ),
        ("Price", "EST_PRICE", "PRICE", |price| format!("{price:.4}")),
        ("Time", "EST_SECONDS", "ELAPSED_SECONDS", parts::span),
    ];
    let known = |column| job.number(column).filter(|number| *number > 0.0);
    if job.get("EST_ROWS").is_none() {
        return html! {};
    }
    html! {
        h2 { "What it takes" }
        (parts::wide("What it takes", html! {
            table {
                thead { tr {
                    th scope="col" { span.sr { "What" } }
                    th.number scope="col" { "Expected" }
                    th.number scope="col" { "So far, or in all" }
                } }
                tbody {
                    @for (name, expected, taken, draw) in costs {
                        @if known(expected).or(known(taken)).is_some() {
                            tr {
                                td { (name) }
                                td.number { @if let Some(number) = known(expected) { (draw(number)) } }
                                td.number { @if let Some(number) = known(taken) { (draw(number)) } }
                            }
                        }
                    }
                }
            }
        }))
    }
}

/// What was tried again, each time from when on.
fn error_history(samples: &Answer) -> Markup {
    let mut errors: Vec<Row<'_>> = samples.rows().collect();
    errors.dedup_by_key(|sample| sample.get("ERROR"));
    errors.retain(|sample| sample.get("ERROR").is_some());
    html! {
        @if !errors.is_empty() {
            h2 { "What held it up" }
            @for sample in errors { p.notice { (parts::time(sample.text("START_TIME"))) ": " (sample.text("ERROR")) } }
        }
    }
}

fn blocker_table(id: i64, blockers: &Answer, visitor: &Visitor) -> Markup {
    parts::wide(
        "Transactions in its way",
        html! {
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
                            // 0: a node that is behind, which has nothing to kill.
                            td.number { @if connection != "0" { (connection) } }
                            td { (blocker.text("USER")) }
                            td { code { (blocker.text("STATEMENT")) } }
                            td.number { @if let Some(age) = blocker.number("AGE_SECONDS") { (parts::span(age)) } }
                            td { @if connection != "0" {
                                (running::kill_button(visitor, connection, false, &format!("/jobs/{id}")))
                            } }
                        }
                    }
                }
            }
        },
    )
}

fn conflict_table(conflicts: &Answer) -> Markup {
    parts::wide(
        CONFLICTS,
        html! {
            table {
                thead { tr {
                    th scope="col" { "Index or rule" }
                    th scope="col" { "Value" }
                    th scope="col" { "Rows that had it, as they are now" }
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
        },
    )
}

fn controls(id: i64, job: Row<'_>, visitor: &Visitor) -> Markup {
    let path = format!("/jobs/{id}");
    let button = |act: &str, word: &str| {
        parts::order(visitor, &path, html! { button name="act" value=(act) { (word) } })
    };
    let state = job.text("STATE");
    html! {
        div.controls {
            @if parts::awaits_word(job) {
                (parts::order(visitor, &path, html! { button.main name="act" value="complete" { "Make it visible" } }))
            }
            @if is_undoable(job) {
                (parts::confirmed("undo", "Undo", "Another job takes this change back, at once.", button("undo", &format!("Undo job {id}"))))
            }
            @if matches!(state, "running" | "queueing") && !parts::awaits_word(job) { (button("pause", "Pause")) }
            @if state == "paused" { (button("resume", "Resume")) }
            @if matches!(state, "running" | "queueing" | "paused" | "pausing") {
                @let undone = "The change ends, and what it has done so far is undone. The table stays as it was.";
                (parts::confirmed("cancel", "Cancel", undone, html! {
                    (parts::order(visitor, &path, html! { button.bad name="act" value="cancel" { "Cancel job " (id) } }))
                }))
            }
            @if job.get("PHASE").is_some() {
                (parts::confirmed("speed", "Speed", "Takes effect within a second. Leave empty what is to stay as it is.", html! {
                    (parts::order(visitor, &path, html! {
                        label for="threads" { "Threads on each node" }
                        input id="threads" name="threads" inputmode="numeric" pattern="[0-9]*" autocomplete="off";
                        label for="write-speed" { "Bytes written a second on each node, such as 20MiB; 0: as many as there can be" }
                        input id="write-speed" name="write_speed" autocomplete="off";
                        button name="act" value="speed" { "Set speed" }
                    }))
                }))
            }
        }
    }
}

pub(super) async fn order(Path(id): Path<i64>, order: Order) -> Result<Redirect, Response> {
    let path = format!("/jobs/{id}");
    order.visit.run(orders::steer(id, &order.fields), &path).await?;
    Ok(Redirect::to(&path))
}
