//! Starts enforcing the foreign keys that an ALTER TABLE adds, so that the existing rows can be validated.
//!
//! A foreign key needs its columns and an index on them. If the same job builds indexes, the foreign keys are
//! therefore added only after the build is verified. Writers of both tables then enforce them through the
//! still hidden columns and indexes, a second scan validates the rows, and the publish step makes everything
//! visible together.

use ilmenite_catalog::{SchemaInfo, SchemaState, TableInfo};

use super::step::Step;
use crate::error::{DdlError, Result};
use crate::job::Stage;
use crate::schema::{SubJob, finished_table, tie};

impl Step<'_> {
    /// Adds the foreign keys that were deferred until the job's indexes were built.
    pub(super) async fn add_waiting_foreign_keys(&mut self) -> Result<()> {
        let (schema, mut table) = self.own_table().await?;
        self.add_foreign_keys(&schema, &mut table).await?;
        self.names.update_table(self.txn, &schema, &table).await?;
        self.job.foreign_keys_wait = false;
        self.job.stage = Stage::Validate;
        Ok(())
    }

    /// Adds the job's foreign keys to `table` as write-only, and registers them with their parent tables.
    pub(super) async fn add_foreign_keys(
        &mut self,
        schema: &SchemaInfo,
        table: &mut TableInfo,
    ) -> Result<()> {
        // Names and indexes are resolved against the table's final definition. All ids in that definition
        // also exist in the current one.
        let finished = finished_table(table, self.job.leaves_key, &self.job.subjobs)?;
        let added: Vec<i64> = self
            .job
            .subjobs
            .iter()
            .filter_map(SubJob::added_foreign_key)
            .collect();
        let mut parents = Vec::new();
        for key in finished
            .foreign_keys
            .own
            .iter()
            .filter(|key| added.contains(&key.id))
        {
            let mut key = key.clone();
            key.state = SchemaState::WriteOnly;
            let columns = key.columns_in(&finished);
            let columns = columns.ok_or_else(|| DdlError::bug("a new foreign key lacks a column"))?;
            key.column_ids = columns.iter().map(|column| column.id).collect();
            let parent_id = self.find_parent(schema, &key, table, table, &mut parents).await?;
            let other = parents
                .iter_mut()
                .find(|(_, parent)| Some(parent.id) == parent_id);
            let parent = other.as_ref().map_or(&finished, |(_, parent)| parent);
            let (parent_key, referral) = tie(&finished, &key, parent)?;
            key.parent = Some(parent_key);
            table.foreign_keys.own.push(key);
            let parent = other.map_or(&mut *table, |(_, parent)| parent);
            parent.foreign_keys.referred_by.push(referral);
        }
        for (schema, parent) in &parents {
            self.names.update_table(self.txn, schema, parent).await?;
        }
        Ok(())
    }
}
