//! What is known of a table's rows without reading them: how many there are, how many different values its columns have, which
//! of these are frequent, and how the others are spread.
//!
//! - `part` is what is gathered of some rows, whoever reads them, and `sample` the rows that are kept of them;
//! - `gather` reads a table, each range of it at a snapshot of its own, on all cores or in pieces for other nodes, and never all of its values at once;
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
mod sample;
mod shape;
mod stored;
pub mod written;

pub use gather::{Gathering, SAMPLE_BYTES, Survey};
pub use model::{Bucket, ColumnStatistics, Frequent, IndexStatistics, KeptRow, TableStatistics, ValueRange};
pub use part::{PREFIX_CHARS, Part, is_gathered};
pub use shape::Detail;
pub use stored::{add_index, read, remove, remove_orphans, write};
