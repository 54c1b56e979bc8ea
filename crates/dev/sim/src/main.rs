//! The simulator's command line. Runs one seed with its event log, many seeds on all cores, or
//! one very large index build.

use std::io::Write;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::{Args, Parser, Subcommand};
use ilmenite_sim::heap::MeteredAllocator;
use ilmenite_sim::mutation::Mutation;
use ilmenite_sim::run::{Report, Trace, run_seed};
use ilmenite_sim::scale::{Growth, ScaleSettings, run_scale};

#[global_allocator]
static ALLOCATOR: MeteredAllocator = MeteredAllocator;

/// Runs deterministic cluster simulations with fault injection.
#[derive(Debug, Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// Run this seed twice to check determinism, and print its event log if it fails.
    #[arg(long)]
    seed: Option<u64>,
    /// Run this range of seeds. The upper bound is exclusive.
    #[arg(long, value_name = "FROM..TO")]
    seeds: Option<String>,
    /// Run new seeds, starting from the current time, for this many minutes.
    #[arg(long)]
    minutes: Option<f64>,
    /// Number of seeds to run in parallel. The default is the number of cores.
    #[arg(long)]
    threads: Option<usize>,
    /// Stop at the first failing seed.
    #[arg(long)]
    stop: bool,
    /// Print the seeds that reach this mark.
    #[arg(long, conflicts_with = "seed")]
    mark: Option<String>,
    /// Inject a deliberate bug, to test that the simulation detects it.
    #[arg(long)]
    mutation: Option<Mutation>,
    /// With --seed, print every event as it happens, along with the logs of the code under test.
    #[arg(long)]
    trace: bool,
    /// Simulate TiKV clients on a cluster whose stores fail, instead of nodes that change schemas.
    #[arg(long, conflicts_with = "mutation")]
    tikv: bool,
}

impl Arguments {
    fn run(&self, seed: u64, trace: Trace) -> Report {
        match self.tikv {
            true => ilmenite_sim::tikv::run_seed(seed, trace),
            false => run_seed(seed, self.mutation, trace),
        }
    }
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Simulate very large index builds with modelled data, and report how their costs scale.
    Scale(ScaleArguments),
}

#[derive(Debug, Args)]
struct ScaleArguments {
    /// Sizes of the index in GB. Each size is compared with the first.
    #[arg(long, value_delimiter = ',', default_values_t = [2_000, 200_000])]
    #[arg(value_parser = clap::value_parser!(u64).range(10..=10_000_000))]
    gigabytes: Vec<u64>,
    /// Number of workers.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u16).range(3..=10_000))]
    workers: u16,
    /// Seed of the network delays and of the nodes' random choices.
    #[arg(long, default_value_t = 0)]
    seed: u64,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match (&arguments.command, arguments.seed) {
        (Some(Command::Scale(of_scale)), _) => scale(of_scale),
        (None, Some(seed)) => one(&arguments, seed),
        (None, None) => many(&arguments),
    }
}

fn log_to_stderr() {
    tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_writer(std::io::stderr)
        .without_time()
        .init();
}

fn scale(arguments: &ScaleArguments) -> ExitCode {
    log_to_stderr();
    let (mut first, mut scales) = (None, true);
    for gigabytes in &arguments.gigabytes {
        let began = Instant::now();
        let report = match run_scale(ScaleSettings {
            seed: arguments.seed,
            index_bytes: gigabytes * 1_000_000_000,
            workers: arguments.workers.into(),
        }) {
            Ok(report) => report,
            Err(violations) => {
                println!(
                    "the simulated build of {gigabytes} GB FAILED:\n{}",
                    violations.join("\n")
                );
                return ExitCode::FAILURE;
            }
        };
        println!("{report}  simulated in {:.1?}", began.elapsed());
        if let Some(first) = &first {
            let growth = Growth::between(first, &report);
            println!("  {growth}");
            scales &= growth.is_within_limit();
        }
        first.get_or_insert(report);
    }
    exit(scales)
}

