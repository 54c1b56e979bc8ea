//! Encodes and decodes keys, rows and index entries in TiDB's storage format.
//!
//! - `key`: the keys of rows, index entries and metadata, and row handles
//! - `memcomparable`: the order-preserving encoding of values in keys
//! - `column`: the encoding of one column's values, derived from the column's type
//! - `row`: TiDB's row format, version 2
//! - `index`: the keys and values of index entries
//! - `terms`: the interface for FULLTEXT, SPATIAL and VECTOR indexes
//! - `fulltext`: the entries of FULLTEXT indexes
//! - `array`: the in-memory encoding of arrays for multi-valued indexes
//!
//! All functions are pure: they do no I/O, read no clock and know nothing about schema changes. The encodings
//! are tested against golden vectors, because another database may read the data that Ilmenite writes.

pub mod array;
mod column;
pub mod fulltext;
pub mod index;
pub mod key;
pub mod memcomparable;
pub mod row;
pub mod terms;

pub use column::{ColumnCodec, ColumnId};
pub use index::{
    HandleEncoder, IndexColumn, IndexDecoder, IndexEncoder, IndexLayout, KeyPartEncoder, PartitionIdLocation,
    RowEntries,
};
pub use key::{
    Handle, HandleRef, encode_record_key, index_prefix, index_range, partition_prefix_len, prefix_next,
    record_key, record_prefix, record_range, table_prefix, table_range,
};
pub use memcomparable::{decode_bytes, encode_bytes};
pub use row::{HandleColumn, HandleLayout, RowColumn, RowDecoder, RowEncoder, RowView, StoredRows};

/// The column id of the hidden row id in tables without a clustered primary key.
pub const HIDDEN_HANDLE_ID: ColumnId = -1;
