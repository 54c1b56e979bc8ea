//! Executes BACKUP and RESTORE.
//!
//! The data is copied by a task of `ilmenite_backup`. This module resolves names, checks privileges and,
//! after all data is restored, submits the schema change that makes the tables visible.

mod dependencies;
mod file_history;
pub(crate) mod logs;
mod programs;
mod rename;
mod settings;
mod source;

use std::collections::BTreeSet;

use ilmenite_alter::{AdoptTable, AdoptTables, DdlStatement, NewDatabase};
use ilmenite_backup::log_archive::LogArchive;
use ilmenite_backup::{
    BackupJobRequest, BackupOperation, BackupScope, BackupSpec, Backups, Error as BackupError, Manifest,
    TableBackup, TableIdMapping,
};
use ilmenite_catalog::{Name, SchemaView, TableId};
use ilmenite_error::{Error, Result, WarningLevel, code};
use ilmenite_executor::{ResultSink, StatementOutcome};
use ilmenite_parser::{Backup, BackupSelection, PointInTimeSpec, TableName, Transfer};
use ilmenite_plan::{Privilege, virtual_schema};
use ilmenite_session::SessionContext;
use ilmenite_session::backup_error::failed;
use ilmenite_session::rowset::{RowSet, datetime_column, maybe_datetime, text_column, uint_column};
use ilmenite_store::Timestamp;
use ilmenite_task::Task;
use ilmenite_types::{DateFlags, Datum, FieldFlags, Time, TimeKind};

use crate::schema_change::{check_definer, submit_and_wait};
use crate::storage::{StorageAccess, open_storage};
use rename::{free_constraint_names, rename};
use source::RestoreSource;

pub(crate) async fn run(
    ctx: &mut SessionContext,
    backup: &Backup,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    match backup.restores {
        true => restore(ctx, backup, sink).await,
        false => back_up(ctx, backup, sink).await,
    }
}

/// Converts a point in time to a timestamp. Returns `None` if no time is given or the latest one is
/// requested. Fails with error 1292 if the string is not a valid time.
pub(crate) async fn timestamp_of(
    ctx: &SessionContext,
    moment: &Option<PointInTimeSpec>,
) -> Result<Option<Timestamp>> {
    let millis = match moment {
        None | Some(PointInTimeSpec::Newest) => return Ok(None),
        Some(PointInTimeSpec::Timestamp(ts)) => return Ok(Some(Timestamp(*ts))),
        Some(PointInTimeSpec::SecondsAgo(seconds)) => {
            let now = ctx.engine.store.timestamp().await?;
            now.millis().saturating_sub(seconds.saturating_mul(1000))
        }
        Some(PointInTimeSpec::Time(text)) => {
            let parsed = Time::parse(text.as_bytes(), TimeKind::DateTime, 6, DateFlags::ZEROS).ok();
            let micros = parsed.filter(|parsed| !parsed.truncated).and_then(|parsed| {
                let offset = parsed
                    .offset_seconds
                    .and_then(|seconds| jiff::tz::Offset::from_seconds(seconds).ok());
                let zone = offset.map_or_else(|| ctx.vars.time_zone.clone(), jiff::tz::TimeZone::fixed);
                u64::try_from(parsed.time.to_unix_micros(&zone).ok()?).ok()
            });
            let millis = micros
                .map(|micros| micros / 1000)
                .filter(|millis| *millis < Timestamp::MAX.millis());
            millis.ok_or_else(|| Error::truncated_wrong_value("DATETIME", text))?
        }
    };
    // Use the last timestamp of that millisecond, so that all its commits are included.
    Ok(Some(Timestamp::from_millis(millis + 1).prev()))
}

/// Returns the snapshot timestamp for `moment`, or the current timestamp if no time is given. Fails if the
/// time is in the future.
pub(crate) async fn snapshot_of(
    ctx: &SessionContext,
    moment: &Option<PointInTimeSpec>,
    what: Transfer,
) -> Result<Timestamp> {
    let (named, now) = (
        timestamp_of(ctx, moment).await?,
        ctx.engine.store.timestamp().await?,
    );
    match named {
        Some(ts) if ts.millis() > now.millis() => Err(failed(
            ctx,
            what,
            BackupError::Refused("the snapshot time is in the future".into()),
        )),
        _ => Ok(now.min(named.unwrap_or(now))),
    }
}

