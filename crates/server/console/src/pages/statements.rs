//! Renders the statement statistics of all nodes: digests, the plans of one digest, recommended indexes and
//! slow statements.

use axum::extract::Path;
use axum::response::Response;
use maud::{Html, html};

use super::change::address;
use crate::page::{Page, RefreshRate, Section};
use crate::request::{FormPost, PageRequest};
use crate::result_set::{ResultSet, Row};
use crate::sessions::SessionUser;
use crate::sql_client::{BatchResults, QueryBatch};
use crate::{actions, queries, widgets};

const SHOWN: usize = 100;
/// The maximum number of plans shown for one statement digest. It is lower than the limit for other lists,
/// because each plan includes its full SQL text.
const PLANS_SHOWN: usize = 10;

const VIEWS: [(&str, &str); 3] = [
    ("/statements", "By total time"),
    ("/statements/slow", "Slow"),
    ("/statements/running", "Running"),
];

enum Statements {
    ByTime,
    Slow,
    PlansOf(String),
    IndexesFor(QueryBatch),
}

pub(super) async fn by_time(request: PageRequest) -> Response {
    request.show(Statements::ByTime).await
}

pub(super) async fn slow(request: PageRequest) -> Response {
    request.show(Statements::Slow).await
}

pub(super) async fn plans(request: PageRequest, Path(digest): Path<String>) -> Response {
    request.show(Statements::PlansOf(digest)).await
}

pub(super) async fn recommend(FormPost { request, fields }: FormPost) -> Response {
    request
        .show(Statements::IndexesFor(actions::recommend(&fields)))
        .await
}

pub(super) fn heading(current: &str) -> Html {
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
    fn section(&self) -> Section {
        Section::Statements
    }

    fn batch(&self) -> QueryBatch {
        QueryBatch::of([match self {
            Statements::ByTime => queries::first(SHOWN, queries::DIGESTS),
            Statements::Slow => queries::first(SHOWN, queries::SLOW),
            Statements::PlansOf(digest) => queries::first(PLANS_SHOWN, &queries::plans(digest)),
            Statements::IndexesFor(batch) => return batch.clone(),
        }])
    }

    fn title(&self, _: &BatchResults) -> String {
        match self {
            Statements::ByTime => "Statements".into(),
            Statements::Slow => "Slow statements".into(),
            Statements::PlansOf(digest) => format!("Statement {digest}"),
            Statements::IndexesFor(_) => "Recommended indexes".into(),
        }
    }

    fn body(&self, results: &BatchResults, viewer: &SessionUser) -> Html {
        let result = results.results.first();
        html! {
            @match self {
                Statements::ByTime => {
                    (heading("/statements"))
                    (widgets::rows_or_message(result, "No statements have run yet, or tidb_enable_stmt_summary is OFF.", digest_table))
                },
                Statements::Slow => {
                    (heading("/statements/slow"))
                    (widgets::rows_or_message(result, "No statements have taken longer than ilmenite_slow_statement_ms.", slow_table))
                },
                Statements::PlansOf(digest) => {
                    h1 { "Statement " span.dim { (digest) } }
                    (widgets::rows_or_message(result, "No node has statistics for this digest.", |plans| plan_table(plans, viewer)))
                },
                Statements::IndexesFor(_) => {
                    h1 { "Recommended indexes" }
                    (widgets::rows_or_message(result, "No new index would substantially reduce the rows that this statement reads.", index_list))
                },
            }
            @if !results.has_process_privilege { p.dim { "Without the PROCESS privilege, you see only your own statements." } }
        }
    }

    /// The statement statistics pages have no live updates, because each rendering fetches the complete
    /// statistics of every node.
    fn refresh_rate(&self, _: &BatchResults) -> RefreshRate {
        RefreshRate::Never
    }
}

