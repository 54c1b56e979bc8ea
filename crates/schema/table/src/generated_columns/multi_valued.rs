//! Converts JSON documents to the arrays that multi-valued indexes store, with one index entry per element.
//!
//! In a decoded row, an array column holds the encoded elements, deduplicated and in key order (see
//! `ilmenite_codec::array`). Writes, reads and index builds all use this representation.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_catalog::{ColumnInfo, TableInfo};
use ilmenite_codec::{ColumnCodec, array};
use ilmenite_error::{Error as Refusal, code};
use ilmenite_expr::{EvalContext, convert_for_column};
use ilmenite_types::{Datum, FieldFlags, FieldType, JsonKind, JsonRef, TypeCode};

use crate::error::Result;
use crate::type_change::strict_context;

/// A converter from JSON documents to the elements of a multi-valued index.
#[derive(Clone)]
pub struct ArrayElementConverter {
    /// The name of the index, for error messages.
    index: String,
    /// The type of one element.
    ty: FieldType,
    codec: ColumnCodec,
    /// A strict evaluation context. An element that does not fit is an error regardless of the session's SQL
    /// mode.
    strict: Arc<EvalContext>,
}

impl std::fmt::Debug for ArrayElementConverter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "elements for {}", self.index)
    }
}

impl ArrayElementConverter {
    /// Returns the converter for an array column, or `None` for any other column.
    pub fn for_column(table: &TableInfo, column: &ColumnInfo) -> Result<Option<Self>> {
        if !column.field_type.array {
            return Ok(None);
        }
        let mut indexes = table.indexes.iter();
        let index = indexes.find(|index| index.columns.iter().any(|part| part.offset == column.offset));
        let name = index.map_or(&column.name, |index| &index.name);
        let mut ty = column.field_type.clone();
        ty.array = false;
        Ok(Some(ArrayElementConverter {
            index: name.original.clone(),
            codec: ColumnCodec::new(&ty)?,
            ty,
            strict: Arc::new(strict_context(1)),
        }))
    }

    /// Converts a JSON document to the array column's value. A scalar is treated as an array of one element.
    pub(crate) fn pack(&self, document: &Datum, row: u64) -> Result<Datum> {
        let Datum::Json(document) = document else {
            return Ok(Datum::Null);
        };
        let root = document.root();
        let mut cells = Vec::new();
        let mut add = |element: JsonRef<'_>| -> Result<()> {
            let value = self.element(element, row)?;
            let (mut key, mut cell) = (Vec::new(), Vec::new());
            self.codec.encode_key(&value, None, &mut key)?;
            self.codec.encode_cell(&value, None, &mut cell)?;
            cells.push((key, cell));
            Ok(())
        };
        match root.kind() {
            JsonKind::Array => root.elements().try_for_each(add)?,
            JsonKind::Object => {
                return Err(Refusal::not_supported_yet("CAST-ing JSON OBJECT type to array").into());
            }
            _ => add(root)?,
        }
        cells.sort_unstable();
        cells.dedup();
        let mut packed = Vec::new();
        for (_, cell) in &cells {
            array::push_element(cell, &mut packed)?;
        }
        Ok(Datum::Bytes(packed.into()))
    }

    /// Converts one JSON element to the index's element type.
    pub fn element(&self, element: JsonRef<'_>, row: u64) -> Result<Datum, Refusal> {
        let value = match element.kind() {
            JsonKind::Null => return Err(Refusal::invalid_json_for_index(&self.index)),
            JsonKind::Array | JsonKind::Object => return Err(Refusal::index_part_is_no_scalar(&self.index)),
            _ if self.ty.is_string() => return self.text(element.unquoted()),
            JsonKind::Bool(truth) => Datum::Int(truth.into()),
            JsonKind::Int(n) => Datum::Int(n),
            JsonKind::UInt(n) => Datum::UInt(n),
            JsonKind::Double(n) => Datum::Double(n),
            JsonKind::Decimal(n) => Datum::Decimal(n),
            // Accept only integer strings, because the usual column conversion would round a fraction.
            JsonKind::String(text) if self.ty.is_integer() => {
                let signed = text.parse().map(Datum::Int);
                let unsigned = || text.parse().map(Datum::UInt);
                let number = signed.or_else(|_| unsigned());
                number.map_err(|_| Refusal::invalid_json_for_index(&self.index))?
            }
            JsonKind::String(text) => Datum::text(text),
            JsonKind::Time(time) => Datum::Time(time),
            JsonKind::Duration(duration) => Datum::Duration(duration),
            JsonKind::Opaque(_, bytes) => Datum::Bytes(Bytes::copy_from_slice(bytes)),
        };
        let is_inexact = matches!(value, Datum::Double(_));
        convert_for_column(value, &self.ty, &self.ty, &self.index, &self.strict).map_err(|error| match error
            .code
        {
            _ if self.ty.is_time() || self.ty.tp == TypeCode::Duration => {
                Refusal::truncated_for_index(&self.index, row)
            }
            code::out_of_range if is_inexact && self.ty.is_integer() => {
                Refusal::json_out_of_range_for_index(&self.index)
            }
            code::out_of_range => Refusal::out_of_range_for_index(&self.index, row),
            _ => Refusal::invalid_json_for_index(&self.index),
        })
    }

    /// Checks a string against the element type's maximum length. Excess trailing spaces are removed from a
    /// character string, and any other excess is an error.
    fn text(&self, text: String) -> Result<Datum, Refusal> {
        let length = usize::try_from(self.ty.flen).unwrap_or(usize::MAX);
        let is_bytes = self.ty.flags.has(FieldFlags::BINARY);
        let end = match is_bytes {
            true => length.min(text.len()),
            false => text.char_indices().nth(length).map_or(text.len(), |(at, _)| at),
        };
        let rest = &text.as_bytes()[end..];
        if rest.iter().any(|byte| is_bytes || *byte != b' ') {
            return Err(Refusal::too_long_for_index(&self.index));
        }
        Ok(Datum::Bytes(Bytes::from(text).slice(..end)))
    }

    /// Returns whether an index lookup finds all JSON values that equal `element`. This is false for a number
    /// in a string index, because equal numbers can have different text forms.
    pub fn lookup_finds_all(&self, element: JsonRef<'_>) -> bool {
        !self.ty.is_string() || matches!(element.kind(), JsonKind::String(_))
    }
}
