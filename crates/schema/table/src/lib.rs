//! Writes, converts and verifies the rows and index entries of a table.
//!
//! This crate knows nothing about DDL jobs, tasks or SQL statements. Its main modules are:
//!
//! - `writer` ([`TableWriter`]): the only path by which DML writes rows. It maintains each index according to
//!   its schema state and enforces foreign keys. `change.rs` defines its inputs and results, and `batch.rs`
//!   buffers the encoded entries. `table_cache.rs` caches the writer of each table version.
//! - `encoding.rs`: builds row and index codecs from catalog definitions. `terms.rs` derives the entries
//!   of FULLTEXT, SPATIAL and VECTOR indexes, and `fulltext.rs` supplies the tokenizer.
//! - `generated_columns.rs`: evaluates generated columns and CHECK constraints. [`RowExtender`] adds unstored
//!   generated columns to a stored row. DML encodes index entries from such rows.
//! - `index_entries.rs` ([`IndexEntries`]): computes and encodes the entries of many rows, for index builds and
//!   consistency checks.
//! - `referential_actions.rs`: the rules for foreign key cascades that DML and replication share.
//!   [`ChildRowSearch`] finds the rows that a cascade changes.
//! - `unique_key_notes.rs`: records the keys that DML touches in a unique index that is being built.
//! - `duplicate.rs`: formats duplicate key errors.
//! - `locked_keys.rs`: writes the keys that a transaction only locked, so that TiKV's Lock records do not
//!   hide backfilled versions.
//! - `partition.rs` ([`Partitioner`]): maps rows to partitions, for writes and for partition pruning.
//! - `repartition_copier.rs` ([`RepartitionCopier`]): produces the rows and entries of a table that is being
//!   repartitioned. `relocation.rs` gives them another key or encoding, and `row_numbers.rs` numbers them.
//! - `convert.rs` ([`RowConverter`]): converts rows to the storage layout of another table with the same
//!   definition. `handle_maker.rs` computes their handles.
//! - `retained.rs`: maintains the values that rows retain for an undo. `expired_values.rs`
//!   ([`ExpiredValueFilter`]) removes them afterwards.
//! - `row_moves.rs`: records the transactions that move rows to other keys, for backfills and their undo.
//! - `simulated_dml.rs` ([`DmlSimulator`]): applies an UPDATE or DELETE to scanned rows, for the check of a file.
//! - `type_change.rs`: validates values against a column's new type while the type is being changed.
//! - `check.rs`: compares indexes with their table and computes checksums. `digest.rs`, `ranges.rs` and
//!   `scan.rs` compute digests of key ranges in parallel, and `limiter.rs` throttles the reads.
//! - `projection.rs` ([`Projection`]): scans only the columns that an index build needs.
//!
//! DML treats an index as follows in each schema state. Nodes are never more than one state apart.
//!
//! | State | Old entry | New entry | Uniqueness |
//! |---|---|---|---|
//! | none | – | – | – |
//! | delete-only, delete-reorganization | removed | – | – |
//! | write-only, write-reorganization | removed | written | checked against the entries that exist so far |
//! | public | removed | written | fully checked |
//!
//! While a *unique* index is being built, it is incomplete, because rows that predate the build have no entry
//! yet. DML follows three rules that let the build reconcile the index afterwards (see `backfill` in the DDL
//! crate):
//!
//! 1. *Remove only the row's own entry.* When a row stops using a key, the entry is removed only if it points
//!    to that row or does not exist. In the latter case a delete marker is still written, to hide any entry
//!    that the build later ingests at an earlier timestamp.
//! 2. *Record a note.* Every (key, handle) pair that is written or removed is recorded under `i/note/…` in
//!    the same transaction.
//! 3. *Lock first.* Every unique key is locked before it is written or removed, in every schema state that
//!    writes or removes entries. A uniqueness check and its write therefore never overlap with the
//!    reconciliation of that key.

// Hash iteration order is random, and a simulation run must be reproducible from its seed.
#![deny(clippy::iter_over_hash_type)]

