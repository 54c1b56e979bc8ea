//! Decides how a job of a migration file is reversed.

use ilmenite_alter::{
    AlterAction, CreateView, DdlStatement, JobId, PartitionChange, ProgramAction, ProgramChange, TableName,
    TriggerPosition,
};
use ilmenite_catalog::{DatabaseProgram, ForeignKey, Name, ProgramKind, SchemaView, TableInfo};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reversal {
    /// The job's own undo reverses it, if it has one.
    Undo,
    /// These jobs reverse it, in order. There are none if it changes nothing.
    Statements(Vec<DdlStatement>),
    Impossible,
}

impl Reversal {
    /// Returns whether this reversal of `statement` gives a name back to its former table.
    pub(crate) fn brings_back_table(&self, statement: &DdlStatement) -> bool {
        use DdlStatement as S;
        match (statement, self) {
            (S::RenameTables { .. }, _) => true,
            (S::AlterTable { actions, .. }, _) => actions
                .iter()
                .any(|action| matches!(action, AlterAction::RenameTable(_))),
            (_, Reversal::Statements(statements)) => statements
                .iter()
                .any(|it| matches!(it, S::RecoverTable { .. } | S::RecoverDatabase { .. })),
            _ => false,
        }
    }

    /// Returns the reversal of job `id`, which runs `statement` on the schema `view`. `retains` is whether the job
    /// retains the tables that it drops.
    pub fn new(view: &SchemaView, statement: &DdlStatement, id: JobId, retains: bool) -> Reversal {
        use DdlStatement as S;
        let find = |name: &TableName| view.table(&name.schema.lower, &name.table.lower);
        let drop_table = |name: &TableName| S::DropTables {
            tables: vec![name.clone()],
            if_exists: true,
            temporary: false,
        };
        let drop_new = |name: TableName| Vec::from_iter(find(&name).is_none().then(|| drop_table(&name)));
        let recover = |name: &TableName| S::RecoverTable {
            table: Some(name.clone()),
            job: Some(id),
            to: None,
            with_outside_keys: false,
        };
        Reversal::Statements(match statement {
            S::CreateDatabase { name, .. } if view.schema(&name.lower).is_some() => Vec::new(),
            S::CreateDatabase { name, .. } => vec![S::DropDatabase {
                name: name.clone(),
                if_exists: true,
            }],
            S::DropDatabase { name, .. } => match recover_database(view, name, id, retains) {
                Some(statements) => statements,
                None => return Reversal::Impossible,
            },
            S::CreateTable(create) => drop_new(qualified(&create.schema, &create.table.name)),
            S::CreateTableLike { table, .. } => drop_new(table.clone()),
            S::AdoptTables(adopt) if adopt.tables.len() == 1 && adopt.databases.is_empty() => {
                drop_new(qualified(&adopt.tables[0].schema, &adopt.tables[0].table.name))
            }
            S::ImportInto(import) if import.creates.is_some() => drop_new(import.table.clone()),
            S::DropTables { tables, .. } if retains || tables.iter().all(|name| find(name).is_none()) => {
                let existing = Vec::from_iter(tables.iter().filter(|name| find(name).is_some()));
                let keys = existing
                    .iter()
                    .filter_map(|name| add_foreign_keys(view, name, false));
                existing.iter().copied().map(recover).chain(keys).collect()
            }
            S::TruncateTable { table } if retains => {
                let keys = add_foreign_keys(view, table, false);
                [drop_table(table), recover(table)]
                    .into_iter()
                    .chain(keys)
                    .collect()
            }
            S::CreateView(create) => match qualified(&create.schema, &create.view.name) {
                // A later step can drop the view, which returns with another id.
                name if let Some(old) = find(&name) => vec![create_view(&name, old, true)],
                name => vec![S::DropViews {
                    views: vec![name],
                    if_exists: true,
                }],
            },
            S::DropViews { views, .. } => Vec::from_iter(
                views
                    .iter()
                    .filter_map(|name| Some(create_view(name, find(name)?, false))),
            ),
            S::CreateSequence { sequence, .. } if find(sequence).is_some() => Vec::new(),
            S::CreateSequence { sequence, .. } => vec![S::DropSequences {
                sequences: vec![sequence.clone()],
                if_exists: true,
            }],
            S::DropSequences { sequences, .. } if sequences.iter().all(|name| find(name).is_none()) => {
                Vec::new()
            }
            S::Program(change) => return of_program(view, change),
            S::AlterPartitions {
                change: PartitionChange::Drop(_) | PartitionChange::Truncate(_),
                ..
            } => return Reversal::Impossible,
            S::AlterDatabase { .. }
            | S::AlterSequence { .. }
            | S::AlterPartitions { .. }
            | S::RenameTables { .. }
            | S::AlterTable { .. } => return Reversal::Undo,
            _ => return Reversal::Impossible,
        })
    }
}

