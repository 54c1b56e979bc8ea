//! Manages session temporary tables, which are not part of any schema. Their rows are in the store like those
//! of any table. An ownership record names each table's session, so that the tables of a dead node can be
//! cleaned up.

use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_codec::key::table_range;
use ilmenite_store::rows::{decode, encode};
use ilmenite_store::{Check, CommitOptions, KeyRange, KvBatch, ScanOptions, Transaction, run_txn};

use crate::error::{Error, Result};
use crate::meta::Meta;
use crate::{Catalog, SessionId, TableId, TableInfo, TemporaryTableRecord, keys};

impl Catalog {
    /// Allocates `count` consecutive ids for a session's temporary tables and their partitions, and returns
    /// the first. The ownership records are written here, before any rows exist. See `TemporaryTableRecord` for `job`.
    pub fn new_private_tables<'a>(
        &'a self,
        session: &'a SessionId,
        job: Option<i64>,
        count: usize,
    ) -> BoxFuture<'a, Result<TableId>> {
        Box::pin(async move {
            let session = session.clone();
            run_txn(&self.store, self.commit_options()?, move |txn| {
                note(txn, session.clone(), job, count as i64).boxed()
            })
            .await
        })
    }

    /// Returns whether `table` is still a session temporary table.
    pub async fn is_private(&self, table: TableId) -> Result<bool> {
        let noted =
            ilmenite_store::rows::read::<TemporaryTableRecord>(&self.store, keys::private(table)).await?;
        Ok(noted.is_some_and(|noted| !noted.value.dropped))
    }

    /// Returns the node's lease incarnation. It changes whenever other nodes may have considered this node
    /// dead and deleted its temporary tables. Returns `None` while the lease is expired, when that cleanup
    /// may happen at any time.
    pub fn incarnation(&self) -> Option<u64> {
        self.is_live().then(|| self.local.lease.incarnation())
    }

    /// Sets up in-memory AUTO_INCREMENT and row id counters for a session temporary table.
    pub fn count_privately(&self, table: &TableInfo) {
        self.auto_ids.put_private(table);
    }

    /// Returns the last AUTO_INCREMENT value and the last row id allocated for a session temporary table.
    pub fn private_counters(&self, table: TableId) -> (u64, u64) {
        self.auto_ids.private_counters(table)
    }

    /// Drops the in-memory counters of a temporary table that was dropped or converted into a regular table.
    pub fn forget_private_counters(&self, table: TableId) {
        self.auto_ids.forget(table);
    }

    /// Marks temporary tables as dropped, and returns those that have not been converted into regular tables. They
    /// must no longer be in use.
    pub async fn drop_private_tables(&self, tables: Vec<TableId>) -> Result<Vec<TableId>> {
        tables
            .iter()
            .for_each(|table| self.forget_private_counters(*table));
        run_txn(&self.store, CommitOptions::default(), move |txn| {
            condemn(txn, tables.clone()).boxed()
        })
        .await
    }

    /// Applies `drop_private_tables`, and deletes their rows and ownership records.
    pub fn delete_private_tables(&self, tables: Vec<TableId>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let tables = self.drop_private_tables(tables).await?;
            let ranges = tables.iter().map(|table| table_range(*table));
            self.store
                .delete_ranges(ranges.map(|(start, end)| KeyRange::new(start, end)).collect())
                .await?;
            run_txn(&self.store, CommitOptions::default(), move |txn| {
                let deleted = tables
                    .iter()
                    .try_for_each(|table| txn.delete(keys::private(*table), Check::None));
                std::future::ready(deleted.map_err(Error::from)).boxed()
            })
            .await
        })
    }

    /// Returns the ownership records of all temporary tables on all nodes.
    pub async fn private_tables(&self) -> Result<Vec<TemporaryTableRecord>> {
        let ts = self.store.timestamp().await?;
        let mut scan = self.store.scan(keys::all_private(), ts, ScanOptions::default())?;
        let (mut batch, mut found) = (KvBatch::new(), Vec::new());
        while scan.next_batch(&mut batch).await? {
            for (key, value) in batch.iter() {
                found.push(decode(key, value)?);
            }
        }
        Ok(found)
    }
}

async fn note(txn: &mut Transaction, session: SessionId, job: Option<i64>, count: i64) -> Result<TableId> {
    let first = Meta::new(txn).alloc_global_ids(count).await?;
    for id in first..first + count {
        let table = TemporaryTableRecord {
            id,
            session: session.clone(),
            job,
            dropped: false,
        };
        txn.put(keys::private(id), encode(&table)?, Check::None)?;
    }
    Ok(first)
}

/// Marks temporary tables as being deleted. Returns those whose ownership record still exists.
async fn condemn(txn: &mut Transaction, tables: Vec<TableId>) -> Result<Vec<TableId>> {
    let (keys, mut found) = (Vec::from_iter(tables.into_iter().map(keys::private)), Vec::new());
    for (stored, key) in txn.batch_get(&keys).await?.into_iter().zip(keys) {
        let Some(stored) = stored else { continue };
        let mut table: TemporaryTableRecord = decode(&key, &stored)?;
        table.dropped = true;
        txn.put(key, encode(&table)?, Check::Unchanged)?;
        found.push(table.id);
    }
    Ok(found)
}

impl Meta<'_> {
    /// Converts a session temporary table into a regular table of `schema`. `row_ids` is the last row id that
    /// was allocated for it. Fails with `NotFound` if the table has been cleaned up in the meantime.
    pub async fn adopt_private(
        &mut self,
        schema: crate::SchemaId,
        table: &TableInfo,
        row_ids: u64,
    ) -> Result<()> {
        for id in table.ids_in_keys() {
            self.take_private(id).await?;
        }
        self.put_counter(crate::meta::row_id_key(schema, table.id), row_ids)
    }
}
