//! Compares full-text searches with a reference server. Each seed creates a table with a random collation,
//! parser and documents, and then alternates between changes and searches.
//!
//! InnoDB's relevance depends on its history: it counts the words of deleted rows, estimates the number of
//! rows, and reads new words from a cache in another order. The reference therefore rebuilds its table after
//! each round of changes. The server under test never does, so its incremental index maintenance is tested.

mod generator;
mod known_differences;
mod search_strings;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use mysql_async::Value;

use crate::client::{Client, Outcome, Row};
use crate::seeded_run::SeededRunSettings;
use crate::server::Server;
use generator::{Generator, Search};

/// The number of seeds after which the server under test is restarted, because it retains dropped tables.
const SEEDS_PER_SERVER: usize = 200;
const ROUNDS: usize = 3;
const SEARCHES_PER_ROUND: usize = 100;
/// The statement timeout, which allows for schema changes on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);

#[derive(Default)]
struct Tally {
    tables: usize,
    searches: usize,
    /// The number of searches that returned rows.
    with_rows: usize,
    /// The number of searches that failed on both servers.
    errors: usize,
    explained: BTreeMap<&'static str, usize>,
}

/// Runs the seeds, prints a summary, and returns a script for each unexplained difference.
pub async fn fulltext(settings: SeededRunSettings) -> Result<Vec<String>, String> {
    let reference = match &settings.mysqld {
        Some(mysqld) => Server::peer(Some(mysqld)).await?.0,
        None => Server::ilmenite(&settings.server).await?,
    };
    let (began, mut tally, mut differences) = (Instant::now(), Tally::default(), Vec::new());
    let mut servers = Vec::new();
    for seed in settings.seeds.take_while(|_| began.elapsed() < settings.duration) {
        if tally.tables.is_multiple_of(SEEDS_PER_SERVER) {
            servers = Server::start(&settings.server, &settings.store, 1).await?;
        }
        let node = servers.last().ok_or("no server was started")?;
        let mut comparison = Comparison {
            ours: Client::ours(node.place.clone()).with_patience(PATIENCE),
            reference: Client::new(reference.place.clone()).with_patience(PATIENCE),
            generator: Generator::new(seed),
            is_mysql: settings.mysqld.is_some(),
            script: Vec::new(),
            tally: &mut tally,
        };
        if let Err(difference) = comparison.run(&format!("fulltext_{seed}")).await {
            let report = format!("{}\n-- seed {seed}: {difference}\n", comparison.script.join("\n"));
            println!("\n{report}");
            differences.push(report);
        }
        tally.tables += 1;
    }
    println!(
        "{} tables, {} searches ({} with rows, {} errors), {} unexplained differences",
        tally.tables,
        tally.searches,
        tally.with_rows,
        tally.errors,
        differences.len()
    );
    for (reason, count) in tally.explained {
        println!("{count:>8} explained: {reason}");
    }
    crate::search::record_severe("fulltext", differences)
}

struct Comparison<'t> {
    ours: Client,
    reference: Client,
    generator: Generator,
    is_mysql: bool,
    /// The statements that reproduce the current table on either server.
    script: Vec<String>,
    tally: &'t mut Tally,
}

