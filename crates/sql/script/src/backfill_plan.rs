//! Decides whether DML gives the same result in batches, and how the batches find their rows.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use ilmenite_base::ErrorClass;
use ilmenite_catalog::{ReferentialAction, SchemaView, TableRef};
use ilmenite_codec::key::record_range;
use ilmenite_error::{Error, Result};
use ilmenite_executor::scans_of;
use ilmenite_expr::Expr as PlannedExpr;
use ilmenite_parser::Batch;
use ilmenite_parser::sql::{self, Expr, IndexHint, IndexHintKind, NamedTable, walk_expressions};
use ilmenite_plan::traversal::visit;
use ilmenite_plan::{
    AccessPath, InsertPlan, InsertSource, JoinMethod, Node, NodeKind, PlannedStatement, PlannedStatementKind,
    ResolvedTable, TableScan, TargetTable,
};
use ilmenite_planner::PlanMode;
use ilmenite_session::SessionContext;
use ilmenite_session::statement::{StatementTables, eval_context, plan};
use ilmenite_store::KeyRange;
use ilmenite_table::{changes_unique_key, moving_column, referenced_columns};
use ilmenite_types::{FieldFlags, FieldType};

use crate::name_bindings::NameBindings;
use crate::refused;

pub struct BackfillPlan {
    pub database: Arc<str>,
    pub table: TableRef,
    pub kind: BackfillKind,
    /// The estimated number of rows that the batches process.
    pub rows: f64,
    /// The statement of a batch. An UPDATE or DELETE has hints that make it start with the keys of its table.
    pub(crate) statement: sql::Statement,
    /// The record keys that can match, for each partition in key order.
    pub(crate) ranges: Vec<KeyRange>,
    /// The types of an INSERT's query, in which its selection is stored.
    pub(crate) source_types: Vec<FieldType>,
    pub(crate) calls_functions: bool,
    /// Whether the change of a row neither affects nor depends on that of another, so that ranges can run concurrently.
    pub(crate) has_independent_rows: bool,
    /// The definitions of the target and the other tables, apart from temporary ones.
    tables: Vec<TableRef>,
    pub(crate) bindings: NameBindings,
    uses_temporary_table: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackfillKind {
    /// The batches read consecutive ranges of the table.
    Ranges,
    /// An index selects the rows to change, before the first batch.
    Indexed,
    /// The statement has subqueries or joins. They select the rows to change, and are read at that snapshot.
    Joined,
    /// The rows of a query are selected, and then inserted.
    Insert,
}

/// A plan, or the reason why the result would depend on the batches.
pub(crate) type Batching = std::result::Result<BackfillPlan, String>;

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

fn target_scans(planned: &PlannedStatement) -> impl Iterator<Item = &TableScan> {
    scans_of(planned)
        .into_iter()
        .filter(|scan| scan.raw_slot.is_some())
}

fn rows_of(planned: &PlannedStatement) -> f64 {
    let scanned = target_scans(planned).map(|scan| {
        scan.scan_rows
            .min(scan.limit.map_or(f64::MAX, |limit| limit as f64))
    });
    scanned
        .sum::<f64>()
        .max(planned.input().map_or(0.0, |input| input.rows))
}

/// Returns the estimated number of rows that DML would lock or insert as one transaction.
pub(crate) async fn estimated_rows(ctx: &mut SessionContext, statement: &sql::Statement) -> Result<f64> {
    Ok(rows_of(&planned(ctx, statement).await?))
}

/// Returns the clause that depends on the order of all rows, if the statement has one.
fn ordering_clause(statement: &sql::Statement) -> Option<&'static str> {
    let (is_ordered, is_limited) = match statement {
        sql::Statement::Update(it) => (!it.order_by.is_empty(), it.limit.is_some()),
        sql::Statement::Delete(it) => (!it.order_by.is_empty(), it.limit.is_some()),
        _ => return None,
    };
    let limit = is_limited.then_some("its LIMIT would apply to each batch");
    limit.or(is_ordered.then_some("its ORDER BY would apply within each batch"))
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

/// Returns whether the foreign keys' actions for a change of `table` can update other rows of that table. The change
/// is a deletion if no column is `assigned`.
fn cascades_back(view: &SchemaView, table: &TableRef, assigned: &[usize]) -> bool {
    let (mut pending, mut visited) = (vec![(table, assigned.is_empty(), true)], BTreeSet::new());
    while let Some((parent, is_deleted, is_first)) = pending.pop() {
        for key in &parent.foreign_keys.referred_by {
            let action = if is_deleted { key.on_delete } else { key.on_update };
            let is_changed =
                is_deleted || !is_first || referenced_columns(parent, key).any(|at| assigned.contains(&at));
            let child = view
                .table_by_id(key.child.table)
                .filter(|_| is_changed && action.changes_rows());
            let deletes_child = is_deleted && action == ReferentialAction::Cascade;
            match child {
                Some(child) if child.id == table.id && !deletes_child => return true,
                Some(child) if visited.insert((child.id, deletes_child)) => {
                    pending.push((child, deletes_child, false))
                }
                _ => {}
            }
        }
    }
    false
}

/// Implements `BackfillPlan::has_independent_rows` for a change of `table`, which is a deletion if no column is
/// `assigned`.
fn has_independent_rows(planned: &PlannedStatement, table: &TableRef, assigned: &[usize]) -> bool {
    let mut has_effect = planned.assigned_values().into_iter().any(PlannedExpr::has_effect);
    if let Some(rows) = planned.input() {
        visit(rows, &mut |node| {
            has_effect |= node.exprs().into_iter().any(PlannedExpr::has_effect)
        });
    }
    if has_effect || planned.calls_stored_functions() || !table.triggers.is_empty() {
        return false;
    }
    if table.foreign_keys.relatives().any(|id| id == table.id) {
        return false;
    }
    let mut references = table.foreign_keys.referred_by.iter();
    if assigned.is_empty() {
        // Two parents can have the same child or grandchild.
        return !references.any(|key| key.on_delete.changes_rows());
    }
    // Whether a new unique value is free can depend on the earlier rows.
    !changes_unique_key(table, assigned)
        && !references.any(|key| referenced_columns(table, key).any(|at| assigned.contains(&at)))
}

/// Returns whether the search for a statement's rows could have another result or an effect if it is repeated.
fn is_search_volatile(planned: &PlannedStatement, rows: &Node) -> bool {
    let mut is_volatile = planned.subqueries().iter().any(|subquery| subquery.volatile);
    visit(rows, &mut |node| {
        is_volatile |= node.exprs().into_iter().any(PlannedExpr::is_volatile)
    });
    is_volatile
}

/// Returns whether a plan starts with its target's record keys, so that restricting those restricts its work.
fn is_led_by_target(rows: &Node) -> bool {
    match &rows.kind {
        NodeKind::Empty => true,
        NodeKind::Table(scan) => scan.raw_slot.is_some() && matches!(scan.path, AccessPath::Table { .. }),
        NodeKind::Filter { input, .. } | NodeKind::Project { input, .. } | NodeKind::Cut { input, .. } => {
            is_led_by_target(input)
        }
        NodeKind::SemiJoin(join) => is_led_by_target(&join.input),
        NodeKind::Join(join) => {
            !matches!(join.method, JoinMethod::Merge { .. }) && is_led_by_target(&join.left)
        }
        _ => false,
    }
}

fn find_alias<'t>(table: &'t mut sql::TableRef, alias: &str) -> Option<&'t mut NamedTable> {
    match table {
        sql::TableRef::Named(named) => {
            let is_called = named
                .alias
                .as_ref()
                .unwrap_or(&named.name.name)
                .eq_ignore_ascii_case(alias);
            is_called.then_some(named)
        }
        sql::TableRef::Join(join) => {
            let sql::Join { left, right, .. } = &mut **join;
            find_alias(left, alias).or_else(|| find_alias(right, alias))
        }
        _ => None,
    }
}

