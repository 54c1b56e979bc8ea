//! `bench soak`: detects a server that slows down or grows during a long run.
//!
//! 1. `load` imports tables until their files take four times the memory limit.
//! 2. Clients run as fast as they can, while `build_indexes` adds and drops indexes.
//! 3. `observe` prints the measurements of each minute.
//! 4. `verify` checks the data, and `minutes::failures` checks the measurements.

mod minutes;

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::time::{Duration, Instant};

use clap::Args;

use crate::clients::{self, Clients, Transaction, Workload};
use crate::data::Table;
use crate::database::Database;
use crate::database::ilmenite::{self, Engine};
use crate::options::CommonArgs;
use crate::pages;
use crate::process::{self, say};
use crate::report::{self, figure, mib, thousands};
use minutes::Minute;

const SECTION: &str = "soak";
const MEMORY_SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
const BUILD_RETRY_DELAY: Duration = Duration::from_secs(5);
/// A row takes about 200 bytes, so one row per table for each KiB of data gives five or six tables.
const DATA_BYTES_PER_ROW: u64 = 1024;
const MAX_TABLES: usize = 20;

#[derive(Debug, Args)]
pub(crate) struct SoakArgs {
    #[command(flatten)]
    common: CommonArgs,

    /// The server's memory limit in MiB
    #[arg(long, value_name = "MIB", default_value_t = 256)]
    memory_limit: u32,

    /// Length of the run. Its last sixth is compared with its second sixth. With --smoke, a minute lasts a
    /// second
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(6..))]
    minutes: u32,
}

impl SoakArgs {
    fn limit_bytes(&self) -> u64 {
        u64::from(self.memory_limit) << 20
    }
}

/// The state that `build_indexes` and `observe` share.
#[derive(Default)]
struct Builds {
    /// The number of builds that have finished in the current minute.
    finished: Cell<u32>,
    /// The error of a build in the current minute.
    error: RefCell<Option<String>>,
    is_stopping: Cell<bool>,
}

pub(crate) async fn run(args: &SoakArgs) -> Result<(), String> {
    let provenance = args.common.provenance()?;
    if let Some(checkout) = &args.common.record {
        pages::check(checkout, SECTION)?;
    }
    let base = process::scratch_dir(args.common.dir.as_deref())?;
    let flag = format!("--memory-limit={}", args.limit_bytes());
    let mut server =
        ilmenite::start(base.path(), &args.common.binary()?, Engine::Embedded, &flag, &[]).await?;
    say(&format!(
        "server: process {:?}, port {}",
        server.pids(),
        server.port()?
    ));
    let result = tokio::select! {
        result = soak(args, base.path(), &mut server, &provenance) => result,
        why = process::interrupted() => Err(why),
    };
    if result.is_err() {
        say(&server.log_end());
    }
    server.stop().await;
    result
}

async fn soak(args: &SoakArgs, base: &Path, server: &mut Database, provenance: &str) -> Result<(), String> {
    let data_bytes = if args.common.smoke {
        4 << 20
    } else {
        4 * args.limit_bytes()
    };
    let workload = load(server, base, data_bytes).await?;
    let setup = format!(
        "{} tables of {} rows take {} MiB on disk. The memory limit is {} MiB.",
        workload.tables.len(),
        thousands(workload.rows_per_table),
        figure(mib(table_bytes(server))),
        args.memory_limit
    );
    report::print(&format!("{setup}\n\n{}", minutes::header().trim_end()))?;

    let (builds, pids, data_dir) = (Builds::default(), server.pids(), server.data_dir.clone());
    let clients = Clients::start(server.port()?, workload.clone()).await?;
    let ((minutes, hot_row_updates), ()) = tokio::try_join!(
        observe(args, clients, &pids, &data_dir, &builds),
        build_indexes(server, &workload.tables, &builds)
    )?;

    let mut failures = minutes::failures(&minutes, args.limit_bytes());
    failures.extend(builds.error.take());
    failures.extend(verify(server, &workload, hot_row_updates).await.err());
    let verdict = match failures.is_empty() {
        true => "The run passed, including `ADMIN CHECK TABLE`.".into(),
        false => format!("**The run failed:** {}.", failures.join("; ")),
    };
    let summary = format!("{}\n{verdict}", minutes::summary(&minutes));
    report::print(&format!("\n{summary}"))?;
    if let Some(checkout) = &args.common.record {
        let table = minutes::period_table(&minutes);
        let text = format!("{setup}\n{summary}\n\n{table}\n{provenance}");
        pages::write_section(checkout, SECTION, &text)?;
    }
    match failures.is_empty() {
        true => Ok(()),
        false => Err(failures.join("\n")),
    }
}

