//! The TREE format, which has one line for each operator, and the measurements of EXPLAIN ANALYZE.
//!
//! The numbers of rows are the optimizer's own estimates, so that comparing them with the measurements shows why
//! it chose a bad plan.

mod labels;

use std::collections::HashSet;
use std::fmt::Write;
use std::time::Duration;

use ilmenite_executor::Profile;
use ilmenite_expr::Expr;
use ilmenite_plan::{
    AccessPath, EvalRequirements, Join, JoinMethod, Node, NodeKind, PlannedStatement, SubqueryPlan, TableScan,
};
use ilmenite_planner::plan_cost;

use crate::access::access_type;
use crate::builder::running_plan;
use crate::model::AccessType;
use crate::text::SelectIds;
pub(crate) use labels::heading;

/// Formats a plan. `heading` is the line for the writing step of a DML statement.
pub(crate) fn text(
    planned: &PlannedStatement,
    heading: Option<String>,
    ids: &SelectIds,
    profile: Option<&Profile>,
) -> String {
    let mut builder = TreeBuilder {
        subqueries: planned.subqueries(),
        ids,
        profile,
        shown: HashSet::new(),
        projected: Vec::new(),
    };
    let mut lines = planned.input().map_or_else(Vec::new, |root| builder.block(root));
    lines.extend(builder.subqueries_of(planned.assigned_values(), "projection"));
    if let Some(heading) = heading {
        lines = vec![Line::new(heading, lines)];
    }
    let mut text = String::new();
    lines
        .iter()
        .for_each(|line| line.write(&mut text, 0, profile.is_some()));
    text
}

struct Line {
    label: String,
    /// The estimated cost and rows.
    estimate: Option<(f64, f64)>,
    actual: Option<Measurement>,
    inputs: Vec<Line>,
    /// Whether the step is part of the operator above it, and so has no measurement of its own.
    is_fused: bool,
}

/// The totals over all executions of an operator, including its inputs.
#[derive(Clone, Copy)]
struct Measurement {
    first_row: Duration,
    time: Duration,
    rows: u64,
    loops: u64,
}

impl Line {
    fn new(label: impl Into<String>, inputs: Vec<Line>) -> Line {
        Line {
            label: label.into(),
            estimate: None,
            actual: None,
            inputs,
            is_fused: false,
        }
    }

    fn has_run(&self) -> bool {
        self.actual.is_some() || self.inputs.iter().any(Line::has_run)
    }

    fn input_time(&self) -> Duration {
        self.inputs
            .iter()
            .map(|input| {
                input
                    .actual
                    .map_or_else(|| input.input_time(), |actual| actual.time)
            })
            .sum()
    }

    /// Appends the line and its inputs. `would_be_measured` is false where a missing measurement proves nothing.
    fn write(&self, text: &mut String, depth: usize, would_be_measured: bool) {
        // Writing to a string cannot fail.
        let _ = write!(text, "{}-> {}", "    ".repeat(depth), self.label);
        if let Some((cost, rows)) = self.estimate {
            let _ = write!(text, "  (cost={} rows={})", number(cost), number(rows));
        }
        let would_be_measured = would_be_measured && (!self.is_fused || self.has_run());
        if let Some(Measurement {
            first_row,
            time,
            rows,
            loops,
        }) = self.actual
        {
            let last = time.as_secs_f64() * 1e3 / loops as f64;
            let first = number(last.min(first_row.as_secs_f64() * 1e3));
            let (last, rows) = (number(last), number(rows as f64 / loops as f64));
            let _ = write!(text, " (actual time={first}..{last} rows={rows} loops={loops})");
        } else if would_be_measured && self.estimate.is_some() && !self.has_run() {
            text.push_str(" (never executed)");
        }
        text.push('\n');
        self.inputs
            .iter()
            .for_each(|input| input.write(text, depth + 1, would_be_measured));
    }
}

/// Formats a number with three significant digits, or with all digits before the decimal point.
fn number(value: f64) -> String {
    let scale = 10f64.powf((2.0 - value.log10().floor()).clamp(0.0, 6.0));
    ((value * scale).round() / scale).to_string()
}

/// Returns whether `node` is a scan with a filter, whose input is exactly the keys that the operator reads.
fn filters_scanned_rows(node: &Node) -> bool {
    let NodeKind::Table(scan) = &node.kind else {
        return false;
    };
    let fetches_rows = matches!(scan.path, AccessPath::Index { covering: false, .. });
    !scan.filter.is_empty()
        && !fetches_rows
        && scan.fulltext.is_none()
        && EvalRequirements::of(node.exprs()).subqueries.is_empty()
}

struct TreeBuilder<'p> {
    subqueries: &'p [SubqueryPlan],
    ids: &'p SelectIds,
    profile: Option<&'p Profile>,
    /// The IDs of the subqueries and CTEs whose plans have been added.
    shown: HashSet<usize>,
    /// The subqueries in the current block's select list, which follow the block's operators.
    projected: Vec<Line>,
}

