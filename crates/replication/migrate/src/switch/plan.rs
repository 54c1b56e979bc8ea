//! Lists the obstacles to a cut-over or fall-back, and the actions that it would take. Nothing is changed.

use ilmenite_error::Result;
use ilmenite_replica::{SKIPPED_TABLE, skipped_objects, source_info};
use ilmenite_source::BinaryLog;

use super::old_server::OldServer;
use super::{definers, events, filters, monitor, writers};
use crate::accounts::REVERSE_USER;
use crate::check::{has_global_privilege, own_grants};
use crate::context::JobContext;
use crate::findings::{Findings, unless_refused};
use crate::job::{Finding, MigrationJob, ObjectName, Severity};
use crate::object::{MigrationObject, ObjectState, SEQUENCE, TABLE, VIEW};
use crate::settings::{self, Variables};
use crate::source_server::{Flavor, cell, query, value};
use crate::{accounts, check, definitions, programs, records, verification, way_back};

const SYSTEM_DATABASES: [&str; 4] = ["information_schema", "mysql", "performance_schema", "sys"];

#[derive(Default)]
pub(crate) struct SwitchPlan {
    pub findings: Findings,
    pub actions: Vec<String>,
    /// The lines of a script that reopens the old server while this one is down.
    pub recovery: Vec<String>,
    /// Whether the old server has a filter with which it may already have skipped writes.
    pub has_filter: bool,
}

/// Reports, before the copy, the obstacles that a cut-over with the default options would have.
pub(crate) async fn preview(context: &JobContext, findings: &mut Findings) -> Result<()> {
    let (mut old, mut found) = (OldServer::observe(context).await?, Findings::default());
    check_servers(context, &mut old, &[], true, &mut found).await?;
    for mut finding in found.0 {
        // A job that only follows its source, as for a rehearsal, never cuts over.
        if !context.request.check_only && finding.severity == Severity::Obstacle {
            finding.severity = Severity::Warning;
            finding.message.insert_str(0, "before a cut-over: ");
        }
        findings.0.push(finding);
    }
    Ok(())
}

/// Plans a cut-over with the options in `job.switch`.
pub(crate) async fn cut_over(context: &JobContext, job: &MigrationJob) -> Result<SwitchPlan> {
    let mut plan = SwitchPlan::default();
    let (findings, switch) = (&mut plan.findings, &job.switch);
    if !check_address(context, findings).await? {
        return Ok(plan);
    }
    *findings = check::of_copy(context).await?;
    let mut old = OldServer::observe(context).await?;
    let known = records::objects(&context.services.store, job.id).await?;
    check_identity(context, &mut old, findings).await?;
    check_replica(context, findings).await?;
    check_objects(context, &known, &mut old, findings).await?;
    accounts::check(context, &mut old.conn, &known, findings).await?;
    check::dialect::check(context, &mut old.conn, switch.accepts_differences, findings).await?;
    findings.0.extend(schema_changes(context).await?);
    check_servers(
        context,
        &mut old,
        &switch.trusted_accounts,
        switch.reverse.is_some(),
        findings,
    )
    .await?;

    let (source, databases, actions) = (
        &job.source,
        context.request.databases.join(", "),
        &mut plan.actions,
    );
    actions.push(match verification::has_passed(context, &known) {
        true => "Compare the definitions on both servers.".to_owned(),
        false => {
            "Verify all tables and definitions. This does not stop writes, and has no time limit.".to_owned()
        }
    });
    for difference in settings::compare(context, &mut old.conn, findings).await? {
        actions.push(format!(
            "Adopt the source's setting for new connections: {difference}."
        ));
    }
    actions.push(format!(
        "Make the whole server {source} read-only, and wait for its open transactions."
    ));
    actions.push(format!(
        "Apply its last transactions, and open {databases} for writes on this server."
    ));
    let enabled = events::enabled_on_source(context, &mut old.conn).await?;
    let has_scheduler = events::is_scheduler_on(&mut old.conn).await?;
    if has_scheduler && !enabled.is_empty() {
        actions.push(format!(
            "Turn off event_scheduler on {source}, and enable its {} events here.",
            enabled.len()
        ));
    }
    let heading = match &switch.reverse {
        Some((host, port)) => {
            actions.push(format!(
                "Make {source} a replica of {host}:{port}, with the new account {REVERSE_USER}."
            ));
            format!(
                "-- To fall back while Ilmenite is down, run this on {source}. Writes that it has not received are lost."
            )
        }
        None => {
            findings.warning("without a reverse stream, a fall-back is impossible");
            format!(
                "-- If Ilmenite goes down before the cut-over has ended, run this on {source} to reopen it."
            )
        }
    };
    findings.0.sort_by_key(|finding| finding.severity);
    // A server that is read-only already must be reopened in the way in which it was closed.
    if switch.reverse.is_some() || !old.write_mode().await?.read_only {
        plan.recovery = [vec![heading], old.reopening_script()].concat();
        if has_scheduler {
            for event in &enabled {
                plan.recovery.push(
                    events::enabling_statements(&mut old.conn, event)
                        .await?
                        .join("; ")
                        + ";",
                );
            }
            plan.recovery.push("SET GLOBAL event_scheduler = ON;".to_owned());
        }
    }
    Ok(plan)
}

