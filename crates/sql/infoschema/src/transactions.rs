//! Defines the tables that show this node's open transactions and metadata locks:
//! `information_schema.INNODB_TRX`, and `metadata_locks`, `threads` and `events_transactions_current` in
//! `performance_schema`. They support the usual MySQL queries for finding the transaction that blocks a
//! schema change.

use std::collections::HashMap;
use std::time::Duration;

use ilmenite_catalog::OpenTransaction;
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_plan::Privilege;
use ilmenite_session::{RowLock, SessionContext};
use ilmenite_types::Datum;

use crate::define::{VirtualRowSource, VirtualTableDefinition, maybe_text, timestamp};

pub(crate) const TABLES: &[VirtualTableDefinition] = &[
    VirtualTableDefinition {
        schema: "information_schema",
        name: "INNODB_TRX",
        columns: "
            trx_id bigint unsigned not null
            trx_state varchar(13) not null
            trx_started datetime not null
            trx_requested_lock_id varchar(105)
            trx_wait_started datetime
            trx_weight bigint unsigned not null
            trx_mysql_thread_id bigint unsigned not null
            trx_query varchar(1024)
            trx_operation_state varchar(64)
            trx_tables_in_use bigint unsigned not null
            trx_tables_locked bigint unsigned not null
            trx_lock_structs bigint unsigned not null
            trx_lock_memory_bytes bigint unsigned not null
            trx_rows_locked bigint unsigned not null
            trx_rows_modified bigint unsigned not null
            trx_concurrency_tickets bigint unsigned not null
            trx_isolation_level varchar(16) not null
            trx_unique_checks int not null
            trx_foreign_key_checks int not null
            trx_last_foreign_key_error varchar(256)
            trx_adaptive_hash_latched int not null
            trx_adaptive_hash_timeout bigint unsigned not null
            trx_is_read_only int not null
            trx_autocommit_non_locking int not null
            trx_schedule_weight bigint unsigned",
        source: VirtualRowSource::Memory(innodb_trx),
    },
    VirtualTableDefinition {
        schema: "performance_schema",
        name: "metadata_locks",
        columns: "
            OBJECT_TYPE varchar(64) not null
            OBJECT_SCHEMA varchar(64)
            OBJECT_NAME varchar(64)
            COLUMN_NAME varchar(64)
            OBJECT_INSTANCE_BEGIN bigint unsigned not null
            LOCK_TYPE varchar(32) not null
            LOCK_DURATION varchar(32) not null
            LOCK_STATUS varchar(32) not null
            SOURCE varchar(64)
            OWNER_THREAD_ID bigint unsigned
            OWNER_EVENT_ID bigint unsigned",
        source: VirtualRowSource::Memory(metadata_locks),
    },
    VirtualTableDefinition {
        schema: "performance_schema",
        name: "threads",
        columns: "
            THREAD_ID bigint unsigned not null
            NAME varchar(128) not null
            TYPE varchar(10) not null
            PROCESSLIST_ID bigint unsigned
            PROCESSLIST_USER varchar(32)
            PROCESSLIST_HOST varchar(255)
            PROCESSLIST_DB varchar(64)
            PROCESSLIST_COMMAND varchar(16)
            PROCESSLIST_TIME bigint
            PROCESSLIST_STATE varchar(64)
            PROCESSLIST_INFO longtext
            PARENT_THREAD_ID bigint unsigned
            ROLE varchar(64)
            INSTRUMENTED enum('YES','NO') not null
            HISTORY enum('YES','NO') not null
            CONNECTION_TYPE varchar(16)
            THREAD_OS_ID bigint unsigned
            RESOURCE_GROUP varchar(64)",
        source: VirtualRowSource::Memory(threads),
    },
    VirtualTableDefinition {
        schema: "performance_schema",
        name: "events_transactions_current",
        columns: "
            THREAD_ID bigint unsigned not null
            EVENT_ID bigint unsigned not null
            END_EVENT_ID bigint unsigned
            EVENT_NAME varchar(128) not null
            STATE enum('ACTIVE','COMMITTED','ROLLED BACK')
            TRX_ID bigint unsigned
            TIMER_WAIT bigint unsigned
            AUTOCOMMIT enum('YES','NO') not null",
        source: VirtualRowSource::Memory(events),
    },
];

/// Returns the open transactions that use tables. Users without PROCESS see only their own.
pub(crate) fn open_transactions(ctx: &SessionContext) -> impl Iterator<Item = OpenTransaction> {
    let only_of = ctx.only_of();
    let open = ctx.engine.catalog.open_transactions().into_iter();
    open.filter(move |open| only_of.is_none_or(|user| *open.user == *user))
}

