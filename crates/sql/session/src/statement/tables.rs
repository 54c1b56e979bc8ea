//! Resolves the tables that a statement uses against a schema version, pins their definitions with metadata
//! locks until the transaction ends, and loads their statistics.

mod related;

use std::sync::Arc;

use ilmenite_auth::UserPrivileges;
use ilmenite_catalog::{PinOutcome, TableRef};
use ilmenite_error::{Error, Result, code};
use ilmenite_expr::UserVariable;
use ilmenite_parser::sql::{self, Statement, Walk, walk_relations};
use ilmenite_plan::{
    PlannedStatement, PlannedStatementKind, Privilege, PrivilegeChecker, PrivilegeExtent, ResolvedTable,
    VirtualTable, virtual_schema,
};
use ilmenite_planner::{PlanContext, same_name};
use ilmenite_store::TxnMode;
use ilmenite_types::{Collation, FieldType};

use super::implicit_locks::ImplicitLocks;
use super::lock_wait::TableLockWait;
use super::views::ViewSource;
use crate::context::SessionContext;
use crate::statement_variables::variable_type;
use crate::table_stats_cache::EstimateExpiry;
use crate::txn;
use related::KeyChanges;

/// The tables that a statement's names resolve to.
#[derive(Debug, Default)]
pub struct StatementTables {
    tables: Vec<NamedTable>,
    /// The expiry of each row estimate that a cached plan depends on.
    pub(super) estimates: Vec<EstimateExpiry>,
    /// Whether a multi-table write has tables that it may only read, because of LOCK TABLES … READ.
    has_read_locked: bool,
    /// Whether the statement reads one of the `DICTIONARY_TABLES`.
    reads_dictionary: bool,
}

#[derive(Debug)]
pub struct NamedTable {
    pub database: String,
    pub name: String,
    pub access: Access,
    pub found: ResolvedTable,
}

/// How a statement uses a table: whether it writes to the table, and whether it reaches the table directly,
/// through a view or through a foreign key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Access {
    /// Whether the statement may write to the table or lock its rows.
    pub(crate) writes: bool,
    /// Whether the table is referenced by a view. Views never resolve names to the session's temporary
    /// tables.
    pub in_view: bool,
    /// Whether the table is included only because a foreign key links it to a written table.
    pub by_foreign_key: bool,
}

/// Returns the only table that a DML statement changes, or `None` if any table may be a target, as with a join.
fn only_target(statement: &Statement) -> Option<&sql::NamedTable> {
    let tables = match statement {
        Statement::Insert(insert) => return Some(&insert.table),
        Statement::Update(update) => &update.tables,
        Statement::Delete(delete) => &delete.tables,
        Statement::Query(_) => return None,
    };
    match &tables[..] {
        [sql::TableRef::Named(only)] => Some(only),
        _ => None,
    }
}

/// Returns the distinct (database, table) names in a syntax tree.
pub(super) fn names_in(tree: &dyn Walk, current: Option<&str>) -> Vec<(String, String)> {
    let mut names = Vec::new();
    add_names(tree, current, &mut names);
    names
}

fn add_names(tree: &dyn Walk, current: Option<&str>, names: &mut Vec<(String, String)>) {
    walk_relations(tree, &mut |named| {
        let table = &named.name.name;
        if let Some(database) = named.name.database.as_deref().or(current)
            && !names
                .iter()
                .any(|(d, t)| same_name(d, database) && same_name(t, table))
        {
            names.push((database.to_owned(), table.to_owned()));
        }
    });
}

/// The tables of `information_schema` that MySQL stores in InnoDB, so that reading them takes the snapshot.
const DICTIONARY_TABLES: [&str; 22] = [
    "CHARACTER_SETS",
    "CHECK_CONSTRAINTS",
    "COLLATIONS",
    "COLLATION_CHARACTER_SET_APPLICABILITY",
    "COLUMNS",
    "COLUMNS_EXTENSIONS",
    "COLUMN_STATISTICS",
    "EVENTS",
    "KEY_COLUMN_USAGE",
    "PARAMETERS",
    "PARTITIONS",
    "REFERENTIAL_CONSTRAINTS",
    "ROUTINES",
    "SCHEMATA",
    "STATISTICS",
    "ST_GEOMETRY_COLUMNS",
    "TABLES",
    "TABLE_CONSTRAINTS",
    "TRIGGERS",
    "VIEWS",
    "VIEW_ROUTINE_USAGE",
    "VIEW_TABLE_USAGE",
];

