//! What statements have taken, on all nodes: by their digests, the plans of one and indexes that would help it, and the slow ones.

use axum::extract::Path;
use axum::response::Response;
use maud::{Markup, html};

use super::change::address;
use crate::answer::{Answer, Row};
use crate::client::{Answers, Question};
use crate::page::{Pace, Page, Place};
use crate::visit::{Order, Visit};
use crate::visitors::Visitor;
use crate::{orders, parts, queries};

const SHOWN: usize = 100;
/// Each has its texts in full.
const PLANS_SHOWN: usize = 10;

const VIEWS: [(&str, &str); 3] = [
    ("/statements", "By total time"),
    ("/statements/slow", "Slow"),
    ("/statements/running", "Running now"),
];

enum Statements {
    ByTime,
    Slow,
    PlansOf(String),
    IndexesFor(Question),
}

pub(super) async fn by_time(visit: Visit) -> Response {
    visit.show(Statements::ByTime).await
}

pub(super) async fn slow(visit: Visit) -> Response {
    visit.show(Statements::Slow).await
}

pub(super) async fn plans(visit: Visit, Path(digest): Path<String>) -> Response {
    visit.show(Statements::PlansOf(digest)).await
}

pub(super) async fn recommend(Order { visit, fields }: Order) -> Response {
    visit
        .show(Statements::IndexesFor(orders::recommend(&fields)))
        .await
}

pub(super) fn heading(current: &str) -> Markup {
    html! {
        h1 { "Statements" }
        ul.choices aria-label="Views" {
            @for (path, name) in VIEWS {
                li { a href=(path) aria-current=[(path == current).then_some("true")] { (name) } }
            }
        }
    }
}

impl Page for Statements {
    fn place(&self) -> Place {
        Place::Statements
    }

    fn question(&self) -> Question {
        Question::of([match self {
            Statements::ByTime => queries::first(SHOWN, queries::DIGESTS),
            Statements::Slow => queries::first(SHOWN, queries::SLOW),
            Statements::PlansOf(digest) => queries::first(PLANS_SHOWN, &queries::plans(digest)),
            Statements::IndexesFor(question) => return question.clone(),
        }])
    }

    fn title(&self, _: &Answers) -> String {
        match self {
            Statements::ByTime => "Statements".into(),
            Statements::Slow => "Slow statements".into(),
            Statements::PlansOf(digest) => format!("Statement {digest}"),
            Statements::IndexesFor(_) => "Suggested indexes".into(),
        }
    }

    fn body(&self, answers: &Answers, visitor: &Visitor) -> Markup {
        let answer = answers.answers.first();
        html! {
            @match self {
                Statements::ByTime => {
                    (heading("/statements"))
                    (parts::list(answer, "No statement has run yet, or tidb_enable_stmt_summary is OFF.", digest_table))
                },
                Statements::Slow => {
                    (heading("/statements/slow"))
                    (parts::list(answer, "No statement has taken longer than ilmenite_slow_statement_ms.", slow_table))
                },
                Statements::PlansOf(digest) => {
                    h1 { "Statement " span.dim { (digest) } }
                    (parts::list(answer, "No node knows such a statement.", |plans| plan_table(plans, visitor)))
                },
                Statements::IndexesFor(_) => {
                    h1 { "Suggested indexes" }
                    (parts::list(answer, "No index was found by which it would read far fewer rows.", index_list))
                },
            }
            @if !answers.may_see { p.dim { "Without the privilege PROCESS you see only your own." } }
        }
    }

    /// Each look asks every node for all that it has.
    fn pace(&self, _: &Answers) -> Pace {
        Pace::Still
    }
}