/// Adds the hints with which a batch starts at the record keys of `table`, which the statement calls `alias`. Returns
/// `None` unless the statement names that table itself.
fn with_hints(
    ctx: &SessionContext,
    statement: &sql::Statement,
    table: &TableRef,
    (alias, further_hints): (&str, &str),
) -> Option<sql::Statement> {
    let mut statement = statement.clone();
    let (tables, hints) = match &mut statement {
        sql::Statement::Update(it) => (&mut it.tables, &mut it.hints),
        sql::Statement::Delete(it) => (&mut it.tables, &mut it.hints),
        _ => return None,
    };
    let is_join = !matches!(tables[..], [sql::TableRef::Named(_)]);
    let named = tables.iter_mut().find_map(|table| find_alias(table, alias))?;
    let view = ctx.schema();
    view.table(ctx.database_of(&named.name).ok()?, &named.name.name)
        .filter(|named| named.id == table.id)?;
    let key = table.has_clustered_key().then(|| "PRIMARY".to_owned());
    named.index_hints = vec![IndexHint {
        kind: if key.is_some() {
            IndexHintKind::Force
        } else {
            IndexHintKind::Use
        },
        scope: None,
        indexes: Vec::from_iter(key),
    }];
    *hints = vec![format!("NO_MERGE_JOIN() NO_INDEX_MERGE(){further_hints}")];
    if is_join {
        hints.push(format!("LEADING(`{alias}`)"));
    }
    Some(statement)
}

