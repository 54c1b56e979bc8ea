//! Renders the cluster's nodes and their health.

use axum::response::Response;
use maud::{Html, html};

use crate::page::{Page, RefreshRate, Section};
use crate::queries;
use crate::request::PageRequest;
use crate::result_set::{ResultSet, Row};
use crate::sessions::SessionUser;
use crate::sql_client::{BatchResults, QueryBatch};
use crate::widgets;

struct Nodes;

pub(super) async fn show(request: PageRequest) -> Response {
    request.show(Nodes).await
}

impl Page for Nodes {
    fn section(&self) -> Section {
        Section::Nodes
    }

    fn batch(&self) -> QueryBatch {
        QueryBatch::of([queries::NODES.into()])
    }

    fn title(&self, _: &BatchResults) -> String {
        "Nodes".into()
    }

    fn body(&self, results: &BatchResults, _: &SessionUser) -> Html {
        html! {
            h1 { "Nodes" }
            (widgets::rows_or_message(results.results.first(), "No nodes are live.", |nodes| {
                html! {
                    (widgets::scrollable("Nodes", html! {
                        table {
                            thead { tr {
                                th scope="col" { "Address" }
                                th scope="col" { "Role" }
                                th.number scope="col" { "Schema version" }
                                th.number.less scope="col" { "Task slots" }
                                th.less scope="col" { "Service scope" }
                                th.number scope="col" { "Uptime" }
                                th.less scope="col" { "Lease expires" }
                                th.least scope="col" { "Version" }
                            } }
                            tbody {
                                @for node in nodes.rows() {
                                    tr {
                                        td { strong.whole { (node.text("INSTANCE")) } }
                                        td { (role(node)) }
                                        td.number { (node.text("SCHEMA_VERSION")) }
                                        td.number.less { (node.text("SLOTS")) }
                                        td.less { (node.text("SERVICE_SCOPE")) }
                                        td.number { (widgets::duration(node.number("UPTIME_SECONDS").unwrap_or(0.0))) }
                                        td.less { (widgets::maybe_time(node.get("LEASE_END"))) }
                                        td.least { (node.text("VERSION")) }
                                    }
                                }
                            }
                        }
                    }))
                    p.dim { "A failed node stays in the list until its lease expires, which takes about 15 s." }
                    (health(nodes))
                }
            }))
        }
    }

    fn refresh_rate(&self, _: &BatchResults) -> RefreshRate {
        RefreshRate::Fast
    }
}

fn role(node: Row<'_>) -> &'static str {
    if node.text("IS_OWNER") == "YES" {
        "DDL owner"
    } else if node.text("ROLE") == "worker" {
        "Worker"
    } else {
        "SQL node"
    }
}

/// A column of the health table: its heading, the CSS class that hides it on small screens, and a function
/// that formats a node's value.
type HealthColumn = (&'static str, &'static str, fn(Row<'_>) -> Option<String>);

const HEALTH_COLUMNS: [HealthColumn; 9] = [
    ("Queries/s", "least", |node| {
        node.number("STATEMENTS_PER_SECOND").map(widgets::count)
    }),
    ("CPU", "", |node| {
        Some(format!("{} %", node.get("PROCESSOR_PERCENT")?))
    }),
    ("p99 latency", "least", |node| {
        node.number("STATEMENT_P99_SECONDS").map(widgets::latency)
    }),
    ("Memory", "", |node| {
        part(node, "MEMORY_BYTES", "MEMORY_LIMIT_BYTES")
    }),
    ("Reserved for builds", "less", |node| {
        part(node, "BUILD_BYTES", "BUILD_BUDGET_BYTES")
    }),
    ("Cache", "less", |node| {
        part(node, "CACHE_BYTES", "CACHE_LIMIT_BYTES")
    }),
    ("Free disk", "least", |node| {
        node.number("DISK_FREE_BYTES").map(widgets::size)
    }),
    ("Store latency", "least", |node| {
        node.number("STORE_SECONDS").map(widgets::latency)
    }),
    ("Object storage retries", "less", |node| {
        node.number("OBJECT_RETRIES").map(widgets::count)
    }),
];

fn part(node: Row<'_>, bytes: &str, limit_bytes: &str) -> Option<String> {
    Some(widgets::size_of_limit(
        node.number(bytes)?,
        node.number(limit_bytes)?,
    ))
}

/// Renders the health table. A column is omitted if no node reports it, such as the cache size when the store
/// is remote.
fn health(nodes: &ResultSet) -> Html {
    let known = || {
        HEALTH_COLUMNS
            .iter()
            .filter(|(.., value)| nodes.rows().any(|node| value(node).is_some()))
    };
    html! {
        h2 { "Health" }
        (widgets::scrollable("Health", html! {
            table {
                thead { tr {
                    th scope="col" { "Address" }
                    @for (name, class, _) in known() { th.number.(class) scope="col" { (name) } }
                } }
                tbody {
                    @for node in nodes.rows() {
                        tr {
                            td { strong.whole { (node.text("INSTANCE")) } }
                            @for (_, class, value) in known() { td.number.(class) { (value(node).unwrap_or_default()) } }
                        }
                    }
                }
            }
        }))
        p.dim { "Figures for other nodes date from their last lease renewal, at most 5 s ago." }
    }
}
