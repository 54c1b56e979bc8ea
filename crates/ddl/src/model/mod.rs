//! Every interleaving, to a stated depth, of DML with the build of an index, over the code that really does it:
//! `TableWriter`, ingest at S, `Reconciler`.
//!
//! Three rows' handles; values that collide, and NULL; two transactions at a time, of any number of statements, each
//! committed, rolled back, or left open over the publish; the entries of the rows at S ingested one by one in any order;
//! then the barrier, the look at the notes, each noted key reconciled, in any order. At the publish, and again after
//! every open transaction has ended, the index must hold exactly what the rows say, and no two rows one unique key;
//! after it one more statement of each kind must keep it so. When the build fails instead, two rows must really hold the
//! key. The depth is the number of statements: 2 by default, in seconds; `ILMENITE_MODEL_DEPTH=3` takes minutes.
//!
//! The same where the job writes rows again, since their column is to have another type, or since their key is to be no column's any
//! more: then the rows at S are ingested, too, in any order, before the entries made of them.
//!
//! The search must find the hole when reconciling is left out, when the barrier is, and when rows are not written: otherwise it
//! proves nothing.

mod afterwards;
mod memory;
mod tables;
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use ilmenite_catalog::TableInfo;
use ilmenite_codec::{Handle, IndexEncoder};
use ilmenite_store::{Check, KeyRange, KvBatch, StoreRef, Timestamp, Transaction, TxnMode};
use ilmenite_types::Datum;

use self::memory::{MemoryStore, Shared, State};
use self::tables::{altered, datums, table};
use crate::backfill::Reconciler;
use ilmenite_table::{Extension, IndexCodec, TableCodec};
use ilmenite_table::{OldRow, Row, RowChange, RowOutcome, TableWriter, WriteOptions, note_range, split_note};

const HANDLES: [i64; 3] = [1, 2, 3];
const S: u64 = 10;
const SLOTS: usize = 2;

type Value = (Option<i64>, i64);

/// What is searched.
#[derive(Clone, Copy)]
struct Model {
    unique: bool,
    /// Columns of the index: (a) or (a, b).
    composite: bool,
    reconcile: bool,
    barrier: bool,
    /// Rows that lack something are written again.
    rewrites: bool,
    beside: Beside,
    depth: u32,
}

/// What the statement that adds the index does besides.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Beside {
    Nothing,
    /// `a` becomes a text.
    Modify,
    /// Rows keep their keys, which were the column `id`.
    DropPrimaryKey,
}

