//! The job steps of IMPORT INTO. The crate's top-level `import` module describes the design.

use ilmenite_alter::{DdlError, ImportInto, JobWarning, OnDuplicate, Result, TableName, VerifyLevel};
use ilmenite_catalog::{LockMode, Meta, Name, SchemaInfo, SchemaState, TableId, TableInfo};
use ilmenite_error::Error;
use ilmenite_job::{StepError, StepResult};
use ilmenite_table::row_handles;

use super::Worker;
use super::step::Step;
use crate::job::{Job, JobPlan, StageJump};
use ilmenite_backfill::BackfillTotals;
use ilmenite_backfill::conflicts_table::{conflicts_table, last_captured_id};

/// Records the results of an import's read step in the job once all rows are ingested. The counts of skipped
/// rows become the first warnings. Fails if more records were invalid than the import tolerates.
pub(super) fn record_import_totals(job: &mut Job, totals: &BackfillTotals) -> Result<()> {
    let is_sequential = job.reorg.concurrency == 1;
    let Some(import) = job.statement.import_mut() else {
        return Ok(());
    };
    let diagnostics = totals.diagnostics.clone();
    let (skipped, tolerated) = (diagnostics.skipped, import.tolerated_errors);
    if skipped > tolerated {
        let first = diagnostics
            .warnings
            .first()
            .map_or("", |warning| &warning.message);
        let reason = format!(
            "{skipped} records are invalid, but record_errors allows only {tolerated}; for example: \
                 {first}"
        );
        return Err(Error::import_cannot_read(reason).into());
    }
    import.state.first_auto_id = diagnostics.first_auto_id;
    import.state.digest = Default::default();
    for index in &totals.indexes {
        import.state.digest.merge(&index.read);
    }
    let conflicting = totals.conflicting;
    if conflicting > 0 && !is_sequential && auto_ids_may_collide(totals) {
        let reason = "explicit AUTO_INCREMENT values in some rows may collide with values generated concurrently \
             for other rows; import with thread = 1 to generate the values in file order";
        return Err(Error::import_cannot_read(reason).into());
    }
    let outcome = match (import.conflicts_name(), import.on_duplicate) {
        (Some(name), _) => {
            import.state.captured = conflicting;
            import.state.last_captured_id = last_captured_id(totals.read_subtasks as usize);
            format!("moved to {name} because of other")
        }
        (None, OnDuplicate::Replace) => "replaced by later".into(),
        (None, _) => "skipped in favor of earlier".into(),
    };
    let counts = [
        (skipped > 0).then(|| Error::import_records_skipped(skipped)),
        (conflicting > 0).then(|| Error::import_rows_conflicted(conflicting, outcome)),
    ];
    let counts = counts.into_iter().flatten();
    let counts = counts.map(|Error { code, message, .. }| JobWarning { code, message });
    job.warnings = counts.chain(diagnostics.warnings).collect();
    Ok(())
}

/// Returns whether an AUTO_INCREMENT value generated in one file part may equal an explicit value in another,
/// since the parts are numbered concurrently. One of the two rows would then be discarded as a duplicate,
/// although the files contain no duplicate.
fn auto_ids_may_collide(totals: &BackfillTotals) -> bool {
    let (generated, explicit) = (totals.min_auto_id, totals.diagnostics.greatest_own_id);
    totals.numbered_subtasks > 1
        && generated
            .zip(explicit)
            .is_some_and(|(generated, explicit)| generated <= explicit)
}

/// Restarts an import with a full sort if verification failed and presorted rows had bypassed the sort.
/// Bypassing the sort can cause the mismatch, because duplicate keys go undetected and a retried subtask may
/// ingest rows again under different row ids. Returns whether the import restarts.
pub(super) fn restart_with_sort(job: &mut Job) -> bool {
    let import = job.statement.import_mut();
    let trusted = import.is_some_and(|import| std::mem::take(&mut import.state.may_skip_sort));
    if trusted {
        tracing::warn!(
            job = job.id,
            "verification of presorted rows failed; restarting the import with a full sort"
        );
        job.restart_build();
    }
    trusted
}

/// Restarts an in-place import from its first step, this time with a shadow table and a lock that blocks
/// writers.
pub(super) fn restart_with_shadow_table(job: &mut Job, why: &str) {
    tracing::warn!(
        job = job.id,
        why,
        "cannot import in place; restarting the import with writes to the table blocked"
    );
    if let Some(import) = job.statement.import_mut() {
        (import.state.in_place, import.state.needs_shadow_table) = (false, true);
    }
    job.restart_build();
    job.jump(StageJump::Lock);
}

