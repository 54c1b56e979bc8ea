//! The steps in which a table gets rows that others have made: see `import`.

use ilmenite_catalog::{LockMode, Meta, Name, SchemaInfo, SchemaState, TableId, TableInfo};
use ilmenite_error::Error;
use ilmenite_table::row_handles;

use super::Worker;
use super::outcome::{StepError, StepResult};
use super::step::Step;
use crate::backfill::captured::{conflicts_table, last_captured_id};
use crate::backfill::meta::ReadOutput;
use crate::error::{DdlError, Result};
use crate::import::{ImportInto, OnDuplicate, Remarks};
use crate::job::{Job, Stage};
use crate::statement::{JobWarning, TableName, Verify};

/// All is read and ingested: the job keeps what was made, and says first of all how many rows were left out. An error where these
/// are too many.
pub(super) fn note_read(job: &mut Job, reads: &[ReadOutput]) -> Result<()> {
    let is_in_turn = job.reorg.concurrency == 1;
    let Some(import) = job.statement.import_mut() else {
        return Ok(());
    };
    let mut remarks = Remarks::default();
    reads.iter().for_each(|read| remarks.add(&read.remarks));
    let (skipped, tolerated) = (remarks.skipped, import.tolerated_errors);
    if skipped > tolerated {
        let first = remarks.warnings.first().map_or("", |warning| &warning.message);
        let reason =
            format!("{skipped} records are wrong, where record_errors is {tolerated}; among them: {first}");
        return Err(Error::import_cannot_read(reason).into());
    }
    import.found.first_auto_id = remarks.first_auto_id;
    import.found.made = Default::default();
    for index in reads.iter().flat_map(|read| &read.indexes) {
        import.found.made.merge(&index.entries);
    }
    let conflicting: u64 = reads.iter().map(|read| read.conflicting).sum();
    if conflicting > 0 && !is_in_turn && numbers_may_meet(reads) {
        let reason = "some rows have AUTO_INCREMENT values, which others may have been given meanwhile; with thread = 1 they are numbered in their order";
        return Err(Error::import_cannot_read(reason).into());
    }
    let fate = match (import.conflicts_name(), import.on_duplicate) {
        (Some(name), _) => {
            import.found.captured = conflicting;
            import.found.last_captured_id = last_captured_id(reads.len());
            format!("put aside in {name} for other")
        }
        (None, OnDuplicate::Replace) => "replaced by later".into(),
        (None, _) => "left out for earlier".into(),
    };
    let counts = [
        (skipped > 0).then(|| Error::import_records_skipped(skipped)),
        (conflicting > 0).then(|| Error::import_rows_conflicted(conflicting, fate)),
    ];
    let counts = counts.into_iter().flatten();
    let counts = counts.map(|Error { code, message, .. }| JobWarning { code, message });
    job.warnings = counts.chain(remarks.warnings).collect();
    Ok(())
}

/// Parts are numbered side by side: may a row have been given the number that one of another part has brought along? It would be
/// left out for that, or put it out, though no file says so.
fn numbers_may_meet(reads: &[ReadOutput]) -> bool {
    let parts = || reads.iter().map(|read| &read.remarks);
    let given = parts().filter_map(|part| part.first_auto_id).min();
    let own = parts().filter_map(|part| part.greatest_own_id).max();
    let numbered = parts().filter(|part| part.first_auto_id.or(part.greatest_own_id).is_some());
    numbered.count() > 1 && given.zip(own).is_some_and(|(given, own)| given <= own)
}

/// The store has not what was made. Rows that went past the sort would explain that: two with one key, or numbered twice. Then the
/// import begins anew, sorts all, and finds out.
pub(super) fn begins_anew_with_a_sort(job: &mut Job) -> bool {
    let import = job.statement.import_mut();
    let trusted = import.is_some_and(|import| std::mem::take(&mut import.found.trusts_order));
    if trusted {
        tracing::warn!(
            job = job.id,
            "rows that came in order do not add up: the import begins anew, and sorts them"
        );
        job.begin_anew();
    }
    trusted
}

