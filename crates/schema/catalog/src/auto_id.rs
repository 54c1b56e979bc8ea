//! Allocates AUTO_INCREMENT values, hidden row ids (`_tidb_rowid`) and sequence ordinals. Each table has
//! separate counters for AUTO_INCREMENT values and row ids. For an AUTO_RANDOM column, this module deals only with
//! [counter values](crate::IdLayout).
//!
//! A single node reserves a batch of ids in the store and hands them out from memory. The rest of a batch is
//! lost when the node stops, so a batch is only a small fraction of the range that remains in the column's
//! type.
//!
//! In a multi-node cluster, a node caches AUTO_INCREMENT values only if AUTO_ID_CACHE allows it. Otherwise the DDL
//! owner serves them (`cluster`), or the node reserves only the ids that its statements are waiting for. Values
//! therefore increase across all nodes, and never collide with a value that was inserted explicitly on another node.

mod blocks;
mod cluster;
mod request;
mod state;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::FutureExt;
use ilmenite_store::{CommitOptions, Error as StoreError, Transaction, run_txn};
use ilmenite_types::{FieldFlags, TypeCode};
use parking_lot::Mutex;

use crate::error::{Error, Result};
use crate::meta::{Meta, auto_id_key, parse_decimal, row_id_key, row_number_key, sequence_key, table_key};
use crate::metrics::METRICS;
use crate::{Catalog, SchemaId, SchemaView, SequenceInfo, TableId, TableInfo};
pub use request::{CONCURRENT_ID_REQUESTS, IdReply, IdRequest, IdTransport};
use request::{IdOperation, align};
pub(crate) use state::ClusterIds;

/// The default number of ids reserved in one batch, when the column's type has plenty left.
pub(crate) const AUTO_ID_BATCH: u64 = 4000;
/// A node reserves at most `1 / PART_OF_LEFT` of a counter's remaining ids in one batch, unless the table
/// specifies a batch size.
const PART_OF_LEFT: u64 = 4096;
/// The maximum number of attempts for one allocation. An attempt is repeated if the table moved to another
/// database or concurrent requests took the ids first.
const MAX_ATTEMPTS: u32 = 16;

/// The kind of id counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Counter {
    /// Values of the AUTO_INCREMENT column.
    AutoIncrement,
    /// Row handles of a table that has no clustered primary key.
    RowId,
    /// The numbers of a `RowNumbering`.
    RowNumber,
    /// The ordinals of a sequence's values (1 for its first value, and so on). The field is the id of the
    /// sequence's counter.
    Sequence(i64),
}

impl Counter {
    fn key(self, schema: SchemaId, table: TableId) -> Vec<u8> {
        match self {
            Counter::AutoIncrement => auto_id_key(schema, table),
            Counter::RowId => row_id_key(schema, table),
            Counter::RowNumber => row_number_key(schema, table),
            Counter::Sequence(counter) => sequence_key(counter),
        }
    }

    /// Returns whether `table` still uses this counter. ALTER SEQUENCE replaces a sequence's counter.
    fn is_of(self, table: &TableInfo) -> bool {
        match (self, &table.sequence) {
            (Counter::Sequence(counter), Some(sequence)) => sequence.counter == counter,
            _ => true,
        }
    }
}

/// The reserved ids from `next` to `end`, both inclusive. The batch is empty if `next > end`. Zero is not a
/// valid id.
#[derive(Debug, Clone, Copy)]
struct IdBatch {
    next: u64,
    end: u64,
}

const NONE: IdBatch = IdBatch { next: 1, end: 0 };

/// The allocator state for one counter of one table.
pub(crate) struct AutoId {
    table_id: TableId,
    counter: Counter,
    batch: Mutex<IdBatch>,
    /// The lock that serializes reservations in the store.
    turn: tokio::sync::Mutex<()>,
    /// The total number of ids that pending requests are waiting for.
    wanted: AtomicU64,
    /// The number of reservations that `alloc` has begun.
    reservations: AtomicU64,
    /// The highest value that the counter in the store is known to have reached.
    reached: AtomicU64,
    /// The highest value that the cluster is known to have used or skipped. Unlike `reached`, it excludes blocks.
    passed: AtomicU64,
    shared: state::SharedCounter,
    /// Whether the table is a session temporary table. Its only batch covers the whole id range, and it has
    /// no counter in the store.
    private: bool,
}

