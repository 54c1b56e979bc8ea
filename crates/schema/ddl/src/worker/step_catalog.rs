//! Provides access to the catalog within one job step. It looks up databases and tables by name or id,
//! including the step's own uncommitted changes, writes them, and collects the changes into the diff of the
//! new schema version.

use std::collections::BTreeMap;
use std::sync::Arc;

use ilmenite_alter::schema::SubJob;
use ilmenite_alter::{AlterAction, DdlError, Result};
use ilmenite_catalog::{
    AffectedTable, Catalog, ColumnInfo, DatabaseProgram, IdLayout, LockMode, Meta, MetaReader, Name,
    ProgramId, SchemaDiff, SchemaId, SchemaInfo, SchemaVersion, SchemaView, TableId, TableInfo,
};
use ilmenite_codec::Handle;
use ilmenite_store::Transaction;
use ilmenite_table::{max_auto_id, max_row_id, row_handles};
use ilmenite_types::FieldFlags;

use super::locks::StepLocks;
use crate::job::Job;

/// The catalog as one job step sees it, with the changes that the step has made.
///
/// Names are resolved in this node's cached schema view, and objects are then read by id in the transaction.
/// The view is recent enough, because jobs that share a name run serially and each finishes only after every
/// node has loaded its changes.
pub(super) struct StepCatalog {
    view: Arc<SchemaView>,
    /// The latest definition of each table that this step has written. `None` marks a dropped table.
    tables: BTreeMap<TableId, Option<(SchemaId, TableInfo)>>,
    changes: Vec<AffectedTable>,
    /// The routines and events that this step has written or dropped.
    programs: Vec<ProgramId>,
    /// Whether this step has changed an AUTO_INCREMENT or row id counter.
    auto_ids: bool,
    /// Whether this step has changed the binary log's record, which nodes load together with the locks.
    pub changes_binary_log: bool,
    pub locks: StepLocks,
}

impl StepCatalog {
    pub(super) fn new(catalog: &Catalog, job: &Job) -> Self {
        StepCatalog::with_view(catalog.view(), job)
    }

    /// Resolves names in `view`, which may be a simulated schema.
    pub(super) fn with_view(view: Arc<SchemaView>, job: &Job) -> Self {
        StepCatalog {
            locks: StepLocks::new(view.clone(), job),
            view,
            tables: BTreeMap::new(),
            changes: Vec::new(),
            programs: Vec::new(),
            auto_ids: false,
            changes_binary_log: false,
        }
    }

    pub(super) async fn new_id(&self, txn: &mut Transaction) -> Result<i64> {
        Ok(Meta::new(txn).alloc_global_ids(1).await?)
    }

    /// Allocates new ids for a table and all its partitions.
    pub(super) async fn assign_ids(&self, txn: &mut Transaction, table: &mut TableInfo) -> Result<()> {
        table.id = self.new_id(txn).await?;
        for definition in table
            .partition
            .iter_mut()
            .flat_map(|partitioning| &mut partitioning.definitions)
        {
            definition.id = 0;
        }
        self.assign_partition_ids(txn, table).await
    }

    /// Allocates ids for the table's partitions that have none.
    pub(super) async fn assign_partition_ids(
        &self,
        txn: &mut Transaction,
        table: &mut TableInfo,
    ) -> Result<()> {
        let definitions = table
            .partition
            .iter_mut()
            .flat_map(|partitioning| &mut partitioning.definitions);
        let new: Vec<_> = definitions.filter(|definition| definition.id == 0).collect();
        if !new.is_empty() {
            let first = Meta::new(txn).alloc_global_ids(new.len() as i64).await?;
            new.into_iter()
                .zip(first..)
                .for_each(|(definition, id)| definition.id = id);
        }
        Ok(())
    }

    pub(super) async fn schema(&self, txn: &mut Transaction, name: &Name) -> Result<Option<SchemaInfo>> {
        match self.view.schema(&name.lower).map(|s| s.id) {
            Some(id) => self.schema_by_id(txn, id).await,
            None => Ok(None),
        }
    }

    pub(super) async fn schema_by_id(
        &self,
        txn: &mut Transaction,
        id: SchemaId,
    ) -> Result<Option<SchemaInfo>> {
        Ok(Meta::new(txn).read().schema(id).await?)
    }

