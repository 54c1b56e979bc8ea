//! Adapts tables and databases that RESTORE or FLASHBACK brings back under another name.
//!
//! - [`rename_database`] makes a database's objects refer to its new name.
//! - [`detach_database`] and [`detach_table`] remove the links through which a *copy* could change
//!   objects outside it, or block their changes. They return a message for each removal.

use std::collections::BTreeSet;
use std::sync::Arc;

use ilmenite_catalog::{
    ColumnInfo, DatabaseProgram, EventStatus, ForeignKey, Name, SchemaView, TableInfo, ViewAlgorithm,
    ViewCheck,
};
use ilmenite_parser::{parse_expression, sql};
use ilmenite_types::FieldFlags;

use super::database_names::{StoredText, rename_in};
use crate::TableName;

/// The words without which a program changes nothing.
const PROGRAM_WRITES: &[&str] = &[
    "ALTER", "CALL", "CREATE", "DELETE", "DROP", "EXECUTE", "GRANT", "INSERT", "NEXT", "NEXTVAL", "PREPARE",
    "RENAME", "REPLACE", "REVOKE", "SETVAL", "TRUNCATE", "UPDATE",
];
/// The words without which a query changes nothing, unless it calls a stored function.
const QUERY_WRITES: &[&str] = &["NEXT", "NEXTVAL", "SETVAL"];

/// The objects of one database that is not in the catalog yet.
pub struct DatabaseObjects<'a> {
    /// The tables, views and sequences.
    pub tables: Vec<&'a mut TableInfo>,
    pub programs: &'a mut Vec<DatabaseProgram>,
}

/// Returns the sequences from which the column's default takes values.
pub fn default_sequences(column: &ColumnInfo) -> Vec<TableName> {
    let mut found = Vec::new();
    let text = column.default.as_ref().filter(|_| column.default_is_expr);
    if let Some(mut default) = text.and_then(|text| parse_expression(text).ok()) {
        sql::walk_expressions_mut(&mut default, &mut |expr| match expr {
            sql::Expr::NextValue(sequence) => {
                found.extend(
                    sequence
                        .database
                        .as_ref()
                        .map(|database| TableName::new(database, &sequence.name)),
                );
            }
            sql::Expr::Function(call) if call.name.eq_ignore_ascii_case("nextval") => {
                if let [sql::Expr::Column(sequence)] = &call.args[..] {
                    found.extend(
                        sequence
                            .table
                            .as_ref()
                            .map(|database| TableName::new(database, &sequence.name)),
                    );
                }
            }
            _ => {}
        });
    }
    found
}

/// Redirects the objects' references to the database `from`, which they belonged to, to the database `to`.
pub fn rename_database(view: &SchemaView, objects: &mut DatabaseObjects<'_>, from: &Name, to: &Name) {
    let own = BTreeSet::from_iter(objects.tables.iter().map(|table| table.name.lower.clone()));
    let has_object = |database: &str, name: &str| own.contains(name) || view.table(database, name).is_some();
    let rename = |text: &mut String, sql_mode| rename_in(text, sql_mode, [from, to], &has_object);
    for table in &mut objects.tables {
        for column in &mut table.columns {
            if !default_sequences(column).is_empty() {
                column.default.iter_mut().for_each(|default| rename(default, 0));
            }
        }
        for key in &mut table.foreign_keys.own {
            if key.ref_schema.lower == from.lower {
                key.ref_schema = to.clone();
            }
        }
        for trigger in &mut table.triggers {
            rename(&mut trigger.body, trigger.context.sql_mode);
        }
        if let Some(definition) = &mut table.view {
            rename(&mut definition.select, definition.sql_mode);
            let known = std::mem::take(&mut definition.known_columns).into_iter();
            let prefix = format!("{}.", from.lower);
            definition
                .known_columns
                .extend(known.map(|(name, columns)| match name.strip_prefix(&prefix) {
                    Some(table) => (format!("{}.{table}", to.lower), columns),
                    None => (name, columns),
                }));
        }
    }
    for program in objects.programs.iter_mut() {
        let sql_mode = program.context().sql_mode;
        match program {
            DatabaseProgram::Routine(routine) => rename(&mut Arc::make_mut(routine).body, sql_mode),
            DatabaseProgram::Event(event) => rename(&mut Arc::make_mut(event).body, sql_mode),
        }
    }
}

/// Detaches the table `database.table`, which is a copy of another one. Its foreign keys to itself must have their
/// `parent`.
pub fn detach_table(database: &Name, table: &mut TableInfo) -> Vec<String> {
    let id = table.id;
    let is_outside = |key: &ForeignKey| key.parent.is_none_or(|parent| parent.table != id);
    let mut messages = remove_links(database, table, &is_outside, &|_| true);
    for trigger in std::mem::take(&mut table.triggers) {
        messages.push(omitted(
            "trigger",
            database,
            &trigger.name,
            "it could change the tables of the original",
        ));
    }
    messages.extend(make_read_only(
        database,
        table,
        "it reads the tables of the original",
    ));
    messages
}

