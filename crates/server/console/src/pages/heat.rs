//! Where rows are written: a line for each of the hottest ranges of keys, a cell for each minute, the darker the more.

use std::collections::BTreeMap;

use maud::{Markup, html};

use crate::answer::{Answer, Row};
use crate::parts;

const RANGES: usize = 16;
/// As many as the server keeps.
const MINUTES: f64 = 30.0;
/// Even one row is to be seen.
const FAINTEST: f64 = 0.12;

pub(super) fn heat_map(cells: &Answer) -> Markup {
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
        (parts::wide("Where rows are written", html! {
            table.heat {
                thead { tr {
                    th scope="col" { "Range" }
                    th scope="col" { "The last half hour" }
                    th.number scope="col" { "Rows" }
                } }
                tbody {
                    @for ([table, start, end], sum, cells) in ranges.iter().take(RANGES) {
                        tr {
                            td { strong { (table) } div.dim.least { code { (start) " to " (end) } } }
                            td {
                                svg.step0 viewBox=(format!("0 0 {MINUTES} 1")) preserveAspectRatio="none" role="img" aria-label=(format!("Rows written to {table} by the minute")) {
                                    @for cell in cells {
                                        @let ago = cell.number("MINUTES_AGO").unwrap_or(0.0).max(0.0);
                                        @let depth = FAINTEST + (1.0 - FAINTEST) * written(cell) / hottest;
                                        rect x=(MINUTES - 1.0 - ago) width="0.92" height="1" fill-opacity=(format!("{depth:.2}")) {
                                            title { (parts::count(written(cell))) }
                                        }
                                    }
                                }
                            }
                            td.number { (parts::count(*sum)) }
                        }
                    }
                }
            }
        }))
        p.dim { "By a sample of what all nodes write. The strongest colour is " (parts::count(hottest)) " rows a minute; now is on the right." }
    }
}
