//! Copies databases that are being written to, and makes the copy consistent by replaying the source's log.
//!
//! 1. [`prepare`] reads the position G0, creates the tables, and starts to spool the log from G0. Every
//!    transaction before G0 is visible to the copy, once those in `prepared_xa` have ended.
//! 2. [`copy()`] reads each table in short transactions, and then reads the position G1.
//! 3. [`catch_up`] replays the log up to G1 as puts and deletes by primary key. A row that changed during the
//!    copy thus ends with its last image, whichever version the copy saw. From G1 on, the log is applied
//!    strictly.
//!
//! Such a replay cannot identify a row without a primary key, repeat a cascade, or tolerate a unique index.
//! The tables concerned are copied from exact snapshots instead, and their earlier events are skipped.
//!
//! The replay is also wrong across a schema change, because the copy may have read the table after it. The
//! applier therefore detaches such a table, and `recopy` takes it through the same steps again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ilmenite_base::counted;
use ilmenite_catalog::TableId;
use ilmenite_error::{Error, Result, code};
use ilmenite_replica::{CatchUp, Filter, Position, SourceInfo, TableKey, TableStart, Threads, source_info};

use crate::context::JobContext;
use crate::copy::{self, MAX_LOCK_TIME, Snapshot, has_snapshots, wait_for_writers};
use crate::definitions::{self, ObjectCreator, drop_object, table_hash};
use crate::job::{MigrationJob, ObjectName, Phase, is_about_object, refused};
use crate::object::{ACCOUNT, MigrationObject, ObjectState, VIEW};
use crate::run::Run;
use crate::source_server::Flavor;
use crate::{accounts, indexes, prepared_xa, programs};

const MISSING_OBJECT: [u16; 2] = [code::no_such_table, code::unknown_database];
const WAIT_SLICE: Duration = Duration::from_secs(5);

/// Stops following, and drops the tables, views and programs that the job has created.
pub(crate) async fn discard_copy(run: &Run) -> Result<()> {
    copy::cancel_imports(run).await?;
    run.context.channel.stop(Threads::Both).await?;
    let mut objects = run.objects().await?;
    objects.retain(|object| object.kind != ACCOUNT);
    let mut session = run.context.session().await?;
    fail::fail_point!("migrate::discarding");
    for object in &objects {
        drop_object(&mut *session, object).await?;
    }
    // The tables stay read-only until they are gone, because a write to them would be lost.
    run.context.channel.release().await?;
    let ddl = &run.context.services.ddl;
    let mut skipped = ddl.skipped_objects().await?;
    skipped.retain(|object| run.context.request.includes(&object.database));
    ddl.change_skipped(&skipped, &[]).await?;
    run.write(|job| job.copy_end = None, &[], &objects).await
}

/// Returns the filter that follows the job's databases, without the tables that were not migrated.
pub(crate) fn filter(context: &JobContext, objects: &[MigrationObject]) -> Filter {
    let tables = objects.iter().filter(|object| object.has_rows());
    let (mut absent, present): (Vec<_>, Vec<_>) =
        tables.partition(|table| table.state == ObjectState::Failed);
    // The filter ignores case, so it must not exclude a migrated table along with an absent one.
    let present = BTreeSet::from_iter(present.iter().map(|table| table.name.key()));
    absent.retain(|table| !present.contains(&table.name.key()));
    Filter {
        do_databases: context.request.databases.clone(),
        ignore_tables: absent
            .iter()
            .map(|table| (table.name.database.clone(), table.name.name.clone()))
            .collect(),
        ..Filter::default()
    }
}

