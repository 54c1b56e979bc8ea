//! A node's statements, summed up by digest and plan; its slow ones; and which indexes they use. In memory, and bounded.
//!
//! `recorder` is a session's way in, `figures` what is counted. The lock here is taken when a session runs a statement for the first
//! time, and by readers.

mod figures;
mod recorder;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use ilmenite_base::clock;
use ilmenite_catalog::SchemaView;
use parking_lot::Mutex;

use figures::Counters;
pub(crate) use figures::{Executions, IndexName, IndexUse, Key, Report, Sample, Totals, digest_hex};
pub(crate) use recorder::{DigestedPlan, Execution, Recorder};

/// The newest so many slow statements are kept; the log has them all.
const SLOW_KEPT: usize = 200;

#[derive(Default)]
pub(crate) struct Summary {
    is_on: AtomicBool,
    state: Mutex<State>,
    slow: Mutex<VecDeque<Executions>>,
}

#[derive(Default)]
struct State {
    since_ms: Option<u64>,
    max_entries: usize,
    entries: BTreeMap<Key, Entry>,
    evicted: Counters,
    /// Outlasts the entries: an index must not seem unused because the statement that needs it is rare.
    evicted_uses: BTreeMap<IndexName, IndexUse>,
}

struct Entry {
    sample: Sample,
    counters: Arc<Counters>,
}

impl Entry {
    fn add_uses(&self, uses: &mut BTreeMap<IndexName, IndexUse>) {
        let totals = self.counters.read();
        for index in &self.sample.indexes {
            let used = uses.entry(index.clone()).or_default();
            used.count += totals.count;
            used.last_ms = used.last_ms.max(totals.last_ms);
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.counters.is_evicted.store(true, Relaxed);
    }
}

impl Summary {
    /// Switched off, it forgets what it has counted.
    pub(crate) fn configure(&self, is_on: bool, max_entries: usize, view: &SchemaView) {
        let mut state = self.state.lock();
        self.is_on.store(is_on, Relaxed);
        if !is_on {
            *state = State::default();
            return;
        }
        state.since_ms.get_or_insert_with(clock::wall_ms);
        state.max_entries = max_entries;
        state.keep_to_bound(view);
    }

    /// Counts an execution, and gives the counters for the next ones. `None`: it has just been switched off.
    fn enter(&self, execution: &Execution<'_>) -> Option<Arc<Counters>> {
        let (key, view) = (execution.key(), execution.catalog.view());
        let mut state = self.state.lock();
        state.since_ms?;
        let counters = match state.entries.get(&key) {
            Some(entry) => entry.counters.clone(),
            None => {
                let sample = execution.sample(state.last_plan(&key));
                let entry = Entry {
                    sample,
                    counters: Arc::default(),
                };
                state.entries.entry(key).or_insert(entry).counters.clone()
            }
        };
        counters.add(&execution.totals);
        state.keep_to_bound(&view);
        Some(counters)
    }

    /// Keeps a slow execution that has been counted, and tells what its statement's plan was before.
    pub(crate) fn note_slow(&self, execution: &Execution<'_>) -> Option<u64> {
        let key = execution.key();
        let previous = self
            .state
            .lock()
            .entries
            .get(&key)
            .and_then(|entry| entry.sample.previous_plan);
        let row = Executions {
            key: Some(key),
            sample: execution.sample(previous),
            totals: execution.totals,
        };
        let mut slow = self.slow.lock();
        slow.truncate(SLOW_KEPT - 1);
        slow.push_front(row);
        previous
    }

    /// Those of a user, or of all.
    pub(crate) fn statements(&self, user: Option<&str>) -> Report<Executions> {
        let state = self.state.lock();
        let entries = state
            .entries
            .iter()
            .filter(|(key, _)| user.is_none_or(|user| key.user == user));
        let rows = entries.map(|(key, entry)| Executions {
            key: Some(key.clone()),
            sample: entry.sample.clone(),
            totals: entry.counters.read(),
        });
        let totals = state.evicted.read();
        let others = (user.is_none() && totals.count > 0).then(|| Executions {
            key: None,
            sample: Sample::default(),
            totals,
        });
        Report {
            since_ms: state.since_ms,
            rows: rows.chain(others).collect(),
        }
    }

    /// Those of a user, or of all; the newest first.
    pub(crate) fn slow_statements(&self, user: Option<&str>) -> Report<Executions> {
        let is_shown = |row: &&Executions| user.is_none() || user == row.key.as_ref().map(|key| &*key.user);
        Report {
            since_ms: None,
            rows: self.slow.lock().iter().filter(is_shown).cloned().collect(),
        }
    }

    /// Those that were used, by their names in order.
    pub(crate) fn index_uses(&self) -> Report<(IndexName, IndexUse)> {
        let state = self.state.lock();
        let mut uses = state.evicted_uses.clone();
        state.entries.values().for_each(|entry| entry.add_uses(&mut uses));
        Report {
            since_ms: state.since_ms,
            rows: uses.into_iter().collect(),
        }
    }
}

impl State {
    /// The plan by which the statement of `key` ran last.
    fn last_plan(&self, key: &Key) -> Option<u64> {
        key.plan?;
        let with = |plan| Key {
            plan: Some(plan),
            ..key.clone()
        };
        let plans = self.entries.range(with(0)..=with(u64::MAX));
        plans
            .max_by_key(|(_, entry)| entry.counters.read().last_ms)?
            .0
            .plan
    }

    /// Those that have not run for the longest go, a tenth at once: finding them takes a look at all.
    fn keep_to_bound(&mut self, view: &SchemaView) {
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
        let oldest: Vec<Key> = ages.into_iter().take(going).map(|(_, key)| key.clone()).collect();
        for entry in oldest.iter().filter_map(|key| self.entries.remove(key)) {
            self.evicted.add(&entry.counters.read());
            entry.add_uses(&mut self.evicted_uses);
        }
        self.evicted_uses.retain(|(database, table, name), _| {
            let table = view.table(database, table);
            table.is_some_and(|table| table.indexes.iter().any(|index| index.name.original == *name))
        });
    }
}
