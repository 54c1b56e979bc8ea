//! Runs each sqllogictest script in this directory as a test, on a new node.
//!
//! The script `NAME.slt` is the test `default::NAME`. The test `vectorized::NAME` repeats it with vectorized
//! execution wherever that is supported, regardless of the number of rows.
//!
//! A record holds one statement, so CREATE PROCEDURE needs no DELIMITER. The rows of a CALL are those of all
//! its result sets.

mod connection;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use ilmenite_codec::key::partition_prefix_len;
use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore};
use ilmenite_frontend::Session;
use ilmenite_session::NodeServicesConfig;
use ilmenite_testkit::{by_tier, data_directory};
use sqllogictest::Runner;
use sqllogictest::harness::{self, Arguments, Failed, Trial};

use crate::connection::Connection;

fn main() -> ExitCode {
    // This harness lacks the standard one's `--report-time`, so each script prints its own time.
    let (timing, others): (Vec<_>, Vec<_>) = std::env::args().partition(|arg| arg == "--report-time");
    let reports_time = !timing.is_empty();
    let mut arguments = Arguments::from_iter(others);
    // Unlike the standard harness, this one does not read the variable itself.
    let configured_threads = || std::env::var("RUST_TEST_THREADS").ok()?.parse().ok();
    arguments.test_threads = arguments.test_threads.or_else(configured_threads);

    let mut trials = Vec::new();
    for script in scripts() {
        trials.push(trial("default", script.clone(), 10_000, reports_time));
        // The fast tier does not repeat the scripts that spend their time in DDL jobs.
        if by_tier(!is_about_schema_changes(&script), true) {
            trials.push(trial("vectorized", script, 0, reports_time));
        }
    }
    harness::run(&arguments, trials).exit_code()
}

fn scripts() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/slt");
    let mut scripts: Vec<PathBuf> = std::fs::read_dir(&directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "slt"))
        .collect();
    scripts.sort();
    assert!(!scripts.is_empty(), "{} has no scripts", directory.display());
    scripts
}

fn is_about_schema_changes(script: &Path) -> bool {
    let text = std::fs::read_to_string(script).unwrap();
    text.to_lowercase().matches("alter table").count() >= 10
}

fn trial(group: &str, script: PathBuf, vectorized_min_rows: u64, reports_time: bool) -> Trial {
    let name = format!("{group}::{}", script.file_stem().unwrap().to_string_lossy());
    Trial::test(name.clone(), move || {
        let began = Instant::now();
        let directory = data_directory();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()?;
        let result = runtime.block_on(run_script(&script, directory.path(), vectorized_min_rows));
        if reports_time {
            println!("script {name} ... ended <{:.3}s>", began.elapsed().as_secs_f64());
        }
        result
    })
}

/// Runs all records of a script on a new node in `directory`, and reports every record that fails.
async fn run_script(script: &Path, directory: &Path, vectorized_min_rows: u64) -> Result<(), Failed> {
    let records = sqllogictest::parse_file(script)?;
    let options = EmbeddedOptions {
        sync: false,
        cache_bytes: 16 << 20,
        partition: partition_prefix_len,
        ..Default::default()
    };
    let store = Arc::new(EmbeddedStore::open(directory.join("data"), options)?);
    let config = NodeServicesConfig {
        slots: 2,
        ..NodeServicesConfig::new(store, directory.join("scratch"))
    };
    let engine = ilmenite_frontend::open(config).await?;
    let set = format!("SET GLOBAL ilmenite_vectorized_min_rows = {vectorized_min_rows};");
    Session::run_unchecked(&engine, set.as_bytes()).await?;

    let mut runner = Runner::new(|| Connection::open(&engine));
    let mut failures = Vec::new();
    for record in records {
        if let Err(error) = runner.run_async(record).await {
            failures.push(error.to_string());
        }
    }
    drop(runner);
    engine.shutdown().await;
    match failures.is_empty() {
        true => Ok(()),
        false => Err(failures.join("\n\n").into()),
    }
}
