//! Decodes a stored row or index entry into the datums of a scan's columns.

use bytes::Bytes;
use ilmenite_codec::key::{INDEX_PREFIX_LEN, RECORD_PREFIX_LEN};
use ilmenite_codec::memcomparable::{
    BYTES_FLAG, DECIMAL_FLAG, DURATION_FLAG, FLOAT_FLAG, NULL_FLAG, cut_one, decode_bytes, i64_bytes,
    read_i64, skip_one,
};
use ilmenite_codec::row::Cell;
use ilmenite_codec::{ColumnCodec, ColumnId, RowView};
use ilmenite_types::{Collation, Datum, Error, FieldFlags, FieldType, TypeCode};

use crate::column_class::collation_by_id;
use crate::datum::{Value, corrupt, put_bytes, put_int};
use crate::tipb::{self, executor_type, expr_type};

type Result<T, E = Error> = std::result::Result<T, E>;

/// The maximum length of an index value that is only a placeholder or an integer handle.
const MAX_PLAIN_VALUE_LEN: usize = 9;
const VERSION_1: [u8; 2] = [125, 1];
const COMMON_HANDLE_FLAG: u8 = 127;

/// The datums of one row.
#[derive(Debug, Clone, Default)]
pub(super) struct Row {
    data: Vec<u8>,
    ends: Vec<usize>,
}

impl Row {
    pub(super) fn clear(&mut self) {
        self.data.clear();
        self.ends.clear();
    }

    /// Adds a column. `write` must append one datum.
    pub(super) fn push(&mut self, write: impl FnOnce(&mut Vec<u8>) -> Result<()>) -> Result<()> {
        write(&mut self.data)?;
        self.ends.push(self.data.len());
        Ok(())
    }

    pub(super) fn datum(&self, column: usize) -> &[u8] {
        let start = column.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        &self.data[start..self.ends[column]]
    }

    pub(super) fn value(&self, column: usize) -> Result<Value<'_>> {
        Value::read(self.datum(column))
    }
}

/// The conversion of a row's cell to a datum.
enum CellFormat {
    /// An integer or a duration, which the codec widens to eight bytes.
    Integer(ColumnCodec),
    /// A cell that is the body of a datum with this flag.
    Flagged(u8),
    Bytes,
}

struct ScanColumn {
    id: ColumnId,
    format: CellFormat,
    is_unsigned: bool,
    is_not_null: bool,
    is_int_handle: bool,
    /// The column's position in the common handle.
    handle_part: Option<usize>,
    collation: i32,
    default: Bytes,
    /// Whether an expression reads the column. A string from a key must then be decoded.
    is_evaluated: bool,
}

impl ScanColumn {
    fn new(info: tipb::ColumnInfo, primary_ids: &[ColumnId]) -> Result<ScanColumn, String> {
        let unsupported = || format!("column type {} is not supported", info.tp);
        let tp = u8::try_from(info.tp)
            .ok()
            .and_then(|tp| TypeCode::try_from(tp).ok());
        let ty = FieldType {
            flags: FieldFlags(info.flag as u32),
            decimal: info.decimal,
            ..FieldType::new(tp.ok_or_else(unsupported)?)
        };
        let codec = || ColumnCodec::new(&ty).map_err(|error| error.to_string());
        let format = match ty.tp {
            _ if ty.is_integer() => CellFormat::Integer(codec()?),
            _ if ty.is_string() => CellFormat::Bytes,
            TypeCode::Duration => CellFormat::Integer(codec()?),
            TypeCode::Double => CellFormat::Flagged(FLOAT_FLAG),
            TypeCode::NewDecimal => CellFormat::Flagged(DECIMAL_FLAG),
            _ => return Err(unsupported()),
        };
        if !info.default_val.is_empty() && skip_one(&info.default_val).ok() != Some(info.default_val.len()) {
            return Err(format!("the default of column {} is not a datum", info.column_id));
        }
        Ok(ScanColumn {
            id: info.column_id,
            format,
            is_unsigned: ty.is_unsigned(),
            is_not_null: ty.is_not_null(),
            is_int_handle: info.pk_handle,
            handle_part: primary_ids.iter().position(|id| *id == info.column_id),
            collation: info.collation,
            default: info.default_val,
            is_evaluated: false,
        })
    }

