//! Holds all schemas of one version in memory. The snapshot is immutable and shared, and the next version is
//! cheap to derive from it.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ahash::AHashMap;
use ilmenite_store::{StoreRef, Timestamp};

use crate::error::{Error, Result};
use crate::meta::MetaReader;
use crate::{
    ForeignKey, ReadOnly, SchemaId, SchemaInfo, SchemaRef, SchemaState, SchemaVersion, TableId, TableInfo,
    TableLock, TableRef,
};

/// The number of buckets in the map of tables by id. A new version copies only the buckets that it changes.
const BUCKETS: usize = 64;
/// The maximum number of diffs applied incrementally. A node that is further behind does a full reload.
const MAX_DIFFS: SchemaVersion = 256;

/// TiDB's job type number for ALTER TABLE … AUTO_INCREMENT = n.
const REBASE_AUTO_ID: u8 = 13;

type Bucket = AHashMap<TableId, (SchemaId, TableRef)>;

/// The result of applying schema diffs to an older snapshot.
pub(crate) struct AdvancedView {
    pub view: SchemaView,
    /// The tables whose id counters were reset, so that the node's cached id batches are stale.
    pub rebased: Vec<TableId>,
}

#[derive(Debug, Clone)]
struct SchemaEntry {
    info: SchemaRef,
    /// The database's tables by lower-case name, including non-public tables.
    tables: BTreeMap<Arc<str>, TableRef>,
}

/// An immutable snapshot of all schemas at one version. Name lookups are case-insensitive.
#[derive(Debug, Clone)]
pub struct SchemaView {
    version: SchemaVersion,
    schemas: BTreeMap<SchemaId, Arc<SchemaEntry>>,
    names: BTreeMap<Arc<str>, SchemaId>,
    tables: Vec<Arc<Bucket>>,
    /// The table locks by table id. The map is almost always empty.
    locks: BTreeMap<TableId, TableLock>,
    read_only: ReadOnly,
    /// The ids of unusable tables (see `UnusableReason`), mapped to their databases. The map is almost always
    /// empty.
    obstructed: BTreeMap<TableId, SchemaId>,
}

fn lower(name: &str) -> Cow<'_, str> {
    if name.bytes().all(|b| b.is_ascii() && !b.is_ascii_uppercase()) {
        Cow::Borrowed(name)
    } else {
        Cow::Owned(name.to_lowercase())
    }
}

fn bucket_of(id: TableId) -> usize {
    id.rem_euclid(BUCKETS as i64) as usize
}

impl SchemaView {
    /// Returns the snapshot of version 0, which does not even contain the bootstrap databases.
    pub fn empty() -> Self {
        SchemaView {
            version: 0,
            schemas: BTreeMap::new(),
            names: BTreeMap::new(),
            tables: vec![Arc::default(); BUCKETS],
            locks: BTreeMap::new(),
            read_only: ReadOnly::Off,
            obstructed: BTreeMap::new(),
        }
    }

    pub fn version(&self) -> SchemaVersion {
        self.version
    }

    fn entry(&self, name: &str) -> Option<&SchemaEntry> {
        let id = self.names.get(&*lower(name))?;
        self.schemas.get(id).map(|e| &**e)
    }

    /// Returns the database with this name, if it is public.
    pub fn schema(&self, name: &str) -> Option<&SchemaRef> {
        let info = &self.entry(name)?.info;
        (info.state == SchemaState::Public).then_some(info)
    }

    /// Returns the database with this id, in any schema state.
    pub fn schema_by_id(&self, id: SchemaId) -> Option<&SchemaRef> {
        self.schemas.get(&id).map(|e| &e.info)
    }

    /// Returns the public databases, ordered by name.
    pub fn schemas(&self) -> impl Iterator<Item = &SchemaRef> {
        self.names
            .values()
            .filter_map(|id| self.schemas.get(id))
            .map(|e| &e.info)
            .filter(|info| info.state == SchemaState::Public)
    }

    /// Returns the table with this name, if it is public.
    pub fn table(&self, schema: &str, table: &str) -> Option<&TableRef> {
        let table = self.entry(schema)?.tables.get(&*lower(table))?;
        (table.state == SchemaState::Public).then_some(table)
    }

    /// Returns the table with this id, in any schema state.
    pub fn table_by_id(&self, id: TableId) -> Option<&TableRef> {
        self.tables[bucket_of(id)].get(&id).map(|(_, table)| table)
    }

