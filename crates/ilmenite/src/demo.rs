//! `ilmenite demo`: a self-contained demonstration of online index builds under load.
//!
//! The demo generates the TPC-H `lineitem` table, runs a read-write workload against it over the MySQL
//! protocol, and adds indexes concurrently. It then prints the DDL jobs, the result of a consistency check,
//! and the timing of one query with and without an index.

mod data;
mod report;
mod workload;

use std::cell::Cell;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use ilmenite_objstore::ObjectStorage;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts, OptsBuilder};
use tokio_util::sync::CancellationToken;

use crate::config::ServerArgs;
use crate::logging::{self, LogFormat};
use crate::serve::Node;
use crate::startup::CheckedInputs;

const WRITERS: u32 = 6;
const READERS: u32 = 2;
/// How long the workload runs before the first index build, as a baseline, and again after the last build,
/// when it has to maintain all the new indexes.
const WARM_UP: Duration = Duration::from_secs(3);
const QUERY: &str = "SELECT COUNT(*), SUM(l_extendedprice) FROM lineitem WHERE l_partkey BETWEEN 700 AND 702";
/// `QUERY` with the new index disabled, so that it runs as it did before the index existed.
const QUERY_WITHOUT: &str = "SELECT COUNT(*), SUM(l_extendedprice) FROM lineitem IGNORE INDEX (i_part_supp) WHERE l_partkey BETWEEN 700 AND 702";

const INDEXES: [&str; 3] = [
    "ALTER TABLE lineitem ADD INDEX i_shipdate (l_shipdate), ADD INDEX i_part_supp (l_partkey, l_suppkey)",
    "ALTER TABLE lineitem ADD UNIQUE INDEX u_line_order (l_linenumber, l_orderkey)",
    "ALTER TABLE lineitem ADD INDEX i_comment (l_comment(12))",
];

/// The statement that `ilmenite demo --open` invites the user to run after the demo. The next two constants
/// are the approximate size of an entry of its index and the intended duration of the build.
const OWN_INDEX: &str = "ALTER TABLE lineitem ADD INDEX i_shipmode (l_shipmode)";
const OWN_ENTRY_BYTES: u64 = 64;
const OWN_SECONDS: u64 = 30;

/// Arguments of `ilmenite demo`.
#[derive(Debug, Clone, Args)]
pub(crate) struct DemoArgs {
    /// Approximate number of rows in lineitem
    #[arg(long, default_value_t = 3_000_000, value_parser = clap::value_parser!(u64).range(1000..=100_000_000))]
    #[arg(help_heading = "Workload")]
    rows: u64,

    /// Directory for the database and the sort files [default: a temporary directory, removed afterwards]
    #[arg(long, value_name = "DIR", help_heading = "Storage")]
    dir: Option<PathBuf>,

    /// Object storage to use for the global sort, such as
    /// s3://bucket/prefix?endpoint=…&access-key=…&secret-access-key=… [default: a local directory, via
    /// file://]
    #[arg(long, value_name = "URI", help_heading = "Storage")]
    cloud_storage_uri: Option<String>,

    /// Throttle index builds to keep p99 statement latency below this multiple of its value before the builds
    #[arg(long, value_name = "TIMES", help_heading = "Workload")]
    target_p99: Option<f64>,

    /// Open the console in a browser to watch the schema changes. The server keeps running after the demo
    /// until it is interrupted
    #[arg(long, help_heading = "Output")]
    open: bool,

    /// Level of the log written to stderr during the demo
    #[arg(long, default_value = "error", value_name = "LEVEL", help_heading = "Output")]
    log_level: String,
}

pub(crate) async fn run(args: DemoArgs) -> Result<(), String> {
    logging::init(&args.log_level, LogFormat::Text)?;
    let temporary = match &args.dir {
        Some(_) => None,
        None => Some(tempfile::tempdir().map_err(|e| format!("cannot create a temporary directory: {e}"))?),
    };
    let dir = match (&args.dir, &temporary) {
        (Some(dir), _) => dir.clone(),
        (None, Some(temporary)) => temporary.path().to_path_buf(),
        (None, None) => PathBuf::from("."),
    };
    let objects = dir.join("objects");
    std::fs::create_dir_all(&objects).map_err(|e| format!("{}: {e}", objects.display()))?;
    let objects = objects
        .canonicalize()
        .map_err(|e| format!("{}: {e}", objects.display()))?;
    let uri = args
        .cloud_storage_uri
        .clone()
        .unwrap_or_else(|| format!("file://{}", objects.display()));

    let server = ServerArgs {
        store: Some(dir.join("data").display().to_string()),
        secure_file_priv: Some(objects),
        port: Some(0),
        status_port: Some(0),
        ..Default::default()
    };
    let node = Node::start(&server, CheckedInputs::read(&server)?).await?;
    if args.open {
        show_in_browser(&format!("http://{}/", node.server.status_address()));
    }
    let interrupted = crate::startup::shutdown_signal()?;
    let demo = Demo::new(&node, args.rows);
    let shown = async {
        demo.run(&uri, args.target_p99).await?;
        if args.open {
            demo.invite().await?;
            std::future::pending::<()>().await;
        }
        Ok(())
    };
    let result = tokio::select! {
        result = shown => result,
        // Handle the signal here so that the temporary directory is still removed.
        () = interrupted => if demo.is_over.get() { Ok(()) } else { Err("interrupted".into()) },
    };
    node.stop().await;
    result
}

