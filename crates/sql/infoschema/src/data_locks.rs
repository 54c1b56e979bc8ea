//! Defines `performance_schema.data_locks` and `data_lock_waits`, which show the row locks of this node's
//! transactions. Users without PROCESS see only their own locks.

use std::collections::HashMap;

use ilmenite_catalog::OpenTransaction;
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_session::{LockedIndex, RowLock, SessionContext};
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

pub(crate) fn transactions_by_connection(ctx: &SessionContext) -> HashMap<u64, OpenTransaction> {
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
        let index = LockedIndex::in_transaction(&view, open, &lock.key);
        let index = index.as_ref();
        let readable = index.filter(|index| index.is_readable_by(ctx));
        let mut row = vec![Datum::text(ENGINE)];
        row.extend(identifiers(open, lock));
        row.extend([
            maybe_text(index.and_then(|index| index.schema.as_ref())),
            maybe_text(index.map(|index| &index.table.name.original)),
            maybe_text(index.and_then(LockedIndex::partition)),
            Datum::Null,
            maybe_text(index.and_then(LockedIndex::name)),
            Datum::UInt(lock.fingerprint()),
            Datum::text("RECORD"),
            Datum::text(lock.mode()),
            Datum::text(if lock.waited.is_some() {
                "WAITING"
            } else {
                "GRANTED"
            }),
            maybe_text(readable.map(|index| lock.data(index))),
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
