//! Renders a build's throughput and the statement latency during the build, on a shared time axis.

use std::collections::BTreeMap;

use ilmenite_base::clock;
use maud::{Html, html};

use super::axis::{LABEL_HEIGHT, TimeAxis, ValueAxis, percent, time_caption};
use super::timeline::{class, legend};
use crate::result_set::{ResultSet, Row};
use crate::widgets;

/// The height of the plot area in pixels.
const HEIGHT: f64 = 96.0;
/// The minimum width of the mark that shows when a job was paused, as a percentage of the chart's width, so
/// that a short pause is visible.
const PAUSE_WIDTH_MIN: f64 = 0.3;

struct Chart {
    title: &'static str,
    /// The column of `ddl_samples` that is plotted.
    column: &'static str,
    /// The available units, smallest first, each with its size in the column's own unit.
    units: &'static [(&'static str, f64)],
    /// Whether the chart shows statement latency. Such a chart also shows a baseline latency for comparison,
    /// and is not coloured by the phase of the index build.
    is_latency: bool,
}

const CHARTS: [Chart; 3] = [
    Chart {
        title: "Rows processed",
        column: "ROWS_PER_SECOND",
        units: &[("rows/s", 1.0)],
        is_latency: false,
    },
    Chart {
        title: "Data processed",
        column: "BYTES_PER_SECOND",
        units: &[("KiB/s", 1024.0), ("MiB/s", 1_048_576.0)],
        is_latency: false,
    },
    Chart {
        title: "p99 statement latency",
        column: "STATEMENT_P99_SECONDS",
        units: &[("ms", 0.001), ("s", 1.0)],
        is_latency: true,
    },
];

/// The data that all of a job's charts share.
struct History<'a> {
    samples: &'a ResultSet,
    axis: TimeAxis,
    /// The start and end of each pause, in Unix seconds.
    pauses: Vec<(f64, f64)>,
    baseline_seconds: Option<f64>,
}

pub(super) fn charts(job: Row<'_>, samples: &ResultSet) -> Html {
    let start = samples.first().and_then(|first| first.number("BEGAN"));
    let end = samples.rows().next_back().and_then(|last| last.number("ENDED"));
    let Some((start, end)) = start.zip(end) else {
        return html! {};
    };
    let mut pauses = pauses(job);
    pauses.retain(|pause| pause.1 > start);
    // No samples are taken during a pause, so the last pause may end after the last sample.
    let end = pauses.iter().map(|pause| pause.1).fold(end, f64::max);
    let history = History {
        samples,
        axis: TimeAxis::new(start, end),
        pauses,
        baseline_seconds: job.number("BASELINE_P99_SECONDS"),
    };
    html! {
        (legend(samples.rows().map(|sample| sample.text("PHASE")), !history.pauses.is_empty()))
        @for chart in &CHARTS { (chart.draw(&history)) }
        (time_caption())
    }
}

/// Parses the PAUSES column into Unix seconds. A pause that is in progress ends now.
fn pauses(job: Row<'_>) -> Vec<(f64, f64)> {
    let pauses: Vec<(u64, Option<u64>)> = serde_json::from_str(job.text("PAUSES")).unwrap_or_default();
    let seconds = |ms: u64| ms as f64 / 1000.0;
    let interval =
        |(start, end): (u64, Option<u64>)| (seconds(start), seconds(end.unwrap_or_else(clock::wall_ms)));
    pauses.into_iter().map(interval).collect()
}

impl Chart {
    fn draw(&self, history: &History<'_>) -> Html {
        let values = || {
            history
                .samples
                .rows()
                .filter_map(|sample| sample.number(self.column))
        };
        let Some(last) = values().next_back() else {
            return html! { p { strong { (self.title) } " " span.dim { "was not measured, because too few statements ran." } } };
        };
        let baseline = history.baseline_seconds.filter(|_| self.is_latency);
        let highest = values().chain(baseline).fold(0.0, f64::max);
        let fitting = self.units.iter().rfind(|(_, size)| highest >= 2.0 * size);
        let (unit, size) = *fitting.unwrap_or(&self.units[0]);
        let axis = ValueAxis::up_to(highest / size);
        let y = |value: f64| (HEIGHT * (1.0 - axis.fraction(value / size))).round();
        let with_unit = |value: f64| match value / size {
            scaled @ ..100.0 if scaled > 0.0 => format!("{scaled:.1} {unit}"),
            scaled => format!("{} {unit}", widgets::count(scaled)),
        };
        html! {
            figure.chart {
                figcaption {
                    strong { (self.title) " (" (unit) ")" }
                    span.dim { "Last sample: " (with_unit(last)) }
                    @if let Some(baseline) = baseline {
                        span.dim.baseline-key { "Baseline before the build: " (with_unit(baseline)) }
                    } @else if self.is_latency {
                        span.dim { "No baseline: too few statements ran before the build" }
                    }
                }
                svg height=(HEIGHT + LABEL_HEIGHT) role="img" aria-label=(format!("{} over time", self.title)) {
                    @for (start, end) in &history.pauses {
                        @let (left, right) = (history.axis.position(*start), history.axis.position(*end));
                        rect.pause x=(percent(left)) width=(percent((right - left).max(PAUSE_WIDTH_MIN))) height=(HEIGHT) {
                            title { "Paused for " (widgets::duration(end - start)) }
                        }
                    }
                    @for (value, label) in axis.ticks() {
                        @let at = y(value * size);
                        line.grid x1="0" x2="100%" y1=(at) y2=(at) {}
                        text.value x="-8" y=(at + 4.0) { (label) }
                    }
                    (history.axis.draw(HEIGHT))
                    svg viewBox=(format!("0 0 100 {HEIGHT}")) height=(HEIGHT) preserveAspectRatio="none" {
                        @for (class, path) in self.paths(history, y) { path class=(class) d=(path) {} }
                    }
                    @if let Some(baseline) = baseline {
                        line.baseline x1="0" x2="100%" y1=(y(baseline)) y2=(y(baseline)) {}
                    }
                }
            }
        }
    }

    /// Builds a step line through the samples, as one SVG path for each CSS class. The line has a gap
    /// wherever there is no sample.
    fn paths(&self, history: &History<'_>, y: impl Fn(f64) -> f64) -> BTreeMap<String, String> {
        let mut paths: BTreeMap<String, String> = BTreeMap::new();
        let mut previous: Option<(f64, f64)> = None;
        for sample in history.samples.rows() {
            let [Some(start), Some(end), Some(value)] =
                ["BEGAN", "ENDED", self.column].map(|column| sample.number(column))
            else {
                continue;
            };
            let (left, right, top) = (history.axis.position(start), history.axis.position(end), y(value));
            let adjacent = previous.filter(|(previous_end, _)| *previous_end == start);
            let from = adjacent.map_or(top, |(_, previous_top)| previous_top);
            let class = match self.is_latency {
                true => "latency".to_owned(),
                false => class(sample.text("PHASE")),
            };
            *paths.entry(class).or_default() += &format!("M{left:.2} {from}V{top}H{right:.2}");
            previous = Some((end, top));
        }
        paths
    }
}
