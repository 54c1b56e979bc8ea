//! Renders a build's subtasks over time. Each node has a band with one lane for each concurrent subtask.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};

use super::axis::{LABEL_HEIGHT, TimeAxis, percent, time_caption};
use crate::result_set::{ResultSet, Row};
use crate::widgets;

/// The height of a bar, and of a lane including its gap, in pixels.
const BAR_HEIGHT: f64 = 14.0;
const LANE_HEIGHT: f64 = 16.0;
/// The minimum width of a bar, as a percentage, so that a short subtask is visible.
const BAR_WIDTH_MIN: f64 = 0.2;

/// The steps of an index build that have their own colour in the timeline, in execution order. All other
/// steps share one colour.
const STEPS: [&str; 4] = ["read-index", "merge-sort", "write&ingest", "verify"];

struct Bar<'a> {
    subtask: Row<'a>,
    began: f64,
    ended: f64,
    lane: usize,
}

pub(super) fn timeline(subtasks: &ResultSet) -> Html {
    let mut nodes: BTreeMap<&str, Vec<Bar<'_>>> = BTreeMap::new();
    for subtask in subtasks.rows() {
        if let (Some(began), Some(ended)) = (subtask.number("BEGAN"), subtask.number("ENDED")) {
            nodes.entry(subtask.text("ADDRESS")).or_default().push(Bar {
                subtask,
                began,
                ended: ended.max(began),
                lane: 0,
            });
        }
    }
    let all = || nodes.values().flatten();
    let first = all().map(|bar| bar.began).fold(f64::INFINITY, f64::min);
    let last = all().map(|bar| bar.ended).fold(f64::NEG_INFINITY, f64::max);
    let key = legend(all().map(|bar| bar.subtask.text("STEP")), false);
    let waiting = subtasks
        .rows()
        .filter(|subtask| subtask.get("START_TIME").is_none())
        .count();
    html! {
        @if !nodes.is_empty() {
            @let axis = TimeAxis::new(first, last);
            (key)
            @for (node, bars) in &mut nodes { (band(node, bars, &axis)) }
            div.node-axis { svg height=(LABEL_HEIGHT) aria-hidden="true" { (axis.draw(1.0)) } }
            (time_caption())
        }
        @if waiting > 0 { p.dim { "Subtasks waiting for a node: " (widgets::count(waiting as f64)) } }
        (error_table(subtasks))
    }
}

/// Renders the colour key for the given steps, and for the pause marks if there are any.
pub(super) fn legend<'a>(steps: impl Iterator<Item = &'a str>, has_pauses: bool) -> Html {
    let steps: BTreeSet<(String, &str)> = steps.map(|step| (class(step), step)).collect();
    html! {
        ul.legend aria-hidden="true" {
            @for (class, step) in steps { li class=(class) { (step) } }
            @if has_pauses { li.pause { "paused" } }
        }
    }
}

fn band(node: &str, bars: &mut [Bar<'_>], axis: &TimeAxis) -> Html {
    let height = assign_lanes(bars) as f64 * LANE_HEIGHT;
    let running = bars.iter().filter(|bar| bar.subtask.text("STATE") == "running");
    let finished = bars.iter().filter(|bar| bar.subtask.get("END_TIME").is_some());
    let (running, finished) = (running.count(), finished.count());
    let of_node = |column| bars.first().and_then(|bar| bar.subtask.number(column));
    let memory = of_node("BUILD_BYTES").zip(of_node("BUILD_BUDGET_BYTES"));
    html! {
        figure.node {
            figcaption {
                strong { (node) }
                span.dim { "Subtasks: " (running) " running, " (finished) " finished" }
                @if let Some((used, budget)) = memory {
                    span.dim { "Memory reserved for builds: " (widgets::size_of_limit(used, budget)) }
                }
            }
            svg height=(height) role="img" aria-label=(format!("Subtasks of {node} over time")) {
                @for bar in bars.iter() {
                    @let (left, right) = (axis.position(bar.began), axis.position(bar.ended));
                    rect class=(class(bar.subtask.text("STEP")))
                        x=(percent(left))
                        y=(bar.lane as f64 * LANE_HEIGHT)
                        width=(percent((right - left).max(BAR_WIDTH_MIN)))
                        height=(BAR_HEIGHT)
                    { title {
                        (bar.subtask.text("STEP")) " " (bar.subtask.text("ORDINAL")) ", " (bar.subtask.text("STATE")) ", "
                        (widgets::duration(bar.ended - bar.began))
                    } }
                }
            }
        }
    }
}

/// Places overlapping bars in separate lanes and returns the number of lanes.
fn assign_lanes(bars: &mut [Bar<'_>]) -> usize {
    bars.sort_by(|a, b| a.began.total_cmp(&b.began));
    let mut free_from: Vec<f64> = Vec::new();
    for bar in bars {
        let free = free_from.iter().position(|free| *free <= bar.began);
        bar.lane = free.unwrap_or(free_from.len());
        match free_from.get_mut(bar.lane) {
            Some(from) => *from = bar.ended,
            None => free_from.push(bar.ended),
        }
    }
    free_from.len()
}

/// Returns the CSS class that sets a step's colour.
pub(super) fn class(step: &str) -> String {
    let at = STEPS.iter().position(|known| *known == step);
    format!("step{}", at.unwrap_or(STEPS.len()))
}

/// Lists the subtasks that failed or are being retried.
fn error_table(subtasks: &ResultSet) -> Html {
    let failed = subtasks.rows().filter(|subtask| subtask.get("ERROR").is_some());
    html! {
        @if failed.clone().next().is_some() {
            h2 { "Subtask errors" }
            (widgets::scrollable("Subtask errors", html! {
                table {
                    thead { tr {
                        th scope="col" { "Subtask" }
                        th scope="col" { "Node" }
                        th scope="col" { "Error" }
                        th.number scope="col" { "Retries" }
                        th scope="col" { "Next attempt" }
                    } }
                    tbody {
                        @for subtask in failed {
                            tr {
                                td { (subtask.text("STEP")) " " (subtask.text("ORDINAL")) }
                                td { (subtask.text("ADDRESS")) }
                                td { (subtask.text("ERROR")) }
                                td.number { (subtask.text("RETRIES")) }
                                td { (widgets::maybe_time(subtask.get("NEXT_TRY"))) }
                            }
                        }
                    }
                }
            }))
        }
    }
}
