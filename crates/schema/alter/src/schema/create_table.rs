//! Builds a complete table definition for CREATE TABLE and CREATE TABLE … LIKE.

use ilmenite_catalog::{HandleKeyOptions, IndexInfo, Name, SchemaState, TableInfo};
use ilmenite_error::Error;
use ilmenite_types::FieldFlags;

use super::column::{check_auto_increment, check_column, check_column_count, check_visibility};
use super::column_defaults::check_defaults;
use super::expiry::check_expiry;
use super::expressions::{
    add_hidden_columns, check_column_dependencies, define_check, define_column, put_check,
};
use super::foreign_key::{add_foreign_key, with_implicit_indexes};
use super::index::GLOBAL_AND_CLUSTERED;
use super::partition::name_key_columns;
use super::row_keys::reset_row_keys;
use super::{build_index, check_table_name, forbid_nulls, recompute_key_flags};
use crate::error::{CommentedObject, DdlError, Result};
use crate::statement::CreateTable;

const MAX_TABLE_COMMENT_CHARS: usize = 2048;

/// Builds the table that the statement describes, in public state and with id 0.
pub fn build_table(create: &CreateTable) -> Result<TableInfo> {
    let definition = &create.table;
    let indexes = with_implicit_indexes(&create.indexes, &create.foreign_keys);
    check_table_name(&definition.name.original)?;
    check_column_count(definition.columns.len())?;
    if definition.comment.chars().count() > MAX_TABLE_COMMENT_CHARS {
        let name = definition.name.original.clone();
        return Err(DdlError::CommentTooLong {
            what: CommentedObject::Table,
            name,
            max: MAX_TABLE_COMMENT_CHARS,
        });
    }
    let mut table = TableInfo {
        id: 0,
        state: SchemaState::Public,
        ..definition.clone()
    };
    table.indexes = Vec::with_capacity(indexes.len());
    table.pk_is_handle = false;
    table.is_common_handle = false;
    table.common_handle_version = 0;
    for offset in 0..table.columns.len() {
        let (earlier, rest) = table.columns.split_at_mut(offset);
        let column = &mut rest[0];
        if earlier.iter().any(|c| c.name.lower == column.name.lower) {
            return Err(DdlError::DuplicateColumn {
                name: column.name.original.clone(),
            });
        }
        check_column(column)?;
        column.id = offset as i64 + 1;
        column.offset = offset;
        column.state = SchemaState::Public;
        column.origin_default = None;
    }
    table.max_col_id = table.columns.len() as i64;
    for offset in 0..table.columns.len() {
        let mut column = table.columns[offset].clone();
        define_column(&table, &mut column)?;
        table.columns[offset] = column;
    }
    for mut check in std::mem::take(&mut table.checks).list {
        define_check(&table, &mut check)?;
        put_check(&mut table, &check, SchemaState::Public);
    }
    if let Some(primary) = indexes.iter().find(|i| i.primary) {
        forbid_nulls(&mut table, primary);
    }
    // Build the primary key first, as SHOW lists it, and then named keys before unnamed ones, so that
    // generated names do not collide with explicit names.
    let mut order: Vec<usize> = (0..indexes.len()).collect();
    order.sort_by_key(|&i| (!indexes[i].primary, indexes[i].name.is_none()));
    let mut built: Vec<(usize, IndexInfo)> = Vec::new();
    for position in order {
        let spec = add_hidden_columns(&mut table, &indexes[position], SchemaState::Public)?;
        let index = build_index(&table, &spec, SchemaState::Public)?;
        table.indexes.push(index.clone());
        built.push((position, index));
    }
    built.sort_by_key(|(position, index)| (!index.primary, *position));
    table.indexes = built.into_iter().map(|(_, index)| index).collect();
    choose_row_handle(&mut table, create.clustered)?;
    for (i, index) in table.indexes.iter_mut().enumerate() {
        index.id = i as i64 + 1;
    }
    table.max_idx_id = table.indexes.len() as i64;
    recompute_key_flags(&mut table);
    check_auto_increment(&table)?;
    check_column_dependencies(&table, &table)?;
    check_defaults(&table, &table)?;
    check_visibility(&table)?;
    check_expiry(&table)?;
    let mut last_number = 0;
    for spec in &create.foreign_keys {
        add_foreign_key(&mut table, spec, SchemaState::Public, &mut last_number)?;
    }
    name_key_columns(&mut table)?;
    ilmenite_table::check_partitions(&table)?;
    Ok(table)
}

/// Chooses the row handle: an integer primary key, the encoded primary key columns (a common handle), or a
/// hidden row id.
pub(super) fn choose_row_handle(table: &mut TableInfo, clustered: Option<bool>) -> Result<()> {
    let Some(at) = table.indexes.iter().position(|i| i.primary) else {
        return Ok(());
    };
    let descends = table.indexes[at].columns.iter().any(|part| part.descending);
    if descends && clustered == Some(true) {
        return Err(DdlError::unsupported(
            "descending column in a clustered primary key; declare the key NONCLUSTERED",
        ));
    }
    if descends || clustered == Some(false) {
        return Ok(());
    }
    if table.indexes[at].is_global() {
        return Err(DdlError::unsupported(GLOBAL_AND_CLUSTERED));
    }
    // A clustered key is unique across all partitions, so global indexes need no partition id in their keys.
    for index in &mut table.indexes {
        index.global.version = 0;
    }
    if let [only] = &table.indexes[at].columns[..] {
        let offset = only.offset;
        if table.columns[offset].field_type.is_integer() {
            // As in TiDB, an integer clustered primary key is not listed as an index.
            let IndexInfo {
                comment, using_btree, ..
            } = table.indexes.remove(at);
            table.handle_key = HandleKeyOptions { comment, using_btree };
            table.pk_is_handle = true;
            table.columns[offset]
                .field_type
                .flags
                .set(FieldFlags::PRI_KEY, true);
            return Ok(());
        }
    }
    table.is_common_handle = true;
    table.common_handle_version = 1;
    Ok(())
}

/// Builds the definition for CREATE TABLE … LIKE. It has the same columns and public indexes, but no objects
/// from schema changes in progress. No rows are copied.
pub fn copy_table(like: &TableInfo, name: &Name) -> Result<TableInfo> {
    check_table_name(&name.original)?;
    if like.ends_with_transaction {
        return Err(Error::not_on_temporary_table("create table like").into());
    }
    let mut table = like.clone().without_pending_changes();
    table.id = 0;
    table.name = name.clone();
    table.state = SchemaState::Public;
    table.auto_inc_id = 0;
    table.foreign_keys = Default::default();
    table.triggers.clear();
    table
        .indexes
        .iter_mut()
        .for_each(|index| index.reset_entry_rules());
    reset_row_keys(&mut table);
    // The copy keeps the column and index ids, and the values that rows read for columns that they do not
    // store (`origin_default`). EXCHANGE PARTITION between the two tables then needs no data conversion.
    // CHECK constraints are renamed after the new table.
    for (number, check) in (1..).zip(&mut table.checks.list) {
        check.name = Name::new(format!("{name}_chk_{number}"));
        check.table = name.clone();
    }
    recompute_key_flags(&mut table);
    Ok(table)
}
