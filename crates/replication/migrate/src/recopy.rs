//! Copies some tables again while the others keep following.
//!
//! A *round* takes the tables that the user has named and those that the applier has detached through the
//! steps of `follow`. Its position G0 is the applier's, which returns there after the copy. A table whose
//! definition changes during a round is detached again, and joins the next round. The first step can restart
//! a round from any state. At its end, `dependents` copies the triggers and views.

mod dependents;

use std::collections::BTreeSet;
use std::time::Duration;

use ilmenite_error::Result;
use ilmenite_replica::{SKIPPED_TABLE, TableKey, Threads, add_connected};
use mysql_async::Conn;

use crate::context::JobContext;
use crate::definitions::{self, ObjectCreator};
use crate::job::{MigrationJob, ObjectName, Phase, RecopyStep, interrupted, refused};
use crate::object::{INDEX, MigrationObject, ObjectState, SEQUENCE, VIEW};
use crate::run::Run;
use crate::source_server::{cell, query};
use crate::sql_text::literal;
use crate::{copy, follow, indexes};

/// The interval at which a following job looks for detached tables.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The number of consecutive rounds in which a table may need another one before the job stops.
const MAX_RESTARTS: u32 = 20;

/// Waits until the applier detaches a table.
pub(crate) async fn watch(run: &Run) -> Result<()> {
    let channel = &run.context.channel;
    channel.allow_detaching().await?;
    while channel.detached_tables().await?.is_empty() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    // The error of a verification or switch that the table has interrupted stays visible.
    run.update(|job| job.phase = Phase::Recopying).await
}

/// Ends the first copy or a round with the indexes and the objects that need them. The job then begins another
/// round if a table needs one, and otherwise follows the source.
pub(crate) async fn finish_copy(run: &Run, job: &MigrationJob) -> Result<()> {
    Box::pin(indexes::build(run)).await?;
    Box::pin(dependents::copy(run, &job.recopy)).await?;
    let detached = run.context.channel.detached_tables().await?;
    let mut failed = run.objects().await?;
    failed.retain(|object| object.state == ObjectState::Failed);
    run.update(move |job| {
        let finished = std::mem::take(&mut job.recopy.tables);
        job.restarts = if finished.is_disjoint(&detached) {
            0
        } else {
            job.restarts + 1
        };
        job.recopy.step = RecopyStep::Preparing;
        job.recopy.programs.clear();
        let is_done = detached.is_empty() && job.recopy.requested.is_empty();
        job.enter(if is_done {
            Phase::Following
        } else {
            Phase::Recopying
        });
        let failed = failed.iter().find(|object| is_record_of(object, &finished));
        job.error = failed.map(|object| format!("{}: {}", object.name, object.result));
    })
    .await
}

/// Runs the current step of a round.
pub(crate) async fn advance(run: &Run, job: &MigrationJob) -> Result<()> {
    let (channel, source) = (&run.context.channel, &run.context.source);
    let is_replaying = channel
        .config()
        .await?
        .is_some_and(|config| config.catch_up.tables.is_some());
    let next = match job.recopy.step {
        RecopyStep::Preparing => {
            Box::pin(prepare(run, job)).await?;
            RecopyStep::Copying
        }
        RecopyStep::Copying | RecopyStep::CatchingUp if !is_replaying && !channel.can_rewind().await? => {
            RecopyStep::Preparing
        }
        RecopyStep::Copying => {
            channel.start(Threads::Both).await?;
            Box::pin(follow::copy_tables(run)).await?;
            let mut conn = source.connect().await?;
            channel.stop(Threads::Applier).await?;
            let end = source.position(&mut conn).await?;
            if !end.has_reached(&channel.applied().await?) {
                return Err(interrupted(
                    "the source has not yet committed a transaction of its log",
                ));
            }
            run.update(move |job| job.copy_end = Some(end)).await?;
            RecopyStep::CatchingUp
        }
        RecopyStep::CatchingUp => {
            follow::replay(run, job, Some(job.recopy.tables.clone())).await?;
            RecopyStep::Indexing
        }
        RecopyStep::Indexing => return finish_copy(run, job).await,
    };
    run.update(move |job| job.recopy.step = next).await
}

fn is_table_or_view(object: &MigrationObject) -> bool {
    object.has_rows() || object.kind == VIEW || object.kind == SEQUENCE
}

/// Returns whether the record describes one of the tables, or an index of one.
fn is_record_of(record: &MigrationObject, tables: &BTreeSet<TableKey>) -> bool {
    let ObjectName { database, name } = &record.name;
    match name.rsplit_once('.') {
        Some((table, _)) if record.kind == INDEX => tables.contains(&TableKey::new(database, table)),
        _ => is_table_or_view(record) && tables.contains(&record.name.key()),
    }
}

/// Detaches the tables, and makes the filter include those that were not migrated before.
async fn detach(run: &Run, tables: &BTreeSet<TableKey>) -> Result<()> {
    let mut records = run.objects().await?;
    records.retain(|record| !is_record_of(record, tables));
    run.context
        .channel
        .detach(tables, &follow::filter(&run.context, &records))
        .await
}