pub(crate) async fn fall_back(context: &JobContext, job: &MigrationJob) -> Result<SwitchPlan> {
    let mut plan = SwitchPlan::default();
    let findings = &mut plan.findings;
    if job.switch.is_reopened {
        findings.obstacle(monitor::REOPENED);
        return Ok(plan);
    }
    let mut old = OldServer::observe(context).await?;
    let status = old.reverse_status().await?;
    if let Some(problem) = status.problem.filter(|_| !status.is_only_stopped) {
        findings.obstacle(problem);
    }
    if context.channel.config().await?.is_some() {
        findings.obstacle("this server has another replication source");
    }
    findings.0.extend(schema_changes(context).await?);
    let enabled = events::enabled_here(context).await?;
    plan.has_filter = check_way_back(context, job, &mut old, &enabled, findings).await?;
    let known = records::objects(&context.services.store, job.id).await?;
    if !verification::has_passed(context, &known) {
        findings.warning(
            "tables have been created or altered since the last verification; if there is time, run \
             ilmenite migrate verify first",
        );
    }
    for object in known {
        if object.state == ObjectState::Different {
            let message = format!("{}, and verify again", object.result);
            findings.add(Severity::Obstacle, &object.name, message);
        }
    }
    if job.switch.former_mode.is_some_and(|mode| mode.read_only) {
        findings.warning("the old server was read-only before the cut-over, so it stays read-only");
    }
    if !enabled.is_empty() && !job.switch.had_scheduler {
        findings.warning(
            "event_scheduler was off on the old server, so the events run only if you turn it on there",
        );
    }
    for difference in settings::compare(context, &mut old.conn, &mut Findings::default()).await? {
        findings.warning(format!("{difference}; a fall-back does not change it"));
    }
    let (source, databases) = (&job.source, context.request.databases.join(", "));
    plan.actions = vec![
        match job.switch.may_lack_writes {
            true => {
                "Verify all tables, because the old server has had a filter or has been writable.".to_owned()
            }
            false => "Compare the definitions on both servers.".to_owned(),
        },
        format!(
            "Make {databases} read-only on this server, and wait until {source} has applied every write."
        ),
        "Close the connections that keep transactions on those databases open.".to_owned(),
        format!("Reset replication on {source}, open it for writes, and move the enabled events to it."),
        format!("Follow {source} again."),
    ];
    Ok(plan)
}

/// Checks that the old server can take the writes back, with the `enabled` events. Returns whether it has a
/// replication filter.
pub(super) async fn check_way_back(
    context: &JobContext,
    job: &MigrationJob,
    old: &mut OldServer<'_>,
    enabled: &[ObjectName],
    findings: &mut Findings,
) -> Result<bool> {
    filters::check_log(context, old, findings).await?;
    definers::check_on_old_server(context, job, &mut old.conn, findings).await?;
    events::check_privileges(context, &mut old.conn, enabled, findings).await?;
    let count = findings.0.len();
    filters::check_applier(context, old, findings).await?;
    Ok(findings.0.len() > count)
}

