//! Decides which rows the subqueries in SET, DO, CALL and a stored program's expressions lock.
//!
//! In MySQL, only a SELECT statement reads from the snapshot. A subquery in SET, IF, RETURN or a similar
//! statement reads the latest rows and locks them. Programs rely on that, for example a trigger that computes
//! `SET NEW.no = (SELECT MAX(no) + 1 …)`.

use ilmenite_plan::{LockMode, LockWait, ResolvedTable};
use ilmenite_planner::same_name;

use crate::context::SessionContext;

/// The tables whose rows a query locks although it has no locking clause.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ImplicitLocks {
    None,
    /// The tables that the running program also writes. A SELECT's functions read the others from its snapshot.
    WrittenTables,
    AllTables,
}

impl ImplicitLocks {
    pub(super) fn of(ctx: &SessionContext) -> Self {
        let state = &ctx.program_state;
        if !state.frame.is_in_expression {
            return ImplicitLocks::None;
        }
        // An autocommit statement releases the locks at its end, but it still waits for uncommitted rows.
        let is_autocommit = ctx.vars.autocommit && !ctx.txn.in_transaction();
        if (is_autocommit && ctx.is_nested()) || ctx.check_writable().is_err() {
            return ImplicitLocks::None;
        }
        match ctx.is_nested() && state.is_called_by_select {
            true => ImplicitLocks::WrittenTables,
            false => ImplicitLocks::AllTables,
        }
    }

    /// Returns the lock for the rows of `table`. It is exclusive if the program also writes the table, because
    /// two calls that both upgrade a shared lock would deadlock.
    pub(super) fn mode(self, ctx: &SessionContext, table: &ResolvedTable) -> Option<LockMode> {
        let layout = ctx.program_state.frame.layout.iter();
        let is_written = layout.flat_map(|layout| &layout.written_tables).any(|written| {
            let database = ctx.database_of(written);
            same_name(&written.name, &table.info.name.original)
                && database.is_ok_and(|database| same_name(database, &table.database))
        });
        let locks = self == ImplicitLocks::AllTables || (self == ImplicitLocks::WrittenTables && is_written);
        locks.then_some(LockMode {
            wait: LockWait::Wait,
            is_for_update: is_written,
            is_implicit: true,
        })
    }
}
