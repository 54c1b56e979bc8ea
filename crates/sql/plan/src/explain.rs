//! Formats a plan as EXPLAIN rows, using TiDB's operator names.
//!
//! This module formats the operator tree. `scan` formats the access path of a single table.

mod scan;

use std::fmt::Write;

use ilmenite_catalog::TableInfo;
use ilmenite_expr::{EvalContext, Expr};

use crate::expr_format::{expr_text, list_text};
use crate::{
    Aggregate, AggregatePushdown, Candidate, CteScan, EvalRequirements, Join, JoinKind, JoinMethod, Limit,
    Node, NodeId, NodeKind, PlannedStatement, PlannedStatementKind, Pushdown, Reduction, SemiJoin, SetKind,
    SetOp, SortKey, SubqueryPlan, SubqueryResultMode, TableScan, Union, VirtualScan,
};

#[derive(Debug, Clone)]
pub struct ExplainRow {
    /// The plan node whose output this row describes.
    pub node: Option<NodeId>,
    pub id: String,
    pub rows: String,
    pub task: &'static str,
    pub access: String,
    pub info: String,
    pub candidates: Vec<Candidate>,
}

/// Returns the EXPLAIN rows for a planned statement. `may_push_down` reports whether the session and its
/// transaction allow a non-locking query to read a table through the coprocessor.
pub fn explain(
    planned: &PlannedStatement,
    eval: &EvalContext,
    may_push_down: &dyn Fn(&TableInfo) -> bool,
) -> Vec<ExplainRow> {
    let is_plain_read = !planned.has_locking_reads && !planned.writes();
    // A DML statement has a root operator, such as `Insert`, above the plan that produces its input rows.
    let statement = match &planned.kind {
        PlannedStatementKind::Query { .. } => None,
        PlannedStatementKind::Insert(_) => Some("Insert"),
        PlannedStatementKind::Update(_) => Some("Update"),
        PlannedStatementKind::Delete(_) => Some("Delete"),
    };
    let mut writer = ExplainWriter {
        rows: Vec::new(),
        next: 1,
        eval,
        subqueries: planned.subqueries(),
        ctes: Vec::new(),
        in_exprs: Vec::new(),
        may_push_down: is_plain_read.then_some(may_push_down),
        reduced: None,
    };
    let mut place = TreePrefix::default();
    if let Some(statement) = statement {
        place = writer.parent(&place, Operator::new(statement, None).info("N/A"));
    }
    if let Some(input) = planned.input() {
        writer.node(input, &place);
    }
    writer.meet(planned.assigned_values());
    writer.apart();
    writer.rows
}

/// The tree-drawing prefixes for an operator's own row and for the rows below it.
#[derive(Clone, Default)]
struct TreePrefix {
    own: String,
    below: String,
}

impl TreePrefix {
    /// Returns the prefixes for an input of this operator. `last` is true for the last input.
    fn input(&self, last: bool) -> TreePrefix {
        let (own, below) = if last {
            ("└─", "  ")
        } else {
            ("├─", "│ ")
        };
        TreePrefix {
            own: format!("{}{own}", self.below),
            below: format!("{}{below}", self.below),
        }
    }
}

/// An EXPLAIN row under construction.
struct Operator<'n> {
    name: &'n str,
    rows: Option<f64>,
    task: &'static str,
    access: String,
    info: String,
}

impl<'n> Operator<'n> {
    /// Creates an operator row. `rows` is the estimated row count, or `None` if an estimate does not apply.
    fn new(name: &'n str, rows: impl Into<Option<f64>>) -> Self {
        Operator {
            name,
            rows: rows.into(),
            task: "root",
            access: String::new(),
            info: String::new(),
        }
    }

    /// Marks the operator as running in the store's coprocessor.
    fn in_store(mut self) -> Self {
        self.task = "cop[tikv]";
        self
    }

    fn access(mut self, access: impl Into<String>) -> Self {
        self.access = access.into();
        self
    }

    fn info(mut self, info: impl Into<String>) -> Self {
        self.info = info.into();
        self
    }
}

