//! Renders the statements that are running on all nodes, and kills them on request.

use axum::response::{Redirect, Response};
use maud::{Html, html};

use super::statements::heading;
use crate::actions;
use crate::page::{Page, RefreshRate, Section};
use crate::queries;
use crate::request::{FormPost, PageRequest, local_path};
use crate::sessions::SessionUser;
use crate::sql_client::{BatchResults, QueryBatch};
use crate::widgets;

struct Running;

pub(super) async fn show(request: PageRequest) -> Response {
    request.show(Running).await
}

impl Page for Running {
    fn section(&self) -> Section {
        Section::Statements
    }

    fn batch(&self) -> QueryBatch {
        QueryBatch::of([queries::first(500, queries::RUNNING)])
    }

    fn title(&self, _: &BatchResults) -> String {
        "Running statements".into()
    }

    fn head(&self, _: &BatchResults) -> Html {
        heading("/statements/running")
    }

    fn body(&self, results: &BatchResults, viewer: &SessionUser) -> Html {
        html! {
            (widgets::rows_or_message(results.results.first(), "No statements are running.", |running| {
                widgets::scrollable("Running statements", html! {
                    table {
                        thead { tr {
                            th.number scope="col" { "Elapsed" }
                            th scope="col" { "Statement" }
                            th scope="col" { "User" }
                            th.less scope="col" { "Node" }
                            th.number.less scope="col" { "Memory" }
                            th scope="col" { span.sr { "Action" } }
                        } }
                        tbody {
                            @for statement in running.rows() {
                                tr {
                                    td.number { (widgets::duration(statement.number("TIME").unwrap_or(0.0))) }
                                    td { code { (statement.text("INFO")) } }
                                    td { (statement.text("USER")) }
                                    td.less { (statement.text("INSTANCE")) }
                                    td.number.less { (widgets::size(statement.number("MEM").unwrap_or(0.0))) }
                                    td { (kill_button(viewer, statement.text("ID"), true, "/statements/running")) }
                                }
                            }
                        }
                    }
                })
            }))
        }
    }

    fn refresh_rate(&self, _: &BatchResults) -> RefreshRate {
        RefreshRate::Fast
    }
}

/// Renders a button that kills a connection, or only its current statement.
pub(super) fn kill_button(viewer: &SessionUser, connection: &str, only_statement: bool, back: &str) -> Html {
    let (act, label) = match only_statement {
        true => ("statement", "Stop"),
        false => ("connection", "Kill"),
    };
    widgets::post_form(
        viewer,
        "/kill",
        html! {
            input type="hidden" name="back" value=(back);
            input type="hidden" name="connection" value=(connection);
            button.bad name="act" value=(act) aria-label=(format!("{label} connection {connection}")) { (label) }
        },
    )
}

pub(super) async fn kill(form: FormPost) -> Result<Redirect, Response> {
    let back = local_path(form.fields.get("back"));
    form.request.run(actions::kill(&form.fields), back).await?;
    Ok(Redirect::to(back))
}
