//! A mock `PlanContext` that is configured by a golden script.
//!
//! Each input in a script is a CREATE TABLE or VIEW, a statement to plan, or a list of directives that apply to
//! the rest of the script:
//!
//! ```text
//! rows t 1000                    the table's row count (default 10000)
//! index t.i write only           the schema state of an index (default public)
//! index t.i since 100            the index is readable only at timestamp 100 or later
//! database -                     the current database, or - for none (default d)
//! sql_mode ANSI_QUOTES           the SQL mode; empty if no value follows
//! collation utf8mb4_general_ci   the collation of string literals
//! read at 50                     the read timestamp (default: the maximum)
//! deny UPDATE d.t                removes a privilege from the user
//! variable x 5                   sets a user variable
//! parameters 5, 'a'              the values of the ? parameters, or - for none
//! mode keep                      plain, keep (plan for caching) or describe
//! file dev/bench/tpch/q01.sql        runs the statements in a file, relative to crates/
//! coprocessor on                 whether the store has a coprocessor (default off)
//! function f                     defines a stored function with one argument
//! show rewrites                  also prints the rewrites that changed the statement
//! show keys                      prints the key ranges of a query's table instead of its plan
//! ```

use std::cell::RefCell;
use std::path::Path;
use std::sync::Arc;

use ilmenite_catalog::{RoutineInfo, SchemaState};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{BuildOptions, EvalContext, SqlMode, StatementFacts, UserVariable};
use ilmenite_parser::{Ddl, LexMode, Statement, literal_value, parse_single};
use ilmenite_plan::{
    PlannedStatementKind, Privilege, PrivilegeChecker, PrivilegeExtent, ResolvedTable, VirtualColumn,
    VirtualTable,
};
use ilmenite_planner::{PlanContext, PlanEnv, PlanMode, plan, plan_expression, plan_load, same_name};
use ilmenite_store::Timestamp;
use ilmenite_types::{Collation, Datum, FieldType, TypeCode};

use crate::{plan_text, programs, table};

/// The fixed current time of the tests, 2024-05-06 07:08:09 UTC.
const NOW_MICROS: i64 = 1_714_979_289_000_000;
const ROWS: f64 = 10_000.0;

#[derive(Debug)]
pub(crate) struct MockPlanContext {
    tables: Vec<ResolvedTable>,
    database: Option<String>,
    sql_mode: SqlMode,
    collation: Collation,
    read_ts: Timestamp,
    denied: Vec<(Privilege, String)>,
    variables: Vec<(String, UserVariable)>,
    params: Vec<Datum>,
    mode: PlanMode,
    shows_keys: bool,
    shows_rewrites: bool,
    rewrites: RefCell<Vec<&'static str>>,
    functions: Vec<Arc<RoutineInfo>>,
    has_coprocessor: bool,
}

impl Default for MockPlanContext {
    fn default() -> Self {
        MockPlanContext {
            tables: Vec::new(),
            database: Some("d".into()),
            sql_mode: SqlMode::default(),
            collation: BuildOptions::default().collation,
            read_ts: Timestamp(u64::MAX),
            denied: Vec::new(),
            variables: Vec::new(),
            params: Vec::new(),
            mode: PlanMode::default(),
            shows_keys: false,
            shows_rewrites: false,
            rewrites: RefCell::default(),
            functions: Vec::new(),
            has_coprocessor: false,
        }
    }
}

impl MockPlanContext {
    /// Processes one input of the script and returns its output.
    pub(crate) fn take(&mut self, input: &str) -> String {
        if let Some(path) = input.strip_prefix("file ") {
            return self.file(path);
        }
        if input.starts_with(|first: char| first.is_ascii_lowercase()) {
            input.lines().for_each(|line| self.setting(line));
            return String::new();
        }
        self.rewrites.take();
        match self.planned(input) {
            Ok(text) if self.shows_rewrites && !text.is_empty() => {
                format!("{text}rewrites: [{}]\n", self.rewrites.take().join(", "))
            }
            Ok(text) => text,
            Err(error) => format!("ERROR {error}"),
        }
    }

    fn file(&mut self, path: &str) -> String {
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let text = std::fs::read_to_string(crates.join(path)).unwrap_or_else(|e| panic!("{path}: {e}"));
        let statements = text.split(";\n").map(str::trim).filter(|text| !text.is_empty());
        statements.map(|statement| self.take(statement)).collect()
    }

