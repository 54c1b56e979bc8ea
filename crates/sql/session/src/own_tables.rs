//! Tables of the session's own: temporary ones, and that which CREATE TABLE … SELECT fills before anybody sees it. Their rows
//! are in the store and in transactions like all others; their definitions are here and nowhere else.
//!
//! `change` is what DDL does to them, `select` CREATE TABLE … SELECT, `preview` EXPLAIN of both.

mod change;
mod preview;
mod select;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use ilmenite_catalog::{Catalog, TableId, TableInfo, TableRef};
use ilmenite_error::{Error, Result};
use ilmenite_planner::same_name;
use parking_lot::Mutex;

use crate::context::SessionContext;
use crate::engine::Engine;
pub(crate) use change::run_own;
pub(crate) use preview::preview_own;
pub(crate) use select::{NewTable, as_insert};

/// Whether a session can have such a table: its partitions would be those of the table that it was made like, rows and all.
fn check_own(info: &TableInfo) -> Result<()> {
    match info.partition {
        Some(_) => Err(Error::partitioned_temporary()),
        None => Ok(()),
    }
}

#[derive(Debug, Default)]
pub(crate) struct OwnTables {
    tables: Vec<OwnTable>,
    /// Gone, but for rows that an open transaction may still write.
    dropped: Vec<TableId>,
}

#[derive(Debug)]
struct OwnTable {
    database: String,
    name: String,
    info: TableRef,
    /// The node's, when the rows were last known to be there.
    incarnation: Mutex<Option<u64>>,
    _in_use: InUse,
}

/// Which tables sessions of this node have, and which nobody had at the last look.
#[derive(Debug, Default)]
pub(crate) struct TablesInUse {
    used: BTreeSet<TableId>,
    abandoned: BTreeSet<TableId>,
}

/// As long as it is there, a session has the table.
#[derive(Debug)]
struct InUse {
    all: Arc<Mutex<TablesInUse>>,
    table: TableId,
}

impl InUse {
    fn new(all: &Arc<Mutex<TablesInUse>>, table: TableId) -> InUse {
        all.lock().used.insert(table);
        InUse {
            all: all.clone(),
            table,
        }
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        self.all.lock().used.remove(&self.table);
    }
}

/// As long as it is there, nobody clears these tables away.
pub(crate) struct ClaimedTables {
    pub ids: Range<TableId>,
    _in_use: Vec<InUse>,
}

impl ClaimedTables {
    /// They do not become the schema's.
    pub(crate) async fn give_up(self, catalog: &Catalog) {
        for table in self.ids {
            if let Err(e) = catalog.delete_private_table(table).await {
                tracing::warn!(table, error = %e, "what was restored of a table is removed later");
            }
        }
    }
}

impl OwnTables {
    fn position(&self, database: &str, name: &str) -> Option<usize> {
        let is_it = |table: &OwnTable| same_name(&table.database, database) && same_name(&table.name, name);
        self.tables.iter().position(is_it)
    }

    pub(crate) fn find(&self, database: &str, name: &str) -> Option<&TableRef> {
        self.position(database, name).map(|at| &self.tables[at].info)
    }

    pub(crate) fn has(&self, id: TableId) -> bool {
        self.tables.iter().any(|table| table.info.id == id)
    }

    /// The table, if its rows may have been cleared away while the node was taken for dead.
    fn doubtful(&self, id: TableId, incarnation: Option<u64>) -> Option<&OwnTable> {
        let table = self.tables.iter().find(|table| table.info.id == id)?;
        (incarnation.is_none() || *table.incarnation.lock() != incarnation).then_some(table)
    }

    /// Is there no doubt that it has its rows?
    pub(crate) fn is_whole(&self, id: TableId, catalog: &Catalog) -> bool {
        self.doubtful(id, catalog.incarnation()).is_none()
    }

