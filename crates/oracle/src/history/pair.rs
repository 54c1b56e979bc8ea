//! Runs statements on the server under test and on the reference server, and compares their outcomes and
//! tables.

use super::known;
use super::shape::Shape;
use crate::client::{Client, Outcome, Row};

/// The reason that a history ends early.
pub(super) enum Stop {
    Difference(String),
    /// The tables have diverged for a reason in [`known`].
    Explained(&'static str),
}

pub(super) type Checked<T = ()> = Result<T, Stop>;

/// The error codes that always indicate a bug: an internal error, and an index or value that fails
/// verification.
const FAULTS: [u16; 2] = [1105, 8223];

pub(super) struct Pair {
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

async fn rows(client: &mut Client, sql: &str) -> Checked<Vec<Row>> {
    match client.run(sql).await {
        Outcome::Rows(rows) => Ok(rows),
        Outcome::Done { .. } => Ok(Vec::new()),
        failed => Err(Stop::Difference(format!("{sql}: {}", describe(&failed)))),
    }
}

async fn create_table(client: &mut Client, table: &str) -> Checked<String> {
    let shown = rows(client, &format!("SHOW CREATE TABLE {table}")).await?;
    Ok(shown.into_iter().flatten().flatten().nth(1).unwrap_or_default())
}

impl Pair {
    /// Runs a statement only on the server under test, where it must succeed.
    pub(super) async fn on_ours(&mut self, sql: &str) -> Checked<Vec<Row>> {
        self.log.push(format!("{sql}; -- Ilmenite only"));
        rows(&mut self.ours, sql).await
    }

    pub(super) async fn our_create_table(&mut self) -> Checked<String> {
        create_table(&mut self.ours, "t").await
    }

    /// Runs a statement on both servers, and returns whether it succeeded.
    pub(super) async fn on_both(&mut self, sql: &str) -> Checked<bool> {
        let outcome = self.ours.run(sql).await;
        self.follow(sql, outcome).await
    }

    /// Replays a statement on the reference server, given its outcome `ours` on the server under test. It
    /// must succeed on both servers or fail on both.
    pub(super) async fn follow(&mut self, sql: &str, ours: Outcome) -> Checked<bool> {
        self.log.push(format!("{sql}; -- {}", describe(&ours)));
        match &ours {
            Outcome::Error { code, .. } if FAULTS.contains(code) => {
                return Err(Stop::Difference(describe(&ours)));
            }
            Outcome::Broken(text) => return Err(Stop::Difference(text.clone())),
            Outcome::Error { code, .. } => {
                if let Some(reason) = known::our_refusal(*code) {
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
        let table = Shape::parse(&self.our_create_table().await?);
        Err(match known::different_outcome(sql, &table, &ours, &theirs) {
            Some(reason) => Stop::Explained(reason),
            None => Stop::Difference(format!(
                "Ilmenite: {}; reference: {}",
                describe(&ours),
                describe(&theirs)
            )),
        })
    }

    /// Compares a table's definition and rows between the servers, and checks its indexes and constraints.
    pub(super) async fn compare(&mut self, table: &str) -> Checked<Shape> {
        let ours = Shape::parse(&create_table(&mut self.ours, table).await?);
        let theirs = Shape::parse(&create_table(&mut self.reference, table).await?);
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

fn same<T: PartialEq + std::fmt::Debug>(what: &str, ours: &[T], theirs: &[T]) -> Checked {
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
        false => Err(Stop::Difference(format!(
            "the {what} differ; only Ilmenite has {}, only the reference has {}",
            only_in(ours, theirs),
            only_in(theirs, ours)
        ))),
    }
}