/// Detaches the database `to`, which is a copy of `from`, after [`rename_database`]. Also returns the views that the
/// caller must omit.
pub fn detach_database(
    view: &SchemaView,
    objects: &mut DatabaseObjects<'_>,
    from: &Name,
    to: &Name,
) -> (Vec<String>, Vec<Name>) {
    let others = view.schemas().map(|schema| &schema.name).chain([from]);
    let mut surroundings = Surroundings {
        view,
        databases: others.filter(|name| name.lower != to.lower).collect(),
        omitted_routines: Vec::new(),
    };
    let (mut messages, mut omitted_views) = (Vec::new(), Vec::new());
    // Omitting a routine can make its callers useless too.
    while let Some((at, reason)) = (objects.programs.iter().enumerate())
        .find_map(|(at, program)| Some((at, surroundings.danger(&body(program), PROGRAM_WRITES)?)))
    {
        let program = objects.programs.remove(at);
        messages.push(omitted(
            &program.kind().as_str().to_lowercase(),
            to,
            program.name(),
            &reason,
        ));
        surroundings
            .omitted_routines
            .extend(program.as_routine().map(|routine| routine.name.clone()));
    }
    for program in objects.programs.iter_mut() {
        if let DatabaseProgram::Event(event) = program
            && event.status == EventStatus::Enabled
        {
            Arc::make_mut(event).status = EventStatus::Disabled;
            messages.push(format!(
                "event {to}.{} was disabled, because its database is a copy; use ALTER EVENT to enable it",
                event.name
            ));
        }
    }
    for table in &mut objects.tables {
        let is_outside = |database: &Name| database.lower != to.lower;
        messages.extend(remove_links(
            to,
            table,
            &|key| is_outside(&key.ref_schema),
            &is_outside,
        ));
        table.triggers.retain(|trigger| {
            let reason = surroundings.danger(
                &StoredText::new(&trigger.body, trigger.context.sql_mode),
                PROGRAM_WRITES,
            );
            messages.extend(
                reason
                    .iter()
                    .map(|reason| omitted("trigger", to, &trigger.name, reason)),
            );
            reason.is_none()
        });
        let Some(view) = &table.view else {
            continue;
        };
        let query = StoredText::new(&view.select, view.sql_mode);
        if let Some(reason) = surroundings.danger(&query, QUERY_WRITES) {
            messages.push(omitted("view", to, &table.name, &reason));
            omitted_views.push(table.name.clone());
        } else if let Some(database) = surroundings.named_by(&query).next() {
            messages.extend(make_read_only(
                to,
                table,
                &format!("it reads database {database}"),
            ));
        }
    }
    (messages, omitted_views)
}

/// The databases outside a copy.
struct Surroundings<'a> {
    view: &'a SchemaView,
    databases: Vec<&'a Name>,
    omitted_routines: Vec<Name>,
}

impl<'a> Surroundings<'a> {
    fn named_by(&self, text: &StoredText) -> impl Iterator<Item = &'a Name> {
        let has_object = |database: &str, name: &str| self.view.table(database, name).is_some();
        let databases = self.databases.iter().copied();
        databases.filter(move |database| !text.uses_of(database, &has_object).is_empty())
    }

    /// Returns the reason why a program or view with this body must not be part of the copy.
    fn danger(&self, body: &StoredText, writes: &[&str]) -> Option<String> {
        if let Some(routine) = self.omitted_routines.iter().find(|routine| body.calls(routine)) {
            return Some(format!("it calls {routine}, which was omitted"));
        }
        if body.prepares_statement() {
            return Some("its dynamic SQL could change any database".into());
        }
        let may_change = |database: &&Name| {
            body.has_keyword(writes)
                || self
                    .view
                    .programs(&database.lower)
                    .any(|other| body.calls(other.name()))
        };
        let database = self.named_by(body).find(may_change)?;
        Some(format!("it could change database {database}"))
    }
}

fn body(program: &DatabaseProgram) -> StoredText {
    let text = match program {
        DatabaseProgram::Routine(routine) => &routine.body,
        DatabaseProgram::Event(event) => &event.body,
    };
    StoredText::new(text, program.context().sql_mode)
}

fn omitted(kind: &str, database: &Name, name: &Name, reason: &str) -> String {
    format!("{kind} {database}.{name} was omitted from the copy, because {reason}")
}

/// Removes the foreign keys that `leaves_copy` selects, and the defaults that use a sequence of a database that
/// `is_outside`.
fn remove_links(
    database: &Name,
    table: &mut TableInfo,
    leaves_copy: &dyn Fn(&ForeignKey) -> bool,
    is_outside: &dyn Fn(&Name) -> bool,
) -> Vec<String> {
    let (name, mut messages) = (format!("{database}.{}", table.name), Vec::new());
    for key in table.foreign_keys.own.extract_if(.., |key| leaves_copy(key)) {
        messages.push(format!(
            "foreign key {} of {name} was not restored, because the copy would restrict changes of its parent \
             table; to link them, add {}",
            key.name,
            key.clause(&database.original)
        ));
    }
    for column in &mut table.columns {
        if let Some(sequence) = default_sequences(column)
            .iter()
            .find(|name| is_outside(&name.schema))
        {
            (column.default, column.default_is_expr) = (None, false);
            column.field_type.flags.set(FieldFlags::NO_DEFAULT_VALUE, true);
            messages.push(format!(
                "column {} of {name} has no default, because the copy would use up values of sequence {sequence}",
                column.name
            ));
        }
    }
    messages
}

/// Keeps DML from going through `table`, if it is a view.
fn make_read_only(database: &Name, table: &mut TableInfo, reason: &str) -> Option<String> {
    let view = table
        .view
        .as_mut()
        .filter(|view| view.algorithm != ViewAlgorithm::TempTable)?;
    (view.algorithm, view.check) = (ViewAlgorithm::TempTable, ViewCheck::None);
    Some(format!(
        "view {database}.{} was made read-only with ALGORITHM=TEMPTABLE, because {reason}",
        table.name
    ))
}