/// A guard for a request that waits for ids from the store. If ids must not be cached, the last guard to be
/// dropped discards the leftover ids.
struct PendingAllocation<'a> {
    ids: &'a AutoId,
    size: u64,
    keeps_rest: bool,
}

impl<'a> PendingAllocation<'a> {
    fn new(ids: &'a AutoId, size: u64, keeps_rest: bool) -> Self {
        ids.wanted.fetch_add(size, Ordering::SeqCst);
        PendingAllocation {
            ids,
            size,
            keeps_rest,
        }
    }

    /// Returns the number of ids that other requests are waiting for.
    fn others(&self) -> u64 {
        self.ids.wanted.load(Ordering::SeqCst).saturating_sub(self.size)
    }
}

impl Drop for PendingAllocation<'_> {
    fn drop(&mut self) {
        // The lock comes first, because `alloc` takes from the batch as soon as no request is pending.
        let mut batch = self.ids.batch.lock();
        self.ids.wanted.fetch_sub(self.size, Ordering::SeqCst);
        if !self.keeps_rest && self.ids.wanted.load(Ordering::SeqCst) == 0 {
            *batch = NONE;
        }
    }
}

/// Returns the largest value of the table's AUTO_INCREMENT counter.
fn greatest_of(table: &TableInfo) -> u64 {
    if let Some(layout) = table.auto_random_layout() {
        return layout.max_counter();
    }
    let is_auto = |flags: FieldFlags| flags.has(FieldFlags::AUTO_INCREMENT);
    let column = table.columns.iter().find(|c| is_auto(c.field_type.flags));
    match column.map(|c| &c.field_type) {
        None => i64::MAX as u64,
        // Floating-point types represent every integer exactly up to these limits.
        Some(ty) if ty.tp == TypeCode::Float => 1 << 24,
        Some(ty) if ty.tp == TypeCode::Double => 1 << 53,
        // Exclude `u64::MAX`, so that computing the next id never overflows.
        Some(ty) => ty.integer_range().1.min(u64::MAX - 1),
    }
}

/// The id allocation limits that follow from a table's definition.
#[derive(Clone, Copy)]
struct AllocationLimits {
    /// The largest id allowed.
    limit: u64,
    /// The batch size, if the table or sequence specifies one.
    batch: Option<u64>,
    /// Whether caching is disabled, so that a node reserves only the ids that it needs immediately.
    in_store: bool,
    /// Whether the DDL owner may reserve ids for all nodes.
    is_served: bool,
}

impl AllocationLimits {
    /// Returns the size of the next batch, given the last reserved id.
    fn batch_after(self, last: u64) -> u64 {
        let left = self.limit.saturating_sub(last);
        self.batch
            .unwrap_or((left / PART_OF_LEFT).clamp(1, AUTO_ID_BATCH))
    }
}

impl AutoId {
    fn new(table_id: TableId, counter: Counter, batch: IdBatch, private: bool) -> Arc<AutoId> {
        Arc::new(AutoId {
            table_id,
            counter,
            batch: Mutex::new(batch),
            turn: tokio::sync::Mutex::new(()),
            wanted: AtomicU64::new(0),
            reservations: AtomicU64::new(0),
            reached: AtomicU64::new(0),
            passed: AtomicU64::new(0),
            shared: Default::default(),
            private,
        })
    }

    /// Takes `n` ids from the cached batch and returns the first, or `None` if the batch is too small.
    fn take(&self, n: u64, increment: u64, offset: u64) -> Option<u64> {
        let mut batch = self.batch.lock();
        let first = align(batch.next, increment, offset)?;
        let last = first.checked_add((n - 1).checked_mul(increment)?)?;
        if last > batch.end {
            return None;
        }
        batch.next = last + 1;
        Some(first)
    }
}

/// The id allocator for one counter of a table, together with the catalog through which it reserves ids in
/// the store.
pub(crate) struct AutoIds<'a> {
    catalog: &'a Catalog,
    ids: Arc<AutoId>,
}

