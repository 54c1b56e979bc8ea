//! Aggregate functions: compiled calls, and the accumulators that compute their results.

pub(crate) mod call;
mod concat;
mod input;
pub(crate) mod key;
pub(crate) mod results;
pub(crate) mod state;
mod two_phase;
