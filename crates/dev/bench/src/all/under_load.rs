//! Measures an index build and its effect on clients. All systems get the same load, which is half of the
//! slowest system's maximum throughput.

use super::testbed::{SectionReport, Testbed};
use crate::clients::{Clients, Transaction, Workload};
use crate::data::{TABLE, Table};
use crate::report::{Better, Samples, figure, thousands};

const SLOWEST: &str = "Slowest statement during the build, ms";

pub(super) async fn measure(testbed: &mut Testbed) -> Result<SectionReport, String> {
    let (rows, period) = (testbed.scaled(1_000_000), testbed.period());
    testbed.load(&Table::sysbench(&testbed.dir, rows)?).await?;
    let workload = |rate| Workload {
        mix: &[Transaction::ReadWrite],
        tables: vec![TABLE.into()],
        rows_per_table: rows,
        rate,
    };
    let mut rate = f64::INFINITY;
    for at in 0..testbed.databases.len() {
        let clients = Clients::start(testbed.settled(at).await.port()?, workload(None)).await?;
        tokio::time::sleep(period).await;
        rate = rate.min(clients.stop().await?.per_second() / 2.0);
    }
    let mut samples = Samples::default();
    for at in testbed.schedule() {
        let database = testbed.settled(at).await;
        let mut clients = Clients::start(database.port()?, workload(Some(rate))).await?;
        tokio::time::sleep(period).await;
        let before = clients.take_stats()?;
        before.error.map_or(Ok(()), Err)?;
        let seconds = database
            .run(&format!("CREATE INDEX built ON {TABLE} (k)"))
            .await?;
        let during = clients.stop().await?;
        database.run(&format!("DROP INDEX built ON {TABLE}")).await?;
        for (title, value) in [
            ("Build time, s", seconds),
            ("Transactions/s during the build", during.per_second()),
            ("p99 before the build, ms", before.latencies.percentile_ms(0.99)),
            ("p99 during the build, ms", during.latencies.percentile_ms(0.99)),
            (SLOWEST, during.latencies.max_ms()),
        ] {
            samples.add(title, database.name, value);
        }
    }
    let headline = "Slowest statement during an index build under load, ms";
    Ok(SectionReport {
        text: format!(
            "The table has {} rows, and the clients start {} transactions per second.\n\n{}",
            thousands(rows),
            figure(rate),
            samples.by_measure(None)
        ),
        headline: samples.headline(headline.into(), SLOWEST, Better::Lower),
    })
}