/// Opens `url` in a browser. A failure is not fatal, because the demo prints the address anyway.
fn show_in_browser(url: &str) {
    let opener = if cfg!(target_os = "macos") {
        "open"
    } else {
        "xdg-open"
    };
    let mut command = Command::new(opener);
    command
        .arg(url)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    match command.spawn() {
        // The opener exits immediately and the browser outlives it. Wait for the opener so that it does not
        // become a zombie process.
        Ok(mut child) => drop(std::thread::spawn(move || child.wait())),
        Err(error) => eprintln!("cannot open a browser ({opener}: {error}); the console is at {url}"),
    }
}

struct Demo<'a> {
    node: &'a Node,
    opts: Opts,
    rows: u64,
    /// Whether the demo has finished and the server is only being kept running for `--open`.
    is_over: Cell<bool>,
}

impl<'a> Demo<'a> {
    fn new(node: &'a Node, rows: u64) -> Self {
        let opts = OptsBuilder::default()
            .ip_or_hostname("127.0.0.1")
            .tcp_port(node.server.address().port())
            .user(Some("root"))
            .db_name(Some("test"))
            .prefer_socket(Some(false));
        Demo {
            node,
            opts: opts.into(),
            rows,
            is_over: Cell::new(false),
        }
    }

    async fn connect(&self) -> Result<Conn, String> {
        Conn::new(self.opts.clone()).await.map_err(text)
    }

    async fn run(&self, uri: &str, target_p99: Option<f64>) -> Result<(), String> {
        let server = &self.node.server;
        println!(
            "Ilmenite {} is running. You can connect as root, with no password:\n  \
             SQL:      mysql -h 127.0.0.1 -P {} -u root test\n  \
             Console:  http://{}/",
            env!("CARGO_PKG_VERSION"),
            server.address().port(),
            server.status_address()
        );

        let mut conn = self.connect().await?;
        // Disable the in-memory shuffle so that index entries go through object storage even if they fit in
        // memory.
        let set = format!(
            "SET GLOBAL tidb_cloud_storage_uri = '{}', GLOBAL ilmenite_ddl_shuffle = OFF",
            uri.replace('\'', "''")
        );
        execute(&mut conn, &set).await?;
        println!("\n1. Load the TPC-H table lineitem");
        execute(&mut conn, data::CREATE_TABLE).await?;
        self.load().await?;

        println!("\n2. Add indexes while {WRITERS} writers and {READERS} readers use the table");
        let clients = self.build_under_load(&mut conn, target_p99).await?;
        let mut jobs = self.node.engine.ddl.jobs(INDEXES.len()).await.map_err(text)?;
        jobs.retain(|job| !job.is_subjob);
        jobs.sort_by_key(|job| job.job_id);
        report::print_jobs(&jobs);

        println!("\n3. Check the result");
        execute(&mut conn, "ADMIN CHECK TABLE lineitem").await?;
        println!("  ADMIN CHECK TABLE lineitem: every index matches the table.");
        let (checked, lost) = workload::lost_writes(&mut conn, &clients).await?;
        println!("  The workload wrote {checked} rows, and {lost} acknowledged writes were lost.");
        let storage = ObjectStorage::from_uri(uri).map_err(text)?;
        let objects = storage.list("", &CancellationToken::new()).await;
        let left = objects.map_err(text)?.len();
        let written: u64 = jobs
            .iter()
            .filter_map(|job| job.actual_cost)
            .map(|cost| cost.objects)
            .sum();
        println!("  The builds wrote {written} temporary objects, and {left} remain in");
        report::print_clipped(&format!("    {}", storage.redacted_uri()));
        if written == 0 {
            return Err("no index was sorted through the object store".into());
        }

        // The writers have stopped, so both queries see the same rows.
        println!("\n4. Run a query without and with a new index");
        let without = report::measure_query(&mut conn, QUERY_WITHOUT).await?;
        let with = report::measure_query(&mut conn, QUERY).await?;
        report::print_query(QUERY, &without, &with);
        match (lost, left, with.answer == without.answer) {
            (0, 0, true) => Ok(()),
            _ => Err(
                "the demo failed: writes were lost, temporary objects remain, or the index changed the \
                 query result"
                    .into(),
            ),
        }
    }

