//! Aggregate functions: compiled calls, and the accumulators that compute their results.

pub(crate) mod call;
mod concat;
pub(crate) mod key;
mod parts;
pub(crate) mod state;
