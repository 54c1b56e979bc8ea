//! Measures the cost of open job pages in the web console.
//!
//! Build times are too noisy to reveal a 1 % overhead. The benchmark therefore measures the server's CPU time
//! while a build is throttled to almost zero. That CPU time is an upper bound on the time that viewers can
//! take from an unthrottled build.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use mysql_async::prelude::Queryable;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::table::Table;
use crate::peers::{DATABASE, Ilmenite, Peer, mysql};
use crate::process::{self, say};
use crate::stats::spread;
use crate::workload::Index;
use crate::{machine, report};

#[derive(Debug, Args)]
pub(super) struct ViewersArgs {
    /// Number of viewers; each logs in separately, to the same account on the same node
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..))]
    viewers: u32,

    /// Number of rows in the table used for the timed builds
    #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u64).range(WATCHED_ROWS + 1..))]
    rows: u64,

    /// Number of paired runs, with and without viewers; medians are reported
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=10))]
    runs: u32,
}

/// The number of rows in the index build whose console page the simulated viewers keep open. Throttled to
/// `WATCHED_BYTES_PER_S`, that build runs longer than all rounds together.
const WATCHED_ROWS: u64 = 200_000;
const WATCHED_BYTES_PER_S: &str = "30000";
/// The time to wait after opening or closing pages, so that only the cost of keeping them open is measured.
const CALM: Duration = Duration::from_secs(3);
const MEASURED: Duration = Duration::from_secs(15);

pub(super) async fn run(server: &Ilmenite, args: &ViewersArgs) -> Result<String, String> {
    let table = Table::load(server, args.rows).await?;
    let watched = Table::load(server, WATCHED_ROWS).await?;
    let (port, mut cookies) = (server.status_port()?, Vec::new());
    for _ in 0..args.viewers {
        cookies.push(login(port).await?);
    }
    let speed = "tidb_ddl_reorg_max_write_speed";
    server.set(speed, WATCHED_BYTES_PER_S).await?;
    let mut conn = server.address()?.connect(Some(DATABASE)).await?;
    mysql::run(&mut conn, "SET ilmenite_ddl_async = ON").await?;
    let sql = Index::C.add_mysql(&watched.name, "");
    let id: Option<i64> = conn.query_first(&sql).await.map_err(|e| format!("{sql}: {e}"))?;
    let id = id.ok_or("the asynchronous ALTER TABLE returned no job ID")?;
    watched.settle().await;

    let pids = server.pids();
    let bytes_without = process::resident_bytes(&pids);
    let (mut percents, mut renewals, mut bytes_with) = (Vec::new(), Vec::new(), 0u64);
    for _ in 0..args.runs {
        tokio::time::sleep(CALM).await;
        let without = percent_of_machine(&pids).await;
        let viewers = Viewers::open(port, id, &cookies).await?;
        let before = viewers.pages.load(Ordering::Relaxed);
        let with = percent_of_machine(&pids).await;
        let pages = viewers.pages.load(Ordering::Relaxed) - before;
        bytes_with = bytes_with.max(process::resident_bytes(&pids));
        viewers.close().await?;
        say(&format!(
            "CPU usage: {without:.2} % without viewers, {with:.2} % with viewers ({pages} page updates)"
        ));
        percents.push(with - without);
        renewals.push(MEASURED.as_secs_f64() * f64::from(args.viewers) / pages as f64);
    }

    // Pause the watched job, and keep its page open during the timed builds. The viewers cannot watch a timed
    // build itself, because its job ID is known only after it starts, which is too late for all of them to
    // open its page.
    mysql::run(&mut conn, &format!("ADMIN PAUSE DDL JOBS {id}")).await?;
    let sql = format!("SELECT 1 FROM information_schema.ddl_jobs WHERE JOB_ID = {id} AND END_TIME IS NULL");
    let live: Option<i64> = conn.query_first(&sql).await.map_err(|e| format!("{sql}: {e}"))?;
    live.ok_or("the watched build finished before the measurement ended")?;
    server.set(speed, "0").await?;
    let mut ratios = Vec::new();
    for round in 0..args.runs as usize {
        let mut seconds = [0.0; 2];
        for at in [round % 2, 1 - round % 2] {
            table.settle().await;
            let viewers = Viewers::open(port, id, &cookies[..at * cookies.len()]).await?;
            seconds[at] = table.build(Index::K).await?.seconds;
            viewers.close().await?;
            table.drop_indexes(Index::K).await?;
        }
        say(&format!("build time without and with viewers: {seconds:.2?} s"));
        ratios.push(seconds[1] / seconds[0]);
    }
    let added_mib = bytes_with.saturating_sub(bytes_without) as f64 / f64::from(1u32 << 20);
    let figures = [
        ("additional CPU usage, % of all CPUs", spread(percents)),
        ("page update interval per viewer, s", spread(renewals)),
        ("peak additional resident memory, MiB", report::figure(added_mib)),
        ("build time with viewers, × without", spread(ratios)),
    ];
    Ok(report::table(
        &[format!("{} viewers", args.viewers), "median (min to max)".into()],
        &figures.map(|(name, figure)| vec![name.to_owned(), figure]),
    ))
}

