//! `bench changes`: what schema changes promise, held against what they do. Nothing is compared with a peer here: each figure
//! stands beside what was foretold, or beside the same run without a build.

mod estimates;
mod pacing;
mod undo;
mod watch;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use ilmenite_base::processors::Busy;

use crate::peers::{self, DATABASE, Engine, Ilmenite, IlmeniteOptions, Peer, mysql};
use crate::process::{self, say};
use crate::run::{SETTLE, find_binary};
use crate::stats::Summary;
use crate::under_load::{Clients, Phase};
use crate::workload::Index;
use crate::{data, report};

const THREADS: u32 = 16;
/// Of each try while the rate of clients is looked for.
const TRY: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(crate) struct ChangesArgs {
    #[command(subcommand)]
    what: What,

    /// The server to measure [default: `ilmenite` beside this program]
    #[arg(long, value_name = "PATH", global = true)]
    binary: Option<PathBuf>,

    /// How Ilmenite keeps its data; over a store there are two nodes
    #[arg(long, value_enum, default_value = "embedded", global = true)]
    engine: Engine,

    /// Where servers keep their data meanwhile [default: the system's temporary directory]
    #[arg(long, value_name = "DIR", global = true)]
    dir: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum What {
    /// What EXPLAIN foretells of 30 builds, beside what they take
    Estimates(estimates::EstimatesArgs),
    /// How clients fare beside builds that are held to a target, and how true their progress is
    Pacing(pacing::PacingArgs),
    /// How long it takes to undo DROP INDEX, and what a postponed index costs writers
    Undo(undo::UndoArgs),
}

pub(crate) async fn run(args: &ChangesArgs) -> Result<(), String> {
    let base = process::workshop(args.dir.as_deref())?;
    let options = IlmeniteOptions {
        binary: find_binary(args.binary.as_ref())?,
        engine: args.engine,
        cache_bytes: 1 << 30,
        budget_bytes: 1 << 30,
        memory_limit: None,
        s3_uri: None,
        variables: vec!["ilmenite_ddl_undo_hours=0".into()],
    };
    let mut server = Ilmenite::start(base.path(), options).await?;
    let work = async {
        if args.engine == Engine::Store {
            server.add_node().await?;
        }
        match &args.what {
            What::Estimates(args) => estimates::run(&server, args).await,
            What::Pacing(args) => pacing::run(&server, args).await,
            What::Undo(args) => undo::run(&server, args).await,
        }
    };
    let result = tokio::select! {
        result = work => result,
        why = process::interrupted() => Err(why),
    };
    peers::clear(vec![Box::new(server)], base).await;
    report::print(&result?)
}

/// A table of sysbench's shape on the server.
struct Table<'a> {
    server: &'a Ilmenite,
    name: String,
    rows: u64,
}

impl<'a> Table<'a> {
    async fn load(server: &'a Ilmenite, rows: u64) -> Result<Table<'a>, String> {
        let (name, began) = (format!("t{rows}"), Instant::now());
        let mut conn = server.address()?.connect(Some(DATABASE)).await?;
        mysql::run(&mut conn, &data::create_table(&name)).await?;
        mysql::load(&mut conn, &name, rows).await?;
        let table = Table { server, name, rows };
        // Or it would be gathered by itself, beside what is measured.
        table.run(&format!("ANALYZE TABLE {}", table.name)).await?;
        table.settle().await;
        let seconds = began.elapsed().as_secs();
        say(&format!("{} rows loaded in {seconds} s", report::thousands(rows)));
        Ok(table)
    }

    async fn run(&self, sql: &str) -> Result<(), String> {
        self.server.address()?.run(Some(DATABASE), sql).await
    }

    async fn drop_indexes(&self, index: Index) -> Result<(), String> {
        self.run(&index.drop_mysql(&self.name)).await
    }

    async fn settle(&self) {
        if !process::settle(&self.server.pids(), SETTLE).await {
            say("the servers are still busy; going on");
        }
    }

    /// sysbench's read-write transactions on all nodes, so many a second; `None`: as many as there can be.
    async fn clients(&self, rate: Option<f64>) -> Result<Clients, String> {
        Clients::start(&self.server.addresses(), &self.name, self.rows, THREADS, rate).await
    }

    async fn work_for(&self, time: Duration, rate: Option<f64>) -> Result<Phase, String> {
        let clients = self.clients(rate).await?;
        tokio::time::sleep(time).await;
        clients.stop().await
    }

    /// Transactions a second with which the processors are busy half of the time, the clients' own work included.
    async fn rate_of_half(&self) -> Result<f64, String> {
        let mut rate = self.work_for(TRY, None).await?.transactions_per_s / 2.0;
        let mut share = 0.0;
        for _ in 0..6 {
            let mut busy = Busy::from_now();
            self.work_for(TRY, Some(rate)).await?;
            share = busy.share().ok_or("this system does not tell how busy it is")?;
            if (0.47..0.53).contains(&share) {
                break;
            }
            rate *= 0.5 / share;
        }
        let percent = share * 100.0;
        say(&format!(
            "{rate:.0} transactions a second keep the machine {percent:.0} % busy"
        ));
        Ok(rate)
    }
}

/// `1.25 (1.10 to 1.40)`
fn spread(values: impl IntoIterator<Item = f64>) -> String {
    let values: Vec<f64> = values.into_iter().collect();
    Summary::of(&values).map_or_else(String::new, |of| {
        format!("{:.2} ({:.2} to {:.2})", of.median, of.min, of.max)
    })
}
