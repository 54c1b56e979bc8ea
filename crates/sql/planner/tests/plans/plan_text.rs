//! Formats a plan for the golden scripts. The output is the EXPLAIN rows without operator IDs, followed by
//! details that EXPLAIN omits: writes, locks and variables read. Alternatively, it is the key ranges of a
//! single-table query.

use std::fmt::Write;

use ilmenite_error::Result;
use ilmenite_expr::{EvalContext, Expr};
use ilmenite_plan::{
    AccessPath, AssignmentPlan, ExplainRow, InsertSource, LoadItem, LoadPlan, Node, NodeKind,
    PlannedStatement, PlannedStatementKind, QueryPlan, ResolvedTable, TableScan, UsedVariables, explain,
};

pub(crate) fn planned(planned: &PlannedStatement, eval: &EvalContext, pushes_down: bool) -> String {
    let mut text = rows(&explain(planned, eval, &|_| pushes_down));
    match &planned.kind {
        PlannedStatementKind::Query { plan, .. } => query_extras(plan, &mut text),
        PlannedStatementKind::Insert(plan) => {
            let columns = &plan.table.info.columns;
            let names: Vec<&str> = plan
                .columns
                .iter()
                .map(|at| columns[*at].name.original.as_str())
                .collect();
            let verb = if plan.replace { "replace" } else { "insert" };
            let ignore = if plan.ignore { " ignore" } else { "" };
            let _ = writeln!(
                text,
                "{verb}{ignore} {}({})",
                plan.table.info.name,
                names.join(", ")
            );
            if let InsertSource::Values(values, _) = &plan.source {
                for row in values {
                    let row: Vec<String> = row.iter().map(given).collect();
                    let _ = writeln!(text, "values ({})", row.join(", "));
                }
            }
            let others = plan
                .defaults
                .iter()
                .enumerate()
                .filter(|(at, _)| !plan.columns.contains(at));
            for (at, default) in others {
                let default = default.as_ref().map_or("none".into(), Expr::to_string);
                let _ = writeln!(text, "default {} = {default}", columns[at].name);
            }
            for assignment in plan.on_duplicate.iter().flat_map(|plan| &plan.assignments) {
                let _ = write!(text, "on duplicate ");
                assigned(&plan.table, assignment, &mut text);
            }
        }
        PlannedStatementKind::Update(plan) => {
            for assignment in &plan.assignments {
                assigned(&plan.targets[assignment.target].table, assignment, &mut text);
            }
            if plan.ignore {
                text.push_str("ignore\n");
            }
        }
        PlannedStatementKind::Delete(plan) => {
            for target in &plan.targets {
                let _ = writeln!(text, "delete {}", target.table.info.name);
            }
        }
    }
    variables(&planned.variables, &mut text);
    text
}

pub(crate) fn load(plan: &LoadPlan, used: &UsedVariables) -> String {
    let columns = &plan.table.info.columns;
    let items: Vec<String> = plan
        .items
        .iter()
        .map(|item| match item {
            LoadItem::Column(at) => columns[*at].name.original.clone(),
            LoadItem::Variable(name) => format!("@{name}"),
        })
        .collect();
    let mode = match (plan.replace, plan.ignore) {
        (true, _) => " replace",
        (false, true) => " ignore",
        (false, false) => "",
    };
    let mut text = format!("load{mode} {}({})\n", plan.table.info.name, items.join(", "));
    for assignment in &plan.assignments {
        assigned(&plan.table, assignment, &mut text);
    }
    variables(used, &mut text);
    text
}

/// Formats the key ranges of a single-table query, without the table or index prefix.
pub(crate) fn keys(planned: &PlannedStatement, eval: &EvalContext) -> Result<String> {
    let PlannedStatementKind::Query { plan, .. } = &planned.kind else {
        panic!("no query");
    };
    keys_under(&plan.root, eval)
}

