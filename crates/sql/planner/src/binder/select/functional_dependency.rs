//! Functional dependency analysis. A column that is not in GROUP BY may be selected if unique keys or
//! equalities guarantee that it has a single value in each group.

use ilmenite_expr::{CmpOp, Expr, Op};
use ilmenite_plan::expr_analysis::{is_fixed, walk};
use ilmenite_plan::{JoinKind, Slot};

use crate::binder::Binder;
use crate::condition::same_expr;
use crate::logical::block::QueryBlock;
use crate::logical::join_tree::FromTree;
use crate::logical::keys::keys_of_source;
use crate::logical::query::LogicalBody;
use crate::logical::source::{Source, SourceKind};
use crate::logical::{SharedQuery, resolve_shared};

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
        block: &QueryBlock,
        tree: Option<&FromTree>,
        conditions: &[Expr],
    ) -> DependencySet {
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
            let keys = keys_of_source(binder.env, &binder.shared, source).into_iter();
            let used = keys.filter_map(|key| key.iter().map(|column| source.slot_of(*column)).collect());
            found.keys.extend(used.map(|key| (key, columns.clone())));
            // A computed column on the nullable side of an outer join does not depend only on its inputs,
            // because it is NULL in NULL-extended rows.
            if block.optional & 1 << at == 0 {
                found
                    .rules
                    .extend(
                        computed(&binder.shared, source)
                            .into_iter()
                            .filter_map(|(column, from)| {
                                let needs = from
                                    .iter()
                                    .map(|read| source.slot_of(*read))
                                    .collect::<Option<_>>()?;
                                Some(FunctionalDependency {
                                    needs,
                                    gives: source.slot_of(column)?,
                                })
                            }),
                    );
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
fn computed(shared: &[SharedQuery], source: &Source) -> Vec<(usize, Vec<usize>)> {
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
        SourceKind::Derived {
            query: Some(query), ..
        } => {
            let query = resolve_shared(shared, query);
            match &query.body {
                LogicalBody::Select(select) if !query.block.rollup => {
                    let inputs = |at| Some((at, items_read(&query.block, &select.items, at)?));
                    source.columns_used().filter_map(inputs).collect()
                }
                _ => Vec::new(),
            }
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

/// Returns the other select list items from which the item at position `own` is computed, if it needs nothing else.
fn items_read(block: &QueryBlock, items: &[Expr], own: usize) -> Option<Vec<usize>> {
    let (mut read, mut is_complete) = (Vec::new(), true);
    block.inspect(&items[own], &mut |node| {
        let other = (0..items.len()).find(|at| *at != own && same_expr(&items[*at], node) && !is_fixed(node));
        let varies = node.op.is_volatile()
            || matches!(
                node.op,
                Op::Column { .. } | Op::Aggregate { .. } | Op::Window { .. } | Op::Subquery { .. }
            );
        is_complete &= other.is_some() || !varies;
        read.extend(other);
        other.is_none()
    });
    is_complete.then_some(read)
}
