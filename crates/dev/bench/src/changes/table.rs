//! The table that schema change benchmarks alter, and the client load that runs against it.

use std::time::{Duration, Instant};

use ilmenite_base::cpu::CpuUsage;

use crate::peers::{DATABASE, Ilmenite, Peer, mysql};
use crate::process::{self, say};
use crate::run::SETTLE;
use crate::under_load::{ClientPhaseStats, Clients};
use crate::workload::Index;
use crate::{data, report};

const THREADS: u32 = 16;
/// The duration of each trial run while calibrating the client request rate.
const TRY: Duration = Duration::from_secs(2);

/// A table on the server with sysbench's schema.
pub(super) struct Table<'a> {
    pub(super) server: &'a Ilmenite,
    pub(super) name: String,
    pub(super) rows: u64,
}

impl<'a> Table<'a> {
    pub(super) async fn load(server: &'a Ilmenite, rows: u64) -> Result<Table<'a>, String> {
        let (name, began) = (format!("t{rows}"), Instant::now());
        let mut conn = server.address()?.connect(Some(DATABASE)).await?;
        mysql::run(&mut conn, &data::create_table(&name)).await?;
        mysql::load(&mut conn, &name, rows).await?;
        let table = Table { server, name, rows };
        // Analyze the table here, or auto-analyze would run during the measurement.
        table.run(&format!("ANALYZE TABLE {}", table.name)).await?;
        table.settle().await;
        let seconds = began.elapsed().as_secs();
        say(&format!("{} rows loaded in {seconds} s", report::thousands(rows)));
        Ok(table)
    }

    pub(super) async fn run(&self, sql: &str) -> Result<(), String> {
        self.server.address()?.run(Some(DATABASE), sql).await
    }

    pub(super) async fn drop_indexes(&self, index: Index) -> Result<(), String> {
        self.run(&index.drop_mysql(&self.name)).await
    }

    pub(super) async fn settle(&self) {
        if !process::settle(&self.server.pids(), SETTLE).await {
            say("the servers are still busy; continuing anyway");
        }
    }

    /// Starts clients that run sysbench's read-write transactions on all nodes. `rate` is in transactions per
    /// second, and `None` means unlimited.
    pub(super) async fn clients(&self, rate: Option<f64>) -> Result<Clients, String> {
        Clients::start(&self.server.addresses(), &self.name, self.rows, THREADS, rate).await
    }

    pub(super) async fn work_for(
        &self,
        time: Duration,
        rate: Option<f64>,
    ) -> Result<ClientPhaseStats, String> {
        let clients = self.clients(rate).await?;
        tokio::time::sleep(time).await;
        clients.stop().await
    }

    /// Finds the rate, in transactions per second, that keeps the CPUs 50 % busy. The clients' own CPU time
    /// is included.
    pub(super) async fn rate_of_half(&self) -> Result<f64, String> {
        let mut rate = self.work_for(TRY, None).await?.transactions_per_s / 2.0;
        let mut share = 0.0;
        for _ in 0..6 {
            let mut busy = CpuUsage::from_now();
            self.work_for(TRY, Some(rate)).await?;
            share = busy.share().ok_or("cannot read CPU utilization on this system")?;
            if (0.47..0.53).contains(&share) {
                break;
            }
            rate *= 0.5 / share;
        }
        let percent = share * 100.0;
        say(&format!(
            "{rate:.0} transactions per second keep the machine {percent:.0} % busy"
        ));
        Ok(rate)
    }
}
