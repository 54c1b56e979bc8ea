//! Translates CREATE TRIGGER and DROP TRIGGER.

use ilmenite_alter::{ProgramAction, TriggerPosition};
use ilmenite_catalog::{Name, TableInfo, TriggerEvent, TriggerInfo, TriggerTiming};
use ilmenite_error::{Error, Result};
use ilmenite_parser::{self as parser, CreateTrigger, TriggerOrder};
use ilmenite_planner::same_name;
use ilmenite_program::References;
use ilmenite_session::SessionContext;

use super::definition::{context, new_name};

/// Translates CREATE TRIGGER. As in MySQL, an unqualified table is in the trigger's database.
pub(super) fn create(
    ctx: &mut SessionContext,
    database: &str,
    create: &CreateTrigger,
    references: Option<&References>,
) -> Result<ProgramAction> {
    let (name, table) = (new_name(&create.name.name)?, &create.table.name);
    if !same_name(create.table.database.as_deref().unwrap_or(database), database) {
        return Err(Error::trigger_in_wrong_schema());
    }
    if same_name(database, "mysql") {
        return Err(Error::trigger_on_system_table());
    }
    if ctx.temp_tables.find(database, table).is_some() {
        return Err(Error::trigger_on_view_or_temporary(table));
    }
    // The job reports a missing table, and a view or sequence.
    let view = ctx.schema();
    if let Some((table, references)) = view.table(database, table).zip(references)
        && table.has_rows()
        && !ctx.is_replicating
    {
        view.check_usable(table)?;
        check_columns(table, "NEW", &references.new_columns)?;
        check_columns(table, "OLD", &references.old_columns)?;
    }
    let trigger = TriggerInfo {
        id: 0,
        name,
        timing: match create.timing {
            parser::TriggerTiming::Before => TriggerTiming::Before,
            parser::TriggerTiming::After => TriggerTiming::After,
        },
        event: match create.event {
            parser::TriggerEvent::Insert => TriggerEvent::Insert,
            parser::TriggerEvent::Update => TriggerEvent::Update,
            parser::TriggerEvent::Delete => TriggerEvent::Delete,
        },
        body: create.body.text.clone(),
        context: context(ctx, database, create.definer.as_ref(), Some(&create.body))?,
    };
    Ok(ProgramAction::CreateTrigger {
        table: Name::new(table),
        trigger,
        position: create.order.as_ref().map(|order| match order {
            TriggerOrder::Follows(other) => TriggerPosition::Follows(Name::new(other)),
            TriggerOrder::Precedes(other) => TriggerPosition::Precedes(Name::new(other)),
        }),
        if_not_exists: create.if_not_exists,
    })
}

fn check_columns(table: &TableInfo, row: &str, columns: &[String]) -> Result<()> {
    let exists = |name: &str| {
        table
            .public_columns()
            .any(|column| same_name(&column.name.lower, name))
    };
    match columns.iter().find(|name| !exists(name)) {
        Some(missing) => Err(Error::unknown_column(missing, row)),
        None => Ok(()),
    }
}

/// Translates DROP TRIGGER. The body is not compiled, so a trigger that has become invalid can be dropped.
///
/// The privilege is checked here, because only the catalog knows the trigger's table. The job drops the trigger
/// only from the table that was checked.
pub(super) fn drop(
    ctx: &SessionContext,
    database: &str,
    name: &str,
    if_exists: bool,
) -> Result<ProgramAction> {
    let view = ctx.schema();
    let table = match view.trigger(database, name) {
        Some((table, _)) => {
            ctx.check(ilmenite_plan::Privilege::Trigger, database, &table.name.original)?;
            table.name.clone()
        }
        None if if_exists || ctx.is_replicating => Name::default(),
        None if view.schema(database).is_none() => return Err(Error::unknown_database(database)),
        None => return Err(Error::no_such_trigger()),
    };
    Ok(ProgramAction::DropTrigger {
        table,
        name: Name::new(name),
        if_exists,
    })
}
