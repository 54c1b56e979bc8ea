//! Counts the executions that use each index. Every executed plan is counted, including those of triggers,
//! functions and standalone expressions, which have no entry in the statement summary.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use ilmenite_base::clock;
use ilmenite_catalog::{Catalog, IndexId, SchemaState, SchemaVersion, SchemaView, TableId};
use ilmenite_plan::PlannedStatement;
use parking_lot::RwLock;

use super::{IndexName, IndexUse};

type IndexKey = (TableId, IndexId);

#[derive(Default)]
pub(super) struct IndexUsage(RwLock<State>);

#[derive(Default)]
struct State {
    /// The version of the latest schema that `follow_schema` has applied.
    version: SchemaVersion,
    indexes: BTreeMap<IndexKey, UseCounter>,
}

#[derive(Default)]
struct UseCounter {
    name: IndexName,
    count: AtomicU64,
    last_ms: AtomicU64,
}

impl UseCounter {
    fn add(&self, count: u64, at_ms: u64) {
        self.count.fetch_add(count, Relaxed);
        self.last_ms.fetch_max(at_ms, Relaxed);
    }
}

impl State {
    /// Adds uses of an index, unless it is dropped or belongs to a temporary table.
    fn add(&mut self, view: &SchemaView, key: IndexKey, count: u64, at_ms: u64) {
        if let Some(name) = name_of(view, key) {
            self.indexes
                .entry(key)
                .or_insert_with(|| UseCounter {
                    name,
                    ..UseCounter::default()
                })
                .add(count, at_ms);
        }
    }
}

impl IndexUsage {
    pub(super) fn count(&self, planned: &PlannedStatement, catalog: &Catalog) {
        let mut keys = Vec::new();
        planned.outline(&mut |step| {
            if let (Some(table), Some(index)) = (step.table, step.index)
                && !keys.contains(&(table.id, index.id))
            {
                keys.push((table.id, index.id));
            }
        });
        for key in keys {
            let now_ms = clock::wall_ms();
            if let Some(counter) = self.0.read().indexes.get(&key) {
                counter.add(1, now_ms);
                continue;
            }
            let view = catalog.view();
            self.0.write().add(&view, key, 1, now_ms);
        }
    }

    /// Discards the usage of dropped indexes. A renamed index is found by its ID, and one that a rebuild or
    /// TRUNCATE has replaced by its name.
    pub(super) fn follow_schema(&self, view: &SchemaView) {
        let mut state = self.0.write();
        if view.version() <= state.version {
            return;
        }
        state.version = view.version();
        for (key, old) in std::mem::take(&mut state.indexes) {
            if let Some(key) = name_of(view, key)
                .map(|_| key)
                .or_else(|| key_of(view, &old.name))
            {
                state.add(view, key, old.count.into_inner(), old.last_ms.into_inner());
            }
        }
    }

    pub(super) fn clear(&self) {
        self.0.write().indexes.clear();
    }

    pub(super) fn by_name(&self) -> Vec<(IndexName, IndexUse)> {
        let mut uses = BTreeMap::<_, IndexUse>::new();
        for counter in self.0.read().indexes.values() {
            let used = uses.entry(counter.name.clone()).or_default();
            used.count += counter.count.load(Relaxed);
            used.last_ms = used.last_ms.max(counter.last_ms.load(Relaxed));
        }
        uses.into_iter().collect()
    }
}

fn name_of(view: &SchemaView, (table, index): IndexKey) -> Option<IndexName> {
    let (database, table) = (view.schema_of(table)?, view.table_by_id(table)?);
    let index = table
        .index_by_id(index)
        .filter(|index| index.state == SchemaState::Public)?;
    Some(
        [&database.name, &table.name, &index.name]
            .map(|name| name.original.clone())
            .into(),
    )
}

fn key_of(view: &SchemaView, (database, table, name): &IndexName) -> Option<IndexKey> {
    let table = view.table(database, table)?;
    let mut public = table
        .indexes
        .iter()
        .filter(|index| index.state == SchemaState::Public);
    Some((table.id, public.find(|index| index.name.original == *name)?.id))
}
