//! The statements that read or manage this server's binary log.

use ilmenite_error::{Error, Result, WarningLevel, code};
use ilmenite_executor::{ResultSink, StatementOutcome};
use ilmenite_expr::value::to_time;
use ilmenite_infoschema::show::apply_filter;
use ilmenite_parser::BinaryLogStatement;
use ilmenite_plan::Privilege;
use ilmenite_replica::Channel;
use ilmenite_session::SessionContext;
use ilmenite_session::statement::{eval_context, evaluate};
use ilmenite_source::BinaryLog;
use ilmenite_source::serve::{listing, show_events};
use ilmenite_types::Datum;

/// The user variable in which the output of `mysqldump` saves `sql_log_bin` before it turns logging off.
const MYSQLDUMP_MARKER: &str = "mysqldump_temp_log_bin";

pub(crate) async fn run(
    ctx: &mut SessionContext,
    statement: &BinaryLogStatement,
    params: &[Datum],
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    match statement {
        BinaryLogStatement::Show(what, filter) => {
            let mut found = ctx.statement.until_stopped(listing(ctx, *what)).await?;
            apply_filter(ctx, &mut found, filter.as_ref())?;
            return found.send(sink).await;
        }
        BinaryLogStatement::ShowEvents(show) => return show_events(ctx, show, sink).await,
        BinaryLogStatement::PurgeTo(file) => {
            ctx.check(Privilege::BinlogAdmin, "", "")?;
            if let Some(log) = BinaryLog::of(&ctx.engine.catalog) {
                ctx.statement.until_stopped(log.purge_to(file)).await?;
            }
        }
        BinaryLogStatement::PurgeBefore(time) => {
            ctx.check(Privilege::BinlogAdmin, "", "")?;
            let time = evaluate(ctx, time, params).await?;
            let time = to_time(&time, &eval_context(ctx, false, &[]))?;
            let time = time.ok_or_else(|| Error::wrong_arguments("PURGE LOGS BEFORE"))?;
            let unix_ms = u64::try_from(time.to_unix_micros(&ctx.vars.time_zone)? / 1000).unwrap_or(0);
            if let Some(log) = BinaryLog::of(&ctx.engine.catalog) {
                ctx.statement.until_stopped(log.purge_before(unix_ms)).await?;
            }
        }
    }
    Ok(StatementOutcome::default())
}

/// Runs RESET BINARY LOGS AND GTIDS, which also forgets the GTIDs that the replica has applied.
pub(crate) async fn reset(ctx: &mut SessionContext, first_file: Option<u32>) -> Result<()> {
    ctx.check(Privilege::Reload, "", "")?;
    ctx.txn.commit().await?;
    let log = BinaryLog::of(&ctx.engine.catalog);
    log.iter().try_for_each(BinaryLog::check_reset)?;
    Channel::new(&ctx.engine).reset_gtids().await?;
    let Some(log) = log else {
        return Ok(());
    };
    let is_archived = ctx.statement.until_stopped(log.archive_before_reset()).await?;
    ctx.statement.until_stopped(log.reset(first_file)).await?;
    if is_archived {
        let warning = "the archived binary log now has a gap, so point-in-time recovery needs a new backup";
        ctx.warnings.push(WarningLevel::Warning, code::unknown, warning);
    }
    Ok(())
}

/// Warns that a fall-back would lose a change of accounts, because the log does not have such changes.
pub(crate) fn warn_about_account_change(ctx: &mut SessionContext) {
    if ctx.engine.catalog.view().reverse_stream().is_some() {
        let warning =
            "Accounts are not replicated to the old server; repeat this statement there after a fall-back";
        ctx.warnings.push(WarningLevel::Warning, code::unknown, warning);
    }
}

/// Returns whether `SET sql_log_bin = 0` takes effect. The log has every commit, so the assignment is refused
/// while the log is on. In a dump the refusal is only a warning, because the dump could not be loaded
/// otherwise.
pub(crate) fn accept_unlogged(ctx: &mut SessionContext) -> Result<bool> {
    if ctx.engine.catalog.view().binary_log().is_none() {
        return Ok(true);
    }
    let refusal = Error::variable_refused("sql_log_bin", "OFF", "the binary log records every transaction");
    if !ctx.user_vars.contains_key(MYSQLDUMP_MARKER) {
        return Err(refusal);
    }
    // A client that runs a script does not show warnings by default.
    tracing::warn!(
        connection = ctx.connection_id,
        "a dump tried to set sql_log_bin = 0; its statements are written to the binary log"
    );
    ctx.warnings.warn(&refusal);
    Ok(false)
}
