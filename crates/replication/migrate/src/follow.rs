//! Copies databases that are being written to, and makes the copy consistent by replaying the source's log.
//!
//! 1. [`prepare`] creates the tables, reads the position G0 and starts to spool the log from there. Every
//!    transaction before G0 is visible to the copy.
//! 2. [`copy()`] reads each table in short transactions, and then reads the position G1.
//! 3. [`catch_up`] replays the log up to G1 as puts and deletes by primary key. A row that changed during the
//!    copy thus ends with its last image, whichever version the copy saw. From G1 on, the log is applied
//!    strictly.
//!
//! Such a replay cannot identify a row without a primary key, repeat a cascade, or tolerate a unique index.
//! The tables concerned are copied from exact snapshots instead, and their earlier events are skipped.
//!
//! The replay is also wrong across a schema change, because the copy may have read the table after it. A
//! schema change before G1 therefore restarts the copy.

use std::collections::BTreeMap;
use std::time::Duration;

use ilmenite_catalog::TableId;
use ilmenite_error::{Error, Result, code};
use ilmenite_replica::{CatchUp, Filter, Position, SourceInfo, TableStart, Threads, source_info};

use crate::context::JobContext;
use crate::copy::{self, Snapshot, wait_for_writers};
use crate::definitions::{self, ObjectCreator, drop_object, table_hash};
use crate::job::{MigrationJob, ObjectName, Phase, is_about_object, refused};
use crate::object::{ACCOUNT, MigrationObject, ObjectState, TABLE, VIEW};
use crate::run::Run;
use crate::source_server::Flavor;
use crate::{accounts, indexes, programs};

/// The number of times that schema changes on the source may restart the copy before the job stops.
const MAX_RESTARTS: u32 = 3;
const WAIT_SLICE: Duration = Duration::from_secs(5);

/// Stops following, and drops the tables, views and programs that the job has created.
pub(crate) async fn discard_copy(run: &Run) -> Result<()> {
    copy::cancel_imports(run).await?;
    run.context.channel.release().await?;
    let mut objects = run.objects().await?;
    objects.retain(|object| object.kind != ACCOUNT);
    let mut session = run.context.session().await?;
    for object in &objects {
        drop_object(&mut *session, object).await?;
    }
    let ddl = &run.context.services.ddl;
    let mut skipped = ddl.skipped_objects().await?;
    skipped.retain(|object| run.context.request.databases.contains(&object.database));
    ddl.change_skipped(&skipped, &[]).await?;
    run.write(|job| job.copy_end = None, &[], &objects).await
}

/// Points the replica at the source, and makes the followed tables read-only without applying anything yet.
pub(crate) async fn protect_tables(
    context: &JobContext,
    objects: &[MigrationObject],
    info: &SourceInfo,
    from: Position,
) -> Result<()> {
    let absent = objects
        .iter()
        .filter(|object| object.has_rows() && object.state == ObjectState::Failed);
    let filter = Filter {
        do_databases: context.request.databases.clone(),
        ignore_tables: absent
            .map(|table| (table.name.database.clone(), table.name.name.clone()))
            .collect(),
        ..Filter::default()
    };
    let options = context.source.channel_options(info.gtid_mode)?;
    let channel = &context.channel;
    channel.configure(options, filter, from).await?;
    channel.protect_tables().await?;
    context.wait_for_nodes().await
}

