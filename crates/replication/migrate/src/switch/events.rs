//! Moves the enabled events to the server that takes the writes, so that they never run on both servers.
//!
//! Before a switch opens the new primary, it stops the events on the former one and stores their names. It
//! enables them only after it has opened the new primary. An occurrence in between is missed.
//!
//! A cut-over turns off the source's scheduler, because that leaves the source's definitions unchanged. A
//! fall-back disables each event instead, because this server may have other databases with events.

use std::time::Duration;

use ilmenite_alter::{DdlStatement, EventChange, JobOrigin, JobRequest, ProgramAction, ProgramChange};
use ilmenite_auth::quote::authorization;
use ilmenite_base::clock;
use ilmenite_catalog::{EventStatus, Name, ProgramContext};
use ilmenite_error::{Result, code};
use ilmenite_session::jobs::job_settings;
use mysql_async::Conn;

use crate::check::{has_global_privilege, own_grants};
use crate::context::JobContext;
use crate::findings::{Findings, unless_refused};
use crate::job::{MigrationJob, ObjectName, Severity};
use crate::run::Run;
use crate::settings::database_list;
use crate::source_server::{cell, execute, query, value};
use crate::sql_text::literal;

/// The resolution of schedules. Waiting for this time keeps the second server from repeating the occurrence
/// of the second in which the first one stopped.
const SCHEDULE_TICK: Duration = Duration::from_secs(1);

/// Returns the query for the enabled events of the migrated databases, except one-time events that have
/// already started.
fn enabled_query(context: &JobContext) -> String {
    format!(
        "SELECT EVENT_SCHEMA, EVENT_NAME FROM information_schema.EVENTS WHERE EVENT_SCHEMA IN ({}) \
         AND STATUS = 'ENABLED' AND NOT IFNULL(LAST_EXECUTED >= EXECUTE_AT, 0)",
        database_list(context)
    )
}

pub(super) async fn enabled_on_source(context: &JobContext, source: &mut Conn) -> Result<Vec<ObjectName>> {
    let rows = query(source, &enabled_query(context)).await?;
    Ok(rows
        .iter()
        .map(|row| ObjectName::new(cell(row, 0), cell(row, 1)))
        .collect())
}

pub(super) async fn is_scheduler_on(source: &mut Conn) -> Result<bool> {
    Ok(value(source, "SELECT @@GLOBAL.event_scheduler").await? == "ON")
}

async fn set_scheduler(source: &mut Conn, state: &str) -> Result<()> {
    match execute(source, &format!("SET GLOBAL event_scheduler = {state}")).await {
        // A hosted server's administrator lacks the privilege. `writers` has checked its events' definers.
        Err(error) if error.code == code::specific_access_denied => Ok(()),
        result => result,
    }
}

/// Turns off the source's scheduler, after storing that it was on.
pub(super) async fn stop_on_source(run: &Run, source: &mut Conn) -> Result<()> {
    if is_scheduler_on(source).await? {
        run.update(|job| job.switch.had_scheduler = true).await?;
        set_scheduler(source, "OFF").await?;
    }
    Ok(())
}

/// Stores the names of the events that the source was running. Call this after its last write.
pub(super) async fn record_on_source(run: &Run, source: &mut Conn) -> Result<()> {
    let mut events = enabled_on_source(&run.context, source).await?;
    run.update(move |job| {
        events.retain(|_| job.switch.had_scheduler);
        job.switch.events = events;
    })
    .await
}

/// Turns the source's scheduler on again if the cut-over turned it off.
pub(super) async fn restart_on_source(job: &MigrationJob, source: &mut Conn) -> Result<()> {
    match job.switch.had_scheduler {
        true => set_scheduler(source, "ON").await,
        false => Ok(()),
    }
}

/// Reports the `events` that the source account could not enable on the old server at a fall-back.
pub(super) async fn check_privileges(
    context: &JobContext,
    source: &mut Conn,
    events: &[ObjectName],
    findings: &mut Findings,
) -> Result<()> {
    if !context.source.is_mysql_since((8, 0, 16))
        || has_global_privilege(&own_grants(source).await?, &["SYSTEM_USER"])
    {
        return Ok(());
    }
    let own = value(source, "SELECT CURRENT_USER()").await?;
    let sql = "SELECT CONCAT(USER, '@', HOST) FROM mysql.global_grants WHERE PRIV = 'SYSTEM_USER'";
    let system_users = unless_refused(query(source, sql).await)?;
    for event in events {
        let definer = property_on_source(source, event, "DEFINER").await?;
        let advice = match &system_users {
            Some(rows) if rows.iter().any(|row| cell(row, 0) == definer) => "",
            None if definer != own => ", or SELECT on mysql.* if the definer does not have it",
            _ => continue,
        };
        let message = format!(
            "a fall-back could not enable this event of {definer} on the old server; grant SYSTEM_USER to \
             the source account{advice}"
        );
        findings.add(Severity::Obstacle, event, message);
    }
    Ok(())
}

/// Returns a column of the event's row in `information_schema.EVENTS`.
async fn property_on_source(source: &mut Conn, event: &ObjectName, column: &str) -> Result<String> {
    let sql = format!(
        "SELECT {column} FROM information_schema.EVENTS WHERE EVENT_SCHEMA = {} AND EVENT_NAME = {}",
        literal(&event.database),
        literal(&event.name)
    );
    value(source, &sql).await
}

