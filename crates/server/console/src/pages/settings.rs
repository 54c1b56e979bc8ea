//! Flags of nodes and system variables: what is set where, and what differs from the default.

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};
use serde::Deserialize;

use crate::answer::{Answer, Row};
use crate::client::{Answers, Question};
use crate::page::{Pace, Page, Place};
use crate::parts;
use crate::queries;
use crate::visit::Visit;
use crate::visitors::Visitor;

#[derive(Deserialize)]
pub(super) struct Settings {
    #[serde(default)]
    search: String,
}

pub(super) async fn show(visit: Visit, Query(settings): Query<Settings>) -> Response {
    visit.show(settings).await
}

impl Page for Settings {
    fn place(&self) -> Place {
        Place::Settings
    }

    fn question(&self) -> Question {
        Question::of([
            queries::settings(&self.search),
            queries::node_settings(&self.search),
        ])
    }

    fn title(&self, _: &Answers) -> String {
        "Settings".into()
    }

    fn head(&self, _: &Answers) -> Markup {
        html! {
            h1 { "Settings" }
            form.filter method="get" role="search" {
                label.sr for="search" { "Search" }
                input id="search" name="search" type="search" value=(self.search) placeholder="Name of a flag or variable";
                button { "Search" }
            }
        }
    }

    fn body(&self, answers: &Answers, _: &Visitor) -> Markup {
        html! {
            @if answers.may_see {
                h2 { "Of each node" }
                (parts::list(answers.answers.get(1), "Nothing like that is set for a node.", of_nodes))
            }
            h2 { "Variables" }
            (parts::list(answers.answers.first(), "No variable is called like that.", |variables| {
                of_cluster(variables, !self.search.trim().is_empty())
            }))
        }
    }

    fn pace(&self, _: &Answers) -> Pace {
        Pace::Still
    }
}

fn of_nodes(settings: &Answer) -> Markup {
    html! {
        p.dim { "What nodes were started with, and variables that differ among them. What is not the same on all is bold." }
        (parts::wide("Settings of each node", html! {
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

/// Hundreds have their defaults. They are folded away unless one is looked for: laying them out takes longer than all else.
fn of_cluster(variables: &Answer, is_searched: bool) -> Markup {
    let (changed, others): (Vec<Row<'_>>, Vec<_>) = variables
        .rows()
        .partition(|variable| variable.text("IS_CHANGED") == "1");
    html! {
        p.dim { "Of the whole cluster. SET GLOBAL changes them." }
        @if !changed.is_empty() {
            (listed("Variables that were changed", &changed, true))
        }
        @if !others.is_empty() {
            details.folded open[is_searched] {
                summary { "As by default (" (others.len()) ")" }
                (listed("Variables as by default", &others, false))
            }
        }
    }
}

fn listed(title: &str, variables: &[Row<'_>], are_changed: bool) -> Markup {
    parts::wide(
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
