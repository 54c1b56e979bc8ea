//! Decides which statements are slow, and logs them.
//!
//! [`observe`] sees every finished statement, and has two destinations with a threshold each:
//!
//! - `ilmenite_slow_statement_ms` selects statements for the SLOW_QUERY table and the server log. The log gets only
//!   the normalized text, because literals can be row values or keys.
//! - `long_query_time` selects statements for `slow_query_log_file`, while `slow_query_log` is on. `entry` formats
//!   them as MySQL does, and `slow_log_writer` writes them.

mod entry;

use ilmenite_error::{Error, Result};
use ilmenite_parser::Statement;
use ilmenite_plan::Privilege;
use ilmenite_types::Datum;

use crate::context::SessionContext;
pub use crate::slow_log_writer::FILE_VARIABLE;
use crate::slow_log_writer::file::LogPath;
use crate::summary::{Execution, digest_hex};

/// Logs a statement if it is slow, and returns whether it exceeded a threshold. `params` returns the values
/// of its placeholders.
#[inline]
pub fn observe(ctx: &SessionContext, execution: &Execution<'_>, params: &dyn Fn() -> Vec<Datum>) -> bool {
    let is_slow = execution.totals.nanos >= ctx.vars.slow_statement_nanos.min(ctx.vars.long_query_nanos);
    if is_slow || ctx.engine.slow_log.includes_full_scans() {
        log(ctx, execution, params);
    }
    is_slow
}

fn log(ctx: &SessionContext, execution: &Execution<'_>, params: &dyn Fn() -> Vec<Datum>) {
    let (engine, totals) = (&ctx.engine, &execution.totals);
    if totals.nanos >= ctx.vars.slow_statement_nanos {
        let previous_plan = engine.summary.note_slow(execution);
        tracing::warn!(
            connection = ctx.connection_id,
            user = ctx.user,
            took_ms = totals.nanos / 1_000_000,
            statement = &*execution.parsed.digest.text(),
            digest = digest_hex(execution.parsed.digest.hash),
            plan_digest = execution.plan.map(|plan| digest_hex(plan.digest)),
            prev_plan_digest = previous_plan.map(digest_hex),
            "slow statement"
        );
    }
    if !engine.globals.flag("slow_query_log") {
        return;
    }
    let is_selected = totals.nanos >= ctx.vars.long_query_nanos
        || (engine.slow_log.includes_full_scans() && execution.operators().without_index > 0);
    let is_excluded = match execution.parsed.statement {
        Statement::Ddl(_) | Statement::Maintain { .. } => !engine.globals.flag("log_slow_admin_statements"),
        // The parser discards the text of an invalid statement, because it cannot locate secrets in it.
        _ => execution.parsed.text.is_empty(),
    };
    if is_selected && !is_excluded && totals.examined_rows >= ctx.vars.min_examined_row_limit {
        engine.slow_log.append(entry::format(ctx, execution, &params()));
    }
}

/// Checks a new value of `slow_query_log_file`, and creates the file. An empty value selects no file.
pub async fn check_file(ctx: &SessionContext, value: &str) -> Result<()> {
    if value.is_empty() {
        return Ok(());
    }
    let (files, value) = (ctx.engine.files.clone(), value.to_owned());
    let file_privilege = ctx.check(Privilege::File, "", "");
    let checking = ilmenite_executor::compute_detached(move || {
        let refused = |error: std::io::Error| Error::variable_refused(FILE_VARIABLE, &value, error);
        let path = LogPath::resolve(&files, &value);
        if value.contains('/') && !path.as_ref().is_ok_and(|path| path.is_in_data_dir) {
            file_privilege?;
        }
        path.and_then(|path| path.open(&files.globals))
            .map(drop)
            .map_err(refused)
    });
    ctx.statement.until_stopped(checking).await
}
