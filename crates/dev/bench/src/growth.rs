//! `bench growth`: models index builds that are too large to measure on the available hardware. The model
//! uses the same constants as the production code and is checked against measured builds. The command also
//! plots measured results against row count.

mod model;
mod sample;

use std::fmt::Write;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::report::{self, figure, thousands};
use crate::results::{self, ADD_INDEX, Record};
use crate::svg::{self, Line};
use model::BuildScenario;
use sample::Sample;

#[derive(Debug, Args)]
pub(crate) struct GrowthArgs {
    /// Index sizes to model, in terabytes of keys and values
    #[arg(long, value_delimiter = ',', default_value = "1,10,100")]
    terabytes: Vec<u64>,

    /// Cluster sizes, in nodes, for which to estimate the build time
    #[arg(long, value_delimiter = ',', default_value = "1,4,16,64")]
    nodes: Vec<u64>,

    /// Number of cores per node; each core provides one task slot
    #[arg(long, default_value_t = 16)]
    cores: u64,

    /// Memory per task slot in bytes: `ilmenite_ddl_memory_budget` divided by the number of cores
    #[arg(long, default_value_t = 1 << 30)]
    slot_bytes: u64,

    /// Stored size of a row in bytes
    #[arg(long, default_value_t = 200)]
    row_bytes: u64,

    /// Index entries built per core per second [default: the rate of the largest measured build]
    #[arg(long)]
    entries_per_core_s: Option<f64>,

    /// Directory to read results from and write plots to [default: the repository's benchmark results
    /// directory]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// The measured configuration that supplies the model's speed and request counts: a build through object
/// storage with full verification.
const SYSTEM: &str = "ilmenite-file-full";
const WORKLOAD: &str = "k";
const PLOTTED: [&str; 7] = [
    "ilmenite-none-full",
    "ilmenite-file-full",
    "mysql",
    "mariadb",
    "postgres-blocking",
    "postgres-concurrently",
    "limit-full",
];

pub(crate) async fn run(args: &GrowthArgs) -> Result<(), String> {
    let out = args.out.clone().unwrap_or_else(results::dir);
    let records = results::read(&out.join("results.jsonl"))?;
    let sample = Sample::take().await?;
    let mut text = String::new();
    let _ = writeln!(
        text,
        "index entry on k: {} bytes raw, {} bytes stored",
        figure(sample.entry_bytes()),
        figure(sample.entry_bytes() * sample.stored_share())
    );
    checked(&sample, &records, args, &mut text)?;
    calculate(args, &sample, &records, &mut text)?;
    plots(&records, &out, &mut text)?;
    report::print(&text)
}

/// Returns the newest result for each row count of one system and workload, ordered by row count.
fn newest<'r>(records: &'r [Record], workload: &str, system: &str) -> Vec<&'r Record> {
    let mut found: Vec<&Record> = Vec::new();
    for record in records {
        if record.kind != ADD_INDEX || record.workload != workload || record.system != system {
            continue;
        }
        match found.iter_mut().find(|other| other.rows == record.rows) {
            Some(other) if other.date <= record.date => *other = record,
            Some(_) => {}
            None => found.push(record),
        }
    }
    found.sort_by_key(|record| record.rows);
    found
}

/// Appends a table that compares the model's request and byte counts with the measured counts.
fn checked(sample: &Sample, records: &[Record], args: &GrowthArgs, text: &mut String) -> Result<(), String> {
    let measured = newest(records, WORKLOAD, SYSTEM);
    if measured.is_empty() {
        let _ = writeln!(
            text,
            "no {SYSTEM} results to validate the model against; run `bench run` first"
        );
        return Ok(());
    }
    let mut rows = Vec::new();
    for record in measured {
        let slots = record.machine.cores as u64;
        let Some(budget) = setting(record, "ilmenite_ddl_memory_budget") else {
            continue;
        };
        let setup = BuildScenario {
            entries: record.rows,
            row_bytes: args.row_bytes,
            nodes: 1,
            slots_per_node: slots,
            slot_bytes: budget / slots.max(1),
        };
        let build = setup.build(sample)?;
        let counted = |names: &[&str]| -> u64 { names.iter().filter_map(|n| record.objects.get(*n)).sum() };
        rows.push(vec![
            thousands(record.rows),
            thousands(build.puts),
            thousands(counted(&["put"])),
            thousands(build.gets),
            thousands(counted(&["get"])),
            thousands(build.stored_bytes >> 20),
            thousands(counted(&["bytes_out"]) >> 20),
        ]);
    }
    let header = [
        "rows",
        "puts",
        "measured",
        "gets",
        "measured",
        "MiB stored",
        "measured",
    ]
    .map(str::to_owned);
    let _ = writeln!(
        text,
        "\nmodelled and measured counts ({SYSTEM}, {WORKLOAD}):\n{}",
        report::table(&header, &rows)
    );
    Ok(())
}

fn setting(record: &Record, name: &str) -> Option<u64> {
    let value = |setting: &String| setting.strip_prefix(name)?.strip_prefix('=')?.parse().ok();
    record.settings.iter().find_map(value)
}

