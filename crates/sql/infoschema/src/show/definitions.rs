//! Lists the definitions of all objects in a database, for the preview of a script.

use ilmenite_catalog::{DatabaseProgram, Name, SchemaInfo};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;

use super::create::{create_database_text, create_sequence_text, create_table_text, create_text};

/// Returns the type, name and SHOW CREATE text of the database and of each object in it that the user may show.
/// AUTO_INCREMENT counters are left out, because they depend on the rows.
pub fn object_definitions(ctx: &SessionContext, schema: &SchemaInfo) -> Vec<[String; 3]> {
    let (view, user, database) = (ctx.schema(), &ctx.privileges, &*schema.name.original);
    let mut found = Vec::new();
    if !user.grants.sees_database(database) {
        return found;
    }
    let mut add =
        |kind: &str, name: &Name, text| found.push([kind.to_lowercase(), name.original.clone(), text]);
    add(
        "database",
        &schema.name,
        create_database_text(database, &schema.charset, &schema.collate, false),
    );
    for table in view.tables(database) {
        let name = &table.name;
        let has = |privilege| user.grants.has(privilege, database, &name.lower);
        match (&table.view, &table.sequence) {
            _ if !user.grants.sees_all_of(database, &name.original) => {}
            (Some(_), _) if !has(Privilege::ShowView) => {}
            (Some(_), _) => add("view", name, create_text(table, database, 0)),
            (_, Some(sequence)) => add("sequence", name, create_sequence_text(&name.original, sequence)),
            _ => add(
                "table",
                name,
                create_table_text(table, database, None, &ctx.vars.time_zone),
            ),
        }
        for trigger in table.triggers.iter().filter(|_| has(Privilege::Trigger)) {
            add("trigger", &trigger.name, trigger.create_statement(name));
        }
    }
    for program in view.programs(database) {
        let is_shown = match program {
            DatabaseProgram::Routine(routine) => user.sees_routine_body(routine),
            DatabaseProgram::Event(_) => user.grants.has(Privilege::Event, database, ""),
        };
        if is_shown {
            add(
                program.kind().as_str(),
                program.name(),
                program.create_statement(),
            );
        }
    }
    found
}
