//! Joins under a LIMIT: joining until there are enough rows, in the order that one table gives, may cost less than joining all and
//! sorting them.

use std::collections::BTreeMap;

use ahash::AHashMap;

use ilmenite_error::Result;

use super::{ALL_WAYS, Found, Search, Side, Way};
use crate::access::{Request, WantedOrder};
use crate::cost;
use crate::join::unit::Unit;

/// So many tables of one row are tried in front of the one that gives the order.
const MAX_BEFORE: usize = 2;

/// The table in whose order the joined rows come.
#[derive(Clone, Copy)]
pub(super) struct Leading<'o> {
    pub order: &'o WantedOrder,
    /// So many of its rows will do, about.
    pub rows: u64,
    /// The input that has one row at most, for which it is looked up; 0: it is read first.
    pub behind: u64,
}

impl<'o> Leading<'o> {
    /// Asks for the first rows of the only table of a unit.
    pub(super) fn request(self, level: usize, unit: &'o Unit) -> Request<'o> {
        Request {
            order: self.order,
            limit: Some(self.rows),
            about: true,
            ..Request::alone(level, unit.sources.trailing_zeros() as usize, &unit.conditions)
        }
    }
}

impl Search<'_, '_> {
    /// Where joining until there are `limit` rows in this order costs less than joining all, and sorting them: how.
    pub(super) fn for_first_rows<'o>(
        &self,
        all: u64,
        fixed_order: bool,
        order: &'o WantedOrder,
        limit: u64,
    ) -> Result<Option<(Found, Option<Leading<'o>>)>> {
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
                if let (Side::Unit(unit), true) = (
                    side,
                    fronts.len() <= MAX_BEFORE && self.graph.inputs[at].rows <= 1.0,
                ) {
                    fronts.extend(self.binder.has_one_row(self.level, unit)?.then_some(1 << at));
                }
            }
        }
        let (mut least, mut best) = (whole.cost + sorting, None);
        for behind in fronts {
            let mut search = Search {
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
            // Nothing else is joined to it by itself.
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

    /// Has all others come after the table that ORDER BY names, if a key gives its rows in that order.
    fn lead<'o>(&mut self, order: &'o WantedOrder, behind: u64) -> Result<Option<Leading<'o>>> {
        let (binder, graph) = (self.binder, self.graph);
        let source = binder.blocks[self.level].ordered_by.map_or(0, |at| 1 << at);
        let own = graph.inputs_of(source);
        let Some(Side::Unit(unit)) = self
            .sides
            .get(own.trailing_zeros() as usize)
            .filter(|_| own != behind)
        else {
            return Ok(None);
        };
        let rows = graph.rows(own | behind);
        let leading = Leading {
            order,
            rows: (rows * self.part).ceil() as u64,
            behind,
        };
        let cost = match self.ways.get(&behind) {
            None => {
                let choice = binder.choose_path(&leading.request(self.level, unit))?;
                choice.ordered.then_some(choice.cost)
            }
            Some(front) => {
                let (on, first) = (graph.between(behind, own), Some((order, leading.rows)));
                let lookup = binder.lookup(self.level, graph.sources(behind), unit, &on, first)?;
                lookup
                    .filter(|lookup| lookup.is_ordered())
                    .map(|lookup| front.cost + lookup.cost)
            }
        };
        let Some(cost) = cost else {
            return Ok(None);
        };
        let way = Way {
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
