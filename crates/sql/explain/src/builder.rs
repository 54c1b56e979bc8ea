//! Flattens an operator tree into query blocks. The tables of a block are listed from the left input of each join
//! to the right one.

use ilmenite_expr::{EvalContext, Expr};
use ilmenite_plan::{
    Aggregate, DerivedScan, EvalRequirements, Join, JoinKind, JoinMethod, Node, NodeKind, PlannedStatement,
    PlannedStatementKind, SetKind, SubqueryPlan, SubqueryResultMode, TableScan, TargetTable,
};
use ilmenite_planner::plan_cost;

use crate::RangeCounts;
use crate::access::{self, merge_keys, partition_names};
use crate::model::{
    AccessType, Estimate, Note, Operation, QueryBlock, SetOperation, TableAccess, selectivity,
};
use crate::text::SelectIds;

pub(crate) fn build<'p>(
    planned: &'p PlannedStatement,
    eval: &'p EvalContext,
    counts: &'p RangeCounts,
) -> (QueryBlock<'p>, SelectIds) {
    let (verb, targets) = match &planned.kind {
        PlannedStatementKind::Update(plan) => (Some("UPDATE"), &plan.targets[..]),
        PlannedStatementKind::Delete(plan) => (Some("DELETE"), &plan.targets[..]),
        _ => (None, &[][..]),
    };
    let mut builder = Builder {
        subqueries: planned.subqueries(),
        eval,
        counts,
        verb,
        targets,
        ids: SelectIds::default(),
        last_id: 0,
    };
    let mut block = builder.new_block("PRIMARY");
    block.subqueries = builder.subqueries_of(planned.assigned_values());
    if let Some(input) = planned.input() {
        builder.fill(&mut block, input);
    }
    match (verb, &mut block.tables[..]) {
        (Some(verb), []) => block.select_type = verb.into(),
        (Some(_), [only]) => as_single_table_write(only),
        _ if builder.last_id == 1 => block.select_type = "SIMPLE".into(),
        _ => {}
    }
    if let PlannedStatementKind::Insert(plan) = &planned.kind {
        block.insert_target = Some(Box::new(TableAccess {
            name: plan.table.info.name.original.clone(),
            written_by: Some(if plan.replace { "REPLACE" } else { "INSERT" }),
            partitions: partition_names(&plan.table.info, None),
            ..TableAccess::default()
        }));
    }
    (block, builder.ids)
}

/// Applies MySQL's convention for a single-table UPDATE or DELETE, where every lookup is a range scan.
fn as_single_table_write(table: &mut TableAccess<'_>) {
    use AccessType::{Const, Range, Ref, RefOrNull};
    if let (Const | Ref | RefOrNull | Range, [key]) = (table.access_type, &table.keys[..]) {
        table.references = vec!["const".into(); key.parts.len()];
        table.access_type = Range;
        table.notes.remove(&Note::IndexCondition);
        table.notes.insert(Note::Where);
    }
}

/// Returns the plan that runs for the subquery with this ID.
pub(crate) fn running_plan(subqueries: &[SubqueryPlan], id: usize) -> &SubqueryPlan {
    match subqueries[id].wanted {
        SubqueryResultMode::OnDemand { whole, .. } => &subqueries[whole],
        _ => &subqueries[id],
    }
}

/// Returns whether MIN and MAX are each read from one end of a key.
fn reads_key_ends(aggregate: &Aggregate) -> bool {
    let is_end = |node: &Node| match &node.kind {
        NodeKind::Limit { input, .. } => {
            matches!(&input.kind, NodeKind::Table(scan) if scan.limit == Some(1) && crate::range_counts::has_constant_bounds(scan))
        }
        _ => false,
    };
    match &aggregate.input.kind {
        NodeKind::Union(union) => union.inputs.iter().all(is_end),
        _ => is_end(&aggregate.input),
    }
}

/// Returns the first operator that does more than to project, sort or limit the rows of `root`.
fn row_source(mut root: &Node) -> &Node {
    while let NodeKind::Project { input, .. }
    | NodeKind::Sort { input, .. }
    | NodeKind::Limit { input, .. }
    | NodeKind::Cut { input, .. } = &root.kind
    {
        root = input;
    }
    root
}

