//! The inputs that an aggregate with DISTINCT or ORDER BY retains.

use ahash::AHashSet;
use ilmenite_types::Datum;

#[derive(Debug, Clone, Default)]
pub(super) struct DistinctInputs {
    pub seen: AHashSet<Vec<u8>>,
    /// The distinct argument values with their sort keys, in arrival order.
    pub rows: Vec<AggregateInput>,
    pub bytes: usize,
}

/// The evaluated arguments of one row, and its `ORDER BY` keys for `GROUP_CONCAT`.
#[derive(Debug, Clone)]
pub(super) struct AggregateInput {
    pub args: Vec<Datum>,
    pub keys: Vec<Datum>,
}

impl AggregateInput {
    pub(super) fn key_bytes(&self) -> usize {
        self.keys.iter().map(|key| key.memory_bytes().max(64)).sum()
    }
}
