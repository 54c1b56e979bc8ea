//! The state of the simulated key-value store: MVCC versions and locks (from `ilmenite_store::memory`),
//! timestamps, transactions, GC holds and regions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use ilmenite_catalog::{SchemaState, TableId, TableInfo, TableRef};
use ilmenite_storage_testing::memory_store::{LockRefusal, MemoryStoreModel, Versions};
use ilmenite_store::{
    Check, CommitRequest, Error, GcHold, KeyRange, LockRequest, LockedKeys, Mutation, Region, Result,
    ScanOptions, Timestamp,
};

use crate::link::{Link, OUTSIDE};

/// The wall-clock time at which every simulation starts, in Unix milliseconds.
pub const BEGIN_MS: u64 = 1_700_000_000_000;
/// The time after which locks expire if their transaction stops sending heartbeats.
pub const LOCK_TTL: Duration = Duration::from_secs(3);
/// The minimum time for which old MVCC versions are retained, even if no transaction needs them.
pub const GC_LIFE: Duration = Duration::from_secs(40);
/// The age after which an open transaction no longer blocks garbage collection.
const MAX_TXN_AGE: Duration = Duration::from_secs(120);

/// The deliberate bugs that are enabled in the simulated store. Each flag implements a `Mutation`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct InjectedStoreBugs {
    pub ignores_preconditions: bool,
    pub ignores_max_commit_ts: bool,
    /// Serves the last readable table definition to a node that cannot parse the current definition.
    pub shows_old_definitions: bool,
    /// Discards commits that only delete index entries, such as the cleanup after dropping a partition.
    pub keeps_entries: bool,
    /// Discards the records that tell an index build which rows moved between partitions, so that the build
    /// does not repair their entries.
    pub forgets_moves: bool,
    /// Does not tell a transaction which keys it has locked without writing them. The commit then leaves TiKV
    /// Lock records on those keys, which can hide ingested entries.
    pub hides_lock_records: bool,
}

/// An open transaction.
#[derive(Debug)]
pub struct Txn {
    pub node: usize,
    /// Whether the transaction's locks have expired, in which case it cannot commit.
    pub expired: bool,
}

#[derive(Default)]
pub struct SimStoreState {
    pub memory: MemoryStoreModel,
    last: u64,
    /// The offset of the store's clock from the simulation's clock, in milliseconds.
    pub time_off_ms: i64,
    pub txns: BTreeMap<Timestamp, Txn>,
    /// The wait-for graph, which maps each waiting transaction to the transaction that holds the lock.
    pub waits: BTreeMap<Timestamp, Timestamp>,
    pub holds: BTreeMap<String, GcHold>,
    pub safe_point: Timestamp,
    /// The timestamps that have been reserved for ingests.
    pub ingest_timestamps: BTreeSet<Timestamp>,
    /// The start keys of all regions except the first.
    pub boundaries: BTreeSet<Bytes>,
    /// The size in bytes that every region reports. The build planner treats it as accurate.
    pub region_bytes: u64,
    /// Every committed version of every row, used to validate the duplicate key errors that builds report.
    pub row_history: BTreeMap<Bytes, Vec<(Timestamp, Option<Bytes>)>>,
    /// The table definitions that each open transaction has pinned, by start timestamp.
    pub pinned: BTreeMap<Timestamp, Vec<TableRef>>,
    /// The definition history of each table, oldest first. `None` means that the table was dropped, or that a
    /// newer Ilmenite version made its definition unreadable.
    tables: BTreeMap<TableId, Vec<Option<TableInfo>>>,
}

/// A committed change to a table's definition.
#[derive(Debug, Clone)]
pub struct SchemaChange {
    pub table_id: TableId,
    pub commit_ts: Timestamp,
    /// The definition that preceded `before`.
    earlier: Option<TableInfo>,
    starts_rollback: bool,
    pub before: Option<TableInfo>,
    pub now: Option<TableInfo>,
}

