//! Prepares a table for `ilmenite check`: splits it into its physical tables (partitions), and identifies the
//! tables and indexes that cannot be checked.

use bytes::Bytes;
use ilmenite_catalog::{
    IndexInfo, MetaReader, PartitionDefinition, SchemaInfo, SchemaState, TableInfo, UnsupportedScope,
};
use ilmenite_codec::RowDecoder;
use ilmenite_codec::key::{decode_record_handle, record_range};
use ilmenite_store::{KeyRange, KvBatch, ScanOptions, StoreRef, Timestamp};
use ilmenite_table::{handle_layout, row_column};
use ilmenite_types::Datum;

pub(super) struct TableToCheck {
    pub name: String,
    /// The units to check, or the reason why the table cannot be checked.
    pub parts: Result<Vec<CheckUnit>, String>,
    /// One message per index that is skipped although the rest of the table can be checked. The message gives
    /// the reason.
    pub left_out: Vec<String>,
}

/// A unit of checking: an unpartitioned table, one partition with its local indexes, or a whole partitioned
/// table with its global indexes.
pub(super) struct CheckUnit {
    pub partition: Option<String>,
    /// The table definition, with the physical id under which this unit's rows and index entries are stored.
    pub table: TableInfo,
}

impl TableToCheck {
    /// Prepares `table` for checking. `collates` says whether index keys use collation sort keys; see
    /// `has_collations`.
    pub(super) fn new(name: String, mut table: TableInfo, collates: bool) -> TableToCheck {
        let mut left_out = Vec::new();
        let clustered = table.is_common_handle;
        table.indexes.retain(|index| {
            let obstacle = index
                .obstacles()
                .into_iter()
                .find(|found| found.reach > UnsupportedScope::Use);
            match obstacle {
                _ if index.state != SchemaState::Public => false,
                Some(obstacle) if !(clustered && index.primary) => {
                    left_out.push(format!("index '{}': {}", index.name, obstacle.why));
                    false
                }
                _ => true,
            }
        });
        let parts = parts(table, collates);
        TableToCheck {
            name,
            parts,
            left_out,
        }
    }
}

fn parts(mut table: TableInfo, collates: bool) -> Result<Vec<CheckUnit>, String> {
    let mut obstacles = table.obstacles();
    obstacles.extend(
        table
            .obstacle
            .take()
            .filter(|found| found.reach == UnsupportedScope::Everything),
    );
    if let Some(obstacle) = obstacles.iter().find(|found| found.reach > UnsupportedScope::Use) {
        return Err(obstacle.why.to_string());
    }
    let keyed = table.indexes.iter().flat_map(|index| &index.columns);
    let mut keyed = keyed.filter_map(|part| table.columns.get(part.offset));
    if !collates && keyed.any(|column| column.field_type.is_string()) {
        return Err(
            "the table has indexed string columns, and the cluster was created without collation support \
             (new_collations_enabled_on_first_bootstrap = false)"
                .into(),
        );
    }
    let Some(partition) = table.partition.clone() else {
        return Ok(vec![CheckUnit {
            partition: None,
            table,
        }]);
    };
    let clustered = table.is_common_handle;
    let is_global = |index: &IndexInfo| index.is_global();
    let mut whole = table.clone();
    whole
        .indexes
        .retain(|index| is_global(index) || (clustered && index.primary));
    let has_global = whole.indexes.iter().any(is_global);
    table.partition = None;
    table.indexes.retain(|index| !is_global(index));
    let definitions = partition.definitions.into_iter();
    let part = |one: PartitionDefinition| CheckUnit {
        partition: Some(one.name.original),
        table: TableInfo {
            id: one.id,
            ..table.clone()
        },
    };
    // Global indexes are compared with the rows of all partitions.
    let whole = has_global.then_some(CheckUnit {
        partition: None,
        table: whole,
    });
    Ok(definitions.map(part).chain(whole).collect())
}

/// Returns whether the cluster's index keys use collation sort keys. TiDB records this choice in `mysql.tidb`
/// at first bootstrap. Ilmenite always uses collation sort keys.
pub(super) async fn has_collations(
    store: &StoreRef,
    ts: Timestamp,
    schemas: &[SchemaInfo],
) -> Result<bool, String> {
    let Some(system) = schemas.iter().find(|schema| schema.name.lower == "mysql") else {
        return Ok(true);
    };
    let tables = MetaReader::at(store, ts).tables(system.id).await;
    let tables = tables.map_err(|e| e.to_string())?;
    let Some(table) = tables.into_iter().find(|table| table.name.lower == "tidb") else {
        return Ok(true);
    };
    let facts = rows(store, ts, &table).await;
    let facts = facts.map_err(|e| format!("mysql.tidb cannot be read: {e}"))?;
    let is_text = |datum: &Datum, text: &str| matches!(datum, Datum::Bytes(bytes) if bytes.eq_ignore_ascii_case(text.as_bytes()));
    let mut said = facts
        .iter()
        .filter(|row| is_text(&row[0], "new_collation_enabled"));
    Ok(said.next().is_some_and(|row| is_text(&row[1], "true")))
}

async fn rows(store: &StoreRef, ts: Timestamp, table: &TableInfo) -> ilmenite_table::Result<Vec<Vec<Datum>>> {
    let columns = table.public_columns().map(row_column);
    let columns = columns.collect::<ilmenite_table::Result<Vec<_>>>()?;
    let decoder = RowDecoder::new(&columns, &handle_layout(table)?)?;
    let (start, end) = record_range(table.id);
    let mut scan = store.scan(KeyRange::new(start, end), ts, ScanOptions::default())?;
    let (mut batch, mut rows) = (KvBatch::new(), Vec::new());
    while scan.next_batch(&mut batch).await? {
        for (key, row) in batch.iter() {
            let mut values = Vec::with_capacity(columns.len());
            let row = Bytes::copy_from_slice(row);
            decoder.decode(&row, decode_record_handle(key)?, None, &mut values)?;
            rows.push(values);
        }
    }
    Ok(rows)
}
