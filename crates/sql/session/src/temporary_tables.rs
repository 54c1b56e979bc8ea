//! Manages session-private tables: temporary tables, and the table that CREATE TABLE … SELECT fills before
//! publishing it. Their rows are stored and transactional like those of any table, but their definitions
//! exist only in the session.
//!
//! The statements that create and change these tables are in `ilmenite_frontend`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use ilmenite_alter::JobId;
use ilmenite_catalog::{Catalog, TableId, TableInfo, TableRef};
use ilmenite_error::{Error, Result};
use ilmenite_planner::same_name;
use parking_lot::Mutex;

use crate::context::SessionContext;
use crate::node_services::NodeServices;

/// Rejects a partitioned temporary table. With CREATE TEMPORARY TABLE … LIKE, it would share the source
/// table's partition ids and therefore its rows.
pub fn check_own(info: &TableInfo) -> Result<()> {
    match info.partition {
        Some(_) => Err(Error::partitioned_temporary()),
        None => Ok(()),
    }
}

/// Rejects a FULLTEXT index on a temporary table, as MySQL does. A private table that will be published may have
/// one.
pub fn check_no_fulltext(info: &TableInfo) -> Result<()> {
    match info.indexes.iter().any(|index| index.is_fulltext()) {
        true => Err(Error::fulltext_on_temporary_table()),
        false => Ok(()),
    }
}

#[derive(Debug, Default)]
pub struct TemporaryTables {
    pub tables: Vec<TemporaryTable>,
    /// Dropped tables whose rows cannot be deleted yet, because the open transaction may still write to them.
    dropped: Vec<TableId>,
}

#[derive(Debug)]
pub struct TemporaryTable {
    pub database: String,
    pub name: String,
    pub info: TableRef,
    /// The node's lease incarnation when the table's rows were last known to exist. The incarnation changes
    /// whenever other nodes may have considered this node dead and deleted its temporary tables.
    incarnation: Mutex<Option<u64>>,
    /// `None` in a simulation, where the table is only a definition.
    _in_use: Option<PrivateTableGuard>,
}

/// Tracks the temporary and not yet published tables that this node's sessions hold (`used`), and those that
/// had no session at the last cleanup pass (`abandoned`).
#[derive(Debug, Default)]
pub(crate) struct TablesInUse {
    used: BTreeSet<TableId>,
    abandoned: BTreeSet<TableId>,
}

/// A guard that marks a private table as held by a session until it is dropped.
#[derive(Debug)]
struct PrivateTableGuard {
    all: Arc<Mutex<TablesInUse>>,
    table: TableId,
}

impl PrivateTableGuard {
    fn new(all: &Arc<Mutex<TablesInUse>>, table: TableId) -> PrivateTableGuard {
        all.lock().used.insert(table);
        PrivateTableGuard {
            all: all.clone(),
            table,
        }
    }
}

impl Drop for PrivateTableGuard {
    fn drop(&mut self) {
        self.all.lock().used.remove(&self.table);
    }
}

/// A guard for table ids that are reserved for tables being restored. Until it is dropped, the background
/// cleanup does not delete those tables as abandoned.
pub struct ClaimedTables {
    pub ids: Range<TableId>,
    _in_use: Vec<PrivateTableGuard>,
}

impl ClaimedTables {
    /// Deletes the tables whose ids were reserved, and their data, without making them visible to other
    /// sessions.
    pub async fn discard(self, catalog: &Catalog) {
        if let Err(e) = catalog.delete_private_tables(self.ids.collect()).await {
            tracing::warn!(error = %e, "cannot delete partially restored tables; they will be cleaned up later");
        }
    }
}

impl TemporaryTables {
    pub fn position(&self, database: &str, name: &str) -> Option<usize> {
        let is_it =
            |table: &TemporaryTable| same_name(&table.database, database) && same_name(&table.name, name);
        self.tables.iter().position(is_it)
    }

    pub fn find(&self, database: &str, name: &str) -> Option<&TableRef> {
        self.position(database, name).map(|at| &self.tables[at].info)
    }

    pub fn has(&self, id: TableId) -> bool {
        self.tables.iter().any(|table| table.info.id == id)
    }

    /// Returns the table if its rows may have been deleted while the cluster considered this node dead.
    fn doubtful(&self, id: TableId, incarnation: Option<u64>) -> Option<&TemporaryTable> {
        let table = self.tables.iter().find(|table| table.info.id == id)?;
        (incarnation.is_none() || *table.incarnation.lock() != incarnation).then_some(table)
    }

    /// Returns whether the temporary table's rows are known, without querying the store, not to have been
    /// deleted while this node was considered dead.
    pub(crate) fn is_whole(&self, id: TableId, catalog: &Catalog) -> bool {
        self.doubtful(id, catalog.incarnation()).is_none()
    }