impl SchemaChange {
    /// Returns whether a node may still use its cached table definition `held` after this change has
    /// committed.
    pub fn allows(&self, held: Option<&TableInfo>) -> bool {
        let is = |version: &Option<TableInfo>| held.map(outline) == version.as_ref().map(outline);
        let was_before_job = held
            .zip(self.now.as_ref())
            .is_some_and(|(held, now)| only_keeps_more(held, now));
        is(&self.now) || is(&self.before) || was_before_job || (self.starts_rollback && is(&self.earlier))
    }
}

/// Returns whether the last of `versions` is one rollback step away from both of the two before it. All three then
/// have the same public data, and the last one only deletes from the indexes that were being added.
fn ends_in_rollback(versions: &[Option<TableInfo>]) -> bool {
    let [.., Some(earlier), Some(before), Some(now)] = versions else {
        return false;
    };
    let indexes = |table: &TableInfo, public: bool| {
        let wanted = table
            .indexes
            .iter()
            .filter(|index| (index.state == SchemaState::Public) == public);
        Vec::from_iter(wanted.map(|index| index.id))
    };
    let has_same_data = |table: &TableInfo| {
        indexes(table, true) == indexes(now, true) && table.physical_ids().eq(now.physical_ids())
    };
    let mut states = now.indexes.iter().map(|index| index.state);
    let added = indexes(now, false);
    (before.repartition_target.is_some() || !added.is_empty())
        && now.repartition_target.is_none()
        && added == indexes(before, false)
        && states.all(|state| matches!(state, SchemaState::Public | SchemaState::DeleteOnly))
        && has_same_data(earlier)
        && has_same_data(before)
}

/// Returns whether the table definition `held` differs from `now` only by having more indexes that were
/// dropped but are retained for undo.
///
/// A job that rolls back immediately restores the table's definition, except for any retained indexes that
/// the job has discarded. A node that still writes to those indexes is harmless, because their entries are
/// deleted later and the final checks detect any leftovers.
fn only_keeps_more(held: &TableInfo, now: &TableInfo) -> bool {
    let mut held = held.clone();
    held.retained_indexes
        .retain(|kept| now.kept_index(kept.index.id).is_some());
    outline(&held) == outline(now)
}

/// Returns the offset of the table ID in a table definition's key, or `None` for any other key.
pub fn table_in(key: &[u8]) -> Option<usize> {
    Some(key.windows(6).position(|w| w == b"Table:")? + 6)
}

/// Returns the table ID from a table definition's key, or `None` for any other key.
pub fn table_of(key: &[u8]) -> Option<TableId> {
    // Filter for digits, because the key is encoded in 8-byte groups and a group marker may split the ID.
    let digits = key[table_in(key)?..].iter().filter(|b| b.is_ascii_digit());
    String::from_utf8(digits.copied().collect()).ok()?.parse().ok()
}

/// Returns whether a node can parse this table definition.
fn is_readable(row: &Bytes) -> bool {
    serde_json::from_slice::<TableInfo>(row).is_ok()
}

/// Summarizes the parts of a table definition that affect writers: index states, dropped indexes that are
/// retained for undo, and the repartitioning state.
pub fn outline(table: &TableInfo) -> String {
    let indexes = table.indexes.iter();
    let mut indexes: Vec<String> = indexes
        .map(|i| format!("{} {}", i.name, i.state.as_str()))
        .collect();
    let kept = table.retained_indexes.iter();
    indexes.extend(kept.map(|kept| format!("{} retained", kept.index.name)));
    let division = table.repartition_target.as_ref();
    let division = division.map_or(String::new(), |new| {
        format!(", repartitioning {}", new.state.as_str())
    });
    format!("[{}{division}]", indexes.join(", "))
}

/// The outcome of an attempt to lock a set of keys.
pub enum SimLockOutcome {
    /// All keys were locked. Contains their newest values.
    Yes(LockedKeys),
    /// Another transaction holds the lock on this key.
    HeldBy(Timestamp, Bytes),
}

