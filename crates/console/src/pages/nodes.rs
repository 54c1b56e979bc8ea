//! The cluster's nodes.

use axum::response::Response;
use maud::{Markup, html};

use crate::client::{Answers, Question};
use crate::page::{Pace, Page, Place};
use crate::parts;
use crate::queries;
use crate::visit::Visit;
use crate::visitors::Visitor;

struct Nodes;

pub(super) async fn show(visit: Visit) -> Response {
    visit.show(Nodes).await
}

impl Page for Nodes {
    fn place(&self) -> Place {
        Place::Nodes
    }

    fn question(&self) -> Question {
        Question::of([queries::NODES.into()])
    }

    fn title(&self, _: &Answers) -> String {
        "Nodes".into()
    }

    fn body(&self, answers: &Answers, _: &Visitor) -> Markup {
        html! {
            h1 { "Nodes" }
            (parts::list(answers.answers.first(), "No node holds a lease.", |nodes| {
                html! {
                    (parts::wide("Nodes", html! {
                        table {
                            thead { tr {
                                th scope="col" { "Address" }
                                th scope="col" { "Duty" }
                                th.number scope="col" { "Schema" }
                                th.number.less scope="col" { "Subtasks at once" }
                                th.less scope="col" { "Scope" }
                                th.number scope="col" { "Up for" }
                                th.less scope="col" { "Lease until" }
                                th.least scope="col" { "Version" }
                            } }
                            tbody {
                                @for node in nodes.rows() {
                                    tr {
                                        td { strong.whole { (node.text("INSTANCE")) } }
                                        td { @if node.text("IS_OWNER") == "YES" { "owns schema changes" } }
                                        td.number { (node.text("SCHEMA_VERSION")) }
                                        td.number.less { (node.text("SLOTS")) }
                                        td.less { (node.text("SERVICE_SCOPE")) }
                                        td.number { (parts::span(node.number("UPTIME_SECONDS").unwrap_or(0.0))) }
                                        td.less { (parts::maybe_time(node.get("LEASE_END"))) }
                                        td.least { (node.text("VERSION")) }
                                    }
                                }
                            }
                        }
                    }))
                    p.dim { "A node that dies stays listed until its lease has run out, for some 15 s." }
                }
            }))
        }
    }

    fn pace(&self, _: &Answers) -> Pace {
        Pace::Quick
    }
}
