//! Runs statements on the server under test and on the reference server, and compares their outcomes and
//! tables.

use super::known_differences;
use super::table_definition::ParsedTableDefinition;
use crate::client::{Client, Outcome, Row};

/// The reason that a history (a random sequence of operations on a table) ends early.
pub(super) enum HistoryStopReason {
    Difference(String),
    /// The tables have diverged for a reason in [`known_differences`].
    Explained(&'static str),
}

pub(super) type HistoryResult<T = ()> = Result<T, HistoryStopReason>;

/// The error codes that always indicate a bug: an internal error, and an index or value that fails
/// verification.
const FAULTS: [u16; 2] = [1105, 8223];

pub(super) struct ComparedServers {
    pub ours: Client,
    pub reference: Client,
    /// All statements executed so far, for the failure report.
    pub log: Vec<String>,
    /// The explanation for each statement that only the server under test rejected.
    pub refusals: Vec<&'static str>,
}

fn describe(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Rows(_) | Outcome::Done { .. } => "ok".into(),
        Outcome::Error { code, text } => format!("{code} {text}"),
        Outcome::Broken(text) => text.clone(),
    }
}

pub(super) fn succeeded(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Rows(_) | Outcome::Done { .. })
}

async fn rows(client: &mut Client, sql: &str) -> HistoryResult<Vec<Row>> {
    match client.run(sql).await {
        Outcome::Rows(rows) => Ok(rows),
        Outcome::Done { .. } => Ok(Vec::new()),
        failed => Err(HistoryStopReason::Difference(format!(
            "{sql}: {}",
            describe(&failed)
        ))),
    }
}

async fn create_table(client: &mut Client, table: &str) -> HistoryResult<String> {
    let shown = rows(client, &format!("SHOW CREATE TABLE {table}")).await?;
    Ok(shown.into_iter().flatten().flatten().nth(1).unwrap_or_default())
}

impl ComparedServers {
    /// Runs a statement only on the server under test, where it must succeed.
    pub(super) async fn on_ours(&mut self, sql: &str) -> HistoryResult<Vec<Row>> {
        self.log.push(format!("{sql}; -- Ilmenite only"));
        rows(&mut self.ours, sql).await
    }

    pub(super) async fn our_create_table(&mut self) -> HistoryResult<String> {
        create_table(&mut self.ours, "t").await
    }

    /// Runs a statement on both servers, and returns whether it succeeded.
    pub(super) async fn on_both(&mut self, sql: &str) -> HistoryResult<bool> {
        let outcome = self.ours.run(sql).await;
        self.follow(sql, outcome).await
    }

    /// Replays a statement on the reference server, given its outcome `ours` on the server under test. It
    /// must succeed on both servers or fail on both.
    pub(super) async fn follow(&mut self, sql: &str, ours: Outcome) -> HistoryResult<bool> {
        self.log.push(format!("{sql}; -- {}", describe(&ours)));
        match &ours {
            Outcome::Error { code, .. } if FAULTS.contains(code) => {
                return Err(HistoryStopReason::Difference(describe(&ours)));
            }
            Outcome::Broken(text) => return Err(HistoryStopReason::Difference(text.clone())),
            Outcome::Error { code, .. } => {
                if let Some(reason) = known_differences::our_refusal(*code) {
                    self.refusals.push(reason);
                    return Ok(false);
                }
            }
            _ => {}
        }
        let theirs = self.reference.run(sql).await;
        if succeeded(&ours) == succeeded(&theirs) {
            return Ok(succeeded(&ours));
        }
        // Check consistency first, because a known difference never excuses an inconsistent table.
        rows(&mut self.ours, "ADMIN CHECK TABLE t").await?;
        let table = ParsedTableDefinition::parse(&self.our_create_table().await?);
        Err(
            match known_differences::different_outcome(sql, &table, &ours, &theirs) {
                Some(reason) => HistoryStopReason::Explained(reason),
                None => HistoryStopReason::Difference(format!(
                    "Ilmenite: {}; reference: {}",
                    describe(&ours),
                    describe(&theirs)
                )),
            },
        )
    }

    /// Compares a table's definition and rows between the servers, and checks its indexes and constraints.
    pub(super) async fn compare(&mut self, table: &str) -> HistoryResult<ParsedTableDefinition> {
        let ours = ParsedTableDefinition::parse(&create_table(&mut self.ours, table).await?);
        let theirs = ParsedTableDefinition::parse(&create_table(&mut self.reference, table).await?);
        same("definitions", &ours.comparable, &theirs.comparable)?;
        let all = format!("SELECT * FROM {table}");
        let mut both = [
            rows(&mut self.ours, &all).await?,
            rows(&mut self.reference, &all).await?,
        ];
        both.iter_mut().for_each(|rows| rows.sort());
        same("rows", &both[0], &both[1])?;
        rows(&mut self.ours, &format!("ADMIN CHECK TABLE {table}")).await?;
        Ok(ours)
    }
}

fn same<T: PartialEq + std::fmt::Debug>(what: &str, ours: &[T], theirs: &[T]) -> HistoryResult {
    let only_in = |one: &[T], other: &[T]| {
        format!(
            "{:?}",
            one.iter()
                .filter(|item| !other.contains(item))
                .collect::<Vec<_>>()
        )
    };
    match ours == theirs {
        true => Ok(()),
        false => Err(HistoryStopReason::Difference(format!(
            "the {what} differ; only Ilmenite has {}, only the reference has {}",
            only_in(ours, theirs),
            only_in(theirs, ours)
        ))),
    }
}
