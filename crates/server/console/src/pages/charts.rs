//! A build's speed over time, and below it, on the same axis, how long statements took meanwhile.

use std::collections::BTreeMap;

use maud::{Markup, html};

use super::timeline::{WIDTH, class, legend};
use crate::answer::Answer;
use crate::parts;

const HEIGHT: f64 = 56.0;

struct Chart {
    title: &'static str,
    column: &'static str,
    with_unit: fn(f64) -> String,
    /// It is of the build, and has the colours of its phases.
    by_phase: bool,
}

const CHARTS: [Chart; 3] = [
    Chart {
        title: "Rows a second",
        column: "ROWS_PER_SECOND",
        with_unit: parts::count,
        by_phase: true,
    },
    Chart {
        title: "Bytes a second",
        column: "BYTES_PER_SECOND",
        with_unit: parts::size,
        by_phase: true,
    },
    Chart {
        title: "p99 of statements",
        column: "STATEMENT_P99_SECONDS",
        with_unit: parts::latency,
        by_phase: false,
    },
];

pub(super) fn charts(samples: &Answer) -> Markup {
    let Some((first, last)) = samples.first().zip(samples.rows().next_back()) else {
        return html! {};
    };
    let began = first.number("BEGAN").unwrap_or(0.0);
    let seconds = (last.number("ENDED").unwrap_or(0.0) - began).max(1.0);
    html! {
        (legend())
        @for chart in &CHARTS { (chart.draw(samples, |time| (time - began) / seconds * WIDTH)) }
        p.axis { (parts::time(first.text("START_TIME"))) (parts::time(last.text("END_TIME"))) }
    }
}

impl Chart {
    /// A column for each sample, from zero to the highest: a pause is a gap.
    fn draw(&self, samples: &Answer, x: impl Fn(f64) -> f64) -> Markup {
        let values = || samples.rows().filter_map(|sample| sample.number(self.column));
        let highest = values().fold(0.0, f64::max);
        let mut paths: BTreeMap<String, String> = BTreeMap::new();
        for sample in samples.rows().filter(|_| highest > 0.0) {
            if let [Some(began), Some(ended), Some(value)] =
                ["BEGAN", "ENDED", self.column].map(|column| sample.number(column))
            {
                let (left, right, top) = (x(began), x(ended), HEIGHT * (1.0 - value / highest));
                let phase = if self.by_phase { sample.text("PHASE") } else { "" };
                *paths.entry(class(phase)).or_default() +=
                    &format!("M{left:.0} {HEIGHT}V{top:.1}H{right:.0}V{HEIGHT}z");
            }
        }
        html! {
            figure.chart {
                figcaption {
                    strong { (self.title) } " "
                    span.dim {
                        @match values().next_back() {
                            Some(last) => { ((self.with_unit)(highest)) " at most, " ((self.with_unit)(last)) " last" },
                            None => "too few ran to tell",
                        }
                    }
                }
                @if !paths.is_empty() {
                    svg viewBox=(format!("0 0 {WIDTH} {HEIGHT}")) height=(HEIGHT) preserveAspectRatio="none" role="img" aria-label=(format!("{} over time", self.title)) {
                        @for (class, path) in &paths { path class=(class) d=(path) {} }
                    }
                }
            }
        }
    }
}
