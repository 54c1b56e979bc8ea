//! The steps of a fall-back, which moves the writes from this server back to the old one.

use std::time::Duration;

use ilmenite_error::{Error, Result};
use ilmenite_replica::{Threads, source_info};
use tokio::time::Instant;

use super::cut_over::drop_reverse_account;
use super::old_server::OldServer;
use super::plan::{check_way_back, schema_changes};
use super::{boundary, counters, events, flush_reverse_stream, monitor, return_to};
use crate::context::JobContext;
use crate::findings::Findings;
use crate::follow::protect_tables;
use crate::job::{MigrationJob, ObjectName, Phase, refused};
use crate::run::Run;
use crate::verification;

/// Writes are stopped only when the old server has caught up with this one within this time.
const SMALL_LAG: Duration = Duration::from_secs(3);
/// Open transactions have this part of the time limit to end before their connections are closed.
const GRACE_DIVISOR: u32 = 10;
const JOB_POLL: Duration = Duration::from_millis(100);

pub(super) async fn drain(run: &Run, job: &MigrationJob) -> Result<()> {
    let context = &run.context;
    run.report("waiting for the old server to catch up").await?;
    let mut old = OldServer::control(run, job.switch.timeout_seconds).await?;
    if !old.write_mode().await?.read_only {
        return Err(refused(monitor::REOPENED));
    }
    // An earlier runner may have stopped the reverse stream.
    old.start_reverse().await?;
    loop {
        let began = Instant::now();
        flush_reverse_stream(context, &mut old, true).await?;
        if began.elapsed() < SMALL_LAG {
            break;
        }
    }
    run.report("comparing the definitions").await?;
    Findings(verification::definition_differences(context, job).await?).refuse_obstacles()?;
    boundary("migrate::fall_back::caught_up")?;
    run.report("stopping writes on this server").await?;
    let info = source_info(&mut old.conn).await?;
    // The receiver does not start before the position has been replaced by the final one.
    context.channel.stop(Threads::Both).await?;
    protect_tables(context, &[], &info, old.position().await?).await?;
    boundary("migrate::fall_back::closed")?;
    run.report("waiting for this server's open transactions to end")
        .await?;
    let grace = Duration::from_secs(job.switch.timeout_seconds) / GRACE_DIVISOR;
    tokio::select! {
        waited = wait_for_writers(context) => waited?,
        error = end_blockers(context, grace) => return Err(error),
    }
    events::disable_here(run).await?;
    run.report("waiting for the old server to apply the last transactions")
        .await?;
    flush_reverse_stream(context, &mut old, true).await?;
    if counters::send_back(context, &mut old.conn).await? {
        flush_reverse_stream(context, &mut old, true).await?;
    }
    boundary("migrate::fall_back::applied")?;
    // The old server may have received programs since the plan was made.
    let (current, mut findings) = (run.job().await?, Findings::default());
    check_way_back(context, &current, &mut old, &current.switch.events, &mut findings).await?;
    findings.refuse_obstacles()?;
    old.stop_reverse().await?;
    boundary("migrate::fall_back::stopped")?;
    protect_tables(context, &[], &info, old.position().await?).await
}

/// Waits for the transactions and schema changes that began before the tables became read-only.
async fn wait_for_writers(context: &JobContext) -> Result<()> {
    let catalog = &context.services.catalog;
    while !schema_changes(context).await?.is_empty() {
        tokio::time::sleep(JOB_POLL).await;
    }
    catalog.refresh().await?;
    let mut locks = Vec::new();
    for database in &context.request.databases {
        let view = catalog.view();
        let tables = view.tables(database).filter(|table| table.has_rows());
        locks.extend(tables.map(|table| ObjectName::new(database, &table.name.original).quoted() + " READ"));
    }
    if !locks.is_empty() {
        let mut session = context.session().await?;
        session
            .query(&format!("LOCK TABLES {}", locks.join(", ")))
            .await?;
        session.query("UNLOCK TABLES").await?;
    }
    Ok(())
}

/// Closes, after `grace`, the connections whose transactions block the tables. Those transactions can no
/// longer commit, and their row locks would stop the applier. Returns only with an error.
async fn end_blockers(context: &JobContext, grace: Duration) -> Error {
    tokio::time::sleep(grace).await;
    loop {
        if let Err(error) = kill_blockers(context).await {
            return error;
        }
        tokio::time::sleep(JOB_POLL).await;
    }
}

async fn kill_blockers(context: &JobContext) -> Result<()> {
    let (services, mut session) = (&context.services, context.session().await?);
    for blocker in services.ddl.blockers().await?.into_iter().map(|row| row.blocker) {
        let schema = services.catalog.view().schema_of(blocker.table_id).cloned();
        let mut databases = context.request.databases.iter();
        let is_migrated = schema.is_some_and(|it| databases.any(|name| name.to_lowercase() == it.name.lower));
        let connection = blocker.connection_id;
        if is_migrated && connection != 0 {
            tracing::warn!(
                connection,
                "closing a connection whose transaction blocks a fall-back"
            );
            // The connection may have ended meanwhile.
            drop(session.query(&format!("KILL {connection}")).await);
        }
    }
    Ok(())
}

pub(super) async fn open(run: &Run, job: &MigrationJob) -> Result<()> {
    boundary("migrate::fall_back::opening")?;
    run.report("opening the old server for writes").await?;
    let mut old = OldServer::control(run, job.switch.timeout_seconds).await?;
    old.end_reverse().await?;
    if let Some(former) = job.switch.former_mode {
        old.restore(former).await?;
    }
    boundary("migrate::fall_back::opened")?;
    // The reverse stream's restrictions must not apply to the changes that now come from the old server.
    drop_reverse_account(&run.context).await?;
    run.context.channel.start(Threads::Both).await?;
    boundary("migrate::fall_back::following")?;
    events::enable_on_source(&run.context, job, &mut old.conn).await?;
    run.update(|job| {
        job.switch = Default::default();
        job.enter(Phase::Following);
    })
    .await
}

pub(super) async fn revert(run: &Run, job: &MigrationJob) -> Result<()> {
    boundary("migrate::fall_back::reverting")?;
    if let Some(mut old) = monitor::find_reopened(&run.context).await {
        return monitor::yield_to(run, &mut old).await;
    }
    // The fall-back has not opened the old server, so this one can reopen even if the old one is down.
    run.context.channel.release().await?;
    events::enable_here(run, job).await?;
    let restarted = async {
        OldServer::control(run, job.switch.timeout_seconds)
            .await?
            .start_reverse()
            .await
    };
    let failure = restarted.await.err();
    boundary("migrate::fall_back::reverted")?;
    run.update(move |job| {
        if let Some((reason, error)) = job.error.as_mut().zip(failure) {
            *reason += &format!("; the reverse stream could not be restarted: {}", error.message);
        }
        return_to(job, Phase::CutOver);
    })
    .await
}