/// Runs the checks of a cut-over that do not depend on the copy.
async fn check_servers(
    context: &JobContext,
    old: &mut OldServer<'_>,
    trusted: &[String],
    has_reverse: bool,
    findings: &mut Findings,
) -> Result<()> {
    check_access(context, old, trusted, has_reverse, findings).await?;
    check_source(context, old, findings).await?;
    let to_be_copied = accounts::to_be_copied(context, &mut old.conn).await?;
    definers::check_here(context, &mut old.conn, &to_be_copied, findings).await?;
    if !events::enabled_on_source(context, &mut old.conn)
        .await?
        .is_empty()
    {
        if !events::is_scheduler_on(&mut old.conn).await? {
            findings.warning("event_scheduler is off on the source, so its events stay disabled here");
        } else if &*context.services.globals.get("event_scheduler") != "ON" {
            findings
                .obstacle("the source's events would not run here; run SET GLOBAL event_scheduler = ON here");
        }
    }
    if has_reverse {
        check_reverse(context, old, findings).await?;
        check::dialect::check_reverse(context, &mut old.conn, findings).await?;
    }
    Ok(())
}

/// Checks that the source account can close the source, and that no other account can write to it then.
async fn check_access(
    context: &JobContext,
    old: &mut OldServer<'_>,
    trusted: &[String],
    has_reverse: bool,
    findings: &mut Findings,
) -> Result<()> {
    let (source, grants, mode) = (
        &context.source,
        own_grants(&mut old.conn).await?,
        old.write_mode().await?,
    );
    let is_mariadb = source.flavor == Flavor::MariaDb;
    let closing = match is_mariadb {
        true => writers::exempting_privileges(context),
        false => &["SUPER", "SYSTEM_VARIABLES_ADMIN"],
    };
    let replicating: &[&str] = match is_mariadb && source.version >= (11, 0, 0) {
        true => &["REPLICATION SLAVE ADMIN"],
        false => &["SUPER", "REPLICATION_SLAVE_ADMIN", "REPLICATION SLAVE ADMIN"],
    };
    let needed: [(bool, &[&str]); 6] = [
        (!mode.read_only, closing),
        (is_mariadb && !mode.read_only, &["SUPER"]),
        (has_reverse, replicating),
        (has_reverse, &["RELOAD"]),
        (source.flavor != Flavor::Ilmenite, &["PROCESS"]),
        (
            is_mariadb && unless_refused(old.replica_row().await)?.is_none(),
            &["SLAVE MONITOR"],
        ),
    ];
    let missing = needed
        .iter()
        .filter(|(is_needed, any)| *is_needed && !has_global_privilege(&grants, any));
    let mut missing: Vec<&str> = missing.map(|(_, any)| any[0]).collect();
    missing.dedup();
    if !missing.is_empty() {
        findings.obstacle(format!(
            "the source account can copy and follow, but a cut-over also needs {}; grant that on *.*. On a \
             hosted server without SUPER, turn read_only on through the provider, and use --no-reverse",
            missing.join(", ")
        ));
    }
    if !mode.super_read_only && (is_mariadb || !has_global_privilege(&grants, closing)) {
        // An account that is only meant for following need not hear about the other accounts.
        if missing.is_empty() || context.request.check_only {
            writers::check(context, &mut old.conn, trusted, findings).await?;
        }
    }
    Ok(())
}

/// Reports that the replica follows the server `followed`, while the job would close the server `closed`.
fn report_other_server(followed: &str, closed: &str, findings: &mut Findings) {
    findings.obstacle(format!(
        "the replica follows the server {followed}, but the cut-over would close the server {closed}; run \
         ilmenite migrate --follow again with the URL of the current primary"
    ));
}

/// Returns whether the replica has the job's address. This needs no connection, because a former primary is
/// often down.
async fn check_address(context: &JobContext, findings: &mut Findings) -> Result<bool> {
    let config = context.channel.config().await?;
    let followed = config.map(|config| format!("{}:{}", config.options.host, config.options.port));
    let other = followed.filter(|address| *address != context.source.address);
    if let Some(followed) = &other {
        report_other_server(followed, &context.source.address, findings);
    }
    Ok(other.is_none())
}