/// The maximum number of attempts to resolve a table whose definition keeps changing.
const RESOLVE_ATTEMPTS: usize = 8;

impl StatementTables {
    /// Resolves every table that `statement` names and pins its definition (takes a metadata lock) for the
    /// session's transaction. Names that are not tables, such as aliases and CTEs, are ignored; the binder
    /// reports missing tables later.
    pub async fn of(ctx: &SessionContext, statement: &Statement) -> Result<Self> {
        let current = ctx.database.as_deref();
        let mut names = Vec::new();
        // The tables that may be written or locked come first.
        let targets = only_target(statement).map(|target| {
            add_names(target, current, &mut names);
            names.len()
        });
        add_names(statement, current, &mut names);
        let changes = KeyChanges::for_statement(statement);
        let written = match statement {
            Statement::Query(query) if query.locks.is_empty() => Some(0),
            Statement::Query(_) => Some(names.len()),
            // Any table of a join can be a target.
            _ => targets.or((!ctx.table_locks.hold()).then_some(names.len())),
        };
        if let Some(written) = written {
            return StatementTables::named(ctx, names, written, changes).await;
        }
        // Only the plan tells which tables are the targets. See `check_targets_locked`.
        let is_read_locked = |(database, table): &(String, String)| {
            let refusal = ctx.table_locks.check(database, table, true);
            refusal.is_err_and(|error| error.code == code::table_not_locked_for_write)
        };
        names.sort_by_key(is_read_locked);
        let written = names.partition_point(|name| !is_read_locked(name));
        let has_read_locked = written < names.len();
        let tables = StatementTables::named(ctx, names, written, changes).await?;
        Ok(StatementTables {
            has_read_locked,
            ..tables
        })
    }

    /// Fails with error 1099 if the plan writes to a table that LOCK TABLES has locked for reading.
    pub(super) fn check_targets_locked(
        &self,
        ctx: &SessionContext,
        planned: &PlannedStatement,
    ) -> Result<()> {
        let targets = match &planned.kind {
            PlannedStatementKind::Update(plan) if self.has_read_locked => &plan.targets,
            PlannedStatementKind::Delete(plan) if self.has_read_locked => &plan.targets,
            _ => return Ok(()),
        };
        for target in targets.iter().map(|target| &target.table.info) {
            let is_target =
                |named: &NamedTable| named.found.info.id == target.id && !named.access.by_foreign_key;
            let is_writable = self.used().any(|named| is_target(named) && named.access.writes);
            if !is_writable && !ctx.temp_tables.has(target.id) {
                return Err(Error::table_not_locked_for_write(&target.name));
            }
        }
        Ok(())
    }

    /// Resolves and pins the statement's tables for reading only, in order to plan the statement without
    /// running it.
    pub async fn to_describe(ctx: &SessionContext, statement: &Statement) -> Result<Self> {
        StatementTables::named(
            ctx,
            names_in(statement, ctx.database.as_deref()),
            0,
            KeyChanges::Any,
        )
        .await
    }

    /// Resolves and pins the tables that a standalone expression references.
    pub(super) async fn of_expr(ctx: &SessionContext, expr: &sql::Expr) -> Result<Self> {
        StatementTables::named(ctx, names_in(expr, ctx.database.as_deref()), 0, KeyChanges::Any).await
    }

    async fn named(
        ctx: &SessionContext,
        names: Vec<(String, String)>,
        written: usize,
        changes: KeyChanges<'_>,
    ) -> Result<Self> {
        let mut tables = StatementTables::default();
        for (at, (database, table)) in names.into_iter().enumerate() {
            tables
                .add_with(ctx, &database, &table, at < written, changes)
                .await?;
        }
        Ok(tables)
    }