/// Points the replica at the source, and makes the followed tables read-only without applying anything yet.
pub(crate) async fn protect_tables(
    context: &JobContext,
    objects: &[MigrationObject],
    info: &SourceInfo,
    from: Position,
) -> Result<()> {
    let options = context.source.channel_options(info.gtid_mode)?;
    let channel = &context.channel;
    channel.configure(options, filter(context, objects), from).await?;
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
    let start = context.source.position(&mut creator.source).await?;
    fail::fail_point!("migrate::start_read");
    // The definitions are read after G0, so the log has every later change.
    let mut objects = definitions::list(&mut creator.source, &context.request.databases).await?;
    definitions::fail_case_duplicates(&mut objects, &context.services.catalog.view());
    // Only MySQL's GTID set, and any position of Ilmenite, is known to contain only visible transactions.
    let is_visible = match context.source.flavor {
        Flavor::MySql => info.gtid_mode,
        flavor => flavor == Flavor::Ilmenite,
    };
    crate::sequences::create(run, &mut creator, &mut objects).await?;
    create_tables(run, &mut creator, &mut objects, is_visible).await?;
    // A view may call a function.
    programs::copy(run, MigrationObject::is_routine).await?;
    create_views(context, &mut creator, &mut objects).await?;
    indexes::defer(run, objects.clone()).await?;
    programs::copy(run, MigrationObject::is_program).await?;
    // A grant on a table needs the table.
    accounts::copy(run).await?;
    protect_tables(context, &objects, &info, start).await?;
    context.channel.start(Threads::Receiver).await?;
    prepared_xa::wait(run).await?;
    let copy_start = context
        .source
        .position(&mut context.source.connect().await?)
        .await?;
    run.update(move |job| {
        job.enter(Phase::Copying);
        job.copy_start = Some(copy_start);
    })
    .await
}

/// Stores the objects, and creates the tables among them. Unless the start
/// position `is_visible`, it also waits until readers see the transactions before that position.
pub(crate) async fn create_tables(
    run: &Run,
    creator: &mut ObjectCreator<'_>,
    objects: &mut Vec<MigrationObject>,
    is_visible: bool,
) -> Result<()> {
    run.write(|_| {}, objects, &[]).await?;
    let mut dropped = Vec::new();
    for table in objects.iter_mut().filter(|table| table.is_migrated_table()) {
        let read = async {
            if !is_visible {
                wait_for_writers(&mut creator.source, std::slice::from_ref(&table.name)).await?;
            }
            definitions::of_table(&mut creator.source, &table.name).await
        };
        let created = match read.await {
            Ok(definition) => {
                table.definition = table_hash(&definition);
                creator.create(table, &definition).await
            }
            Err(error) if error.code == code::no_such_table => {
                dropped.push(table.clone());
                Ok(())
            }
            Err(error) => Err(error),
        };
        match created {
            Err(error) if is_about_object(&error) => table.fail(&error.message),
            other => other?,
        }
    }
    objects.retain(|object| !dropped.contains(object));
    run.write(|_| {}, objects, &dropped).await
}

pub(crate) async fn create_views(
    context: &JobContext,
    creator: &mut ObjectCreator<'_>,
    objects: &mut [MigrationObject],
) -> Result<()> {
    creator.create_views(objects).await?;
    for view in objects
        .iter()
        .filter(|view| view.kind == VIEW && view.state == ObjectState::Failed)
    {
        indexes::record_skipped_view(context, view).await?;
    }
    Ok(())
}

/// Returns whether the definition of one of the tables is no longer the one that was copied.
async fn has_changed(context: &JobContext, tables: &[MigrationObject]) -> Result<bool> {
    let mut conn = context.source.connect().await?;
    for table in tables {
        match definitions::of_table(&mut conn, &table.name).await {
            Ok(definition) if table_hash(&definition) == table.definition => {}
            Err(error) if !MISSING_OBJECT.contains(&error.code) => return Err(error),
            _ => return Ok(true),
        }
    }
    Ok(false)
}

pub(crate) async fn copy(run: &Run) -> Result<()> {
    copy_tables(run).await?;
    let source = &run.context.source;
    let end = source.position(&mut source.connect().await?).await?;
    run.update(move |job| {
        job.enter(Phase::CatchingUp);
        job.copy_end = Some(end);
    })
    .await
}

