//! Runs sysbench's OLTP workloads.

use std::time::Duration;

use tokio::process::Command;

use super::testbed::{SectionReport, Testbed};
use crate::data::Table;
use crate::database::DATABASE;
use crate::process;
use crate::report::{Better, Samples, thousands};

/// `insert` is last, because it leaves each system with a different number of rows.
const WORKLOADS: [&str; 6] = [
    "point_select",
    "read_only",
    "read_write",
    "write_only",
    "update_index",
    "insert",
];
/// The time that sysbench may take in addition to the measurement.
const GRACE: Duration = Duration::from_secs(60);

pub(super) async fn measure(testbed: &mut Testbed) -> Result<SectionReport, String> {
    let (rows, period) = (testbed.scaled(300_000), testbed.period());
    let table = Table::sysbench(&testbed.dir, rows)?.with_index("k_1", "(k)");
    testbed.load(&table).await?;
    // Warm the caches.
    for database in &testbed.databases {
        sysbench(database.port()?, "read_only", 16, rows, period).await?;
    }
    let mut samples = Samples::default();
    for workload in WORKLOADS {
        for connections in [1, 16] {
            for at in testbed.schedule() {
                let database = testbed.settled(at).await;
                let rate = sysbench(database.port()?, workload, connections, rows, period).await?;
                samples.add(&title(workload, connections), database.name, rate);
            }
        }
    }
    Ok(SectionReport {
        text: format!(
            "The table has {} rows. The figures are transactions per second, in rounds of {} s.\n\n{}",
            thousands(rows),
            period.as_secs(),
            samples.by_measure(Some(Better::Higher))
        ),
        headline: None,
    })
}

fn title(workload: &str, connections: u32) -> String {
    let plural = if connections == 1 { "" } else { "s" };
    format!("`{workload}`, {connections} connection{plural}")
}

/// Runs one workload, and returns its transactions per second.
async fn sysbench(
    port: u16,
    workload: &str,
    connections: u32,
    rows: u64,
    period: Duration,
) -> Result<f64, String> {
    let mut command = Command::new("sysbench");
    command
        .arg(format!("oltp_{workload}"))
        .args(["--db-driver=mysql", "--mysql-host=127.0.0.1"])
        .args(["--mysql-user=root", "--mysql-ssl=off"])
        .arg(format!("--mysql-port={port}"))
        .arg(format!("--mysql-db={DATABASE}"))
        .arg(format!("--table-size={rows}"))
        .arg(format!("--threads={connections}"))
        .arg(format!("--time={}", period.as_secs()))
        .arg("run");
    let output = process::run("sysbench", command, period + GRACE).await?;
    parse(&output).ok_or_else(|| format!("cannot parse the output of sysbench:\n{output}"))
}

fn parse(output: &str) -> Option<f64> {
    let rest = output.split_once("transactions:")?.1.split_once('(')?.1;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sysbench_output_is_parsed() {
        let output = "total: 12000\n transactions: 600 (199.26 per sec.)\n queries: 12000 (3985.19 per sec.)";
        assert_eq!(parse(output), Some(199.26));
        assert_eq!(parse("FATAL: nothing"), None);
    }
}
