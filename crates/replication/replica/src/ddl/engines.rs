//! Removes the foreign keys that the source ignores because of a table's engine. The source still creates
//! their indexes.

use ilmenite_catalog::TableInfo;
use ilmenite_parser::{AlterAction, CreateTable, ForeignKeyDef, IndexDef, IndexKind, IndexPartDef};

use super::steps::ENGINE_OPTION;

fn has_foreign_keys(engine: Option<&String>) -> bool {
    engine.is_none_or(|engine| ["innodb", "ndb", "ndbcluster"].contains(&&*engine.to_lowercase()))
}

pub(super) fn adapt_create(create: &mut CreateTable) {
    if has_foreign_keys(create.options.engine.as_ref()) {
        return;
    }
    let keyed = create
        .columns
        .iter()
        .filter(|column| column.primary || column.unique);
    let mut indexed: Vec<Vec<String>> = keyed.map(|column| vec![column.name.to_lowercase()]).collect();
    indexed.extend(create.indexes.iter().map(whole_columns));
    for key in std::mem::take(&mut create.foreign_keys) {
        create.indexes.extend(implied_index(&key, &mut indexed));
    }
}

pub(super) fn adapt_alter(actions: &mut Vec<AlterAction>, table: &TableInfo) {
    let mut engine = table
        .options
        .iter()
        .find_map(|(name, value)| (name == ENGINE_OPTION).then_some(value));
    let mut indexed: Vec<Vec<String>> = Vec::new();
    for action in actions.iter() {
        match action {
            AlterAction::Options(options) => engine = options.engine.as_ref().or(engine),
            AlterAction::AddIndex(index) => indexed.push(whole_columns(index)),
            _ => {}
        }
    }
    if has_foreign_keys(engine) {
        return;
    }
    indexed.extend(
        table
            .handle_column()
            .map(|column| vec![column.name.lower.clone()]),
    );
    for index in table.indexes.iter().filter(|index| !index.local) {
        indexed.push(index.columns.iter().map(|part| part.name.lower.clone()).collect());
    }
    let adapt = |action| match action {
        AlterAction::AddForeignKey(key) => implied_index(&key, &mut indexed).map(AlterAction::AddIndex),
        AlterAction::DropForeignKey { .. } => None,
        other => Some(other),
    };
    *actions = std::mem::take(actions).into_iter().filter_map(adapt).collect();
}

/// Returns the leading columns that the index contains in full, in lowercase.
fn whole_columns(index: &IndexDef) -> Vec<String> {
    let whole = |part: &IndexPartDef| match part {
        IndexPartDef::Column {
            name, length: None, ..
        } => Some(name.to_lowercase()),
        _ => None,
    };
    index.parts.iter().map_while(whole).collect()
}

/// Returns the index for a foreign key, unless one of the column lists in `indexed` starts with its columns.
fn implied_index(key: &ForeignKeyDef, indexed: &mut Vec<Vec<String>>) -> Option<IndexDef> {
    let columns: Vec<String> = key.columns.iter().map(|name| name.to_lowercase()).collect();
    if indexed.iter().any(|index| index.starts_with(&columns)) {
        return None;
    }
    indexed.push(columns);
    let part = |name: &String| IndexPartDef::Column {
        name: name.clone(),
        length: None,
        descending: false,
    };
    Some(IndexDef {
        kind: IndexKind::Plain,
        name: key.name.clone().or(key.index_name.clone()),
        parts: key.columns.iter().map(part).collect(),
        ..IndexDef::default()
    })
}
