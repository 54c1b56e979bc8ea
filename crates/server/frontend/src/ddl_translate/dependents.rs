//! Finds the views and stored programs that a schema change would break, for EXPLAIN.
//!
//! These objects resolve names only when they run, so the change itself succeeds. An object is reported if it
//! names a table or routine that the change removes, or names both a table and a column that the change removes
//! from it. Dynamic SQL is not examined.

use ilmenite_alter::{AlterAction, DdlStatement, ProgramAction, TableName};
use ilmenite_catalog::{DatabaseProgram, Name, ProgramKind, SchemaView};
use ilmenite_error::{Result, WarningLevel, code};
use ilmenite_expr::SqlMode;
use ilmenite_plan::Privilege;
use ilmenite_planner::same_name;
use ilmenite_program::{References, compile_definition};
use ilmenite_session::{SessionContext, lex_mode};

use super::preview::PreviewRow;

/// A name that no longer resolves after the change.
enum RemovedName {
    Table(TableName),
    Column(TableName, Name),
    Routine(ProgramKind, TableName),
}

/// A view or stored program that may use a removed name.
struct Dependent<'a> {
    database: &'a Name,
    kind: &'static str,
    name: &'a Name,
    /// The table of a trigger, or the view itself. The object is dropped together with it.
    table: Option<&'a Name>,
    /// A CREATE statement that the compiler of stored programs accepts.
    definition: String,
    sql_mode: u64,
    is_visible: bool,
}

/// Returns a row for each object that the statement would break, and raises a warning for each row.
pub(super) fn broken_objects(ctx: &mut SessionContext, statement: &DdlStatement) -> Result<Vec<PreviewRow>> {
    let view = ctx.engine.catalog.view();
    let removed = removed_names(&view, statement);
    let mut rows = Vec::new();
    for schema in view.schemas().filter(|_| !removed.is_empty()) {
        for dependent in dependents(ctx, &view, &schema.name) {
            ctx.statement.check()?;
            let Some(used) = dependent
                .first_used(&removed)
                .filter(|_| !dependent.is_dropped(statement))
            else {
                continue;
            };
            let object = match dependent.is_visible {
                true => format!("{} {}.{}", dependent.kind, dependent.database, dependent.name),
                false => format!("a {} that you have no privileges on", dependent.kind),
            };
            let message = format!("The change would break {object}, which uses {used}");
            ctx.warnings.push(WarningLevel::Warning, code::unknown, message);
            let info = format!("warning: it uses {used}, which the change removes or renames");
            rows.push(PreviewRow::new(object, "breaks", info));
        }
    }
    Ok(rows)
}