/// Rejects an import that could replace rows referenced by foreign keys, because an import performs no
/// cascading actions. `with_rows` contains the ids of the table or its partitions that are not empty.
pub(super) fn check_replacing(import: &ImportInto, table: &TableInfo, with_rows: &[TableId]) -> Result<()> {
    let is_referred_to = import.state.checks_foreign_keys && !table.foreign_keys.referred_by.is_empty();
    if import.on_duplicate == OnDuplicate::Replace && is_referred_to && !with_rows.is_empty() {
        return Err(DdlError::unsupported(
            "IMPORT INTO that replaces rows in a table referenced by a foreign key, while \
             foreign_key_checks is ON",
        ));
    }
    Ok(())
}

impl Worker {
    /// Abandons the unpublished data that an in-place import has ingested, so that it no longer blocks other
    /// transactions. The job's tasks must have ended.
    pub(super) async fn abandon_pending(&self, job: &Job) -> StepResult<()> {
        if let Some((ts, pending)) = job.pending_ts().zip(self.store.pending_ingests()) {
            pending.abandon(ts).await?;
        }
        Ok(())
    }

    /// Cancels a LOAD DATA job if the node of its session is gone. The client has received no OK and will
    /// send the statement again.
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
    /// Performs an import's first step. From here on, writes to the table are blocked, unless the import adds
    /// its rows directly to the existing table instead of filling a shadow table.
    pub(super) async fn begin_import(&mut self, import: &ImportInto) -> Result<()> {
        let (schema, table) = match &import.creates {
            Some(defined) => self.create_placeholder_table(&import.table, defined).await?,
            None => self.require_base_table(&import.table).await?,
        };
        if table.ends_with_transaction {
            return Err(DdlError::unsupported("IMPORT INTO a temporary table"));
        }
        self.check_conflicts_name(&schema).await?;
        // Decide whether rows can be added directly to the existing table. LOAD DATA always uses a shadow
        // table, which can be discarded cheaply on failure. Replacing rows needs a shadow table too, because
        // the old rows' index entries must be deleted. The binary log finds the imported rows by comparing
        // the two tables.
        let in_place = self.txn.store().pending_ingests().is_some()
            && import.load_into.is_none()
            && import.on_duplicate != OnDuplicate::Replace
            && !import.state.needs_shadow_table
            && !self.has_binary_log().await?
            && !self.nonempty_ids(&table).await?.is_empty();
        if import.creates.is_none() && !in_place {
            self.names.locks.need(table.id, LockMode::Read);
        }
        let checks = !self.job.loose_foreign_keys;
        for key in &table.foreign_keys.own {
            match key.parent.map(|parent| parent.table) {
                // The read lock on the parent table preserves the referenced rows and prevents cascading
                // actions.
                Some(parent) if parent != table.id && checks => self.names.locks.need(parent, LockMode::Read),
                _ if checks => {
                    return Err(DdlError::unsupported(
                        "IMPORT INTO a table whose foreign key references the table itself or a missing \
                         table, while foreign_key_checks is ON",
                    ));
                }
                _ => {}
            }
        }
        if in_place {
            // Only full verification detects imported keys that collide with existing rows.
            self.job.reorg.verify = VerifyLevel::Full;
        }
        // Presorted rows may bypass the sort only if there is no replica. A replica would keep the data
        // ingested by an abandoned attempt, and verification does not read replicas.
        let may_skip_sort = self.txn.store().exclusive()
            && self.txn.store().shipping().is_none()
            && self.job.reorg.verify == VerifyLevel::Full
            && self.job.reorg.max_write_speed == 0;
        if let Some(import) = self.job.statement.import_mut() {
            import.state.in_place = in_place;
            import.state.checks_foreign_keys = checks;
            import.state.may_skip_sort = may_skip_sort;
        }
        self.job.schema_id = schema.id;
        self.job.table_id = table.id;
        self.job.schema_state = SchemaState::WriteReorganization;
        self.job.start_plan(JobPlan::Import);
        Ok(())
    }

    /// Creates the empty, hidden placeholder for a table that the import creates. Its shadow table is later
    /// published as `name`.
    async fn create_placeholder_table(
        &mut self,
        name: &TableName,
        defined: &TableInfo,
    ) -> Result<(SchemaInfo, TableInfo)> {
        let schema = self.require_schema(&name.schema).await?;
        let mut table = defined.clone();
        self.names.assign_ids(self.txn, &mut table).await?;
        self.check_rename(&table, name).await?;
        table.update_ts = self.txn.start_ts().0;
        if let Some(import) = self.job.statement.import_mut() {
            import.load_into = Some((table.id, table.update_ts));
            import.creates = Some(Box::new(table.clone()));
        }
        // This name cannot collide, because user table names cannot end with a space.
        table.name = Name::new(format!("#import {} ", self.job.id));
        table.state = SchemaState::WriteOnly;
        self.names.create_table(self.txn, &schema, &table).await?;
        Ok((schema, table))
    }