/// Renders a table of latency totals. `describe` renders the first cell of each row.
fn totals_table(label: &str, rows: &ResultSet, describe: impl Fn(Row<'_>) -> Html) -> Html {
    let table = html! {
        table {
            thead { tr {
                th scope="col" { (label) }
                th.number scope="col" { "Total time" }
                th.number.least scope="col" { "Executions" }
                th.number scope="col" { "Mean time" }
                th.number.least scope="col" { "Max time" }
                th.number.less scope="col" { "Errors" }
            } }
            tbody {
                @for row in rows.rows() {
                    @let number = |column| row.number(column).unwrap_or(0.0);
                    tr {
                        td { (describe(row)) }
                        td.number { (widgets::latency(number("SUM_LATENCY") / 1e9)) }
                        td.number.least { (widgets::count(number("EXEC_COUNT"))) }
                        td.number { (widgets::latency(number("SUM_LATENCY") / 1e9 / number("EXEC_COUNT").max(1.0))) }
                        td.number.least { (widgets::latency(number("MAX_LATENCY") / 1e9)) }
                        td.number.less { (widgets::count(number("SUM_ERRORS"))) }
                    }
                }
            }
        }
    };
    widgets::scrollable(label, table)
}

fn link(digest: &str, text: &str) -> Html {
    let text = if text.is_empty() { "(only a comment)" } else { text };
    html! { a href=(format!("/statements/{digest}")) { (widgets::excerpt(text)) } }
}

fn database(row: Row<'_>) -> Html {
    html! { @if let Some(name) = row.get("SCHEMA_NAME") { span.kind { "(database " (name) ")" } } }
}

fn digest_table(digests: &ResultSet) -> Html {
    html! {
        (totals_table("Statement", digests, |row| html! {
            @match row.get("DIGEST") {
                Some(digest) => { (link(digest, row.text("DIGEST_TEXT"))) " " (database(row)) },
                None => span.dim { "Other statements (evicted from the summary)" },
            }
            @if row.number("PLANS") > Some(1.0) { div.note { "Executed with " (row.text("PLANS")) " different plans." } }
        }))
        p.dim { "Totals cover all nodes since each node started. At most " (SHOWN) " statements are shown." }
    }
}

fn plan_table(plans: &ResultSet, viewer: &SessionUser) -> Html {
    html! {
        @if let Some(newest) = plans.first() { pre.statement tabindex="0" { (newest.text("DIGEST_TEXT")) } }
        (totals_table("Plan", plans, |row| html! {
            strong { (row.get("PLAN_DIGEST").map_or("None", |_| row.text("PLAN"))) } " "
            (database(row))
            @if let Some(digest) = row.get("PLAN_DIGEST") { div.dim { "Plan digest " (digest) } }
            div.dim { "Used from " (widgets::maybe_time(row.get("FIRST_SEEN"))) " to " (widgets::maybe_time(row.get("LAST_SEEN"))) }
            code { (row.text("QUERY_SAMPLE_TEXT")) }
            @if row.get("PLAN_DIGEST").is_some() {
                (widgets::post_form(viewer, "/recommend", html! {
                    input type="hidden" name="database" value=(row.text("SCHEMA_NAME"));
                    button name="statement" value=(row.text("QUERY_SAMPLE_TEXT")) { "Recommend an index" }
                }))
            }
        }))
    }
}

fn index_list(indexes: &ResultSet) -> Html {
    html! {
        @for index in indexes.rows() {
            @let rows = |column| widgets::count(index.number(column).unwrap_or(0.0));
            @let statement = index.text("create_index_statement");
            pre.statement { (statement) }
            p {
                "With this index, the statement would read about " (rows("est_rows_after")) " rows instead of " (rows("est_rows_before")) ". "
                a href=(address(index.text("database"), statement)) { "Add this index…" }
            }
        }
    }
}

fn slow_table(slow: &ResultSet) -> Html {
    let table = html! {
        table {
            thead { tr {
                th scope="col" { "Statement" }
                th.number scope="col" { "Duration" }
                th.least scope="col" { "Finished" }
                th.less scope="col" { "User" }
                th.less scope="col" { "Node" }
            } }
            tbody {
                @for row in slow.rows() {
                    tr {
                        td {
                            (link(row.text("Digest"), row.text("Query")))
                            @if row.get("Prev_plan_digest").is_some() { div.note { "The plan has changed." } }
                        }
                        td.number { (widgets::latency(row.number("Query_time").unwrap_or(0.0))) }
                        td.least { (widgets::time(row.text("Time"))) }
                        td.less { (row.text("User")) }
                        td.less { (row.text("INSTANCE")) }
                    }
                }
            }
        }
    };
    widgets::scrollable("Slow statements", table)
}
