//! Renders this server's roles in replication: its replica, its binary log with that log's readers, and the
//! standbys of its store.

use axum::response::Response;
use ilmenite_error::Result;
use maud::{Html, html};

use super::migrations::{is_stalled, job_badge, replicating};
use crate::page::{Page, RefreshRate, Section};
use crate::request::PageRequest;
use crate::result_set::{ResultSet, Row};
use crate::sessions::SessionUser;
use crate::sql_client::{BatchResults, QueryBatch};
use crate::{queries, widgets};

/// The labels and columns of the replica's filter.
const FILTERS: [(&str, &str); 6] = [
    ("Databases", "Replicate_Do_DB"),
    ("Ignored databases", "Replicate_Ignore_DB"),
    ("Tables", "Replicate_Do_Table"),
    ("Ignored tables", "Replicate_Ignore_Table"),
    ("Table patterns", "Replicate_Wild_Do_Table"),
    ("Ignored table patterns", "Replicate_Wild_Ignore_Table"),
];

struct Replication;

pub(super) async fn show(request: PageRequest) -> Response {
    request.show(Replication).await
}

impl Page for Replication {
    fn section(&self) -> Section {
        Section::Replication
    }

    fn batch(&self) -> QueryBatch {
        // SHOW BINARY LOG STATUS is not used, because it waits while the log is behind.
        QueryBatch::of(
            [
                queries::MIGRATIONS,
                queries::REPLICA,
                "SHOW BINARY LOGS",
                "SHOW REPLICAS",
                queries::STANDBYS,
            ]
            .map(String::from),
        )
    }

    fn title(&self, _: &BatchResults) -> String {
        "Replication".into()
    }

    fn body(&self, results: &BatchResults, _: &SessionUser) -> Html {
        let [migrations, status, files, readers, standbys] = &results.results[..] else {
            return html! {};
        };
        let job = migrations.as_ref().ok().and_then(replicating);
        let is_paused =
            job.is_some_and(|job| job.text("STREAM") == "paused" || job.text("DIRECTION") == "reverse");
        let log_is_off = "The binary log is off. Start the server with --log-bin to turn it on.";
        html! {
            h1 { "Replication" }
            @if let Some(job) = job { p.status { (migration_link(job)) (job_badge(job)) } }
            h2 { "Replica" }
            (widgets::rows_or_message(Some(status), "This server follows no source.", |status| html! {
                @if let Some(status) = status.first() { (replica(status, is_paused)) }
            }))
            h2 { "Binary log" }
            (widgets::rows_or_message(Some(files), log_is_off, binary_log))
            @if !files.as_ref().is_ok_and(ResultSet::is_empty) {
                h2 { "Connected replicas" }
                (widgets::rows_or_message(Some(readers), "No replica is connected.", connected_replicas))
            }
            h2 { "Standbys" }
            (widgets::rows_or_message(Some(standbys), "No standby follows this store.", super::standbys::table))
        }
    }

    fn refresh_rate(&self, _: &BatchResults) -> RefreshRate {
        RefreshRate::Fast
    }
}

fn migration_link(job: Row<'_>) -> Html {
    html! { a href="/migrations" { "Migration " (job.text("JOB_ID")) " from " (job.text("SOURCE")) } }
}

/// Renders a notice for each stalled migration or replica that the account may see.
pub(super) fn alerts(migrations: &Result<ResultSet>, status: &Result<ResultSet>) -> Html {
    let has_job = migrations.as_ref().is_ok_and(|jobs| replicating(jobs).is_some());
    let status = status
        .as_ref()
        .ok()
        .and_then(ResultSet::first)
        .filter(|_| !has_job);
    html! {
        @for job in migrations.iter().flat_map(ResultSet::rows).filter(|job| is_stalled(*job)) {
            p.notice.bad { (migration_link(job)) " needs attention: " (job.text("ERROR")) }
        }
        @if let Some((state, "bad")) = status.map(replica_state) {
            p.notice.bad { "The " a href="/replication" { "replica" } " is " (state) "." }
        }
    }
}

