//! Executes SHOW CREATE for stored programs, and defines the columns of the SHOW statements that list them.

use ilmenite_catalog::{ProgramContext, RoutineKind};
use ilmenite_error::{Error, Result};
use ilmenite_parser::{ProgramKind, ShowTarget, TableName};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::rowset::RowSet;
use ilmenite_types::Datum;

use crate::define::{columns, maybe_text};
use crate::routines::{collations, sql_mode};
use crate::triggers::created;

pub(super) const TRIGGERS: &[(&str, &str)] = &[
    ("TRIGGER_NAME", "Trigger"),
    ("EVENT_MANIPULATION", "Event"),
    ("EVENT_OBJECT_TABLE", "Table"),
    ("ACTION_STATEMENT", "Statement"),
    ("ACTION_TIMING", "Timing"),
    ("CREATED", "Created"),
    ("SQL_MODE", "sql_mode"),
    ("DEFINER", "Definer"),
    ("CHARACTER_SET_CLIENT", "character_set_client"),
    ("COLLATION_CONNECTION", "collation_connection"),
    ("DATABASE_COLLATION", "Database Collation"),
];

pub(super) const EVENTS: &[(&str, &str)] = &[
    ("EVENT_SCHEMA", "Db"),
    ("EVENT_NAME", "Name"),
    ("DEFINER", "Definer"),
    ("TIME_ZONE", "Time zone"),
    ("EVENT_TYPE", "Type"),
    ("EXECUTE_AT", "Execute at"),
    ("INTERVAL_VALUE", "Interval value"),
    ("INTERVAL_FIELD", "Interval field"),
    ("STARTS", "Starts"),
    ("ENDS", "Ends"),
    ("STATUS", "Status"),
    ("ORIGINATOR", "Originator"),
    ("CHARACTER_SET_CLIENT", "character_set_client"),
    ("COLLATION_CONNECTION", "collation_connection"),
    ("DATABASE_COLLATION", "Database Collation"),
];

pub(super) const ROUTINES: &[(&str, &str)] = &[
    ("ROUTINE_SCHEMA", "Db"),
    ("ROUTINE_NAME", "Name"),
    ("ROUTINE_TYPE", "Type"),
    ("EXTERNAL_LANGUAGE", "Language"),
    ("DEFINER", "Definer"),
    ("LAST_ALTERED", "Modified"),
    ("CREATED", "Created"),
    ("SECURITY_TYPE", "Security_type"),
    ("ROUTINE_COMMENT", "Comment"),
    ("CHARACTER_SET_CLIENT", "character_set_client"),
    ("COLLATION_CONNECTION", "collation_connection"),
    ("DATABASE_COLLATION", "Database Collation"),
];

/// Returns the position of the column that the statement's LIKE pattern matches.
pub(super) fn pattern_column(target: &ShowTarget) -> usize {
    match target {
        ShowTarget::RoutineStatus(_) | ShowTarget::Events { .. } => 1,
        ShowTarget::Triggers { .. } => 2,
        _ => 0,
    }
}

/// Checks the privilege for SHOW EVENTS. The statement fails instead of hiding events, because a dump would
/// otherwise silently omit them.
pub(super) fn check_events_visible(ctx: &SessionContext, database: &str) -> Result<()> {
    let has_events = ctx.engine.catalog.view().events(database).next().is_some();
    match has_events {
        true => ctx.check(Privilege::Event, database, ""),
        false => Ok(()),
    }
}

pub(super) fn create(ctx: &SessionContext, kind: ProgramKind, name: &TableName) -> Result<RowSet> {
    let (database, name) = (ctx.database_of(name)?, name.name.as_str());
    match kind {
        ProgramKind::Procedure => create_routine(ctx, database, RoutineKind::Procedure, name),
        ProgramKind::Function => create_routine(ctx, database, RoutineKind::Function, name),
        ProgramKind::Trigger => create_trigger(ctx, database, name),
        ProgramKind::Event => create_event(ctx, database, name),
    }
}

/// Builds the result that all SHOW CREATE statements of programs share. `labels` are the names of the columns
/// with the program's name and with its text.
fn definition(labels: [&str; 2], name: &str, text: Option<String>, context: &ProgramContext) -> RowSet {
    let mut result = RowSet::new(columns(&[
        (labels[0], "varchar(64) not null"),
        ("sql_mode", "varchar(1024) not null"),
        (labels[1], "longtext"),
        ("character_set_client", "varchar(32) not null"),
        ("collation_connection", "varchar(64) not null"),
        ("Database Collation", "varchar(64) not null"),
    ]));
    let mut row = vec![Datum::text(name), sql_mode(context), maybe_text(text)];
    row.extend(collations(context));
    result.rows.push(row);
    result
}

fn create_routine(ctx: &SessionContext, database: &str, kind: RoutineKind, name: &str) -> Result<RowSet> {
    let view = ctx.engine.catalog.view();
    let routine = view.routine(database, kind, name);
    let routine = routine.filter(|routine| ctx.privileges.sees_routine(database, routine));
    let routine = routine.ok_or_else(|| Error::does_not_exist(kind.as_str(), name))?;
    let labels = match kind {
        RoutineKind::Procedure => ["Procedure", "Create Procedure"],
        RoutineKind::Function => ["Function", "Create Function"],
    };
    let text = ctx
        .privileges
        .sees_routine_body(routine)
        .then(|| routine.create_statement());
    Ok(definition(labels, &routine.name.original, text, &routine.context))
}

fn create_trigger(ctx: &SessionContext, database: &str, name: &str) -> Result<RowSet> {
    let view = ctx.engine.catalog.view();
    let (table, trigger) = view
        .trigger(database, name)
        .ok_or_else(|| match view.schema(database) {
            Some(_) => Error::no_such_trigger(),
            None => Error::unknown_database(database),
        })?;
    if !ctx
        .privileges
        .grants
        .has(Privilege::Trigger, database, &table.name.lower)
    {
        return Err(Error::specific_access_denied("TRIGGER"));
    }
    let (labels, text) = (
        ["Trigger", "SQL Original Statement"],
        trigger.create_statement(&table.name),
    );
    let mut result = definition(labels, &trigger.name.original, Some(text), &trigger.context);
    result.columns.extend(columns(&[("Created", "timestamp(2)")]));
    result.rows[0].push(created(ctx, trigger));
    Ok(result)
}

fn create_event(ctx: &SessionContext, database: &str, name: &str) -> Result<RowSet> {
    ctx.check(Privilege::Event, database, "")?;
    let view = ctx.engine.catalog.view();
    let event = view
        .event(database, name)
        .ok_or_else(|| Error::unknown_event(name))?;
    let text = Some(event.create_statement());
    let mut result = definition(
        ["Event", "Create Event"],
        &event.name.original,
        text,
        &event.context,
    );
    result
        .columns
        .splice(2..2, columns(&[("time_zone", "varchar(64) not null")]));
    result.rows[0].insert(2, Datum::text(&event.time_zone));
    Ok(result)
}
