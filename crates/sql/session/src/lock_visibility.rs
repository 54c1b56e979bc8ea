//! Decides which details of a locked index a session may see.

use ilmenite_error::Error;
use ilmenite_plan::Privilege;

use crate::context::SessionContext;
use crate::row_locks::LockedIndex;

impl LockedIndex {
    /// Returns whether the user may see the index's keys, which consist of row values.
    pub fn is_readable_by(&self, ctx: &SessionContext) -> bool {
        let (grants, table) = (&ctx.privileges.grants, &self.table.name.original);
        self.schema
            .as_ref()
            .is_some_and(|schema| grants.has(Privilege::Select, schema, table))
    }
}

impl SessionContext {
    /// Names the table and index in error 1205 or 1213. Returns any other error unchanged.
    #[cold]
    pub fn name_conflict(&self, mut error: Error) -> Error {
        error.name_conflict(|at| Some(LockedIndex::in_catalog(&self.engine.catalog.view(), at)?.to_string()));
        error
    }
}
