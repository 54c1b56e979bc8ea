//! Decides whether a wait that only one server has is permitted.
//!
//! The model uses the ranges that the statements ask for, the rows that MySQL had before each round, and the
//! lock that was awaited. A wait is *required* if the statement's range contains a row that another open
//! transaction has written or has certainly locked. Nothing excuses the lack of a required wait. Every other
//! difference needs a specific explanation.

use super::case::{AccessPath, Interleaving, RequestedRange, ScanRole};
use super::schema::{ID, KEY};
use super::session::StatementResult;
use super::trace::Trace;
use super::verdict::LockVerdict;
use super::waits::AwaitedLock;
use crate::client::Row;

/// The record that a statement waited for or skipped. A field is `None` if it is unknown.
#[derive(Default)]
pub(super) struct ContendedRecord<'a> {
    table: Option<&'a str>,
    index: Option<&'a str>,
    id: Option<usize>,
}

impl<'a> ContendedRecord<'a> {
    /// Decodes a lock of InnoDB, whose data ends with the primary key or a hexadecimal row ID.
    pub(super) fn of_lock(lock: &'a AwaitedLock) -> Self {
        let id = lock
            .data
            .rsplit(", ")
            .next()
            .and_then(|id| id.trim_matches('\'').parse().ok());
        ContendedRecord {
            table: Some(&lock.table),
            index: Some(&lock.index),
            id,
        }
    }

    pub(super) fn of_row(table: Option<&'a str>, row: Option<&Row>) -> Self {
        ContendedRecord {
            table,
            index: None,
            id: row.and_then(|row| numbers(row, ID).next()),
        }
    }

    fn may_be(&self, row: &Row) -> bool {
        self.table.is_none_or(|table| table == table_of(row))
            && self.id.is_none_or(|id| numbers(row, ID).eq([id]))
    }
}

fn table_of(row: &Row) -> &str {
    row.last().and_then(Option::as_deref).unwrap_or_default()
}

fn numbers(row: &Row, column: usize) -> impl Iterator<Item = usize> {
    let text = row[column].as_deref().unwrap_or_default();
    text.split(|c: char| !c.is_ascii_digit())
        .filter_map(|digits| digits.parse().ok())
}

fn contains(range: &RequestedRange, row: &Row) -> bool {
    range.table == table_of(row) && numbers(row, range.column).any(|value| range.values.contains(&value))
}

/// One step and the transactions that could block it in one round.
pub(super) struct LockModel<'a> {
    case: &'a Interleaving,
    mysql: &'a Trace,
    ours: &'a Trace,
    round: usize,
    step: usize,
    /// The locking steps that other open transactions have started.
    others: Vec<usize>,
    /// The subset of `others` that has succeeded and is not rolled back to a savepoint.
    holders: Vec<usize>,
}

impl<'a> LockModel<'a> {
    pub(super) fn new(
        case: &'a Interleaving,
        mysql: &'a Trace,
        ours: &'a Trace,
        round: usize,
        step: usize,
    ) -> Self {
        let (mut others, mut holders) = (Vec::new(), Vec::new());
        for transaction in mysql.transactions(case) {
            if transaction.session == case.steps[step].session || transaction.finished < round {
                continue;
            }
            for at in transaction
                .steps
                .into_iter()
                .filter(|at| mysql.steps[*at].started <= round)
            {
                others.push(at);
                let has_succeeded = mysql.steps[at].finished < round && !mysql.steps[at].result.is_error();
                if has_succeeded && transaction.finished > round && !transaction.undone.contains(&at) {
                    holders.push(at);
                }
            }
        }
        LockModel {
            case,
            mysql,
            ours,
            round,
            step,
            others,
            holders,
        }
    }

    fn locks_gaps(&self, step: usize) -> bool {
        self.case.levels[self.case.steps[step].session].locks_gaps()
    }

    fn involved(&self) -> impl Iterator<Item = usize> {
        self.others.iter().copied().chain([self.step])
    }

    fn ranges(&self, step: usize, table: Option<&str>) -> impl Iterator<Item = &RequestedRange> {
        self.case.steps[step]
            .scans
            .iter()
            .filter(move |range| table.is_none_or(|table| table == range.table))
    }

    /// Returns the ranges whose rows a step locks under every query plan.
    fn certain_ranges(&self, step: usize) -> impl Iterator<Item = &RequestedRange> {
        let skips = step != self.step && self.case.steps[step].sql.ends_with("SKIP LOCKED");
        self.ranges(step, None).filter(move |range| {
            let keeps_locks = self.locks_gaps(step) || !(range.is_filtered || range.role == ScanRole::Source);
            keeps_locks && !range.is_partial && !skips
        })
    }

    /// Returns the committed and the uncommitted row versions.
    fn live_rows(&self) -> impl Iterator<Item = &Row> {
        let round = &self.mysql.rounds[self.round];
        round.committed_rows.iter().chain(&round.dirty_rows)
    }

