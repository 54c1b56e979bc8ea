//! Removes secondary indexes from the empty tables before the copy, and builds them by sorting afterwards.
//!
//! The tables are first created in full, so that an unsupported definition is found before anything is
//! copied. An index that a foreign key or an AUTO_INCREMENT column needs cannot be dropped, and stays.

use std::collections::BTreeMap;

use ilmenite_alter::JobId;
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_error::{Error, Result, code};
use ilmenite_replica::{SkippedObject, record_skipped};

use crate::collations::DefaultCollations;
use crate::context::{JobContext, LocalSession};
use crate::job::{ObjectName, is_about_object};
use crate::object::{INDEX, MigrationObject};
use crate::run::Run;
use crate::sql_text::{name, split_unquoted};

/// Defers the indexes of the new tables, and decides which tables need exact snapshots. The views must
/// exist already, because an index hint or MATCH needs its index.
pub(crate) async fn defer(run: &Run, mut objects: Vec<MigrationObject>) -> Result<()> {
    let context = &run.context;
    objects.retain(MigrationObject::is_migrated_table);
    let mut session = context.session().await?;
    session.query("SET foreign_key_checks = 1").await?;
    let view = context.services.catalog.view();
    let info_of = |table: &MigrationObject| view.table(&table.name.database, &table.name.name).cloned();
    let groups = cascade_groups(&objects.iter().filter_map(info_of).collect::<Vec<_>>());
    for table in &mut objects {
        let Some(info) = info_of(table) else {
            continue;
        };
        table.snapshot_group = groups.get(&info.id).copied();
        // The applier uses the secondary indexes to find the rows of a table without a primary key.
        if !info.pk_is_handle && info.primary_index().is_none() {
            table.snapshot_group.get_or_insert(info.id);
            continue;
        }
        table.deferred_indexes = drop_indexes(&mut *session, &table.name, &info).await?;
        let is_deferred = |index: &str| table.deferred_indexes.iter().any(|(known, _)| known == index);
        let mut unique = info.indexes.iter().filter(|index| index.unique && !index.primary);
        if unique.any(|index| !is_deferred(&index.name.original)) {
            table.snapshot_group.get_or_insert(info.id);
        }
    }
    run.write(|_| {}, &objects, &[]).await
}

/// Maps each table that a cascading foreign key connects to the smallest table id of its connected group.
fn cascade_groups(tables: &[impl std::ops::Deref<Target = TableInfo>]) -> BTreeMap<TableId, TableId> {
    let mut groups = BTreeMap::new();
    for parent in tables {
        for referral in &parent.foreign_keys.referred_by {
            if referral.on_delete.changes_rows() || referral.on_update.changes_rows() {
                let ends = [parent.id, referral.child.table].map(|id| *groups.entry(id).or_insert(id));
                let merged = groups.values_mut().filter(|group| ends.contains(group));
                merged.for_each(|group| *group = ends[0].min(ends[1]));
            }
        }
    }
    groups
}

/// Drops the secondary indexes that can be dropped, and returns their names and definitions.
async fn drop_indexes(
    session: &mut dyn LocalSession,
    table: &ObjectName,
    info: &TableInfo,
) -> Result<Vec<(String, String)>> {
    let shown = session
        .query(&format!("SHOW CREATE TABLE {}", table.quoted()))
        .await?;
    let definition = shown.text(0, "Create Table");
    let lines = split_unquoted(&definition, '\n');
    let mut indexes = Vec::new();
    for index in info.indexes.iter().filter(|index| !index.primary) {
        let start = format!("KEY {} (", name(&index.name.original));
        let mut clauses = lines.iter().map(|line| line.trim_start().trim_end_matches(','));
        let clause = clauses.find(|clause| {
            let plain = clause
                .trim_start_matches("UNIQUE ")
                .trim_start_matches("FULLTEXT ")
                .trim_start_matches("VECTOR ");
            plain.starts_with(&start)
        });
        indexes.extend(clause.map(|clause| (index.name.original.clone(), clause.to_owned())));
    }
    if indexes.is_empty() || try_drop(session, table, &indexes).await? {
        return Ok(indexes);
    }
    let mut dropped = Vec::new();
    for index in indexes {
        if try_drop(session, table, std::slice::from_ref(&index)).await? {
            dropped.push(index);
        }
    }
    Ok(dropped)
}

