//! The tables of a statement: found by name in one view of the schema, pinned for the transaction, and measured.

use std::ops::ControlFlow;
use std::sync::Arc;

use ilmenite_catalog::{Pinned, Referral, SchemaView, TableId, TableInfo, TableRef};
use ilmenite_error::{Error, Result};
use ilmenite_expr::UserVariable;
use ilmenite_planner::{
    Extent, PlanContext, Privilege, Rights, TableUse, VirtualTable, same_name, split_name, virtual_schema,
};
use ilmenite_store::TxnMode;
use ilmenite_types::{Collation, FieldType};
use sqlparser::ast::{
    Expr, FromTable, Insert, ObjectName, SetExpr, Statement, TableWithJoins, Visit, visit_relations,
};

use super::eval_context::variable_type;
use super::lock_wait::TableLockWait;
use super::views::ViewSource;
use crate::context::SessionContext;
use crate::infoschema;
use crate::privilege::UserPrivileges;
use crate::txn;

/// What a statement's names stand for.
#[derive(Debug, Default)]
pub(crate) struct StatementTables {
    tables: Vec<NamedTable>,
}

#[derive(Debug)]
pub(super) struct NamedTable {
    pub database: String,
    pub name: String,
    pub access: Access,
    pub found: TableUse,
}

/// How a statement comes to a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Access {
    /// It may write to it, or lock rows of it.
    pub writes: bool,
    /// A view names it, which knows no session's own tables.
    pub in_view: bool,
    /// Foreign keys tie it to one that is written: nothing names it.
    pub tied: bool,
}

/// How many of a statement's names are of tables that it may write to, or lock rows of: they come first in its tree. With a
/// join, any may be one.
fn written(statement: &Statement) -> usize {
    let alone = |list: &[TableWithJoins]| matches!(list, [only] if only.joins.is_empty());
    match statement {
        Statement::Insert(_) => 1,
        Statement::Update(update) if alone(std::slice::from_ref(&update.table)) => 1,
        Statement::Delete(delete) if delete.tables.is_empty() && delete.using.is_none() => match &delete.from
        {
            FromTable::WithFromKeyword(list) | FromTable::WithoutKeyword(list) if alone(list) => 1,
            _ => usize::MAX,
        },
        Statement::Query(query) if query.locks.is_empty() => 0,
        _ => usize::MAX,
    }
}

/// Databases and tables, each once.
pub(super) fn names_in(tree: &impl Visit, current: Option<&str>) -> Vec<(String, String)> {
    let mut names = Vec::new();
    add_names(tree, current, &mut names);
    names
}

fn add_names(tree: &impl Visit, current: Option<&str>, names: &mut Vec<(String, String)>) {
    let _ = visit_relations(tree, |name: &ObjectName| {
        if let Ok((database, table)) = split_name(name)
            && let Some(database) = database.or(current)
            && !names
                .iter()
                .any(|(d, t)| same_name(d, database) && same_name(t, table))
        {
            names.push((database.to_owned(), table.to_owned()));
        }
        ControlFlow::<()>::Continue(())
    });
}

/// Of an INSERT of VALUES, those that are no literals: those name no table, and may be many.
fn values_of(insert: &Insert) -> Option<impl Iterator<Item = &Expr>> {
    let query = insert.source.as_ref()?;
    let SetExpr::Values(values) = &*query.body else {
        return None;
    };
    if query.with.is_some() || query.order_by.is_some() || query.limit_clause.is_some() {
        return None;
    }
    let values = values.rows.iter().flat_map(|row| row.content.iter());
    Some(values.filter(|value| !matches!(value, Expr::Value(_))))
}

/// How often a name is looked up again because the table changed meanwhile.
const RESOLVE_ATTEMPTS: usize = 8;

impl StatementTables {
    /// Every table `statement` names, pinned for the session's transaction. Names that are no tables (aliases, CTEs) are
    /// left alone: whether something is missing is found when it is bound.
    pub(super) async fn of(ctx: &SessionContext, statement: &Statement) -> Result<Self> {
        let current = ctx.database.as_deref();
        let names = if let Statement::Insert(insert) = statement
            && let Some(values) = values_of(insert)
        {
            let mut names = names_in(&insert.table, current);
            for value in values {
                add_names(value, current, &mut names);
            }
            add_names(&insert.on, current, &mut names);
            names
        } else {
            names_in(statement, current)
        };
        StatementTables::named(ctx, names, written(statement)).await
    }

    /// The same, to look at what the statement would do.
    pub(super) async fn to_describe(ctx: &SessionContext, statement: &Statement) -> Result<Self> {
        StatementTables::named(ctx, names_in(statement, ctx.database.as_deref()), 0).await
    }

    /// Those that an expression outside of a query names.
    pub(super) async fn of_expr(ctx: &SessionContext, expr: &Expr) -> Result<Self> {
        StatementTables::named(ctx, names_in(expr, ctx.database.as_deref()), 0).await
    }

