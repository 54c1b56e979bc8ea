//! The full-text searches of a query block.

use ilmenite_catalog::IndexId;
use ilmenite_expr::{Expr, SearchMode};
use ilmenite_plan::{FulltextSearch, Slot};

use super::block::QueryBlock;

/// A search in terms of the columns of one FROM entry.
#[derive(Clone)]
pub(crate) struct SearchRequest {
    /// The positions of the columns, sorted and without duplicates.
    pub columns: Vec<usize>,
    pub text: Expr,
    pub mode: SearchMode,
}

#[derive(Clone)]
pub(crate) struct BoundSearch {
    pub source: usize,
    pub request: SearchRequest,
    /// The index, or `None` if the source is a derived table, whose query does the search.
    pub index: Option<IndexId>,
    pub slot: Slot,
}

impl QueryBlock {
    /// Returns the searches that the scan of a base table must run.
    pub(crate) fn searches_of(&self, source: usize) -> Vec<FulltextSearch> {
        let own = self.searches.iter().filter(|search| search.source == source);
        own.filter_map(|search| {
            Some(FulltextSearch {
                index: search.index?,
                text: search.request.text.clone(),
                mode: search.request.mode,
                slot: search.slot,
            })
        })
        .collect()
    }

    pub(crate) fn is_searched(&self, source: usize) -> bool {
        self.searches.iter().any(|search| search.source == source)
    }
}
