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
    /// the first. The ownership records are written here, before any rows exist.
    pub fn new_private_tables<'a>(
        &'a self,
        session: &'a SessionId,
        count: usize,
    ) -> BoxFuture<'a, Result<TableId>> {
        Box::pin(async move {
            let session = session.clone();
            run_txn(&self.store, self.commit_options()?, move |txn| {
                note(txn, session.clone(), count as i64).boxed()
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

    /// Deletes a temporary table's rows and ownership record, unless the table has been converted into a
    /// regular table. The table must no longer be in use.
    pub fn delete_private_table(&self, table: TableId) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.forget_private_counters(table);
            let options = CommitOptions::default;
            if !run_txn(&self.store, options(), move |txn| condemn(txn, table).boxed()).await? {
                return Ok(());
            }
            let (start, end) = table_range(table);
            self.store.delete_range(KeyRange::new(start, end)).await?;
            run_txn(&self.store, options(), move |txn| {
                async move { Ok::<_, Error>(txn.delete(keys::private(table), Check::None)?) }.boxed()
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

async fn note(txn: &mut Transaction, session: SessionId, count: i64) -> Result<TableId> {
    let first = Meta::new(txn).alloc_global_ids(count).await?;
    for id in first..first + count {
        let table = TemporaryTableRecord {
            id,
            session: session.clone(),
            dropped: false,
        };
        txn.put(keys::private(id), encode(&table)?, Check::None)?;
    }
    Ok(first)
}

/// Marks a temporary table as being deleted. Returns whether the record of which session owns the table still
/// exists.
async fn condemn(txn: &mut Transaction, table: TableId) -> Result<bool> {
    let key = keys::private(table);
    let Some(stored) = txn.get(&key).await? else {
        return Ok(false);
    };
    let mut table: TemporaryTableRecord = decode(&key, &stored)?;
    table.dropped = true;
    txn.put(key, encode(&table)?, Check::Unchanged)?;
    Ok(true)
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
