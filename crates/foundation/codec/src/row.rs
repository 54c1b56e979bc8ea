//! Encodes and decodes stored rows in TiDB's row format, version 2.
//!
//! The layout is `128, flags, value count (u16), NULL count (u16), ids of non-NULL columns, ids of NULL
//! columns, end offsets, data`. Both id lists are ascending, and all numbers are little-endian.
//!
//! Ids take one byte and offsets take two. In a large row (an id above 255, or more than 65535 bytes of
//! data), both take four bytes. A checksum may follow the data, and is ignored when reading.

mod chunk;
mod decode;
mod encode;
mod patch;
mod vectorized;
mod view;

pub(crate) use chunk::RowCells;
pub use chunk::{CellVector, RowChunk};
pub use decode::RowDecoder;
pub(crate) use decode::handle_column;
pub(crate) use encode::column_id;
pub use encode::{RowEncoder, RowWriter};
pub use patch::RowPatch;
pub use vectorized::StoredRows;
pub use view::{Cell, RowView};

use crate::ColumnId;
use ilmenite_types::{Datum, FieldType};

const VERSION: u8 = 128;
const FLAG_LARGE: u8 = 1;
const HEADER_LEN: usize = 6;

/// The description of a column that the row encoder and decoder need.
#[derive(Debug, Clone)]
pub struct RowColumn {
    pub id: ColumnId,
    pub field_type: FieldType,
    /// The value of this column in rows that were written before it was added. A TIMESTAMP is in UTC.
    ///
    /// If this value is NULL, the encoder omits the column's NULLs from rows, so they take no space.
    pub missing: Datum,
}

impl RowColumn {
    /// Creates a column that reads as NULL in rows that do not store it.
    pub fn new(id: ColumnId, field_type: FieldType) -> RowColumn {
        RowColumn {
            id,
            field_type,
            missing: Datum::Null,
        }
    }
}

/// A column of a clustered primary key.
#[derive(Debug, Clone)]
pub struct HandleColumn {
    pub id: ColumnId,
    pub field_type: FieldType,
    /// The number of characters (bytes, for a binary string) that are part of the key, or `None` for the
    /// whole value.
    pub prefix_len: Option<usize>,
}

/// The kind of handle that identifies a table's rows, and the columns that the handle encodes.
#[derive(Debug, Clone)]
pub enum HandleLayout {
    /// An integer handle: the primary key column or, if `column` is `None`, a hidden row id. `unsigned`
    /// affects only how the 64 bits are interpreted, not how they are stored.
    Int {
        column: Option<ColumnId>,
        unsigned: bool,
    },
    /// A common handle: the encoded columns of a clustered primary key. If `columns` is empty, the handle is
    /// opaque.
    Common { columns: Vec<HandleColumn> },
}

impl HandleLayout {
    /// The layout for tables whose rows are identified by a hidden row id.
    pub const HIDDEN: HandleLayout = HandleLayout::Int {
        column: None,
        unsigned: false,
    };
}
