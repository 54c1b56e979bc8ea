//! Checks whether EXCHANGE PARTITION may swap a table with a partition, and whether the swap needs to convert
//! data.

use std::collections::{BTreeMap, BTreeSet};

use ilmenite_catalog::{ColumnInfo, GeneratedColumnInfo, IndexInfo, Name, TableId, TableInfo};
use ilmenite_error::Error;
use ilmenite_types::{Collation, FieldFlags, FieldType, TypeCode};

use super::remove_column;
use super::uncluster::make_key_nonclustered;
use super::undo::index_spec;
use crate::error::Result;
use crate::statement::IndexSpec;

/// Checks that both tables have the same definition, and returns the position of the partition.
pub fn check_exchange(table: &TableInfo, partition: &Name, other: &TableInfo) -> Result<usize> {
    let partitioning = table.partition.as_ref().ok_or_else(Error::not_partitioned)?;
    if other.partition.is_some() {
        return Err(Error::exchange_with_partitioned(&other.name).into());
    }
    if other.ends_with_transaction {
        return Err(Error::exchange_with_temporary(&other.name).into());
    }
    if !other.foreign_keys.is_empty() {
        return Err(Error::exchange_with_foreign_keys(&other.name).into());
    }
    if let Some(index) = table.indexes.iter().find(|index| index.is_global()) {
        return Err(Error::exchange_of_other(format!("global index: {}", index.name)).into());
    }
    let unknown = || Error::unknown_partition(partition, &table.name);
    let at = partitioning.find(&partition.original).ok_or_else(unknown)?;
    let conditions = |table: &TableInfo| -> BTreeSet<String> {
        let checks = table.checks.list.iter().filter(|check| check.enforced);
        checks.map(|check| check.condition.clone()).collect()
    };
    let same = conditions(table) == conditions(other)
        && table.auto_random == other.auto_random
        && (!table.has_row_expressions() || table.literal_collation() == other.literal_collation())
        && table
            .public_columns()
            .map(column_definition)
            .eq(other.public_columns().map(column_definition))
        && key_definitions(table) == key_definitions(other);
    match same {
        true => Ok(at),
        false => Err(Error::exchange_of_different().into()),
    }
}

/// Returns the attributes that must be equal in two columns. As in MySQL, defaults and comments may differ.
fn column_definition(column: &ColumnInfo) -> (&str, FieldType, &GeneratedColumnInfo) {
    let mut ty = column.field_type.clone();
    ty.flags.set(FieldFlags::NO_DEFAULT_VALUE, false);
    // The rounding methods differ only beyond the precision of a FLOAT.
    if ty.tp == TypeCode::Float && !column.is_generated() {
        ty.flags.set(FieldFlags::ROUNDING, false);
    }
    // Compare collations by name, because a table created by an older version can use older sort weights for
    // the same collation.
    ty.collation = Collation::by_name(ty.collation.name()).unwrap_or(ty.collation);
    (&column.name.lower, ty, &column.generated)
}

/// Returns the index definitions by name, without the attributes that depend only on the table's history.
fn key_definitions(table: &TableInfo) -> BTreeMap<String, Option<IndexSpec>> {
    let mut table = table.clone();
    make_key_nonclustered(&mut table, 0);
    let definition = |index: &IndexInfo| {
        let mut spec = index_spec(&table, index)?;
        (spec.name, spec.comment, spec.invisible, spec.implicit) = (None, String::new(), false, false);
        spec.using_btree = false;
        for part in &mut spec.columns {
            let name = if part.expression.is_some() {
                ""
            } else {
                &part.column.lower
            };
            (part.column, part.column_id) = (Name::new(name), None);
        }
        Some(spec)
    };
    table
        .indexes
        .iter()
        .map(|index| (index.name.lower.clone(), definition(index)))
        .collect()
}

/// Returns whether two tables with the same definition also encode rows and index entries identically, so
/// that they can swap their data without converting it.
pub fn have_same_layout(table: &TableInfo, other: &TableInfo) -> bool {
    let kind = |table: &TableInfo| {
        (
            table.pk_is_handle,
            table.is_common_handle,
            table.common_handle_version,
        )
    };
    let is_same_column = |(one, other): (&ColumnInfo, &ColumnInfo)| {
        one.id == other.id
            && one.origin_default == other.origin_default
            && one.field_type.collation == other.field_type.collation
    };
    let has_same_entries = |index: &IndexInfo| {
        let other = other.index(&index.name.lower);
        other.is_some_and(|other| {
            (other.id, other.value_version) == (index.id, index.value_version)
                && other.vector_model() == index.vector_model()
        })
    };
    kind(table) == kind(other)
        && table.columns.len() == other.columns.len()
        && table.columns.iter().zip(&other.columns).all(is_same_column)
        && table.indexes.iter().all(has_same_entries)
}

/// Adds a hidden column for new row ids to `table`, if the rows under the id `source` need them to be copied to
/// the layout of `target`. They do unless `target` is clustered or has the same kind of row ids.
pub fn begin_row_ids(table: &mut TableInfo, source: TableId, target: &TableInfo) {
    let has_same_ids =
        !table.has_clustered_key() && table.has_common_row_ids() == target.has_common_row_ids();
    if target.has_clustered_key() || has_same_ids {
        return;
    }
    table.begin_new_row_ids(Some(source));
}

/// Removes the temporary state of an exchange from one of its tables, when it is published or rolled back.
pub fn end_exchange(table: &mut TableInfo) -> Result<()> {
    (table.exchange_rule, table.repartition_target) = (None, None);
    let row_ids = table.row_numbering.take().map(|numbering| numbering.column);
    remove_column(table, row_ids)
}
