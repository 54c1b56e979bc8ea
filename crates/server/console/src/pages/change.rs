//! Renders the form for a schema change, its preview, and the button that runs it.

use axum::extract::Query;
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};
use serde::Deserialize;

use super::schema_diff::{DefinitionChange, schema_diff};
use crate::actions;
use crate::layout;
use crate::page::{Page, RefreshRate, Section};
use crate::queries;
use crate::request::{FormPost, PageRequest};
use crate::result_set::ResultSet;
use crate::sessions::SessionUser;
use crate::sql_client::{BatchResults, QueryBatch};
use crate::widgets;

#[derive(Deserialize, Default)]
pub(super) struct Change {
    #[serde(default)]
    database: String,
    #[serde(default)]
    statement: String,
    /// The initial state of the checkbox that keeps the change invisible until the user completes the job.
    #[serde(default)]
    postpone: bool,
    /// The EXPLAIN statement, if the user requested a preview.
    #[serde(skip)]
    explain: Option<QueryBatch>,
}

/// A row of `EXPLAIN FORMAT = JSON`.
#[derive(Deserialize)]
struct PreviewRow {
    change: String,
    how: String,
    #[serde(rename = "estRows")]
    rows: Option<f64>,
    #[serde(rename = "estBytes")]
    bytes: Option<f64>,
    info: String,
    #[serde(default)]
    definitions: Vec<DefinitionChange>,
}

impl PreviewRow {
    fn loses_data(&self) -> bool {
        self.how == "destructive"
    }

    fn breaks(&self) -> bool {
        matches!(self.how.as_str(), "breaks" | "fails")
    }

    fn is_risk(&self) -> bool {
        self.loses_data() || self.breaks()
    }
}

/// The consequences of a change that the user must confirm.
#[derive(Clone, Copy, Default)]
struct Risks {
    loses_data: bool,
    breaks: bool,
}

impl Risks {
    fn of(plan: &ResultSet) -> Risks {
        let steps: Vec<PreviewRow> = serde_json::from_str(plan_text(plan)).unwrap_or_default();
        Risks {
            loses_data: steps.iter().any(PreviewRow::loses_data),
            breaks: steps.iter().any(PreviewRow::breaks),
        }
    }
}

/// The verbs in the `how` field of the schema change preview's rows that estimate a resource. The page omits
/// these verbs, because they add no information.
const RESOURCE_VERBS: [&str; 3] = ["takes", "needs", "holds"];

pub(super) async fn show(request: PageRequest, Query(change): Query<Change>) -> Response {
    request.show(change).await
}

pub(super) async fn submit(FormPost { request, fields }: FormPost) -> Result<Response, Response> {
    let (database, statement) = (fields.get("database"), fields.get("statement"));
    let back = address(database, statement);
    if fields.get("act") != "run" {
        let explain =
            actions::explain(&fields).map_err(|why| layout::refusal(why, &back, &request.viewer))?;
        let change = Change {
            database: database.into(),
            statement: statement.into(),
            postpone: fields.get("postponed") == "true",
            explain: Some(explain),
        };
        return Ok(request.show(change).await);
    }
    let result = request.run(actions::change(&fields), &back).await?;
    let job = result.first().and_then(|row| row.get("JOB_ID"));
    let path = job.map_or("/".to_owned(), |id| format!("/jobs/{id}"));
    Ok(Redirect::to(&path).into_response())
}

/// Returns the URL of this page with the statement filled in.
pub(super) fn address(database: &str, statement: &str) -> String {
    let (database, statement) = (widgets::encoded(database), widgets::encoded(statement));
    format!("/change?database={database}&statement={statement}")
}

impl Page for Change {
    fn section(&self) -> Section {
        Section::Change
    }

    fn batch(&self) -> QueryBatch {
        let mut batch = self.explain.clone().unwrap_or_default();
        batch.statements.insert(0, queries::DATABASES.into());
        batch
    }

    fn title(&self, _: &BatchResults) -> String {
        "Change".into()
    }