    /// Checks that statements may use `table`. Otherwise fails with `Unusable` and the reason.
    pub fn check_usable(&self, table: &TableInfo) -> Result<()> {
        if self.obstructed.is_empty() && table.obstacle.is_none() {
            return Ok(());
        }
        let schema = self.schema_of(table.id).map(|schema| &schema.name);
        let refers = |key: &ForeignKey| {
            key.parent.is_none()
                && key.ref_table.lower == table.name.lower
                && schema.is_some_and(|schema| key.ref_schema.lower == schema.lower)
        };
        let tied = |id| {
            self.table_by_id(id)
                .is_some_and(|other| other.foreign_keys.own.iter().any(refers))
        };
        let why = match &table.obstacle {
            Some(obstacle) => obstacle.why.clone(),
            None if self.obstructed.keys().any(|id| tied(*id)) => {
                "foreign keys created by TiDB refer to it".into()
            }
            None => return Ok(()),
        };
        Err(Error::Unusable {
            table: match schema {
                Some(schema) => format!("{schema}.{}", table.name),
                None => table.name.to_string(),
            },
            why,
            passes: table.is_unreadable(),
        })
    }

    /// Checks that a failed name lookup in `schema` may be reported as a missing table. Fails with `Unusable`
    /// if the database has a table whose name is unreadable, because that table could be the requested one.
    pub fn check_absent(&self, schema: &str) -> Result<()> {
        if self.obstructed.is_empty() {
            return Ok(());
        }
        let mut tables = self.tables(schema);
        match tables.find(|table| table.is_nameless()) {
            Some(table) => self.check_usable(table),
            None => Ok(()),
        }
    }