    /// Returns whether another open transaction has added or removed this row version.
    fn is_written(&self, row: &Row) -> bool {
        let exists = |round: usize| self.mysql.rounds[round].dirty_rows.contains(row);
        self.holders.iter().map(|at| &self.mysql.steps[*at]).any(|step| {
            self.mysql.finished_in(step.finished).count() == 1
                && exists(step.finished) != exists(step.finished + 1)
        })
    }

    fn is_locked_against(&self, row: &Row, role: ScanRole) -> bool {
        self.holders.iter().any(|at| {
            let before = &self.mysql.rounds[self.mysql.steps[*at].started];
            let conflicts = |held: &RequestedRange| {
                contains(held, row) && [held.role, role].contains(&ScanRole::Exclusive)
            };
            before.committed_rows.contains(row)
                && before.dirty_rows.contains(row)
                && self.certain_ranges(*at).any(conflicts)
        })
    }

    /// Returns whether the step is a full-text search, and the row is uncommitted. InnoDB's search never finds
    /// such a row, even after waiting for it. It waits only if its plan scans the table, as that of an UPDATE does.
    fn search_misses(&self, step: usize, row: &Row) -> bool {
        self.case.steps[step].sql.contains("MATCH")
            && !self.mysql.rounds[self.round].committed_rows.contains(row)
    }

    pub(super) fn requires_wait(&self, record: &ContendedRecord) -> bool {
        let is_semi_consistent =
            !self.locks_gaps(self.step) && self.case.steps[self.step].sql.starts_with("UPDATE");
        let committed = &self.mysql.rounds[self.round].committed_rows;
        let mut rows = self.live_rows().filter(|row| {
            record.may_be(row)
                && (!is_semi_consistent || committed.contains(row))
                && !self.search_misses(self.step, row)
        });
        rows.any(|row| {
            let mut ranges = self
                .certain_ranges(self.step)
                .filter(|range| contains(range, row));
            ranges.any(|range| self.is_written(row) || self.is_locked_against(row, range.role))
        })
    }

    /// Returns whether the step inserts a row into a range that another transaction has certainly locked.
    pub(super) fn inserts_into_locked_range(&self) -> bool {
        let holders = self.holders.iter().filter(|at| self.locks_gaps(**at));
        let mut ranges = holders
            .flat_map(|at| self.certain_ranges(*at))
            .filter(|range| range.table == "t");
        self.case.steps[self.step]
            .inserted
            .is_some_and(|keys| ranges.any(|range| range.values.contains(&keys[range.column])))
    }

    /// Returns whether the step failed, and its range has another row on which it can have failed. MySQL locks
    /// all rows before it changes any if an UPDATE changes the index that it scans, and it cascades a change
    /// of a key before it checks the new key.
    pub(super) fn may_fail_before(&self, record: &ContendedRecord) -> bool {
        let is_scanned = |row: &Row| self.ranges(self.step, None).any(|range| contains(range, row));
        self.case.steps[self.step].sql.starts_with("UPDATE")
            && self.ours.steps[self.step].result.is_error()
            && self.live_rows().any(|row| !record.may_be(row) && is_scanned(row))
    }

    /// Classifies a record lock that blocked the step only on MySQL.
    pub(super) fn explain_missing_wait(&self, record: &ContendedRecord) -> LockVerdict {
        if self.requires_wait(record) {
            return LockVerdict::MissingWait;
        }
        let versions: Vec<_> = self.live_rows().filter(|row| record.may_be(row)).collect();
        // A written row is locked on both servers, so only the step's own scan can explain the difference.
        let is_written = record.id.is_some() && versions.iter().any(|row| self.is_written(row));
        let suspects = || self.involved().filter(|at| *at == self.step || !is_written);
        let ranges = || suspects().flat_map(|at| self.ranges(at, record.table));
        let is_outside = |range: &RequestedRange| versions.iter().any(|row| !contains(range, row));
        let reads_past_end = |range: &RequestedRange| match range.access {
            AccessPath::DuplicateCheck => record.index.is_none_or(|index| index == "u"),
            access => access == AccessPath::Range,
        };
        if ranges().any(|range| reads_past_end(range) && is_outside(range)) {
            LockVerdict::RecordOutsideRange
        } else if self.may_be_deleted(record) {
            LockVerdict::DeletedRecord
        } else if suspects().any(|at| versions.iter().any(|row| self.another_plan_avoids(at, row))) {
            LockVerdict::AccessPath
        } else if suspects().any(|at| at != self.step && self.is_unfinished(at, record.table)) {
            LockVerdict::UnfinishedStatement
        } else {
            LockVerdict::MissingWait
        }
    }

