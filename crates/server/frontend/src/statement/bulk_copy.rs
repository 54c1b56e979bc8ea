//! Runs a large INSERT … SELECT into an empty table as a bulk import, as `load` does for LOAD DATA. The same
//! applies to CREATE TABLE … SELECT, where the import also creates the table.
//!
//! The query's rows are staged in temporary files, which are then imported. If the import is abandoned, the
//! statement runs again as an ordinary transaction. The query must therefore be deterministic and free of
//! side effects. Each value must also be stored identically whether it is inserted directly or as an SQL
//! literal, because the import converts staged values like literals.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{TableId, TableRef};
use ilmenite_error::{Error, Result};
use ilmenite_executor::{OkInfo, ReadView, ResultSink, Row, StatementOutcome, SubqueryRows, send};
use ilmenite_expr::EvalContext;
use ilmenite_import::StagedRows;
use ilmenite_parser::sql::{self, QueryBody, Statement as Ast};
use ilmenite_parser::{Ddl, ImportSource, LoadData, LoadTarget, TableName};
use ilmenite_plan::{
    InsertPlan, InsertSource, Node, NodeKind, PlannedStatement, PlannedStatementKind, QueryPlan, ResultColumn,
};
use ilmenite_planner::PlanMode;
use ilmenite_session::SessionContext;
use ilmenite_session::scratch::StatementTempDir;
use ilmenite_session::statement::{
    StatementTables, access, begin_run, check_read_only, eval_context, plan, run_planned, run_query_or_dml,
};
use ilmenite_session::summary::DigestedPlan;
use ilmenite_session::txn::StatementTxn;
use ilmenite_transfer::load::{
    ImportInputFiles, is_new, least_bytes, numbers_rows, slots_are_free, try_import, why_no_import,
};
use ilmenite_types::{Datum, FieldFlags, FieldType, TypeCode};

use crate::schema_change::{self, check_ddl_privileges};
use crate::temporary_tables::select::{NewTable, as_insert};

/// The maximum value size assumed when estimating the size of a result, regardless of the column's declared
/// width.
const USUAL_BYTES: u32 = 64;

/// Returns whether the statement is an INSERT … SELECT that may read tables and runs in its own transaction.
/// Only the plans of such statements are considered for a bulk import.
pub(crate) fn may_copy(ctx: &SessionContext, statement: &Ast, params: &[Datum]) -> bool {
    let Ast::Insert(insert) = statement else {
        return false;
    };
    let sql::InsertSource::Query(query) = &insert.source else {
        return false;
    };
    let reads = match &query.body {
        QueryBody::Select(select) => !select.from.is_empty(),
        other => matches!(other, QueryBody::Parenthesized(_)),
    };
    reads && params.is_empty() && ctx.txn.next_is_plain(&ctx.vars)
}

/// Runs a client's statement as a bulk import if possible, and otherwise with [`run_query_or_dml`].
pub(crate) async fn run_or_copy(
    ctx: &mut SessionContext,
    statement: &Ast,
    params: &[Datum],
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    // The future is boxed because few statements take this path.
    if may_copy(ctx, statement, params)
        && let Some(outcome) = try_copy(ctx, statement, None, sink).boxed().await?
    {
        return Ok(outcome);
    }
    run_query_or_dml(ctx, statement, params, sink).await
}

/// Runs a schema change, as a bulk import if it is a suitable CREATE TABLE … SELECT. The caller has already
/// committed the previous transaction.
pub(crate) async fn change_or_copy(
    ctx: &mut SessionContext,
    ddl: &Ddl,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    if matches!(ddl, Ddl::CreateTable(create) if create.select.is_some()) {
        check_ddl_privileges(ctx, ddl)?;
        let warnings = ctx.warnings.clone();
        if let Some(new) = as_insert(ctx, ddl).boxed().await?
            && may_copy(ctx, &new.insert, &ctx.bound_params)
            && let Some(outcome) = try_copy(ctx, &new.insert, Some(&new), sink).boxed().await?
        {
            return Ok(outcome);
        }
        // Discard the warnings of the attempted bulk import. The ordinary CREATE TABLE … SELECT below derives
        // the table definition again, because the source tables may have changed.
        ctx.warnings = warnings;
    }
    schema_change::run(ctx, ddl, sink).boxed().await
}

