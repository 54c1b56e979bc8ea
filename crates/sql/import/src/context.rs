//! The contexts in which an import's LOAD DATA statement is planned and evaluated. They are built from the
//! job's stored settings.

use std::sync::Arc;

use ilmenite_alter::ImportInto;
use ilmenite_base::clock;
use ilmenite_base::memory::MemoryTracker;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::Catalog;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{
    BuildOptions, EvalContext, Sequences, StatementFacts, UserLocks, UserNames, UserVariable, Variables,
};
use ilmenite_plan::{
    LoadPlan, Privilege, PrivilegeChecker, PrivilegeExtent, ResolvedTable, UsedVariables, VirtualTable,
};
use ilmenite_planner::{PlanContext, PlanEnv, PlanMode, plan_load, same_name};
use ilmenite_store::Timestamp;
use ilmenite_types::FieldType;
use ilmenite_vars::SessionVars;

use crate::settings::ImportReadSettings;

/// The node state that SET and default expressions can use in addition to the row: sequences, named locks,
/// variables and the server's version.
#[boxed_async]
pub trait ExpressionServices: Send + Sync + 'static {
    /// Returns access to sequences with the current privileges of `account`, which has the form `user@host`.
    async fn sequences(&self, account: &str) -> Result<Arc<dyn Sequences>>;

    fn locks(&self) -> Arc<dyn UserLocks>;

    /// Returns an ID that no connection uses. It identifies the holder of named locks.
    fn new_connection_id(&self) -> u64;

    /// Releases a holder's named locks without waiting for the store.
    fn abandon_locks(&self, connection_id: u64);

    /// Returns the type of a system variable, or error 1193 if the variable does not exist.
    fn variable_type(&self, name: &str) -> Result<FieldType>;

    /// Returns an empty set of user variables, together with the values of the `used` system variables.
    fn variables(&self, vars: &SessionVars, used: &UsedVariables) -> Result<Arc<dyn Variables>>;

    /// Returns the results of `VERSION()` and `tidb_version()`.
    fn versions(&self) -> (&'static str, &'static str);
}

/// The state for converting one part of a file. Named locks that its expressions have taken are released when
/// it is dropped, even if the conversion is cancelled.
pub(crate) struct ConversionContext<'a> {
    services: &'a dyn ExpressionServices,
    connection_id: u64,
    pub settings: ImportReadSettings,
    pub vars: SessionVars,
}

impl Drop for ConversionContext<'_> {
    fn drop(&mut self) {
        self.services.abandon_locks(self.connection_id);
    }
}

impl<'a> ConversionContext<'a> {
    /// Creates a context in which the variables of `settings` override those of `vars`.
    pub(crate) fn new(
        services: &'a dyn ExpressionServices,
        settings: ImportReadSettings,
        mut vars: SessionVars,
    ) -> Self {
        for (name, value) in &settings.variables {
            vars.set_by_name(name, value);
        }
        ConversionContext {
            services,
            connection_id: services.new_connection_id(),
            settings,
            vars,
        }
    }

    /// Plans the conversion of records to rows, and returns the plan with the context for evaluating it.
    pub(crate) async fn plan(
        &self,
        catalog: &Catalog,
        import: &ImportInto,
    ) -> Result<(LoadPlan, EvalContext)> {
        let target = TargetTable {
            table: resolve_target(catalog, import)?,
            services: self.services,
        };
        // Sequences are accessed with the privileges of the user who submitted the import. Other privileges
        // were checked at submission, but sequence privileges are checked only when a value is taken.
        let sequences = self.services.sequences(&self.settings.users[1]).await?;
        let eval = self.eval_context(&import.table.schema.original, sequences);
        let plan = self.bind(&target, &eval, catalog.store().timestamp().await?)?;
        Ok((plan, eval))
    }

    fn bind(&self, target: &TargetTable<'_>, eval: &EvalContext, read_ts: Timestamp) -> Result<LoadPlan> {
        let options = BuildOptions {
            copied_bytes: Default::default(),
            sql_mode: self.vars.sql_mode,
            database: eval.database.clone(),
            collation: self.vars.collation_connection,
            utf8mb4_collation: self.vars.utf8mb4_collation,
            div_precision_increment: self.vars.div_precision_increment,
            max_allowed_packet: self.vars.max_allowed_packet,
            memory: eval.memory.clone(),
        };
        let env = PlanEnv::new(target, options, eval.clone(), read_ts, PlanMode::default());
        let (plan, used) = plan_load(env, &self.settings.load)?;
        // Discard the warnings of planning, because they do not concern any row.
        eval.start_over();
        if used.any() {
            let variables = self.services.variables(&self.vars, &used)?;
            eval.variables.get_or_init(|| variables);
        }
        Ok(plan)
    }