fn keys_of(scan: &TableScan, eval: &EvalContext) -> Result<String> {
    let (name, bounds) = match &scan.path {
        AccessPath::Table { bounds, .. } => ("rows", bounds),
        AccessPath::Index { index, bounds, .. } => {
            let index = scan.table.index_by_id(*index).expect("an index of the table");
            (index.name.original.as_str(), bounds)
        }
    };
    let prefix = scan.readers.keys.everything().start.len();
    let mut text = String::new();
    for range in scan.readers.ranges(bounds, &[], eval)? {
        let (start, end) = (range.start.get(prefix..), range.end.get(prefix..));
        let hex = |key: Option<&[u8]>| match key {
            Some(key) => key.iter().map(|byte| format!("{byte:02x}")).collect(),
            // The key is shorter than the table or index prefix, which means that the range extends to the
            // end of the table or index.
            None => "…".to_owned(),
        };
        let point = if range.point { " point" } else { "" };
        let _ = writeln!(text, "{name} [{}, {}){point}", hex(start), hex(end));
    }
    Ok(if text.is_empty() {
        format!("{name} none\n")
    } else {
        text
    })
}

fn keys_under(node: &Node, eval: &EvalContext) -> Result<String> {
    match &node.kind {
        NodeKind::Table(scan) => keys_of(scan, eval),
        NodeKind::IndexMerge(merge) => merge.inputs.iter().map(|input| keys_under(input, eval)).collect(),
        NodeKind::Project { input, .. } | NodeKind::Filter { input, .. } | NodeKind::Limit { input, .. } => {
            keys_under(input, eval)
        }
        other => panic!("{other:?} is no read of one table"),
    }
}

fn given(value: &Option<Expr>) -> String {
    value.as_ref().map_or("default".into(), Expr::to_string)
}

fn assigned(table: &ResolvedTable, assignment: &AssignmentPlan, text: &mut String) {
    let (table, column) = (&table.info.name, &table.info.columns[assignment.column].name);
    let automatic = if assignment.automatic { " (automatic)" } else { "" };
    let _ = writeln!(text, "set {table}.{column} = {}{automatic}", assignment.value);
}

fn query_extras(plan: &QueryPlan, text: &mut String) {
    ilmenite_plan::traversal::visit(&plan.root, &mut |node| {
        if let ilmenite_plan::NodeKind::Table(scan) = &node.kind
            && let Some(lock) = scan.lock
        {
            let _ = writeln!(text, "lock {}: {:?}", scan.alias, lock.wait);
        }
    });
    if plan.calc_found_rows {
        let _ = writeln!(
            text,
            "counts all rows; limited afterwards: {}",
            plan.calc_limit.is_some()
        );
    }
}

fn variables(used: &UsedVariables, text: &mut String) {
    if used.user {
        text.push_str("reads user variables\n");
    }
    for (name, global) in &used.system {
        let global = if *global { "global." } else { "" };
        let _ = writeln!(text, "reads @@{global}{name}");
    }
}

fn rows(rows: &[ExplainRow]) -> String {
    let ids: Vec<&str> = rows
        .iter()
        .map(
            |row| match row.id.trim_end_matches(|c: char| c.is_ascii_digit()) {
                "Subquery#" => &row.id,
                name => name.trim_end_matches('_'),
            },
        )
        .collect();
    let widest = |lengths: &mut dyn Iterator<Item = usize>| lengths.max().unwrap_or(0);
    let id_width = widest(&mut ids.iter().map(|id| id.chars().count()));
    let rows_width = widest(&mut rows.iter().map(|row| row.rows.len()));
    let mut text = String::new();
    for (id, row) in ids.iter().zip(rows) {
        let line = [
            format!("{id:<id_width$}"),
            format!("{:>rows_width$}", row.rows),
            format!("{:<9}", row.task),
            row.access.clone(),
            row.info.clone(),
        ];
        let parts: Vec<&str> = line
            .iter()
            .map(String::as_str)
            .filter(|part| !part.is_empty())
            .collect();
        let _ = writeln!(text, "{}", parts.join("  ").trim_end());
    }
    text
}
