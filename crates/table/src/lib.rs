//! Rows and index entries of one table.
//!
//! - `encoding`: from tables and indexes as the catalog has them to the codecs of their rows and entries;
//! - `derive`: columns that are computed from others, and conditions; [`Extension`] puts those that rows lack into stored rows, and of these
//!   all index entries are made, by DML, builds and checks alike;
//! - `writer` ([`TableWriter`]): rows written with every index kept up by its schema state, the one way DML touches a table, what
//!   foreign keys tie it to included;
//!   `change`: what it is told and what it answers; `batch`: the entries of a batch of rows; `note`, `duplicate`: what it
//!   leaves for a build, and says of a collision;
//! - `locked_keys`: writes the keys that a transaction only locked, so that TiKV does not hide a backfill of them;
//! - `partition` ([`Partitioner`]): which partition a row belongs to, for those who write rows and those who look for them;
//! - `copier` ([`Copier`]): what rows will have in a table that is about to be divided otherwise;
//! - `convert` ([`RowConverter`]): rows in the layout of another table with the same definition; `handle_maker`: their handles;
//! - `new_types`: what a column has to hold already, while its type is being changed;
//! - `check`: table against index, and checksums; `digest`, `ranges`, `scan`: adding up ranges, on all cores; `limiter`: not too
//!   fast.
//!
//! Knows nothing of jobs, tasks or statements.
//!
//! What DML does to an index in each state (nodes are never two states apart):
//!
//! | state | old entry | new entry | uniqueness |
//! |---|---|---|---|
//! | none | – | – | – |
//! | delete-only, delete-reorganization | removed | – | – |
//! | write-only, write-reorganization | removed | written | checked against what is there |
//! | public | removed | written | checked, exactly |
//!
//! While a *unique* index is being built, what is there is not all there is: rows older than the build have no entry
//! yet. Three rules let the build put that right afterwards (see `backfill`):
//!
//! 1. *Own entries only.* A row that leaves a key removes the entry only when it is its own, or when there is none (then
//!    a delete marker is written all the same, to lie over what the build ingests underneath at an earlier time).
//! 2. *Noted.* Every (key, handle) written or removed is noted in the same transaction, under `i/note/…`.
//! 3. *Locked.* Every unique key that is written or removed is locked first, in every state that writes or removes, so
//!    that a check, the write that follows from it and the reconciling of that key never overlap.

// A seed of the simulation has to repeat itself.
#![deny(clippy::iter_over_hash_type)]

mod batch;
mod change;
mod check;
mod convert;
mod copier;
mod default_value;
mod derive;
mod digest;
mod duplicate;
mod encoding;
mod error;
mod greatest;
mod handle_maker;
mod limiter;
mod locked_keys;
mod new_types;
mod note;
mod overtaken;
mod partition;
mod ranges;
mod scan;
mod writer;

pub use change::{OldRow, Row, RowChange, RowId, RowOutcome, WriteOptions};
pub use check::{
    Checking, Difference, IndexReport, TableChecksum, ValueCheck, check_index_at, check_table_at,
    checksum_table_at, compare_table_at, has_misplaced_row,
};
pub use convert::RowConverter;
pub use copier::{Copier, ranges_only_in};
pub use default_value::default_value_at;
pub use derive::{AS_IT_WAS, Elements, Extension, NewChecks, Owner, TableExpr, is_looked_at, newest_column};
pub use digest::RangeDigest;
pub use duplicate::{decode_duplicate, duplicate_error, handle_text, row_text};
pub use encoding::{
    IndexCodec, TableCodec, handle_layout, index_layout, is_in_handle, missing_value, row_column,
};
pub use error::{Error, Result};
pub use greatest::{greatest_auto_id, row_handles};
pub use handle_maker::HandleMaker;
pub use limiter::Limiter;
pub use locked_keys::{has_lockable_backfill, rewrites_rows, write_locked_keys};
pub use new_types::{Misfit, NewTypes};
pub use note::{all_notes, append_note_prefix, note_owner, note_range, split_note};
pub use overtaken::{correct_snapshot, take_snapshot};
pub use partition::{Partitioner, StoredPlaces, check_partitions, may_be_listed};
pub use ranges::{Piece, cut_range, part_bytes, whole_tables};
pub use scan::{options as scan_options, stored as stored_scan_options};
pub use writer::{FollowerKeys, Orphan, Orphans, TableWriter};
