//! Builds an `IndexInfo` from an index specification and enforces MySQL's limits on indexes.

use ilmenite_catalog::{
    ColumnInfo, GlobalIndexInfo, IndexColumn, IndexInfo, IndexKind, Name, SchemaState, TableInfo, VectorInfo,
};
use ilmenite_error::Error;
use ilmenite_table::{ExprOwner, TableExpr};
use ilmenite_types::{FieldFlags, FieldType, TypeCode};

use super::fulltext::{check_fulltext_columns, fulltext_columns};
use super::spatial::{check_indexed_column, is_spatial, spatial_columns};
use super::vector::{leading_columns, vector_columns};
use super::{MAX_KEY_BYTES, MAX_KEY_PARTS, MAX_KEYS, MAX_NAME_CHARS, check_name};
use crate::error::{CommentedObject, DdlError, Result};
use crate::statement::{IndexPart, IndexSpec, JobWarning};

const MAX_INDEX_COMMENT_CHARS: usize = 1024;
pub(super) const PRIMARY: &str = "PRIMARY";
pub(super) const GLOBAL_AND_CLUSTERED: &str = "primary key that is both GLOBAL and clustered";

/// Builds the index that `spec` describes, with id 0 and in `state`. Its name must not be in use in `table`.
pub fn build_index(table: &TableInfo, spec: &IndexSpec, state: SchemaState) -> Result<IndexInfo> {
    if spec.primary {
        if table.pk_is_handle || table.indexes.iter().any(|i| i.primary) {
            return Err(DdlError::MultiplePrimaryKey);
        }
        if spec.invisible {
            return Err(DdlError::InvisiblePrimaryKey);
        }
    }
    if table.indexes.len() >= MAX_KEYS {
        return Err(DdlError::TooManyKeys { max: MAX_KEYS });
    }
    if spec.columns.len() > MAX_KEY_PARTS {
        return Err(DdlError::TooManyKeyParts { max: MAX_KEY_PARTS });
    }
    let name = index_name(table, spec)?;
    if spec.comment.chars().count() > MAX_INDEX_COMMENT_CHARS {
        let name = name.original;
        return Err(DdlError::CommentTooLong {
            what: CommentedObject::Index,
            name,
            max: MAX_INDEX_COMMENT_CHARS,
        });
    }
    let condition = index_condition(table, spec, &name)?;
    let spatial = spec.vector.is_none() && is_spatial(table, spec);
    let columns = match spec.fulltext {
        _ if spec.vector.is_some() => vector_columns(table, spec)?,
        _ if spatial => spatial_columns(table, spec)?,
        Some(_) => fulltext_columns(table, spec)?,
        None => index_columns(table, &spec.columns, spec.primary)?,
    };
    if spec.global && table.partition.is_none() {
        return Err(DdlError::unsupported(
            "GLOBAL indexes on a table without partitions",
        ));
    }
    let is_array = |part: &&IndexColumn| table.columns[part.offset].field_type.array;
    let arrays = columns.iter().filter(is_array).count();
    if arrays > 1 {
        return Err(Error::not_supported_yet("more than one multi-valued key part per index").into());
    }
    let kind = match (spec.vector, &spec.fulltext) {
        (Some(metric), _) => IndexKind::Vector(VectorInfo::untrained(metric)),
        _ if spatial => IndexKind::Spatial { has_cells: true },
        (_, Some(settings)) => IndexKind::Fulltext(settings.clone()),
        _ if arrays > 0 => IndexKind::MultiValued,
        _ => IndexKind::Ordinary,
    };
    let unique = spec.unique || spec.primary;
    let global = global_index_info(table, spec.global, unique, &columns);
    Ok(IndexInfo {
        id: 0,
        condition,
        using_btree: spec.using_btree && kind.has_column_keys(),
        kind,
        columns,
        name,
        state,
        comment: spec.comment.clone(),
        unique,
        primary: spec.primary,
        invisible: spec.invisible,
        value_version: 1,
        readable_since: 0,
        building_job: None,
        implicit: spec.implicit,
        local: false,
        global,
        unknown: Default::default(),
    })
}

