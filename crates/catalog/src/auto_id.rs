//! AUTO_INCREMENT values and hidden row ids (`_tidb_rowid`), each with a counter of its own in every table; and values of
//! sequences, by their number.
//!
//! A node that is alone takes a batch from the store and hands it out from memory. What it has left when it stops is never used,
//! so a batch is but a small part of what the column's type has left.
//!
//! Where there are others, AUTO_INCREMENT values are *counted in the store*, unless AUTO_ID_CACHE says that nodes may take more:
//! a node takes what its statements wait for just now, and keeps nothing. So values rise whichever node gives them, and none
//! meets one that somebody has chosen on another node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::FutureExt;
use ilmenite_store::{CommitOptions, Error as StoreError, Transaction, run_txn};
use ilmenite_types::{FieldFlags, TypeCode};
use parking_lot::Mutex;

use crate::error::{Error, Result};
use crate::meta::{Meta, auto_id_key, parse_decimal, row_id_key, sequence_key, table_key};
use crate::metrics::METRICS;
use crate::{Catalog, SchemaId, SchemaView, SequenceInfo, TableId, TableInfo};

/// Ids taken from the store at once, of types that have plenty.
pub(crate) const AUTO_ID_BATCH: u64 = 4000;
/// A batch is at most such a part of the ids that are left.
const PART_OF_LEFT: u64 = 4096;
/// Times a request starts anew because its table moved, or others were faster.
const MAX_ATTEMPTS: u32 = 16;

/// What is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Counter {
    /// Values of the AUTO_INCREMENT column.
    AutoIncrement,
    /// Handles of a table without a clustered key.
    RowId,
    /// Values of a sequence, by that counter of it.
    Sequence(i64),
}

impl Counter {
    fn key(self, schema: SchemaId, table: TableId) -> Vec<u8> {
        match self {
            Counter::AutoIncrement => auto_id_key(schema, table),
            Counter::RowId => row_id_key(schema, table),
            Counter::Sequence(counter) => sequence_key(counter),
        }
    }

    /// Does the table still count by it?
    fn is_of(self, table: &TableInfo) -> bool {
        match (self, &table.sequence) {
            (Counter::Sequence(counter), Some(sequence)) => sequence.counter == counter,
            _ => true,
        }
    }
}

/// Ids from `next` to `end`, both inclusive; none when `next > end`. 0 is no id.
#[derive(Debug, Clone, Copy)]
struct Batch {
    next: u64,
    end: u64,
}

const NONE: Batch = Batch { next: 1, end: 0 };

/// Hands out the automatic ids of one table.
pub(crate) struct AutoId {
    table_id: TableId,
    counter: Counter,
    batch: Mutex<Batch>,
    /// Held while a batch is taken from the store.
    turn: tokio::sync::Mutex<()>,
    /// How many ids requests wait for.
    wanted: AtomicU64,
    /// The store's counter was there already.
    reached: AtomicU64,
    /// Of a session's own table: there is no more than the first batch.
    private: bool,
}

/// A request that waits for ids from the store. Of those that are counted there, nothing is kept once nobody waits.
struct Waiting<'a> {
    ids: &'a AutoId,
    size: u64,
    keeps_rest: bool,
}

impl<'a> Waiting<'a> {
    fn new(ids: &'a AutoId, size: u64, keeps_rest: bool) -> Self {
        ids.wanted.fetch_add(size, Ordering::SeqCst);
        Waiting {
            ids,
            size,
            keeps_rest,
        }
    }

    /// What others wait for.
    fn others(&self) -> u64 {
        self.ids.wanted.load(Ordering::SeqCst).saturating_sub(self.size)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.ids.wanted.fetch_sub(self.size, Ordering::SeqCst);
        let mut batch = self.ids.batch.lock();
        if !self.keeps_rest && self.ids.wanted.load(Ordering::SeqCst) == 0 {
            *batch = NONE;
        }
    }
}