/// Returns whether `ddl` is a CREATE TABLE … SELECT that would be attempted as a bulk import.
pub(crate) async fn creates_by_import(ctx: &mut SessionContext, ddl: &Ddl) -> Result<bool> {
    let warnings = ctx.warnings.clone();
    let new = as_insert(ctx, ddl).await;
    ctx.warnings = warnings;
    let Some(new) = new?.filter(|new| may_copy(ctx, &new.insert, &[])) else {
        return Ok(false);
    };
    let (tables, eval) = (tables_with(ctx, &new).await?, eval_context(ctx, true, &[]));
    let read_ts = ctx.engine.store.timestamp().await?;
    let planned = plan(ctx, &new.insert, &tables, &eval, read_ts, PlanMode::default()).await?;
    let is_tried = BulkCopy::of(ctx, &planned).await?.is_some();
    Ok(is_tried)
}

async fn tables_with(ctx: &SessionContext, new: &NewTable) -> Result<StatementTables> {
    let mut tables = StatementTables::to_describe(ctx, &new.insert).await?;
    tables.put_new(&new.database, new.info.clone());
    Ok(tables)
}

/// Plans the statement and runs it as a bulk import if the plan allows, or else normally. With a `new` table,
/// it runs only as an import. `None` means that nothing was done and the caller must run the statement
/// normally.
async fn try_copy(
    ctx: &mut SessionContext,
    statement: &Ast,
    new: Option<&NewTable>,
    sink: &mut dyn ResultSink,
) -> Result<Option<StatementOutcome>> {
    let done = plan_and_copy(ctx, statement, new, sink).await;
    ctx.txn.statement_done();
    ctx.statement.progress.restart_reading();
    done
}

async fn plan_and_copy(
    ctx: &mut SessionContext,
    statement: &Ast,
    new: Option<&NewTable>,
    sink: &mut dyn ResultSink,
) -> Result<Option<StatementOutcome>> {
    ctx.txn.set_statement(ctx.statement.text.clone());
    let tables = match new {
        Some(new) => tables_with(ctx, new).await?,
        None => StatementTables::of(ctx, statement).await?,
    };
    check_read_only(ctx, statement, &tables)?;
    let work = ctx
        .txn
        .statement(&ctx.vars, access(ctx, statement, &tables))
        .await?;
    let eval = eval_context(ctx, true, &[]);
    let planned = plan(ctx, statement, &tables, &eval, work.read_ts, PlanMode::default()).await?;
    let plan = DigestedPlan::new(planned);
    let copying = BulkCopy::of(ctx, &plan.planned).await?;
    if new.is_some() && copying.is_none() {
        // Return before making the plan visible to other sessions (EXPLAIN FOR CONNECTION). A statement can
        // show only one plan, and the caller's ordinary execution shows its own.
        return Ok(None);
    }
    let _shown = ctx.statement.show_plan(&plan, &[]);
    let result = match copying {
        Some(copying) => copying.run(ctx, &eval, work).await,
        None => run_planned(ctx, &plan.planned, &eval, work, sink).await.map(Some),
    };
    ctx.plan = Some(plan);
    result
}

/// An INSERT … SELECT that qualifies for a bulk import.
pub(crate) struct BulkCopy<'p> {
    planned: &'p PlannedStatement,
    query: &'p QueryPlan,
    table: TableRef,
    /// The LOAD DATA statement that imports the staged rows.
    load: Box<LoadData>,
    /// The position of the AUTO_INCREMENT column in the query's rows, if present.
    id_at: Option<usize>,
}

/// Returns the insert plan and its source query, if the statement is a plain INSERT … SELECT with no feature
/// that rules out a bulk import.
fn plain_insert(planned: &PlannedStatement) -> Option<(&InsertPlan, &QueryPlan)> {
    let PlannedStatementKind::Insert(insert) = &planned.kind else {
        return None;
    };
    let InsertSource::Query(query) = &insert.source else {
        return None;
    };
    let mut pairs = query.columns.iter().zip(&insert.columns);
    let is_plain = !insert.ignore
        && !insert.replace
        && insert.on_duplicate.is_none()
        && insert.partitions.is_none()
        && insert.checks.is_empty()
        && insert.subqueries.is_empty()
        && planned.warnings.is_empty()
        && !planned.calls_stored_functions()
        && !planned.has_locking_reads
        && query.calc_limit.is_none()
        && query.columns.len() == insert.columns.len()
        && only_reads(&query.root, insert.table.info.id)
        && pairs.all(|(from, to)| is_kept(&from.field_type, &insert.table.info.columns[*to].field_type));
    is_plain.then_some((&**insert, &**query))
}