impl BackfillPlan {
    pub async fn for_batch(ctx: &mut SessionContext, batch: &Batch) -> Result<BackfillPlan> {
        let plan = BackfillPlan::new(ctx, &batch.statement).await?;
        let plan =
            plan.map_err(|reason| refused(format!("the statement cannot run in batches, because {reason}")))?;
        let is_unknown = |name: &&String| {
            // In TiDB's BATCH, the column of an INSERT or a join can belong to another table.
            matches!(plan.kind, BackfillKind::Ranges | BackfillKind::Indexed)
                && !name.eq_ignore_ascii_case("_tidb_rowid")
                && plan.table.column(&name.to_lowercase()).is_none()
        };
        match batch.column.as_ref().filter(is_unknown) {
            Some(name) => Err(Error::unknown_column(name, "BATCH ON")),
            None => Ok(plan),
        }
    }

    /// Plans the DELETE of expired rows, whose result may depend on the batches. One scan selects the rows, because few of
    /// them usually match, and a batch for each range would commit a checkpoint for nothing.
    pub(crate) async fn for_expiry(
        ctx: &mut SessionContext,
        statement: &sql::Statement,
    ) -> Result<BackfillPlan> {
        let whole = planned(ctx, statement).await?;
        let PlannedStatementKind::Delete(delete) = &whole.kind else {
            return Err(Error::bug("the plan of an expiry is no DELETE"));
        };
        let plan =
            BackfillPlan::of_table(ctx, statement, &whole, &delete.targets[0].table).map_err(refused)?;
        let mut plan = plan.with_access(ctx, &whole).await?.map_err(refused)?;
        if !plan.ranges.is_empty() {
            plan.kind = BackfillKind::Indexed;
        }
        Ok(plan)
    }

