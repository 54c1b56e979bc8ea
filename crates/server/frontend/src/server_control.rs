//! The statements that act on this node as a whole: FLUSH, SHUTDOWN and ALTER INSTANCE RELOAD TLS.

use ilmenite_error::Result;
use ilmenite_executor::StatementOutcome;
use ilmenite_parser::TableName;
use ilmenite_plan::Privilege;
use ilmenite_session::{Counter, SessionContext};
use ilmenite_source::BinaryLog;

const HOST_CACHE: (&str, &str) = ("performance_schema", "host_cache");

/// Runs FLUSH. Targets other than HOSTS, STATUS and the binary log only cause a commit, because the server
/// always uses the stored state and has no log files to reopen.
pub(crate) async fn flush(ctx: &mut SessionContext, targets: &[String]) -> Result<StatementOutcome> {
    let has = |target: &str| targets.iter().any(|named| named == target);
    ctx.txn.commit().await?;
    let log = BinaryLog::of(&ctx.engine.catalog).filter(|_| has("LOGS") || has("BINARY"));
    // A missing privilege is only a warning, because released versions let every account run FLUSH.
    if (has("HOSTS") || has("STATUS") || log.is_some())
        && let Err(denied) = ctx.check(Privilege::Reload, "", "")
    {
        ctx.warnings.warn(&denied);
        return Ok(StatementOutcome::default());
    }
    if let Some(log) = log {
        ctx.interruptible(log.rotate()).await?;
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

pub(crate) fn is_host_cache(ctx: &SessionContext, table: &TableName) -> bool {
    let (schema, name) = HOST_CACHE;
    table.name.eq_ignore_ascii_case(name)
        && ctx
            .database_of(table)
            .is_ok_and(|of| of.eq_ignore_ascii_case(schema))
}

/// Runs `TRUNCATE TABLE performance_schema.host_cache`, which replaces FLUSH HOSTS in MySQL 8.4.
pub(crate) async fn truncate_host_cache(ctx: &mut SessionContext) -> Result<StatementOutcome> {
    if !ctx
        .privileges
        .grants
        .has(Privilege::Drop, HOST_CACHE.0, HOST_CACHE.1)
    {
        ctx.check(Privilege::Reload, "", "")?;
    }
    ctx.txn.commit().await?;
    ctx.engine.forget_failed_logins();
    Ok(StatementOutcome::default())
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