impl AutoIds<'_> {
    fn bounds(&self) -> AllocationLimits {
        let view = self.catalog.view();
        let table = view.table_by_id(self.ids.table_id);
        let sequence = table.and_then(|table| table.sequence.as_deref());
        let cached = match (sequence, table) {
            (Some(sequence), _) if !sequence.cache => Some(1),
            (Some(sequence), _) => u64::try_from(sequence.cache_size).ok(),
            (None, table) => table.and_then(|table| u64::try_from(table.auto_id_cache).ok()),
        };
        let batch = cached.filter(|size| *size > 0);
        let may_keep = self.ids.private || self.catalog.config.alone;
        AllocationLimits {
            is_served: batch.is_none() && !may_keep,
            in_store: match self.ids.counter {
                Counter::AutoIncrement => batch == Some(1) || (batch.is_none() && !may_keep),
                Counter::RowNumber => true,
                _ => false,
            },
            limit: match (self.ids.counter, table) {
                (Counter::AutoIncrement, Some(table)) => greatest_of(table),
                (Counter::RowId, Some(table)) => table.max_row_id_counter(),
                (Counter::Sequence(_), _) => sequence.map_or(0, SequenceInfo::count),
                (Counter::RowNumber, _) => u64::MAX - 1,
                _ => i64::MAX as u64,
            },
            batch,
        }
    }

    /// Makes requests for ids queue up.
    #[cfg(test)]
    pub(crate) async fn hold_turn(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.ids.turn.lock().await
    }

    /// Executes the operation with this node's own batch, or in the store.
    async fn apply(&self, operation: IdOperation) -> Result<u64> {
        match operation {
            IdOperation::Allocate {
                count,
                increment,
                offset,
            } => self.alloc(count, increment, offset).await,
            IdOperation::Raise { at_least } => self.rebase(at_least).await.map(|()| at_least),
            IdOperation::Peek => self.catalog.next_of(self.ids.table_id, self.ids.counter).await,
        }
    }

    /// Allocates `n` unique ids, spaced `increment` apart, and returns the first. Each id equals `offset`
    /// modulo `increment`. Pass 1 for both to get consecutive ids. A value of 0 for `n` or `increment` is
    /// treated as 1.
    ///
    /// Fails with `Exhausted`, `NotFound` or a store error.
    pub(crate) async fn alloc(&self, n: u64, increment: u64, offset: u64) -> Result<u64> {
        let (n, increment) = (n.max(1), increment.max(1));
        if self.ids.wanted.load(Ordering::SeqCst) == 0
            && let Some(first) = self.ids.take(n, increment, offset)
        {
            return Ok(first);
        }
        let size = n.checked_mul(increment).ok_or(Error::Exhausted)?;
        let earlier_reservations = self.ids.reservations.load(Ordering::SeqCst);
        let waiting = PendingAllocation::new(&self.ids, size, !self.bounds().in_store);
        let _turn = self.ids.turn.lock().await;
        // Uncached ids must be in order. Those that were reserved before this request began may be lower than an id
        // that has been used since.
        if !waiting.keeps_rest && self.ids.reservations.load(Ordering::SeqCst) == earlier_reservations {
            *self.ids.batch.lock() = NONE;
        }
        for _ in 0..MAX_ATTEMPTS {
            if let Some(first) = self.ids.take(n, increment, offset) {
                return Ok(first);
            }
            let bounds = self.bounds();
            let others = waiting.others();
            if bounds.in_store {
                *self.ids.batch.lock() = NONE;
            }
            self.ids.reservations.fetch_add(1, Ordering::SeqCst);
            let (before, end) = self
                .advance(move |last| {
                    let end = match bounds.in_store {
                        true => {
                            let first = align(last.checked_add(1)?, increment, offset)?;
                            // If too few ids remain for this request, reserve none and leave them for smaller
                            // requests.
                            let own = first
                                .checked_add(size - increment)
                                .filter(|own| *own <= bounds.limit)?;
                            own.saturating_add(others)
                        }
                        false => last.saturating_add(size.max(bounds.batch_after(last))),
                    };
                    Some(end.min(bounds.limit)).filter(|end| *end > last)
                })
                .await?;
            if before == end {
                return Err(Error::Exhausted);
            }
            let mut batch = self.ids.batch.lock();
            // If no other node reserved ids in between, the new range extends the current batch. Otherwise it
            // replaces the batch.
            if batch.next > batch.end || batch.end != before {
                batch.next = before + 1;
            }
            batch.end = end;
        }
        // All attempts failed. Report exhaustion, because near the counter's limit every attempt may have
        // reserved too few ids for this request.
        Err(Error::Exhausted)
    }

    /// Marks all ids up to `at_least` as used, because a statement supplied that id explicitly.
    pub(crate) async fn rebase(&self, at_least: u64) -> Result<()> {
        if self.ids.private {
            // A temporary table has no counter in the store, so the batch records the highest used id even
            // when it is exhausted.
            let mut batch = self.ids.batch.lock();
            batch.next = batch.next.max(at_least.saturating_add(1));
            return Ok(());
        }
        if self.bounds().in_store {
            if self.ids.reached.load(Ordering::Relaxed) < at_least {
                let moved = self.advance(move |last| (last < at_least).then_some(at_least));
                moved.await?;
            }
            return Ok(());
        }
        if self.rebase_in_batch(at_least) {
            return Ok(());
        }
        let _turn = self.ids.turn.lock().await;
        // Skip the store if the node has no cached batch and the store's counter is known to have `reached`
        // the explicit id. Such an id reserves no batch, so every row with such an id would otherwise query
        // the store.
        let holds_none = || {
            let batch = self.ids.batch.lock();
            batch.next > batch.end
        };
        if self.rebase_in_batch(at_least)
            || (holds_none() && at_least <= self.ids.reached.load(Ordering::Relaxed))
        {
            return Ok(());
        }
        let bounds = self.bounds();
        let limit = bounds.limit;
        let next = at_least.saturating_add(bounds.batch_after(at_least));
        let (before, end) = self
            .advance(move |last| (last < at_least).then(|| next.min(limit.max(at_least))))
            .await?;
        let mut batch = self.ids.batch.lock();
        *batch = if before == end {
            // Cache no ids. The store's counter is already at or past the explicit id `at_least`, so the next
            // batch will start after that id.
            NONE
        } else {
            IdBatch {
                next: at_least.saturating_add(1),
                end: end.min(limit),
            }
        };
        Ok(())
    }

    /// Advances the cached batch of ids past `at_least`. Returns whether the batch guarantees that later ids
    /// are greater, so that the counter in the store needs no update.
    fn rebase_in_batch(&self, at_least: u64) -> bool {
        let mut batch = self.ids.batch.lock();
        if batch.next > batch.end {
            return at_least == 0;
        }
        if at_least >= batch.next && at_least < batch.end {
            batch.next = at_least + 1;
        }
        at_least < batch.end
    }

    /// Updates the counter in the store by applying `to` to its value. If `to` returns `None`, the counter is
    /// unchanged. Returns the old and new values.
    async fn advance(
        &self,
        to: impl Fn(u64) -> Option<u64> + Copy + Send + Sync + 'static,
    ) -> Result<(u64, u64)> {
        if self.ids.private {
            return Ok((0, 0));
        }
        let (table, counter) = (self.ids.table_id, self.ids.counter);
        for _ in 0..MAX_ATTEMPTS {
            let view = self.catalog.view();
            let schema = match view.schema_of(table) {
                Some(schema) => schema.id,
                None => match self.catalog.refreshed().await?.schema_of(table) {
                    Some(schema) => schema.id,
                    None => return Err(Error::NotFound(format!("table {table}"))),
                },
            };
            let moved: std::result::Result<Option<(u64, u64)>, Error> =
                run_txn(&self.catalog.store, CommitOptions::default(), |txn| {
                    step(txn, schema, table, counter, to).boxed()
                })
                .await;
            match moved {
                Ok(Some(moved)) => {
                    self.ids.reached.fetch_max(moved.1, Ordering::Relaxed);
                    METRICS.auto_id_batches.inc();
                    return Ok(moved);
                }
                // The table has moved to another database or has been dropped.
                Ok(None) => {
                    self.catalog.refresh().await?;
                    if let Counter::Sequence(_) = counter {
                        return Err(Error::NotFound(format!("counter of sequence {table}")));
                    }
                }
                Err(Error::Store(StoreError::PreconditionFailed { .. })) => {}
                Err(e) => return Err(e),
            }
        }
        Err(Error::Store(StoreError::Unavailable(format!(
            "cannot update the id counter of table {table}: too many concurrent changes; retry the statement"
        ))))
    }
}

