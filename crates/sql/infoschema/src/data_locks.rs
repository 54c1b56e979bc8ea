//! Defines `performance_schema.data_locks` and `data_lock_waits`, which show the row locks of this node's
//! transactions. Users without PROCESS see only their own locks.

use std::collections::HashMap;

use ilmenite_catalog::{ColumnInfo, IndexInfo, OpenTransaction, TableInfo};
use ilmenite_codec::HandleRef;
use ilmenite_codec::key::{TableKey, decode_table_id, decode_table_key};
use ilmenite_codec::memcomparable::{
    BYTES_FLAG, INT_FLAG, UINT_FLAG, cut_one, decode_bytes, read_i64, read_u64,
};
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_plan::Privilege;
use ilmenite_session::{RowLock, SessionContext};
use ilmenite_types::Datum;

use crate::define::{VirtualRowSource, VirtualTableDefinition, maybe_text};
use crate::transactions::{lock_id, open_transactions};

const ENGINE: &str = "INNODB";

pub(crate) const TABLES: &[VirtualTableDefinition] = &[
    VirtualTableDefinition {
        schema: "performance_schema",
        name: "data_locks",
        columns: "
            ENGINE varchar(32) not null
            ENGINE_LOCK_ID varchar(128) not null
            ENGINE_TRANSACTION_ID bigint unsigned
            THREAD_ID bigint unsigned
            EVENT_ID bigint unsigned
            OBJECT_SCHEMA varchar(64)
            OBJECT_NAME varchar(64)
            PARTITION_NAME varchar(64)
            SUBPARTITION_NAME varchar(64)
            INDEX_NAME varchar(64)
            OBJECT_INSTANCE_BEGIN bigint unsigned not null
            LOCK_TYPE varchar(32) not null
            LOCK_MODE varchar(32) not null
            LOCK_STATUS varchar(32) not null
            LOCK_DATA varchar(8192)",
        source: VirtualRowSource::Memory(data_locks),
    },
    VirtualTableDefinition {
        schema: "performance_schema",
        name: "data_lock_waits",
        columns: "
            ENGINE varchar(32) not null
            REQUESTING_ENGINE_LOCK_ID varchar(128) not null
            REQUESTING_ENGINE_TRANSACTION_ID bigint unsigned
            REQUESTING_THREAD_ID bigint unsigned
            REQUESTING_EVENT_ID bigint unsigned
            REQUESTING_OBJECT_INSTANCE_BEGIN bigint unsigned not null
            BLOCKING_ENGINE_LOCK_ID varchar(128) not null
            BLOCKING_ENGINE_TRANSACTION_ID bigint unsigned
            BLOCKING_THREAD_ID bigint unsigned
            BLOCKING_EVENT_ID bigint unsigned
            BLOCKING_OBJECT_INSTANCE_BEGIN bigint unsigned not null",
        source: VirtualRowSource::Memory(data_lock_waits),
    },
];

fn transactions_by_connection(ctx: &SessionContext) -> HashMap<u64, OpenTransaction> {
    let transactions = open_transactions(ctx);
    transactions.map(|open| (open.connection_id, open)).collect()
}

/// Returns the lock, transaction, thread and event IDs, with which the tables can be joined.
fn identifiers(open: &OpenTransaction, lock: &RowLock) -> [Datum; 4] {
    [
        Datum::text(lock_id(open, lock)),
        Datum::UInt(open.id),
        Datum::UInt(open.connection_id),
        Datum::UInt(open.id),
    ]
}

