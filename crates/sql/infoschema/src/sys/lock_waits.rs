//! The `sys` views that pair each waiting connection with the connections that block it.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use futures::FutureExt;
use ilmenite_catalog::{ALL_TABLES, LockHolder, LockMode, OpenTransaction, SchemaView, TableId};
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_plan::Privilege;
use ilmenite_session::{AwaitedTable, LockedIndex, Process, SessionContext};
use ilmenite_types::{Datum, identifier};

use super::SCHEMA;
use crate::data_locks::transactions_by_connection;
use crate::define::{VirtualRowSource, VirtualTableDefinition, maybe_text, timestamp};
use crate::digests::NOT_MEASURED;
use crate::transactions::{lock_id, metadata_lock_type};

pub(crate) const TABLES: &[VirtualTableDefinition] = &[
    VirtualTableDefinition {
        schema: SCHEMA,
        name: "x$innodb_lock_waits",
        columns: "
            wait_started datetime
            wait_age time
            wait_age_secs bigint
            locked_table mediumtext
            locked_table_schema varchar(64)
            locked_table_name varchar(64)
            locked_table_partition varchar(64)
            locked_table_subpartition varchar(64)
            locked_index varchar(64)
            locked_type varchar(32) not null
            waiting_trx_id bigint unsigned not null
            waiting_trx_started datetime not null
            waiting_trx_age time
            waiting_trx_rows_locked bigint unsigned not null
            waiting_trx_rows_modified bigint unsigned not null
            waiting_pid bigint unsigned not null
            waiting_query varchar(1024)
            waiting_lock_id varchar(128) not null
            waiting_lock_mode varchar(32) not null
            blocking_trx_id bigint unsigned not null
            blocking_pid bigint unsigned not null
            blocking_query varchar(1024)
            blocking_lock_id varchar(128) not null
            blocking_lock_mode varchar(32) not null
            blocking_trx_started datetime not null
            blocking_trx_age time
            blocking_trx_rows_locked bigint unsigned not null
            blocking_trx_rows_modified bigint unsigned not null
            sql_kill_blocking_query varchar(33) not null
            sql_kill_blocking_connection varchar(27) not null",
        source: VirtualRowSource::Memory(row_lock_waits),
    },
    VirtualTableDefinition {
        schema: SCHEMA,
        name: "x$schema_table_lock_waits",
        columns: "
            object_schema varchar(64)
            object_name varchar(64)
            waiting_thread_id bigint unsigned not null
            waiting_pid bigint unsigned
            waiting_account text
            waiting_lock_type varchar(32) not null
            waiting_lock_duration varchar(32) not null
            waiting_query longtext
            waiting_query_secs bigint
            waiting_query_rows_affected bigint unsigned
            waiting_query_rows_examined bigint unsigned
            blocking_thread_id bigint unsigned not null
            blocking_pid bigint unsigned
            blocking_account text
            blocking_lock_type varchar(32) not null
            blocking_lock_duration varchar(32) not null
            sql_kill_blocking_query varchar(31)
            sql_kill_blocking_connection varchar(25)",
        source: VirtualRowSource::Store(|ctx, _| table_lock_waits(ctx).boxed()),
    },
];

fn kill_statements(connection: u64) -> [Datum; 2] {
    [format!("KILL QUERY {connection}"), format!("KILL {connection}")].map(Datum::text)
}

/// Returns the time at which something began, and its age as a TIME value.
fn start_and_age(ctx: &SessionContext, age: Duration) -> [Datum; 2] {
    let start_ms = (ctx.statement.now.as_millisecond() as u64).saturating_sub(age.as_millis() as u64);
    let (age, _) = ilmenite_types::Duration::from_micros_saturating(age.as_secs() as i64 * 1_000_000, 0);
    [timestamp(ctx, start_ms), Datum::Duration(age)]
}

fn row_lock_waits(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    ctx.check(Privilege::Process, "", "")?;
    let (view, transactions) = (ctx.schema(), transactions_by_connection(ctx));
    let mut listing = ctx.engine.row_locks.list();
    listing
        .waits
        .sort_by_key(|(waiter, _)| Reverse(listing.locks[*waiter].waited));
    let mut lock_counts: HashMap<u64, u64> = HashMap::new();
    for lock in &listing.locks {
        *lock_counts.entry(lock.connection_id).or_default() += 1;
    }
    let modified = ctx.engine.row_locks.modified_rows();
    let transaction_columns = |open: &OpenTransaction| {
        let [started, age] = start_and_age(ctx, open.age);
        [
            started,
            age,
            Datum::UInt(lock_counts[&open.connection_id]),
            Datum::UInt(modified.get(&open.connection_id).copied().unwrap_or(0)),
        ]
    };
    let lock_columns = |open: &OpenTransaction, lock| {
        let session = ctx.engine.registry.get(open.connection_id);
        [
            Datum::UInt(open.connection_id),
            maybe_text(session.and_then(|session| session.process().statement)),
            Datum::text(lock_id(open, lock)),
            Datum::text(lock.mode()),
        ]
    };
    let rows = listing.waits.iter().filter_map(|(wanted, held)| {
        let (wanted, held) = (&listing.locks[*wanted], &listing.locks[*held]);
        let (waiter, blocker) = (
            transactions.get(&wanted.connection_id)?,
            transactions.get(&held.connection_id)?,
        );
        let index = LockedIndex::in_transaction(&view, waiter, &wanted.key);
        let (index, waited) = (index.as_ref(), wanted.waited.unwrap_or_default());
        let database = index.and_then(|index| index.schema.as_ref());
        let table = index.map(|index| &index.table.name.original);
        let qualified = database
            .zip(table)
            .map(|(database, table)| format!("{}.{}", identifier(database), identifier(table)));
        let mut row = Vec::from(start_and_age(ctx, waited));
        row.extend([
            Datum::Int(waited.as_secs() as i64),
            maybe_text(qualified),
            maybe_text(database),
            maybe_text(table),
            maybe_text(index.and_then(LockedIndex::partition)),
            Datum::Null,
            maybe_text(index.and_then(LockedIndex::name)),
            Datum::text("RECORD"),
            Datum::UInt(waiter.id),
        ]);
        row.extend(transaction_columns(waiter));
        row.extend(lock_columns(waiter, wanted));
        row.push(Datum::UInt(blocker.id));
        row.extend(lock_columns(blocker, held));
        row.extend(transaction_columns(blocker));
        row.extend(kill_statements(blocker.connection_id));
        Some(row)
    });
    Ok(rows.collect())
}

