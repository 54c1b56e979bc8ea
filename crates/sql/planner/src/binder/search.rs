//! The full-text searches that a query block records while it is bound.

use ilmenite_catalog::IndexId;
use ilmenite_expr::{Expr, SearchMode};
use ilmenite_plan::Slot;

/// A search in terms of the columns of one FROM entry.
#[derive(Clone)]
pub(crate) struct SearchRequest {
    /// The positions of the columns, sorted and without duplicates.
    pub columns: Vec<usize>,
    pub text: Expr,
    pub mode: SearchMode,
}

pub(crate) struct BoundSearch {
    pub source: usize,
    pub request: SearchRequest,
    /// The index, or `None` if the source is a derived table, whose query does the search.
    pub index: Option<IndexId>,
    pub slot: Slot,
}
