//! The full-text searches of a table scan.

use ilmenite_catalog::IndexId;
use ilmenite_expr::{Expr, SearchMode};

use super::{Slot, TableScan};

/// The searches whose relevance a scan adds to its rows. Each search runs before the first row is read.
#[derive(Debug, Clone)]
pub struct FulltextScan {
    pub searches: Vec<FulltextSearch>,
    /// Set if the scan takes its rows from the matches of a search, and not from a key range.
    pub driver: Option<SearchDriver>,
    /// The estimated number of rows in the table.
    pub table_rows: f64,
}

/// One distinct `MATCH … AGAINST` of a table.
#[derive(Debug, Clone)]
pub struct FulltextSearch {
    pub index: IndexId,
    /// The search string. It does not depend on any row, and is evaluated at each execution.
    pub text: Expr,
    pub mode: SearchMode,
    /// The slot that receives the relevance.
    pub slot: Slot,
}

/// The way in which a search supplies the rows of a scan. The matches come first, by descending relevance.
/// Rows with a relevance of zero follow unless `guards` reject them, and then rows with a negative relevance.
#[derive(Debug, Clone)]
pub struct SearchDriver {
    /// The position in [`FulltextScan::searches`] of the search that supplies the rows.
    pub search: usize,
    /// The position of the search whose relevance orders the rows. It differs from `search` only if `guards`
    /// are certain to reject a relevance of zero.
    pub order: usize,
    /// The scan's predicates that depend only on the relevance of `search`.
    pub guards: Vec<Expr>,
}

impl TableScan {
    pub fn search_driver(&self) -> Option<&SearchDriver> {
        self.fulltext.as_ref()?.driver.as_ref()
    }

    pub fn searches(&self) -> &[FulltextSearch] {
        self.fulltext.as_ref().map_or(&[], |scan| &scan.searches)
    }
}
