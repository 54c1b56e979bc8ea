//! Validates the values of geometry and VECTOR columns. An invalid value is an error in every SQL mode, because
//! these types have no nearest valid value.

use ilmenite_error::{Error, Result};
use ilmenite_types::{BlobSubtype, Datum, FieldType, GeometryType};
use ilmenite_vector::{self as vector, Vector};

use super::ColumnConverter;
use crate::value;

impl ColumnConverter<'_> {
    pub(super) fn of_subtype(&self, subtype: BlobSubtype, value: Datum, from: &FieldType) -> Result<Datum> {
        // Earlier releases and replication sources can leave empty values in NOT NULL columns. Their rows must
        // still be copied by schema changes and triggers.
        if from.subtype == Some(subtype)
            && from.collation.is_binary()
            && matches!(&value, Datum::Bytes(stored) if stored.is_empty())
        {
            return Ok(value);
        }
        match subtype {
            BlobSubtype::Geometry(kind) => self.geometry(kind, value, from),
            BlobSubtype::Vector => self.vector(value, from),
        }
    }

    fn geometry(&self, kind: GeometryType, value: Datum, from: &FieldType) -> Result<Datum> {
        let Datum::Bytes(text) = value else {
            return Err(Error::invalid_geometry_for_column());
        };
        let stored = value::in_own_bytes(text, from);
        let (srid, _) = ilmenite_spatial::inspect(&stored)
            .filter(|(_, actual)| kind.accepts(*actual))
            .ok_or_else(Error::invalid_geometry_for_column)?;
        match self.ty.srid {
            Some(expected) if expected != srid => {
                Err(Error::wrong_srid_for_column(self.column, srid, expected))
            }
            _ => Ok(Datum::Bytes(stored)),
        }
    }

    /// Accepts a vector's bytes, or a character string such as `[1,2]`.
    ///
    /// A character string whose type has the VECTOR subtype is a field of a file. It counts as text only if it
    /// is in brackets, because the exported bytes of a short vector can be readable by chance.
    fn vector(&self, value: Datum, from: &FieldType) -> Result<Datum> {
        let Datum::Bytes(text) = value else {
            return Err(Error::invalid_vector_for_column("numeric", 8));
        };
        let trimmed = text.trim_ascii();
        let is_text = !from.collation.is_binary()
            && (!from.is_vector() || trimmed.starts_with(b"[") && trimmed.ends_with(b"]"))
            && vector::is_readable(&text);
        let stored = match is_text {
            true => vector::parse(&text)
                .ok_or_else(|| Error::invalid_vector_for_column("string", text.len()))?
                .into(),
            false => value::in_own_bytes(text, from),
        };
        if Vector::new(&stored).is_none() {
            let kind = if vector::is_valid_length(stored.len()) {
                "NAN or INF"
            } else {
                "string"
            };
            return Err(Error::invalid_vector_for_column(kind, stored.len()));
        }
        if stored.len() > self.ty.flen.unsigned_abs() as usize {
            return Err(Error::data_too_long(self.column, self.ctx.row_number()));
        }
        Ok(Datum::Bytes(stored))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::assign::convert_for_column;
    use crate::context::EvalContext;
    use crate::types;

    #[test]
    fn an_empty_value_can_only_be_copied_from_a_column_of_its_kind() {
        let (empty, ctx) = (Datum::text(""), EvalContext::default());
        for ty in [
            FieldType::vector(2),
            FieldType::geometry(GeometryType::Point, None),
        ] {
            let convert = |from: &FieldType| convert_for_column(empty.clone(), from, &ty, "c", &ctx);
            assert_eq!(convert(&ty), Ok(empty.clone()));
            assert!(convert(&types::binary(0)).is_err());
        }
    }
}