/// The greatest value the table's AUTO_INCREMENT column may get by itself.
fn greatest_of(table: &TableInfo) -> u64 {
    let is_auto = |flags: FieldFlags| flags.has(FieldFlags::AUTO_INCREMENT);
    let column = table.columns.iter().find(|c| is_auto(c.field_type.flags));
    match column.map(|c| &c.field_type) {
        None => i64::MAX as u64,
        // Up to here every integer has a number of its own.
        Some(ty) if ty.tp == TypeCode::Float => 1 << 24,
        Some(ty) if ty.tp == TypeCode::Double => 1 << 53,
        // The greatest of all is left out, so that there is always a next one.
        Some(ty) => ty.integer_range().1.min(u64::MAX - 1),
    }
}

/// What a table says of its ids.
#[derive(Clone, Copy)]
struct Bounds {
    /// The greatest there may be.
    limit: u64,
    /// How many a node takes at once, when that was said.
    batch: Option<u64>,
    /// A node takes no more than it needs now.
    in_store: bool,
}

impl Bounds {
    /// How many to take when `last` was the last one taken.
    fn batch_after(self, last: u64) -> u64 {
        let left = self.limit.saturating_sub(last);
        self.batch
            .unwrap_or((left / PART_OF_LEFT).clamp(1, AUTO_ID_BATCH))
    }
}

/// The least id from `from` on that `increment` and `offset` allow.
fn align(from: u64, increment: u64, offset: u64) -> Option<u64> {
    // An offset beyond the increment is ignored.
    let remainder = offset % increment;
    from.checked_add((increment + remainder - from % increment) % increment)
}

impl AutoId {
    /// Takes `n` ids from what this node holds: the first of them.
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

/// An allocator together with the catalog it belongs to.
pub(crate) struct AutoIds<'a> {
    catalog: &'a Catalog,
    ids: Arc<AutoId>,
}

impl AutoIds<'_> {
    fn bounds(&self) -> Bounds {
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
        Bounds {
            in_store: match self.ids.counter {
                Counter::AutoIncrement => batch == Some(1) || (batch.is_none() && !may_keep),
                _ => false,
            },
            limit: match (self.ids.counter, table) {
                (Counter::AutoIncrement, Some(table)) => greatest_of(table),
                (Counter::Sequence(_), _) => sequence.map_or(0, SequenceInfo::count),
                _ => i64::MAX as u64,
            },
            batch,
        }
    }

    /// `n` ids that no one had and no one else gets: the first, and each further one `increment` after the one before.
    /// They are `offset` modulo `increment`; 1 and 1 for any. `n` and `increment` 0 count as 1.
    /// Errors: `Exhausted`, `NotFound`, the store's.
    pub(crate) async fn alloc(&self, n: u64, increment: u64, offset: u64) -> Result<u64> {
        let (n, increment) = (n.max(1), increment.max(1));
        if let Some(first) = self.ids.take(n, increment, offset) {
            return Ok(first);
        }
        let size = n.checked_mul(increment).ok_or(Error::Exhausted)?;
        let waiting = Waiting::new(&self.ids, size, !self.bounds().in_store);
        let _turn = self.ids.turn.lock().await;
        for _ in 0..MAX_ATTEMPTS {
            if let Some(first) = self.ids.take(n, increment, offset) {
                return Ok(first);
            }
            let bounds = self.bounds();
            let others = waiting.others();
            let (before, end) = self
                .advance(move |last| {
                    let end = match bounds.in_store {
                        true => {
                            let first = align(last.checked_add(1)?, increment, offset)?;
                            // What is too little is not kept: it is left to those who need less.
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
            // Nobody else took a batch since: what is left of ours goes on into the new one.
            if batch.next > batch.end || batch.end != before {
                batch.next = before + 1;
            }
            batch.end = end;
        }
        // The end of the counter is reached piece by piece.
        Err(Error::Exhausted)
    }

    /// Ids up to `at_least` are taken from now on: somebody used one of his own choice.
    pub(crate) async fn rebase(&self, at_least: u64) -> Result<()> {
        if self.ids.private {
            // The batch is the only counter there is: also when it is used up, it says how far ids went.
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
        // Rows that all bring ids below the store's counter take no batch, and would each ask the store.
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
            // Others are beyond it; so will the next batch be.
            NONE
        } else {
            Batch {
                next: at_least.saturating_add(1),
                end: end.min(limit),
            }
        };
        Ok(())
    }

    /// Whether what this node holds is all that `at_least` concerns.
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

    /// Moves the counter in the store from what it is to what `to` makes of it (`None`: as it is). Returns both.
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
                // It is in another schema by now, or gone.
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
            "the counter of table {table} changes all the time"
        ))))
    }
}

