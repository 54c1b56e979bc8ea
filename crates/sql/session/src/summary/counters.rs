//! The statement summary's data types: the counters that sessions update, and the rows that system tables and
//! other nodes read.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use serde::{Deserialize, Serialize};

use super::latency_histogram::LatencyHistogram;

/// The key of a statement summary entry. It includes the account, so that one account is never shown sample SQL
/// text that contains another account's values.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SummaryKey {
    pub digest: u64,
    pub database: Option<String>,
    pub user: String,
    /// The account as `user@host`.
    #[serde(default)]
    pub account: String,
    /// The plan digest. `None` if the statement is not a query or DML, or if it failed before it had a plan.
    pub plan: Option<u64>,
}

/// An index's database name, table name and index name.
pub type IndexName = (String, String, String);

/// Descriptive data for a summary entry, captured from its first execution.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Sample {
    pub kind: String,
    pub digest_text: String,
    pub text: String,
    pub plan: String,
    /// The digest of the plan that this statement last used before the current plan first appeared.
    pub previous_plan: Option<u64>,
    /// The tables that the plan uses, each as `database.table`.
    pub tables: BTreeSet<String>,
    pub indexes: BTreeSet<IndexName>,
    pub at_ms: u64,
}

/// The statistics of one execution, or the aggregate of many executions.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Totals {
    pub count: u64,
    pub errors: u64,
    pub warnings: u64,
    pub nanos: u64,
    pub min_nanos: u64,
    pub max_nanos: u64,
    /// The part of the execution time (`nanos`) spent planning. Nodes of older versions do not report it.
    #[serde(default)]
    pub planning_nanos: u64,
    pub affected_rows: u64,
    pub result_rows: u64,
    /// The rows and index entries that were read from the store.
    #[serde(default)]
    pub examined_rows: u64,
    /// The time spent waiting for row and table locks.
    #[serde(default)]
    pub lock_nanos: u64,
    #[serde(default)]
    pub sorted_rows: u64,
    #[serde(default)]
    pub sort_merges: u64,
    /// The number of executions that wrote an intermediate result to disk.
    #[serde(default)]
    pub spills: u64,
    pub last_ms: u64,
}

/// An atomic version of [`Totals`], which sessions update without a lock.
#[derive(Default)]
pub(super) struct Counters {
    count: AtomicU64,
    errors: AtomicU64,
    warnings: AtomicU64,
    nanos: AtomicU64,
    /// The bitwise complement of the minimum execution time in nanoseconds. The complement is stored so that
    /// the value starts at 0 and only increases, like the other counters.
    min_nanos: AtomicU64,
    max_nanos: AtomicU64,
    planning_nanos: AtomicU64,
    affected_rows: AtomicU64,
    result_rows: AtomicU64,
    examined_rows: AtomicU64,
    lock_nanos: AtomicU64,
    sorted_rows: AtomicU64,
    sort_merges: AtomicU64,
    spills: AtomicU64,
    pub latencies: LatencyHistogram,
    last_ms: AtomicU64,
    /// Whether the entry was evicted from the summary. A session that still holds these counters must then
    /// request new ones.
    pub is_evicted: AtomicBool,
}

impl Counters {
    /// Adds a single execution.
    pub(super) fn record(&self, execution: &Totals) {
        self.add(execution);
        self.latencies.record(execution.nanos);
    }

    pub(super) fn merge(&self, other: &Counters) {
        self.add(&other.read());
        self.latencies.merge(&other.latencies);
    }

    fn add(&self, more: &Totals) {
        // Skip writes that would change nothing, to reduce cache line contention when all cores run the same
        // statement.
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
        add(&self.examined_rows, more.examined_rows);
        add(&self.lock_nanos, more.lock_nanos);
        add(&self.sorted_rows, more.sorted_rows);
        add(&self.sort_merges, more.sort_merges);
        add(&self.spills, more.spills);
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
            examined_rows: self.examined_rows.load(Relaxed),
            lock_nanos: self.lock_nanos.load(Relaxed),
            sorted_rows: self.sorted_rows.load(Relaxed),
            sort_merges: self.sort_merges.load(Relaxed),
            spills: self.spills.load(Relaxed),
            last_ms: self.last_ms.load(Relaxed),
        }
    }
}

/// A row of the statement summary or of the slow statement list.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SummaryRow {
    /// The entry's key, or `None` for the row that aggregates all evicted entries.
    pub key: Option<SummaryKey>,
    pub sample: Sample,
    pub totals: Totals,
}

/// The number of executions whose plan used an index, and the time of the latest such execution.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct IndexUse {
    pub count: u64,
    pub last_ms: u64,
}

/// One node's rows for a cluster-wide report.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report<T> {
    /// The time when the node started collecting, or `None` if collection is disabled.
    pub since_ms: Option<u64>,
    pub rows: Vec<T>,
}

impl Report<SummaryRow> {
    /// Truncates long strings if their combined size exceeds `bytes`.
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

/// Formats a digest as system tables and the log show it.
pub fn digest_hex(digest: u64) -> String {
    format!("{digest:016x}")
}
