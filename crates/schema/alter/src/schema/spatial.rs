//! Enforces MySQL's rules for indexes on geometry and VECTOR columns.

use ilmenite_catalog::{ColumnInfo, IndexColumn, IndexInfo, TableInfo};
use ilmenite_error::Error;

use crate::error::{DdlError, Result};
use crate::statement::{IndexPart, IndexSpec};

/// Returns whether `spec` defines a SPATIAL index. As in MySQL, a plain index on a geometry column is one too.
pub(super) fn is_spatial(table: &TableInfo, spec: &IndexSpec) -> bool {
    let is_geometry = |part: &IndexPart| {
        let column = table.column(&part.column.original);
        column.is_some_and(|column| column.field_type.is_geometry())
    };
    spec.spatial || spec.fulltext.is_none() && !spec.implicit && spec.columns.iter().any(is_geometry)
}

/// Validates a new SPATIAL index and returns its column.
pub(super) fn spatial_columns(table: &TableInfo, spec: &IndexSpec) -> Result<Vec<IndexColumn>> {
    let [part] = &spec.columns[..] else {
        return Err(DdlError::TooManyKeyParts { max: 1 });
    };
    let column = table
        .column(&part.column.original)
        .ok_or_else(|| DdlError::KeyColumnMissing {
            column: part.column.original.clone(),
        })?;
    if column.generated.hidden {
        return Err(Error::spatial_functional_index().into());
    }
    if part.length.is_some() {
        return Err(DdlError::WrongPrefixKey);
    }
    if part.descending {
        return Err(Error::wrong_usage("spatial/fulltext/hash index", "explicit index order").into());
    }
    if spec.unique || spec.primary {
        return Err(Error::spatial_unique_index().into());
    }
    if spec.condition.is_some() {
        return Err(DdlError::unsupported("WHERE clause on a SPATIAL index"));
    }
    check_indexed_column(column, true)?;
    Ok(vec![IndexColumn {
        name: column.name.clone(),
        offset: column.offset,
        length: -1,
        descending: false,
        unknown: Default::default(),
    }])
}

/// Checks that a SPATIAL index has a stored NOT NULL geometry column, and that any other index has neither a
/// geometry nor a VECTOR column.
pub(super) fn check_indexed_column(column: &ColumnInfo, is_spatial: bool) -> Result<()> {
    let ty = &column.field_type;
    let error = match (is_spatial, ty.is_geometry()) {
        (false, true) => return Err(DdlError::WrongPrefixKey),
        (false, false) if ty.is_vector() => Error::vector_key(&column.name),
        (true, false) => Error::spatial_index_needs_geometry(),
        (true, true) if column.is_virtual() => {
            Error::unsupported_on_generated_column("Spatial index on virtual generated column")
        }
        (true, true) if !ty.is_not_null() => Error::spatial_index_nullable(),
        _ => return Ok(()),
    };
    Err(error.into())
}

/// Rejects a change of the SRID attribute of a column that keeps its SPATIAL index.
pub(super) fn check_indexed_srids(before: &TableInfo, after: &TableInfo) -> Result<()> {
    let is_retained = |index: &&IndexInfo| {
        index.is_spatial()
            && before
                .index_by_id(index.id)
                .is_some_and(|old| old.building_job.is_none())
    };
    for part in after
        .indexes
        .iter()
        .filter(is_retained)
        .flat_map(|index| &index.columns)
    {
        let new = &after.columns[part.offset];
        if before
            .column_by_id(new.id)
            .is_some_and(|old| old.field_type.srid != new.field_type.srid)
        {
            return Err(Error::srid_change_with_index(&new.name).into());
        }
    }
    Ok(())
}
