//! `ilmenite explain`: shows the plan of a schema change without running it, or checks migration files.

use std::path::PathBuf;

use clap::Args;
use ilmenite_frontend::SCHEMA_CHANGE_VERBS;
use ilmenite_migration_files::{MigrationFiles, MigrationScript};
use mysql_async::Row;
use mysql_async::prelude::Queryable;

use super::grid::{cell, grid};
use super::migration::{CheckArgs, FindingKind, check, print};
use super::{ClientArgs, text};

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

    #[command(flatten)]
    check: CheckArgs,

    /// Print the plan as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    server: ClientArgs,
}

/// Prints the report, and fails if it has a finding that is not allowed.
async fn check_files(
    args: &ExplainArgs,
    scripts: &[MigrationScript],
    skipped: &[String],
) -> Result<(), String> {
    let mut options = args.check.clone();
    // The files may be meant for a tool that rolls nothing back.
    options.allow.push(FindingKind::Irreversible);
    let mut conn = args.server.connect(options.database.as_deref()).await?;
    let report = check(
        &mut conn,
        ("explain", &options),
        &Vec::from_iter(scripts),
        skipped,
    )
    .await?;
    print(&if args.json {
        format!("{:#}\n", report.json)
    } else {
        report.to_text() + "Nothing was changed.\n"
    })?;
    report.verdict()
}

pub(crate) async fn run(args: ExplainArgs) -> Result<(), String> {
    let Some(statement) = &args.statement else {
        let files = MigrationFiles::read(&args.file, &args.check.placeholder)?.without_history()?;
        return check_files(&args, &files.scripts, &files.skipped).await;
    };
    if args.check.validate || !args.check.allow.is_empty() {
        return check_files(&args, &[MigrationScript::of_statement(statement)], &[]).await;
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
    let mut conn = args.server.connect(args.check.database.as_deref()).await?;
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