/// The effects of a successful commit.
pub struct SimCommitEffects {
    pub commit_ts: Timestamp,
    pub changes: Vec<SchemaChange>,
    pub violation: Option<String>,
}

impl SimStoreState {
    /// Creates the store. With an odd seed, it emulates TiKV, which commits a Lock record for each key that
    /// was locked but not written. With an even seed, it writes no Lock records, like the embedded store.
    pub fn new(seed: u64) -> SimStoreState {
        let mut core = SimStoreState::default();
        core.memory.lock_records = (seed % 2 == 1).then(Default::default);
        core
    }

    /// Returns a stored value as the node receives it, after applying any injected fault that affects table
    /// definitions.
    pub fn arrives(&self, link: &Link, broken: InjectedStoreBugs, key: &[u8], value: Bytes) -> Option<Bytes> {
        if table_in(key).is_none() {
            return Some(value);
        }
        let garbled = link.garbled_since();
        let goes_on = broken.shows_old_definitions && link.node != OUTSIDE;
        if !goes_on || (garbled.is_none() && is_readable(&value)) {
            return Some(match garbled {
                Some(_) => value.slice(..value.len() / 2),
                None => value,
            });
        }
        let until = garbled.unwrap_or(Timestamp::MAX);
        let versions = self.memory.versions(key, Timestamp::ZERO).into_iter();
        let mut before = versions.filter(|(ts, _)| *ts <= until).map(|(_, value)| value);
        before.find(|value| value.as_ref().is_none_or(is_readable))?
    }

    /// Returns one batch of a scan, and the number of deleted rows that the scan passed to find it.
    pub fn scan(
        &self,
        range: &KeyRange,
        ts: Timestamp,
        options: ScanOptions,
    ) -> (Vec<(Bytes, Bytes)>, usize) {
        let pairs = self.memory.scan(range, ts, options);
        let passed = match pairs.last() {
            Some((last, _)) if options.reverse => KeyRange::new(last.clone(), range.end.clone()),
            Some((last, _)) => KeyRange::new(range.start.clone(), last.clone()),
            None => range.clone(),
        };
        let onward = self.memory.data.range(passed.start.clone()..);
        let keys = onward.take_while(|(key, _)| passed.contains(key));
        let is_deleted = |versions: &Versions| versions.first().is_some_and(|(_, value)| value.is_none());
        let skipped = keys.filter(|(_, versions)| is_deleted(versions)).count();
        (pairs, skipped)
    }

    /// Allocates a timestamp that is greater than all earlier timestamps and not behind the store's clock.
    pub fn timestamp(&mut self, now_ms: u64) -> Timestamp {
        let ms = (BEGIN_MS + now_ms).saturating_add_signed(self.time_off_ms);
        self.last = (self.last + 1).max(ms << Timestamp::LOGICAL_BITS);
        Timestamp(self.last)
    }

    /// Returns the physical time of the most recently allocated timestamp, in milliseconds.
    pub fn last_ms(&self) -> u64 {
        Timestamp(self.last).millis()
    }

    pub fn begin(&mut self, node: usize, now_ms: u64) -> Timestamp {
        let start_ts = self.timestamp(now_ms);
        let expired = false;
        self.txns.insert(start_ts, Txn { node, expired });
        start_ts
    }

