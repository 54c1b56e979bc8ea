//! The steps in which a table gets rows that others have made: see `import`.

use ilmenite_catalog::{LockMode, Meta, SchemaInfo, SchemaState, TableId, TableInfo};
use ilmenite_error::Error;
use ilmenite_table::row_handles;

use super::step::Step;
use crate::backfill::meta::{BuildMeta, ReadOutput};
use crate::error::{DdlError, Result};
use crate::import::ImportInto;
use crate::job::{Job, Stage};
use crate::schema::forget_row_keys;
use crate::statement::{DdlStatement, JobWarning};

/// All files are read: says first of all how many records were left out. An error where these are too many.
pub(super) fn note_skipped(job: &mut Job, meta: &BuildMeta, reads: &[ReadOutput]) -> Result<()> {
    let skipped: u64 = reads.iter().map(|read| read.skipped).sum();
    let tolerated = meta.import.as_ref().map_or(0, |import| import.tolerated_errors);
    let first = job.warnings.first().map_or("", |warning| &warning.message);
    if skipped > tolerated {
        let reason =
            format!("{skipped} records are wrong, where record_errors is {tolerated}; among them: {first}");
        return Err(Error::import_cannot_read(reason).into());
    }
    if skipped > 0 {
        let Error { code, message, .. } = Error::import_records_skipped(skipped);
        job.warnings.insert(0, JobWarning { code, message });
    }
    Ok(())
}

impl Step<'_> {
    /// From now on nobody writes to the table.
    pub(super) async fn begin_import(&mut self, import: &ImportInto) -> Result<()> {
        let (schema, table) = self.known_base_table(&import.table).await?;
        self.names.locks.need(table.id, LockMode::Read);
        let checks = !self.job.loose_foreign_keys;
        for key in &table.foreign_keys.own {
            match key.parent.map(|parent| parent.table) {
                // What rows refer to stays, and nothing cascades.
                Some(parent) if parent != table.id && checks => self.names.locks.need(parent, LockMode::Read),
                _ if checks => {
                    return Err(DdlError::unsupported(
                        "IMPORT INTO a table that refers to itself, or to one that is not there, while foreign_key_checks is ON",
                    ));
                }
                _ => {}
            }
        }
        self.job.schema_id = schema.id;
        self.job.table_id = table.id;
        self.job.schema_state = SchemaState::WriteReorganization;
        self.job.stage = Stage::WriteOnly;
        Ok(())
    }

    /// Its partitions, or itself, as far as they have rows.
    async fn with_rows(&self, table: &TableInfo) -> Result<Vec<TableId>> {
        let mut ids = Vec::new();
        for id in table.physical_ids() {
            let handles = row_handles(self.txn.store(), id, self.txn.start_ts()).await?;
            ids.extend(handles.map(|_| id));
        }
        Ok(ids)
    }

    /// Another table of the same definition, which is to be filled. What an earlier round has begun to fill goes.
    pub(super) async fn begin_filling(&mut self) -> Result<TableInfo> {
        self.give_up_successor()?;
        let (schema, table) = self.own_table().await?;
        let last_auto_id = Meta::new(self.txn).auto_id(schema.id, table.id).await?;
        let mut new = table.clone();
        self.names.number(self.txn, &mut new).await?;
        new.kept_indexes.clear();
        let with_rows = self.with_rows(&table).await?;
        if with_rows.is_empty() {
            forget_row_keys(&mut new);
        }
        if let DdlStatement::ImportInto(import) = &mut self.job.statement {
            import.last_auto_id = last_auto_id;
            import.with_rows = with_rows;
            import.checks_foreign_keys = !self.job.loose_foreign_keys;
        }
        self.job.successor = Some(Box::new(new.clone()));
        self.job.stage = Stage::Backfill;
        Ok(new)
    }

    fn give_up_successor(&mut self) -> Result<()> {
        match self.job.successor.take() {
            Some(given_up) => self.delete_tables(given_up.ids_in_keys()),
            None => Ok(()),
        }
    }

    /// The table that a task of the job is about.
    pub(super) async fn table_built(&mut self) -> Result<TableInfo> {
        match &self.job.successor {
            Some(successor) => Ok((**successor).clone()),
            None => Ok(self.own_table().await?.1),
        }
    }

    /// The table that was filled is there instead of the other.
    pub(super) async fn take_place(&mut self, mut new: TableInfo) -> Result<()> {
        let (schema, old) = self.own_table().await?;
        new.foreign_keys.referred_by.clear();
        for key in &mut new.foreign_keys.own {
            key.parent = None;
        }
        self.untie(&old).await?;
        self.delete_tables(old.ids_in_keys())?;
        self.names.drop_table(self.txn, &schema, &old).await?;
        self.names.locks.table_gone(old.id, Some(new.id));
        self.update_ties(&schema, &old, &mut new).await?;
        self.adopt(&schema, &mut new).await?;
        self.names.create_table(self.txn, &schema, &new).await?;
        self.number_on(&schema, &new).await?;
        self.job.table_id = new.id;
        self.done(SchemaState::Public);
        Ok(())
    }

    /// Further rows get numbers behind those there are, and behind those that the table had given out before.
    async fn number_on(&mut self, schema: &SchemaInfo, table: &TableInfo) -> Result<()> {
        let given_out = match &self.job.statement {
            DdlStatement::ImportInto(import) => import.last_auto_id,
            _ => 0,
        };
        let next = i64::try_from(given_out.saturating_add(1)).unwrap_or(i64::MAX);
        self.names
            .set_auto_id(self.txn, schema, table, Some(next))
            .await?;
        for id in table.physical_ids() {
            self.names.follow_rows(self.txn, schema, table, id).await?;
        }
        Ok(())
    }

    /// The table stays as it was.
    pub(super) fn give_up_import(&mut self) -> Result<()> {
        self.give_up_successor()?;
        self.end_rollback(None)
    }
}