/// Returns the size of the tables and indexes on disk, without the journal and temporary files.
fn table_bytes(server: &Database) -> u64 {
    process::disk_bytes(&server.data_dir.join("keyspaces"))
}

async fn load(server: &mut Database, base: &Path, data_bytes: u64) -> Result<Workload, String> {
    clients::create_busy_tables(server).await?;
    let rows_per_table = data_bytes / DATA_BYTES_PER_ROW;
    let mut table = Table::sysbench(base, rows_per_table)?.with_index("by_k", "(k)");
    let mut tables = Vec::new();
    while tables.is_empty() || table_bytes(server) < data_bytes {
        if tables.len() == MAX_TABLES {
            return Err(format!(
                "{MAX_TABLES} tables take less than {data_bytes} bytes on disk"
            ));
        }
        table.name = format!("sbtest{}", tables.len() + 1);
        let seconds = server.load(&table).await?;
        say(&format!("{} loaded in {seconds:.1} s", table.name));
        tables.push(table.name.clone());
    }
    Ok(Workload {
        mix: &[Transaction::ReadWrite, Transaction::Job, Transaction::HotRow],
        tables,
        rows_per_table,
        rate: None,
    })
}

/// Builds and drops indexes until the run ends. It leaves the last index for `verify` to check.
async fn build_indexes(server: &mut Database, tables: &[String], builds: &Builds) -> Result<(), String> {
    let keys = ["u", "c", "k, c(20)"].iter().cycle();
    for (table, key) in tables.iter().cycle().zip(keys) {
        let built = server
            .run(&format!("CREATE INDEX built ON {table} ({key})"))
            .await;
        match &built {
            Ok(_) => builds.finished.update(|count| count + 1),
            Err(error) => {
                builds.error.replace(Some(error.clone()));
                tokio::time::sleep(BUILD_RETRY_DELAY).await;
            }
        }
        if builds.is_stopping.get() {
            break;
        }
        if built.is_ok() {
            server.run(&format!("DROP INDEX built ON {table}")).await?;
        }
    }
    Ok(())
}

/// Measures each minute, and then stops the clients and the builds. Also returns the number of updates of the
/// hot row.
async fn observe(
    args: &SoakArgs,
    mut clients: Clients,
    pids: &[u32],
    data_dir: &Path,
    builds: &Builds,
) -> Result<(Vec<Minute>, u64), String> {
    let length = Duration::from_secs(if args.common.smoke { 1 } else { 60 });
    let (mut minutes, mut hot_row_updates) = (Vec::new(), 0);
    for number in 1..=args.minutes {
        let (began, cpu_before, mut peak_bytes) = (Instant::now(), process::cpu_ms(pids), 0);
        while began.elapsed() < length {
            tokio::time::sleep(MEMORY_SAMPLE_INTERVAL).await;
            peak_bytes = peak_bytes.max(process::anonymous_bytes(pids)?);
        }
        let minute = Minute {
            number,
            clients: clients.take_stats()?,
            cpu_ms: process::cpu_ms(pids) - cpu_before,
            disk_bytes: process::disk_bytes(data_dir),
            peak_bytes,
            builds: builds.finished.take(),
            build_error: builds.error.take(),
        };
        report::print(minute.row().trim_end())?;
        minute.errors().for_each(|error| say(&error));
        hot_row_updates += minute.clients.hot_row_updates;
        minutes.push(minute);
    }
    builds.is_stopping.set(true);
    Ok((minutes, hot_row_updates + clients.stop().await?.hot_row_updates))
}

/// Checks that no write was lost, and that all indexes match their tables.
async fn verify(server: &mut Database, workload: &Workload, hot_row_updates: u64) -> Result<(), String> {
    let count = |table: &str| format!("SELECT COUNT(*) FROM {table}");
    let mut checks = vec![
        ("counters", clients::READ_HOT_ROW.into(), hot_row_updates),
        ("queue", count("queue"), clients::QUEUE_LENGTH as u64),
    ];
    for table in &workload.tables {
        checks.push((table, count(table), workload.rows_per_table));
    }
    for (table, sql, expected) in checks {
        server.run(&format!("ADMIN CHECK TABLE {table}")).await?;
        let found = server.value(&sql).await?;
        if found != expected.to_string() {
            return Err(format!("{sql} returned {found} instead of {expected}"));
        }
    }
    Ok(())
}