fn removed_names(view: &SchemaView, statement: &DdlStatement) -> Vec<RemovedName> {
    let existing = |name: &&TableName| view.table(&name.schema.lower, &name.table.lower).is_some();
    match statement {
        DdlStatement::DropTables { tables, .. } | DdlStatement::DropViews { views: tables, .. } => {
            let tables = tables.iter().filter(existing);
            tables.cloned().map(RemovedName::Table).collect()
        }
        DdlStatement::DropDatabase { name, .. } => {
            let inside = |object: &Name| TableName::new(&name.original, &object.original);
            let tables = view
                .tables(&name.lower)
                .map(|table| RemovedName::Table(inside(&table.name)));
            let routines = view.routines(&name.lower);
            let routines =
                routines.map(|routine| RemovedName::Routine(routine.kind.into(), inside(&routine.name)));
            tables.chain(routines).collect()
        }
        DdlStatement::RenameTables { renames } => {
            let mut vacated: Vec<&TableName> = Vec::new();
            for (from, to) in renames {
                vacated.extend(Some(from).filter(existing));
                vacated.retain(|name| !is_named(name, &to.schema, &to.table.lower));
            }
            vacated.into_iter().cloned().map(RemovedName::Table).collect()
        }
        DdlStatement::AlterTable { table, actions } => removed_by_alter(table, actions),
        DdlStatement::Program(change) => match &change.action {
            ProgramAction::Drop { kind, name, .. } if *kind != ProgramKind::Event => {
                let routine = TableName::new(&change.schema.original, &name.original);
                vec![RemovedName::Routine(*kind, routine)]
            }
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}

fn removed_by_alter(table: &TableName, actions: &[AlterAction]) -> Vec<RemovedName> {
    let (mut old, mut new): (Vec<&Name>, Vec<&Name>) = (Vec::new(), Vec::new());
    for action in actions {
        let (from, to) = match action {
            AlterAction::DropColumn { name, .. } => (Some(name), None),
            AlterAction::AddColumn { column, .. } => (None, Some(&column.name)),
            AlterAction::ModifyColumn { name, column, .. } => (Some(name), Some(&column.name)),
            AlterAction::RenameColumn { from, to } => (Some(from), Some(to)),
            _ => (None, None),
        };
        old.extend(from);
        new.extend(to);
    }
    old.retain(|name| !new.iter().any(|other| other.lower == name.lower));
    let column = |name: &Name| RemovedName::Column(table.clone(), name.clone());
    let mut removed: Vec<RemovedName> = old.into_iter().map(column).collect();
    let new_name = actions.iter().rev().find_map(AlterAction::new_name);
    if new_name.is_some_and(|to| !is_named(table, &to.schema, &to.table.lower)) {
        removed.push(RemovedName::Table(table.clone()));
    }
    removed
}

fn is_named(object: &TableName, database: &Name, name: &str) -> bool {
    object.schema.lower == database.lower && same_name(&object.table.lower, name)
}

/// Returns the views, triggers, routines and events of a database.
fn dependents<'a>(ctx: &SessionContext, view: &'a SchemaView, database: &'a Name) -> Vec<Dependent<'a>> {
    let (user, mut found) = (&ctx.privileges, Vec::new());
    for table in view.tables(&database.lower) {
        let has = |privilege| user.grants.has(privilege, &database.lower, &table.name.lower);
        found.extend(table.view.as_ref().map(|definition| Dependent {
            database,
            kind: "view",
            name: &table.name,
            table: Some(&table.name),
            definition: format!("CREATE PROCEDURE p() {}", definition.select),
            sql_mode: definition.sql_mode,
            is_visible: user.grants.sees_table(&database.lower, &table.name.lower),
        }));
        found.extend(table.triggers.iter().map(|trigger| Dependent {
            database,
            kind: "trigger",
            name: &trigger.name,
            table: Some(&table.name),
            definition: trigger.create_statement(&table.name),
            sql_mode: trigger.context.sql_mode,
            is_visible: has(Privilege::Trigger),
        }));
    }
    found.extend(view.programs(&database.lower).map(|program| Dependent {
        database,
        kind: match program.kind() {
            ProgramKind::Function => "function",
            ProgramKind::Procedure => "procedure",
            ProgramKind::Event => "scheduled event",
        },
        name: program.name(),
        table: None,
        definition: program.create_statement(),
        sql_mode: program.context().sql_mode,
        is_visible: match program {
            DatabaseProgram::Routine(routine) => user.sees_routine(&database.lower, routine),
            DatabaseProgram::Event(_) => user.grants.has(Privilege::Event, &database.lower, ""),
        },
    }));
    found
}

impl Dependent<'_> {
    /// Returns whether the statement drops this object too.
    fn is_dropped(&self, statement: &DdlStatement) -> bool {
        match statement {
            DdlStatement::DropDatabase { name, .. } => name.lower == self.database.lower,
            DdlStatement::DropTables { tables, .. } | DdlStatement::DropViews { views: tables, .. } => {
                tables.iter().any(|table| self.belongs_to(table))
            }
            DdlStatement::Program(change) => match &change.action {
                ProgramAction::Drop { kind, name, .. } => {
                    (&change.schema.lower, &name.lower) == (&self.database.lower, &self.name.lower)
                        && kind.as_str().eq_ignore_ascii_case(self.kind)
                }
                _ => false,
            },
            _ => false,
        }
    }

    fn belongs_to(&self, table: &TableName) -> bool {
        self.table
            .is_some_and(|own| is_named(table, self.database, &own.lower))
    }

    /// Describes the first of the removed names that this object uses. An object that does not compile is
    /// broken already, and is not reported.
    fn first_used(&self, removed: &[RemovedName]) -> Option<String> {
        let program = compile_definition(&self.definition, lex_mode(SqlMode(self.sql_mode))).ok()?;
        let references = program.references();
        removed
            .iter()
            .find_map(|name| self.describe_use(&references, name))
    }

    fn describe_use(&self, references: &References, removed: &RemovedName) -> Option<String> {
        let lists = |names: &[ilmenite_parser::TableName], object: &TableName| {
            names.iter().any(|name| {
                let database = name.database.as_deref().unwrap_or(&self.database.lower);
                same_name(database, &object.schema.lower) && same_name(&name.name, &object.table.lower)
            })
        };
        match removed {
            RemovedName::Table(table) => lists(&references.tables, table).then(|| format!("table {table}")),
            RemovedName::Column(table, column) => {
                let has = |names: &[String]| names.iter().any(|name| same_name(name, &column.lower));
                let in_row = has(&references.new_columns) || has(&references.old_columns);
                let in_query = lists(&references.tables, table) && has(&references.columns);
                (in_query || (in_row && self.belongs_to(table))).then(|| format!("column {table}.{column}"))
            }
            RemovedName::Routine(ProgramKind::Function, name) => {
                lists(&references.functions, name).then(|| format!("function {name}"))
            }
            RemovedName::Routine(_, name) => {
                lists(&references.procedures, name).then(|| format!("procedure {name}"))
            }
        }
    }
}
