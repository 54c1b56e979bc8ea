//! Functional dependency analysis. A column that is not in GROUP BY may be selected if unique keys or
//! equalities guarantee that it has a single value in each group.

use ilmenite_catalog::{SchemaState, TableInfo};
use ilmenite_plan::expr_analysis::walk;
use ilmenite_plan::{JoinKind, Node, NodeKind, Slot};
use ilmenite_types::FieldFlags;

use crate::binder::from::FromTree;
use crate::binder::{Binder, QueryBlock, Source, SourceKind};
use ilmenite_expr::{CmpOp, Expr, Op};

/// A functional dependency: the slots in `needs` determine the slot `gives`.
struct FunctionalDependency {
    needs: Vec<Slot>,
    gives: Slot,
}

/// The functional dependencies among a block's columns that follow from its FROM and WHERE clauses.
#[derive(Default)]
pub(super) struct DependencySet {
    rules: Vec<FunctionalDependency>,
    /// The unique keys of the block's tables, each paired with the slots that it determines, which are all
    /// slots of its table.
    keys: Vec<(Vec<Slot>, Vec<Slot>)>,
}

impl DependencySet {
    pub(super) fn of(
        binder: &Binder<'_>,
        level: usize,
        tree: Option<&FromTree>,
        conditions: &[Expr],
    ) -> DependencySet {
        let block = &binder.blocks[level];
        let mut found = DependencySet::default();
        found.equalities(conditions, &[], |_| true);
        if let Some(tree) = tree {
            found.joins(block, tree, &[]);
        }
        for search in &block.searches {
            let (source, columns) = (&block.sources[search.source], search.request.columns.iter());
            let needs: Option<Vec<Slot>> = columns.map(|column| source.slot_of(*column)).collect();
            let gives = search.slot;
            found
                .rules
                .extend(needs.map(|needs| FunctionalDependency { needs, gives }));
        }
        for (at, source) in block.sources.iter().enumerate() {
            let columns = block.slots_of(at);
            let keys = binder.keys_of_source(source).into_iter();
            let used = keys.filter_map(|key| key.iter().map(|column| source.slot_of(*column)).collect());
            found.keys.extend(used.map(|key| (key, columns.clone())));
            // A computed column on the nullable side of an outer join does not depend only on its inputs,
            // because it is NULL in NULL-extended rows.
            if block.optional & 1 << at == 0 {
                found
                    .rules
                    .extend(computed(source).into_iter().filter_map(|(column, from)| {
                        let needs = from
                            .iter()
                            .map(|read| source.slot_of(*read))
                            .collect::<Option<_>>()?;
                        Some(FunctionalDependency {
                            needs,
                            gives: source.slot_of(column)?,
                        })
                    }));
            }
        }
        found
    }

    /// Returns, for each slot, whether it is functionally dependent on the `grouped` expressions.
    pub(super) fn determined(&self, block: &QueryBlock, grouped: &[Expr]) -> Vec<bool> {
        let mut known = vec![false; block.width];
        for key in grouped {
            if let Op::Column { slot, .. } = &key.op {
                known[*slot] = true;
            }
        }
        loop {
            let all = |known: &[bool], slots: &[Slot]| slots.iter().all(|slot| known[*slot]);
            let before = known.iter().filter(|known| **known).count();
            for rule in &self.rules {
                known[rule.gives] |= all(&known, &rule.needs);
            }
            for (key, columns) in &self.keys {
                if all(&known, key) {
                    columns.iter().for_each(|slot| known[*slot] = true);
                }
            }
            if known.iter().filter(|known| **known).count() == before {
                return known;
            }
        }
    }

    /// Adds the functional dependencies implied by the equalities in `conditions`. The slots in `besides` are
    /// added to the determining side of each dependency. A dependency is added only if `of` returns true for
    /// the slot that it determines.
    fn equalities(&mut self, conditions: &[Expr], besides: &[Slot], of: impl Fn(Slot) -> bool) {
        for condition in conditions {
            let sides = match (&condition.op, &condition.args[..]) {
                (Op::CompareInt(CmpOp::Eq) | Op::Compare(CmpOp::Eq, _), [l, r]) => vec![(l, r), (r, l)],
                (Op::IsNull { negated: false }, [column]) => vec![(column, condition)],
                _ => continue,
            };
            for (column, value) in sides {
                let Op::Column { slot, .. } = &column.op else {
                    continue;
                };
                let Some(mut needs) = columns_read(value) else {
                    continue;
                };
                needs.retain(|needed| needed != slot);
                needs.extend(besides);
                if of(*slot) {
                    self.rules.push(FunctionalDependency { needs, gives: *slot });
                }
            }
        }
    }

    fn joins(&mut self, block: &QueryBlock, tree: &FromTree, besides: &[Slot]) {
        let FromTree::Join {
            kind,
            left,
            right,
            on,
            ..
        } = tree
        else {
            return;
        };
        self.joins(block, left, besides);
        if *kind == JoinKind::Inner {
            self.joins(block, right, besides);
            self.equalities(on, besides, |_| true);
            return;
        }
        // In an outer join, whether the right side is NULL-extended depends on the left columns that ON
        // references. Add those columns to the determining side of every dependency that comes from the right
        // side or from ON.
        let Some(read) = on.iter().map(columns_read).collect::<Option<Vec<_>>>() else {
            return;
        };
        let mut sources = Vec::new();
        right.sources(&mut sources);
        let is_right = |slot: Slot| sources.contains(&block.owners[slot]);
        let mut needs = besides.to_vec();
        needs.extend(read.into_iter().flatten().filter(|slot| !is_right(*slot)));
        self.joins(block, right, &needs);
        self.equalities(on, &needs, is_right);
    }
}