impl Model {
    /// Two keys that collide between rows, and one that, for its NULL, never does.
    fn values(self) -> [Value; 3] {
        if self.composite {
            [(Some(1), 1), (Some(1), 2), (None, 2)]
        } else {
            [(Some(1), 1), (Some(2), 1), (None, 1)]
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Statement {
    Insert(i64, Value),
    Delete(i64),
    Update(i64, Value),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Action {
    Statement(usize, Statement),
    Commit(usize),
    Rollback(usize),
    Ingest(usize),
    Barrier,
    Reconcile(Vec<u8>),
}

/// A transaction put aside.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Open {
    start: u64,
    writes: Vec<(Bytes, Option<Bytes>)>,
    before_barrier: bool,
}

#[derive(Clone)]
struct World {
    state: State,
    open: [Option<Open>; SLOTS],
    /// Rows still to be written again, and entries still to be ingested.
    pending: Vec<(Bytes, Bytes)>,
    /// How many of them are rows: these go first.
    rows: usize,
    /// Noted keys still to be reconciled; `None` before the barrier.
    todo: Option<BTreeSet<Vec<u8>>>,
}

#[derive(Default)]
struct Stats {
    states: u64,
    published: u64,
    duplicates: u64,
}

struct Search {
    model: Model,
    memory: Arc<MemoryStore>,
    store: StoreRef,
    before: TableInfo,
    building: TableWriter,
    public: TableWriter,
    table: TableInfo,
    extension: Extension,
    encoder: IndexEncoder,
    seen: HashMap<u64, u32>,
    stats: Stats,
}

/// Nothing in memory ever waits.
fn now<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("the memory store never waits")
}

impl Search {
    fn new(model: Model) -> Self {
        let memory = Arc::new(MemoryStore::default());
        let store: StoreRef = Arc::new(Shared(memory.clone()));
        let before = table();
        let (table, after) = altered(model, &before);
        let encoder = IndexCodec::new(&table, &table.indexes[0])
            .unwrap()
            .encoder()
            .unwrap();
        Search {
            model,
            memory,
            store,
            before,
            building: TableWriter::new(Arc::new(table.clone())).unwrap(),
            public: TableWriter::new(Arc::new(after)).unwrap(),
            extension: Extension::of_new_columns(&table).unwrap(),
            table,
            encoder,
            seen: HashMap::new(),
            stats: Stats::default(),
        }
    }

    /// From every set of rows at S that a sort would pass. The first wrong outcome, with the way to it.
    fn run(&mut self) -> Result<(), String> {
        let values = self.model.values();
        let choices: Vec<Option<Value>> = std::iter::once(None)
            .chain(values.into_iter().map(Some))
            .collect();
        // The handles are alike: their values in one order will do.
        for (i, a) in choices.iter().enumerate() {
            for (j, b) in choices.iter().enumerate().skip(i) {
                for c in choices.iter().skip(j) {
                    let rows: Vec<(i64, Value)> = HANDLES
                        .into_iter()
                        .zip([a, b, c])
                        .filter_map(|(h, v)| v.map(|v| (h, v)))
                        .collect();
                    if let Some(world) = self.start(&rows) {
                        let mut trace = Vec::new();
                        self.explore(&world, self.model.depth, &mut trace)
                            .map_err(|e| format!("{e}\nrows at S: {rows:?}\nway: {trace:#?}"))?;
                    }
                }
            }
        }
        Ok(())
    }

    fn start(&mut self, rows: &[(i64, Value)]) -> Option<World> {
        let mut state = State {
            now: S,
            ..Default::default()
        };
        let codec = TableCodec::new(&self.before).unwrap();
        let (mut rewritten, mut entries) = (BTreeMap::new(), BTreeMap::new());
        for (handle, (a, b)) in rows {
            let datums = [
                Datum::Int(*handle),
                a.map_or(Datum::Null, Datum::Int),
                Datum::Int(*b),
            ];
            let handle = Handle::Int(*handle);
            let (mut key, mut stored) = (Vec::new(), Vec::new());
            ilmenite_codec::encode_record_key(self.before.id, handle.as_ref(), &mut key);
            codec
                .encode_row(&datums, None, None, &mut Default::default(), &mut stored)
                .unwrap();
            let stored = Bytes::from(stored);
            let longer = self
                .extension
                .extended(&stored, handle.as_ref())
                .unwrap()
                .into_owned();
            let (mut entry_key, mut entry) = (Vec::new(), Vec::new());
            self.encoder
                .encode_row(&longer, handle.as_ref(), &mut entry_key, &mut entry)
                .unwrap();
            if entries
                .insert(Bytes::from(entry_key), Bytes::from(entry))
                .is_some()
            {
                // A true duplicate at S: found by the sort.
                return None;
            }
            let key = Bytes::from(key);
            if self.model.rewrites && longer != stored {
                rewritten.insert(key.clone(), longer);
            }
            state.memory.put(key, Timestamp(S - 1), Some(stored));
        }
        Some(World {
            state,
            open: [None, None],
            rows: rewritten.len(),
            pending: rewritten.into_iter().chain(entries).collect(),
            todo: None,
        })
    }

    fn explore(&mut self, world: &World, depth: u32, trace: &mut Vec<Action>) -> Result<(), String> {
        let hash = self.hash(world);
        match self.seen.get(&hash) {
            Some(searched) if *searched > depth => return Ok(()),
            _ => self.seen.insert(hash, depth + 1),
        };
        self.stats.states += 1;
        if world.pending.is_empty() && self.may_publish(world) {
            self.publish(world)?;
        }
        for action in self.actions(world, depth) {
            let left = depth - matches!(action, Action::Statement(..)) as u32;
            trace.push(action.clone());
            if let Some(next) = self.apply(world, &action)? {
                self.explore(&next, left, trace)?;
            }
            trace.pop();
        }
        Ok(())
    }

    fn needs_reconcile(&self) -> bool {
        self.model.unique && self.model.reconcile
    }

    fn may_publish(&self, world: &World) -> bool {
        !self.needs_reconcile() || world.todo.as_ref().is_some_and(BTreeSet::is_empty)
    }

    fn actions(&self, world: &World, depth: u32) -> Vec<Action> {
        let next = match world.rows {
            0 => world.pending.len(),
            rows => rows,
        };
        let mut actions: Vec<Action> = (0..next).map(Action::Ingest).collect();
        for (slot, open) in world.open.iter().enumerate() {
            if open.is_some() {
                actions.push(Action::Commit(slot));
                actions.push(Action::Rollback(slot));
            }
        }
        if self.needs_reconcile() && world.pending.is_empty() {
            match &world.todo {
                None => actions.push(Action::Barrier),
                Some(todo) => actions.extend(todo.iter().cloned().map(Action::Reconcile)),
            }
        }
        if depth > 0 {
            // The slots are alike: the second is used only beside the first.
            for slot in 0..SLOTS {
                if slot > 0 && world.open[0].is_none() {
                    break;
                }
                let statements = HANDLES.into_iter().flat_map(|of| self.statements_about(of));
                actions.extend(statements.map(|statement| Action::Statement(slot, statement)));
            }
        }
        actions
    }

    fn statements_about(&self, handle: i64) -> Vec<Statement> {
        let writes = |value| [Statement::Insert(handle, value), Statement::Update(handle, value)];
        let writes = self.model.values().into_iter().flat_map(writes);
        writes.chain([Statement::Delete(handle)]).collect()
    }

    fn resume(&self, open: Option<&Open>) -> Transaction {
        if let Some(open) = open {
            *self.memory.next_start.lock() = Some(open.start);
        }
        let mut txn = now(Transaction::begin(&self.store, TxnMode::Pessimistic)).unwrap();
        for (key, value) in open.map_or(&[][..], |open| &open.writes) {
            match value {
                Some(value) => txn.put(key.clone(), value.clone(), Check::None).unwrap(),
                None => txn.delete(key.clone(), Check::None).unwrap(),
            }
        }
        txn
    }

    fn put_aside(&self, txn: Transaction, before_barrier: bool) -> Open {
        let writes = txn
            .buffered_writes()
            .map(|(k, v)| (k.clone(), v.cloned()))
            .collect();
        let open = Open {
            start: txn.start_ts().0,
            writes,
            before_barrier,
        };
        self.memory.mute.store(true, Ordering::Relaxed);
        drop(txn);
        self.memory.mute.store(false, Ordering::Relaxed);
        open
    }

    /// `None`: not possible now, or without effect.
    fn apply(&mut self, world: &World, action: &Action) -> Result<Option<World>, String> {
        *self.memory.state.lock() = world.state.clone();
        let mut next = world.clone();
        match action {
            Action::Statement(slot, statement) => {
                let open = world.open[*slot].as_ref();
                let mut txn = self.resume(open);
                let before_barrier = open.map_or(world.todo.is_none(), |open| open.before_barrier);
                let written = self.statement(&self.building, &mut txn, *statement);
                let open = self.put_aside(txn, before_barrier);
                if written != Some(true) {
                    return Ok(None);
                }
                next.open[*slot] = Some(open);
            }
            Action::Commit(slot) => {
                let txn = self.resume(world.open[*slot].as_ref());
                now(txn.commit(Default::default())).map_err(|e| format!("commit failed: {e}"))?;
                next.open[*slot] = None;
            }
            Action::Rollback(slot) => {
                let txn = self.resume(world.open[*slot].as_ref());
                now(txn.rollback()).unwrap();
                next.open[*slot] = None;
            }
            Action::Ingest(at) => {
                let (key, value) = next.pending.remove(*at);
                next.rows = next.rows.saturating_sub(1);
                let mut ingest = now(self.store.ingest(KeyRange::default(), Timestamp(S))).unwrap();
                let mut batch = KvBatch::new();
                batch.push(&key, &value);
                now(ingest.write(&batch)).unwrap();
                now(ingest.finish()).unwrap();
            }
            Action::Barrier => {
                if self.model.barrier && world.open.iter().flatten().any(|open| open.before_barrier) {
                    return Ok(None);
                }
                let range = note_range(self.table.id, self.table.indexes[0].id);
                let ts = now(self.store.timestamp()).unwrap();
                let mut scan = self.store.scan(range, ts, Default::default()).unwrap();
                let mut batch = KvBatch::new();
                now(scan.next_batch(&mut batch)).unwrap();
                next.todo = Some(
                    batch
                        .iter()
                        .map(|(note, _)| split_note(note, &self.table.indexes[0]).unwrap().0)
                        .collect(),
                );
            }
            Action::Reconcile(key) => {
                let index = self.table.indexes[0].id;
                let mut reconciler = Reconciler::new(&self.store, &self.table, index, Timestamp(S)).unwrap();
                // It waits for the lock of one who commits.
                let Ok(keys) = now(reconciler.contested(&[Bytes::copy_from_slice(key)])) else {
                    return Ok(None);
                };
                match now(reconciler.keys(&keys, Duration::ZERO, Default::default())) {
                    Ok(conflicts) if conflicts.is_empty() => {
                        if let Some(todo) = &mut next.todo {
                            todo.remove(key);
                        }
                    }
                    Ok(conflicts) => {
                        self.stats.duplicates += 1;
                        let held = self.expected().map_or(0, |e| e.get(&key[..]).map_or(0, Vec::len));
                        if held < 2 {
                            return Err(format!("{conflicts:?} are no duplicates"));
                        }
                        return Ok(None);
                    }
                    // Another transaction holds the key.
                    Err(_) => return Ok(None),
                }
            }
        }
        next.state = self.memory.state.lock().clone();
        Ok(Some(next))
    }

    /// Whether it changed something; `None`: it has to wait for a lock.
    fn statement(&self, writer: &TableWriter, txn: &mut Transaction, statement: Statement) -> Option<bool> {
        let (old, new) = match statement {
            Statement::Insert(handle, value) => (None, Some((handle, datums(writer, handle, value)))),
            Statement::Delete(handle) => (Some(handle), None),
            Statement::Update(handle, value) => (Some(handle), Some((handle, datums(writer, handle, value)))),
        };
        let before: Vec<_> = txn
            .buffered_writes()
            .map(|(k, v)| (k.clone(), v.cloned()))
            .collect();
        let (old, new) = (
            old.map(Handle::Int),
            new.map(|(handle, datums)| (Handle::Int(handle), datums)),
        );
        let change = RowChange {
            old: old.as_ref().map(|handle| OldRow {
                table: self.table.id,
                handle,
                stored: None,
            }),
            new: new.as_ref().map(|(handle, datums)| Row { handle, datums }),
        };
        let for_update_ts = now(self.store.timestamp()).unwrap();
        let options = WriteOptions {
            for_update_ts,
            wait: Duration::ZERO,
            zone: None,
            foreign_keys: true,
            partitions: None,
        };
        match now(writer.apply(txn, &[change], options)) {
            Ok(outcomes) => {
                let after: Vec<_> = txn
                    .buffered_writes()
                    .map(|(k, v)| (k.clone(), v.cloned()))
                    .collect();
                Some(outcomes[0] == RowOutcome::Written && before != after)
            }
            Err(_) => None,
        }
    }

    /// The committed rows' entries: values under each key.
    fn expected(&mut self) -> Option<BTreeMap<Vec<u8>, Vec<Vec<u8>>>> {
        let mut entries: BTreeMap<Vec<u8>, Vec<Vec<u8>>> = BTreeMap::new();
        let state = self.memory.state.lock();
        for handle in HANDLES {
            let handle = Handle::Int(handle);
            let key = ilmenite_codec::key::record_key(self.table.id, handle.as_ref());
            let Some(row) = state.memory.newest(&key) else {
                continue;
            };
            let (mut key, mut value) = (Vec::new(), Vec::new());
            self.encoder
                .encode_row(&row, handle.as_ref(), &mut key, &mut value)
                .ok()?;
            entries.entry(key).or_default().push(value);
        }
        Some(entries)
    }

    /// Has every row what the job gives it? Then another look would change nothing.
    fn complete(&mut self) -> Result<(), String> {
        let state = self.memory.state.lock();
        for handle in HANDLES.map(Handle::Int) {
            let key = ilmenite_codec::key::record_key(self.table.id, handle.as_ref());
            if let Some(row) = state.memory.newest(&key)
                && *self.extension.extended(&row, handle.as_ref()).unwrap() != row
            {
                return Err(format!("PUBLISHED WRONG: row {handle:?} is {row:?}"));
            }
        }
        Ok(())
    }

    fn exact(&mut self) -> Result<(), String> {
        let expected = self.expected().ok_or("a row does not decode")?;
        let (start, end) = ilmenite_codec::key::index_range(self.table.id, self.table.indexes[0].id);
        let range = KeyRange::new(start, end);
        let state = self.memory.state.lock();
        let actual: BTreeMap<Vec<u8>, Vec<Vec<u8>>> = state
            .memory
            .data
            .keys()
            .filter(|key| range.contains(key))
            .filter_map(|key| Some((key.to_vec(), vec![state.memory.newest(key)?.to_vec()])))
            .collect();
        if expected == actual {
            Ok(())
        } else {
            Err(format!("PUBLISHED WRONG: due {expected:?}, found {actual:?}"))
        }
    }

    fn publish(&mut self, world: &World) -> Result<(), String> {
        self.stats.published += 1;
        *self.memory.state.lock() = world.state.clone();
        self.exact()?;
        self.complete()?;
        // Open transactions end in either order, whichever way.
        for order in [[0, 1], [1, 0]] {
            for commits in 0..4 {
                *self.memory.state.lock() = world.state.clone();
                for slot in order {
                    if world.open[slot].is_some() {
                        let txn = self.resume(world.open[slot].as_ref());
                        if commits & (1 << slot) != 0 {
                            now(txn.commit(Default::default())).map_err(|e| format!("commit failed: {e}"))?;
                        } else {
                            now(txn.rollback()).unwrap();
                        }
                    }
                }
                self.exact()
                    .and_then(|()| self.complete())
                    .map_err(|e| format!("after the open transactions: {e}"))?;
                if world.open.iter().all(Option::is_none) {
                    return self.one_more();
                }
            }
        }
        Ok(())
    }

    /// Ordinary DML keeps it exact.
    fn one_more(&mut self) -> Result<(), String> {
        let state = self.memory.state.lock().clone();
        for handle in HANDLES {
            let key = ilmenite_codec::key::record_key(self.table.id, Handle::Int(handle).as_ref());
            // Where keys are no column's any more, a new row has one that no other has.
            let is_taken = !self.public.table().has_clustered_key() && state.memory.newest(&key).is_some();
            let mut statements = self.statements_about(handle);
            statements.retain(|statement| !(is_taken && matches!(statement, Statement::Insert(..))));
            for statement in statements {
                *self.memory.state.lock() = state.clone();
                let mut txn = self.resume(None);
                if self.statement(&self.public, &mut txn, statement) == Some(true) {
                    now(txn.commit(Default::default())).map_err(|e| format!("commit failed: {e}"))?;
                    self.exact().map_err(|e| format!("after {statement:?}: {e}"))?;
                }
            }
        }
        Ok(())
    }

    /// What distinguishes worlds: of timestamps only their order, and their place about S.
    fn hash(&self, world: &World) -> u64 {
        use std::hash::{DefaultHasher, Hash, Hasher};
        let mut hasher = DefaultHasher::new();
        let slot_of = |start: u64| {
            world
                .open
                .iter()
                .position(|o| o.as_ref().is_some_and(|o| o.start == start))
        };
        for (key, versions) in &world.state.memory.data {
            key.hash(&mut hasher);
            for (ts, value) in versions {
                (ts.0.cmp(&S), value).hash(&mut hasher);
            }
        }
        for (key, holder) in &world.state.memory.locks {
            (key, slot_of(holder.0)).hash(&mut hasher);
        }
        for open in &world.open {
            open.as_ref()
                .map(|o| (&o.writes, o.before_barrier))
                .hash(&mut hasher);
        }
        (&world.pending, &world.todo).hash(&mut hasher);
        hasher.finish()
    }
}
