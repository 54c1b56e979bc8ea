//! The record of one run of an interleaving.
//!
//! Time is counted in *rounds*. A round issues one statement, and ends when every session is idle or waits
//! for a lock.

use std::collections::BTreeMap;

use super::case::{Interleaving, Isolation, StepExpectation};
use super::session::StatementResult;
use super::waits::AwaitedLock;
use crate::client::Row;

#[derive(Debug, Default)]
pub(super) struct Trace {
    pub steps: Vec<StepTrace>,
    pub rounds: Vec<TraceRound>,
    pub final_rows: StatementResult,
}

#[derive(Debug, Clone, Default)]
pub(super) struct StepTrace {
    /// The statement after the substitution of variables.
    pub sql: String,
    pub started: usize,
    pub finished: usize,
    pub result: StatementResult,
}

impl StepTrace {
    pub(super) fn waited(&self) -> bool {
        self.finished > self.started
    }
}

#[derive(Debug, Default)]
pub(super) struct TraceRound {
    /// The steps that wait at the end of the round.
    pub waiting: BTreeMap<usize, AwaitedLock>,
    /// The rows of the final query at the start of the round, if the runner records them.
    pub committed_rows: Vec<Row>,
    pub dirty_rows: Vec<Row>,
}

/// An explicit transaction or an autocommit statement.
#[derive(Debug, Default)]
pub(super) struct TracedTransaction {
    pub session: usize,
    /// The steps that take locks.
    pub steps: Vec<usize>,
    /// The steps that a rollback to a savepoint has undone.
    pub undone: Vec<usize>,
    pub started: usize,
    pub finished: usize,
    pub is_committed: bool,
}

impl Trace {
    pub(super) fn observed(&self, step: usize) -> StepExpectation {
        let lock = self.rounds[self.steps[step].started].waiting.get(&step);
        StepExpectation {
            waits: lock.is_some(),
            waits_for_gap: lock.is_some_and(AwaitedLock::is_gap),
            result: self.steps[step].result.to_string(),
        }
    }

    /// Returns the step's result if it is known at the end of `round`.
    pub(super) fn result_at(&self, step: usize, round: usize) -> Option<&StatementResult> {
        (self.steps[step].finished <= round).then_some(&self.steps[step].result)
    }

    pub(super) fn finished_in(&self, round: usize) -> impl Iterator<Item = &StepTrace> {
        self.steps.iter().filter(move |step| step.finished == round)
    }

    pub(super) fn transactions(&self, case: &Interleaving) -> Vec<TracedTransaction> {
        (0..case.levels.len())
            .flat_map(|session| self.transactions_of(case, session))
            .collect()
    }

    fn transactions_of(&self, case: &Interleaving, session: usize) -> Vec<TracedTransaction> {
        let (mut all, mut open) = (Vec::new(), None);
        let (mut is_explicit, mut savepoints) = (false, BTreeMap::new());
        for (at, step) in self.steps.iter().enumerate() {
            if case.steps[at].session != session || step.result == StatementResult::Skipped {
                continue;
            }
            let (sql, started) = (step.sql.as_str(), step.started);
            let current = open.get_or_insert_with(|| TracedTransaction {
                session,
                started,
                ..Default::default()
            });
            let begins = sql == "BEGIN" || sql.starts_with("START TRANSACTION");
            let locks_reads = is_explicit && case.levels[session] == Isolation::Serializable;
            let last_word = sql.rsplit(' ').next();
            match sql.split(' ').next().unwrap_or_default() {
                "SAVEPOINT" => drop(savepoints.insert(last_word, current.steps.len())),
                "ROLLBACK" => {
                    let undone = savepoints
                        .get(&last_word)
                        .and_then(|count| current.steps.get(*count..));
                    current.undone.extend(undone.unwrap_or_default());
                }
                "BEGIN" | "START" | "COMMIT" | "SET" | "RELEASE" => {}
                "SELECT" if !(locks_reads || sql.contains(" FOR ") || sql.contains(" LOCK IN ")) => {}
                _ => current.steps.push(at),
            }
            let aborts = sql == "ROLLBACK" || step.result.is_deadlock();
            if begins || aborts || sql == "COMMIT" || !is_explicit {
                (current.finished, current.is_committed) = (step.finished, !aborts);
                all.extend(open.take().filter(|ended| !ended.steps.is_empty()));
                savepoints.clear();
                is_explicit = begins;
            }
        }
        all
    }
}