/// A connection with the type of the metadata lock that it holds or requests.
type TableLockUse = (u64, &'static str);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TableWait {
    table: TableId,
    waiter: TableLockUse,
    blocker: TableLockUse,
}

/// Returns the connection that submitted a job, or 0 if the server did.
async fn job_connection(ctx: &SessionContext, id: i64) -> Result<u64> {
    let job = ctx.engine.ddl.job_details(id).await?;
    Ok(job
        .and_then(|job| job.session)
        .map_or(0, |session| session.connection_id))
}

/// Returns the holders of the table locks that prevent reading `table`, or writing to it.
async fn lock_holders(
    ctx: &SessionContext,
    view: &SchemaView,
    AwaitedTable { table, writes }: AwaitedTable,
) -> Result<Vec<TableLockUse>> {
    let mut holders = Vec::new();
    for lock in [view.lock(table), view.lock(ALL_TABLES)].into_iter().flatten() {
        for holder in &lock.holders {
            holders.push(match (holder, lock.mode) {
                (_, LockMode::Read) if !writes => continue,
                (LockHolder::Session(session), LockMode::Read) => (session.connection_id, "SHARED_READ_ONLY"),
                (LockHolder::Session(session), LockMode::Write) => {
                    (session.connection_id, "SHARED_NO_READ_WRITE")
                }
                (LockHolder::Job(id), LockMode::Read) => (job_connection(ctx, *id).await?, "SHARED_NO_WRITE"),
                (LockHolder::Job(id), LockMode::Write) => (job_connection(ctx, *id).await?, "EXCLUSIVE"),
            });
        }
    }
    Ok(holders)
}

/// Returns the waits of all schema changes, and those of this node's other statements.
async fn table_waits(ctx: &SessionContext, view: &SchemaView) -> Result<Vec<TableWait>> {
    let (mut waits, transactions) = (Vec::new(), ctx.engine.catalog.open_transactions());
    for row in ctx.engine.ddl.blockers().await? {
        let (table, connection) = (row.blocker.table_id, row.blocker.connection_id);
        // Connection 0 stands for a node that has not reported yet.
        if connection == 0 {
            continue;
        }
        let writes = transactions.iter().any(|open| {
            open.connection_id == connection
                && open
                    .tables
                    .iter()
                    .any(|used| used.table.id == table && used.written)
        });
        let holders = lock_holders(ctx, view, AwaitedTable { table, writes: true }).await?;
        let holder = holders.into_iter().find(|(holder, _)| *holder == connection);
        waits.push(TableWait {
            table,
            waiter: (job_connection(ctx, row.job_id).await?, "EXCLUSIVE"),
            blocker: holder.unwrap_or((connection, metadata_lock_type(writes))),
        });
    }
    for session in ctx.engine.sessions() {
        let Some(awaited) = *session.awaited_table.lock() else {
            continue;
        };
        let (table, waiter) = (awaited.table, (session.id, metadata_lock_type(awaited.writes)));
        let holders = lock_holders(ctx, view, awaited).await?.into_iter();
        waits.extend(holders.map(|blocker| TableWait {
            table,
            waiter,
            blocker,
        }));
    }
    waits.sort();
    waits.dedup();
    Ok(waits)
}

async fn table_lock_waits(ctx: &SessionContext) -> Result<Vec<Row>> {
    let view = ctx.schema();
    let waits = table_waits(ctx, &view).await?;
    let processes = ctx
        .cluster_processes(None)
        .await?
        .into_iter()
        .filter_map(|(_, process)| process);
    let processes: HashMap<u64, Process> = processes.map(|process| (process.id, process)).collect();
    let lock_columns = |(connection, lock_type): TableLockUse| {
        let process = processes.get(&connection);
        [
            Datum::UInt(connection),
            Datum::UInt(connection),
            maybe_text(process.map(|process| format!("{}@{}", process.user, process.host))),
            Datum::text(lock_type),
            Datum::text("TRANSACTION"),
        ]
    };
    let rows = waits.into_iter().map(
        |TableWait {
             table,
             waiter,
             blocker,
         }| {
            let process = processes.get(&waiter.0);
            let mut row = vec![
                maybe_text(view.schema_of(table).map(|schema| &schema.name.original)),
                maybe_text(view.table_by_id(table).map(|table| &table.name.original)),
            ];
            row.extend(lock_columns(waiter));
            row.extend([
                maybe_text(process.and_then(|process| process.statement.as_ref())),
                process.map_or(Datum::Null, |process| Datum::Int(process.seconds as i64)),
                NOT_MEASURED,
                NOT_MEASURED,
            ]);
            row.extend(lock_columns(blocker));
            row.extend(kill_statements(blocker.0));
            row
        },
    );
    Ok(rows.collect())
}