/// Returns whether an index is global, and its key format version. Version 1 adds the partition id to entry
/// keys. It is needed if a global index's keys contain row ids, because row ids can repeat across partitions.
pub(super) fn global_index_info(
    table: &TableInfo,
    is_global: bool,
    unique: bool,
    columns: &[IndexColumn],
) -> GlobalIndexInfo {
    let is_not_null = |part: &IndexColumn| table.columns[part.offset].field_type.is_not_null();
    let is_distinct = unique && columns.iter().all(is_not_null);
    GlobalIndexInfo {
        given: is_global,
        version: u8::from(is_global && !table.has_clustered_key() && !is_distinct),
    }
}

/// Validates and returns the condition of a partial index, or an empty string if the index covers all rows.
fn index_condition(table: &TableInfo, spec: &IndexSpec, name: &Name) -> Result<String> {
    let Some(condition) = &spec.condition else {
        return Ok(String::new());
    };
    if spec.primary {
        return Err(DdlError::unsupported("WHERE clause on a primary key"));
    }
    let compiled = TableExpr::define(table, condition, ExprOwner::Index(&name.original))?;
    if !compiled.expr.is_condition() {
        return Err(DdlError::unsupported(format!(
            "WHERE clause of index '{name}': the expression must be a boolean condition"
        )));
    }
    Ok(condition.clone())
}

/// Returns a warning for each index that satisfies `is_new` and duplicates an earlier index of `table`, or
/// is a SPATIAL index on a column without an SRID.
pub fn index_warnings(
    schema: &Name,
    table: &TableInfo,
    is_new: impl Fn(&IndexInfo) -> bool,
) -> Vec<JobWarning> {
    let is_same = |a: &IndexInfo, b: &IndexInfo| {
        (a.primary, a.unique, &a.condition) == (b.primary, b.unique, &b.condition)
            && a.begins_with(b)
            && b.begins_with(a)
    };
    let indexes = Vec::from_iter(
        table
            .indexes
            .iter()
            .filter(|index| index.state == SchemaState::Public),
    );
    let new = indexes.iter().enumerate().filter(|(_, index)| is_new(index));
    let spatial = new
        .clone()
        .filter(|(_, index)| index.is_spatial())
        .flat_map(|(_, index)| &index.columns)
        .filter(|part| table.columns[part.offset].field_type.srid.is_none());
    let unused = spatial.map(|part| JobWarning::from_error(&Error::spatial_index_unused(&part.name)));
    new.filter(|(at, index)| indexes[..*at].iter().any(|earlier| is_same(earlier, index)))
        .map(|(_, index)| {
            let table = format!("{}.{}", schema.original, table.name.original);
            JobWarning::from_error(&Error::duplicate_index(&index.name.original, table))
        })
        .chain(unused)
        .collect()
}

/// Validates and returns the index's explicit name, or generates a name from its first column.
pub(super) fn index_name(table: &TableInfo, spec: &IndexSpec) -> Result<Name> {
    if spec.primary {
        return Ok(Name::new(PRIMARY));
    }
    if let Some(name) = &spec.name {
        check_name(&name.original, |name| DdlError::WrongIndexName { name })?;
        if name.lower == PRIMARY.to_lowercase() {
            return Err(DdlError::WrongIndexName {
                name: name.original.clone(),
            });
        }
        if table.index(&name.original).is_some() {
            return Err(DdlError::DuplicateKeyName {
                name: name.original.clone(),
            });
        }
        return Ok(name.clone());
    }
    let Some(first) = spec.columns.first() else {
        return Err(DdlError::WrongIndexName { name: String::new() });
    };
    let functional = Name::new("functional_index");
    let first = if first.expression.is_some() {
        &functional
    } else {
        &first.column
    };
    let base = &first.original;
    let free = |name: &str| table.index(name).is_none() && !name.eq_ignore_ascii_case(PRIMARY);
    if free(base) {
        return Ok(first.clone());
    }
    // Try the suffixes `_2`, `_3` and so on. A table has at most `MAX_KEYS` indexes, so one of the
    // `MAX_KEYS + 2` candidate names is free.
    let name = (2..MAX_KEYS + 4)
        .map(|n| {
            let suffix = format!("_{n}");
            let stem: String = base.chars().take(MAX_NAME_CHARS - suffix.len()).collect();
            format!("{stem}{suffix}")
        })
        .find(|name| free(name));
    name.map(Name::new).ok_or(DdlError::TooManyKeys { max: MAX_KEYS })
}