async fn try_drop(
    session: &mut dyn LocalSession,
    table: &ObjectName,
    indexes: &[(String, String)],
) -> Result<bool> {
    let drops: Vec<String> = indexes
        .iter()
        .map(|(index, _)| format!("DROP INDEX {}", name(index)))
        .collect();
    match session
        .query(&format!("ALTER TABLE {} {}", table.quoted(), drops.join(", ")))
        .await
    {
        Ok(_) => Ok(true),
        Err(error) if is_about_object(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Builds the deferred indexes while the replica follows the source.
///
/// All builds are queued before the applier continues, so that a later schema change of the source finds the
/// indexes that it refers to.
pub(crate) async fn build(run: &Run) -> Result<()> {
    let mut tables = run.objects().await?;
    let detached = run.context.channel.detached_tables().await?;
    tables.retain(|table| !table.deferred_indexes.is_empty() && !detached.contains(&table.name.key()));
    let mut session = run.context.session().await?;
    // A cast in an index expression takes the session's collation.
    DefaultCollations::adopt(&mut run.context.source.connect().await?, &mut *session).await?;
    session.query("SET ilmenite_ddl_async = ON").await?;
    for table in &mut tables {
        if table.index_job.is_none() {
            match submit(&mut *session, table).await {
                Ok(job) => {
                    table.index_job = Some(job);
                    run.save(table).await?;
                }
                Err(error) => finish(run, table, Err(error)).await?,
            }
        }
    }
    fail::fail_point!("migrate::indexes_queued");
    run.context.channel.end_catch_up().await?;
    for table in &mut tables {
        if let Some(job) = table.index_job {
            run.report(format!("building the indexes of {} in DDL job {job}", table.name))
                .await?;
            let built = run.wait_for_ddl(job).await;
            finish(run, table, built).await?;
        }
    }
    Ok(())
}

async fn submit(session: &mut dyn LocalSession, table: &MigrationObject) -> Result<JobId> {
    let clauses: Vec<String> = table
        .deferred_indexes
        .iter()
        .map(|(_, clause)| format!("ADD {clause}"))
        .collect();
    let sql = format!("ALTER TABLE {} {}", table.name.quoted(), clauses.join(", "));
    let job = session.query(&sql).await?.text(0, "JOB_ID");
    job.parse()
        .map_err(|_| Error::bug("an asynchronous ALTER TABLE returned no job id"))
}

async fn finish(run: &Run, table: &mut MigrationObject, built: Result<()>) -> Result<()> {
    match built {
        Ok(()) => {}
        // An earlier runner has submitted the same statement, but did not live to record its job.
        Err(error) if error.code == code::duplicate_key_name => {}
        Err(error) if is_about_object(&error) => {
            for index in &table.deferred_indexes {
                record_missing(run, &table.name, index, &error.message).await?;
            }
        }
        Err(error) => return Err(error),
    }
    table.deferred_indexes.clear();
    table.index_job = None;
    run.save(table).await
}

/// Reports an index of the source that this server lacks. The replica then skips a later DROP INDEX for it.
async fn record_missing(
    run: &Run,
    table: &ObjectName,
    (index, clause): &(String, String),
    reason: &str,
) -> Result<()> {
    let skipped = SkippedObject {
        kind: "INDEX".into(),
        database: table.database.clone(),
        table: table.name.clone(),
        name: index.clone(),
        definition: clause.clone(),
        reason: reason.to_owned(),
        position: String::new(),
    };
    record_skipped(&run.context.services, skipped).await?;
    let name = ObjectName::new(&table.database, format!("{}.{index}", table.name));
    let mut object = MigrationObject::new(name, INDEX);
    object.fail(reason);
    run.save(&object).await
}

/// Tells the replica about a view that could not be created, so that it skips a later DROP VIEW for it.
pub(crate) async fn record_skipped_view(context: &JobContext, view: &MigrationObject) -> Result<()> {
    let skipped = SkippedObject {
        kind: "VIEW".into(),
        database: view.name.database.clone(),
        table: String::new(),
        name: view.name.name.clone(),
        definition: String::new(),
        reason: view.result.clone(),
        position: String::new(),
    };
    record_skipped(&context.services, skipped).await
}
