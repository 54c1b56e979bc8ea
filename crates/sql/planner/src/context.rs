//! What planning may ask of the world around it: tables, rights, variables, the current database. Nothing of it waits, and
//! the answers stay the same while one statement is planned.

use std::cell::RefCell;
use std::sync::Arc;

use ilmenite_catalog::{IndexInfo, TableRef};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{BuildOptions, EvalContext, UserVariable};
use ilmenite_parser::Statements;
use ilmenite_stats::TableStatistics;
use ilmenite_store::Timestamp;
use ilmenite_types::FieldType;
use sqlparser::ast::{Query, Statement};

use crate::privilege::{Extent, Privilege};
use crate::switches::{Optimization, Switches};

/// What somebody may do.
pub trait Rights {
    /// May the user do this? `table` empty: to the database as a whole.
    fn check(&self, privilege: Privilege, database: &str, table: &str) -> Result<()>;

    /// May the user do this to the table, or to any of its columns?
    fn extent(&self, privilege: Privilege, database: &str, table: &str) -> Result<Extent>;

    /// May the user do this to the column? 1143 if not.
    fn check_column(&self, privilege: Privilege, database: &str, table: &str, column: &str) -> Result<()>;

    /// User and host, as messages name them.
    fn user(&self) -> (&str, &str);
}

/// The session, as planning sees it, with the rights of its user.
pub trait PlanContext: Rights {
    fn database(&self) -> Option<&str>;

    fn switches(&self) -> Switches {
        Switches::default()
    }

    /// 1049 or 1146 when there is none of that name. `in_view`: as a view names it, to which no table is the session's own.
    fn table(&self, database: &str, table: &str, in_view: bool) -> Result<&TableUse>;

    /// The user's rights within views, where no table is the session's own.
    fn rights_in_views(&self) -> &dyn Rights;

    /// The virtual table of that name (information_schema and its like).
    fn virtual_table(&self, database: &str, table: &str) -> Option<Arc<dyn VirtualTable>>;

    fn user_variable(&self, name: &str) -> Option<&UserVariable>;

    /// Of a parameter that is known to be bytes, or a text of some character set.
    fn parameter_collation(&self, _parameter: usize) -> Option<ilmenite_types::Collation> {
        None
    }

    /// 1193 when there is none of that name.
    fn system_variable_type(&self, name: &str) -> Result<FieldType>;
}

/// A table as a statement goes by it.
#[derive(Debug, Clone)]
pub struct TableUse {
    pub database: Arc<str>,
    pub info: TableRef,
    /// About so many rows.
    pub rows: f64,
    /// Of each partition, in their order, where that is known.
    pub partition_rows: Option<Arc<[f64]>>,
    /// What is known of their values.
    pub statistics: Option<Arc<TableStatistics>>,
    /// Of a view.
    pub view: Option<Arc<ViewUse>>,
}

/// A view as a statement goes by it.
pub struct ViewUse {
    /// Its text as read.
    pub statements: Arc<Statements>,
    /// Whose rights count for what it reads; `None`: those of who names it.
    pub rights: Option<Arc<dyn Rights + Send + Sync>>,
}

impl ViewUse {
    pub fn query(&self) -> Result<&Query> {
        match self.statements.first().map(|parsed| &parsed.statement) {
            Some(ilmenite_parser::Statement::Query(statement)) => match &**statement {
                Statement::Query(query) => Ok(query),
                _ => Err(Error::bug("a view of what is no query")),
            },
            _ => Err(Error::bug("a view of what is no query")),
        }
    }
}

impl std::fmt::Debug for ViewUse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("view")
    }
}

/// A column of a virtual table.
#[derive(Debug, Clone, PartialEq)]
pub struct VirtualColumn {
    pub name: &'static str,
    pub field_type: FieldType,
}

/// A table whose rows are made when asked for; who makes them is the executor's business.
pub trait VirtualTable: Send + Sync {
    /// The schema it is in.
    fn schema(&self) -> &'static str;
    /// As the schema names it.
    fn name(&self) -> &'static str;
    /// Is it one of MySQL's views, whose columns have their own names in results, however they are asked for?
    fn is_view(&self) -> bool;
    fn columns(&self) -> &[VirtualColumn];
}

impl std::fmt::Debug for dyn VirtualTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

const VIRTUAL_SCHEMAS: &[&str] = &["information_schema", "mysql", "performance_schema", "sys"];

/// The schema of virtual tables of that name, as it is written.
pub fn virtual_schema(name: &str) -> Option<&'static str> {
    VIRTUAL_SCHEMAS
        .iter()
        .copied()
        .find(|schema| schema.eq_ignore_ascii_case(name))
}

/// The variables a statement names.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct UsedVariables {
    /// Any user variable.
    pub user: bool,
    /// Lower case; whether the global value is meant.
    pub system: Vec<(String, bool)>,
}

impl UsedVariables {
    pub fn any(&self) -> bool {
        self.user || !self.system.is_empty()
    }
}

/// How planning is asked for.
#[derive(Debug, Clone, Copy, Default)]
pub struct PlanMode {
    /// Only describe: `?` have no values yet.
    pub describing: bool,
    /// The plan is used again with other values: those of now decide nothing.
    pub keep: bool,
    /// Operators tell what else was weighed for them.
    pub weighs: bool,
    /// A query's values go into variables: quotients and averages come with more digits than they show.
    pub all_digits: bool,
}

