//! Renders the overview page: the cluster's current load and its active jobs.

use axum::response::Response;
use maud::{Html, html};

use super::jobs::{SHOWN, job_table};
use super::replication;
use crate::page::{Page, RefreshRate, Section};
use crate::queries::{self, ACTIVE_JOBS};
use crate::request::PageRequest;
use crate::result_set::{ResultSet, Row};
use crate::sessions::SessionUser;
use crate::sql_client::{BatchResults, QueryBatch};
use crate::widgets;

struct Overview;

pub(super) async fn show(request: PageRequest) -> Response {
    request.show(Overview).await
}

impl Page for Overview {
    fn section(&self) -> Section {
        Section::Overview
    }

    fn batch(&self) -> QueryBatch {
        QueryBatch::of([
            queries::NODES.into(),
            queries::CONNECTIONS.into(),
            queries::first(SHOWN + 1, &queries::jobs(ACTIVE_JOBS, "")),
            queries::MIGRATIONS.into(),
            queries::REPLICA.into(),
            queries::STANDBYS.into(),
            queries::UPGRADE.into(),
        ])
    }

    fn title(&self, _: &BatchResults) -> String {
        "Overview".into()
    }

    fn body(&self, results: &BatchResults, _: &SessionUser) -> Html {
        let [nodes, connections, jobs, migrations, replica, standbys, upgrade] = &results.results[..] else {
            return html! {};
        };
        html! {
            h1 { "Overview" }
            (replication::alerts(migrations, replica))
            (super::standbys::alerts(standbys))
            @for status in upgrade.iter().flat_map(ResultSet::rows) { (upgrade_notice(status)) }
            dl.tiles {
                @if let Ok(nodes) = nodes { (load_tiles(nodes)) }
                @if let Ok(connections) = connections { (connection_tile(connections, results.has_process_privilege)) }
                @if let Ok(jobs) = jobs { (job_tile(jobs)) }
            }
            @for result in [nodes, connections] {
                @if let Err(error) = result { (widgets::error_notice(error)) }
            }
            h2 { "Active jobs" }
            (widgets::rows_or_message(Some(jobs), "No jobs are active.", job_table))
        }
    }

    fn refresh_rate(&self, _: &BatchResults) -> RefreshRate {
        RefreshRate::Fast
    }
}

/// Renders a notice if the row of ADMIN SHOW UPGRADE reports a pending upgrade.
fn upgrade_notice(status: Row<'_>) -> Html {
    html! {
        @if status.text("STATE") == "pending" {
            p.notice {
                "The upgrade to cluster version " (status.text("TARGET_VERSION")) " is pending. "
                @match status.text("WAITING_FOR") {
                    "" => "Run ",
                    members => { "Upgrade " (members) ", and then run " }
                }
                code { "ADMIN FINALIZE UPGRADE" } ", after which there is no downgrade."
            }
        }
    }
}

fn tile(label: &str, value: Option<String>, note: &str) -> Html {
    html! {
        div {
            dt { (label) }
            dd.figure { (value.as_deref().unwrap_or("–")) }
            dd.dim { (note) }
        }
    }
}

fn load_tiles(nodes: &ResultSet) -> Html {
    let values = |column: &'static str| nodes.rows().filter_map(move |node| node.number(column));
    let rate = values("STATEMENTS_PER_SECOND").reduce(|sum, rate| sum + rate);
    let p99 = values("STATEMENT_P99_SECONDS").reduce(f64::max);
    let (rate_note, p99_note) = match nodes.rows().len() {
        1 => ("On this node".to_owned(), "On this node"),
        count => (format!("Total of {count} nodes"), "On the slowest node"),
    };
    let p99_note = p99.map_or("Too few statements to measure", |_| p99_note);
    html! {
        (tile("Queries per second", rate.map(widgets::count), &rate_note))
        (tile("p99 statement latency", p99.map(widgets::latency), p99_note))
    }
}

fn connection_tile(connections: &ResultSet, sees_all_users: bool) -> Html {
    let count = |column: &str| {
        let number = connections.first().and_then(|row| row.number(column));
        widgets::count(number.unwrap_or(0.0))
    };
    let label = if sees_all_users {
        "Connections"
    } else {
        "Your connections"
    };
    let note = format!("{} running a statement", count("ACTIVE"));
    tile(label, Some(count("CONNECTIONS")), &note)
}

fn job_tile(jobs: &ResultSet) -> Html {
    let is_waiting = |state: &&str| matches!(*state, "queueing" | "blocked" | "paused" | "postponed");
    let waiting = jobs.rows().map(widgets::job_state).filter(is_waiting).count();
    let running = jobs.rows().len() - waiting;
    let note = format!("{waiting} queued, blocked, paused or postponed");
    tile("Running jobs", Some(running.to_string()), &note)
}