    pub(super) async fn table(
        &self,
        txn: &mut Transaction,
        schema: &SchemaInfo,
        name: &Name,
    ) -> Result<Option<TableInfo>> {
        let written = self
            .written(schema.id)
            .find(|table| table.name.lower == name.lower);
        if let Some(table) = written {
            return Ok(Some(table.clone()));
        }
        let Some(id) = self.view.table(&schema.name.lower, &name.lower).map(|t| t.id) else {
            self.view.check_absent(&schema.name.lower)?;
            return Ok(None);
        };
        if self.tables.contains_key(&id) {
            // This step has dropped or renamed the table.
            return Ok(None);
        }
        let table = self.table_by_id(txn, schema.id, id).await?;
        if let Some(table) = &table {
            self.view.check_usable(table)?;
        }
        Ok(table)
    }

    pub(super) async fn table_by_id(
        &self,
        txn: &mut Transaction,
        schema: SchemaId,
        id: TableId,
    ) -> Result<Option<TableInfo>> {
        let table = Meta::new(txn).read().table(schema, id).await?;
        if let Some(unreadable) = table.as_ref().filter(|table| table.is_unreadable()) {
            self.view.check_usable(unreadable)?;
        }
        Ok(table)
    }

    /// Looks up a table by id in the database that currently contains it. Returns `None` if the table was
    /// dropped.
    pub(super) async fn find_by_id(
        &self,
        txn: &mut Transaction,
        id: TableId,
    ) -> Result<Option<(SchemaInfo, TableInfo)>> {
        let schema = match self.tables.get(&id) {
            Some(written) => written.as_ref().map(|(schema, _)| *schema),
            None => self.view.schema_of(id).map(|schema| schema.id),
        };
        let Some(schema) = schema else { return Ok(None) };
        let table = self.table_by_id(txn, schema, id).await?;
        let schema = self.schema_by_id(txn, schema).await?;
        Ok(schema.zip(table))
    }

    /// Returns whether a table in `schema` other than `table` has a foreign key named `name`.
    pub(super) fn has_foreign_key(&self, schema: SchemaId, table: TableId, name: &Name) -> bool {
        let has_key = |other: &TableInfo| {
            let mut keys = other.foreign_keys.own.iter();
            other.id != table && keys.any(|key| key.name.lower == name.lower)
        };
        let mut known = self.view.tables_with_foreign_key(schema, name);
        known.any(|other| other != table && !self.tables.contains_key(&other))
            || self.written(schema).any(has_key)
    }

    /// Returns the schema from before this step.
    pub(super) fn view(&self) -> &SchemaView {
        &self.view
    }

    /// Returns the exact schema from before this step, which the cached view may lag behind. Trigger names
    /// need it, because they are unique among tables whose jobs run concurrently.
    pub(super) async fn current_view(&self, txn: &mut Transaction) -> Result<Arc<SchemaView>> {
        let (store, ts) = (txn.store(), txn.start_ts());
        if MetaReader::at(store, ts).schema_version().await? <= self.view.version() {
            return Ok(self.view.clone());
        }
        Ok(Arc::new(self.view.advanced_to(store, ts).await?))
    }

    pub(super) fn put_program(
        &mut self,
        txn: &mut Transaction,
        schema: SchemaId,
        program: DatabaseProgram,
    ) -> Result<()> {
        self.programs.push(program.id());
        Ok(Meta::new(txn).put_program(schema, program)?)
    }

    pub(super) fn drop_program(&mut self, txn: &mut Transaction, id: ProgramId) -> Result<()> {
        self.programs.push(id);
        Ok(Meta::new(txn).delete_program(id)?)
    }

    /// Returns the number of times that this step has written a database or a table.
    pub(super) fn writes(&self) -> usize {
        self.changes.len()
    }

    /// Returns whether this step has changed a database, a table or a stored program.
    pub(super) fn has_changes(&self) -> bool {
        !self.changes.is_empty() || !self.programs.is_empty()
    }

    /// Returns the tables that this step has written and not dropped, each with the id of its database.
    pub(super) fn all_written(&self) -> impl Iterator<Item = &(SchemaId, TableInfo)> {
        self.tables.values().flatten()
    }

    /// Returns the databases that this step has created, altered or dropped.
    pub(super) fn changed_schemas(&self) -> Vec<SchemaId> {
        let changes = self.changes.iter().filter(|change| change.table_id == 0);
        changes.map(|change| change.schema_id).collect()
    }

    pub(super) fn changed_programs(&self) -> &[ProgramId] {
        &self.programs
    }

    /// Returns whether this step has written or dropped the table.
    pub(super) fn has_changed(&self, table: TableId) -> bool {
        self.tables.contains_key(&table)
    }

