//! Physical planning: access paths, join order and join methods, the cost model, and the operator tree.

pub(crate) mod access;
pub(crate) mod bound_conversion;
pub(crate) mod candidates;
pub(crate) mod cardinality;
pub(crate) mod cost;
pub(crate) mod join;
pub(crate) mod key_ranges;
pub(crate) mod multi_valued_index;
pub(crate) mod node;
pub(crate) mod node_builders;
pub(crate) mod partition_pruning;
pub(crate) mod range_analysis;
pub(crate) mod scan_decoders;
pub(crate) mod traversal;
