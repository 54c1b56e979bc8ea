//! `ilmenite jobs`: lists or watches schema change jobs in the terminal.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use clap::Args;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};

use super::grid::{cell, grid, object};
use super::{ClientArgs, text};

const EVERY: Duration = Duration::from_secs(1);
/// The ANSI escape sequence that moves the cursor to the top left and clears the screen.
const BACK_AND_CLEAR: &str = "\x1b[H\x1b[J";

/// Arguments of `ilmenite jobs`.
#[derive(Debug, Clone, Args)]
pub(crate) struct JobsArgs {
    /// Keep refreshing the list until interrupted
    #[arg(long)]
    watch: bool,

    /// Print the rows of information_schema.ddl_jobs as a JSON array; with --watch, print one array per line
    /// whenever the list changes
    #[arg(long)]
    json: bool,

    /// Number of finished jobs to show
    #[arg(long, value_name = "N", default_value_t = 10)]
    last: u16,

    #[command(flatten)]
    server: ClientArgs,
}

pub(crate) async fn run(args: JobsArgs) -> Result<(), String> {
    let mut conn = args.server.connect(None).await?;
    let mut shown = String::new();
    loop {
        let list = list(&mut conn, &args).await?;
        if list != shown {
            let redraws = args.watch && !args.json && std::io::stdout().is_terminal();
            let mut out = std::io::stdout().lock();
            let written = match redraws {
                true => write!(out, "{BACK_AND_CLEAR}{list}"),
                false => write!(out, "{list}"),
            };
            // A write error means that the reader has closed the pipe, which is a normal way to stop.
            if written.and_then(|()| out.flush()).is_err() {
                return Ok(());
            }
            shown = list;
        }
        if !args.watch {
            return Ok(());
        }
        tokio::time::sleep(EVERY).await;
    }
}

async fn list(conn: &mut Conn, args: &JobsArgs) -> Result<String, String> {
    let mut rows: Vec<Row> = Vec::new();
    for (which, limit) in [("NULL", u16::MAX), ("NOT NULL", args.last)] {
        let query = format!(
            "SELECT * FROM information_schema.ddl_jobs WHERE END_TIME IS {which} AND JOB_TYPE NOT LIKE '%subjob%' \
             ORDER BY JOB_ID DESC LIMIT {limit}"
        );
        rows.extend(conn.query::<Row, _>(query).await.map_err(text)?);
    }
    if args.json {
        let jobs: Vec<serde_json::Value> = rows.into_iter().map(object).collect();
        return Ok(serde_json::Value::Array(jobs).to_string() + "\n");
    }
    if rows.is_empty() {
        return Ok("No schema change jobs found.\n".into());
    }
    let lines: Vec<Vec<String>> = rows.iter().map(line).collect();
    let head = ["JOB", "TABLE", "CHANGE", "STATE", "ROWS", "ETA", ""];
    Ok(grid(&head, &lines))
}

fn line(job: &Row) -> Vec<String> {
    let of = |column| cell(job, column);
    let number = |column| of(column).parse::<f64>().ok();
    let table = match of("TABLE_NAME") {
        table if table.is_empty() => of("DB_NAME"),
        table => format!("{}.{table}", of("DB_NAME")),
    };
    let state = match number("PROGRESS") {
        Some(percent) => format!("{}, {} {percent:.0} %", of("STATE"), of("PHASE")),
        None => of("STATE"),
    };
    let note = match (of("BLOCKED_BY"), of("ERROR")) {
        (waits, _) if !waits.is_empty() => format!("blocked by {waits}"),
        (_, error) => error,
    };
    vec![
        of("JOB_ID"),
        table,
        of("JOB_TYPE"),
        state,
        of("ROW_COUNT"),
        number("ETA_SECONDS").map_or(String::new(), |seconds| format!("{seconds:.0} s")),
        note,
    ]
}
