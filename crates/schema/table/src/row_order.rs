//! Computes handles whose key order is the order of an `ALTER TABLE … ORDER BY`.
//!
//! A handle consists of the sort keys of the row's columns, followed by a suffix that distinguishes rows with
//! equal keys. It depends only on the stored row and its old key, so writers and the backfill agree on it,
//! and the backfill's sort puts the rows in order. Once the table is published, the handle is an opaque row
//! id.

use bytes::Bytes;
use ilmenite_catalog::{ColumnId, TableId, TableInfo};
use ilmenite_codec::{ColumnCodec, Handle, HandleRef, RowDecoder, encode_bytes};
use ilmenite_store::EntryDigest;
use ilmenite_types::{Collation, Datum, FieldType, JsonKind, JsonRef, TimeKind, TypeCode};

use crate::encoding::{handle_layout, row_column};
use crate::error::{Error, Result};
use crate::generated_columns::RowExtender;

/// The number of bytes of a column's sort key that determine the order, like MySQL's `max_sort_length`.
const MAX_COLUMN_BYTES: usize = 1024;
/// The same limit for all columns together. Every index entry contains the handle.
const MAX_KEY_BYTES: usize = 2048;
/// The length from which an old handle is abbreviated in the suffix, so that repeated sorts do not lengthen
/// it.
const MAX_SUFFIX_BYTES: usize = 48;

pub(crate) struct SortedHandleMaker {
    /// The evaluator for sort columns that are virtual.
    extender: RowExtender,
    decoder: RowDecoder,
    /// The codec of each sort column, and whether the column is descending.
    columns: Vec<(ColumnCodec, bool)>,
    handle_codec: ColumnCodec,
    /// Whether rows in different partitions may have the same old handle.
    has_repeated_handles: bool,
    values: Vec<Datum>,
    key: Vec<u8>,
    handle: Vec<u8>,
}

impl SortedHandleMaker {
    pub(crate) fn new(table: &TableInfo, order: &[(ColumnId, bool)]) -> Result<Self> {
        let (mut stored, mut columns) = (Vec::new(), Vec::new());
        for (at, (id, descending)) in order.iter().enumerate() {
            if order[..at].iter().any(|(earlier, _)| earlier == id) {
                continue;
            }
            let missing = || Error::Damaged(format!("table {} lacks its sort column {id}", table.name));
            let column = table.column_by_id(*id).ok_or_else(missing)?;
            stored.push(row_column(column)?);
            columns.push((ColumnCodec::new(&column.field_type)?, *descending));
        }
        Ok(SortedHandleMaker {
            extender: RowExtender::new(table, |column| {
                column.is_virtual() && order.iter().any(|(id, _)| *id == column.id)
            })?,
            decoder: RowDecoder::new(&stored, &handle_layout(table)?)?,
            columns,
            handle_codec: ColumnCodec::new(&FieldType {
                collation: Collation::BINARY,
                ..FieldType::new(TypeCode::Blob)
            })?,
            has_repeated_handles: table.partition.as_ref().is_some_and(|of| of.exchanged),
            values: Vec::new(),
            key: Vec::new(),
            handle: Vec::new(),
        })
    }

    /// Returns the new handle of the row that has the handle `old` in the table or partition `from`.
    pub(crate) fn handle(&mut self, from: TableId, row: &Bytes, old: HandleRef<'_>) -> Result<Handle> {
        let row = self.extender.extended(row, old)?;
        self.values.clear();
        self.decoder.decode(&row, old, None, &mut self.values)?;
        let key = &mut self.key;
        key.clear();
        for ((codec, descending), value) in self.columns.iter().zip(&self.values) {
            let start = key.len();
            match value {
                Datum::Json(json) => append_json_key(json.root(), key),
                value => codec.encode_key(value, None, key)?,
            }
            key.truncate(MAX_KEY_BYTES.min(start + MAX_COLUMN_BYTES));
            if *descending {
                key[start..].iter_mut().for_each(|byte| *byte = !*byte);
            }
        }
        if self.has_repeated_handles {
            key.extend(from.to_be_bytes());
        }
        match old {
            HandleRef::Int(id) => key.extend((id ^ i64::MIN).to_be_bytes()),
            HandleRef::Common(bytes) if bytes.len() < MAX_SUFFIX_BYTES => key.extend(bytes),
            HandleRef::Common(bytes) => {
                let mut digest = EntryDigest::default();
                digest.add(bytes, &[]);
                key.extend(&bytes[..MAX_SUFFIX_BYTES - size_of::<u128>()]);
                key.extend(digest.sum.to_be_bytes());
            }
        }
        // As an encoded string, the handle sorts before the row ids of the rows that are inserted later.
        self.handle.clear();
        let value = Datum::Bytes(Bytes::copy_from_slice(key));
        self.handle_codec.encode_key(&value, None, &mut self.handle)?;
        Ok(Handle::common(&self.handle))
    }
}

/// Appends a key that sorts after the key of NULL. As in MySQL, arrays and objects are sorted by their
/// length.
fn append_json_key(json: JsonRef<'_>, key: &mut Vec<u8>) {
    let mut number = |approximate: f64, exact: i128| {
        let bits = (approximate + 0.0).to_bits();
        key.push(2);
        key.extend((if approximate < 0.0 { !bits } else { bits | 1 << 63 }).to_be_bytes());
        key.extend((exact ^ i128::MIN).to_be_bytes());
    };
    let (rank, value) = match json.kind() {
        JsonKind::Null => (1, 0),
        JsonKind::Int(n) => return number(n as f64, n.into()),
        JsonKind::UInt(n) => return number(n as f64, n.into()),
        JsonKind::Double(n) => return number(n, n as i128),
        JsonKind::Decimal(n) => return number(n.to_f64(), n.to_f64() as i128),
        JsonKind::String(text) => {
            key.push(3);
            return encode_bytes(text.as_bytes(), key);
        }
        JsonKind::Object => (4, json.len() as u64),
        JsonKind::Array => (5, json.len() as u64),
        JsonKind::Bool(value) => (6, value.into()),
        JsonKind::Time(time) if time.kind() == TimeKind::Date => (7, time.to_packed()),
        JsonKind::Duration(time) => (8, (time.micros() ^ i64::MIN) as u64),
        JsonKind::Time(time) => (9, time.to_packed()),
        JsonKind::Opaque(_, bytes) => {
            key.push(10);
            return encode_bytes(bytes, key);
        }
    };
    key.push(rank);
    key.extend(value.to_be_bytes());
}
