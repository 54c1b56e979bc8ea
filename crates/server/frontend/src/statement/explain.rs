//! EXPLAIN and EXPLAIN ANALYZE of queries and DML, and EXPLAIN of schema changes.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{OperatorStatistics, Profile, ResultSink, Row, StatementOutcome};
use ilmenite_explain::preview::{PreviewRow, changes_shown};
use ilmenite_explain::{ExplainResult, MysqlFormat, RangeCounts, requested_format, send, text_column};
use ilmenite_expr::UserVariable;
use ilmenite_parser::sql::Statement;
use ilmenite_parser::{Ddl, Explain, ExplainFormat, ExplainTarget};
use ilmenite_plan::{ExplainRow, PlannedStatement, Privilege, PrivilegeChecker, ResultColumn};
use ilmenite_planner::PlanMode;
use ilmenite_session::SessionContext;
use ilmenite_session::statement::{
    DiscardSink, StatementTables, eval_context, is_dml, plan, run_query_or_dml,
};
use ilmenite_types::Datum;
use serde::Serialize;

use super::bulk_copy::{BulkCopy, creates_by_import, may_copy};
use super::script::explain_script;
use crate::admin::preview_undo;
use crate::schema_change::preview;
use crate::script_job::preview_backfill;

/// The EXPLAIN note for statements that the `bulk_copy` module attempts as a bulk import.
const TRIED: &str = "tried as an import";

/// Runs EXPLAIN for a query, a DML statement, a schema change or another connection.
pub(crate) async fn explain(
    ctx: &mut SessionContext,
    explain: &Explain,
    params: &[Datum],
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    let is_planned = matches!(explain.target, ExplainTarget::Query(_)) && !explain.analyze;
    let result = match &explain.target {
        _ if explain.format == ExplainFormat::Candidates && !is_planned => Err(Error::not_supported_yet(
            "FORMAT = 'candidates' with ANALYZE, FOR CONNECTION or a schema change",
        )),
        ExplainTarget::Query(statement) => {
            let named = explain.database.clone();
            let current = named.map(|database| ctx.database.replace(database));
            let result = of_statement(ctx, explain, statement, params).await;
            if let Some(database) = current {
                ctx.database = database;
            }
            result
        }
        ExplainTarget::Ddl(ddl) if !explain.analyze => of_change(ctx, ddl)
            .await
            .and_then(|rows| changes_shown(rows, explain.format)),
        ExplainTarget::Batch(batch) if !explain.analyze => preview_backfill(ctx, batch)
            .boxed()
            .await
            .and_then(|rows| changes_shown(rows, explain.format)),
        ExplainTarget::Undo(ids) if !explain.analyze => preview_undo(ctx, ids)
            .boxed()
            .await
            .and_then(|rows| changes_shown(rows, explain.format)),
        ExplainTarget::Script { texts, validates } if !explain.analyze => {
            explain_script(ctx, texts, params, *validates, explain.format)
                .boxed()
                .await
        }
        ExplainTarget::Connection(id) if !explain.analyze => of_connection(ctx, explain, *id),
        _ => Err(Error::not_supported_yet("EXPLAIN of this statement")),
    };
    ctx.txn.statement_done();
    let (columns, rows) = result?;
    if let Some(name) = &explain.into {
        let plan = UserVariable::new(rows[0][0].clone(), &columns[0].field_type);
        ctx.user_vars.insert(name.clone(), plan);
        return Ok(StatementOutcome::default());
    }
    send(columns, rows, sink).await
}

async fn of_change(ctx: &mut SessionContext, ddl: &Ddl) -> Result<Vec<PreviewRow>> {
    let mut rows = preview(ctx, ddl).boxed().await?;
    if creates_by_import(ctx, ddl).boxed().await?
        && let Some(row) = rows.first_mut()
    {
        (row.how, row.info) = ("import", format!("{TRIED}: {}", row.info));
    }
    Ok(rows)
}

