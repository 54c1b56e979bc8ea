//! The classes into which the outcomes of interleavings are counted.

use std::collections::BTreeMap;

use crate::search::Severity;

/// The classes from `MissingWait` on are failures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LockVerdict {
    Same,
    SameWithWaits,
    WiderGap,
    RecordOutsideRange,
    DeletedRecord,
    AccessPath,
    UnfinishedStatement,
    MissingKeyLock,
    OtherVictim,
    AvoidedDeadlock,
    WakeOrder,
    ResumedStatement,
    RemoteGap,
    RemoteConflict,
    RemoteWait,
    Inconclusive,
    Unconfirmed,
    MysqlCrash,
    MissingWait,
    ExtraWait,
    ExtraDeadlock,
    FailedCommit,
    WrongResult,
    NotSerializable,
}

impl LockVerdict {
    pub(super) fn is_failure(self) -> bool {
        self >= Self::MissingWait
    }

    pub(super) fn severity(self) -> Severity {
        match self {
            Self::ExtraWait | Self::ExtraDeadlock => Severity::Minor,
            _ => Severity::Severe,
        }
    }

    pub(super) fn needs_serial_check(self) -> bool {
        self > Self::SameWithWaits && self < Self::Inconclusive
    }

    pub(super) fn description(self) -> &'static str {
        match self {
            Self::Same => "same as MySQL, without waits",
            Self::SameWithWaits => "same as MySQL, with waits",
            Self::WiderGap => "explained: InnoDB's gap is wider than the range",
            Self::RecordOutsideRange => "explained: InnoDB locks a record outside the range",
            Self::DeletedRecord => "explained: InnoDB locks a deleted record",
            Self::AccessPath => "explained: the access path is not forced",
            Self::UnfinishedStatement => "explained: a waiting or failed statement holds part of its locks",
            Self::MissingKeyLock => "explained: FOR UPDATE locks a missing unique key",
            Self::OtherVictim => "explained: another deadlock victim",
            Self::AvoidedDeadlock => "explained: only InnoDB deadlocks",
            Self::WakeOrder => "explained: several waiters resume together",
            Self::ResumedStatement => "explained: a statement sees changes made while it waited",
            Self::RemoteGap => "explained: a remote store does not lock gaps",
            Self::RemoteConflict => "explained: error 1213 on a remote store",
            Self::RemoteWait => "explained: an additional wait on a remote store",
            Self::Inconclusive => "undecided: explained difference, but no serial order is required or found",
            Self::Unconfirmed => "undecided: a difference in waits that a slower run does not repeat",
            Self::MysqlCrash => "undecided: MySQL crashed",
            Self::MissingWait => "FAILED: missing wait",
            Self::ExtraWait => "FAILED: a wait that MySQL does not have",
            Self::ExtraDeadlock => "FAILED: a deadlock that MySQL does not have",
            Self::FailedCommit => "FAILED: COMMIT returns an error",
            Self::WrongResult => "FAILED: different result",
            Self::NotSerializable => "FAILED: no serial order gives the outcome",
        }
    }
}

/// The names of the cases in each class.
#[derive(Default)]
pub(super) struct VerdictCounts(BTreeMap<LockVerdict, Vec<String>>);

impl VerdictCounts {
    /// Counts a case, and returns the new size of its class.
    pub(super) fn add(&mut self, verdict: LockVerdict, name: &str) -> usize {
        let names = self.0.entry(verdict).or_default();
        names.push(name.to_owned());
        names.len()
    }

    pub(super) fn print(&self) {
        println!("{} interleavings", self.0.values().map(Vec::len).sum::<usize>());
        for (verdict, names) in &self.0 {
            println!(
                "{:>8} {} [first: {}]",
                names.len(),
                verdict.description(),
                names[0]
            );
        }
    }
}