fn one(arguments: &Arguments, seed: u64) -> ExitCode {
    if arguments.trace {
        log_to_stderr();
    }
    let trace = if arguments.trace { Trace::Echo } else { Trace::Keep };
    let began = Instant::now();
    let report = arguments.run(seed, trace);
    let took = began.elapsed();
    if !arguments.trace && !report.passed() {
        report.lines.iter().for_each(|line| eprintln!("{line}"));
    }
    // Ignore write errors, because the output may be piped into a program that has exited.
    let _ = writeln!(
        std::io::stdout(),
        "{report}  {took:.1?}, marks: {:?}",
        report.marks
    );
    let again = arguments.run(seed, Trace::No);
    if again.hash != report.hash {
        println!(
            "  NOT DETERMINISTIC: the second run has event hash {:016x}",
            again.hash
        );
        return ExitCode::FAILURE;
    }
    exit(report.passed())
}

fn exit(good: bool) -> ExitCode {
    if good {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn many(arguments: &Arguments) -> ExitCode {
    let (from, to) = match range(arguments) {
        Ok(range) => range,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(2);
        }
    };
    let threads = arguments.threads.unwrap_or_else(ilmenite_base::cpu::count);
    let deadline = arguments
        .minutes
        .map(|minutes| Instant::now() + Duration::from_secs_f64(minutes * 60.0));
    let (next, stop) = (AtomicU64::new(from), AtomicBool::new(false));
    let (ran, virtual_ms, commits, jobs) = (
        AtomicU64::new(0),
        AtomicU64::new(0),
        AtomicU64::new(0),
        AtomicU64::new(0),
    );
    let failed: Mutex<Vec<Report>> = Mutex::default();
    let began = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) && deadline.is_none_or(|at| Instant::now() < at) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= to {
                        return;
                    }
                    let report = arguments.run(seed, Trace::No);
                    ran.fetch_add(1, Ordering::Relaxed);
                    virtual_ms.fetch_add(report.virtual_ms, Ordering::Relaxed);
                    commits.fetch_add(report.commits, Ordering::Relaxed);
                    jobs.fetch_add(report.jobs, Ordering::Relaxed);
                    if let Some(mark) = arguments
                        .mark
                        .as_deref()
                        .filter(|mark| report.marks.contains(mark))
                    {
                        println!("seed {seed}: {mark}");
                    }
                    if !report.passed() {
                        print!("{report}");
                        stop.fetch_or(arguments.stop, Ordering::Relaxed);
                        if let Ok(mut failed) = failed.lock() {
                            failed.push(report);
                        }
                    }
                }
            });
        }
    });
    let failed = failed.into_inner().unwrap_or_default();
    let (ran, took) = (ran.into_inner(), began.elapsed());
    println!(
        "{ran} seeds from {from} in {took:.1?} ({:.0} per minute): {} failed; {:.1} h of virtual time, {} \
         commits, {} jobs",
        ran as f64 / took.as_secs_f64() * 60.0,
        failed.len(),
        virtual_ms.into_inner() as f64 / 3.6e6,
        commits.into_inner(),
        jobs.into_inner()
    );
    for report in &failed {
        println!(
            "reproduce with: cargo run --release -p ilmenite-sim -- --seed {}{}",
            report.seed,
            if arguments.tikv { " --tikv" } else { "" }
        );
    }
    exit(failed.is_empty())
}

fn range(arguments: &Arguments) -> Result<(u64, u64), String> {
    let Some(text) = &arguments.seeds else {
        let now = ilmenite_base::clock::wall_ms();
        return match arguments.minutes {
            Some(_) => Ok((now, u64::MAX)),
            None => Ok((0, 1000)),
        };
    };
    let parse = |text: &str| text.trim().parse::<u64>().map_err(|e| format!("'{text}': {e}"));
    match text.split_once("..") {
        Some((from, to)) => Ok((parse(from)?, parse(to)?)),
        None => Err(format!("'{text}' is not a range like 0..1000")),
    }
}
