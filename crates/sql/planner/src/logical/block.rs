//! A query block: the sources, row layout and subqueries of one query.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_expr::{AggregateCall, Expr, Op, SubqueryId};
use ilmenite_plan::expr_analysis::walk;

use super::hints::JoinHints;
use super::join_tree::FromTree;
use super::query::{LogicalQuery, Subquery};
use super::search::BoundSearch;
use super::source::{DerivedColumn, Source, SourceKind};

/// The maximum number of tables in one query block, as in MySQL. Sets of sources are stored as 64-bit masks.
pub(crate) const MAX_SOURCES: usize = 61;

#[derive(Clone, Default)]
pub(crate) struct QueryBlock {
    pub sources: Vec<Source>,
    pub width: usize,
    /// For each slot (row position), the index of the FROM entry that fills it.
    pub owners: Vec<usize>,
    /// The subqueries that are written in this block, in ascending order of ID.
    pub subqueries: Vec<Subquery>,
    /// For each correlated subquery, by ID, the expressions of this block that its `Outer` slots read.
    pub correlations: BTreeMap<usize, Vec<Expr>>,
    pub aggregates: Vec<AggregateCall>,
    /// Whether the query has GROUP BY … WITH ROLLUP.
    pub rollup: bool,
    /// Whether the block finds the rows of an UPDATE or DELETE.
    pub is_write: bool,
    /// Whether the FROM clause contains an outer join.
    pub outer_joins: bool,
    /// A bit set of the FROM entries that are on the nullable side of an outer join.
    pub optional: u64,
    /// The distinct full-text searches on the block's sources.
    pub searches: Vec<BoundSearch>,
    pub hints: JoinHints,
}

impl QueryBlock {
    pub(crate) fn add_subquery(&mut self, subquery: Subquery, outer: Vec<Expr>) {
        if !outer.is_empty() {
            self.correlations.insert(subquery.id, outer);
        }
        self.subqueries.push(subquery);
    }

    /// Returns the position in `subqueries` of the subquery with this ID.
    pub(crate) fn subquery_position(&self, id: SubqueryId) -> Option<usize> {
        self.subqueries
            .binary_search_by_key(&id.0, |subquery| subquery.id)
            .ok()
    }

    /// Returns the query of a derived or lateral table.
    pub(crate) fn query_of(&self, source: usize) -> Option<&LogicalQuery> {
        match self.lateral_position(source) {
            Some(at) => Some(&self.subqueries[at].query),
            None => self.sources[source].query(),
        }
    }

    pub(crate) fn query_of_mut(&mut self, source: usize) -> Option<&mut LogicalQuery> {
        match self.lateral_position(source) {
            Some(at) => Some(&mut self.subqueries[at].query),
            None => self.sources[source].query_mut(),
        }
    }

    fn lateral_position(&self, source: usize) -> Option<usize> {
        match self.sources[source].kind {
            SourceKind::Lateral { subquery, .. } => self.subquery_position(SubqueryId(subquery)),
            _ => None,
        }
    }

    /// Returns the column of a derived or lateral SELECT that holds `expr`, an expression of that SELECT. If there is
    /// none, appends a column that neither a name nor `*` can reach.
    pub(crate) fn expose(&mut self, source: usize, expr: &Expr) -> Result<usize> {
        let placed = self
            .query_of_mut(source)
            .and_then(|query| Some((query.place_item(expr, 0)?, query.columns.clone())));
        let (Some((at, all)), SourceKind::Derived { columns, .. } | SourceKind::Lateral { columns, .. }) =
            (placed, &mut self.sources[source].kind)
        else {
            return Err(Error::bug(
                "cannot add a column to a source that is not a derived SELECT",
            ));
        };
        let added = all[columns.len()..].iter();
        columns.extend(added.map(|column| DerivedColumn::of(column, String::new())));
        Ok(at)
    }