    fn setting(&mut self, line: &str) {
        let (what, rest) = line.split_once(' ').unwrap_or((line, ""));
        let (first, second) = rest.split_once(' ').unwrap_or((rest, ""));
        match what {
            "rows" => self.named(first).rows = second.parse().expect("a number of rows"),
            "index" => self.index(first, second),
            "database" => self.database = Some(rest.to_owned()).filter(|name| name != "-"),
            "sql_mode" => self.sql_mode = SqlMode::parse(rest).expect("a mode"),
            "collation" => self.collation = Collation::by_name(rest).expect("a collation"),
            "read" => self.read_ts = Timestamp(second.parse().expect("a timestamp")),
            "deny" => {
                let privilege = Privilege::parse(first).expect("a privilege");
                self.denied.push((privilege, second.to_owned()));
            }
            "variable" => {
                let value = self.values(second).remove(0);
                self.variables.retain(|(name, _)| name != first);
                let collation = self.collation;
                self.variables
                    .push((first.to_owned(), UserVariable { value, collation }));
            }
            "parameters" if rest == "-" => self.params.clear(),
            "parameters" => self.params = self.values(rest),
            "mode" => {
                self.mode = PlanMode {
                    describing: rest == "describe",
                    keep: rest == "keep",
                    ..PlanMode::default()
                }
            }
            "coprocessor" => self.has_coprocessor = rest == "on",
            "show" => (self.shows_keys, self.shows_rewrites) = (rest == "keys", rest == "rewrites"),
            "function" => self.functions.push(Arc::new(programs::function(rest))),
            other => panic!("{other} is no setting"),
        }
    }

    fn named(&mut self, name: &str) -> &mut ResolvedTable {
        let found = self
            .tables
            .iter_mut()
            .find(|table| same_name(&table.info.name.original, name));
        found.unwrap_or_else(|| panic!("{name} is no table"))
    }

    fn index(&mut self, name: &str, what: &str) {
        let (table, index) = name.split_once('.').expect("table.index");
        let info = Arc::make_mut(&mut self.named(table).info);
        let index = info
            .indexes
            .iter_mut()
            .find(|found| same_name(&found.name.original, index));
        let index = index.unwrap_or_else(|| panic!("{name} is no index"));
        if let Some(since) = what.strip_prefix("since ") {
            index.readable_since = since.parse().expect("a timestamp");
            return;
        }
        let state = (0..=5)
            .filter_map(|number| SchemaState::try_from(number).ok())
            .find(|state| state.as_str() == what);
        index.state = state.unwrap_or_else(|| panic!("{what} is no state"));
    }

    /// Parses a comma-separated list of literals.
    fn values(&self, text: &str) -> Vec<Datum> {
        let parsed = parse_single(format!("DO {text}").as_bytes(), LexMode::default()).expect("literals");
        let Statement::Do(list) = parsed.statement else {
            panic!("{text} is no list of values")
        };
        list.iter()
            .map(|expr| literal_value(expr).expect("a literal"))
            .collect()
    }

    fn planned(&mut self, text: &str) -> Result<String> {
        let mode = LexMode {
            ansi_quotes: self.sql_mode.has(SqlMode::ANSI_QUOTES),
            no_backslash_escapes: self.sql_mode.has(SqlMode::NO_BACKSLASH_ESCAPES),
            pipes_as_concat: self.sql_mode.has(SqlMode::PIPES_AS_CONCAT),
            real_as_float: self.sql_mode.has(SqlMode::REAL_AS_FLOAT),
            ..LexMode::default()
        };
        let statement = parse_single(text.as_bytes(), mode)?.statement;
        let eval = |writes| self.eval(writes);
        match &statement {
            Statement::Ddl(ddl) => match &**ddl {
                Ddl::CreateView(create) => {
                    let PlannedStatementKind::Query { plan, .. } =
                        plan(self.env(&eval(false)), &create.query.statement)?.kind
                    else {
                        panic!("the view has no query")
                    };
                    let id = self.tables.len() as i64 + 1;
                    self.tables
                        .push(programs::view(create, &plan.columns, id, &self.tables[0]));
                    Ok(String::new())
                }
                Ddl::CreateTable(create) => {
                    let id = self.tables.len() as i64 + 1;
                    let database = create.table.database.as_deref().or(self.database.as_deref());
                    self.tables.push(ResolvedTable {
                        database: database.unwrap_or("d").into(),
                        info: Arc::new(table::table(create, id)),
                        rows: ROWS,
                        partition_rows: None,
                        statistics: None,
                        view: None,
                    });
                    Ok(String::new())
                }
                other => panic!("{other:?} is not for planning"),
            },
            Statement::Query(query) => {
                let eval = eval(!matches!(**query, ilmenite_parser::sql::Statement::Query(_)));
                let planned = plan(self.env(&eval), query)?;
                if self.shows_keys {
                    return plan_text::keys(&planned, &eval);
                }
                Ok(plan_text::planned(&planned, &eval, self.has_coprocessor))
            }
            Statement::LoadData(load) => {
                let (plan, variables) = plan_load(self.env(&eval(true)), load)?;
                Ok(plan_text::load(&plan, &variables))
            }
            Statement::Do(list) => {
                let eval = eval(false);
                let plans = list.iter().map(|expr| {
                    let planned = plan_expression(self.env(&eval), expr)?;
                    Ok(plan_text::planned(&planned, &eval, self.has_coprocessor))
                });
                plans.collect()
            }
            other => panic!("{other:?} is not for planning"),
        }
    }