pub(super) fn index_columns(
    table: &TableInfo,
    parts: &[IndexPart],
    primary: bool,
) -> Result<Vec<IndexColumn>> {
    if parts.is_empty() {
        return Err(DdlError::KeyColumnMissing {
            column: String::new(),
        });
    }
    let mut columns: Vec<IndexColumn> = Vec::with_capacity(parts.len());
    let mut total_bytes = 0;
    for part in parts {
        let missing = || DdlError::KeyColumnMissing {
            column: part.column.original.clone(),
        };
        let column = table.column(&part.column.original).ok_or_else(missing)?;
        if columns.iter().any(|c| c.offset == column.offset) {
            return Err(DdlError::DuplicateColumn {
                name: part.column.original.clone(),
            });
        }
        if primary && column.is_virtual() {
            let what = "Defining a virtual generated column as primary key";
            return Err(Error::unsupported_on_generated_column(what).into());
        }
        if primary && !column.field_type.is_not_null() {
            return Err(DdlError::PrimaryKeyNull);
        }
        check_indexed_column(column, false)?;
        let length = part_length(column, part.length)?;
        if length >= 0 && column.field_type.fixed_binary().is_some() {
            return Err(DdlError::unsupported(
                "prefix of a UUID, INET4 or INET6 column in an index",
            ));
        }
        let bytes = key_bytes(&column.field_type, length);
        if bytes > MAX_KEY_BYTES {
            return Err(DdlError::KeyTooLong {
                length: bytes,
                max: MAX_KEY_BYTES,
            });
        }
        total_bytes += bytes;
        columns.push(IndexColumn {
            name: column.name.clone(),
            offset: column.offset,
            length,
            descending: part.descending,
            unknown: Default::default(),
        });
    }
    if total_bytes > MAX_KEY_BYTES {
        return Err(DdlError::KeyTooLong {
            length: total_bytes,
            max: MAX_KEY_BYTES,
        });
    }
    Ok(columns)
}

/// Validates an index part's prefix length and returns the length to store, which is -1 for the whole column.
fn part_length(column: &ColumnInfo, length: Option<u32>) -> Result<i32> {
    let ft = &column.field_type;
    let name = || column.name.original.clone();
    if ft.tp == TypeCode::Json {
        return Err(DdlError::JsonKey { column: name() });
    }
    let Some(length) = length else {
        return if ft.is_blob() {
            Err(DdlError::BlobKeyWithoutLength { column: name() })
        } else {
            Ok(-1)
        };
    };
    if length == 0 {
        return Err(DdlError::KeyPartZero { column: name() });
    }
    if !ft.is_string() {
        return Err(DdlError::WrongPrefixKey);
    }
    let length = i32::try_from(length).map_err(|_| DdlError::WrongPrefixKey)?;
    if ft.is_blob() {
        // TINYBLOB and TINYTEXT hold 255 bytes, and a prefix may not exceed the type's maximum length.
        let max_length = if ft.tp == TypeCode::TinyBlob {
            255
        } else {
            i32::MAX
        };
        return if length > max_length {
            Err(DdlError::WrongPrefixKey)
        } else {
            Ok(length)
        };
    }
    match ft.flen {
        flen if flen >= 0 && length > flen => Err(DdlError::WrongPrefixKey),
        flen if length == flen => Ok(-1),
        _ => Ok(length),
    }
}