    /// Fails if the table for captured duplicate rows already exists, so that rows captured by an earlier
    /// import are neither lost nor mixed with new ones.
    async fn check_conflicts_name(&mut self, schema: &SchemaInfo) -> Result<()> {
        let Some(name) = self.job.statement.import().and_then(ImportInto::conflicts_name) else {
            return Ok(());
        };
        if self.names.table(self.txn, schema, &name.table).await?.is_some() {
            let message =
                format!("the table for captured duplicate rows, {name}, already exists; drop or rename it");
            return Err(Error::import_precheck_failed(message).into());
        }
        Ok(())
    }

    /// Returns the ids of the table or its partitions that are not empty.
    pub(super) async fn nonempty_ids(&self, table: &TableInfo) -> Result<Vec<TableId>> {
        let mut ids = Vec::new();
        for id in table.physical_ids() {
            let handles = row_handles(self.txn.store(), id, self.txn.start_ts()).await?;
            ids.extend(handles.map(|_| id));
        }
        Ok(ids)
    }

    /// Prepares and returns the table that the import fills. Any table that an earlier round started to fill
    /// is discarded.
    pub(super) async fn begin_filling(&mut self) -> Result<TableInfo> {
        self.discard_shadow_table().await?;
        let (schema, table) = self.job_table().await?;
        let filled = match self.job.imports_in_place() {
            true => self.begin_in_place(table).await?,
            false => self.begin_shadow_table(&schema, &table).await?,
        };
        if let Some(import) = self.job.statement.import_mut()
            && import.on_duplicate == OnDuplicate::Capture
        {
            import.state.conflicts_id = Some(self.names.new_id(self.txn).await?);
        }
        Ok(filled)
    }

    async fn begin_in_place(&mut self, table: TableInfo) -> Result<TableInfo> {
        let with_rows = self.nonempty_ids(&table).await?;
        if let Some(import) = self.job.statement.import_mut() {
            import.state.pending_ts = Some(self.job.snapshot);
            // The existing rows stay where they are. They are read only if the import resolves duplicates, to
            // find the imported rows that share a key with them.
            import.state.with_rows = if import.resolves_duplicates() {
                with_rows
            } else {
                Vec::new()
            };
        }
        Ok(table)
    }

    /// Creates the import's shadow table, with the existing table's definition and new ids. The shadow table
    /// keeps that table's row id format even if the table is empty, because imported rows are encoded for the
    /// existing table.
    async fn begin_shadow_table(&mut self, schema: &SchemaInfo, table: &TableInfo) -> Result<TableInfo> {
        let last_auto_id = Meta::new(self.txn).auto_id(schema.id, table.id).await?;
        let created = self.job.statement.as_import()?.creates.as_deref();
        let mut new = created.unwrap_or(table).clone();
        self.names.assign_ids(self.txn, &mut new).await?;
        new.retained_indexes.clear();
        let with_rows = self.nonempty_ids(table).await?;
        if let Some(import) = self.job.statement.import_mut() {
            check_replacing(import, table, &with_rows)?;
            let is_unchanged =
                |seen: &(TableId, u64)| *seen == (table.id, table.update_ts) && with_rows.is_empty();
            if !import.load_into.iter().all(is_unchanged) {
                return Err(Error::import_precheck_failed(
                    "the table was modified after the statement started",
                )
                .into());
            }
            import.state.last_auto_id = last_auto_id;
            import.state.with_rows = with_rows;
        }
        self.job.shadow_table = Some(Box::new(new.clone()));
        Ok(new)
    }

    /// Discards the import's shadow table and the table that captures its duplicate rows. The AUTO_INCREMENT
    /// values allocated to the shadow table's rows become available again.
    async fn discard_shadow_table(&mut self) -> Result<()> {
        let shadow_table = self.job.shadow_table.take();
        let mut ids: Vec<TableId> = shadow_table
            .iter()
            .flat_map(|table| table.ids_in_keys())
            .collect();
        if let Some(import) = self.job.statement.import_mut() {
            ids.extend(import.state.conflicts_id.take());
            import.state.captured = 0;
        }
        self.delete_tables(ids)?;
        if shadow_table.is_none() {
            return Ok(());
        }
        let (schema, table) = self.job_table().await?;
        // Writing a new version of the table makes nodes discard their cached blocks of AUTO_INCREMENT values
        // and row ids.
        self.names.update_table(self.txn, &schema, &table).await?;
        self.raise_counters(&schema, &table).await
    }