pub(crate) async fn prepare(run: &Run) -> Result<()> {
    let context = &run.context;
    discard_copy(run).await?;
    run.report("creating the tables").await?;
    let mut creator = ObjectCreator::open(run).await?;
    let info = source_info(&mut creator.source).await?;
    // The tables are protected before they exist, so that no client can write to them at any time.
    protect_tables(context, &[], &info, Position::default()).await?;
    creator.create_databases().await?;
    accounts::copy(run).await?;
    let mut objects = definitions::list(&mut creator.source, &context.request.databases).await?;
    run.write(|_| {}, &objects, &[]).await?;
    for table in &mut objects {
        if table.is_migrated_table() {
            match create_table(&mut creator, table).await {
                Ok(()) => {}
                Err(error) if is_about_object(&error) => table.fail(&error.message),
                Err(error) => return Err(error),
            }
        }
    }
    indexes::defer(context, &mut objects).await?;
    run.write(|_| {}, &objects, &[]).await?;
    // A view may call a function.
    programs::copy(run, MigrationObject::is_routine).await?;
    creator.create_views(&mut objects).await?;
    for view in &objects {
        if view.kind == VIEW && view.state == ObjectState::Failed {
            indexes::record_skipped_view(context, view).await?;
        }
    }
    let start = context.source.position(&mut creator.source).await?;
    // Only MySQL's GTID set, and any position of Ilmenite, is known to contain only visible transactions.
    let is_visible = match context.source.flavor {
        Flavor::MySql => info.gtid_mode,
        flavor => flavor == Flavor::Ilmenite,
    };
    if !is_visible {
        let tables = objects
            .iter()
            .filter(|table| table.is_migrated_table() && table.snapshot_group.is_none());
        let tables: Vec<ObjectName> = tables.map(|table| table.name.clone()).collect();
        wait_for_writers(&mut creator.source, &tables).await?;
    }
    // A schema change that precedes G0 is not in the spooled log.
    if let Some(table) = changed_table(context, &objects, true).await? {
        return restart(run, &changed(&table)).await;
    }
    // The programs are read after G0, so the log has every later change. Replaying one twice is harmless.
    programs::copy(run, MigrationObject::is_program).await?;
    protect_tables(context, &objects, &info, start).await?;
    context.channel.start(Threads::Receiver).await?;
    run.enter(Phase::Copying).await
}

async fn create_table(creator: &mut ObjectCreator<'_>, table: &mut MigrationObject) -> Result<()> {
    let definition = definitions::of_table(&mut creator.source, &table.name).await?;
    table.definition = table_hash(&definition);
    creator.create(table, &definition).await
}

/// Returns a table whose definition on the source is no longer the one that was copied. With `includes_new`,
/// a table or view that has been created or dropped since counts too.
async fn changed_table(
    context: &JobContext,
    objects: &[MigrationObject],
    includes_new: bool,
) -> Result<Option<ObjectName>> {
    let mut conn = context.source.connect().await?;
    if includes_new {
        let names = |objects: &[MigrationObject]| {
            let listed = objects
                .iter()
                .filter(|object| [TABLE, VIEW].contains(&object.kind.as_str()));
            std::collections::BTreeSet::from_iter(listed.map(|object| object.name.clone()))
        };
        let now = names(&definitions::list(&mut conn, &context.request.databases).await?);
        if let Some(table) = now.symmetric_difference(&names(objects)).next() {
            return Ok(Some(table.clone()));
        }
    }
    for table in objects {
        if !table.is_migrated_table() {
            continue;
        }
        match definitions::of_table(&mut conn, &table.name).await {
            Ok(definition) if table_hash(&definition) == table.definition => {}
            Err(error) if error.code != code::no_such_table => return Err(error),
            _ => return Ok(Some(table.name.clone())),
        }
    }
    Ok(None)
}

fn changed(table: &ObjectName) -> String {
    format!("the definition of {table} has changed on the source")
}

/// Begins the copy again because of the schema change that `reason` describes.
async fn restart(run: &Run, reason: &str) -> Result<()> {
    tracing::warn!(
        migration = run.id,
        reason,
        "restarting the copy after a schema change"
    );
    let restarts = run.job().await?.restarts + 1;
    run.update(move |job| {
        job.enter(Phase::Preparing);
        job.restarts = restarts;
    })
    .await?;
    match restarts > MAX_RESTARTS {
        true => Err(refused(format!(
            "schema changes on the source have restarted the copy {restarts} times, so suspend them; the \
             last reason was: {reason}"
        ))),
        false => Ok(()),
    }
}

/// Restarts the copy if a schema change on the source explains `error`.
async fn restart_or_fail(run: &Run, error: Error) -> Result<()> {
    if is_about_object(&error)
        && let Some(table) = changed_table(&run.context, &run.objects().await?, false).await?
    {
        return restart(run, &changed(&table)).await;
    }
    Err(error)
}

pub(crate) async fn copy(run: &Run) -> Result<()> {
    let context = &run.context;
    context.channel.start(Threads::Receiver).await?;
    // A unit is a group of tables that share an exact snapshot, or a single other table.
    let mut groups: BTreeMap<TableId, Vec<MigrationObject>> = BTreeMap::new();
    let mut units = Vec::new();
    for table in run.objects().await? {
        match table.snapshot_group {
            _ if !table.is_migrated_table() || table.state == ObjectState::Copied => {}
            Some(group) => groups.entry(group).or_default().push(table),
            None => units.push(vec![table]),
        }
    }
    units.extend(groups.into_values());
    for mut unit in units {
        check_receiver(context).await?;
        if let Some(table) = changed_table(context, &unit, false).await? {
            return restart(run, &changed(&table)).await;
        }
        if let Err(error) = copy_unit(run, &mut unit).await {
            return restart_or_fail(run, error).await;
        }
    }
    let end = context
        .source
        .position(&mut context.source.connect().await?)
        .await?;
    let objects = run.objects().await?;
    if let Some(table) = changed_table(context, &objects, false).await? {
        return restart(run, &changed(&table)).await;
    }
    if let Some(table) = new_exact_table(context, &objects).await? {
        return restart(run, &format!("{table} was created on the source")).await;
    }
    run.update(move |job| {
        job.enter(Phase::CatchingUp);
        job.copy_end = Some(end);
    })
    .await
}

