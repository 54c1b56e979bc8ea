//! `bench tpch`: runs the 22 TPC-H queries, with the specification's validation parameters, on the same data
//! in every system.
//!
//! `data.rs` generates the tables as files, `system.rs` loads and queries them, and `compare.rs` compares the
//! results.

mod compare;
mod data;
mod system;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;

use crate::machine::{self, Machine};
use crate::peers::{self, Engine, Flavor, Ilmenite, IlmeniteOptions, InnoDb, Peer, Resources};
use crate::process::{self, say};
use crate::results::{self, Record, TPCH};
use crate::stats::{Summary, spread};
use crate::workload::rotation;
use crate::{report, run};
use compare::Row;
use system::{DuckDb, MySql, Outcome, System};

#[derive(Debug, Args)]
pub(crate) struct TpchArgs {
    /// Scale factor; at 1, `lineitem` has six million rows
    #[arg(long, default_value_t = 0.1)]
    scale: f64,

    /// Number of rounds after the warm-up round; medians are reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    runs: u32,

    /// Query numbers to run [default: all]
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u8).range(1..=22))]
    queries: Vec<u8>,

    /// Timeout for each query, in seconds
    #[arg(long, default_value_t = 60)]
    limit_s: u64,

    /// Systems to run: ilmenite, mariadb, duckdb [default: all]
    #[arg(long, value_delimiter = ',')]
    systems: Vec<String>,

    /// Include DuckDB, using this Python interpreter, which must have the `duckdb` module
    #[arg(long, value_name = "PYTHON")]
    duckdb: Option<PathBuf>,

    /// The server binary to measure [default: `ilmenite` in this program's directory]
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,

    /// Size of Ilmenite's block cache and of MariaDB's buffer pool, in bytes
    #[arg(long, default_value_t = 1 << 30)]
    cache_bytes: u64,

    /// Ilmenite's total memory limit in bytes
    #[arg(long, value_name = "BYTES")]
    memory_limit: Option<u64>,

    /// Additional Ilmenite global variable, as `name=value`
    #[arg(long = "ilmenite-set", value_name = "SETTING")]
    ilmenite_settings: Vec<String>,

    /// Additional MariaDB setting, as `name=value`
    #[arg(long = "mariadb-set", value_name = "SETTING")]
    mariadb_settings: Vec<String>,

    /// Directory for the servers' temporary data [default: the system's temporary directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,

    /// Directory to append results to [default: the repository's benchmark results directory]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,

    /// Do not store the results, for trial runs
    #[arg(long)]
    no_record: bool,
}

const QUERIES: [&str; 22] = [
    include_str!("../tpch/q01.sql"),
    include_str!("../tpch/q02.sql"),
    include_str!("../tpch/q03.sql"),
    include_str!("../tpch/q04.sql"),
    include_str!("../tpch/q05.sql"),
    include_str!("../tpch/q06.sql"),
    include_str!("../tpch/q07.sql"),
    include_str!("../tpch/q08.sql"),
    include_str!("../tpch/q09.sql"),
    include_str!("../tpch/q10.sql"),
    include_str!("../tpch/q11.sql"),
    include_str!("../tpch/q12.sql"),
    include_str!("../tpch/q13.sql"),
    include_str!("../tpch/q14.sql"),
    include_str!("../tpch/q15.sql"),
    include_str!("../tpch/q16.sql"),
    include_str!("../tpch/q17.sql"),
    include_str!("../tpch/q18.sql"),
    include_str!("../tpch/q19.sql"),
    include_str!("../tpch/q20.sql"),
    include_str!("../tpch/q21.sql"),
    include_str!("../tpch/q22.sql"),
];

/// A query that scans all rows of `lineitem` without decoding any column. Its speed is the upper bound that
/// the row store allows for queries 1 and 6.
const BARE_SCAN: &str = "SELECT COUNT(*) FROM lineitem USE INDEX (PRIMARY)";

/// Returns the SQL text of a query. Query 11's threshold fraction is divided by the scale factor.
fn query(number: u8, scale: f64) -> String {
    let text = QUERIES[usize::from(number) - 1];
    match number {
        11 => text.replace("0.0001", &format!("{:.10}", 0.0001 / scale)),
        _ => text.to_owned(),
    }
}

