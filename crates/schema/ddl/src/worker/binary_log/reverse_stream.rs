//! Refuses the schema changes that would stop the old server of a migration, that its database filter would
//! skip, or whose objects would not work there after a fall-back.
//!
//! The checks read the definitions that a step has written, so they also cover RESTORE, FLASHBACK and an undo.
//! A problem that an object already had does not prevent other changes to that object.

use ilmenite_alter::{DdlError, DdlStatement, JobOrigin, JobWarning, Result, TableName};
use ilmenite_catalog::{BinaryLogInfo, Meta, ReverseStream, SchemaInfo, TableInfo};

use super::previous_definition;
use super::references::References;
use super::table_limits::new_old_server_problem;
use crate::worker::step::Step;

fn reject_problem(problem: Option<String>) -> Result<()> {
    problem.map_or(Ok(()), |problem| {
        Err(DdlError::unsupported(ReverseStream::refusal(&problem)))
    })
}

fn first_new_problem(known: Option<Vec<String>>, problems: Vec<String>) -> Option<String> {
    let known = known.unwrap_or_default();
    problems.into_iter().find(|problem| !known.contains(problem))
}

impl Step<'_> {
    /// Checks the definition that an ALTER TABLE will publish, so that a refusal precedes a long build.
    pub(in crate::worker) fn check_planned_table(
        &self,
        schema: &SchemaInfo,
        table: &TableInfo,
    ) -> Result<()> {
        let stream = self
            .names
            .view()
            .reverse_stream()
            .filter(|_| self.job.origin.is_client());
        reject_problem(stream.and_then(|stream| {
            self.rename_problem(stream)
                .or_else(|| self.table_problem(stream, schema, table))
        }))
    }

    /// Checks the change that this step publishes, and updates the old server's description for it.
    pub(super) async fn maintain_reverse_stream(&mut self, mut log: BinaryLogInfo) -> Result<()> {
        let Some(stream) = log.reverse_stream.as_deref_mut() else {
            return Ok(());
        };
        match self.job.origin {
            JobOrigin::Client => self.check_written(stream).await?,
            JobOrigin::InitialCopy => reject_problem(Some(
                "the copy of another migration would stop the old server".into(),
            ))?,
            JobOrigin::Local | JobOrigin::Replication => {}
        }
        if self.follow_table_ids(stream) {
            Meta::new(self.txn).put_binary_log(&log)?;
            self.names.changes_binary_log = true;
        }
        Ok(())
    }

    async fn check_written(&mut self, stream: &ReverseStream) -> Result<()> {
        reject_problem(self.rename_problem(stream))?;
        for id in self.names.changed_schemas() {
            if let Some(schema) = self.names.schema_by_id(self.txn, id).await? {
                self.check_database(stream, &schema)?;
            }
        }
        for (id, table) in self.names.all_written().collect::<Vec<_>>() {
            let schema = self.names.schema_by_id(self.txn, *id).await?;
            reject_problem(schema.and_then(|schema| self.table_problem(stream, &schema, table)))?;
        }
        for id in self.names.changed_programs() {
            let Some((schema, program)) = Meta::new(self.txn).read().program(*id).await? else {
                continue;
            };
            let schema = self.names.schema_by_id(self.txn, schema).await?;
            if let Some(schema) = schema.filter(|schema| stream.covers(&schema.name.original)) {
                let references = self.references(stream, &schema);
                let old = self
                    .names
                    .view()
                    .program_by_id(*id)
                    .filter(|(was_in, _)| was_in.id == schema.id);
                let problem = first_new_problem(
                    old.map(|(_, old)| references.program_problems(old)),
                    references.program_problems(&program),
                );
                reject_problem(problem.map(|problem| format!("for '{}', {problem}", program.name())))?;
            }
        }
        Ok(())
    }

    fn references<'a>(&'a self, stream: &'a ReverseStream, schema: &'a SchemaInfo) -> References<'a> {
        References {
            stream,
            view: self.names.view(),
            database: &schema.name.original,
        }
    }

    fn check_database(&mut self, stream: &ReverseStream, schema: &SchemaInfo) -> Result<()> {
        let name = &schema.name.original;
        if !stream.covers(name) {
            self.job.warnings.push(JobWarning {
                code: ilmenite_error::code::unsupported_ddl,
                message: format!(
                    "Database '{name}' is not part of the migration, so a fall-back leaves it on this server"
                ),
            });
            return Ok(());
        }
        if !stream.databases.contains(name) && self.names.view().schema_by_id(schema.id).is_none() {
            return reject_problem(Some(format!(
                "the old server's filter has the name '{name}' in another letter case"
            )));
        }
        reject_problem(self.references(stream, schema).collation(&schema.collate))
    }

    fn rename_problem(&self, stream: &ReverseStream) -> Option<String> {
        let renames: Vec<(&TableName, &TableName)> = match &self.job.statement {
            DdlStatement::RenameTables { renames } => renames.iter().map(|(from, to)| (from, to)).collect(),
            DdlStatement::AlterTable { table, actions } => actions
                .iter()
                .filter_map(|action| Some((table, action.new_name()?)))
                .collect(),
            _ => return None,
        };
        let covers = |name: &TableName| stream.covers(&name.schema.original);
        let (from, to) = renames
            .into_iter()
            .find(|(from, to)| covers(from) != covers(to))?;
        Some(format!(
            "the old server replicates only one of {from} and {to}; copy the table with CREATE TABLE LIKE and \
             INSERT SELECT"
        ))
    }

    fn table_problem(
        &self,
        stream: &ReverseStream,
        schema: &SchemaInfo,
        table: &TableInfo,
    ) -> Option<String> {
        if !stream.covers(&schema.name.original) {
            return None;
        }
        let (name, old) = (&table.name, previous_definition(&self.names, schema.id, table));
        if table.sequence.is_some() {
            return Some(format!("the old server would not receive the sequence '{name}'"));
        }
        if table.view.is_none()
            && let Some(problem) = new_old_server_problem(stream, old, table)
        {
            return Some(format!(
                "the old server cannot repeat table '{name}' with {problem}"
            ));
        }
        let references = self.references(stream, schema);
        let problem = first_new_problem(
            old.map(|old| references.table_problems(&old.clone().without_pending_changes())),
            references.table_problems(table),
        )?;
        Some(format!("for '{name}', {problem}"))
    }

    /// Moves the storage of each table that has a new id, as after TRUNCATE, and forgets dropped tables. Returns
    /// whether anything has changed.
    fn follow_table_ids(&self, stream: &mut ReverseStream) -> bool {
        let written = || self.names.all_written().map(|(_, table)| table.id);
        let is_removed = |id: &i64| self.names.has_changed(*id) && written().all(|other| other != *id);
        let removed: Vec<_> = stream.storage.keys().copied().filter(is_removed).collect();
        // The log creates a replaced table again, as an InnoDB table.
        let is_recreated = matches!(self.job.statement, DdlStatement::ReplaceTable(_));
        let successor = written().find(|id| !is_recreated && self.names.view().table_by_id(*id).is_none());
        for id in &removed {
            let storage = stream.storage.remove(id);
            stream.storage.extend(successor.zip(storage));
        }
        !removed.is_empty()
    }
}
