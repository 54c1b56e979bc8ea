//! Lists the obstacles to a cut-over or fall-back, and the actions that it would take. Nothing is changed.

use ilmenite_catalog::Definer;
use ilmenite_error::Result;
use ilmenite_replica::{skipped_objects, source_info};
use ilmenite_source::BinaryLog;

use super::events;
use super::old_server::OldServer;
use crate::accounts::REVERSE_USER;
use crate::context::JobContext;
use crate::job::{Finding, MigrationJob, Severity};
use crate::object::{ACCOUNT, ObjectState, TABLE, VIEW};
use crate::source_server::{Flavor, cell, query, value};
use crate::{check, definitions, programs, records};

const SYSTEM_DATABASES: [&str; 4] = ["information_schema", "mysql", "performance_schema", "sys"];

#[derive(Default)]
pub(crate) struct SwitchPlan {
    pub findings: Vec<Finding>,
    pub actions: Vec<String>,
}

impl SwitchPlan {
    fn add(&mut self, severity: Severity, object: impl ToString, message: impl Into<String>) {
        self.findings.push(Finding {
            severity,
            object: object.to_string(),
            message: message.into(),
        });
    }

    pub(crate) fn obstacles(&self) -> impl Iterator<Item = &Finding> {
        self.findings
            .iter()
            .filter(|finding| finding.severity != Severity::Warning)
    }
}

/// Plans a cut-over. `reverse` is the address at which the old server would reach this one.
pub(crate) async fn cut_over(
    context: &JobContext,
    job: &MigrationJob,
    reverse: Option<&(String, u16)>,
) -> Result<SwitchPlan> {
    let mut plan = SwitchPlan {
        findings: check::run(context).await?,
        actions: Vec::new(),
    };
    let mut old = OldServer::observe(context).await?;
    check_replica(context, &mut plan).await?;
    check_objects(context, job, &mut old, &mut plan).await?;
    check_definers(context, &mut plan);
    plan.findings.extend(schema_changes(context).await?);
    check_source(context, &mut old, &mut plan).await?;
    let (source, databases) = (&job.source, context.request.databases.join(", "));
    plan.actions = vec![
        format!("Make the whole server {source} read-only, and wait for its open transactions."),
        format!("Apply its last transactions, and open {databases} for writes on this server."),
    ];
    let enabled = events::enabled_on_source(context, &mut old.conn).await?.len();
    if enabled > 0 && events::is_scheduler_on(&mut old.conn).await? {
        let action = format!("Turn off event_scheduler on {source}, and enable its {enabled} events here.");
        plan.actions.push(action);
    } else if enabled > 0 {
        let message = "event_scheduler is off on the source, so its events stay disabled here";
        plan.add(Severity::Warning, "", message);
    }
    match reverse {
        Some((host, port)) => {
            check_reverse(context, &mut old, &mut plan).await?;
            let action =
                format!("Make {source} a replica of {host}:{port}, with the new account {REVERSE_USER}.");
            plan.actions.push(action);
        }
        None => plan.add(
            Severity::Warning,
            "",
            "without a reverse stream, a fall-back is impossible",
        ),
    }
    plan.findings.sort_by_key(|finding| finding.severity);
    Ok(plan)
}

pub(crate) async fn fall_back(context: &JobContext, job: &MigrationJob) -> Result<SwitchPlan> {
    let mut plan = SwitchPlan::default();
    let mut old = OldServer::observe(context).await?;
    let status = old.reverse_status().await?;
    if let Some(problem) = status.problem.filter(|_| !status.is_only_stopped) {
        plan.add(Severity::Obstacle, "", problem);
    }
    if context.channel.config().await?.is_some() {
        plan.add(
            Severity::Obstacle,
            "",
            "this server has another replication source",
        );
    }
    plan.findings.extend(schema_changes(context).await?);
    if job.switch.former_mode.is_some_and(|mode| mode.read_only) {
        let message = "the old server was read-only before the cut-over, so it stays read-only";
        plan.add(Severity::Warning, "", message);
    }
    let (source, databases) = (&job.source, context.request.databases.join(", "));
    plan.actions = vec![
        format!(
            "Make {databases} read-only on this server, and wait until {source} has applied every write."
        ),
        "Close the connections that keep transactions on those databases open.".to_owned(),
        format!("Reset replication on {source}, open it for writes, and move the enabled events to it."),
        format!("Follow {source} again."),
    ];
    Ok(plan)
}