    fn put_cell(&self, cell: &[u8], out: &mut Vec<u8>) -> Result<()> {
        match &self.format {
            CellFormat::Bytes => put_bytes(cell, out),
            CellFormat::Flagged(flag) => {
                out.push(*flag);
                out.extend_from_slice(cell);
            }
            CellFormat::Integer(codec) => match codec.decode_cell(cell, &Bytes::new(), None)? {
                Datum::Int(n) => put_int(n, false, out),
                Datum::UInt(n) => put_int(n as i64, true, out),
                Datum::Duration(duration) => {
                    out.push(DURATION_FLAG);
                    out.extend_from_slice(&i64_bytes(duration.nanos()));
                }
                _ => return Err(corrupt("a cell is not a number")),
            },
        }
        Ok(())
    }

    fn put_key_part(&self, part: &[u8], scratch: &mut Vec<u8>, out: &mut Vec<u8>) -> Result<()> {
        match part {
            [BYTES_FLAG, body @ ..] if self.is_evaluated => {
                scratch.clear();
                decode_bytes(body, scratch)?;
                put_bytes(scratch, out);
            }
            _ => out.extend_from_slice(part),
        }
        Ok(())
    }

    fn put_default(&self, out: &mut Vec<u8>) -> Result<()> {
        match (self.default.is_empty(), self.is_not_null) {
            (false, _) => out.extend_from_slice(&self.default),
            (true, false) => out.push(NULL_FLAG),
            (true, true) => return Err(corrupt(format!("a row lacks the NOT NULL column {}", self.id))),
        }
        Ok(())
    }
}

pub(super) struct PairDecoder {
    columns: Vec<ScanColumn>,
    is_index: bool,
    pub is_reverse: bool,
    /// The number of values in the common handle, or zero.
    handle_parts: usize,
    /// Whether the index's values have the version 1 layout. Like TiKV, the first value decides for all.
    is_version_1: Option<bool>,
    scratch: Vec<u8>,
}

impl PairDecoder {
    pub(super) fn new(executor: tipb::Executor) -> Result<PairDecoder, String> {
        let (columns, is_reverse, primary_ids) = match (executor.tp, executor.table_scan, executor.index_scan)
        {
            (executor_type::TABLE_SCAN, Some(scan), _) => (scan.columns, scan.desc, scan.primary_column_ids),
            (executor_type::INDEX_SCAN, _, Some(scan))
                if scan.primary_column_ids.len() <= scan.columns.len() =>
            {
                (scan.columns, scan.desc, scan.primary_column_ids)
            }
            _ => return Err("the first executor is not a valid scan".into()),
        };
        let columns = columns
            .into_iter()
            .map(|info| ScanColumn::new(info, &primary_ids));
        Ok(PairDecoder {
            columns: columns.collect::<Result<_, String>>()?,
            is_index: executor.tp == executor_type::INDEX_SCAN,
            is_reverse,
            handle_parts: primary_ids.len(),
            is_version_1: None,
            scratch: Vec::new(),
        })
    }

    pub(super) fn width(&self) -> usize {
        self.columns.len()
    }

    pub(super) fn is_key_only(&self) -> bool {
        let is_in_key = |column: &ScanColumn| column.is_int_handle || column.handle_part.is_some();
        !self.is_index && self.columns.iter().all(is_in_key)
    }

    pub(super) fn reads_points(&self) -> bool {
        !self.is_index && self.handle_parts == 0
    }

    /// Returns the offset of the column that `expr` refers to, and makes that column available to
    /// [`Row::value`].
    pub(super) fn column(&mut self, expr: &tipb::Expr) -> Result<usize, String> {
        let offset = read_i64(&expr.val).and_then(|offset| usize::try_from(offset).ok());
        let offset = offset.filter(|offset| expr.tp == expr_type::COLUMN && *offset < self.width());
        let offset = offset.ok_or("an expression is not a reference to one of the scan's columns")?;
        self.columns[offset].is_evaluated = true;
        Ok(offset)
    }

    /// Works like `column`, and also returns the column's collation.
    pub(super) fn key_column(&mut self, expr: &tipb::Expr) -> Result<(usize, Collation), String> {
        let offset = self.column(expr)?;
        Ok((offset, supported_collation(self.columns[offset].collation)?))
    }