/// Returns the ID under which `data_locks` lists a transaction's lock.
pub(crate) fn lock_id(open: &OpenTransaction, lock: &RowLock) -> String {
    format!("{}:{:x}", open.id, lock.fingerprint())
}

fn innodb_trx(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let now_ms = ctx.statement.now.as_millisecond().max(0) as u64;
    let time_before = |age: Duration| timestamp(ctx, now_ms.saturating_sub(age.as_millis() as u64));
    let zero = || Datum::UInt(0);
    let listing = ctx.engine.row_locks.list();
    let modified = ctx.engine.row_locks.modified_rows();
    let mut locks: HashMap<u64, Vec<&RowLock>> = HashMap::new();
    for lock in &listing.locks {
        locks.entry(lock.connection_id).or_default().push(lock);
    }
    let rows = open_transactions(ctx).map(|open| {
        let written = open.tables.iter().filter(|table| table.written).count() as u64;
        let session = ctx.engine.registry.get(open.connection_id);
        let locks = locks.remove(&open.connection_id).unwrap_or_default();
        let awaited = locks.iter().find(|lock| lock.waited.is_some());
        vec![
            Datum::UInt(open.id),
            Datum::text(if awaited.is_some() { "LOCK WAIT" } else { "RUNNING" }),
            time_before(open.age),
            maybe_text(awaited.map(|lock| lock_id(&open, lock))),
            awaited
                .and_then(|lock| lock.waited)
                .map_or(Datum::Null, time_before),
            Datum::UInt(written),
            Datum::UInt(open.connection_id),
            maybe_text(session.and_then(|session| session.process().statement)),
            Datum::Null,
            Datum::UInt(open.tables.len() as u64),
            Datum::UInt(written),
            Datum::UInt(locks.len() as u64),
            zero(),
            Datum::UInt(locks.len() as u64),
            Datum::UInt(modified.get(&open.connection_id).copied().unwrap_or(0)),
            zero(),
            Datum::text("REPEATABLE READ"),
            Datum::Int(1),
            Datum::Int(1),
            Datum::Null,
            Datum::Int(0),
            zero(),
            Datum::Int(i64::from(written == 0)),
            Datum::Int(0),
            Datum::Null,
        ]
    });
    Ok(rows.collect())
}

pub(crate) fn metadata_lock_type(writes: bool) -> &'static str {
    if writes { "SHARED_WRITE" } else { "SHARED_READ" }
}

fn metadata_locks(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let view = ctx.engine.catalog.view();
    let mut rows = Vec::new();
    for open in open_transactions(ctx) {
        for table in &open.tables {
            let schema = view
                .schema_of(table.table.id)
                .map(|schema| schema.name.original.clone());
            rows.push(vec![
                Datum::text("TABLE"),
                maybe_text(schema),
                Datum::text(&table.table.name.original),
                Datum::Null,
                Datum::UInt(table.table.id as u64),
                Datum::text(metadata_lock_type(table.written)),
                Datum::text("TRANSACTION"),
                Datum::text("GRANTED"),
                Datum::Null,
                Datum::UInt(open.connection_id),
                Datum::UInt(open.id),
            ]);
        }
    }
    Ok(rows)
}

/// Lists each connection as a thread whose id is the connection id.
fn threads(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let sees_all = ctx.check(Privilege::Process, "", "").is_ok();
    let sessions = ctx.engine.sessions().into_iter();
    let seen = sessions.filter(|session| sees_all || session.user == ctx.user);
    let rows = seen.map(|session| {
        let process = session.process();
        vec![
            Datum::UInt(process.id),
            Datum::text("thread/sql/one_connection"),
            Datum::text("FOREGROUND"),
            Datum::UInt(process.id),
            Datum::text(process.user),
            Datum::text(process.host),
            maybe_text(process.database),
            Datum::text(process.command),
            Datum::Int(i64::try_from(process.seconds).unwrap_or(i64::MAX)),
            Datum::text(process.state),
            maybe_text(process.statement),
            Datum::Null,
            Datum::Null,
            Datum::text("YES"),
            Datum::text("YES"),
            Datum::Null,
            Datum::Null,
            Datum::Null,
        ]
    });
    Ok(rows.collect())
}

fn events(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let rows = open_transactions(ctx).map(|open| {
        vec![
            Datum::UInt(open.connection_id),
            Datum::UInt(open.id),
            Datum::Null,
            Datum::text("transaction"),
            Datum::text("ACTIVE"),
            Datum::UInt(open.id),
            // TIMER_WAIT is in picoseconds.
            Datum::UInt((open.age.as_nanos() as u64).saturating_mul(1000)),
            Datum::text("NO"),
        ]
    });
    Ok(rows.collect())
}
