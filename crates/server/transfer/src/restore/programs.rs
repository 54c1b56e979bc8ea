//! Prepares the routines, triggers and events of a backup for RESTORE.

use std::collections::BTreeSet;

use ilmenite_backup::{DatabaseBackup, Manifest};
use ilmenite_catalog::{DatabaseProgram, Name, ProgramContext};
use ilmenite_error::{Error, Result};
use ilmenite_parser::LexMode;
use ilmenite_session::SessionContext;

use crate::result::warn;

/// The longest part of a trigger's name that leaves room for a numeric suffix.
const STEM_CHARS: usize = 58;

/// A routine, trigger or event of a backup.
pub(super) struct ProgramDefinition<'a> {
    kind: &'static str,
    name: &'a Name,
    pub context: &'a ProgramContext,
    statement: String,
}

pub(super) fn definitions(database: &DatabaseBackup) -> Vec<ProgramDefinition<'_>> {
    let mut all = Vec::new();
    for program in &database.programs {
        all.push(ProgramDefinition {
            kind: program.kind().as_str(),
            name: program.name(),
            context: program.context(),
            statement: program.create_statement(),
        });
    }
    for table in database.tables.iter().map(|table| &table.info) {
        all.extend(table.triggers.iter().map(|trigger| ProgramDefinition {
            kind: "TRIGGER",
            name: &trigger.name,
            context: &trigger.context,
            statement: trigger.create_statement(&table.name),
        }));
    }
    all
}

impl ProgramDefinition<'_> {
    /// Fails unless CREATE would accept the text. Replicas and the readers of a dump will run that text, so it
    /// must be exactly one definition.
    pub(super) fn check_text(&self, database: &Name) -> Result<()> {
        let mode = LexMode::of_sql_mode(self.context.sql_mode);
        let compiled = ilmenite_program::compile_definition(&self.statement, mode);
        compiled.map(drop).map_err(|error| {
            let (kind, name) = (self.kind.to_lowercase(), self.name);
            Error::restore_failed(format!("{kind} {database}.{name} is invalid: {}", error.message))
        })
    }
}

/// Removes from the manifest the routines and events that already exist with the same definition. Fails with
/// error 1304 or 1537 if one exists with another definition, because a restore overwrites nothing.
pub(super) fn omit_existing(ctx: &SessionContext, manifest: &mut Manifest) -> Result<()> {
    let view = ctx.engine.catalog.view();
    for database in &mut manifest.databases {
        let schema = &database.info.name;
        for program in std::mem::take(&mut database.programs) {
            let name = format!("{schema}.{}", program.name());
            match view.program(&schema.lower, program.kind(), &program.name().lower) {
                None => database.programs.push(program),
                Some(existing) if existing.create_statement() == program.create_statement() => {}
                Some(DatabaseProgram::Event(_)) => return Err(Error::event_exists(name)),
                Some(existing) => return Err(Error::routine_exists(existing.kind().as_str(), name)),
            }
        }
    }
    Ok(())
}

/// Adds a number to the name of each restored trigger that an existing table already uses. Trigger names must
/// be unique within a database.
pub(super) fn free_trigger_names(ctx: &mut SessionContext, manifest: &mut Manifest) {
    let view = ctx.engine.catalog.view();
    for database in &mut manifest.databases {
        let exists = |name: &Name| view.trigger(&database.info.name.lower, &name.lower).is_some();
        let restored = database.tables.iter().flat_map(|table| &table.info.triggers);
        let mut taken: BTreeSet<String> = restored.map(|trigger| trigger.name.lower.clone()).collect();
        for table in database.tables.iter_mut().map(|table| &mut table.info) {
            for trigger in table.triggers.iter_mut().filter(|trigger| exists(&trigger.name)) {
                let stem: String = trigger.name.original.chars().take(STEM_CHARS).collect();
                let mut numbered = (1..=u16::MAX).map(|number| Name::new(format!("{stem}_{number}")));
                let Some(name) = numbered.find(|name| !exists(name) && !taken.contains(&name.lower)) else {
                    continue;
                };
                let message = format!(
                    "trigger {} of table {} was renamed to {name}, because its name is already used in the \
                     database",
                    trigger.name, table.name
                );
                warn(ctx, message);
                taken.insert(name.lower.clone());
                trigger.name = name;
            }
        }
    }
}
