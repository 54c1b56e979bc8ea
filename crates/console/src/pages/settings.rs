//! System variables: what is set, and what differs from the default.

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};
use serde::Deserialize;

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
        Question::of([queries::settings(&self.search)])
    }

    fn title(&self, _: &Answers) -> String {
        "Settings".into()
    }

    fn head(&self, _: &Answers) -> Markup {
        html! {
            h1 { "Settings" }
            form.filter method="get" role="search" {
                label.sr for="search" { "Search" }
                input id="search" name="search" type="search" value=(self.search) placeholder="Name of a variable";
                button { "Search" }
            }
        }
    }

    fn body(&self, answers: &Answers, _: &Visitor) -> Markup {
        parts::list(
            answers.answers.first(),
            "No variable is called like that.",
            |variables| {
                html! {
                    p.dim { "Of the whole cluster. SET GLOBAL changes them; those that differ from their defaults come first." }
                    (parts::wide("Settings", html! {
                        table.even {
                            thead { tr {
                                th scope="col" { "Variable" }
                                th scope="col" { "Value" }
                                th.less scope="col" { "Default" }
                            } }
                            tbody {
                                @for variable in variables.rows() {
                                    @let is_changed = variable.text("IS_CHANGED") == "1";
                                    tr.changed[is_changed] {
                                        td { code { (variable.text("VARIABLE_NAME")) } }
                                        td { (variable.text("VARIABLE_VALUE")) }
                                        td.less { @if is_changed { (variable.text("DEFAULT_VALUE")) } @else { span.dim { "same" } } }
                                    }
                                }
                            }
                        }
                    }))
                }
            },
        )
    }

    fn pace(&self, _: &Answers) -> Pace {
        Pace::Still
    }
}
