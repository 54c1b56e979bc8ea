//! Resolves the tables of a batch and holds their metadata locks until the batch ends.

use std::sync::Arc;
use std::time::Duration;

use ahash::AHashMap;
use ilmenite_binlog::{RowDecoder, TableMap};
use ilmenite_catalog::{Catalog, PinOutcome, SchemaState, SchemaView, TableId, TableRef, TransactionPins};
use ilmenite_error::{Error, Result};
use ilmenite_store::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::table_map::row_decoder;
use super::target::TargetTable;

/// The maximum number of cached tables. When it is reached, the whole cache is cleared.
const CACHED_TABLES: usize = 4096;
/// The maximum wait for a locked table while the batch holds other tables, because the lock's holder may come
/// to wait for those.
const LOCK_WAIT: Duration = Duration::from_secs(10);

/// The compiled tables, which outlive a batch.
#[derive(Default)]
pub(super) struct TargetCache {
    /// See `row_decoder`.
    is_migrated: bool,
    public: Mutex<AHashMap<TableId, CachedTarget>>,
    /// The private tables of a restore, by their ids in the events. They need no metadata locks.
    private: Mutex<AHashMap<TableId, CachedTarget>>,
}

struct CachedTarget {
    table: Arc<TargetTable>,
    /// The most recent table map, and the decoder that was built for it.
    decoder: Option<(Arc<TableMap>, Arc<RowDecoder>)>,
}

impl CachedTarget {
    fn decoder(&mut self, map: &Arc<TableMap>, is_migrated: bool) -> Result<Arc<RowDecoder>> {
        if let Some((known, decoder)) = &self.decoder
            && known == map
        {
            return Ok(decoder.clone());
        }
        let decoder = Arc::new(row_decoder(&self.table, map, is_migrated)?);
        self.decoder = Some((map.clone(), decoder.clone()));
        Ok(decoder)
    }
}

impl TargetCache {
    pub(super) fn new(is_migrated: bool) -> Self {
        TargetCache {
            is_migrated,
            ..Self::default()
        }
    }

    fn table(&self, view: &SchemaView, info: &TableRef) -> Result<Arc<TargetTable>> {
        let mut cache = self.public.lock();
        if let Some(cached) = cache.get(&info.id)
            && Arc::ptr_eq(cached.table.writer.table(), info)
        {
            return Ok(cached.table.clone());
        }
        let schema = view.schema_of(info.id).ok_or_else(Error::schema_changed)?;
        let table = Arc::new(TargetTable::new(&schema.name.original, info)?);
        if cache.len() >= CACHED_TABLES {
            cache.clear();
        }
        let cached = CachedTarget {
            table: table.clone(),
            decoder: None,
        };
        cache.insert(info.id, cached);
        Ok(table)
    }

    /// Returns the decoder for a table that `table` has just returned.
    fn decoder(&self, table: &TargetTable, map: &Arc<TableMap>) -> Result<Arc<RowDecoder>> {
        let mut cache = self.public.lock();
        let missing = || Error::bug("a followed table left the cache while it was in use");
        let cached = cache.get_mut(&table.info().id).ok_or_else(missing)?;
        cached.decoder(map, self.is_migrated)
    }

    pub(super) fn redirect(&self, source: TableId, table: TargetTable) {
        self.private.lock().insert(
            source,
            CachedTarget {
                table: Arc::new(table),
                decoder: None,
            },
        );
    }
}

/// The tables that a batch uses, each in the version that it has pinned.
pub(super) struct PinnedTables {
    pub catalog: Arc<Catalog>,
    pub pins: TransactionPins,
    cache: Arc<TargetCache>,
    /// The timestamp at which the batch reads.
    snapshot: Timestamp,
}

impl PinnedTables {
    pub(super) fn new(
        catalog: Arc<Catalog>,
        cache: Arc<TargetCache>,
        connection_id: u64,
        snapshot: Timestamp,
    ) -> Self {
        let pins = catalog.pins(connection_id, "system user");
        pins.set_statement("/* replica applying row events */".into());
        PinnedTables {
            catalog,
            pins,
            cache,
            snapshot,
        }
    }

    /// Pins the table that `map` names, and returns it with the decoder for its rows.
    pub(super) async fn of_map(
        &mut self,
        map: &Arc<TableMap>,
    ) -> Result<(Arc<TargetTable>, Arc<RowDecoder>)> {
        if let Some(private) = self.cache.private.lock().get_mut(&(map.table_id as TableId)) {
            return Ok((private.table.clone(), private.decoder(map, false)?));
        }
        let resolve = |view: &SchemaView| match view.table(&map.database, &map.table) {
            Some(table) if table.has_rows() => Ok(table.id),
            Some(_) => {
                let name = format!("{}.{}", map.database, map.table);
                Err(Error::wrong_object(name, "BASE TABLE"))
            }
            None => {
                view.check_absent(&map.database)?;
                Err(Error::no_such_table(&map.database, &map.table))
            }
        };
        let table = self.pin(&resolve).await?;
        let decoder = self.cache.decoder(&table, map)?;
        Ok((table, decoder))
    }

    /// Pins the child table of a foreign key.
    pub(super) async fn child(&mut self, id: TableId) -> Result<Arc<TargetTable>> {
        let resolve = |view: &SchemaView| view.table_by_id(id).map(|_| id).ok_or_else(Error::schema_changed);
        self.pin(&resolve).await
    }

    /// Takes a metadata lock for writing, and waits while a session or a job has locked the table.
    async fn pin(
        &mut self,
        resolve: &(dyn Fn(&SchemaView) -> Result<TableId> + Sync),
    ) -> Result<Arc<TargetTable>> {
        let mut deadline = None;
        loop {
            let view = self.catalog.view();
            let id = resolve(&view)?;
            if let Some(table) = view.table_by_id(id) {
                view.check_usable(table)?;
            }
            match self.pins.pin(&view, id, true) {
                PinOutcome::As(info) if self.is_readable(&info) => return self.cache.table(&view, &info),
                PinOutcome::As(_) => return Err(Error::schema_changed()),
                PinOutcome::Deadlocked => return Err(Error::deadlock()),
                PinOutcome::Changed | PinOutcome::Locked => {}
            }
            let mut versions = self.catalog.changed();
            let seen = view.version();
            let changed = async { versions.wait_for(|version| *version > seen).await.is_ok() };
            let is_running = match self.pins.any() {
                true => {
                    let deadline = *deadline.get_or_insert_with(|| Instant::now() + LOCK_WAIT);
                    let changed = tokio::time::timeout_at(deadline, changed).await;
                    changed.map_err(|_| Error::lock_wait_timeout())?
                }
                false => changed.await,
            };
            if !is_running {
                return Err(Error::server_shutdown());
            }
        }
    }

    /// Returns whether the batch's snapshot has the table's rows and index entries. It lacks them if a job
    /// wrote them after the batch began.
    fn is_readable(&self, table: &TableRef) -> bool {
        let public = table.indexes.iter();
        let mut public = public.filter(|index| index.state == SchemaState::Public);
        table.rows_since <= self.snapshot.0 && public.all(|index| index.readable_since <= self.snapshot.0)
    }
}
