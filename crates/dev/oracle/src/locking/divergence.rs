//! Finds and classifies the first round in which two traces of a generated interleaving differ.
//!
//! Up to that round, both servers have run the same statements with the same results. Later rounds cannot be
//! compared, so they are left to the serial check.

use super::case::Interleaving;
use super::lock_model::{ContendedRecord, LockModel};
use super::session::StatementResult;
use super::trace::{StepTrace, Trace};
use super::verdict::LockVerdict;

pub(super) struct TracePair {
    pub case: Interleaving,
    pub ours: Trace,
    pub mysql: Trace,
    pub is_remote: bool,
}

impl TracePair {
    /// Returns the first round that differs, with the steps that differ in it.
    pub(super) fn first_difference(&self) -> Option<(usize, Vec<usize>)> {
        (0..self.mysql.rounds.len().min(self.ours.rounds.len())).find_map(|round| {
            let differs = |at: &usize| self.ours.result_at(*at, round) != self.mysql.result_at(*at, round);
            let steps: Vec<_> = (0..self.case.steps.len()).filter(differs).collect();
            (!steps.is_empty()).then_some((round, steps))
        })
    }

    pub(super) fn classify(&self) -> LockVerdict {
        if !self.is_remote
            && self
                .ours
                .steps
                .iter()
                .any(|step| step.sql == "COMMIT" && step.result.is_error())
        {
            return LockVerdict::FailedCommit;
        }
        if self
            .ours
            .steps
            .iter()
            .any(|step| step.result == StatementResult::LOCK_TIMEOUT)
        {
            return LockVerdict::ExtraDeadlock;
        }
        let verdict = match self.first_difference() {
            Some((round, steps)) => self.classify_round(round, &steps),
            None if self.ours.final_rows != self.mysql.final_rows => {
                self.classify_result(self.mysql.rounds.len())
            }
            None if self.mysql.steps.iter().any(StepTrace::waited) => LockVerdict::SameWithWaits,
            None => LockVerdict::Same,
        };
        match verdict {
            LockVerdict::ExtraWait if self.is_remote => LockVerdict::RemoteWait,
            LockVerdict::ExtraDeadlock if self.is_remote => LockVerdict::RemoteConflict,
            verdict => verdict,
        }
    }

    /// Returns whether MySQL itself ran a statement immediately for which the model requires a wait.
    pub(super) fn mysql_contradicts_model(&self) -> bool {
        let mut locking = self
            .mysql
            .transactions(&self.case)
            .into_iter()
            .flat_map(|transaction| transaction.steps);
        locking.any(|at| {
            let step = &self.mysql.steps[at];
            let model = self.model(step.started, at);
            !(step.waited() || step.result.is_error() || self.case.steps[at].never_waits())
                && (model.requires_wait(&ContendedRecord::default()) || model.inserts_into_locked_range())
        })
    }