/// Measures the CPU usage of the processes for `MEASURED`, as a percentage of all CPUs.
async fn percent_of_machine(pids: &[u32]) -> f64 {
    let (began, before) = (Instant::now(), process::ticks_of(pids));
    tokio::time::sleep(MEASURED).await;
    // A tick is 1/100 of a second, so ticks per second equal the percentage of one CPU.
    let ticks = process::ticks_of(pids).saturating_sub(before);
    ticks as f64 / began.elapsed().as_secs_f64() / machine::cores() as f64
}

/// Sends an HTTP request and reads the response headers. Returns the open connection and the headers.
async fn request(port: u16, first: &str, rest: &str) -> Result<(BufReader<TcpStream>, String), String> {
    let asked = async {
        let mut socket = BufReader::new(TcpStream::connect(("127.0.0.1", port)).await?);
        let text = format!("{first} HTTP/1.1\r\nHost: localhost\r\n{rest}");
        socket.get_mut().write_all(text.as_bytes()).await?;
        let mut head = String::new();
        while socket.read_line(&mut head).await? > "\r\n".len() {}
        Ok::<_, std::io::Error>((socket, head))
    };
    asked.await.map_err(|e| format!("{first}: {e}"))
}

/// Logs in to the web console and returns the session cookie.
async fn login(port: u16) -> Result<String, String> {
    let (_, head) = request(port, "POST /login", "Content-Length: 9\r\n\r\nuser=root").await?;
    let cookie = head
        .split_once("set-cookie: ")
        .and_then(|(_, rest)| rest.split_once(';'));
    let (cookie, _) = cookie.ok_or_else(|| format!("console login returned no cookie: {head}"))?;
    Ok(cookie.to_owned())
}

struct Viewers {
    /// The total number of page updates that all viewers have received.
    pages: Arc<AtomicU64>,
    reading: JoinSet<()>,
}

impl Viewers {
    /// Opens one event stream per cookie, as the JavaScript on a job's page does.
    async fn open(port: u16, job: i64, cookies: &[String]) -> Result<Viewers, String> {
        let (pages, mut reading) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
        for cookie in cookies {
            let rest = format!("Cookie: {cookie}\r\nAccept: text/event-stream\r\n\r\n");
            let (mut socket, head) = request(port, &format!("GET /jobs/{job}"), &rest).await?;
            if !head.starts_with("HTTP/1.1 200") {
                return Err(format!(
                    "the server rejected viewer {}: {head}",
                    reading.len() + 1
                ));
            }
            let pages = pages.clone();
            reading.spawn(async move {
                let mut line = Vec::new();
                // Read until the zero-length chunk that ends the response.
                while socket
                    .read_until(b'\n', &mut line)
                    .await
                    .is_ok_and(|read| read > 0)
                    && line != b"0\r\n"
                {
                    pages.fetch_add(u64::from(line.starts_with(b"data:")), Ordering::Relaxed);
                    line.clear();
                }
            });
        }
        tokio::time::sleep(CALM).await;
        Ok(Viewers { pages, reading })
    }

    async fn close(mut self) -> Result<(), String> {
        if self.reading.try_join_next().is_some() {
            return Err("the server closed a viewer's event stream".into());
        }
        self.reading.shutdown().await;
        Ok(())
    }
}
