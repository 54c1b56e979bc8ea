//! Table-level locks: LOCK TABLES, FLUSH TABLES WITH READ LOCK and `read_only`. The locks apply on all nodes
//! because they are stored in the schema. Each is acquired by a job that waits for open transactions, like a
//! schema change.

mod implicit;

use std::collections::BTreeSet;
use std::time::Duration;

use ilmenite_alter::{DdlStatement, TableName};
use ilmenite_catalog::{LockMode, ReadOnly, SchemaView};
use ilmenite_error::{Error, Result};
use ilmenite_parser::TableName as ParsedName;
use ilmenite_plan::{Privilege, virtual_schema};
use ilmenite_planner::same_name;
use ilmenite_session::SessionContext;
use ilmenite_session::statement::ViewSource;
use ilmenite_session::table_locks::release;
use tokio_util::sync::CancellationToken;

use crate::schema_change::submit_and_wait;

/// The maximum time that a closing connection waits for its table locks to be released.
const RELEASE_TIME: Duration = Duration::from_secs(5);

/// Runs FLUSH TABLES … WITH READ LOCK, with or without a list of tables.
pub(crate) async fn flush(ctx: &mut SessionContext, tables: &[ParsedName]) -> Result<()> {
    if tables.is_empty() {
        return lock_all_tables(ctx).await;
    }
    ctx.check(Privilege::Reload, "", "")?;
    let tables: Vec<_> = tables.iter().map(|table| (table.clone(), false)).collect();
    lock_tables(ctx, &tables).await
}

/// Locks tables for LOCK TABLES or FLUSH TABLES … WITH READ LOCK, after releasing the session's previous
/// table locks.
pub(crate) async fn lock_tables(ctx: &mut SessionContext, tables: &[(ParsedName, bool)]) -> Result<()> {
    let mut named = Vec::with_capacity(tables.len());
    for (table, write) in tables {
        let database = ctx.database_of(table)?;
        if ctx.temp_tables.find(database, &table.name).is_some() {
            // A temporary table needs no lock, because no other session can access it.
            continue;
        }
        ctx.check(Privilege::LockTables, database, "")?;
        ctx.check(Privilege::Select, database, &table.name)?;
        let mode = if *write { LockMode::Write } else { LockMode::Read };
        if ctx.table_locks.all && *write {
            return Err(Error::cant_update_with_read_lock());
        }
        named.push((database.to_owned(), table.name.clone(), mode));
        named.extend(behind(ctx, database, &table.name, mode)?);
    }
    implicit::add_tables_of_triggers(ctx, &mut named)?;
    ctx.txn.commit().await?;
    unlock(ctx, false).await?;
    // Virtual tables need no lock, because no session can modify them.
    let stored = named
        .iter()
        .filter(|(database, ..)| virtual_schema(database).is_none());
    let mut stored: Vec<_> = stored
        .map(|(database, table, mode)| (TableName::new(database, table), *mode))
        .collect();
    for (child, mode) in cascaded(&ctx.engine.catalog.view(), &stored) {
        named.push((child.schema.original.clone(), child.table.original.clone(), mode));
        stored.push((child, mode));
    }
    if !stored.is_empty() {
        submit_and_wait(ctx, DdlStatement::LockTables { tables: stored }).await?;
    }
    ctx.table_locks.tables = Some(named);
    Ok(())
}

/// Returns the tables that foreign key cascades from write-locked tables can modify. These tables must be
/// write-locked too, because otherwise a cascade could change a table that another session has locked.
fn cascaded(view: &SchemaView, tables: &[(TableName, LockMode)]) -> Vec<(TableName, LockMode)> {
    let written = tables.iter().filter(|(_, mode)| *mode == LockMode::Write);
    let mut open =
        Vec::from_iter(written.filter_map(|(name, _)| view.table(&name.schema.lower, &name.table.lower)));
    let (mut known, mut found) = (BTreeSet::from_iter(open.iter().map(|table| table.id)), Vec::new());
    while let Some(table) = open.pop() {
        for referral in &table.foreign_keys.referred_by {
            let id = referral.child.table;
            if (referral.on_delete.changes_rows() || referral.on_update.changes_rows())
                && known.insert(id)
                && let Some((schema, child)) = view.schema_of(id).zip(view.table_by_id(id))
            {
                found.push((
                    TableName::new(&schema.name.original, &child.name.original),
                    LockMode::Write,
                ));
                open.push(child);
            }
        }
    }
    found
}

