//! Refuses a vector that an index on its column could never return.

use ilmenite_catalog::TableInfo;
use ilmenite_error::{Error, Result};
use ilmenite_types::Datum;

/// Checks the vectors of the row `new`, except those that it has in common with `old`.
pub(super) fn check(table: &TableInfo, new: &[Datum], old: Option<&[Datum]>) -> Result<()> {
    for index in table
        .indexes
        .iter()
        .filter(|index| index.is_vector() && index.state == ilmenite_catalog::SchemaState::Public)
    {
        if let Some(part) = index.columns.last()
            && let Some(value @ Datum::Bytes(stored)) = new.get(part.offset)
            && let dimension @ 1.. = stored.len() / size_of::<f32>()
            && let Some(needed) = index.required_dimension(&table.columns[part.offset].field_type, dimension)
            && old.is_none_or(|old| old[part.offset] != *value)
        {
            return Err(Error::wrong_vector_dimension(
                dimension,
                &part.name,
                &index.name,
                needed,
            ));
        }
    }
    Ok(())
}
