//! Waits for a table that another session or job has locked.

use std::sync::Arc;

use ilmenite_catalog::{SchemaVersion, TableId};
use ilmenite_error::{Error, Result};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::context::SessionContext;
use crate::registry::{AwaitedTable, SessionEntry};

/// A wait for a table lock, with a single deadline across any number of schema changes.
pub(super) struct TableLockWait {
    changed: watch::Receiver<SchemaVersion>,
    until: Instant,
    /// The session, which shows the wait until this value is dropped.
    session: Option<Arc<SessionEntry>>,
}

impl TableLockWait {
    pub(super) fn begin(ctx: &SessionContext, table: TableId, writes: bool) -> Self {
        let mut limit = ctx.vars.table_lock_wait_timeout;
        if ctx.txn.uses_tables() {
            // This transaction already uses tables, so the holder of the table lock may itself be waiting for
            // it. Limit the wait to the row lock timeout, so that such a deadlock ends quickly.
            limit = limit.min(ctx.vars.lock_wait_timeout);
        }
        let mut changed = ctx.engine.catalog.changed();
        // The table lock may have been released before this code subscribed to schema changes, so make the
        // first wait return immediately.
        changed.mark_changed();
        let session = ctx.engine.registry.get(ctx.connection_id);
        if let Some(session) = &session {
            *session.awaited_table.lock() = Some(AwaitedTable { table, writes });
        }
        TableLockWait {
            session,
            changed,
            until: Instant::now() + limit,
        }
    }

    /// Waits for the next schema change. Fails with error 1205 on timeout, or with the stop reason if the
    /// statement is interrupted.
    pub(super) async fn until_changed(&mut self, ctx: &SessionContext) -> Result<()> {
        let since = Instant::now();
        let result = tokio::select! {
            biased;
            () = ctx.statement.cancel.cancelled() => Err(ctx.statement.stop_error()),
            changed = self.changed.changed() => changed.map_err(|_| Error::server_shutdown()),
            () = tokio::time::sleep_until(self.until) => Err(Error::lock_wait_timeout()),
        };
        ctx.txn.row_locks.count_wait(since);
        result
    }
}

impl Drop for TableLockWait {
    fn drop(&mut self) {
        if let Some(session) = &self.session {
            *session.awaited_table.lock() = None;
        }
    }
}