/// Returns the statements that enable an event on the old server. The last one restores the session's settings.
///
/// ALTER EVENT gives the event the session's account as its definer, and the session's character set and
/// collation, so the statements name the event's own.
pub(super) async fn enabling_statements(source: &mut Conn, event: &ObjectName) -> Result<[String; 3]> {
    let definer = property_on_source(source, event, "DEFINER").await?;
    let (user, host) = definer.rsplit_once('@').unwrap_or((&definer, "%"));
    let alter = format!(
        "ALTER DEFINER = {} EVENT {} ENABLE",
        authorization(user, host),
        event.quoted()
    );
    let collation = property_on_source(source, event, "COLLATION_CONNECTION").await?;
    let mut settings = format!("SET collation_connection = {}", literal(&collation));
    // The statement is in UTF-8, so another character set would change a name that is not ASCII.
    if alter.is_ascii() {
        let charset = property_on_source(source, event, "CHARACTER_SET_CLIENT").await?;
        settings += &format!(", character_set_client = {}", literal(&charset));
    }
    Ok([settings, alter, "SET NAMES utf8mb4".to_owned()])
}

/// Enables on the old server the events that ran here. The reverse stream has disabled them there. If one
/// cannot be enabled, the function enables the others and then fails.
pub(super) async fn enable_on_source(
    context: &JobContext,
    job: &MigrationJob,
    source: &mut Conn,
) -> Result<()> {
    if !job.switch.events.is_empty() {
        tokio::time::sleep(SCHEDULE_TICK).await;
    }
    let mut failures = Findings::default();
    for event in &job.switch.events {
        let is_dropped = context
            .services
            .catalog
            .view()
            .event(&event.database, &event.name)
            .is_none();
        if is_dropped || property_on_source(source, event, "STATUS").await? == "ENABLED" {
            continue;
        }
        let [settings, alter, reset] = enabling_statements(source, event).await?;
        let problem = format!(
            "the old server takes writes again, but this event is disabled; run {settings}; {alter} there"
        );
        let enabled = async {
            execute(source, &settings).await?;
            execute(source, &alter).await
        };
        failures.attempt(enabled.await, Severity::Obstacle, event, &problem)?;
        execute(source, &reset).await?;
    }
    restart_on_source(job, source).await?;
    failures.refuse_obstacles()
}

/// Returns the events that run here.
pub(super) async fn enabled_here(context: &JobContext) -> Result<Vec<ObjectName>> {
    let rows = context.session().await?.query(&enabled_query(context)).await?;
    let name = |row| ObjectName::new(rows.text(row, "EVENT_SCHEMA"), rows.text(row, "EVENT_NAME"));
    Ok((0..rows.rows.len()).map(name).collect())
}

/// Enables the stored events on this server, which must already take writes.
pub(super) async fn enable_here(run: &Run, job: &MigrationJob) -> Result<()> {
    if job.switch.events.is_empty() {
        return Ok(());
    }
    run.report("enabling the events").await?;
    run.context.wait_for_nodes().await?;
    tokio::time::sleep(SCHEDULE_TICK).await;
    for name in &job.switch.events {
        set_status(run, name, EventStatus::Enabled).await?;
    }
    Ok(())
}

/// Stores the names of the events that run here, and disables them. Clients must no longer be able to change
/// the migrated databases.
pub(super) async fn disable_here(run: &Run) -> Result<()> {
    let context = &run.context;
    let enabled = enabled_here(context).await?;
    run.update(move |job| {
        // An earlier runner may have disabled some of the events.
        job.switch.events.extend(enabled);
        job.switch.events.sort();
        job.switch.events.dedup();
    })
    .await?;
    let view = context.services.catalog.view();
    let mut running = Vec::new();
    for database in &context.request.databases {
        let events = view
            .events(database)
            .filter(|event| event.status == EventStatus::Enabled);
        running.extend(events.map(|event| ObjectName::new(database, &event.name.original)));
    }
    for name in &running {
        set_status(run, name, EventStatus::ReplicaSideDisabled).await?;
    }
    Ok(())
}

/// Changes an event's status, and keeps its definer. Does nothing if the event does not exist.
async fn set_status(run: &Run, name: &ObjectName, status: EventStatus) -> Result<()> {
    let services = &run.context.services;
    services.catalog.refresh().await?;
    let event = services.catalog.view().event(&name.database, &name.name).cloned();
    let Some(event) = event.filter(|event| event.status != status) else {
        return Ok(());
    };
    let mut settings = job_settings(run.context.session().await?.context())?;
    settings.session = None;
    if status == EventStatus::Enabled {
        // A job of the replica could not enable an event.
        settings.origin = JobOrigin::Client;
    }
    let change = EventChange {
        rename: None,
        schedule: None,
        preserve: None,
        status: Some(status),
        comment: None,
        body: None,
        context: ProgramContext {
            altered_micros: clock::since_epoch().as_micros() as i64,
            ..event.context.clone()
        },
    };
    let request = JobRequest {
        query: format!(
            "/* migration {} */ ALTER EVENT {} /* {} */",
            run.id,
            name.quoted(),
            status.as_str()
        ),
        settings,
        statement: DdlStatement::Program(Box::new(ProgramChange {
            schema: Name::new(&name.database),
            action: ProgramAction::AlterEvent {
                name: event.name.clone(),
                change,
            },
        })),
    };
    run.wait_for_ddl(services.ddl.submit(request).await?).await
}