/// Rows with what they have taken, each behind the cell that says what it is.
fn sums(label: &str, rows: &Answer, what: impl Fn(Row<'_>) -> Markup) -> Markup {
    let table = html! {
        table {
            thead { tr {
                th scope="col" { (label) }
                th.number scope="col" { "Total" }
                th.number.least scope="col" { "Runs" }
                th.number scope="col" { "Mean" }
                th.number.least scope="col" { "Longest" }
                th.number.less scope="col" { "Errors" }
            } }
            tbody {
                @for row in rows.rows() {
                    @let number = |column| row.number(column).unwrap_or(0.0);
                    tr {
                        td { (what(row)) }
                        td.number { (parts::latency(number("SUM_LATENCY") / 1e9)) }
                        td.number.least { (parts::count(number("EXEC_COUNT"))) }
                        td.number { (parts::latency(number("SUM_LATENCY") / 1e9 / number("EXEC_COUNT").max(1.0))) }
                        td.number.least { (parts::latency(number("MAX_LATENCY") / 1e9)) }
                        td.number.less { (parts::count(number("SUM_ERRORS"))) }
                    }
                }
            }
        }
    };
    parts::wide(label, table)
}

fn link(digest: &str, text: &str) -> Markup {
    let text = if text.is_empty() { "(only a comment)" } else { text };
    html! { a href=(format!("/statements/{digest}")) { (parts::excerpt(text)) } }
}

fn digest_table(digests: &Answer) -> Markup {
    html! {
        (sums("Statement", digests, |row| html! {
            @match row.get("DIGEST") {
                Some(digest) => { (link(digest, row.text("DIGEST_TEXT"))) " " span.kind { (row.text("SCHEMA_NAME")) } },
                None => span.dim { "All that have made room for newer ones" },
            }
            @if row.number("PLANS") > Some(1.0) { div.note { "Has run by " (row.text("PLANS")) " plans." } }
        }))
        p.dim { "The first " (SHOWN) " at most, of all nodes since each was started." }
    }
}

fn plan_table(plans: &Answer, visitor: &Visitor) -> Markup {
    html! {
        @if let Some(newest) = plans.first() { pre.statement tabindex="0" { (newest.text("DIGEST_TEXT")) } }
        (sums("Plan", plans, |row| html! {
            strong { (row.get("PLAN_DIGEST").map_or("None", |_| row.text("PLAN"))) } " "
            span.kind { (row.text("SCHEMA_NAME")) " " (row.text("PLAN_DIGEST")) }
            div.dim { (parts::maybe_time(row.get("FIRST_SEEN"))) " to " (parts::maybe_time(row.get("LAST_SEEN"))) }
            code { (row.text("QUERY_SAMPLE_TEXT")) }
            @if row.get("PLAN_DIGEST").is_some() {
                (parts::order(visitor, "/recommend", html! {
                    input type="hidden" name="database" value=(row.text("SCHEMA_NAME"));
                    button name="statement" value=(row.text("QUERY_SAMPLE_TEXT")) { "Look for an index" }
                }))
            }
        }))
    }
}

fn index_list(indexes: &Answer) -> Markup {
    html! {
        @for index in indexes.rows() {
            @let rows = |column| parts::count(index.number(column).unwrap_or(0.0));
            @let statement = index.text("create_index_statement");
            pre.statement { (statement) }
            p {
                "Planned as if it were there, the statement reads about " (rows("est_rows_after")) " rows instead of " (rows("est_rows_before")) ". "
                a href=(address(index.text("database"), statement)) { "Add it…" }
            }
        }
    }
}

fn slow_table(slow: &Answer) -> Markup {
    let table = html! {
        table {
            thead { tr {
                th scope="col" { "Statement" }
                th.number scope="col" { "Took" }
                th.least scope="col" { "Ended" }
                th.less scope="col" { "User" }
                th.less scope="col" { "Node" }
            } }
            tbody {
                @for row in slow.rows() {
                    tr {
                        td {
                            (link(row.text("Digest"), row.text("Query")))
                            @if row.get("Prev_plan_digest").is_some() { div.note { "It had another plan before." } }
                        }
                        td.number { (parts::latency(row.number("Query_time").unwrap_or(0.0))) }
                        td.least { (parts::time(row.text("Time"))) }
                        td.less { (row.text("User")) }
                        td.less { (row.text("INSTANCE")) }
                    }
                }
            }
        }
    };
    parts::wide("Slow statements", table)
}