/// Returns a table that was created during the copy, and whose events cannot be replayed as puts and deletes.
async fn new_exact_table(context: &JobContext, objects: &[MigrationObject]) -> Result<Option<ObjectName>> {
    let mut conn = context.source.connect().await?;
    for table in definitions::list(&mut conn, &context.request.databases).await? {
        if table.kind == TABLE
            && !objects
                .iter()
                .any(|known| known.name == table.name && known.kind == TABLE)
        {
            let definition = definitions::of_table(&mut conn, &table.name).await?;
            let cascades = [" CASCADE", " SET NULL"]
                .iter()
                .any(|action| definition.contains(action));
            if cascades || !definition.contains("PRIMARY KEY (") {
                return Ok(Some(table.name));
            }
        }
    }
    Ok(None)
}

/// Fails if the log is no longer being spooled, so that the job does not copy for hours in vain.
async fn check_receiver(context: &JobContext) -> Result<()> {
    let status = context.channel.status().await?;
    let status =
        status.ok_or_else(|| refused("the replica was reset; cancel the migration and start again"))?;
    match status.receiver_error {
        Some(error) if !status.config.receive => Err(refused(error.message)),
        _ => Ok(()),
    }
}

async fn copy_unit(run: &Run, tables: &mut [MigrationObject]) -> Result<()> {
    let context = &run.context;
    let mut session = context.session().await?;
    let exact = match tables.iter().any(|table| table.snapshot_group.is_some()) {
        true => {
            let names: Vec<ObjectName> = tables.iter().map(|table| table.name.clone()).collect();
            Some(Snapshot::at_position(&context.source, &names, context.request.threads).await?)
        }
        false => None,
    };
    let (snapshot, position) = exact.unzip();
    for table in &mut *tables {
        let copied = copy::copy_table(run, &mut *session, table, snapshot.as_ref()).await;
        copied.map_err(|mut error| {
            error.message = format!("{}: {}", table.name, error.message);
            error
        })?;
    }
    for table in &mut *tables {
        table.snapshot_position = position.clone();
        table.set(ObjectState::Copied, format!("{} rows copied", table.rows));
    }
    run.write(|job| job.error = None, tables, &[]).await
}

/// Applies the log up to the end of the copy, and leaves the applier stopped there.
pub(crate) async fn catch_up(run: &Run, job: &MigrationJob) -> Result<()> {
    let context = &run.context;
    let end = job
        .copy_end
        .clone()
        .ok_or_else(|| Error::bug("the migration did not record the binary log position after its copy"))?;
    let objects = run.objects().await?;
    run.report("applying the changes that were made during the copy")
        .await?;
    match apply_until(context, &objects, end).await {
        Ok(()) => run.enter(Phase::Indexing).await,
        // The applier stops with this code at a schema change that the copy may already have seen.
        Err(error) if error.code == code::table_changed => restart(run, &error.message).await,
        Err(error) => Err(error),
    }
}

async fn apply_until(context: &JobContext, objects: &[MigrationObject], end: Position) -> Result<()> {
    let channel = &context.channel;
    if channel.applied().await?.has_reached(&end) {
        return Ok(());
    }
    let start = |table: &MigrationObject| {
        Some(TableStart {
            database: table.name.database.clone(),
            table: table.name.name.clone(),
            position: table.snapshot_position.clone()?,
        })
    };
    let catch_up = CatchUp {
        idempotent_until: Some(end.clone()),
        table_starts: objects.iter().filter_map(start).collect(),
    };
    channel.stop(Threads::Applier).await?;
    channel.set_catch_up(catch_up).await?;
    channel.set_until(Some(end.clone())).await?;
    channel.start(Threads::Both).await?;
    while channel.wait_for(&end, WAIT_SLICE).await?.is_none() {}
    Ok(())
}
