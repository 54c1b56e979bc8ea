//! Predicts for EXPLAIN whether the connection's transaction allows coprocessor push-down.

use ilmenite_catalog::TableInfo;
use ilmenite_vars::Isolation;

use crate::context::SessionContext;

impl SessionContext {
    /// Returns whether a non-locking query could push down its scans of `table`, if it were the connection's
    /// next statement.
    pub fn would_push_down(&self, table: &TableInfo) -> bool {
        let env = self.statement_env();
        match &self.txn.open {
            Some(open) => {
                open.isolation != Isolation::Serializable
                    && env.may_push_down(table, open.txn.lock().as_ref())
            }
            // An autocommit read needs no read tracking at any isolation level.
            None => {
                let isolation = self.txn.next.isolation.unwrap_or(self.vars.isolation);
                (self.vars.autocommit || isolation != Isolation::Serializable)
                    && env.may_push_down(table, None)
            }
        }
    }
}
