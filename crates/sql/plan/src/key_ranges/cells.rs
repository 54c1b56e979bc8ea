//! Converts the area of a spatial search to spans of a SPATIAL index.

use ilmenite_codec::prefix_next;
use ilmenite_expr::SearchArea;
use ilmenite_table::append_cell;

use super::KeyBuilder;
use crate::spans::Span;

impl KeyBuilder {
    pub(super) fn cells(&self, area: SearchArea) -> Vec<Span> {
        let SearchArea::Cells(ranges) = area else {
            return vec![self.not_null()];
        };
        let key = |cell| {
            let mut key = Vec::new();
            append_cell(cell, &mut key);
            key
        };
        ranges
            .into_iter()
            .map(|cells| Span {
                start: key(*cells.start()),
                end: prefix_next(&key(*cells.end())),
                point: false,
            })
            .collect()
    }
}
