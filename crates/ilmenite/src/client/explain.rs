//! `ilmenite explain`: shows the plan of a schema change without running it, or checks migration files.
//!
//! `migration_files` finds and reads the files, and `check` has the server preview them and prints the report.

mod check;
mod migration_files;

use std::path::PathBuf;

use clap::Args;
use ilmenite_frontend::SCHEMA_CHANGE_VERBS;
use mysql_async::Row;
use mysql_async::prelude::Queryable;

use super::grid::{cell, grid};
use super::{ClientArgs, text};
use check::{FindingKind, check};
use migration_files::MigrationFiles;

/// Arguments of `ilmenite explain`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ExplainArgs {
    /// The DDL statement, such as 'ALTER TABLE orders ADD INDEX by_customer (customer_id)'
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    statement: Option<String>,

    /// Check the statements of SQL files in order, and exit with 1 if there are findings. A directory stands for
    /// its files in version order, and - for standard input
    #[arg(long, value_name = "PATH", num_args = 1..)]
    file: Vec<PathBuf>,

    /// Also scan the rows, and list those that would fail a change
    #[arg(long)]
    validate: bool,

    /// Kinds of finding that do not fail the check, separated by commas
    #[arg(
        long,
        value_name = "KIND",
        value_enum,
        value_delimiter = ',',
        ignore_case = true
    )]
    allow: Vec<FindingKind>,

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
    let Some(statement) = &args.statement else {
        return check(&args, MigrationFiles::read(&args.file)?).await;
    };
    if args.validate || !args.allow.is_empty() {
        return check(&args, MigrationFiles::of_statement(statement)).await;
    }
    let verb = statement.split_whitespace().next().unwrap_or_default();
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
    let explain = format!("EXPLAIN FORMAT = {format} {statement}");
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