    async fn named(ctx: &SessionContext, names: Vec<(String, String)>, written: usize) -> Result<Self> {
        let mut tables = StatementTables::default();
        for (at, (database, table)) in names.into_iter().enumerate() {
            tables.add(ctx, &database, &table, at < written).await?;
        }
        Ok(tables)
    }

    /// Pins one more table, if there is one of that name; `writes`: to write to it. Then those, too, that foreign keys tie to
    /// it: what its rows are checked by stays as it is until the transaction ends.
    pub(super) async fn add(
        &mut self,
        ctx: &SessionContext,
        database: &str,
        table: &str,
        writes: bool,
    ) -> Result<()> {
        let first = self.tables.len();
        let access = |in_view| Access {
            writes,
            in_view,
            tied: false,
        };
        let mut behind = self.add_one(ctx, database, table, access(false)).await?;
        // What a view reads, views again.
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
        self.add_tied(ctx, first).await
    }

    /// Pins what foreign keys tie to the tables from `first` on that are written; rows of some of these change with them.
    async fn add_tied(&mut self, ctx: &SessionContext, first: usize) -> Result<()> {
        let mut at = first;
        while let Some(named) = self.tables.get(at) {
            at += 1;
            let keys = &named.found.info.foreign_keys;
            if !named.access.writes || keys.is_empty() {
                continue;
            }
            check_ties_stand(&ctx.engine.catalog.view(), &named.found.info)?;
            let follows = |r: &Referral| r.on_delete.changes_rows() || r.on_update.changes_rows();
            let parents = keys.own.iter().filter_map(|key| Some((key.parent?.table, false)));
            let children = keys.referred_by.iter().map(|r| (r.child.table, follows(r)));
            for (id, writes) in parents.chain(children).collect::<Vec<_>>() {
                let mut known = self.tables.iter().filter(|known| known.found.info.id == id);
                if known.any(|known| known.access.writes >= writes) {
                    continue;
                }
                let view = ctx.engine.catalog.view();
                if let Some((schema, table)) = view.schema_of(id).zip(view.table_by_id(id)) {
                    let access = Access {
                        writes,
                        in_view: true,
                        tied: true,
                    };
                    self.add_one(ctx, &schema.name.original, &table.name.original, access)
                        .await?;
                }
            }
        }
        Ok(())
    }