    pub(crate) async fn new(ctx: &mut SessionContext, statement: &sql::Statement) -> Result<Batching> {
        if let Some(reason) = carries_state(statement).or(ordering_clause(statement)) {
            return Ok(Err(reason.into()));
        }
        let whole = planned(ctx, statement).await?;
        ctx.vars.guards.check(&whole)?;
        if whole.has_locking_reads {
            return Ok(Err("the locks of its subqueries would end with each batch".into()));
        }
        let (targets, assigned) = match &whole.kind {
            PlannedStatementKind::Insert(plan) => {
                return Ok(BackfillPlan::of_insert(ctx, statement, &whole, plan));
            }
            PlannedStatementKind::Update(plan) => (
                &plan.targets,
                Vec::from_iter(plan.assignments.iter().map(|it| it.column)),
            ),
            PlannedStatementKind::Delete(plan) => (&plan.targets, Vec::new()),
            PlannedStatementKind::Query { .. } => return Ok(Err("it changes no rows".into())),
        };
        let [TargetTable { table: target, .. }] = &targets[..] else {
            return Ok(Err("it changes several tables".into()));
        };
        if let Some(column) = moving_column(&target.info, &assigned)? {
            return Ok(Err(format!(
                "changing {} would move rows into later batches",
                column.name
            )));
        } else if cascades_back(&ctx.schema(), &target.info, &assigned) {
            return Ok(Err(
                "a foreign key's SET NULL or CASCADE would update the rows of later batches".into(),
            ));
        }
        match BackfillPlan::of_table(ctx, statement, &whole, target) {
            Ok(mut plan) => {
                plan.has_independent_rows =
                    !plan.uses_temporary_table && has_independent_rows(&whole, &target.info, &assigned);
                plan.with_access(ctx, &whole).await
            }
            refusal => Ok(refusal),
        }
    }

    fn of_table(
        ctx: &SessionContext,
        statement: &sql::Statement,
        whole: &PlannedStatement,
        target: &ResolvedTable,
    ) -> Batching {
        let table = &target.info;
        if ctx.temp_tables.has(table.id) || table.ends_with_transaction {
            return Err("its target is a temporary table".into());
        }
        let scanned = scans_of(whole).into_iter().map(|scan| scan.table.clone());
        let (temporary, tables): (Vec<_>, Vec<_>) = scanned
            .chain([table.clone()])
            .partition(|it| ctx.temp_tables.has(it.id));
        Ok(BackfillPlan {
            database: target.database.clone(),
            table: table.clone(),
            kind: BackfillKind::Ranges,
            rows: rows_of(whole),
            statement: statement.clone(),
            ranges: Vec::new(),
            source_types: Vec::new(),
            calls_functions: whole.calls_stored_functions(),
            has_independent_rows: false,
            bindings: NameBindings::new(&ctx.schema(), whole, &tables),
            tables,
            uses_temporary_table: !temporary.is_empty(),
        })
    }

    fn of_insert(
        ctx: &SessionContext,
        statement: &sql::Statement,
        whole: &PlannedStatement,
        insert: &InsertPlan,
    ) -> Batching {
        let InsertSource::Query(query) = &insert.source else {
            return Err("it inserts a list of values".into());
        };
        let mut columns = insert.table.info.columns.iter();
        let has_counter = columns.any(|column| column.field_type.flags.has(FieldFlags::AUTO_INCREMENT));
        let mut updates = insert.on_duplicate.iter().flat_map(|update| &update.assignments);
        if whole.calls_stored_functions() || insert.triggers_assign_variables {
            return Err("its stored programs could observe the rows that it has inserted".into());
        } else if has_counter && (insert.ignore || insert.on_duplicate.is_some()) {
            return Err("its duplicates would leave other gaps in the AUTO_INCREMENT values".into());
        } else if !insert.subqueries.is_empty() && updates.next().is_some() {
            return Err("the subqueries of its updates would see the earlier batches".into());
        }
        Ok(BackfillPlan {
            kind: BackfillKind::Insert,
            source_types: query
                .columns
                .iter()
                .map(|column| column.field_type.clone())
                .collect(),
            ..BackfillPlan::of_table(ctx, statement, whole, &insert.table)?
        })
    }

