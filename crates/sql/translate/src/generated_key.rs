//! Implements `sql_generate_invisible_primary_key`, which gives every new table a primary key.

use ilmenite_alter::schema::begin_alter;
use ilmenite_alter::{AlterAction, IndexSpec};
use ilmenite_catalog::{ColumnInfo, GENERATED_KEY_COLUMN, TableInfo};
use ilmenite_error::{Error, Result};
use ilmenite_parser::{ColumnDef, CreateTable, DataType, TypeName};
use ilmenite_types::FieldFlags;

use super::column::{ColumnContext, column_info};
use super::index::column_keys;

/// Adds the generated invisible primary key to a new table that has no primary key.
pub(crate) fn add_generated_key(
    create: &CreateTable,
    columns: &mut Vec<ColumnInfo>,
    indexes: &mut Vec<IndexSpec>,
    ctx: &ColumnContext,
) -> Result<()> {
    if columns
        .iter()
        .any(|column| column.name.lower == GENERATED_KEY_COLUMN)
    {
        return Err(Error::generated_key_name_in_use(GENERATED_KEY_COLUMN));
    }
    if columns
        .iter()
        .any(|column| column.field_type.flags.has(FieldFlags::AUTO_INCREMENT))
    {
        return Err(Error::generated_key_beside_auto_increment());
    }
    if create.partition.is_some() {
        return Err(Error::not_supported_yet(
            "a generated invisible primary key in a partitioned table",
        ));
    }
    let key = key_column();
    columns.insert(0, column_info(&key, ctx)?);
    for (offset, column) in columns.iter_mut().enumerate() {
        column.offset = offset;
    }
    indexes.extend(column_keys(&key).map(|(index, _)| index));
    Ok(())
}

/// Returns `my_row_id BIGINT UNSIGNED NOT NULL AUTO_INCREMENT INVISIBLE PRIMARY KEY`.
fn key_column() -> ColumnDef {
    ColumnDef {
        name: GENERATED_KEY_COLUMN.to_owned(),
        data_type: DataType {
            name: TypeName::BigInt,
            length: None,
            scale: None,
            unsigned: true,
            zerofill: false,
            binary: false,
            charset: None,
            collate: None,
            members: Vec::new(),
            srid: None,
        },
        nullable: Some(false),
        default: None,
        on_update: None,
        auto_increment: true,
        auto_random: None,
        primary: true,
        clustered: None,
        unique: false,
        global: false,
        comment: String::new(),
        generated: None,
        invisible: true,
        checks: Vec::new(),
    }
}

/// Returns whether an ALTER TABLE drops the table's primary key without adding another.
pub(crate) fn loses_key(table: &TableInfo, actions: &[AlterAction]) -> bool {
    let has_key = |table: &TableInfo| table.pk_is_handle || table.primary_index().is_some();
    // Errors are ignored here because the DDL job reports them.
    has_key(table)
        && begin_alter(&mut table.clone(), 0, actions, "UTC").is_ok_and(|(_, after)| !has_key(&after))
}