    /// Pins the named table's definition (takes a metadata lock) if the table exists, for writing if `writes`
    /// is set. A written table's foreign key parents and children are pinned too, so that the definitions
    /// used for constraint checks stay fixed until the transaction ends.
    pub async fn add(
        &mut self,
        ctx: &SessionContext,
        database: &str,
        table: &str,
        writes: bool,
    ) -> Result<()> {
        self.add_with(ctx, database, table, writes, KeyChanges::Any).await
    }

    async fn add_with(
        &mut self,
        ctx: &SessionContext,
        database: &str,
        table: &str,
        writes: bool,
        changes: KeyChanges<'_>,
    ) -> Result<()> {
        let first = self.tables.len();
        let access = |in_view| Access {
            writes,
            in_view,
            by_foreign_key: false,
        };
        let mut behind = self.add_one(ctx, database, table, access(false)).await?;
        // Add the tables that a view reads, recursively through nested views.
        while let Some((database, table)) = behind.pop() {
            let is_known = |named: &NamedTable| {
                named.access.in_view
                    && named.access.writes >= writes
                    && same_name(&named.database, &database)
                    && same_name(&named.name, &table)
            };
            if !self.tables.iter().any(is_known) {
                behind.extend(self.add_one(ctx, &database, &table, access(true)).await?);
            }
        }
        self.add_related_tables(ctx, first, changes).await
    }

    /// Resolves and pins one table. If the table is a view, returns the names of the tables that the view
    /// reads.
    async fn add_one(
        &mut self,
        ctx: &SessionContext,
        database: &str,
        table: &str,
        access: Access,
    ) -> Result<Vec<(String, String)>> {
        if let Some(schema) = virtual_schema(database) {
            self.reads_dictionary |= schema == "information_schema"
                && DICTIONARY_TABLES
                    .iter()
                    .any(|name| name.eq_ignore_ascii_case(table));
            return Ok(Vec::new());
        }
        if let Some(info) = ctx.temp_tables.find(database, table).filter(|_| !access.in_view) {
            ctx.temp_tables.check_whole(info.id, &ctx.engine.catalog).await?;
            let known = ctx.table_stats(info).await?;
            self.estimates.extend(known.expiry);
            let found = ResolvedTable {
                database: database.into(),
                info: info.clone(),
                rows: known.rows,
                partition_rows: known.partition_rows,
                statistics: known.statistics,
                view: None,
            };
            self.put(database.to_owned(), table.to_owned(), access, found);
            return Ok(Vec::new());
        }
        let (mut attempts, mut lock_wait) = (0, None);
        while attempts < RESOLVE_ATTEMPTS {
            let view = ctx.schema();
            let Some(found) = view.table(database, table) else {
                view.check_absent(database)?;
                return Ok(Vec::new());
            };
            if found.sequence.is_some() {
                return Err(Error::wrong_object(format!("{database}.{table}"), "BASE TABLE"));
            }
            if !access.by_foreign_key {
                ctx.check_own_locks(&view, database, found, access.writes)?;
            }
            let pinned = match ctx.simulated_schema {
                Some(_) => PinOutcome::As(found.clone()),
                None => ctx.txn.pin(&view, found.id, access.writes)?,
            };
            match pinned {
                PinOutcome::As(info) => {
                    let schema = view
                        .schema(database)
                        .map_or(database, |schema| schema.name.original.as_str());
                    let mut found = ResolvedTable {
                        database: schema.into(),
                        info,
                        rows: 0.0,
                        partition_rows: None,
                        statistics: None,
                        view: None,
                    };
                    let mut behind = Vec::new();
                    if let Some(view) = found.info.view.as_deref() {
                        let source = ViewSource {
                            database: schema,
                            view,
                        };
                        behind = source.names(ctx)?;
                        found.view = Some(Arc::new(source.for_use(ctx)?));
                    } else {
                        let known = ctx.table_stats(&found.info).await?;
                        (found.rows, found.statistics) = (known.rows, known.statistics);
                        found.partition_rows = known.partition_rows;
                        self.estimates.extend(known.expiry);
                    }
                    self.put(database.to_owned(), table.to_owned(), access, found);
                    return Ok(behind);
                }
                PinOutcome::Changed => attempts += 1,
                PinOutcome::Deadlocked => return Err(Error::deadlock()),
                PinOutcome::Locked => {
                    let wait =
                        lock_wait.get_or_insert_with(|| TableLockWait::begin(ctx, found.id, access.writes));
                    wait.until_changed(ctx).await?;
                }
            }
        }
        Err(Error::schema_changed())
    }

