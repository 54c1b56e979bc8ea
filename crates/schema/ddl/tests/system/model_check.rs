//! A model checker for online index builds. It explores every interleaving of DML with a build, up to a given
//! depth, using the production code: `TableWriter`, ingestion at the snapshot timestamp S, and `Reconciler`.
//!
//! The model has three row handles and a set of values that includes collisions and NULL. Two transactions
//! can be open at a time. Each runs any number of statements and then commits, rolls back, or stays open
//! while the index is published. The entries of the rows at S are ingested one at a time in any order. Then
//! come the barrier, the scan of the notes, and the reconciliation of each noted key in any order.
//!
//! At publication, and again after all open transactions have ended, the index must match the rows exactly,
//! and no two rows may share a unique key. One more statement of each kind must preserve this. If the build
//! fails with a duplicate instead, two rows must really have that key. The depth is the number of statements.
//! The default of 2 runs in seconds, and `ILMENITE_MODEL_DEPTH=3` takes minutes.
//!
//! The model also covers jobs that rewrite rows because a column changes type or a clustered primary key is
//! dropped. The rewritten rows are then also ingested at S, in any order, before their index entries.
//!
//! To show that it can detect bugs, the search must find a violation when reconciliation, the barrier or the
//! row rewrite is disabled.

mod memory_store;
mod post_build;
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

use self::memory_store::{MemoryStore, SharedMemoryStore, State};
use self::tables::{altered, datums, table};
use ilmenite_backfill::Reconciler;
use ilmenite_table::{IndexCodec, RowExtender, TableCodec};
use ilmenite_table::{OldRow, Row, RowChange, RowOutcome, TableWriter, note_range, split_note};

const HANDLES: [i64; 3] = [1, 2, 3];
const S: u64 = 10;
const SLOTS: usize = 2;

type Value = (Option<i64>, i64);

/// The configuration of one model-checking run.
#[derive(Clone, Copy)]
struct ModelCheckConfig {
    unique: bool,
    /// Whether the index is on `(a, b)` rather than on `(a)`.
    composite: bool,
    reconcile: bool,
    barrier: bool,
    /// Whether the job rewrites rows that lack a new column value.
    rewrites: bool,
    beside: ExtraAlterAction,
    depth: u32,
}

/// The other change made by the ALTER TABLE statement that adds the index.
#[derive(Debug, Clone, Copy, PartialEq)]
enum ExtraAlterAction {
    Nothing,
    /// Column `a` is changed to a string type.
    Modify,
    /// The clustered primary key on `id` is dropped. Existing rows keep their handles.
    DropPrimaryKey,
}

impl ModelCheckConfig {
    /// Returns the values to test: two keys that can collide between rows, and one that never collides
    /// because it contains NULL.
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

/// The saved state of an open transaction, from which the transaction can be resumed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct SuspendedTransaction {
    start: u64,
    writes: Vec<(Bytes, Option<Bytes>)>,
    before_barrier: bool,
}

#[derive(Clone)]
struct ModelCheckState {
    state: State,
    open: [Option<SuspendedTransaction>; SLOTS],
    /// The rewritten rows and index entries that have not been ingested yet.
    pending: Vec<(Bytes, Bytes)>,
    /// The number of leading items in `pending` that are rows. Rows are ingested before index entries.
    rows: usize,
    /// The unique keys that DML wrote during the build and that have not been reconciled yet. `None` until
    /// the transactions that overlapped the ingestion have ended.
    todo: Option<BTreeSet<Vec<u8>>>,
}

#[derive(Default)]
struct Stats {
    states: u64,
    published: u64,
    duplicates: u64,
}

struct ModelChecker {
    model: ModelCheckConfig,
    memory: Arc<MemoryStore>,
    store: StoreRef,
    before: TableInfo,
    building: TableWriter,
    public: TableWriter,
    table: TableInfo,
    extension: RowExtender,
    encoder: IndexEncoder,
    seen: HashMap<u64, u32>,
    stats: Stats,
}

/// Runs a future synchronously. This works because the in-memory store never blocks.
fn now<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("the memory store never waits")
}

fn writes_of(txn: &Transaction) -> Vec<(Bytes, Option<Bytes>)> {
    let owned = |(key, value): (&[u8], Option<&[u8]>)| {
        (Bytes::copy_from_slice(key), value.map(Bytes::copy_from_slice))
    };
    txn.buffered_writes().map(owned).collect()
}

impl ModelChecker {
    fn new(model: ModelCheckConfig) -> Self {
        let memory = Arc::new(MemoryStore::default());
        let store: StoreRef = Arc::new(SharedMemoryStore(memory.clone()));
        let before = table();
        let (table, after) = altered(model, &before);
        let encoder = IndexCodec::new(&table, &table.indexes[0])
            .unwrap()
            .encoder()
            .unwrap();
        ModelChecker {
            model,
            memory,
            store,
            before,
            building: TableWriter::new(Arc::new(table.clone())).unwrap(),
            public: TableWriter::new(Arc::new(after)).unwrap(),
            extension: RowExtender::for_new_columns(&table).unwrap(),
            table,
            encoder,
            seen: HashMap::new(),
            stats: Stats::default(),
        }
    }

