//! Dropped tables that can come back: RECOVER TABLE, FLASHBACK TABLE, FLASHBACK DATABASE.
//!
//! What is left of one is its row in the store, with its definition, and its keys, which nobody reaches. While the row is there they
//! are not put down for deletion; whoever removes it, be it a recovery or the end of its time, decides what becomes of them.

use ilmenite_base::ErrorClass;
use ilmenite_catalog::{Meta, Name, SchemaInfo, SchemaState, TableId, TableInfo};
use ilmenite_error::Error;
use ilmenite_store::rows::{Change, Stored, encode};
use ilmenite_store::{Check, CommitOptions, KeyRange};
use ilmenite_table::whole_tables;

use super::Worker;
use super::step::Step;
use crate::error::{DdlError, Result};
use crate::ids::JobId;
use crate::job::{DeleteRange, DroppedTable, JobType, Rows, delete_range_key, dropped_key};
use crate::schema::{check_database_name, check_table_name, rename_constraints};
use crate::statement::{DdlStatement, JobWarning, NewDatabase, TableName};

impl Step<'_> {
    /// Its keys go: at once, or when nobody may want it back any more.
    pub(super) async fn delete_rows(&mut self, schema: &SchemaInfo, table: &TableInfo) -> Result<()> {
        let is_used = table.has_rows() && table.state == SchemaState::Public && table.new_division.is_none();
        if self.job.undo_seconds == 0 || !is_used {
            return self.delete_tables(table.ids_in_keys());
        }
        let dropped = DroppedTable {
            job: self.job.id,
            schema: schema.name.clone(),
            dropped_schema: (self.job.kind == JobType::DropSchema).then(|| schema.clone()),
            name_reused: false,
            table: table.clone(),
            last_auto_id: Meta::new(self.txn).auto_id(schema.id, table.id).await?,
            until_ms: self.txn.start_ts().millis() + self.job.undo_seconds * 1000,
        };
        self.txn
            .put(dropped_key(table.id), encode(&dropped)?, Check::None)?;
        self.job.kept_tables.push(table.id);
        Ok(())
    }

    /// `ids`: of tables or partitions.
    pub(super) fn delete_tables(&mut self, ids: Vec<TableId>) -> Result<()> {
        self.delete_ranges(ilmenite_table::whole_tables(ids))
    }

    /// Each of one table, or of several that follow each other.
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

    /// The table that was dropped last under this name, or by this job, is there again as `to`.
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
        let schema = self.known_schema(&to.schema).await?;
        if self.names.table(self.txn, &schema, &to.table).await?.is_some() {
            let name = to.table.original;
            return Err(DdlError::TableExists { name });
        }
        check_table_name(&to.table.original)?;
        (self.job.schema_id, self.job.table_id) = (schema.id, dropped.value.table.id);
        self.bring_back(dropped, &schema, to.table).await?;
        self.done(SchemaState::Public);
        Ok(())
    }

    /// The database that was dropped last under this name, or by this job, is there again as `to`. It is known by its tables alone.
    pub(super) async fn recover_database(&mut self, name: &Name, job: Option<JobId>, to: Name) -> Result<()> {
        check_database_name(&to.original)?;
        if self.names.schema(self.txn, &to).await?.is_some() {
            return Err(DdlError::DatabaseExists { name: to.original });
        }
        let mut tables = self.kept_tables(job).await?;
        tables.retain(|row| row.value.dropped_schema.is_some() && row.value.schema.lower == name.lower);
        let last = tables
            .iter()
            .map(|row| &row.value)
            .max_by_key(|dropped| dropped.job);
        let Some((job, Some(was))) = last.map(|dropped| (dropped.job, dropped.dropped_schema.clone())) else {
            return Err(Error::no_dropped_table(format!("of database {}", name.original)).into());
        };
        tables.retain(|row| row.value.job == job);
        let new = NewDatabase {
            name: to,
            charset: was.charset,
            collate: was.collate,
        };
        let schema = self.create_schema(new).await?;
        self.job.schema_id = schema.id;
        self.job.warnings.push(JobWarning {
            code: ilmenite_error::code::unknown,
            message: "Tables are recovered; views, sequences and global temporary tables, if there were any, are not".into(),
        });
        for dropped in tables {
            let name = dropped.value.table.name.clone();
            self.bring_back(dropped, &schema, name).await?;
        }
        self.done(SchemaState::Public);
        Ok(())
    }

    /// Under a name that is free.
    async fn bring_back(
        &mut self,
        dropped: Stored<DroppedTable>,
        schema: &SchemaInfo,
        name: Name,
    ) -> Result<()> {
        let DroppedTable {
            mut table,
            last_auto_id,
            ..
        } = dropped.value;
        // Should somebody else decide about it meanwhile, this is not committed.
        self.txn.require(dropped.key.clone(), Some(dropped.raw));
        self.txn.delete(dropped.key, Check::None)?;
        let dropped_as = std::mem::replace(&mut table.name, name);
        for key in std::mem::take(&mut table.foreign_keys).own {
            // Rows of either side may have changed since.
            let note = Error::foreign_key_not_recovered(&key.name);
            self.job.warnings.push(JobWarning::of(&note));
        }
        rename_constraints(&mut table, &dropped_as);
        table.auto_inc_id = 0;
        table.update_ts = self.txn.start_ts().0;
        self.adopt(schema, &mut table).await?;
        self.names.create_table(self.txn, schema, &table).await?;
        let given_out = (last_auto_id > 0).then_some(last_auto_id);
        self.names
            .set_auto_id(self.txn, schema, &table, given_out)
            .await?;
        for id in table.physical_ids() {
            self.names.follow_rows(self.txn, schema, &table, id).await?;
        }
        Ok(())
    }

    /// A database was created: marks the dropped tables of earlier databases with its name.
    pub(super) async fn note_name_reused(&mut self, name: &Name) -> Result<()> {
        // A database that is restored under its own name is the same one.
        if matches!(&self.job.statement, DdlStatement::RecoverDatabase { name: was, .. } if was.lower == name.lower)
        {
            return Ok(());
        }
        for mut row in Rows::new(self.txn.store().clone()).dropped_tables().await? {
            if row.value.schema.lower == name.lower && !row.value.name_reused {
                row.value.name_reused = true;
                self.txn.put(row.key, encode(&row.value)?, Check::Unchanged)?;
            }
        }
        Ok(())
    }

    /// Returns the dropped tables that the job's user may recover: those that `job` dropped, or all.
    async fn kept_tables(&self, job: Option<JobId>) -> Result<Vec<Stored<DroppedTable>>> {
        let now_ms = self.txn.start_ts().millis();
        let mut rows = Rows::new(self.txn.store().clone()).dropped_tables().await?;
        rows.retain(|row| row.value.until_ms > now_ms && job.is_none_or(|job| job == row.value.job));
        rows.retain(|row| !row.value.name_reused || self.job.by_administrator);
        Ok(rows)
    }

    async fn find_dropped(
        &self,
        name: Option<&TableName>,
        job: Option<JobId>,
    ) -> Result<Stored<DroppedTable>> {
        let is_it = |dropped: &DroppedTable| {
            let is_named = |name: &TableName| {
                dropped.schema.lower == name.schema.lower && dropped.table.name.lower == name.table.lower
            };
            name.is_none_or(is_named)
        };
        let rows = self.kept_tables(job).await?;
        let found = rows.into_iter().filter(|row| is_it(&row.value));
        let missing = || {
            let what = name
                .map(TableName::to_string)
                .or(job.map(|job| format!("of job {job}")));
            DdlError::from(Error::no_dropped_table(what.unwrap_or_default()))
        };
        found.max_by_key(|row| row.value.job).ok_or_else(missing)
    }
}

impl Worker {
    /// Schedules the data of the dropped tables that are due for deletion.
    pub(super) async fn give_up_dropped(&self, is_due: impl Fn(&DroppedTable) -> bool) -> Result<()> {
        for stored in self.rows.dropped_tables().await? {
            if !is_due(&stored.value) {
                continue;
            }
            let id = stored.value.table.id;
            let mut change = Change::default();
            change.remove(&stored);
            for (n, range) in (0..).zip(whole_tables(stored.value.table.ids_in_keys())) {
                let what = format!("table {id}");
                // Tables and jobs are numbered together: no job has this number.
                change.put(delete_range_key(id, n), encode(&DeleteRange { what, range })?);
            }
            match change.commit(&self.store, CommitOptions::default()).await {
                Ok(_) => self.reap_soon(id),
                // Recovered, or looked at again.
                Err(error) if error.class() == ErrorClass::Transient => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}
