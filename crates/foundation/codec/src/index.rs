//! Encodes and decodes index entries.
//!
//! An entry is *distinct* if it belongs to a unique index and none of its values is NULL. The key consists of
//! `t{table id}_i{index id}`, the memcomparable column values and, unless the entry is distinct, the row's
//! handle. For a descending column, all bytes are inverted, including the flag byte.
//!
//! The value has one of three layouts:
//! - Plain, used with integer handles when all strings can be recovered from the key: the ASCII character `0`
//!   or, for a distinct entry, the 8-byte handle.
//! - Version 0: `tail length, segments, tail`. The tail is padding or, for a distinct entry, the integer
//!   handle.
//! - Version 1: `tail length, 125, 1, segments, tail`. The tail is the integer handle of a distinct entry,
//!   and is otherwise empty. The two version bytes are omitted if the table has integer handles and the value
//!   has no restored data.
//!
//! Each segment starts with a flag byte:
//! - 127: a `u16` length and the common handle, in distinct entries.
//! - 126: the 8-byte partition id, in global indexes.
//! - 128: the *restored data*, an encoded row that is used to recover strings whose sort key loses
//!   information. In version 0 it contains the original values of all index columns. In version 1 it contains
//!   only the affected strings. For `_bin` collations, whose keys lose only trailing spaces, version 1 stores
//!   the number of trailing spaces instead of the string.
//!
//! TiDB uses version 1 only for tables with a clustered key. Those values must be decodable without the index
//! definition, so they also record a count of zero trailing spaces. With integer handles, a version 1 entry
//! uses the plain layout if its keys lose nothing, that is, if its `_bin` strings have no trailing spaces.
//!
//! A row normally has one entry per index. In a multi-valued index, a row has one entry per array element, or
//! a single NULL entry if the array is NULL. Other kinds of index are described in [`crate::terms`].

mod decode;
mod encode;
mod handle_encoder;
mod key_parts;
mod partition;
mod words;

pub use decode::IndexDecoder;
pub use encode::{ChunkPosition, EncodedEntries, IndexEncoder, RowEntries};
pub use handle_encoder::HandleEncoder;
pub use key_parts::KeyPartEncoder;
pub use partition::renumber_partition;
pub use words::WordCounter;

use crate::row::HandleLayout;
use crate::{ColumnCodec, ColumnId};
use ilmenite_types::{Datum, Error, FieldType, Result};

/// The maximum number of columns in an index or clustered key, as in MySQL.
pub const MAX_INDEX_COLUMNS: usize = 16;

fn invert(bytes: &mut [u8]) {
    for byte in bytes {
        *byte = !*byte;
    }
}

const COMMON_HANDLE_FLAG: u8 = 127;
const PARTITION_FLAG: u8 = 126;
const VERSION_FLAG: u8 = 125;
const RESTORED_FLAG: u8 = 128;
/// The maximum length of an index entry's value in the plain layout, in which the value is only an integer
/// row handle or a placeholder byte.
const MAX_PLAIN_LEN: usize = 9;

/// The description of an index column that the index encoder and decoder need.
#[derive(Debug, Clone)]
pub struct IndexColumn {
    pub id: ColumnId,
    pub field_type: FieldType,
    /// The number of indexed characters (bytes, for a binary string), or `None` if the whole value is
    /// indexed.
    pub prefix_len: Option<usize>,
    /// The value to use for rows that do not store this column. A TIMESTAMP is in UTC.
    pub missing: Datum,
    /// Whether the column sorts in descending order, which is implemented by inverting its bytes in the key.
    pub descending: bool,
}

/// The part of an index entry that identifies the partition of the entry's row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PartitionIdLocation {
    /// The table id in the key prefix identifies the partition. Used by local indexes and by unpartitioned
    /// tables.
    #[default]
    Prefix,
    /// The entry's value contains the partition id. Used by global indexes.
    Value,
    /// The partition id is in the value, and also in the key before the handle. Used by global indexes if
    /// rows in different partitions can have the same handle.
    KeyAndValue,
}

/// The description of an index that is needed to encode and decode its entries.
#[derive(Debug, Clone)]
pub struct IndexLayout {
    pub table_id: i64,
    pub index_id: i64,
    pub unique: bool,
    pub columns: Vec<IndexColumn>,
    pub handle: HandleLayout,
    /// The version of TiDB's format for the values of index entries: 0 or 1.
    pub version: u16,
    pub partition: PartitionIdLocation,
}

impl IndexLayout {
    fn check(&self) -> Result<()> {
        let handle_columns = match &self.handle {
            HandleLayout::Int { .. } => 0,
            HandleLayout::Common { columns } => columns.len(),
        };
        if self.columns.is_empty() || self.columns.len().max(handle_columns) > MAX_INDEX_COLUMNS {
            return Err(Error::Invalid {
                what: "index",
                value: format!(
                    "unsupported number of index or primary key columns (the index has {})",
                    self.columns.len()
                ),
            });
        }
        Ok(())
    }

    /// Returns whether the column's full value can be decoded from an index entry, without reading the row.
    pub fn covers(&self, id: ColumnId) -> bool {
        if self.columns.iter().any(|c| c.id == id && c.prefix_len.is_none()) {
            return true;
        }
        match &self.handle {
            HandleLayout::Int { column, .. } => column.unwrap_or(crate::HIDDEN_HANDLE_ID) == id,
            HandleLayout::Common { columns } => columns.iter().any(|c| {
                let restorable = self.is_version_1()
                    || ColumnCodec::new(&c.field_type).is_ok_and(|codec| !codec.needs_restoring);
                c.id == id && c.prefix_len.is_none() && restorable
            }),
        }
    }

    /// Returns a bitmask of the descending columns, whose bytes are inverted in keys.
    fn descending(&self) -> u16 {
        let columns = self.columns.iter().enumerate();
        columns.fold(0, |bits, (at, column)| bits | u16::from(column.descending) << at)
    }

    fn is_version_1(&self) -> bool {
        self.version >= 1
    }
}
