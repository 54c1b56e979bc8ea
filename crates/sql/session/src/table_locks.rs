//! A session's table locks, against which its statements are checked. The statements that acquire the locks
//! are in `ilmenite_frontend`.
//!
//! - `held` records the locks that a session holds.
//! - `release` releases the locks of sessions that have ended.

pub(crate) mod held;
pub(crate) mod release;

use ilmenite_catalog::{ALL_TABLES, SchemaView, TableId, TableInfo};
use ilmenite_error::{Error, Result};

use crate::context::SessionContext;

pub use held::renames_of;
pub use release::release;

impl SessionContext {
    /// Checks that the session's own table locks allow this access. Also fails with error 1100 if the session
    /// has lost its locks because its node was considered dead.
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