    /// Returns the tables in `schema` that this step has written and not dropped.
    fn written(&self, schema: SchemaId) -> impl Iterator<Item = &TableInfo> {
        self.all_written()
            .filter(move |(schema_id, _)| *schema_id == schema)
            .map(|(_, table)| table)
    }

    /// Returns the tables that have a foreign key referencing the given table name. It is called when a table
    /// is created or renamed, to link the foreign keys that had no parent table until then.
    pub(super) fn tables_referencing(&self, schema: &Name, table: &Name) -> Vec<TableId> {
        self.view.tables_referencing(schema, table).collect()
    }

    pub(super) async fn tables(&self, txn: &mut Transaction, schema: SchemaId) -> Result<Vec<TableInfo>> {
        let tables = Meta::new(txn).read().tables(schema).await?;
        for table in &tables {
            self.view.check_usable(table)?;
        }
        Ok(tables)
    }

    pub(super) async fn create_schema(&mut self, txn: &mut Transaction, schema: &SchemaInfo) -> Result<()> {
        Meta::new(txn).put_schema(schema)?;
        self.schema_changed(schema.id);
        Ok(())
    }

    pub(super) async fn update_schema(&mut self, txn: &mut Transaction, schema: &SchemaInfo) -> Result<()> {
        Meta::new(txn).put_schema(schema)?;
        self.schema_changed(schema.id);
        Ok(())
    }

    /// Drops a database. Its tables must already have been dropped.
    pub(super) async fn drop_schema(&mut self, txn: &mut Transaction, id: SchemaId) -> Result<()> {
        Meta::new(txn).delete_schema(id)?;
        self.schema_changed(id);
        Ok(())
    }

    /// Records a database-level change at the front of the diff, so that nodes load it before the table
    /// changes.
    fn schema_changed(&mut self, schema_id: SchemaId) {
        self.changes.insert(
            0,
            AffectedTable {
                schema_id,
                ..Default::default()
            },
        );
    }

    pub(super) async fn create_table(
        &mut self,
        txn: &mut Transaction,
        schema: &SchemaInfo,
        table: &TableInfo,
    ) -> Result<()> {
        let mut table = table.clone();
        if table.view.is_none() {
            // Snapshots older than this step must not read the table. They would see it as empty, although at
            // their timestamp the name referred to another table or to none.
            table.rows_since = txn.start_ts().0;
        }
        let table = &table;
        let mut meta = Meta::new(txn);
        meta.put_table(schema.id, table)?;
        if table.auto_inc_id as u64 > 1 {
            let last = table.auto_inc_id as u64 - 1;
            meta.set_auto_id(schema.id, table.id, last).await?;
        }
        self.table_changed(schema.id, table.id, Some(table), 0);
        Ok(())
    }

    pub(super) async fn update_table(
        &mut self,
        txn: &mut Transaction,
        schema: &SchemaInfo,
        table: &TableInfo,
    ) -> Result<()> {
        let mut table = table.clone();
        table.update_ts = txn.start_ts().0;
        Meta::new(txn).put_table(schema.id, &table)?;
        self.table_changed(schema.id, table.id, Some(&table), 0);
        Ok(())
    }

    pub(super) async fn drop_table(
        &mut self,
        txn: &mut Transaction,
        schema: &SchemaInfo,
        table: &TableInfo,
    ) -> Result<()> {
        // An exclusive lock is needed because the name will refer to another table or to none.
        self.locks.need(table.id, LockMode::Write);
        self.locks.record_removed_table(table.id, None);
        Meta::new(txn).delete_table(schema.id, table.id)?;
        self.table_changed(schema.id, table.id, None, 0);
        Ok(())
    }

    pub(super) async fn move_table(
        &mut self,
        txn: &mut Transaction,
        from: &SchemaInfo,
        to: &SchemaInfo,
        table: &TableInfo,
    ) -> Result<()> {
        self.locks.need(table.id, LockMode::Write);
        let mut table = table.clone();
        table.update_ts = txn.start_ts().0;
        let mut meta = Meta::new(txn);
        if from.id != to.id {
            // The AUTO_INCREMENT and row id counters move with the table.
            meta.move_counters(from.id, to.id, table.id).await?;
            meta.delete_table(from.id, table.id)?;
        }
        meta.put_table(to.id, &table)?;
        let old_schema_id = if from.id == to.id { 0 } else { from.id };
        self.table_changed(to.id, table.id, Some(&table), old_schema_id);
        Ok(())
    }