async fn of_statement(
    ctx: &mut SessionContext,
    explain: &Explain,
    statement: &Statement,
    params: &[Datum],
) -> Result<ExplainResult> {
    let (format, mysql_format) = (requested_format(ctx, explain)?, MysqlFormat::of(ctx, explain)?);
    let read_ts = match ctx.txn.start_ts() {
        Some(ts) => ts,
        None => ctx.txn.timestamp().await?,
    };
    let tables = StatementTables::to_describe(ctx, statement).await?;
    let eval = eval_context(ctx, is_dml(statement), params);
    let mode = PlanMode {
        weighs: format == ExplainFormat::Candidates,
        explains: mysql_format.is_some(),
        ..PlanMode::default()
    };
    let planned = plan(ctx, statement, &tables, &eval, read_ts, mode).await?;
    check_views_shown(ctx, &tables)?;
    if let Some(format) = mysql_format {
        let counts = match format {
            _ if explain.analyze => return ilmenite_explain::analyze(ctx, statement, params).boxed().await,
            MysqlFormat::Tree => RangeCounts::default(),
            _ => RangeCounts::of(ctx, &planned, &eval, read_ts).boxed().await?,
        };
        return format.describe(&planned, &eval, &counts);
    }
    let mut rows = ilmenite_plan::explain(&planned, &eval, &|table| ctx.would_push_down(table));
    if may_copy(ctx, statement, params) && Box::pin(BulkCopy::of(ctx, &planned)).await?.is_some() {
        rows[0].info = TRIED.into();
    }
    let mut profile = None;
    if explain.analyze {
        let ran = Arc::<Profile>::default();
        let mut nowhere = DiscardSink;
        let run = run_query_or_dml(ctx, statement, params, &mut nowhere);
        // The future is boxed so that it does not enlarge the futures of its callers.
        let outcome = Box::pin(ran.clone().of(run)).await?;
        // Show the plan that actually ran, because the statement may have been planned again.
        rows = ran.take_plan();
        profile = Some((ran, outcome.affected));
    }
    shown(rows, profile, format)
}

/// Checks that the user may see the definitions and underlying tables of the statement's views, because the
/// plan reveals them.
fn check_views_shown(ctx: &SessionContext, tables: &StatementTables) -> Result<()> {
    for named in tables.used() {
        let has = |privilege| ctx.check(privilege, &named.database, &named.name).is_ok();
        let is_hidden = named.found.view.is_some() && !has(Privilege::ShowView);
        if is_hidden || (named.access.in_view && !named.access.by_foreign_key && !has(Privilege::Select)) {
            return Err(Error::view_no_explain());
        }
    }
    Ok(())
}

/// Returns the plan that a connection on this node is running. The result is empty if the connection is not
/// running a query or DML.
fn of_connection(ctx: &SessionContext, explain: &Explain, id: u64) -> Result<ExplainResult> {
    let entry = ctx
        .engine
        .registry
        .get(id)
        .ok_or_else(|| Error::no_such_thread(id))?;
    if entry.user != ctx.user {
        ctx.check(Privilege::Process, "", "")?;
    }
    let running = entry
        .statement()
        .and_then(|statement| Some((statement.running_plan()?, statement)));
    let (format, mysql_format) = (requested_format(ctx, explain)?, MysqlFormat::of(ctx, explain)?);
    let Some((running, statement)) = running else {
        return match mysql_format {
            Some(format) => Ok((format.columns(), Vec::new())),
            None => shown(Vec::new(), None, format),
        };
    };
    let (planned, eval) = (
        (*running.plan).as_ref(),
        eval_context(ctx, false, &running.params),
    );
    if ctx.check(Privilege::Process, "", "").is_err() {
        check_tables_readable(ctx, planned)?;
    }
    if let Some(format) = mysql_format {
        // No rows are counted, because this user may have no privileges on the tables.
        return format.describe(planned, &eval, &RangeCounts::default());
    }
    let rows = ilmenite_plan::explain(planned, &eval, &|table| statement.has_allowed_pushdown(table.id));
    shown(rows, None, format)
}