    pub fn commit(
        &mut self,
        request: CommitRequest,
        broken: InjectedStoreBugs,
        now_ms: u64,
    ) -> Result<SimCommitEffects> {
        let start_ts = request.start_ts;
        let Some(txn) = self.txns.get(&start_ts) else {
            // The transaction was already rolled back, so a delayed commit has no effect.
            return Err(Error::Aborted("the transaction has ended".into()));
        };
        if txn.expired && !request.mutations.is_empty() {
            return Err(Error::WriteConflict {
                key: request.mutations[0].key.to_vec(),
                start_ts,
                conflict_ts: Timestamp(self.last),
            });
        }
        let commit_ts = self.timestamp(now_ms);
        let mut request = request;
        for mutation in &mut request.mutations {
            (mutation.key, mutation.value) = (copied(&mutation.key), mutation.value.as_ref().map(copied));
        }
        if broken.ignores_preconditions {
            request.preconditions.clear();
        }
        if broken.ignores_max_commit_ts {
            request.max_commit_ts = None;
        }
        if broken.keeps_entries && request.mutations.iter().all(clears_entry) {
            request.mutations.clear();
        }
        if broken.forgets_moves && moves_row(&request.mutations) {
            request.mutations.retain(|m| !m.key.starts_with(b"i/note/"));
        }
        let watched: Vec<(Bytes, Option<Bytes>)> = request
            .mutations
            .iter()
            .filter(|m| is_row(&m.key) || m.key.first() == Some(&b'm'))
            .map(|m| (m.key.clone(), m.value.clone()))
            .collect();
        self.memory.commit(request, commit_ts)?;
        self.txns.remove(&start_ts);
        let mut changes = Vec::new();
        for (key, value) in watched {
            if is_row(&key) {
                self.row_history.entry(key).or_default().push((commit_ts, value));
            } else {
                changes.extend(self.schema_change(&key, value.as_ref(), commit_ts));
            }
        }
        let violation = self.pinned.remove(&start_ts).and_then(|pinned| {
            let old = pinned.iter().find(|table| !self.is_recent(table))?;
            let now = self.tables.get(&old.id).and_then(|v| v.last()?.as_ref());
            Some(format!(
                "TWO VERSIONS APART: transaction {start_ts} used table definition {}, but committed at \
                 {commit_ts} when the definition was {}",
                outline(old),
                now.map_or("nothing".into(), outline)
            ))
        });
        Ok(SimCommitEffects {
            commit_ts,
            changes,
            violation,
        })
    }

    fn schema_change(
        &mut self,
        key: &Bytes,
        value: Option<&Bytes>,
        commit_ts: Timestamp,
    ) -> Option<SchemaChange> {
        let table_id = table_of(key)?;
        let now: Option<TableInfo> = value.and_then(|raw| serde_json::from_slice(raw).ok());
        let versions = self.tables.entry(table_id).or_default();
        let before = versions.last().cloned().flatten();
        let earlier = versions.iter().nth_back(1).cloned().flatten();
        versions.push(now.clone());
        Some(SchemaChange {
            earlier,
            starts_rollback: ends_in_rollback(versions),
            table_id,
            commit_ts,
            before,
            now,
        })
    }

    /// Returns whether the table currently exists in the schema.
    pub fn has_table(&self, table_id: TableId) -> bool {
        let newest = self.tables.get(&table_id).and_then(|versions| versions.last());
        newest.is_some_and(Option::is_some)
    }

    /// Returns all definitions that the table has had, oldest first.
    pub fn versions(&self, table_id: TableId) -> Vec<TableRef> {
        let versions = self.tables.get(&table_id).into_iter().flatten();
        versions.flatten().cloned().map(TableRef::new).collect()
    }

    /// Returns whether `table` is at most one step away from the newest definition of its table.
    fn is_recent(&self, table: &TableInfo) -> bool {
        let versions = self.tables.get(&table.id).map_or(&[][..], |v| v);
        let held = outline(table);
        let mut recent = versions
            .iter()
            .rev()
            .take(2 + usize::from(ends_in_rollback(versions)));
        let newest = versions.last().and_then(Option::as_ref);
        recent.any(|v| v.as_ref().is_some_and(|v| outline(v) == held))
            || newest.is_some_and(|now| only_keeps_more(table, now))
    }

