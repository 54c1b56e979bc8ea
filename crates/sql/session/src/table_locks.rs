//! Locks of whole tables, as sessions ask for them: LOCK TABLES, FLUSH TABLES WITH READ LOCK, `read_only`. They hold on all
//! nodes, since they are of the schema: each is a job like a schema change, and waits for transactions as one does.

mod held;
mod release;

use std::collections::BTreeSet;
use std::time::Duration;

use ilmenite_catalog::{ALL_TABLES, LockMode, ReadOnly, SchemaView, TableId, TableInfo};
use ilmenite_ddl::{DdlStatement, TableName};
use ilmenite_error::{Error, Result};
use ilmenite_parser::TableName as ParsedName;
use ilmenite_planner::{Privilege, same_name, virtual_schema};
use tokio_util::sync::CancellationToken;

use crate::context::SessionContext;
use crate::ddl_translate::submit_and_wait;
use crate::statement::ViewSource;
pub(crate) use held::{TableLocks, renames_of};
use release::release;
pub(crate) use release::release_abandoned;

/// How long the end of a connection waits for its locks to go.
const RELEASE_TIME: Duration = Duration::from_secs(5);

impl SessionContext {
    /// May the session use a table so, for what it has locked itself? 1100 also when it holds nothing any more: its node was
    /// taken for dead, and others went on.
    pub(crate) fn check_own_locks(
        &self,
        view: &SchemaView,
        database: &str,
        table: &TableInfo,
        writes: bool,
    ) -> Result<()> {
        let own = &self.table_locks;
        if own.tables.is_none() && !own.all {
            return Ok(());
        }
        let name = &table.name.original;
        own.check(database, name, writes)?;
        let session = self.txn.session_id();
        let holds = |id: TableId| {
            view.lock(id)
                .is_some_and(|lock| lock.is_held_by_session(&session))
        };
        if (own.all && !holds(ALL_TABLES)) || (own.tables.is_some() && !holds(table.id)) {
            return Err(Error::table_not_locked(name));
        }
        Ok(())
    }
}

/// FLUSH TABLES … WITH READ LOCK.
pub(crate) async fn flush(ctx: &mut SessionContext, tables: &[ParsedName]) -> Result<()> {
    if tables.is_empty() {
        return lock_all_tables(ctx).await;
    }
    ctx.check(Privilege::Reload, "", "")?;
    let tables: Vec<_> = tables.iter().map(|table| (table.clone(), false)).collect();
    lock_tables(ctx, &tables).await
}

/// LOCK TABLES, FLUSH TABLES … WITH READ LOCK: lets go of what was locked before.
pub(crate) async fn lock_tables(ctx: &mut SessionContext, tables: &[(ParsedName, bool)]) -> Result<()> {
    let mut named = Vec::with_capacity(tables.len());
    for (table, write) in tables {
        let database = ctx.database_of(table)?;
        if ctx.own_tables.find(database, &table.name).is_some() {
            // Nobody else has it.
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
    ctx.txn.commit().await?;
    unlock(ctx, false).await?;
    // Tables that the server makes up change under nobody's hands.
    let stored = named
        .iter()
        .filter(|(database, ..)| virtual_schema(database).is_none());
    let mut stored: Vec<_> = stored
        .map(|(database, table, mode)| (TableName::new(database, table), *mode))
        .collect();
    stored.extend(cascaded(&ctx.engine.catalog.view(), &stored));
    if !stored.is_empty() {
        submit_and_wait(ctx, DdlStatement::LockTables { tables: stored }).await?;
    }
    ctx.table_locks.tables = Some(named);
    Ok(())
}

/// The tables whose rows change with those of one that is locked for writing: nobody else may count on them meanwhile.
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

/// What a view reads is locked with it.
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

/// FLUSH TABLES WITH READ LOCK.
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

/// UNLOCK TABLES. It commits only what ran under locks.
pub(crate) async fn unlock_tables(ctx: &mut SessionContext) -> Result<()> {
    if ctx.table_locks.tables.is_some() {
        ctx.txn.commit().await?;
    }
    unlock(ctx, true).await
}

/// Lets go of what LOCK TABLES took; `all`: of FLUSH TABLES WITH READ LOCK, too.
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

/// The session ends, and what it held is free: soon after, should this fail.
pub(crate) async fn abandon(ctx: &mut SessionContext) {
    let held = std::mem::take(&mut ctx.table_locks);
    if held.tables.is_none() && !held.all {
        return;
    }
    let engine = &ctx.engine;
    let released = async {
        let job = release(engine, ctx.txn.session_id()).await?;
        // Another session may have the same connection next.
        let stop = CancellationToken::new();
        drop(tokio::time::timeout(RELEASE_TIME, engine.ddl.wait(job, &stop)).await);
        Ok::<_, Error>(())
    };
    if let Err(e) = released.await {
        tracing::warn!(connection = ctx.connection_id, error = %e, "freeing locked tables failed; tried again later");
    }
}

/// SET GLOBAL read_only, super_read_only: waits for whoever writes, and from then on nobody may on any node.
pub(crate) async fn set_read_only(ctx: &mut SessionContext, of_everybody: bool, on: bool) -> Result<()> {
    if ctx.table_locks.tables.is_some() || ctx.txn.in_transaction() {
        return Err(Error::lock_or_active_transaction());
    }
    ctx.engine.catalog.refresh().await?;
    let now = ctx.engine.catalog.view().read_only();
    // The one brings the other along.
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