/// Ends the round, and lets the other tables follow the source. The next round takes over its tables.
pub(crate) async fn abandon(run: &Run, job: &MigrationJob) -> Result<()> {
    copy::cancel_imports(run).await?;
    run.update(|job| job.recopy.step = RecopyStep::Preparing).await?;
    if run.context.channel.config().await?.is_none() {
        return Ok(());
    }
    detach(run, &(&job.recopy.tables | &job.recopy.requested)).await?;
    run.context.channel.end_catch_up().await
}

/// Chooses the tables of a round, sets its position G0, and creates the tables with their current definitions.
async fn prepare(run: &Run, job: &MigrationJob) -> Result<()> {
    let (context, channel) = (&run.context, &run.context.channel);
    abandon(run, job).await?;
    if job.restarts > MAX_RESTARTS
        && let Some(table) = channel.detached_tables().await?.first()
    {
        return Err(refused(format!(
            "schema changes on the source have restarted the copy of {table} {} times; suspend them, and \
             run ilmenite migrate recopy {table}",
            job.restarts
        )));
    }
    run.report("waiting for the replica to catch up").await?;
    let mut creator = ObjectCreator::open(run).await?;
    follow::wait_for_applier(context, &context.source.position(&mut creator.source).await?).await?;
    channel.stop(Threads::Applier).await?;
    channel.set_rewind_point().await?;
    let mut tables = channel.detached_tables().await?;
    add_connected(&mut tables, &cascades(context, &mut creator.source).await?);
    channel
        .detach(&tables, &channel.config().await?.unwrap_or_default().filter)
        .await?;
    let tables = channel.detached_tables().await?;
    channel.start(Threads::Both).await?;
    let round = tables.clone();
    run.update(move |job| {
        job.recopy.tables = round;
        job.recopy.programs.append(&mut job.recopy.requested);
        job.activity = "creating the tables".into();
    })
    .await?;

    let before = context.services.catalog.view();
    drop_tables(run, &tables).await?;
    let mut objects = definitions::list(&mut creator.source, &context.request.databases).await?;
    objects.retain(|object| is_record_of(object, &tables));
    definitions::fail_case_duplicates(&mut objects, &before);
    crate::sequences::create(run, &mut creator, &mut objects).await?;
    follow::create_tables(run, &mut creator, &mut objects, false).await?;
    follow::create_views(context, &mut creator, &mut objects).await?;
    indexes::defer(run, objects).await
}

/// Returns the child and the parent of each cascading foreign key on the source.
async fn cascades(context: &JobContext, source: &mut Conn) -> Result<Vec<[TableKey; 2]>> {
    let mut pairs = Vec::new();
    for database in &context.request.databases {
        let sql = format!(
            "SELECT TABLE_NAME, UNIQUE_CONSTRAINT_SCHEMA, REFERENCED_TABLE_NAME \
             FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE CONSTRAINT_SCHEMA = {} \
             AND (DELETE_RULE IN ('CASCADE', 'SET NULL') OR UPDATE_RULE IN ('CASCADE', 'SET NULL'))",
            literal(database)
        );
        for row in query(source, &sql).await? {
            pairs.push([
                TableKey::new(database, &cell(&row, 0)),
                TableKey::new(&cell(&row, 1), &cell(&row, 2)),
            ]);
        }
    }
    Ok(pairs)
}

/// Drops the tables and views on this server, and forgets what the job and the replica know about them.
async fn drop_tables(run: &Run, tables: &BTreeSet<TableKey>) -> Result<()> {
    let services = &run.context.services;
    let mut session = run.context.session().await?;
    services.catalog.refresh().await?;
    let view = services.catalog.view();
    for TableKey { database, table } in tables {
        if let Some(info) = view.table(database, table) {
            let kind = match (info.has_rows(), info.view.is_some()) {
                (true, _) => "TABLE",
                (_, true) => "VIEW",
                _ => "SEQUENCE",
            };
            session
                .query(&format!(
                    "DROP {kind} IF EXISTS {}",
                    ObjectName::new(database, table).quoted()
                ))
                .await?;
        }
    }
    let mut skipped = services.ddl.skipped_objects().await?;
    skipped.retain(|object| {
        let table = if ["VIEW", SKIPPED_TABLE].contains(&object.kind.as_str()) {
            &object.name
        } else {
            &object.table
        };
        tables.contains(&TableKey::new(&object.database, table))
    });
    services.ddl.change_skipped(&skipped, &[]).await?;
    let mut records = run.objects().await?;
    records.retain(|record| is_record_of(record, tables));
    run.write(|_| {}, &[], &records).await
}

/// Drops the tables whose new copy is not consistent yet, because the job is being cancelled.
pub(crate) async fn discard(run: &Run, job: &MigrationJob) -> Result<()> {
    let channel = &run.context.channel;
    channel.stop(Threads::Both).await?;
    let mut tables = channel.detached_tables().await?;
    if job.recopy.step != RecopyStep::Indexing {
        tables.extend(job.recopy.tables.clone());
    }
    drop_tables(run, &tables).await
}
