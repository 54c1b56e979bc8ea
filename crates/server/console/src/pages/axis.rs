//! Computes and renders chart axes. Horizontal positions are percentages, so a chart fills any width without
//! stretching its labels.

use maud::{Html, html};

use crate::widgets;

/// The height in pixels that the labels of a time axis need below the plot.
pub(super) const LABEL_HEIGHT: f64 = 22.0;

const DAY: i64 = 86_400;
const TIME_TICKS_MAX: f64 = 6.0;
/// The candidate intervals between time ticks, in seconds. Longer intervals are multiples of a day.
const TIME_STEPS: [i64; 16] = [
    1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 21_600, 43_200,
];
const VALUE_INTERVALS_MAX: f64 = 4.0;

/// A horizontal axis over a period. Times are Unix seconds.
pub(super) struct TimeAxis {
    start: f64,
    seconds: f64,
}

impl TimeAxis {
    /// Creates an axis that covers at least one second.
    pub(super) fn new(start: f64, end: f64) -> TimeAxis {
        let seconds = (end - start).max(1.0);
        TimeAxis { start, seconds }
    }

    /// Returns the position of `time` as a percentage of the width, clamped to the axis.
    pub(super) fn position(&self, time: f64) -> f64 {
        ((time - self.start) / self.seconds * 100.0).clamp(0.0, 100.0)
    }

    fn step(&self) -> i64 {
        let least = (self.seconds / TIME_TICKS_MAX).ceil() as i64;
        let listed = TIME_STEPS.into_iter().find(|step| *step >= least);
        listed.unwrap_or((least + DAY - 1) / DAY * DAY)
    }

    fn ticks(&self) -> impl Iterator<Item = i64> {
        let step = self.step();
        let first = (self.start / step as f64).ceil() as i64 * step;
        (first..=(self.start + self.seconds) as i64).step_by(step as usize)
    }

    /// Renders the axis line, ticks and labels at height `y` of an SVG element. The labels are in UTC, and
    /// the script converts them to the browser's time zone.
    pub(super) fn draw(&self, y: f64) -> Html {
        // The part of `YYYY-MM-DD HH:MM:SS` that a label shows.
        let (from, to): (usize, usize) = match self.step() {
            ..60 => (11, 19),
            60..21_600 => (11, 16),
            _ => (5, 16),
        };
        let label = |tick: i64| {
            let time = jiff::Timestamp::from_second(tick).ok()?;
            Some(time.strftime("%F %T").to_string().get(from..to)?.to_owned())
        };
        html! {
            line.axis x1="0" x2="100%" y1=(y) y2=(y) {}
            @for (nth, tick) in self.ticks().enumerate() {
                @let x = percent(self.position(tick as f64));
                line.axis x1=(x) x2=(x) y1=(y) y2=(y + 4.0) {}
                text.tick.least[nth % 2 == 1] x=(x) y=(y + 17.0) data-time=(tick) data-from=(from) data-to=(to) {
                    (label(tick).unwrap_or_default())
                }
            }
        }
    }
}

/// Renders the caption of a time axis, which names the time zone.
pub(super) fn time_caption() -> Html {
    html! { p.time-caption { "Time (" (widgets::time_zone()) ")" } }
}

/// Formats a position as an SVG percentage.
pub(super) fn percent(position: f64) -> String {
    format!("{position:.2}%")
}

/// A vertical axis from zero to a round number.
pub(super) struct ValueAxis {
    step: f64,
    intervals: u32,
}

impl ValueAxis {
    /// Creates an axis that includes `highest`. Its ticks are 1, 2 or 5 times a power of ten apart.
    pub(super) fn up_to(highest: f64) -> ValueAxis {
        let highest = if highest > 0.0 {
            highest
        } else {
            VALUE_INTERVALS_MAX
        };
        let least = highest / VALUE_INTERVALS_MAX;
        let power = 10_f64.powf(least.log10().floor());
        let mut steps = [1.0, 2.0, 5.0].into_iter().map(|factor| factor * power);
        let step = steps.find(|step| *step >= least).unwrap_or(10.0 * power);
        let intervals = (highest / step).ceil() as u32;
        ValueAxis { step, intervals }
    }

    /// Returns the height of `value` as a fraction of the axis.
    pub(super) fn fraction(&self, value: f64) -> f64 {
        value / (self.step * f64::from(self.intervals))
    }

    /// Returns the value and the label of each tick.
    pub(super) fn ticks(&self) -> impl Iterator<Item = (f64, String)> {
        let decimals = (-self.step.log10().floor()).max(0.0) as usize;
        (0..=self.intervals).map(move |nth| {
            let value = self.step * f64::from(nth);
            match decimals {
                0 => (value, widgets::count(value)),
                _ => (value, format!("{value:.decimals$}")),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_ticks_are_round_and_include_the_highest_value() {
        let labels =
            |highest| -> Vec<String> { ValueAxis::up_to(highest).ticks().map(|tick| tick.1).collect() };
        assert_eq!(labels(13_400.0), ["0", "5,000", "10,000", "15,000"]);
        assert_eq!(labels(0.7), ["0.0", "0.2", "0.4", "0.6", "0.8"]);
        assert_eq!(labels(0.0), ["0", "1", "2", "3", "4"]);
    }

    #[test]
    fn time_labels_suit_the_length_of_the_period() {
        for (seconds, label) in [
            (20.0, ">00:00:05<"),
            (3000.0, ">00:10<"),
            (900_000.0, ">01-03 00:00<"),
        ] {
            let axis = TimeAxis::new(1.0, seconds);
            assert!((2..=7).contains(&axis.ticks().count()), "{seconds}");
            let svg = axis.draw(0.0).into_string();
            assert!(svg.contains(label), "{svg}");
        }
    }
}