/// Converts the statement's object list to a `BackupScope`. Names are lowercased, and table names are
/// qualified with their database.
pub(crate) fn scope(ctx: &SessionContext, of: &BackupSelection) -> Result<BackupScope> {
    Ok(match of {
        BackupSelection::Everything => BackupScope::Everything,
        BackupSelection::Databases(names) => {
            BackupScope::Databases(names.iter().map(|name| name.to_lowercase()).collect())
        }
        BackupSelection::Tables(tables) => {
            let whole = tables.iter().map(|table| {
                let database = database_of(ctx, table)?;
                Ok((database.to_lowercase(), table.name.to_lowercase()))
            });
            BackupScope::Tables(whole.collect::<Result<_>>()?)
        }
    })
}

fn database_of(ctx: &SessionContext, table: &TableName) -> Result<String> {
    match &table.database {
        Some(database) => Ok(database.clone()),
        None => Ok(ctx.current_database()?.to_owned()),
    }
}

/// Checks that all objects in the scope exist. Fails with error 1049 for a missing database and 1146 for a
/// missing table.
pub(crate) fn check_there(view: &SchemaView, scope: &BackupScope) -> Result<()> {
    match scope {
        BackupScope::Everything => Ok(()),
        BackupScope::Databases(names) => match names.iter().find(|name| view.schema(name).is_none()) {
            Some(name) => Err(Error::unknown_database(name)),
            None => Ok(()),
        },
        BackupScope::Tables(tables) => match tables.iter().find(|(d, t)| view.table(d, t).is_none()) {
            Some((database, table)) => Err(Error::no_such_table(database, table)),
            None => Ok(()),
        },
    }
}

fn request(ctx: &SessionContext, backup: &Backup, uri: &str, work: BackupOperation) -> BackupJobRequest {
    BackupJobRequest {
        work,
        uri: uri.to_owned(),
        bytes_per_second: backup.bytes_per_second,
        concurrency: backup.concurrency,
        connection: ctx.connection_id,
    }
}

/// Submits the request as a task that runs on all nodes, and waits for the task to finish.
pub(crate) async fn wait_for(
    ctx: &SessionContext,
    request: BackupJobRequest,
) -> std::result::Result<Task, BackupError> {
    let node = &ctx.engine.node;
    let id = node.backups.submit(&node.tasks, request).await?;
    let statement = ctx.statement.clone();
    let moved = move |entries| statement.progress.set_rows(entries);
    node.backups
        .wait(&node.tasks, id, &ctx.statement.cancel, moved)
        .await
}

async fn back_up(
    ctx: &mut SessionContext,
    backup: &Backup,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    ctx.check(Privilege::BackupAdmin, "", "")?;
    let with_settings = settings::are_backed_up(ctx, backup)?;
    let mut scope = scope(ctx, &backup.of)?;
    if backup.snapshot.is_none() {
        let view = ctx.engine.catalog.view();
        check_there(&view, &scope)?;
        dependencies::add_sequences(&mut scope, |database, name| {
            view.table(database, name).map(|table| &**table)
        });
    }
    let storage = open_storage(
        ctx,
        &backup.uri,
        StorageAccess::ReadAndWrite,
        Error::backup_failed,
    )
    .await?;
    let snapshot = snapshot_of(ctx, &backup.snapshot, Transfer::Backup).await?;
    let (former, cancel) = (
        timestamp_of(ctx, &backup.former).await?,
        ctx.statement.cancel.clone(),
    );
    let done = async {
        let archive = LogArchive::new(&storage, &cancel);
        let head = archive
            .own_head(&ctx.engine.store, &ctx.engine.node.cluster_id)
            .await?;
        let former = match &backup.former {
            None => Backups::check_free(&storage, &cancel).await.map(|()| None)?,
            Some(_) => follows(&storage, former, snapshot, &cancel).await?,
        };
        if backup.snapshot.is_some() {
            scope.read_known(&ctx.engine.store, snapshot).await?;
        }
        let spec = BackupSpec {
            scope,
            snapshot: backup.snapshot.as_ref().map(|_| snapshot),
            former,
            keep: backup.keep,
            checksum: backup.checksum,
            with_settings,
        };
        let task = wait_for(
            ctx,
            request(ctx, backup, &backup.uri, BackupOperation::Backup(spec)),
        )
        .await?;
        Ok((task, Manifest::read(&storage, None, &cancel).await?, head))
    };
    let (task, manifest, head) = done.await.map_err(|error| failed(ctx, Transfer::Backup, error))?;
    if head.is_some_and(|head| !manifest.is_continued_by(head.since)) {
        let warning = "this backup cannot start a point-in-time recovery, because the binary log was not being \
                       archived to its destination; see SHOW BACKUP LOGS STATUS";
        ctx.warnings.push(WarningLevel::Warning, code::unknown, warning);
    }
    warn_of_damaged_models(ctx, &manifest);
    summary(ctx, storage.redacted_uri(), &manifest, &task)?
        .send(sink)
        .await
}

