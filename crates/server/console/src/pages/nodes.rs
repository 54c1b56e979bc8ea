//! The cluster's nodes.

use axum::response::Response;
use maud::{Markup, html};

use crate::answer::{Answer, Row};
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
                    (health(nodes))
                }
            }))
        }
    }

    fn pace(&self, _: &Answers) -> Pace {
        Pace::Quick
    }
}

/// Its heading, the class that says on which screens it is left out, and what a node has there.
type Figure = (&'static str, &'static str, fn(Row<'_>) -> Option<String>);

const FIGURES: [Figure; 8] = [
    ("Processors", "", |node| {
        Some(format!("{} %", node.get("PROCESSOR_PERCENT")?))
    }),
    ("p99 of statements", "least", |node| {
        node.number("STATEMENT_P99_SECONDS").map(parts::latency)
    }),
    ("Memory", "", |node| {
        part(node, "MEMORY_BYTES", "MEMORY_LIMIT_BYTES")
    }),
    ("Reserved by builds", "less", |node| {
        part(node, "BUILD_BYTES", "BUILD_BUDGET_BYTES")
    }),
    ("Cache", "less", |node| {
        part(node, "CACHE_BYTES", "CACHE_LIMIT_BYTES")
    }),
    ("Disk free", "least", |node| {
        node.number("DISK_FREE_BYTES").map(parts::size)
    }),
    ("Store answers in", "least", |node| {
        node.number("STORE_SECONDS").map(parts::latency)
    }),
    ("Object requests repeated", "less", |node| {
        node.number("OBJECT_RETRIES").map(parts::count)
    }),
];

fn part(node: Row<'_>, bytes: &str, limit_bytes: &str) -> Option<String> {
    Some(parts::part_of(node.number(bytes)?, node.number(limit_bytes)?))
}

/// Without what no node knows: cache and disk are those of a store within its process.
fn health(nodes: &Answer) -> Markup {
    let known = || {
        FIGURES
            .iter()
            .filter(|(.., figure)| nodes.rows().any(|node| figure(node).is_some()))
    };
    html! {
        h2 { "How they are" }
        (parts::wide("How they are", html! {
            table {
                thead { tr {
                    th scope="col" { "Address" }
                    @for (name, class, _) in known() { th.number.(class) scope="col" { (name) } }
                } }
                tbody {
                    @for node in nodes.rows() {
                        tr {
                            td { strong.whole { (node.text("INSTANCE")) } }
                            @for (_, class, figure) in known() { td.number.(class) { (figure(node).unwrap_or_default()) } }
                        }
                    }
                }
            }
        }))
        p.dim { "Of other nodes than this one as of the last renewal of their leases, at most 5 s ago." }
    }
}