/// One statement's planning: where it looks things up, and what it met.
pub struct PlanEnv<'a> {
    pub(crate) context: &'a dyn PlanContext,
    pub(crate) options: BuildOptions,
    /// For constants that planning wants to know, and the values of `?`.
    pub(crate) eval: EvalContext,
    /// What the statement reads at: indexes younger than that cannot be read.
    pub(crate) read_ts: Timestamp,
    pub(crate) mode: PlanMode,
    /// Variables met while binding.
    pub(crate) variables: RefCell<UsedVariables>,
    /// User variables that the statement assigns to, each with the type of its last value so far.
    pub(crate) assigned: RefCell<Vec<(String, Option<FieldType>)>>,
    /// While the query of a view is bound: whose rights count, the innermost last; `None`: those of who names it.
    pub(crate) acting: RefCell<Vec<Option<Arc<dyn Rights + Send + Sync>>>>,
    /// What each `*` stands for, by its place in the text.
    pub(crate) stars: RefCell<Vec<Star>>,
    pub(crate) warnings: RefCell<Vec<Error>>,
}

/// A `*` or `t.*` of a select list.
#[derive(Debug, Clone, PartialEq)]
pub struct Star {
    /// Of its first and behind its last byte, counted in the statement.
    pub place: std::ops::Range<usize>,
    /// Tables and columns, as the query names them.
    pub columns: Vec<(String, String)>,
}

impl<'a> PlanEnv<'a> {
    pub fn new(
        context: &'a dyn PlanContext,
        options: BuildOptions,
        eval: EvalContext,
        read_ts: Timestamp,
        mode: PlanMode,
    ) -> Self {
        PlanEnv {
            context,
            options,
            eval,
            read_ts,
            mode,
            variables: RefCell::default(),
            assigned: RefCell::default(),
            acting: RefCell::default(),
            warnings: RefCell::default(),
            stars: RefCell::default(),
        }
    }

    /// See `Planned::warnings`. Once each, though parts of a statement are bound more often, and not without end.
    pub(crate) fn warn(&self, warning: Error) {
        const MAX_WARNINGS: usize = 64;
        let mut warnings = self.warnings.borrow_mut();
        if warnings.len() < MAX_WARNINGS && warnings.iter().all(|known| known.message != warning.message) {
            self.eval.warn(warning.clone());
            warnings.push(warning);
        }
    }

    /// Asks whoever's rights count here.
    fn rights<T>(&self, ask: impl FnOnce(&dyn Rights) -> T) -> T {
        let acting = self.acting.borrow();
        match acting.iter().flatten().last() {
            Some(definer) => ask(&**definer),
            None if acting.is_empty() => ask(self.context),
            None => ask(self.context.rights_in_views()),
        }
    }

    pub(crate) fn extent(&self, privilege: Privilege, database: &str, table: &str) -> Result<Extent> {
        self.rights(|rights| rights.extent(privilege, database, table))
    }

    pub(crate) fn check(&self, privilege: Privilege, database: &str, table: &str) -> Result<()> {
        self.rights(|rights| rights.check(privilege, database, table))
    }

    /// May the user do this to these columns of the table? Without any: to the table, or to one of its columns.
    pub(crate) fn check_columns(
        &self,
        privilege: Privilege,
        table: &TableUse,
        columns: impl IntoIterator<Item = usize>,
    ) -> Result<()> {
        let (database, name) = (&table.database, &table.info.name.original);
        if self.extent(privilege, database, name)? == Extent::Table {
            return Ok(());
        }
        columns.into_iter().try_for_each(|column| {
            let column = &table.info.columns[column].name.original;
            self.rights(|rights| rights.check_column(privilege, database, name, column))
        })
    }

    /// 1142 unless the user may keep others from writing the table.
    pub(crate) fn check_may_lock(&self, table: &TableUse) -> Result<()> {
        let (database, name) = (&table.database, &table.info.name.original);
        let enough = [Privilege::Update, Privilege::Delete, Privilege::LockTables];
        if enough.iter().any(|one| self.extent(*one, database, name).is_ok()) {
            return Ok(());
        }
        self.rights(|rights| {
            let (user, host) = rights.user();
            let what = "SELECT with locking clause";
            Err(Error::table_access_denied(what, user, host, name))
        })
    }

    /// 1142 unless the user may do this to every column of the table.
    pub(crate) fn check_all_columns(&self, privilege: Privilege, table: &TableUse) -> Result<()> {
        let all = 0..table.info.public_columns().count();
        self.check_columns(privilege, table, all).map_err(|_| {
            self.rights(|rights| {
                let (user, host) = rights.user();
                Error::table_access_denied(privilege.as_str(), user, host, &table.info.name.original)
            })
        })
    }

    pub(crate) fn may(&self, optimization: Optimization) -> bool {
        self.context.switches().has(optimization)
    }

    /// The current database, or 1046.
    pub(crate) fn current_database(&self) -> Result<&str> {
        self.context.database().ok_or_else(Error::no_database_selected)
    }

    /// May the statement's snapshot be read through the index? One that was built later lacks what the snapshot has.
    pub(crate) fn may_read(&self, index: &IndexInfo) -> bool {
        index.readable_since <= self.read_ts.0
    }
}