/// A system under test, with its timings and query results.
struct Participant {
    name: &'static str,
    version: String,
    settings: Vec<String>,
    system: Box<dyn System>,
    /// For each query, the duration of each round in seconds, or the reason that the query has no timings.
    times: BTreeMap<u8, Result<Vec<f64>, String>>,
    answers: BTreeMap<u8, Vec<Row>>,
}

impl Participant {
    fn new(name: &'static str, version: String, settings: Vec<String>, system: Box<dyn System>) -> Self {
        Participant {
            name,
            version,
            settings,
            system,
            times: BTreeMap::new(),
            answers: BTreeMap::new(),
        }
    }

    /// Runs a query once. The first run is an untimed warm-up whose result is saved for comparison.
    async fn turn(&mut self, number: u8, sql: &str, limit: Duration) {
        let times = self.times.entry(number).or_insert_with(|| Ok(Vec::new()));
        let Ok(seconds_before) = times else {
            return;
        };
        match self.system.ask(sql, limit).await {
            Outcome::Answered { seconds, rows } => match self.answers.contains_key(&number) {
                true => seconds_before.push(seconds),
                false => {
                    self.answers.insert(number, rows);
                }
            },
            Outcome::TooLong => *times = Err(format!("> {}", limit.as_secs())),
            Outcome::Failed(why) => {
                say(&format!("query {number}, {}: {why}", self.name));
                *times = Err("failed".into());
            }
        }
    }

    fn median(&self, number: u8) -> Option<f64> {
        let runs = self.times.get(&number)?.as_ref().ok()?;
        Some(Summary::of(runs)?.median)
    }
}

pub(crate) async fn run(args: &TpchArgs) -> Result<(), String> {
    if !(args.scale > 0.0 && args.scale <= 1000.0) {
        return Err("--scale must be greater than 0 and at most 1000".into());
    }
    let base = process::workshop(args.dir.as_deref())?;
    let mut servers: Vec<Box<dyn Peer>> = Vec::new();
    let worked = tokio::select! {
        result = work(args, base.path(), &mut servers) => result,
        why = process::interrupted() => Err(why),
    };
    peers::clear(servers, base).await;
    let participants = worked?;
    let numbers = numbers(args);
    report::print(&table(&participants, &numbers))?;
    if args.no_record {
        return Ok(());
    }
    let records = participants.iter().filter_map(|p| record(args, p, &numbers));
    let out = args.out.clone().unwrap_or_else(results::dir);
    results::append(&out.join("results.jsonl"), &records.collect::<Vec<_>>())
}

fn numbers(args: &TpchArgs) -> Vec<u8> {
    match args.queries.is_empty() {
        true => (1..=22).collect(),
        false => args.queries.clone(),
    }
}

async fn work(
    args: &TpchArgs,
    base: &Path,
    peers: &mut Vec<Box<dyn Peer>>,
) -> Result<Vec<Participant>, String> {
    let mut participants = start(args, base, peers).await?;
    if participants.is_empty() {
        return Err("no available system matches --systems".into());
    }
    let files = base.join("tables");
    std::fs::create_dir(&files).map_err(|e| format!("{}: {e}", files.display()))?;
    let tables = data::write(&files, args.scale)?;
    for participant in &mut participants {
        let began = Instant::now();
        participant.system.load(&tables).await?;
        let (name, seconds) = (participant.name, report::figure(began.elapsed().as_secs_f64()));
        say(&format!("{name}, {}: loaded in {seconds} s", participant.version));
    }
    let pids: Vec<u32> = peers.iter().flat_map(|peer| peer.pids()).collect();
    if !process::settle(&pids, run::SETTLE).await {
        say("servers are still busy after the load; continuing anyway");
    }
    let limit = Duration::from_secs(args.limit_s);
    for number in numbers(args) {
        let sql = query(number, args.scale);
        for round in 0..=args.runs as usize {
            for at in rotation(round, participants.len()) {
                participants[at].turn(number, &sql, limit).await;
            }
        }
        say(&format!("query {number} done"));
    }
    if let Some(ours) = participants.iter_mut().find(|p| p.name == "ilmenite") {
        for number in numbers(args).into_iter().filter(|number| [1, 6].contains(number)) {
            let shares =
                shares_of_scan(&mut *ours.system, &query(number, args.scale), args.runs, limit).await;
            report::print(&format!(
                "query {number}, speed as % of a plain table scan: {shares}"
            ))?;
        }
    }
    Ok(participants)
}