/// Applies `to` to the counter within `txn`, and returns the old and new values. Returns `None` if the table
/// is not in `schema` or the sequence's counter is gone.
async fn step(
    txn: &mut Transaction,
    schema: SchemaId,
    table: TableId,
    counter: Counter,
    to: impl Fn(u64) -> Option<u64> + Send,
) -> Result<Option<(u64, u64)>> {
    let key = counter.key(schema, table);
    let mut stored = txn.get(&key).await?;
    if stored.is_none() {
        if let Counter::Sequence(_) = counter {
            return Ok(None);
        }
        // The counter does not exist yet. Create it, provided that the table is not concurrently moved or
        // dropped.
        let key = table_key(schema, table);
        let Some(row) = txn.get(&key).await? else {
            return Ok(None);
        };
        txn.require(key, Some(row));
        match counter {
            Counter::AutoIncrement => Meta::new(txn).part_counters(schema, table).await?,
            // Older versions used one counter for both kinds of id, so row ids start after that counter's
            // value.
            Counter::RowId => stored = txn.get(&auto_id_key(schema, table)).await?,
            Counter::RowNumber | Counter::Sequence(_) => {}
        }
    }
    // As in TiDB, values above `i64::MAX` are stored as negative numbers.
    let last = parse_decimal(stored)? as u64;
    match to(last) {
        None => Ok(Some((last, last))),
        Some(end) => {
            Meta::new(txn).put_counter(key, end)?;
            Ok(Some((last, end)))
        }
    }
}