/// An import in place begins anew from its first step, which has writers wait.
pub(super) fn begin_anew_without_writers(job: &mut Job, why: &str) {
    tracing::warn!(job = job.id, why, "the import begins anew, and writers wait");
    if let Some(import) = job.statement.import_mut() {
        (import.found.in_place, import.found.writers_wait) = (false, true);
    }
    job.begin_anew();
    job.stage = Stage::Locked;
}

/// Nothing cascades from a row that is replaced. `with_rows`: the table's partitions, or itself, as far as they have rows.
pub(super) fn check_replacing(import: &ImportInto, table: &TableInfo, with_rows: &[TableId]) -> Result<()> {
    let is_referred_to = import.found.checks_foreign_keys && !table.foreign_keys.referred_by.is_empty();
    if import.on_duplicate == OnDuplicate::Replace && is_referred_to && !with_rows.is_empty() {
        return Err(DdlError::unsupported(
            "IMPORT INTO that replaces rows to which foreign keys may refer, while foreign_key_checks is ON",
        ));
    }
    Ok(())
}

impl Worker {
    /// What the job has ingested in place and not published holds up nobody any more. Its tasks have ended.
    pub(super) async fn abandon_pending(&self, job: &Job) -> StepResult<()> {
        if let Some((ts, pending)) = job.pending_ts().zip(self.store.pending_ingests()) {
            pending.abandon(ts).await?;
        }
        Ok(())
    }

    /// A LOAD DATA ends with its session: its client, who has seen no OK, will send it again.
    pub(super) async fn check_load_is_awaited(&self, job: &Job) -> StepResult<()> {
        let is_load = job
            .statement
            .import()
            .is_some_and(|import| import.load_into.is_some());
        let Some(session) = job
            .session
            .as_ref()
            .filter(|_| is_load && !job.state.is_finished())
        else {
            return Ok(());
        };
        match self
            .catalog
            .live_nodes()
            .await?
            .iter()
            .any(|node| node.id == session.node)
        {
            true => Ok(()),
            false => Err(StepError::Final(DdlError::JobCancelled)),
        }
    }
}