    /// Returns the tables whose definitions are unreadable.
    fn unreadable(&self) -> impl Iterator<Item = (SchemaId, TableId)> + '_ {
        let unreadable = |id| self.table_by_id(id).is_some_and(|table| table.is_unreadable());
        let all = self.obstructed.iter();
        all.filter(move |(id, _)| unreadable(**id))
            .map(|(id, schema)| (*schema, *id))
    }

    /// Returns whether any table's definition is unreadable.
    pub fn has_unreadable(&self) -> bool {
        self.unreadable().next().is_some()
    }

    pub fn lock(&self, table: TableId) -> Option<&TableLock> {
        self.locks.get(&table)
    }

    /// Returns all table locks, ordered by table id.
    pub fn locks(&self) -> impl Iterator<Item = &TableLock> {
        self.locks.values()
    }

    pub fn read_only(&self) -> ReadOnly {
        self.read_only
    }

    async fn load_locks(&mut self, meta: &MetaReader<'_>) -> Result<()> {
        self.locks = meta.locks().await?;
        self.read_only = meta.read_only().await?;
        Ok(())
    }

    /// Returns the database that contains `table`.
    pub fn schema_of(&self, table: TableId) -> Option<&SchemaRef> {
        let (schema, _) = self.tables[bucket_of(table)].get(&table)?;
        self.schema_by_id(*schema)
    }

    /// Returns the table's name as `schema.table`, or `None` if the table does not exist.
    pub fn qualified_name(&self, table: TableId) -> Option<String> {
        let (schema, info) = self.tables[bucket_of(table)].get(&table)?;
        Some(format!("{}.{}", self.schema_by_id(*schema)?.name, info.name))
    }

    /// Returns the public tables of a database, ordered by name.
    pub fn tables(&self, schema: &str) -> impl Iterator<Item = &TableRef> {
        self.entry(schema)
            .into_iter()
            .flat_map(|e| e.tables.values())
            .filter(|t| t.state == SchemaState::Public)
    }

    /// Returns the tables of a database in any schema state, ordered by name.
    pub fn tables_of(&self, schema: SchemaId) -> impl Iterator<Item = &TableRef> {
        self.schemas
            .get(&schema)
            .into_iter()
            .flat_map(|e| e.tables.values())
    }

    /// Returns the tables of all databases, in any schema state and in no particular order.
    pub fn all_tables(&self) -> impl Iterator<Item = &TableRef> {
        let tables = self.tables.iter().flat_map(|bucket| bucket.values());
        tables.map(|(_, table)| table)
    }

    pub fn table_count(&self) -> usize {
        self.tables.iter().map(|bucket| bucket.len()).sum()
    }

    fn put_schema(&mut self, info: SchemaInfo) {
        let name: Arc<str> = info.name.lower.as_str().into();
        self.names.insert(name, info.id);
        let id = info.id;
        let info = Arc::new(info);
        match self.schemas.get_mut(&id) {
            Some(entry) => Arc::make_mut(entry).info = info,
            None => {
                let tables = BTreeMap::new();
                self.schemas.insert(id, Arc::new(SchemaEntry { info, tables }));
            }
        }
    }

    fn remove_schema(&mut self, id: SchemaId) {
        let Some(entry) = self.schemas.remove(&id) else {
            return;
        };
        // Remove the name only if it still refers to this database, because a newer database may have taken
        // it.
        if self.names.get(&*entry.info.name.lower) == Some(&id) {
            self.names.remove(&*entry.info.name.lower);
        }
        for table in entry.tables.values() {
            self.forget_id(id, table.id);
        }
    }

    /// Removes `table` from the map by id, unless the table has already been loaded into a database other
    /// than `schema`.
    fn forget_id(&mut self, schema: SchemaId, table: TableId) {
        let bucket = &mut self.tables[bucket_of(table)];
        if bucket.get(&table).is_some_and(|(at, _)| *at == schema) {
            Arc::make_mut(bucket).remove(&table);
            self.obstructed.remove(&table);
        }
    }

    fn put_table(&mut self, schema: SchemaId, info: TableInfo) {
        let Some(entry) = self.schemas.get_mut(&schema) else {
            return;
        };
        match &info.obstacle {
            Some(obstacle) => {
                if info.is_unreadable() {
                    let (table, why) = (&info.name.original, &obstacle.why);
                    tracing::error!(%table, %why, "cannot read a table's definition, so the table is unusable; retrying");
                }
                self.obstructed.insert(info.id, schema);
            }
            None => drop(self.obstructed.remove(&info.id)),
        }
        let table = Arc::new(info);
        let name: Arc<str> = table.name.lower.as_str().into();
        Arc::make_mut(entry).tables.insert(name, table.clone());
        Arc::make_mut(&mut self.tables[bucket_of(table.id)]).insert(table.id, (schema, table));
    }

    fn remove_table(&mut self, schema: SchemaId, id: TableId) {
        let Some(table) = self.table_by_id(id).cloned() else {
            return;
        };
        if let Some(entry) = self.schemas.get_mut(&schema)
            && entry.tables.get(&*table.name.lower).is_some_and(|t| t.id == id)
        {
            Arc::make_mut(entry).tables.remove(&*table.name.lower);
        }
        self.forget_id(schema, id);
    }

    /// Loads all schemas as of `ts`.
    pub(crate) async fn load(store: &StoreRef, ts: Timestamp) -> Result<SchemaView> {
        let meta = MetaReader::at(store, ts);
        let mut view = SchemaView::empty();
        view.version = meta.schema_version().await?;
        for schema in meta.schemas().await? {
            let id = schema.id;
            view.put_schema(schema);
            for table in meta.tables(id).await? {
                view.put_table(id, table);
            }
        }
        view.load_locks(&meta).await?;
        Ok(view)
    }

    /// Advances this snapshot to `version`, the current version at `ts`, by reloading the objects that
    /// changed or were unreadable. Returns `None` if a full reload is needed because the diffs are
    /// unavailable or too many.
    pub(crate) async fn advance(
        &self,
        store: &StoreRef,
        ts: Timestamp,
        version: SchemaVersion,
    ) -> Result<Option<AdvancedView>> {
        if self.version == 0 || version - self.version > MAX_DIFFS {
            return Ok(None);
        }
        let meta = MetaReader::at(store, ts);
        let mut touched: BTreeSet<_> = self.unreadable().collect();
        let mut rebased = Vec::new();
        let mut locks = false;
        for v in self.version + 1..=version {
            let diff = match meta.diff(v).await {
                Ok(Some(diff)) if !diff.everything => diff,
                Ok(_) | Err(Error::Damaged(_)) => return Ok(None),
                Err(e) => return Err(e),
            };
            if diff.auto_ids || diff.kind == REBASE_AUTO_ID {
                rebased.extend(diff.tables().map(|t| t.table_id));
            }
            touched.extend(diff.touched());
            locks |= diff.locks;
        }
        // Only the current definitions matter, not which version wrote them, so the order of the diffs is
        // irrelevant. However, all old entries must be removed before any are added, because a name may have
        // passed from one object to another.
        let mut next = self.clone();
        let (mut schemas, mut tables) = (Vec::new(), Vec::new());
        for (schema, table) in touched {
            if table == 0 {
                schemas.push((schema, meta.schema(schema).await?));
                next.remove_schema(schema);
            } else {
                tables.push((schema, meta.table(schema, table).await?));
                next.remove_table(schema, table);
            }
        }
        for (id, info) in schemas {
            let Some(info) = info else { continue };
            next.put_schema(info);
            for table in meta.tables(id).await? {
                next.put_table(id, table);
            }
        }
        for (schema, table) in tables {
            let Some(table) = table else { continue };
            if next.schema_by_id(schema).is_none() {
                return Err(Error::Damaged(format!(
                    "table {} belongs to database {schema}, which is missing",
                    table.id
                )));
            }
            next.put_table(schema, table);
        }
        if locks {
            next.load_locks(&meta).await?;
        }
        next.version = version;
        Ok(Some(AdvancedView { view: next, rebased }))
    }
}

impl Default for SchemaView {
    fn default() -> Self {
        SchemaView::empty()
    }
}

/// Two snapshots are equal if their contents are equal, however they were loaded.
impl PartialEq for SchemaView {
    fn eq(&self, other: &Self) -> bool {
        self.version == other.version
            && self.names == other.names
            && self.tables == other.tables
            && self.locks == other.locks
            && self.read_only == other.read_only
            && self.schemas.len() == other.schemas.len()
            && self
                .schemas
                .iter()
                .zip(&other.schemas)
                .all(|((a, x), (b, y))| a == b && x.info == y.info && x.tables == y.tables)
    }
}