impl TreeBuilder<'_> {
    fn block(&mut self, root: &Node) -> Vec<Line> {
        let outer = std::mem::take(&mut self.projected);
        let mut lines = vec![self.line(root)];
        lines.extend(std::mem::replace(&mut self.projected, outer));
        lines
    }

    /// Returns the lines of a subquery or CTE at its first use, and none afterwards.
    fn shared(&mut self, id: usize) -> Vec<Line> {
        if !self.shown.insert(id) {
            return Vec::new();
        }
        let subquery = running_plan(self.subqueries, id);
        let mut lines = self.block(&subquery.plan.root);
        if let Some(keyed) = &subquery.keyed {
            let label = format!(
                "Materialize for all outer rows after {} executions",
                keyed.break_even_runs
            );
            lines.push(Line::new(label, self.block(&keyed.plan.root)));
        }
        lines
    }

    fn subqueries_of<'e>(&mut self, exprs: impl IntoIterator<Item = &'e Expr>, place: &str) -> Vec<Line> {
        let mut lines = Vec::new();
        for id in EvalRequirements::of(exprs).subqueries {
            let (subquery, inputs) = (running_plan(self.subqueries, id.0), self.shared(id.0));
            let runs = match subquery.outer.is_empty() {
                true if subquery.volatile => "uncacheable",
                true => "run only once",
                false => "dependent",
            };
            let number = self
                .ids
                .0
                .get(&id.0)
                .map(|id| format!(" #{id}"))
                .unwrap_or_default();
            if !inputs.is_empty() {
                lines.push(Line::new(
                    format!("Select{number} (subquery in {place}; {runs})"),
                    inputs,
                ));
            }
        }
        lines
    }

    fn line(&mut self, node: &Node) -> Line {
        let cost = plan_cost(node, self.subqueries);
        let mut line = match &node.kind {
            NodeKind::Project { input, .. }
            | NodeKind::Cut { input, .. }
            | NodeKind::IntoVariables { input, .. } => {
                let subqueries = self.subqueries_of(node.exprs(), "projection");
                self.projected.extend(subqueries);
                self.line(input)
            }
            NodeKind::Table(scan) => self.filtered(self.scan(scan), (cost, scan.scan_rows), &scan.filter),
            NodeKind::Join(join) => self.join(join),
            _ => self.operator(node, cost),
        };
        line.inputs.extend(self.subqueries_of(node.exprs(), "condition"));
        line.estimate = Some((cost, node.rows));
        if let Some(measured) = self.profile.and_then(|profile| profile.measured(node.id())) {
            // The time of a vectorized operator excludes its inputs.
            let inputs = match measured.in_columns {
                true => line.actual.map_or_else(|| line.input_time(), |input| input.time),
                false => Duration::ZERO,
            };
            line.actual = Some(Measurement {
                first_row: measured.first_row_time + inputs,
                time: measured.time + inputs,
                rows: measured.rows,
                loops: measured.loops,
            });
            if measured.scanned > 0 && filters_scanned_rows(node) {
                line.inputs[0].actual = line.actual.map(|filter| Measurement {
                    rows: measured.scanned,
                    ..filter
                });
            }
        }
        line
    }

    fn operator(&mut self, node: &Node, cost: f64) -> Line {
        let mut line = Line::new(labels::operator(node, self.ids), Vec::new());
        match &node.kind {
            NodeKind::Virtual(scan) => return self.filtered(line, (cost, node.rows), &scan.filter),
            NodeKind::Derived(derived) => {
                line.inputs = self.block(&derived.query.root);
                return self.filtered(line, (cost, derived.query.root.rows), &derived.filter);
            }
            NodeKind::Cte(cte) => line.inputs = self.shared(cte.subquery),
            NodeKind::SemiJoin(join) => {
                line.inputs = vec![
                    self.line(&join.input),
                    Line::new("Hash", self.shared(join.subquery)),
                ]
            }
            _ => {
                ilmenite_plan::traversal::each_input(node, &mut |input| line.inputs.push(self.line(input)));
                // The executor may run an operator together with its only input, and an index merge as a whole.
                if line.inputs.len() == 1 || matches!(node.kind, NodeKind::IndexMerge(_)) {
                    line.inputs.iter_mut().for_each(|input| input.is_fused = true);
                }
            }
        }
        line
    }

    /// Puts a filter above a scan that evaluates `conditions` itself.
    fn filtered(&self, scan: Line, estimate: (f64, f64), conditions: &[Expr]) -> Line {
        match self.ids.conjunction(None, conditions) {
            Some(text) => Line::new(
                format!("Filter: {text}"),
                vec![Line {
                    estimate: Some(estimate),
                    is_fused: true,
                    ..scan
                }],
            ),
            None => scan,
        }
    }

    fn scan(&self, scan: &TableScan) -> Line {
        if scan.intersected.is_empty() {
            return Line::new(labels::scan(scan, access_type(scan), self.ids), Vec::new());
        }
        let scans = std::iter::once(scan).chain(&scan.intersected);
        let inputs = scans.map(|scan| Line::new(labels::scan(scan, AccessType::Range, self.ids), Vec::new()));
        Line::new("Intersect rows by row ID", inputs.collect())
    }

    fn join(&mut self, join: &Join) -> Line {
        let left = self.line(&join.left);
        let right = match &join.method {
            JoinMethod::Apply { subquery, alias, .. } => {
                Line::new(format!("Table scan on {alias}"), self.shared(*subquery))
            }
            JoinMethod::Hash { .. } | JoinMethod::Loop => Line::new("Hash", vec![self.line(&join.right)]),
            JoinMethod::Merge { .. } | JoinMethod::Index => self.line(&join.right),
        };
        Line::new(labels::join(join, self.ids), vec![left, right])
    }
}
