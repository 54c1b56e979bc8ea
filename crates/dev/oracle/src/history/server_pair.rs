//! Runs statements on the server under test and on the reference server, and compares their outcomes and
//! tables.

use std::collections::BTreeMap;

use super::table_definition::ParsedTableDefinition;
use super::{known_differences, refusals};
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
    /// How often each known difference or permitted refusal applied, and each rare kind of step was reached.
    pub counts: BTreeMap<String, usize>,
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

pub(super) async fn rows(client: &mut Client, sql: &str) -> HistoryResult<Vec<Row>> {
    match client.run(sql).await {
        Outcome::Rows(rows) => Ok(rows),
        Outcome::Done { .. } => Ok(Vec::new()),
        failed => Err(HistoryStopReason::Difference(format!(
            "{sql}: {}",
            describe(&failed)
        ))),
    }
}

async fn create_table(client: &mut Client) -> HistoryResult<String> {
    let shown = rows(client, "SHOW CREATE TABLE t").await?;
    Ok(shown.into_iter().flatten().flatten().nth(1).unwrap_or_default())
}

impl ComparedServers {
    pub(super) fn count(&mut self, what: &str, count: usize) {
        *self.counts.entry(what.into()).or_default() += count;
    }

    /// Runs a statement only on the server under test, where it must succeed.
    pub(super) async fn on_ours(&mut self, sql: &str) -> HistoryResult<Vec<Row>> {
        self.log.push(format!("{sql}; -- Ilmenite only"));
        rows(&mut self.ours, sql).await
    }

    pub(super) async fn our_create_table(&mut self) -> HistoryResult<String> {
        create_table(&mut self.ours).await
    }

    /// Runs a statement on both servers, and returns whether it succeeded.
    pub(super) async fn on_both(&mut self, sql: &str) -> HistoryResult<bool> {
        let outcome = self.ours.run(sql).await;
        self.follow(sql, outcome).await
    }

    /// Adds a statement to the report, and fails if its outcome on the server under test is always a bug.
    pub(super) fn record(&mut self, sql: &str, ours: &Outcome) -> HistoryResult {
        self.log.push(format!("{sql}; -- {}", describe(ours)));
        match ours {
            Outcome::Error { code, .. } if !FAULTS.contains(code) => Ok(()),
            Outcome::Error { .. } | Outcome::Broken(_) => Err(HistoryStopReason::Difference(describe(ours))),
            Outcome::Rows(_) | Outcome::Done { .. } => Ok(()),
        }
    }

    /// Replays a statement on the reference server, given its outcome `ours` on the server under test. It
    /// must succeed on both servers or fail on both.
    pub(super) async fn follow(&mut self, sql: &str, ours: Outcome) -> HistoryResult<bool> {
        self.record(sql, &ours)?;
        if let Outcome::Error { code, text } = &ours
            && let Some(reason) = refusals::permitted(sql, *code, text)
        {
            self.count(&format!("refused: {reason}"), 1);
            return Ok(false);
        }
        let theirs = self.reference.run(sql).await;
        if succeeded(&ours) == succeeded(&theirs) {
            return Ok(succeeded(&ours));
        }
        // Check consistency first, because a known difference never excuses an inconsistent table.
        rows(&mut self.ours, "ADMIN CHECK TABLE t").await?;
        let table = ParsedTableDefinition::parse(&self.our_create_table().await?);
        Err(
            match known_differences::different_outcome(sql, &table, (&ours, &theirs), &mut self.reference)
                .await
            {
                Some(reason) => HistoryStopReason::Explained(reason),
                None => HistoryStopReason::Difference(format!(
                    "Ilmenite: {}; reference: {}",
                    describe(&ours),
                    describe(&theirs)
                )),
            },
        )
    }

    /// Compares the definition and rows of `t` between the servers, and checks its indexes and constraints.
    pub(super) async fn compare(&mut self) -> HistoryResult<ParsedTableDefinition> {
        let ours = ParsedTableDefinition::parse(&create_table(&mut self.ours).await?);
        let their_create = create_table(&mut self.reference).await?;
        if let Some(reason) = known_differences::in_definition(&their_create) {
            return Err(HistoryStopReason::Explained(reason));
        }
        let theirs = ParsedTableDefinition::parse(&their_create);
        same("definitions", &ours.comparable, &theirs.comparable)?;
        let all = "SELECT * FROM t";
        let mut both = [
            rows(&mut self.ours, all).await?,
            rows(&mut self.reference, all).await?,
        ];
        both.iter_mut().for_each(|rows| rows.sort());
        same("rows", &both[0], &both[1])?;
        rows(&mut self.ours, "ADMIN CHECK TABLE t").await?;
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
