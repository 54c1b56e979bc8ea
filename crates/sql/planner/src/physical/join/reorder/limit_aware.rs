//! LIMIT-aware join ordering. Reading one table in the requested order and stopping after enough joined rows
//! can be cheaper than joining all rows and sorting them.

use std::collections::BTreeMap;

use ahash::AHashMap;
use ilmenite_error::Result;

use super::{ALL_WAYS, JoinOrderSearch, JoinSearchResult, JoinSubplan, ReorderInput};
use crate::physical::access::{AccessRequest, WantedOrder};
use crate::physical::cost;
use crate::physical::join::unit::JoinUnit;

/// A table that yields at most one row can be joined before the table that provides the ORDER BY order,
/// without disturbing that order. This is the maximum number of such tables that are tried.
const MAX_BEFORE: usize = 2;

/// The driving table, whose scan order determines the order of the joined rows.
#[derive(Clone, Copy)]
pub(super) struct DrivingTable<'o> {
    pub order: &'o WantedOrder,
    /// The approximate number of rows needed from the table.
    pub rows: u64,
    /// The single-row join input whose values are used to look up this table, as a bit set with one bit. It
    /// is 0 if this table is read first.
    pub behind: u64,
}

impl<'o> DrivingTable<'o> {
    /// Returns the access path request for reading the driving table's first rows in the required order.
    pub(super) fn request(self, unit: &'o JoinUnit) -> AccessRequest<'o> {
        AccessRequest {
            order: self.order,
            limit: Some(self.rows),
            about: true,
            ..AccessRequest::alone(unit.sources.trailing_zeros() as usize, &unit.conditions)
        }
    }
}

impl JoinOrderSearch<'_, '_> {
    /// Returns a plan that produces the first `limit` rows in `order` without sorting, if that is cheaper
    /// than joining all rows and sorting them.
    pub(super) fn for_first_rows<'o>(
        &self,
        all: u64,
        fixed_order: bool,
        order: &'o WantedOrder,
        limit: u64,
    ) -> Result<Option<(JoinSearchResult, Option<DrivingTable<'o>>)>> {
        let Some(whole) = self.ways.get(&all) else {
            return Ok(None);
        };
        let sorting = if order.is_empty() {
            0.0
        } else {
            whole.rows * cost::SORT_ROW
        };
        let mut fronts = vec![0];
        if !order.is_empty() && !fixed_order && self.sides.len() <= ALL_WAYS {
            for (at, side) in self.sides.iter().enumerate() {
                if let (ReorderInput::Unit(unit), true) = (
                    side,
                    fronts.len() <= MAX_BEFORE && self.graph.inputs[at].rows <= 1.0,
                ) {
                    fronts.extend(self.planner.has_one_row(unit)?.then_some(1 << at));
                }
            }
        }
        let (mut least, mut best) = (whole.cost + sorting, None);
        for behind in fronts {
            let mut search = JoinOrderSearch {
                part: (limit as f64 / whole.rows.max(1.0)).min(1.0),
                ways: AHashMap::new(),
                lookups: BTreeMap::new(),
                ..*self
            };
            search.alone();
            let leading = match order {
                [] => None,
                _ => search.lead(order, behind)?,
            };
            if leading.is_none() && !order.is_empty() {
                continue;
            }
            // Hide the single-row input from the join order search, so that it is used only to look up the
            // table that provides the ORDER BY order.
            let front = search.ways.remove_entry(&behind);
            search.find(fixed_order)?;
            search.ways.extend(front);
            let price = search.ways.get(&all).map(|way| search.price(way));
            if let Some(price) = price.filter(|price| *price < least) {
                (least, best) = (price, Some((search, leading)));
            }
        }
        best.map(|(search, leading)| Ok((search.found(all)?, leading)))
            .transpose()
    }

    /// Makes the ORDER BY table the driving table of the join, if one of its keys provides the order.
    fn lead<'o>(&mut self, order: &'o WantedOrder, behind: u64) -> Result<Option<DrivingTable<'o>>> {
        let (planner, graph) = (self.planner, self.graph);
        let source = planner.ordered_by.map_or(0, |at| 1 << at);
        let own = graph.inputs_of(source);
        let Some(ReorderInput::Unit(unit)) = self
            .sides
            .get(own.trailing_zeros() as usize)
            .filter(|_| own != behind)
        else {
            return Ok(None);
        };
        let rows = graph.rows(own | behind);
        let leading = DrivingTable {
            order,
            rows: (rows * self.part).ceil() as u64,
            behind,
        };
        let cost = match self.ways.get(&behind) {
            None => {
                let choice = planner.choose_path(&leading.request(unit))?;
                choice.ordered.then_some(choice.cost)
            }
            Some(front) => {
                let (on, first) = (graph.between(behind, own), Some((order, leading.rows)));
                let lookup = planner.lookup(graph.sources(behind), unit, &on, first)?;
                lookup
                    .filter(|lookup| lookup.is_ordered())
                    .map(|lookup| front.cost + lookup.cost)
            }
        };
        let Some(cost) = cost else {
            return Ok(None);
        };
        let way = JoinSubplan {
            cost,
            before: cost,
            rows,
            left: behind,
            by_index: behind != 0,
        };
        self.ways.remove(&own);
        self.ways.insert(own | behind, way);
        self.leading = graph.sources(own | behind);
        Ok(Some(leading))
    }
}
