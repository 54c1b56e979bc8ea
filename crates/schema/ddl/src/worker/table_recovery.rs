//! Retains dropped tables and restores them for RECOVER TABLE, FLASHBACK TABLE and FLASHBACK DATABASE.
//!
//! A retained table consists of a `DroppedTable` row with its definition, and of its unreachable data. The
//! data is not scheduled for deletion while that row exists. The transaction that removes the row, on
//! recovery or on expiry, decides whether the data is restored or deleted.

use std::collections::{BTreeMap, BTreeSet};

use ilmenite_alter::schema::{
    DatabaseObjects, check_database_name, check_table_name, detach_database, detach_table, missing_parent,
    recompute_key_flags, rename_constraints, rename_database,
};
use ilmenite_alter::{
    DdlError, DdlStatement, InvolvedObject, JobId, JobWarning, NewDatabase, Result, TableName,
};
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{
    ForeignKey, ForeignKeyTarget, IndexInfo, KeyPath, Meta, Name, SchemaInfo, SchemaState, TableId, TableInfo,
};
use ilmenite_error::Error;
use ilmenite_store::rows::{ConditionalWrite, StoredMetadataRow, encode};
use ilmenite_store::{Check, CommitOptions, KeyRange};
use ilmenite_table::whole_tables;

use super::Worker;
use super::object_recovery::retained_objects;
use super::program_recovery::retained_programs;
use super::returning_keys::parent_name;
use super::step::Step;
use crate::job::{DeleteRange, DroppedTable, Job, JobStore, JobType, delete_range_key, dropped_key};