    /// Chooses how the batches of an UPDATE or DELETE find their rows.
    async fn with_access(mut self, ctx: &mut SessionContext, whole: &PlannedStatement) -> Result<Batching> {
        let (scans, Some(rows)) = (Vec::from_iter(target_scans(whole)), whole.input()) else {
            return Err(Error::bug("an UPDATE or DELETE has no input"));
        };
        let Some(scan) = scans.first() else {
            // The condition is never true.
            return Ok(Ok(self));
        };
        let mut led_statement = None;
        // A subquery that has become a join can lead the plan.
        for further_hints in ["", " NO_SEMIJOIN()"] {
            let Some(statement) = with_hints(ctx, &self.statement, &self.table, (&scan.alias, further_hints))
            else {
                return Ok(Err("its target is a view".into()));
            };
            if planned(ctx, &statement)
                .await?
                .input()
                .is_some_and(is_led_by_target)
            {
                led_statement = Some(statement);
                break;
            }
        }
        let Some(statement) = led_statement else {
            return Ok(Err(format!(
                "its joins cannot start with {}; write that table first",
                scan.alias
            )));
        };
        let mut reads_others = !whole.subqueries().is_empty();
        visit(rows, &mut |node| {
            reads_others |= matches!(node.kind, NodeKind::Join(_))
        });
        // The bounds of a joined table can depend on the other tables' rows.
        let ranges = match scans.len() {
            1 if !reads_others => key_ranges(ctx, scan)?,
            _ => None,
        };
        self.kind = match (reads_others, is_search_volatile(whole, rows)) {
            (true, true) => {
                return Ok(Err(
                    "it would evaluate its volatile conditions or subqueries twice".into(),
                ));
            }
            (true, false) => BackfillKind::Joined,
            (false, false) if ranges.is_none() => BackfillKind::Indexed,
            (false, _) => BackfillKind::Ranges,
        };
        (self.statement, self.ranges) = (statement, ranges.unwrap_or_else(|| all_rows(&self.table)));
        Ok(Ok(self))
    }

    /// Fails with a transient error if a table has another definition in `view`, for which this plan may be wrong. The job
    /// then plans again, and continues from its checkpoint.
    pub(crate) fn check_current(&self, view: &SchemaView) -> Result<()> {
        let has_changed = |table: &&TableRef| {
            view.table_by_id(table.id)
                .is_none_or(|now| now.update_ts != table.update_ts)
        };
        match self.tables.iter().find(has_changed) {
            Some(table) => Err(Error::other(
                ErrorClass::Transient,
                format!("another statement has changed the definition of {}", table.name),
            )),
            None => Ok(()),
        }
    }

    /// Fails if the statement needs the present session.
    pub fn check_no_temporary_table(&self) -> Result<()> {
        match self.uses_temporary_table {
            true => Err(refused(
                "BATCH runs in a session of its own, so it cannot read a temporary table",
            )),
            false => Ok(()),
        }
    }
}

/// Returns the record keys of each partition, in key order.
fn all_rows(table: &TableRef) -> Vec<KeyRange> {
    let ranges = BTreeSet::from_iter(table.physical_ids())
        .into_iter()
        .map(record_range);
    ranges.map(|(start, end)| KeyRange::new(start, end)).collect()
}

/// Returns the record keys that can match, for each partition in key order, unless the scan reads scattered rows.
fn key_ranges(ctx: &SessionContext, scan: &TableScan) -> Result<Option<Vec<KeyRange>>> {
    if !matches!(scan.path, AccessPath::Table { .. }) {
        return Ok(None);
    }
    let mut whole = all_rows(&scan.table);
    let has_plain_bounds =
        scan.partitions.is_none() && scan.skip.is_none() && scan.readers.bound_subqueries.is_empty();
    if let (AccessPath::Table { bounds, .. }, [hull], true) = (&scan.path, &mut whole[..], has_plain_bounds) {
        let ranges = scan.readers.ranges(bounds, &[], &eval_context(ctx, true, &[]))?;
        let [range] = &ranges[..] else {
            return Ok(ranges.is_empty().then(Vec::new));
        };
        hull.start = range.start.clone().into();
        if !range.end.is_empty() {
            hull.end = range.end.clone().into();
        }
    }
    Ok(Some(whole))
}
