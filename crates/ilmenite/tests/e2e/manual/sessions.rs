//! Runs the example sessions of the tutorial and the README on a new server.
//!
//! Every `sql` block is executed. If a `text` block follows, it must show the result of the last statement as
//! the `mysql` client prints it.

use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};

use super::cli::help;
use super::page::repository;
use crate::support::{Server, run, text};

/// The columns whose values depend on timing, the machine or estimates. Only their names are compared.
const UNSTABLE: [&str; 7] = [
    "PHASE", "PERCENT", "rows", "filtered", "estRows", "estBytes", "info",
];

/// Returns the language and the contents of each fenced code block.
pub(super) fn code_blocks(page: &str) -> Vec<(&str, &str)> {
    let fenced = page.split("\n```").skip(1).step_by(2);
    fenced.filter_map(|block| block.split_once('\n')).collect()
}

/// Blanks the unstable values of a table whose first row holds the column names.
fn stable(mut table: Vec<Vec<String>>) -> Vec<Vec<String>> {
    if let Some((head, rows)) = table.split_first_mut() {
        for (name, cell) in rows.iter_mut().flat_map(|row| head.iter().zip(row)) {
            if UNSTABLE.contains(&name.as_str()) {
                cell.clear();
            }
        }
    }
    table
}

fn shown_result(block: &str) -> Vec<Vec<String>> {
    let lines = block
        .lines()
        .filter_map(|line| line.strip_prefix('|')?.strip_suffix('|'));
    let rows = lines.map(|line| line.split('|').map(|cell| cell.trim().to_owned()).collect());
    stable(rows.collect())
}

async fn actual_result(conn: &mut Conn, sql: &str) -> Vec<Vec<String>> {
    let rows: Vec<Row> = conn.query(sql).await.unwrap_or_else(|e| panic!("{sql}: {e}"));
    let mut table = Vec::new();
    if let Some(first) = rows.first() {
        table.push(
            first
                .columns_ref()
                .iter()
                .map(|c| c.name_str().into_owned())
                .collect(),
        );
    }
    for row in rows {
        table.push(
            row.unwrap()
                .iter()
                .map(|value| text(value).trim().to_owned())
                .collect(),
        );
    }
    stable(table)
}

/// Asserts that a query returns the documented result. With `may_lag`, repeats the query until it does.
pub(super) async fn check_result(conn: &mut Conn, sql: &str, shown: &str, may_lag: bool) {
    let shown = shown_result(shown);
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut actual = actual_result(conn, sql).await;
    while actual != shown && may_lag && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(50)).await;
        actual = actual_result(conn, sql).await;
    }
    assert_eq!(actual, shown, "{sql}");
}

async fn follow(path: &str) {
    let page = std::fs::read_to_string(repository().join(path)).expect("the page");
    let blocks = code_blocks(&page);
    let server = Server::start().await;
    let mut conn = server.connect().await;
    let mut checked = 0;
    for (at, (language, contents)) in blocks.iter().enumerate() {
        if *language == "sh" {
            // Only parse the documented command lines instead of running them, because the test's server
            // listens on different ports from those in the documentation.
            for args in contents.lines().filter_map(|line| line.strip_prefix("ilmenite ")) {
                help(&args.split(' ').chain(["--help"]).collect::<Vec<_>>()).await;
            }
        }
        if *language != "sql" {
            continue;
        }
        let mut statements = contents.split_terminator(';').map(str::trim).peekable();
        while let Some(sql) = statements.next() {
            match (statements.peek(), blocks.get(at + 1)) {
                (None, Some(("text", shown))) => {
                    // Jobs change state in the background.
                    check_result(&mut conn, sql, shown, sql.contains("information_schema.ddl_jobs")).await;
                    checked += 1;
                }
                _ => run(&mut conn, sql).await,
            }
        }
    }
    let outputs = page.matches("```text").count();
    assert!(
        checked > 0 && checked == outputs,
        "{path}: checked {checked} of {outputs} outputs"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn tutorial_gives_the_results_it_shows() {
    follow("docs/tutorial.md").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn readme_gives_the_results_it_shows() {
    follow("README.md").await;
}