fn data_locks(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let (view, transactions) = (ctx.engine.catalog.view(), transactions_by_connection(ctx));
    let mut rows = Vec::new();
    for lock in &ctx.engine.row_locks.list().locks {
        let Some(open) = transactions.get(&lock.connection_id) else {
            continue;
        };
        let physical_id = decode_table_id(&lock.key);
        let mut tables = open.tables.iter().map(|used| &*used.table);
        let table = tables.find(|table| table.physical_ids().any(|id| Some(id) == physical_id));
        let schema = table.and_then(|table| view.schema_of(table.id));
        let schema = schema.map(|schema| schema.name.original.as_str());
        let partitions = table.and_then(|table| table.partition.as_ref());
        let mut partitions = partitions.into_iter().flat_map(|all| &all.definitions);
        let partition = partitions.find(|partition| Some(partition.id) == physical_id);
        // The key consists of row values, so it requires the privilege to read them.
        let grants = &ctx.privileges.grants;
        let readable = table.filter(|table| {
            schema.is_some_and(|schema| grants.has(Privilege::Select, schema, &table.name.original))
        });
        let mut row = vec![Datum::text(ENGINE)];
        row.extend(identifiers(open, lock));
        row.extend([
            maybe_text(schema),
            maybe_text(table.map(|table| &table.name.original)),
            maybe_text(partition.map(|partition| &partition.name.original)),
            Datum::Null,
            maybe_text(table.and_then(|table| index_name(table, &lock.key))),
            Datum::UInt(lock.fingerprint()),
            Datum::text("RECORD"),
            Datum::text(if lock.shared {
                "S,REC_NOT_GAP"
            } else {
                "X,REC_NOT_GAP"
            }),
            Datum::text(if lock.waited.is_some() {
                "WAITING"
            } else {
                "GRANTED"
            }),
            maybe_text(readable.and_then(|table| lock_data(table, lock))),
        ]);
        rows.push(row);
    }
    Ok(rows)
}

fn data_lock_waits(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let (listing, transactions) = (ctx.engine.row_locks.list(), transactions_by_connection(ctx));
    let rows = listing.waits.iter().filter_map(|(waiter, blocker)| {
        let mut row = vec![Datum::text(ENGINE)];
        for lock in [&listing.locks[*waiter], &listing.locks[*blocker]] {
            row.extend(identifiers(transactions.get(&lock.connection_id)?, lock));
            row.push(Datum::UInt(lock.fingerprint()));
        }
        Some(row)
    });
    Ok(rows.collect())
}

fn index_name<'a>(table: &'a TableInfo, key: &[u8]) -> Option<&'a str> {
    match decode_table_key(key).ok()? {
        TableKey::Record { .. } if table.has_clustered_key() => Some("PRIMARY"),
        TableKey::Record { .. } => Some("GEN_CLUST_INDEX"),
        TableKey::Index { index_id, .. } => Some(&table.index_by_id(index_id)?.name.original),
    }
}

fn lock_data(table: &TableInfo, lock: &RowLock) -> Option<String> {
    let first = key_values(table, &lock.key)?;
    match lock.last_key.as_ref().filter(|last| **last != lock.key) {
        None => Some(first),
        Some(last) => Some(format!("{first} .. {}", key_values(table, last)?)),
    }
}

/// Formats the column values of a row key or an index key, separated by commas.
fn key_values(table: &TableInfo, key: &[u8]) -> Option<String> {
    let (index, mut encoded): (Option<&IndexInfo>, &[u8]) = match decode_table_key(key).ok()? {
        TableKey::Record { handle, .. } => match handle {
            HandleRef::Int(id) if table.handle_column().is_some_and(|c| c.field_type.is_unsigned()) => {
                return Some((id as u64).to_string());
            }
            HandleRef::Int(id) => return Some(id.to_string()),
            HandleRef::Common(encoded) => (table.primary_index().filter(|i| table.is_clustered(i)), encoded),
        },
        TableKey::Index { index_id, values, .. } => (table.index_by_id(index_id), values),
    };
    let Some(index) = index.filter(|index| index.columns.iter().all(|part| !part.descending)) else {
        return Some(hexadecimal(encoded));
    };
    let mut values = Vec::new();
    for part in &index.columns {
        let value;
        (value, encoded) = cut_one(encoded).ok()?;
        let column = table.columns.get(part.offset)?;
        values.push(readable_value(column, value).unwrap_or_else(|| hexadecimal(&value[1..])));
    }
    Some(values.join(", "))
}

/// Formats an integer, or a string whose key contains its text. Returns `None` for any other value.
fn readable_value(column: &ColumnInfo, encoded: &[u8]) -> Option<String> {
    let field_type = &column.field_type;
    match encoded.split_first()? {
        (&INT_FLAG, body) if field_type.is_integer() => Some(read_i64(body)?.to_string()),
        (&UINT_FLAG, body) if field_type.is_integer() => Some(read_u64(body)?.to_string()),
        (&BYTES_FLAG, body) if field_type.collation.has_text_as_key() => {
            let mut text = Vec::new();
            decode_bytes(body, &mut text).ok()?;
            Some(format!("'{}'", String::from_utf8(text).ok()?))
        }
        _ => None,
    }
}

fn hexadecimal(bytes: &[u8]) -> String {
    format!("0x{}", hex::encode_upper(bytes))
}
