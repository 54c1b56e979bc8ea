//! Renders the standbys that follow the store's shipped log.

use ilmenite_error::Result;
use maud::{Html, html};

use crate::result_set::{ResultSet, Row};
use crate::widgets;

/// The lag from which a standby counts as behind. The shipped alert has the same threshold.
const MAX_LAG_MS: f64 = 60_000.0;

/// Returns a standby's state and its colour category.
fn state(standby: Row<'_>) -> (&str, &'static str) {
    match standby.text("STATE") {
        "following" if standby.number("LAG_MS").is_some_and(|lag_ms| lag_ms > MAX_LAG_MS) => {
            ("behind", "bad")
        }
        "following" => ("following", "good"),
        "loading" => ("loading", "waiting"),
        other => (other, "bad"),
    }
}

/// Renders a notice for each standby that could not take over promptly.
pub(super) fn alerts(standbys: &Result<ResultSet>) -> Html {
    html! {
        @for standby in standbys.iter().flat_map(ResultSet::rows) {
            @if let (state, "bad") = state(standby) {
                p.notice.bad { "The standby " a href="/replication" { (standby.text("STANDBY")) } " is " (state) "." }
            }
        }
    }
}

pub(super) fn table(standbys: &ResultSet) -> Html {
    let duration = |standby: Row<'_>, column| {
        standby
            .number(column)
            .map_or("–".into(), |ms| widgets::duration(ms / 1000.0))
    };
    let table = html! {
        table {
            thead { tr {
                th scope="col" { "Standby" }
                th scope="col" { "State" }
                th.number scope="col" { "Lag" }
                th.number scope="col" { "Last report" }
                th scope="col" { "Version" }
                th scope="col" { "Last error" }
            } }
            tbody { @for standby in standbys.rows() {
                @let (state, category) = state(standby);
                tr {
                    td { (standby.text("STANDBY")) }
                    td { span.state.(category) { (state) } }
                    td.number { (duration(standby, "LAG_MS")) }
                    td.number { (duration(standby, "LAST_REPORT_MS")) " ago" }
                    td { (standby.text("VERSION")) }
                    td { (standby.text("LAST_ERROR")) }
                }
            } }
        }
    };
    widgets::scrollable("Standbys", table)
}
