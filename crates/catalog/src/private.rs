//! Tables of one session's own: no schema knows them. Their rows are in the store like any others; a note beside them says
//! whose they are, so that what a dead node leaves can be cleared away.

use futures::FutureExt;
use ilmenite_codec::key::table_range;
use ilmenite_store::rows::{decode, encode};
use ilmenite_store::{Check, CommitOptions, KeyRange, KvBatch, ScanOptions, Transaction, run_txn};

use crate::error::{Error, Result};
use crate::meta::Meta;
use crate::{Catalog, PrivateTable, SessionId, TableId, TableInfo, keys};

impl Catalog {
    /// Ids in a row, for so many tables and partitions of the session's own: the first of them. They are noted before there are
    /// rows.
    pub async fn new_private_tables(&self, session: &SessionId, count: usize) -> Result<TableId> {
        let session = session.clone();
        run_txn(&self.store, self.commit_options()?, move |txn| {
            note(txn, session.clone(), count as i64).boxed()
        })
        .await
    }

    /// Is the table still a session's own?
    pub async fn is_private(&self, table: TableId) -> Result<bool> {
        let noted = ilmenite_store::rows::read::<PrivateTable>(&self.store, keys::private(table)).await?;
        Ok(noted.is_some_and(|noted| !noted.value.dropped))
    }

    /// Another number each time that others may have taken the node for dead, and cleared its tables away; `None`: they may now.
    pub fn incarnation(&self) -> Option<u64> {
        self.is_live().then(|| self.local.lease.incarnation())
    }

    /// Automatic ids of a session's own table are counted in memory.
    pub fn count_privately(&self, table: &TableInfo) {
        self.auto_ids.put_private(table);
    }

    /// The last AUTO_INCREMENT value and the last row id that a session's own table was given.
    pub fn private_counters(&self, table: TableId) -> (u64, u64) {
        self.auto_ids.private_counters(table)
    }

    /// The table is not the session's own any more, or not there.
    pub fn forget_private_counters(&self, table: TableId) {
        self.auto_ids.forget(table);
    }

    /// Removes the rows and the note, unless the table became one of the schema. Nobody may use it any more.
    pub async fn delete_private_table(&self, table: TableId) -> Result<()> {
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
    }

    /// All there are, of all nodes.
    pub async fn private_tables(&self) -> Result<Vec<PrivateTable>> {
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
        let table = PrivateTable {
            id,
            session: session.clone(),
            dropped: false,
        };
        txn.put(keys::private(id), encode(&table)?, Check::None)?;
    }
    Ok(first)
}

/// Whether there is such a table. From now on it will be removed.
async fn condemn(txn: &mut Transaction, table: TableId) -> Result<bool> {
    let key = keys::private(table);
    let Some(stored) = txn.get(&key).await? else {
        return Ok(false);
    };
    let mut table: PrivateTable = decode(&key, &stored)?;
    table.dropped = true;
    txn.put(key, encode(&table)?, Check::Unchanged)?;
    Ok(true)
}

impl Meta<'_> {
    /// A session's own table becomes one of the schema: `NotFound` if it was cleared away meanwhile. `row_ids`: the last one given.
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