/// Checks that the user has access to the views and tables of a running plan, which may come from a definer's view or
/// program.
fn check_tables_readable(ctx: &SessionContext, planned: &PlannedStatement) -> Result<()> {
    for (database, view) in &planned.variables.views {
        ctx.check(Privilege::ShowView, database, view)
            .map_err(|_| Error::view_no_explain())?;
    }
    let view = ctx.schema();
    for scan in ilmenite_executor::scans_of(planned) {
        // A temporary table is in no database.
        if let Some(database) = view.schema_of(scan.table.id) {
            let has = |privilege| {
                ctx.privileges
                    .extent(privilege, &database.name.original, &scan.table.name.original)
                    .is_ok()
            };
            if ![Privilege::Select, Privilege::Update, Privilege::Delete]
                .into_iter()
                .any(has)
            {
                return Err(Error::view_no_explain());
            }
        }
    }
    Ok(())
}

const BRANCHES: [char; 5] = ['│', '├', '└', '─', ' '];

/// Renders a plan in Graphviz DOT format, with an edge from each operator to its inputs.
fn as_dot(rows: &[ExplainRow]) -> String {
    let mut text = "digraph plan {\n".to_owned();
    // The path from the root to the previous operator, as (indentation, row index) pairs.
    let mut above: Vec<(usize, usize)> = Vec::new();
    for (at, row) in rows.iter().enumerate() {
        let id = row.id.trim_start_matches(BRANCHES);
        let indent = row.id.len() - id.len();
        above.retain(|(other, _)| *other < indent);
        text += &format!(
            "  n{at} [label={:?}]\n",
            format!("{id}\n{} rows\n{}", row.rows, row.access).trim_end()
        );
        text.extend(above.last().map(|(_, parent)| format!("  n{parent} -> n{at}\n")));
        above.push((indent, at));
    }
    text + "}"
}

/// Returns a row for each candidate that the optimizer considered, labelled with the operator ID that the
/// other formats use.
fn as_candidates(rows: &[ExplainRow]) -> (Vec<ResultColumn>, Vec<Row>) {
    let weighed = rows.iter().flat_map(|row| {
        row.candidates.iter().map(|candidate| {
            let cells = [
                row.id.trim_start_matches(BRANCHES).to_owned(),
                candidate.way.clone(),
                format!("{:.2}", candidate.rows),
                format!("{:.2}", candidate.cost),
                if candidate.is_chosen { "yes" } else { "" }.to_owned(),
            ];
            cells.map(text_datum).into()
        })
    });
    let names = ["id", "candidate", "estRows", "estCost", "chosen"];
    (names.map(text_column).into(), weighed.collect())
}

fn shown(
    mut rows: Vec<ExplainRow>,
    profile: Option<(Arc<Profile>, u64)>,
    format: ExplainFormat,
) -> Result<ExplainResult> {
    if format == ExplainFormat::Candidates {
        return Ok(as_candidates(&rows));
    }
    if format == ExplainFormat::Dot {
        return Ok((
            vec![text_column("dot contents")],
            vec![vec![text_datum(as_dot(&rows))]],
        ));
    }
    if format == ExplainFormat::Brief {
        // Remove the numeric suffixes that distinguish operators of the same kind.
        for row in &mut rows {
            if let Some(at) = row.id.rfind('_')
                && row.id[at + 1..].bytes().all(|b| b.is_ascii_digit())
            {
                row.id.truncate(at);
            }
        }
    }
    if format == ExplainFormat::Tree {
        let text = rows
            .iter()
            .map(|row| {
                format!("{} (rows={}) {} {}", row.id, row.rows, row.access, row.info)
                    .trim_end()
                    .to_owned()
            })
            .collect::<Vec<_>>()
            .join("\n");
        return Ok((vec![text_column("EXPLAIN")], vec![vec![text_datum(text)]]));
    }
    if format == ExplainFormat::Json {
        let text = as_json(&rows, profile.as_ref())?;
        return Ok((vec![text_column("EXPLAIN")], vec![vec![text_datum(text)]]));
    }
    let mut names = vec!["id", "estRows"];
    if profile.is_some() {
        names.push("actRows");
    }
    names.extend(["task", "access object"]);
    if profile.is_some() {
        names.push("execution info");
    }
    names.push("operator info");
    let mut result = Vec::with_capacity(rows.len());
    for (at, row) in rows.into_iter().enumerate() {
        let measured = profile.as_ref().map(|profile| measured(at, &row, profile));
        let (count, info) = measured.unwrap_or_default();
        let shown = |text: Option<String>| text.map_or(Datum::Null, text_datum);
        let mut out = vec![text_datum(row.id), text_datum(row.rows)];
        out.extend(profile.is_some().then(|| shown(count)));
        out.extend([text_datum(row.task), text_datum(row.access)]);
        out.extend(profile.is_some().then(|| shown(info)));
        out.push(text_datum(row.info));
        result.push(out);
    }
    Ok((names.into_iter().map(text_column).collect(), result))
}