fn warn(ctx: &mut SessionContext, message: String) {
    ctx.warnings.push(WarningLevel::Warning, code::unknown, message);
}

/// Reports the VECTOR indexes that are unusable in the backup. They do not fail it, because the rows are complete
/// and a model is derived from them.
fn warn_of_damaged_models(ctx: &mut SessionContext, manifest: &Manifest) {
    for database in &manifest.databases {
        for table in database.tables.iter().map(|table| &table.info) {
            let indexes = table.indexes.iter();
            for index in
                indexes.filter(|index| index.vector_model().is_some_and(|model| model.get().is_none()))
            {
                let message = format!(
                    "the backup has all rows of {}.{}, but not the damaged model of its VECTOR index {}; rebuild \
                     the index with ALTER TABLE ... ALTER INDEX ... REBUILD",
                    database.info.name, table.name, index.name
                );
                warn(ctx, message);
            }
        }
    }
}

/// Turns off the TTL of each restored table, because its rows are often restored to recover those that have expired.
fn disable_expiry(ctx: &mut SessionContext, manifest: &mut Manifest) {
    for database in &mut manifest.databases {
        for table in database.tables.iter_mut().map(|table| &mut table.info) {
            if let Some(expiry) = table.expiry.as_mut().filter(|expiry| expiry.is_enabled) {
                expiry.is_enabled = false;
                let name = format!("{}.{}", database.info.name, table.name);
                warn(
                    ctx,
                    format!("{name} is restored with TTL_ENABLE = 'OFF', so that its expired rows stay"),
                );
            }
        }
    }
}

/// Chooses the base of an incremental backup taken at `snapshot`: the earlier backup whose data files it
/// reuses. Returns the base's snapshot timestamp. The base is the backup at `named` if given, otherwise the
/// newest backup in the destination, if there is one.
async fn follows(
    storage: &ilmenite_objstore::ObjectStorage,
    named: Option<Timestamp>,
    snapshot: Timestamp,
    cancel: &tokio_util::sync::CancellationToken,
) -> std::result::Result<Option<Timestamp>, BackupError> {
    match Manifest::read(storage, None, cancel).await {
        Err(BackupError::Missing) if named.is_none() => Ok(None),
        Ok(newest) if newest.snapshot >= snapshot => Err(BackupError::Refused(format!(
            "the destination already has a backup at timestamp {}; an incremental backup needs a later \
             snapshot",
            newest.snapshot
        ))),
        newest if named.is_none() => Ok(Some(newest?.snapshot)),
        _ => Ok(Some(Manifest::read(storage, named, cancel).await?.snapshot)),
    }
}

fn summary(ctx: &SessionContext, place: &str, manifest: &Manifest, task: &Task) -> Result<RowSet> {
    let at = |ms: Option<u64>| maybe_datetime(ms.map(Timestamp::from_millis), &ctx.vars.time_zone);
    let mut answer = RowSet::new(vec![
        text_column("Destination", 255),
        uint_column("Size"),
        uint_column("BackupTS"),
        datetime_column("Queue Time"),
        datetime_column("Execution Time"),
    ]);
    answer.rows.push(vec![
        Datum::text(place),
        Datum::UInt(manifest.stored_bytes()),
        Datum::UInt(manifest.snapshot.0),
        at(Some(task.create_time_ms))?,
        at(task.start_time_ms)?,
    ]);
    Ok(answer)
}

