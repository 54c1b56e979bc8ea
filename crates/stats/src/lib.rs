//! What is known of a table's rows without reading them: how many there are, how many different values its columns have, which
//! of these are frequent, and how the others are spread.
//!
//! - `gather` reads a table, each range of it at a snapshot of its own, on all cores, and never all of its values at once:
//!   `part` is what is gathered of a range, and `sample` the rows that are kept of it;
//! - `passing` gathers the same of rows that somebody else reads;
//! - `shape` makes frequent values and buckets of a sample;
//! - `model`: what comes of it, and how many rows ranges of values have;
//! - `stored`: where it lies in the store.
//!
//! Values are bytes as keys hold them, so nothing here but `part` knows a type. Nothing here is ever a reason to fail: what cannot
//! be read counts as not there, and whoever asks has to guess then.

// A seed of the simulation has to repeat itself.
#![deny(clippy::iter_over_hash_type)]

mod gather;
mod model;
mod part;
mod passing;
mod sample;
mod shape;
mod stored;
pub mod written;

pub use gather::{Gathering, SAMPLE_BYTES};
pub use model::{Bucket, ColumnStatistics, Frequent, IndexStatistics, KeptRow, TableStatistics, ValueRange};
pub use part::PREFIX_CHARS;
pub use passing::Passing;
pub use shape::Detail;
pub use stored::{add_index, read, remove, remove_orphans, write};