/// Returns the maximum size of an index part of this type in bytes, as MySQL calculates it.
fn key_bytes(ft: &FieldType, length: i32) -> usize {
    if ft.is_string() {
        let chars = if length >= 0 { length } else { ft.flen.max(0) } as usize;
        return chars * ft.charset().max_len as usize;
    }
    match ft.tp {
        TypeCode::Tiny | TypeCode::Year => 1,
        TypeCode::Short => 2,
        TypeCode::Int24 | TypeCode::Date | TypeCode::Duration => 3,
        TypeCode::Long | TypeCode::Float | TypeCode::Timestamp => 4,
        TypeCode::Bit => (ft.flen.max(1) as usize).div_ceil(8),
        TypeCode::NewDecimal => {
            // DECIMAL stores nine digits in four bytes, separately on each side of the decimal point.
            let frac = ft.decimal.max(0) as usize;
            let int = (ft.flen.max(0) as usize).saturating_sub(frac);
            let side = |digits: usize| digits / 9 * 4 + [0, 1, 1, 2, 2, 3, 3, 4, 4][digits % 9];
            side(int) + side(frac)
        }
        TypeCode::Enum => 2,
        _ => 8,
    }
}

/// Marks the columns of the primary key NOT NULL, even if they were not declared so.
pub(super) fn forbid_nulls(table: &mut TableInfo, primary: &IndexSpec) {
    for part in &primary.columns {
        let mut columns = table.columns.iter_mut();
        if let Some(column) = columns.find(|column| column.name.lower == part.column.lower) {
            column.field_type.flags.set(FieldFlags::NOT_NULL, true);
        }
    }
}

/// Recomputes the PRI, UNI and MUL column flags that SHOW COLUMNS displays. They depend only on the public
/// indexes and must be recomputed after every change.
pub fn recompute_key_flags(table: &mut TableInfo) {
    const KEY_FLAGS: [u32; 3] = [
        FieldFlags::PRI_KEY,
        FieldFlags::UNIQUE_KEY,
        FieldFlags::MULTIPLE_KEY,
    ];
    // An integer primary key that serves as the row handle has no index definition. Only the column's PRI
    // flag identifies it, so that flag must be preserved.
    let handle = table.handle_column().map(|c| c.id);
    for column in &mut table.columns {
        for flag in KEY_FLAGS {
            column
                .field_type
                .flags
                .set(flag, flag == FieldFlags::PRI_KEY && handle == Some(column.id));
        }
    }
    for index in table.indexes.iter().filter(|i| i.state == SchemaState::Public) {
        for (position, part) in index.columns.iter().enumerate() {
            let Some(column) = table.columns.get_mut(part.offset) else {
                continue;
            };
            let flag = match (index.primary, position) {
                (true, _) => FieldFlags::PRI_KEY,
                (false, 0) if index.unique && index.columns.len() == 1 => FieldFlags::UNIQUE_KEY,
                (false, 0) => FieldFlags::MULTIPLE_KEY,
                _ => continue,
            };
            column.field_type.flags.set(flag, true);
        }
    }
    // Primary key columns are always NOT NULL, regardless of the column definition.
    for column in &mut table.columns {
        let flags = &mut column.field_type.flags;
        if flags.has(FieldFlags::PRI_KEY) {
            flags.set(FieldFlags::NOT_NULL, true);
            let lacks_default = column.default.is_none() && !flags.has(FieldFlags::AUTO_INCREMENT);
            flags.set(FieldFlags::NO_DEFAULT_VALUE, lacks_default);
        }
    }
}

/// Checks that an existing index is still valid for its columns' types, including the key length limit.
pub(super) fn check_parts(table: &TableInfo, index: &IndexInfo) -> Result<()> {
    if index.is_fulltext() {
        return check_fulltext_columns(table, &index.columns);
    }
    let parts = match index.kind.vector() {
        Some(_) => leading_columns(table, &index.columns)?,
        None => &index.columns,
    };
    let mut total_bytes = 0;
    for part in parts {
        let missing = || DdlError::KeyColumnMissing {
            column: part.name.original.clone(),
        };
        let column = table.columns.get(part.offset).ok_or_else(missing)?;
        check_indexed_column(column, index.is_spatial())?;
        if part.length < 0 && column.field_type.is_blob() && !index.is_spatial() {
            return Err(DdlError::BlobKeyWithoutLength {
                column: column.name.original.clone(),
            });
        }
        if !index.is_spatial() {
            total_bytes += key_bytes(&column.field_type, part.length);
        }
    }
    if total_bytes > MAX_KEY_BYTES {
        return Err(DdlError::KeyTooLong {
            length: total_bytes,
            max: MAX_KEY_BYTES,
        });
    }
    Ok(())
}
