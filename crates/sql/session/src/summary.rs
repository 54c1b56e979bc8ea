//! The node's statement summary: execution statistics by statement digest and plan, recent slow statements,
//! and index usage. All data is held in memory and is bounded in size.
//!
//! `recorder` records a session's executions, and `counters` defines the counters and report rows. The
//! summary's lock is taken only by readers and when a session runs a statement for the first time.
//!
//! `by_digest` merges the entries as MySQL's Performance Schema groups them. It takes quantiles from
//! `latency_histogram`, and the numbers of scans and sorts from `operator_counts`. `stored` keeps the statements'
//! normalized text in the store.

mod by_digest;
mod counters;
mod index_usage;
mod latency_histogram;
mod operator_counts;
pub(crate) mod recorder;
pub(crate) mod stored;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use ilmenite_base::clock;
use ilmenite_catalog::{Catalog, SchemaView, TableId};
use ilmenite_plan::PlannedStatement;
use parking_lot::Mutex;

pub use by_digest::DigestStatistics;
use counters::Counters;
pub(crate) use counters::SummaryKey;
pub use counters::{IndexName, IndexUse, Report, Sample, SummaryRow, Totals, digest_hex};
use index_usage::IndexUsage;
pub use operator_counts::OperatorCounts;
pub use recorder::{DigestedPlan, Execution, Recorder};

/// The comment in the queries with which a migration copies and verifies rows. They follow the schema, so no change
/// breaks them.
pub const COPY_COMMENT: &str = "/* ilmenite migrate */";
/// The number of recent slow statements retained in memory. The log contains all slow statements.
const SLOW_KEPT: usize = 200;

#[derive(Default)]
pub struct Summary {
    is_on: AtomicBool,
    state: Mutex<State>,
    indexes: IndexUsage,
    slow: Mutex<VecDeque<SummaryRow>>,
    full_scans: Mutex<BTreeMap<TableId, FullScans>>,
    saver: tokio::sync::Mutex<stored::StatementSaver>,
}

/// The full scans of one table.
#[derive(Clone, Copy, Default)]
pub struct FullScans {
    pub rows: u64,
    /// The total time of the statements that ran the scans.
    pub nanos: u64,
}

#[derive(Default)]
struct State {
    since_ms: Option<u64>,
    /// The time of the latest `clear_statements`.
    cleared_ms: Option<u64>,
    max_entries: usize,
    entries: BTreeMap<SummaryKey, Entry>,
    evicted: Counters,
    evicted_operators: OperatorCounts,
}

struct Entry {
    sample: Sample,
    /// The duration of the execution that `sample` describes.
    sample_nanos: u64,
    /// The operators of one execution.
    operators: OperatorCounts,
    counters: Arc<Counters>,
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.counters.is_evicted.store(true, Relaxed);
    }
}

impl Summary {
    /// Applies the summary's settings. Disabling the summary discards its data.
    pub(crate) fn configure(&self, is_on: bool, max_entries: usize, view: &SchemaView) {
        self.follow_schema(view);
        self.full_scans
            .lock()
            .retain(|table, _| is_on && view.table_by_id(*table).is_some());
        let mut state = self.state.lock();
        self.is_on.store(is_on, Relaxed);
        if !is_on {
            *state = State::default();
            self.indexes.clear();
            return;
        }
        state.since_ms.get_or_insert_with(clock::wall_ms);
        state.max_entries = max_entries;
        state.keep_to_bound();
    }

    /// Applies a schema change to the index usage, so that a new index with the name of a dropped one is unused.
    pub fn follow_schema(&self, view: &SchemaView) {
        self.indexes.follow_schema(view);
    }

    pub(crate) fn count_index_uses(&self, planned: &PlannedStatement, catalog: &Catalog) {
        if self.is_on.load(Relaxed) {
            self.indexes.count(planned, catalog);
        }
    }

    /// Discards the statistics of all statements, and the stored ones. Index usage is retained, so that no index appears
    /// unused.
    pub async fn clear_statements(&self, catalog: &Catalog) -> ilmenite_error::Result<()> {
        let mut saver = self.saver.lock().await;
        saver.clear(catalog.store()).await?;
        let mut state = self.state.lock();
        state.entries.clear();
        (state.evicted, state.evicted_operators) = Default::default();
        state.cleared_ms = state.since_ms.map(|_| clock::wall_ms());
        Ok(())
    }

    pub async fn save_statements(&self, catalog: &Catalog) -> ilmenite_error::Result<()> {
        self.saver.lock().await.save(self, catalog).await
    }

    /// Returns the rows that `is_wanted` accepts by their key, the time of their last execution and their count.
    fn statements_where(&self, is_wanted: impl Fn(&SummaryKey, u64, u64) -> bool) -> Vec<SummaryRow> {
        let state = self.state.lock();
        let entries = state
            .entries
            .iter()
            .map(|(key, entry)| (key, entry, entry.counters.read()));
        let wanted = entries.filter(|(key, _, totals)| is_wanted(key, totals.last_ms, totals.count));
        let row = |(key, entry, totals): (&SummaryKey, &Entry, Totals)| SummaryRow {
            key: Some(key.clone()),
            sample: entry.sample.clone(),
            totals,
        };
        wanted.map(row).collect()
    }