/// Measures a query's speed as a percentage of the speed of a plain scan of `lineitem` (`BARE_SCAN`), by
/// running both `pairs` times. Returns the formatted median and range, or an error message.
async fn shares_of_scan(system: &mut dyn System, sql: &str, pairs: u32, limit: Duration) -> String {
    let mut shares = Vec::new();
    for _ in 0..pairs {
        let mut times = [0.0; 2];
        for (time, sql) in times.iter_mut().zip([BARE_SCAN, sql]) {
            *time = match system.ask(sql, limit).await {
                Outcome::Answered { seconds, .. } => seconds,
                Outcome::TooLong => return format!("timed out after {} s", limit.as_secs()),
                Outcome::Failed(why) => return format!("failed: {why}"),
            };
        }
        shares.push(100.0 * times[0] / times[1]);
    }
    spread(shares)
}

/// Starts the selected systems. MariaDB comes first because the other systems are compared with the first
/// one.
async fn start(
    args: &TpchArgs,
    base: &Path,
    peers: &mut Vec<Box<dyn Peer>>,
) -> Result<Vec<Participant>, String> {
    let wants = |name: &str| args.systems.is_empty() || args.systems.iter().any(|wanted| wanted == name);
    let resources = Resources::new(args.cache_bytes, 1 << 30);
    if wants("mariadb")
        && let Some(peer) = InnoDb::start(Flavor::MariaDb, base, resources, &args.mariadb_settings).await?
    {
        peers.push(Box::new(peer));
    }
    if wants("ilmenite") {
        let options = IlmeniteOptions {
            binary: run::find_binary(args.binary.as_ref())?,
            engine: Engine::Embedded,
            cache_bytes: args.cache_bytes,
            budget_bytes: resources.sort_bytes,
            memory_limit: args.memory_limit,
            s3_uri: None,
            variables: args.ilmenite_settings.clone(),
        };
        peers.push(Box::new(Ilmenite::start(base, options).await?));
    }
    let mut participants = Vec::new();
    for peer in peers {
        let address = peer
            .mysql()
            .ok_or("the server does not support the MySQL protocol")?;
        let system = Box::new(MySql::connect(address).await?);
        participants.push(Participant::new(
            peer.name(),
            peer.version(),
            peer.settings(),
            system,
        ));
    }
    if let Some(python) = args.duckdb.as_ref().filter(|_| wants("duckdb")) {
        let duckdb = DuckDb::start(python).await?;
        let version = duckdb.version.clone();
        participants.push(Participant::new("duckdb", version, Vec::new(), Box::new(duckdb)));
    }
    Ok(participants)
}

/// Returns the number of queries that all systems completed, and each system's geometric mean of its median
/// times on those queries.
fn means(participants: &[Participant], numbers: &[u8]) -> (usize, Vec<f64>) {
    let medians =
        |number: &u8| -> Option<Vec<f64>> { participants.iter().map(|p| p.median(*number)).collect() };
    let all: Vec<Vec<f64>> = numbers.iter().filter_map(medians).collect();
    let mean = |at: usize| {
        let logarithms: f64 = all.iter().map(|times| times[at].max(1e-6).ln()).sum();
        (logarithms / all.len().max(1) as f64).exp()
    };
    (all.len(), (0..participants.len()).map(mean).collect())
}

/// Formats the median time of each query on each system. For every system after the first, also shows the
/// speedup over the first system and whether the query results match.
fn table(participants: &[Participant], numbers: &[u8]) -> String {
    let Some((first, others)) = participants.split_first() else {
        return String::new();
    };
    let mut header = vec!["query".to_owned(), format!("{} s", first.name)];
    for other in others {
        header.extend([
            format!("{} s", other.name),
            format!("× {}", first.name),
            "answer".into(),
        ]);
    }
    let time = |participant: &Participant, number: u8| match participant.times.get(&number) {
        Some(Err(why)) => why.clone(),
        _ => participant.median(number).map_or("–".into(), report::figure),
    };
    let mut differences = String::new();
    let mut rows: Vec<Vec<String>> = Vec::new();
    for &number in numbers {
        let mut row = vec![number.to_string(), time(first, number)];
        for other in others {
            let factor = first
                .median(number)
                .zip(other.median(number))
                .map(|(a, b)| a / b.max(1e-6));
            let answers = first.answers.get(&number).zip(other.answers.get(&number));
            let difference = answers.map(|(a, b)| compare::difference(a, b));
            let said = match &difference {
                None => "–",
                Some(None) => "equal",
                Some(Some(what)) => {
                    differences += &format!("query {number}, {} and {}: {what}\n", first.name, other.name);
                    "DIFFERS"
                }
            };
            let factor = factor.map_or("–".into(), report::figure);
            row.extend([time(other, number), factor, said.into()]);
        }
        rows.push(row);
    }
    let (common, means) = means(participants, numbers);
    let mut last = vec![format!("mean of {common}"), report::figure(means[0])];
    for mean in &means[1..] {
        last.extend([
            report::figure(*mean),
            report::figure(means[0] / mean),
            String::new(),
        ]);
    }
    rows.push(last);
    format!("\n{}\n{differences}", report::table(&header, &rows))
}

