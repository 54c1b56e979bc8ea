//! The access path that takes a table's rows from the matches of a full-text search.
//!
//! A search runs in any case, because the relevance is needed. Fetching its matches then costs at most a
//! constant factor more, so this path is not compared by cost. Like MySQL, the planner prefers it to every
//! path but the lookup of a single row, which also returns the rows by relevance if nothing orders them.

use ilmenite_expr::Expr;
use ilmenite_plan::{AccessPath, Candidate, FulltextSearch, SearchDriver, Slot};

use super::{AccessPathSelector, CostedAccessPath};
use crate::condition::relevance::{may_require_match, requires_match, sole_relevance};
use crate::physical::cost;

/// Returns the pseudo column position that stands for the relevance in `slot` in a `WantedOrder`.
pub(crate) fn relevance_position(slot: Slot) -> usize {
    usize::MAX - slot
}

impl AccessPathSelector<'_> {
    /// Returns the path that a search drives, if it should replace `best`, the cheapest path by a key.
    pub(super) fn by_search(&self, best: &CostedAccessPath) -> Option<CostedAccessPath> {
        let request = self.request;
        let is_one_row =
            || best.path.is_point() && best.path.bounds().iter().all(|bound| bound.points() == Some(1));
        if !self.block.is_searched(request.source) || request.available != 0 || is_one_row() {
            return None;
        }
        let searches = self.block.searches_of(request.source);
        let is_wanted = |search: &FulltextSearch| request.order == [(relevance_position(search.slot), true)];
        let wanted = searches.iter().position(is_wanted);
        let allowed = || (0..searches.len()).filter(|at| self.hints_allow(&searches[*at]));
        let restricted_by =
            |test: fn(&Expr) -> bool| allowed().find(|at| self.guards(searches[*at].slot).any(test));
        let certain = restricted_by(requires_match);
        let restricted = certain.or_else(|| restricted_by(may_require_match));
        // Without a predicate, the search helps only if a LIMIT may be reached before the other rows.
        let stops_early = request.limit.is_some() && best.path.bounds().is_empty();
        let search = restricted.or_else(|| allowed().find(|at| stops_early && wanted == Some(*at)))?;
        let order = wanted.filter(|_| certain.is_some()).unwrap_or(search);
        let (index, slot) = (searches[search].index, searches[search].slot);
        let driver = SearchDriver {
            search,
            order,
            guards: self.guards(slot).cloned().collect(),
        };
        // The scan itself skips the rows that a bare MATCH rejects, so that a LIMIT can be pushed into it.
        let filter = request.conditions.iter();
        let filter = filter.filter(|condition| condition.relevance_slot() != Some(slot));
        let filter: Vec<Expr> = filter.cloned().collect();
        let others = filter
            .iter()
            .map(|other| (other, sole_relevance(other) == Some(slot)));
        let left = self.left_of(&others.collect::<Vec<_>>());
        let scan_rows = match restricted {
            Some(_) => (self.table.rows / cost::VALUES).max(1.0),
            None => self.table.rows,
        };
        let path = AccessPath::Index {
            index,
            bounds: Vec::new(),
            point: false,
            covering: self.needs_only_handle(),
        };
        let ordered = request.order.is_empty() || wanted == Some(order);
        let cost = self.cost(&path, scan_rows, 1.0, left, ordered);
        let candidate = self.planner.env.mode.weighs.then(|| Candidate {
            way: format!("{} by full-text search", self.source.alias),
            rows: scan_rows,
            cost,
            is_chosen: true,
        });
        Some(CostedAccessPath {
            path,
            partitions: None,
            by_key: restricted.is_some(),
            filter,
            index_filter: Vec::new(),
            intersected: Vec::new(),
            branches: Vec::new(),
            driver: Some(driver),
            scan_rows,
            rows: scan_rows * left,
            reverse: false,
            ordered,
            ordered_by_partition: false,
            cost,
            rivals: Vec::new(),
            candidates: Vec::from_iter(candidate),
        })
    }

    /// Returns the predicates that depend only on the relevance in `slot`.
    fn guards(&self, slot: Slot) -> impl Iterator<Item = &Expr> {
        let conditions = self.request.conditions.iter();
        conditions.filter(move |condition| sole_relevance(condition) == Some(slot))
    }

    /// Returns whether the index hints let the search's index supply the rows.
    fn hints_allow(&self, search: &FulltextSearch) -> bool {
        let hints = &self.source.hints;
        self.table.info.index_by_id(search.index).is_some_and(|index| {
            let name = &index.name.lower;
            hints.only.as_ref().is_none_or(|only| only.contains(name)) && !hints.ignore.contains(name)
        })
    }

    /// Returns whether the statement reads no column but an integer primary key, which the index contains.
    fn needs_only_handle(&self) -> bool {
        let handle = self.table.info.handle_column();
        let handle = handle.filter(|column| column.field_type.is_integer());
        let is_handle = |(column, _): &(usize, Slot)| handle.is_some_and(|handle| handle.offset == *column);
        let used = self.block.used_columns(self.request.source);
        self.source.raw_slot.is_none() && used.iter().all(is_handle)
    }
}
