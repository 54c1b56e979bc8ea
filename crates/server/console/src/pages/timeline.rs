//! Subtasks over time: a band for each node, as high as it works on many at once.

use std::collections::BTreeMap;

use maud::{Markup, html};

use crate::answer::{Answer, Row};
use crate::parts;

/// Of the drawing, which is as wide as the page has room.
pub(super) const WIDTH: f64 = 1000.0;
const HEIGHT: f64 = 14.0;
const GAP: f64 = 2.0;
/// Even a short one is to be seen.
const LEAST: f64 = 2.0;

/// The steps that have a colour of their own, in the order of a build.
const STEPS: [&str; 4] = ["read-index", "merge-sort", "write&ingest", "verify"];

struct Bar<'a> {
    subtask: Row<'a>,
    began: f64,
    ended: f64,
    lane: usize,
}

pub(super) fn timeline(subtasks: &Answer) -> Markup {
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
    let waiting = subtasks
        .rows()
        .filter(|subtask| subtask.get("START_TIME").is_none())
        .count();
    let seconds = (last - first).max(1.0);
    html! {
        @if !nodes.is_empty() { (legend()) }
        @for (node, bars) in &mut nodes {
            (band(node, bars, first, seconds))
        }
        p.dim {
            @if !nodes.is_empty() { (parts::span(last - first)) " from left to right. " }
            @if waiting > 0 { (parts::count(waiting as f64)) " more subtasks wait for a node." }
        }
        (troubles(subtasks))
    }
}

pub(super) fn legend() -> Markup {
    html! {
        ul.legend aria-hidden="true" {
            @for step in STEPS { li class=(class(step)) { (step) } }
        }
    }
}

fn band(node: &str, bars: &mut [Bar<'_>], first: f64, seconds: f64) -> Markup {
    let lanes = spread(bars);
    let rows: f64 = bars
        .iter()
        .filter_map(|bar| bar.subtask.number("ROW_COUNT"))
        .sum();
    let running = || bars.iter().filter(|bar| bar.subtask.text("STATE") == "running");
    let done = bars
        .iter()
        .filter(|bar| bar.subtask.get("END_TIME").is_some())
        .count();
    let speed =
        |bar: &Bar<'_>| bar.subtask.number("ROW_COUNT").unwrap_or(0.0) / (bar.ended - bar.began).max(0.1);
    let (rows_per_second, running) = (running().map(speed).sum::<f64>(), running().count());
    let of_node = |column| bars.first().and_then(|bar| bar.subtask.number(column));
    let memory = of_node("BUILD_BYTES").zip(of_node("BUILD_BUDGET_BYTES"));
    let height = lanes as f64 * (HEIGHT + GAP);
    let x = |time: f64| (time - first) / seconds * WIDTH;
    html! {
        figure.node {
            figcaption {
                strong { (node) } " "
                span.dim {
                    (running) " at work, " (done) " done; " (parts::count(rows)) " rows"
                    @if running > 0 { ", " (parts::count(rows_per_second)) " a second" }
                    @if let Some((held, budget)) = memory { "; builds may take " (parts::part_of(held, budget)) }
                }
            }
            svg viewBox=(format!("0 0 {WIDTH} {height}")) height=(height) preserveAspectRatio="none" role="img" aria-label=(format!("Subtasks of {node} over time")) {
                @for bar in bars.iter() {
                    rect class=(class(bar.subtask.text("STEP")))
                        x=(format!("{:.1}", x(bar.began)))
                        y=(format!("{:.0}", bar.lane as f64 * (HEIGHT + GAP)))
                        width=(format!("{:.1}", (x(bar.ended) - x(bar.began)).max(LEAST)))
                        height=(HEIGHT)
                    { title {
                        (bar.subtask.text("STEP")) " " (bar.subtask.text("ORDINAL")) ", " (bar.subtask.text("STATE")) ", "
                        (parts::span(bar.ended - bar.began))
                    } }
                }
            }
        }
    }
}

/// Puts those that overlap into lanes of their own, and tells how many lanes there are.
fn spread(bars: &mut [Bar<'_>]) -> usize {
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

pub(super) fn class(step: &str) -> String {
    let at = STEPS.iter().position(|known| *known == step);
    format!("step{}", at.unwrap_or(STEPS.len()))
}

/// Subtasks that failed, or are tried again.
fn troubles(subtasks: &Answer) -> Markup {
    let failed = subtasks.rows().filter(|subtask| subtask.get("ERROR").is_some());
    html! {
        @if failed.clone().next().is_some() {
            h2 { "What went wrong" }
            (parts::wide("What went wrong", html! {
                table {
                    thead { tr {
                        th scope="col" { "Subtask" }
                        th scope="col" { "Node" }
                        th scope="col" { "Error" }
                        th.number scope="col" { "Retries" }
                        th scope="col" { "Next try" }
                    } }
                    tbody {
                        @for subtask in failed {
                            tr {
                                td { (subtask.text("STEP")) " " (subtask.text("ORDINAL")) }
                                td { (subtask.text("ADDRESS")) }
                                td { (subtask.text("ERROR")) }
                                td.number { (subtask.text("RETRIES")) }
                                td { (parts::maybe_time(subtask.get("NEXT_TRY"))) }
                            }
                        }
                    }
                }
            }))
        }
    }
}