/// Builds the stored record: each round's geometric mean over the completed queries, and each query's median
/// time.
fn record(args: &TpchArgs, participant: &Participant, numbers: &[u8]) -> Option<Record> {
    let answered: Vec<&Vec<f64>> = participant
        .times
        .values()
        .filter_map(|t| t.as_ref().ok())
        .collect();
    let round = |round: usize| {
        let logarithms: f64 = answered.iter().map(|times| times[round].max(1e-6).ln()).sum();
        (logarithms / answered.len().max(1) as f64).exp()
    };
    let rounds: Vec<f64> = (0..args.runs as usize).map(round).collect();
    let figures = numbers.iter().filter_map(|&number| {
        let median = participant.median(number)?;
        Some((format!("q{number:02}_s"), median))
    });
    Some(Record {
        date: machine::date(),
        revision: machine::revision(),
        kind: TPCH.into(),
        workload: format!("{} of {} queries", answered.len(), numbers.len()),
        system: participant.name.into(),
        version: participant.version.clone(),
        settings: participant.settings.clone(),
        rows: (args.scale * 6e6) as u64,
        unit: "s".into(),
        summary: Summary::of(&rounds)?,
        peak_bytes: None,
        objects: BTreeMap::new(),
        figures: figures.collect(),
        machine: Machine::this(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    struct FakeTpchSystem;

    #[async_trait::async_trait]
    impl System for FakeTpchSystem {
        async fn load(&mut self, _: &[data::Table]) -> Result<(), String> {
            Ok(())
        }

        async fn ask(&mut self, sql: &str, _: Duration) -> Outcome {
            match sql {
                "long" => Outcome::TooLong,
                _ => Outcome::Answered {
                    seconds: sql.parse().unwrap(),
                    rows: vec![vec![Some(sql.len().to_string())]],
                },
            }
        }
    }

    #[tokio::test]
    async fn the_first_run_warms_up_and_answers_are_compared() {
        let mut all = ["mariadb", "ilmenite"]
            .map(|name| Participant::new(name, String::new(), Vec::new(), Box::new(FakeTpchSystem)));
        let texts = [["8", "8", "9.25"], ["2", "4", "long"]];
        for _ in 0..2 {
            for (participant, texts) in all.iter_mut().zip(texts) {
                for (number, text) in (1..).zip(texts) {
                    participant.turn(number, text, Duration::from_secs(60)).await;
                }
            }
        }
        assert_eq!(all[0].times[&1], Ok(vec![8.0]));
        all[1].answers.insert(2, vec![]);
        let text = table(&all, &[1, 2, 3]);
        let lines: Vec<Vec<&str>> = text
            .lines()
            .map(|line| line.split_whitespace().collect())
            .collect();
        assert_eq!(lines[2], ["1", "8.00", "2.00", "4.00", "equal"]);
        assert_eq!(lines[3], ["2", "8.00", "4.00", "2.00", "DIFFERS"]);
        assert_eq!(lines[4], ["3", "9.25", ">", "60", "–", "–"]);
        assert_eq!(lines[5], ["mean", "of", "2", "8.00", "2.83", "2.83"]);
        assert!(
            text.contains("query 2, mariadb and ilmenite: row counts differ: 1 and 0"),
            "{text}"
        );
    }

    #[test]
    fn query_11_fraction_depends_on_the_scale_factor() {
        assert!(query(11, 0.1).contains("* 0.0010000000\n"));
        assert_eq!(query(12, 0.1), QUERIES[11]);
    }
}