    /// Acquires all requested locks, or returns the blocking transaction.
    pub fn lock(&mut self, request: &LockRequest) -> Result<SimLockOutcome> {
        if self.txns.get(&request.start_ts).is_none_or(|txn| txn.expired) {
            return Err(Error::Aborted("the transaction's locks expired".into()));
        }
        match self.memory.lock(request) {
            Ok(values) => Ok(SimLockOutcome::Yes(values)),
            Err(LockRefusal::Conflict(error)) => Err(error),
            Err(LockRefusal::Held { key, holder }) => Ok(SimLockOutcome::HeldBy(holder, key)),
        }
    }

    /// Returns whether waiting for `holder` would create a cycle in the wait-for graph.
    pub fn deadlocks(&self, me: Timestamp, holder: Timestamp) -> bool {
        let mut at = holder;
        for _ in 0..=self.waits.len() {
            if at == me {
                return true;
            }
            match self.waits.get(&at) {
                Some(next) => at = *next,
                None => return false,
            }
        }
        false
    }

    pub fn end(&mut self, start_ts: Timestamp) {
        self.pinned.remove(&start_ts);
        self.memory.unlock(start_ts, None);
        self.txns.remove(&start_ts);
    }

    /// Expires a transaction's locks, as happens when its heartbeats stop.
    pub fn expire(&mut self, start_ts: Timestamp) {
        if let Some(txn) = self.txns.get_mut(&start_ts) {
            txn.expired = true;
            self.memory.unlock(start_ts, None);
        }
    }

    pub fn regions(&self, range: &KeyRange) -> Vec<Region> {
        let mut starts = vec![range.start.clone()];
        let later = self.boundaries.iter().filter(|b| **b > range.start);
        starts.extend(later.take_while(|b| range.contains(b)).cloned());
        let ends = starts.iter().skip(1).cloned().chain([range.end.clone()]);
        let regions = starts.iter().cloned().zip(ends).zip(1..);
        regions
            .map(|((start, end), id)| Region {
                id,
                range: KeyRange { start, end },
                approximate_bytes: self.region_bytes,
                approximate_keys: 1000,
                replicas: None,
            })
            .collect()
    }

    /// Advances the GC safe point and removes obsolete MVCC versions. The safe point is limited by open
    /// transactions, by the snapshots that jobs have protected (GC holds), and by the minimum retention
    /// `GC_LIFE`.
    pub fn collect_garbage(&mut self, now_ms: u64, life_time: Duration) {
        let now = self.timestamp(now_ms);
        let ago = |d: Duration| Timestamp::from_millis(now.millis().saturating_sub(d.as_millis() as u64));
        let oldest = ago(MAX_TXN_AGE);
        let open = self.txns.keys().find(|start| **start >= oldest).copied();
        let held = self.holds.values().map(|hold| hold.ts).min();
        let bounds = [Some(ago(life_time)), open, held];
        let safe_point = bounds.into_iter().flatten().min().unwrap_or_default();
        // The GC safe point never moves backwards, even if a job asked to protect a snapshot that the safe
        // point had already passed.
        self.safe_point = self.safe_point.max(safe_point);
        self.memory.collect_garbage(self.safe_point);
    }
}

/// Copies bytes that pass between a node and the store, so that each side's memory is measured separately.
pub(crate) fn copied(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

fn is_row(key: &[u8]) -> bool {
    key.len() > 11 && key[0] == b't' && &key[9..11] == b"_r"
}

/// Returns whether a mutation looks like the deletion of an index entry by the cleanup of dropped partitions.
fn clears_entry(mutation: &Mutation) -> bool {
    let is_entry = mutation.key.len() > 11 && mutation.key[0] == b't' && &mutation.key[9..11] == b"_i";
    is_entry && mutation.value.is_none() && mutation.check == Check::Unchanged
}

/// Returns whether the mutations delete a row handle from one table or partition and write it to another.
fn moves_row(mutations: &[Mutation]) -> bool {
    let rows = |removed: bool| {
        let rows = mutations.iter().filter(|m| is_row(&m.key));
        rows.filter(move |m| m.value.is_none() == removed)
    };
    rows(true).any(|from| rows(false).any(|to| from.key[11..] == to.key[11..]))
}
