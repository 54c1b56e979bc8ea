//! Plans statements against a schema that exists only in a preview.
//!
//! A simulating context takes no metadata locks. It runs only queries that read no stored table and have no
//! effect outside the context.
//!
//! - `hypothetical` plans one statement.
//! - `recorded` finds the effects of a schema change on the statements that clients have run.
//! - `constants` finds the errors of DML that do not depend on the stored rows.

mod constants;
mod hypothetical;
mod recorded;

use std::sync::Arc;

use ilmenite_auth::UserPrivileges;
use ilmenite_catalog::{Name, RoutineInfo, SchemaView, TableInfo, TableRef};
use ilmenite_error::{Error, Result};
use ilmenite_executor::scans_of;
use ilmenite_plan::PlannedStatement;

use crate::context::SessionContext;
use crate::table_stats_cache::CachedTableStats;

pub use constants::check_written_constants;
pub use hypothetical::{HypotheticalPlanner, rows_read};
pub use recorded::{RecordedStatement, RecordedStatements, StatementEffect};

impl SessionContext {
    /// Returns the schema in which the session's statements resolve names.
    pub fn schema(&self) -> Arc<SchemaView> {
        match &self.simulated_schema {
            Some(schema) => schema.clone(),
            None => self.engine.catalog.view(),
        }
    }

    /// Returns a context with a copy of this session's account and variables, which resolves names in `schema`.
    /// It is interrupted together with the current statement.
    pub fn simulating(&self, schema: Arc<SchemaView>) -> Box<SessionContext> {
        // The copy's transaction needs an id of its own, because it registers under that id.
        let (engine, id) = (self.engine.clone(), self.engine.next_connection_id());
        let privileges = UserPrivileges::clone(&self.privileges);
        let mut copy = Box::new(SessionContext::new(
            engine,
            id,
            self.user.clone(),
            self.host.clone(),
            privileges,
        ));
        copy.simulated_schema = Some(schema);
        copy.connection_id = self.connection_id;
        copy.database = self.database.clone();
        copy.vars = self.vars.clone();
        copy.user_vars = self.user_vars.clone();
        copy.memory = self.memory.clone();
        copy.switch_statement(self.statement.clone());
        copy
    }

    /// Returns a table's statistics for the planner. A simulated table gets those of the stored table with the
    /// same id, so that simulated definitions stay out of the node's cache.
    pub(crate) async fn table_stats(&self, table: &TableInfo) -> Result<CachedTableStats> {
        let engine = &self.engine;
        let is_simulated = self.simulated_schema.is_some();
        let view = is_simulated.then(|| engine.catalog.view());
        let stored = match view.as_ref().map(|view| view.table_by_id(table.id)) {
            None => table,
            Some(Some(stored)) => stored,
            Some(None) => {
                return Ok(CachedTableStats {
                    rows: 1.0,
                    partition_rows: None,
                    statistics: None,
                    expiry: None,
                });
            }
        };
        let mut stats = self
            .statement
            .until_stopped(engine.known_tables.get(&engine.store, stored))
            .await?;
        stats.rows = stats.rows.max(1.0);
        if is_simulated && !stored.physical_ids().eq(table.physical_ids()) {
            (stats.partition_rows, stats.statistics) = (None, None);
        }
        Ok(stats)
    }
}

/// Fails with error 1235 unless a simulating context may run the plan. Stored rows need not match the simulated
/// definitions, and a stored function may write.
pub(crate) fn check_runnable(planned: &PlannedStatement) -> Result<()> {
    match planned.writes() || planned.calls_stored_functions() || !scans_of(planned).is_empty() {
        true => Err(Error::not_supported_yet(
            "reading tables or calling stored functions in a preview",
        )),
        false => Ok(()),
    }
}

/// Returns the tables and views of `before`, with their databases, whose names refer to another definition or to
/// nothing in `after`.
pub fn changed_tables<'a>(before: &'a SchemaView, after: &SchemaView) -> Vec<(&'a Name, &'a TableRef)> {
    let all = before.schemas().flat_map(|schema| {
        before
            .tables(&schema.name.lower)
            .map(|table| (&schema.name, table))
    });
    let changed = all.filter(|(database, old)| {
        let new = after.table(&database.lower, &old.name.lower);
        !new.is_some_and(|new| Arc::ptr_eq(new, old) || new == *old)
    });
    changed.collect()
}

/// Returns the routines of `before`, with their databases, that `after` lacks.
pub fn dropped_routines<'a>(before: &'a SchemaView, after: &SchemaView) -> Vec<(&'a Name, &'a RoutineInfo)> {
    let all = before.schemas().flat_map(|schema| {
        before
            .routines(&schema.name.lower)
            .map(|routine| (&schema.name, &**routine))
    });
    all.filter(|(database, old)| {
        after
            .routine(&database.lower, old.kind, &old.name.lower)
            .is_none()
    })
    .collect()
}

/// Returns the names of the columns of `old` that `new` lacks.
pub fn missing_columns<'a>(old: &'a TableInfo, new: &'a TableInfo) -> impl Iterator<Item = &'a Name> {
    let names = old.public_columns().map(|column| &column.name);
    names.filter(|name| new.public_columns().all(|column| column.name.lower != name.lower))
}