impl Comparison<'_> {
    /// Runs one seed in a new database. Returns a description of the first unexplained difference.
    async fn run(&mut self, database: &str) -> Result<(), String> {
        let greeting = vec![
            "SET NAMES utf8mb4".to_owned(),
            format!("CREATE DATABASE IF NOT EXISTS {database} COLLATE utf8mb4_0900_ai_ci"),
            format!("USE {database}"),
        ];
        self.script.push(format!("{};", greeting[0]));
        self.ours.greet(greeting.clone());
        self.reference.greet(greeting);
        let result = self.rounds().await;
        for client in [&mut self.ours, &mut self.reference] {
            client.run(&format!("DROP DATABASE {database}")).await;
        }
        result
    }

    async fn rounds(&mut self) -> Result<(), String> {
        for sql in self.generator.setup() {
            self.change(&sql).await?;
        }
        for round in 1..=ROUNDS {
            for sql in self.generator.rebuild(self.is_mysql) {
                self.script.push(format!("{sql}; -- reference only"));
                succeed(&mut self.reference, &sql).await?;
            }
            for _ in 0..SEARCHES_PER_ROUND {
                let search = self.generator.search();
                self.search(&search).await?;
            }
            if round < ROUNDS {
                for sql in self.generator.changes() {
                    self.change(&sql).await?;
                }
            }
        }
        succeed(&mut self.ours, "ADMIN CHECK TABLE t").await.map(drop)
    }

    /// Runs a statement that must succeed on both servers, and change the same number of rows.
    async fn change(&mut self, sql: &str) -> Result<(), String> {
        self.script.push(format!("{sql};"));
        let ours = succeed(&mut self.ours, sql).await?;
        let theirs = succeed(&mut self.reference, sql).await?;
        match ours == theirs || sql.starts_with("ALTER") {
            true => Ok(()),
            false => Err(format!("Ilmenite changed {ours} rows, the reference {theirs}")),
        }
    }

    async fn search(&mut self, search: &Search) -> Result<(), String> {
        let ours = match &search.prepared {
            Some(sql) => {
                let text = Value::from(search.strings[0].as_str());
                self.ours.execute(sql, vec![text; sql.matches('?').count()]).await
            }
            None => self.ours.run(&search.sql).await,
        };
        let theirs = self.reference.run(&search.sql).await;
        self.tally.searches += 1;
        self.tally.with_rows += usize::from(matches!(&ours, Outcome::Rows(rows) if !rows.is_empty()));
        let difference = match (ours, theirs) {
            (Outcome::Rows(ours), Outcome::Rows(theirs)) => {
                let Some(difference) = different_rows(ours, theirs, search.is_ordered) else {
                    return Ok(());
                };
                let known = known_differences::explain(&self.generator.table, search);
                if let Some(reason) = known.filter(|_| self.is_mysql) {
                    *self.tally.explained.entry(reason).or_default() += 1;
                    return Ok(());
                }
                difference
            }
            (Outcome::Error { code, .. }, Outcome::Error { code: other, .. })
                if code == other && code != 1105 =>
            {
                self.tally.errors += 1;
                return Ok(());
            }
            (ours, theirs) => format!("Ilmenite: {ours:?}; reference: {theirs:?}"),
        };
        let protocol = if search.prepared.is_some() {
            " -- prepared"
        } else {
            ""
        };
        self.script.push(format!("{};{protocol}", search.sql));
        Err(difference)
    }
}

/// Runs a statement that must succeed, and returns the number of affected rows.
async fn succeed(client: &mut Client, sql: &str) -> Result<u64, String> {
    match client.run(sql).await {
        Outcome::Rows(_) => Ok(0),
        Outcome::Done { affected } => Ok(affected),
        failed => Err(format!("{sql}: {failed:?}")),
    }
}

/// Describes the first difference between two results. Unordered results must start with a unique key.
fn different_rows(mut ours: Vec<Row>, mut theirs: Vec<Row>, is_ordered: bool) -> Option<String> {
    if !is_ordered {
        ours.sort();
        theirs.sort();
    }
    let differs = |at: &usize| match (ours.get(*at), theirs.get(*at)) {
        (Some(a), Some(b)) => !a
            .iter()
            .zip(b)
            .all(|(a, b)| is_same_value(a.as_deref(), b.as_deref())),
        _ => true,
    };
    let at = (0..ours.len().max(theirs.len())).find(differs)?;
    Some(format!(
        "Ilmenite has {} rows, the reference {}; row {at} is {:?} and {:?}",
        ours.len(),
        theirs.len(),
        ours.get(at),
        theirs.get(at)
    ))
}

/// Compares two values. A relevance is a sum of 32-bit floats, whose last digit depends on their order.
fn is_same_value(a: Option<&str>, b: Option<&str>) -> bool {
    let relevance = |text: Option<&str>| text.filter(|text| text.contains('e'))?.parse::<f64>().ok();
    match (relevance(a), relevance(b)) {
        (Some(a), Some(b)) => (a == 0.0) == (b == 0.0) && (a - b).abs() <= 1e-6 * (1.0 + a.abs()),
        _ => a == b,
    }
}