/// The allocators in use on this node.
#[derive(Default)]
pub(crate) struct AutoIdTable {
    ids: Mutex<BTreeMap<(TableId, Counter), Arc<AutoId>>>,
    /// The tables that got an allocator since the last schema version, and may have been dropped before that.
    /// This lock is taken after `ids`.
    unchecked: Mutex<Vec<TableId>>,
}

impl AutoIdTable {
    fn get(&self, table_id: TableId, counter: Counter) -> Arc<AutoId> {
        let mut ids = self.ids.lock();
        let new = || {
            self.unchecked.lock().push(table_id);
            AutoId::new(table_id, counter, NONE, false)
        };
        ids.entry((table_id, counter)).or_insert_with(new).clone()
    }

    /// Drops the allocators of tables that no longer exist, and of the tables in `rebased`. It runs for every
    /// schema version, so it visits only new allocators and those of the `changed` and `rebased` tables.
    pub(crate) fn retain(&self, view: &SchemaView, changed: &[TableId], rebased: &[TableId]) {
        let mut ids = self.ids.lock();
        let unchecked = std::mem::take(&mut *self.unchecked.lock());
        for id in changed.iter().chain(rebased).chain(&unchecked) {
            let of_table = (*id, Counter::AutoIncrement)..=(*id, Counter::Sequence(i64::MAX));
            let is_stale = |(_, counter): &(TableId, Counter), ids: &mut Arc<AutoId>| {
                let is_there = view.table_by_id(*id).is_some_and(|table| counter.is_of(table));
                !ids.private && (!is_there || rebased.contains(id))
            };
            ids.extract_if(of_table, is_stale).for_each(drop);
        }
    }

    pub(crate) fn clear(&self) {
        self.ids.lock().retain(|_, ids| ids.private);
    }

    /// Creates in-memory allocators for a session temporary table. They cover the whole id range, starting
    /// from the table's AUTO_INCREMENT option.
    pub(crate) fn put_private(&self, table: &TableInfo) {
        let first = (table.auto_inc_id as u64).max(1);
        let mut ids = self.ids.lock();
        for (counter, next, end) in [
            (Counter::AutoIncrement, first, greatest_of(table)),
            (Counter::RowId, 1, table.max_row_id_counter()),
        ] {
            ids.insert(
                (table.id, counter),
                AutoId::new(table.id, counter, IdBatch { next, end }, true),
            );
        }
    }

