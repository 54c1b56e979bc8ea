//! Builds the conflicts table of an import with `on_duplicate_key = 'capture'`.
//!
//! Rows that the import rejects as duplicates are written to a separate table that has no keys. They are
//! sorted, ingested and verified together with all other rows. The conflicts table becomes visible in the
//! same schema version as the import's shadow table.

use bytes::Bytes;
use ilmenite_alter::{ImportInto, Result};
use ilmenite_catalog::{ColumnInfo, SchemaState, TableId, TableInfo};
use ilmenite_codec::key::decode_record_handle;
use ilmenite_codec::{HandleRef, RowColumn, RowDecoder, RowEncoder, record_key};
use ilmenite_store::KvBatch;
use ilmenite_table::{RowExtender, handle_layout, row_column};
use ilmenite_types::{Datum, FieldFlags};

/// The column flags that impose or indicate a constraint. They are cleared in the table that captures an
/// import's duplicate rows.
const CONSTRAINT_FLAGS: u32 = FieldFlags::NOT_NULL
    | FieldFlags::NO_DEFAULT_VALUE
    | FieldFlags::PRI_KEY
    | FieldFlags::UNIQUE_KEY
    | FieldFlags::MULTIPLE_KEY
    | FieldFlags::AUTO_INCREMENT
    | FieldFlags::ON_UPDATE_NOW;

/// The layout of row ids in the table that captures an import's duplicate rows. This many low bits number the
/// rows within one subtask, and the higher bits hold the subtask's ordinal.
const ROW_BITS: u32 = 40;

/// Returns an upper bound on the row ids that `subtasks` subtasks can assign in the table that captures an
/// import's duplicate rows.
pub fn last_captured_id(subtasks: usize) -> u64 {
    (subtasks as u64) << ROW_BITS
}

/// Returns the definition of the conflicts table, which has only the column names and types of the import's
/// target table `target`. Returns `None` if the import does not capture conflicting rows.
pub fn conflicts_table(import: &ImportInto, target: &TableInfo) -> Option<TableInfo> {
    let (name, id) = import.conflicts_name().zip(import.state.conflicts_id)?;
    let unconstrained = |(offset, column): (usize, &ColumnInfo)| {
        let mut field_type = column.field_type.clone();
        field_type.flags.set(CONSTRAINT_FLAGS, false);
        ColumnInfo {
            id: offset as i64 + 1,
            offset,
            state: SchemaState::Public,
            ..ColumnInfo::new(column.name.original.clone(), field_type)
        }
    };
    let columns: Vec<ColumnInfo> = target.public_columns().enumerate().map(unconstrained).collect();
    Some(TableInfo {
        id,
        name: name.table,
        charset: target.charset.clone(),
        collate: target.collate.clone(),
        max_col_id: columns.len() as i64,
        columns,
        state: SchemaState::Public,
        ..TableInfo::default()
    })
}

/// Encodes rejected rows as rows of the conflicts table. Row ids follow the order in which the rows were
/// read, so a retried subtask produces identical rows.
pub(super) struct ConflictRowEncoder {
    table: TableId,
    last_row_id: i64,
    extender: RowExtender,
    decoder: RowDecoder,
    encoder: RowEncoder,
    values: Vec<Datum>,
    row: Vec<u8>,
}

impl ConflictRowEncoder {
    /// Creates the encoder for the subtask with this ordinal. Returns `None` if the import does not capture
    /// conflicting rows.
    pub(super) fn new(import: &ImportInto, target: &TableInfo, ordinal: u32) -> Result<Option<Self>> {
        let Some(table) = conflicts_table(import, target) else {
            return Ok(None);
        };
        Ok(Some(ConflictRowEncoder {
            table: table.id,
            last_row_id: i64::from(ordinal) << ROW_BITS,
            extender: RowExtender::new(target, |column| column.is_virtual() && column.is_shown())?,
            decoder: RowDecoder::new(&row_columns(target)?, &handle_layout(target)?)?,
            encoder: RowEncoder::new(&row_columns(&table)?)?,
            values: Vec::new(),
            row: Vec::new(),
        }))
    }

    /// Appends a rejected row to `out` as a row of the conflicts table. The new row also stores the values
    /// encoded in the original record key and the values of virtual columns.
    pub(super) fn add(&mut self, record: &[u8], row: &[u8], out: &mut KvBatch) -> Result<()> {
        let (handle, stored) = (decode_record_handle(record)?, Bytes::copy_from_slice(row));
        let stored = self.extender.extended(&stored, handle)?;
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