    /// Returns the outer references of a subquery.
    pub(crate) fn outer_of(&self, id: usize) -> &[Expr] {
        self.correlations.get(&id).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn has_locks(&self) -> bool {
        self.sources.iter().any(|source| source.lock.is_some())
    }

    /// Calls `look` for each node of `expr` and of its subqueries' outer references. The operands of a node are
    /// skipped if `look` returns `false`.
    pub(crate) fn inspect(&self, expr: &Expr, look: &mut impl FnMut(&Expr) -> bool) {
        self.inspect_once(expr, &mut Vec::new(), look);
    }

    fn inspect_once(&self, expr: &Expr, seen: &mut Vec<usize>, look: &mut impl FnMut(&Expr) -> bool) {
        if !look(expr) {
            return;
        }
        if let Op::Subquery { id, fixed: false, .. } = expr.op
            && !seen.contains(&id.0)
        {
            seen.push(id.0);
            for outer in self.outer_of(id.0) {
                self.inspect_once(outer, seen, look);
            }
        }
        for arg in &expr.args {
            self.inspect_once(arg, seen, look);
        }
    }

    /// Returns a bit set of the FROM entries that an expression or its subqueries reference.
    pub(crate) fn sources_of(&self, expr: &Expr) -> u64 {
        let mut set = 0;
        self.inspect(expr, &mut |node| {
            if let Op::Column { slot, .. } = node.op
                && let Some(source) = self.owners.get(slot)
            {
                set |= 1 << source;
            }
            true
        });
        set
    }

    /// Collects the columns of one source that an expression or its subqueries reference.
    pub(crate) fn columns_read(&self, source: usize, expr: &Expr, into: &mut Vec<usize>) {
        self.inspect(expr, &mut |node| {
            if let Op::Column { slot, .. } = node.op {
                into.extend(self.sources[source].column_at(slot));
            }
            true
        });
    }

    /// Rewrites `expr` by replacing each node for which `f` returns a value, including nodes in the outer
    /// references of its subqueries. `done` holds the IDs of the subqueries already rewritten, so that a
    /// subquery shared by copies of an expression is rewritten only once.
    pub(crate) fn rewrite_all(
        &mut self,
        mut expr: Expr,
        done: &mut BTreeSet<usize>,
        f: &mut impl FnMut(&Expr) -> Result<Option<Expr>>,
    ) -> Result<Expr> {
        if let Some(replacement) = f(&expr)? {
            return Ok(replacement);
        }
        if let Op::Subquery { id, .. } = expr.op
            && done.insert(id.0)
            && let Some(outer) = self.correlations.remove(&id.0)
        {
            let moved = outer
                .into_iter()
                .map(|expr| self.rewrite_all(expr, done, f))
                .collect::<Result<_>>()?;
            self.correlations.insert(id.0, moved);
        }
        for arg in std::mem::take(&mut expr.args) {
            expr.args.push(self.rewrite_all(arg, done, f)?);
        }
        Ok(expr)
    }

    /// Returns whether the tree contains a lateral table.
    pub(crate) fn is_lateral(&self, tree: &FromTree) -> bool {
        match tree {
            FromTree::Source(at) => matches!(self.sources[*at].kind, SourceKind::Lateral { .. }),
            FromTree::Join { left, right, .. } => self.is_lateral(left) || self.is_lateral(right),
        }
    }

    /// Returns the name of a column outside `tree` that a lateral table within `tree` references, if any.
    pub(crate) fn reads_before(&self, tree: &FromTree) -> Option<Arc<str>> {
        let (mut sources, mut found) = (Vec::new(), None);
        tree.sources(&mut sources);
        for source in &sources {
            let SourceKind::Lateral { subquery, .. } = self.sources[*source].kind else {
                continue;
            };
            for expr in self.outer_of(subquery) {
                walk(expr, &mut |node| match &node.op {
                    Op::Column { slot, name } if !sources.contains(&self.owners[*slot]) => {
                        found = Some(name.clone())
                    }
                    _ => {}
                });
            }
        }
        found
    }
}

impl QueryBlock {
    /// Returns the public VECTOR indexes on `column` with their source, if it is a column of a table.
    pub(crate) fn vector_indexes(
        &self,
        column: &Expr,
    ) -> impl Iterator<Item = (usize, &ilmenite_catalog::IndexInfo)> {
        let owner = match column.op {
            Op::Column { slot, .. } => self.owner(slot),
            _ => None,
        };
        let of_table = owner.and_then(|(source, at)| Some((source, at, self.sources[source].table()?)));
        of_table.into_iter().flat_map(|(source, at, table)| {
            let indexes =
                table.info.indexes.iter().filter(|index| {
                    index.is_vector() && index.state == ilmenite_catalog::SchemaState::Public
                });
            indexes
                .filter(move |index| index.columns.last().is_some_and(|part| part.offset == at))
                .map(move |index| (source, index))
        })
    }

    /// Returns the source whose VECTOR index can provide the first rows in `order`.
    pub(crate) fn searched_source(&self, order: &[(Expr, bool)]) -> Option<usize> {
        let (key, descending) = order.first()?;
        let (call, metric) = key.vector_order(*descending)?;
        let mut indexes = call.args.iter().flat_map(|arg| self.vector_indexes(arg));
        let (source, _) =
            indexes.find(|(_, index)| index.vector_metric().is_some_and(|own| own.distance() == metric))?;
        (self.optional >> source & 1 == 0).then_some(source)
    }
}
