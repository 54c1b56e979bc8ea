//! Finds the followed tables that a statement uses, so that the applier can detach them instead of running it.

use ilmenite_catalog::SchemaView;
use ilmenite_error::Result;
use ilmenite_parser::{AlterAction, Ddl};

use super::classify::{StatementKind, classify};
use super::settings::SourceSettings;
use super::steps::{database_of, names, qualify};
use super::text::SourceText;
use crate::detached::{TableKey, foreign_keys};
use crate::statement::Statement;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Effect {
    /// The statement removes all rows, so it gives the same table whichever rows the copy had.
    Truncate,
    /// The statement creates a trigger, which is copied after its table.
    CreateTrigger,
    DropDatabase,
    #[default]
    Other,
}

#[derive(Default)]
pub(crate) struct Footprint {
    pub effect: Effect,
    /// The tables and views that the statement creates, changes, renames or drops.
    pub changed: Vec<TableKey>,
    /// The table whose definition CREATE TABLE ... LIKE reads.
    pub template: Option<TableKey>,
    /// The tables whose foreign keys change, because the statement renames their parent or its columns.
    pub children: Vec<TableKey>,
}

impl Footprint {
    pub(crate) fn of(statement: &Statement<'_>, view: &SchemaView) -> Result<Footprint> {
        let settings = SourceSettings::of(statement);
        let text = SourceText::new(&statement.query.text, &settings)?;
        let followed = |database: &str, table: &str| {
            statement
                .filter
                .follows(database, table)
                .then(|| TableKey::new(database, table))
        };
        let mut found = Footprint::default();
        match classify(&text.tokens, &settings.database) {
            StatementKind::Program(trigger) if !trigger.table.is_empty() => {
                found.effect = Effect::CreateTrigger;
                found.changed.extend(followed(&trigger.database, &trigger.table));
                return Ok(found);
            }
            StatementKind::Schema(Some((database, None)))
                if text.starts_with(&["DROP"]) || text.clauses.replaces =>
            {
                found.effect = Effect::DropDatabase;
                found.changed.extend(
                    view.tables(&database)
                        .filter_map(|table| followed(&database, &table.name.original)),
                );
                return Ok(found);
            }
            StatementKind::Schema(Some((database, Some(table)))) => {
                found.changed.extend(followed(&database, &table))
            }
            StatementKind::Schema(None) => {}
            _ => return Ok(found),
        }
        // The first tokens have named the table, even if the statement has syntax that this server lacks.
        let Ok(Some(mut ddl)) = text.ddl else {
            return Ok(found);
        };
        qualify(&mut ddl, &settings)?;
        let names = names(&ddl);
        let mut keys = names.iter().map(|name| followed(database_of(name), &name.name));
        match &ddl {
            Ddl::Truncate(_) => found.effect = Effect::Truncate,
            Ddl::CreateTable(_) => found.template = keys.nth(1).flatten(),
            _ => found.changed = keys.flatten().collect(),
        }
        if renames(&ddl) {
            let pairs = foreign_keys(view, |_| true).into_iter();
            found.children = pairs
                .filter_map(|[child, parent]| found.changed.contains(&parent).then_some(child))
                .collect();
        }
        Ok(found)
    }
}

fn renames(ddl: &Ddl) -> bool {
    let is_rename = |action: &AlterAction| match action {
        AlterAction::ModifyColumn { name, column, .. } => *name != column.name,
        action => matches!(
            action,
            AlterAction::RenameTable(_) | AlterAction::RenameColumn { .. }
        ),
    };
    match ddl {
        Ddl::AlterTable { actions, .. } => actions.iter().any(is_rename),
        ddl => matches!(ddl, Ddl::RenameTables(_)),
    }
}
