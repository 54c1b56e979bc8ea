//! Measures the time to undo DROP INDEX, and write throughput on a table with an index whose publication is
//! postponed.

use std::time::{Duration, Instant};

use clap::Args;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};

use super::table::Table;
use crate::peers::{DATABASE, Ilmenite, mysql};
use crate::report;
use crate::stats::spread;
use crate::workload::Index;

#[derive(Debug, Args)]
pub(super) struct UndoArgs {
    #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(10..))]
    rows: u64,
}

const ROUNDS: usize = 5;
/// The duration of each client run.
const TURN: Duration = Duration::from_secs(3);

pub(super) async fn run(server: &Ilmenite, args: &UndoArgs) -> Result<String, String> {
    let mut conn = server.address()?.connect(Some(DATABASE)).await?;
    let table = Table::load(server, args.rows).await?;
    table.build(Index::K).await?;
    mysql::run(&mut conn, "SET ilmenite_ddl_undo_hours = 1").await?;
    let mut undo_ms = Vec::new();
    for _ in 0..ROUNDS {
        mysql::run(&mut conn, &Index::K.drop_mysql(&table.name)).await?;
        let undo = format!("ADMIN UNDO DDL JOBS {}", newest_job(&mut conn).await?);
        let began = Instant::now();
        mysql::run(&mut conn, &undo).await?;
        undo_ms.push(began.elapsed().as_secs_f64() * 1000.0);
        // This query fails if the index was not restored.
        table
            .run(&format!("SELECT k FROM {} FORCE INDEX (i_k) LIMIT 1", table.name))
            .await?;
    }

    // Alternate between two nearly identical tables. One has a public index. The other has an index that is
    // fully built but not yet visible to queries, because its publication is postponed.
    let public = Table::load(server, args.rows / 10).await?;
    let postponed = Table::load(server, args.rows / 10 + 1).await?;
    public.build(Index::K).await?;
    mysql::run(&mut conn, "SET ilmenite_ddl_postpone_publish = ON").await?;
    mysql::run(&mut conn, &Index::K.add_mysql(&postponed.name, "")).await?;
    postponed.settle().await;
    let mut ratios = Vec::new();
    for round in 0..2 * ROUNDS {
        let mut rates = [0.0; 2];
        for at in [round % 2, 1 - round % 2] {
            rates[at] = [&public, &postponed][at]
                .work_for(TURN, None)
                .await?
                .transactions_per_s;
        }
        ratios.push(rates[1] / rates[0]);
    }
    let rows = report::thousands(args.rows);
    Ok(report::table(
        &[String::new(), "median (min to max)".into()],
        &[
            vec![format!("undo of DROP INDEX on {rows} rows, ms"), spread(undo_ms)],
            vec![
                "throughput with a postponed index, × with a public index".into(),
                spread(ratios),
            ],
        ],
    ))
}

async fn newest_job(conn: &mut Conn) -> Result<i64, String> {
    let row: Option<Row> = conn
        .query_first("ADMIN SHOW DDL JOBS 1")
        .await
        .map_err(|e| e.to_string())?;
    Ok(row
        .and_then(|row| row.get("JOB_ID"))
        .ok_or("ADMIN SHOW DDL JOBS returned no job")?)
}
