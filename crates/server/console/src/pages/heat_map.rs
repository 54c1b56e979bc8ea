//! Renders the write heat map, with a row for each of the busiest key ranges and a cell for each minute.

use std::collections::BTreeMap;

use maud::{Html, html};

use crate::result_set::{ResultSet, Row};
use crate::widgets;

const RANGES: usize = 16;
/// The number of minutes of write history that the server retains and the heat map shows.
const MINUTES: f64 = 30.0;
/// The minimum opacity, so that a cell with few writes is visible.
const FAINTEST: f64 = 0.12;

pub(super) fn heat_map(cells: &ResultSet) -> Html {
    let written = |cell: &Row<'_>| cell.number("ROWS_WRITTEN").unwrap_or(0.0);
    let mut ranges: BTreeMap<_, Vec<Row<'_>>> = BTreeMap::new();
    for cell in cells.rows() {
        let range = ["TABLE_NAME", "START_KEY", "END_KEY"].map(|column| cell.text(column));
        ranges.entry(range).or_default().push(cell);
    }
    let with_sum = |(range, cells): (_, Vec<_>)| (range, cells.iter().map(written).sum(), cells);
    let mut ranges: Vec<([&str; 3], f64, _)> = ranges.into_iter().map(with_sum).collect();
    ranges.sort_by(|a, b| b.1.total_cmp(&a.1));
    let hottest = cells.rows().map(|cell| written(&cell)).fold(1.0, f64::max);
    html! {
        (widgets::scrollable("Write hotspots", html! {
            table.heat {
                thead { tr {
                    th scope="col" { "Key range" }
                    th scope="col" { span.ends { span { "30 min ago" } span { "now" } } }
                    th.number scope="col" { "Rows written" }
                } }
                tbody {
                    @for ([table, start, end], sum, cells) in ranges.iter().take(RANGES) {
                        tr {
                            td { strong { (table) } div.dim.least { code { (start) " to " (end) } } }
                            td {
                                svg.step0 viewBox=(format!("0 0 {MINUTES} 1")) preserveAspectRatio="none" role="img" aria-label=(format!("Rows written to {table} per minute")) {
                                    @for cell in cells {
                                        @let ago = cell.number("MINUTES_AGO").unwrap_or(0.0).max(0.0);
                                        @let depth = FAINTEST + (1.0 - FAINTEST) * written(cell) / hottest;
                                        rect x=(MINUTES - 1.0 - ago) width="0.92" height="1" fill-opacity=(format!("{depth:.2}")) {
                                            title { (widgets::count(written(cell))) }
                                        }
                                    }
                                }
                            }
                            td.number { (widgets::count(*sum)) }
                        }
                    }
                }
            }
        }))
        p.dim { "Estimated from a sample of the writes on all nodes. Each cell is one minute, and the strongest colour is " (widgets::count(hottest)) " rows." }
    }
}