    /// Returns the table on which the job's tasks operate: the shadow table if there is one, and otherwise
    /// the job's table.
    pub(super) async fn task_table(&mut self) -> Result<TableInfo> {
        match &self.job.shadow_table {
            Some(shadow_table) => Ok((**shadow_table).clone()),
            None => Ok(self.job_table().await?.1),
        }
    }

    /// Publishes an import by replacing the original table with the filled shadow table.
    pub(super) async fn publish_shadow_table(&mut self, mut new: TableInfo) -> Result<()> {
        let (schema, old) = self.job_table().await?;
        // Check again that the table's name is free. A RECOVER TABLE BY JOB may have taken it meanwhile,
        // because that statement names no table and so does not queue behind this job.
        let name = self.job.statement.as_import()?.table.clone();
        self.check_rename(&old, &name).await?;
        self.replace_table(&schema, &old, &mut new).await?;
        self.raise_counters(&schema, &new).await?;
        let captured = self.publish_captured(&schema, &new).await?;
        // Recording the row count triggers an automatic ANALYZE, in case the import collected no statistics.
        let entries = self.job.statement.as_import()?.state.digest.entries;
        // The number of entries gives the number of rows only if every index has one entry for each row.
        let rows = match new.maintained_indexes().all(|index| index.has_each_row()) {
            true => entries.saturating_sub(captured) / (1 + new.maintained_indexes().count() as u64),
            false => self.job.row_count.saturating_sub(captured),
        };
        ilmenite_stats::write_counters::begin_with(self.txn, new.id, rows, Some(old.id)).await?;
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    /// Publishes an in-place import. The ingested rows commit atomically with this step.
    pub(super) async fn publish_in_place(&mut self) -> Result<()> {
        if self.has_binary_log().await? {
            return Err(DdlError::unsupported(
                "IMPORT INTO that began before the binary log was turned on; run the statement again",
            ));
        }
        let (schema, table) = self.job_table().await?;
        self.publish_captured(&schema, &table).await?;
        if self.job.reorg.ingested > 0 {
            self.txn.publish(self.job.snapshot);
        }
        // Recording the row count triggers automatic ANALYZE if the import added many rows.
        ilmenite_stats::write_counters::add(self.txn, table.id, self.job.row_count).await?;
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    /// Publishes the table of captured duplicate rows if any were captured, and returns their number.
    async fn publish_captured(&mut self, schema: &SchemaInfo, filled: &TableInfo) -> Result<u64> {
        let import = self.job.statement.as_import()?;
        let (captured, last_id) = (import.state.captured, import.state.last_captured_id);
        let Some(mut table) = conflicts_table(import, filled).filter(|_| captured > 0) else {
            return Ok(0);
        };
        self.check_conflicts_name(schema).await?;
        table.comment = format!("Rows with duplicate keys captured by import job {}", self.job.id);
        self.names.create_table(self.txn, schema, &table).await?;
        Meta::new(self.txn)
            .raise_row_id(schema.id, table.id, last_id)
            .await?;
        ilmenite_stats::write_counters::begin_with(self.txn, table.id, captured, None).await?;
        Ok(captured)
    }

    /// Sets the table's AUTO_INCREMENT and row id counters above the existing rows, and above the values
    /// allocated before the import.
    async fn raise_counters(&mut self, schema: &SchemaInfo, table: &TableInfo) -> Result<()> {
        let import = self.job.statement.import();
        let allocated = import.map_or(0, |import| import.state.last_auto_id);
        self.names
            .set_auto_id(self.txn, schema, table, Some(allocated))
            .await?;
        for id in table.physical_ids() {
            self.names
                .raise_row_id_counter(self.txn, schema, table, id)
                .await?;
        }
        Ok(())
    }

    /// Rolls back an import. An existing table is left unchanged, and a table that the import was creating is
    /// dropped.
    pub(super) async fn roll_back_import(&mut self) -> Result<()> {
        self.discard_shadow_table().await?;
        if self.job.statement.as_import()?.creates.is_some() {
            let (schema, table) = self.job_table().await?;
            self.delete_table(&schema, &table).await?;
        }
        self.end_rollback(None)
    }
}
