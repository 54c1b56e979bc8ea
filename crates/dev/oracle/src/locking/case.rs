//! The definition of an interleaving.

use std::ops::RangeInclusive;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Isolation {
    ReadUncommitted,
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

impl Isolation {
    pub(super) const ALL: [Self; 4] = [
        Self::ReadUncommitted,
        Self::ReadCommitted,
        Self::RepeatableRead,
        Self::Serializable,
    ];

    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let found = Self::ALL
            .into_iter()
            .find(|level| [level.name(), level.abbreviation()].contains(&text));
        found.ok_or_else(|| format!("unknown isolation level '{text}'"))
    }

    pub(super) fn name(self) -> &'static str {
        [
            "READ UNCOMMITTED",
            "READ COMMITTED",
            "REPEATABLE READ",
            "SERIALIZABLE",
        ][self as usize]
    }

    pub(super) fn abbreviation(self) -> &'static str {
        ["RU", "RC", "RR", "SER"][self as usize]
    }

    pub(super) fn set_statement(self) -> String {
        format!("SET SESSION TRANSACTION ISOLATION LEVEL {}", self.name())
    }

    pub(super) fn locks_gaps(self) -> bool {
        matches!(self, Self::RepeatableRead | Self::Serializable)
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Interleaving {
    pub name: String,
    /// The isolation level of each session.
    pub levels: Vec<Isolation>,
    pub setup: Vec<String>,
    pub steps: Vec<InterleavingStep>,
    /// The query that reads the outcome after all sessions have ended.
    pub final_query: String,
    /// Whether Ilmenite repeatedly builds an index on table `t` in the background.
    pub builds_index: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct InterleavingStep {
    pub session: usize,
    pub sql: String,
    /// The ranges that a generated statement asks for.
    pub scans: Vec<RequestedRange>,
    /// The column values of the row that a generated plain `INSERT` adds to table `t`.
    pub inserted: Option<[usize; 3]>,
}

impl InterleavingStep {
    pub(super) fn new(session: usize, sql: &str) -> Self {
        InterleavingStep {
            session,
            sql: sql.to_owned(),
            ..Self::default()
        }
    }

    pub(super) fn never_waits(&self) -> bool {
        self.sql.ends_with("NOWAIT") || self.sql.ends_with("SKIP LOCKED")
    }
}

/// The part of an index that a statement has to read.
#[derive(Debug, Clone)]
pub(super) struct RequestedRange {
    pub table: &'static str,
    /// The position of the indexed column.
    pub column: usize,
    pub values: RangeInclusive<usize>,
    pub access: AccessPath,
    pub role: ScanRole,
    /// Whether the statement may stop before the end of the range, or never start the scan.
    pub is_partial: bool,
    /// Whether a condition may reject rows of the range.
    pub is_filtered: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum AccessPath {
    /// A lookup of a full primary or unique key.
    UniqueKey,
    /// An equality scan or a table scan, which locks no record outside the range.
    Exact,
    /// A scan that InnoDB ends by locking a record outside the range.
    Range,
    /// The duplicate check of a unique index, in which InnoDB may lock the next entry.
    DuplicateCheck,
    /// The optimizer chooses the index, the join order or the sort.
    Unforced,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum ScanRole {
    Exclusive,
    Shared,
    /// A subquery or source of a write, which takes shared locks above `READ COMMITTED`.
    Source,
}

/// An interleaving with the behaviour that was recorded from MySQL.
pub(super) struct ScriptedCase {
    pub case: Interleaving,
    pub expected: Vec<StepExpectation>,
    pub final_rows: String,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct StepExpectation {
    pub waits: bool,
    /// Whether the statement first waits to insert into a locked gap.
    pub waits_for_gap: bool,
    pub result: String,
}