    /// Returns the earliest snapshot timestamp at which the statement can read its tables: the latest time at
    /// which any of them was created or had its rows rewritten. A pessimistic transaction reads written or
    /// locked tables, and checks foreign keys, at the latest version instead of its snapshot, so those tables
    /// are excluded.
    pub(super) fn rows_since(&self, mode: TxnMode) -> u64 {
        let by_snapshot = |named: &&NamedTable| {
            mode == TxnMode::Optimistic || !(named.access.writes || named.access.by_foreign_key)
        };
        let since = self
            .used()
            .filter(by_snapshot)
            .map(|named| named.found.info.rows_since);
        since.max().unwrap_or_default()
    }

    pub(super) fn put(&mut self, database: String, name: String, access: Access, found: ResolvedTable) {
        self.tables.push(NamedTable {
            database,
            name,
            access,
            found,
        });
    }

    /// Binds a name to a table that has not been created yet, shadowing any existing table of that name.
    pub fn put_new(&mut self, database: &str, info: TableRef) {
        let new = NamedTable {
            database: database.to_owned(),
            name: info.name.original.clone(),
            access: Access {
                writes: true,
                in_view: false,
                by_foreign_key: false,
            },
            found: ResolvedTable {
                database: database.into(),
                info,
                rows: 0.0,
                partition_rows: None,
                statistics: None,
                view: None,
            },
        };
        self.tables.insert(0, new);
    }

    /// Returns the resolved table with this name, or error 1146 if there is none.
    pub(super) fn find(&self, database: &str, table: &str, in_view: bool) -> Result<&ResolvedTable> {
        self.tables
            .iter()
            .filter(|named| named.access.in_view == in_view)
            .find(|named| same_name(&named.database, database) && same_name(&named.name, table))
            .map(|named| &named.found)
            .ok_or_else(|| Error::no_such_table(database, table))
    }

    /// Substitutes a hypothetical definition for the table with the same ID. Plans built afterwards must not
    /// be executed.
    pub fn suppose(&mut self, table: &TableRef) {
        for named in self
            .tables
            .iter_mut()
            .filter(|named| named.found.info.id == table.id)
        {
            named.found.info = table.clone();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    /// Returns the kind of transaction access that is needed to read these tables.
    pub(super) fn to_read(&self, ctx: &SessionContext) -> txn::statement::Access {
        // An autocommit statement has no later reads, and must not depend on the store for a timestamp.
        let takes_snapshot = self.reads_dictionary && (ctx.txn.in_transaction() || !ctx.vars.autocommit);
        match self.is_empty() && !takes_snapshot {
            true => txn::statement::Access::Nothing,
            false => txn::statement::Access::Read,
        }
    }

    /// Iterates over all resolved tables.
    pub fn used(&self) -> impl Iterator<Item = &NamedTable> {
        self.tables.iter()
    }
}

/// The planner's view of the session and of the statement's tables.
pub struct PlanView<'a> {
    pub(crate) ctx: &'a SessionContext,
    pub(crate) tables: &'a StatementTables,
    /// The default database for unqualified table names.
    pub(crate) database: Option<&'a str>,
    pub(crate) rights: &'a UserPrivileges,
    /// Whether the query being planned is a view's definition.
    pub(crate) of_view: bool,
}

impl<'a> PlanView<'a> {
    pub fn new(ctx: &'a SessionContext, tables: &'a StatementTables) -> Self {
        PlanView {
            ctx,
            tables,
            database: ctx.database.as_deref(),
            rights: &ctx.privileges,
            of_view: false,
        }
    }
}

impl PlanView<'_> {
    /// Returns whether the name refers to one of the session's temporary tables, on which the session has all
    /// privileges.
    fn is_own(&self, database: &str, table: &str) -> bool {
        // A name in a virtual schema never refers to a temporary table.
        !self.of_view
            && self.ctx.temp_tables.find(database, table).is_some()
            && virtual_schema(database).is_none()
    }
}

