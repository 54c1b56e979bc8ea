//! Validates the foreign keys from recovered or restored tables to tables that have been in use meanwhile.
//!
//! The rows of a returning table cannot change, but their parent rows can. Therefore:
//!
//! 1. The first step adds each such table as a write-only *hidden child*, which has only these keys. From then on,
//!    writers of the parents refuse to remove a referenced row.
//! 2. The validation task scans the hidden children, one in each round.
//! 3. The publish step removes them, and executes the statement. A rollback only removes them, so a dropped table
//!    stays retained.

use ilmenite_alter::schema::{AllowedDifferences, link_foreign_key};
use ilmenite_alter::{DdlError, DdlStatement, JobWarning, Result, TableName};
use ilmenite_catalog::{ForeignKey, ForeignKeys, Name, SchemaInfo, SchemaState, TableId, TableInfo};
use ilmenite_error::Error;
use ilmenite_store::cluster_version::SAFE_DEFAULTS;

use super::step::Step;
use crate::job::JobPlan;

pub(super) fn parent_name(key: &ForeignKey) -> TableName {
    TableName {
        schema: key.ref_schema.clone(),
        table: key.ref_table.clone(),
    }
}

impl Step<'_> {
    /// Executes a statement that brings tables back, or starts the validation of their foreign keys.
    pub(super) async fn return_tables(&mut self) -> Result<()> {
        match self.job.statement.clone() {
            DdlStatement::AdoptTables(adopt) => self.adopt_tables(*adopt).await,
            DdlStatement::RecoverTable { table, job, to, .. } => {
                self.recover_table(table.as_ref(), job, to.as_ref()).await
            }
            DdlStatement::RecoverDatabase { name, job, to, .. } => {
                self.recover_database(&name, job, to).await
            }
            _ => Err(DdlError::bug("expected a statement that brings tables back")),
        }
    }

    /// Starts to validate the unlinked foreign keys of `tables`, each of which comes with the name of its database.
    /// Returns `false` if nothing is left to validate, so that the caller can add the tables now.
    pub(super) async fn begin_key_validation(&mut self, tables: Vec<(&Name, &TableInfo)>) -> Result<bool> {
        if self.job.loose_foreign_keys {
            return Ok(false);
        }
        let has_validated = self.job.plan == JobPlan::Scan;
        for (database, table) in tables {
            let (mut keys, mut parent_schema) = (Vec::new(), None);
            for key in table.foreign_keys.own.iter().filter(|key| key.parent.is_none()) {
                if let Some((schema, _)) = self.find_table(&parent_name(key)).await? {
                    let state = SchemaState::WriteOnly;
                    keys.push(ForeignKey { state, ..key.clone() });
                    parent_schema = Some(schema);
                }
            }
            let Some(parent_schema) = parent_schema else {
                continue;
            };
            if !has_validated {
                self.add_hidden_child((database, parent_schema), table, keys)
                    .await?;
            } else if !self.job.hidden_children.iter().any(|(_, id)| *id == table.id) {
                return Err(Error::table_changed().into());
            }
        }
        let Some(first) = self.job.hidden_children.first().filter(|_| !has_validated) else {
            return Ok(false);
        };
        (self.job.schema_id, self.job.table_id) = *first;
        (self.job.schema_state, self.job.postpones) = (SchemaState::WriteOnly, false);
        let feature = "validating the foreign keys of a returning table (foreign_key_checks = 1)";
        self.require_version(SAFE_DEFAULTS, feature).await?;
        self.job.start_plan(JobPlan::Scan);
        Ok(true)
    }

    /// Hides the table in its own database or, if the job is yet to create that, in the database of a parent.
    async fn add_hidden_child(
        &mut self,
        (database, parent_schema): (&Name, SchemaInfo),
        table: &TableInfo,
        keys: Vec<ForeignKey>,
    ) -> Result<()> {
        let mut child = table.clone().without_pending_changes();
        let schema = self.names.schema(self.txn, database).await?.unwrap_or_else(|| {
            child.name = Name::new(format!("{database}.{}", table.name));
            parent_schema
        });
        if self.names.table(self.txn, &schema, &child.name).await?.is_some() {
            let name = child.name.original;
            return Err(DdlError::TableExists { name });
        }
        (child.state, child.triggers, child.checks) =
            (SchemaState::WriteOnly, Vec::new(), Default::default());
        child.foreign_keys = ForeignKeys::default();
        let before = child.clone();
        child.foreign_keys.own = keys;
        self.free_key_names(&schema, &mut child);
        self.update_foreign_keys(&schema, &before, &mut child).await?;
        self.names.update_table(self.txn, &schema, &child).await?;
        self.job.hidden_children.push((schema.id, child.id));
        Ok(())
    }

    /// Turns to the next hidden child, or executes the statement after the last one.
    pub(super) async fn end_key_validation(&mut self) -> Result<()> {
        let children = self.job.hidden_children.iter().copied();
        if let Some(next) = children.skip_while(|(_, id)| *id != self.job.table_id).nth(1) {
            (self.job.schema_id, self.job.table_id) = next;
            self.job.next_round();
            self.job.start_plan(JobPlan::Scan);
            return Ok(());
        }
        self.remove_hidden_children().await?;
        self.return_tables().await
    }

    pub(super) async fn remove_hidden_children(&mut self) -> Result<()> {
        for (_, id) in self.job.hidden_children.clone() {
            if let Some((schema, child)) = self.names.find_by_id(self.txn, id).await? {
                self.unlink_foreign_keys(&child).await?;
                self.names.drop_table(self.txn, &schema, &child).await?;
            }
        }
        Ok(())
    }

    /// Links the foreign keys of a table that the step has brought back. A key whose parent is missing stays
    /// unlinked. Without `foreign_key_checks`, a key that no longer fits its parent is omitted, because the rows
    /// could otherwise not return at all.
    pub(super) async fn link_returned_table(&mut self, id: TableId) -> Result<()> {
        let found = self.names.find_by_id(self.txn, id).await?;
        let (schema, mut table) =
            found.ok_or_else(|| DdlError::bug("a returned table is not in the catalog"))?;
        for key in table.foreign_keys.own.clone() {
            if self.job.loose_foreign_keys
                && key.parent.is_none()
                && let Some((_, parent)) = self.find_table(&parent_name(&key)).await?
                && link_foreign_key(&table, &key, &parent, AllowedDifferences::default()).is_err()
            {
                self.omit_key(&schema.name, &mut table, key.id);
            }
        }
        for (old, new) in self.free_key_names(&schema, &mut table) {
            self.job.warnings.push(JobWarning::from_error(&Error::unknown(format!(
                "foreign key {old} of table {} was renamed to {new}, because its name is already used in the database",
                table.name
            ))));
        }
        self.update_foreign_keys(&schema, &table.clone(), &mut table)
            .await?;
        self.names.update_table(self.txn, &schema, &table).await
    }

    /// Removes the foreign key `id` with a note that has its definition.
    pub(super) fn omit_key(&mut self, database: &Name, table: &mut TableInfo, id: i64) {
        for key in table.foreign_keys.own.extract_if(.., |key| key.id == id) {
            let note = Error::foreign_key_not_recovered(&table.name, key.clause(&database.original));
            self.job.warnings.push(JobWarning::from_error(&note));
        }
    }

    /// Renames the table's foreign keys whose names `schema` already has, and returns the old and new names.
    fn free_key_names(&self, schema: &SchemaInfo, table: &mut TableInfo) -> Vec<(Name, Name)> {
        let own = Vec::from_iter(table.foreign_keys.own.iter().map(|key| key.name.lower.clone()));
        let is_taken = |name: &Name| self.names.has_foreign_key(schema.id, table.id, name);
        let generated = (1..).map(|number: u64| Name::new(format!("{}_ibfk_{number}", table.name)));
        let free = generated.filter(|name| !is_taken(name) && !own.contains(&name.lower));
        let taken = table
            .foreign_keys
            .own
            .iter_mut()
            .filter(|key| is_taken(&key.name));
        taken
            .zip(free)
            .map(|(key, new)| (std::mem::replace(&mut key.name, new.clone()), new))
            .collect()
    }
}
