//! Renders the nodes' startup flags and the global variables, with their defaults.

use axum::extract::Query;
use axum::response::Response;
use maud::{Html, html};
use serde::Deserialize;

use crate::page::{Page, RefreshRate, Section};
use crate::queries;
use crate::request::PageRequest;
use crate::result_set::{ResultSet, Row};
use crate::sessions::SessionUser;
use crate::sql_client::{BatchResults, QueryBatch};
use crate::widgets;

#[derive(Deserialize)]
pub(super) struct Settings {
    #[serde(default)]
    search: String,
}

pub(super) async fn show(request: PageRequest, Query(settings): Query<Settings>) -> Response {
    request.show(settings).await
}

impl Page for Settings {
    fn section(&self) -> Section {
        Section::Settings
    }

    fn batch(&self) -> QueryBatch {
        QueryBatch::of([
            queries::settings(&self.search),
            queries::node_settings(&self.search),
        ])
    }

    fn title(&self, _: &BatchResults) -> String {
        "Settings".into()
    }

    fn head(&self, _: &BatchResults) -> Html {
        html! {
            h1 { "Settings" }
            form.filter method="get" role="search" {
                label.sr for="search" { "Search" }
                input id="search" name="search" type="search" value=(self.search) placeholder="Flag or variable name";
                button { "Search" }
            }
        }
    }

    fn body(&self, results: &BatchResults, _: &SessionUser) -> Html {
        html! {
            @if results.has_process_privilege {
                h2 { "Node settings" }
                (widgets::rows_or_message(results.results.get(1), "No node settings match.", node_settings_table))
            }
            h2 { "Global variables" }
            (widgets::rows_or_message(results.results.first(), "No variables match.", |variables| {
                global_variables(variables, !self.search.trim().is_empty())
            }))
        }
    }

    fn refresh_rate(&self, _: &BatchResults) -> RefreshRate {
        RefreshRate::Never
    }
}

fn node_settings_table(settings: &ResultSet) -> Html {
    html! {
        p.dim { "Startup flags, and variables that differ between nodes. Bold rows differ between nodes." }
        (widgets::scrollable("Node settings", html! {
            table.even {
                thead { tr {
                    th scope="col" { "Setting" }
                    th scope="col" { "Node" }
                    th scope="col" { "Value" }
                    th.less scope="col" { "Default" }
                } }
                tbody {
                    @for setting in settings.rows() {
                        @let differs = setting.text("DIFFERS_BY_NODE") == "YES";
                        tr.changed[differs] {
                            td { code { (setting.text("KEY")) } " " span.kind { (setting.text("SOURCE")) } }
                            td { (setting.text("INSTANCE")) }
                            td { (setting.text("VALUE")) }
                            td.less { span.dim { (setting.text("DEFAULT_VALUE")) } }
                        }
                    }
                }
            }
        }))
    }
}

/// Renders the global variables. Those with default values are collapsed unless the user searches, because
/// laying out hundreds of rows would dominate the page's load time.
fn global_variables(variables: &ResultSet, is_searched: bool) -> Html {
    let (changed, others): (Vec<Row<'_>>, Vec<_>) = variables
        .rows()
        .partition(|variable| variable.text("IS_CHANGED") == "1");
    html! {
        p.dim { "These apply to the whole cluster. Change them with SET GLOBAL." }
        @if !changed.is_empty() {
            (variable_table("Changed variables", &changed, true))
        }
        @if !others.is_empty() {
            details.folded open[is_searched] {
                summary { "Variables with default values (" (others.len()) ")" }
                (variable_table("Variables with default values", &others, false))
            }
        }
    }
}

fn variable_table(title: &str, variables: &[Row<'_>], are_changed: bool) -> Html {
    widgets::scrollable(
        title,
        html! {
            table.even {
                thead { tr {
                    th scope="col" { "Variable" }
                    th scope="col" { "Value" }
                    @if are_changed { th.less scope="col" { "Default" } }
                } }
                tbody {
                    @for variable in variables {
                        tr.changed[are_changed] {
                            td { code { (variable.text("VARIABLE_NAME")) } }
                            td { (variable.text("VARIABLE_VALUE")) }
                            @if are_changed { td.less { (variable.text("DEFAULT_VALUE")) } }
                        }
                    }
                }
            }
        },
    )
}