impl PrivilegeChecker for PlanView<'_> {
    fn check(&self, privilege: Privilege, database: &str, table: &str) -> Result<()> {
        if self.is_own(database, table) {
            return Ok(());
        }
        PrivilegeChecker::check(self.rights, privilege, database, table)
    }

    fn extent(&self, privilege: Privilege, database: &str, table: &str) -> Result<PrivilegeExtent> {
        if self.is_own(database, table) {
            return Ok(PrivilegeExtent::Table);
        }
        self.rights.extent(privilege, database, table)
    }

    fn check_column(&self, privilege: Privilege, database: &str, table: &str, column: &str) -> Result<()> {
        self.rights.check_column(privilege, database, table, column)
    }

    fn check_routine(
        &self,
        privilege: Privilege,
        database: &str,
        kind: ilmenite_catalog::RoutineKind,
        name: &str,
    ) -> Result<()> {
        self.rights.check_routine(privilege, database, kind, name)
    }

    fn user(&self) -> (&str, &str) {
        (&self.ctx.user, &self.ctx.host)
    }
}

impl PlanContext for PlanView<'_> {
    fn switches(&self) -> ilmenite_planner::OptimizerSwitches {
        self.ctx.vars.switches
    }

    fn has_coprocessor(&self) -> bool {
        self.ctx.engine.store.coprocessor().is_some()
    }

    fn database(&self) -> Option<&str> {
        self.database
    }

    fn table(&self, database: &str, table: &str, in_view: bool) -> Result<&ResolvedTable> {
        // Under LOCK TABLES, a missing table is reported as not locked, as in MySQL.
        self.tables
            .find(database, table, in_view || self.of_view)
            .or_else(|missing| {
                self.ctx
                    .table_locks
                    .check(database, table, false)
                    .and(Err(missing))
            })
    }

    fn privileges_in_views(&self) -> &dyn PrivilegeChecker {
        self.rights
    }

    fn virtual_table(&self, database: &str, table: &str) -> Option<Arc<dyn VirtualTable>> {
        self.ctx.engine.virtual_tables.resolve(database, table)
    }

    fn has_sequence(&self, database: &str, name: &str) -> bool {
        let view = self.ctx.schema();
        view.table(database, name)
            .is_some_and(|table| table.sequence.is_some())
    }

    fn stored_function(
        &self,
        database: &str,
        name: &str,
    ) -> Result<Option<Arc<ilmenite_catalog::RoutineInfo>>> {
        let view = self.ctx.schema();
        Ok(view
            .routine(database, ilmenite_catalog::RoutineKind::Function, name)
            .cloned())
    }

    fn user_variable(&self, name: &str) -> Option<&UserVariable> {
        self.ctx.user_vars.get(name)
    }

    fn parameter_collation(&self, parameter: usize) -> Option<Collation> {
        let known = &self.ctx.param_collations;
        let found = known.binary_search_by_key(&parameter, |(at, _)| *at);
        found.ok().map(|at| known[at].1)
    }

    fn program_variable(&self, row: Option<&str>, name: &str) -> Result<Option<(usize, &FieldType)>> {
        let found = self.ctx.program_state.frame.find(row, name);
        match found.filter(|_| !self.of_view) {
            Some((at, slot)) => slot
                .read_error
                .clone()
                .map_or(Ok(Some((at, &slot.field_type))), Err),
            None => Ok(None),
        }
    }

    fn is_serializable(&self) -> bool {
        self.ctx.txn.locks_plain_reads()
    }

    fn implicit_lock(&self, table: &ResolvedTable) -> Option<ilmenite_plan::LockMode> {
        ImplicitLocks::of(self.ctx).mode(self.ctx, table)
    }

    fn system_variable_type(&self, name: &str) -> Result<FieldType> {
        variable_type(name)
    }
}
