//! The rows that an import with `on_duplicate_key = 'capture'` leaves out are those of another table, which has no keys. They are sorted,
//! ingested and verified with all others, and their table appears with the same schema version as the successor.

use bytes::Bytes;
use ilmenite_catalog::{ColumnInfo, SchemaState, TableId, TableInfo};
use ilmenite_codec::key::decode_record_handle;
use ilmenite_codec::{HandleRef, RowColumn, RowDecoder, RowEncoder, record_key};
use ilmenite_store::KvBatch;
use ilmenite_table::{Extension, handle_layout, row_column};
use ilmenite_types::{Datum, FieldFlags};

use crate::error::Result;
use crate::import::ImportInto;

/// What would be a rule for its rows, or say that there is one.
const RULES: u32 = FieldFlags::NOT_NULL
    | FieldFlags::NO_DEFAULT_VALUE
    | FieldFlags::PRI_KEY
    | FieldFlags::UNIQUE_KEY
    | FieldFlags::MULTIPLE_KEY
    | FieldFlags::AUTO_INCREMENT
    | FieldFlags::ON_UPDATE_NOW;

/// Of a row id, those that count the rows of one subtask. Its ordinal is above them.
const ROW_BITS: u32 = 40;

/// So many subtasks give their rows no greater id.
pub(crate) fn last_captured_id(subtasks: usize) -> u64 {
    (subtasks as u64) << ROW_BITS
}

/// The columns of `filled` with their types, and nothing else of it. `None`: the import keeps no rows.
pub(crate) fn conflicts_table(import: &ImportInto, filled: &TableInfo) -> Option<TableInfo> {
    let (name, id) = import.conflicts_name().zip(import.found.conflicts_id)?;
    let plain = |(offset, column): (usize, &ColumnInfo)| {
        let mut field_type = column.field_type.clone();
        field_type.flags.set(RULES, false);
        ColumnInfo {
            id: offset as i64 + 1,
            offset,
            state: SchemaState::Public,
            ..ColumnInfo::new(column.name.original.clone(), field_type)
        }
    };
    let columns: Vec<ColumnInfo> = filled.public_columns().enumerate().map(plain).collect();
    Some(TableInfo {
        id,
        name: name.table,
        charset: filled.charset.clone(),
        collate: filled.collate.clone(),
        max_col_id: columns.len() as i64,
        columns,
        state: SchemaState::Public,
        ..TableInfo::default()
    })
}

/// Makes rows of that table. They lie in the order in which they were read, and a subtask that is run again makes the same.
pub(super) struct Capturing {
    table: TableId,
    last_row_id: i64,
    extension: Extension,
    decoder: RowDecoder,
    encoder: RowEncoder,
    values: Vec<Datum>,
    row: Vec<u8>,
}

impl Capturing {
    /// For the subtask with this ordinal. `None`: the import keeps no rows.
    pub(super) fn new(import: &ImportInto, filled: &TableInfo, ordinal: u32) -> Result<Option<Self>> {
        let Some(table) = conflicts_table(import, filled) else {
            return Ok(None);
        };
        Ok(Some(Capturing {
            table: table.id,
            last_row_id: i64::from(ordinal) << ROW_BITS,
            extension: Extension::new(filled, |column| column.is_virtual() && column.is_shown())?,
            decoder: RowDecoder::new(&row_columns(filled)?, &handle_layout(filled)?)?,
            encoder: RowEncoder::new(&row_columns(&table)?)?,
            values: Vec::new(),
            row: Vec::new(),
        }))
    }

    /// Puts it behind what `out` has, with the values that its key has, and those that are computed.
    pub(super) fn add(&mut self, record: &[u8], row: &[u8], out: &mut KvBatch) -> Result<()> {
        let (handle, stored) = (decode_record_handle(record)?, Bytes::copy_from_slice(row));
        let stored = self.extension.extended(&stored, handle)?;
        self.values.clear();
        self.decoder.decode(&stored, handle, None, &mut self.values)?;
        self.row.clear();
        self.encoder.encode(&self.values, None, &mut self.row)?;
        self.last_row_id += 1;
        out.push(
            &record_key(self.table, HandleRef::Int(self.last_row_id)),
            &self.row,
        );
        Ok(())
    }
}

fn row_columns(table: &TableInfo) -> ilmenite_table::Result<Vec<RowColumn>> {
    table.public_columns().map(row_column).collect()
}
