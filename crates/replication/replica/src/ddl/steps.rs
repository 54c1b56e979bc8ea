//! Applies the replication filter to a statement, and splits it into steps that each need one job.
//!
//! The steps depend only on the statement and the filter, and not on the schema. A statement that is repeated
//! after a crash therefore has the same steps, and each step finds its receipt.

use ilmenite_error::{Error, Result};
use ilmenite_parser::{
    AlterAction, Ddl, OnlineOptions, PartitionChange, SourceToken, TableName, TableOptions,
};

use super::cannot_follow;
use super::settings::SourceSettings;
use super::text::SourceText;
use crate::Filter;
use crate::statement::Statement;

/// The hidden table option that records that the source places the rows by LINEAR HASH, which a table from before
/// cluster version 8 does not.
pub(super) const LINEAR_OPTION: &str = "PARTITION_LINEAR";

/// The hidden table option that records the source's engine, unless it is InnoDB.
pub(super) const ENGINE_OPTION: &str = "SOURCE_ENGINE";

fn other_engine(options: &TableOptions) -> Option<String> {
    let engine = options.engine.clone();
    engine.filter(|engine| !engine.eq_ignore_ascii_case("InnoDB"))
}

/// Returns the hidden table options for a statement of the source that has these `options` and `tokens`.
pub fn source_options(options: &TableOptions, tokens: &[SourceToken]) -> Vec<(&'static str, Option<String>)> {
    let is_linear = tokens
        .windows(2)
        .any(|pair| pair[0].is("BY") && pair[1].is("LINEAR"));
    let mut hidden = vec![
        (LINEAR_OPTION, is_linear.then(|| "1".to_owned())),
        (ENGINE_OPTION, other_engine(options)),
    ];
    hidden.retain(|(_, value)| value.is_some());
    hidden
}

/// Returns the table names in a statement. The first is the statement's own object.
fn names_mut(ddl: &mut Ddl) -> Vec<&mut TableName> {
    match ddl {
        Ddl::CreateTable(create) => std::iter::once(&mut create.table)
            .chain(&mut create.like)
            .collect(),
        Ddl::DropTables { tables, .. }
        | Ddl::DropViews { views: tables, .. }
        | Ddl::DropSequences {
            sequences: tables, ..
        } => tables.iter_mut().collect(),
        Ddl::CreateView(create) => vec![&mut create.view],
        Ddl::Truncate(table) | Ddl::CreateIndex { table, .. } | Ddl::DropIndex { table, .. } => vec![table],
        Ddl::RenameTables(renames) => renames.iter_mut().flat_map(|(from, to)| [from, to]).collect(),
        Ddl::AlterTable { table, actions, .. } => {
            let others = actions.iter_mut().filter_map(|action| match action {
                AlterAction::RenameTable(other)
                | AlterAction::Partitions(PartitionChange::Exchange { with: other, .. }) => Some(other),
                _ => None,
            });
            std::iter::once(table).chain(others).collect()
        }
        Ddl::CreateDatabase { .. }
        | Ddl::AlterDatabase { .. }
        | Ddl::DropDatabase { .. }
        | Ddl::Sequence(_)
        | Ddl::Program(_)
        | Ddl::Recover(_) => Vec::new(),
    }
}

/// Returns the table names in a step. All of them have a database.
pub(super) fn names(step: &Ddl) -> Vec<TableName> {
    names_mut(&mut step.clone())
        .into_iter()
        .map(|name| name.clone())
        .collect()
}

pub(super) fn database_of(name: &TableName) -> &str {
    name.database.as_deref().unwrap_or_default()
}

pub(super) fn split(
    mut ddl: Ddl,
    statement: &Statement<'_>,
    text: &SourceText,
    settings: &SourceSettings,
) -> Result<Vec<Ddl>> {
    qualify(&mut ddl, settings)?;
    if !keep_followed(&mut ddl, statement.filter)? {
        return Ok(Vec::new());
    }
    let linear = TableOptions {
        kept: source_options(&TableOptions::default(), &text.tokens),
        ..TableOptions::default()
    };
    Ok(match ddl {
        Ddl::CreateDatabase { ref name, .. } if text.clauses.replaces => {
            vec![
                Ddl::DropDatabase {
                    name: name.clone(),
                    if_exists: true,
                },
                ddl,
            ]
        }
        Ddl::Sequence(ref definition) if text.clauses.replaces => {
            vec![
                Ddl::DropSequences {
                    sequences: vec![definition.name.clone()],
                    if_exists: true,
                },
                ddl,
            ]
        }
        Ddl::CreateTable(create) if create.select.is_some() => {
            return Err(cannot_follow(
                "The source logged CREATE TABLE ... SELECT without its rows. Set binlog_format = ROW on the source",
            ));
        }
        Ddl::CreateTable(mut create) => {
            if create.like.is_none() && create.options.engine.is_none() {
                create.options.engine.clone_from(&statement.source.default_engine);
            }
            create
                .options
                .kept
                .extend(source_options(&create.options, &text.tokens));
            let drop = text.clauses.replaces.then(|| Ddl::DropTables {
                tables: vec![create.table.clone()],
                if_exists: true,
                temporary: false,
                global: false,
            });
            drop.into_iter().chain([Ddl::CreateTable(create)]).collect()
        }
        Ddl::CreateIndex { table, index, .. } => {
            let drop =
                index
                    .name
                    .clone()
                    .filter(|_| text.clauses.replaces)
                    .map(|name| AlterAction::DropIndex {
                        name,
                        if_exists: true,
                    });
            vec![alter(
                &table,
                drop.into_iter().chain([AlterAction::AddIndex(index)]).collect(),
            )]
        }
        Ddl::DropIndex {
            table,
            name,
            if_exists,
            ..
        } => vec![alter(&table, vec![AlterAction::DropIndex { name, if_exists }])],
        Ddl::AlterTable { table, actions, .. } => split_alter(&table, actions, linear),
        Ddl::Recover(_) => return Err(cannot_follow("A replica cannot recover a table")),
        other => vec![other],
    })
}