/// Fills the tables that have no rows yet. A table whose definition has changed on the source stays unfinished.
pub(crate) async fn copy_tables(run: &Run) -> Result<()> {
    let context = &run.context;
    context.channel.start(Threads::Receiver).await?;
    // A unit is a group of tables that share an exact snapshot, or a single other table.
    let mut groups: BTreeMap<TableId, Vec<MigrationObject>> = BTreeMap::new();
    let mut units = Vec::new();
    for table in run
        .objects()
        .await?
        .into_iter()
        .filter(MigrationObject::lacks_rows)
    {
        match table.snapshot_group {
            Some(group) => groups.entry(group).or_default().push(table),
            None => units.push(vec![table]),
        }
    }
    units.extend(groups.into_values());
    for mut unit in units {
        check_receiver(context).await?;
        if !has_changed(context, &unit).await? {
            match copy_unit(run, &mut unit).await {
                Ok(()) => continue,
                Err(error) if !is_about_object(&error) => return Err(error),
                // The table was truncated, rebuilt or replaced after its snapshot began.
                Err(error) if [code::table_changed, code::no_such_table].contains(&error.code) => {}
                Err(_) if has_changed(context, &unit).await? => {}
                Err(error) => return Err(error),
            }
        }
        copy::cancel_imports(run).await?;
    }
    Ok(())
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
    let names: Vec<ObjectName> = tables.iter().map(|table| table.name.clone()).collect();
    let needs_snapshot = tables.iter().any(|table| table.snapshot_group.is_some());
    let needs_lock =
        needs_snapshot && !has_snapshots(&mut context.source.connect().await?, &names[0]).await?;
    let exact = match (needs_snapshot, needs_lock) {
        (_, true) => Some(Snapshot::under_lock(&context.source, &names).await?),
        (true, _) => Some(Snapshot::at_position(&context.source, &names, context.request.threads).await?),
        _ => None,
    };
    let (snapshot, position) = exact.unzip();
    for table in &mut *tables {
        let limit = if needs_lock { MAX_LOCK_TIME } else { Duration::MAX };
        let copying = copy::copy_table(run, &mut *session, table, snapshot.as_ref());
        let copied = match tokio::time::timeout(limit, copying).await {
            Ok(copied) => copied,
            Err(_) => {
                copy::cancel_imports(run).await?;
                Err(refused(format!(
                    "its engine has no snapshots, and its copy has blocked writers for {} s; convert it to \
                     InnoDB or give it a primary key",
                    limit.as_secs()
                )))
            }
        };
        copied.map_err(|mut error| {
            error.message = format!("{}: {}", table.name, error.message);
            error
        })?;
    }
    for table in &mut *tables {
        table.snapshot_position = position.clone();
        table.set(
            ObjectState::Copied,
            format!("{} copied", counted(table.rows, "row")),
        );
    }
    fail::fail_point!("migrate::table_imported");
    run.write(|job| job.error = None, tables, &[]).await
}

pub(crate) async fn catch_up(run: &Run, job: &MigrationJob) -> Result<()> {
    // The user may have named a table because its events stop the applier.
    run.context
        .channel
        .detach(
            &job.recopy.requested,
            &filter(&run.context, &run.objects().await?),
        )
        .await?;
    replay(run, job, None).await?;
    run.enter(Phase::Indexing).await
}

/// Applies the log to the `copied` tables, or else to all, and leaves the applier stopped at the end of the
/// copy. The tables whose copy is unfinished are detached.
pub(crate) async fn replay(
    run: &Run,
    job: &MigrationJob,
    mut copied: Option<BTreeSet<TableKey>>,
) -> Result<()> {
    let (channel, objects) = (&run.context.channel, run.objects().await?);
    let end = job
        .copy_end
        .as_ref()
        .ok_or_else(|| Error::bug("the migration did not record the binary log position after its copy"))?;
    run.report("applying the changes that were made during the copy")
        .await?;
    let unfinished = objects.iter().filter(|table| table.lacks_rows());
    let unfinished: BTreeSet<TableKey> = unfinished.map(|table| table.name.key()).collect();
    channel
        .detach(&unfinished, &filter(&run.context, &objects))
        .await?;
    if let Some(copied) = &mut copied {
        copied.retain(|table| !unfinished.contains(table));
    }
    let start = |table: &MigrationObject| {
        Some(TableStart {
            database: table.name.database.clone(),
            table: table.name.name.clone(),
            position: table.snapshot_position.clone()?,
        })
    };
    let catch_up = CatchUp {
        copy_start: job.copy_start.clone(),
        idempotent_until: Some(end.clone()),
        table_starts: objects.iter().filter_map(start).collect(),
        tables: copied,
    };
    channel.begin_catch_up(catch_up).await?;
    fail::fail_point!("migrate::catching_up");
    wait_for_applier(&run.context, end).await
}

pub(crate) async fn wait_for_applier(context: &JobContext, position: &Position) -> Result<()> {
    while context
        .channel
        .wait_for_attached(position, WAIT_SLICE)
        .await?
        .is_none()
    {}
    Ok(())
}
