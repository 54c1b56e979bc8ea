//! Holds all schemas of one version in memory. The snapshot is immutable and shared, and the next version is
//! cheap to derive from it. The maps are persistent, so a new version copies only the paths to what it changes,
//! however many tables exist.

mod program_index;
mod programs;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use ilmenite_store::{StoreRef, Timestamp};
use rpds::{RedBlackTreeMapSync as PersistentMap, RedBlackTreeSetSync as PersistentSet};

use crate::error::{Error, Result};
use crate::meta::MetaReader;
use crate::{
    BinaryLogInfo, ForeignKey, Name, ReadOnly, SchemaId, SchemaInfo, SchemaRef, SchemaState, SchemaVersion,
    TableId, TableInfo, TableLock, TableRef,
};

use program_index::ProgramIndex;

/// The maximum number of diffs applied incrementally. A node that is further behind does a full reload.
const MAX_DIFFS: SchemaVersion = 256;

/// TiDB's job type number for ALTER TABLE … AUTO_INCREMENT = n.
const REBASE_AUTO_ID: u8 = 13;

/// The result of applying schema diffs to an older snapshot.
pub(crate) struct AdvancedView {
    pub view: SchemaView,
    /// The tables whose id counters were reset, so that the node's cached id batches are stale.
    pub rebased: Vec<TableId>,
    /// The tables that may have been changed or dropped.
    pub changed: Vec<TableId>,
}

#[derive(Debug, Clone)]
struct SchemaEntry {
    info: SchemaRef,
    /// The database's tables by lower-case name, including non-public tables.
    tables: PersistentMap<Arc<str>, TableRef>,
}

/// An immutable snapshot of all schemas at one version. Name lookups are case-insensitive.
#[derive(Debug, Clone)]
pub struct SchemaView {
    version: SchemaVersion,
    schemas: PersistentMap<SchemaId, SchemaEntry>,
    names: PersistentMap<Arc<str>, SchemaId>,
    tables: PersistentMap<TableId, (SchemaId, TableRef)>,
    /// The current id of each table whose first id differs from it.
    current_ids: PersistentMap<TableId, TableId>,
    /// The lower-case database and table name that each foreign key references, and the key's table.
    references: PersistentSet<(String, String, TableId)>,
    /// The database, lower-case name and table of each foreign key.
    foreign_key_names: PersistentSet<(SchemaId, String, TableId)>,
    programs: ProgramIndex,
    /// The table locks by table id. The map is almost always empty.
    locks: BTreeMap<TableId, TableLock>,
    read_only: ReadOnly,
    binary_log: Option<BinaryLogInfo>,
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

fn reference(key: &ForeignKey, table: TableId) -> (String, String, TableId) {
    (key.ref_schema.lower.clone(), key.ref_table.lower.clone(), table)
}

impl SchemaView {
    /// Returns the snapshot of version 0, which does not even contain the bootstrap databases.
    pub fn empty() -> Self {
        SchemaView {
            version: 0,
            schemas: PersistentMap::new_sync(),
            names: PersistentMap::new_sync(),
            tables: PersistentMap::new_sync(),
            current_ids: PersistentMap::new_sync(),
            references: PersistentSet::new_sync(),
            foreign_key_names: PersistentSet::new_sync(),
            programs: ProgramIndex::new(),
            locks: BTreeMap::new(),
            read_only: ReadOnly::Off,
            binary_log: None,
            obstructed: BTreeMap::new(),
        }
    }

    pub fn version(&self) -> SchemaVersion {
        self.version
    }

