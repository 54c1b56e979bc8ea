//! Aggregates: what is called, and the state machines that compute it.

pub(crate) mod call;
mod concat;
pub(crate) mod key;
mod parts;
pub(crate) mod state;
