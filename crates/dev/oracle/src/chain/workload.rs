//! Runs the statements of one seed on the source of a chain. Many of them fail there, and are not logged.

use std::time::{Duration, Instant};

use super::programs;
use super::topology::{PATIENCE, rows};
use crate::client::{Client, Outcome, ServerEndpoint};
use crate::generator::Dialect;
use crate::history::statements::{Generator, PARENT};
use crate::history::table_definition::ParsedTableDefinition;
use crate::round::{Round, Theme};
use crate::tree::Style;

const HISTORY_STEPS: usize = 24;
/// The pause after each statement. It keeps statements in flight for most of the run, so that kills hit them.
const PAUSE: Duration = Duration::from_millis(40);

pub(super) fn database(seed: u64) -> String {
    format!("chain_{seed}")
}

struct Script {
    client: Client,
    /// The statements that succeeded, or whose connection was lost.
    statements: Vec<String>,
}

/// Runs a seed's statements in a new database, and returns those that may have changed it.
pub(super) async fn run(source: &ServerEndpoint, dialect: Dialect, seed: u64) -> Result<Vec<String>, String> {
    let database = database(seed);
    let mut script = Script {
        client: Client::new(source.clone()).with_patience(PATIENCE),
        statements: Vec::new(),
    };
    rows(source, &format!("CREATE DATABASE IF NOT EXISTS {database}")).await?;
    let using = format!("USE {database}");
    let themes = [
        Theme::Any,
        Theme::Ties,
        Theme::Any,
        Theme::Matrix,
        Theme::Any,
        Theme::Counter,
    ];
    if seed % 5 == 1 {
        script.greet(vec![using, "SET NAMES utf8mb4".into()]);
        for sql in programs::script(seed) {
            script.run(&sql).await?;
        }
    } else if seed.is_multiple_of(2) {
        script.greet(vec![using]);
        script.history(seed).await?;
    } else {
        let theme = themes[(seed / 2) as usize % themes.len()];
        let round = Round::new(seed, dialect, Some(theme), &[]);
        script.greet([vec![using], round.greeting(dialect)].concat());
        script.round(round).await?;
    }
    Ok(script.statements)
}

impl Script {
    fn greet(&mut self, greeting: Vec<String>) {
        self.statements.extend(greeting.iter().cloned());
        self.client.greet(greeting);
    }

    /// Runs a statement once. If the source was killed, waits until it is back.
    async fn run(&mut self, sql: &str) -> Result<Outcome, String> {
        let outcome = self.client.run(sql).await;
        match &outcome {
            Outcome::Done { .. } => self.statements.push(sql.to_owned()),
            Outcome::Rows(_) | Outcome::Error { .. } => return Ok(outcome),
            Outcome::Broken(problem) => {
                self.statements.push(format!("{sql} /* {problem} */"));
                let deadline = Instant::now() + PATIENCE;
                while !self.client.answers().await {
                    if Instant::now() > deadline {
                        return Err(format!("the source does not answer: {problem}"));
                    }
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
        tokio::time::sleep(PAUSE).await;
        Ok(outcome)
    }

    /// Runs the tables, views, writes and column changes of a round, without its queries.
    async fn round(&mut self, mut round: Round) -> Result<(), String> {
        while let Some(case) = round.next() {
            if case.is_change() {
                self.run(&case.subject[0].sql(Style::Plain)).await?;
            }
        }
        Ok(())
    }

    /// Runs schema changes and transactions on one table.
    async fn history(&mut self, seed: u64) -> Result<(), String> {
        let mut generator = Generator::new(seed);
        // A table without a key shows any transaction that is lost or applied twice.
        for sql in PARENT.into_iter().chain(["CREATE TABLE log (n int)"]) {
            self.run(sql).await?;
        }
        for step in 0..HISTORY_STEPS {
            let Outcome::Rows(shown) = self.run("SHOW CREATE TABLE t").await? else {
                self.run(&generator.create_table()).await?;
                continue;
            };
            let create = shown.into_iter().flatten().flatten().nth(1).unwrap_or_default();
            let shape = ParsedTableDefinition::parse(&create);
            let mut write = || generator.write(&shape);
            let (first, second, third) = (write(), write(), write());
            let logged = format!("INSERT INTO log VALUES ({})", step / 4);
            let (begin, commit) = ("BEGIN".to_owned(), "COMMIT".to_owned());
            let statements = match generator.chance.below(20) {
                0..=6 if step > 2 => vec![generator.alter(&shape), first],
                7..=9 => vec![begin, first, second, logged, third, commit],
                10 | 11 => {
                    let (savepoint, back) = ("SAVEPOINT s".into(), "ROLLBACK TO s".into());
                    vec![begin, first, savepoint, second, back, logged, commit]
                }
                12 => vec![begin, first, logged, "ROLLBACK".into()],
                13 if !shape.has_foreign_key => swap(&shape),
                14 => vec![
                    "DELETE FROM log LIMIT 1".into(),
                    "UPDATE log SET n = n + 1".into(),
                ],
                _ => vec![first, second, third],
            };
            for sql in statements {
                self.run(&sql).await?;
            }
        }
        Ok(())
    }
}

/// Returns statements that replace the table with a copy, as online schema change tools do.
fn swap(shape: &ParsedTableDefinition) -> Vec<String> {
    let names: Vec<&str> = shape
        .stored_columns()
        .map(|column| column.name.as_str())
        .collect();
    let names = names.join(", ");
    vec![
        "DROP TABLE IF EXISTS _t_new, _t_old".into(),
        "CREATE TABLE _t_new LIKE t".into(),
        format!("INSERT INTO _t_new ({names}) SELECT {names} FROM t"),
        "RENAME TABLE t TO _t_old, _t_new TO t".into(),
        "DROP TABLE _t_old".into(),
    ]
}