    fn model(&self, round: usize, step: usize) -> LockModel<'_> {
        LockModel::new(&self.case, &self.mysql, &self.ours, round, step)
    }

    fn classify_round(&self, round: usize, steps: &[usize]) -> LockVerdict {
        let is_victim = |trace: &Trace, at| {
            trace
                .result_at(at, round)
                .is_some_and(StatementResult::is_deadlock)
        };
        let [our_victim, mysql_victim] =
            [&self.ours, &self.mysql].map(|trace| steps.iter().find(|at| is_victim(trace, **at)));
        let skips_required_wait = |at: &usize| {
            self.ours
                .result_at(*at, round)
                .is_some_and(|result| !result.is_error())
                && !self.case.steps[*at].never_waits()
                && self.model(round, *at).requires_wait(&ContendedRecord::default())
        };
        match (our_victim, mysql_victim) {
            (Some(_), Some(_)) => LockVerdict::OtherVictim,
            (Some(at), None) if self.mysql_detects_deadlock_later(round, *at) => LockVerdict::OtherVictim,
            (None, Some(_)) if steps.iter().any(skips_required_wait) => LockVerdict::MissingWait,
            (None, Some(_)) => LockVerdict::AvoidedDeadlock,
            (None, None) if self.is_race(round) && steps.iter().any(skips_required_wait) => {
                LockVerdict::MissingWait
            }
            _ if self.is_race(round) => LockVerdict::WakeOrder,
            (Some(at), None) => self
                .model(round, *at)
                .explain_extra_lock(None)
                .unwrap_or(LockVerdict::ExtraDeadlock),
            (None, None) => steps
                .iter()
                .map(|at| self.classify_step(round, *at))
                .max()
                .unwrap_or(LockVerdict::Same),
        }
    }

    /// Returns whether `step` and another statement wait on MySQL, and one of them later becomes a victim. InnoDB
    /// follows only one blocker of each waiter, so a second holder of a shared lock can hide a cycle until it ends.
    fn mysql_detects_deadlock_later(&self, round: usize, step: usize) -> bool {
        let waiting = &self.mysql.rounds[round].waiting;
        waiting.len() >= 2
            && waiting.contains_key(&step)
            && waiting
                .keys()
                .any(|at| self.mysql.steps[*at].result.is_deadlock())
    }

    /// Returns whether the round released locks while at least two statements were waiting.
    fn is_race(&self, round: usize) -> bool {
        let releases = |step: &StepTrace| {
            step.sql == "COMMIT" || step.sql.starts_with("ROLLBACK") || step.result.is_deadlock()
        };
        round > 0
            && self.mysql.rounds[round - 1].waiting.len() >= 2
            && self.mysql.finished_in(round).any(releases)
    }

    fn classify_step(&self, round: usize, step: usize) -> LockVerdict {
        let model = self.model(round, step);
        let (ours, mysql) = (&self.ours.steps[step].result, &self.mysql.steps[step].result);
        if let Some(lock) = self.mysql.rounds[round].waiting.get(&step) {
            return match lock.is_gap() {
                false if ours == mysql && model.may_fail_before(&ContendedRecord::of_lock(lock)) => {
                    LockVerdict::UnfinishedStatement
                }
                false => model.explain_missing_wait(&ContendedRecord::of_lock(lock)),
                true if self.is_remote => LockVerdict::RemoteGap,
                true if !ours.is_error() && model.inserts_into_locked_range() => LockVerdict::MissingWait,
                true => LockVerdict::WiderGap,
            };
        }
        if let Some(lock) = self.ours.rounds[round].waiting.get(&step) {
            return match model.explain_extra_wait(Some(lock.table.as_str()).filter(|table| !table.is_empty()))
            {
                // InnoDB looks for the children of a changed key before it locks the new key.
                LockVerdict::ExtraWait if ours == mysql && *ours == StatementResult::ROW_IS_REFERENCED => {
                    LockVerdict::UnfinishedStatement
                }
                LockVerdict::ExtraWait if self.has_resumed(step, round) => LockVerdict::ResumedStatement,
                verdict => verdict,
            };
        }
        let statement = &self.case.steps[step];
        let table = statement.scans.first().map(|range| range.table);
        if *mysql == StatementResult::NOWAIT_FAILURE {
            return model.explain_missing_wait(&ContendedRecord::of_row(table, None));
        }
        if *ours == StatementResult::NOWAIT_FAILURE {
            return model.explain_extra_wait(table);
        }
        if statement.sql.ends_with("SKIP LOCKED") && !ours.is_error() {
            let only_ours = ours.rows().iter().filter(|row| !mysql.rows().contains(row));
            let missing = only_ours
                .map(|row| model.explain_missing_wait(&ContendedRecord::of_row(table, Some(row))))
                .max();
            let extra = mysql
                .rows()
                .iter()
                .any(|row| !ours.rows().contains(row))
                .then(|| model.explain_extra_wait(table));
            // Under a LIMIT, skipping one row returns another, so one explanation covers both.
            let verdicts = missing.into_iter().chain(extra);
            let verdict = if statement.sql.contains("LIMIT") {
                verdicts.min()
            } else {
                verdicts.max()
            };
            return verdict.unwrap_or(LockVerdict::WrongResult);
        }
        self.classify_result(round)
    }

    /// Returns whether a step without gap locks has finished after a wait. Rows may have entered the part of
    /// its range that InnoDB had already scanned.
    fn has_resumed(&self, step: usize, round: usize) -> bool {
        let traced = &self.mysql.steps[step];
        traced.waited()
            && traced.finished <= round
            && !self.case.levels[self.case.steps[step].session].locks_gaps()
    }

    /// Classifies different results after equal waits. The cause may be in an earlier round, because the
    /// result of a write does not show the values that it wrote.
    fn classify_result(&self, round: usize) -> LockVerdict {
        if (0..round).any(|earlier| self.is_race(earlier)) {
            LockVerdict::WakeOrder
        } else if (0..self.case.steps.len()).any(|step| self.has_resumed(step, round)) {
            LockVerdict::ResumedStatement
        } else {
            LockVerdict::WrongResult
        }
    }
}