    /// A table that has lost its rows is not an empty one.
    pub(crate) async fn check_whole(&self, id: TableId, catalog: &Catalog) -> Result<()> {
        let incarnation = catalog.incarnation();
        let Some(table) = self.doubtful(id, incarnation) else {
            return Ok(());
        };
        if !catalog.is_private(id).await? {
            return Err(Error::temporary_table_lost(&table.name));
        }
        *table.incarnation.lock() = incarnation;
        Ok(())
    }
}

impl SessionContext {
    /// Gives the session a table without rows. `name`: as statements find it.
    async fn add_own(&mut self, database: &str, name: &str, mut info: TableInfo) -> Result<TableRef> {
        check_own(&info)?;
        let catalog = &self.engine.catalog;
        info.id = catalog.new_private_tables(&self.txn.session_id(), 1).await?;
        for index in &mut info.indexes {
            index.readable_since = 0;
            index.building_job = None;
        }
        catalog.count_privately(&info);
        let info = Arc::new(info);
        self.own_tables.tables.push(OwnTable {
            database: database.to_owned(),
            name: name.to_owned(),
            incarnation: Mutex::new(catalog.incarnation()),
            _in_use: InUse::new(&self.engine.own_tables, info.id),
            info: info.clone(),
        });
        Ok(info)
    }

    /// Ids in a row for tables that are to come with their rows: the session's own until then.
    pub(crate) async fn claim_tables(&self, count: usize) -> Result<ClaimedTables> {
        let catalog = &self.engine.catalog;
        let first = catalog.new_private_tables(&self.txn.session_id(), count).await?;
        let ids = first..first + count as TableId;
        let in_use = ids.clone().map(|id| InUse::new(&self.engine.own_tables, id));
        Ok(ClaimedTables {
            _in_use: in_use.collect(),
            ids,
        })
    }

    /// Whether there was such a table.
    async fn drop_own(&mut self, database: &str, name: &str) -> bool {
        let Some(at) = self.own_tables.position(database, name) else {
            return false;
        };
        let table = self.own_tables.tables.swap_remove(at);
        self.own_tables.dropped.push(table.info.id);
        self.purge_own().await;
        true
    }

    /// Removes the rows of tables that are gone, once no transaction may write any more of them.
    pub(crate) async fn purge_own(&mut self) {
        if self.own_tables.dropped.is_empty() || self.txn.in_transaction() {
            return;
        }
        for table in std::mem::take(&mut self.own_tables.dropped) {
            if let Err(e) = self.engine.catalog.delete_private_table(table).await {
                tracing::warn!(table, error = %e, "rows of a dropped temporary table stay until the session is gone");
            }
        }
    }

    /// The session ends, or begins anew; its transaction is over.
    pub(crate) async fn drop_all_own(&mut self) {
        let all = std::mem::take(&mut self.own_tables.tables);
        self.own_tables
            .dropped
            .extend(all.iter().map(|table| table.info.id));
        self.purge_own().await;
    }
}

/// Removes tables of sessions that are no more: each node its own, the owner those of nodes that are gone. What nobody has is
/// removed at the second look: it may just be being made.
pub(crate) async fn remove_abandoned(engine: &Engine) -> Result<()> {
    let catalog = &engine.catalog;
    let tables = catalog.private_tables().await?;
    if tables.is_empty() {
        return Ok(());
    }
    let live = catalog.live_nodes().await?;
    let is_owner = catalog.owner_term().is_some();
    let mut gone = BTreeSet::new();
    {
        let mut in_use = engine.own_tables.lock();
        let abandoned = tables.iter().filter(|table| {
            if table.session.node == catalog.node_id() {
                return !in_use.used.contains(&table.id);
            }
            is_owner && !live.iter().any(|node| node.id == table.session.node)
        });
        let abandoned: BTreeSet<TableId> = abandoned.map(|table| table.id).collect();
        gone.extend(abandoned.intersection(&in_use.abandoned));
        in_use.abandoned = abandoned;
    }
    for table in gone {
        catalog.delete_private_table(table).await?;
        tracing::info!(table, "a table that nobody has any more is removed");
    }
    Ok(())
}