impl Step<'_> {
    /// Schedules a dropped table's data for deletion, or retains the table for recovery if the job has an
    /// undo window.
    pub(super) async fn delete_rows(&mut self, schema: &SchemaInfo, table: &TableInfo) -> Result<()> {
        let is_used =
            table.has_rows() && table.state == SchemaState::Public && table.repartition_target.is_none();
        if self.job.undo_seconds == 0 || !is_used {
            return self.delete_tables(table.ids_in_keys());
        }
        let dropped = DroppedTable {
            job: self.job.id,
            schema: schema.name.clone(),
            dropped_schema: (self.job.kind == JobType::DropSchema).then(|| schema.clone()),
            name_reused: false,
            has_other_objects: self.job.kind == JobType::DropSchema,
            is_partial: matches!(self.job.statement, DdlStatement::AlterPartitions { .. }),
            table: table.clone(),
            last_auto_id: Meta::new(self.txn).auto_id(schema.id, table.id).await?,
            until_ms: self.txn.start_ts().millis() + self.job.undo_seconds * 1000,
        };
        self.txn
            .put(dropped_key(table.id), encode(&dropped)?, Check::None)?;
        self.job.retained_tables.push(table.id);
        Ok(())
    }

    /// Works like `delete_rows` for the partitions `ids` of `table`. They are retained as a table of their own,
    /// whose other partitions are empty.
    pub(super) async fn delete_partitions(
        &mut self,
        schema: &SchemaInfo,
        mut table: TableInfo,
        ids: &[TableId],
    ) -> Result<()> {
        if self.job.undo_seconds == 0 {
            return self.delete_tables(ids.to_vec());
        }
        let partitions = table
            .partition
            .iter_mut()
            .flat_map(|partitioning| &mut partitioning.definitions);
        partitions
            .filter(|definition| !ids.contains(&definition.id))
            .for_each(|definition| definition.id = 0);
        table.id = self.names.new_id(self.txn).await?;
        self.names.assign_partition_ids(self.txn, &mut table).await?;
        // Global indexes stay with the original table, and so do the objects whose names must be unique.
        table.indexes.retain(|index| !index.is_global());
        recompute_key_flags(&mut table);
        (table.triggers, table.checks, table.lineage) = Default::default();
        self.delete_rows(schema, &table).await
    }

    /// Schedules all data of the given tables or partitions for deletion.
    pub(super) fn delete_tables(&mut self, ids: Vec<TableId>) -> Result<()> {
        self.delete_ranges(ilmenite_table::whole_tables(ids))
    }

    /// Schedules key ranges for deletion. Each range covers one table, or several tables with consecutive
    /// ids.
    pub(super) fn delete_ranges(&mut self, ranges: Vec<KeyRange>) -> Result<()> {
        for range in ranges {
            let table = ilmenite_codec::key::decode_table_id(&range.start).unwrap_or_default();
            self.delete_later(format!("table {table}"), range)?;
        }
        Ok(())
    }

    pub(super) fn delete_later(&mut self, what: String, range: KeyRange) -> Result<()> {
        let key = delete_range_key(self.job.id, self.job.delete_ranges);
        self.job.delete_ranges += 1;
        self.txn
            .put(key, encode(&DeleteRange { what, range })?, Check::None)?;
        Ok(())
    }

    /// Recovers the table most recently dropped under `name`, or by `job`. `to` gives the recovered table a
    /// new name.
    pub(super) async fn recover_table(
        &mut self,
        name: Option<&TableName>,
        job: Option<JobId>,
        to: Option<&TableName>,
    ) -> Result<()> {
        let dropped = self.find_dropped(name, job).await?;
        let to = to.cloned().unwrap_or_else(|| TableName {
            schema: dropped.value.schema.clone(),
            table: dropped.value.table.name.clone(),
        });
        let schema = self.require_schema(&to.schema).await?;
        if self.names.table(self.txn, &schema, &to.table).await?.is_some() {
            let name = to.table.original;
            return Err(DdlError::TableExists { name });
        }
        check_table_name(&to.table.original)?;
        let old = dropped.value.clone();
        let mut table = returning_definition(&old, &to.table);
        self.redirect_keys(
            &old.schema,
            &schema.name,
            std::slice::from_mut(&mut table),
            std::slice::from_ref(&old.table.name),
        );
        let original = TableName {
            schema: old.schema.clone(),
            table: old.table.name.clone(),
        };
        let is_copy = self.find_table(&original).await?.is_some();
        let warnings = self.job.warnings.len();
        self.recover_triggers(&old.schema, &schema, &mut table).await?;
        if is_copy {
            self.note_all(detach_table(&schema.name, &mut table));
        }
        if self
            .prepare_outside_keys(&schema.name, std::slice::from_mut(&mut table))
            .await?
        {
            // The publish step repeats this function, and its notes.
            self.job.warnings.truncate(warnings);
            return Ok(());
        }
        (self.job.schema_id, self.job.table_id) = (schema.id, table.id);
        if old.name_reused {
            self.note_all([format!(
                "Table '{}' was recovered from an earlier database named '{}', where job {} dropped it",
                old.table.name, old.schema, old.job
            )]);
        }
        self.recover_sequences((old.job, &old.schema.lower), &table)
            .await?;
        if old.dropped_schema.is_some() && self.retained_tables(Some(old.job)).await?.len() == 1 {
            // Without a retained table, the database and its other objects can no longer be recovered.
            self.forget_dropped_programs(old.job).await?;
            self.forget_dropped_objects(old.job).await?;
        }
        self.restore_tables(vec![dropped], vec![table], &schema).await?;
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    /// Recovers the database most recently dropped under `name`, or by `job`, and names it `to`. A dropped
    /// database is recorded only in its retained tables, so it cannot be recovered without any.
    pub(super) async fn recover_database(&mut self, name: &Name, job: Option<JobId>, to: Name) -> Result<()> {
        check_database_name(&to.original)?;
        if self.names.schema(self.txn, &to).await?.is_some() {
            return Err(DdlError::DatabaseExists { name: to.original });
        }
        let mut tables = self.retained_tables(job).await?;
        tables.retain(|row| row.value.dropped_schema.is_some() && row.value.schema.lower == name.lower);
        let last = tables
            .iter()
            .map(|row| &row.value)
            .max_by_key(|dropped| dropped.job);
        let Some((job, Some(old_schema))) = last.map(|dropped| (dropped.job, dropped.dropped_schema.clone()))
        else {
            return Err(Error::no_dropped_table(format!("of database {}", name.original)).into());
        };
        tables.retain(|row| row.value.job == job);
        let old_names = Vec::from_iter(tables.iter().map(|row| row.value.table.name.clone()));
        let definitions = tables
            .iter()
            .map(|row| returning_definition(&row.value, &row.value.table.name));
        let mut definitions = Vec::from_iter(definitions);
        let (mut programs, mut objects) = (
            self.dropped_programs(job).await?,
            self.dropped_objects(job).await?,
        );
        self.redirect_keys(name, &to, &mut definitions, &old_names);
        let warnings = self.job.warnings.len();
        if name.lower != to.lower {
            let others = objects.iter_mut().map(|object| &mut object.definition);
            let mut all = DatabaseObjects {
                tables: definitions.iter_mut().chain(others).collect(),
                programs: &mut programs,
            };
            rename_database(self.names.view(), &mut all, name, &to);
            if self.names.schema(self.txn, name).await?.is_some() {
                let (messages, omitted) = detach_database(self.names.view(), &mut all, name, &to);
                objects.retain(|object| !omitted.contains(&object.definition.name));
                self.note_all(messages);
            }
        }
        if self.prepare_outside_keys(&to, &mut definitions).await? {
            // The publish step repeats this function, and its notes.
            self.job.warnings.truncate(warnings);
            return Ok(());
        }
        let history = old_schema.history_id();
        let new = NewDatabase {
            name: to,
            charset: old_schema.charset,
            collate: old_schema.collate,
        };
        let schema = self.create_recovered_schema(new, history).await?;
        (self.job.schema_id, self.job.table_id) = (schema.id, 0);
        if !tables.iter().any(|row| row.value.has_other_objects) {
            self.note_all([
                "An earlier release dropped the database, and did not retain its views, sequences and global \
                 temporary tables"
                    .into(),
            ]);
        }
        for table in &mut definitions {
            self.recover_triggers(name, &schema, table).await?;
        }
        self.restore_tables(tables, definitions, &schema).await?;
        self.recover_programs((programs, objects), name, &schema).await?;
        self.forget_dropped_programs(job).await?;
        self.forget_dropped_objects(job).await?;
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    fn note_all(&mut self, messages: impl IntoIterator<Item = String>) {
        let code = ilmenite_error::code::unknown;
        self.job
            .warnings
            .extend(messages.into_iter().map(|message| JobWarning { code, message }));
    }

    /// Gives the foreign keys of `tables` the present names of their parents. The tables had the `old_names` in the
    /// database `from`, and return to the database `to`.
    fn redirect_keys(&self, from: &Name, to: &Name, tables: &mut [TableInfo], old_names: &[Name]) {
        let renamed = old_names.iter().zip(&*tables);
        let returning =
            BTreeMap::from_iter(renamed.map(|(old, table)| (&old.lower, (table.id, table.name.clone()))));
        let view = self.names.view();
        for key in tables.iter_mut().flat_map(|table| &mut table.foreign_keys.own) {
            let parent = key.parent_key();
            if let Some((id, name)) = returning
                .get(&key.ref_table.lower)
                .filter(|_| key.ref_schema.lower == from.lower)
            {
                (key.ref_schema, key.ref_table) = (to.clone(), name.clone());
                key.parent = Some(ForeignKeyTarget { table: *id, ..parent });
            } else if let Some((schema, table)) =
                view.schema_of(parent.table).zip(view.table_by_id(parent.table))
            {
                (key.ref_schema, key.ref_table) = (schema.name.clone(), table.name.clone());
                follow_renamed_columns(key, table);
            }
        }
    }

    /// Unlinks the foreign keys to other tables than `tables`, whose parent rows may have been deleted since the
    /// drop. Returns whether the job has started to validate these keys, and must not add the tables yet.
    async fn prepare_outside_keys(&mut self, database: &Name, tables: &mut [TableInfo]) -> Result<bool> {
        let returning = BTreeSet::from_iter(tables.iter().map(|table| table.id));
        for table in tables.iter_mut() {
            for key in table.foreign_keys.own.clone() {
                if returning.contains(&key.parent_key().table) {
                    continue;
                } else if !self.job.statement.recovers_outside_keys() {
                    self.omit_key(database, table, key.id);
                } else if key.parent.is_some()
                    && !self.job.loose_foreign_keys
                    && self.find_table(&parent_name(&key)).await?.is_none()
                {
                    return Err(missing_parent(table, &key).into());
                }
            }
            for key in &mut table.foreign_keys.own {
                key.parent = key.parent.filter(|parent| returning.contains(&parent.table));
            }
        }
        self.begin_key_validation(tables.iter().map(|table| (database, table)).collect())
            .await
    }

    /// Adds the dropped tables to `schema` with their `definitions`, whose names must be unused.
    async fn restore_tables(
        &mut self,
        dropped: Vec<StoredMetadataRow<DroppedTable>>,
        definitions: Vec<TableInfo>,
        schema: &SchemaInfo,
    ) -> Result<()> {
        let mut children = Vec::new();
        for (dropped, mut table) in dropped.into_iter().zip(definitions) {
            // The commit fails if the table expires or is recovered concurrently.
            self.txn.require(dropped.key.clone(), Some(dropped.raw));
            self.txn.delete(dropped.key, Check::None)?;
            table.update_ts = self.txn.start_ts().0;
            self.link_unresolved_children(schema, &mut table).await?;
            self.names.create_table(self.txn, schema, &table).await?;
            let allocated = Some(dropped.value.last_auto_id).filter(|last| *last > 0);
            self.names
                .set_auto_id(self.txn, schema, &table, allocated)
                .await?;
            for id in table.physical_ids() {
                self.names
                    .raise_row_id_counter(self.txn, schema, &table, id)
                    .await?;
            }
            children.extend((!table.foreign_keys.own.is_empty()).then_some(table.id));
        }
        for id in children {
            self.link_returned_table(id).await?;
        }
        Ok(())
    }

    /// Sets `name_reused` on the retained tables of earlier databases named `name`. It is called when a
    /// database is created.
    pub(super) async fn note_name_reused(&mut self, name: &Name) -> Result<()> {
        // A database that is recovered under its original name is the same database, so the name is not
        // reused.
        if matches!(&self.job.statement, DdlStatement::RecoverDatabase { name: old_schema, .. } if old_schema.lower == name.lower)
        {
            return Ok(());
        }
        for mut row in JobStore::dropped_tables_in(self.txn).await? {
            if row.value.schema.lower == name.lower && !row.value.name_reused {
                row.value.name_reused = true;
                self.txn.put(row.key, encode(&row.value)?, Check::Unchanged)?;
            }
        }
        Ok(())
    }

    /// Returns the dropped tables that the submitting user may recover. If `job` is given, only the tables
    /// that it dropped are returned.
    async fn retained_tables(&self, job: Option<JobId>) -> Result<Vec<StoredMetadataRow<DroppedTable>>> {
        let now_ms = self.txn.start_ts().millis();
        let mut rows = JobStore::dropped_tables_in(self.txn).await?;
        rows.retain(|row| row.value.until_ms > now_ms && job.is_none_or(|job| job == row.value.job));
        rows.retain(|row| !row.value.name_reused || self.job.by_administrator);
        Ok(rows)
    }

    async fn find_dropped(
        &self,
        name: Option<&TableName>,
        job: Option<JobId>,
    ) -> Result<StoredMetadataRow<DroppedTable>> {
        let matches_name = |dropped: &DroppedTable| {
            let is_named = |name: &TableName| {
                dropped.schema.lower == name.schema.lower && dropped.table.name.lower == name.table.lower
            };
            name.is_none_or(is_named)
        };
        let rows = self.retained_tables(job).await?;
        let found = rows.into_iter().filter(|row| matches_name(&row.value));
        let missing = || {
            let what = name
                .map(TableName::to_string)
                .or(job.map(|job| format!("of job {job}")));
            DdlError::from(Error::no_dropped_table(what.unwrap_or_default()))
        };
        let found = found
            .max_by_key(|row| (!row.value.is_partial, row.value.job))
            .ok_or_else(missing)?;
        // The job that removed partitions reads their rows until it has cleaned the global indexes.
        let jobs = JobStore::new(self.txn.store().clone());
        match found.value.is_partial && jobs.job(found.value.job).await?.is_some() {
            true => Err(missing()),
            false => Ok(found),
        }
    }
}

/// Returns the definition with which a dropped table returns under `name`, before it is linked to other objects.
fn returning_definition(dropped: &DroppedTable, name: &Name) -> TableInfo {
    let mut table = dropped.table.clone();
    table.name = name.clone();
    rename_constraints(&mut table, &dropped.table.name);
    table.foreign_keys.referred_by.clear();
    table.auto_inc_id = 0;
    table
}

impl Worker {
    /// Makes a recovery wait for the jobs on the parents of the tables that it may recover.
    pub(super) async fn involve_recovered_parents(&self, job: &mut Job) -> Result<()> {
        let (named, by_job) = match &job.statement {
            DdlStatement::RecoverTable { job: by_job, .. }
            | DdlStatement::RecoverDatabase { job: by_job, .. } => {
                (job.statement.involved_objects(), *by_job)
            }
            _ => return Ok(()),
        };
        let view = self.catalog.view();
        let object = |schema: &Name, table: &Name| InvolvedObject {
            schema: schema.lower.clone(),
            table: Some(table.lower.clone()),
        };
        for dropped in self.rows.dropped_tables().await?.into_iter().map(|row| row.value) {
            let name = object(&dropped.schema, &dropped.table.name);
            if by_job != Some(dropped.job) && !named.iter().any(|named| named.conflicts_with(&name)) {
                continue;
            }
            for key in &dropped.table.foreign_keys.own {
                let id = key.parent_key().table;
                let parent = match view.schema_of(id).zip(view.table_by_id(id)) {
                    Some((schema, table)) => object(&schema.name, &table.name),
                    None => object(&key.ref_schema, &key.ref_table),
                };
                if !job.involving.iter().any(|known| known.conflicts_with(&parent)) {
                    job.involving.push(parent);
                }
            }
        }
        Ok(())
    }

    /// Stops retaining the dropped tables that `is_due` selects, and schedules their data for deletion.
    pub(crate) async fn purge_dropped(&self, is_due: impl Fn(&DroppedTable) -> bool) -> Result<()> {
        let retained = self.rows.dropped_tables().await?;
        let mut tables_of_job: BTreeMap<JobId, usize> = BTreeMap::new();
        for stored in &retained {
            *tables_of_job.entry(stored.value.job).or_default() += 1;
        }
        for stored in retained {
            if !is_due(&stored.value) {
                continue;
            }
            let id = stored.value.table.id;
            let mut change = ConditionalWrite::default();
            change.remove(&stored);
            let remaining = tables_of_job.entry(stored.value.job).or_default();
            if *remaining == 1 && stored.value.dropped_schema.is_some() {
                for program in retained_programs(&self.store, stored.value.job).await? {
                    change.delete(program.key);
                }
                for object in retained_objects(&self.store, stored.value.job).await? {
                    change.delete(object.key);
                }
            }
            for (n, range) in (0..).zip(whole_tables(stored.value.table.ids_in_keys())) {
                let what = format!("table {id}");
                // Ranges to delete are normally recorded under a job id, but here under the table id. The
                // keys cannot collide, because table and job ids come from the same sequence.
                change.put(delete_range_key(id, n), encode(&DeleteRange { what, range })?);
            }
            match change.commit(&self.store, CommitOptions::default()).await {
                Ok(_) => {
                    *remaining -= 1;
                    self.reap_soon(id);
                }
                // A transient error can be ignored. Either the table was recovered concurrently, or the next
                // cleanup pass tries again.
                Err(error) if error.class() == ErrorClass::Transient => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

/// Gives `key` the present names of its parent's columns, if the index in which it looked them up still exists.
fn follow_renamed_columns(key: &mut ForeignKey, parent: &TableInfo) {
    let columns = |index: &IndexInfo| {
        Vec::from_iter(
            index
                .columns
                .iter()
                .map(|part| parent.columns[part.offset].name.clone()),
        )
    };
    let present = match key.parent_key().path {
        KeyPath::IntHandle => parent.handle_column().map(|column| vec![column.name.clone()]),
        KeyPath::Clustered | KeyPath::ClusteredPrefix => parent
            .primary_index()
            .filter(|_| parent.has_clustered_key())
            .map(columns),
        KeyPath::Unique(id) | KeyPath::Index(id) => parent.index_by_id(id).map(columns),
    };
    if let Some(names) = present
        .as_ref()
        .and_then(|names| names.get(..key.ref_columns.len()))
    {
        key.ref_columns = names.to_vec();
    }
}
