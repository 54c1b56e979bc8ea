//! Runs one schema change or undo, possibly under a concurrent writer, and checks its outcome.
//!
//! A change takes effect at an unknown point in the writer's sequence. The model tries every point, and keeps
//! all results that have the server's rows as *candidates*. They differ only in their retained values.

use std::cell::Cell;
use std::time::Duration;

use super::rows::{Change, Contents};
use super::schema::Key;
use super::steps::UndoHistory;
use super::writes::Write;
use crate::client::{Client, Outcome};

/// The errors of a row that violates a type or a constraint.
pub(super) const ROW_ERRORS: [u16; 15] = [
    1048, 1062, 1138, 1263, 1264, 1265, 1292, 1364, 1366, 1406, 1451, 1452, 1526, 1690, 3819,
];
/// The errors of a write that names an object of the other definition, or that must be retried.
const RACE_ERRORS: [u16; 5] = [1054, 1146, 1213, 1412, 3105];
/// An internal error, a failed verification and a syntax error, which no invalid definition justifies.
const FAULTS: [u16; 3] = [1105, 8223, 1064];

#[derive(Debug)]
pub(super) struct Failure {
    pub code: u16,
    pub message: String,
}

/// Returns a statement's error, which ADMIN statements report in a result row.
pub(super) fn failure_of(outcome: Outcome) -> Result<Option<Failure>, String> {
    if let Outcome::Error { code, text } = outcome {
        return Ok(Some(Failure { code, message: text }));
    }
    let mut cells = outcome.into_rows()?.into_iter().flatten().flatten();
    Ok(cells.find_map(|cell| {
        let (code, message) = cell.strip_prefix("error: [ddl:")?.split_once(']')?;
        Some(Failure {
            code: code.parse().ok()?,
            message: message.into(),
        })
    }))
}

/// Runs each write in a short transaction. The job waits for it, so the writes meet many schema states.
async fn write_until(
    client: &mut Client,
    writes: Vec<Write>,
    is_over: &Cell<bool>,
    pause: Duration,
) -> Vec<(Write, Outcome)> {
    let mut outcomes = Vec::new();
    for write in writes.into_iter().take_while(|_| !is_over.get()) {
        client.run("BEGIN").await;
        let written = client.run(&write.sql()).await;
        tokio::time::sleep(pause).await;
        let committed = client.run("COMMIT").await;
        outcomes.push((
            write,
            if matches!(written, Outcome::Done { .. }) {
                committed
            } else {
                written
            },
        ));
    }
    outcomes
}

