//! Logs partition operations.
//!
//! An operation that removes rows is logged as a statement only if MySQL is certain to have the same rows in
//! the partition. That holds for RANGE and LIST, but not for HASH and KEY, whose placement differs in tables
//! from before cluster version 8. The other cases are logged as row changes.
//!
//! EXCHANGE PARTITION is always logged as row changes. MySQL rejects it if a column has been added or dropped
//! since the replica last rebuilt either table, and that history is unknown here.

use ilmenite_alter::{PartitionChange, TableName};
use ilmenite_catalog::{Name, PartitionDefinition, PartitionInfo, PartitionKind, TableId, TableInfo};
use ilmenite_error::Result;
use ilmenite_infoschema::show::{partition_by, partition_definition};
use ilmenite_types::identifier;

use super::mysql_table::MysqlTable;
use super::{Located, Script};
use crate::schema_change::SchemaChange;

pub(super) fn alter_partitions(
    log: &mut Script,
    change: &SchemaChange<'_>,
    name: &TableName,
    operation: &PartitionChange,
) -> Result<()> {
    let (old, new) = (
        Located::named(change.before, name)?,
        Located::named(change.after, name)?,
    );
    let was = MysqlTable::of(&old.table, change.before).partition;
    let is = MysqlTable::of(&new.table, change.after).partition;
    let by_values = was
        .as_ref()
        .is_some_and(|was| matches!(was.kind, PartitionKind::Range | PartitionKind::List));
    let (before_ts, after_ts) = (change.commit_ts.prev(), change.commit_ts);
    let removed = || old.rows_of(only_in(&old.table, &new.table), before_ts);
    let clause = match (operation, &was, &is) {
        (PartitionChange::Exchange { with, .. }, ..) => {
            let added = new.rows_of(only_in(&new.table, &old.table), after_ts);
            log.change_rows(&new, Some(removed()), Some(added));
            let (old, new) = (
                Located::named(change.before, with)?,
                Located::named(change.after, with)?,
            );
            log.change_rows(&new, Some(old.rows(before_ts)), Some(new.rows(after_ts)));
            return Ok(());
        }
        (PartitionChange::Truncate(names), Some(_), _) if names.is_empty() => {
            "TRUNCATE PARTITION ALL".to_owned()
        }
        (PartitionChange::Truncate(names), ..) if by_values => format!("TRUNCATE PARTITION {}", list(names)),
        (PartitionChange::Drop(names), ..) if by_values => format!("DROP PARTITION {}", list(names)),
        (PartitionChange::Truncate(_) | PartitionChange::Drop(_), ..) => {
            log.change_rows(&new, Some(removed()), None);
            // Dropping the DEFAULT partition can leave a partitioning that MySQL supports.
            match is.as_ref().filter(|_| was.is_none()) {
                Some(is) => partition_by(is),
                None => return Ok(()),
            }
        }
        (_, None, None) => return Ok(()),
        (_, Some(_), None) => "REMOVE PARTITIONING".to_owned(),
        (PartitionChange::Add(added), Some(_), Some(is)) => {
            format!("ADD PARTITION ({})", definitions(is, added))
        }
        (PartitionChange::Reorganize(names, into), _, Some(is)) if by_values => {
            format!(
                "REORGANIZE PARTITION {} INTO ({})",
                list(names),
                definitions(is, into)
            )
        }
        (_, _, Some(is)) => partition_by(is),
    };
    log.run(&new.database, format!("ALTER TABLE {} {clause}", new.quoted()));
    Ok(())
}

/// Returns the partitions of `table` that `other` does not have.
fn only_in(table: &TableInfo, other: &TableInfo) -> Vec<TableId> {
    table
        .physical_ids()
        .filter(|id| other.physical_ids().all(|known| known != *id))
        .collect()
}

fn list(names: &[Name]) -> String {
    let names: Vec<String> = names.iter().map(|name| identifier(&name.original)).collect();
    names.join(", ")
}

fn definitions(of: &PartitionInfo, partitions: &[PartitionDefinition]) -> String {
    let definition = |one| partition_definition(one, of.expression.is_empty());
    partitions.iter().map(definition).collect::<Vec<_>>().join(", ")
}