/// `None`: the table is not in this schema.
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
        // No counter yet. It begins here, unless the table leaves at this moment.
        let key = table_key(schema, table);
        let Some(row) = txn.get(&key).await? else {
            return Ok(None);
        };
        txn.require(key, Some(row));
        match counter {
            Counter::AutoIncrement => Meta::new(txn).part_counters(schema, table).await?,
            // What the counter gave out that both once had is taken.
            Counter::RowId => stored = txn.get(&auto_id_key(schema, table)).await?,
            Counter::Sequence(_) => {}
        }
    }
    // What is beyond the signed integers is stored as a negative number, as TiDB does.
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
}

impl AutoIdTable {
    fn get(&self, table_id: TableId, counter: Counter) -> Arc<AutoId> {
        let mut ids = self.ids.lock();
        let new = || {
            Arc::new(AutoId {
                table_id,
                counter,
                batch: Mutex::new(NONE),
                turn: tokio::sync::Mutex::new(()),
                wanted: AtomicU64::new(0),
                reached: AtomicU64::new(0),
                private: false,
            })
        };
        ids.entry((table_id, counter)).or_insert_with(new).clone()
    }

    /// Forgets tables that are gone, and those in `rebased`.
    pub(crate) fn retain(&self, view: &SchemaView, rebased: &[TableId]) {
        self.ids.lock().retain(|(id, counter), ids| {
            let is_there = view.table_by_id(*id).is_some_and(|table| counter.is_of(table));
            ids.private || (is_there && !rebased.contains(id))
        });
    }

    pub(crate) fn clear(&self) {
        self.ids.lock().retain(|_, ids| ids.private);
    }

    /// All the ids that a session's own table can have, from its AUTO_INCREMENT = n on.
    pub(crate) fn put_private(&self, table: &TableInfo) {
        let first = (table.auto_inc_id as u64).max(1);
        let mut ids = self.ids.lock();
        for (counter, next, end) in [
            (Counter::AutoIncrement, first, greatest_of(table)),
            (Counter::RowId, 1, i64::MAX as u64),
        ] {
            let counted = AutoId {
                table_id: table.id,
                counter,
                batch: Mutex::new(Batch { next, end }),
                turn: tokio::sync::Mutex::new(()),
                wanted: AtomicU64::new(0),
                reached: AtomicU64::new(0),
                private: true,
            };
            ids.insert((table.id, counter), Arc::new(counted));
        }
    }

    /// The last of each counter that was given.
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

    /// `n` fresh values of the table's AUTO_INCREMENT column: the first; the others follow at a distance of `increment`.
    /// All equal `offset` modulo `increment`; 1 and 1 for any. None is greater than the column can hold.
    /// Errors: `Exhausted`, `NotFound`, the store's.
    pub async fn alloc_auto_ids(&self, table: TableId, n: u64, increment: u64, offset: u64) -> Result<u64> {
        self.auto_id(table, Counter::AutoIncrement)
            .alloc(n, increment, offset)
            .await
    }

    /// `n` fresh handles, one after the other, for rows of a table without a clustered key: the first.
    /// Errors: as `alloc_auto_ids`.
    pub async fn alloc_row_ids(&self, table: TableId, n: u64) -> Result<i64> {
        let first = self.auto_id(table, Counter::RowId).alloc(n, 1, 1).await?;
        Ok(first as i64)
    }

    /// The AUTO_INCREMENT value the table's next row would get on this node, without taking it.
    pub async fn next_auto_id(&self, table: TableId) -> Result<u64> {
        self.next_of(table, Counter::AutoIncrement).await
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

    /// Later AUTO_INCREMENT values will be greater than `at_least`.
    pub async fn rebase_auto_id(&self, table: TableId, at_least: u64) -> Result<()> {
        self.auto_id(table, Counter::AutoIncrement).rebase(at_least).await
    }
}