    /// Returns what is read where it is a view.
    async fn add_one(
        &mut self,
        ctx: &SessionContext,
        database: &str,
        table: &str,
        access: Access,
    ) -> Result<Vec<(String, String)>> {
        if virtual_schema(database).is_some() {
            return Ok(Vec::new());
        }
        if let Some(info) = ctx.own_tables.find(database, table).filter(|_| !access.in_view) {
            ctx.own_tables.check_whole(info.id, &ctx.engine.catalog).await?;
            let known = ctx.engine.known_tables.get(&ctx.engine.store, info).await?;
            let found = TableUse {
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
            let view = ctx.engine.catalog.view();
            let Some(found) = view.table(database, table) else {
                view.check_absent(database)?;
                return Ok(Vec::new());
            };
            if found.sequence.is_some() {
                return Err(Error::wrong_object(format!("{database}.{table}"), "BASE TABLE"));
            }
            if !access.tied {
                ctx.check_own_locks(&view, database, found, access.writes)?;
            }
            match ctx.txn.pin(&view, found.id, access.writes)? {
                Pinned::As(info) => {
                    let schema = view
                        .schema(database)
                        .map_or(database, |schema| schema.name.original.as_str());
                    let mut found = TableUse {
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
                        let known = &ctx.engine.known_tables;
                        let known = known.get(&ctx.engine.store, &found.info).await?;
                        (found.rows, found.statistics) = (known.rows, known.statistics);
                        found.partition_rows = known.partition_rows;
                    }
                    self.put(database.to_owned(), table.to_owned(), access, found);
                    return Ok(behind);
                }
                Pinned::Changed => attempts += 1,
                Pinned::Deadlocked => return Err(Error::deadlock()),
                Pinned::Locked => {
                    let wait = lock_wait.get_or_insert_with(|| TableLockWait::begin(ctx));
                    wait.until_changed(ctx).await?;
                }
            }
        }
        Err(Error::schema_changed())
    }

    /// What the snapshot has to be newer than to have the rows of the tables that are read by it. In a pessimistic transaction
    /// what a statement writes to, or locks, is read as it is now.
    pub(super) fn rows_since(&self, mode: TxnMode) -> u64 {
        let by_snapshot = |named: &&NamedTable| mode == TxnMode::Optimistic || !named.access.writes;
        let since = self
            .used()
            .filter(by_snapshot)
            .map(|named| named.found.info.rows_since);
        since.max().unwrap_or_default()
    }

    pub(super) fn put(&mut self, database: String, name: String, access: Access, found: TableUse) {
        self.tables.push(NamedTable {
            database,
            name,
            access,
            found,
        });
    }

    /// Its name stands for a table that is yet to be created, whatever else has it.
    pub(super) fn put_new(&mut self, database: &str, info: TableRef) {
        let new = NamedTable {
            database: database.to_owned(),
            name: info.name.original.clone(),
            access: Access {
                writes: true,
                in_view: false,
                tied: false,
            },
            found: TableUse {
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

    /// The table of that name: 1049 or 1146 when there is none.
    pub(super) fn find(&self, database: &str, table: &str, in_view: bool) -> Result<&TableUse> {
        self.tables
            .iter()
            .filter(|named| named.access.in_view == in_view)
            .find(|named| same_name(&named.database, database) && same_name(&named.name, table))
            .map(|named| &named.found)
            .ok_or_else(|| Error::no_such_table(database, table))
    }

    /// Has plans made as if the table of that id were like this. They must not be run.
    pub(super) fn suppose(&mut self, table: &TableRef) {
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

    /// What reading them needs of a transaction.
    pub(super) fn to_read(&self) -> txn::Access {
        match self.is_empty() {
            true => txn::Access::Nothing,
            false => txn::Access::Read,
        }
    }

    /// What a cached plan was made for.
    pub(super) fn used(&self) -> impl Iterator<Item = &NamedTable> {
        self.tables.iter()
    }
}

/// The session, as planning sees it.
pub(super) struct PlanView<'a> {
    pub ctx: &'a SessionContext,
    pub tables: &'a StatementTables,
    /// Where names without a database are.
    pub database: Option<&'a str>,
    pub rights: &'a UserPrivileges,
    /// What is planned is a view's query.
    pub of_view: bool,
}

impl<'a> PlanView<'a> {
    pub(super) fn new(ctx: &'a SessionContext, tables: &'a StatementTables) -> Self {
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
    /// With a table of its own the session may do anything.
    fn is_own(&self, database: &str, table: &str) -> bool {
        // In the schemas of virtual tables a name is never taken for one of its own.
        !self.of_view
            && self.ctx.own_tables.find(database, table).is_some()
            && virtual_schema(database).is_none()
    }
}

impl Rights for PlanView<'_> {
    fn check(&self, privilege: Privilege, database: &str, table: &str) -> Result<()> {
        if self.is_own(database, table) {
            return Ok(());
        }
        Rights::check(self.rights, privilege, database, table)
    }

    fn extent(&self, privilege: Privilege, database: &str, table: &str) -> Result<Extent> {
        if self.is_own(database, table) {
            return Ok(Extent::Table);
        }
        self.rights.extent(privilege, database, table)
    }

    fn check_column(&self, privilege: Privilege, database: &str, table: &str, column: &str) -> Result<()> {
        self.rights.check_column(privilege, database, table, column)
    }

    fn user(&self) -> (&str, &str) {
        (&self.ctx.user, &self.ctx.host)
    }
}

impl PlanContext for PlanView<'_> {
    fn switches(&self) -> ilmenite_planner::Switches {
        self.ctx.vars.switches
    }

    fn database(&self) -> Option<&str> {
        self.database
    }

    fn table(&self, database: &str, table: &str, in_view: bool) -> Result<&TableUse> {
        self.tables.find(database, table, in_view || self.of_view)
    }

    fn rights_in_views(&self) -> &dyn Rights {
        self.rights
    }

    fn virtual_table(&self, database: &str, table: &str) -> Option<Arc<dyn VirtualTable>> {
        infoschema::resolve(database, table).map(|table| table as Arc<dyn VirtualTable>)
    }

    fn user_variable(&self, name: &str) -> Option<&UserVariable> {
        self.ctx.user_vars.get(name)
    }

    fn parameter_collation(&self, parameter: usize) -> Option<Collation> {
        let known = &self.ctx.param_collations;
        let found = known.binary_search_by_key(&parameter, |(at, _)| *at);
        found.ok().map(|at| known[at].1)
    }

    fn system_variable_type(&self, name: &str) -> Result<FieldType> {
        variable_type(name)
    }
}

/// A table that `pinned` is tied to may have given way to another, as by an import. Rows of that one would not be looked at: 1412.
fn check_ties_stand(view: &SchemaView, pinned: &TableInfo) -> Result<()> {
    fn tied(table: &TableInfo) -> impl Iterator<Item = TableId> {
        let parents = table
            .foreign_keys
            .own
            .iter()
            .filter_map(|key| Some(key.parent?.table));
        parents.chain(
            table
                .foreign_keys
                .referred_by
                .iter()
                .map(|referral| referral.child.table),
        )
    }
    let has_lost_one = tied(pinned).any(|id| view.table_by_id(id).is_none());
    let has_new_one = |now: &TableRef| tied(now).any(|id| tied(pinned).all(|known| known != id));
    match has_lost_one && view.table_by_id(pinned.id).is_some_and(has_new_one) {
        true => Err(Error::table_changed()),
        false => Ok(()),
    }
}
