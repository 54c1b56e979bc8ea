//! Builds the requests that a TiKV store evaluates next to the data, and decodes their results.
//!
//! There are three kinds of request:
//!
//! - A [`Dag`] is a query fragment: a scan ([`Source`]), filters, and a limit, top-N or partial aggregation.
//!   `compile.rs` turns it into a [`Program`], and rejects everything that TiKV might evaluate differently.
//! - [`ProjectedScan`] returns rows with only some of their columns, for index builds.
//! - [`ChecksumStream`] computes the checksum of key ranges.
//!
//! All three read through `replies.rs`, which scans any part that the store cannot evaluate. A caller
//! therefore gets the same result from every engine.
//!
//! [`Evaluator`] evaluates the requests in the same way as TiKV. It serves them in `ilmenite store`, and
//! evaluates the scanned parts on a node. `tipb.rs` and `datum.rs` define the wire format.

// Hash iteration order is random, and a simulation run must be reproducible from its seed.
#![deny(clippy::iter_over_hash_type)]

mod checksum;
mod column_class;
mod compile;
mod dag;
mod datum;
mod evaluator;
mod program;
mod projection;
mod replies;
mod source;
mod tipb;

pub use checksum::{Checksum, ChecksumStream};
pub use compile::Dag;
pub use dag::{Aggregate, Comparison, Expr, MAX_TOP_N, Operator, Output, SortKey};
pub use evaluator::Evaluator;
pub use program::{Page, Program, RowStream, RunOptions};
pub use projection::{ProjectedColumns, ProjectedScan};
pub use source::Source;
