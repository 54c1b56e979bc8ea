//! Loose index scan (skip scan). If a query needs only the first or last row of each group, and a key stores
//! each group contiguously, the scan skips the remaining rows of each group.

use std::sync::Arc;

use ilmenite_catalog::{ColumnId, IndexInfo, TableInfo};
use ilmenite_error::Result;
use ilmenite_expr::{AggregateKind, Expr, Op};
use ilmenite_plan::expr_analysis::is_fixed;
use ilmenite_plan::{AccessPath, ColumnBound, EvalRequirements, Interval, Node, NodeKind, SkipScanSpec};

use super::AccessRequest;
use super::key::AccessKey;
use crate::condition::keeps_groups;
use crate::condition::range_analysis::match_condition;
use crate::optimizer_switch::Optimization;
use crate::physical::Planner;
use crate::physical::cost;
use crate::physical::node_builders::one_after_another;

/// The grouping of a query that qualifies for a loose index scan. Columns are identified by their positions
/// in the table.
struct SkipScanGrouping {
    /// The grouping columns, without duplicates. The columns of GROUP BY, DISTINCT and DISTINCT aggregates
    /// come first, followed by the columns that only predicates reference.
    columns: Vec<usize>,
    /// The number of leading entries of `columns` that come from GROUP BY, DISTINCT or DISTINCT aggregates.
    shown: usize,
    /// An additional column that is used only as the argument of MIN or MAX.
    extreme: Option<usize>,
    /// The bound on that column, if a predicate restricts it.
    within: Option<ColumnBound>,
    /// One entry for each scan of the table: `true` for a reverse scan that finds the last row of each group,
    /// and `false` for a forward scan that finds the first row.
    ends: Vec<bool>,
}

impl SkipScanGrouping {
    fn add(&mut self, columns: Vec<usize>) {
        for column in columns {
            if !self.columns.contains(&column) {
                self.columns.push(column);
            }
        }
    }

    /// Returns whether the index starts with the grouping columns, followed by the MIN/MAX column if there is
    /// one. `extended` has the same meaning as in [`AccessKey::of_index`].
    fn follow(&self, info: &TableInfo, index: &IndexInfo, extended: bool) -> bool {
        // Do not treat the appended row handle as an extra key column (MySQL's index extensions) in two
        // cases. The clustered key has no appended handle, and unsigned handles are not stored in value
        // order.
        let extended =
            extended && !info.is_clustered(index) && !AccessKey::of_index(info, index, true).ends_unsigned;
        let key = AccessKey::of_index(info, index, extended);
        let plain = key
            .columns
            .iter()
            .take_while(|part| part.whole && !part.descending);
        let plain: Vec<usize> = plain.map(|part| part.at).collect();
        let count = self.columns.len();
        count <= index.columns.len().min(plain.len())
            && self.columns.iter().all(|column| plain[..count].contains(column))
            && self.extreme.is_none_or(|next| plain.get(count) == Some(&next))
            && !index.is_global()
            && !index.is_multi_valued()
            && index.has_column_keys()
            && !(index.primary && info.pk_is_handle)
    }
}

