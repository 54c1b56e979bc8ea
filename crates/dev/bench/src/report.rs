//! Collects measurements and formats them as Markdown tables.

use std::io::Write;

use crate::database::System;
use crate::process::say;
use crate::stats::Summary;

const MISSING: &str = "–";

pub(crate) fn print(text: &str) -> Result<(), String> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{text}").map_err(|e| format!("standard output: {e}"))
}

pub(crate) fn thousands(n: u64) -> String {
    let digits = n.to_string();
    let mut out = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Formats a number with about three significant digits.
pub(crate) fn figure(value: f64) -> String {
    match value.abs() {
        v if v >= 1000.0 => thousands(value.round() as u64),
        v if v >= 100.0 => format!("{value:.0}"),
        v if v >= 10.0 => format!("{value:.1}"),
        v if v >= 0.1 || v == 0.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

pub(crate) fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

pub(crate) fn row(cells: &[impl AsRef<str>]) -> String {
    let cells: Vec<&str> = cells.iter().map(AsRef::as_ref).collect();
    format!("| {} |\n", cells.join(" | "))
}

/// Formats the header of a table in which all columns but the first are right-aligned.
pub(crate) fn header(titles: &[impl AsRef<str>]) -> String {
    format!("{}|---|{}\n", row(titles), "---:|".repeat(titles.len() - 1))
}

#[derive(Clone, Copy)]
pub(crate) enum Better {
    Lower,
    Higher,
}

/// The values of one measure for one contender, which is a system or one of its methods.
struct Series {
    measure: String,
    contender: String,
    values: Vec<f64>,
}

/// The measurements of one table. Rows and columns are in the order of their first values.
#[derive(Default)]
pub(crate) struct Samples {
    series: Vec<Series>,
}

impl Samples {
    /// Adds a value and prints it, so that it survives a later failure. If `contender` is a system's method,
    /// it must start with the system's name.
    pub(crate) fn add(&mut self, measure: &str, contender: &str, value: f64) {
        say(&format!("{measure}; {contender}: {}", figure(value)));
        match self.position(measure, contender) {
            Some(at) => self.series[at].values.push(value),
            None => self.series.push(Series {
                measure: measure.into(),
                contender: contender.into(),
                values: vec![value],
            }),
        }
    }

    fn position(&self, measure: &str, contender: &str) -> Option<usize> {
        self.series
            .iter()
            .position(|s| s.measure == measure && s.contender == contender)
    }

    fn summary(&self, measure: &str, contender: &str) -> Option<Summary> {
        Summary::of(&self.series[self.position(measure, contender)?].values)
    }

    fn distinct(&self, name: fn(&Series) -> &str) -> Vec<&str> {
        let mut names = Vec::new();
        for name in self.series.iter().map(name) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        names
    }

    fn cell(&self, measure: &str, contender: &str) -> String {
        match self.summary(measure, contender) {
            None => MISSING.into(),
            Some(s) if s.min == s.max => figure(s.median),
            Some(s) => format!("{} ({}–{})", figure(s.median), figure(s.min), figure(s.max)),
        }
    }

    /// Returns the median of Ilmenite's default method.
    fn ours(&self, measure: &str) -> Option<f64> {
        Some(self.summary(measure, System::Ilmenite.name())?.median)
    }

    /// Returns the contender with the best median among all methods of `systems`.
    fn best(&self, measure: &str, systems: &[System], better: Better) -> Option<(&str, f64)> {
        let medians = self
            .series
            .iter()
            .filter(|s| s.measure == measure)
            .filter(|s| {
                systems
                    .iter()
                    .any(|system| s.contender.starts_with(system.name()))
            })
            .filter_map(|s| Some((s.contender.as_str(), Summary::of(&s.values)?.median)));
        medians.min_by(|a, b| match better {
            Better::Lower => a.1.total_cmp(&b.1),
            Better::Higher => b.1.total_cmp(&a.1),
        })
    }

    /// Returns how many times longer `system` takes than Ilmenite.
    pub(crate) fn speedup_over(&self, measure: &str, system: System) -> Option<f64> {
        Some(self.best(measure, &[system], Better::Lower)?.1 / self.ours(measure)?)
    }

    /// Formats a table with a row for each contender.
    pub(crate) fn by_contender(&self) -> String {
        let measures = self.distinct(|s| &s.measure);
        let mut titles = vec!["System"];
        titles.extend(
            measures
                .iter()
                .flat_map(|measure| [measure, "Relative to Ilmenite"]),
        );
        let mut text = header(&titles);
        for contender in self.distinct(|s| &s.contender) {
            let mut cells = vec![contender.to_owned()];
            for measure in &measures {
                let median = self.summary(measure, contender).map(|s| s.median);
                cells.extend([self.cell(measure, contender), ratio(median, self.ours(measure))]);
            }
            text += &row(&cells);
        }
        text
    }

    /// Formats a table with a row for each measure. With `better`, a last column shows Ilmenite's speedup.
    pub(crate) fn by_measure(&self, better: Option<Better>) -> String {
        let contenders = self.distinct(|s| &s.contender);
        let mut titles = [&["Measurement"], &contenders[..]].concat();
        titles.extend(better.map(|_| "Speedup over the fastest peer"));
        let mut text = header(&titles);
        for measure in self.distinct(|s| &s.measure) {
            let mut cells = vec![measure.to_owned()];
            cells.extend(contenders.iter().map(|contender| self.cell(measure, contender)));
            if let Some(better) = better {
                let peer = self.best(measure, &System::PEERS, better).map(|best| best.1);
                cells.push(match better {
                    Better::Lower => ratio(peer, self.ours(measure)),
                    Better::Higher => ratio(self.ours(measure), peer),
                });
            }
            text += &row(&cells);
        }
        text
    }

    /// Returns the cells of a row in the README: the title, Ilmenite, MySQL and the fastest peer.
    pub(crate) fn headline(&self, title: String, measure: &str, better: Better) -> Option<[String; 4]> {
        let (_, mysql) = self.best(measure, &[System::Mysql], better)?;
        let (name, fastest) = self.best(measure, &System::PEERS, better)?;
        Some([
            title,
            figure(self.ours(measure)?),
            figure(mysql),
            format!("{} ({name})", figure(fastest)),
        ])
    }
}

fn ratio(dividend: Option<f64>, divisor: Option<f64>) -> String {
    match dividend.zip(divisor) {
        Some((dividend, divisor)) if divisor > 0.0 => format!("{}×", figure(dividend / divisor)),
        _ => MISSING.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_method_is_compared_with_the_best_method_of_the_peers() {
        let mut samples = Samples::default();
        for (contender, value) in [
            ("Ilmenite", 2.0),
            ("Ilmenite", 1.0),
            ("Ilmenite", 9.0),
            ("Ilmenite, tuned", 1.0),
            ("MySQL", 8.0),
            ("MySQL, tuned", 6.0),
            ("DuckDB", 3.0),
            ("Machine limit", 0.5),
        ] {
            samples.add("m", contender, value);
        }
        assert_eq!(
            samples.headline("t".into(), "m", Better::Lower).unwrap(),
            ["t", "2.00", "6.00", "3.00 (DuckDB)"]
        );
        assert!(samples.by_measure(Some(Better::Lower)).ends_with("| 1.50× |\n"));
        assert!(samples.by_measure(Some(Better::Higher)).ends_with("| 0.25× |\n"));
        let table = samples.by_contender();
        assert!(table.contains("| Ilmenite | 2.00 (1.00–9.00) | 1.00× |"));
        assert!(table.contains("| MySQL | 8.00 | 4.00× |"));
    }
}
