//! What is known of statements: as sessions count it, and as tables and other nodes read it.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use serde::{Deserialize, Serialize};

/// Whose statement, which, and by which plan. The user is part of it, so that nobody is shown a sample with another's values.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Key {
    pub digest: u64,
    pub database: Option<String>,
    pub user: String,
    /// `None`: it is no query or DML, or failed before it had one.
    pub plan: Option<u64>,
}

/// Database, table, index.
pub(crate) type IndexName = (String, String, String);

/// What the first execution tells of all.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub kind: String,
    pub digest_text: String,
    pub text: String,
    pub plan: String,
    /// By which the same statement ran last, before this plan was first used.
    pub previous_plan: Option<u64>,
    /// Each as `database.table`.
    pub tables: BTreeSet<String>,
    pub indexes: BTreeSet<IndexName>,
    pub at_ms: u64,
}

/// Of one execution, or of many.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Totals {
    pub count: u64,
    pub errors: u64,
    pub warnings: u64,
    pub nanos: u64,
    pub min_nanos: u64,
    pub max_nanos: u64,
    /// Of `nanos`. Older nodes do not tell.
    #[serde(default)]
    pub planning_nanos: u64,
    pub affected_rows: u64,
    pub result_rows: u64,
    pub last_ms: u64,
}

/// [`Totals`] that sessions add to without a lock.
#[derive(Default)]
pub(super) struct Counters {
    count: AtomicU64,
    errors: AtomicU64,
    warnings: AtomicU64,
    nanos: AtomicU64,
    /// With all bits flipped: so it begins at 0 and rises, as the others do.
    min_nanos: AtomicU64,
    max_nanos: AtomicU64,
    planning_nanos: AtomicU64,
    affected_rows: AtomicU64,
    result_rows: AtomicU64,
    last_ms: AtomicU64,
    /// Nobody reads them any more: a session that has them asks for new ones.
    pub is_evicted: AtomicBool,
}

impl Counters {
    pub(super) fn add(&self, more: &Totals) {
        // Only what changes is written: all cores may run the same statement.
        let add = |counter: &AtomicU64, number| {
            if number > 0 {
                counter.fetch_add(number, Relaxed);
            }
        };
        let raise = |counter: &AtomicU64, number| {
            if number > counter.load(Relaxed) {
                counter.fetch_max(number, Relaxed);
            }
        };
        raise(&self.min_nanos, !more.min_nanos);
        raise(&self.max_nanos, more.max_nanos);
        raise(&self.last_ms, more.last_ms);
        add(&self.errors, more.errors);
        add(&self.warnings, more.warnings);
        add(&self.nanos, more.nanos);
        add(&self.planning_nanos, more.planning_nanos);
        add(&self.affected_rows, more.affected_rows);
        add(&self.result_rows, more.result_rows);
        add(&self.count, more.count);
    }

    pub(super) fn read(&self) -> Totals {
        Totals {
            count: self.count.load(Relaxed),
            errors: self.errors.load(Relaxed),
            warnings: self.warnings.load(Relaxed),
            nanos: self.nanos.load(Relaxed),
            min_nanos: !self.min_nanos.load(Relaxed),
            max_nanos: self.max_nanos.load(Relaxed),
            planning_nanos: self.planning_nanos.load(Relaxed),
            affected_rows: self.affected_rows.load(Relaxed),
            result_rows: self.result_rows.load(Relaxed),
            last_ms: self.last_ms.load(Relaxed),
        }
    }
}

/// A row of the summary, or of the slow log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Executions {
    /// `None`: all that have made room for others.
    pub key: Option<Key>,
    pub sample: Sample,
    pub totals: Totals,
}

/// How many statements had an index in their plans, and when the last one did.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct IndexUse {
    pub count: u64,
    pub last_ms: u64,
}

/// What one node knows.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Report<T> {
    /// Since when it counts; `None`: it does not.
    pub since_ms: Option<u64>,
    pub rows: Vec<T>,
}

impl Report<Executions> {
    /// Cuts long texts, where all together have more than `bytes`.
    pub(crate) fn within(mut self, bytes: usize) -> Self {
        let samples = self.rows.iter_mut().map(|row| &mut row.sample);
        let texts: Vec<&mut String> = samples
            .flat_map(|s| [&mut s.digest_text, &mut s.text, &mut s.plan])
            .collect();
        if texts.iter().map(|text| text.len()).sum::<usize>() > bytes {
            let each = bytes / texts.len();
            texts
                .into_iter()
                .for_each(|text| text.truncate(text.floor_char_boundary(each)));
        }
        self
    }
}

/// A digest as tables and the log show it.
pub(crate) fn digest_hex(digest: u64) -> String {
    format!("{digest:016x}")
}
