//! Writes the routines, triggers and events of an export as scripts for the `mysql` client. The files have
//! mydumper's names.

use ilmenite_auth::quote::quoted;
use ilmenite_backup::{BackupScope, file_stem};
use ilmenite_catalog::{DatabaseProgram, ProgramContext, SchemaInfo, TableInfo};
use ilmenite_error::{WarningLevel, code};
use ilmenite_expr::SqlMode;
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_types::identifier;

/// Returns the names and contents of the files with a database's programs. An export of single tables has only
/// their triggers. A program whose definition the user may not see is omitted with a warning.
pub(super) fn files(
    ctx: &mut SessionContext,
    scope: &BackupScope,
    (database, tables): &(SchemaInfo, Vec<TableInfo>),
    programs: &[DatabaseProgram],
) -> Vec<(String, String)> {
    let (name, stem) = (&database.name.original, file_stem(&database.name.original));
    let mut files = Vec::new();
    for table in tables.iter().filter(|table| !table.triggers.is_empty()) {
        if ctx.check(Privilege::Trigger, name, &table.name.original).is_err() {
            warn_omitted(ctx, &format!("the triggers of {name}.{}", table.name));
            continue;
        }
        let script = table.triggers.iter().map(|trigger| {
            let statement = trigger.create_statement(&table.name);
            definition(database, &trigger.context, &statement)
        });
        let file = format!("{stem}.{}-schema-triggers.sql", file_stem(&table.name.original));
        files.push((file, script.collect()));
    }
    let (mut script, mut has_omitted) = (String::new(), false);
    for program in programs.iter().filter(|_| scope.has_whole_databases()) {
        if !may_see(ctx, name, program) {
            has_omitted = true;
            continue;
        }
        if let DatabaseProgram::Event(event) = program {
            script += &format!("SET time_zone = {};\n", quoted(&event.time_zone));
        }
        script += &definition(database, program.context(), &program.create_statement());
    }
    if has_omitted {
        warn_omitted(ctx, &format!("some routines or events of {name}"));
    }
    if !script.is_empty() {
        files.push((format!("{stem}-schema-post.sql"), script));
    }
    files
}

fn may_see(ctx: &SessionContext, database: &str, program: &DatabaseProgram) -> bool {
    match program {
        DatabaseProgram::Event(_) => ctx.check(Privilege::Event, database, "").is_ok(),
        DatabaseProgram::Routine(routine) => ctx.privileges.sees_routine_body(routine),
    }
}

fn warn_omitted(ctx: &mut SessionContext, what: &str) {
    let message = format!("{what} were not exported, because you lack the privileges to see them");
    ctx.warnings.push(WarningLevel::Warning, code::unknown, message);
}

/// Returns a script that runs `statement` with the settings of the program that it creates.
fn definition(database: &SchemaInfo, context: &ProgramContext, statement: &str) -> String {
    let mut delimiter = ";;".to_owned();
    while statement.contains(&delimiter) {
        delimiter.push('$');
    }
    // MySQL 8 refuses the modes that it has removed.
    let sql_mode = SqlMode(ilmenite_binlog::sql_mode_bits(
        &SqlMode(context.sql_mode).to_string(),
    ));
    // The file is in UTF-8, whatever the character set of the client that created the program.
    let script = format!(
        "SET NAMES utf8mb4;\nSET collation_connection = {};\nSET sql_mode = '{sql_mode}';\n\
         DELIMITER {delimiter}\n{statement}\n{delimiter}\nDELIMITER ;\n",
        quoted(&context.connection_collation)
    );
    if context.database_collation == database.collate {
        return script;
    }
    // Parameters and variables get the collation that the database has when the program is created.
    let set_collation = |collation: &str| format!("ALTER DATABASE COLLATE {};\n", identifier(collation));
    set_collation(&context.database_collation) + &script + &set_collation(&database.collate)
}
