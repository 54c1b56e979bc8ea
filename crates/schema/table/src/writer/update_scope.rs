//! Determines the `PartialUpdate` for the assigned columns of a table.

use ilmenite_catalog::{ColumnInfo, IndexInfo, TableInfo, TableRef};
use ilmenite_codec::RowDecoder;

use super::TableWriter;
use crate::encoding::{handle_layout, row_column};
use crate::error::Result;
use crate::handle_maker::HandleMaker;
use crate::partial_update::PartialUpdate;
use crate::partition::Partitioner;
use crate::retained::RowRestorer;

/// Returns a column of the row's key or partition that assignments to the columns at these positions can change.
pub fn moving_column<'t>(table: &'t TableRef, assigned: &[usize]) -> Result<Option<&'t ColumnInfo>> {
    let mut placing = match HandleMaker::new(table)? {
        HandleMaker::Column(at) => vec![at],
        HandleMaker::Columns(positions, _) => positions,
        HandleMaker::Generated(_) => Vec::new(),
    };
    placing.extend(
        Partitioner::for_table(table)?
            .iter()
            .flat_map(|partitions| partitions.columns()),
    );
    let mut columns = placing.into_iter().map(|at| &table.columns[at]);
    Ok(columns
        .find(|column| assigned.contains(&column.offset) || (column.is_generated() && !assigned.is_empty())))
}

/// Returns whether assignments to the columns at these positions can change the entries of a unique index.
pub fn changes_unique_key(table: &TableInfo, assigned: &[usize]) -> bool {
    table
        .maintained_indexes()
        .any(|index| index.unique && affects_index(table, assigned, index))
}

fn affects_column(table: &TableInfo, assigned: &[usize], at: usize) -> bool {
    assigned.contains(&at) || table.columns[at].is_generated()
}

fn affects_index(table: &TableInfo, assigned: &[usize], index: &IndexInfo) -> bool {
    !index.condition.is_empty()
        || index
            .columns
            .iter()
            .any(|part| affects_column(table, assigned, part.offset))
}

impl PartialUpdate {
    /// Returns `None` if rows must be written whole, because they can move or because a job is changing the table.
    pub(crate) fn new(writer: &TableWriter, assigned: &[usize]) -> Result<Option<PartialUpdate>> {
        let table = &writer.table;
        let is_changing = writer.may_have_backfill
            || writer.type_change_validator.is_some()
            || writer.number_column.is_some()
            || writer.exchange_rule.is_some()
            || writer.indexes.iter().any(|index| index.is_pending_unique)
            || table.kept_columns.iter().any(|retained| retained.is_pending)
            || RowRestorer::for_table(table)?.is_some();
        if is_changing || moving_column(table, assigned)?.is_some() {
            return Ok(None);
        }
        let is_written = |at: usize| affects_column(table, assigned, at);
        let is_affected = |index: &IndexInfo| affects_index(table, assigned, index);
        let indexes = writer
            .indexes
            .iter()
            .map(|index| table.index_by_id(index.id).is_none_or(is_affected));
        let has_written = |id| {
            table
                .column_by_id(id)
                .is_none_or(|column| is_written(column.offset))
        };
        // The errors about duplicates print their keys, and cascades compare the referenced keys.
        let is_needed = |column: &&ColumnInfo| {
            let has_column =
                |index: &IndexInfo| index.columns.iter().any(|part| part.offset == column.offset);
            is_written(column.offset)
                || writer.derived.iter().any(|derived| derived.uses(column.offset))
                || writer
                    .partitioner
                    .iter()
                    .any(|partitions| partitions.columns().contains(&column.offset))
                || table
                    .maintained_indexes()
                    .any(|index| index.unique && is_affected(index) && has_column(index))
                || table
                    .foreign_keys
                    .referred_by
                    .iter()
                    .any(|referral| referral.columns.contains(&column.id))
        };
        let needed = match table.columns.iter().any(ColumnInfo::is_virtual) {
            true => None,
            false => {
                let columns = Vec::from_iter(table.columns.iter().filter(is_needed));
                let decoded = columns
                    .iter()
                    .map(|column| row_column(column))
                    .collect::<Result<Vec<_>>>()?;
                let decoder = RowDecoder::new(&decoded, &handle_layout(table)?)?;
                Some((columns.iter().map(|column| column.offset).collect(), decoder))
            }
        };
        Ok(Some(PartialUpdate {
            needed,
            width: table.columns.len(),
            cells: writer.codec.cell_changes(is_written),
            indexes: indexes.collect(),
            has_unique_key: table
                .maintained_indexes()
                .any(|index| index.unique && is_affected(index)),
            foreign_keys: writer
                .foreign_keys
                .iter()
                .map(|link| link.columns().any(has_written))
                .collect(),
        }))
    }
}
