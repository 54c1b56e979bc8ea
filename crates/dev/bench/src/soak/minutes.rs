//! The measurements of each minute of `bench soak`, and the criteria that they must meet.

use crate::clients::ClientStats;
use crate::report::{self, figure, mib};

/// The throughput that the last sixth of a run must reach, as a percentage of that of the second sixth. The
/// first sixth does not count, because compaction has not reached its steady state.
const MIN_THROUGHPUT_PERCENT: f64 = 85.0;

#[derive(Default)]
pub(super) struct Minute {
    pub number: u32,
    pub clients: ClientStats,
    /// The server's CPU time, including index builds and compaction.
    pub cpu_ms: f64,
    pub disk_bytes: u64,
    /// The largest sample of the server's anonymous memory.
    pub peak_bytes: u64,
    pub builds: u32,
    pub build_error: Option<String>,
}

pub(super) fn header() -> String {
    report::header(&[
        "Minutes",
        "Transactions/s",
        "p99, ms",
        "Slowest, ms",
        "CPU per transaction, ms",
        "Disk, MiB",
        "Peak memory, MiB",
        "Builds",
        "Conflicts",
    ])
}

impl Minute {
    fn cpu_ms_per_transaction(&self) -> f64 {
        self.cpu_ms / self.clients.transactions.max(1) as f64
    }

    pub(super) fn row(&self) -> String {
        report::row(&[
            self.number.to_string(),
            figure(self.clients.per_second()),
            figure(self.clients.latencies.percentile_ms(0.99)),
            figure(self.clients.latencies.max_ms()),
            figure(self.cpu_ms_per_transaction()),
            figure(mib(self.disk_bytes)),
            figure(mib(self.peak_bytes)),
            self.builds.to_string(),
            self.clients.conflicts.to_string(),
        ])
    }

    pub(super) fn errors(&self) -> impl Iterator<Item = String> {
        let errors = self.clients.error.iter().chain(&self.build_error);
        errors.map(|error| format!("in minute {}, {error}", self.number))
    }
}

fn throughput_percent(minutes: &[Minute]) -> f64 {
    let sixth = minutes.len() / 6;
    let sum = |part: &[Minute]| part.iter().map(|m| m.clients.per_second()).sum::<f64>();
    match sum(&minutes[sixth..2 * sixth]) {
        0.0 => 0.0,
        early => 100.0 * sum(&minutes[minutes.len() - sixth..]) / early,
    }
}

fn peak_bytes(minutes: &[Minute]) -> u64 {
    minutes.iter().map(|m| m.peak_bytes).max().unwrap_or(0)
}

pub(super) fn summary(minutes: &[Minute]) -> String {
    let sixth = minutes.len() / 6;
    format!(
        "The last {sixth} minutes had {:.1}% of the throughput of minutes {sixth} to {}.\n\
         Anonymous memory peaked at {} MiB, and {} index builds finished.",
        throughput_percent(minutes),
        2 * sixth,
        figure(mib(peak_bytes(minutes))),
        minutes.iter().map(|m| m.builds).sum::<u32>()
    )
}

/// Formats the table for the benchmarks page, which has one row for each sixth of the run. Minutes that are
/// left over get further rows.
pub(super) fn period_table(minutes: &[Minute]) -> String {
    let sixth = (minutes.len() / 6).max(1);
    let rows: String = minutes.chunks(sixth).map(period_row).collect();
    format!("{}{rows}", header())
}

/// Formats the row of a period, which must not be empty. The row has the lowest and highest values of the
/// period's minutes, because a mean would hide a stall.
fn period_row(period: &[Minute]) -> String {
    let range = |measure: fn(&Minute) -> f64| {
        let lowest = period.iter().map(measure).fold(f64::INFINITY, f64::min);
        let highest = period.iter().map(measure).fold(0.0, f64::max);
        format!("{}–{}", figure(lowest), figure(highest))
    };
    let mean_throughput = period.iter().map(|m| m.clients.per_second()).sum::<f64>() / period.len() as f64;
    let throughput_range = range(|m| m.clients.per_second());
    let disk_bytes = period.iter().map(|m| m.disk_bytes).max().unwrap_or(0);
    report::row(&[
        format!("{}–{}", period[0].number, period[period.len() - 1].number),
        format!("{} ({throughput_range})", figure(mean_throughput)),
        range(|m| m.clients.latencies.percentile_ms(0.99)),
        range(|m| m.clients.latencies.max_ms()),
        range(Minute::cpu_ms_per_transaction),
        figure(mib(disk_bytes)),
        figure(mib(peak_bytes(period))),
        period.iter().map(|m| m.builds).sum::<u32>().to_string(),
        period
            .iter()
            .map(|m| m.clients.conflicts)
            .sum::<u64>()
            .to_string(),
    ])
}

pub(super) fn failures(minutes: &[Minute], limit_bytes: u64) -> Vec<String> {
    let mut failures = Vec::from_iter(minutes.iter().flat_map(Minute::errors).next());
    if throughput_percent(minutes) < MIN_THROUGHPUT_PERCENT {
        failures.push(format!("throughput fell below {MIN_THROUGHPUT_PERCENT}%"));
    }
    if peak_bytes(minutes) > limit_bytes {
        failures.push("anonymous memory exceeded the limit".into());
    }
    if minutes[minutes.len() / 2..].iter().all(|m| m.builds == 0) {
        failures.push("no index build finished in the second half".into());
    }
    failures
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failures_after(change: impl Fn(&mut [Minute])) -> String {
        let minute = |number| Minute {
            number,
            clients: ClientStats {
                seconds: 1.0,
                transactions: match number {
                    11..=20 => 100,
                    51.. => 85,
                    _ => 1000,
                },
                ..ClientStats::default()
            },
            peak_bytes: 256,
            builds: u32::from(number <= 31),
            ..Minute::default()
        };
        let mut minutes = Vec::from_iter((1..=60).map(minute));
        change(&mut minutes);
        failures(&minutes, 256).join("; ")
    }

    #[test]
    fn each_criterion_fails_just_beyond_its_threshold() {
        assert_eq!(failures_after(|_| ()), "");
        assert!(failures_after(|m| m[50].clients.transactions -= 1).contains("throughput"));
        assert!(failures_after(|m| m[10].clients.transactions += 1).contains("throughput"));
        assert!(failures_after(|m| m[0].peak_bytes += 1).contains("memory"));
        assert!(failures_after(|m| m[30].builds = 0).contains("no index build"));
        assert!(failures_after(|m| m[2].build_error = Some("x".into())).contains("minute 3, x"));
    }

    #[test]
    fn period_table_shows_the_extremes_of_each_sixth() {
        let minute = |number: u32| {
            let scale = u64::from(number);
            let mut clients = ClientStats {
                seconds: 1.0,
                transactions: 100 * scale,
                conflicts: 2,
                ..ClientStats::default()
            };
            clients.latencies.record(1000 * scale);
            Minute {
                number,
                clients,
                cpu_ms: 600.0,
                disk_bytes: (100 * scale) << 20,
                peak_bytes: (200 - scale) << 20,
                builds: 3,
                build_error: None,
            }
        };
        let table = period_table(&Vec::from_iter((1..=13).map(minute)));
        let rows = Vec::from_iter(table.lines().skip(2));
        assert_eq!(rows.len(), 7, "{table}");
        assert_eq!(
            rows[0],
            "| 1–2 | 150 (100–200) | 1.00–2.00 | 1.00–2.00 | 3.00–6.00 | 200 | 199 | 6 | 4 |"
        );
        assert!(rows[6].starts_with("| 13–13 | 1,300 "), "{table}");
    }
}
