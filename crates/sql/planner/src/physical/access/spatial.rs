//! Matches predicates to SPATIAL indexes.

use ilmenite_catalog::IndexInfo;
use ilmenite_error::Error;
use ilmenite_expr::{Expr, SpatialSearch};
use ilmenite_plan::{ColumnBound, Interval};

use super::{AccessPathSelector, KeyPredicateMatch};
use crate::optimizer_switch::Optimization;

impl AccessPathSelector<'_> {
    /// As in MySQL, the column must have an SRID attribute. Rows of other systems would otherwise be skipped,
    /// although the predicate rejects them with an error.
    pub(super) fn serves_spatial_search(&self, index: &IndexInfo) -> bool {
        let env = self.planner.env;
        let is_searched = index.is_spatial()
            && self.table.info.columns[index.columns[0].offset]
                .field_type
                .srid
                .is_some()
            && !self
                .cells_bounded(
                    index,
                    self.request.conditions,
                    env.may(Optimization::SubqueryRanges),
                )
                .bounds
                .is_empty();
        if is_searched && !index.has_cells() {
            let mut warning = Error::spatial_index_unused("");
            warning.message = format!("The spatial index '{}' is {}", index.name, index.search_status());
            env.warn(warning);
        }
        is_searched && index.has_cells()
    }

    /// Uses only one predicate, because a row may satisfy two of them in different cells. It prefers one that
    /// joins, and all remain as filters.
    pub(super) fn cells_bounded<'c>(
        &self,
        index: &IndexInfo,
        conditions: &'c [Expr],
        by_subqueries: bool,
    ) -> KeyPredicateMatch<'c> {
        let column = index.columns[0].offset;
        let searches = conditions.iter().enumerate().filter_map(|(at, condition)| {
            Some((at, SpatialSearch::of(condition, self.source.slot_of(column)?)?))
        });
        let (used, search) = searches
            .filter(|(_, search)| search.inputs().all(|input| self.is_known(input, by_subqueries)))
            .min_by_key(|(_, search)| search.inputs().all(|input| self.block.sources_of(input) == 0))
            .unzip();
        let bound = search.map(|search| ColumnBound {
            column,
            all: vec![vec![Interval::Cells(Box::new(search))]],
        });
        KeyPredicateMatch {
            bounds: Vec::from_iter(bound),
            residual: conditions.iter().zip((0..).map(|at| Some(at) == used)).collect(),
            points: false,
        }
    }
}
