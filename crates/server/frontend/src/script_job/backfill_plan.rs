//! Decides whether an UPDATE or DELETE gives the same result in batches, and which keys the batches must cover.

use std::ops::ControlFlow;
use std::sync::Arc;

use ilmenite_catalog::{ColumnInfo, ForeignKeyBackReference, ReferentialAction, TableRef};
use ilmenite_codec::key::record_range;
use ilmenite_error::{Error, Result};
use ilmenite_executor::scans_of;
use ilmenite_parser::Batch;
use ilmenite_parser::sql::{self, Expr, IndexHint, IndexHintKind, NamedTable, walk_expressions};
use ilmenite_plan::{AccessPath, PlannedStatement, PlannedStatementKind, TableScan};
use ilmenite_planner::PlanMode;
use ilmenite_session::SessionContext;
use ilmenite_session::statement::{StatementTables, eval_context, plan};
use ilmenite_store::KeyRange;
use ilmenite_table::{HandleMaker, Partitioner};

use super::submit::refused;

pub(super) struct BackfillPlan {
    pub database: Arc<str>,
    pub table: TableRef,
    /// The statement, with a hint that makes it read the rows by their keys.
    pub statement: sql::Statement,
    /// The record keys that can match, for each partition in key order.
    pub ranges: Vec<KeyRange>,
    /// The estimated number of rows in `ranges`.
    pub rows: f64,
    /// The positions of the assigned columns.
    pub assigned: Vec<usize>,
    uses_temporary_table: bool,
}

/// A plan, or the reason why the result would depend on the batches.
pub(super) type Batching = std::result::Result<BackfillPlan, String>;

async fn planned(ctx: &mut SessionContext, statement: &sql::Statement) -> Result<PlannedStatement> {
    let planning = async {
        let tables = StatementTables::to_describe(ctx, statement).await?;
        let (eval, read_ts) = (eval_context(ctx, true, &[]), ctx.txn.timestamp().await?);
        plan(ctx, statement, &tables, &eval, read_ts, PlanMode::default()).await
    };
    let planned = planning.await;
    ctx.txn.statement_done();
    planned
}

fn target_scan(planned: &PlannedStatement) -> Option<&TableScan> {
    scans_of(planned).into_iter().find(|scan| scan.raw_slot.is_some())
}

/// Returns the estimated number of rows that an UPDATE or DELETE would lock as one transaction.
pub(super) async fn rows_to_lock(ctx: &mut SessionContext, statement: &sql::Statement) -> Result<f64> {
    let planned = planned(ctx, statement).await?;
    Ok(target_scan(&planned).map_or(0.0, |scan| {
        scan.limit
            .map_or(scan.scan_rows, |limit| scan.scan_rows.min(limit as f64))
    }))
}

/// Returns the statement's only table, or the clause that depends on the order of all rows.
fn only_table(statement: &mut sql::Statement) -> std::result::Result<&mut NamedTable, &'static str> {
    let (tables, is_ordered, is_limited) = match statement {
        sql::Statement::Update(it) => (&mut it.tables, !it.order_by.is_empty(), it.limit.is_some()),
        sql::Statement::Delete(it) => (&mut it.tables, !it.order_by.is_empty(), it.limit.is_some()),
        _ => return Err("it is no UPDATE or DELETE"),
    };
    match &mut tables[..] {
        _ if is_limited => Err("its LIMIT would apply to each batch"),
        _ if is_ordered => Err("its ORDER BY would apply within each batch"),
        [sql::TableRef::Named(table)] => Ok(table),
        _ => Err("it joins tables; use a subquery instead"),
    }
}

fn carries_state(statement: &sql::Statement) -> Option<&'static str> {
    let mut reason = None;
    walk_expressions(statement, &mut |expr| {
        match expr {
            Expr::Assign { .. } => {
                reason = Some("it assigns a variable, whose value would depend on the order of the rows")
            }
            Expr::Function(call) if call.name.eq_ignore_ascii_case("RAND") && !call.args.is_empty() => {
                reason = Some("RAND with a seed would restart in each batch");
            }
            _ => {}
        }
        ControlFlow::Continue(())
    });
    reason
}

/// Returns a column of the row's key or partition that the assignments can change.
pub(crate) fn moving_column<'t>(table: &'t TableRef, assigned: &[usize]) -> Result<Option<&'t ColumnInfo>> {
    let mut placing = match HandleMaker::new(table)? {
        HandleMaker::Column(at) => vec![at],
        HandleMaker::Columns(positions, _) => positions,
        HandleMaker::Generated(_) => Vec::new(),
    };
    placing.extend(
        Partitioner::for_table(table)?
            .iter()
            .flat_map(|partitions| partitions.columns()),
    );
    let mut columns = placing.into_iter().map(|at| &table.columns[at]);
    Ok(columns
        .find(|column| assigned.contains(&column.offset) || (column.is_generated() && !assigned.is_empty())))
}

