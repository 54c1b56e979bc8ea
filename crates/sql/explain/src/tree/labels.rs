//! The description of each operator in the TREE format. It has MySQL's wording if MySQL has such an operator.

use ilmenite_expr::Expr;
use ilmenite_plan::{
    ColumnBound, Join, JoinKind, JoinMethod, Limit, Node, NodeKind, PlannedStatement, PlannedStatementKind,
    SetKind, TableScan, TargetTable,
};

use crate::access::{column_name, is_covering, looked_up_value, used_key};
use crate::model::AccessType;
use crate::text::{SelectIds, without_database};

fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(", ")
}

/// Describes the writing step of a DML statement.
pub(crate) fn heading(planned: &PlannedStatement) -> Option<String> {
    let names = |targets: &[TargetTable]| list(targets.iter().map(|target| &target.table.info.name));
    Some(match &planned.kind {
        PlannedStatementKind::Query { .. } => return None,
        PlannedStatementKind::Insert(plan) if plan.replace => {
            format!("Replace into {}", plan.table.info.name)
        }
        PlannedStatementKind::Insert(plan) => format!("Insert into {}", plan.table.info.name),
        PlannedStatementKind::Update(plan) => format!("Update {}", names(&plan.targets)),
        PlannedStatementKind::Delete(plan) => format!("Delete from {}", names(&plan.targets)),
    })
}

pub(super) fn operator(node: &Node, ids: &SelectIds) -> String {
    match &node.kind {
        NodeKind::Dual { .. } | NodeKind::Values { .. } => "Rows fetched before execution".into(),
        NodeKind::Empty => "Zero rows (Impossible WHERE)".into(),
        NodeKind::Table(table) => scan(table, crate::access::access_type(table), ids),
        NodeKind::Virtual(scan) => format!("Table scan on {}", scan.alias),
        NodeKind::Derived(derived) => format!("Table scan on {}", derived.alias),
        NodeKind::Cte(cte) => format!("Materialize CTE {} if needed", cte.name),
        NodeKind::Recursive(_) => "Repeat until convergence".into(),
        NodeKind::Working { .. } => "Scan new records".into(),
        NodeKind::JsonTable { .. } => "Materialize table function".into(),
        NodeKind::Filter { conditions, .. } => format!(
            "Filter: {}",
            ids.conjunction(None, conditions).unwrap_or_default()
        ),
        NodeKind::Join(both) => join(both, ids),
        NodeKind::SemiJoin(join) => {
            let kind = if join.negated { "antijoin" } else { "semijoin" };
            format!(
                "Hash {kind} ({})",
                list(join.left.iter().map(|key| ids.expr(key)))
            )
        }
        NodeKind::Aggregate(aggregate) if aggregate.keys.is_empty() => {
            format!("Aggregate: {}", list(&aggregate.calls))
        }
        NodeKind::Aggregate(_) => "Aggregate using temporary table".into(),
        NodeKind::Window(window) => format!("Window aggregate: {}", list(&window.calls)),
        NodeKind::Expand { .. } => "Expand rows for rollup".into(),
        NodeKind::Distinct { .. } => "Temporary table with deduplication".into(),
        NodeKind::Sort { keys, limit, .. } => {
            let keys = keys.iter().map(|key| {
                format!(
                    "{}{}",
                    without_database(&key.text),
                    if key.descending { " DESC" } else { "" }
                )
            });
            let rows = limit.as_ref().and_then(|limit| limit.known_rows);
            let top = rows.map(|rows| format!("limit input to {rows} row(s) per chunk"));
            format!("Sort: {}", list(keys.chain(top)))
        }
        NodeKind::Limit { limit: rows, .. } => limit(rows),
        NodeKind::Leading { limit: rows, .. } => format!("{}, with ties", limit(rows)),
        NodeKind::SetOp(set) => {
            let kind = if set.kind == SetKind::Except {
                "Except"
            } else {
                "Intersect"
            };
            format!(
                "{kind} {}",
                if set.all {
                    "all materialize"
                } else {
                    "materialize with deduplication"
                }
            )
        }
        NodeKind::Union(union) if union.distinct > 0 => "Union materialize with deduplication".into(),
        NodeKind::Union(_) | NodeKind::IndexMerge(_) => "Append".into(),
        NodeKind::Project { .. } | NodeKind::Cut { .. } | NodeKind::IntoVariables { .. } => {
            "Stream results".into()
        }
    }
}

fn limit(limit: &Limit) -> String {
    let count = limit.count.as_ref().map_or_else(|| "all".into(), Expr::to_string);
    match &limit.offset {
        Some(offset) => format!("Limit/Offset: {count}/{offset} row(s)"),
        None => format!("Limit: {count} row(s)"),
    }
}

pub(super) fn scan(scan: &TableScan, kind: AccessType, ids: &SelectIds) -> String {
    let equality = |bound: &ColumnBound| {
        let value = looked_up_value(bound).map_or_else(|| "NULL".into(), |value| ids.expr(value));
        format!("{}={value}", column_name(&scan.table, bound.column))
    };
    let values = || format!(" ({})", list(scan.path.bounds().iter().map(equality)));
    let ranges = || {
        ids.ranges(scan)
            .map(|ranges| format!(" over {ranges}"))
            .unwrap_or_default()
    };
    let index = if is_covering(scan) {
        "Covering index"
    } else {
        "Index"
    };
    let (action, bounds) = match kind {
        AccessType::All => return format!("Table scan on {}", scan.alias),
        AccessType::Const | AccessType::EqRef => {
            (format!("Single-row {} lookup", index.to_lowercase()), values())
        }
        AccessType::Ref => (format!("{index} lookup"), values()),
        AccessType::Fulltext => ("Full-text index search".into(), String::new()),
        AccessType::Index => (format!("{index} scan"), String::new()),
        _ if scan.skip.is_some() => (format!("{index} skip scan for grouping"), ranges()),
        _ => (format!("{index} range scan"), ranges()),
    };
    let reverse = if scan.reverse { " (reverse)" } else { "" };
    let label = format!(
        "{action} on {} using {}{bounds}{reverse}",
        scan.alias,
        used_key(scan).name
    );
    match ids.conjunction(None, &scan.index_filter) {
        Some(condition) => format!("{label}, with index condition: {condition}"),
        None => label,
    }
}

pub(super) fn join(join: &Join, ids: &SelectIds) -> String {
    let (kind, hash) = match join.kind {
        JoinKind::Inner => ("inner join", "Inner hash join"),
        JoinKind::Left => ("left join", "Left hash join"),
        JoinKind::Semi => ("semijoin", "Hash semijoin"),
        JoinKind::Anti => ("antijoin", "Hash antijoin"),
    };
    let label = match &join.method {
        JoinMethod::Hash { keys } => {
            let keys = keys
                .iter()
                .map(|(left, right, _)| format!("({} = {})", ids.expr(left), ids.expr(right)));
            format!("{hash} {}", list(keys))
        }
        JoinMethod::Merge { keys } => {
            let keys = keys.iter().map(|(left, right)| {
                format!(
                    "({} = {})",
                    without_database(&left.text),
                    without_database(&right.text)
                )
            });
            format!("Merge {kind} {}", list(keys))
        }
        JoinMethod::Loop => format!("{hash} (no condition)"),
        JoinMethod::Index | JoinMethod::Apply { .. } => format!("Nested loop {kind}"),
    };
    match ids.conjunction(None, &join.conditions) {
        Some(conditions) => format!("{label}, extra conditions: {conditions}"),
        None => label,
    }
}
