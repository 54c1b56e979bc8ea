//! Runs the statements that control the replica: CHANGE REPLICATION SOURCE and FILTER, START, STOP and RESET
//! REPLICA, SHOW REPLICA STATUS and `SET GLOBAL gtid_purged`.

use ilmenite_catalog::Settings;
use ilmenite_error::{Error, Result, WarningLevel, code};
use ilmenite_executor::{ResultSink, StatementOutcome};
use ilmenite_infoschema::show::apply_filter;
use ilmenite_parser::{ReplicaStatement, UntilClause};
use ilmenite_plan::Privilege;
use ilmenite_replica::{Channel, Threads, status_rows};
use ilmenite_session::SessionContext;

use super::binary_log;

const SKIP_COUNTER: &str = "sql_slave_skip_counter";

pub(crate) async fn run(
    ctx: &mut SessionContext,
    statement: &ReplicaStatement,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    let channel = Channel::new(&ctx.engine);
    match statement {
        ReplicaStatement::ShowStatus {
            old_names,
            other_channel,
            filter,
        } => {
            ctx.privileges.check_replication_client()?;
            let status = channel.status().await?.filter(|_| !other_channel);
            let mut rows = status_rows(status.as_ref(), *old_names);
            apply_filter(ctx, &mut rows, filter.as_ref())?;
            return rows.send(sink).await;
        }
        ReplicaStatement::ChangeSource(options) => {
            begin(ctx, Privilege::ReplicationSlaveAdmin).await?;
            channel.change_source(options).await?;
        }
        ReplicaStatement::ChangeFilter(rules) => {
            begin(ctx, Privilege::ReplicationSlaveAdmin).await?;
            channel.change_filter(rules).await?;
        }
        ReplicaStatement::Start(threads, until) => {
            begin(ctx, Privilege::ReplicationSlaveAdmin).await?;
            start(ctx, &channel, *threads, until.as_ref()).await?;
        }
        ReplicaStatement::Stop(threads) => {
            begin(ctx, Privilege::ReplicationSlaveAdmin).await?;
            channel.stop_replica(*threads).await?;
        }
        ReplicaStatement::Reset {
            replica,
            binary_log,
            first_file,
        } => {
            begin(ctx, Privilege::Reload).await?;
            if let Some(all) = *replica {
                if !all && channel.config().await?.is_none() {
                    warn_of_empty_reset(ctx, *binary_log);
                }
                channel.reset(all).await?;
            }
            if *binary_log {
                binary_log::reset(ctx, *first_file).await?;
            }
        }
    }
    // The set of read-only tables may have changed.
    ctx.spread_settings().await?;
    Ok(StatementOutcome::default())
}

/// Checks the privilege, and commits the open transaction as MySQL does.
async fn begin(ctx: &mut SessionContext, privilege: Privilege) -> Result<()> {
    ctx.check(privilege, "", "")?;
    ctx.txn.commit().await
}

/// Warns that RESET REPLICA has no source to forget, and that the same statement has no log to reset.
fn warn_of_empty_reset(ctx: &mut SessionContext, names_binary_log: bool) {
    ctx.warnings.warn(&Error::option_ignored("RESET REPLICA"));
    if names_binary_log && ctx.engine.catalog.view().binary_log().is_none() {
        ctx.warnings.warn(&Error::option_ignored("RESET BINARY LOGS"));
    }
}

/// Runs START REPLICA. If that starts the applier, it uses up `sql_replica_skip_counter`.
async fn start(
    ctx: &mut SessionContext,
    channel: &Channel,
    threads: Threads,
    until: Option<&UntilClause>,
) -> Result<()> {
    let is_stopped = channel.config().await?.is_some_and(|config| !config.apply);
    let count = ctx.engine.globals.number(SKIP_COUNTER);
    let skips_next = count > 0 && is_stopped && threads != Threads::Receiver;
    if skips_next {
        // MySQL counts events, so the same number of transactions would skip more than the user expects.
        if count > 1 {
            let reason = "only one transaction can be skipped at a time; set it to 1";
            return Err(Error::variable_refused("sql_replica_skip_counter", count, reason));
        }
        // The variable is reset first, so that a failure cannot cause a second skip.
        let reset = vec![(SKIP_COUNTER.to_owned(), None)];
        ctx.engine
            .catalog
            .put_settings(Settings::Variables, reset)
            .await?;
    }
    channel.start_replica(threads, until, skips_next).await?;
    if skips_next {
        let note = "The replica skips its next transaction, because sql_replica_skip_counter was 1";
        ctx.warnings.push(WarningLevel::Note, code::unknown, note);
    }
    Ok(())
}

/// Runs `SET GLOBAL gtid_purged`, which sets the GTIDs after which the replica starts.
pub(crate) async fn set_gtid_purged(ctx: &mut SessionContext, text: &str) -> Result<()> {
    if let Some(warning) = Channel::new(&ctx.engine).set_gtid_purged(text).await? {
        ctx.warnings.warn(&warning);
    }
    Ok(())
}
