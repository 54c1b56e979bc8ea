//! Physical planning: access paths, join order and join methods, and the cost model.

pub(crate) mod access;
pub(crate) mod candidates;
pub(crate) mod cardinality;
pub(crate) mod cost;
pub(crate) mod join;
pub(crate) mod multi_valued_index;
pub(crate) mod node_builders;
pub(crate) mod range_analysis;
