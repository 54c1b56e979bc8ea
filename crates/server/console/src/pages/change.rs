//! A change that is to be made: first what it would do and who is in its way, then the button.

use axum::extract::Query;
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Markup, html};
use serde::Deserialize;

use crate::answer::Answer;
use crate::client::{Answers, Question};
use crate::orders;
use crate::page::{Pace, Page, Place};
use crate::parts;
use crate::queries;
use crate::shell;
use crate::visit::{Order, Visit};
use crate::visitors::Visitor;

#[derive(Deserialize, Default)]
pub(super) struct Change {
    #[serde(default)]
    database: String,
    #[serde(default)]
    statement: String,
    /// How its box is at first.
    #[serde(default)]
    postpone: bool,
    /// It was asked what it would do.
    #[serde(skip)]
    explain: Option<Question>,
}

/// A row of EXPLAIN FORMAT = JSON.
#[derive(Deserialize)]
struct Step {
    change: String,
    how: String,
    #[serde(rename = "estRows")]
    rows: Option<f64>,
    #[serde(rename = "estBytes")]
    bytes: Option<f64>,
    info: String,
}

pub(super) async fn show(visit: Visit, Query(change): Query<Change>) -> Response {
    visit.show(change).await
}

pub(super) async fn order(Order { visit, fields }: Order) -> Result<Response, Response> {
    let (database, statement) = (fields.get("database"), fields.get("statement"));
    let back = address(database, statement);
    if fields.get("act") != "run" {
        let explain = orders::explain(&fields).map_err(|why| shell::refusal(why, &back, &visit.visitor))?;
        let change = Change {
            database: database.into(),
            statement: statement.into(),
            postpone: fields.get("postponed") == "true",
            explain: Some(explain),
        };
        return Ok(visit.show(change).await);
    }
    let answer = visit.run(orders::change(&fields), &back).await?;
    let job = answer.first().and_then(|row| row.get("JOB_ID"));
    let path = job.map_or("/".to_owned(), |id| format!("/jobs/{id}"));
    Ok(Redirect::to(&path).into_response())
}

/// Of the page with this change filled in.
pub(super) fn address(database: &str, statement: &str) -> String {
    let (database, statement) = (parts::encoded(database), parts::encoded(statement));
    format!("/change?database={database}&statement={statement}")
}

impl Page for Change {
    fn place(&self) -> Place {
        Place::Change
    }

    fn question(&self) -> Question {
        let mut question = self.explain.clone().unwrap_or_default();
        question.statements.insert(0, queries::DATABASES.into());
        question
    }

    fn title(&self, _: &Answers) -> String {
        "Change".into()
    }

    fn body(&self, answers: &Answers, visitor: &Visitor) -> Markup {
        let databases = answers.answers.first().and_then(|answer| answer.as_ref().ok());
        let is_only = self.statement.is_empty() && databases.is_some_and(|all| all.rows().len() == 1);
        html! {
            h1 { "Change a schema" }
            (parts::order(visitor, "/change", html! {
                input type="hidden" name="postponed" value=(self.postpone);
                div.editor {
                    label for="database" { "Database" }
                    select id="database" name="database" {
                        option value="" { "named in the statement" }
                        @for row in databases.iter().flat_map(|databases| databases.rows()) {
                            @let name = row.text("SCHEMA_NAME");
                            option value=(name) selected[is_only || name == self.database] { (name) }
                        }
                    }
                    label for="statement" { "Statement" }
                    textarea id="statement" name="statement" rows="5" required spellcheck="false" autocapitalize="none"
                        placeholder="ALTER TABLE orders ADD INDEX by_customer (customer_id)" { (self.statement) }
                    button name="act" value="explain" { "See what it would do" }
                }
            }))
            @if let Some(explained) = answers.answers.get(1) {
                section {
                    h2 { "What it would do" }
                    @match explained {
                        Ok(plan) => { (plan_table(plan)) (self.run_form(visitor, "Run it", is_destructive(plan))) },
                        // What is not explained yet can be done all the same.
                        Err(error) if error.code == 1235 => {
                            p.notice { (error.message) "." }
                            (self.run_form(visitor, "Run it all the same", false))
                        },
                        Err(error) => (parts::trouble(error)),
                    }
                }
            }
        }
    }

    fn pace(&self, _: &Answers) -> Pace {
        Pace::Still
    }
}

impl Change {
    fn run_form(&self, visitor: &Visitor, word: &str, is_destructive: bool) -> Markup {
        parts::order(
            visitor,
            "/change",
            html! {
                input type="hidden" name="database" value=(self.database);
                input type="hidden" name="statement" value=(self.statement);
                div.editor {
                    label for="window" { "Build only during " span.dim { "(in UTC unless a zone is named; empty: as the server is set)" } }
                    input id="window" name="window" size="32" autocomplete="off" placeholder="Mon-Fri 22:00-05:00 Europe/Berlin";
                    label.check { input id="postpone" name="postpone" type="checkbox" checked[self.postpone]; "Build new indexes, and wait with making them visible" }
                    @if is_destructive {
                        p.notice { strong { "This change is destructive." } " The rows marked \"data loss\" above show what it discards." }
                        label.check { input id="confirm" name="confirm" type="checkbox" required; "I understand that this change discards data" }
                    }
                    button name="act" value="run" { (word) }
                }
            },
        )
    }
}

fn plan_text(plan: &Answer) -> &str {
    plan.first().and_then(|row| row.get("EXPLAIN")).unwrap_or("[]")
}

fn is_destructive(plan: &Answer) -> bool {
    let steps: Vec<Step> = serde_json::from_str(plan_text(plan)).unwrap_or_default();
    steps.iter().any(|step| step.how == "destructive")
}

fn plan_table(plan: &Answer) -> Markup {
    let text = plan_text(plan);
    let steps: Vec<Step> = match serde_json::from_str(text) {
        Ok(steps) => steps,
        Err(_) => return html! { pre { (text) } },
    };
    let (blockers, work): (Vec<&Step>, Vec<&Step>) = steps.iter().partition(|step| step.how == "waits for");
    html! {
        (parts::wide("What it would do", html! {
            table {
                thead { tr {
                    th scope="col" { "Change" }
                    th.number scope="col" { "Rows" }
                    th.number scope="col" { "Size" }
                } }
                tbody {
                    @for step in work {
                        tr {
                            td { strong { (step.change) } " " (step.how) div.dim { (step.info) } }
                            td.number { @if let Some(rows) = step.rows { (parts::count(rows)) } }
                            td.number { @if let Some(bytes) = step.bytes { (parts::size(bytes)) } }
                        }
                    }
                }
            }
        }))
        @if blockers.is_empty() {
            p { "Nobody is in its way now." }
        } @else {
            p.notice { "It would wait for:" }
            ul { @for step in blockers { li { strong { (step.change) } ": " (step.info) } } }
        }
    }
}