/// Returns each column of the source that is computed only from other columns of that source, together with
/// those columns.
fn computed(source: &Source) -> Vec<(usize, Vec<usize>)> {
    match &source.kind {
        SourceKind::Table(table) => {
            let generated = table.info.public_columns().filter(|column| column.is_generated());
            let with_reads = generated.filter_map(|column| {
                let reads = column
                    .generated
                    .reads
                    .keys()
                    .map(|name| Some(table.info.column(name)?.offset));
                Some((column.offset, reads.collect::<Option<_>>()?))
            });
            with_reads.collect()
        }
        SourceKind::Derived { plan: Some(plan), .. } => {
            let NodeKind::Project { exprs, .. } = &plan.root.kind else {
                return Vec::new();
            };
            let passed_on = |from: &Slot| {
                exprs
                    .iter()
                    .position(|expr| matches!(&expr.op, Op::Column { slot, .. } if slot == from))
            };
            let with_reads = exprs.iter().enumerate().filter_map(|(at, expr)| {
                Some((
                    at,
                    columns_read(expr)?.iter().map(passed_on).collect::<Option<_>>()?,
                ))
            });
            with_reads.collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the slots that the expression reads, or `None` if it also depends on a subquery, an aggregate or a
/// volatile function.
fn columns_read(value: &Expr) -> Option<Vec<Slot>> {
    let mut slots = Vec::new();
    let mut alone = true;
    walk(value, &mut |node| match &node.op {
        Op::Column { slot, .. } => slots.push(*slot),
        Op::Subquery { .. } | Op::Aggregate { .. } => alone = false,
        op => alone &= !op.is_volatile(),
    });
    alone.then_some(slots)
}

impl Binder<'_> {
    /// Returns the unique keys of a source, each as a list of column positions.
    pub(crate) fn keys_of_source(&self, source: &Source) -> Vec<Vec<usize>> {
        match &source.kind {
            SourceKind::Table(table) => self.keys_of_table(&table.info),
            SourceKind::Derived { plan: Some(plan), .. } => self.keys_of_rows(&plan.root),
            _ => Vec::new(),
        }
    }

    /// Returns the unique keys of an operator's output, each as a list of slots.
    pub(crate) fn keys_of_rows(&self, node: &Node) -> Vec<Vec<Slot>> {
        // Map each key to output slots, and drop any key whose columns are not all in the output.
        let moved = |keys: Vec<Vec<Slot>>, to: &dyn Fn(Slot) -> Option<Slot>| -> Vec<Vec<Slot>> {
            let keys = keys.into_iter();
            keys.filter_map(|key| key.into_iter().map(to).collect()).collect()
        };
        let place = |columns: &[(usize, Slot)], column: usize| {
            let found = columns.iter().find(|(from, _)| *from == column);
            found.map(|(_, slot)| *slot)
        };
        match &node.kind {
            NodeKind::Table(scan) => moved(self.keys_of_table(&scan.table), &|column| {
                place(&scan.columns, column)
            }),
            NodeKind::Derived(scan) => {
                let keys = self.keys_of_rows(&scan.query.root);
                moved(keys, &|column| place(&scan.columns, column))
            }
            NodeKind::Cte(scan) => match self.subqueries.get(scan.subquery) {
                Some(Some(cte)) => self.keys_of_rows(&cte.plan.root),
                _ => Vec::new(),
            },
            NodeKind::Project { input, exprs } => moved(self.keys_of_rows(input), &|from| {
                let is_it = |expr: &Expr| matches!(&expr.op, Op::Column { slot, .. } if *slot == from);
                exprs.iter().position(is_it)
            }),
            NodeKind::Cut { input, width } => {
                moved(self.keys_of_rows(input), &|slot| (slot < *width).then_some(slot))
            }
            NodeKind::Filter { input, .. }
            | NodeKind::Sort { input, .. }
            | NodeKind::Limit { input, .. }
            | NodeKind::Leading { input, .. } => self.keys_of_rows(input),
            NodeKind::IndexMerge(merge) => self.keys_of_rows(&merge.inputs[0]),
            NodeKind::SemiJoin(join) => self.keys_of_rows(&join.input),
            NodeKind::Aggregate(aggregate) => vec![(0..aggregate.keys.len()).collect()],
            _ => Vec::new(),
        }
    }

    /// Returns the table's unique NOT NULL keys. A unique index that is newer than the statement's snapshot
    /// is ignored, because the snapshot may contain duplicates.
    fn keys_of_table(&self, info: &TableInfo) -> Vec<Vec<usize>> {
        let handle = info.handle_column().map(|column| vec![column.offset]);
        let unique = info
            .indexes
            .iter()
            .filter(|index| index.unique && index.has_each_row() && index.state == SchemaState::Public)
            .filter(|index| self.env.may_read(index));
        let whole = unique.filter(|index| {
            index.columns.iter().all(|part| {
                let column = &info.columns[part.offset];
                part.length < 0 && column.field_type.flags.has(FieldFlags::NOT_NULL)
            })
        });
        let indexes = whole.map(|index| index.columns.iter().map(|part| part.offset).collect());
        handle.into_iter().chain(indexes).collect()
    }
}