    /// Returns the last AUTO_INCREMENT value and the last row id allocated for a session temporary table.
    pub(crate) fn private_counters(&self, table: TableId) -> (u64, u64) {
        let ids = self.ids.lock();
        let last = |counter| {
            ids.get(&(table, counter))
                .map_or(0, |ids| ids.batch.lock().next - 1)
        };
        (last(Counter::AutoIncrement), last(Counter::RowId))
    }

    pub(crate) fn forget(&self, table: TableId) {
        self.ids.lock().retain(|(id, _), _| *id != table);
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.ids.lock().len()
    }
}

impl Catalog {
    pub(crate) fn auto_id(&self, table: TableId, counter: Counter) -> AutoIds<'_> {
        AutoIds {
            catalog: self,
            ids: self.auto_ids.get(table, counter),
        }
    }

    /// Allocates `n` values for the table's AUTO_INCREMENT column, spaced `increment` apart, and returns the
    /// first. Each value equals `offset` modulo `increment` and fits the column's type. Pass 1 for both to
    /// get consecutive values.
    ///
    /// Fails with `Exhausted`, `NotFound` or a store error.
    pub async fn alloc_auto_ids(&self, table: TableId, n: u64, increment: u64, offset: u64) -> Result<u64> {
        self.on_auto_increment(
            table,
            IdOperation::Allocate {
                count: n,
                increment,
                offset,
            },
        )
        .await
    }

    /// Allocates `n` consecutive row ids for a table without a clustered primary key, and returns the first.
    /// Fails with the same errors as `alloc_auto_ids`.
    pub async fn alloc_row_ids(&self, table: &TableInfo, n: u64) -> Result<i64> {
        let first = self.auto_id(table.id, Counter::RowId).alloc(n, 1, 1).await?;
        Ok(table
            .row_id_layout()
            .map_or(first, |layout| layout.in_random_shard(first)) as i64)
    }

    /// Returns the AUTO_INCREMENT value that the table's next row would get on this node, without allocating
    /// it.
    pub async fn next_auto_id(&self, table: TableId) -> Result<u64> {
        self.on_auto_increment(table, IdOperation::Peek).await
    }

    pub(crate) async fn next_of(&self, table: TableId, counter: Counter) -> Result<u64> {
        let ids = self.auto_id(table, counter).ids;
        let batch = *ids.batch.lock();
        if batch.next <= batch.end {
            return Ok(batch.next);
        }
        let view = self.view();
        let schema = view
            .schema_of(table)
            .ok_or_else(|| Error::NotFound(format!("table {table}")))?;
        let ts = self.store().timestamp().await?;
        let key = counter.key(schema.id, table);
        let last = parse_decimal(self.store().get(&key, ts).await?)?;
        Ok((last as u64).saturating_add(1))
    }

    /// Ensures that later AUTO_INCREMENT values are greater than `at_least`.
    pub async fn rebase_auto_id(&self, table: TableId, at_least: u64) -> Result<()> {
        self.on_auto_increment(table, IdOperation::Raise { at_least })
            .await
            .map(drop)
    }

    /// Discards the AUTO_INCREMENT values that this node has reserved, because another node may have stored
    /// rows with those values. A node that is alone keeps them, since `rebase_auto_id` has skipped such rows.
    pub fn discard_auto_id_batches(&self) {
        if !self.config.alone {
            let mut ids = self.auto_ids.ids.lock();
            ids.retain(|(_, counter), ids| ids.private || *counter != Counter::AutoIncrement);
        }
    }
}

#[cfg(test)]
#[test]
fn new_schema_version_visits_only_the_allocators_of_changed_tables() {
    let (table, empty) = (AutoIdTable::default(), SchemaView::empty());
    for id in 1..=4 {
        for counter in [Counter::AutoIncrement, Counter::RowId, Counter::Sequence(9)] {
            table.get(id, counter);
        }
    }
    // Pretend that tables 1 to 3 existed at an earlier check.
    table.unchecked.lock().retain(|id| *id == 4);
    table.retain(&empty, &[2], &[3]);
    let left: Vec<TableId> = table.ids.lock().keys().map(|(id, _)| *id).collect();
    assert_eq!(left, [1, 1, 1]);
}
