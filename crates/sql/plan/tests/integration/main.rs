//! Compares key ranges and partition pruning with a model that evaluates the bounds on every row.

mod key_ranges;
mod model;
mod partition_pruning;
