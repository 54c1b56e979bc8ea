//! The restrictions that hints place on physical planning.

/// The restrictions that index hints and a PARTITION (…) clause place on access to a table.
#[derive(Debug, Clone, Default)]
pub(crate) struct IndexHints {
    /// The lowercase names of the only indexes allowed, from USE INDEX and FORCE INDEX. An empty list allows
    /// no secondary index.
    pub only: Option<Vec<String>>,
    pub ignore: Vec<String>,
    /// Whether a hint requests index merge wherever it is possible.
    pub merges: bool,
    /// The partitions named in PARTITION (…). Only these partitions may be read or written.
    pub partitions: Option<Vec<usize>>,
}

/// The join hints of one SELECT, UPDATE or DELETE. Each set of tables is a bit set of indexes into the query
/// block's FROM entries.
#[derive(Debug, Clone, Default)]
pub(crate) struct JoinHints {
    /// The tables to join with an index join.
    pub by_index: u64,
    /// The tables to join without index lookups: with a hash join, or with a merge join if they are also in
    /// `by_merge`.
    pub by_hash: u64,
    /// The subset of `by_hash` to join with a merge join.
    pub by_merge: u64,
    /// The tables that must not be joined with a merge join, even if it is cheaper.
    pub not_by_merge: u64,
    /// The tables that must not be read with index merge.
    pub by_one_key: u64,
    /// The tables to join first, in this order.
    pub first: Vec<u64>,
    /// Whether the block has a hint comment. Such a block is never merged into another, which would lose the hints.
    pub are_given: bool,
    /// Whether `NO_SEMIJOIN()` requires a subquery to run as it is written.
    pub no_semi_join: bool,
}

impl JoinHints {
    /// Returns whether the join order hint allows joining the table sets `left` and `right`, in that order.
    pub(crate) fn allow(&self, left: u64, right: u64) -> bool {
        let named = self.first.iter().fold(0, |all, source| all | source);
        if (left | right) & named == 0 {
            return true;
        }
        let behind = self.first.iter().position(|source| *source == right);
        match behind {
            // The left side must consist of exactly the tables that precede `right` in the hint.
            Some(at) => left == self.first[..at].iter().fold(0, |all, source| all | source),
            None => left & named == named && right & named == 0,
        }
    }
}
