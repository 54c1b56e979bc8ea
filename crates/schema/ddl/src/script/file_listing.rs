//! Lists a migration file in its database's history, for the file's job and for the ADMIN statements.

use ilmenite_alter::{DdlError, InvolvedObject, JobId, MigrationFile, Result};
use ilmenite_base::ErrorClass;
use ilmenite_catalog::file_history::{AppliedFile, FileState, TableOutline, file_key};
use ilmenite_catalog::{Name, SchemaId, SchemaView};
use ilmenite_error::Error;
use ilmenite_store::{Check, Transaction, TxnMode, rows};

use super::applied_files::{read, row_of};
use crate::ddl::Ddl;
use crate::job::{Job, JobType};
use crate::worker::Worker;

fn new_row(history: SchemaId, file: &MigrationFile, submitted_by: &str, txn: &Transaction) -> AppliedFile {
    AppliedFile {
        schema_id: history,
        name: file.name.clone(),
        checksum: file.checksum.clone(),
        job: 0,
        state: FileState::Applied,
        submitted_by: submitted_by.to_owned(),
        submitted: txn.start_ts(),
        tables: Default::default(),
        drops_database: false,
    }
}

/// Stores the present outline of each table that `row` lists.
fn outline_tables(row: &mut AppliedFile, view: &SchemaView, database: &Name) {
    for (name, outline) in &mut row.tables {
        *outline = view
            .table(&database.lower, name)
            .map(|table| TableOutline::of(table));
    }
}

impl Worker {
    /// Returns the id of a database's history. A file that recreates its database keeps the history meanwhile.
    async fn history_of(&self, database: &Name) -> Result<SchemaId> {
        if database.lower.is_empty() {
            return Ok(0);
        } else if let Some(schema) = self.catalog.view().schema(&database.lower) {
            return Ok(schema.history_id());
        }
        let jobs = self.rows.jobs().await?;
        let mut jobs = jobs.iter().map(|stored| &stored.value);
        let running = jobs.find(|job| {
            job.statement
                .file()
                .is_some_and(|file| file.database.lower == database.lower)
        });
        let recreated = || {
            self.catalog
                .view()
                .schema(&database.lower)
                .map(|schema| schema.history_id())
        };
        let unknown = || DdlError::UnknownDatabase {
            name: database.original.clone(),
        };
        running
            .map(|job| job.schema_id)
            .or_else(recreated)
            .ok_or_else(unknown)
    }

    /// Lists the file that `job` applies. If it is listed already, returns its earlier job instead.
    pub(crate) async fn list_file(
        &self,
        txn: &mut Transaction,
        job: &mut Job,
        file: &MigrationFile,
    ) -> Result<Option<JobId>> {
        job.schema_id = self.history_of(&file.database).await?;
        if let Some(earlier) = read(txn, job.schema_id, &file.name).await? {
            return Ok(Some(earlier.job));
        }
        let mut row = new_row(job.schema_id, file, &job.submitted_by, txn);
        (row.job, row.state) = (job.id, FileState::Running);
        row.save(txn)?;
        Ok(None)
    }

    /// Marks the file of `job` as applied, and outlines the tables that its `steps` have changed.
    pub(crate) async fn mark_applied(
        &self,
        txn: &mut Transaction,
        job: &Job,
        steps: &[(u64, JobId)],
    ) -> Result<()> {
        let Some((mut row, file)) = row_of(txn, job).await?.zip(job.statement.file()) else {
            return Ok(());
        };
        for (_, id) in steps {
            let Some(step) = self.rows.history(*id).await? else {
                continue;
            };
            for InvolvedObject { schema, table } in step.statement.involved_objects() {
                match table {
                    _ if schema != file.database.lower => {}
                    Some(table) if table.is_empty() => {}
                    Some(table) => drop(row.tables.insert(table, None)),
                    None => row.drops_database |= step.kind == JobType::DropSchema,
                }
            }
        }
        outline_tables(&mut row, &self.catalog.view(), &file.database);
        row.state = FileState::Applied;
        Ok(row.save(txn)?)
    }

    /// Returns whether `job` has applied a file that is now partly reverted.
    pub(crate) async fn is_incomplete(&self, job: &Job) -> Result<bool> {
        let txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        Ok(row_of(&txn, job)
            .await?
            .is_some_and(|row| row.state == FileState::Incomplete))
    }
}

impl Ddl {
    /// Returns the history's row for a file of this name and database.
    pub async fn applied_file(&self, file: &MigrationFile) -> Result<Option<AppliedFile>> {
        let key = file_key(self.worker.history_of(&file.database).await?, &file.name);
        Ok(rows::read(&self.worker.store, key).await?.map(|row| row.value))
    }

    /// Implements ADMIN RECORD FILE, which lists a file as applied and accepts the present state of its tables.
    pub async fn record_file(&self, file: &MigrationFile, submitted_by: &str) -> Result<()> {
        let (mut txn, history, known) = self.edit_history(&file.database, &file.name).await?;
        let mut row = known.unwrap_or_else(|| new_row(history, file, submitted_by, &txn));
        if row.state != FileState::Applied {
            // The rest of its rollback would otherwise remove the row.
            (row.job, row.state) = (0, FileState::Applied);
        }
        row.checksum.clone_from(&file.checksum);
        outline_tables(&mut row, &self.worker.catalog.view(), &file.database);
        row.save(&mut txn)?;
        txn.commit(self.worker.catalog.commit_options()?).await?;
        Ok(())
    }

    /// Implements ADMIN FORGET FILE. Returns whether the history had the file.
    pub async fn forget_file(&self, database: &Name, name: &str) -> Result<bool> {
        let (mut txn, _, Some(row)) = self.edit_history(database, name).await? else {
            return Ok(false);
        };
        txn.delete(row.key(), Check::Unchanged)?;
        txn.commit(self.worker.catalog.commit_options()?).await?;
        Ok(true)
    }

    async fn edit_history(
        &self,
        database: &Name,
        name: &str,
    ) -> Result<(Transaction, SchemaId, Option<AppliedFile>)> {
        let history = self.worker.history_of(database).await?;
        let txn = Transaction::begin(&self.worker.store, TxnMode::Optimistic).await?;
        match read(&txn, history, name).await? {
            Some(row) if row.state == FileState::Running => {
                let message = format!("job {} is applying {name}; wait for it, or cancel it", row.job);
                Err(Error::other(ErrorClass::User, message).into())
            }
            row => Ok((txn, history, row)),
        }
    }
}