impl Planner<'_> {
    /// Plans a loose index scan that returns enough rows to compute the groups defined by `keys` and their
    /// aggregates. Returns `None` unless the scan's cost is below both `most` and the cost of the best
    /// ordinary access path.
    pub(crate) fn skip_scan(
        &mut self,
        request: &AccessRequest<'_>,
        keys: &[&Expr],
        most: f64,
    ) -> Result<Option<Node>> {
        let source = &self.block.sources[request.source];
        let Some(table) = source.table().filter(|table| table.statistics.is_some()) else {
            return Ok(None);
        };
        let Some(groups) = self.groups_of(request, keys) else {
            return Ok(None);
        };
        let (info, only) = (table.info.clone(), source.hints.only.clone());
        let extended = self.env.may(Optimization::IndexExtensions);
        for index in &info.indexes {
            let is_allowed = only.as_ref().is_none_or(|only| only.contains(&index.name.lower));
            if !is_allowed || !groups.follow(&info, index, extended) {
                continue;
            }
            let most = most.min(self.choose_path(request)?.cost) / groups.ends.len() as f64;
            let mut scans = Vec::new();
            for reverse in &groups.ends {
                scans.extend(self.one_of_each(request, &groups, (index, *reverse), most)?);
            }
            if scans.len() == groups.ends.len() {
                return Ok(one_after_another(scans));
            }
        }
        Ok(None)
    }

    /// Plans a scan of `index` that returns the first row of each group, or the last row if `reverse` is set.
    /// Returns `None` if the index cannot be used this way or the cost is not below `most`.
    fn one_of_each(
        &mut self,
        request: &AccessRequest<'_>,
        groups: &SkipScanGrouping,
        (index, reverse): (&IndexInfo, bool),
        most: f64,
    ) -> Result<Option<Node>> {
        let AccessRequest { source, .. } = *request;
        let only = vec![index.name.lower.clone()];
        let hinted = self.block.sources[source].hints.only.replace(only);
        let choice = self.choose_path(request);
        self.block.sources[source].hints.only = hinted;
        let choice = choice?;
        let Some(table) = self.block.sources[source].table() else {
            return Ok(None);
        };
        let is_by_it = match choice.path {
            AccessPath::Index { covering, .. } => covering,
            // A table scan means either that `index` is the clustered primary key, or that `index` is not
            // readable and access path selection fell back to the table. Only the first case qualifies.
            AccessPath::Table { .. } => {
                let primary = table.info.primary_index();
                table.info.is_common_handle && primary.is_some_and(|key| key.id == index.id)
            }
        };
        let values = |columns: &[usize]| {
            let ids: Vec<ColumnId> = columns.iter().map(|at| table.info.columns[*at].id).collect();
            table.statistics.as_ref()?.distinct(&ids)
        };
        let (Some(shown), Some(all)) = (values(&groups.columns[..groups.shown]), values(&groups.columns))
        else {
            return Ok(None);
        };
        // Scale the number of groups by the fraction of the table that is scanned, but not below `shown`, the
        // distinct count of the GROUP BY or DISTINCT columns. Even narrow key ranges may contain all of their
        // values.
        let count = shown.max(all * (choice.scan_rows / table.rows.max(1.0)).min(1.0));
        let seeks = count * if groups.within.is_some() { 2.0 } else { 1.0 };
        if !is_by_it || choice.path.is_point() || cost::skipped(seeks) >= most {
            return Ok(None);
        }
        let may_be_null = |at: usize| !table.info.columns[at].field_type.is_not_null();
        let skip = SkipScanSpec {
            columns: groups.columns.len(),
            past_nulls: !reverse && groups.within.is_none() && groups.extreme.is_some_and(may_be_null),
            within: groups.within.clone(),
        };
        let rows = choice.rows.min(count);
        let mut scan = self.table_scan(source, choice)?;
        (scan.skip, scan.reverse, scan.scan_rows) = (Some(skip), reverse, scan.scan_rows.min(count));
        Ok(Some(Node::new(rows, NodeKind::Table(Arc::new(scan)))))
    }

    /// Returns the intervals to which a predicate restricts the first of the columns that it `reads`, if they exclude
    /// NULL.
    fn range_of_extreme(&self, source: usize, condition: &Expr, reads: &[usize]) -> Option<Vec<Interval>> {
        let (source, column) = (&self.block.sources[source], *reads.first()?);
        let ty = &source.table()?.info.columns[column].field_type;
        let union = match_condition(condition, source.slot_of(column)?, ty, &is_fixed, &self.env.eval)?.union;
        let has_null =
            |part: &Interval| matches!(part, Interval::Null | Interval::Point { null_safe: true, .. });
        (!union.iter().any(has_null)).then_some(union)
    }

    /// Analyzes the grouping of the query for a loose index scan. Returns `None` if the result depends on
    /// every row, or if there is only one group.
    fn groups_of(&self, request: &AccessRequest<'_>, keys: &[&Expr]) -> Option<SkipScanGrouping> {
        let block = &self.block;
        let column_of = |expr: &Expr| match expr.op {
            Op::Column { slot, .. } => block.sources[request.source].column_at(slot),
            _ => None,
        };
        let mut groups = SkipScanGrouping {
            columns: Vec::new(),
            shown: 0,
            extreme: None,
            within: None,
            ends: Vec::new(),
        };
        groups.add(keys.iter().map(|key| column_of(key)).collect::<Option<_>>()?);
        let mut extremes = Vec::new();
        for call in &block.aggregates {
            let columns: Vec<usize> = call.args.iter().map(column_of).collect::<Option<_>>()?;
            match call.kind {
                AggregateKind::Min | AggregateKind::Max if call.args.iter().all(Expr::is_ordered_as_key) => {
                    extremes.push((*columns.first()?, call.kind == AggregateKind::Max));
                }
                AggregateKind::Count if call.distinct => groups.add(columns),
                // SUM and AVG over a string column do not qualify for a loose index scan, because strings
                // that are equal under their collation may convert to different numbers.
                AggregateKind::Sum | AggregateKind::Avg
                    if call.distinct && call.args.iter().all(keeps_groups) =>
                {
                    groups.add(columns);
                }
                _ => return None,
            }
        }
        groups.shown = groups.columns.len();
        extremes.retain(|(column, _)| !groups.columns.contains(column));
        let (bounded, mut ranges) = (extremes.first().map(|(column, _)| *column), Vec::new());
        for condition in request.conditions {
            if condition.is_volatile()
                || !keeps_groups(condition)
                || !EvalRequirements::of([condition]).nothing()
            {
                return None;
            }
            let mut read = Vec::new();
            self.block.columns_read(request.source, condition, &mut read);
            let is_extreme = |column: &usize| extremes.first().is_some_and(|(extreme, _)| extreme == column);
            match self
                .range_of_extreme(request.source, condition, &read)
                .filter(|_| read.iter().all(is_extreme))
            {
                Some(union) => ranges.push(union),
                None => groups.add(read),
            }
        }
        extremes.retain(|(column, _)| !groups.columns.contains(column));
        extremes.sort_unstable();
        extremes.dedup();
        groups.extreme = extremes.first().map(|(column, _)| *column);
        groups.within = (groups.extreme)
            .filter(|column| Some(*column) == bounded && !ranges.is_empty())
            .map(|column| ColumnBound { column, all: ranges });
        groups.ends = match groups.extreme {
            Some(_) => extremes.iter().map(|(_, is_last)| *is_last).collect(),
            None => vec![false],
        };
        // The query must use only the grouping columns and one MIN/MAX column. A second MIN/MAX column has
        // its extremes in rows that the loose index scan skips, and any other selected column would take its
        // value from a different row than with an ordinary scan.
        let is_known =
            |(column, _): &(usize, usize)| groups.columns.contains(column) || groups.extreme == Some(*column);
        let is_all = block.used_columns(request.source).iter().all(is_known);
        (is_all && !groups.columns.is_empty() && !block.is_searched(request.source)).then_some(groups)
    }
}