    /// Builds the indexes while the workload runs, and prints the workload's throughput and latency. Returns
    /// each client's record of its writes.
    async fn build_under_load(
        &self,
        conn: &mut Conn,
        target_p99: Option<f64>,
    ) -> Result<Vec<workload::DemoClientStats>, String> {
        let orders: Option<i64> = conn
            .query_first("SELECT MAX(l_orderkey) FROM lineitem")
            .await
            .map_err(text)?;
        let load = workload::DemoWorkload::start(&self.opts, WRITERS, READERS, orders.unwrap_or(1)).await?;
        let warm_up = Instant::now();
        tokio::time::sleep(WARM_UP).await;
        if let Some(times) = target_p99 {
            hold_builds(conn, times).await?;
        }
        let started = Instant::now();
        for ddl in INDEXES {
            println!("  {}", ddl.replace(", ADD", ",\n    ADD"));
            self.alter(ddl, &load).await?;
        }
        let ended = Instant::now();
        tokio::time::sleep(WARM_UP).await;
        let periods = [(warm_up, started), (started, ended), (ended, Instant::now())];
        let periods = periods.map(|(from, to)| (load.latencies(from, to), to - from));
        let clients = load.stop().await?;
        report::print_load(&periods, &clients);
        Ok(clients)
    }

    /// Invites the user to build an index in the console, and throttles builds so that there is time to pause
    /// one.
    async fn invite(&self) -> Result<(), String> {
        let speed = self.rows * OWN_ENTRY_BYTES / OWN_SECONDS;
        let set = format!("SET GLOBAL tidb_ddl_reorg_max_write_speed = {speed}");
        execute(&mut self.connect().await?, &set).await?;
        self.is_over.set(true);
        println!(
            "\n5. Build an index yourself, then pause it, resume it, make it visible and undo it\n  \
             Open   http://{}/change?database=test&postpone=true\n  \
             Enter  {OWN_INDEX}\n  \
             Builds are throttled to give you time: {set}\n  \
             The server runs until you press Ctrl-C.",
            self.node.server.status_address(),
        );
        Ok(())
    }

    async fn load(&self) -> Result<(), String> {
        let loaded = Arc::new(AtomicU64::new(0));
        let bar = report::bar(self.rows);
        let work = data::load(self.opts.clone(), self.rows, loaded.clone());
        let mut work = std::pin::pin!(work);
        let began = Instant::now();
        loop {
            tokio::select! {
                result = &mut work => {
                    result?;
                    break;
                }
                _ = tokio::time::sleep(Duration::from_millis(200)) => {
                    let rows = loaded.load(Ordering::Relaxed);
                    bar.at(rows, &format!("{rows} rows loaded"));
                }
            }
        }
        let rows = loaded.load(Ordering::Relaxed);
        let seconds = began.elapsed().as_secs_f64();
        bar.end(format!(
            "  Loaded {rows} rows in {seconds:.1} s ({:.0} rows/s).",
            rows as f64 / seconds
        ));
        Ok(())
    }

    /// Runs one ALTER statement and shows its progress.
    async fn alter(&self, ddl: &str, load: &workload::DemoWorkload) -> Result<(), String> {
        let mut conn = self.connect().await?;
        let began = Instant::now();
        let (mut statements, mut looked) = (load.statements(), began);
        let bar = report::bar(100);
        let mut work = std::pin::pin!(execute(&mut conn, ddl));
        loop {
            tokio::select! {
                result = &mut work => {
                    result?;
                    break;
                }
                _ = tokio::time::sleep(Duration::from_millis(200)) => {
                    let now = load.statements();
                    let rate = (now - statements) as f64 / looked.elapsed().as_secs_f64();
                    (statements, looked) = (now, Instant::now());
                    let jobs = self.node.engine.ddl.jobs(0).await.map_err(text)?;
                    if let Some(job) = jobs.iter().find(|job| job.query == ddl) {
                        let (percent, line) = report::progress_line(job);
                        bar.at(percent as u64, &format!("{line}; workload: {rate:.0} statements/s"));
                    }
                }
            }
        }
        bar.end(format!("    Done in {:.2} s.", began.elapsed().as_secs_f64()));
        Ok(())
    }
}

/// Throttles index builds by setting the latency target to `times` times the current p99 statement latency,
/// as measured by the server.
async fn hold_builds(conn: &mut Conn, times: f64) -> Result<(), String> {
    let shown = "SELECT IFNULL(MAX(STATEMENT_P99_SECONDS), 0) FROM information_schema.cluster_info";
    let seconds: Option<f64> = conn.query_first(shown).await.map_err(text)?;
    let target_ms = seconds.unwrap_or(0.0) * 1000.0 * times;
    let set = format!("SET GLOBAL ilmenite_ddl_target_p99_ms = {target_ms:.2}");
    println!("  {set}");
    execute(conn, &set).await
}

async fn execute(conn: &mut Conn, sql: &str) -> Result<(), String> {
    conn.query_drop(sql).await.map_err(|e| format!("{sql}: {e}"))
}

fn text(e: impl std::fmt::Display) -> String {
    e.to_string()
}