impl BackfillPlan {
    pub(super) async fn for_batch(ctx: &mut SessionContext, batch: &Batch) -> Result<BackfillPlan> {
        let plan = BackfillPlan::new(ctx, &batch.statement).await?;
        let plan =
            plan.map_err(|reason| refused(format!("the statement cannot run in batches, because {reason}")))?;
        if let Some(name) = batch
            .column
            .as_ref()
            .filter(|name| !name.eq_ignore_ascii_case("_tidb_rowid"))
            && !plan
                .table
                .public_columns()
                .any(|column| column.name.lower == name.to_lowercase())
        {
            return Err(Error::unknown_column(name, "BATCH ON"));
        }
        Ok(plan)
    }

    pub(super) async fn new(ctx: &mut SessionContext, statement: &sql::Statement) -> Result<Batching> {
        let mut statement = statement.clone();
        if let Some(reason) = carries_state(&statement) {
            return Ok(Err(reason.into()));
        }
        let named = match only_table(&mut statement) {
            Ok(named) => named,
            Err(reason) => return Ok(Err(reason.into())),
        };
        let database = ctx.database_of(&named.name)?;
        let table = ctx.schema().table(database, &named.name.name).cloned();
        let is_temporary = ctx.temp_tables.find(database, &named.name.name).is_some();
        if is_temporary
            || table
                .as_ref()
                .is_some_and(|table| !table.has_rows() || table.ends_with_transaction)
        {
            return Ok(Err("its target is a view or a temporary table".into()));
        }
        let key = table
            .is_some_and(|table| table.has_clustered_key())
            .then(|| "PRIMARY".to_owned());
        named.index_hints = vec![IndexHint {
            kind: if key.is_some() {
                IndexHintKind::Force
            } else {
                IndexHintKind::Use
            },
            scope: None,
            indexes: Vec::from_iter(key),
        }];
        let planned = planned(ctx, &statement).await?;
        let (target, assigned) = match &planned.kind {
            PlannedStatementKind::Update(plan) => (
                &plan.targets[0],
                Vec::from_iter(plan.assignments.iter().map(|it| it.column)),
            ),
            PlannedStatementKind::Delete(plan) => (&plan.targets[0], Vec::new()),
            _ => return Err(Error::bug("an UPDATE or DELETE has another kind of plan")),
        };
        let (table, scans) = (&target.table.info, scans_of(&planned));
        if scans
            .iter()
            .any(|scan| scan.table.id == table.id && scan.raw_slot.is_none())
        {
            return Ok(Err(format!(
                "a subquery reads {}, and would see the earlier batches",
                table.name
            )));
        }
        if let Some(column) = moving_column(table, &assigned)? {
            return Ok(Err(format!(
                "changing {} would move rows into later batches",
                column.name
            )));
        }
        let nulls_own_rows = |key: &ForeignKeyBackReference| {
            key.child.table == table.id && key.on_delete == ReferentialAction::SetNull
        };
        if assigned.is_empty() && table.foreign_keys.referred_by.iter().any(nulls_own_rows) {
            return Ok(Err(
                "ON DELETE SET NULL would change the rows of later batches".into()
            ));
        }
        let scan = target_scan(&planned);
        Ok(Ok(BackfillPlan {
            database: target.table.database.clone(),
            table: table.clone(),
            ranges: scan.map_or(Ok(Vec::new()), |scan| key_ranges(ctx, scan))?,
            rows: scan.map_or(0.0, |scan| scan.scan_rows),
            uses_temporary_table: scans.iter().any(|scan| ctx.temp_tables.has(scan.table.id)),
            assigned,
            statement,
        }))
    }

    /// Fails if the statement needs the present session.
    pub(super) fn check_no_temporary_table(&self) -> Result<()> {
        match self.uses_temporary_table {
            true => Err(refused(
                "BATCH runs in a session of its own, so it cannot read a temporary table",
            )),
            false => Ok(()),
        }
    }
}

fn key_ranges(ctx: &SessionContext, scan: &TableScan) -> Result<Vec<KeyRange>> {
    let mut ids = Vec::from_iter(scan.table.physical_ids());
    ids.sort_unstable();
    let mut whole = Vec::from_iter(
        ids.into_iter()
            .map(record_range)
            .map(|(start, end)| KeyRange::new(start, end)),
    );
    let has_plain_bounds =
        scan.partitions.is_none() && scan.skip.is_none() && scan.readers.bound_subqueries.is_empty();
    if let (AccessPath::Table { bounds, .. }, [hull], true) = (&scan.path, &mut whole[..], has_plain_bounds) {
        let ranges = scan.readers.ranges(bounds, &[], &eval_context(ctx, true, &[]))?;
        let Some(start) = ranges.iter().map(|range| &range.start).min() else {
            return Ok(Vec::new());
        };
        hull.start = start.clone().into();
        if ranges.iter().all(|range| !range.end.is_empty()) {
            hull.end = ranges
                .iter()
                .map(|range| range.end.clone())
                .max()
                .unwrap_or_default()
                .into();
        }
    }
    Ok(whole)
}