    fn count_full_scans(&self, execution: &Execution<'_>) {
        let mut tables = self.full_scans.lock();
        for (table, rows) in execution.full_scans {
            let scans = tables.entry(*table).or_default();
            scans.rows += rows;
            scans.nanos += execution.totals.nanos;
        }
    }

    pub fn full_scans(&self) -> BTreeMap<TableId, FullScans> {
        self.full_scans.lock().clone()
    }

    /// Records an execution and returns the counters for later executions of the same statement. Returns
    /// `None` if the summary has just been disabled.
    fn enter(&self, execution: &Execution<'_>) -> Option<Arc<Counters>> {
        let key = execution.key();
        let mut state = self.state.lock();
        state.since_ms?;
        let counters = match state.entries.get(&key) {
            Some(entry) => entry.counters.clone(),
            None => {
                let sample = execution.sample(state.last_plan(&key));
                let entry = Entry {
                    sample,
                    sample_nanos: execution.totals.nanos,
                    operators: execution.operators(),
                    counters: Arc::default(),
                };
                state.entries.entry(key).or_insert(entry).counters.clone()
            }
        };
        counters.record(&execution.totals);
        state.keep_to_bound();
        Some(counters)
    }

    /// Adds an already recorded execution to the list of slow statements, and returns the digest of the
    /// statement's previous plan.
    pub(crate) fn note_slow(&self, execution: &Execution<'_>) -> Option<u64> {
        let key = execution.key();
        let previous = self
            .state
            .lock()
            .entries
            .get(&key)
            .and_then(|entry| entry.sample.previous_plan);
        let row = SummaryRow {
            key: Some(key),
            sample: execution.sample(previous),
            totals: execution.totals,
        };
        let mut slow = self.slow.lock();
        slow.truncate(SLOW_KEPT - 1);
        slow.push_front(row);
        previous
    }

    /// Returns the summary rows of one account, or of all accounts if `None`.
    pub fn statements(&self, account: Option<&str>) -> Report<SummaryRow> {
        let state = self.state.lock();
        let entries = state
            .entries
            .iter()
            .filter(|(key, _)| account.is_none_or(|account| key.account == account));
        let rows = entries.map(|(key, entry)| SummaryRow {
            key: Some(key.clone()),
            sample: entry.sample.clone(),
            totals: entry.counters.read(),
        });
        let totals = state.evicted.read();
        let others = (account.is_none() && totals.count > 0).then(|| SummaryRow {
            key: None,
            sample: Sample::default(),
            totals,
        });
        Report {
            since_ms: state.cleared_ms.or(state.since_ms),
            rows: rows.chain(others).collect(),
        }
    }

    /// Returns the slow statements of one account, or of all accounts if `None`, newest first.
    pub fn slow_statements(&self, account: Option<&str>) -> Report<SummaryRow> {
        let is_shown =
            |row: &&SummaryRow| account.is_none() || account == row.key.as_ref().map(|key| &*key.account);
        Report {
            since_ms: None,
            rows: self.slow.lock().iter().filter(is_shown).cloned().collect(),
        }
    }

    /// Returns the usage of each index that has been used, ordered by name.
    pub fn index_uses(&self) -> Report<(IndexName, IndexUse)> {
        let since_ms = self.state.lock().since_ms;
        Report {
            since_ms,
            rows: self.indexes.by_name(),
        }
    }
}

impl State {
    /// Returns the digest of the plan that the statement of `key` used most recently.
    fn last_plan(&self, key: &SummaryKey) -> Option<u64> {
        key.plan?;
        let with = |plan| SummaryKey {
            plan: Some(plan),
            ..key.clone()
        };
        let plans = self.entries.range(with(0)..=with(u64::MAX));
        plans
            .max_by_key(|(_, entry)| entry.counters.read().last_ms)?
            .0
            .plan
    }

    /// Evicts the least recently run statements when the summary exceeds its maximum number of entries. An
    /// extra tenth of that maximum is evicted each time, because finding the oldest entries requires a full
    /// scan.
    fn keep_to_bound(&mut self) {
        if self.entries.len() <= self.max_entries {
            return;
        }
        let going = self.entries.len() - self.max_entries + self.max_entries / 10;
        let mut ages: Vec<_> = self
            .entries
            .iter()
            .map(|(key, entry)| (entry.counters.read().last_ms, key))
            .collect();
        ages.select_nth_unstable_by_key(going - 1, |(last_ms, _)| *last_ms);
        let oldest: Vec<SummaryKey> = ages.into_iter().take(going).map(|(_, key)| key.clone()).collect();
        for entry in oldest.iter().filter_map(|key| self.entries.remove(key)) {
            self.evicted.merge(&entry.counters);
            self.evicted_operators
                .add(&entry.operators, entry.counters.read().count);
        }
    }
}