fn calculate(
    args: &GrowthArgs,
    sample: &Sample,
    records: &[Record],
    text: &mut String,
) -> Result<(), String> {
    let speed = args.entries_per_core_s.or_else(|| {
        let last = newest(records, WORKLOAD, SYSTEM).pop()?;
        Some(last.rows_per_s()? / last.machine.cores as f64)
    });
    let setup = BuildScenario {
        entries: 0,
        row_bytes: args.row_bytes,
        nodes: args.nodes.iter().copied().max().unwrap_or(1),
        slots_per_node: args.cores,
        slot_bytes: args.slot_bytes,
    };
    let _ = writeln!(
        text,
        "{} nodes with {} cores each, {} MiB per slot, {} bytes per row:",
        setup.nodes,
        setup.slots_per_node,
        args.slot_bytes >> 20,
        args.row_bytes
    );
    let mut rows: Vec<Vec<String>> = Vec::new();
    for &terabytes in &args.terabytes {
        let entries = (terabytes as f64 * 1e12 / sample.entry_bytes()) as u64;
        let build = BuildScenario { entries, ..setup }.build(sample)?;
        let hours = speed.map(|speed| {
            let cores = (setup.nodes * setup.slots_per_node) as f64;
            (entries as f64 / (speed * cores)).max(build.request_seconds()) / 3600.0
        });
        rows.push(vec![
            format!("{terabytes} TB"),
            figure(entries as f64 / 1e9),
            thousands(build.read_subtasks),
            build.passes.to_string(),
            thousands(build.merges),
            thousands(build.ingests),
            thousands(build.puts),
            thousands(build.gets),
            figure(build.request_dollars()),
            hours.map_or("–".into(), |hours| figure(build.storage_dollars(hours))),
        ]);
    }
    let header = [
        "index",
        "10⁹ entries",
        "reads",
        "passes",
        "merges",
        "ingests",
        "puts",
        "gets",
        "$ requests",
        "$ storage",
    ]
    .map(str::to_owned);
    let _ = writeln!(text, "{}", report::table(&header, &rows));

    let said = match speed {
        None => "cannot estimate build times without a measured speed; run `bench run` first or pass \
             --entries-per-core-s\n"
            .into(),
        Some(speed) => format!(
            "build time in hours at {} entries per core per second, assuming linear scaling:\n{}",
            figure(speed),
            times(args, sample, &setup, speed)?
        ),
    };
    text.push_str(&said);
    Ok(())
}

fn times(args: &GrowthArgs, sample: &Sample, setup: &BuildScenario, speed: f64) -> Result<String, String> {
    let mut header = vec!["index".to_owned()];
    header.extend(args.nodes.iter().map(|n| format!("{n} nodes")));
    header.push("minimum at S3's per-prefix rate limit".into());
    let mut rows = Vec::new();
    for &terabytes in &args.terabytes {
        let entries = (terabytes as f64 * 1e12 / sample.entry_bytes()) as u64;
        let mut row = vec![format!("{terabytes} TB")];
        row.extend(args.nodes.iter().map(|nodes| {
            let cores = (nodes * args.cores).max(1) as f64;
            figure(entries as f64 / (speed * cores) / 3600.0)
        }));
        let build = BuildScenario { entries, ..*setup }.build(sample)?;
        row.push(figure(build.request_seconds() / 3600.0));
        rows.push(row);
    }
    Ok(report::table(&header, &rows))
}

/// Plots build time and peak memory against row count.
fn plots(records: &[Record], out: &Path, text: &mut String) -> Result<(), String> {
    for workload in ["k", "c"] {
        let of = |value: &dyn Fn(&Record) -> Option<f64>| -> Vec<Line> {
            let lines = PLOTTED.iter().map(|system| Line {
                label: (*system).into(),
                points: newest(records, workload, system)
                    .into_iter()
                    .filter_map(|r| Some((r.rows as f64, value(r)?)))
                    .collect(),
            });
            lines.filter(|line| !line.points.is_empty()).collect()
        };
        let plots = [
            ("time", "seconds", of(&|r| Some(r.summary.median))),
            (
                "memory",
                "peak resident MiB",
                of(&|r| Some((r.peak_bytes? >> 20) as f64)),
            ),
        ];
        for (name, unit, lines) in plots {
            if lines.is_empty() {
                continue;
            }
            let path = out.join(format!("growth-{workload}-{name}.svg"));
            let title = format!("ADD INDEX on {workload}: {name} against rows");
            std::fs::write(&path, svg::lines(&title, "rows", unit, &lines))
                .map_err(|e| format!("{}: {e}", path.display()))?;
            let _ = writeln!(text, "{} written", path.display());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::record;

    #[test]
    fn newest_result_is_used_for_each_row_count() {
        let mut records = vec![
            record(ADD_INDEX, "k", SYSTEM, 3000, &[3.0]),
            record(ADD_INDEX, "k", SYSTEM, 1000, &[1.0]),
            record(ADD_INDEX, "k", SYSTEM, 3000, &[2.0]),
            record(ADD_INDEX, "c", SYSTEM, 9000, &[9.0]),
        ];
        records[2].date = "2026-02-01T00:00:00Z".into();
        let found: Vec<(u64, f64)> = newest(&records, "k", SYSTEM)
            .iter()
            .map(|r| (r.rows, r.summary.median))
            .collect();
        assert_eq!(found, [(1000, 1.0), (3000, 2.0)]);
        records[0].settings = vec!["x=1".into(), "ilmenite_ddl_memory_budget=77".into()];
        assert_eq!(setting(&records[0], "ilmenite_ddl_memory_budget"), Some(77));
        assert_eq!(setting(&records[0], "ilmenite_ddl"), None);
        let dir = tempfile::tempdir().unwrap();
        plots(&records, dir.path(), &mut String::new()).unwrap();
        let svg = std::fs::read_to_string(dir.path().join("growth-k-time.svg")).unwrap();
        assert_eq!(svg.matches("<circle").count(), 2);
    }
}