    /// Returns whether the optimizer was free to choose a plan for a step that does not read this row.
    fn another_plan_avoids(&self, step: usize, row: &Row) -> bool {
        let (sql, result) = (&self.case.steps[step].sql, &self.ours.steps[step].result);
        let joins = |other: &Row| {
            let (parent, child) = if table_of(row) == "t" {
                (row, other)
            } else {
                (other, row)
            };
            table_of(other) != table_of(row)
                && numbers(parent, ID).eq(numbers(child, KEY))
                && self
                    .ranges(step, None)
                    .any(|range| !range.is_filtered && contains(range, other))
        };
        let mut unforced = self
            .ranges(step, Some(table_of(row)))
            .filter(|range| range.access == AccessPath::Unforced);
        unforced.any(|range| {
            if !contains(range, row) || self.search_misses(step, row) {
                true
            } else if sql.contains("JOIN") {
                let is_outer_table = sql.contains("LEFT JOIN") && range.role == ScanRole::Exclusive;
                !is_outer_table && !self.live_rows().any(joins)
            } else if sql.contains("EXISTS") {
                // One table can be enough to prove that the statement has nothing to change.
                *result == StatementResult::Affected(0)
            } else {
                // An ordered scan stops at its LIMIT, whereas a sort reads the whole range.
                range.is_partial && *result != StatementResult::Rows(Vec::new())
            }
        })
    }

    /// Returns whether the record may belong to an obsolete row version, which InnoDB has not purged.
    fn may_be_deleted(&self, record: &ContendedRecord) -> bool {
        let columns = match record.index {
            Some("PRIMARY") => 1,
            Some("GEN_CLUST_INDEX") => 3,
            Some("u") => 2,
            _ => 4,
        };
        let rounds = &self.mysql.rounds;
        // A statement that resumes sees the effect of the commit that began the round.
        let now = &rounds[(self.round + usize::from(self.mysql.steps[self.step].started < self.round))
            .min(rounds.len() - 1)];
        let is_live = |old: &Row| {
            let mut live = now.committed_rows.iter().chain(&now.dirty_rows);
            live.any(|row| table_of(row) == table_of(old) && row[..columns] == old[..columns])
        };
        rounds[..=self.round]
            .iter()
            .flat_map(|round| &round.dirty_rows)
            .any(|old| record.may_be(old) && !is_live(old))
    }

    /// Returns whether a step is waiting, or has failed part of the way through several rows. The locks that
    /// it holds then depend on the order in which the server takes them.
    fn is_unfinished(&self, step: usize, table: Option<&str>) -> bool {
        let traced = &self.mysql.steps[step];
        let inserts_rows = traced.sql.contains("), (") || traced.sql.contains(") SELECT id");
        let scans = self
            .ranges(step, table.filter(|_| !self.links_tables()))
            .any(|range| ![AccessPath::UniqueKey, AccessPath::DuplicateCheck].contains(&range.access));
        let has_failed = traced.result.is_error() && (scans || inserts_rows);
        let uses_table =
            self.links_tables() || table.is_none_or(|table| traced.sql.contains(&format!(" {table} ")));
        uses_table && (has_failed || (step != self.step && traced.finished >= self.round))
    }

    /// Returns whether a write to one table may lock rows of the other.
    fn links_tables(&self) -> bool {
        self.case
            .setup
            .iter()
            .any(|sql| sql.contains("FOREIGN") || sql.contains("TRIGGER"))
    }

    /// Returns the reason why Ilmenite may hold or request a lock in `table` that InnoDB does not.
    pub(super) fn explain_extra_lock(&self, table: Option<&str>) -> Option<LockVerdict> {
        let uses = |at, access| self.ranges(at, table).any(|range| range.access == access);
        let locks_missing_key = |at: &usize| {
            let step = &self.mysql.steps[*at];
            self.locks_gaps(*at)
                && step.sql.contains("FOR UPDATE")
                && step.result == StatementResult::Rows(Vec::new())
        };
        let mut missing_keys = self
            .involved()
            .filter(locks_missing_key)
            .filter(|at| uses(*at, AccessPath::UniqueKey));
        if missing_keys.any(|at| {
            self.involved()
                .any(|other| other != at && self.overlap(at, other))
        }) {
            return Some(LockVerdict::MissingKeyLock);
        }
        self.involved()
            .any(|at| uses(at, AccessPath::Unforced))
            .then_some(LockVerdict::AccessPath)
    }

    /// Returns whether step `other` may read the key of step `lookup`, also by a foreign key or trigger.
    fn overlap(&self, lookup: usize, other: usize) -> bool {
        let is_write = !self.case.steps[other].sql.starts_with("SELECT");
        (is_write && self.links_tables())
            || self.ranges(lookup, None).any(|key| {
                self.ranges(other, Some(key.table))
                    .any(|range| range.column == key.column && range.values.contains(key.values.start()))
            })
    }

    /// Classifies a lock that blocked the step only on Ilmenite.
    pub(super) fn explain_extra_wait(&self, table: Option<&str>) -> LockVerdict {
        self.explain_extra_lock(table).unwrap_or(
            match self.involved().any(|at| self.is_unfinished(at, table)) {
                true => LockVerdict::UnfinishedStatement,
                false => LockVerdict::ExtraWait,
            },
        )
    }
}
