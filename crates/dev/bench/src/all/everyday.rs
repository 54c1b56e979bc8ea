//! Times the operations of a DBA's ordinary day: dumps, large changes to data, reports and many short statements.

mod events;
mod operations;

use std::path::Path;
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use tokio::process::Command;

use super::compare;
use super::testbed::{SectionReport, Testbed};
use crate::database::{DATABASE, Database, System, connect};
use crate::process;
use crate::report::{Better, Samples, figure, thousands};
pub(super) use events::Key;
use operations::{Operation, Work};

const MEAN: &str = "Geometric mean";
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1800);
/// A query whose result depends on every change that the operations make to `events`.
const CHECKSUM: &str = "SELECT COUNT(*), SUM(account), SUM(amount), SUM(LENGTH(note)), MAX(at) FROM events";

#[derive(Clone, Copy)]
pub(super) struct Variant {
    pub key: Key,
    pub published_rows: u64,
    pub has_short_statements: bool,
}

pub(super) async fn measure(testbed: &mut Testbed, variant: Variant) -> Result<SectionReport, String> {
    let (rows, dump) = (
        testbed.scaled(variant.published_rows),
        testbed.dir.join("events.sql"),
    );
    events::write_dump(&dump, variant.key, rows).map_err(|e| format!("{}: {e}", dump.display()))?;
    let mut operations = operations::on_the_table(variant.key, rows);
    if variant.has_short_statements {
        let percent = testbed.size_percent.min(100);
        operations.extend(operations::short_statements(rows, |count| count * percent / 100));
    }
    let (mut times, mut cpu, mut checksum) = (Samples::default(), Samples::default(), None);
    for at in testbed.schedule() {
        empty_database(&mut testbed.databases[at]).await?;
        let mut logarithms = 0.0;
        for operation in &operations {
            for sql in &operation.preparation {
                testbed.databases[at].run(sql).await?;
            }
            let database = testbed.settled(at).await;
            let (began, cpu_before) = (Instant::now(), process::precise_cpu_ms(&database.pids())?);
            run(database, operation, &dump).await?;
            let seconds = began.elapsed().as_secs_f64();
            times.add(operation.title, database.name, seconds);
            logarithms += seconds.ln();
            // The work that an operation leaves to background threads counts too.
            let database = testbed.settled(at).await;
            let cpu_ms = process::precise_cpu_ms(&database.pids())? - cpu_before;
            cpu.add(operation.title, database.name, cpu_ms / 1e3);
        }
        let database = &mut testbed.databases[at];
        times.add(MEAN, database.name, (logarithms / operations.len() as f64).exp());
        let found = database.query(CHECKSUM).await?.rows;
        if let Some(difference) = compare::difference(checksum.get_or_insert_with(|| found.clone()), &found) {
            return Err(format!(
                "{} has other rows than the first system: {difference}",
                database.name
            ));
        }
    }
    let titles = operations.iter().map(|operation| operation.title);
    let leads = titles.filter_map(|title| Some((title, times.speedup_over(title, System::Mysql)?)));
    let worst = leads.min_by(|a, b| a.1.total_cmp(&b.1));
    let worst =
        worst.map(|(title, lead)| format!(" The lowest speedup over MySQL is {}×: {title}.", figure(lead)));
    Ok(SectionReport {
        text: format!(
            "The table has {} rows. The figures are seconds.{}\n\n{}\n\
             <details><summary>The servers' CPU seconds, until they are idle again</summary>\n\n{}\n</details>\n",
            thousands(rows),
            worst.unwrap_or_default(),
            times.by_measure(Some(Better::Lower)),
            cpu.by_measure(None)
        ),
        headline: variant.has_short_statements.then_some(()).and_then(|()| {
            let title = format!(
                "Twenty everyday operations on {} rows, geometric mean, s",
                thousands(rows)
            );
            times.headline(title, MEAN, Better::Lower)
        }),
    })
}

async fn empty_database(database: &mut Database) -> Result<(), String> {
    let is_ours = database.system == System::Ilmenite;
    let statements = [
        is_ours.then(|| "SET ilmenite_ddl_undo_hours = 0".to_owned()),
        Some(format!("DROP DATABASE {DATABASE}")),
        Some(format!("CREATE DATABASE {DATABASE}")),
        Some(format!("USE {DATABASE}")),
        is_ours.then(|| "SET ilmenite_ddl_undo_hours = DEFAULT".to_owned()),
    ];
    for sql in statements.iter().flatten() {
        database.run(sql).await?;
    }
    Ok(())
}

async fn run(database: &mut Database, operation: &Operation, dump: &Path) -> Result<(), String> {
    let port = database.port()?;
    match &operation.work {
        Work::Load => {
            let source = format!("--execute=source {}", dump.display());
            client("mariadb", port, &["--abort-source-on-error", &source, DATABASE]).await?
        }
        Work::Dump => {
            let options = [
                "--single-transaction",
                "--result-file=/dev/null",
                DATABASE,
                "events",
            ];
            client("mariadb-dump", port, &options).await?
        }
        Work::Statements(statements) => {
            for sql in statements {
                database.run(sql).await?;
            }
        }
        Work::Backfill(sql) if database.system == System::Ilmenite => {
            database.run(&format!("BATCH LIMIT 2000 {sql}")).await?;
        }
        Work::Backfill(sql) => drop(database.run(sql).await?),
        Work::Connections(count) => {
            for _ in 0..*count {
                let mut conn = connect(port, Some(DATABASE)).await?;
                conn.query_drop("SELECT 1").await.map_err(|e| e.to_string())?;
                conn.disconnect().await.map_err(|e| e.to_string())?;
            }
        }
    }
    Ok(())
}

async fn client(program: &str, port: u16, arguments: &[&str]) -> Result<(), String> {
    let mut command = Command::new(program);
    command
        .args(["--no-defaults", "--host=127.0.0.1", "--user=root", "--skip-ssl"])
        .arg(format!("--port={port}"))
        .args(arguments);
    process::run(program, command, CLIENT_TIMEOUT).await.map(drop)
}
