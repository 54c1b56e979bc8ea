//! Waits for a table that another session or job has locked.

use ilmenite_catalog::SchemaVersion;
use ilmenite_error::{Error, Result};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::context::SessionContext;

/// A wait for a table lock, with a single deadline across any number of schema changes.
pub(super) struct TableLockWait {
    changed: watch::Receiver<SchemaVersion>,
    until: Instant,
}

impl TableLockWait {
    pub(super) fn begin(ctx: &SessionContext) -> Self {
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
        TableLockWait {
            changed,
            until: Instant::now() + limit,
        }
    }

    /// Waits for the next schema change. Fails with error 1205 on timeout, or with the stop reason if the
    /// statement is interrupted.
    pub(super) async fn until_changed(&mut self, ctx: &SessionContext) -> Result<()> {
        tokio::select! {
            biased;
            () = ctx.statement.cancel.cancelled() => Err(ctx.statement.stop_error()),
            changed = self.changed.changed() => changed.map_err(|_| Error::server_shutdown()),
            () = tokio::time::sleep_until(self.until) => Err(Error::lock_wait_timeout()),
        }
    }
}
