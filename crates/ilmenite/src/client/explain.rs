//! `ilmenite explain`: shows the plan of a schema change without running it.

use clap::Args;
use ilmenite_frontend::SCHEMA_CHANGE_VERBS;
use mysql_async::Row;
use mysql_async::prelude::Queryable;

use super::grid::{cell, grid};
use super::{ClientArgs, text};

/// Arguments of `ilmenite explain`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ExplainArgs {
    /// The DDL statement, such as 'ALTER TABLE orders ADD INDEX by_customer (customer_id)'
    statement: String,

    /// Default database for unqualified table names
    #[arg(long)]
    database: Option<String>,

    /// Print the plan as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    server: ClientArgs,
}

pub(crate) async fn run(args: ExplainArgs) -> Result<(), String> {
    let verb = args.statement.split_whitespace().next().unwrap_or_default();
    // Accept only DDL verbs. A statement that starts with ANALYZE would turn into EXPLAIN ANALYZE, which
    // executes it.
    if !SCHEMA_CHANGE_VERBS
        .iter()
        .any(|known| known.eq_ignore_ascii_case(verb))
    {
        return Err(format!(
            "the statement is not a schema change: it must begin with one of {}",
            SCHEMA_CHANGE_VERBS.join(", ")
        ));
    }
    let mut conn = args.server.connect(args.database.as_deref()).await?;
    let format = if args.json { "JSON" } else { "TRADITIONAL" };
    let explain = format!("EXPLAIN FORMAT = {format} {}", args.statement);
    // Prepare first to reject input with several statements, because every statement after the first would be
    // executed instead of explained.
    conn.prep(&explain).await.map_err(text)?;
    let rows: Vec<Row> = conn.query(explain).await.map_err(text)?;
    if args.json {
        let plan = rows.first().and_then(|row| row.get::<String, _>(0));
        println!("{}", plan.unwrap_or_default());
        return Ok(());
    }
    let columns = ["change", "how", "estRows", "estBytes", "info"];
    let rows: Vec<Vec<String>> = rows
        .iter()
        .map(|row| columns.iter().map(|column| cell(row, column)).collect())
        .collect();
    print!("{}", grid(&["CHANGE", "HOW", "ROWS", "BYTES", ""], &rows));
    Ok(())
}
