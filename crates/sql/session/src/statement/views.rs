//! View resolution: the tables that a view reads, the privileges with which it reads them, and its current
//! columns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ilmenite_auth::UserPrivileges;
use ilmenite_catalog::{ColumnInfo, Definer, Name, SchemaView, TableInfo, TableRef, ViewInfo, ViewSecurity};
use ilmenite_error::{Error, Result, code};
use ilmenite_expr::SqlMode;
use ilmenite_parser::sql::{self, Query, Statement};
use ilmenite_parser::{LexMode, Statement as Parsed, Statements};
use ilmenite_plan::{PlannedStatement, ResolvedTable, ResolvedView};
use ilmenite_planner::{PlanEnv, PlanMode, is_updatable, same_name, view_options};
use ilmenite_store::Timestamp;
use ilmenite_types::FieldFlags;

use super::eval_context::{build_options, eval_context};
use super::result_columns::column_definitions;
use super::tables::{Access, PlanView, StatementTables, names_in};
use crate::context::SessionContext;
use crate::roles::definer_privileges;

/// The `sql_mode` bits that affect how a view's text is parsed.
pub const TEXT_MODES: u64 = SqlMode::ANSI_QUOTES
    | SqlMode::NO_BACKSLASH_ESCAPES
    | SqlMode::PIPES_AS_CONCAT
    | SqlMode::REAL_AS_FLOAT
    | SqlMode::HIGH_NOT_PRECEDENCE;

/// Returns the view's parsed query.
pub(super) fn statements(ctx: &SessionContext, view: &ViewInfo) -> Result<Arc<Statements>> {
    let mode = LexMode::of_sql_mode(view.sql_mode);
    ctx.engine.parses.parse(view.select.as_bytes(), mode, &ctx.memory)
}

pub(super) fn query_of(statements: &Statements) -> Result<&Statement> {
    match statements.first().map(|parsed| &parsed.statement) {
        Some(Parsed::Query(query)) => Ok(query),
        _ => Err(Error::bug("the view's definition is not a query")),
    }
}

impl ViewSource<'_> {
    /// Returns the (database, table) names that the view's query references.
    pub fn names(&self, ctx: &SessionContext) -> Result<Vec<(String, String)>> {
        let statements = statements(ctx, self.view)?;
        Ok(names_in(query_of(&statements)?, Some(self.database)))
    }

    /// Returns the view's query and privileges for use in a statement. Fails with error 1449 if the definer's
    /// account no longer exists.
    pub(super) fn for_use(&self, ctx: &SessionContext) -> Result<ResolvedView> {
        let definer = &self.view.definer;
        let own = &ctx.privileges;
        let rights: Option<Arc<UserPrivileges>> = match self.view.security {
            ViewSecurity::Invoker => None,
            ViewSecurity::Definer if own.user == definer.user && own.account_host == definer.host => {
                Some(own.clone())
            }
            ViewSecurity::Definer => Some(ctx.definer_privileges(definer)?),
        };
        Ok(ResolvedView {
            statements: statements(ctx, self.view)?,
            rights: rights.map(|rights| rights as _),
        })
    }
}

/// A view and the database that contains it.
#[derive(Clone, Copy)]
pub struct ViewSource<'a> {
    pub database: &'a str,
    pub view: &'a ViewInfo,
}

impl SessionContext {
    /// Returns the privileges with which a view or stored program of this definer runs. Fails with error 1449
    /// if the account does not exist.
    pub fn definer_privileges(&self, definer: &Definer) -> Result<Arc<UserPrivileges>> {
        let (user, host) = (&definer.user, &definer.host);
        let privileges = definer_privileges(&self.engine.globals, &self.engine.accounts(), user, host);
        privileges
            .map(Arc::new)
            .ok_or_else(|| Error::no_such_definer(user, host))
    }

    /// Returns the view as a table whose columns are derived from the current schema. Fails with error 1356
    /// if the view is no longer valid.
    pub fn described_view(&self, database: &str, table: &TableInfo) -> Result<TableRef> {
        described_view(self, database, table)
    }

    /// Returns the ids of the stored functions that a view calls. Fails if the view is no longer valid.
    pub fn functions_of_view(&self, database: &str, table: &TableInfo) -> Result<BTreeSet<i64>> {
        let Some(view) = &table.view else {
            return Ok(BTreeSet::new());
        };
        let (planned, _) = describe(self, table, ViewSource { database, view })?;
        Ok(planned.variables.functions.iter().map(|call| call.id).collect())
    }

    /// Returns whether rows can be modified through the view.
    pub fn is_view_updatable(&self, database: &str, view: &ViewInfo) -> Result<bool> {
        is_view_updatable(self, ViewSource { database, view })
    }
}

/// Returns the view as a table whose columns are derived from the current schema. Fails with error 1356 if
/// the view is no longer valid.
fn described_view(ctx: &SessionContext, database: &str, table: &TableInfo) -> Result<TableRef> {
    let name = format!("{database}.{}", table.name);
    let Some(view) = &table.view else {
        return Err(Error::bug(format!("{name} is not a view")));
    };
    let source = ViewSource { database, view };
    let (planned, tables) = describe(ctx, table, source).map_err(|error| match error.code {
        code::query_interrupted => error,
        _ => Error::view_invalid(&name),
    })?;
    let names = table.columns.iter().map(|column| column.name.clone());
    let columns = view_columns(&planned, &tables, names)?;
    if columns.len() != table.columns.len() {
        return Err(Error::view_invalid(name));
    }
    let mut table = table.clone();
    table.columns = columns;
    Ok(Arc::new(table))
}

