//! Implements VECTOR values, and the mathematics of a vector index. It does no I/O.
//!
//! A vector index is a set of *inverted lists*. A [`Model`] assigns each vector to the list of a nearby centroid,
//! and compresses its difference from that centroid to a *code* of one bit per dimension (RaBitQ: Gao and Long,
//! SIGMOD 2024).
//!
//! 1. A [`Sample`] collects vectors from the table. [`train`] clusters some of them (`kmeans`), and measures
//!    with the others how many lists a search must read.
//! 2. An [`Encoder`] turns a row's vector into its list and code.
//! 3. A [`Query`] orders the lists, and derives from each code a lower bound on the row's distance. The caller
//!    fetches the rows whose bounds are low enough, and ranks them by [`Vector::distance`]. Their distances
//!    decide how many lists are read ([`Query::needs_list`]).
//!
//! Deletion and verification compute an entry again, possibly on another CPU. `simd` and `rotation` therefore use
//! one fixed order of operations for all instruction sets, and that order is part of the stored format.

mod encoder;
mod kmeans;
mod model;
mod query;
mod rotation;
mod sample;
mod simd;
mod training;
mod value;

#[cfg(test)]
mod tests;

pub use encoder::{Encoder, ListId, NULL_LIST, UNCODED_LIST};
pub use model::Model;
pub use query::Query;
pub use sample::Sample;
pub use training::{DEFAULT_TARGET_RECALL, MIN_TRAINING_ROWS, crowding, train};
pub use value::{Metric, Vector, is_readable, is_valid_length, parse};