struct ExplainWriter<'a> {
    rows: Vec<ExplainRow>,
    next: usize,
    eval: &'a EvalContext,
    subqueries: &'a [SubqueryPlan],
    /// The materialized CTEs encountered so far, in order. Their plans are printed after the statement's
    /// plan.
    ctes: Vec<usize>,
    /// The subqueries encountered in expressions so far, in order. Their plans are also printed after the
    /// statement's plan.
    in_exprs: Vec<usize>,
    /// Reports whether a table's scans may be pushed down. It is `None` where no scan is.
    may_push_down: Option<&'a dyn Fn(&TableInfo) -> bool>,
    /// The pushed-down form of the next scan to be written, if an operator above that scan is pushed down
    /// with it, and the row for that operator's part in the coprocessor.
    reduced: Option<(Pushdown, Option<Operator<'static>>)>,
}

impl ExplainWriter<'_> {
    fn leaf(&mut self, place: &TreePrefix, operator: Operator<'_>) {
        let id = format!("{}{}_{}", place.own, operator.name, self.next);
        self.next += 1;
        let rows = operator.rows;
        self.rows.push(ExplainRow {
            node: None,
            id,
            rows: rows.map_or_else(|| "N/A".to_owned(), |rows| format!("{rows:.2}")),
            task: operator.task,
            access: operator.access,
            info: operator.info,
            candidates: Vec::new(),
        });
    }

    /// Writes an operator that has one input, and returns the tree position for that input.
    fn parent(&mut self, place: &TreePrefix, operator: Operator<'_>) -> TreePrefix {
        self.leaf(place, operator);
        place.input(true)
    }

    /// Writes a `Selection` operator if there are any predicates, and returns the tree position for its
    /// input.
    fn selection(&mut self, place: &TreePrefix, conditions: &[Expr], rows: f64) -> TreePrefix {
        if conditions.is_empty() {
            return place.clone();
        }
        self.parent(
            place,
            Operator::new("Selection", rows).info(list_text(conditions)),
        )
    }

    fn meet<'e>(&mut self, exprs: impl IntoIterator<Item = &'e Expr>) {
        for id in EvalRequirements::of(exprs).subqueries {
            if !self.in_exprs.contains(&id.0) {
                self.in_exprs.push(id.0);
            }
        }
    }

    fn node(&mut self, node: &Node, place: &TreePrefix) {
        self.meet(node.exprs());
        let first = self.rows.len();
        self.operator(node, place);
        // Link the plan node to the first EXPLAIN row just written. If the node has no EXPLAIN row of its
        // own, that is the row of its input.
        if let Some(row) = self.rows.get_mut(first) {
            row.node = Some(node.id());
            row.candidates.extend_from_slice(&node.candidates);
        }
    }

    fn operator(&mut self, node: &Node, place: &TreePrefix) {
        let rows = node.rows;
        match &node.kind {
            NodeKind::Dual { .. } => self.dual(place, rows, 1),
            NodeKind::Empty => self.dual(place, rows, 0),
            NodeKind::Values { rows: values } => self.dual(place, rows, values.len()),
            NodeKind::Table(scan) => self.table(scan, rows, place),
            NodeKind::Virtual(scan) => self.virtual_table(scan, rows, place),
            NodeKind::Derived(derived) => {
                let below = self.selection(place, &derived.filter, rows);
                self.node(&derived.query.root, &below);
            }
            NodeKind::Cte(scan) => self.cte(scan, rows, place),
            NodeKind::Recursive(recursive) => {
                let info = if recursive.distinct.is_some() {
                    "distinct"
                } else {
                    "all"
                };
                self.leaf(place, Operator::new("RecursiveUnion", rows).info(info));
                self.node(&recursive.seeds, &place.input(false));
                self.node(&recursive.step, &place.input(true));
            }
            NodeKind::JsonTable { document, .. } => {
                self.leaf(place, Operator::new("JSONTable", rows).info(document.to_string()))
            }
            NodeKind::Working { .. } => self.leaf(place, Operator::new("CTETable", rows)),
            NodeKind::Filter { input, conditions } => {
                let below = self.selection(place, conditions, rows);
                self.node(input, &below);
            }
            NodeKind::Join(join) => self.join(join, rows, place),
            NodeKind::SemiJoin(semi) => self.semi_join(semi, rows, place),
            NodeKind::Aggregate(aggregate) => self.aggregate(node, aggregate, place),
            NodeKind::Window(window) => {
                let calls: Vec<String> = window.calls.iter().map(ToString::to_string).collect();
                let operator = Operator::new("Window", rows).info(calls.join(", "));
                self.over(operator, &window.input, place);
            }
            NodeKind::Project { input, exprs } => {
                let operator = Operator::new("Projection", rows).info(list_text(exprs));
                self.over(operator, input, place);
            }
            NodeKind::Expand { input, keys } => {
                let info = format!("levels:{}", keys + 1);
                self.over(Operator::new("Expand", rows).info(info), input, place);
            }
            NodeKind::Distinct { input, keys } => {
                let info = format!("group by:{} columns", keys.len());
                self.over(Operator::new("HashAgg", rows).info(info), input, place);
            }
            NodeKind::Sort { input, keys, limit } => {
                let name = if limit.is_some() { "TopN" } else { "Sort" };
                let info = sort_text(keys, limit.as_ref());
                self.push_limit(node, keys);
                self.over(Operator::new(name, rows).info(info), input, place);
            }
            // Omit the limit, because the `TopN` row already shows it.
            NodeKind::Limit { input, .. } if matches!(input.kind, NodeKind::Sort { limit: Some(_), .. }) => {
                self.node(input, place);
            }
            NodeKind::Limit { input, limit } => {
                self.push_limit(node, &[]);
                self.over(Operator::new("Limit", rows).info(limit_text(limit)), input, place);
            }
            NodeKind::Leading {
                input,
                keys,
                limit,
                of_groups,
            } => {
                let name = if *of_groups {
                    "LimitGroups"
                } else {
                    "LimitWithTies"
                };
                self.over(
                    Operator::new(name, rows).info(sort_text(keys, Some(limit))),
                    input,
                    place,
                );
            }
            NodeKind::IntoVariables { input, .. } | NodeKind::Cut { input, .. } => self.node(input, place),
            NodeKind::SetOp(set) => self.set_operation(set, rows, place),
            NodeKind::Union(union) => self.union(union, rows, place),
            NodeKind::IndexMerge(merge) => self.over_all(
                Operator::new("IndexMerge", rows).info("type: union"),
                &merge.inputs,
                place,
            ),
        }
    }

    fn over(&mut self, operator: Operator<'_>, input: &Node, place: &TreePrefix) {
        let below = self.parent(place, operator);
        self.node(input, &below);
    }

    fn dual(&mut self, place: &TreePrefix, rows: f64, given: usize) {
        self.leaf(
            place,
            Operator::new("TableDual", rows).info(format!("rows:{given}")),
        );
    }

    fn virtual_table(&mut self, scan: &VirtualScan, rows: f64, place: &TreePrefix) {
        let below = self.selection(place, &scan.filter, rows);
        let access = format!("table:{}", scan.alias);
        self.leaf(
            &below,
            Operator::new("MemTableScan", rows.max(1.0)).access(access),
        );
    }

    fn cte(&mut self, scan: &CteScan, rows: f64, place: &TreePrefix) {
        let known = self.ctes.iter().position(|cte| *cte == scan.subquery);
        let number = known.unwrap_or_else(|| {
            self.ctes.push(scan.subquery);
            self.ctes.len() - 1
        });
        let operator = Operator::new("CTEFullScan", rows)
            .access(format!("CTE:{}", scan.name))
            .info(format!("data:CTE_{number}"));
        self.leaf(place, operator);
    }

    /// Writes the plans of the CTEs and subqueries encountered so far, including any that are nested in those
    /// plans.
    fn apart(&mut self) {
        let (mut ctes, mut subqueries) = (0, 0);
        loop {
            if let Some(&id) = self.ctes.get(ctes) {
                let root = &self.subqueries[id].plan.root;
                let info = match root.kind {
                    NodeKind::Recursive(_) => "Recursive CTE",
                    _ => "Non-Recursive CTE",
                };
                self.headed(format!("CTE_{ctes}"), info.to_owned(), root);
                ctes += 1;
            } else if let Some(&id) = self.in_exprs.get(subqueries) {
                let subquery = &self.subqueries[id];
                let info = match &subquery.outer[..] {
                    [] if subquery.volatile => "for each row".to_owned(),
                    [] => "once".to_owned(),
                    outer => format!("for each [{}]", list_text(outer)),
                };
                let (info, plan) = match subquery.wanted {
                    SubqueryResultMode::OnDemand { whole, .. } => (
                        format!("once, with the top Selection evaluated {info}"),
                        &self.subqueries[whole].plan,
                    ),
                    _ => (info, &subquery.plan),
                };
                self.headed(format!("Subquery#{id}"), info, &plan.root);
                if let Some(keyed) = &subquery.keyed {
                    let info = format!("decorrelated, used after {} runs", keyed.break_even_runs);
                    self.headed(format!("Subquery#{id}"), info, &keyed.plan.root);
                }
                subqueries += 1;
            } else {
                return;
            }
        }
    }

    fn headed(&mut self, id: String, info: String, root: &Node) {
        self.rows.push(ExplainRow {
            node: None,
            candidates: Vec::new(),
            id,
            rows: format!("{:.2}", root.rows),
            task: "root",
            access: String::new(),
            info,
        });
        self.node(root, &TreePrefix::default().input(true));
    }

    fn may_push_down(&self, scan: &TableScan) -> bool {
        self.may_push_down.is_some_and(|may| may(&scan.table))
    }

    /// Writes an input whose scans are never pushed down.
    fn local_node(&mut self, node: &Node, place: &TreePrefix) {
        let may_push_down = self.may_push_down.take();
        self.node(node, place);
        self.may_push_down = may_push_down;
    }

    /// Notes the pushed-down form of the scan below a limit, or below a top-N by `keys`.
    fn push_limit(&mut self, node: &Node, keys: &[SortKey]) {
        let table = node.limited_scan().map(|(_, table)| &table.kind);
        if matches!(table, Some(NodeKind::Table(scan)) if self.may_push_down(scan))
            && let Some(pushdown) = Pushdown::of_limit(node, self.eval)
        {
            let top_n = match pushdown.reduction {
                Reduction::TopN(rows) => {
                    let info = format!("{}, offset:0, count:{rows}", sort_text(keys, None));
                    Some(Operator::new("TopN", node.rows.min(rows as f64)).info(info))
                }
                _ => None,
            };
            self.reduced = Some((pushdown, top_n));
        }
    }

    fn aggregate(&mut self, node: &Node, aggregate: &Aggregate, place: &TreePrefix) {
        let grouped = !aggregate.keys.is_empty();
        let keys = grouped.then(|| format!("group by:{}", list_text(&aggregate.keys)));
        let calls = aggregate.calls.iter().map(|call| format!("funcs:{call}"));
        let info: Vec<String> = keys.into_iter().chain(calls).collect();
        let name = if grouped { "HashAgg" } else { "StreamAgg" };
        let info = info.join(", ");
        let operator = |info: &str| Operator::new(name, node.rows).info(info);
        let scan = aggregate
            .scans()
            .next()
            .filter(|(_, scan)| self.may_push_down(scan));
        match scan.and_then(|_| AggregatePushdown::of(node, self.eval)) {
            None => self.over(operator(&info), &aggregate.input, place),
            Some(AggregatePushdown {
                index_budget: Some(entries),
                ..
            }) => {
                let info = format!("{info}, pushed down to a table scan after {entries} index entries");
                let below = self.parent(place, operator(&info));
                self.local_node(&aggregate.input, &below);
            }
            Some(AggregatePushdown { partial, .. }) => {
                self.reduced = Some((partial, Some(operator(&info))));
                self.over(operator(&info), &aggregate.input, place);
            }
        }
    }

    fn set_operation(&mut self, set: &SetOp, rows: f64, place: &TreePrefix) {
        let name = match set.kind {
            SetKind::Except => "Except",
            SetKind::Intersect => "Intersect",
        };
        let info = if set.all { "all" } else { "distinct" };
        self.leaf(place, Operator::new(name, rows).info(info));
        self.node(&set.left, &place.input(false));
        self.node(&set.right, &place.input(true));
    }

    fn union(&mut self, union: &Union, rows: f64, place: &TreePrefix) {
        let last = union.inputs.len() - 1;
        let info = match union.distinct {
            0 => "all".to_owned(),
            first if first <= last => format!("distinct: the first {first}"),
            _ => "distinct".to_owned(),
        };
        self.over_all(Operator::new("Union", rows).info(info), &union.inputs, place);
    }

    fn over_all(&mut self, operator: Operator<'_>, inputs: &[Node], place: &TreePrefix) {
        self.leaf(place, operator);
        for (at, input) in inputs.iter().enumerate() {
            self.node(input, &place.input(at + 1 == inputs.len()));
        }
    }

    fn semi_join(&mut self, semi: &SemiJoin, rows: f64, place: &TreePrefix) {
        let kind = if semi.negated {
            "anti semi join"
        } else {
            "semi join"
        };
        let info = format!("{kind}, left:[{}]", list_text(&semi.left));
        self.leaf(place, Operator::new("HashJoin", rows).info(info));
        if let Some(subquery) = self.subqueries.get(semi.subquery) {
            self.node(&subquery.plan.root, &place.input(false));
        }
        self.node(&semi.input, &place.input(true));
    }

    fn join(&mut self, join: &Join, rows: f64, place: &TreePrefix) {
        let kind = match join.kind {
            JoinKind::Inner => "inner join",
            JoinKind::Left => "left outer join",
            JoinKind::Semi => "semi join",
            JoinKind::Anti => "anti semi join",
        };
        let (name, mut info) = match &join.method {
            JoinMethod::Hash { keys } => {
                let keys: Vec<String> = keys
                    .iter()
                    .map(|(l, r, _)| format!("eq({}, {})", expr_text(l), expr_text(r)))
                    .collect();
                ("HashJoin", format!("{kind}, equal:[{}]", keys.join(", ")))
            }
            JoinMethod::Merge { keys } => {
                let keys = keys.iter().map(|(l, r)| format!("eq({}, {})", l.text, r.text));
                (
                    "MergeJoin",
                    format!("{kind}, equal:[{}]", Vec::from_iter(keys).join(", ")),
                )
            }
            JoinMethod::Index => ("IndexJoin", kind.to_owned()),
            JoinMethod::Loop => ("HashJoin", format!("CARTESIAN {kind}")),
            JoinMethod::Apply { .. } => ("Apply", kind.to_owned()),
        };
        if !join.conditions.is_empty() {
            let _ = write!(info, ", other cond:{}", list_text(&join.conditions));
        }
        self.leaf(place, Operator::new(name, rows).info(info));
        self.node(&join.left, &place.input(false));
        let right = match &join.method {
            JoinMethod::Apply { subquery, .. } => self.subqueries.get(*subquery).map(|s| &s.plan.root),
            _ => None,
        };
        match join.method {
            JoinMethod::Index => self.local_node(&join.right, &place.input(true)),
            _ => self.node(right.unwrap_or(&join.right), &place.input(true)),
        }
    }
}

fn sort_text(keys: &[SortKey], limit: Option<&Limit>) -> String {
    let keys = keys
        .iter()
        .map(|key| format!("{}{}", key.text, if key.descending { ":desc" } else { "" }));
    keys.chain(limit.map(limit_text)).collect::<Vec<_>>().join(", ")
}

fn limit_text(limit: &Limit) -> String {
    let text = |expr: &Option<Expr>, absent: &str| expr.as_ref().map_or_else(|| absent.to_owned(), expr_text);
    format!(
        "offset:{}, count:{}",
        text(&limit.offset, "0"),
        text(&limit.count, "all")
    )
}