    /// Updates the table's AUTO_INCREMENT counter when an ALTER TABLE is published. It requires an exclusive
    /// lock whenever concurrent writers could insert values above the new counter.
    pub(super) async fn alter_auto_ids(
        &mut self,
        txn: &mut Transaction,
        schema: &SchemaInfo,
        (before, table): (&TableInfo, &mut TableInfo),
        subjobs: &[SubJob],
    ) -> Result<()> {
        let auto_column = |table: &TableInfo| {
            let mut columns = table.public_columns();
            let column = columns.find(|column| column.field_type.flags.has(FieldFlags::AUTO_INCREMENT));
            column.map(ColumnInfo::lineage)
        };
        let (old_column, new_column) = (auto_column(before), auto_column(table));
        let mut requested = None;
        for subjob in subjobs {
            match subjob.action {
                AlterAction::AutoIncrement(next) => {
                    table.auto_inc_id = next;
                    requested = Some((next as u64).max(1) - 1);
                }
                AlterAction::AutoIdCache(_) => self.auto_ids = true,
                _ => {}
            }
        }
        if before.row_id_layout() != table.row_id_layout() && !table.has_clustered_key() {
            self.locks.need(before.id, LockMode::Write);
            self.reshard_row_ids(txn, schema, table).await?;
        }
        let is_resharded = before.auto_random_layout() != table.auto_random_layout();
        let is_moved = new_column.is_some() && (new_column != old_column || is_resharded);
        if !is_moved && requested.is_none() {
            return Ok(());
        }
        let last = Meta::new(txn).auto_id(schema.id, table.id).await?;
        if is_moved || requested.is_some_and(|requested| requested < last) {
            self.locks.need(before.id, LockMode::Write);
        }
        // Setting the counter also makes nodes discard their cached blocks of AUTO_INCREMENT values. Those
        // blocks may overlap values that already exist in a column that has just become AUTO_INCREMENT.
        let allocated = requested.unwrap_or(if old_column.is_some() {
            table.counter_value_of(last)
        } else {
            0
        });
        self.set_auto_id(txn, schema, table, Some(allocated)).await?;
        match table.auto_random_layout().filter(|_| is_resharded) {
            Some(layout) => check_ids_left(
                Meta::new(txn).auto_id(schema.id, table.id).await?,
                layout,
                "AUTO_RANDOM",
            ),
            None => Ok(()),
        }
    }

    /// Sets the row id counter of a table whose row ids have a new layout. No writer may be active.
    async fn reshard_row_ids(
        &mut self,
        txn: &mut Transaction,
        schema: &SchemaInfo,
        table: &mut TableInfo,
    ) -> Result<()> {
        let mut last = Meta::new(txn).row_id(schema.id, table.id).await? & table.max_row_id_counter();
        for id in table.physical_ids() {
            last = last.max(max_row_id(txn.store(), table, id, txn.start_ts()).await?);
        }
        if let Some(layout) = table.row_id_layout() {
            check_ids_left(last, layout, "SHARD_ROW_ID_BITS")?;
        }
        (table.keyed_row_ids, self.auto_ids) = (true, true);
        Ok(Meta::new(txn).set_row_id(schema.id, table.id, last).await?)
    }

    /// Sets the AUTO_INCREMENT counter to the greater of `allocated` and the largest existing value. If
    /// `allocated` is `None`, the counter is only raised to the largest existing value.
    pub(super) async fn set_auto_id(
        &mut self,
        txn: &mut Transaction,
        schema: &SchemaInfo,
        table: &TableInfo,
        allocated: Option<u64>,
    ) -> Result<()> {
        let max_id = max_auto_id(txn.store(), table, txn.start_ts()).await?;
        let mut meta = Meta::new(txn);
        let last = meta.auto_id(schema.id, table.id).await?;
        let wanted = max_id.max(allocated.unwrap_or(last));
        if wanted != last || allocated.is_some() {
            meta.set_auto_id(schema.id, table.id, wanted).await?;
            self.auto_ids = true;
        }
        Ok(())
    }

    /// Resets the counter of the table's `RowNumbering`, and makes all nodes discard their cached numbers.
    pub(super) fn reset_row_numbers(
        &mut self,
        txn: &mut Transaction,
        schema: SchemaId,
        table: TableId,
    ) -> Result<()> {
        self.auto_ids = true;
        Ok(Meta::new(txn).set_row_number(schema, table, 0)?)
    }

