//! Starts enforcing the foreign keys that an ALTER TABLE adds, so that the existing rows can be validated.
//!
//! A foreign key needs its columns and an index on them. If the same job builds indexes, the foreign keys are
//! therefore added only after the build is verified. Writers of both tables then enforce them through the
//! still hidden columns and indexes, a second scan validates the rows, and the publish step makes everything
//! visible together.

use ilmenite_alter::schema::{SubJob, finished_table, link_foreign_key};
use ilmenite_alter::{DdlError, Result};
use ilmenite_catalog::{ColumnInfo, ForeignKey, SchemaInfo, SchemaState, TableInfo};

use super::step::Step;
use crate::job::Job;

pub(super) fn is_new(job: &Job, key: &ForeignKey) -> bool {
    let mut added = job.subjobs.iter().filter_map(SubJob::added_foreign_key);
    added.any(|id| id == key.id)
}

/// Returns whether the job must validate a new foreign key that uses `column`. `after` is the final table.
pub(super) fn validates_key_on(job: &Job, after: &TableInfo, column: &ColumnInfo) -> bool {
    let mut new_keys = after.foreign_keys.own.iter().filter(|key| is_new(job, key));
    let uses_column = |key: &ForeignKey| {
        let is_own_parent = key.parent.is_some_and(|parent| parent.table == after.id);
        let referred = key.ref_columns.iter().filter(|_| is_own_parent);
        let mut names = key.columns.iter().chain(referred);
        names.any(|name| name.lower == column.name.lower)
    };
    !job.loose_foreign_keys && new_keys.any(uses_column)
}

impl Step<'_> {
    /// Adds the foreign keys that were deferred until the job's indexes were built.
    pub(super) async fn add_deferred_foreign_keys(&mut self) -> Result<()> {
        let (schema, mut table) = self.job_table().await?;
        self.add_foreign_keys(&schema, &mut table).await?;
        self.names.update_table(self.txn, &schema, &table).await?;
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
        let mut parents = Vec::new();
        for key in &finished.foreign_keys.own {
            if !is_new(self.job, key) || table.foreign_keys.by_id(key.id).is_some() {
                continue;
            }
            let mut key = key.clone();
            key.state = SchemaState::WriteOnly;
            let columns = key.columns_in(&finished);
            let columns = columns
                .ok_or_else(|| DdlError::bug("a column of a new foreign key was not found in the table"))?;
            key.column_ids = columns.iter().map(|column| column.id).collect();
            let parent_id = self.find_parent(schema, &key, table, table, &mut parents).await?;
            let other = parents
                .iter_mut()
                .find(|(_, parent)| Some(parent.id) == parent_id);
            let parent = other.as_ref().map_or(&finished, |(_, parent)| parent);
            let (key, back_reference) =
                link_foreign_key(&finished, &key, parent, self.allowed_differences(true))?;
            table.foreign_keys.own.push(key);
            let parent = other.map_or(&mut *table, |(_, parent)| parent);
            parent.foreign_keys.referred_by.push(back_reference);
        }
        for (schema, parent) in &parents {
            self.names.update_table(self.txn, schema, parent).await?;
        }
        Ok(())
    }
}