/// Returns whether the plan is deterministic, has no side effects, and only scans, filters, projects and
/// joins tables other than `target`.
fn only_reads(node: &Node, target: TableId) -> bool {
    let is_calm = !node
        .exprs()
        .iter()
        .any(|expr| expr.is_volatile() || expr.has_effect());
    is_calm
        && match &node.kind {
            NodeKind::Table(scan) => scan.table.id != target,
            NodeKind::Filter { input, .. } | NodeKind::Project { input, .. } => only_reads(input, target),
            NodeKind::Join(join) => only_reads(&join.left, target) && only_reads(&join.right, target),
            _ => false,
        }
}

/// Returns whether a column of type `to` stores a value of type `from` and that value's SQL literal
/// identically. This does not hold for all types: as literals, JSON loses its temporal types, an ENUM loses
/// its ordinal, and a negative zero loses its sign.
fn is_kept(from: &FieldType, to: &FieldType) -> bool {
    use TypeCode::{Date, DateTime, Duration, Int24, Long, LongLong, NewDecimal, Short, Timestamp, Tiny};
    match from.tp {
        Tiny | Short | Int24 | Long | LongLong => matches!(to.tp, Tiny | Short | Int24 | Long | LongLong),
        NewDecimal => to.tp == NewDecimal,
        Date | DateTime | Timestamp | Duration => {
            to.tp == from.tp && to.decimal.max(0) == from.decimal.max(0)
        }
        _ => {
            let set = from.charset().name;
            is_text(from) && is_text(to) && set == to.charset().name && matches!(set, "utf8mb4" | "binary")
        }
    }
}

/// Returns whether `value` matches its declared type, which [`is_kept`] assumes when it decides that the
/// value can be staged as an SQL literal. Column values always match. An expression's value may not, because
/// the expression may pass its input through unchanged, such as an ENUM member or a time with more fractional
/// digits than its literal shows.
fn is_of_type(value: &Datum, ty: &FieldType) -> bool {
    let has_no_more = |micros: u32, shown: u8| {
        let digits = u32::from(shown).min(ty.decimal.clamp(0, 6) as u32);
        micros.is_multiple_of(10_u32.pow(6 - digits))
    };
    let is_number = ty.is_integer() || ty.tp == TypeCode::NewDecimal;
    match value {
        Datum::Null => true,
        Datum::Int(_) | Datum::UInt(_) | Datum::Decimal(_) => is_number,
        Datum::Bytes(_) => is_text(ty),
        Datum::Time(time) => ty.is_time() && has_no_more(time.microsecond(), time.fsp()),
        Datum::Duration(time) => ty.tp == TypeCode::Duration && has_no_more(time.microsecond(), time.fsp()),
        _ => false,
    }
}

fn is_text(ty: &FieldType) -> bool {
    ty.is_blob() || matches!(ty.tp, TypeCode::Varchar | TypeCode::VarString | TypeCode::String)
}

