//! Finds the definitions that the log cannot give the same meaning on the old server.

use ilmenite_alter::{AlterAction, DdlStatement, ProgramAction};
use ilmenite_catalog::{ReplicaDialect, ReverseStream, SchemaView, ViewCheck};
use ilmenite_replica::changes_mariadb_literals;
use ilmenite_source::{is_updatable_in_mysql, utc_offset};

pub(super) fn problem(
    view: &SchemaView,
    stream: &ReverseStream,
    statement: &DdlStatement,
) -> Option<&'static str> {
    match statement {
        DdlStatement::CreateView(create) if stream.covers(&create.schema.original) => {
            let new = create.view.view.as_deref()?;
            (new.check != ViewCheck::None && !is_updatable_in_mysql(new, view)).then_some(
                "the old server may reject the CHECK OPTION of a view that has an outer join, a subquery, another \
                 view or no plain column; omit the option",
            )
        }
        DdlStatement::AlterTable { table, actions }
            if stream.dialect == ReplicaDialect::MariaDb && stream.covers(&table.schema.original) =>
        {
            let table = view.table(&table.schema.lower, &table.table.lower)?;
            let changes = |action: &AlterAction| match action {
                AlterAction::Charset { collate, .. } => changes_mariadb_literals(table, collate),
                _ => false,
            };
            actions.iter().any(changes).then_some(
                "MariaDB would compare the strings in the table's expressions in the new default collation; \
                 convert the columns with MODIFY",
            )
        }
        _ => None,
    }
}

/// Returns the time zone that the log names in an event's new definition, because its UTC offset varies.
pub(super) fn named_zone(view: &SchemaView, statement: &DdlStatement) -> Option<String> {
    let DdlStatement::Program(program) = statement else {
        return None;
    };
    let zone = match &program.action {
        ProgramAction::CreateEvent { event, .. } => &event.time_zone,
        ProgramAction::AlterEvent { name, change } => match &change.schedule {
            Some((_, zone)) => zone,
            None => &view.event(&program.schema.lower, &name.lower)?.time_zone,
        },
        _ => return None,
    };
    (zone != "SYSTEM" && utc_offset(zone).is_none()).then(|| zone.clone())
}