    fn eval_context(&self, database: &str, sequences: Arc<dyn Sequences>) -> EvalContext {
        let vars = &self.vars;
        let memory = Arc::new(MemoryTracker::new(self.connection_id));
        memory.set_quota(vars.mem_quota_query_bytes);
        let [user, account, roles] = self.settings.users.clone();
        let (version, version_detail) = self.services.versions();
        EvalContext::new(StatementFacts {
            now_micros: match vars.fixed_timestamp {
                Some(seconds) => (seconds * 1e6).round() as i64,
                None => clock::wall_ms() as i64 * 1000,
            },
            time_zone: vars.time_zone.clone(),
            sql_mode: vars.sql_mode,
            writes: true,
            connection_id: self.connection_id,
            users: Arc::new(UserNames { user, account, roles }),
            database: Some(database.to_owned()),
            version,
            version_detail,
            row_count: 0,
            max_allowed_packet: vars.max_allowed_packet,
            group_concat_max_len: vars.group_concat_max_len,
            div_precision_increment: vars.div_precision_increment,
            default_week_format: vars.default_week_format,
            memory,
            locks: Some(self.services.locks()),
            sequences: Some(sequences),
            ..StatementFacts::default()
        })
    }

    /// Releases the named locks that expressions have taken, on all nodes.
    pub(crate) async fn release_locks(&self) -> Result<()> {
        self.services.locks().release_all(self.connection_id).await?;
        Ok(())
    }
}

/// Returns the import's target table, which may be a table that the import has yet to create. No metadata
/// lock is needed, because schema changes of the table wait for the import job.
pub(crate) fn resolve_target(catalog: &Catalog, import: &ImportInto) -> Result<ResolvedTable> {
    let (database, name) = (
        import.table.schema.original.as_str(),
        import.table.table.original.as_str(),
    );
    let view = catalog.view();
    let (database, info) = match (import.creates.as_deref(), view.table(database, name)) {
        (Some(created), _) => (database, Arc::new(created.clone())),
        (None, Some(table)) => {
            view.check_usable(table)?;
            let schema = view.schema(database);
            let stored_name = schema.map_or(database, |schema| schema.name.original.as_str());
            (stored_name, table.clone())
        }
        (None, None) => {
            view.check_absent(database)?;
            return Err(Error::no_such_table(database, name));
        }
    };
    Ok(ResolvedTable {
        database: database.into(),
        info,
        rows: 0.0,
        partition_rows: None,
        statistics: None,
        view: None,
    })
}

/// The planner's view of an import, in which only the target table exists.
struct TargetTable<'a> {
    table: ResolvedTable,
    services: &'a dyn ExpressionServices,
}

/// Every check succeeds, because the user's privileges were checked when the import was submitted.
impl PrivilegeChecker for TargetTable<'_> {
    fn check(&self, _: Privilege, _: &str, _: &str) -> Result<()> {
        Ok(())
    }

    fn extent(&self, _: Privilege, _: &str, _: &str) -> Result<PrivilegeExtent> {
        Ok(PrivilegeExtent::Table)
    }

    fn check_column(&self, _: Privilege, _: &str, _: &str, _: &str) -> Result<()> {
        Ok(())
    }

    fn check_routine(&self, _: Privilege, _: &str, _: ilmenite_catalog::RoutineKind, _: &str) -> Result<()> {
        Ok(())
    }

    fn user(&self) -> (&str, &str) {
        ("", "")
    }
}

impl PlanContext for TargetTable<'_> {
    fn database(&self) -> Option<&str> {
        Some(&self.table.database)
    }

    fn table(&self, database: &str, table: &str, _in_view: bool) -> Result<&ResolvedTable> {
        match same_name(database, &self.table.database) && same_name(table, &self.table.info.name.original) {
            true => Ok(&self.table),
            false => Err(Error::no_such_table(database, table)),
        }
    }

    fn privileges_in_views(&self) -> &dyn PrivilegeChecker {
        self
    }

    fn virtual_table(&self, _: &str, _: &str) -> Option<Arc<dyn VirtualTable>> {
        None
    }

    fn stored_function(&self, _: &str, name: &str) -> Result<Option<Arc<ilmenite_catalog::RoutineInfo>>> {
        Err(Error::not_supported_yet(format!(
            "{name}() in an import, which can call only built-in functions"
        )))
    }

    fn user_variable(&self, _: &str) -> Option<&UserVariable> {
        None
    }

    fn system_variable_type(&self, name: &str) -> Result<FieldType> {
        self.services.variable_type(name)
    }
}