impl<'p> BulkCopy<'p> {
    /// Checks whether a statement that runs in its own transaction qualifies for a bulk import. Returns
    /// `None` if it does not.
    pub(crate) async fn of(
        ctx: &SessionContext,
        planned: &'p PlannedStatement,
    ) -> Result<Option<BulkCopy<'p>>> {
        let Some((insert, query)) = plain_insert(planned) else {
            return Ok(None);
        };
        let width = |column: &ResultColumn| f64::from(column.field_type.display_len().min(USUAL_BYTES));
        let bytes = query.root.rows * query.columns.iter().map(width).sum::<f64>();
        // `sql_select_limit` would truncate the staged rows.
        if bytes < least_bytes(ctx)? as f64 || ctx.vars.sql_select_limit != u64::MAX {
            return Ok(None);
        }
        let table = insert.table.info.clone();
        let load = Box::new(load_statement(insert));
        let counts = |column: &usize| {
            table.columns[*column]
                .field_type
                .flags
                .has(FieldFlags::AUTO_INCREMENT)
        };
        let id_at = insert.columns.iter().position(counts);
        if why_no_import(ctx, &load, &table).await?.is_some() {
            return Ok(None);
        }
        Ok(Some(BulkCopy {
            planned,
            query,
            table,
            load,
            id_at,
        }))
    }

    /// Stages the query's rows and imports them. Returns `None` if nothing was imported; `eval` cannot be
    /// reused in that case.
    async fn run(
        self,
        ctx: &mut SessionContext,
        eval: &EvalContext,
        work: StatementTxn,
    ) -> Result<Option<StatementOutcome>> {
        ctx.vars.guards.check(self.planned)?;
        if !slots_are_free(ctx).await? {
            return Ok(None);
        }
        let staged = self.stage(ctx, eval).await;
        // End the transaction. It was needed only to protect the row versions that the query read from MVCC
        // garbage collection.
        drop(work);
        ctx.statement.check()?;
        // If staging the rows failed, run the statement as an ordinary transaction instead of reporting the
        // error, because that transaction might hit a different error first.
        let Ok(staged) = staged else {
            return Ok(None);
        };
        if eval.warnings.count() > 0 || staged.bytes < least_bytes(ctx)? {
            return Ok(None);
        }
        let files = ImportInputFiles {
            uri: format!("{}*", staged.scratch.uri),
            kind: ImportSource::Query(None),
            source: match is_new(&self.table) {
                true => "CREATE TABLE … SELECT".to_owned(),
                false => "INSERT … SELECT".to_owned(),
            },
        };
        let outcome = try_import(ctx, &self.load, &self.table, files).await?;
        // The only warnings at this point come from the table definition of a CREATE TABLE … SELECT.
        let warnings = ctx.warnings.count();
        Ok(outcome.map(|outcome| StatementOutcome {
            last_insert_id: staged.last_id.unwrap_or(outcome.last_insert_id),
            info: format!(
                "Records: {}  Duplicates: 0  Warnings: {warnings}",
                outcome.affected
            ),
            ..outcome
        }))
    }

    /// Runs the query on the latest snapshot and stages its rows.
    async fn stage(&self, ctx: &SessionContext, eval: &EvalContext) -> Result<StagedQuery> {
        begin_run(ctx, eval, &self.planned.variables, false, None)?;
        let scratch = StatementTempDir::new(&ctx.engine.spill_dir)?;
        let mut sink = CopySink {
            staged: StagedRows::new(
                scratch.path().to_owned(),
                ctx.engine.spill_dir.clone(),
                ctx.vars.time_zone.clone(),
                numbers_rows(&self.load, &self.table),
            ),
            columns: self.query.columns.clone(),
            id_at: self.id_at,
            last_id: None,
        };
        let env = ctx.statement_env();
        let ts = env.store.timestamp().await?;
        let view = ReadView {
            shared: None,
            store: env.store,
            txn: None,
            ts,
        };
        let sending = send(&env, self.query, &[], SubqueryRows::new(0), eval, view, &mut sink);
        env.statement.until_stopped(sending).await?;
        ctx.txn.confirm_read(ts)?;
        Ok(StagedQuery {
            scratch,
            last_id: sink.last_id,
            bytes: sink.staged.close()?,
        })
    }
}

/// Builds the LOAD DATA statement that assigns the query's values to the columns of `insert`. Its text format
/// options are MySQL's defaults, and have no effect on staged rows.
fn load_statement(insert: &InsertPlan) -> LoadData {
    let table = &insert.table.info;
    let target = |column: &usize| LoadTarget::Column(table.columns[*column].name.original.clone());
    let name = TableName {
        database: Some(insert.table.database.to_string()),
        name: table.name.original.clone(),
    };
    LoadData {
        columns: insert.columns.iter().map(target).collect(),
        ..LoadData::with_defaults(name)
    }
}

/// The temporary files that hold a query's rows.
struct StagedQuery {
    scratch: StatementTempDir,
    /// The total size of the files.
    bytes: u64,
    /// The last row's value for the AUTO_INCREMENT column, which is reported to the client as the last insert
    /// ID.
    last_id: Option<u64>,
}

/// Stages a query's rows, and fails at the first value that an import would store differently.
struct CopySink {
    staged: StagedRows,
    columns: Arc<[ResultColumn]>,
    id_at: Option<usize>,
    last_id: Option<u64>,
}

#[boxed_async]
impl ResultSink for CopySink {
    async fn columns(&mut self, columns: &Arc<[ResultColumn]>) -> Result<()> {
        self.staged.columns(columns).await
    }

    async fn rows(&mut self, rows: &[Row]) -> Result<()> {
        for row in rows {
            let mut values = row.iter().zip(self.columns.iter());
            if !values.all(|(value, column)| is_of_type(value, &column.field_type)) {
                return Err(Error::export_failed(
                    "a value cannot be represented exactly as an SQL literal",
                ));
            }
            self.last_id = self.id_at.and_then(|at| match &row[at] {
                Datum::Int(id) => u64::try_from(*id).ok(),
                Datum::UInt(id) => Some(*id),
                _ => None,
            });
        }
        self.staged.rows(rows).await
    }

    async fn finish(&mut self, info: OkInfo) -> Result<()> {
        self.staged.finish(info).await
    }

    async fn request_file(&mut self, name: &str) -> Result<()> {
        self.staged.request_file(name).await
    }

    async fn read_file(&mut self) -> Result<Bytes> {
        self.staged.read_file().await
    }
}