mod batch;
mod change;
mod check;
mod convert;
mod default_value;
mod digest;
mod duplicate;
mod encoding;
mod error;
mod expired_values;
mod fulltext;
mod generated_columns;
mod handle_maker;
mod index_entries;
mod key_bounds;
mod limiter;
mod locked_keys;
mod partial_update;
mod partition;
mod projection;
mod ranges;
mod referential_actions;
mod relocation;
mod repartition_copier;
mod retained;
mod row_moves;
mod row_numbers;
mod row_order;
mod scan;
mod simulated_dml;
mod snapshot_correction;
mod table_cache;
mod terms;
mod type_change;
mod unique_key_notes;
mod writer;

pub use change::{DuplicateHandling, OldRow, Row, RowChange, RowId, RowOutcome, WriteOptions, is_same_value};
pub use check::{
    IndexMismatch, IndexReport, TableCheckContext, ValueCheck, check_index_at, check_table_at,
    checksum_table_at, compare_table_at, has_misplaced_row,
};
pub use convert::RowConverter;
pub use default_value::default_value_at;
pub use digest::RangeDigest;
pub use duplicate::{
    columns_text, decode_duplicate, duplicate_error, handle_text, row_text, stored_values, value_text,
    values_text,
};
pub use encoding::{
    IndexCodec, TableCodec, handle_layout, index_layout, is_in_handle, missing_value, row_column,
};
pub use error::{Error, Result};
pub use expired_values::ExpiredValueFilter;
pub use fulltext::{fulltext_tokenizer, read_stopwords};
pub use generated_columns::{
    ArrayElementConverter, BackConversion, CheckConstraintValidator, ExprOwner, OLD_VERSION_QUALIFIER,
    RowExtender, TableExpr, needs_row_scan, newest_column,
};
pub use handle_maker::HandleMaker;
pub use ilmenite_coprocessor::Checksum as TableChecksum;
pub use index_entries::{BatchEntries, IndexEntries};
pub use key_bounds::{has_unnumbered_row, max_auto_id, max_row_id, row_handles};
pub use limiter::ByteRateLimiter;
pub use locked_keys::{has_lockable_backfill, rewrites_rows, write_locked_keys};
pub use partial_update::PartialUpdate;
pub use partition::{
    Partitioner, StoredRowPartitioner, check_partitions, check_retyped_column, hashes_alike,
    is_allowed_in_column_list,
};
pub use projection::Projection;
pub use ranges::{
    SizedKeyRange, evenly_spaced_keys, occupied_range, part_bytes, split_evenly, split_range,
    split_range_by_size, whole_tables,
};
pub use referential_actions::{ChildAction, cascade_order, is_char, referenced_columns, without_padding};
pub use repartition_copier::{RepartitionCopier, ranges_only_in};
pub use retained::{
    DefaultFill, RetainedCells, RetainedState, evictable_restores, has_row_default, is_only_in_key,
    lacks_default, with_retained,
};
pub use row_moves::{RowMoves, cancel_row_moves, fold_row_moves, moves_rows};
pub use row_numbers::{NumberColumn, NumberReader};
pub use scan::{live as live_scan_options, options as scan_options, stored as stored_scan_options};
pub use simulated_dml::{DmlSimulator, SimpleDml};
pub use snapshot_correction::{correct_snapshot, is_record_key, take_snapshot};
pub use table_cache::{TableCache, WritableTable};
pub use terms::{append_cell, append_list, term_number};
pub use type_change::{
    TypeChangeValidator, TypeChangeViolation, clip_to_column, convert_to_column, exceeds_column_type,
};
pub use unique_key_notes::{all_notes, append_note_prefix, note_owner, note_range, split_note};
pub use writer::{
    ChildRowKeys, ChildRowSearch, EncodedChanges, EncodingNeeds, Orphan, OrphanRowFinder, TableWriter,
    changes_unique_key, foreign_key_layout, moving_column,
};