impl Step<'_> {
    /// From now on nobody writes to the table, unless rows are added in place.
    pub(super) async fn begin_import(&mut self, import: &ImportInto) -> Result<()> {
        let (schema, table) = match &import.creates {
            Some(defined) => self.begin_table(&import.table, defined).await?,
            None => self.known_base_table(&import.table).await?,
        };
        if table.ends_with_transaction {
            return Err(DdlError::unsupported("IMPORT INTO a temporary table"));
        }
        self.check_conflicts_name(&schema).await?;
        // A successor that fails goes at no cost, and a row that is replaced has entries to be deleted.
        let in_place = self.txn.store().pending_ingests().is_some()
            && import.load_into.is_none()
            && import.on_duplicate != OnDuplicate::Replace
            && !import.found.writers_wait
            && !self.with_rows(&table).await?.is_empty();
        if import.creates.is_none() && !in_place {
            self.names.locks.need(table.id, LockMode::Read);
        }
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
        if in_place {
            // That is what finds the keys that rows have already.
            self.job.reorg.verify = Verify::Full;
        }
        // A replica keeps what an attempt has ingested before it was given up, and nobody reads that back.
        let trusts_order = self.txn.store().exclusive()
            && self.txn.store().shipping().is_none()
            && self.job.reorg.verify == Verify::Full
            && self.job.reorg.max_write_speed == 0;
        if let Some(import) = self.job.statement.import_mut() {
            import.found.in_place = in_place;
            import.found.checks_foreign_keys = checks;
            import.found.trusts_order = trusts_order;
        }
        self.job.schema_id = schema.id;
        self.job.table_id = table.id;
        self.job.schema_state = SchemaState::WriteReorganization;
        self.job.stage = Stage::WriteOnly;
        Ok(())
    }

    /// The empty table whose successor will be `name`.
    async fn begin_table(
        &mut self,
        name: &TableName,
        defined: &TableInfo,
    ) -> Result<(SchemaInfo, TableInfo)> {
        let schema = self.known_schema(&name.schema).await?;
        let mut table = defined.clone();
        self.names.number(self.txn, &mut table).await?;
        self.check_rename(&table, name).await?;
        table.update_ts = self.txn.start_ts().0;
        if let Some(import) = self.job.statement.import_mut() {
            import.load_into = Some((table.id, table.update_ts));
            import.creates = Some(Box::new(table.clone()));
        }
        // It is in nobody's way: no table's name ends with a blank.
        table.name = Name::new(format!("#import {} ", self.job.id));
        table.state = SchemaState::WriteOnly;
        self.names.create_table(self.txn, &schema, &table).await?;
        Ok((schema, table))
    }

    /// Rows that an earlier import has captured are not lost, nor mixed with others.
    async fn check_conflicts_name(&mut self, schema: &SchemaInfo) -> Result<()> {
        let Some(name) = self.job.statement.import().and_then(ImportInto::conflicts_name) else {
            return Ok(());
        };
        if self.names.table(self.txn, schema, &name.table).await?.is_some() {
            let said = format!("captured rows would go to {name}, which is there already: drop or rename it");
            return Err(Error::import_precheck_failed(said).into());
        }
        Ok(())
    }

    /// Its partitions, or itself, as far as they have rows.
    pub(super) async fn with_rows(&self, table: &TableInfo) -> Result<Vec<TableId>> {
        let mut ids = Vec::new();
        for id in table.physical_ids() {
            let handles = row_handles(self.txn.store(), id, self.txn.start_ts()).await?;
            ids.extend(handles.map(|_| id));
        }
        Ok(ids)
    }

    /// The table that is to be filled. What an earlier round has begun to fill goes.
    pub(super) async fn begin_filling(&mut self) -> Result<TableInfo> {
        self.give_up_filled().await?;
        let (schema, table) = self.own_table().await?;
        let filled = match self.job.imports_in_place() {
            true => self.begin_in_place(table).await?,
            false => self.begin_successor(&schema, &table).await?,
        };
        if let Some(import) = self.job.statement.import_mut()
            && import.on_duplicate == OnDuplicate::Capture
        {
            import.found.conflicts_id = Some(self.names.new_id(self.txn).await?);
        }
        self.job.stage = Stage::Backfill;
        Ok(filled)
    }

    async fn begin_in_place(&mut self, table: TableInfo) -> Result<TableInfo> {
        let with_rows = self.with_rows(&table).await?;
        if let Some(import) = self.job.statement.import_mut() {
            import.found.pending_ts = Some(self.job.snapshot);
            // Their keys alone, to see which of the files' rows are left out.
            import.found.with_rows = if import.resolves() { with_rows } else { Vec::new() };
        }
        Ok(table)
    }

    /// Creates another table of the same definition. It keeps the kind of row ids even if it is empty, because rows are
    /// encoded by the existing table.
    async fn begin_successor(&mut self, schema: &SchemaInfo, table: &TableInfo) -> Result<TableInfo> {
        let last_auto_id = Meta::new(self.txn).auto_id(schema.id, table.id).await?;
        let created = self.job.statement.as_import()?.creates.as_deref();
        let mut new = created.unwrap_or(table).clone();
        self.names.number(self.txn, &mut new).await?;
        new.kept_indexes.clear();
        let with_rows = self.with_rows(table).await?;
        if let Some(import) = self.job.statement.import_mut() {
            check_replacing(import, table, &with_rows)?;
            let is_as_seen =
                |seen: &(TableId, u64)| *seen == (table.id, table.update_ts) && with_rows.is_empty();
            if !import.load_into.iter().all(is_as_seen) {
                return Err(Error::import_precheck_failed("the table has changed meanwhile").into());
            }
            import.found.last_auto_id = last_auto_id;
            import.found.with_rows = with_rows;
        }
        self.job.successor = Some(Box::new(new.clone()));
        Ok(new)
    }

    /// The tables that the job was to bring about go. The numbers that a successor's rows got are there to be given out again.
    async fn give_up_filled(&mut self) -> Result<()> {
        let successor = self.job.successor.take();
        let mut ids: Vec<TableId> = successor.iter().flat_map(|table| table.ids_in_keys()).collect();
        if let Some(import) = self.job.statement.import_mut() {
            ids.extend(import.found.conflicts_id.take());
            import.found.captured = 0;
        }
        self.delete_tables(ids)?;
        if successor.is_none() {
            return Ok(());
        }
        let (schema, table) = self.own_table().await?;
        // By that nodes know to forget the numbers that they hold.
        self.names.update_table(self.txn, &schema, &table).await?;
        self.number_on(&schema, &table).await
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
        // RECOVER TABLE BY JOB says no name, and so has not waited for a job that is to create one.
        let name = self.job.statement.as_import()?.table.clone();
        self.check_rename(&old, &name).await?;
        self.replace_table(&schema, &old, &mut new).await?;
        self.number_on(&schema, &new).await?;
        let captured = self.show_captured(&schema, &new).await?;
        // So that it is analysed, should the task have left no statistics.
        let entries = self.job.statement.as_import()?.found.made.entries;
        let rows = entries.saturating_sub(captured) / (1 + new.maintained_indexes().count() as u64);
        ilmenite_stats::written::begin_with(self.txn, new.id, rows, Some(old.id)).await?;
        self.done(SchemaState::Public);
        Ok(())
    }

    /// What was ingested in place is committed with this step.
    pub(super) async fn publish_in_place(&mut self) -> Result<()> {
        let (schema, table) = self.own_table().await?;
        self.show_captured(&schema, &table).await?;
        if self.job.reorg.ingested > 0 {
            self.txn.publish(self.job.snapshot);
        }
        // So that it is analysed anew where these are many.
        ilmenite_stats::written::add(self.txn, table.id, self.job.row_count).await?;
        self.done(SchemaState::Public);
        Ok(())
    }

    /// The rows that were captured get their table, if there are any: how many.
    async fn show_captured(&mut self, schema: &SchemaInfo, filled: &TableInfo) -> Result<u64> {
        let import = self.job.statement.as_import()?;
        let (captured, last_id) = (import.found.captured, import.found.last_captured_id);
        let Some(mut table) = conflicts_table(import, filled).filter(|_| captured > 0) else {
            return Ok(0);
        };
        self.check_conflicts_name(schema).await?;
        table.comment = format!("Rows that import job {} has left out", self.job.id);
        self.names.create_table(self.txn, schema, &table).await?;
        Meta::new(self.txn)
            .raise_row_id(schema.id, table.id, last_id)
            .await?;
        ilmenite_stats::written::begin_with(self.txn, table.id, captured, None).await?;
        Ok(captured)
    }

    /// Further rows get numbers behind those there are, and behind those that the table had given out before.
    async fn number_on(&mut self, schema: &SchemaInfo, table: &TableInfo) -> Result<()> {
        let import = self.job.statement.import();
        let given_out = import.map_or(0, |import| import.found.last_auto_id);
        self.names
            .set_auto_id(self.txn, schema, table, Some(given_out))
            .await?;
        for id in table.physical_ids() {
            self.names.follow_rows(self.txn, schema, table, id).await?;
        }
        Ok(())
    }

    /// The table stays as it was; one that was to be created goes.
    pub(super) async fn give_up_import(&mut self) -> Result<()> {
        self.give_up_filled().await?;
        if self.job.statement.as_import()?.creates.is_some() {
            let (schema, table) = self.own_table().await?;
            self.delete_table(&schema, &table).await?;
        }
        self.end_rollback(None)
    }
}