    fn eval(&self, writes: bool) -> EvalContext {
        let eval = EvalContext::new(StatementFacts {
            now_micros: NOW_MICROS,
            sql_mode: self.sql_mode,
            writes,
            database: self.database.clone(),
            ..StatementFacts::default()
        });
        eval.with_params(self.params.clone())
    }

    fn env(&self, eval: &EvalContext) -> PlanEnv<'_> {
        let options = BuildOptions {
            sql_mode: self.sql_mode,
            database: self.database.clone(),
            collation: self.collation,
            ..BuildOptions::default()
        };
        PlanEnv::new(self, options, eval.clone(), self.read_ts, self.mode)
    }
}

impl PrivilegeChecker for MockPlanContext {
    fn check(&self, privilege: Privilege, database: &str, table: &str) -> Result<()> {
        let object = format!("{database}.{table}");
        if self.denied.contains(&(privilege, object)) {
            return Err(Error::table_access_denied(privilege.as_str(), "u", "h", table));
        }
        Ok(())
    }

    fn extent(&self, privilege: Privilege, database: &str, table: &str) -> Result<PrivilegeExtent> {
        self.check(privilege, database, table)?;
        let table = format!("{database}.{table}.");
        let mut denied = self.denied.iter();
        Ok(
            if denied.any(|(of, object)| *of == privilege && object.starts_with(&table)) {
                PrivilegeExtent::Columns
            } else {
                PrivilegeExtent::Table
            },
        )
    }

    fn check_column(&self, privilege: Privilege, database: &str, table: &str, column: &str) -> Result<()> {
        let object = format!("{database}.{table}.{column}");
        if self.denied.contains(&(privilege, object)) {
            let command = privilege.as_str();
            return Err(Error::column_access_denied(command, "u", "h", column, table));
        }
        Ok(())
    }

    fn check_routine(
        &self,
        privilege: Privilege,
        database: &str,
        _: ilmenite_catalog::RoutineKind,
        name: &str,
    ) -> Result<()> {
        self.check(privilege, database, name)
    }

    fn user(&self) -> (&str, &str) {
        ("u", "h")
    }
}

impl PlanContext for MockPlanContext {
    fn note_rewrite(&self, name: &'static str) {
        self.rewrites.borrow_mut().push(name);
    }

    fn stored_function(&self, _: &str, name: &str) -> Result<Option<Arc<RoutineInfo>>> {
        Ok(self
            .functions
            .iter()
            .find(|known| known.name.original == name)
            .cloned())
    }

    fn has_coprocessor(&self) -> bool {
        self.has_coprocessor
    }

    fn privileges_in_views(&self) -> &dyn PrivilegeChecker {
        self
    }

    fn database(&self) -> Option<&str> {
        self.database.as_deref()
    }

    fn table(&self, database: &str, table: &str, _in_view: bool) -> Result<&ResolvedTable> {
        let is_it = |found: &&ResolvedTable| {
            same_name(&found.database, database) && same_name(&found.info.name.original, table)
        };
        let found = self.tables.iter().find(is_it);
        found.ok_or_else(|| Error::no_such_table(database, table))
    }

    fn virtual_table(&self, database: &str, table: &str) -> Option<Arc<dyn VirtualTable>> {
        let found = database.eq_ignore_ascii_case(MockVirtualTable::SCHEMA)
            && table.eq_ignore_ascii_case(MockVirtualTable::NAME);
        found.then(|| Arc::new(MockVirtualTable::new()) as Arc<dyn VirtualTable>)
    }

    fn user_variable(&self, name: &str) -> Option<&UserVariable> {
        let found = self.variables.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value)
    }

    fn system_variable_type(&self, name: &str) -> Result<FieldType> {
        match name {
            "max_connections" => Ok(FieldType::new(TypeCode::LongLong)),
            "version_comment" => Ok(FieldType::new(TypeCode::VarString)),
            other => Err(Error::unknown_system_variable(other)),
        }
    }
}

/// The only virtual table in the tests, `information_schema.things`.
struct MockVirtualTable {
    columns: Vec<VirtualColumn>,
}

impl MockVirtualTable {
    const SCHEMA: &'static str = "information_schema";
    const NAME: &'static str = "things";

    fn new() -> Self {
        let column = |name, tp| VirtualColumn {
            name,
            field_type: FieldType::new(tp),
        };
        MockVirtualTable {
            columns: vec![
                column("TABLE_SCHEMA", TypeCode::VarString),
                column("TABLE_NAME", TypeCode::VarString),
                column("SIZE", TypeCode::LongLong),
            ],
        }
    }
}

impl VirtualTable for MockVirtualTable {
    fn schema(&self) -> &'static str {
        Self::SCHEMA
    }

    fn name(&self) -> &'static str {
        Self::NAME
    }

    fn is_view(&self) -> bool {
        true
    }

    fn columns(&self) -> &[VirtualColumn] {
        &self.columns
    }
}