/// Returns ALTER TABLE without ALGORITHM and LOCK, which only restrict how the source ran the statement.
fn alter(table: &TableName, actions: Vec<AlterAction>) -> Ddl {
    Ddl::AlterTable {
        table: table.clone(),
        actions,
        online: OnlineOptions::default(),
    }
}

/// Gives a partition operation and a new table name steps of their own.
fn split_alter(table: &TableName, actions: Vec<AlterAction>, linear: TableOptions) -> Vec<Ddl> {
    let (mut before, mut others, mut after, mut rename) = (Vec::new(), Vec::new(), Vec::new(), None);
    let has_others = actions
        .iter()
        .any(|action| !matches!(action, AlterAction::Partitions(_) | AlterAction::RenameTable(_)));
    for action in actions {
        match action {
            AlterAction::RenameTable(to) => rename = Some(to),
            // The other clauses may break the old partitioning, for example by dropping its column.
            AlterAction::Partitions(PartitionChange::Unite) => before.push(action),
            AlterAction::Partitions(PartitionChange::Divide(..)) if has_others => {
                before.push(AlterAction::Partitions(PartitionChange::Unite));
                after.push(action);
            }
            AlterAction::Partitions(_) => after.push(action),
            AlterAction::Options(mut options) if options.engine.is_some() => {
                let engine = other_engine(&options);
                options.kept.push((ENGINE_OPTION, engine));
                others.push(AlterAction::Options(options));
            }
            _ => others.push(action),
        }
    }
    if !linear.kept.is_empty() {
        others.push(AlterAction::Options(linear));
    }
    let steps = [before, others, after]
        .into_iter()
        .filter(|actions| !actions.is_empty());
    let rename = rename
        .filter(|to| to != table)
        .map(|to| Ddl::RenameTables(vec![(table.clone(), to)]));
    steps.map(|actions| alter(table, actions)).chain(rename).collect()
}

/// Gives every table name its database, and spells names as the source stores them.
pub(super) fn qualify(ddl: &mut Ddl, settings: &SourceSettings) -> Result<()> {
    let stored = |name: &mut String| {
        if settings.lower_case_table_names == 1 {
            *name = name.to_lowercase();
        }
    };
    if let Ddl::CreateDatabase { name, .. } = ddl {
        stored(name);
    }
    for name in names_mut(ddl) {
        let database = name.database.get_or_insert_with(|| settings.database.clone());
        if database.is_empty() {
            return Err(Error::no_database_selected());
        }
        stored(database);
        stored(&mut name.name);
    }
    Ok(())
}

/// Removes the objects that are not followed from the statement, and returns whether any remain. Fails if rows
/// or a definition would come from a table that is not followed.
fn keep_followed(ddl: &mut Ddl, filter: &Filter) -> Result<bool> {
    let follows = |name: &TableName| filter.follows(database_of(name), &name.name);
    let mixes = |name: &TableName| {
        cannot_follow(format!(
            "The statement needs table {}.{}, which the replication filter excludes",
            database_of(name),
            name.name
        ))
    };
    match ddl {
        Ddl::DropTables { tables, .. }
        | Ddl::DropViews { views: tables, .. }
        | Ddl::DropSequences {
            sequences: tables, ..
        } => {
            tables.retain(follows);
            Ok(!tables.is_empty())
        }
        Ddl::RenameTables(renames) => {
            // A followed table may pass through a name that is not followed, as in a swap.
            let mut kept: Vec<(TableName, TableName)> = Vec::new();
            for (from, to) in std::mem::take(renames) {
                if follows(&from) || kept.iter().any(|(_, earlier)| *earlier == from) {
                    kept.push((from, to));
                } else if follows(&to) {
                    return Err(mixes(&from));
                }
            }
            *renames = kept;
            Ok(!renames.is_empty())
        }
        _ => {
            let names = names(ddl);
            match names.iter().find(|name| !follows(name)) {
                None => Ok(true),
                Some(excluded) if names.iter().any(follows) => Err(mixes(excluded)),
                Some(_) => Ok(false),
            }
        }
    }
}