/// Checks that `old` is connected to the server whose log the replica reads. One address can lead to several
/// servers, through a proxy or a changed DNS name.
pub(super) async fn check_identity(
    context: &JobContext,
    old: &mut OldServer<'_>,
    findings: &mut Findings,
) -> Result<()> {
    let followed = context.channel.status().await?.and_then(|status| status.source);
    if check_address(context, findings).await?
        && let Some(followed) = followed
    {
        let (followed, closed) = (followed.identity(), source_info(&mut old.conn).await?.identity());
        if followed != closed {
            report_other_server(&followed, &closed, findings);
        }
    }
    Ok(())
}

async fn check_replica(context: &JobContext, findings: &mut Findings) -> Result<()> {
    let Some(status) = context.channel.status().await? else {
        findings.add(
            Severity::Obstacle,
            "",
            "the replica was reset, so this server does not follow the source",
        );
        return Ok(());
    };
    if !status.config.receive || !status.config.apply {
        let error = status.applier_error.or(status.receiver_error);
        let reason = error.map_or("run START REPLICA".to_owned(), |error| error.message);
        findings.add(
            Severity::Obstacle,
            "",
            format!("the replica is stopped: {reason}"),
        );
    }
    let view = context.services.catalog.view();
    for skipped in skipped_objects(&context.services).await? {
        let has_index = || {
            view.table(&skipped.database, &skipped.table)
                .is_some_and(|it| it.index(&skipped.name).is_some())
        };
        let severity = match skipped.kind.as_str() {
            "ACCOUNT" if context.request.accounts => continue,
            "INDEX" if has_index() => continue,
            "INDEX" | SKIPPED_TABLE if !context.request.includes(&skipped.database) => continue,
            "INDEX" | SKIPPED_TABLE => Severity::Obstacle,
            // The check and `check_objects` look for these kinds on the source itself.
            "TRIGGER" | "PROCEDURE" | "FUNCTION" | "EVENT" | "VIEW" | "SEQUENCE" => continue,
            _ => Severity::Warning,
        };
        let parts = [&skipped.database, &skipped.table, &skipped.name];
        let parts: Vec<&str> = parts
            .into_iter()
            .map(String::as_str)
            .filter(|part| !part.is_empty())
            .collect();
        let message = format!("{} was skipped: {}", skipped.kind.to_lowercase(), skipped.reason);
        findings.add(severity, parts.join("."), message);
    }
    Ok(())
}

/// Looks for tables, views and programs of the source that this server lacks, or that were found to differ.
async fn check_objects(
    context: &JobContext,
    known: &[MigrationObject],
    old: &mut OldServer<'_>,
    findings: &mut Findings,
) -> Result<()> {
    let listed = definitions::list(&mut old.conn, &context.request.databases).await?;
    let view = context.services.catalog.view();
    for object in &listed {
        let name = &object.name;
        let record = known.iter().find(|known| known.is_same_object(object));
        let problem = record.filter(|record| record.state.is_problem());
        let exists = match object.kind.as_str() {
            TABLE | VIEW | SEQUENCE => view.table(&name.database, &name.name).is_some(),
            _ => object.is_program() && programs::exists(context, object),
        };
        match problem {
            Some(record) if record.state == ObjectState::Different => {
                findings.add(
                    Severity::Obstacle,
                    name,
                    format!("{}, and verify again", record.result),
                );
            }
            Some(record) if record.has_rows() || !exists || programs::is_name_taken(record) => {
                findings.add(Severity::Obstacle, name, &record.result)
            }
            _ if !exists => findings.add(
                Severity::Obstacle,
                name,
                format!("this server lacks the {}", object.kind),
            ),
            _ => {}
        }
    }
    Ok(())
}

/// Returns an obstacle for each running DDL job in the migrated databases.
pub(super) async fn schema_changes(context: &JobContext) -> Result<Vec<Finding>> {
    let mut jobs = context.services.ddl.jobs(0).await?;
    let is_migrated = |database: &str| {
        context
            .request
            .databases
            .iter()
            .any(|name| name.eq_ignore_ascii_case(database))
    };
    jobs.retain(|job| is_migrated(&job.db_name) && !job.is_subjob && job.end_time.is_none());
    let obstacles = jobs.iter().map(|job| Finding {
        severity: Severity::Obstacle,
        object: format!("{}.{}", job.db_name, job.table_name),
        message: format!("DDL job {} is still running", job.job_id),
    });
    Ok(obstacles.collect())
}