    /// Searches from every initial set of rows that has no duplicate key at the snapshot. Returns the first
    /// violation, with the trace that leads to it.
    fn run(&mut self) -> Result<(), String> {
        let values = self.model.values();
        let choices: Vec<Option<Value>> = std::iter::once(None)
            .chain(values.into_iter().map(Some))
            .collect();
        // Handles are symmetric, so one ordering of each combination of values is enough.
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

    fn start(&mut self, rows: &[(i64, Value)]) -> Option<ModelCheckState> {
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
                // The sort would detect this duplicate at the snapshot, so there is nothing to explore.
                return None;
            }
            let key = Bytes::from(key);
            if self.model.rewrites && longer != stored {
                rewritten.insert(key.clone(), longer);
            }
            state.memory.put(key, Timestamp(S - 1), Some(stored));
        }
        Some(ModelCheckState {
            state,
            open: [None, None],
            rows: rewritten.len(),
            pending: rewritten.into_iter().chain(entries).collect(),
            todo: None,
        })
    }

    fn explore(
        &mut self,
        world: &ModelCheckState,
        depth: u32,
        trace: &mut Vec<Action>,
    ) -> Result<(), String> {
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

    fn may_publish(&self, world: &ModelCheckState) -> bool {
        !self.needs_reconcile() || world.todo.as_ref().is_some_and(BTreeSet::is_empty)
    }

    fn actions(&self, world: &ModelCheckState, depth: u32) -> Vec<Action> {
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
            // Transaction slots are symmetric, so the second slot is used only while the first is open.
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

    fn resume(&self, open: Option<&SuspendedTransaction>) -> Transaction {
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

    fn put_aside(&self, txn: Transaction, before_barrier: bool) -> SuspendedTransaction {
        let writes = writes_of(&txn);
        let open = SuspendedTransaction {
            start: txn.start_ts().0,
            writes,
            before_barrier,
        };
        self.memory.mute.store(true, Ordering::Relaxed);
        drop(txn);
        self.memory.mute.store(false, Ordering::Relaxed);
        open
    }

    /// Applies an action and returns the next state, or `None` if the action is blocked or has no effect.
    fn apply(&mut self, world: &ModelCheckState, action: &Action) -> Result<Option<ModelCheckState>, String> {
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
                // The read is blocked by the lock of a committing transaction.
                let Ok(keys) = now(reconciler.contested_keys(&[Bytes::copy_from_slice(key)])) else {
                    return Ok(None);
                };
                match now(reconciler.reconcile_keys(&keys, Duration::ZERO, Default::default())) {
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
                    // Another transaction holds the lock on the key.
                    Err(_) => return Ok(None),
                }
            }
        }
        next.state = self.memory.state.lock().clone();
        Ok(Some(next))
    }

    /// Runs a statement and returns whether it changed anything, or `None` if it would have to wait for a
    /// lock.
    fn statement(&self, writer: &TableWriter, txn: &mut Transaction, statement: Statement) -> Option<bool> {
        let (old, new) = match statement {
            Statement::Insert(handle, value) => (None, Some((handle, datums(writer, handle, value)))),
            Statement::Delete(handle) => (Some(handle), None),
            Statement::Update(handle, value) => (Some(handle), Some((handle, datums(writer, handle, value)))),
        };
        let before = writes_of(txn);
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
        let options = crate::write_options::write_options(for_update_ts, Duration::ZERO);
        match now(writer.apply(txn, &[change], options)) {
            Ok(outcomes) => {
                let after = writes_of(txn);
                Some(outcomes[0] == RowOutcome::Written && before != after)
            }
            Err(_) => None,
        }
    }

    /// Returns the index entries that the committed rows should have, as a list of values per index key.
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

    /// Checks that every row has the column values that the job adds, so that another rewrite pass would
    /// change nothing.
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

    fn publish(&mut self, world: &ModelCheckState) -> Result<(), String> {
        self.stats.published += 1;
        *self.memory.state.lock() = world.state.clone();
        self.exact()?;
        self.complete()?;
        // Try both orders of ending the open transactions, with every combination of commit and rollback.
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

    /// Checks that any single DML statement after publication leaves the index consistent.
    fn one_more(&mut self) -> Result<(), String> {
        let state = self.memory.state.lock().clone();
        for handle in HANDLES {
            let key = ilmenite_codec::key::record_key(self.table.id, Handle::Int(handle).as_ref());
            // Once the clustered primary key is dropped, a real insert always gets an unused row id. Inserts
            // that reuse an existing row's id are therefore not tested.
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

    /// Hashes a state for deduplication. Timestamps contribute only their order and whether they are before,
    /// at or after the snapshot.
    fn hash(&self, world: &ModelCheckState) -> u64 {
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