async fn check_replica(context: &JobContext, plan: &mut SwitchPlan) -> Result<()> {
    let Some(status) = context.channel.status().await? else {
        plan.add(
            Severity::Obstacle,
            "",
            "the replica was reset, so this server does not follow the source",
        );
        return Ok(());
    };
    if !status.config.receive || !status.config.apply {
        let error = status.applier_error.or(status.receiver_error);
        let reason = error.map_or("run START REPLICA".to_owned(), |error| error.message);
        plan.add(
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
            "INDEX" => Severity::Obstacle,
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
        plan.add(severity, parts.join("."), message);
    }
    Ok(())
}

/// Looks for tables, views and programs of the source that this server lacks, or that were found to differ.
async fn check_objects(
    context: &JobContext,
    job: &MigrationJob,
    old: &mut OldServer<'_>,
    plan: &mut SwitchPlan,
) -> Result<()> {
    let known = records::objects(&context.services.store, job.id).await?;
    let listed = definitions::list(&mut old.conn, &context.request.databases).await?;
    let view = context.services.catalog.view();
    for object in &listed {
        let name = &object.name;
        let record = known.iter().find(|known| known.is_same_object(object));
        let problem = record.filter(|record| record.state.is_problem());
        let exists = match object.kind.as_str() {
            TABLE | VIEW => view.table(&name.database, &name.name).is_some(),
            _ => object.is_program() && programs::exists(context, object),
        };
        match problem {
            Some(record) if record.state == ObjectState::Different => {
                plan.add(
                    Severity::Obstacle,
                    name,
                    format!("{}; repair it and verify again", record.result),
                );
            }
            Some(record) if record.has_rows() || !exists || programs::is_name_taken(record) => {
                plan.add(Severity::Obstacle, name, &record.result)
            }
            _ if !exists => plan.add(
                Severity::Obstacle,
                name,
                format!("this server lacks the {}", object.kind),
            ),
            _ => {}
        }
    }
    for account in known
        .iter()
        .filter(|object| object.kind == ACCOUNT && object.state.is_problem())
    {
        plan.add(Severity::Warning, &account.name, &account.result);
    }
    if job.verifications == 0 {
        plan.add(Severity::Warning, "", "the tables have not been verified");
    }
    Ok(())
}

/// Looks for programs whose definer has no account here. Such a trigger would make every write fail.
fn check_definers(context: &JobContext, plan: &mut SwitchPlan) {
    let (view, accounts) = (context.services.catalog.view(), context.services.accounts());
    // With this option, the cut-over copies the accounts again.
    let severity = match context.request.accounts {
        true => Severity::Warning,
        false => Severity::Obstacle,
    };
    for database in &context.request.databases {
        let triggers = view.tables(database).flat_map(|table| &table.triggers);
        let triggers = triggers.map(|trigger| (&trigger.name, &trigger.context.definer));
        let others = view
            .programs(database)
            .map(|program| (program.name(), &program.context().definer));
        for (name, Definer { user, host, .. }) in triggers.chain(others) {
            if accounts.definer(user, host).is_none() {
                let message = format!("its definer {user}@{host} does not exist here; create the account");
                plan.add(severity, format!("{database}.{name}"), message);
            }
        }
    }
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
async fn check_source(context: &JobContext, old: &mut OldServer<'_>, plan: &mut SwitchPlan) -> Result<()> {
    let source = &context.source;
    if old.replica_row().await?.is_some() {
        let message = "the source is itself a replica, so read-only mode would not stop its writes; reset \
             its replica configuration first";
        plan.add(Severity::Obstacle, "", message);
    }
    if source.flavor == Flavor::MariaDb {
        let sql = "SELECT DISTINCT p.USER FROM information_schema.PROCESSLIST p \
             JOIN information_schema.USER_PRIVILEGES g ON g.GRANTEE LIKE CONCAT('''', p.USER, '''@%') \
             WHERE g.PRIVILEGE_TYPE IN ('SUPER', 'READ_ONLY ADMIN') AND p.DB IS NOT NULL \
             AND p.ID <> CONNECTION_ID()";
        for row in query(&mut old.conn, sql).await? {
            let user = cell(&row, 0);
            let message = format!("the connected user {user} could still write to a read-only MariaDB");
            plan.add(
                Severity::Obstacle,
                "",
                message + "; disconnect it, or revoke READ_ONLY ADMIN and SUPER",
            );
        }
    }
    if source.flavor != Flavor::Ilmenite && !source.is_mysql_since((8, 0, 0)) {
        let message = "the source forgets read-only mode when it restarts; add read_only to its \
             configuration file after the cut-over";
        plan.add(Severity::Warning, "", message);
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
        plan.add(Severity::Warning, "", message);
    }
    Ok(())
}

async fn check_reverse(context: &JobContext, old: &mut OldServer<'_>, plan: &mut SwitchPlan) -> Result<()> {
    if !old.supports_tls() {
        let message = "the reverse stream is not encrypted, because the source is older than MySQL 5.7.28";
        plan.add(Severity::Warning, "", message);
    }
    let mut refuse = |problem: &str| {
        let message = format!("{problem}, or cut over without a way back (--no-reverse)");
        plan.add(Severity::Obstacle, "", message);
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
