//! The steps of a cut-over, which moves the writes from the source to this server.

use std::time::Duration;

use ilmenite_auth::quote::authorization;
use ilmenite_auth::{CACHING_SHA2, NATIVE};
use ilmenite_base::rng;
use ilmenite_error::Result;
use ilmenite_replica::{Position, Threads};
use mysql_async::Conn;

use super::old_server::{OldServer, ReverseSource};
use super::{binary_log, events, flush_reverse_stream, return_to};
use crate::accounts::{self, REVERSE_USER};
use crate::context::JobContext;
use crate::job::{MigrationJob, Phase, refused};
use crate::programs;
use crate::run::Run;
use crate::source_server::{cell, query};
use crate::sql_text::literal;
use crate::verification::forget_dropped;

/// Writes are stopped only when the replica has caught up with the source within this time.
const SMALL_LAG: Duration = Duration::from_secs(1);

pub(super) async fn drain(run: &Run, job: &MigrationJob) -> Result<()> {
    let (context, switch) = (&run.context, &job.switch);
    run.report("preparing the cut-over").await?;
    let mut old = OldServer::control(run, switch.timeout_seconds).await?;
    // An earlier runner may have begun the reverse stream. The two streams must never run together.
    old.end_reverse().await?;
    context.channel.start(Threads::Both).await?;
    accounts::copy(run).await?;
    forget_dropped(run).await?;
    programs::verify(run).await?;
    let password = format!("Il-{}", &rng::hex_id()[..28]);
    if switch.reverse.is_some() {
        run.update(|job| job.switch.is_reversed = true).await?;
        create_reverse_account(context, &password).await?;
    }
    run.report("waiting for the replica to catch up").await?;
    while context
        .channel
        .wait_for(&old.position().await?, SMALL_LAG)
        .await?
        .is_none()
    {}

    let mode = old.write_mode().await?;
    run.update(move |job| {
        job.switch.former_mode.get_or_insert(mode);
        job.activity = "stopping writes on the source".into();
    })
    .await?;
    events::stop_on_source(run, &mut old.conn).await?;
    old.stop_writes().await?;
    run.report("waiting for the source's open transactions to end")
        .await?;
    old.wait_for_transactions().await?;
    run.report("applying the source's last transactions").await?;
    let last = old.position().await?;
    while context.channel.wait_for(&last, SMALL_LAG).await?.is_none() {}
    context.channel.stop(Threads::Both).await?;
    raise_counters(context, &mut old.conn).await?;
    events::record_on_source(run, &mut old.conn).await?;
    check_no_writes(&mut old, &last).await?;

    if let Some((host, port)) = &switch.reverse {
        run.report(format!("making the source a replica of {host}:{port}"))
            .await?;
        let start = binary_log(context)?.current().await?;
        let source = ReverseSource {
            host,
            port: *port,
            password: &password,
            start: &start,
        };
        old.begin_reverse(source).await?;
        flush_reverse_stream(context, &mut old, false).await?;
    }
    Ok(())
}

/// Fails if the source has committed anything after `last`, as an account that is exempt from `read_only`
/// can.
async fn check_no_writes(old: &mut OldServer<'_>, last: &Position) -> Result<()> {
    match last.has_reached(&old.position().await?) && old.write_mode().await?.read_only {
        true => Ok(()),
        false => Err(refused(
            "the source still takes writes although it was made read-only; disconnect the clients that have \
             the SUPER privilege",
        )),
    }
}

/// Raises the AUTO_INCREMENT counters to the source's, which are also above the values of deleted rows and of
/// transactions that were rolled back.
async fn raise_counters(context: &JobContext, source: &mut Conn) -> Result<()> {
    let catalog = &context.services.catalog;
    catalog.refresh().await?;
    for database in &context.request.databases {
        let sql = format!(
            "SELECT TABLE_NAME, AUTO_INCREMENT FROM information_schema.TABLES \
             WHERE TABLE_SCHEMA = {} AND AUTO_INCREMENT > 1",
            literal(database)
        );
        for row in query(source, &sql).await? {
            let table = catalog
                .view()
                .table(database, &cell(&row, 0))
                .map(|table| table.id);
            if let Some((table, next)) = table.zip(cell(&row, 1).parse::<u64>().ok()) {
                catalog.rebase_auto_id(table, next - 1).await?;
            }
        }
    }
    Ok(())
}

async fn create_reverse_account(context: &JobContext, password: &str) -> Result<()> {
    drop_reverse_account(context).await?;
    let needs_sha2 = context.source.is_mysql_since((8, 0, 0));
    let plugin = if needs_sha2 { CACHING_SHA2 } else { NATIVE };
    let (account, password) = (authorization(REVERSE_USER, "%"), literal(password));
    let mut session = context.session().await?;
    let create =
        format!("CREATE USER {account} IDENTIFIED WITH {plugin} BY {password} PASSWORD EXPIRE NEVER");
    session.query(&create).await?;
    session
        .query(&format!("GRANT REPLICATION SLAVE ON *.* TO {account}"))
        .await?;
    Ok(())
}

pub(crate) async fn drop_reverse_account(context: &JobContext) -> Result<()> {
    let sql = format!("DROP USER IF EXISTS {}", authorization(REVERSE_USER, "%"));
    context.session().await?.query(&sql).await.map(drop)
}

pub(super) async fn open(run: &Run, job: &MigrationJob) -> Result<()> {
    run.context.channel.release().await?;
    run.context.wait_for_nodes().await?;
    events::enable_here(run, job).await?;
    let next = match job.switch.reverse {
        Some(_) => Phase::CutOver,
        None => Phase::Finished,
    };
    run.update(move |job| {
        job.switch.events.clear();
        job.enter(next);
    })
    .await
}

pub(super) async fn revert(run: &Run, job: &MigrationJob) -> Result<()> {
    let (context, switch) = (&run.context, &job.switch);
    // The source is unchanged until its mode has been stored.
    if let Some(former) = switch.former_mode {
        run.report("reopening the source for writes").await?;
        let mut old = OldServer::control(run, switch.timeout_seconds).await?;
        old.end_reverse().await?;
        old.restore(former).await?;
        events::restart_on_source(job, &mut old.conn).await?;
    }
    context.channel.start(Threads::Both).await?;
    if switch.is_reversed {
        drop_reverse_account(context).await?;
    }
    run.update(|job| {
        job.switch = Default::default();
        return_to(job, Phase::Following);
    })
    .await
}
