//! Retains dropped tables and restores them for RECOVER TABLE, FLASHBACK TABLE and FLASHBACK DATABASE.
//!
//! A retained table consists of a `DroppedTable` row with its definition, and of its unreachable data. The
//! data is not scheduled for deletion while that row exists. The transaction that removes the row, on
//! recovery or on expiry, decides whether the data is restored or deleted.

use std::collections::BTreeMap;

use ilmenite_alter::schema::{
    check_database_name, check_table_name, recompute_key_flags, rename_constraints,
};
use ilmenite_alter::{DdlError, DdlStatement, JobId, JobWarning, NewDatabase, Result, TableName};
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{
    ForeignKey, ForeignKeyTarget, Meta, Name, SchemaInfo, SchemaState, TableId, TableInfo,
};
use ilmenite_error::Error;
use ilmenite_store::rows::{ConditionalWrite, StoredMetadataRow, encode};
use ilmenite_store::{Check, CommitOptions, KeyRange};
use ilmenite_table::whole_tables;

use super::Worker;
use super::program_recovery::retained_programs;
use super::step::Step;
use crate::job::{DeleteRange, DroppedTable, JobStore, JobType, delete_range_key, dropped_key};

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
        (self.job.schema_id, self.job.table_id) = (schema.id, dropped.value.table.id);
        if dropped.value.name_reused {
            self.job.warnings.push(JobWarning {
                code: ilmenite_error::code::unknown,
                message: format!(
                    "Table '{}' was recovered from an earlier database named '{}', where job {} dropped it",
                    dropped.value.table.name, dropped.value.schema, dropped.value.job
                ),
            });
        }
        let by_job = dropped.value.job;
        if dropped.value.dropped_schema.is_some() && self.retained_tables(Some(by_job)).await?.len() == 1 {
            // Without a retained table, the database and its programs can no longer be recovered.
            self.take_retained_programs(by_job).await?;
        }
        self.restore_tables(vec![(dropped, to.table)], &schema).await?;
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
        let new = NewDatabase {
            name: to,
            charset: old_schema.charset,
            collate: old_schema.collate,
        };
        let schema = self.create_schema(new).await?;
        self.job.schema_id = schema.id;
        self.job.warnings.push(JobWarning {
            code: ilmenite_error::code::unknown,
            message: "Tables are recovered, but any views, sequences and global temporary tables of the \
                 database are not"
                .into(),
        });
        let named = tables.into_iter().map(|dropped| {
            let name = dropped.value.table.name.clone();
            (dropped, name)
        });
        self.restore_tables(named.collect(), &schema).await?;
        self.recover_programs(job, name, &schema).await?;
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    /// Restores tables that one job dropped from one database into `schema`. The caller must have checked
    /// that the given names are unused.
    ///
    /// The foreign keys among these tables are restored too, because none of their rows can have changed. A
    /// key to any other table is only reported, because its parent rows may have been deleted since the drop.
    async fn restore_tables(
        &mut self,
        tables: Vec<(StoredMetadataRow<DroppedTable>, Name)>,
        schema: &SchemaInfo,
    ) -> Result<()> {
        let (mut recovered, mut children) = (BTreeMap::new(), Vec::new());
        for (dropped, name) in tables {
            let DroppedTable {
                schema: old_schema,
                table,
                ..
            } = &dropped.value;
            let id = table.id;
            recovered.insert(
                (old_schema.lower.clone(), table.name.lower.clone()),
                (id, name.clone()),
            );
            let keys = self.restore_definition(dropped, schema, name).await?;
            children.extend((!keys.is_empty()).then_some((id, keys)));
        }
        for (id, keys) in children {
            let before = self.names.table_by_id(self.txn, schema.id, id).await?;
            let before = before.ok_or_else(|| DdlError::bug("a recovered table is not in the catalog"))?;
            let mut table = before.clone();
            for mut key in keys {
                let parent = recovered.get(&(key.ref_schema.lower.clone(), key.ref_table.lower.clone()));
                if let Some((parent, name)) = parent {
                    (key.ref_schema, key.ref_table) = (schema.name.clone(), name.clone());
                    key.parent = Some(ForeignKeyTarget {
                        table: *parent,
                        ..key.parent_key()
                    });
                }
                if parent.is_some() && !self.names.has_foreign_key(schema.id, id, &key.name) {
                    table.foreign_keys.own.push(key);
                } else {
                    let note =
                        Error::foreign_key_not_recovered(&table.name, key.clause(&schema.name.original));
                    self.job.warnings.push(JobWarning::from_error(&note));
                }
            }
            self.update_foreign_keys(schema, &before, &mut table).await?;
            self.names.update_table(self.txn, schema, &table).await?;
        }
        Ok(())
    }

    /// Adds a dropped table to `schema` without its foreign keys, and returns those keys.
    async fn restore_definition(
        &mut self,
        dropped: StoredMetadataRow<DroppedTable>,
        schema: &SchemaInfo,
        name: Name,
    ) -> Result<Vec<ForeignKey>> {
        let DroppedTable {
            mut table,
            last_auto_id,
            schema: old_schema,
            ..
        } = dropped.value;
        // The commit fails if the table expires or is recovered concurrently.
        self.txn.require(dropped.key.clone(), Some(dropped.raw));
        self.txn.delete(dropped.key, Check::None)?;
        let dropped_as = std::mem::replace(&mut table.name, name);
        rename_constraints(&mut table, &dropped_as);
        let keys = std::mem::take(&mut table.foreign_keys.own);
        table.foreign_keys.referred_by.clear();
        table.auto_inc_id = 0;
        table.update_ts = self.txn.start_ts().0;
        self.recover_triggers(&old_schema, schema, &mut table).await?;
        self.link_unresolved_children(schema, &mut table).await?;
        self.names.create_table(self.txn, schema, &table).await?;
        let allocated = (last_auto_id > 0).then_some(last_auto_id);
        self.names
            .set_auto_id(self.txn, schema, &table, allocated)
            .await?;
        for id in table.physical_ids() {
            self.names
                .raise_row_id_counter(self.txn, schema, &table, id)
                .await?;
        }
        Ok(keys)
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

impl Worker {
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