    fn body(&self, results: &BatchResults, viewer: &SessionUser) -> Html {
        let databases = results.results.first().and_then(|result| result.as_ref().ok());
        let is_only = self.statement.is_empty() && databases.is_some_and(|all| all.rows().len() == 1);
        html! {
            h1 { "New schema change" }
            (widgets::post_form(viewer, "/change", html! {
                input type="hidden" name="postponed" value=(self.postpone);
                div.editor {
                    label for="database" { "Database" }
                    select id="database" name="database" {
                        option value="" { "(named in the statement)" }
                        @for row in databases.iter().flat_map(|databases| databases.rows()) {
                            @let name = row.text("SCHEMA_NAME");
                            option value=(name) selected[is_only || name == self.database] { (name) }
                        }
                    }
                    label for="statement" { "Statement" }
                    textarea id="statement" name="statement" rows="5" required spellcheck="false" autocapitalize="none"
                        placeholder="ALTER TABLE orders ADD INDEX by_customer (customer_id)" { (self.statement) }
                    button name="act" value="explain" { "Preview" }
                }
            }))
            @if let Some(explained) = results.results.get(1) {
                section {
                    h2 { "Preview" }
                    @match explained {
                        Ok(plan) => { (plan_table(plan)) (self.run_form(viewer, "Run", Risks::of(plan))) },
                        // A statement that EXPLAIN does not support can still be run.
                        Err(_) if defines_program(&self.statement) => {
                            p.notice { "The definition of a stored program has no preview. It changes no rows." }
                            (self.run_form(viewer, "Run without a preview", Risks::default()))
                        },
                        Err(error) if error.code == 1235 => {
                            p.notice { (error.message) "." }
                            (self.run_form(viewer, "Run without a preview", Risks::default()))
                        },
                        Err(error) => (widgets::error_notice(error)),
                    }
                }
            }
        }
    }

    fn refresh_rate(&self, _: &BatchResults) -> RefreshRate {
        RefreshRate::Never
    }
}

impl Change {
    fn run_form(&self, viewer: &SessionUser, label: &str, risks: Risks) -> Html {
        widgets::post_form(
            viewer,
            "/change",
            html! {
                input type="hidden" name="database" value=(self.database);
                input type="hidden" name="statement" value=(self.statement);
                div.editor {
                    label for="window" { "Time window for the build " span.dim { "(optional; in UTC unless you name a zone)" } }
                    input id="window" name="window" size="32" autocomplete="off" placeholder="Mon-Fri 22:00-05:00 Europe/Berlin";
                    label.check { input id="postpone" name="postpone" type="checkbox" checked[self.postpone]; "After scanning or writing rows, wait until I make the change visible" }
                    @if risks.loses_data {
                        p.notice.bad { strong { "This change is destructive." } " The rows marked \"data loss\" above show what it discards." }
                        label.check { input id="confirm" name="confirm" type="checkbox" required; "I understand that this change discards data" }
                    }
                    @if risks.breaks {
                        p.notice.bad { strong { "This change breaks dependencies." } " The highlighted rows above name the views, programs and statements that would fail." }
                        label.check { input id="confirm-breaks" name="confirm-breaks" type="checkbox" required; "I understand that they will fail" }
                    }
                    button.bad[risks.loses_data || risks.breaks] name="act" value="run" { (label) }
                }
            },
        )
    }
}

/// Returns whether the statement is CREATE or ALTER of a routine, trigger or event.
fn defines_program(statement: &str) -> bool {
    const PROGRAMS: [&str; 4] = ["PROCEDURE", "FUNCTION", "TRIGGER", "EVENT"];
    let statement = statement.to_ascii_uppercase();
    let mut words = statement.split_whitespace();
    let object = match (words.next(), words.next()) {
        (Some("CREATE" | "ALTER"), Some(word)) if word.starts_with("DEFINER") => {
            words.find(|word| *word == "VIEW" || PROGRAMS.contains(word))
        }
        (Some("CREATE" | "ALTER"), object) => object,
        _ => None,
    };
    object.is_some_and(|object| PROGRAMS.contains(&object))
}

fn plan_text(plan: &ResultSet) -> &str {
    plan.first().and_then(|row| row.get("EXPLAIN")).unwrap_or("[]")
}

fn plan_table(plan: &ResultSet) -> Html {
    let text = plan_text(plan);
    let steps: Vec<PreviewRow> = match serde_json::from_str(text) {
        Ok(steps) => steps,
        Err(_) => return html! { pre { (text) } },
    };
    let (blockers, mut work): (Vec<&PreviewRow>, Vec<&PreviewRow>) =
        steps.iter().partition(|step| step.how == "waits for");
    work.sort_by_key(|step| !step.is_risk());
    html! {
        @for definition in steps.iter().flat_map(|step| &step.definitions) { (schema_diff(definition)) }
        (widgets::scrollable("Preview", html! {
            table {
                thead { tr {
                    th scope="col" { "Change" }
                    th.number scope="col" { "Estimated rows" }
                    th.number scope="col" { "Estimated size" }
                } }
                tbody {
                    @for step in work {
                    tr.risk[step.is_risk()].caution[step.how == "locks"] {
                            td { strong { (step.change) } @if !RESOURCE_VERBS.contains(&step.how.as_str()) { " " (step.how) } div.dim { (step.info) } }
                            td.number { @if let Some(rows) = step.rows { (widgets::count(rows)) } }
                            td.number { @if let Some(bytes) = step.bytes { (widgets::size(bytes)) } }
                        }
                    }
                }
            }
        }))
        @if blockers.is_empty() {
            p { "No transactions or jobs would block this change at the moment." }
        } @else {
            p.notice { "This change would be blocked by:" }
            ul { @for step in blockers { li { strong { (step.change) } ": " (step.info) } } }
        }
    }
}
