//! Computes the result of an ALTER TABLE as a new table, into which the caller copies the rows.
//!
//! A replica needs this for the statements that its source accepted and that cannot run online here.

use ilmenite_catalog::{ColumnInfo, ForeignKey, Name, TableInfo};

use super::alter::apply_all;
use super::build_table;
use super::uncluster::make_key_nonclustered;
use super::undo::index_spec;
use crate::error::Result;
use crate::statement::{AlterAction, CreateTable, ForeignKeySpec};

/// The definition of a table after an ALTER TABLE, and the origin of its values.
#[derive(Debug)]
pub struct RebuiltTable {
    /// The definition. The table and its partitions have no ids yet.
    pub table: TableInfo,
    /// For each public column, the column of the old table that it continues, or `None` for a new column.
    pub sources: Vec<Option<ColumnInfo>>,
}

/// Applies `actions` to `old`, a table of the database `schema`, as if the table were empty. The
/// restrictions on converting rows in place do not apply. A new column keeps its `origin_default`.
pub fn rebuilt_table(schema: &Name, old: &TableInfo, actions: &[AlterAction]) -> Result<RebuiltTable> {
    let mut scratch = old.clone().without_pending_changes();
    let partition = scratch.partition.take();
    scratch.max_idx_id += 1;
    let key_id = scratch.max_idx_id;
    make_key_nonclustered(&mut scratch, key_id);
    let (_, after) = apply_all(&mut scratch, actions, 0)?;
    let indexes = after.indexes.iter().filter_map(|index| index_spec(&after, index));
    let foreign_keys = after.foreign_keys.own.iter();
    let first_number = actions.iter().rev().find_map(|action| match action {
        AlterAction::AutoIncrement(next) => Some(*next),
        _ => None,
    });
    let mut table = build_table(&CreateTable {
        schema: schema.clone(),
        table: TableInfo {
            name: after.name.clone(),
            charset: after.charset.clone(),
            collate: after.collate.clone(),
            ilmenite_byte_order: after.ilmenite_byte_order,
            expression_collation: after.expression_collation.clone(),
            comment: after.comment.clone(),
            columns: after.public_columns().cloned().collect(),
            checks: after.checks.clone(),
            options: after.options.clone(),
            auto_inc_id: first_number.unwrap_or(0),
            auto_id_cache: after.auto_id_cache,
            auto_random: after.auto_random,
            shard_row_id_bits: after.shard_row_id_bits,
            update_ts: old.update_ts,
            partition,
            ..TableInfo::default()
        },
        indexes: indexes.collect(),
        foreign_keys: foreign_keys
            .map(|key| foreign_key_spec(key, old, &after))
            .collect(),
        clustered: None,
        if_not_exists: false,
    })?;
    // A replica must follow a statement that drops the TTL's column.
    table.expiry = after.expiry_column().and(after.expiry.clone());
    for index in &mut table.indexes {
        index.local = after.index(&index.name.lower).is_some_and(|known| known.local);
    }
    let mut sources = Vec::new();
    for (column, altered) in table.columns.iter_mut().zip(after.public_columns()) {
        let source = old.public_columns().find(|source| source.id == altered.id);
        column.first_id = None;
        if source.is_none() {
            column.origin_default.clone_from(&altered.origin_default);
        }
        sources.push(source.cloned());
    }
    Ok(RebuiltTable { table, sources })
}

/// Returns the specification of a foreign key of `after`, with the new names of renamed columns.
fn foreign_key_spec(key: &ForeignKey, old: &TableInfo, after: &TableInfo) -> ForeignKeySpec {
    let is_old = old.foreign_keys.by_id(key.id).is_some();
    let present_name = |name: &Name| {
        let column = old.column(&name.lower).filter(|_| is_old);
        let column = column.and_then(|column| after.column_by_id(column.id));
        column.map_or(name, |column| &column.name).clone()
    };
    ForeignKeySpec {
        keys_before: after.indexes.len(),
        columns: key.columns.iter().map(present_name).collect(),
        ..key.into()
    }
}