/// Returns an operator's actual row count and execution info. Both are `None` if the operator never ran or
/// was measured together with its child. For the root of a DML statement, the count is the number of affected
/// rows.
fn measured(
    at: usize,
    row: &ExplainRow,
    (profile, affected): &(Arc<Profile>, u64),
) -> (Option<String>, Option<String>) {
    let Some(node) = row.node else {
        // If the first EXPLAIN row is not an operator, it represents the DML statement itself and shows the
        // number of affected rows.
        return ((at == 0).then(|| affected.to_string()), None);
    };
    let Some(OperatorStatistics {
        rows,
        left_out,
        spilled_bytes,
        loops,
        time,
        in_columns,
        ..
    }) = profile.measured(node)
    else {
        return (None, None);
    };
    let how = if in_columns { "columns, work" } else { "time" };
    let filtered = match left_out {
        0 => String::new(),
        rows => format!(", left out by runtime filters:{rows}"),
    };
    let spilled = match spilled_bytes {
        0 => String::new(),
        bytes => format!(", spilled:{bytes} bytes"),
    };
    (
        Some(rows.to_string()),
        Some(format!("{how}:{time:.1?}, loops:{loops}{filtered}{spilled}")),
    )
}

/// An operator in TiDB's `tidb_json` EXPLAIN format.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Operator<'r> {
    id: &'r str,
    est_rows: &'r str,
    #[serde(skip_serializing_if = "Option::is_none")]
    act_rows: Option<String>,
    task_type: &'r str,
    #[serde(skip_serializing_if = "str::is_empty")]
    access_object: &'r str,
    #[serde(skip_serializing_if = "Option::is_none")]
    execute_info: Option<String>,
    #[serde(skip_serializing_if = "str::is_empty")]
    operator_info: &'r str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    sub_operators: Vec<Operator<'r>>,
}

/// Pops the innermost operator, which is complete, and attaches it to its parent or to `roots`.
fn close<'r>(open: &mut Vec<(usize, Operator<'r>)>, roots: &mut Vec<Operator<'r>>) {
    if let Some((_, done)) = open.pop() {
        match open.last_mut() {
            Some((_, above)) => above.sub_operators.push(done),
            None => roots.push(done),
        }
    }
}

fn as_json(rows: &[ExplainRow], profile: Option<&(Arc<Profile>, u64)>) -> Result<String> {
    // The path from the root to the most recently read operator, each with its indentation.
    let mut open: Vec<(usize, Operator<'_>)> = Vec::new();
    let mut roots = Vec::new();
    for (at, row) in rows.iter().enumerate() {
        let id = row.id.trim_start_matches(BRANCHES);
        let indent = row.id.len() - id.len();
        while open.last().is_some_and(|(above, _)| *above >= indent) {
            close(&mut open, &mut roots);
        }
        let (act_rows, execute_info) = profile
            .map(|profile| measured(at, row, profile))
            .unwrap_or_default();
        let operator = Operator {
            id,
            est_rows: &row.rows,
            act_rows,
            task_type: row.task,
            access_object: &row.access,
            execute_info,
            operator_info: &row.info,
            sub_operators: Vec::new(),
        };
        open.push((indent, operator));
    }
    while !open.is_empty() {
        close(&mut open, &mut roots);
    }
    serde_json::to_string_pretty(&roots)
        .map_err(|e| Error::bug(format!("cannot serialize the plan as JSON: {e}")))
}

fn text_datum(text: impl Into<String>) -> Datum {
    Datum::Bytes(Bytes::from(text.into().into_bytes()))
}