    pub(super) fn decode(&mut self, key: &[u8], value: &[u8], row: &mut Row) -> Result<()> {
        row.clear();
        let (kind, prefix_len) = match self.is_index {
            true => (b"_i", INDEX_PREFIX_LEN),
            false => (b"_r", RECORD_PREFIX_LEN),
        };
        match key.split_at_checked(prefix_len) {
            Some((prefix, rest)) if prefix[9..].starts_with(kind) => match self.is_index {
                true => self.decode_entry(rest, value, row),
                false => self.decode_record(rest, value, row),
            },
            _ => Err(corrupt("a key does not belong to the scanned table or index")),
        }
    }

    fn decode_record(&mut self, handle: &[u8], value: &[u8], row: &mut Row) -> Result<()> {
        let view = (!value.is_empty()).then(|| RowView::new(value)).transpose()?;
        for column in &self.columns {
            row.push(|out| {
                if column.is_int_handle {
                    let id = read_i64(handle).ok_or_else(|| corrupt("a row handle is truncated"))?;
                    put_int(id, column.is_unsigned, out);
                    return Ok(());
                }
                let cell = match view {
                    Some(view) if column.id > 0 => view.find(column.id)?,
                    _ => Cell::Missing,
                };
                match (cell, column.handle_part) {
                    (Cell::Value(cell), _) => column.put_cell(cell, out),
                    (Cell::Null, _) => {
                        out.push(NULL_FLAG);
                        Ok(())
                    }
                    (Cell::Missing, Some(part)) => {
                        let mut parts = cut_one(handle)?;
                        for _ in 0..part {
                            parts = cut_one(parts.1)?;
                        }
                        column.put_key_part(parts.0, &mut self.scratch, out)
                    }
                    (Cell::Missing, None) => column.put_default(out),
                }
            })?;
        }
        Ok(())
    }

    /// Decodes an index entry. `rest` is the part of its key after the prefix.
    fn decode_entry<'a>(&mut self, mut rest: &'a [u8], value: &'a [u8], row: &mut Row) -> Result<()> {
        let looks_like_version_1 = match value {
            [_, _, _] | [_, _, _, _] => true,
            [0 | 1, after @ ..] => value.len() > MAX_PLAIN_VALUE_LEN && after.starts_with(&VERSION_1),
            _ => false,
        };
        let is_version_1 = *self.is_version_1.get_or_insert(looks_like_version_1);
        let (common_handle, tail) = split_index_value(value, is_version_1)?;
        let first_handle_part = self.columns.len() - self.handle_parts;
        for (at, column) in self.columns.iter().enumerate() {
            if at == first_handle_part && !common_handle.is_empty() {
                rest = common_handle;
            }
            row.push(|out| {
                if column.is_int_handle {
                    let id = match rest.split_first() {
                        Some((_, handle)) => read_i64(handle),
                        None => tail.first_chunk().map(|handle| i64::from_be_bytes(*handle)),
                    };
                    let id = id.ok_or_else(|| corrupt("an index entry has no row handle"))?;
                    put_int(id, column.is_unsigned, out);
                    return Ok(());
                }
                let part;
                (part, rest) = cut_one(rest)?;
                column.put_key_part(part, &mut self.scratch, out)
            })?;
        }
        Ok(())
    }
}

/// Returns the common handle in an index value, which is usually empty, and the value's tail. Fails if the
/// value has any other segment.
fn split_index_value(value: &[u8], is_version_1: bool) -> Result<(&[u8], &[u8])> {
    if value.len() <= MAX_PLAIN_VALUE_LEN {
        return Ok((&[], value));
    }
    let body = &value[if is_version_1 { 3 } else { 1 }..];
    let split = body
        .len()
        .checked_sub(value[0].into())
        .map(|at| body.split_at(at));
    match split {
        Some(([], tail)) => Ok((&[], tail)),
        Some(([COMMON_HANDLE_FLAG, high, low, handle @ ..], tail))
            if handle.len() == usize::from(u16::from_be_bytes([*high, *low])) =>
        {
            Ok((handle, tail))
        }
        _ => Err(corrupt("an index value has unexpected extra bytes")),
    }
}

pub(super) fn supported_collation(id: i32) -> Result<Collation, String> {
    collation_by_id(id).ok_or_else(|| format!("collation {id} is not supported"))
}