    /// Fails if other nodes deleted the temporary table's rows while they considered this node dead. Such a
    /// table must not appear to be merely empty.
    pub async fn check_whole(&self, id: TableId, catalog: &Catalog) -> Result<()> {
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
    /// Creates an empty private table for this session. `name` is the name under which statements find the
    /// table.
    pub async fn add_own(&mut self, database: &str, name: &str, mut info: TableInfo) -> Result<TableRef> {
        check_own(&info)?;
        let catalog = &self.engine.catalog;
        info.id = catalog
            .new_private_tables(&self.txn.session_id(), None, 1)
            .await?;
        for index in &mut info.indexes {
            index.readable_since = 0;
            index.building_job = None;
        }
        catalog.count_privately(&info);
        let info = Arc::new(info);
        self.temp_tables.tables.push(TemporaryTable {
            database: database.to_owned(),
            name: name.to_owned(),
            incarnation: Mutex::new(catalog.incarnation()),
            _in_use: Some(PrivateTableGuard::new(&self.engine.temp_tables, info.id)),
            info: info.clone(),
        });
        Ok(info)
    }

    /// Adds the definition of a temporary table to a simulation. Does nothing in an ordinary session.
    pub fn simulate_own(&mut self, database: &str, mut info: TableInfo) {
        if self.simulated_schema.is_none() {
            return;
        }
        // No stored table has a negative id.
        let tables = &mut self.temp_tables.tables;
        info.id = tables.iter().map(|table| table.info.id).min().unwrap_or(0) - 1;
        tables.push(TemporaryTable {
            database: database.to_owned(),
            name: info.name.original.clone(),
            incarnation: Mutex::new(self.engine.catalog.incarnation()),
            _in_use: None,
            info: Arc::new(info),
        });
    }

    /// Removes a temporary table from a simulation. Does nothing in an ordinary session.
    pub fn simulate_drop_own(&mut self, database: &str, name: &str) {
        if self.simulated_schema.is_some()
            && let Some(at) = self.temp_tables.position(database, name)
        {
            self.temp_tables.tables.swap_remove(at);
        }
    }

    /// Reserves consecutive ids for tables that are filled first and added to the schema afterwards, as in
    /// RESTORE. Until then, the tables are private to `job`, or else to this session.
    pub async fn claim_tables(&self, count: usize, job: Option<JobId>) -> Result<ClaimedTables> {
        let catalog = &self.engine.catalog;
        let first = catalog
            .new_private_tables(&self.txn.session_id(), job, count)
            .await?;
        let ids = first..first + count as TableId;
        let in_use = ids
            .clone()
            .map(|id| PrivateTableGuard::new(&self.engine.temp_tables, id));
        Ok(ClaimedTables {
            _in_use: in_use.collect(),
            ids,
        })
    }

    /// Drops a private table and returns whether it existed.
    pub async fn drop_own(&mut self, database: &str, name: &str) -> bool {
        let Some(at) = self.temp_tables.position(database, name) else {
            return false;
        };
        let table = self.temp_tables.tables.swap_remove(at);
        self.temp_tables.dropped.push(table.info.id);
        self.purge_own().await;
        true
    }

    /// Deletes the rows of dropped private tables. Does nothing while a transaction is open, because the
    /// transaction may still write to them.
    pub async fn purge_own(&mut self) {
        if self.temp_tables.dropped.is_empty() || self.txn.in_transaction() {
            return;
        }
        let (catalog, tables) = (
            &self.engine.catalog,
            std::mem::take(&mut self.temp_tables.dropped),
        );
        // On a remote store, deleting a range contacts every region, so `remove_abandoned` does it for many tables.
        let dropped = match self.engine.store.exclusive() {
            true => catalog.delete_private_tables(tables).await,
            false => catalog.drop_private_tables(tables).await.map(drop),
        };
        if let Err(e) = dropped {
            tracing::warn!(error = %e, "cannot delete dropped temporary tables; they will be cleaned up later");
        }
    }

    /// Drops all private tables when the session is closed or reset. The session's transaction must already
    /// have ended.
    pub async fn drop_all_own(&mut self) {
        let all = std::mem::take(&mut self.temp_tables.tables);
        self.temp_tables
            .dropped
            .extend(all.iter().map(|table| table.info.id));
        self.purge_own().await;
    }
}

/// Removes private tables whose session or job has ended. Each node removes those of its sessions, and the DDL owner
/// removes those of dead nodes and of jobs.
///
/// Unless it was dropped, a table is removed only when two consecutive passes find it abandoned, because on the first
/// pass it may still be in the process of being created.
pub async fn remove_abandoned(engine: &NodeServices) -> Result<()> {
    let catalog = &engine.catalog;
    let tables = catalog.private_tables().await?;
    if tables.is_empty() {
        return Ok(());
    }
    let live = catalog.live_nodes().await?;
    let is_owner = catalog.owner_term().is_some();
    let mut ended_jobs = BTreeSet::new();
    for id in BTreeSet::from_iter(tables.iter().filter_map(|table| table.job).filter(|_| is_owner)) {
        if engine
            .ddl
            .job_details(id)
            .await?
            .is_none_or(|job| job.state.is_finished())
        {
            ended_jobs.insert(id);
        }
    }
    let (mut gone, mut dropped) = (BTreeSet::new(), BTreeSet::new());
    {
        let mut in_use = engine.temp_tables.lock();
        let abandoned = tables.iter().filter(|table| {
            if let Some(job) = table.job {
                return ended_jobs.contains(&job);
            }
            if table.session.node == catalog.node_id() {
                return !in_use.used.contains(&table.id);
            }
            is_owner && !live.iter().any(|node| node.id == table.session.node)
        });
        dropped.extend(
            abandoned
                .clone()
                .filter(|table| table.dropped)
                .map(|table| table.id),
        );
        let abandoned: BTreeSet<TableId> = abandoned.map(|table| table.id).collect();
        gone.extend(abandoned.intersection(&in_use.abandoned));
        in_use.abandoned = abandoned;
    }
    if !gone.is_empty() || !dropped.is_empty() {
        catalog
            .delete_private_tables(gone.union(&dropped).copied().collect())
            .await?;
    }
    for table in gone.difference(&dropped) {
        tracing::info!(table, "removed an abandoned temporary or unpublished table");
    }
    Ok(())
}
