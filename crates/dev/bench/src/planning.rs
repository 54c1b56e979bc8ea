//! `bench planning`: measures the planning time of a point read and of 8-table and 30-table joins over
//! analyzed tables.
//!
//! Each query is explained many times with different constants, so that no cached plan is used. The planning
//! time is read from the server's statement summary table.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::peers::{self, DATABASE, Engine, Ilmenite, IlmeniteOptions, mysql};
use crate::run::find_binary;
use crate::stats::spread;
use crate::{process, report};

#[derive(Debug, Args)]
pub(crate) struct PlanningArgs {
    /// The server binary to measure [default: `ilmenite` in this program's directory]
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
}

const TABLES: usize = 30;
const ROUNDS: usize = 7;
/// The target duration of one batch of statements.
const ROUND: Duration = Duration::from_millis(100);

/// The shape of the join graph, which determines the preceding tables that each table is joined to.
#[derive(Debug, Clone, Copy)]
enum Shape {
    Chain,
    Star,
    Clique,
}

fn join(shape: Shape, tables: usize, value: usize) -> String {
    let names: Vec<String> = (0..tables).map(|nth| format!("t{nth}")).collect();
    let mut conditions = vec![format!("t0.b < {value}")];
    for nth in 1..tables {
        let others = match shape {
            Shape::Chain => nth - 1..nth,
            Shape::Star => 0..1,
            Shape::Clique => 0..nth,
        };
        conditions.extend(others.map(|other| format!("t{nth}.a = t{other}.id")));
    }
    let (names, conditions) = (names.join(", "), conditions.join(" AND "));
    format!("EXPLAIN SELECT t0.b FROM {names} WHERE {conditions};")
}

pub(crate) async fn run(args: &PlanningArgs) -> Result<(), String> {
    let base = process::workshop(None)?;
    let options = IlmeniteOptions {
        binary: find_binary(args.binary.as_ref())?,
        engine: Engine::Embedded,
        cache_bytes: 1 << 30,
        budget_bytes: 1 << 30,
        memory_limit: None,
        s3_uri: None,
        variables: Vec::new(),
    };
    let server = Ilmenite::start(base.path(), options).await?;
    let result = tokio::select! {
        result = measure(&server) => result,
        why = process::interrupted() => Err(why),
    };
    peers::clear(vec![Box::new(server)], base).await;
    report::print(&result?)
}

async fn measure(server: &Ilmenite) -> Result<String, String> {
    let mut conn = server.address()?.connect(Some(DATABASE)).await?;
    for nth in 0..TABLES {
        let row = |id: usize| format!("({id}, {}, {})", id * 7 % 1000, id % 100);
        let rows = Vec::from_iter((0..1000 + 200 * nth).map(row)).join(", ");
        for sql in [
            format!("CREATE TABLE t{nth} (id INT PRIMARY KEY, a INT, b INT, KEY (a))"),
            format!("INSERT INTO t{nth} VALUES {rows}"),
            format!("ANALYZE TABLE t{nth}"),
        ] {
            mysql::run(&mut conn, &sql).await?;
        }
    }
    let point = |value| format!("EXPLAIN SELECT b FROM t0 WHERE id = {value};");
    let mut lines = vec![line(&mut conn, "a point read".into(), point).await?];
    for tables in [8, TABLES] {
        for shape in [Shape::Chain, Shape::Star, Shape::Clique] {
            let name = format!("{tables} tables, {shape:?}");
            lines.push(line(&mut conn, name, |value| join(shape, tables, value)).await?);
        }
    }
    let header = ["µs, median (min to max)", "planning", "all of EXPLAIN"];
    Ok(report::table(&header.map(String::from), &lines))
}

/// Measures one query and returns its row of the report. `statement` builds the query for a given constant.
async fn line(
    conn: &mut Conn,
    name: String,
    statement: impl Fn(usize) -> String,
) -> Result<Vec<String>, String> {
    let (mut planning, mut whole, mut count, mut values) = (Vec::new(), Vec::new(), 1, 1..);
    // The first two rounds warm up the server and calibrate the batch size.
    for _ in 0..2 + ROUNDS {
        let text: String = values.by_ref().take(count).map(&statement).collect();
        let (before, began) = (planning_us(conn).await?, Instant::now());
        mysql::run(conn, &text).await?;
        let each = began.elapsed().as_secs_f64() / count as f64;
        whole.push(each * 1e6);
        planning.push((planning_us(conn).await? - before) / count as f64);
        count = (ROUND.as_secs_f64() / each).ceil().min(200.0) as usize;
    }
    Ok(vec![
        name,
        spread(planning.split_off(2)),
        spread(whole.split_off(2)),
    ])
}

/// Returns the total planning time of all EXPLAIN statements so far, in microseconds.
async fn planning_us(conn: &mut Conn) -> Result<f64, String> {
    let sql = "SELECT COALESCE(SUM(EXEC_COUNT * AVG_COMPILE_LATENCY), 0) / 1e3 FROM information_schema.statements_summary \
               WHERE DIGEST_TEXT LIKE 'explain %'";
    let sum = conn.query_first(sql).await.map_err(|e| format!("{sql}: {e}"))?;
    sum.ok_or_else(|| format!("{sql}: no row"))
}
