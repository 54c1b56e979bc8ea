//! Tracks which tables follow a replication source, because clients must not write to them.
//!
//! Each node keeps the set in memory, and reloads it when the settings version changes. A statement checks
//! its target tables, and a commit checks again, because its transaction may have begun before the tables
//! were followed.

use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_base::json_codec;
use ilmenite_catalog::{Catalog, IndexId, SettingsMark, TableId, TableInfo};
use ilmenite_ddl::{Ddl, FollowedTables};
use ilmenite_error::{Error, Result};
use ilmenite_store::{KeyRange, ScanOptions, StoreRef, rows};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

const DUPLICATES: &str = "i/replica/duplicate/";

/// Reads the set of followed tables from the store. `None` means that no table is followed.
pub type FollowedTablesLoader = fn(StoreRef) -> BoxFuture<'static, Result<Option<Arc<dyn FollowedTables>>>>;

/// This node's knowledge of the followed tables.
pub struct FollowedState {
    catalog: Arc<Catalog>,
    ddl: Arc<Ddl>,
    loader: OnceLock<FollowedTablesLoader>,
    tables: ArcSwapOption<Arc<dyn FollowedTables>>,
    /// The settings version at which `tables` was loaded.
    version: Mutex<Option<u64>>,
}

/// The report of a replicated row that violated a local unique index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaDuplicate {
    pub database: String,
    pub table: String,
    pub index: String,
    /// The duplicate value, as error 1062 shows it.
    pub entry: String,
    /// The source transaction that wrote the row.
    pub position: String,
    pub unix_millis: u64,
}

json_codec!(ReplicaDuplicate);

impl ReplicaDuplicate {
    /// Returns the key of an index's report. An index has at most one, because the first duplicate ends it.
    pub fn key(table: TableId, index: IndexId) -> Bytes {
        format!("{DUPLICATES}{table}/{index}").into()
    }
}

impl FollowedState {
    pub(crate) fn new(catalog: Arc<Catalog>, ddl: Arc<Ddl>) -> Self {
        FollowedState {
            catalog,
            ddl,
            loader: OnceLock::new(),
            tables: ArcSwapOption::empty(),
            version: Mutex::new(None),
        }
    }

    /// Loads the followed tables with `loader`, now and after every change of the settings.
    pub async fn watch(&self, loader: FollowedTablesLoader) -> Result<()> {
        self.loader.get_or_init(|| loader);
        self.reload(&self.catalog.settings_mark().await?).await
    }

    /// Loads the followed tables, unless they were loaded at the settings version `mark` or a later one.
    pub(crate) async fn reload(&self, mark: &SettingsMark) -> Result<()> {
        let wanted = Some(mark.version());
        let is_current = *self.version.lock() >= wanted;
        let Some(loader) = self.loader.get().filter(|_| !is_current) else {
            return Ok(());
        };
        let tables = loader(self.catalog.store().clone()).await?;
        let mut version = self.version.lock();
        if *version < wanted {
            *version = wanted;
            // The applier may run on another node, so this node's reserved values may be in use by now.
            if self.is_active() {
                self.catalog.discard_auto_id_batches();
            }
            self.ddl.set_followed(tables.clone());
            self.tables.store(tables.map(Arc::new));
        }
        Ok(())
    }

    pub(crate) fn is_active(&self) -> bool {
        self.tables.load().is_some()
    }

    /// Returns whether the table or view with this name is followed.
    pub fn has_table(&self, database: &str, table: &str) -> bool {
        let tables = self.tables.load();
        tables
            .as_deref()
            .is_some_and(|tables| tables.has_table(database, table))
    }

    /// Fails with error 1290 if the table is followed. Temporary tables never are.
    pub(crate) fn check_not_followed(&self, table: &TableInfo) -> Result<()> {
        let tables = self.tables.load();
        let Some(tables) = tables.as_deref().filter(|_| table.has_rows()) else {
            return Ok(());
        };
        let view = self.catalog.view();
        match view.schema_of(table.id) {
            Some(schema) if tables.has_table(&schema.name.original, &table.name.original) => Err(
                Error::table_is_followed(format!("{}.{}", schema.name, table.name)),
            ),
            _ => Ok(()),
        }
    }

    /// Returns the reports of duplicates in local unique indexes, oldest first.
    pub async fn duplicates(&self) -> Result<Vec<ReplicaDuplicate>> {
        let range = KeyRange::prefix(DUPLICATES.as_bytes());
        let stored = rows::scan::<ReplicaDuplicate>(self.catalog.store(), range, ScanOptions::default());
        let stored = stored.await.map_err(ilmenite_catalog::Error::from)?;
        let mut duplicates: Vec<_> = stored.into_iter().map(|row| row.value).collect();
        duplicates.sort_by_key(|duplicate| duplicate.unix_millis);
        Ok(duplicates)
    }
}