    /// Raises the table's row id counter above the rows stored under `id`, the table or partition that has
    /// just received rows.
    pub(super) async fn raise_row_id_counter(
        &mut self,
        txn: &mut Transaction,
        schema: &SchemaInfo,
        table: &TableInfo,
        id: TableId,
    ) -> Result<()> {
        let max_id = max_row_id(txn.store(), table, id, txn.start_ts()).await?;
        if max_id > 0 {
            Meta::new(txn).raise_row_id(schema.id, table.id, max_id).await?;
            self.auto_ids = true;
        }
        Ok(())
    }

    /// Prepares to renumber rows during a repartitioning if two of the partitions may contain the same row
    /// id, which can happen after EXCHANGE PARTITION. It reserves a separate id range for each partition by
    /// raising the row id counter, and returns the size of each range (the previous counter value). Returns
    /// `None` if row ids cannot collide.
    pub(super) async fn prepare_row_id_renumbering(
        &mut self,
        txn: &mut Transaction,
        schema: &SchemaInfo,
        table: &TableInfo,
        partitions: &[TableId],
    ) -> Result<Option<i64>> {
        let exchanged = table
            .partition
            .as_ref()
            .is_some_and(|partitioning| partitioning.exchanged);
        if !exchanged || table.has_clustered_key() || table.has_common_row_ids() {
            return Ok(None);
        }
        let mut ranges = Vec::new();
        for id in partitions {
            if let Some((Handle::Int(min_id), Handle::Int(max_id))) =
                row_handles(txn.store(), *id, txn.start_ts()).await?
            {
                ranges.push((min_id, max_id));
            }
        }
        ranges.sort_unstable();
        if !ranges.windows(2).any(|two| two[1].0 <= two[0].1) {
            return Ok(None);
        }
        let mut meta = Meta::new(txn);
        let last = meta.row_id(schema.id, table.id).await?;
        let all = last.checked_mul(partitions.len() as u64);
        let all = all.filter(|all| *all <= table.max_row_id_counter());
        let all = all.ok_or_else(|| DdlError::unsupported("repartitioning of this table: renumbering the rows of its exchanged partitions would overflow \
             the row id range"))?;
        meta.raise_row_id(schema.id, table.id, all).await?;
        self.auto_ids = true;
        Ok(Some(last as i64))
    }

    fn table_changed(
        &mut self,
        schema_id: SchemaId,
        table_id: TableId,
        table: Option<&TableInfo>,
        old_schema_id: i64,
    ) {
        self.tables
            .insert(table_id, table.map(|table| (schema_id, table.clone())));
        self.changes.push(AffectedTable {
            schema_id,
            table_id,
            old_schema_id,
            ..Default::default()
        });
    }

    /// Writes the step's changes as a new schema version, and returns the version and the tables to wait for.
    /// Returns `None` if nothing changed.
    pub(super) async fn finish(
        self,
        txn: &mut Transaction,
        job: &Job,
    ) -> Result<Option<(SchemaVersion, Vec<TableId>)>> {
        let locked = self.locks.finish();
        let locks = locked.is_some() || self.changes_binary_log;
        let mut changes = self.changes.into_iter();
        let first = match changes.next() {
            Some(first) => first,
            // A step that changes only locks or programs still needs a version, but affects no table.
            None if locks || !self.programs.is_empty() => AffectedTable::default(),
            None => return Ok(None),
        };
        let diff = SchemaDiff {
            version: 0,
            kind: job.kind.into(),
            schema_id: first.schema_id,
            table_id: first.table_id,
            old_table_id: 0,
            old_schema_id: first.old_schema_id,
            affected: changes.collect(),
            everything: false,
            locks,
            auto_ids: self.auto_ids,
            programs: self.programs,
        };
        let mut tables: Vec<TableId> = self.tables.keys().copied().collect();
        tables.extend(locked.unwrap_or_default());
        tables.sort_unstable();
        tables.dedup();
        let version = Meta::new(txn).bump_schema_version(diff).await?;
        Ok(Some((version, tables)))
    }
}

/// Fails if a counter at `last` has used up so much of a new layout that the table would soon run out of ids.
fn check_ids_left(last: u64, layout: IdLayout, option: &str) -> Result<()> {
    if layout.max_counter().saturating_sub(last) >= layout.max_counter() / 1024 {
        return Ok(());
    }
    Err(DdlError::unsupported(format!(
        "{option} on this table: its existing ids would leave too few for new rows; use fewer shard bits"
    )))
}