/// Returns the tables that a view reads, recursively. They are locked together with the view.
fn behind(
    ctx: &SessionContext,
    database: &str,
    table: &str,
    mode: LockMode,
) -> Result<Vec<(String, String, LockMode)>> {
    let schema = ctx.engine.catalog.view();
    let mut found: Vec<(String, String, LockMode)> = Vec::new();
    let mut views = vec![(database.to_owned(), table.to_owned())];
    while let Some((database, table)) = views.pop() {
        let Some(table) = schema.table(&database, &table) else {
            continue;
        };
        let Some(view) = table.view.as_deref() else {
            continue;
        };
        let source = ViewSource {
            database: &database,
            view,
        };
        for (database, table) in source.names(ctx)? {
            let known = found
                .iter()
                .any(|(d, t, _)| same_name(d, &database) && same_name(t, &table));
            if !known && schema.table(&database, &table).is_some() {
                found.push((database.clone(), table.clone(), mode));
                views.push((database, table));
            }
        }
    }
    Ok(found)
}

/// Acquires the global read lock (FLUSH TABLES WITH READ LOCK).
async fn lock_all_tables(ctx: &mut SessionContext) -> Result<()> {
    ctx.check(Privilege::Reload, "", "")?;
    if ctx.table_locks.tables.is_some() {
        return Err(Error::lock_or_active_transaction());
    }
    ctx.txn.commit().await?;
    if !ctx.table_locks.all {
        submit_and_wait(ctx, DdlStatement::LockAllTables).await?;
        ctx.table_locks.all = true;
    }
    Ok(())
}

/// Runs UNLOCK TABLES. It commits the open transaction only if LOCK TABLES is in effect.
pub(crate) async fn unlock_tables(ctx: &mut SessionContext) -> Result<()> {
    if ctx.table_locks.tables.is_some() {
        ctx.txn.commit().await?;
    }
    unlock(ctx, true).await
}

/// Releases the locks taken by LOCK TABLES. If `all` is set, also releases the global read lock.
pub(crate) async fn unlock(ctx: &mut SessionContext, all: bool) -> Result<()> {
    let held = &ctx.table_locks;
    if held.tables.is_none() && !(all && held.all) {
        return Ok(());
    }
    let session = ctx.txn.session_id();
    submit_and_wait(ctx, DdlStatement::UnlockTables { session, all }).await?;
    ctx.table_locks.tables = None;
    ctx.table_locks.all &= !all;
    Ok(())
}

/// Releases the table locks of a closing session. If this fails, a background task releases them soon
/// afterwards.
pub(crate) async fn abandon(ctx: &mut SessionContext) {
    let held = std::mem::take(&mut ctx.table_locks);
    if held.tables.is_none() && !held.all {
        return;
    }
    let engine = &ctx.engine;
    let released = async {
        let job = release(engine, ctx.txn.session_id()).await?;
        // Wait until the table locks are released. They are held under the connection ID, which a new session
        // on the same connection may reuse.
        let stop = CancellationToken::new();
        drop(tokio::time::timeout(RELEASE_TIME, engine.ddl.wait(job, &stop)).await);
        Ok::<_, Error>(())
    };
    if let Err(e) = released.await {
        tracing::warn!(connection = ctx.connection_id, error = %e, "cannot unlock the tables of a closing session; will retry later");
    }
}

/// Sets `read_only`, or `super_read_only` if `of_everybody` is set. Enabling either waits for transactions
/// that are writing, and then rejects writes on all nodes.
pub(crate) async fn set_read_only(ctx: &mut SessionContext, of_everybody: bool, on: bool) -> Result<()> {
    if ctx.table_locks.tables.is_some() || ctx.txn.in_transaction() {
        return Err(Error::lock_or_active_transaction());
    }
    ctx.engine.catalog.refresh().await?;
    let now = ctx.engine.catalog.view().read_only();
    // Enabling `super_read_only` also enables `read_only`, and disabling `read_only` also disables
    // `super_read_only`.
    let read_only = match (of_everybody, on) {
        (true, true) => ReadOnly::Everybody,
        (true, false) => now.min(ReadOnly::Users),
        (false, true) => now.max(ReadOnly::Users),
        (false, false) => ReadOnly::Off,
    };
    if read_only == now {
        return Ok(());
    }
    submit_and_wait(ctx, DdlStatement::SetReadOnly { read_only }).await
}