/// Returns the replica's state and its colour category.
fn replica_state(status: Row<'_>) -> (&'static str, &'static str) {
    match (
        status.text("Replica_IO_Running"),
        status.text("Replica_SQL_Running"),
    ) {
        ("Yes", "Yes") => ("running", "good"),
        ("Connecting", "Yes") if status.text("Last_IO_Error").is_empty() => ("connecting", "waiting"),
        ("Connecting", "Yes") => ("disconnected", "bad"),
        _ => ("stopped", "bad"),
    }
}

fn replica(status: Row<'_>, is_paused: bool) -> Html {
    let (state, category) = match is_paused {
        true => ("paused by the migration", "waiting"),
        false => replica_state(status),
    };
    let text = |column| {
        status
            .get(column)
            .filter(|text| !text.is_empty())
            .map(str::to_owned)
    };
    let position = |file, offset| text(file).map(|file| format!("{file}:{}", status.text(offset)));
    let thread = |column| match status.text(column) {
        "Yes" => "running".to_owned(),
        "No" => "stopped".to_owned(),
        other => other.to_lowercase(),
    };
    let lag = status
        .number("Seconds_Behind_Source")
        .filter(|_| state == "running");
    let facts = [
        ("Lag", Some(lag.map_or("unknown".into(), widgets::duration))),
        ("Receiver", Some(thread("Replica_IO_Running"))),
        ("Applier", Some(thread("Replica_SQL_Running"))),
        (
            "Log not yet applied",
            status.number("Relay_Log_Space").map(widgets::size),
        ),
        (
            "Received up to",
            position("Source_Log_File", "Read_Source_Log_Pos"),
        ),
        (
            "Applied up to",
            position("Relay_Source_Log_File", "Exec_Source_Log_Pos"),
        ),
    ];
    html! {
        p.status {
            strong { "Source " (status.text("Source_Host")) ":" (status.text("Source_Port")) }
            span.state.(category) { (state) }
            @if state == "running" { span.dim { (status.text("Replica_SQL_Running_State")) } }
        }
        @for error in ["Last_SQL_Error", "Last_IO_Error"].into_iter().filter_map(text) { p.notice.bad { (error) } }
        dl.facts {
            (widgets::facts(&facts))
            (widgets::facts(&FILTERS.map(|(label, column)| (label, text(column)))))
        }
        @if let Some(gtids) = text("Executed_Gtid_Set") { p.dim { "Applied GTIDs: " (widgets::excerpt(&gtids)) } }
    }
}

fn binary_log(files: &ResultSet) -> Html {
    let bound = if files.is_truncated { "over " } else { "" };
    let bytes = files.rows().filter_map(|file| file.number("File_size")).sum();
    let newest = files.rows().next_back().filter(|_| !files.is_truncated);
    let facts = [
        (
            "Written up to",
            newest.map(|file| format!("{}:{}", file.text("Log_name"), file.text("File_size"))),
        ),
        (
            "Oldest file",
            files.first().map(|file| file.text("Log_name").to_owned()),
        ),
        ("Files", Some(format!("{bound}{}", files.rows().len()))),
        ("Size", Some(format!("{bound}{}", widgets::size(bytes)))),
    ];
    html! { dl.facts { (widgets::facts(&facts)) } }
}

fn connected_replicas(replicas: &ResultSet) -> Html {
    let table = html! {
        table {
            thead { tr {
                th scope="col" { "Server id" }
                th scope="col" { "Reported host" }
                th scope="col" { "Port" }
                th.less scope="col" { "UUID" }
            } }
            tbody {
                @for replica in replicas.rows() {
                    tr {
                        @for column in ["Server_Id", "Host", "Port"] { td { (replica.text(column)) } }
                        td.less { (replica.text("Replica_UUID")) }
                    }
                }
            }
        }
    };
    widgets::scrollable("Connected replicas", table)
}