/// Plans the view's query against the current schema, with all privileges.
pub(super) fn describe(
    ctx: &SessionContext,
    table: &TableInfo,
    source: ViewSource<'_>,
) -> Result<(PlannedStatement, StatementTables)> {
    let schema = ctx.schema();
    let tables = StatementTables::unpinned(ctx, &schema, source)?;
    let rights = UserPrivileges::internal();
    let view = PlanView {
        ctx,
        tables: &tables,
        database: Some(source.database),
        rights: &rights,
        of_view: true,
    };
    let mode = PlanMode {
        describing: true,
        ..PlanMode::default()
    };
    let eval = eval_context(ctx, false, &[]);
    let options = view_options(table, build_options(ctx));
    let mut env = PlanEnv::new(&view, options, eval, Timestamp::MAX, mode);
    env.described_view = Some(source.view);
    let statements = statements(ctx, source.view)?;
    let planned = ilmenite_planner::plan(env, query_of(&statements)?)?;
    Ok((planned, tables))
}

/// Derives a view's column definitions from its query's result.
pub fn view_columns(
    planned: &PlannedStatement,
    tables: &StatementTables,
    names: impl IntoIterator<Item = Name>,
) -> Result<Vec<ColumnInfo>> {
    let mut columns = column_definitions(planned, tables)?;
    for (column, name) in columns.iter_mut().zip(names) {
        column.name = name;
        column.comment.clear();
        column.field_type.flags.set(FieldFlags::ON_UPDATE_NOW, false);
    }
    Ok(columns)
}

/// Returns whether rows can be modified through the view.
fn is_view_updatable(ctx: &SessionContext, source: ViewSource<'_>) -> Result<bool> {
    let statements = statements(ctx, source.view)?;
    let Statement::Query(query) = query_of(&statements)? else {
        return Ok(false);
    };
    updatable(ctx, source, query, 0)
}

/// The maximum depth of nested views that is followed when checking whether a view is updatable.
const MAX_VIEWS: usize = 60;

fn updatable(ctx: &SessionContext, source: ViewSource<'_>, query: &Query, depth: usize) -> Result<bool> {
    let Some(from) = is_updatable(query, source.view.algorithm).filter(|_| depth < MAX_VIEWS) else {
        return Ok(false);
    };
    let schema = ctx.schema();
    for named in sql::TableRef::named_tables(from) {
        let database = named.name.database.as_deref().unwrap_or(source.database);
        let found = match schema.table(database, &named.name.name) {
            None => false,
            Some(table) => match &table.view {
                None => true,
                Some(view) => {
                    let statements = statements(ctx, view)?;
                    match query_of(&statements)? {
                        Statement::Query(query) => {
                            updatable(ctx, ViewSource { database, view }, query, depth + 1)?
                        }
                        _ => false,
                    }
                }
            },
        };
        if found {
            return Ok(true);
        }
    }
    Ok(false)
}

impl StatementTables {
    /// Resolves the tables that a view reads, including through nested views, in the given schema version. It
    /// neither waits for locks nor pins the tables.
    fn unpinned(ctx: &SessionContext, schema: &SchemaView, source: ViewSource<'_>) -> Result<Self> {
        let mut tables = StatementTables::default();
        let mut names = source.names(ctx)?;
        while let Some((database, name)) = names.pop() {
            if tables.find(&database, &name, true).is_ok() {
                continue;
            }
            let Some(info) = schema.table(&database, &name) else {
                continue;
            };
            let view = match &info.view {
                Some(view) => {
                    let source = ViewSource {
                        database: &database,
                        view,
                    };
                    names.extend(source.names(ctx)?);
                    let statements = statements(ctx, view)?;
                    Some(Arc::new(ResolvedView {
                        statements,
                        rights: None,
                    }))
                }
                None => None,
            };
            let found = ResolvedTable {
                database: database.as_str().into(),
                info: info.clone(),
                rows: 0.0,
                partition_rows: None,
                statistics: None,
                view,
            };
            tables.put(
                database,
                name,
                Access {
                    writes: false,
                    in_view: true,
                    by_foreign_key: false,
                },
                found,
            );
        }
        Ok(tables)
    }

    /// Returns the column names of each table, keyed by lowercase `database.table`. See
    /// `ViewInfo::known_columns`.
    pub fn columns(&self) -> BTreeMap<String, BTreeSet<String>> {
        let tables = self.used().map(|named| {
            let columns = named.found.info.public_columns();
            let name = format!("{}.{}", named.database, named.name).to_lowercase();
            (name, columns.map(|column| column.name.lower.clone()).collect())
        });
        tables.collect()
    }

    /// Returns the name of a temporary table among these tables, if there is one.
    pub fn temporary(&self, ctx: &SessionContext) -> Option<String> {
        let mut own = self
            .used()
            .filter(|named| ctx.temp_tables.has(named.found.info.id));
        own.next().map(|named| named.name.clone())
    }

    /// Returns whether the statement reads the table, directly or through a view.
    pub fn names(&self, database: &str, table: &str) -> bool {
        self.used()
            .any(|named| same_name(&named.database, database) && same_name(&named.name, table))
    }
}
