//! The steps of a cut-over, which moves the writes from the source to this server.

use std::collections::BTreeSet;
use std::time::Duration;

use ilmenite_auth::quote::authorization;
use ilmenite_auth::{CACHING_SHA2, NATIVE};
use ilmenite_base::rng;
use ilmenite_error::Result;
use ilmenite_replica::{Position, Threads};

use super::old_server::{OldServer, ReverseSource};
use super::{
    binary_log, boundary, counters, definers, events, filters, flush_reverse_stream, monitor, plan,
    return_to, writers,
};
use crate::accounts::{self, REVERSE_USER};
use crate::context::JobContext;
use crate::findings::Findings;
use crate::job::{MigrationJob, Phase, SwitchStep, refused};
use crate::run::Run;
use crate::sql_text::literal;
use crate::verification::forget_dropped;
use crate::{programs, settings, way_back};

/// Writes are stopped only when the replica has caught up with the source within this time.
const SMALL_LAG: Duration = Duration::from_secs(1);
const INTERRUPTED: &str = "the cut-over was interrupted, and the source takes writes again, so it was not closed a \
    second time; run ilmenite migrate cut-over when you are ready";

pub(super) async fn drain(run: &Run, job: &MigrationJob) -> Result<()> {
    let (context, switch) = (&run.context, &job.switch);
    run.report("preparing the cut-over").await?;
    let mut old = OldServer::control(run, switch.timeout_seconds).await?;
    if switch.former_mode.is_some() && !old.write_mode().await?.read_only {
        return Err(refused(INTERRUPTED));
    }
    // An earlier runner may have begun the reverse stream. The two streams must never run together.
    old.end_reverse().await?;
    context.channel.start(Threads::Both).await?;
    forget_dropped(run).await?;
    programs::verify(run).await?;
    let password = format!("Il-{}", &rng::hex_id()[..28]);
    if switch.reverse.is_some() {
        let listed = definers::list(context, &mut old.conn).await?;
        let known = BTreeSet::from_iter(listed.into_iter().map(|(_, definer)| definer));
        run.update(|job| (job.switch.is_reversed, job.switch.definers) = (true, Vec::from_iter(known)))
            .await?;
        create_reverse_account(context, &password).await?;
        way_back::begin(run, &mut old.conn).await?;
    }
    boundary("migrate::cut_over::prepared")?;
    run.report("waiting for the replica to catch up").await?;
    while context
        .channel
        .wait_for(&old.position().await?, SMALL_LAG)
        .await?
        .is_none()
    {}

    close_source(run, job, &mut old).await?;
    run.report("waiting for the source's open transactions to end")
        .await?;
    old.wait_for_transactions().await?;
    run.report("applying the source's last transactions").await?;
    let last = old.position().await?;
    while context.channel.wait_for(&last, SMALL_LAG).await?.is_none() {}
    context.channel.stop(Threads::Both).await?;
    boundary("migrate::cut_over::applied")?;
    if accounts::have_changed(run, &mut old.conn).await? {
        accounts::copy_completely(run).await?;
    }
    counters::raise_here(context, &mut old.conn).await?;
    events::record_on_source(run, &mut old.conn).await?;
    check_no_writes(&mut old, &last).await?;

    if let Some((host, port)) = &switch.reverse {
        run.report(format!("making the source a replica of {host}:{port}"))
            .await?;
        // The source may have changed since the first call.
        way_back::begin(run, &mut old.conn).await?;
        let start = binary_log(context)?.current().await?;
        let source = ReverseSource {
            host,
            port: *port,
            password: &password,
            start: &start,
        };
        old.configure_reverse(source).await?;
        // Some filters become visible only when the server is configured as a replica.
        let mut findings = Findings::default();
        filters::check_applier(context, &mut old, &mut findings).await?;
        findings.refuse_obstacles()?;
        old.start_reverse().await?;
        boundary("migrate::cut_over::reversed")?;
        flush_reverse_stream(context, &mut old, false).await?;
    }
    Ok(())
}

/// Makes the source read-only. Fails unless it is the server that the replica follows, and no account can
/// write to it any longer.
async fn close_source(run: &Run, job: &MigrationJob, old: &mut OldServer<'_>) -> Result<()> {
    let (context, mut findings) = (&run.context, Findings::default());
    plan::check_identity(context, old, &mut findings).await?;
    findings.refuse_obstacles()?;
    let mode = old.write_mode().await?;
    run.update(move |job| {
        job.switch.former_mode.get_or_insert(mode);
    })
    .await?;
    boundary("migrate::cut_over::mode_stored")?;
    events::stop_on_source(run, &mut old.conn).await?;
    let (stopped, reported) = tokio::join!(old.stop_writes(), run.report("stopping writes on the source"));
    stopped.and(reported)?;
    boundary("migrate::cut_over::closed")?;
    if old.write_mode().await?.super_read_only {
        return run.update(|job| job.switch.uses_super_read_only = true).await;
    }
    writers::check(
        context,
        &mut old.conn,
        &job.switch.trusted_accounts,
        &mut findings,
    )
    .await?;
    findings.refuse_obstacles()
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

/// Drops the reverse stream's account, and lifts the restrictions that protect the stream.
pub(crate) async fn drop_reverse_account(context: &JobContext) -> Result<()> {
    way_back::end(context).await?;
    let sql = format!("DROP USER IF EXISTS {}", authorization(REVERSE_USER, "%"));
    context.session().await?.query(&sql).await.map(drop)
}

pub(super) async fn open(run: &Run, job: &MigrationJob) -> Result<()> {
    boundary("migrate::cut_over::opening")?;
    if let Some(mut old) = monitor::find_reopened(&run.context).await {
        if job.switch.is_reopened || run.context.channel.config().await?.is_none() {
            return monitor::yield_to(run, &mut old).await;
        }
        // The tables here have never been open, so the replica can continue from its position.
        return run
            .update(|job| (job.switch.step, job.error) = (SwitchStep::Reverting, Some(INTERRUPTED.into())))
            .await;
    }
    run.context.channel.release().await?;
    boundary("migrate::cut_over::opened")?;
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
    boundary("migrate::cut_over::reverting")?;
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
    settings::assign(context, &switch.former_settings).await?;
    boundary("migrate::cut_over::reverted")?;
    run.update(|job| {
        job.switch = Default::default();
        return_to(job, Phase::Following);
    })
    .await
}