fn create_view(name: &TableName, view: &TableInfo, replace: bool) -> DdlStatement {
    DdlStatement::CreateView(Box::new(CreateView {
        schema: name.schema.clone(),
        view: view.clone(),
        replace,
        alter: false,
    }))
}

fn qualified(schema: &Name, table: &Name) -> TableName {
    TableName {
        schema: schema.clone(),
        table: table.clone(),
    }
}

/// Returns the statements that bring a database back. Only one with a retained table can be recovered.
fn recover_database(view: &SchemaView, name: &Name, id: JobId, retains: bool) -> Option<Vec<DdlStatement>> {
    let Some(schema) = view.schema(&name.lower) else {
        return Some(Vec::new());
    };
    let (name, mut tables) = (schema.name.clone(), view.tables(&schema.name.lower).peekable());
    if tables.peek().is_none() && view.programs(&name.lower).next().is_none() {
        return Some(vec![DdlStatement::CreateDatabase {
            name,
            charset: schema.charset.clone(),
            collate: schema.collate.clone(),
            if_not_exists: false,
        }]);
    }
    (retains && tables.any(|table| table.has_rows())).then(|| {
        let recover = DdlStatement::RecoverDatabase {
            to: name.clone(),
            name: name.clone(),
            job: Some(id),
            with_outside_keys: false,
        };
        let keys = view
            .tables(&name.lower)
            .filter_map(|table| add_foreign_keys(view, &qualified(&name, &table.name), true));
        [recover].into_iter().chain(keys).collect()
    })
}

/// Returns the statement that adds and validates the foreign keys that a recovery of the table omits. The recovery
/// restores those to the table itself, and `with_database` those within its database.
fn add_foreign_keys(view: &SchemaView, name: &TableName, with_database: bool) -> Option<DdlStatement> {
    let keys = view
        .table(&name.schema.lower, &name.table.lower)?
        .foreign_keys
        .own
        .iter();
    let is_recovered = |key: &&ForeignKey| {
        key.ref_schema.lower == name.schema.lower
            && (key.ref_table.lower == name.table.lower || (with_database && key.parent.is_some()))
    };
    let omitted = keys.filter(|key| !is_recovered(key));
    let actions = Vec::from_iter(omitted.map(|key| AlterAction::AddForeignKey(Box::new(key.into()))));
    (!actions.is_empty()).then(|| DdlStatement::AlterTable {
        table: name.clone(),
        actions,
    })
}

fn of_program(view: &SchemaView, change: &ProgramChange) -> Reversal {
    use ProgramAction as A;
    let (schema, name) = (&change.schema.lower, change.name().clone());
    let drop_new = |kind: ProgramKind| {
        view.program(schema, kind, &name.lower)
            .is_none()
            .then(|| A::Drop {
                kind,
                name: name.clone(),
                if_exists: true,
            })
    };
    let action = match &change.action {
        A::CreateRoutine { routine, .. } => drop_new(routine.kind.into()),
        A::CreateEvent { .. } => drop_new(ProgramKind::Event),
        A::Drop { kind, .. } => view
            .program(schema, *kind, &name.lower)
            .map(|program| match program {
                DatabaseProgram::Routine(routine) => A::CreateRoutine {
                    routine: (**routine).clone(),
                    if_not_exists: false,
                },
                DatabaseProgram::Event(event) => A::CreateEvent {
                    event: (**event).clone(),
                    if_not_exists: false,
                },
            }),
        A::CreateTrigger { table, .. } => {
            view.trigger(schema, &name.lower)
                .is_none()
                .then(|| A::DropTrigger {
                    table: table.clone(),
                    name: name.clone(),
                    if_exists: true,
                })
        }
        A::DropTrigger { .. } => view.trigger(schema, &name.lower).map(|(table, trigger)| {
            let peers = table.triggers_for(trigger.timing, trigger.event);
            let next = peers.skip_while(|peer| peer.id != trigger.id).nth(1);
            A::CreateTrigger {
                table: table.name.clone(),
                trigger: trigger.clone(),
                position: next.map(|next| TriggerPosition::Precedes(next.name.clone())),
                if_not_exists: false,
            }
        }),
        A::AlterRoutine { .. } | A::AlterEvent { .. } | A::CompleteEvent { .. } => return Reversal::Undo,
    };
    Reversal::Statements(Vec::from_iter(action.map(|action| {
        DdlStatement::Program(Box::new(ProgramChange {
            schema: change.schema.clone(),
            action,
        }))
    })))
}