/// Looks for writes that a read-only source would still take, and for users that it would lock out.
async fn check_source(context: &JobContext, old: &mut OldServer<'_>, findings: &mut Findings) -> Result<()> {
    let source = &context.source;
    if unless_refused(old.replica_row().await)?.flatten().is_some() {
        let message = "the source is itself a replica, so read-only mode would not stop its writes; reset \
             its replica configuration first";
        findings.add(Severity::Obstacle, "", message);
    }
    let variables = Variables::read(&mut old.conn).await?;
    if variables.get("wsrep_on") == "ON" || !variables.get("group_replication_group_name").is_empty() {
        findings.obstacle("the source is configured as a member of a cluster, whose other members could take writes; make it a \
             single server first");
    }
    filters::check_log(context, old, findings).await?;
    if source.is_mysql_since((8, 0, 22)) {
        let sql = format!(
            "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA_EXTENSIONS \
             WHERE SCHEMA_NAME IN ({}) AND OPTIONS LIKE '%READ ONLY=1%'",
            settings::database_list(context)
        );
        for row in query(&mut old.conn, &sql).await? {
            let message =
                "Ilmenite has no READ ONLY databases; remove the option, and revoke privileges instead";
            findings.add(Severity::Obstacle, cell(&row, 0), message);
        }
    }
    if source.flavor != Flavor::Ilmenite && variables.get("persisted_globals_load") != "ON" {
        let message = "the source forgets read-only mode when it restarts; add read_only to its \
             configuration file after the cut-over";
        findings.add(Severity::Warning, "", message);
    }
    if !has_global_privilege(&own_grants(&mut old.conn).await?, &["SHOW DATABASES", "SELECT"]) {
        findings.warning(
            "the databases that the source account cannot see become read-only too; grant SHOW DATABASES to \
             list them",
        );
    }
    let shown = query(&mut old.conn, "SHOW DATABASES").await?;
    let mut others: Vec<String> = shown.iter().map(|row| cell(row, 0)).collect();
    others.retain(|name| {
        !SYSTEM_DATABASES.contains(&&*name.to_lowercase()) && !context.request.databases.contains(name)
    });
    if !others.is_empty() {
        let message = format!(
            "these databases are not migrated, but become read-only too: {}",
            others.join(", ")
        );
        findings.add(Severity::Warning, "", message);
    }
    Ok(())
}

async fn check_reverse(context: &JobContext, old: &mut OldServer<'_>, findings: &mut Findings) -> Result<()> {
    // MariaDB refuses this to an account that lacks a privilege, which `check_access` reports.
    unless_refused(filters::check_applier(context, old, findings).await)?;
    if events::is_scheduler_on(&mut old.conn).await? {
        let enabled = events::enabled_on_source(context, &mut old.conn).await?;
        events::check_privileges(context, &mut old.conn, &enabled, findings).await?;
    }
    findings
        .0
        .extend(way_back::findings(context, &mut old.conn).await?);
    if !old.supports_tls() {
        let message = "the reverse stream is not encrypted, because the source is older than MySQL 5.7.28";
        findings.add(Severity::Warning, "", message);
    }
    let mut refuse = |problem: &str| {
        let message = format!("{problem}, or cut over without a way back (--no-reverse)");
        findings.add(Severity::Obstacle, "", message);
    };
    let Some(log) = BinaryLog::of(&context.services.catalog) else {
        refuse("the reverse stream needs a binary log; restart this server with --log-bin");
        return Ok(());
    };
    if source_info(&mut old.conn).await?.server_id == log.info().server_id {
        refuse("both servers have the same server_id; change one of them");
    }
    if context.source.flavor == Flavor::MySql
        && value(&mut old.conn, "SELECT @@GLOBAL.gtid_mode").await? == "OFF"
    {
        refuse("the source cannot read a log with GTIDs; set its gtid_mode to OFF_PERMISSIVE");
    }
    Ok(())
}
