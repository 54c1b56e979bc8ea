//! Translates the geometry and VECTOR column types.

use ilmenite_error::{Error, Result};
use ilmenite_parser::{DataType, TypeName};
use ilmenite_spatial::is_known_srid;
use ilmenite_types::FieldType;

/// Returns the type of a geometry or VECTOR column, and `None` for any other column.
pub(super) fn blob_subtype(column: &str, data_type: &DataType) -> Result<Option<FieldType>> {
    match data_type.name {
        TypeName::Geometry(kind) => Ok(Some(FieldType::geometry(
            kind,
            data_type.srid.map(srid).transpose()?,
        ))),
        _ if data_type.srid.is_some() => Err(Error::wrong_usage("SRID", "non-geometry column")),
        TypeName::Vector => {
            let dimension = data_type
                .length
                .unwrap_or(FieldType::DEFAULT_VECTOR_DIMENSION.into());
            match u32::try_from(dimension) {
                Ok(0) => Err(Error::invalid_field_size(column)),
                Ok(dimension @ 1..=FieldType::MAX_VECTOR_DIMENSION) => Ok(Some(FieldType::vector(dimension))),
                _ => Err(Error::vector_too_long(
                    dimension.saturating_mul(4),
                    dimension,
                    column,
                )),
            }
        }
        _ => Ok(None),
    }
}

fn srid(written: u64) -> Result<u32> {
    match u32::try_from(written) {
        Ok(srid) if is_known_srid(srid) => Ok(srid),
        Ok(srid) => Err(Error::srs_not_found(srid)),
        Err(_) => Err(Error::value_out_of_range("SRID", "SRID")),
    }
}
