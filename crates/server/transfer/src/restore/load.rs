//! Loads the rows of a restore into private tables, and builds the schema change that publishes them.

use std::collections::BTreeSet;

use ilmenite_alter::{AdoptTable, AdoptTables, DdlStatement, JobRequest, NewDatabase};
use ilmenite_backup::{Manifest, TableBackup, TableIdMapping};
use ilmenite_catalog::{Name, TableId};
use ilmenite_error::Result;
use ilmenite_session::SessionContext;
use ilmenite_session::jobs::job_settings;
use ilmenite_task::TaskId;
use ilmenite_types::FieldFlags;
use serde::{Deserialize, Serialize};

use super::prepare::PreparedRestore;
use super::request::RestoreRequest;
use crate::result::TransferSummary;
use crate::settings::RestoredSettings;

/// The work that remains after the tables have been published.
#[derive(Serialize, Deserialize)]
pub(crate) struct LoadedRestore {
    task: TaskId,
    tables: Vec<TableId>,
    settings: RestoredSettings,
    pub(super) summary: TransferSummary,
}

impl PreparedRestore {
    /// Fills the private tables whose ids start at `first_id`. Returns the schema change that publishes them.
    pub(super) async fn load(
        self,
        ctx: &SessionContext,
        request: &RestoreRequest,
        task_key: &str,
        first_id: TableId,
    ) -> Result<(JobRequest, LoadedRestore)> {
        let PreparedRestore {
            storage,
            source,
            mut manifest,
            settings,
        } = self;
        let (task, ids) = source
            .load(ctx, request, &storage, &mut manifest, (task_key, first_id))
            .await?;
        manifest.save_models(&ctx.engine.catalog).await?;
        let mut publication = JobRequest {
            statement: DdlStatement::AdoptTables(Box::new(adopt(&manifest, &ids))),
            query: ctx.statement.text.to_string(),
            settings: job_settings(ctx)?,
        };
        // The restore would otherwise succeed while its tables are still hidden.
        publication.settings.postpones = false;
        let check = ilmenite_migrate::check_on_old_server(&ctx.engine, &publication);
        ctx.statement.until_stopped(check).await?;
        let loaded = LoadedRestore {
            task: task.id,
            tables: manifest
                .tables()
                .filter_map(|table| ids.of(table.info.id))
                .collect(),
            settings,
            summary: TransferSummary::new(&storage, &manifest, &task),
        };
        Ok((publication, loaded))
    }
}

impl LoadedRestore {
    /// Completes a restore whose tables have been published. It can be repeated.
    pub(super) async fn finish(&self, ctx: &mut SessionContext) -> Result<()> {
        if let Err(error) = ctx.engine.node.backups.note_adopted(self.task).await {
            tracing::warn!(%error, "cannot record that the restore finished; SHOW RESTORES will report it as finished only while \
                 the restored tables exist");
        }
        if let Err(error) = self.count_rows(ctx).await {
            tracing::warn!(%error, "cannot schedule auto-analyze for the restored tables; they will be analyzed after they are \
                 next modified");
        }
        self.settings.store(ctx).await
    }

    /// Counts all rows of the restored tables as newly written, so that auto-analyze gathers their statistics
    /// soon.
    async fn count_rows(&self, ctx: &SessionContext) -> Result<()> {
        let engine = &ctx.engine;
        engine.catalog.refresh().await?;
        let view = engine.catalog.view();
        for id in &self.tables {
            if let Some(table) = view.table_by_id(*id) {
                let rows = engine.known_tables.get(&engine.store, table).await?.rows;
                engine.written_rows.add(&[(*id, rows as u64)]);
            }
        }
        Ok(())
    }
}

/// Builds the schema change that adds the restored tables to the catalog under their new ids.
fn adopt(manifest: &Manifest, ids: &TableIdMapping) -> AdoptTables {
    let databases = manifest.databases.iter();
    let names: Vec<(TableId, Name, Name)> = databases
        .clone()
        .flat_map(|database| {
            let tables = database.tables.iter();
            tables.map(|table| (table.info.id, database.info.name.clone(), table.info.name.clone()))
        })
        .filter_map(|(id, schema, table)| Some((ids.of(id)?, schema, table)))
        .collect();
    let mut tables = Vec::new();
    for database in databases.clone() {
        let own = database.tables.iter();
        tables.extend(own.map(|table| renumbered(table, ids, &names, &database.info.name)));
    }
    // A foreign key that was still being added at backup time is absent from the backup, but its parent table
    // may already list it as a referencing key. Remove those dangling references.
    let own = tables
        .iter()
        .flat_map(|AdoptTable { table, .. }| table.foreign_keys.own.iter().map(|key| (table.id, key.id)));
    let keys: BTreeSet<_> = own.collect();
    for AdoptTable { table, .. } in &mut tables {
        let referrals = &mut table.foreign_keys.referred_by;
        referrals.retain(|referral| keys.contains(&(referral.child.table, referral.foreign_key)));
    }
    let new = |database: &ilmenite_backup::DatabaseBackup| NewDatabase {
        name: database.info.name.clone(),
        charset: database.info.charset.clone(),
        collate: database.info.collate.clone(),
    };
    let programs = databases.clone().flat_map(|database| {
        let programs = database.programs.iter();
        programs.map(|program| (database.info.name.clone(), program.clone()))
    });
    let histories = (databases.clone())
        .filter_map(|database| Some((database.info.name.clone(), database.files.clone()?)));
    AdoptTables {
        databases: databases.map(new).collect(),
        tables,
        programs: programs.collect(),
        histories: histories.collect(),
    }
}

fn renumbered(
    backup: &TableBackup,
    ids: &TableIdMapping,
    names: &[(TableId, Name, Name)],
    schema: &Name,
) -> AdoptTable {
    let mut table = backup.info.clone();
    ids.renumber(&mut table);
    for key in &mut table.foreign_keys.own {
        let parent = key
            .parent
            .and_then(|parent| names.iter().find(|(id, ..)| *id == parent.table));
        if let Some((_, schema, table)) = parent {
            (key.ref_schema, key.ref_table) = (schema.clone(), table.clone());
        }
    }
    let counts = |flags: FieldFlags| flags.has(FieldFlags::AUTO_INCREMENT);
    table.auto_inc_id = match table.columns.iter().any(|column| counts(column.field_type.flags)) {
        true => backup.auto_id.saturating_add(1) as i64,
        false => 0,
    };
    AdoptTable {
        schema: schema.clone(),
        table,
        row_ids: backup.row_id,
    }
}