    fn entry(&self, name: &str) -> Option<&SchemaEntry> {
        let id = self.names.get(&*lower(name))?;
        self.schemas.get(id)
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
    #[inline]
    pub fn table_by_id(&self, id: TableId) -> Option<&TableRef> {
        self.tables.get(&id).map(|(_, table)| table)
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

    /// Returns the identity of the binary log, or `None` if the log is off.
    pub fn binary_log(&self) -> Option<&BinaryLogInfo> {
        self.binary_log.as_ref()
    }

    /// Returns the old server's description while a migration can fall back to that server.
    pub fn reverse_stream(&self) -> Option<&crate::ReverseStream> {
        self.binary_log()?.reverse_stream.as_deref()
    }

    async fn load_locks(&mut self, meta: &MetaReader<'_>) -> Result<()> {
        self.locks = meta.locks().await?;
        self.read_only = meta.read_only().await?;
        self.binary_log = meta.binary_log().await?;
        Ok(())
    }

    /// Returns the table with this `TableInfo::first_id`.
    pub fn table_by_lineage(&self, first_id: TableId) -> Option<&TableRef> {
        self.table_by_id(*self.current_ids.get(&first_id).unwrap_or(&first_id))
    }

    /// Returns the database that contains `table`.
    pub fn schema_of(&self, table: TableId) -> Option<&SchemaRef> {
        let (schema, _) = self.tables.get(&table)?;
        self.schema_by_id(*schema)
    }

    /// Returns the table's name as `schema.table`, or `None` if the table does not exist.
    pub fn qualified_name(&self, table: TableId) -> Option<String> {
        let (schema, info) = self.tables.get(&table)?;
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

    /// Returns the tables of all databases, in any schema state, ordered by id.
    pub fn all_tables(&self) -> impl Iterator<Item = &TableRef> {
        self.tables.values().map(|(_, table)| table)
    }

    pub fn table_count(&self) -> usize {
        self.tables.size()
    }

    /// Returns the ids of the tables that have a foreign key which references `schema.table`, whether or not
    /// that table exists. The ids ascend.
    pub fn tables_referencing(&self, schema: &Name, table: &Name) -> impl Iterator<Item = TableId> {
        let bound = |id| (schema.lower.clone(), table.lower.clone(), id);
        let found = self.references.range(bound(TableId::MIN)..=bound(TableId::MAX));
        found.map(|(_, _, id)| *id)
    }

    /// Returns the ids of the tables in `schema` that have a foreign key with this name.
    pub fn tables_with_foreign_key(&self, schema: SchemaId, name: &Name) -> impl Iterator<Item = TableId> {
        let bound = |id| (schema, name.lower.clone(), id);
        let found = self
            .foreign_key_names
            .range(bound(TableId::MIN)..=bound(TableId::MAX));
        found.map(|(_, _, id)| *id)
    }

    fn put_schema(&mut self, info: SchemaInfo) {
        let name: Arc<str> = info.name.lower.as_str().into();
        self.names.insert_mut(name, info.id);
        let id = info.id;
        let info = Arc::new(info);
        match self.schemas.get_mut(&id) {
            Some(entry) => entry.info = info,
            None => {
                let tables = PersistentMap::new_sync();
                self.schemas.insert_mut(id, SchemaEntry { info, tables });
            }
        }
    }

    fn remove_schema(&mut self, id: SchemaId) {
        let Some(entry) = self.schemas.get(&id).cloned() else {
            return;
        };
        self.schemas.remove_mut(&id);
        // Remove the name only if it still refers to this database, because a newer database may have taken
        // it.
        if self.names.get(&*entry.info.name.lower) == Some(&id) {
            self.names.remove_mut(&*entry.info.name.lower);
        }
        for table in entry.tables.values() {
            self.forget_id(id, table.id);
        }
    }

    /// Removes `table` from the map by id, unless the table has already been loaded into a database other
    /// than `schema`.
    fn forget_id(&mut self, schema: SchemaId, table: TableId) {
        if self.tables.get(&table).is_some_and(|(at, _)| *at == schema) {
            self.remove_by_id(table);
        }
    }

    /// Removes a table from all maps except its database's map by name.
    fn remove_by_id(&mut self, id: TableId) {
        let Some((schema, table)) = self.tables.get(&id).cloned() else {
            return;
        };
        self.tables.remove_mut(&id);
        if self.current_ids.get(&table.first_id()) == Some(&id) {
            self.current_ids.remove_mut(&table.first_id());
        }
        self.obstructed.remove(&id);
        self.programs.remove_triggers(schema, &table);
        for key in &table.foreign_keys.own {
            self.references.remove_mut(&reference(key, id));
            self.foreign_key_names
                .remove_mut(&(schema, key.name.lower.clone(), id));
        }
    }

    fn put_table(&mut self, schema: SchemaId, info: TableInfo) {
        if !self.schemas.contains_key(&schema) {
            return;
        }
        self.remove_by_id(info.id);
        if let Some(first_id) = info.lineage.table {
            self.current_ids.insert_mut(first_id, info.id);
        }
        self.programs.put_triggers(schema, &info);
        for key in &info.foreign_keys.own {
            self.references.insert_mut(reference(key, info.id));
            self.foreign_key_names
                .insert_mut((schema, key.name.lower.clone(), info.id));
        }
        if let Some(obstacle) = &info.obstacle {
            if info.is_unreadable() {
                let (table, why) = (&info.name.original, &obstacle.why);
                tracing::error!(%table, %why, "cannot read a table's definition, so the table is unusable; retrying");
            }
            self.obstructed.insert(info.id, schema);
        }
        let table = Arc::new(info);
        let name: Arc<str> = table.name.lower.as_str().into();
        if let Some(entry) = self.schemas.get_mut(&schema) {
            entry.tables.insert_mut(name, table.clone());
        }
        self.tables.insert_mut(table.id, (schema, table));
    }

    fn remove_table(&mut self, schema: SchemaId, id: TableId) {
        let Some(table) = self.table_by_id(id).cloned() else {
            return;
        };
        if let Some(entry) = self.schemas.get_mut(&schema)
            && entry.tables.get(&*table.name.lower).is_some_and(|t| t.id == id)
        {
            entry.tables.remove_mut(&*table.name.lower);
        }
        self.forget_id(schema, id);
    }

    /// Loads all schemas as of `ts`.
    pub(crate) async fn load(store: &StoreRef, ts: Timestamp) -> Result<SchemaView> {
        SchemaView::load_from(&MetaReader::at(store, ts)).await
    }

    async fn load_from(meta: &MetaReader<'_>) -> Result<SchemaView> {
        let mut view = SchemaView::empty();
        view.version = meta.schema_version().await?;
        for schema in meta.schemas().await? {
            let id = schema.id;
            view.put_schema(schema);
            for table in meta.tables(id).await? {
                view.put_table(id, table);
            }
        }
        for (schema, program) in meta.programs().await? {
            view.programs.put(schema, program);
        }
        view.load_locks(meta).await?;
        Ok(view)
    }

    /// Returns the snapshot as of `ts`, which must not be older than this one. Shares the unchanged objects.
    pub fn advanced_to<'a>(
        &'a self,
        store: &'a StoreRef,
        ts: Timestamp,
    ) -> BoxFuture<'a, Result<SchemaView>> {
        self.advanced_by(MetaReader::at(store, ts))
    }

    /// Works like `advanced_to` for the schema that `meta` reads, which may include uncommitted changes.
    pub fn advanced_by<'a>(&'a self, meta: MetaReader<'a>) -> BoxFuture<'a, Result<SchemaView>> {
        Box::pin(async move {
            match self.advance(&meta, meta.schema_version().await?).await? {
                Some(advanced) => Ok(advanced.view),
                None => SchemaView::load_from(&meta).await,
            }
        })
    }

    /// Advances this snapshot to `version`, the current version in `meta`, by reloading the objects that
    /// changed or were unreadable. Returns `None` if a full reload is needed because the diffs are
    /// unavailable or too many.
    pub(crate) async fn advance(
        &self,
        meta: &MetaReader<'_>,
        version: SchemaVersion,
    ) -> Result<Option<AdvancedView>> {
        if self.version == 0 || version - self.version > MAX_DIFFS {
            return Ok(None);
        }
        let mut touched: BTreeSet<_> = self.unreadable().collect();
        let mut rebased = Vec::new();
        let mut programs = BTreeSet::new();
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
            programs.extend(diff.programs);
        }
        // Only the current definitions matter, not which version wrote them, so the order of the diffs is
        // irrelevant. However, all old entries must be removed before any are added, because a name may have
        // passed from one object to another.
        let mut next = self.clone();
        let (mut schemas, mut tables, mut changed) = (Vec::new(), Vec::new(), Vec::new());
        for (schema, table) in touched {
            if table == 0 {
                schemas.push((schema, meta.schema(schema).await?));
                changed.extend(self.tables_of(schema).map(|table| table.id));
                next.remove_schema(schema);
            } else {
                tables.push((schema, meta.table(schema, table).await?));
                changed.push(table);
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
        programs.iter().for_each(|id| next.programs.remove(*id));
        for id in programs {
            if let Some((schema, program)) = meta.program(id).await? {
                next.programs.put(schema, program);
            }
        }
        if locks {
            next.load_locks(meta).await?;
        }
        next.version = version;
        Ok(Some(AdvancedView {
            view: next,
            rebased,
            changed,
        }))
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
            && self.references == other.references
            && self.foreign_key_names == other.foreign_key_names
            && self.programs == other.programs
            && self.locks == other.locks
            && self.read_only == other.read_only
            && self.binary_log == other.binary_log
            && self.schemas.size() == other.schemas.size()
            && self
                .schemas
                .iter()
                .zip(&other.schemas)
                .all(|((a, x), (b, y))| a == b && x.info == y.info && x.tables == y.tables)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_schema() -> SchemaView {
        let mut view = SchemaView::empty();
        view.put_schema(SchemaInfo {
            id: 1,
            name: Name::new("db"),
            charset: String::new(),
            collate: String::new(),
            state: SchemaState::Public,
            continued_history: None,
            unknown: Default::default(),
        });
        view
    }

    fn table(id: TableId) -> TableInfo {
        TableInfo {
            id,
            name: Name::new(format!("t{id}")),
            ..TableInfo::default()
        }
    }

    #[test]
    fn new_version_copies_none_of_the_other_tables() {
        let mut view = with_schema();
        (0..2000).for_each(|id| view.put_table(1, table(id)));
        let references = || view.all_tables().map(Arc::strong_count).sum::<usize>();
        let before = references();
        let mut next = view.clone();
        next.put_table(1, table(2000));
        next.remove_table(1, 7);
        assert_eq!(references(), before);
        assert!(view.table_by_id(7).is_some() && next.table_by_id(7).is_none());
        assert!(view.table_by_id(2000).is_none() && next.table_by_id(2000).is_some());
    }

    #[test]
    fn foreign_keys_are_found_by_name_and_by_referenced_table() {
        let child = |id, name: &str, parent: &str| {
            let mut child = table(id);
            let key = serde_json::json!({
                "id": 1,
                "fk_name": Name::new(name),
                "ref_schema": Name::new("DB"),
                "ref_table": Name::new(parent),
                "state": SchemaState::Public,
            });
            child.foreign_keys.own.push(serde_json::from_value(key).unwrap());
            child
        };
        let found = |view: &SchemaView| -> [Vec<TableId>; 2] {
            let (schema, parent, name) = (Name::new("db"), Name::new("p"), Name::new("fk"));
            [
                view.tables_referencing(&schema, &parent).collect(),
                view.tables_with_foreign_key(1, &name).collect(),
            ]
        };
        let mut view = with_schema();
        view.put_table(1, child(3, "FK", "P"));
        view.put_table(1, child(2, "other", "p"));
        view.put_table(1, child(4, "fk2", "p2"));
        assert_eq!(found(&view), [vec![2, 3], vec![3]]);
        view.put_table(1, table(3));
        assert_eq!(found(&view), [vec![2], vec![]]);
        view.remove_schema(1);
        assert!(view.references.is_empty() && view.foreign_key_names.is_empty());
    }
}
