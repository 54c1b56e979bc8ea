//! Computes the sizes of rows and keys as MySQL and InnoDB count them.

use ilmenite_catalog::{ColumnInfo, IndexColumn, ReplicaStorage, TableInfo};
use ilmenite_types::{FieldType, TypeCode};

/// The size of the smallest record that does not fit in an InnoDB page of 16 KiB.
pub(super) const RECORD_LIMIT_BYTES: u64 = 8126;
/// The size of a record's header, transaction id and undo pointer.
const RECORD_OVERHEAD_BYTES: u64 = 18;
const ROW_ID_BYTES: u64 = 6;
/// The bytes that a long value can occupy in its record, in the row formats DYNAMIC and COMPACT.
const DYNAMIC_INLINE_BYTES: u64 = 41;
const COMPACT_INLINE_BYTES: u64 = 790;

pub(super) fn is_large_object(ty: &FieldType) -> bool {
    ty.is_blob() || ty.tp == TypeCode::Json
}

/// Returns the maximum size of a value without its length. A large object counts as its length and a pointer.
fn value_bytes(ty: &FieldType) -> u64 {
    let (length, scale) = (ty.flen.max(0) as u64, ty.decimal.max(0) as u64);
    let members = ty.elems.as_ref().map_or(0, |members| members.len() as u64);
    let packed = |digits: u64| digits / 9 * 4 + (digits % 9).div_ceil(2);
    match ty.tp {
        TypeCode::Varchar | TypeCode::VarString | TypeCode::String => {
            length * u64::from(ty.charset().max_len)
        }
        TypeCode::Null => 0,
        TypeCode::Tiny | TypeCode::Year => 1,
        TypeCode::Short => 2,
        TypeCode::Int24 | TypeCode::Date => 3,
        TypeCode::Long | TypeCode::Float => 4,
        TypeCode::LongLong | TypeCode::Double => 8,
        TypeCode::Duration => 3 + scale.div_ceil(2),
        TypeCode::Timestamp => 4 + scale.div_ceil(2),
        TypeCode::DateTime => 5 + scale.div_ceil(2),
        TypeCode::Bit => length.div_ceil(8),
        TypeCode::NewDecimal => packed(length.saturating_sub(scale)) + packed(scale),
        TypeCode::Enum => 1 + u64::from(members > 255),
        TypeCode::Set if members > 32 => 8,
        TypeCode::Set => members.div_ceil(8),
        TypeCode::TinyBlob => 9,
        TypeCode::Blob => 10,
        TypeCode::MediumBlob => 11,
        TypeCode::LongBlob | TypeCode::Json => 12,
    }
}

fn total<'a>(columns: impl Iterator<Item = &'a ColumnInfo>, bytes: impl Fn(&FieldType) -> u64) -> u64 {
    let bits =
        columns.map(|column| bytes(&column.field_type) * 8 + u64::from(!column.field_type.is_not_null()));
    bits.sum::<u64>().div_ceil(8)
}

fn with_length(bytes: u64) -> u64 {
    bytes + 1 + u64::from(bytes > 255)
}

/// Returns the size of a row for MySQL's limit of 65,535 bytes.
pub(super) fn row_bytes(table: &TableInfo) -> u64 {
    total(table.public_columns(), |ty| match ty.tp {
        TypeCode::Varchar | TypeCode::VarString => with_length(value_bytes(ty)),
        _ => value_bytes(ty),
    })
}

/// Returns the size of the table's largest InnoDB record, or 0 for another engine. MySQL creates some tables
/// whose largest record is too large, and rejects only the rows.
pub(super) fn record_bytes(table: &TableInfo, storage: Option<ReplicaStorage>) -> u64 {
    let inline = match storage {
        None => DYNAMIC_INLINE_BYTES,
        Some(ReplicaStorage::Compact) => COMPACT_INLINE_BYTES,
        Some(_) => return 0,
    };
    let stored = table.public_columns().filter(|column| !column.is_virtual());
    let values = total(stored, |ty| match (ty.tp, value_bytes(ty)) {
        _ if is_large_object(ty) => inline,
        (TypeCode::String, bytes) if ty.charset().max_len == 1 => bytes,
        (_, bytes @ 256..) => inline.min(with_length(bytes)),
        (TypeCode::String | TypeCode::Varchar | TypeCode::VarString, bytes) => with_length(bytes),
        (_, bytes) => bytes,
    });
    let has_key = table.pk_is_handle || table.primary_index().is_some();
    RECORD_OVERHEAD_BYTES + values + if has_key { 0 } else { ROW_ID_BYTES }
}

/// Returns whether the table admits rows that InnoDB rejects with error 1118.
pub fn exceeds_innodb_page(table: &TableInfo, storage: Option<ReplicaStorage>) -> bool {
    record_bytes(table, storage) >= RECORD_LIMIT_BYTES
}

pub(super) fn key_part_bytes(table: &TableInfo, part: &IndexColumn) -> u64 {
    table
        .columns
        .get(part.offset)
        .map_or(0, |column| match u64::try_from(part.length) {
            Ok(prefix) => prefix * u64::from(column.field_type.charset().max_len),
            Err(_) => value_bytes(&column.field_type),
        })
}