fn full_scan<'p>(name: &str, rows: f64) -> TableAccess<'p> {
    TableAccess {
        name: name.into(),
        estimate: Some(Estimate {
            rows,
            selectivity: 1.0,
            prefix_cost: 0.0,
        }),
        ..TableAccess::default()
    }
}

struct Builder<'p> {
    subqueries: &'p [SubqueryPlan],
    eval: &'p EvalContext,
    counts: &'p RangeCounts,
    /// The keyword and the written tables of an UPDATE or DELETE.
    verb: Option<&'static str>,
    targets: &'p [TargetTable],
    ids: SelectIds,
    last_id: usize,
}

impl<'p> Builder<'p> {
    fn next_id(&mut self) -> usize {
        self.last_id += 1;
        self.last_id
    }

    fn new_block(&mut self, select_type: &str) -> QueryBlock<'p> {
        QueryBlock {
            id: self.next_id(),
            select_type: select_type.into(),
            ..QueryBlock::default()
        }
    }

    fn fill(&mut self, block: &mut QueryBlock<'p>, root: &'p Node) {
        let source = row_source(root);
        block.cost = plan_cost(root, self.subqueries);
        self.add(block, root, source);
        if let (NodeKind::Table(_), [only]) = (&source.kind, &block.tables[..])
            && only.access_type == AccessType::Const
            && only.written_by.is_none()
            && only.subqueries.is_empty()
            && self.counts.is_surely_empty(source)
        {
            block.tables.clear();
            block.message = Some("no matching row in const table");
        }
        if block
            .tables
            .iter()
            .any(|table| table.notes.contains(&Note::LooseScan))
        {
            block
                .operations
                .retain(|operation| operation.note() != Some(Note::Temporary));
        }
    }

    /// Returns the block of a subquery or CTE, unless it has been described already.
    fn subquery(&mut self, id: usize, select_type: &str) -> Option<QueryBlock<'p>> {
        if self.ids.0.contains_key(&id) {
            return None;
        }
        let (subquery, mut block) = (running_plan(self.subqueries, id), self.new_block(select_type));
        (block.is_dependent, block.is_volatile) = (!subquery.outer.is_empty(), subquery.volatile);
        self.ids.0.insert(id, block.id);
        self.fill(&mut block, &subquery.plan.root);
        Some(block)
    }

    fn subqueries_of(&mut self, exprs: impl IntoIterator<Item = &'p Expr>) -> Vec<QueryBlock<'p>> {
        let ids = EvalRequirements::of(exprs).subqueries;
        ids.into_iter()
            .filter_map(|id| self.subquery(id.0, "SUBQUERY"))
            .collect()
    }

    /// Adds an operator and its inputs to the block. `source` is the block's `row_source`.
    fn add(&mut self, block: &mut QueryBlock<'p>, node: &'p Node, source: &Node) {
        let (input, operation) = match &node.kind {
            NodeKind::Limit { limit, .. } if limit.known_rows == Some(0) && block.tables.is_empty() => {
                block.message = Some("Zero limit");
                return;
            }
            NodeKind::Aggregate(aggregate) if reads_key_ends(aggregate) => {
                block.message = Some("Select tables optimized away");
                return;
            }
            NodeKind::Aggregate(aggregate) => (
                &aggregate.input,
                (!aggregate.keys.is_empty()).then_some(Operation::Grouping),
            ),
            NodeKind::Window(window) => (&window.input, Some(Operation::Windowing)),
            NodeKind::Distinct { input, .. } => (&**input, Some(Operation::DuplicatesRemoval)),
            NodeKind::Sort { input, .. } => (&**input, Some(Operation::Ordering)),
            // This is HAVING, which is no table's condition.
            NodeKind::Filter { input, .. } if matches!(row_source(input).kind, NodeKind::Aggregate(_)) => {
                (&**input, None)
            }
            NodeKind::Project { input, .. }
            | NodeKind::Expand { input, .. }
            | NodeKind::Limit { input, .. }
            | NodeKind::Leading { input, .. }
            | NodeKind::Cut { input, .. }
            | NodeKind::IntoVariables { input, .. } => (&**input, None),
            _ => return self.add_tables(block, node, source),
        };
        block.operations.extend(operation);
        block.subqueries.extend(self.subqueries_of(node.exprs()));
        self.add(block, input, source);
    }

    fn add_tables(&mut self, block: &mut QueryBlock<'p>, node: &'p Node, source: &Node) {
        match &node.kind {
            NodeKind::Dual { .. } | NodeKind::Values { .. } => block.message = Some("No tables used"),
            NodeKind::Empty => block.message = Some("Impossible WHERE"),
            NodeKind::Filter { input, conditions } => {
                self.add(block, input, source);
                self.attach(block, conditions, selectivity(node.rows, input.rows));
            }
            NodeKind::SemiJoin(join) => {
                self.add(block, &join.input, source);
                self.attach(block, &[], selectivity(node.rows, join.input.rows));
                if let Some(table) = block.tables.last_mut() {
                    table.notes.insert(Note::Where);
                    table.subqueries.extend(self.subquery(join.subquery, "SUBQUERY"));
                }
                block.subqueries.extend(self.subquery(join.subquery, "SUBQUERY"));
            }
            NodeKind::Join(join) => self.join(block, node, join, source),
            NodeKind::Union(union) if node.id() != source.id() => union
                .inputs
                .iter()
                .for_each(|input| self.add(block, input, source)),
            NodeKind::Union(union) => self.set_operation(block, "union", &union.inputs, union.distinct > 0),
            NodeKind::Recursive(cte) if node.id() == source.id() => {
                self.set_operation(block, "union", [&cte.seeds, &cte.step], cte.distinct.is_some())
            }
            NodeKind::SetOp(set) if node.id() == source.id() => {
                let name = if set.kind == SetKind::Except {
                    "except"
                } else {
                    "intersect"
                };
                self.set_operation(block, name, [&set.left, &set.right], true);
            }
            NodeKind::Table(scan) => block.tables.push(self.scan(node, scan)),
            NodeKind::IndexMerge(merge) => block.tables.extend(self.index_merge(&merge.inputs)),
            NodeKind::Virtual(scan) => {
                block.tables.push(full_scan(&scan.alias, node.rows));
                self.attach(block, &scan.filter, 1.0);
            }
            NodeKind::Derived(derived) => {
                let DerivedScan {
                    alias, query, filter, ..
                } = &**derived;
                block.tables.push(self.derived(alias, &query.root));
                self.attach(block, filter, selectivity(node.rows, query.root.rows));
            }
            _ => block.tables.push(self.derived("", node)),
        }
        block.subqueries.extend(self.subqueries_of(node.exprs()));
        if let Some(estimate) = block.tables.last_mut().and_then(|table| table.estimate.as_mut()) {
            estimate.prefix_cost = plan_cost(node, self.subqueries);
        }
    }

    /// Attaches conditions to the last table, because they are evaluated once that table is joined.
    fn attach(&mut self, block: &mut QueryBlock<'p>, conditions: &'p [Expr], selectivity: f64) {
        let Some(table) = block.tables.last_mut() else {
            return;
        };
        table.conditions.extend(conditions);
        table
            .notes
            .extend((!conditions.is_empty()).then_some(Note::Where));
        table.subqueries.extend(self.subqueries_of(conditions));
        if let Some(estimate) = &mut table.estimate {
            estimate.selectivity *= selectivity;
        }
    }

    fn scan(&mut self, node: &'p Node, scan: &'p TableScan) -> TableAccess<'p> {
        let mut table = access::describe(node, scan, self.eval, self.counts);
        let is_target = |target: &TargetTable| {
            Some(target.raw_slot) == scan.raw_slot && target.table.info.id == scan.table.id
        };
        table.written_by = self.verb.filter(|_| self.targets.iter().any(is_target));
        table.subqueries = self.subqueries_of(node.exprs());
        table.range = self.ids.ranges(scan);
        table
    }

    fn index_merge(&mut self, inputs: &'p [Node]) -> Option<TableAccess<'p>> {
        let mut branches = Vec::new();
        for input in inputs {
            if let NodeKind::Table(scan) = &input.kind {
                let mut branch = self.scan(input, scan);
                let conditions = branch
                    .index_conditions
                    .drain(..)
                    .chain(branch.conditions.drain(..));
                branch.range = self.ids.conjunction(branch.range.take(), conditions);
                branches.push(branch);
            }
        }
        branches.into_iter().reduce(|mut table, branch| {
            merge_keys(&mut table, "union", branch.keys);
            table.range = table
                .range
                .zip(branch.range)
                .map(|(left, right)| format!("({left} or {right})"));
            table.subqueries.extend(branch.subqueries);
            for partition in branch.partitions {
                if !table.partitions.contains(&partition) {
                    table.partitions.push(partition);
                }
            }
            if let (Some(all), Some(more)) = (&mut table.estimate, branch.estimate) {
                all.rows += more.rows;
            }
            table
        })
    }

    /// Describes a table whose rows come from `root`.
    fn derived(&mut self, alias: &str, root: &'p Node) -> TableAccess<'p> {
        let mut table = full_scan(alias, root.rows);
        match &root.kind {
            NodeKind::Working { .. } => table.notes.extend([Note::Recursive]),
            NodeKind::JsonTable { .. } => table.notes.extend([Note::JsonTable]),
            NodeKind::Cte(cte) => {
                return self.materialized(if alias.is_empty() { &cte.name } else { alias }, cte.subquery);
            }
            _ => {
                let mut block = self.new_block("DERIVED");
                self.fill(&mut block, root);
                (table.derived_id, table.derived) = (Some(block.id), Some(Box::new(block)));
            }
        }
        table
    }

    /// Describes a CTE or lateral table.
    fn materialized(&mut self, alias: &str, subquery: usize) -> TableAccess<'p> {
        let root = &self.subqueries[subquery].plan.root;
        if matches!(root.kind, NodeKind::JsonTable { .. }) {
            return self.derived(alias, root);
        }
        TableAccess {
            derived: self.subquery(subquery, "DERIVED").map(Box::new),
            derived_id: self.ids.0.get(&subquery).copied(),
            ..full_scan(alias, root.rows)
        }
    }

    fn join(&mut self, block: &mut QueryBlock<'p>, node: &Node, join: &'p Join, source: &Node) {
        self.add(block, &join.left, source);
        let outer_tables = block.tables.len();
        let outer = block.tables.last().map(|table| table.name.clone());
        match &join.method {
            JoinMethod::Apply { subquery, alias, .. } => {
                block.tables.push(self.materialized(alias, *subquery))
            }
            _ => self.add(block, &join.right, source),
        }
        let notes = match join.method {
            JoinMethod::Hash { .. } => vec![Note::Where, Note::JoinBuffer("hash join")],
            JoinMethod::Merge { .. } => vec![Note::Where, Note::JoinBuffer("merge join")],
            JoinMethod::Loop => vec![Note::JoinBuffer("hash join")],
            JoinMethod::Index | JoinMethod::Apply { .. } => Vec::new(),
        };
        let compares = !notes.is_empty() || !join.conditions.is_empty();
        let kept = if compares {
            selectivity(node.rows, join.left.rows * join.right.rows)
        } else {
            1.0
        };
        self.attach(block, &join.conditions, kept);
        if let Some(first) = block.tables.get_mut(outer_tables) {
            first.notes.extend(notes);
        }
        if let Some(last) = block.tables[outer_tables..].last_mut() {
            match join.kind {
                JoinKind::Semi => last.notes.extend(outer.map(Note::FirstMatch)),
                JoinKind::Anti => last.notes.extend([Note::Where, Note::NotExists]),
                JoinKind::Inner | JoinKind::Left => {}
            }
        }
    }

    fn set_operation(
        &mut self,
        block: &mut QueryBlock<'p>,
        name: &'static str,
        inputs: impl IntoIterator<Item = &'p Node>,
        compares_rows: bool,
    ) {
        let mut operands = Vec::new();
        for input in inputs {
            // The first operand stands for the whole block.
            let mut operand = match operands.is_empty() {
                true => QueryBlock {
                    id: block.id,
                    select_type: block.select_type.clone(),
                    ..QueryBlock::default()
                },
                false => self.new_block(&name.to_uppercase()),
            };
            operand.is_dependent = block.is_dependent;
            self.fill(&mut operand, input);
            operands.push(operand);
        }
        let result_id = (compares_rows || !block.operations.is_empty()).then(|| self.next_id());
        block.set_operation = Some(SetOperation {
            name,
            operands,
            result_id,
        });
    }
}
