//! Represents the array of a multi-valued index as one cell of a row.

use bytes::Bytes;
use ilmenite_catalog::ColumnInfo;
use ilmenite_codec::{ColumnCodec, array};
use ilmenite_types::{Datum, FieldType, Json, TypeCode};

use crate::error::Result;

/// Returns the type that row encoders and decoders use for a column. An array column is represented as a
/// binary string.
pub(crate) fn cell_type(column: &ColumnInfo) -> FieldType {
    if !column.field_type.array {
        return column.field_type.clone();
    }
    let mut ty = FieldType::new(TypeCode::LongBlob);
    ty.collation = ilmenite_types::Collation::BINARY;
    ty
}

/// Wraps the single element decoded from an index entry in an array value.
pub(crate) fn array_of(element: &Datum, ty: &FieldType) -> Result<Datum> {
    if *element == Datum::Null {
        return Ok(Datum::Null);
    }
    let (mut cell, mut packed) = (Vec::new(), Vec::new());
    ColumnCodec::new(ty)?.encode_cell(element, None, &mut cell)?;
    array::push_element(&cell, &mut packed)?;
    Ok(Datum::Bytes(packed.into()))
}

/// Formats an array for display, such as `[1, 2]`.
pub(crate) fn array_text(packed: &Bytes, ty: &FieldType) -> Result<String> {
    let codec = ColumnCodec::new(ty)?;
    let mut texts = Vec::new();
    for cell in array::elements(packed) {
        let mut text = Vec::new();
        codec.decode_cell(cell, packed, None)?.write_text(ty, &mut text);
        let text = String::from_utf8_lossy(&text).into_owned();
        let is_number = ty.is_integer() || ty.tp == TypeCode::NewDecimal;
        texts.push(match is_number {
            true => text,
            false => Json::string(&text).to_string(),
        });
    }
    Ok(format!("[{}]", texts.join(", ")))
}
