//! Finds the views and stored programs that a schema change would break, for EXPLAIN.
//!
//! These objects resolve names only when they run, so the change itself succeeds. A view is reported if it
//! can no longer be planned. A program is reported if it names a table or routine that the change removes, or
//! names both a table and a column that the change removes from it, or has a statement that can no longer be
//! planned. Dynamic SQL is not examined.

use std::sync::Arc;

use ilmenite_alter::TableName;
use ilmenite_catalog::{DatabaseProgram, Name, ProgramKind, SchemaView, TableInfo};
use ilmenite_error::{Error, Result};
use ilmenite_explain::preview::{BrokenObject, FindingKind, PreviewRow};
use ilmenite_expr::SqlMode;
use ilmenite_parser::LexMode;
use ilmenite_plan::Privilege;
use ilmenite_planner::same_name;
use ilmenite_program::{References, compile_definition, references_of};
use ilmenite_session::SessionContext;
use ilmenite_session::simulation::{changed_tables, dropped_routines, missing_columns};

use super::program_statements::broken_statement;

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
    view: Option<&'a TableInfo>,
    /// The table of a trigger.
    table: Option<&'a Name>,
    /// A program's CREATE statement, or a view's query.
    definition: String,
    sql_mode: u64,
    is_visible: bool,
}

/// Returns a row for each object of `after` that the change from `before` breaks.
pub(crate) async fn broken_objects(
    ctx: &SessionContext,
    before: &Arc<SchemaView>,
    after: &Arc<SchemaView>,
) -> Result<Vec<PreviewRow>> {
    let (removed, mut rows) = (removed_names(before, after), Vec::new());
    let changed = Vec::from_iter(
        changed_tables(before, after)
            .iter()
            .map(|(database, table)| format!("{}.{}", database.lower, table.name.lower)),
    );
    let (old, new) = (ctx.simulating(before.clone()), ctx.simulating(after.clone()));
    for schema in after
        .schemas()
        .filter(|_| !changed.is_empty() || !removed.is_empty())
    {
        for dependent in dependents(ctx, after, &schema.name) {
            tokio::task::consume_budget().await;
            ctx.statement.check()?;
            let database = &schema.name.original;
            let mut object = format!("{} {database}.{}", dependent.kind, dependent.name);
            let mut key = object.clone();
            if let Some(table) = dependent.view {
                let reads_changed = table
                    .view
                    .iter()
                    .any(|view| changed.iter().any(|name| view.known_columns.contains_key(name)));
                let is_broken = (reads_changed || !removed.is_empty())
                    && new.described_view(database, table).is_err()
                    && before
                        .table_by_id(table.id)
                        .is_some_and(|table| old.described_view(database, table).is_ok());
                if !is_broken {
                    continue;
                }
                key = table.id.to_string();
            }
            let info = match dependent.first_used(&removed) {
                Some(used) => format!("warning: it uses {used}, which the change removes or renames"),
                None if dependent.view.is_some() => "warning: its query is no longer valid".to_owned(),
                None => match dependent.broken_statement(ctx, &changed, [before, after]).await? {
                    Some(error) if dependent.is_visible => {
                        format!("warning: a statement would fail: {}", error.message)
                    }
                    Some(_) => "warning: a statement would fail".to_owned(),
                    None => continue,
                },
            };
            if !dependent.is_visible {
                object = format!("a {} that you have no privileges on", dependent.kind);
            }
            rows.push(PreviewRow {
                broken: Some(BrokenObject::Dependent(key)),
                ..PreviewRow::new(object, "breaks", info).found(FindingKind::Breaks)
            });
        }
    }
    Ok(rows)
}

fn removed_names(before: &SchemaView, after: &SchemaView) -> Vec<RemovedName> {
    let qualified = |database: &Name, name: &Name| TableName::new(&database.original, &name.original);
    let mut removed = Vec::new();
    for (database, old) in changed_tables(before, after) {
        let successor = after.table(&database.lower, &old.name.lower);
        removed.extend(
            successor
                .is_none()
                .then(|| RemovedName::Table(qualified(database, &old.name))),
        );
        // A renamed table takes its triggers along.
        for new in successor.into_iter().chain(after.table_by_id(old.id)) {
            let column = |name: &Name| RemovedName::Column(qualified(database, &new.name), name.clone());
            removed.extend(missing_columns(old, new).map(column));
        }
    }
    for (database, routine) in dropped_routines(before, after) {
        removed.push(RemovedName::Routine(
            routine.kind.into(),
            qualified(database, &routine.name),
        ));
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
            view: Some(table),
            table: None,
            definition: definition.select.clone(),
            sql_mode: definition.sql_mode,
            is_visible: user.grants.sees_table(&database.lower, &table.name.lower),
        }));
        found.extend(table.triggers.iter().map(|trigger| Dependent {
            database,
            kind: "trigger",
            name: &trigger.name,
            view: None,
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
        view: None,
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
    fn belongs_to(&self, table: &TableName) -> bool {
        self.table
            .is_some_and(|own| is_named(table, self.database, &own.lower))
    }

    /// Returns the error of a program's statement that the change of the tables `changed` breaks.
    async fn broken_statement(
        &self,
        ctx: &SessionContext,
        changed: &[String],
        schemas: [&Arc<SchemaView>; 2],
    ) -> Result<Option<Error>> {
        let mode = SqlMode(self.sql_mode);
        let Ok(program) = compile_definition(&self.definition, LexMode::of_sql_mode(mode.0)) else {
            return Ok(None);
        };
        let is_changed = |table: &ilmenite_parser::TableName| {
            let database = table.database.as_deref().unwrap_or(&self.database.lower);
            changed.contains(&format!("{database}.{}", table.name).to_lowercase())
        };
        match program.references().tables.iter().any(is_changed) {
            true => {
                Box::pin(broken_statement(
                    ctx,
                    &program,
                    (&self.database.original, mode),
                    schemas,
                ))
                .await
            }
            false => Ok(None),
        }
    }

    /// Describes the first of the removed names that this object uses. An object that does not compile is
    /// broken already, and is not reported.
    fn first_used(&self, removed: &[RemovedName]) -> Option<String> {
        if removed.is_empty() {
            return None;
        }
        let references = references_of(&self.definition, LexMode::of_sql_mode(self.sql_mode)).ok()?;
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