impl UndoHistory<'_> {
    /// Runs a statement for which the model has no valid definition.
    pub(super) async fn expect_refusal(&mut self, sql: &str, reason: &str) -> Result<Failure, String> {
        match self.attempt(sql).await? {
            Some(failure) if !FAULTS.contains(&failure.code) => {
                self.check_unchanged().await?;
                Ok(failure)
            }
            other => Err(format!(
                "the model expects a refusal ({reason}), but the error is {other:?}"
            )),
        }
    }

    pub(super) async fn check_unchanged(&mut self) -> Result<(), String> {
        let shown = self.shown.clone();
        self.read_definitions(&self.schema.clone()).await?;
        match self.shown == shown {
            true => self.compare_rows().await,
            false => Err(format!(
                "the definitions changed from {shown:?} to {:?}",
                self.shown
            )),
        }
    }

    /// Runs `sql` concurrently with `writes`, and returns its error and the committed writes.
    async fn overlap(
        &mut self,
        sql: &str,
        writes: Vec<Write>,
    ) -> Result<(Option<Failure>, Vec<Write>), String> {
        let is_over = Cell::new(false);
        let pause = Duration::from_millis(*self.generator.rng.pick(&[1, 5, 20]));
        let change = async {
            let outcome = self.client.run(sql).await;
            is_over.set(true);
            outcome
        };
        let (outcome, written) = tokio::join!(change, write_until(&mut self.writer, writes, &is_over, pause));
        let failure = self.record(sql, outcome)?;
        self.warnings = self
            .query("SHOW WARNINGS")
            .await?
            .into_iter()
            .filter_map(|mut row| row.pop()?)
            .collect();
        let mut committed = Vec::new();
        for (write, outcome) in written {
            match self.record(&format!("/* concurrent */ {}", write.sql()), outcome)? {
                None => committed.push(write),
                Some(Failure { code, .. }) if ROW_ERRORS.contains(&code) || RACE_ERRORS.contains(&code) => {
                    self.count("writes: concurrent, rejected", 1)
                }
                Some(failure) => return Err(format!("a concurrent write failed: {failure:?}")),
            }
        }
        self.count("writes: concurrent, committed", committed.len());
        Ok((failure, committed))
    }

    /// Runs a statement that must make the first of the `alternatives` that the rows allow. Returns its error.
    pub(super) async fn execute(
        &mut self,
        sql: &str,
        alternatives: &[Change],
        has_writer: bool,
    ) -> Result<Option<Failure>, String> {
        let first = &alternatives[0];
        let writes = match has_writer {
            true => self
                .generator
                .concurrent_writes(first, &self.candidates[0].tables),
            false => Vec::new(),
        };
        let (failure, writes) = self.overlap(sql, writes).await?;
        // Each element has the rows just before the change, and the writes that follow the change.
        let mut points: Vec<(Contents, &[Write])> = Vec::new();
        for candidate in &self.candidates {
            let splits = (0..=writes.len()).map(|at| writes.split_at(at));
            points.extend(
                splits.map_while(|(early, late)| Some((candidate.written(&self.schema, early).ok()?, late))),
            );
        }
        let violation = |change: &Change| points.iter().find_map(|(rows, _)| rows.changed(change).err());
        if let Some(failure) = &failure {
            let is_violated = ROW_ERRORS.contains(&failure.code)
                && alternatives.iter().all(|change| violation(change).is_some());
            let reason = violation(first)
                .filter(|_| is_violated)
                .ok_or_else(|| format!("no row justifies {failure:?}"))?;
            let what = if first.undoes.is_some() { "undo" } else { "change" };
            self.count(&format!("{what} failed: {reason}"), 1);
            self.candidates = points
                .into_iter()
                .filter(|(_, late)| late.is_empty())
                .map(|(rows, _)| rows)
                .collect();
            self.check_unchanged().await?;
        } else {
            let shown_before = self.shown.clone();
            self.read_definitions(&first.after).await?;
            let fallback = alternatives[1..]
                .iter()
                .find(|change| violation(first).is_some() && self.compare_definitions(&change.after).is_ok());
            self.count(
                "undo: column restored without its constraints",
                usize::from(fallback.is_some()),
            );
            let change = fallback.unwrap_or(first);
            self.compare_definitions(&change.after)?;
            if let Some(at) = first.table {
                let is_omitted = |key: &&Key| change.after[at].keys.iter().all(|kept| kept.id != key.id);
                for omitted in first.after[at].keys.iter().filter(is_omitted) {
                    let mut with_key = change.clone();
                    with_key.after[at].keys.push(omitted.clone());
                    violation(&with_key).ok_or_else(|| format!("no row justifies omitting {omitted:?}"))?;
                }
            }
            self.candidates = points
                .iter()
                .filter_map(|(rows, late)| rows.changed(change).ok()?.written(&change.after, late).ok())
                .collect();
            if self.candidates.is_empty() {
                return Err(format!(
                    "the statement or a concurrent write should have failed: {:?}",
                    violation(change)
                ));
            }
            self.schema = change.after.clone();
            self.compare_rows().await?;
            self.remember(change, shown_before).await?;
        }
        if let Some(at) = first.table {
            self.check_table(at).await?;
        }
        Ok(failure)
    }
}
