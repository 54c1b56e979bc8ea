//! The statements that act on this node as a whole: FLUSH, SHUTDOWN and ALTER INSTANCE RELOAD TLS.

use ilmenite_auth::DIGEST_TABLE;
use ilmenite_error::Result;
use ilmenite_executor::StatementOutcome;
use ilmenite_parser::TableName;
use ilmenite_plan::Privilege;
use ilmenite_session::{Counter, SessionContext};
use ilmenite_source::BinaryLog;

const PERFORMANCE_SCHEMA: &str = "performance_schema";
const HOST_CACHE: &str = "host_cache";

/// Runs FLUSH. Targets other than HOSTS, STATUS, the slow query log and the binary log only cause a commit,
/// because the server always uses the stored state and has no other log files to reopen.
pub(crate) async fn flush(ctx: &mut SessionContext, targets: &[String]) -> Result<StatementOutcome> {
    let has = |target: &str| targets.iter().any(|named| named == target);
    ctx.check(Privilege::Reload, "", "")?;
    ctx.txn.commit().await?;
    let log = BinaryLog::of(&ctx.engine.catalog).filter(|_| has("LOGS") || has("BINARY"));
    if let Some(log) = log {
        ctx.statement.until_stopped(log.rotate()).await?;
    }
    if has("LOGS") || has("SLOW") {
        flush_slow_log(ctx).await?;
    }
    if has("HOSTS") {
        ctx.engine.forget_failed_logins();
    }
    if has("STATUS") {
        ctx.engine.registry.flush_status();
    }
    if has("TABLES") {
        ctx.engine.registry.counters.increment(Counter::Flush_commands);
    }
    Ok(StatementOutcome::default())
}

/// Returns the name of `table` if it is a Performance Schema table that TRUNCATE resets.
pub(crate) fn resettable_table(ctx: &SessionContext, table: &TableName) -> Option<&'static str> {
    let is_in_schema = ctx
        .database_of(table)
        .ok()?
        .eq_ignore_ascii_case(PERFORMANCE_SCHEMA);
    [HOST_CACHE, DIGEST_TABLE]
        .into_iter()
        .find(|name| is_in_schema && table.name.eq_ignore_ascii_case(name))
}

/// Runs TRUNCATE for a result of `resettable_table`. For `host_cache`, it replaces FLUSH HOSTS in MySQL 8.4.
pub(crate) async fn reset_table(ctx: &mut SessionContext, table: &str) -> Result<StatementOutcome> {
    match ctx.check(Privilege::Drop, PERFORMANCE_SCHEMA, table) {
        Err(_) if table == HOST_CACHE => ctx.check(Privilege::Reload, "", "")?,
        checked => checked?,
    }
    ctx.txn.commit().await?;
    match table {
        HOST_CACHE => ctx.engine.forget_failed_logins(),
        _ => ctx.engine.summary.clear_statements(&ctx.engine.catalog).await?,
    }
    Ok(StatementOutcome::default())
}

/// Writes the queued entries of the slow query log, and reopens it. A failure is only a warning, because it
/// must not stop a backup that runs FLUSH LOGS.
pub(crate) async fn flush_slow_log(ctx: &mut SessionContext) -> Result<()> {
    if let Err(error) = ctx.statement.until_stopped(ctx.engine.slow_log.flush()).await {
        ctx.statement.check()?;
        ctx.warnings.warn(&error);
    }
    Ok(())
}

/// Runs SHUTDOWN. The client still receives its OK packet, because a stopping server lets running statements
/// finish.
pub(crate) fn shut_down(ctx: &SessionContext) -> Result<StatementOutcome> {
    ctx.check(Privilege::Shutdown, "", "")?;
    tracing::info!(user = ctx.user, host = ctx.host, "SHUTDOWN: stopping");
    ctx.engine.shutdown_request.cancel();
    Ok(StatementOutcome::default())
}

pub(crate) fn reload_tls(ctx: &SessionContext) -> Result<StatementOutcome> {
    ctx.check(Privilege::ConnectionAdmin, "", "")?;
    ctx.engine.reload_tls()?;
    Ok(StatementOutcome::default())
}