async fn restore(
    ctx: &mut SessionContext,
    backup: &Backup,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    ctx.check(Privilege::RestoreAdmin, "", "")?;
    ctx.check_writable()?;
    ctx.table_locks.check_none()?;
    let mut scope = scope(ctx, &backup.of)?;
    let storage = open_storage(ctx, &backup.uri, StorageAccess::Read, Error::restore_failed).await?;
    let (mut manifest, source) = RestoreSource::open(ctx, backup, &storage, &scope).await?;
    if backup.to.is_none() {
        dependencies::add_missing_sequences(&ctx.engine.catalog.view(), &manifest, &mut scope);
    }
    choose(&mut manifest, &scope).map_err(|error| failed(ctx, Transfer::Restore, error))?;
    let is_rolled_forward = matches!(source, RestoreSource::BinaryLog(_));
    file_history::choose(ctx, &mut manifest, &scope, is_rolled_forward).await?;
    let settings = settings::choose(ctx, backup, &mut manifest, is_rolled_forward).await?;
    rename(ctx, backup, &mut manifest)?;
    check_restorable(ctx, &manifest)?;
    let tables = manifest.tables().map(|table| &table.info).collect();
    ilmenite_alter::check_version_for_tables(&ctx.engine.catalog, tables).await?;
    check_absent(&ctx.engine.catalog.view(), &manifest)?;
    dependencies::check(ctx, &manifest)?;
    warn_of_damaged_models(ctx, &manifest);
    disable_expiry(ctx, &mut manifest);
    programs::omit_existing(ctx, &mut manifest)?;
    free_constraint_names(ctx, &mut manifest);
    programs::free_trigger_names(ctx, &mut manifest);

    let (claimed, ids) = source.claim_ids(ctx, &manifest).await?;
    let done = source
        .load(ctx, backup, &storage, &mut manifest, (&claimed, &ids))
        .await;
    let task: Result<_> = async {
        let task = done?;
        manifest.save_models(&ctx.engine.catalog).await?;
        let statement = DdlStatement::AdoptTables(Box::new(adopt(&manifest, &ids)));
        submit_and_wait(ctx, statement).await.map(|()| task)
    }
    .await;
    if let Ok(task) = &task
        && let Err(error) = ctx.engine.node.backups.note_adopted(task.id).await
    {
        tracing::warn!(%error, "cannot record that the restore finished; SHOW RESTORES will report it as finished only while \
             the restored tables exist");
    }
    if task.is_ok()
        && let Err(error) = count_rows(ctx, &manifest, &ids).await
    {
        // A failure to schedule auto-analyze is only a warning, because the tables have already been
        // restored.
        tracing::warn!(%error, "cannot schedule auto-analyze for the restored tables; they will be analyzed after they are \
             next modified");
    }
    match task {
        Ok(task) => {
            settings.store(ctx).await?;
            summary(ctx, storage.redacted_uri(), &manifest, &task)?
                .send(sink)
                .await
        }
        Err(error) => {
            claimed.discard(&ctx.engine.catalog).await;
            Err(error)
        }
    }
}

/// Counts all rows of the restored tables as newly written, so that auto-analyze gathers their statistics
/// soon.
async fn count_rows(ctx: &SessionContext, manifest: &Manifest, ids: &TableIdMapping) -> Result<()> {
    let (engine, view) = (&ctx.engine, ctx.engine.catalog.view());
    for id in manifest.tables().filter_map(|table| ids.of(table.info.id)) {
        if let Some(table) = view.table_by_id(id) {
            let rows = engine.known_tables.get(&engine.store, table).await?.rows;
            engine.written_rows.add(&[(id, rows as u64)]);
        }
    }
    Ok(())
}

/// Removes from the manifest all databases, tables and programs that are not to be restored.
fn choose(manifest: &mut Manifest, scope: &BackupScope) -> std::result::Result<(), BackupError> {
    let known = manifest.databases.iter();
    scope.check_known(
        known.map(|database| (&database.info, database.tables.iter().map(|table| &table.info))),
    )?;
    manifest.databases.retain_mut(|database| {
        let name = &database.info.name.lower;
        database
            .tables
            .retain(|table| scope.has_table(name, &table.info.name.lower));
        database.programs.retain(|_| scope.has_whole_databases());
        scope.has_database(name)
    });
    Ok(())
}

/// Checks that the user may create the objects in the backup. The manifest is untrusted, because anyone who
/// can write to the storage can forge it. A view or stored program with another definer therefore requires
/// SUPER, as its CREATE statement does.
fn check_restorable(ctx: &SessionContext, manifest: &Manifest) -> Result<()> {
    for database in &manifest.databases {
        // Reject a restore into a virtual schema such as `information_schema`. The exception is `mysql`,
        // which is treated as an ordinary database, as in CREATE TABLE.
        if virtual_schema(&database.info.name.lower).is_some_and(|name| name != "mysql") {
            return Err(Error::db_access_denied(&ctx.user, &ctx.host, &database.info.name));
        }
        let programs = programs::definitions(database);
        let views = database
            .tables
            .iter()
            .filter_map(|table| table.info.view.as_ref());
        let mut definers = views
            .map(|view| &view.definer)
            .chain(programs.iter().map(|program| &program.context.definer));
        definers.try_for_each(|definer| check_definer(ctx, definer))?;
        for program in &programs {
            program.check_text(&database.info.name)?;
        }
    }
    Ok(())
}

fn check_absent(view: &SchemaView, manifest: &Manifest) -> Result<()> {
    for database in &manifest.databases {
        let name = &database.info.name;
        let there = database
            .tables
            .iter()
            .find(|table| view.table(&name.lower, &table.info.name.lower).is_some());
        if let Some(table) = there {
            return Err(Error::table_exists(format!("{name}.{}", table.info.name)));
        }
    }
    Ok(())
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
