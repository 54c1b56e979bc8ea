//! Implements schema changes as pure functions on `TableInfo`.
//!
//! These functions resolve the names in a statement, check whether the change is allowed, and compute the
//! table definition for each schema state. They perform no I/O: the DDL worker reads the definition, calls
//! them, and writes the result.

mod alter;
mod clause_order;
mod coexistence;
mod column;
mod column_defaults;
mod column_diff;
mod copies;
mod create_table;
mod database_names;
mod exchange;
mod expiry;
mod expressions;
mod foreign_key;
mod fulltext;
mod index;
mod layout;
mod partition;
mod programs;
mod publish;
mod rebuild;
mod resolve;
mod retained_columns;
mod retention;
mod row_keys;
mod sequence;
mod spatial;
mod subjob;
mod type_change;
mod uncluster;
mod undo;
mod vector;

pub use alter::{begin_alter, drop_step, finished_table, rollback_alter, rollback_step};
pub use coexistence::{overwrites_new_values, repeats_dropped_key, with_replaced_objects};
pub use column_diff::lossy_columns;
pub use copies::{DatabaseObjects, default_sequences, detach_database, detach_table, rename_database};
pub use create_table::{build_table, copy_table};
pub use exchange::{begin_row_ids, check_exchange, end_exchange, have_same_layout};
pub use foreign_key::{
    AllowedDifferences, check_equal_sizes, check_foreign_key_values, check_referential_actions,
    child_key_path, link_foreign_key, missing_parent, rename_constraints,
};
use index::forbid_nulls;
pub use index::recompute_key_flags;
pub use index::{build_index, index_warnings};
pub use layout::{altered_table, apply_new_layout, copy_target, layout_target};
pub use partition::{change_partitions, repartitioned_table};
pub use programs::{add_trigger, altered_event};
pub use publish::publish_alter;
pub use rebuild::{RebuiltTable, rebuilt_table};
pub use retained_columns::{abandon_retention, allow_eviction, begin_retention, retain_columns};
pub use retention::{begin_rebuild, retain_dropped_indexes};
pub use row_keys::{begin_renumbering, change_row_keys, clusters_key, first_number, reset_row_keys};
pub use sequence::define_sequence;
pub use subjob::SubJob;
pub use type_change::{conversion_uses_time_zone, set_conversion_rules};
pub use uncluster::leaves_clustered_key;
pub use undo::{
    ObjectDefinition, PartitionExchange, PartitioningChange, ReversibleChange, TableChange, UndoPlan,
    index_spec, net_renames, plan_undo, track_identities,
};

use ilmenite_catalog::{CheckInfo, ColumnId, ColumnInfo, SchemaState, TableInfo};

use crate::error::{DdlError, Result};

pub const MAX_NAME_CHARS: usize = 64;
pub const MAX_COLUMNS: usize = 1017;
pub const MAX_KEYS: usize = 64;
pub const MAX_KEY_PARTS: usize = 16;
pub const MAX_KEY_BYTES: usize = 3072;

pub(crate) fn check_name(name: &str, invalid_name_error: impl FnOnce(String) -> DdlError) -> Result<()> {
    if name.is_empty() || name.ends_with(' ') || name.contains('\0') {
        return Err(invalid_name_error(name.to_owned()));
    }
    check_name_length(name)
}

pub(crate) fn check_name_length(name: &str) -> Result<()> {
    if name.chars().count() > MAX_NAME_CHARS {
        return Err(DdlError::NameTooLong {
            name: name.to_owned(),
        });
    }
    Ok(())
}

pub fn check_database_name(name: &str) -> Result<()> {
    check_name(name, |name| DdlError::WrongDatabaseName { name })
}

pub fn check_table_name(name: &str) -> Result<()> {
    check_name(name, |name| DdlError::WrongTableName { name })
}

/// Returns whether every row must be scanned before the change can become visible. That is the case if
/// writers already enforce a constraint that existing rows have not been validated against, or if existing
/// rows lack a column that is computed from other columns. The `validate` task performs the scan.
pub fn needs_validation_scan(table: &TableInfo) -> bool {
    let is_new = |check: &CheckInfo| check.enforced && check.state != SchemaState::Public;
    let needs_scan = |column: &ColumnInfo| ilmenite_table::needs_row_scan(table, column);
    let mut columns = table.columns.iter();
    columns.any(|column| column.changing_type.is_some() || needs_scan(column))
        || ilmenite_table::rewrites_rows(table)
        || ilmenite_table::evictable_restores(table).next().is_some()
        || table.checks.list.iter().any(is_new)
        || table
            .foreign_keys
            .own
            .iter()
            .any(|key| key.state != SchemaState::Public)
}

/// Applies `change`, which may reorder, add or remove columns, and then updates the offsets in columns and
/// index parts so that they refer to the same columns. Columns are matched by id, because two columns can
/// have the same name while one is being dropped and the other added.
pub(crate) fn reorder_columns(table: &mut TableInfo, change: impl FnOnce(&mut TableInfo)) -> Result<()> {
    let before: Vec<ColumnId> = table.columns.iter().map(|c| c.id).collect();
    change(table);
    for (offset, column) in table.columns.iter_mut().enumerate() {
        column.offset = offset;
    }
    // The cached partitioning function refers to columns by their offsets.
    if let Some(partition) = &mut table.partition {
        partition.compiled = Default::default();
    }
    let TableInfo {
        columns,
        indexes,
        retained_indexes,
        ..
    } = table;
    let retained = retained_indexes.iter_mut().map(|retained| &mut retained.index);
    for index in indexes.iter_mut().chain(retained) {
        for part in &mut index.columns {
            let id = before.get(part.offset).copied();
            let column = columns.iter().find(|c| Some(c.id) == id).ok_or_else(|| {
                DdlError::bug(format!(
                    "index {} refers to a column that no longer exists: {}",
                    index.name, part.name
                ))
            })?;
            part.offset = column.offset;
            part.name = column.name.clone();
        }
    }
    Ok(())
}

pub(crate) fn remove_column(table: &mut TableInfo, id: Option<ColumnId>) -> Result<()> {
    match id {
        Some(id) => reorder_columns(table, |table| table.columns.retain(|c| c.id != id)),
        None => Ok(()),
    }
}
